//! The table `redis` of scripts, and `math.random`.

use super::convert::{push_error, push_reply};
use super::digest::{digest, hexadecimal};
use super::libs::text_max;
use super::run::current;
use super::stack::{Function, Kind, Stack};
use crate::collections::double;
use crate::resp::renames::{Name, RENAMES};
use crate::resp::{Args, Proto, REDIS_VERSION};
use std::ffi::c_int;

/// The functions of `redis`.
const FUNCTIONS: [(&str, Function); 8] = [
    ("acl_check_cmd", acl_check_cmd),
    ("call", call),
    ("error_reply", error_reply),
    ("pcall", pcall),
    ("set_repl", set_repl),
    ("setresp", setresp),
    ("sha1hex", sha1hex),
    ("status_reply", status_reply),
];

/// Functions of `redis` that only scripts have, not library functions.
const OF_SCRIPTS: [(&str, Function); 3] =
    [("breakpoint", breakpoint), ("debug", debug), ("replicate_commands", replicate_commands)];

/// The constants of `redis`.
const NUMBERS: [(&str, u32); 5] =
    [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)];

const CONSTANTS: [(&str, u32); 5] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REDIS_VERSION_NUM", 0x0007_0400),
];

/// The error for arguments that would need more memory together than scripts have: one string may be passed many times.
const TOO_LONG: &str = "ERR the arguments are too long";

/// Pushes the table `redis`, for scripts or for library functions.
pub(super) fn push_redis(lua: Stack, for_functions: bool) {
    push_constants(lua);
    for (name, function) in FUNCTIONS {
        lua.push_function(function, 0);
        lua.raw_set_field(-2, name);
    }
    for (name, function) in OF_SCRIPTS.into_iter().filter(|_| !for_functions) {
        lua.push_function(function, 0);
        lua.raw_set_field(-2, name);
    }
    for (name, number) in NUMBERS {
        lua.push_number(number.into());
        lua.raw_set_field(-2, name);
    }
}

/// Pushes a table with the part of `redis` that is also available while a library is loaded.
pub(super) fn push_constants(lua: Stack) {
    lua.push_table(0, 24);
    lua.push_function(log, 0);
    lua.raw_set_field(-2, "log");
    for (name, number) in CONSTANTS {
        lua.push_number(number.into());
        lua.raw_set_field(-2, name);
    }
    lua.push_bytes(REDIS_VERSION.as_bytes());
    lua.raw_set_field(-2, "REDIS_VERSION");
}

/// Replaces the random functions of `math` by ones with Redis's sequence for each seed.
pub(super) fn set_random(lua: Stack, math: i32) {
    lua.push_function(random, 0);
    lua.raw_set_field(math, "random");
    lua.push_function(randomseed, 0);
    lua.raw_set_field(math, "randomseed");
}

/// Raises an error as a table, as Redis's functions do.
fn refuse(lua: Stack, text: &'static str) -> ! {
    push_error(lua, text.as_bytes());
    lua.raise()
}

/// Builds a request from the arguments.
///
/// # Errors
///
/// The arguments are not a valid request.
fn gather(lua: Stack) -> Result<(), &'static str> {
    const OUTSIDE: &str = "ERR redis.call/pcall can only be called inside a script invocation";
    const NOTHING: &str = "ERR Please specify at least one argument for this redis lib call";
    const NO_STRING: &str = "ERR Lua redis lib command arguments must be strings or integers";
    let state = &mut *current().ok_or(OUTSIDE)?.state;
    state.request.clear();
    state.ranges.clear();
    let count = lua.top();
    if count == 0 {
        return Err(NOTHING);
    }
    for at in 1..=count {
        let start = state.request.len();
        match lua.kind(at) {
            // Lua itself would print fewer digits.
            Kind::Number => state.request.extend_from_slice(&print(lua.number(at))),
            Kind::String => {
                let part = lua.bytes(at).unwrap_or_default();
                if start + part.len() > text_max() {
                    return Err(TOO_LONG);
                }
                state.request.extend_from_slice(part);
            }
            _ => return Err(NO_STRING),
        }
        let Ok(end) = u32::try_from(state.request.len()) else {
            return Err(TOO_LONG);
        };
        state.ranges.push((start as u32, end));
    }
    let args = Args::in_buffer(&state.request, &state.ranges);
    match RENAMES.get().map_or(Name::Unchanged, |renames| renames.resolve_request(args)) {
        Name::Unchanged => {}
        // No command has the empty name, so the call fails as an unknown one.
        Name::Hidden => state.ranges[0] = (0, 0),
        Name::Of(command) => {
            let start = state.request.len() as u32;
            state.request.extend_from_slice(command.as_bytes());
            state.ranges[0] = (start, u32::try_from(state.request.len()).map_err(|_| TOO_LONG)?);
        }
    }
    lua.set_top(0);
    Ok(())
}

fn print(value: f64) -> double::Text {
    if value.is_nan() && value.is_sign_negative() {
        return double::Text::from(b"-nan");
    }
    // Redis prints negative zero as an integer.
    double::print(value + 0.0)
}

/// Executes a command and pushes its reply. Returns whether it is an error, which the caller then `raises` or not.
fn execute(lua: Stack, raises: bool) -> bool {
    if let Err(text) = gather(lua) {
        push_error(lua, text.as_bytes());
        return true;
    }
    let is_ahead = lua.is_result_discarded()
        && current().is_some_and(|run| {
            run.host.call_ahead(
                Args::in_buffer(&run.state.request, &run.state.ranges),
                run.proto,
                raises,
            )
        });
    if is_ahead {
        lua.push_nil();
        return false;
    }
    let is_due = current().is_some_and(|run| {
        let state = &mut *run.state;
        state.reply.clear();
        let args = Args::in_buffer(&state.request, &state.ranges);
        run.host.call(args, run.proto, &mut state.reply)
    });
    if is_due {
        // Commands may take long, and a script that calls many of them executes few instructions.
        lua.call_hook();
    }
    // It may contain one value many times, which takes no memory before the reply becomes one text.
    if let Some(run) = current().filter(|run| run.state.reply.len() > text_max()) {
        run.state.reply.clear();
        push_error(lua, b"ERR the reply is larger than script-memory-max allows");
        return true;
    }
    let mut received = current().map_or(&[][..], |run| run.state.reply.as_bytes());
    let failed = received.first() == Some(&b'-');
    push_reply(lua, &mut received);
    failed
}

extern "C-unwind" fn call(lua: Stack) -> c_int {
    if execute(lua, true) { lua.raise() } else { 1 }
}

extern "C-unwind" fn pcall(lua: Stack) -> c_int {
    execute(lua, false);
    1
}

extern "C-unwind" fn acl_check_cmd(lua: Stack) -> c_int {
    if let Err(text) = gather(lua) {
        refuse(lua, text);
    }
    let allowed = current().and_then(|run| {
        let args = Args::in_buffer(&run.state.request, &run.state.ranges);
        run.host.knows(args).then(|| run.host.allows(args))
    });
    if allowed.is_none() {
        refuse(lua, "ERR Invalid command passed to redis.acl_check_cmd()");
    }
    lua.push_boolean(allowed == Some(true));
    1
}

/// Returns false, because there is no debugger.
extern "C-unwind" fn breakpoint(lua: Stack) -> c_int {
    lua.push_boolean(false);
    1
}

extern "C-unwind" fn debug(_: Stack) -> c_int {
    0
}

/// Returns whether there is exactly one argument, a string. If not, pushes an error.
fn is_one_string(lua: Stack) -> bool {
    let is_one = lua.top() == 1 && lua.kind(1) == Kind::String;
    if !is_one {
        push_error(lua, b"ERR wrong number or type of arguments");
    }
    is_one
}

extern "C-unwind" fn error_reply(lua: Stack) -> c_int {
    if is_one_string(lua) {
        let text = lua.bytes(1).unwrap_or_default();
        let text = text.strip_prefix(b"-").unwrap_or(text);
        push_error(lua, text);
    }
    1
}

extern "C-unwind" fn status_reply(lua: Stack) -> c_int {
    if is_one_string(lua) {
        lua.push_table(0, 1);
        lua.push_value(1);
        lua.raw_set_field(-2, "ok");
    }
    1
}

extern "C-unwind" fn log(lua: Stack) -> c_int {
    let count = lua.top();
    if count < 2 {
        refuse(lua, "ERR redis.log() requires two arguments or more.");
    }
    if !lua.is_number(1) {
        refuse(lua, "ERR First argument must be a number (log level).");
    }
    let level = lua.number(1) as i32;
    if !(0..=3).contains(&level) {
        refuse(lua, "ERR Invalid log level.");
    }
    let Some(run) = current() else { return 0 };
    let text = &mut run.state.request;
    text.clear();
    for at in 2..=count {
        if let Some(part) = lua.bytes(at) {
            if text.len() + part.len() > text_max() {
                refuse(lua, TOO_LONG);
            }
            text.extend_from_slice(if text.is_empty() { b"" } else { b" " });
            text.extend_from_slice(part);
        }
    }
    write_log(level, text);
    0
}

fn write_log(level: i32, text: &[u8]) {
    let text = String::from_utf8_lossy(text);
    match level {
        0 => tracing::trace!("script: {text}"),
        1 => tracing::debug!("script: {text}"),
        2 => tracing::info!("script: {text}"),
        _ => tracing::warn!("script: {text}"),
    }
}

extern "C-unwind" fn replicate_commands(lua: Stack) -> c_int {
    lua.push_boolean(true);
    1
}

extern "C-unwind" fn set_repl(lua: Stack) -> c_int {
    if lua.top() != 1 {
        refuse(lua, "ERR redis.set_repl() requires two arguments.");
    }
    if lua.number(1) as i32 & !3 != 0 {
        refuse(
            lua,
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        );
    }
    0
}

extern "C-unwind" fn setresp(lua: Stack) -> c_int {
    if lua.top() != 1 {
        refuse(lua, "ERR redis.setresp() requires one argument.");
    }
    let proto = match lua.number(1) as i32 {
        2 => Proto::Resp2,
        3 => Proto::Resp3,
        _ => refuse(lua, "ERR RESP version must be 2 or 3."),
    };
    if let Some(run) = current() {
        run.proto = proto;
    }
    0
}

extern "C-unwind" fn sha1hex(lua: Stack) -> c_int {
    if lua.top() != 1 {
        refuse(lua, "ERR wrong number of arguments");
    }
    let digest = digest(lua.bytes(1).unwrap_or_default());
    lua.push_bytes(&hexadecimal(&digest));
    1
}

/// Like Lua's own `math.random`, but with our own generator.
extern "C-unwind" fn random(lua: Stack) -> c_int {
    let Some(run) = current() else {
        lua.fail(&[b"math.random can only be called inside a script invocation"]);
    };
    let share = run.random.next();
    let (least, most) = match lua.top() {
        0 => {
            lua.push_number(share);
            return 1;
        }
        1 => (1, lua.check_int(1)),
        2 => (lua.check_int(1), lua.check_int(2)),
        _ => lua.fail(&[b"wrong number of arguments"]),
    };
    if least > most {
        lua.fail_argument(lua.top(), c"interval is empty");
    }
    let (least, most) = (f64::from(least), f64::from(most));
    lua.push_number((share * (most - least + 1.0)).floor() + least);
    1
}

extern "C-unwind" fn randomseed(lua: Stack) -> c_int {
    let Some(run) = current() else {
        lua.fail(&[b"math.randomseed can only be called inside a script invocation"]);
    };
    run.random.seed(lua.check_int(1));
    0
}
