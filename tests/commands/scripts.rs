//! Cases of EVAL and similar commands, and of SCRIPT: results, calls, and digests of scripts.

use super::{Cx, NOT_INT, Role, Value, WRONG_TYPE, array, bulk, bulks, cases, simple};
use crate::util::busy::spin;
use crate::util::wait_for;
use std::time::Duration;

cases!(run_shared: results, typed_results, errors, calls, replies_in_resp3, keys, digests, headers, read_only,
    in_transactions, who_waits_is_served, time_stands_still, arguments, fresh_tables; lone: monitored);

/// Runs a script with keys, which may contain `{t}`, and arguments.
pub(super) fn eval(cx: &mut Cx, script: &str, keys: &[&str], args: &[&str]) -> Value {
    let count = keys.len().to_string();
    let keys: Vec<String> = keys.iter().map(|key| cx.key(key)).collect();
    let mut words: Vec<&[u8]> = vec![b"EVAL", script.as_bytes(), count.as_bytes()];
    words.extend(keys.iter().map(|key| key.as_bytes()));
    words.extend(args.iter().map(|arg| arg.as_bytes()));
    without_digest(cx.conn.args(&words))
}

/// Removes the digest of the script from an error.
pub(super) fn without_digest(reply: Value) -> Value {
    let Value::Error(text) = reply else { return reply };
    match text.split_once(" script: ") {
        Some((error, place)) if place.len() > 40 => {
            Value::Error(format!("{error} script: SHA{}", &place[40..]))
        }
        _ => Value::Error(text),
    }
}

/// Expects these results of scripts without keys. Results are given in the form of RESP2.
pub(super) fn expect(cx: &mut Cx, cases: &[(&str, Value)]) {
    for (script, want) in cases {
        let got = eval(cx, script, &[], &[]);
        if got != *want {
            cx.fail(script, got, want);
        }
    }
}

/// Expects these errors, which scripts raise in this line.
pub(super) fn raises(cx: &mut Cx, line: usize, cases: &[(&str, &str)]) {
    for (script, text) in cases {
        let want = Value::Error(format!("{text} script: SHA, on @user_script:{line}."));
        let got = eval(cx, script, &[], &[]);
        if got != want {
            cx.fail(script, got, want);
        }
    }
}

fn results(cx: &mut Cx) {
    let least = Value::Int(i64::MIN);
    expect(
        cx,
        &[
            ("return 3.99", Value::Int(3)),
            ("return -3.99", Value::Int(-3)),
            ("return {2^53,2^62,2^63,1e300,1/0,0/0}", {
                let whole = [1i64 << 53, 1 << 62].map(Value::Int);
                array(whole.into_iter().chain(vec![least; 4]))
            }),
            ("return {true,false,1}", array([Value::Int(1), Value::Null, Value::Int(1)])),
            ("return {1,2,nil,4}", array([Value::Int(1), Value::Int(2)])),
            ("return true", Value::Int(1)),
            ("return false", Value::Null),
            ("return {a=1}", array([])),
            ("return function() end", Value::Null),
            ("local a=1", Value::Null),
            ("return 'a\\0b'", Value::Bulk(b"a\0b".to_vec())),
            ("return {ok='x'}", simple("x")),
            ("return {ok=5}", array([])),
            ("return redis.status_reply('a\\r\\nb')", simple("a  b")),
            (
                "return string.format('%d',1e15)..' '..tostring(1e15)",
                bulk("1000000000000000 1e+15"),
            ),
            ("return loadstring('return 1+1')()", Value::Int(2)),
            ("return load(function() return nil end)()", Value::Null),
            ("return {select('#',unpack({1,2,3})),table.getn({1,2,3}),#{1,2,nil,4}}", {
                array([3, 3, 4].map(Value::Int))
            }),
            ("return redis.sha1hex('')", bulk("da39a3ee5e6b4b0d3255bfef95601890afd80709")),
            (
                "return {redis.breakpoint(),redis.replicate_commands()}",
                array([Value::Null, Value::Int(1)]),
            ),
            ("math.randomseed(7) return {math.random(1000),math.random(1000)}", {
                array([267, 683].map(Value::Int))
            }),
        ],
    );
}

/// Results that have their own type in RESP3.
fn typed_results(cx: &mut Cx) {
    let cases = [
        ("return {double=1.5}", Value::Double(1.5)),
        ("return {double=1/0}", Value::Double(f64::INFINITY)),
        ("return {map={a=1}}", Value::Map(vec![(bulk("a"), Value::Int(1))])),
        ("return {set={x=true}}", Value::Set(vec![bulk("x")])),
        ("return {big_number='123'}", Value::BigNumber("123".to_owned())),
        ("redis.setresp(3) return {true,false}", array([Value::Bool(true), Value::Bool(false)])),
        ("return {map={a={set={b=true}}}}", {
            Value::Map(vec![(bulk("a"), Value::Set(vec![bulk("b")]))])
        }),
    ];
    for (script, want) in cases {
        let (got, want) = (eval(cx, script, &[], &[]), cx.translate(want));
        if got != want {
            cx.fail(script, got, want);
        }
    }
}

fn errors(cx: &mut Cx) {
    let error = |text: &str| Value::Error(text.to_owned());
    expect(
        cx,
        &[
            ("return redis.error_reply('oops')", error("ERR oops")),
            ("return redis.error_reply('-MY x')", error("MY x")),
            ("return redis.error_reply('')", error("ERR ")),
            ("return redis.error_reply(12)", error("ERR wrong number or type of arguments")),
            ("return {err='y z',ok='x'}", error("y z")),
            ("return redis.pcall('nosuch')", error("ERR Unknown Redis command called from script")),
            ("return {{err='E y'},1}", array([error("E y"), Value::Int(1)])),
            ("return (", {
                let text = "user_script:1: unexpected symbol near '<eof>'";
                error(&format!("ERR Error compiling script (new function): {text}"))
            }),
            ("local ok,e=pcall(redis.call,'get') return type(e)..e", {
                bulk("stringERR Wrong number of args calling Redis command from script")
            }),
            (
                "local ok,e=xpcall(function() redis.call('get') end,function(x) return type(x) end) return e",
                { bulk("table") },
            ),
            ("local ok,e=pcall(error,{a=1}) return type(e)", bulk("table")),
        ],
    );
    raises(
        cx,
        1,
        &[
            ("error('boom')", "ERR user_script:1: boom"),
            ("error('boom',0)", "ERR boom"),
            ("error({err='MY boom'})", "MY boom"),
            ("return redis.call('nosuch')", "ERR Unknown Redis command called from script"),
            (
                "return redis.call('get')",
                "ERR Wrong number of args calling Redis command from script",
            ),
            (
                "return redis.call()",
                "ERR Please specify at least one argument for this redis lib call",
            ),
            (
                "return redis.call('get',{})",
                "ERR Lua redis lib command arguments must be strings or integers",
            ),
            ("return redis.call('multi')", "ERR This Redis command is not allowed from script"),
            (
                "return redis.call('eval','return 1',0)",
                "ERR This Redis command is not allowed from script",
            ),
            ("redis.setresp(4)", "ERR RESP version must be 2 or 3."),
            ("redis.sha1hex()", "ERR wrong number of arguments"),
            (
                "redis.acl_check_cmd('nosuch')",
                "ERR Invalid command passed to redis.acl_check_cmd()",
            ),
            ("local function f() return 1+f() end return f()", "ERR user_script:1: stack overflow"),
            (
                "return select('#',unpack({},1,8001))",
                "ERR user_script:1: too many results to unpack",
            ),
            (
                "return print('x')",
                "ERR user_script:1: Script attempted to access nonexistent global variable 'print'",
            ),
        ],
    );
    raises(cx, 2, &[("local a=1\nerror('x')", "ERR user_script:2: x")]);
}

fn calls(cx: &mut Cx) {
    let got = eval(cx, "return redis.call('set',KEYS[1],ARGV[1])", &["{t}a"], &["x"]);
    cx.check(got == simple("OK"), "a status", got);
    cx.bulk("GET {t}a", "x");
    let set = "redis.call('set',KEYS[1],ARGV[1]+0) return redis.call('get',KEYS[1])";
    for (number, want) in [("0.1", "0.1"), ("1e-7", "1e-7"), ("3.0", "3")] {
        let got = eval(cx, set, &["{t}n"], &[number]);
        cx.check(got == bulk(want), number, got);
    }
    let got = eval(cx, "return redis.call('lpush',KEYS[1],1)", &["{t}a"], &[]);
    let want = Value::Error(format!("{WRONG_TYPE} script: SHA, on @user_script:1."));
    cx.check(got == want, "a wrong type", got);
    let got = eval(cx, "return redis.pcall('lpush',KEYS[1],1)", &["{t}a"], &[]);
    cx.check(got == Value::Error(WRONG_TYPE.to_owned()), "pcall", got);
    let missing = "return {redis.call('get',KEYS[1]),type(redis.call('get',KEYS[1]))}";
    let got = eval(cx, missing, &["{t}no"], &[]);
    cx.check(got == array([Value::Null, bulk("boolean")]), "no key", got);
    // Commands that otherwise wait have something to return, or nothing.
    let pops = "redis.call('rpush',KEYS[1],'x') return {redis.call('blpop',KEYS[1],0)[2],redis.call('blpop',KEYS[1],0),\
                redis.call('xread','block',0,'streams',KEYS[2],'$'),redis.call('wait',1,0)}";
    let got = eval(cx, pops, &["{t}q", "{t}stream"], &[]);
    let want = array([bulk("x"), Value::Null, Value::Null, Value::Int(0)]);
    cx.check(got == want, "commands that wait", got);
    // A rate limiter, as many services use it.
    let limit = "local n=redis.call('incr',KEYS[1]) if n==1 then redis.call('pexpire',KEYS[1],ARGV[1]) end \
                 return {n,redis.call('pttl',KEYS[1])>0}";
    for n in 1..3 {
        let got = eval(cx, limit, &["{t}limit"], &["60000"]);
        cx.check(got == array([Value::Int(n), Value::Int(1)]), "a rate limit", got);
    }
    // The release of a lock.
    let release = "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";
    cx.ok("SET {t}lock token NX");
    for (token, want) in [("other", 0), ("token", 1), ("token", 0)] {
        let got = eval(cx, release, &["{t}lock"], &[token]);
        cx.check(got == Value::Int(want), token, got);
    }
    // A buffer that is reused must contain the new key.
    let many = "for i=1,300 do redis.call('set',KEYS[1],i) redis.call('incr',KEYS[2]) end \
                return {redis.call('get',KEYS[1]),redis.call('get',KEYS[2])}";
    let got = eval(cx, many, &["{t}x", "{t}y"], &[]);
    cx.check(got == bulks(&["300", "300"]), "many calls", got);
}

fn replies_in_resp3(cx: &mut Cx) {
    cx.int("HSET {t}h a 1", 1);
    cx.int("SADD {t}s m", 1);
    cx.int("ZADD {t}z 1.5 m", 1);
    let types = "redis.setresp(3) local r={} \
        for i,c in ipairs({'hgetall','smembers'}) do for k in pairs(redis.call(c,KEYS[i])) do r[i]=k end end \
        r[3]=redis.call('zscore',KEYS[3],'m').double r[4]=tostring(redis.call('get',KEYS[4])) return r";
    let got = eval(cx, types, &["{t}h", "{t}s", "{t}z", "{t}no"], &[]);
    cx.check(got == array([bulk("map"), bulk("set"), Value::Int(1), bulk("nil")]), types, got);
    for (script, want) in [
        ("redis.setresp(3) return redis.call('hgetall',KEYS[1])", {
            Value::Map(vec![(bulk("a"), bulk("1"))])
        }),
        ("return redis.call('hgetall',KEYS[1])", bulks(&["a", "1"])),
    ] {
        let (got, want) = (eval(cx, script, &["{t}h"], &[]), cx.translate(want));
        cx.check(got == want, script, got);
    }
}

fn keys(cx: &mut Cx) {
    cx.error("EVAL x abc", NOT_INT);
    cx.error("EVAL x -1", "ERR Number of keys can't be negative");
    cx.error("EVAL x 1", "ERR Number of keys can't be greater than number of args");
    cx.arity("eval", &["EVAL", "EVAL x"]);
    cx.arity("eval_ro", &["EVAL_RO x"]);
    cx.arity("evalsha_ro", &["EVALSHA_RO x"]);
    let got = eval(cx, "return {KEYS[1],KEYS[2],ARGV[1],#KEYS,#ARGV}", &["{t}a", "{t}b"], &["c"]);
    let names = ["{t}a", "{t}b", "c"].map(|name| bulk(&cx.key(name)));
    let want = array(names.into_iter().chain([Value::Int(2), Value::Int(1)]));
    cx.check(got == want, "keys and arguments", got);
    cx.expect("COMMAND GETKEYS EVAL x 2 a b c", bulks(&["a", "b"]));
    if cx.role == Role::Coordinator {
        let got = eval(cx, "return 1", &["a", "b"], &[]);
        let want = "CROSSSLOT Keys in request don't hash to the same slot";
        cx.check(got == Value::Error(want.to_owned()), "keys of two slots", got);
    }
}

pub(super) const MISSING: &str = "NOSCRIPT No matching script. Please use EVAL.";

fn digests(cx: &mut Cx) {
    let script = cx.key("return '{t}'");
    let Value::Bulk(digest) = cx.conn.args(&[b"SCRIPT", b"LOAD", script.as_bytes()]) else {
        return cx.fail(&script, "no digest", "one");
    };
    let digest = String::from_utf8(digest).unwrap();
    let unknown = "0".repeat(40);
    cx.expect(&format!("SCRIPT EXISTS {digest} {unknown}"), array([1, 0].map(Value::Int)));
    cx.bulk(&format!("EVALSHA {digest} 0"), "{t}");
    if !super::oracle() {
        // For other coordinators.
        let known = array([bulk("return '{t}'"), Value::Int(1)]);
        cx.expect(&format!("LARDER SCRIPT {digest}"), known);
        cx.nil(&format!("LARDER SCRIPT {unknown}"));
        cx.nil("LARDER SCRIPT short");
    }
    // Scripts run on the node of their keys.
    for key in 0..20 {
        cx.bulk(&format!("EVALSHA {} 1 {{p}}{key}", digest.to_uppercase()), "{t}");
    }
    cx.bulk(&format!("EVALSHA_RO {digest} 0"), "{t}");
    cx.error(&format!("EVALSHA {unknown} 0"), MISSING);
    cx.error("EVALSHA short 0", MISSING);
    let got = cx.conn.args(&[b"SCRIPT", b"LOAD", b"return ("]);
    let text =
        "ERR Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'";
    cx.check(got == Value::Error(text.to_owned()), "a script that is none", got);
    // Scripts sent with EVAL can be called by their digest, too.
    let script = cx.key("return {KEYS[1],'{t} again'}");
    let got = eval(cx, &script, &["{t}"], &[]);
    let digest = sha1(cx, &script);
    for key in 0..20 {
        let (line, key) =
            (format!("EVALSHA {digest} 1 {{p}}{key}"), cx.key(&format!("{{p}}{key}")));
        cx.expect(&line, bulks(&[&key, "{t} again"]));
    }
    cx.check(matches!(got, Value::Array(_)), &script, got);
    cx.arity("script|load", &["SCRIPT LOAD"]);
    cx.ok("SCRIPT DEBUG NO");
    cx.error("SCRIPT DEBUG MAYBE", "ERR Use SCRIPT DEBUG YES/SYNC/NO");
    cx.error("SCRIPT FLUSH NEVER", "ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    cx.error("SCRIPT KILL", "NOTBUSY No scripts in execution right now.");
    let got = cx.get("SCRIPT HELP");
    cx.check(!got.items().is_empty(), "SCRIPT HELP", got);
}

fn sha1(cx: &mut Cx, text: &str) -> String {
    eval(cx, "return redis.sha1hex(ARGV[1])", &[], &[text]).text()
}

fn headers(cx: &mut Cx) {
    let error = |text: &str| Value::Error(text.to_owned());
    let no_cluster = match cx.role {
        Role::Server | Role::Node => Value::Int(1),
        Role::Coordinator => error("ERR Can not run script on cluster, 'no-cluster' flag is set."),
    };
    expect(
        cx,
        &[
            ("#!lua\nreturn 1", Value::Int(1)),
            ("#!lua flags=no-writes,allow-stale\nreturn 1", Value::Int(1)),
            ("#!lua flags=allow-cross-slot-keys\nreturn 1", Value::Int(1)),
            ("#!lua flags=no-cluster\nreturn 1", no_cluster),
            ("#!lua foo=bar\nreturn 1", error("ERR Unknown lua shebang option: foo=bar")),
            ("#!lua flags=bad\nreturn 1", error("ERR Unexpected flag in script shebang: bad")),
            ("#!python\nreturn 1", error("ERR Unexpected engine in script shebang: #!python")),
            ("#!lua", error("ERR Invalid script shebang")),
        ],
    );
    let refused = "ERR Write commands are not allowed from read-only scripts.";
    raises(cx, 2, &[("#!lua flags=no-writes\nreturn redis.call('publish','a',1)", refused)]);
    raises(cx, 2, &[("#!lua\nerror('x')", "ERR user_script:2: x")]);
}

fn read_only(cx: &mut Cx) {
    cx.ok("SET {t}a 1");
    let key = cx.key("{t}a");
    let run = |cx: &mut Cx, script: &str| {
        let words: [&[u8]; 4] = [b"EVAL_RO", script.as_bytes(), b"1", key.as_bytes()];
        without_digest(cx.conn.args(&words))
    };
    let got = run(cx, "return redis.call('get',KEYS[1])");
    cx.check(got == bulk("1"), "EVAL_RO", got);
    let got = run(cx, "return redis.call('del',KEYS[1])");
    let text = "ERR Write commands are not allowed from read-only scripts. script: SHA, on @user_script:1.";
    cx.check(got == Value::Error(text.to_owned()), "EVAL_RO that writes", got);
    let got = run(cx, "#!lua\nreturn 1");
    let text = "ERR Can not execute a script with write flag using *_ro command.";
    cx.check(got == Value::Error(text.to_owned()), "EVAL_RO that may write", got);
}

fn in_transactions(cx: &mut Cx) {
    let script = "return redis.call('incrby',KEYS[1],2)";
    let digest = sha1(cx, script);
    let got = eval(cx, script, &["{t}a"], &[]);
    cx.check(got == Value::Int(2), script, got);
    cx.ok("MULTI");
    cx.expect("INCR {t}a", simple("QUEUED"));
    cx.expect(&format!("EVALSHA {digest} 1 {{t}}a"), simple("QUEUED"));
    cx.expect("EVAL 'return(' 1 {t}a", simple("QUEUED"));
    cx.expect(&format!("EVALSHA {digest} 1 {{p}}other"), simple("QUEUED"));
    cx.expect("GET {t}a", simple("QUEUED"));
    let got = cx.get("EXEC");
    let items = got.items();
    let is_error = items.get(2).is_some_and(|item| matches!(item, Value::Error(_)));
    let others = [(0, Value::Int(3)), (1, Value::Int(5)), (3, Value::Int(2)), (4, bulk("5"))];
    let is_right = others.iter().all(|(at, want)| items.get(*at) == Some(want));
    cx.check(is_right && is_error, "scripts in EXEC", got);
    // Writes of a script affect clients that watch the key.
    cx.ok("WATCH {t}a");
    let key = cx.key("{t}a");
    let words: [&[u8]; 4] = [b"EVAL", script.as_bytes(), b"1", key.as_bytes()];
    let got = cx.connect().args(&words);
    cx.check(got == Value::Int(7), "a script of another client", got);
    cx.ok("MULTI");
    cx.expect("GET {t}a", simple("QUEUED"));
    cx.nil_array("EXEC");
    // The script does not affect the database of the connection.
    cx.int("DEL {t}a", 1);
    let got = eval(cx, "redis.call('select',3) return redis.call('set',KEYS[1],1)", &["{t}a"], &[]);
    cx.check(got == simple("OK"), "SELECT in a script", got);
    cx.int("EXISTS {t}a", 0);
    cx.ok("SELECT 3");
    cx.int("DEL {t}a", 1);
    cx.ok("SELECT 0");
}

fn who_waits_is_served(cx: &mut Cx) {
    let (key, mut waits) = (cx.key("{t}list"), cx.connect());
    let id = waits.cmd("CLIENT ID").int();
    waits.send(&cx.key("BLPOP {t}list 0"));
    wait_for("BLPOP waits", || cx.get(&format!("CLIENT LIST ID {id}")).text().contains("flags=b"));
    let script = "redis.call('rpush',KEYS[1],1,2) return redis.call('llen',KEYS[1])";
    let got = eval(cx, script, &["{t}list"], &[]);
    cx.check(got == Value::Int(2), "nobody is served before the script has ended", got);
    let got = waits.read();
    cx.check(got == bulks(&[&key, "1"]), "BLPOP", got);
    // A script itself never blocks.
    let got = eval(cx, "return redis.call('blmpop',0,1,KEYS[1],'left')", &["{t}no"], &[]);
    cx.check(got == Value::Null, "BLMPOP in a script", got);
}

fn time_stands_still(cx: &mut Cx) {
    let script = format!(
        "redis.call('set',KEYS[1],'v','px',5) {} return redis.call('get',KEYS[1])",
        spin(20)
    );
    let got = eval(cx, &script, &["{t}a"], &[]);
    cx.check(got == bulk("v"), "a key that expires meanwhile", got);
    std::thread::sleep(Duration::from_millis(10));
    cx.nil("GET {t}a");
}

fn monitored(cx: &mut Cx) {
    let mut monitor = cx.connect();
    monitor.cmd("MONITOR");
    let got = eval(cx, "return redis.call('incr',KEYS[1])", &["{t}a"], &[]);
    cx.check(got == Value::Int(1), "INCR", got);
    let (script, call) = (cx.key("\"1\" \"{t}a\""), cx.key("[0 lua] \"incr\" \"{t}a\""));
    let mut lines = Vec::new();
    while !lines.last().is_some_and(|line: &String| line.ends_with(&call)) {
        lines.push(monitor.read().text());
        assert!(lines.len() < 10_000, "the call of the script is not shown");
    }
    let shown = lines.iter().any(|line| line.contains("\"EVAL\"") && line.ends_with(&script));
    cx.check(shown, "EVAL comes before what it calls", lines);
}

/// Requests with long or many arguments.
fn arguments(cx: &mut Cx) {
    let (value, count) = ("x".repeat(100_000), 3_000);
    let args = vec!["a"; count];
    let got = eval(cx, "return #ARGV", &[], &args);
    cx.check(got == Value::Int(count as i64), "many arguments", got);
    let script = "redis.call('set',KEYS[1],ARGV[1]) return redis.call('get',KEYS[1])";
    let got = eval(cx, script, &["{t}a"], &[&value]);
    cx.check(got == bulk(&value), "a long one", "another value");
    cx.int("DEL {t}a", 1);
    if !super::oracle() {
        let got = eval(cx, "redis.log(9,'x')", &[], &[]);
        cx.check(got.text().starts_with("ERR Invalid log level."), "an unknown log level", got);
        let got = eval(cx, "return redis.REDIS_VERSION_NUM", &[], &[]);
        cx.check(got == Value::Int(0x0007_0400), "the version", got);
        // Negative zero is sent as an integer, as in Redis 7.4.
        let got = eval(cx, "return redis.call('incrby',KEYS[1],-ARGV[1])", &["{t}a"], &["0"]);
        cx.check(got == Value::Int(0), "negative zero", got);
        cx.int("DEL {t}a", 1);
    }
}

/// Changes that a script makes to its KEYS and ARGV do not affect other scripts.
fn fresh_tables(cx: &mut Cx) {
    let look = "local seen={} for _,t in ipairs({KEYS,ARGV}) do for k,v in pairs(t) do table.insert(seen,k..'='..v) end \
        table.insert(seen,#t..type(getmetatable(t))) end return table.concat(seen,' ')";
    for change in [
        "return 1",
        "ARGV.more=1 return 1",
        "ARGV[1]=nil ARGV.more=1 return 1",
        "ARGV[1]=nil ARGV[2]=nil return 1",
        "ARGV[3]='z' return 1",
        "table.remove(ARGV,1) return 1",
        "setmetatable(ARGV,{__index=function() return 1 end}) return 1",
        "KEYS[1]='y' ARGV[2]={} return 1",
        "KEYS.more=1 KEYS.more=nil return 1",
    ] {
        let got = eval(cx, change, &["{t}a"], &["b", "c"]);
        cx.check(got == Value::Int(1), change, got);
        let got = eval(cx, look, &["{t}a"], &["d", "e"]);
        let want = bulk(&format!("1={} 1nil 1=d 2=e 2nil", cx.key("{t}a")));
        cx.check(got == want, change, got);
    }
    let got = eval(cx, look, &["{t}a"], &["f"]);
    let want = bulk(&format!("1={} 1nil 1=f 1nil", cx.key("{t}a")));
    cx.check(got == want, "fewer arguments", got);
}
