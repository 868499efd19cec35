//! Scripts and transactions on a full node: keys are evicted before and after them, but not while they run.

use super::memory::field;
use crate::util::{Conn, NOISE, Server, Value};

const LIMIT: u64 = 2 << 20;
const HASHES: usize = 2500;

fn node(policy: &str) -> Server {
    Server::node(&["--maxmemory", "2mb", "--maxmemory-policy", policy])
}

/// Runs a script on one key, with [`NOISE`] as its argument.
fn eval(conn: &mut Conn, script: &str, key: &str) -> Value {
    conn.args(&[b"EVAL", script.as_bytes(), b"1", key.as_bytes(), &NOISE])
}

/// Stores more hashes than fit, each with one field and a TTL. Returns their names, the oldest first.
fn fill(conn: &mut Conn) -> Vec<String> {
    let keys: Vec<String> = (0..HASHES).map(|number| format!("hash:{number}")).collect();
    for key in &keys {
        assert_eq!(conn.args(&[b"HSET", key.as_bytes(), b"a", &NOISE]), Value::Int(1));
        conn.cmd(&format!("EXPIRE {key} 999"));
    }
    keys
}

#[test]
fn a_key_that_a_script_has_found_is_there_for_its_next_command() {
    let update = "if redis.call('exists', KEYS[1]) == 0 then return 0 end \
                  redis.call('hset', KEYS[1], 'b', ARGV[1]) return redis.call('hlen', KEYS[1])";
    for policy in ["allkeys-lru", "volatile-lru", "volatile-ttl", "allkeys-random"] {
        let node = node(policy);
        let mut conn = node.conn();
        let keys = fill(&mut conn);
        let fields: Vec<i64> = keys.iter().map(|key| eval(&mut conn, update, key).int()).collect();
        assert!(fields.contains(&2) && !fields.contains(&1), "{policy}");
        assert!(field(&mut conn, "used_memory") <= LIMIT + 10_000, "{policy}");
    }
}

#[test]
fn a_transaction_is_not_executed_if_it_evicts_a_watched_key() {
    let node = node("allkeys-lru");
    let (mut conn, mut executed) = (node.conn(), 0);
    for key in fill(&mut conn) {
        conn.cmd(&format!("WATCH {key}"));
        if conn.cmd(&format!("EXISTS {key}")) == Value::Int(0) {
            conn.cmd("UNWATCH");
            continue;
        }
        conn.cmd("MULTI");
        for field in [b"b", b"c"] {
            conn.args(&[b"HSET", key.as_bytes(), field, &NOISE]);
        }
        conn.cmd(&format!("HLEN {key}"));
        if let Value::Array(replies) = conn.cmd("EXEC") {
            assert_eq!(replies[2], Value::Int(3), "{key}");
            executed += 1;
        }
    }
    assert!(executed > 0);
}

#[test]
fn a_script_may_exceed_the_limit_but_not_without_end() {
    let node = node("allkeys-lru");
    let mut conn = node.conn();
    let push = |count: usize| {
        format!(
            "for i = 1, {count} do redis.call('rpush', KEYS[1], ARGV[1]) end return redis.call('llen', KEYS[1])"
        )
    };
    assert_eq!(eval(&mut conn, &push(3000), "list"), Value::Int(3000));
    assert!(field(&mut conn, "used_memory") <= LIMIT);
    eval(&mut conn, &push(40_000), "list").int();
    assert!(field(&mut conn, "used_memory_peak") < LIMIT + (12 << 20));
}

#[test]
fn scripts_are_refused_when_there_is_nothing_left_to_evict() {
    let set = "return redis.call('set', KEYS[1], ARGV[1])";
    for is_queued in [false, true] {
        let node = node("volatile-lru");
        let mut conn = node.conn();
        let mut run = |number: usize| {
            if is_queued {
                conn.cmd("MULTI");
            }
            let reply = eval(&mut conn, set, &format!("key:{number}"));
            if is_queued { conn.cmd("EXEC") } else { reply }
        };
        assert!((0..HASHES).any(|number| format!("{:?}", run(number)).contains("OOM")));
    }
}
