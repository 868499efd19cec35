//! Scripts that take too much time or memory, or access keys of other nodes.

use super::scripts::{MISSING, eval, without_digest};
use super::{Cx, Role, Value, array, bulk, cases, simple};
use crate::util::busy::spin;
use crate::util::{Conn, request, wait_for};
use std::time::{Duration, Instant};

cases!(run_private: flushed, without_memory, nested_calls, empty_strings, busy, busy_after_writing;
    lone: too_much_memory, too_much_text; coordinator: others_slots);

fn flushed(cx: &mut Cx) {
    let digest = cx.conn.args(&[b"SCRIPT", b"LOAD", b"return 1"]).text();
    cx.int(&format!("EVALSHA {digest} 0"), 1);
    cx.ok("SCRIPT FLUSH");
    cx.expect(&format!("SCRIPT EXISTS {digest}"), array([Value::Int(0)]));
    cx.error(&format!("EVALSHA {digest} 0"), MISSING);
    cx.ok("SCRIPT FLUSH ASYNC");
    let got = eval(cx, "return 1", &[], &[]);
    cx.check(got == Value::Int(1), "EVAL after FLUSH", got);
    cx.int(&format!("EVALSHA {digest} 0"), 1);
}

fn without_memory(cx: &mut Cx) {
    cx.ok("CONFIG SET maxmemory-policy noeviction");
    cx.ok("CONFIG SET maxmemory 1000");
    let set = "return redis.call('set',KEYS[1],1)";
    let got = eval(cx, set, &["{t}a"], &[]);
    let full = "OOM command not allowed when used memory > 'maxmemory'.";
    let want = Value::Error(format!("{full} script: SHA, on @user_script:1."));
    cx.check(got == want, set, got);
    let got = eval(cx, "return redis.call('get',KEYS[1])", &["{t}a"], &[]);
    cx.check(got == Value::Null, "reading", got);
    let got = eval(cx, "#!lua\nreturn 1", &["{t}a"], &[]);
    cx.check(got == Value::Error(full.to_owned()), "a script that may write", got);
    let got = eval(cx, "#!lua flags=allow-oom\nreturn redis.call('set',KEYS[1],1)", &["{t}a"], &[]);
    cx.check(got == simple("OK"), "allow-oom", got);
    // A script that has written is not interrupted.
    let got =
        eval(cx, "redis.call('del',KEYS[1]) return redis.call('set',KEYS[1],2)", &["{t}a"], &[]);
    cx.check(got == simple("OK"), "after a write", got);
}

fn too_much_memory(cx: &mut Cx) {
    let own = cx.fresh(&["--script-memory-max", "16mb"]);
    let mut conn = own.server().conn();
    let text = "ERR Error running script: it needs more memory than script-memory-max allows";
    for script in [
        "return #string.rep('x',1e8)",
        "local t={} for i=1,1e9 do t[i]=i end",
        "local s='x' while true do s=s..s end",
        // Lua's table of strings becomes smaller when they are freed.
        "local t={} for i=1,70000 do t[i]=i..'' end t=nil while true do t={t} end",
    ] {
        let got = conn.args(&[b"EVAL", script.as_bytes(), b"0"]);
        cx.check(got == Value::Error(text.to_owned()), script, got);
        let got = conn.args(&[b"EVAL", b"return #string.rep('x',5e6)", b"0"]);
        cx.check(got == Value::Int(5_000_000), "the next script", got);
    }
    // Garbage is collected in time.
    for _ in 0..20 {
        let got = conn.args(&[b"EVAL", b"return #(string.rep('x',4e6)..ARGV[1])", b"0", b"y"]);
        cx.check(got == Value::Int(4_000_001), "garbage", got);
    }
    // Large arguments are freed when their script ends, also with an error.
    let (large, part) = (vec![b'x'; 4_000_000], [b'x'; 40]);
    let many: Vec<Vec<u8>> = (10_000..60_000)
        .map(|number| [&part[..], number.to_string().as_bytes()].concat())
        .collect();
    let mut free = |script: &str, args: &[&[u8]], want: Value| {
        let request = [&[&b"EVAL"[..], script.as_bytes(), b"0"], args].concat();
        let got = conn.args(&request);
        cx.check(got == want, script, got);
        let info = conn.cmd("INFO memory").text();
        let line = info.lines().find_map(|line| line.strip_prefix("used_memory_vm_eval:"));
        let used = line.and_then(|used| used.parse::<u64>().ok());
        cx.check(used.is_some_and(|used| used < 2_000_000), "memory afterwards", used);
    };
    free("return #ARGV", &many.iter().map(Vec::as_slice).collect::<Vec<_>>(), Value::Int(50_000));
    free("return {err='MY error'}", &[&large], Value::Error("MY error".to_owned()));
    free("return #ARGV[1]", &[&large], Value::Int(4_000_000));
    let script = b"for i=1,30 do local s=string.rep('x',1e6)..i end return 1";
    let got = conn.args(&[b"EVAL", script, b"0"]);
    cx.check(got == Value::Int(1), "garbage after a large argument", got);
}

/// A string is in memory once, but a script can pass it to a command many times.
fn too_much_text(cx: &mut Cx) {
    let own = cx.fresh(&["--script-memory-max", "1mb"]);
    let mut conn = own.server().conn();
    let got = conn.args(&[b"SET", b"k", &[b'x'; 100_000]]);
    cx.check(got == simple("OK"), "SET", got);
    let long = "ERR the arguments are too long";
    for (value, call, want) in [
        ("KEYS[1]", "redis.pcall('mget',unpack(t))", {
            "ERR the reply is larger than script-memory-max allows"
        }),
        ("redis.call('get',KEYS[1])", "redis.pcall('del',unpack(t))", long),
        ("redis.call('get',KEYS[1])", "{err=select(2,pcall(redis.log,3,unpack(t)))}", long),
    ] {
        let script = format!("local t,v={{}},{value} for i=1,100 do t[i]=v end return {call}");
        let got = conn.args(&[b"EVAL", script.as_bytes(), b"1", b"k"]);
        cx.check(got == Value::Error(want.to_owned()), &script, got);
        let got = conn.args(&[b"EVAL", b"return #redis.call('get',KEYS[1])", b"1", b"k"]);
        cx.check(got == Value::Int(100_000), "the next script", got);
    }
}

/// Each of these calls has a large buffer on the stack of its thread.
fn nested_calls(cx: &mut Cx) {
    let script = "local function f() return (string.gsub('x','x',f)) end return f()";
    let got = eval(cx, script, &["{t}a"], &[]);
    cx.check(got.text().contains("stack overflow"), script, &got);
    let got = eval(cx, "return 1", &["{t}a"], &[]);
    cx.check(got == Value::Int(1), "the next script", got);
}

fn empty_strings(cx: &mut Cx) {
    let start = Instant::now();
    let script = "local n=0 for i=1,20 do n=n+#(''):rep(2147483647) end return n";
    let got = eval(cx, script, &["{t}a"], &[]);
    cx.check(got == Value::Int(0), script, got);
    // Lua's own function takes more than a minute.
    cx.check(start.elapsed() < Duration::from_secs(15), script, start.elapsed());
    let got = eval(cx, "return (''):rep('x')", &["{t}a"], &[]);
    cx.check(got.text().contains("number expected, got string"), "a wrong count", &got);
}

const BUSY: &str =
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";

/// Returns whether a reply is this error. A coordinator's clients are also told which node is busy.
fn is_busy(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(BUSY))
}

/// Starts a slow script on its own connection.
fn begin(cx: &mut Cx, script: &str) -> Conn {
    let (mut conn, key) = (cx.connect(), cx.key("{t}a"));
    conn.send_raw(&request(&[b"EVAL", script.as_bytes(), b"1", key.as_bytes()]));
    conn
}

fn busy(cx: &mut Cx) {
    cx.ok("CONFIG SET busy-reply-threshold 50");
    cx.ok("SET {t}b 1");
    for script in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "coroutine.wrap(function() while true do end end)()",
        // Each coroutine executes few instructions, but there are very many of them.
        "local function f() for i=1,10 do pcall(coroutine.wrap(f)) end end f()",
    ] {
        let mut runs = begin(cx, script);
        wait_for("others are told", || is_busy(&cx.get("GET {t}b")));
        let mut other = cx.connect();
        let got = other.cmd(&cx.key("GET {t}b"));
        cx.check(is_busy(&got), "GET of a new client", got);
        let got = other.cmd("SCRIPT KILL");
        cx.check(got == simple("OK"), "SCRIPT KILL", got);
        let got = without_digest(runs.read());
        let want = "ERR Script killed by user with SCRIPT KILL... script: SHA, on @user_script:1.";
        cx.check(got == Value::Error(want.to_owned()), script, got);
        for conn in [&mut other, &mut runs] {
            let got = conn.cmd(&cx.key("GET {t}b"));
            cx.check(got == bulk("1"), "GET afterwards", got);
        }
        cx.bulk("GET {t}b", "1");
    }
}

fn busy_after_writing(cx: &mut Cx) {
    cx.ok("CONFIG SET lua-time-limit 50");
    let script = format!("redis.call('set',KEYS[1],1) {} return 7", spin(3000));
    let mut runs = begin(cx, &script);
    wait_for("others are told", || is_busy(&cx.get("GET {t}b")));
    let got = cx.get("SCRIPT KILL");
    cx.check(
        got.text().starts_with("UNKILLABLE Sorry the script already executed write"),
        "SCRIPT KILL",
        got,
    );
    let got = runs.read();
    cx.check(got == Value::Int(7), "a script that takes long", got);
    cx.bulk("GET {t}a", "1");
    if cx.role == Role::Coordinator || cx.proto != 3 {
        return;
    }
    let mut runs = begin(cx, "redis.call('set',KEYS[1],2) while true do end");
    wait_for("others are told", || is_busy(&cx.get("GET {t}b")));
    let start = Instant::now();
    cx.conn.send("SHUTDOWN NOSAVE");
    let is_closed = cx.conn.closed();
    let is_quick = start.elapsed() < Duration::from_secs(5);
    cx.check(is_closed && is_quick, "SHUTDOWN", start.elapsed());
    runs.try_read(Duration::from_millis(100));
}

/// A node knows which keys belong to other nodes.
fn others_slots(cx: &mut Cx) {
    let script =
        "local n=0 for i=1,30 do if redis.pcall('set',ARGV[1]..i,1).ok then n=n+1 end end return n";
    let got = eval(cx, script, &[], &["key"]);
    cx.check((1..30).contains(&got.int()), "keys of one node", &got);
    cx.int("DBSIZE", got.int());
    let got = eval(cx, "return redis.call('get',ARGV[1])", &["a"], &["b"]);
    let want = "ERR Script attempted to access a non local key in a cluster node script: SHA, on @user_script:1.";
    cx.check(got == Value::Error(want.to_owned()), "a key of another node", got);
}
