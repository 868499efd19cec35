//! MULTI, EXEC and WATCH.

use super::{exec, three_nodes};
use crate::util::{Conn, Server, Value, ok};
use std::thread::scope;

fn number(value: &Value) -> i64 {
    if *value == Value::Null { 0 } else { value.text().parse().unwrap() }
}

fn sum(values: &Value) -> i64 {
    values.items().iter().map(number).sum()
}

#[track_caller]
fn error(value: Value) -> String {
    let Value::Error(text) = value else { panic!("no error: {value:?}") };
    text
}

#[test]
fn fifty_clients_commit_and_nobody_sees_half() {
    let (up, keys) = three_nodes(&[], 1);
    let [a, b, _] = keys.each_ref().map(|keys| &keys[0]);
    scope(|scope| {
        for mut conn in (0..50).map(|_| up.conn()) {
            scope.spawn(move || {
                for _ in 0..10 {
                    let counts = exec(&mut conn, &format!("INCR {a}; DECR {b}"));
                    assert_eq!(counts.items().iter().map(Value::int).sum::<i64>(), 0);
                    assert_eq!(sum(&exec(&mut conn, &format!("GET {b}; GET {a}"))), 0);
                    let first = number(&conn.cmd(&format!("GET {a}")));
                    assert!(first + number(&conn.cmd(&format!("GET {b}"))) <= 0);
                }
            });
        }
    });
    assert_eq!(number(&up.conn().cmd(&format!("GET {a}"))), 500);
}

#[test]
fn transfers_under_watch_keep_the_total() {
    let (up, keys) = three_nodes(&[], 3);
    let keys = &keys.concat()[..8];
    scope(|scope| {
        for (seed, mut conn) in (0..6).map(|seed| (seed, up.conn())) {
            scope.spawn(move || {
                let (mut random, mut done) = (fastrand::Rng::with_seed(seed), 0);
                while done < 40 {
                    let from = random.usize(..8);
                    let (from, to) = (&keys[from], &keys[(from + random.usize(1..8)) % 8]);
                    assert_eq!(conn.cmd(&format!("WATCH {from} {to}")), ok());
                    let [x, y] = [from, to].map(|key| number(&conn.cmd(&format!("GET {key}"))));
                    match exec(&mut conn, &format!("SET {from} {}; SET {to} {}", x - 7, y + 7)) {
                        Value::NullArray => {}
                        reply => done += reply.items().len() / 2,
                    }
                }
            });
        }
    });
    assert_eq!(sum(&up.conn().cmd(&format!("MGET {}", keys.join(" ")))), 0);
}

#[test]
fn a_watched_key_protects_those_of_other_nodes() {
    let (up, keys) = three_nodes(&[], 1);
    let ([a, b, _], mut conn) = (keys.each_ref().map(|keys| &keys[0]), up.conn());
    conn.cmd(&format!("WATCH {a}"));
    up.conn().cmd(&format!("SET {a} 1"));
    assert_eq!(exec(&mut conn, &format!("INCR {b}")), Value::NullArray);
    conn.cmd(&format!("WATCH {a}"));
    assert_eq!(exec(&mut conn, &format!("INCR {b}")).items(), [Value::Int(1)]);
}

#[test]
fn nobody_is_woken_before_the_data_is_there() {
    let (up, keys) = three_nodes(&[], 1);
    let ([data, queue, channel], mut conn) = (keys.each_ref().map(|keys| &keys[0]), up.conn());
    let (mut worker, mut listener, mut reader) = (up.conn(), up.conn(), up.conn());
    listener.cmd(&format!("SUBSCRIBE {channel}"));
    worker.send(&format!("BRPOP {queue} 0"));
    worker.send(&format!("HLEN {data}"));
    let fields: String = (0..4500).map(|field| format!("HSET {data} {field} x;")).collect();
    scope(|scope| {
        scope.spawn(|| exec(&mut conn, &format!("PUBLISH {channel} id;{fields}LPUSH {queue} id")));
        assert_eq!(listener.read().items()[2].text(), "id");
        assert_eq!(reader.cmd(&format!("HLEN {data}")).int(), 4500);
        assert_eq!(worker.read().items()[1].text(), "id");
        assert_eq!(worker.read().int(), 4500);
    });
}

#[test]
fn a_queue_has_the_replies_of_one_node() {
    let (up, keys) = three_nodes(&[], 1);
    let ([a, b, c], node) = (keys.each_ref().map(|keys| &keys[0]), Server::node(&[]));
    let queue = format!(
        "MSET {a} 1 {b} 2; LPUSH {a} x; DBSIZE; PING; SELECT 3; SET {c} 3; KEYS *; RANDOMKEY; SWAPDB 0 3; \
         MGET {a} {b} {c}; MOVE {a} 0; FLUSHDB; DBSIZE; SELECT 0; EXISTS {a} {b} {c}; PUBLISH {b} x; BLPOP {b} 0"
    );
    assert_eq!(exec(&mut up.conn3(), &queue), exec(&mut node.conn3(), &queue));
    assert_eq!(exec(&mut up.conn(), &queue), exec(&mut node.conn(), &queue));
}

#[test]
fn a_refusal_of_one_node_changes_no_other() {
    let (up, keys) = three_nodes(&[], 1);
    let ([a, b, _], mut conn) = (keys.each_ref().map(|keys| &keys[0]), up.conn());
    let mut second = Conn::tcp(&up.nodes[1]);
    assert_eq!(second.cmd("CONFIG SET client-query-buffer-limit 1mb"), ok());
    let large = format!("; APPEND {b} {}", "x".repeat(50_000)).repeat(30);
    let refused = error(exec(&mut conn, &format!("SET {a} 1{large}")));
    assert!(refused.starts_with("EXECABORT") && refused.contains("1048576 bytes"), "{refused}");
    assert_eq!(conn.cmd("CONFIG SET maxmemory 8mb maxmemory-policy noeviction"), ok());
    let refused = error(exec(&mut conn, &format!("SET {a} 1; SETRANGE {b} 20000000 x")));
    assert!(refused.starts_with("EXECABORT") && refused.contains("OOM"), "{refused}");
    assert_eq!(conn.cmd(&format!("EXISTS {a} {b}")).int(), 0);
}

#[test]
fn strict_batches_and_flushes_are_atomic() {
    let (up, keys) = three_nodes(&["--atomicity", "strict"], 1);
    let ([a, b, c], mut conn) = (keys.each_ref().map(|keys| &keys[0]), up.conn());
    scope(|scope| {
        let removals = ["FLUSHALL".to_owned(), format!("DEL {a} {b} {c}")];
        let writers = removals.map(|removal| {
            let mut conn = up.conn();
            scope.spawn(move || {
                for n in 0..100 {
                    assert_eq!(conn.cmd(&format!("MSET {a} {n} {b} {n} {c} {n}")), ok());
                    assert!(!matches!(conn.cmd(&removal), Value::Error(_)));
                }
            })
        });
        while !writers.iter().all(|writer| writer.is_finished()) {
            let values = conn.cmd(&format!("MGET {a} {b} {c}"));
            assert!(values.items().iter().all(|value| *value == values.items()[0]), "{values:?}");
            assert_eq!(conn.cmd(&format!("EXISTS {a} {b} {c}")).int() % 3, 0);
        }
    });
}

#[test]
fn a_drafted_pfcount_stores_its_result() {
    let (up, keys) = three_nodes(&[], 1);
    let ([a, b, c], mut conn) = (keys.each_ref().map(|keys| &keys[0]), up.conn());
    exec(&mut conn, &format!("PFADD {a} x; PFCOUNT {a}; PFCOUNT {a} {b}"));
    exec(&mut conn, &format!("PFADD {c} x; PFCOUNT {c}"));
    assert_eq!(conn.cmd(&format!("GET {a}")), conn.cmd(&format!("GET {c}")));
}

#[test]
fn keys_expire_on_all_nodes_together() {
    let (up, keys) = three_nodes(&[], 1);
    let ([a, b, _], mut conn) = (keys.each_ref().map(|keys| &keys[0]), up.conn());
    for _ in 0..50 {
        exec(&mut conn, &format!("SET {a} 1 PX 5; SET {b} 1 PX 5"));
        loop {
            match sum(&exec(&mut conn, &format!("GET {a}; GET {b}"))) {
                0 => break,
                left => assert_eq!(left, 2),
            }
        }
    }
    let script = "redis.call('SET', KEYS[1], 1, 'PX', 1) for i = 1, 3e6 do end \
                  redis.call('RENAME', KEYS[1], KEYS[2]) return redis.call('PERSIST', KEYS[2])";
    assert_eq!(conn.args(&["EVAL", script, "2", a, b].map(str::as_bytes)).int(), 1);
}
