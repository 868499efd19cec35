//! Cases of WATCH: an EXEC executes nothing if a watched key has changed.

use super::{Cx, Value, array, bulks, cases, simple};
use std::time::Duration;

cases!(run_shared: unchanged, large_values, changed, changed_by_the_client, several_nodes, changed_on_any_node, changed_by_itself, forgotten, every_way_to_change, same_value_again, databases, errors);

mod all {
    use super::super::cases;
    use super::evicted;
    cases!(run_private: evicted);
}

/// Watches a key, sends requests on another connection, and returns whether EXEC then executes the transaction.
fn executes(cx: &mut Cx, watched: &str, lines: &[&str]) -> bool {
    cx.ok(&format!("WATCH {watched}"));
    let mut other = cx.connect();
    for line in lines {
        let got = other.cmd(&cx.key(line));
        cx.check(!matches!(got, Value::Error(_)), line, got);
    }
    cx.ok("MULTI");
    cx.expect("PING", simple("QUEUED"));
    cx.get("EXEC") == array([simple("PONG")])
}

fn unchanged(cx: &mut Cx) {
    cx.ok("SET {t}a 1");
    cx.int("SADD {t}s x", 1);
    let reads = ["GET {t}a", "SET {t}b 1", "SADD {t}s x", "DEL {t}nosuch", "EXISTS {t}a"];
    let executed = executes(cx, "{t}a {t}s {t}nosuch", &reads);
    cx.check(executed, "nothing has changed", executed);
}

/// Requests that were sent just before EXEC are executed before it, although a coordinator uses other connections.
fn changed_by_the_client(cx: &mut Cx) {
    for round in 0..20 {
        cx.ok("WATCH {t}a");
        cx.conn.send_raw(
            cx.key(&format!("SET {{t}}a {round}\r\nMULTI\r\nGET {{t}}a\r\nEXEC\r\n")).as_bytes(),
        );
        let [.., last] = [(); 4].map(|()| cx.conn.read());
        cx.check(matches!(last, Value::Null | Value::NullArray), "the client's own SET", last);
    }
    cx.int("DEL {t}a", 1);
}

/// Large collections and streams are modified in place. Most commands that leave them unchanged do not count as a
/// change, and neither does a change of a stream's groups.
fn large_values(cx: &mut Cx) {
    let long = "x".repeat(2000);
    for line in [
        "RPUSH {t}l LONG a",
        "SADD {t}s LONG a",
        "HSET {t}h f LONG a 1",
        "ZADD {t}z 1 LONG 2 a",
        "XADD {t}x 1-1 f LONG",
        "XADD {t}x 2-1 f LONG",
        "XGROUP CREATE {t}x g 0",
        "SADD {t}other b",
        "SETBIT {t}b 9 1",
    ] {
        cx.get(&line.replace("LONG", &long));
    }
    let same = [
        "SETBIT {t}b 9 1",
        "BITFIELD {t}b SET u1 9 1",
        "LREM {t}l 0 none",
        "LINSERT {t}l BEFORE none x",
        "LPOP {t}l 0",
        "LMOVE {t}none {t}l LEFT LEFT",
        "SADD {t}s a",
        "SREM {t}s none",
        "SPOP {t}s 0",
        "SMOVE {t}other {t}s none",
        "SMOVE {t}s {t}other none",
        "HDEL {t}h none",
        "HSETNX {t}h a 2",
        "ZADD {t}z 2 a",
        "ZADD {t}z XX 2 none",
        "ZADD {t}z GT 1 a",
        "ZINCRBY {t}z 0 a",
        "ZREM {t}z none",
        "ZPOPMIN {t}z 0",
        "ZREMRANGEBYSCORE {t}z -inf 0",
        "XADD {t}none NOMKSTREAM * f 1",
        "XDEL {t}x 5-5",
        "XTRIM {t}x MAXLEN 5",
        "XGROUP CREATECONSUMER {t}x g ann",
        "XREADGROUP GROUP g ann STREAMS {t}x >",
        "XCLAIM {t}x g bob 0 1-1",
        "XACK {t}x g 1-1 2-1",
        "XGROUP SETID {t}x g 0",
        "XGROUP DESTROY {t}x g",
        "XSETID {t}x 3-1",
    ];
    // These commands do not exist in Redis 7.0.
    let same_fields = [
        "HEXPIRE {t}h 100 FIELDS 1 none",
        "HPERSIST {t}h FIELDS 1 a",
        "HGETEX {t}h FIELDS 1 a",
        "HGETDEL {t}h FIELDS 1 none",
        "HSETEX {t}h FNX FIELDS 1 a 2",
    ];
    let same_fields = if super::oracle() { &[] } else { &same_fields[..] };
    for &line in same.iter().chain(same_fields) {
        let executed = executes(cx, "{t}b {t}l {t}s {t}h {t}z {t}x", &[line]);
        cx.check(executed, line, executed);
    }
    for line in [
        "SETBIT {t}b 9 0",
        "SETBIT {t}b 90 0",
        "LREM {t}l 0 a",
        "LINSERT {t}l BEFORE LONG x",
        "LMOVE {t}l {t}l LEFT RIGHT",
        "SADD {t}s c",
        "SREM {t}s a",
        "SMOVE {t}other {t}s b",
        "HSETNX {t}h b 2",
        "HINCRBY {t}h b 2",
        "HDEL {t}h b",
        "ZADD {t}z 3 a",
        "ZINCRBY {t}z 1 a",
        "ZREMRANGEBYSCORE {t}z 4 4",
        "XADD {t}x 4-1 f 1",
        "XDEL {t}x 4-1",
        "XTRIM {t}x MAXLEN 1",
    ] {
        let line = &line.replace("LONG", &long);
        let executed = executes(cx, "{t}b {t}l {t}s {t}h {t}z {t}x", &[line]);
        cx.check(!executed, line, executed);
    }
}

fn changed(cx: &mut Cx) {
    cx.ok("SET {t}a 1");
    cx.ok("WATCH {t}a {t}b");
    let line = cx.key("SET {t}b 2");
    cx.connect().cmd(&line);
    cx.ok("MULTI");
    cx.expect("SET {t}a 2", simple("QUEUED"));
    cx.nil_array("EXEC");
    cx.bulk("GET {t}a", "1");
    // EXEC ends the watch, whether or not it succeeds.
    cx.ok("MULTI");
    cx.expect("SET {t}a 2", simple("QUEUED"));
    cx.expect("EXEC", array([simple("OK")]));
}

/// With a coordinator, the keys are on several nodes.
fn several_nodes(cx: &mut Cx) {
    cx.ok("MSET {p}a 1 {p}b 1 {p}c 1 {p}d 1");
    for (change, executed) in [("{p}b", false), ("{p}c", false), ("{p}nosuch", true)] {
        cx.ok("WATCH {p}b {p}c");
        let line = cx.key(&format!("INCR {change}"));
        cx.connect().cmd(&line);
        cx.ok("MULTI");
        for line in ["INCR {p}a", "INCR {p}d", "INCR {p}b"] {
            cx.expect(line, simple("QUEUED"));
        }
        let got = cx.get("EXEC");
        cx.check(matches!(got, Value::Array(_)) == executed, change, got);
    }
    let values = cx.get("MGET {p}a {p}d").items().iter().map(Value::text).collect::<Vec<_>>();
    cx.check(values == ["2", "2"], "executed once", values);
}

/// Previously, the nodes to which a coordinator sent EXEC first had executed their parts when another one refused.
fn changed_on_any_node(cx: &mut Cx) {
    let keys = ["{p}a", "{p}b", "{p}c", "{p}d"];
    for changed in keys {
        cx.ok(&format!("WATCH {}", keys.join(" ")));
        let line = cx.key(&format!("SET {changed} other"));
        cx.connect().cmd(&line);
        cx.ok("MULTI");
        for key in keys {
            cx.expect(&format!("SET {key} own"), simple("QUEUED"));
        }
        cx.nil_array("EXEC");
    }
    cx.expect("MGET {p}a {p}b {p}c {p}d", bulks(&["other"; 4]));
}

fn changed_by_itself(cx: &mut Cx) {
    cx.ok("WATCH {t}a");
    cx.ok("SET {t}a 1");
    cx.ok("MULTI");
    cx.expect("PING", simple("QUEUED"));
    cx.nil_array("EXEC");
    crate::util::wait_for("the key is watched before it expires", || {
        cx.ok("UNWATCH");
        cx.ok("SET {t}a 1 PX 100");
        cx.ok("WATCH {t}a");
        cx.get("EXISTS {t}a") == Value::Int(1)
    });
    std::thread::sleep(Duration::from_millis(120));
    cx.ok("MULTI");
    cx.expect("PING", simple("QUEUED"));
    cx.nil_array("EXEC");
}

/// Eviction changes a key, too.
fn evicted(cx: &mut Cx) {
    cx.ok("CONFIG SET maxmemory-policy allkeys-lru");
    cx.ok("CONFIG SET maxmemory 4mb");
    // Redis refuses it, and compresses nothing.
    cx.connect().cmd("CONFIG SET compression no");
    cx.ok("SET {t}a 1");
    // Each shard evicts its oldest key, and the shards are selected at random. With fewer writes this key might stay.
    let writes: Vec<String> =
        (0..3000).map(|number| format!("SETRANGE {{p}}{number} 99999 x")).collect();
    let writes: Vec<&str> = writes.iter().map(String::as_str).collect();
    let executed = executes(cx, "{t}a", &writes);
    cx.check(!executed, "eviction", executed);
    cx.int("EXISTS {t}a", 0);
    cx.ok("CONFIG SET maxmemory 0");
}

fn forgotten(cx: &mut Cx) {
    for line in ["UNWATCH", "DISCARD"] {
        cx.ok("WATCH {t}a");
        if line == "DISCARD" {
            cx.ok("MULTI");
        }
        cx.ok(line);
        let append = cx.key("APPEND {t}a x");
        cx.connect().cmd(&append);
        cx.ok("MULTI");
        cx.expect("PING", simple("QUEUED"));
        cx.expect("EXEC", array([simple("PONG")]));
    }
}

fn every_way_to_change(cx: &mut Cx) {
    let ways = [
        "SET {t}a 2",
        "APPEND {t}a 2",
        "INCR {t}a",
        "DEL {t}a",
        "EXPIRE {t}a 100",
        "RENAME {t}a {t}b",
        "COPY {t}c {t}a REPLACE",
        "GETDEL {t}a",
    ];
    for way in ways {
        cx.ok("SET {t}a 1");
        cx.ok("SET {t}c 1");
        let executed = executes(cx, "{t}a", &[way]);
        cx.check(!executed, way, executed);
    }
    for (make, way) in [
        ("RPUSH {t}k 1 2", "LPOP {t}k"),
        ("SADD {t}k 1 2", "SREM {t}k 1"),
        ("HSET {t}k f 1", "HSET {t}k f 2"),
        ("ZADD {t}k 1 a", "ZADD {t}k 2 a"),
    ] {
        cx.get("DEL {t}k");
        cx.get(make);
        let executed = executes(cx, "{t}k", &[way]);
        cx.check(!executed, way, executed);
    }
}

/// As in Redis, these commands count as a change even if they leave the value as it was.
fn same_value_again(cx: &mut Cx) {
    for (make, way) in [
        ("HSET {t}k f 1", "HSET {t}k f 1"),
        ("HSET {t}k f 1", "HMSET {t}k f 1"),
        ("HSET {t}k f 1", "HINCRBY {t}k f 0"),
        ("HSET {t}k f 1", "HINCRBYFLOAT {t}k f 0"),
        ("RPUSH {t}k x", "LSET {t}k 0 x"),
        ("RPUSH {t}k x", "LTRIM {t}k 0 -1"),
        ("RPUSH {t}k x", "RPOPLPUSH {t}k {t}k"),
        ("RPUSH {t}k x x", "LMOVE {t}k {t}k LEFT RIGHT"),
        ("SET {t}k x", "SET {t}k x"),
        ("SET {t}k 1 EXAT 4000000000", "EXPIREAT {t}k 4000000000"),
        ("SET {t}k 1 EXAT 4000000000", "GETEX {t}k EXAT 4000000000"),
    ] {
        cx.get("DEL {t}k");
        cx.get(make);
        let executed = executes(cx, "{t}k", &[way]);
        cx.check(!executed, way, executed);
    }
}

fn databases(cx: &mut Cx) {
    cx.ok("SELECT 0");
    cx.ok("SET {t}a 1");
    let executed = executes(cx, "{t}a", &["SELECT 1", "SET {t}a 2"]);
    cx.check(executed, "a key of another database", executed);
}

fn errors(cx: &mut Cx) {
    cx.arity("watch", &["WATCH"]);
    cx.arity("unwatch", &["UNWATCH x"]);
    cx.ok("MULTI");
    cx.error("WATCH {t}a", "ERR WATCH inside MULTI is not allowed");
    cx.expect("UNWATCH", simple("QUEUED"));
    cx.expect("EXEC", array([simple("OK")]));
}
