//! Scripts and functions that run at a coordinator, because they use several nodes.

use super::{exec, three_nodes};
use crate::cluster::harness::Cluster;
use crate::util::{Conn, Server, Value, ok, request, wait_for};

fn send(conn: &mut Conn, command: &str, script: &str, rest: &str) {
    let words = [command, script].into_iter().chain(rest.split(' '));
    conn.send_raw(&request(&words.map(str::as_bytes).collect::<Vec<_>>()));
}

fn eval(conn: &mut Conn, script: &str, rest: &str) -> Value {
    send(conn, "EVAL", script, rest);
    conn.read()
}

fn is_error(reply: &Value, start: &str) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(start))
}

/// Returns an inline request that loads the function `f`.
fn load(body: &str) -> String {
    format!(
        r##"FUNCTION LOAD REPLACE "#!lua name=l\nredis.register_function('f', function(keys) {body} end)""##
    )
}

#[test]
fn replies_and_effects_are_those_of_a_lone_node() {
    let ((up, [a, b, c]), node) = (three_nodes(&[], 1), Server::node(&[]));
    let rest = format!("2 {} {} {}", a[0], b[0], c[0]);
    let mut conns = [up.conn3(), node.conn3()];
    let mut compare = |command: &str, header: &str, body: &str| {
        let script = format!("{header}\nlocal r,a,b,c = redis.call,KEYS[1],KEYS[2],ARGV[1] {body}");
        let [across, alone] = conns.each_mut().map(|conn| {
            send(conn, command, &script, &rest);
            (conn.read(), conn.cmd("DBSIZE"))
        });
        assert_eq!(across, alone, "{command} {script}");
    };
    for body in [
        "for i=1,100 do r('set','x:'..i,i) end return r('dbsize')",
        "local n,at=0,'0' repeat local p=r('scan',at) at,n=p[1],n+#p[2] until at=='0' return n",
        "return {r('del',unpack(r('keys','x:*'))),r('randomkey')}",
        "r('rpush',a,'job') r('rpush',c,r('lpop',a)) return r('randomkey')",
        "return {r('blpop',a,0),r('lrange',c,0,-1)}",
        "r('set',a,1) r('set',b,2) r('incr',c)",
        "return {r('mget',a,b),redis.pcall('nothing'),redis.pcall('get'),redis.pcall('multi')}",
        "r('select',3) r('set',a,3) return {r('mget',a,b),redis.pcall('select',99)}",
        "return {r('get',a),r('ping'),#r('time'),r('publish','news',1),r('wait',0,0)}",
        "return {r('info'):match('redis_version:%S+'),r('info','keyspace'):match('db0:keys=%d+')}",
        "r('flushdb') r('hset',b,'f','v') redis.setresp(3) return r('hgetall',b)",
        "r('sadd','s','z','a','m','b') return r('sort','s','by','nosort')",
        "return (",
    ] {
        compare("EVAL", "", body);
    }
    for header in ["", "#!lua", "#!lua flags=no-writes", "#!lua flags=no-cluster", "#!lua x"] {
        for command in ["EVAL", "EVAL_RO", "EVALSHA", "FCALL"] {
            compare(command, header, "return {r('incr',a),r('incr',c)}");
        }
    }
}

#[test]
fn users_memory_and_monitors_apply_to_calls() {
    let (up, [a, b, _]) = three_nodes(&["--maxmemory-policy", "noeviction"], 1);
    let (mut conn, mut user, mut monitor) = (up.conn(), up.conn(), up.conn());
    let rest = format!("2 {} {}", a[0], b[0]);
    assert_eq!(conn.cmd("ACL SETUSER u on >p ~k* +@all"), ok());
    assert_eq!(user.cmd("AUTH u p"), ok());
    assert!(is_error(&eval(&mut user, "redis.call('get','other')", &rest), "ERR ACL failure"));
    assert_eq!(conn.cmd("ACL LOG").items()[0].field("context").unwrap().text(), "lua");
    let write = "return redis.call('mset',KEYS[1],1,KEYS[2],1)";
    assert_eq!(monitor.cmd("MONITOR"), ok());
    assert_eq!(eval(&mut user, write, &rest), ok());
    assert!(monitor.read().text().contains("\"EVAL\""));
    assert!(monitor.read().text().contains("[0 lua] \"mset\""));

    assert_eq!(conn.cmd("CONFIG SET maxmemory 3"), ok());
    assert!(is_error(&eval(&mut conn, write, &rest), "OOM"));
    let handles = "return redis.pcall('set',KEYS[1],2).err:sub(1,3)";
    let handles = format!("return select(2, pcall(function() {handles} end))");
    assert_eq!(eval(&mut conn, &handles, &rest).text(), "OOM");
    let frees = format!("redis.call('del',KEYS[1]) {write}");
    assert_eq!(eval(&mut conn, &frees, &rest), ok());
    assert_eq!(eval(&mut conn, &format!("#!lua flags=allow-oom\n{write}"), &rest), ok());
    assert!(is_error(&eval(&mut conn, &format!("#!lua\n{frees}"), &rest), "OOM"));
    let reply = exec(&mut conn, &format!("EVAL \"{frees}\" {rest};SET {} 2", b[0]));
    assert!(is_error(&reply, "EXECABORT"), "{reply:?}");
}

#[test]
fn a_transaction_sees_what_it_has_loaded() {
    let ((up, _), node) = (three_nodes(&[], 1), Server::node(&[]));
    let by_digest = "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0";
    let (one, two) = (load("return 1"), load("return 2"));
    for commands in [
        format!("{by_digest};SCRIPT LOAD 'return 1';{by_digest}"),
        format!("{by_digest};SCRIPT FLUSH;{by_digest};EVAL 'return 1' 0;{by_digest}"),
        format!("FCALL f 0;{one};FCALL f 0;{two};FCALL f 0"),
        format!("FCALL f 0;FUNCTION DELETE l;FCALL f 0;{one};FUNCTION FLUSH;FCALL f 0"),
    ] {
        assert_eq!(
            exec(&mut up.conn(), &commands),
            exec(&mut node.conn(), &commands),
            "{commands}"
        );
    }
}

#[test]
fn fifty_clients_commit_once_each_and_cannot_catch_a_conflict() {
    let (up, [a, b, c]) = three_nodes(&["--busy-reply-threshold", "0"], 50);
    let script = "local function add() return redis.call('incr',ARGV[1]) end \
        redis.call('incr',KEYS[1]) \
        while not xpcall(coroutine.wrap(add), function() while true do end end) do end \
        return {redis.call('incr',KEYS[2]), redis.call('get',ARGV[1]) - redis.call('incr','sum')}";
    let mut conns: Vec<Conn> = (0..50).map(|_| up.conn()).collect();
    for round in 1..=4 {
        for (at, conn) in conns.iter_mut().enumerate() {
            send(conn, "EVAL", script, &format!("2 {} {} {}", a[at], b[at], c[0]));
        }
        for conn in &mut conns {
            assert_eq!(conn.read(), Value::Array(vec![Value::Int(round), Value::Int(0)]));
        }
    }
    assert_eq!(up.conn().cmd("GET sum").text(), "200");
    assert!(a.iter().all(|key| conns[0].cmd(&format!("GET {key}")).text() == "4"));
}

#[test]
fn any_coordinator_loads_and_kills_them() {
    let mut cluster = Cluster::start_with(2, 1);
    let keys = cluster.owned_keys("key", 2);
    let (a, rest) = (&keys[0][0], format!("2 {} {}", keys[0][0], keys[1][0]));
    let second = &cluster.coordinators[1].server;
    let (mut runner, mut near, mut far) = (second.conn(), second.conn(), cluster.conn());
    for number in 1..4 {
        assert_eq!(far.cmd(&load(&format!("return {number}"))).text(), "l");
        assert_eq!(runner.cmd(&format!("FCALL f {rest}")), Value::Int(number));
    }
    assert_eq!(far.cmd("CONFIG SET busy-reply-threshold 100 script-memory-max 2mb"), ok());
    assert_eq!(far.cmd("CONFIG SET backend-timeout-ms 10000"), ok());
    wait_for("the limit", || {
        is_error(&eval(&mut runner, "return #string.rep('x',3e6)", &rest), "ERR Error running")
    });
    assert_eq!(far.cmd(&load("redis.call('del',keys[1]) while true do end")).text(), "l");
    for is_near in [true, false] {
        runner.send(&format!("FCALL f {rest}"));
        wait_for("a slow function", || {
            matches!(near.cmd("FUNCTION STATS").items()[1], Value::Array(_))
        });
        assert_eq!(near.cmd(&format!("GET {}", keys[0][1])).text(), keys[0][1]);
        let killer = if is_near { &mut near } else { &mut far };
        wait_for("a refusal", || is_error(&killer.cmd("SCRIPT KILL"), "BUSY"));
        assert_eq!(killer.cmd("FUNCTION KILL"), ok());
        assert!(is_error(&runner.read(), "ERR Script killed by user"));
        wait_for("the key", || far.cmd(&format!("EXISTS {a}")) == Value::Int(1));
        assert!(is_error(&far.cmd("FUNCTION KILL"), "NOTBUSY"));
    }
    runner.send(&format!("FCALL f {rest}"));
    wait_for("a slow function", || is_error(&near.cmd("SCRIPT KILL"), "BUSY"));
    assert!(cluster.coordinators[1].server.terminate().success());
    wait_for("the key", || far.cmd(&format!("EXISTS {a}")) == Value::Int(1));
}

#[test]
fn a_script_that_loses_a_node_leaves_no_write_and_no_lock() {
    let mut cluster = Cluster::start(2);
    let keys = cluster.owned_keys("key", 1);
    let (a, b, mut runner, mut other) = (&keys[0][0], &keys[1][0], cluster.conn(), cluster.conn());
    assert_eq!(other.cmd("CONFIG SET busy-reply-threshold 100"), ok());
    let script = "while redis.pcall('get',KEYS[2]) do redis.call('set',KEYS[1],'changed') end";
    send(&mut runner, "EVAL", script, &format!("2 {a} {b}"));
    wait_for("a slow script", || is_error(&other.cmd("FUNCTION STATS"), "BUSY"));
    cluster.nodes[1].server.kill();
    // It fails, or runs again once the lost slots are empty.
    runner.read();
    wait_for("the old value", || other.cmd(&format!("GET {a}")).text() == *a);
}

#[test]
fn calls_whose_results_are_discarded_are_not_waited_for() {
    let cluster = Cluster::start(3);
    let (keys, mut conn) = (cluster.owned_keys("k", 1), cluster.conn());
    let rest = format!("2 {} {} {}", keys[0][0], keys[1][0], keys[2][0]);
    let script = "redis.call('del', ARGV[1]) for i = 1, 100 do redis.call('incr', ARGV[1]) end \
                  redis.log(redis.LOG_WARNING, 'gone on') return redis.call('get', ARGV[1])";
    cluster.nodes[2].server.freeze();
    send(&mut conn, "EVAL", script, &rest);
    cluster.authority().wait_logged(&["gone on"]);
    cluster.nodes[2].server.thaw();
    assert_eq!(conn.read().text(), "100");
}

#[test]
fn a_discarded_call_that_fails_ends_the_script_there() {
    let ((up, [a, b, _]), redis) = (three_nodes(&[], 1), Server::redis(&[]));
    let rest = format!("2 {} {}", a[0], b[0]);
    let mut conns = [up.conn(), redis.conn()];
    for body in [
        "r('lpush',a,1) r('incr',b) return 1",
        "r('lpush',a,1) while true do end",
        "r('lpush',a,1) error('later')",
        "r('lpush',a,1) return r('get',b)",
        "r('lpush',a,1) if r('ping') then while true do end end",
        "r('incr',b) r('nosuch') r('incr',b)",
        "r('incr',b) r('set',b) r('incr',b)",
        "r('incr',b) r('hgetall',a) r('incr',b)",
        "r('incr',b) r('rename','missing',b) r('incr',b)",
        "redis.pcall('lpush',a,1) r('incr',b) redis.pcall('nosuch') return r('incr',b)",
        "local ok = pcall(function() r('lpush',a,1) r('incr',b) end) r('incr',b) return ok and 1 or 0",
        "coroutine.resume(coroutine.create(function() r('lpush',a,1) r('incr',b) end)) r('incr',b)",
        "for i=1,5000 do r('incr',b) if i == 3000 then r('incr',a) end end",
        "r('select',1) r('set',b,'other') r('select',0) r('del',a,b) r('incr',b) return r('get',b)",
    ] {
        let script = format!(
            "local r,a,b = redis.call,KEYS[1],KEYS[2] r('set',a,'text') r('set',b,0) {body}"
        );
        let [ours, theirs] = conns.each_mut().map(|conn| {
            // Releases of Redis word some errors differently.
            let reply = match eval(conn, &script, &rest) {
                Value::Error(text) => Value::Error(text.split(' ').next().unwrap().to_owned()),
                reply => reply,
            };
            (reply, conn.cmd(&format!("MGET {} {}", a[0], b[0])))
        });
        assert_eq!(ours, theirs, "{body}");
    }
}

#[test]
fn what_follows_a_failed_call_leaves_no_trace() {
    let (up, [a, b, _]) = three_nodes(&[], 1);
    let (mut conn, rest) = (up.conn(), format!("2 {} {}", a[0], b[0]));
    assert_eq!(conn.cmd(&format!("SET {} text", a[0])), ok());
    let after =
        |more: &str| format!("pcall(function() redis.call('incr', KEYS[1]) {more} end) return 1");

    assert_eq!(Conn::tcp(&up.nodes[1]).cmd("CONFIG SET client-query-buffer-limit 1mb"), ok());
    assert_eq!(
        eval(&mut conn, &after("redis.call('setrange', KEYS[2], 3000000, 'x')"), &rest).int(),
        1
    );

    let library =
        r##"#!lua name=l\nlocal n = 0 redis.register_function('f', function(KEYS) n = n + 1 "##;
    let body = after("n = n + 100").replace("return 1", "return n");
    assert_eq!(conn.cmd(&format!("FUNCTION LOAD \"{library}{body} end)\"")).text(), "l");
    assert_eq!([1, 2].map(|_| conn.cmd(&format!("FCALL f {rest}")).int()), [1, 2]);

    assert_eq!(conn.cmd(&format!("ACL SETUSER app on >secret +@all ~{} ~{}", a[0], b[0])), ok());
    assert_eq!(conn.cmd("AUTH app secret"), ok());
    assert_eq!(eval(&mut conn, &after("redis.call('set', 'never', 1)"), &rest).int(), 1);
    assert!(is_error(
        &eval(&mut conn, "redis.call('incr', KEYS[2]) redis.call('set', 'once', 1)", &rest),
        ""
    ));
    let log = conn.cmd("ACL LOG");
    let entry = |it: &Value| (it.field("object").unwrap().text(), it.field("count").unwrap().int());
    assert_eq!(log.items().iter().map(entry).collect::<Vec<_>>(), [("once".to_owned(), 1)]);
}
