//! A transaction answers commands from copies of its small keys, and nobody can tell.

use super::blocked::flat;
use super::{counter, pipeline, three_nodes};
use crate::util::{Conn, Value, ok};

/// Runs a script, in which `r` is `redis.call`. Returns its reply, and its round trips.
fn run(conn: &mut Conn, script: &str, keys: &[&str]) -> (Value, u64) {
    let before = counter(conn, "transaction_round_trips");
    let request =
        format!("EVAL \"local r = redis.call {script}\" {} {}", keys.len(), keys.join(" "));
    (conn.cmd(&request), counter(conn, "transaction_round_trips") - before)
}

#[test]
fn a_script_sees_its_writes_without_round_trips() {
    let (up, [a, b, _]) = three_nodes(&[], 1);
    let (mut conn, mut listener, keys) = (up.conn(), up.conn(), [&*a[0], &*b[0]]);
    assert_eq!(conn.cmd("CONFIG SET notify-keyspace-events K$"), ok());
    listener.cmd(&format!("SUBSCRIBE __keyspace@0__:{}", b[0]));
    let script =
        "local n = 0 for i = 1, 20 do n = n + r('INCR', KEYS[1]) + r('INCR', KEYS[2]) end return n";
    // From its second run on, it needs no thread.
    for first in (1..100).step_by(20) {
        let (sum, round_trips) = run(&mut conn, script, &keys);
        assert_eq!((sum.int(), round_trips), (2 * (first..first + 20).sum::<i64>(), 3));
        (0..20).for_each(|_| assert_eq!(listener.read().items()[2].text(), "incrby"));
    }
    assert_eq!(Conn::tcp(&up.nodes[1]).cmd(&format!("GET {}", b[0])).text(), "100");
}

#[test]
fn copies_have_the_ttls_and_the_encodings_of_their_node() {
    let (up, [a, b, _]) = three_nodes(&[], 1);
    let (mut conn, keys) = (up.conn(), [&*a[0], &*b[0]]);
    assert_eq!(Conn::tcp(&up.nodes[1]).cmd("CONFIG SET hash-max-listpack-entries 1"), ok());
    conn.cmd(&format!("SET {} v PXAT 4000000000000", a[0]));
    let script = "r('HSET', KEYS[2], 'f', 1, 'g', 2) r('PEXPIRE', KEYS[2], 900000) return \
        {r('PEXPIRETIME', KEYS[1]), r('PEXPIRETIME', KEYS[2]), r('PTTL', KEYS[2]), r('OBJECT', 'ENCODING', KEYS[2])}";
    let (reply, _) = run(&mut conn, script, &keys);
    let [kept, set, left, encoding] = reply.items() else { panic!("{reply:?}") };
    assert_eq!((kept.int(), left.int()), (4_000_000_000_000, 900_000));
    let stored = pipeline(&mut conn, &format!("PEXPIRETIME {0};OBJECT ENCODING {0}", b[0]));
    assert_eq!(stored, [set.clone(), encoding.clone()]);
    assert_eq!(encoding.text(), "hashtable");
}

/// WATCH keeps the transaction out of a batch, so its copies are fetched after its first command.
#[test]
fn a_script_and_the_commands_before_it_have_one_time() {
    let (up, [a, b, _]) = three_nodes(&[], 1);
    let (mut conn, key, other) = (up.conn(), &a[0], &b[0]);
    let script = format!("EVAL 'return redis.call(\"GET\", KEYS[1])' 2 {key} {other}");
    for _ in 0..500 {
        let all = format!("WATCH {other};MULTI;SET {key} 5 PX 1;{script};EXEC");
        assert_eq!(pipeline(&mut conn, &all)[4].items()[1], Value::Bulk(b"5".into()));
    }
}

#[test]
fn a_write_that_cannot_be_repeated_drops_the_copy() {
    let (up, [a, b, c]) = three_nodes(&[], 1);
    let (mut conn, keys) = (up.conn(), [&*a[0], &*b[0]]);
    let members: String = (0..50).map(|number| format!(" {number}")).collect();
    let merge = format!("r('SUNIONSTORE', KEYS[1], KEYS[1], '{}')", c[0]);
    for write in [
        "r('SPOP', KEYS[1], 25)",
        &merge,
        "r('FLUSHDB')",
        "r('SWAPDB', 0, 1)",
        "r('MOVE', KEYS[1], 1)",
    ] {
        pipeline(&mut conn, &format!("FLUSHALL;SADD {}{members};SADD {} 77", a[0], c[0]));
        let script = format!("r('SCARD', KEYS[1]) {write} return r('SMEMBERS', KEYS[1])");
        let (seen, _) = run(&mut conn, &script, &keys);
        assert_ne!(seen.items().len(), 50, "{write}");
        assert_eq!(seen, conn.cmd(&format!("SMEMBERS {}", a[0])), "{write}");
    }
}

#[test]
fn a_script_that_was_short_may_wait_or_take_long_next_time() {
    let (up, [a, b, c]) = three_nodes(&[], 1);
    let (mut conn, keys) = (up.conn(), [&*a[0], &*b[0]]);
    let script = "local n = r('INCR', KEYS[1]) \
        if n % 10 == 0 then pcall(r, 'INCR', r('GET', KEYS[2])) end \
        if n % 10 == 5 then for i = 1, 3e6 do n = n + 0 end end return n";
    conn.cmd(&format!("SET {} {}", b[0], c[0]));
    (1..=30).for_each(|count| assert_eq!(run(&mut conn, script, &keys).0.int(), count));
    assert_eq!(conn.cmd(&format!("GET {}", c[0])).text(), "3");
}

#[test]
fn a_script_that_cleans_up_pays_a_round_trip_for_hundreds_of_keys() {
    let (up, _) = three_nodes(&["--colocate-auto", "no"], 1);
    let mut conn = up.conn();
    let each = "for _, key in ipairs(keys) do if r('GET', key) == 'old' then n = n + r('DEL', key) end end";
    let scan = format!(
        "local at = '0' repeat local page = r('SCAN', at, 'MATCH', 'wp:*') \
         local keys = page[2] at = page[1] {each} until at == '0'"
    );
    let named = ["r('KEYS', 'wp:*')", "r('SMEMBERS', 'index')"]
        .map(|it| format!("local keys = {it} {each}"));
    for script in named.iter().chain([&scan]) {
        let store =
            |at: usize| format!("SET wp:{at} {};SADD index wp:{at};", ["old", "new"][at % 2]);
        pipeline(&mut conn, &String::from_iter((0..2000).map(store)));
        let (count, round_trips) = run(&mut conn, &format!("local n = 0 {script} return n"), &[]);
        assert_eq!((count.int(), conn.cmd("DBSIZE").int()), (1000, 1001));
        assert_eq!(flat(&conn.cmd("MGET wp:0 wp:1")).trim(), "new");
        assert!(round_trips < 20, "{round_trips}: {script}");
    }
}
