//! The parts of Lua that scripts may use, protected against changes, as all scripts share them.
//!
//! Lua 5.1 has no read-only tables. So scripts get an empty proxy for each, whose metatable reads fields from the real
//! table and rejects new ones. Functions that bypass metatables are wrapped to recognize these proxies.

use super::run::current;
use super::stack::{Ended, Function, GLOBALS, Kind, Stack, upvalue};
use super::{api, registered};
use std::ffi::c_int;

/// The error for an attempt to change a shared table.
const READ_ONLY: &[u8] = b"Attempt to modify a readonly table";
/// The metatable key of the real table: scripts cannot forge its address.
static REAL: u8 = 0;

/// Globals of Lua that scripts get unchanged.
const KEPT: [&str; 16] = [
    "_VERSION",
    "assert",
    "bit",
    "cjson",
    "cmsgpack",
    "coroutine",
    "error",
    "gcinfo",
    "ipairs",
    "math",
    "rawequal",
    "select",
    "struct",
    "tonumber",
    "tostring",
    "type",
];
/// Functions that change the table in their first argument, which must not be a shared one.
const CHANGING: [&str; 2] = ["rawset", "setmetatable"];
const CHANGING_TABLES: [&str; 4] = ["insert", "remove", "setn", "sort"];
/// Functions that read the table in their first argument, and bypass its metatable.
const READING: [&str; 2] = ["next", "rawget"];
/// Functions that create a coroutine.
const BEGINNING: [&str; 2] = ["create", "wrap"];
/// Functions that match patterns.
const MATCHING: [&str; 5] = ["find", "gfind", "gmatch", "gsub", "match"];

/// Longer patterns are checked: Lua recurses for most parts of a pattern, without a limit.
const PATTERN_BYTES: usize = 1_000;
/// Maximum number of results of `unpack`; no stack has room for more.
const UNPACKED_MAX: i64 = 8_000;

/// Replaces the globals of a state by those for scripts or library functions. Returns the reference to their table.
pub(super) fn protect(lua: Stack, for_functions: bool) -> i32 {
    let wrap = |table: i32, name: &str, wrapper: Function| {
        lua.raw_field(table, name);
        lua.push_function(wrapper, 1);
    };
    lua.push_table(0, 40);
    let globals = lua.top();
    for name in KEPT {
        lua.raw_field(GLOBALS, name);
        lua.raw_set_field(globals, name);
    }
    for (names, wrapper) in [(&CHANGING, changing as Function), (&READING, reading)] {
        for name in names {
            wrap(GLOBALS, name, wrapper);
            lua.raw_set_field(globals, name);
        }
    }
    for (name, wrapper) in [
        ("collectgarbage", collect as Function),
        ("getmetatable", metatable),
        ("unpack", unpack),
        ("xpcall", handled_call),
    ] {
        wrap(GLOBALS, name, wrapper);
        lua.raw_set_field(globals, name);
    }
    for (name, function) in
        [("load", load as Function), ("loadstring", load_string), ("pcall", protected_call)]
    {
        lua.push_function(function, 0);
        lua.raw_set_field(globals, name);
    }
    if !for_functions {
        push_handler(lua, explain);
        lua.raw_set_field(globals, "__redis__err__handler");
    }
    lua.raw_field(globals, "next");
    lua.push_function(pairs, 1);
    lua.raw_set_field(globals, "pairs");

    for (library, names, wrapper) in [
        ("table", &CHANGING_TABLES[..], changing as Function),
        ("table", &["foreach"], reading),
        ("coroutine", &BEGINNING, beginning),
        ("string", &MATCHING, matching),
        ("string", &["rep"], repeat),
    ] {
        lua.raw_field(GLOBALS, library);
        let table = lua.top();
        for name in names {
            wrap(table, name, wrapper);
            lua.raw_set_field(table, name);
        }
        lua.raw_set_field(globals, library);
    }
    lua.raw_field(globals, "math");
    api::set_random(lua, lua.top());
    lua.pop(1);
    api::push_redis(lua, for_functions);
    lua.raw_set_field(globals, "redis");

    for name in
        ["bit", "cjson", "cmsgpack", "coroutine", "math", "redis", "string", "struct", "table"]
    {
        lua.raw_field(globals, name);
        if lua.kind(-1) == Kind::Table {
            push_shared(lua);
            lua.raw_set_field(globals, name);
        }
        lua.pop(1);
    }
    if for_functions {
        // Its name in libraries from Valkey.
        lua.raw_field(globals, "redis");
        lua.raw_set_field(globals, "server");
    }
    protect_strings(lua, globals);

    lua.push_value(globals);
    refuse_missing(lua);
    lua.pop(1);
    lua.push_value(globals);
    push_shared(lua);
    // Redis's globals have a metatable that scripts can see.
    lua.push_metatable(-1);
    lua.push_table(0, 0);
    push_shared(lua);
    lua.raw_set_field(-3, "__metatable");
    lua.pop(2);
    lua.push_value(-1);
    lua.raw_set_field(globals, "_G");
    lua.replace(GLOBALS);
    lua.set_top(globals);
    lua.keep()
}

/// Makes it an error to read a missing field of the top table.
pub(super) fn refuse_missing(lua: Stack) {
    let table = lua.top();
    lua.push_table(0, 1);
    lua.push_function(missing, 0);
    lua.raw_set_field(-2, "__index");
    lua.set_metatable(table);
}

/// Pushes the read-only proxy of the top table.
pub(super) fn push_shared(lua: Stack) {
    let real = lua.top();
    lua.push_table(0, 0);
    lua.push_table(0, 4);
    lua.push_value(real);
    lua.raw_set_field(-2, "__index");
    lua.push_function(refuse, 0);
    lua.raw_set_field(-2, "__newindex");
    lua.push_address(&REAL);
    lua.push_value(real);
    lua.raw_set(-3);
    lua.set_metatable(-2);
}

/// Hides the real metatable of strings from scripts.
fn protect_strings(lua: Stack, globals: i32) {
    lua.push_bytes(b"");
    if lua.push_metatable(-1) {
        lua.push_table(0, 1);
        lua.raw_field(globals, "string");
        lua.raw_set_field(-2, "__index");
        push_shared(lua);
        lua.raw_set_field(-3, "__metatable");
        lua.pop(2);
    }
    lua.pop(1);
}

/// Pushes the real table of an argument if that is a proxy. Returns whether it is.
fn push_real(lua: Stack, argument: i32) -> bool {
    if lua.kind(argument) != Kind::Table || !lua.push_metatable(argument) {
        return false;
    }
    lua.push_address(&REAL);
    lua.raw_get(-2);
    lua.remove(-2);
    let is_shared = lua.kind(-1) == Kind::Table;
    if !is_shared {
        lua.pop(1);
    }
    is_shared
}

/// Called for a new field of a shared table.
extern "C-unwind" fn refuse(lua: Stack) -> c_int {
    lua.fail(&[READ_ONLY])
}

/// Called for a missing global.
extern "C-unwind" fn missing(lua: Stack) -> c_int {
    let name = lua.bytes(2).unwrap_or_default();
    let end = name.iter().position(|&byte| byte == 0).unwrap_or(name.len());
    lua.fail(&[b"Script attempted to access nonexistent global variable '", &name[..end], b"'"])
}

extern "C-unwind" fn changing(lua: Stack) -> c_int {
    if push_real(lua, 1) {
        lua.push_bytes(READ_ONLY);
        lua.raise();
    }
    lua.delegate(upvalue(1))
}

extern "C-unwind" fn reading(lua: Stack) -> c_int {
    if push_real(lua, 1) {
        lua.replace(1);
    }
    lua.delegate(upvalue(1))
}

extern "C-unwind" fn metatable(lua: Stack) -> c_int {
    if push_real(lua, 1) {
        lua.push_metatable(1);
        lua.raw_field(-1, "__metatable");
        return 1;
    }
    lua.delegate(upvalue(1))
}

extern "C-unwind" fn pairs(lua: Stack) -> c_int {
    lua.check_table(1);
    lua.push_value(upvalue(1));
    lua.push_value(1);
    lua.push_nil();
    3
}

/// Lua counts the instructions of each coroutine separately, so a script of many short ones would never call the hook.
extern "C-unwind" fn beginning(lua: Stack) -> c_int {
    const COROUTINES_BETWEEN: u32 = 256;
    let is_due = current().is_some_and(|run| {
        run.coroutines = run.coroutines.wrapping_add(1);
        run.is_killed || run.coroutines.is_multiple_of(COROUTINES_BETWEEN)
    });
    if is_due {
        lua.call_hook();
    }
    lua.delegate(upvalue(1))
}

extern "C-unwind" fn matching(lua: Stack) -> c_int {
    if lua.kind(2) == Kind::String && lua.length(2) > PATTERN_BYTES {
        let is_special = |byte: &&u8| b"?*+-()%".contains(byte);
        let parts = lua.bytes(2).unwrap_or_default().iter().filter(is_special).count();
        if parts > PATTERN_BYTES {
            lua.fail(&[b"pattern too complex"]);
        }
    }
    lua.delegate(upvalue(1))
}

/// Lua's own `rep` would append an empty string up to two billion times, without calling the hook.
extern "C-unwind" fn repeat(lua: Stack) -> c_int {
    if lua.kind(1) == Kind::String && lua.length(1) == 0 {
        lua.check_int(2);
        lua.set_top(1);
        return 1;
    }
    lua.delegate(upvalue(1))
}

/// In Lua's own `unpack`, the number of results can overflow.
extern "C-unwind" fn unpack(lua: Stack) -> c_int {
    lua.check_table(1);
    let is_given = |at| !matches!(lua.kind(at), Kind::None | Kind::Nil);
    let first = if is_given(2) { lua.check_int(2) } else { 1 };
    let last = if is_given(3) { lua.check_int(3) } else { lua.length(1) as i32 };
    if i64::from(last) - i64::from(first) >= UNPACKED_MAX {
        lua.fail(&[b"too many results to unpack"]);
    }
    lua.delegate(upvalue(1))
}

/// Changes to the collector's settings last until the end of the script.
extern "C-unwind" fn collect(lua: Stack) -> c_int {
    let changes = [&b"stop"[..], b"restart", b"setpause", b"setstepmul"];
    let option = if lua.kind(1) == Kind::String { lua.bytes(1) } else { None };
    if let Some(run) = current() {
        run.tuned_collector |= option.is_some_and(|option| changes.contains(&option));
    }
    lua.delegate(upvalue(1))
}

/// `pcall`: if the error is a table whose `err` is a string or number, returns that instead of the table. Any other
/// `err` is returned in addition, as in redis-server.
extern "C-unwind" fn protected_call(lua: Stack) -> c_int {
    if lua.top() == 0 {
        lua.push_boolean(false);
        lua.push_bytes(b"attempt to call a boolean value");
        return 2;
    }
    let ended = lua.protected_call(lua.top() - 1, None, 0);
    if ended != Ended::Well && lua.kind(-1) == Kind::Table {
        lua.field(-1, c"err");
        if matches!(lua.kind(-1), Kind::String | Kind::Number) {
            lua.replace(-2);
        }
    }
    if !lua.has_room(1) {
        lua.fail(&[b"stack overflow"]);
    }
    lua.push_boolean(ended == Ended::Well);
    lua.insert(1);
    lua.top()
}

/// `xpcall`. The error that kills a script is raised by the hook, and Lua would run the handler with hooks disabled, so
/// nothing could interrupt it. Handlers that are written in Lua are therefore skipped for this error.
extern "C-unwind" fn handled_call(lua: Stack) -> c_int {
    extern "C-unwind" fn handle(lua: Stack) -> c_int {
        lua.set_top(1);
        if !current().map_or_else(registered::is_overdue, |run| run.is_killed) {
            lua.push_value(upvalue(1));
            lua.insert(1);
            lua.call(1, 1);
        }
        1
    }
    if lua.is_lua_function(2) {
        lua.set_top(2);
        lua.push_function(handle, 1);
    }
    lua.delegate(upvalue(1))
}

/// Pushes an error handler, which may call [`explain`].
pub(super) fn push_handler(lua: Stack, handler: Function) {
    lua.raw_field(GLOBALS, "tostring");
    lua.push_function(handler, 1);
}

/// `__redis__err__handler`: converts an error to a table with the location where it was raised.
pub(super) extern "C-unwind" fn explain(lua: Stack) -> c_int {
    lua.set_top(1);
    if lua.kind(1) != Kind::Table {
        lua.push_table(0, 3);
        lua.push_bytes(b"ERR ");
        if lua.kind(1) == Kind::String {
            lua.push_value(1);
        } else {
            lua.push_value(upvalue(1));
            lua.push_value(1);
            lua.call(1, 1);
        }
        lua.concat(2);
        lua.raw_set_field(-2, "err");
        lua.replace(1);
    }
    // Shared tables must not be changed.
    if push_real(lua, 1) {
        lua.pop(1);
        return 1;
    }
    if let Some(site) = lua.call_site() {
        lua.push_bytes(site.source.to_bytes());
        lua.raw_set_field(1, "source");
        lua.push_number(site.line as f64);
        lua.raw_set_field(1, "line");
    }
    1
}

/// Returns the compiled function, or `nil` and the error.
fn loaded(lua: Stack, ended: Ended) -> c_int {
    if ended == Ended::Well {
        return 1;
    }
    lua.push_nil();
    lua.insert(-2);
    2
}

extern "C-unwind" fn load_string(lua: Stack) -> c_int {
    let text = lua.check_bytes(1);
    let name = match lua.kind(2) {
        Kind::None | Kind::Nil => text,
        _ => lua.check_bytes(2),
    };
    let ended = lua.load(text, name);
    loaded(lua, ended)
}

extern "C-unwind" fn load(lua: Stack) -> c_int {
    lua.check_function(1);
    let name = match lua.kind(2) {
        Kind::None | Kind::Nil => &b"=(load)"[..],
        _ => lua.check_bytes(2),
    };
    // Read pieces until there are no more. Each is only joined to shorter ones, which keeps the cost of copying low.
    let start = lua.top();
    loop {
        if !lua.has_room(4) {
            lua.fail(&[b"stack overflow"]);
        }
        lua.push_value(1);
        lua.call(0, 1);
        match lua.kind(-1) {
            Kind::Nil => break lua.pop(1),
            Kind::String | Kind::Number if lua.bytes(-1).is_some_and(<[u8]>::is_empty) => {
                break lua.pop(1);
            }
            Kind::String | Kind::Number => {}
            _ => lua.fail(&[b"reader function must return a string"]),
        }
        while lua.top() - start > 1 && lua.length(-1) >= lua.length(-2) {
            lua.concat(2);
        }
    }
    lua.concat(lua.top() - start);
    let ended = lua.load(lua.bytes(-1).unwrap_or_default(), name);
    loaded(lua, ended)
}
