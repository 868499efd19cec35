//! Cases of client-side caching: clients are notified if a key changes that they have read.

use super::{Cx, Role, SYNTAX, Value, array, bulk, bulks, cases, oracle, simple};
use crate::util::{Conn, EVENTUALLY, wait_for};
use std::time::Duration;

cases!(run_private: changes, blocked_reads, no_changes, reads, several_nodes, own_changes, beginnings, another_protocol,
    redirects, flushes, transactions, within_transactions, expiry_and_eviction, descriptions, refusals;
    lone: expiry_during_own_script, many_keys);

/// Waits until a new server serves keys. Just after `Ready`, its node may still be emptying the slots that it has got,
/// which invalidates all keys for the clients that track already.
pub fn await_keys(conn: &mut Conn) {
    conn.cmd("EXISTS nothing");
}

/// Returns a connection with tracking enabled.
pub fn tracking(cx: &mut Cx, options: &str) -> Conn {
    let mut conn = cx.server.conn3();
    if cx.role == Role::Server {
        await_keys(&mut conn);
    }
    let got = conn.cmd(&cx.key(&format!("CLIENT TRACKING ON {options}")));
    cx.check(got == simple("OK"), "CLIENT TRACKING ON", got);
    conn
}

fn invalidation(keys: Value) -> Value {
    Value::Push(vec![bulk("invalidate"), keys])
}

/// Expects that the next message of a connection invalidates these keys.
pub fn told(cx: &mut Cx, conn: &mut Conn, line: &str, keys: &[&str]) {
    let keys: Vec<String> = keys.iter().map(|key| cx.key(key)).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let (got, want) = (conn.try_read(EVENTUALLY), invalidation(bulks(&keys)));
    if got.as_ref() != Some(&want) {
        cx.fail(line, got, want);
    }
}

/// Expects that a connection has no message: its next reply is that to PING. With a coordinator, those that
/// another client redirects to it arrive independently of replies, so wait for them first.
pub fn told_nothing(cx: &mut Cx, conn: &mut Conn, line: &str) {
    if cx.role != Role::Node {
        std::thread::sleep(Duration::from_millis(30));
    }
    let got = conn.cmd("PING");
    cx.check(got == simple("PONG"), line, got);
}

/// Every change of a key notifies the clients that have read it, once.
fn changes(cx: &mut Cx) {
    let mut conn = tracking(cx, "");
    for (set, read, change) in [
        ("SET {t}a 1", "GET {t}a", "SET {t}a 2"),
        ("SET {t}a 1", "STRLEN {t}a", "APPEND {t}a x"),
        ("SET {t}a 1", "GET {t}a", "INCR {t}a"),
        (
            "SET {t}a 1",
            "EVAL \"return redis.call('get',KEYS[1])\" 1 {t}a",
            "EVAL \"return redis.call('set',KEYS[1],2)\" 1 {t}a",
        ),
        ("SET {t}a 1", "GET {t}a", "SETRANGE {t}a 0 x"),
        ("SET {t}a 1", "GETRANGE {t}a 0 1", "DEL {t}a"),
        ("SET {t}a 1", "TTL {t}a", "EXPIRE {t}a 100"),
        ("SET {t}a 1 EX 100", "TTL {t}a", "EXPIRE {t}a 200"),
        ("SET {t}a 1 EX 100", "TTL {t}a", "PERSIST {t}a"),
        ("SET {t}a 1", "GET {t}a", "RENAME {t}a {t}b"),
        ("SET {t}b 1", "EXISTS {t}a", "RENAME {t}b {t}a"),
        ("SET {t}a 1", "GET {t}a", "MOVE {t}a 3"),
        ("DEL {t}a", "GET {t}a", "SETNX {t}a 1"),
        ("DEL {t}a", "LRANGE {t}a 0 -1", "RPUSH {t}a 1 2 3"),
        ("RPUSH {t}a 1 2 3", "LLEN {t}a", "LPOP {t}a"),
        ("RPUSH {t}a 1 2 3", "LINDEX {t}a 0", "LMOVE {t}a {t}b LEFT RIGHT"),
        ("DEL {t}a", "HGETALL {t}a", "HSET {t}a f 1"),
        ("HSET {t}a f 1 g 2", "HGET {t}a f", "HDEL {t}a g"),
        ("DEL {t}a", "SMEMBERS {t}a", "SADD {t}a 1 2"),
        ("DEL {t}a", "ZRANGE {t}a 0 -1", "ZADD {t}a 1 a"),
        ("DEL {t}a", "XLEN {t}a", "XADD {t}a * f 1"),
        ("DEL {t}a", "GETBIT {t}a 7", "SETBIT {t}a 7 1"),
    ] {
        cx.get(set);
        conn.cmd(&cx.key(read));
        cx.get(change);
        told(cx, &mut conn, change, &["{t}a"]);
        // The client has not read the keys again since then.
        cx.get("DEL {t}a {t}b");
        told_nothing(cx, &mut conn, change);
    }
}

/// A blocked XREAD reads its stream again when it is served. The change after that is reported after the reply.
fn blocked_reads(cx: &mut Cx) {
    let mut conn = tracking(cx, "");
    cx.get("XADD {t}full 1-1 f 1");
    conn.cmd(&cx.key("XREAD BLOCK 0 STREAMS {t}full 0"));
    told_nothing(cx, &mut conn, "XREAD BLOCK that does not wait");
    cx.get("XADD {t}full 2-1 f 1");
    told(cx, &mut conn, "XADD", &["{t}full"]);
    if cx.role == Role::Coordinator {
        // An invalidation may overtake the reply of a read that waits, so the stream is invalidated, but no other key.
        conn.cmd(&cx.key("XREAD BLOCK 10 STREAMS {t}s 0"));
        return told(cx, &mut conn, "XREAD BLOCK", &["{t}s"]);
    }
    conn.send(&cx.key("XREAD BLOCK 0 STREAMS {t}s $"));
    wait_for("it waits", || cx.get("INFO clients").text().contains("blocked_clients:1\r"));
    let changes = cx.key("XADD {t}s 1-1 f 1\r\nXADD {t}s 2-1 f 1\r\n");
    cx.conn.send_raw(changes.as_bytes());
    let added = [cx.conn.read(), cx.conn.read()];
    cx.check(added == [bulk("1-1"), bulk("2-1")], "XADD", added);
    let got = [(); 3].map(|()| conn.read());
    let told = invalidation(bulks(&[&cx.key("{t}s")]));
    let count = got.iter().filter(|message| **message == told).count();
    cx.check(count == 2 && got[2] == told, "XREAD BLOCK", got);
    cx.get("XADD {t}s 3-1 f 1");
    told_nothing(cx, &mut conn, "XREAD BLOCK");
}

/// Only reads are tracked, for all keys of a request. A command that leaves a large collection or the entries of a
/// stream unchanged notifies nobody.
fn no_changes(cx: &mut Cx) {
    let (mut conn, long) = (tracking(cx, ""), "x".repeat(2000));
    for (set, read, same, change) in [
        ("SADD {t}a LONG 1", "SCARD {t}a", "SREM {t}a 2", "SREM {t}a 1"),
        ("ZADD {t}a 1 LONG 2 b", "ZCARD {t}a", "ZADD {t}a 2 b", "ZADD {t}a 3 b"),
        ("XADD {t}a 1-1 f 1", "XLEN {t}a", "XGROUP CREATE {t}a g 0", "XADD {t}a 2-1 f 1"),
    ] {
        cx.get(&set.replace("LONG", &long));
        conn.cmd(&cx.key(read));
        cx.get(same);
        told_nothing(cx, &mut conn, same);
        cx.get(change);
        told(cx, &mut conn, change, &["{t}a"]);
        cx.get("DEL {t}a");
        told_nothing(cx, &mut conn, change);
    }
}

fn reads(cx: &mut Cx) {
    let mut conn = tracking(cx, "");
    for line in ["SET {t}a 1", "INCR {t}a", "GETDEL {t}a", "PING"] {
        conn.cmd(&cx.key(line));
    }
    cx.get("SET {t}a 1");
    told_nothing(cx, &mut conn, "SET {t}a");
    conn.cmd(&cx.key("MGET {t}a {t}b {t}c"));
    for key in ["{t}b", "{t}a"] {
        cx.get(&format!("SET {key} 2"));
        told(cx, &mut conn, "MGET", &[key]);
    }
    conn.cmd(&cx.key("GET {t}a"));
    let off = conn.cmd("CLIENT TRACKING OFF");
    cx.check(off == simple("OK"), "CLIENT TRACKING OFF", off);
    cx.get("MSET {t}a 1 {t}c 1");
    told_nothing(cx, &mut conn, "CLIENT TRACKING OFF");
}

fn several_nodes(cx: &mut Cx) {
    let mut conn = tracking(cx, "");
    let keys: Vec<String> = (0..30).map(|number| format!("{{p}}{number}")).collect();
    conn.cmd(&cx.key(&format!("MGET {}", keys.join(" "))));
    for key in &keys {
        cx.ok(&format!("SET {key} 1"));
        told(cx, &mut conn, "MGET", &[key]);
    }
    for key in &keys {
        conn.send(&cx.key(&format!("GET {key}")));
    }
    for _ in &keys {
        let got = conn.read();
        cx.check(got == bulk("1"), "GET", got);
    }
    conn.cmd(&cx.key("SUNION {p}x {p}y {p}z"));
    cx.int("SADD {p}y 1", 1);
    told(cx, &mut conn, "SUNION", &["{p}y"]);
}

/// A client's own changes are reported after the reply, or not at all.
fn own_changes(cx: &mut Cx) {
    let mut conn = tracking(cx, "");
    conn.cmd(&cx.key("GET {t}a"));
    let got = conn.cmd(&cx.key("INCR {t}a"));
    cx.check(got == Value::Int(1), "INCR", got);
    told(cx, &mut conn, "INCR", &["{t}a"]);
    let mut conn = tracking(cx, "NOLOOP");
    conn.cmd(&cx.key("GET {t}a"));
    conn.cmd(&cx.key("INCR {t}a"));
    told_nothing(cx, &mut conn, "NOLOOP");
    conn.cmd(&cx.key("GET {t}a"));
    cx.get("INCR {t}a");
    told(cx, &mut conn, "NOLOOP", &["{t}a"]);
}

fn beginnings(cx: &mut Cx) {
    let mut conn = tracking(cx, "BCAST PREFIX {t}a: PREFIX {t}b: NOLOOP");
    cx.get("SET {t}c:1 1");
    cx.get("MSET {t}a:1 1 {t}a:2 2 {t}c:2 1");
    told(cx, &mut conn, "BCAST", &["{t}a:1", "{t}a:2"]);
    conn.cmd(&cx.key("SET {t}b:1 1"));
    told_nothing(cx, &mut conn, "BCAST NOLOOP");
    cx.get("DEL {t}b:1");
    told(cx, &mut conn, "BCAST", &["{t}b:1"]);
    let got = conn.cmd(&cx.key("CLIENT TRACKING ON BCAST PREFIX {t}c: NOLOOP"));
    cx.check(got == simple("OK"), "another prefix", got);
    cx.get("DEL {t}c:2");
    told(cx, &mut conn, "another prefix", &["{t}c:2"]);
    let mut all = tracking(cx, "BCAST");
    cx.get("SET {p}any 1");
    told(cx, &mut all, "BCAST", &["{p}any"]);
}

/// A client that has changed its protocol version still gets each message once.
fn another_protocol(cx: &mut Cx) {
    let mut conn = tracking(cx, "BCAST PREFIX {t}");
    for version in [2, 3] {
        conn.cmd(&format!("HELLO {version}"));
        conn.send(&cx.key("GET {t}a"));
        // Through a coordinator, the client may be told before that everything may have changed.
        while matches!(conn.read(), Value::Push(_)) {}
    }
    cx.get("SET {t}a 1");
    std::thread::sleep(Duration::from_millis(30));
    conn.send("PING");
    let changed = invalidation(bulks(&[&cx.key("{t}a")]));
    let messages = std::iter::from_fn(|| Some(conn.read()).filter(|got| *got != simple("PONG")));
    let count = messages.filter(|got| *got == changed).count();
    cx.check(count == 1, "messages after HELLO", count);
}

/// Clients with RESP2 are notified through another connection.
fn redirects(cx: &mut Cx) {
    await_keys(&mut cx.conn);
    for proto in [2, 3] {
        let mut other = if proto == 2 { cx.server.conn() } else { cx.server.conn3() };
        let id = other.cmd("CLIENT ID").int();
        other.cmd("SUBSCRIBE __redis__:invalidate");
        let mut conn = cx.connect();
        let got = conn.cmd(&format!("CLIENT TRACKING ON REDIRECT {id}"));
        cx.check(got == simple("OK"), "REDIRECT", got);
        conn.cmd(&cx.key("GET {t}a"));
        cx.get("SET {t}a 1");
        let keys = array([bulk(&cx.key("{t}a"))]);
        let want = if proto == 2 {
            array([bulk("message"), bulk("__redis__:invalidate"), keys])
        } else {
            invalidation(keys)
        };
        let got = other.read();
        cx.check(got == want, "REDIRECT", got);
        let got = conn.cmd("CLIENT GETREDIR");
        cx.check(got == Value::Int(id), "CLIENT GETREDIR", got);
        conn.cmd(&cx.key("GET {t}a"));
        drop(other);
        let id = format!("id={id} ");
        wait_for("the client to leave", || !cx.get("CLIENT LIST").text().contains(&id));
        cx.get("SET {t}a 2");
        if cx.proto == 3 {
            let got = conn.read();
            cx.check(format!("{got:?}").contains("tracking-redir-broken"), "REDIRECT", got);
            let flags = conn.cmd("CLIENT TRACKINGINFO").field("flags");
            cx.check(format!("{flags:?}").contains("broken_redirect"), "TRACKINGINFO", flags);
        }
    }
}

fn flushes(cx: &mut Cx) {
    for flush in ["FLUSHALL", "FLUSHDB", "FLUSHDB ASYNC"] {
        let mut conn = tracking(cx, "");
        conn.cmd(&cx.key("MGET {p}a {p}b {p}c {p}d {p}e {p}f"));
        cx.ok(flush);
        let got = conn.read();
        cx.check(got == invalidation(Value::Null), flush, got);
    }
    if cx.role != Role::Coordinator && !oracle() {
        // With NOLOOP, changes by the client itself are also ignored after its own flush.
        let mut conn = tracking(cx, "NOLOOP");
        for line in ["MULTI", "FLUSHALL", "GET {t}a", "SET {t}a 1"] {
            conn.cmd(&cx.key(line));
        }
        let got = [conn.cmd("EXEC"), conn.read()];
        cx.check(got.contains(&invalidation(Value::Null)), "FLUSHALL in EXEC", &got);
        told_nothing(cx, &mut conn, "FLUSHALL in EXEC");
    }
}

fn transactions(cx: &mut Cx) {
    let mut conn = tracking(cx, "");
    for line in ["MULTI", "GET {t}a", "SET {t}b 1", "INCR {t}a"] {
        conn.cmd(&cx.key(line));
    }
    let got = conn.cmd("EXEC");
    cx.check(got == array([Value::Null, simple("OK"), Value::Int(1)]), "EXEC", got);
    told(cx, &mut conn, "EXEC", &["{t}a"]);
    for line in ["WATCH {t}b", "MULTI", "GET {t}a", "EXEC"] {
        conn.cmd(&cx.key(line));
    }
    if cx.role == Role::Coordinator {
        // A client that uses WATCH has its own links to the nodes, whose reads are not tracked. So all keys are
        // invalidated.
        let got = conn.read();
        cx.check(got == invalidation(Value::Null), "WATCH", got);
    } else {
        cx.get("INCR {t}a");
        told(cx, &mut conn, "WATCH", &["{t}a"]);
    }
}

/// A transaction may enable tracking and also read keys.
fn within_transactions(cx: &mut Cx) {
    cx.ok("SET {t}a 1");
    for (options, caching, told_of) in
        [("", None, true), ("OPTIN", None, false), ("OPTIN", Some("CLIENT CACHING YES"), true)]
    {
        let mut conn = cx.server.conn3();
        let on = format!("CLIENT TRACKING ON {options}");
        for line in ["MULTI", on.as_str()].into_iter().chain(caching).chain(["GET {t}a"]) {
            conn.cmd(&cx.key(line));
        }
        let got = conn.cmd("EXEC");
        let is_read = matches!(&got, Value::Array(all) if all.last() == Some(&bulk("1")));
        cx.check(is_read, &on, got);
        if told_of && cx.role != Role::Node {
            // The nodes have executed their part before tracking was enabled, so all keys are invalidated.
            let got = conn.read();
            cx.check(got == invalidation(Value::Null), &on, got);
            conn.cmd("CLIENT CACHING YES");
            conn.cmd(&cx.key("GET {t}a"));
        }
        cx.ok("SET {t}a 1");
        if told_of {
            told(cx, &mut conn, &on, &["{t}a"]);
        } else {
            told_nothing(cx, &mut conn, &on);
        }
        for line in ["MULTI", "CLIENT TRACKING OFF", "GET {t}a", "EXEC"] {
            conn.cmd(&cx.key(line));
        }
        cx.ok("SET {t}a 1");
        told_nothing(cx, &mut conn, "OFF");
    }
    let mut conn = cx.server.conn3();
    for line in ["MULTI", "CLIENT TRACKING ON BCAST PREFIX {t}", "EXEC"] {
        conn.cmd(&cx.key(line));
    }
    if cx.role != Role::Node {
        let got = conn.read();
        cx.check(got == invalidation(Value::Null), "BCAST", got);
    }
    cx.ok("SET {t}b 1");
    told(cx, &mut conn, "BCAST", &["{t}b"]);
}

/// Writes a key that lives for half a second, and reads it before it expires.
fn read_expiring(cx: &Cx, conn: &mut Conn) {
    crate::util::wait_for("the key is read in time", || {
        conn.cmd(&cx.key("SET {t}a 1 PX 500"));
        conn.cmd(&cx.key("GET {t}a")) == bulk("1")
    });
}

fn expiry_and_eviction(cx: &mut Cx) {
    let mut conn = tracking(cx, "NOLOOP");
    read_expiring(cx, &mut conn);
    told(cx, &mut conn, "PX 500", &["{t}a"]);
    if oracle() {
        return;
    }
    conn.cmd(&cx.key("SET {t}a 1"));
    conn.cmd(&cx.key("GET {t}a"));
    cx.ok("CONFIG SET maxmemory-policy allkeys-lru");
    cx.ok("CONFIG SET maxmemory 4mb compression no");
    // Each shard evicts its oldest key, and the shards are selected at random. With fewer writes this key might stay.
    for number in 0..3000 {
        cx.get(&format!("SETRANGE {{p}}{number} 99999 x"));
    }
    told(cx, &mut conn, "maxmemory", &["{t}a"]);
    cx.ok("CONFIG SET maxmemory 0");
}

/// A script that needs memory first removes expired keys. This is not a change by its client.
fn expiry_during_own_script(cx: &mut Cx) {
    cx.ok("CONFIG SET maxmemory-policy allkeys-lru");
    cx.ok("CONFIG SET maxmemory 4mb compression no");
    for number in 0..500 {
        cx.get(&format!("SETRANGE {{p}}{number} 9999 x"));
    }
    cx.ok("DEBUG SET-ACTIVE-EXPIRE 0");
    let mut conn = tracking(cx, "NOLOOP");
    read_expiring(cx, &mut conn);
    std::thread::sleep(Duration::from_millis(600));
    // The first key of a script is locked while the script runs.
    let script = "\"return redis.call('SETRANGE', KEYS[2], 2999999, 'x')\"";
    let got = conn.cmd(&cx.key(&format!("EVAL {script} 2 {{t}}a {{p}}large")));
    cx.check(got == Value::Int(3_000_000), "EVAL", got);
    told(cx, &mut conn, "EVAL", &["{t}a"]);
    cx.ok("DEBUG SET-ACTIVE-EXPIRE 1");
    cx.ok("CONFIG SET maxmemory 0");
}

/// If more keys are tracked than allowed, some of them are invalidated.
fn many_keys(cx: &mut Cx) {
    let mut conn = tracking(cx, "");
    for number in 0..300 {
        // Missing keys are tracked, too.
        if number % 2 == 0 {
            cx.get(&format!("SET {{t}}{number} 1"));
        }
        conn.cmd(&cx.key(&format!("GET {{t}}{number}")));
    }
    let info = cx.get("INFO stats").text();
    cx.check(info.contains("tracking_total_keys:300\r\ntracking_total_items:300"), "INFO", &info);
    cx.ok("CONFIG SET tracking-table-max-keys 10");
    let mut told = std::collections::BTreeSet::new();
    for _ in 0..290 {
        told.insert(format!("{:?}", conn.read()));
    }
    cx.check(told.len() == 290, "tracking-table-max-keys", told.len());
    told_nothing(cx, &mut conn, "tracking-table-max-keys");
    cx.ok("CONFIG SET tracking-table-max-keys 1000000");
    conn.cmd("CLIENT TRACKING OFF");
    cx.ok("FLUSHALL");
}

fn descriptions(cx: &mut Cx) {
    await_keys(&mut cx.conn);
    let info = |flags: &[&str], redirect, prefixes: &[&str]| {
        Value::Map(vec![
            (bulk("flags"), Value::Set(flags.iter().map(|flag| bulk(flag)).collect())),
            (bulk("redirect"), Value::Int(redirect)),
            (bulk("prefixes"), bulks(prefixes)),
        ])
    };
    cx.expect("CLIENT TRACKINGINFO", info(&["off"], -1, &[]));
    cx.int("CLIENT GETREDIR", -1);
    cx.ok("CLIENT TRACKING ON OPTIN NOLOOP");
    cx.ok("CLIENT CACHING YES");
    cx.expect("CLIENT TRACKINGINFO", info(&["on", "optin", "caching-yes", "noloop"], 0, &[]));
    cx.int("CLIENT GETREDIR", 0);
    let line = cx.get("CLIENT INFO").text();
    cx.check(line.contains(" flags=t ") && line.contains(" redir=0 "), "CLIENT INFO", &line);
    cx.ok("CLIENT TRACKING OFF");
    cx.ok("CLIENT TRACKING ON BCAST PREFIX b PREFIX a");
    cx.expect("CLIENT TRACKINGINFO", info(&["on", "bcast"], 0, &["a", "b"]));
    let line = cx.get("CLIENT INFO").text();
    cx.check(line.contains(" flags=tB "), "CLIENT INFO", &line);
    let info = cx.get("INFO clients").text();
    cx.check(info.contains("tracking_clients:1\r\n"), "INFO", &info);
    cx.ok("CLIENT TRACKING OFF");
    let line = cx.get("CLIENT INFO").text();
    cx.check(line.contains(" flags=N ") && line.contains(" redir=-1 "), "CLIENT INFO", &line);
}

fn refusals(cx: &mut Cx) {
    await_keys(&mut cx.conn);
    cx.errors(
        SYNTAX,
        &["CLIENT TRACKING maybe", "CLIENT TRACKING ON what", "CLIENT TRACKING ON PREFIX"],
    );
    cx.error(
        "CLIENT TRACKING ON REDIRECT 999999",
        "ERR The client ID you want redirect to does not exist",
    );
    cx.error("CLIENT TRACKING ON PREFIX a", "ERR PREFIX option requires BCAST mode to be enabled");
    cx.error(
        "CLIENT TRACKING ON BCAST OPTIN",
        "ERR OPTIN and OPTOUT are not compatible with BCAST",
    );
    cx.error(
        "CLIENT TRACKING ON OPTOUT OPTIN",
        "ERR You can't specify both OPTIN mode and OPTOUT mode",
    );
    cx.error(
        "CLIENT TRACKING ON BCAST PREFIX ab PREFIX a",
        "ERR Prefix 'ab' overlaps with another provided prefix 'a'. Prefixes for a single client must not overlap.",
    );
    cx.error(
        "CLIENT CACHING YES",
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
    );
    cx.ok("CLIENT TRACKING ON BCAST PREFIX ab");
    cx.error(
        "CLIENT TRACKING ON BCAST PREFIX a",
        "ERR Prefix 'a' overlaps with an existing prefix 'ab'. Prefixes for a single client must not overlap.",
    );
    let other_mode =
        "before disabling tracking for this client, and then re-enabling it with a different mode.";
    cx.error("CLIENT TRACKING ON", &format!("ERR You can't switch BCAST mode on/off {other_mode}"));
    cx.ok("CLIENT TRACKING OFF");
    cx.ok("CLIENT TRACKING ON OPTIN");
    cx.error(
        "CLIENT TRACKING ON OPTOUT",
        &format!("ERR You can't switch OPTIN/OPTOUT mode {other_mode}"),
    );
    cx.error(
        "CLIENT CACHING NO",
        "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
    );
    cx.error("CLIENT CACHING maybe", SYNTAX);
    cx.ok("CLIENT TRACKING OFF");
}
