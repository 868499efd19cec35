//! Cases of keyspace notifications: the events of each command, in order.

use super::{Cx, Role, Value, cases, oracle};
use crate::util::{Conn, wait_for};
use std::time::Duration;

cases!(run_private: classes, strings, lists, sets, sorted_sets, hashes, streams, keys, collections_that_expire, expired_and_evicted, channels, transactions, scripts);

/// Enables these classes of events, and subscribes to all events.
fn listen(cx: &mut Cx, classes: &str) -> Conn {
    cx.ok(&format!("CONFIG SET notify-keyspace-events {classes}"));
    let mut conn = cx.connect();
    conn.cmd("PSUBSCRIBE __key*__:*");
    conn
}

/// Returns the channel and the text of the next message.
fn next(conn: &mut Conn) -> (String, String) {
    let message = conn.read();
    let (Value::Array(parts) | Value::Push(parts)) = message else { panic!("{message:?}") };
    (parts[2].text(), parts[3].text())
}

/// Returns all events that have been published, each with its key. Sets a key to find the end of them.
fn heard(cx: &mut Cx, conn: &mut Conn) -> Vec<String> {
    let mark = cx.key("{t}mark");
    cx.get("SET {t}mark x");
    let mut heard = Vec::new();
    loop {
        let (channel, key) = next(conn);
        let event = channel.rsplit_once("__:").unwrap().1;
        if key == mark && event == "set" {
            return heard;
        }
        if key != mark {
            heard.push(format!("{event} {key}"));
        }
    }
}

/// Expects that a request causes these events, each given by its name and the last part of its key.
fn tells(cx: &mut Cx, conn: &mut Conn, line: &str, want: &[&str]) {
    let reply = cx.get(line);
    cx.check(!matches!(reply, Value::Error(_)) || want.is_empty(), line, &reply);
    let got = heard(cx, conn);
    let want = want.iter().map(|event| cx.key(&event.replace(' ', " {t}"))).collect::<Vec<_>>();
    if got != want {
        cx.fail(line, got, want);
    }
}

fn all(cx: &mut Cx, classes: &str, steps: &[(&str, &[&str])]) {
    let mut conn = listen(cx, classes);
    for (line, want) in steps {
        tells(cx, &mut conn, line, want);
    }
}

fn classes(cx: &mut Cx) {
    for (given, shown) in
        [("KEA", "AKE"), ("KEg$lshzxet", "g$lshzxetKE"), ("mEn", "nEm"), ("\"\"", "")]
    {
        cx.ok(&format!("CONFIG SET notify-keyspace-events {given}"));
        let got = cx.get("CONFIG GET notify-keyspace-events").field("notify-keyspace-events");
        cx.check(got == Some(super::bulk(shown)), given, got);
    }
    // The letters that follow depend on the version.
    let refusal = cx.get("CONFIG SET notify-keyspace-events KEq");
    cx.check(
        refusal.text().contains("Invalid event class character. Use 'Ag$lshzxeKEtmdn"),
        "KEq",
        &refusal,
    );
    if cx.role != Role::Coordinator {
        let started = cx.fresh(&["--notify-keyspace-events", "KEA"]);
        let got = started.server().conn().cmd("CONFIG GET notify-keyspace-events");
        cx.check(got.items()[1] == super::bulk("AKE"), "--notify-keyspace-events", got);
    }
    // K or E alone enables no class, and disabled classes are not published.
    let mut conn = listen(cx, "E$");
    tells(cx, &mut conn, "RPUSH {t}list a", &[]);
    tells(cx, &mut conn, "SET {t}a 1 EX 100", &["set a"]);
}

fn strings(cx: &mut Cx) {
    all(
        cx,
        "EAnm",
        &[
            ("SET {t}a 1", &["new a", "set a"]),
            ("SET {t}a 1", &["set a"]),
            ("SET {t}a 1 EX 100", &["set a", "expire a"]),
            ("SET {t}a 1 NX", &[]),
            ("SET {t}b 1 XX", &[]),
            ("SET {t}a 1 GET", &["set a"]),
            ("SETNX {t}a 1", &[]),
            ("SETNX {t}b 1", &["new b", "set b"]),
            ("SETEX {t}a 100 1", &["set a", "expire a"]),
            ("PSETEX {t}a 100000 1", &["set a", "expire a"]),
            ("GETSET {t}a 1", &["set a"]),
            ("MSET {t}a 1 {t}c 1", &["set a", "new c", "set c"]),
            ("MSETNX {t}a 1 {t}d 1", &[]),
            ("MSETNX {t}d 1 {t}e 1", &["new d", "set d", "new e", "set e"]),
            ("INCR {t}a", &["incrby a"]),
            ("DECRBY {t}a 5", &["incrby a"]),
            ("INCRBYFLOAT {t}a 1.5", &["incrbyfloat a"]),
            ("APPEND {t}a x", &["append a"]),
            ("SETRANGE {t}a 1 x", &["setrange a"]),
            ("SETRANGE {t}a 1 \"\"", &[]),
            ("GETEX {t}a EX 100", &["expire a"]),
            ("GETEX {t}a PERSIST", &["persist a"]),
            ("GETEX {t}a PERSIST", &[]),
            ("GETEX {t}a", &[]),
            ("GETDEL {t}a", &["del a"]),
            ("SETBIT {t}bits 3 1", &["new bits", "setbit bits"]),
            ("SETBIT {t}bits 3 1", &[]),
            ("SETBIT {t}bits 9 0", &["setbit bits"]),
            ("BITFIELD {t}bits SET u4 0 1", &[]),
            ("BITFIELD {t}bits INCRBY u4 0 1", &["setbit bits"]),
            ("BITOP NOT {t}other {t}bits", &["new other", "set other"]),
            (
                "BITOP AND {t}other {t}none {t}nobody",
                &["keymiss none", "keymiss nobody", "del other"],
            ),
            ("PFADD {t}hll a", &["new hll", "pfadd hll"]),
            ("PFADD {t}hll a", &[]),
            ("PFMERGE {t}hll {t}hll", &["pfadd hll"]),
            ("GET {t}none", &["keymiss none"]),
            ("MGET {t}none {t}b", &["keymiss none"]),
            ("EXISTS {t}none", &["keymiss none"]),
            ("TTL {t}none", &["keymiss none"]),
            ("STRLEN {t}none", &["keymiss none"]),
            ("OBJECT ENCODING {t}none", &[]),
        ],
    );
}

fn lists(cx: &mut Cx) {
    all(
        cx,
        "EAnm",
        &[
            ("RPUSH {t}a 1 2 3 4 5 6 7 8", &["new a", "rpush a"]),
            ("LPUSH {t}a 0", &["lpush a"]),
            ("LPUSHX {t}none 0", &[]),
            ("RPUSHX {t}a 9", &["rpush a"]),
            ("LINSERT {t}a BEFORE 3 x", &["linsert a"]),
            ("LINSERT {t}a BEFORE nothing x", &[]),
            ("LSET {t}a 0 y", &["lset a"]),
            ("LREM {t}a 0 y", &["lrem a"]),
            ("LREM {t}a 0 y", &[]),
            ("LPOP {t}a", &["lpop a"]),
            ("RPOP {t}a 2", &["rpop a"]),
            ("LPOP {t}a 0", &[]),
            ("LPOP {t}none", &[]),
            ("LMOVE {t}a {t}b LEFT RIGHT", &["new b", "rpush b", "lpop a"]),
            ("RPOPLPUSH {t}b {t}a", &["lpush a", "rpop b", "del b"]),
            ("LMOVE {t}a {t}a LEFT RIGHT", &["rpush a", "lpop a"]),
            ("LMPOP 2 {t}b {t}a LEFT", &["lpop a"]),
            ("BLPOP {t}a 1", &["lpop a"]),
            ("BRPOP {t}a 1", &["rpop a"]),
            ("LTRIM {t}a 0 0", &["ltrim a"]),
            ("LTRIM {t}a 1 0", &["ltrim a", "del a"]),
            ("RPUSH {t}a 3 1 2", &["new a", "rpush a"]),
            ("SORT {t}a STORE {t}b", &["new b", "sortstore b"]),
            ("SORT {t}none STORE {t}b", &["keymiss none", "del b"]),
            ("LPOP {t}a 3", &["lpop a", "del a"]),
        ],
    );
    // A client that adds an element also serves the client that waits for it.
    let mut conn = listen(cx, "EAn");
    let mut waiting = cx.connect();
    let id = waiting.cmd("CLIENT ID").int();
    waiting.send(&cx.key("BLPOP {t}queue 0"));
    let waits = |list: String| {
        list.lines().any(|l| l.contains(&format!("id={id} ")) && l.contains("flags=b"))
    };
    wait_for("it waits", || waits(cx.get("CLIENT LIST").text()));
    std::thread::sleep(Duration::from_millis(50));
    if cx.role != Role::Coordinator {
        let want = ["new queue", "rpush queue", "lpop queue", "del queue"];
        tells(cx, &mut conn, "RPUSH {t}queue x", &want);
        waiting.read();
    }
}

fn sets(cx: &mut Cx) {
    all(
        cx,
        "EAnm",
        &[
            ("SADD {t}a 1 2 3 4 5 6", &["new a", "sadd a"]),
            ("SADD {t}a 1", &[]),
            ("SREM {t}a 1", &["srem a"]),
            ("SREM {t}a 1", &[]),
            ("SMOVE {t}a {t}b 2", &["srem a", "new b", "sadd b"]),
            ("SMOVE {t}a {t}b 2", &[]),
            ("SMOVE {t}b {t}a 2", &["srem b", "del b", "sadd a"]),
            ("SPOP {t}a", &["spop a"]),
            ("SPOP {t}a 1", &["spop a"]),
            ("SPOP {t}a 0", &[]),
            ("SINTERSTORE {t}c {t}a {t}a", &["new c", "sinterstore c"]),
            ("SUNIONSTORE {t}c {t}a {t}b", &["keymiss b", "sunionstore c"]),
            ("SDIFFSTORE {t}c {t}a {t}b", &["keymiss b", "sdiffstore c"]),
            ("SDIFFSTORE {t}c {t}a {t}a", &["del c"]),
            ("SINTERSTORE {t}c {t}a {t}b", &["keymiss b"]),
            ("SPOP {t}a 10", &["spop a", "del a"]),
            ("SPOP {t}a 10", &[]),
        ],
    );
}

fn sorted_sets(cx: &mut Cx) {
    all(
        cx,
        "EAnm",
        &[
            ("ZADD {t}a 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i", &["new a", "zadd a"]),
            ("ZADD {t}a 1 a", &[]),
            ("ZADD {t}a 2 a", &["zadd a"]),
            ("ZADD {t}a INCR 1 a", &["zincr a"]),
            ("ZINCRBY {t}a 1 a", &["zincr a"]),
            ("ZADD {t}a inf infinite", &["zadd a"]),
            ("ZADD {t}a INCR -inf infinite", &[]),
            ("ZINCRBY {t}a -inf infinite", &[]),
            ("ZREM {t}a infinite", &["zrem a"]),
            ("ZINCRBY {t}a 0 a", &[]),
            ("ZREM {t}a a", &["zrem a"]),
            ("ZREM {t}a a", &[]),
            ("ZREMRANGEBYSCORE {t}a 2 2", &["zremrangebyscore a"]),
            ("ZREMRANGEBYRANK {t}a 0 0", &["zremrangebyrank a"]),
            ("ZREMRANGEBYRANK {t}a 100 101", &[]),
            ("ZREMRANGEBYLEX {t}a [d [d", &["zremrangebylex a"]),
            ("ZPOPMIN {t}a", &["zpopmin a"]),
            ("ZPOPMAX {t}a 1", &["zpopmax a"]),
            ("ZMPOP 1 {t}a MIN", &["zpopmin a"]),
            ("BZPOPMAX {t}a 1", &["zpopmax a"]),
            ("ZUNIONSTORE {t}b 1 {t}a", &["new b", "zunionstore b"]),
            ("ZINTERSTORE {t}b 1 {t}a", &["zinterstore b"]),
            ("ZDIFFSTORE {t}b 1 {t}a", &["zdiffstore b"]),
            ("ZRANGESTORE {t}b {t}a 0 -1", &["zrangestore b"]),
            ("ZRANGESTORE {t}b {t}a 100 -1", &["del b"]),
            ("ZPOPMIN {t}a 10", &["zpopmin a", "del a"]),
            ("GEOADD {t}geo 13 38 a 15 37 b", &["new geo", "zadd geo"]),
            (
                "GEOSEARCHSTORE {t}b {t}geo FROMLONLAT 15 37 BYRADIUS 10 km",
                &["new b", "geosearchstore b"],
            ),
            ("GEORADIUS {t}geo 15 37 10 km STORE {t}b", &["georadiusstore b"]),
            ("GEORADIUS {t}geo 0 0 10 km STORE {t}b", &["del b"]),
        ],
    );
}

fn hashes(cx: &mut Cx) {
    all(
        cx,
        "EAnm",
        &[
            ("HSET {t}a a 1 b 2 c 3", &["new a", "hset a"]),
            ("HSET {t}a a 1", &["hset a"]),
            ("HMSET {t}a a 1", &["hset a"]),
            ("HSETNX {t}a a 1", &[]),
            ("HSETNX {t}a d 1", &["hset a"]),
            ("HINCRBY {t}a a 1", &["hincrby a"]),
            ("HINCRBYFLOAT {t}a a 1", &["hincrbyfloat a"]),
            ("HDEL {t}a a b", &["hdel a"]),
            ("HDEL {t}a a", &[]),
            ("HDEL {t}a c d", &["hdel a", "del a"]),
        ],
    );
}

fn streams(cx: &mut Cx) {
    all(
        cx,
        "EAnm",
        &[
            ("XADD {t}a 1-1 a 1", &["new a", "xadd a"]),
            ("XADD {t}a NOMKSTREAM 1-2 a 1", &["xadd a"]),
            ("XADD {t}none NOMKSTREAM 1-2 a 1", &[]),
            ("XADD {t}a MAXLEN 2 1-3 a 1", &["xadd a", "xtrim a"]),
            ("XADD {t}a MAXLEN 9 1-4 a 1", &["xadd a"]),
            ("XTRIM {t}a MAXLEN 9", &[]),
            ("XTRIM {t}a MAXLEN 2", &["xtrim a"]),
            ("XDEL {t}a 1-4", &["xdel a"]),
            ("XDEL {t}a 1-4", &[]),
            ("XSETID {t}a 1-5", &["xsetid a"]),
            ("XGROUP CREATE {t}a g 0", &["xgroup-create a"]),
            ("XGROUP CREATE {t}b g 0 MKSTREAM", &["new b", "xgroup-create b"]),
            ("XGROUP SETID {t}a g 0", &["xgroup-setid a"]),
            ("XGROUP CREATECONSUMER {t}a g one", &["xgroup-createconsumer a"]),
            ("XGROUP CREATECONSUMER {t}a g one", &[]),
            ("XREADGROUP GROUP g one STREAMS {t}a >", &[]),
            ("XREADGROUP GROUP g two STREAMS {t}a 0", &["xgroup-createconsumer a"]),
            ("XCLAIM {t}a g three 0 1-3", &["xgroup-createconsumer a"]),
            ("XACK {t}a g 1-3", &[]),
            ("XGROUP DELCONSUMER {t}a g one", &["xgroup-delconsumer a"]),
            ("XGROUP DELCONSUMER {t}a g one", &[]),
            ("XGROUP DESTROY {t}a g", &["xgroup-destroy a"]),
            ("XGROUP DESTROY {t}a g", &[]),
        ],
    );
}

fn keys(cx: &mut Cx) {
    all(
        cx,
        "EAnm",
        &[
            ("MSET {t}a 1 {t}b 1", &["new a", "set a", "new b", "set b"]),
            ("EXPIRE {t}a 100", &["expire a"]),
            ("EXPIRE {t}a 100 NX", &[]),
            ("PERSIST {t}a", &["persist a"]),
            ("PERSIST {t}a", &[]),
            ("PEXPIREAT {t}a 1", &["del a"]),
            ("RENAME {t}b {t}a", &["new a", "rename_from b", "rename_to a"]),
            ("SET {t}b 1", &["new b", "set b"]),
            ("RENAME {t}b {t}a", &["new a", "rename_from b", "rename_to a"]),
            ("RENAME {t}a {t}a", &[]),
            ("RENAMENX {t}a {t}b", &["new b", "rename_from a", "rename_to b"]),
            ("COPY {t}b {t}a", &["new a", "copy_to a"]),
            ("COPY {t}b {t}a", &[]),
            ("COPY {t}b {t}a REPLACE", &["new a", "copy_to a"]),
            ("MOVE {t}b 1", &["new b", "move_from b", "move_to b"]),
            ("DEL {t}a {t}b {t}c", &["del a"]),
            ("HSET {t}c f 1", &["new c", "hset c"]),
            ("UNLINK {t}c", &["del c"]),
        ],
    );
    let mut conn = listen(cx, "EAn");
    cx.get("SET {t}a 1");
    let dumped = cx.get("DUMP {t}a");
    let Value::Bulk(value) = dumped else { panic!("{dumped:?}") };
    heard(cx, &mut conn);
    let key = cx.key("{t}b");
    cx.conn.args(&[b"RESTORE", key.as_bytes(), b"0", &value]);
    cx.conn.args(&[b"RESTORE", key.as_bytes(), b"0", &value, b"REPLACE"]);
    let want = ["new", "restore", "new", "restore"].map(|event| format!("{event} {key}"));
    let got = heard(cx, &mut conn);
    cx.check(got == want, "RESTORE", got);
}

/// Fields that expire do not exist in Redis 7.0.
fn collections_that_expire(cx: &mut Cx) {
    all(
        cx,
        "EAnm",
        &[
            ("HSET {t}a a 1 b 2 c 3 d 4 e 5", &["new a", "hset a"]),
            ("HEXPIRE {t}a 100 FIELDS 1 a", &["hexpire a"]),
            ("HEXPIRE {t}a 100 FIELDS 1 nothing", &[]),
            ("HPERSIST {t}a FIELDS 1 a", &["hpersist a"]),
            ("HPERSIST {t}a FIELDS 1 a", &[]),
            ("HEXPIRE {t}a 0 FIELDS 1 a", &["hdel a"]),
            ("HGETDEL {t}a FIELDS 1 b", &["hdel a"]),
            ("HGETEX {t}a EX 100 FIELDS 1 c", &["hexpire a"]),
            ("HGETEX {t}a PERSIST FIELDS 1 c", &["hpersist a"]),
            ("HSETEX {t}a EX 100 FIELDS 1 c 1", &["hset a", "hexpire a"]),
            ("HSETEX {t}a FIELDS 1 c 1", &["hset a"]),
            ("HGETDEL {t}a FIELDS 2 c d", &["hdel a"]),
        ],
    );
    let mut conn = listen(cx, "EAn");
    cx.get("HPEXPIRE {t}a 20 FIELDS 1 e");
    let names: Vec<String> =
        (0..3).map(|_| next(&mut conn).0.replace("__keyevent@0__:", "")).collect();
    cx.check(names == ["hexpire", "hexpired", "del"], "HPEXPIRE", names);
}

fn expired_and_evicted(cx: &mut Cx) {
    let mut conn = listen(cx, "Exe");
    cx.get("SET {t}a 1 PX 20");
    // The event is published when the time has passed, although no client accesses the key.
    let got = next(&mut conn);
    cx.check(got == ("__keyevent@0__:expired".to_owned(), cx.key("{t}a")), "PX 20", got);
    if oracle() {
        return;
    }
    cx.ok("CONFIG SET maxmemory-policy allkeys-lru");
    cx.ok("CONFIG SET maxmemory 4mb compression no");
    let mut events = Vec::new();
    for number in 0..200 {
        cx.get(&format!("SETRANGE {{t}}{number} 99999 x"));
    }
    events.push(next(&mut conn).0);
    cx.check(events == ["__keyevent@0__:evicted"], "maxmemory", events);
}

/// Events of several nodes arrive, also on the same channel.
fn channels(cx: &mut Cx) {
    cx.ok("CONFIG SET notify-keyspace-events KEA");
    let mut by_event = cx.connect();
    by_event.cmd("SUBSCRIBE __keyevent@0__:set");
    let mut by_key = cx.connect();
    by_key.cmd(&cx.key("SUBSCRIBE __keyspace@3__:{t}foo"));
    for number in 0..30 {
        let key = format!("key-{number}");
        cx.ok(&format!("SET {key} 1"));
        let got = by_event.read().items()[2].text();
        cx.check(got == key, "SET", got);
    }
    cx.expect("PUBSUB CHANNELS __keyevent*", super::bulks(&["__keyevent@0__:set"]));
    let count = super::array([super::bulk("__keyevent@0__:set"), Value::Int(1)]);
    cx.expect("PUBSUB NUMSUB __keyevent@0__:set", count);
    cx.int("PUBLISH __keyevent@0__:set x", 1);
    let got = by_event.read().items()[2].text();
    cx.check(got == "x", "PUBLISH", got);
    cx.ok("SELECT 3");
    cx.int("LPUSH {t}foo a", 1);
    let got = by_key.read().items()[2].text();
    cx.check(got == "lpush", "LPUSH", got);
    cx.ok("SELECT 0");
}

fn transactions(cx: &mut Cx) {
    let mut conn = listen(cx, "EA");
    cx.ok("MULTI");
    cx.get("SET {t}a 1");
    cx.get("DEL {t}a");
    tells(cx, &mut conn, "EXEC", &["set a", "del a"]);
}

fn scripts(cx: &mut Cx) {
    all(
        cx,
        "EA",
        &[
            ("EVAL \"return redis.call('set',KEYS[1],1)\" 1 {t}a", &["set a"]),
            ("EVAL \"redis.call('incr',KEYS[1]) return redis.call('del',KEYS[1])\" 1 {t}a", {
                &["incrby a", "del a"]
            }),
            ("EVAL \"return redis.call('get',KEYS[1])\" 1 {t}a", &[]),
        ],
    );
}
