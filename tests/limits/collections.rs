//! Collections under a memory limit.

use super::memory::{OOM, field};
use crate::util::{Conn, Server, Value};

const LIMIT: u64 = 2 << 20;
const EVICTING: [&str; 5] =
    ["allkeys-lru", "allkeys-lfu", "allkeys-lrm", "allkeys-random", "allkeys-s3fifo"];
/// The writes of each type: `@` stands for the key, and `#` for an element.
const WRITES: [(&str, &str); 5] =
    [("RPUSH @", "#"), ("SADD @", "#"), ("HSET @", "# x"), ("ZADD @", "0 #"), ("XADD @ *", "# x")];

fn node(policy: &str) -> Server {
    Server::node(&["--maxmemory", "2mb", "--maxmemory-policy", policy])
}

/// Adds elements with these numbers, each of at least `bytes` bytes.
fn write(
    conn: &mut Conn,
    (head, each): (&str, &str),
    key: &str,
    numbers: std::ops::Range<usize>,
    bytes: usize,
) -> Value {
    let elements = numbers.map(|number| each.replace('#', &format!("{number:0bytes$}")));
    conn.cmd(&format!("{} {}", head.replace('@', key), elements.collect::<Vec<_>>().join(" ")))
}

fn is_oom(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text == OOM)
}

#[test]
fn every_policy_holds_the_limit_with_every_type() {
    for policy in EVICTING {
        let node = node(policy);
        let mut conn = node.conn();
        for kind in WRITES {
            conn.cmd("FLUSHALL");
            for key in 0..300 {
                let reply = write(&mut conn, kind, &format!("key:{key}"), 0..100, 100);
                assert!(!matches!(reply, Value::Error(_)), "{policy} {kind:?}: {reply:?}");
            }
            let used = field(&mut conn, "used_memory");
            assert!(used <= LIMIT && used > LIMIT * 9 / 10, "{policy} {kind:?}: {used}");
        }
    }
}

/// Previously, only the bytes of the arguments counted. Such a write was accepted, and then exceeded the limit, or was
/// evicted with most other keys.
#[test]
fn a_write_whose_elements_do_not_fit_changes_nothing() {
    let (members, keys) = (WRITES[1], ("MSET", "# x"));
    for policy in ["noeviction", "allkeys-lru"] {
        let node = node(policy);
        let mut conn = node.conn();
        write(&mut conn, keys, "", 0..100, 1);
        for (kind, count, bytes) in
            [(WRITES[3], 1500, 1000), (members, 280_000, 6), (keys, 100_000, 6)]
        {
            let reply = write(&mut conn, kind, "large", 0..count, bytes);
            assert!(is_oom(&reply), "{policy} {kind:?}: {reply:?}");
            assert_eq!(conn.cmd("DBSIZE"), Value::Int(100), "{policy} {kind:?}");
        }
    }
}

/// Previously, it was evicted to make room for its own write, which then began a new one.
#[test]
fn a_collection_that_fills_the_memory_is_kept() {
    for policy in EVICTING.into_iter().chain(["noeviction"]) {
        let node = node(policy);
        let mut conn = node.conn();
        for kind in WRITES {
            conn.cmd("FLUSHALL");
            let mut add = |first: &usize| write(&mut conn, kind, "large", *first..first + 50, 200);
            let refused = (0..20_000).step_by(50).find(|first| is_oom(&add(first)));
            assert!(refused.is_some(), "{policy} {kind:?}");
            let kept = conn.cmd("MEMORY USAGE large").int() as u64;
            assert!(kept > LIMIT * 9 / 10 && kept <= LIMIT, "{policy} {kind:?}: {kept}");
        }
    }
}

/// Previously, a transaction did not check this at all, and a script did so in the database from before its SELECT.
#[test]
fn transactions_and_scripts_keep_a_collection_that_fills_the_memory() {
    let node = node("allkeys-lru");
    let (mut conn, element) = (node.conn(), "x".repeat(100_000));
    let push = format!("RPUSH large {element}");
    conn.cmd("SELECT 1");
    let len = (0..100).find(|_| is_oom(&conn.cmd(&push))).unwrap();

    let script = b"redis.call('SELECT', 1) return redis.call('RPUSH', KEYS[1], ARGV[1])";
    let reply = node.conn().args(&[b"EVAL", script, b"1", b"large", element.as_bytes()]);
    assert!(matches!(&reply, Value::Error(text) if text.contains("OOM")), "{reply:?}");
    let [.., reply] = ["MULTI", "DEL other", &push, "EXEC"].map(|line| conn.cmd(line));
    assert!(matches!(&reply, Value::Error(text) if text.contains("OOM")), "{reply:?}");
    assert_eq!(conn.cmd("LLEN large"), Value::Int(len));

    let [.., len] = ["MULTI", "DEL large", &push, "EXEC", "LLEN large"].map(|line| conn.cmd(line));
    assert_eq!(len, Value::Int(1), "it can still be replaced");
}
