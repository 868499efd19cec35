//! What transactions across nodes hold until they end.

use super::{Holder, exec, three_nodes};
use crate::util::{Conn, Server, Value, ok};

fn eval(conn: &mut Conn, script: &str, keys: &[&String]) -> Value {
    let count = keys.len().to_string();
    let words = ["EVAL", script, &count].into_iter().chain(keys.iter().map(|key| key.as_str()));
    conn.args(&words.map(str::as_bytes).collect::<Vec<_>>())
}

#[track_caller]
fn assert_refused(reply: &Value) {
    assert!(
        matches!(reply, Value::Error(text) if text.contains("maxmemory-clients")),
        "not refused"
    );
}

#[test]
fn keys_that_a_script_writes_again_and_again_are_held_once() {
    let (up, [a, b, _]) = three_nodes(&["--maxmemory-clients", "16mb"], 4);
    let (conn, before) = (&mut up.conn(), up.peak_mb());
    let script = "local big = string.rep('x', 500000)
        for i = 1, 60 do
            redis.call('SET', KEYS[1], big .. i, 'EX', 1000)
            redis.call('MSET', KEYS[2], big .. i, KEYS[3], big)
            redis.call('HSET', KEYS[4], 'big', big .. i, 'f' .. i, i)
            redis.call('SET', KEYS[5], big)
            if i == 3 then redis.call('COPY', KEYS[1], KEYS[6]) end
            redis.call('DEL', KEYS[5])
        end
        return redis.call('STRLEN', KEYS[1])";
    assert_eq!(
        eval(conn, script, &[&a[0], &b[0], &b[1], &b[2], &a[1], &a[2]]),
        Value::Int(500_002)
    );
    assert!(up.peak_mb() < before + 70, "from {before} to {} MB", up.peak_mb());
    let ends = [&a[0], &b[0], &a[2]].map(|key| conn.cmd(&format!("GETRANGE {key} -2 -1")).text());
    assert_eq!(ends, ["60", "60", "x3"]);
    assert!((900..=1000).contains(&conn.cmd(&format!("TTL {}", a[0])).int()));
    assert_eq!(
        [format!("HLEN {}", b[2]), format!("EXISTS {}", a[1])].map(|line| conn.cmd(&line).int()),
        [61, 0]
    );
    assert!(
        Conn::tcp(&up.nodes[1]).cmd("INFO commandstats").text().contains("cmdstat_hset:calls=60,")
    );
}

/// Each round is long enough for the nodes to replace steps several times.
#[test]
fn replacing_steps_changes_no_result() {
    let ((up, keys), node) = (three_nodes(&[], 2), Server::node(&[]));
    let script = "math.randomseed(ARGV[1])
        local function key() return KEYS[math.random(#KEYS)] end
        for i = 1, 200 do
            local value, draw = string.rep(i % 10, 100000), math.random(40)
            if draw <= 16 then redis.pcall('SET', key(), value)
            elseif draw <= 22 then redis.pcall('SETRANGE', key(), i, value)
            elseif draw <= 26 then redis.pcall('MSET', key(), value, key(), i)
            elseif draw <= 30 then redis.pcall('HSET', key(), i % 2, value)
            elseif draw <= 33 then redis.pcall('DEL', key(), key())
            elseif draw <= 35 then redis.pcall('RENAME', key(), key())
            elseif draw <= 37 then redis.pcall('BITOP', 'XOR', key(), key(), key())
            elseif draw == 38 then redis.pcall('PEXPIREAT', key(), 4102444800000 + i)
            elseif draw == 39 then redis.pcall('COPY', key(), key(), 'DB', 1, 'REPLACE')
            else redis.pcall('SELECT', i % 2) end
        end";
    let keys = keys.concat();
    for seed in 0..8 {
        let [across, alone] = [&up, &node].map(|server| {
            let conn = &mut server.conn();
            let line = format!("EVAL \"{script}\" 6 {} {seed}", keys.join(" "));
            assert_eq!(conn.cmd(&line), Value::Null);
            let reads = |key| ["GET", "HVALS", "PEXPIRETIME"].map(|name| format!("{name} {key}"));
            let reads: Vec<_> = keys.iter().flat_map(reads).collect();
            let lines = [&reads[..], &["SELECT 1".to_owned()], &reads].concat();
            lines.iter().map(|line| conn.cmd(line)).collect::<Vec<_>>()
        });
        assert!(across == alone, "seed {seed}");
    }
}

#[test]
fn their_sum_is_limited_at_nodes() {
    let (up, [a, b, _]) =
        three_nodes(&["--maxmemory-clients", "8mb", "--busy-reply-threshold", "0"], 3);
    let push = |megabytes| {
        format!(
            "for i = 1, {megabytes} * 4 do redis.call('RPUSH', KEYS[1], string.rep('x', 250000)) end redis.call('INCR', KEYS[2])"
        )
    };
    let conn = &mut up.conn();
    assert_refused(&eval(conn, &push(6), &[&a[0], &b[0]]));
    assert_eq!(conn.cmd("DBSIZE").int(), 0);
    // It holds its commands and its list.
    let holder = Holder::start(&up, &push(3), [&a[1], &b[1], &b[2]]);
    assert_refused(&eval(conn, &push(2), &[&a[0], &b[0]]));
    holder.end(&up);
    assert_eq!(eval(conn, &push(2), &[&a[0], &b[0]]), Value::Null);
}

#[test]
fn replies_that_the_coordinator_computes_are_limited() {
    let (up, [a, b, _]) = three_nodes(&["--maxmemory-clients", "8mb"], 2);
    let conn = &mut up.conn();
    for (key, byte) in [(&a[0], b'a'), (&b[0], b'b')] {
        conn.args(&[b"SADD", key.as_bytes(), &vec![byte; 500_000]]);
    }
    let queue = |unions: usize| {
        format!("INCR {}{}", a[1], format!(";SUNION {} {}", a[0], b[0]).repeat(unions))
    };
    let before = up.peak_mb();
    assert_refused(&exec(conn, &queue(200)));
    assert!(up.peak_mb() < before + 70, "from {before} to {} MB", up.peak_mb());
    assert_eq!(exec(conn, &queue(3)).items()[0], Value::Int(1));
}

#[test]
fn replaced_steps_break_a_watch_and_need_no_room() {
    let (up, [a, b, _]) = three_nodes(&["--maxmemory-policy", "noeviction"], 2);
    let (conn, watcher) = (&mut up.conn(), &mut up.conn());
    watcher.cmd(&format!("WATCH {}", a[0]));
    // Steps are replaced after the last one, whose argument makes the part large enough.
    let script = "redis.call('SET', KEYS[1], string.rep('x', 900000)) redis.call('DEL', KEYS[1])
        redis.call('SREM', KEYS[1], string.rep('x', 2000000))";
    assert_eq!(eval(conn, script, &[&a[0], &b[0]]), Value::Null);
    assert!(!matches!(exec(watcher, "PING"), Value::Array(_)));

    conn.cmd(&format!("SADD {} 1 2", a[1]));
    conn.args(&[b"SET", a[0].as_bytes(), &vec![b'x'; 4_000_000]]);
    assert_eq!(Conn::tcp(&up.nodes[0]).cmd("CONFIG SET maxmemory 4000000"), ok());
    let script = "redis.call('SREM', KEYS[1], 1, string.rep('x', 2000000))";
    assert_eq!(eval(conn, script, &[&a[1], &b[0]]), Value::Null);
    assert_eq!(conn.cmd(&format!("SCARD {}", a[1])).int(), 1);
}
