//! Cases of FUNCTION, FCALL and FCALL_RO.

use super::scripts::without_digest;
use super::{Cx, NOT_INT, Role, Value, array, bulk, cases, simple};

cases!(run_private: called, loading, listed, dumped, read_only, busy, of_other_servers; lone: without_memory);

const LIBRARY: &str = "#!lua name=mylib\n\
    redis.register_function('put', function(keys, args) return redis.call('set', keys[1], args[1]) end)\n\
    redis.register_function{function_name='take', callback=function(keys) return redis.call('get', keys[1]) end,\n\
    description='reads', flags={'no-writes'}}";

fn load(cx: &mut Cx, code: &str) -> Value {
    cx.conn.args(&[b"FUNCTION", b"LOAD", code.as_bytes()])
}

fn error(text: &str) -> Value {
    Value::Error(text.to_owned())
}

fn called(cx: &mut Cx) {
    let got = load(cx, LIBRARY);
    cx.check(got == bulk("mylib"), "FUNCTION LOAD", got);
    // Functions work for keys on all nodes, and their names are case-insensitive.
    for key in 0..20 {
        cx.ok(&format!("FCALL put 1 {{p}}{key} {key}"));
        cx.bulk(&format!("FCALL TAKE 1 {{p}}{key}"), &key.to_string());
        cx.bulk(&format!("GET {{p}}{key}"), &key.to_string());
    }
    cx.ok("MULTI");
    cx.expect("FCALL put 1 {p}a 5", simple("QUEUED"));
    cx.expect("FCALL take 1 {p}a", simple("QUEUED"));
    cx.expect("EXEC", array([simple("OK"), bulk("5")]));
    cx.error("FCALL nothing 0", "ERR Function not found");
    cx.error("FCALL put x", "ERR Bad number of keys provided");
    cx.error("FCALL put 2 a", "ERR Number of keys can't be greater than number of args");
    cx.arity("fcall", &["FCALL", "FCALL put"]);
    let got = cx.get("FCALL put 0");
    let text = "ERR Lua redis lib command arguments must be strings or integers script: put, on @user_function:2.";
    cx.check(got == error(text), "an error in a function", got);
    cx.ok("FUNCTION DELETE mylib");
    cx.error("FCALL put 1 {p}a 1", "ERR Function not found");
    cx.error("FUNCTION DELETE mylib", "ERR Library not found");
}

fn loading(cx: &mut Cx) {
    let cases = [
        ("return 1", "ERR Missing library metadata"),
        ("#!lua\nreturn 1", "ERR Library name was not given"),
        ("#!bad name=a\nreturn 1", "ERR Engine 'bad' not found"),
        ("#!lua name=a-b\nreturn 1", {
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
        }),
        ("#!lua name=a\nreturn 1", "ERR No functions registered"),
        ("#!lua name=a\nreturn (", {
            "ERR Error compiling function: user_function:2: unexpected symbol near '<eof>'"
        }),
    ];
    for (code, want) in cases {
        let got = load(cx, code);
        cx.check(got == error(want), code, got);
    }
    // While a library is being loaded, only the functions for registration are available.
    for code in ["redis.call('set','a',1)", "math.random()", "string.rep('x',9)", "x=1"] {
        let got = load(cx, &format!("#!lua name=a\n{code}"));
        let is_refused = got.text().starts_with("ERR Error registering functions: ");
        cx.check(is_refused, code, got);
    }
    let register = |name: &str, function: &str| {
        format!(
            "#!lua name={name}\nredis.register_function('{function}', function() return '{name}' end)"
        )
    };
    let got = load(cx, &register("a", "f"));
    cx.check(got == bulk("a"), "FUNCTION LOAD", got);
    let got = load(cx, &register("a", "f"));
    cx.check(got == error("ERR Library 'a' already exists"), "the same library", got);
    let got = load(cx, &register("b", "F"));
    cx.check(got == error("ERR Function F already exists"), "the same function", got);
    let code = register("a", "g");
    let got = cx.conn.args(&[b"FUNCTION", b"LOAD", b"REPLACE", code.as_bytes()]);
    cx.check(got == bulk("a"), "FUNCTION LOAD REPLACE", got);
    cx.bulk("FCALL g 0", "a");
    cx.error("FCALL f 0", "ERR Function not found");
    cx.ok("FUNCTION FLUSH");
    cx.error("FCALL g 0", "ERR Function not found");
    cx.ok("FUNCTION FLUSH ASYNC");
    let got = cx.get("FUNCTION HELP");
    cx.check(!got.items().is_empty(), "FUNCTION HELP", got);
}

/// Libraries that leave different amounts of memory when they fail.
fn without_memory(cx: &mut Cx) {
    let own = cx.fresh(&["--script-memory-max", "2mb"]);
    let mut conn = own.server().conn();
    let mut load = |code: &str| conn.args(&[b"FUNCTION", b"LOAD", code.as_bytes()]);
    for length in (0..160).step_by(8) {
        let text = "x".repeat(length);
        let code = format!(
            "#!lua name=a\nredis.register_function('f', function() end)\n\
            local t={{'{text}'}} while true do t={{t}} end"
        );
        let got = load(&code);
        cx.check(got.text().contains("memory"), &code, &got);
    }
    let got = load(LIBRARY);
    cx.check(got == bulk("mylib"), "the next library", got);
    // Libraries that are refused after they were loaded take no memory.
    let own = cx.fresh(&["--script-memory-max", "16mb"]);
    let mut conn = own.server().conn();
    let mut load = |code: &str| conn.args(&[b"FUNCTION", b"LOAD", code.as_bytes()]);
    let got = load(LIBRARY);
    cx.check(got == bulk("mylib"), "a server with more memory", got);
    let text = "x".repeat(100_000);
    for number in 0..40 {
        let function = format!("function() return '{number}{text}' end");
        let got = load(&format!("#!lua name=b\nredis.register_function('put', {function})"));
        cx.check(got == error("ERR Function put already exists"), "the same function", got);
    }
    let info = conn.cmd("INFO memory").text();
    let line = info.lines().find_map(|line| line.strip_prefix("used_memory_vm_functions:"));
    let used = line.and_then(|used| used.parse::<u64>().ok());
    cx.check(used.is_some_and(|used| used < 2_000_000), "memory afterwards", used);
}

fn listed(cx: &mut Cx) {
    cx.expect("FUNCTION LIST", array([]));
    load(cx, LIBRARY);
    let got = cx.get("FUNCTION LIST LIBRARYNAME MY* WITHCODE");
    let libraries = got.items();
    cx.check(libraries.len() == 1, "FUNCTION LIST", &got);
    let field = |name| libraries.first().and_then(|library| library.field(name));
    cx.check(field("library_name") == Some(bulk("mylib")), "library_name", &got);
    cx.check(field("library_code") == Some(bulk(LIBRARY)), "library_code", &got);
    let count = field("functions").map_or(0, |functions| functions.items().len());
    cx.check(count == 2, "functions", &got);
    cx.expect("FUNCTION LIST LIBRARYNAME other", array([]));
    cx.error("FUNCTION LIST x", "ERR Unknown argument x");
    let got = cx.get("FUNCTION STATS");
    cx.check(got.field("running_script") == Some(Value::Null), "FUNCTION STATS", &got);
    cx.ok("FUNCTION FLUSH");
}

fn dumped(cx: &mut Cx) {
    load(cx, LIBRARY);
    let Value::Bulk(payload) = cx.get("FUNCTION DUMP") else {
        return cx.fail("FUNCTION DUMP", "no bytes", "some");
    };
    let mut restore = |policy: &[u8]| cx.conn.args(&[b"FUNCTION", b"RESTORE", &payload, policy]);
    let got = [&b"APPEND"[..], b"REPLACE", b"FLUSH", b"NEVER"].map(&mut restore);
    let refused =
        "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
    let want =
        [error("ERR Library mylib already exists"), simple("OK"), simple("OK"), error(refused)];
    cx.check(got == want, "FUNCTION RESTORE", got);
    cx.ok("FCALL put 1 {p}a 1");
    cx.error("FUNCTION RESTORE x", "ERR DUMP payload version or checksum are wrong");
    cx.ok("FUNCTION FLUSH");
}

fn read_only(cx: &mut Cx) {
    load(cx, LIBRARY);
    cx.ok("FCALL put 1 {p}a 1");
    cx.bulk("FCALL_RO take 1 {p}a", "1");
    cx.error(
        "FCALL_RO put 1 {p}a 1",
        "ERR Can not execute a script with write flag using *_ro command.",
    );
    cx.ok("FUNCTION FLUSH");
}

fn busy(cx: &mut Cx) {
    cx.error("FUNCTION KILL", "NOTBUSY No scripts in execution right now.");
    cx.ok("CONFIG SET busy-reply-threshold 50");
    let got =
        load(cx, "#!lua name=a\nredis.register_function('f', function() while true do end end)");
    cx.check(got == bulk("a"), "FUNCTION LOAD", got);
    let mut runs = cx.connect();
    let call = cx.key("FCALL f 1 {t}a");
    runs.send(&call);
    let busy =
        "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.";
    crate::util::wait_for(
        "others are told",
        || matches!(cx.get("GET {t}a"), Value::Error(text) if text.starts_with(busy)),
    );
    let got = cx.get("SCRIPT KILL");
    cx.check(got.text().starts_with(busy), "SCRIPT KILL", got);
    let got = cx.get("FUNCTION STATS");
    let name = got.field("running_script").and_then(|running| running.field("name"));
    cx.check(name == Some(bulk("f")), "FUNCTION STATS", &got);
    cx.ok("FUNCTION KILL");
    let got = without_digest(runs.read());
    cx.check(got.text().starts_with("ERR Script killed by user"), "FCALL", got);
    cx.nil("GET {t}a");
    cx.ok("FUNCTION FLUSH");
}

/// The commands with which a coordinator sends libraries to a node.
fn of_other_servers(cx: &mut Cx) {
    cx.arity("larder|digest", &["LARDER DIGEST"]);
    if cx.role != Role::Node {
        let wrong = "ERR this server is a coordinator, not a node";
        return cx.errors(wrong, &["LARDER DIGEST 0", "LARDER LIBRARIES"]);
    }
    let addr = cx.server.addr.clone();
    let introduced = crate::util::introduce(&mut cx.conn, "name", &addr, None);
    cx.check(introduced, "the introduction", introduced);
    let before = cx.get("LARDER DIGEST 0");
    let tell = |cx: &mut Cx, time: &str, code: &str| {
        let words = [time, "mylib", code];
        let request = ["LARDER", "LIBRARIES"].into_iter().chain(words).map(str::as_bytes);
        let got = cx.conn.args(&request.collect::<Vec<_>>());
        (got, array(words.map(bulk)))
    };
    // The times differ between runs, because the server remembers those of the last one.
    let times = [1, 2, 3].map(|time| (cx.proto as usize * 10 + time).to_string());
    let (got, want) = tell(cx, &times[1], LIBRARY);
    cx.check(got == want, "LARDER LIBRARIES", got);
    cx.ok("FCALL put 1 {p}a 1");
    let got = tell(cx, &times[0], "");
    cx.check(got.0 == want, "what is older", got);
    let got = cx.get("LARDER DIGEST 0");
    let latest = got.items().get(1).cloned();
    cx.check(latest == Some(bulk(&times[1])) && got != before, "LARDER DIGEST", &got);
    let (got, want) = tell(cx, &times[2], "");
    cx.check(got == want, "a library that was removed", got);
    cx.error("FCALL put 1 {p}a 1", "ERR Function not found");
    cx.errors(NOT_INT, &["LARDER DIGEST x", "LARDER DIGEST 18446744073709551615"]);
    cx.error("LARDER LIBRARIES x a b", NOT_INT);
    cx.error("LARDER LIBRARIES 1 a", "ERR syntax error");
}
