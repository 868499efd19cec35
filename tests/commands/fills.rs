//! Stampede control: LEASEGET, LEASESET and LEASEDROP.

use super::{Cx, Value, WRONG_TYPE, cases};
use crate::metrics::{ON, addrs};
use crate::util::fills::{
    ask, assert_replaced, counter, fill, hit, next_holder, take, token, wait_blocked, waiters,
};
use crate::util::{Server, http, larder, ok, wait_for};

cases!(run_private: one_fills, errors, deletions_pass_the_lease_on, writes_serve_all, other_commands_leave_it, holders_are_replaced, refresh, in_transactions, permissions, tracked);

const NO_TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Empties the server, and takes the lease of `k`.
fn begin(cx: &mut Cx) -> String {
    cx.ok("FLUSHALL");
    take(&mut cx.conn, "k")
}

fn one_fills(cx: &mut Cx) {
    let token = begin(cx);
    cx.nil_array("LEASEGET k 1000");
    cx.nil_array("leaseget k 1000 block 20 refresh 5");
    cx.int("DBSIZE", 0);
    let waiting = waiters(cx.server, "k", 3);
    cx.int(&format!("LEASESET k {NO_TOKEN} v"), 0);
    cx.int(&format!("LEASEDROP k {NO_TOKEN}"), 0);
    cx.int(&format!("LEASESET other {token} v"), 0);
    cx.int(&format!("LEASESET k {token} v EX 1000"), 1);
    waiting.into_iter().for_each(|mut conn| assert_eq!(conn.read(), hit("v")));
    cx.int(&format!("LEASESET k {token} again"), 0);
    cx.expect("LEASEGET k 1000 BLOCK 0", hit("v"));
    cx.within("TTL k", 800..=1000);
}

fn errors(cx: &mut Cx) {
    let token = begin(cx);
    cx.errors(
        "ERR the lease must last from 1 to 3600000 milliseconds",
        &["LEASEGET k 0", "LEASEGET k -1", "LEASEGET k 3600001", "LEASEGET k BLOCK 5"],
    );
    cx.errors("ERR syntax error", &["LEASEGET k 1 BLOCK", "LEASEGET k 1 EX 1"]);
    cx.error("LEASEGET k 1 BLOCK -1", "ERR timeout is negative");
    cx.error("LEASEGET k 1 REFRESH x", "ERR REFRESH needs a number of milliseconds, 0 or more");
    let long = "k".repeat(65537);
    cx.error(&format!("LEASEGET {long} 1"), "ERR a key with a lease may have at most 65536 bytes");
    cx.errors(
        "ERR invalid token: after the key, give the 32 hexadecimal digits that LEASEGET has returned",
        &["LEASESET k value 12", "LEASEDROP k 12"],
    );
    cx.error(&format!("LEASESET k {token} v NX"), "ERR syntax error");
    cx.error(
        &format!("LEASESET k {token} v EX 0"),
        "ERR invalid expire time in 'leaseset' command",
    );
    let reply = cx.get("EVAL \"return redis.call('LEASEGET', KEYS[1], 1)\" 1 k");
    cx.check(matches!(&reply, Value::Error(text) if text.contains("not allowed")), "EVAL", reply);
    let mut waiting = cx.connect();
    waiting.send(&format!("LEASEGET k 1 BLOCK {0} REFRESH {0}", i64::MAX));
    wait_blocked(&[cx.server], 1);
    cx.int("RPUSH k a", 1);
    assert_eq!(waiting.read(), Value::Error(WRONG_TYPE.into()));
    cx.error("LEASEGET k 1 BLOCK 0", WRONG_TYPE);
}

fn deletions_pass_the_lease_on(cx: &mut Cx) {
    for line in [
        "DEL a k b",
        "UNLINK k",
        "GETDEL k",
        "DELEX k",
        "EXPIRE k 0",
        "SET k v XX",
        "EVAL \"return redis.call('DEL', KEYS[1])\" 1 k",
        "FLUSHDB",
        "FLUSHALL",
        "SWAPDB 1 0",
    ] {
        let (old, waiting) = (begin(cx), waiters(cx.server, "k", 3));
        cx.get(line);
        assert!(!fill(&mut cx.conn, "k", &old, "old"), "{line}");
        assert_replaced(&mut cx.conn, "k", &old, waiting);
    }
}

fn writes_serve_all(cx: &mut Cx) {
    for lines in [
        "SET k 1",
        "MSET a 0 k 1",
        "INCR k",
        "SET {k}a 1;RENAME {k}a k",
        "SELECT 1;SET k 1;MOVE k 0;SELECT 0",
    ] {
        let (old, waiting) = (begin(cx), waiters(cx.server, "k", 2));
        lines.split(';').for_each(|line| drop(cx.get(line)));
        assert!(!fill(&mut cx.conn, "k", &old, "old"), "{lines}");
        waiting.into_iter().for_each(|mut conn| assert_eq!(conn.read(), hit("1")));
    }
}

fn other_commands_leave_it(cx: &mut Cx) {
    let token = begin(cx);
    cx.nil("GET k");
    cx.int("COPY k {k}copy", 0);
    cx.int("DEL {k}other", 0);
    cx.ok("SELECT 1");
    assert!(!fill(&mut cx.conn, "k", &token, "v"));
    take(&mut cx.conn, "k");
    ["SET k v", "FLUSHDB", "SWAPDB 1 2", "SELECT 0"].into_iter().for_each(|line| cx.ok(line));
    assert!(fill(&mut cx.conn, "k", &token, "v"));
}

fn holders_are_replaced(cx: &mut Cx) {
    let first = begin(cx);
    drop(waiters(cx.server, "k", 2));
    wait_blocked(&[cx.server], 0);
    // None of these fills the key, so each has to be replaced by time.
    let mut dying: Vec<_> = (0..3).map(|_| cx.connect()).collect();
    dying.iter_mut().for_each(|conn| conn.send("LEASEGET k 50 BLOCK 0"));
    wait_blocked(&[cx.server], 3);
    cx.int(&format!("LEASEDROP k {first}"), 1);
    let [.., last] = [(); 3].map(|()| next_holder(&mut dying));
    let waiting = vec![ask(cx.server, "k"), ask(cx.server, "k")];
    assert_replaced(&mut cx.conn, "k", &last, waiting);
}

fn refresh(cx: &mut Cx) {
    let due = "LEASEGET k 600000 REFRESH 2000000 BLOCK 0";
    cx.ok("SET k old");
    cx.expect(due, hit("old"));
    cx.int("EXPIRE k 1000", 1);
    cx.expect("LEASEGET k 600000 REFRESH 1000", hit("old"));
    let reply = cx.get(due);
    assert_eq!(reply.items()[0].text(), "old");
    cx.expect(due, hit("old"));
    cx.ok("SET k newer EX 1000");
    assert!(!fill(&mut cx.conn, "k", &reply.items()[1].text(), "late"));
    // The lease outlasts the value.
    cx.ok("SET k old PX 100");
    let token = cx.get(due).items()[1].text();
    wait_for("the key expires", || cx.get("EXISTS k").int() == 0);
    let mut waiting = waiters(cx.server, "k", 1);
    assert!(fill(&mut cx.conn, "k", &token, "new"));
    assert_eq!(waiting[0].read(), hit("new"));
}

fn in_transactions(cx: &mut Cx) {
    let old = begin(cx);
    cx.ok("MULTI");
    cx.get("LEASEGET k 1000 BLOCK 0");
    cx.get("DEL k");
    cx.get(&format!("LEASESET k {old} old"));
    cx.get("LEASEGET k 600000");
    let replies = cx.get("EXEC");
    assert!(matches!(replies.items(), [Value::Null | Value::NullArray, _, Value::Int(0), _]));
    assert!(fill(&mut cx.conn, "k", &token(&replies.items()[3]), "new"));
}

fn permissions(cx: &mut Cx) {
    let token = begin(cx);
    let is_denied =
        |reply: Value| matches!(reply, Value::Error(text) if text.starts_with("NOPERM"));
    let login = |cx: &mut Cx, rules: &str| {
        cx.ok(&format!("ACL SETUSER u reset on >secret {rules}"));
        let mut conn = cx.connect();
        assert_eq!(conn.cmd("AUTH u secret"), ok());
        conn
    };
    for rules in ["+@all ~other", "+@all %R~k", "+@read ~k", "+@all -@write ~k"] {
        let mut conn = login(cx, rules);
        assert!(is_denied(conn.cmd("LEASEGET k 1000")), "{rules}");
        assert!(is_denied(conn.cmd(&format!("LEASESET k {token} v"))), "{rules}");
        assert!(is_denied(conn.cmd(&format!("LEASEDROP k {token}"))), "{rules}");
    }
    assert!(is_denied(login(cx, "+@all %W~k").cmd("LEASEGET k 1000")));
    let mut conn = login(cx, "+leaseget ~k");
    conn.send("LEASEGET k 1000 BLOCK 0");
    wait_blocked(&[cx.server], 1);
    cx.ok("ACL SETUSER u resetkeys");
    assert!(fill(&mut cx.conn, "k", &token, "secret"));
    assert!(is_denied(conn.read()));
}

fn tracked(cx: &mut Cx) {
    let (token, mut conn) = (begin(cx), cx.server.conn3());
    assert_eq!(conn.cmd("CLIENT TRACKING ON"), ok());
    conn.send("LEASEGET k 1000 BLOCK 0");
    wait_blocked(&[cx.server], 1);
    assert!(fill(&mut cx.conn, "k", &token, "v"));
    while conn.read() != hit("v") {}
    cx.ok("SET k w");
    assert!(matches!(conn.read(), Value::Push(_)));
}

#[test]
fn abandoned_leases_make_room_for_new_ones() {
    let node = Server::node(&[]);
    let (mut conn, long) = (node.conn(), "k".repeat(60_000));
    for number in 0..400 {
        token(&conn.args(&[b"LEASEGET", format!("{number}{long}").as_bytes(), b"600000"]));
    }
    let held = counter(&node, "held");
    assert!(held * 60_000 <= 16 << 20, "{held}");
    assert_eq!(counter(&node, "displaced"), 400 - held);
    let token = take(&mut conn, &long);
    assert!(fill(&mut conn, &long, &token, "v"));
}

#[test]
fn leases_are_counted() {
    let node = Server::node(&ON);
    let coordinator = Server::coordinator(&[&node], &[]);
    let mut conn = coordinator.conn();
    let [a, b, c] = ["a", "b", "c"].map(|key| take(&mut conn, key));
    let lines = format!(
        "LEASEGET a 1;LEASESET a {a} v EX 900;LEASEGET a 600000 REFRESH 1000000;LEASEDROP b {b};DEL c;\
         LEASESET c {c} v;LEASEGET d 1"
    );
    lines.split(';').for_each(|line| drop(conn.cmd(line)));
    wait_for("a lease expires", || counter(&node, "expired") == 1);
    for name in ["held", "refreshes", "contended", "refused", "filled", "dropped", "voided"] {
        assert_eq!(counter(&coordinator, name), 1, "{name}");
    }
    let page = http::get(&addrs(&node)[0], "/metrics");
    assert_eq!(page.sample("larder_fill_leases_granted_total{reason=\"miss\"}"), Some(4.0));
    assert_eq!(page.sample("larder_fills_refused_total"), Some(1.0));
    let shown = larder(&["stats", &coordinator.addr]).output().unwrap();
    assert!(
        String::from_utf8_lossy(&shown.stdout).contains("Leases: 5 granted, 1 filled"),
        "{shown:?}"
    );
    assert_eq!(conn.cmd("CONFIG RESETSTAT"), ok());
    assert_eq!(["granted", "held"].map(|name| counter(&coordinator, name)), [0, 1]);
}

#[test]
fn a_client_that_waits_counts_as_one_read() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    let token = conn.cmd("LEASEGET k 60000").items()[1].text();
    assert_eq!(conn.cmd("LEASEGET k 60000"), Value::NullArray);
    assert_eq!(conn.cmd(&format!("LEASESET k {token} v")).int(), 1);
    conn.cmd("LEASEGET k 60000");
    let info = conn.cmd("INFO stats").text();
    assert!(info.contains("keyspace_hits:1\r\nkeyspace_misses:1\r\n"), "{info}");
}
