//! Commands that iterate over all keys lock no shard for long, and let the other connections of their worker continue.

use crate::util::{Conn, EVENTUALLY, Server, Value, ok, request, wait_for};
use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

const KEYS: usize = 150_000;

fn node() -> Server {
    Server::node(&["--workers", "1"])
}

/// Sets this number of keys in a database.
fn fill(conn: &mut Conn, db: u32, prefix: &str, count: usize) {
    assert_eq!(conn.cmd(&format!("SELECT {db}")), ok());
    let names: Vec<String> = (0..count).map(|number| format!("{prefix}:{number}")).collect();
    for names in names.chunks(1000) {
        let mut words: Vec<&[u8]> = vec![b"MSET"];
        words.extend(names.iter().flat_map(|name| [name.as_bytes(), b"v"]));
        assert_eq!(conn.args(&words), ok());
    }
}

fn names(reply: Value) -> Vec<String> {
    let Value::Array(names) = reply else { panic!("{reply:?}") };
    names.iter().map(Value::text).collect()
}

/// Sends a request in a database, between two reads of a counter in the first database that other clients increase
/// continuously. Returns the reply, and whether the others continued during the execution: the connection itself only
/// continues after it. `prepare` is called before each attempt.
fn with_others(
    node: &Server,
    conn: &mut Conn,
    db: u32,
    words: &[&[u8]],
    mut prepare: impl FnMut(&mut Conn),
) -> (Value, bool) {
    let over = AtomicBool::new(false);
    let (mut reply, mut had_turns) = (Value::Null, false);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let mut conn = node.conn();
                while !over.load(Relaxed) {
                    conn.cmd("INCR n");
                }
            });
        }
        // On a busy machine, the other clients may be delayed.
        let began = Instant::now();
        while !had_turns && began.elapsed() < EVENTUALLY {
            prepare(conn);
            let db = db.to_string();
            let counter: [&[&[u8]]; 2] = [&[b"SELECT", b"0"], &[b"GET", b"n"]];
            let count = counter.map(request).concat();
            let select = request(&[b"SELECT", db.as_bytes()]);
            conn.send_raw(&[&count[..], &select, &request(words), &count[..], &select].concat());
            let replies: Vec<Value> = (0..7).map(|_| conn.read()).collect();
            reply = replies[3].clone();
            had_turns = replies[1] != replies[5];
        }
        over.store(true, Relaxed);
    });
    (reply, had_turns)
}

#[test]
fn others_are_served_during_keys() {
    let node = node();
    let mut conn = node.conn();
    fill(&mut conn, 0, "k", KEYS);
    let (reply, had_turns) = with_others(&node, &mut conn, 0, &[b"KEYS", b"k:*"], |_| ());
    assert!(had_turns);
    assert_eq!(names(reply).into_iter().collect::<HashSet<_>>().len(), KEYS);
    let (reply, had_turns) = with_others(&node, &mut conn, 0, &[b"KEYS", b"*nothing*"], |_| ());
    assert!(had_turns);
    assert_eq!(reply, Value::Array(vec![]));
    let info = conn.cmd("INFO commandstats").text();
    assert!(info.contains("cmdstat_keys:calls="), "{info}");
}

#[test]
fn others_are_served_during_a_scan_of_everything() {
    let node = node();
    let mut conn = node.conn();
    fill(&mut conn, 0, "k", KEYS);
    let words: [&[u8]; 6] = [b"SCAN", b"0", b"COUNT", b"1000000000", b"MATCH", b"*nothing*"];
    let (reply, had_turns) = with_others(&node, &mut conn, 0, &words, |_| ());
    assert!(had_turns);
    assert_eq!(reply, Value::Array(vec![Value::Bulk(b"0".to_vec()), Value::Array(vec![])]));
    // A result that would get its client closed is returned in parts, and no key may be missing.
    assert_eq!(conn.cmd("CONFIG SET maxmemory-clients 4mb"), ok());
    let (mut cursor, mut found, mut calls) = ("0".to_owned(), HashSet::new(), 0);
    loop {
        let Value::Array(parts) = conn.cmd(&format!("SCAN {cursor} COUNT 1000000000")) else {
            panic!("no array")
        };
        calls += 1;
        cursor = parts[0].text();
        found.extend(names(parts[1].clone()));
        if cursor == "0" {
            break;
        }
    }
    assert!(found.len() >= KEYS && calls > 1, "{} in {calls}", found.len());
}

#[test]
fn others_are_served_while_one_long_key_is_matched() {
    let node = node();
    let mut conn = node.conn();
    let key = vec![b'a'; 1 << 20];
    assert_eq!(conn.args(&[b"SET", &key, b"v"]), ok());
    let pattern = [&b"*"[..], &b"[ab]".repeat(60), b"c*"].concat();
    let (reply, had_turns) = with_others(&node, &mut conn, 0, &[b"KEYS", &pattern], |_| ());
    assert!(had_turns);
    assert_eq!(reply, Value::Array(vec![]));
    // A character class of one megabyte does not take longer than a short one.
    let class = [&b"*["[..], &vec![b'b'; 1 << 20], b"]*"].concat();
    assert_eq!(conn.args(&[b"KEYS", &class]), Value::Array(vec![]));
    assert_eq!(conn.args(&[b"KEYS", b"a*"]), Value::Array(vec![Value::Bulk(key)]));
}

#[test]
fn keys_that_stay_are_returned_once_while_others_write() {
    let node = Server::node(&["--workers", "2"]);
    let mut conn = node.conn();
    fill(&mut conn, 0, "stays", 20_000);
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut conn = node.conn();
            while !over.load(Relaxed) {
                fill(&mut conn, 0, "comes", 20_000);
                for number in 0..20_000 {
                    conn.send(&format!("UNLINK comes:{number}"));
                }
                (0..20_000).for_each(|_| assert_eq!(conn.read(), Value::Int(1)));
            }
        });
        for _ in 0..5 {
            let found = names(conn.cmd("KEYS *"));
            let stays: Vec<&String> = found.iter().filter(|key| key.starts_with("stays")).collect();
            assert_eq!(stays.len(), 20_000);
            assert_eq!(stays.into_iter().collect::<HashSet<_>>().len(), 20_000);
        }
        over.store(true, Relaxed);
    });
}

#[test]
fn what_a_client_sends_behind_keys_is_executed_after_it() {
    let node = node();
    let mut conn = node.conn();
    fill(&mut conn, 0, "k", KEYS);
    let requests: [&[&[u8]]; 5] =
        [&[b"KEYS", b"*"], &[b"FLUSHALL"], &[b"DBSIZE"], &[b"SET", b"a", b"1"], &[b"KEYS", b"*"]];
    conn.send_raw(&requests.map(request).concat());
    assert_eq!(names(conn.read()).len(), KEYS);
    assert_eq!((conn.read(), conn.read(), conn.read()), (ok(), Value::Int(0), ok()));
    assert_eq!(names(conn.read()), ["a"]);
    // Within a transaction, the command is executed without interruption.
    fill(&mut conn, 0, "k", KEYS);
    assert_eq!(conn.cmd("MULTI"), ok());
    for queued in ["KEYS *", "FLUSHDB", "KEYS *", "RANDOMKEY", "DBSIZE"] {
        assert_eq!(conn.cmd(queued), Value::Simple("QUEUED".into()));
    }
    let Value::Array(replies) = conn.cmd("EXEC") else { panic!("no array") };
    assert_eq!(names(replies[0].clone()).len(), KEYS + 1);
    assert_eq!(replies[1..], [ok(), Value::Array(vec![]), Value::Null, Value::Int(0)]);
}

fn used(conn: &mut Conn) -> u64 {
    let info = conn.cmd("INFO memory").text();
    let line = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
    line.and_then(|bytes| bytes.trim().parse().ok()).expect("a number")
}

#[test]
fn others_are_served_while_a_database_of_several_is_flushed() {
    let node = node();
    let mut conn = node.conn();
    fill(&mut conn, 0, "k", 1000);
    let prepare = |conn: &mut Conn| fill(conn, 1, "k", KEYS);
    let (reply, had_turns) = with_others(&node, &mut conn, 1, &[b"FLUSHDB"], prepare);
    assert!(had_turns);
    assert_eq!((reply, conn.cmd("DBSIZE")), (ok(), Value::Int(0)));
}

/// Checks that a database appears empty immediately after a flush.
fn check_empty(conn: &mut Conn) {
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(0));
    assert_eq!(conn.cmd("GET k:7"), Value::Null);
    assert_eq!(conn.cmd("KEYS *"), Value::Array(vec![]));
    assert_eq!(conn.cmd("RANDOMKEY"), Value::Null);
}

#[test]
fn a_database_of_several_is_empty_at_once_and_its_memory_free_soon() {
    let node = node();
    let mut conn = node.conn();
    (0..16).for_each(|db| fill(&mut conn, db, "k", 100));
    fill(&mut conn, 1, "k", KEYS);
    let full = used(&mut conn);
    assert_eq!(conn.cmd("FLUSHDB ASYNC"), ok());
    check_empty(&mut conn);
    assert_eq!(conn.cmd("SET k:7 new"), ok());
    wait_for("the memory is free", || used(&mut conn) < full / 2);
    assert_eq!(conn.cmd("GET k:7").text(), "new");
    assert_eq!(names(conn.cmd("KEYS *")), ["k:7"]);
    // Without ASYNC, the memory is free before the reply.
    fill(&mut conn, 1, "k", KEYS);
    assert_eq!(conn.cmd("FLUSHDB"), ok());
    assert!(used(&mut conn) < full / 2);
    check_empty(&mut conn);
    for db in (0..16).filter(|db| *db != 1) {
        assert_eq!(conn.cmd(&format!("SELECT {db}")), ok());
        assert_eq!(conn.cmd("DBSIZE"), Value::Int(100));
    }
}

#[test]
fn a_random_key_of_a_small_database_is_found_without_a_walk_over_all() {
    let node = node();
    let mut conn = node.conn();
    fill(&mut conn, 0, "k", KEYS);
    fill(&mut conn, 9, "few", 3);
    let found: HashSet<String> = (0..100).map(|_| conn.cmd("RANDOMKEY").text()).collect();
    assert_eq!(found.len(), 3, "{found:?}");
}
