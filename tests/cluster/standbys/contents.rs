//! A standby has exactly what its owner has.

use super::{add_standby, pairs, standby_of};
use crate::cluster::harness::{Cluster, Home};
use crate::util::{Conn, Value, noise, ok, wait_for};
use std::collections::BTreeMap;

/// Writes of all types. `#` stands for a random number.
pub const WRITES: &str = "SET s# v# EX 1000#;APPEND s# x;INCRBYFLOAT n# 0.#;SETBIT b 9999# 1;GETEX s# PERSIST;DEL s#;\
    HSET h# f# #;HEXPIRE h# 1000# FIELDS 1 f#;RPUSH l# # #;LMOVE l# l# LEFT RIGHT;SADD t# # # x#;SPOP t#;\
    SUNIONSTORE t# t# t#;ZINCRBY z# # m#;ZPOPMIN z#;GEOADD g # # p#;PFADD p# ##;PFCOUNT p#;RENAME l# l#;\
    EXPIRE z# 1000#;XADD x MAXLEN ~ 50 * f #;XGROUP CREATE x g# 0 MKSTREAM;XAUTOCLAIM x g# c# 0 0 COUNT 1;\
    XREADGROUP GROUP g# c# COUNT 2 STREAMS x >;XREADGROUP GROUP g# c# COUNT 1 CLAIM # STREAMS x >;\
    LPUSH huge #;RPOP huge;SETRANGE long 99999# #;COPY h# h# DB 1 REPLACE";

pub fn owner_with(args: &[&str]) -> Cluster {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let nodes = vec![home.node(&[&authority.control], args)];
    let cluster = Cluster { coordinators: vec![authority], nodes, home };
    cluster.wait_settled(1);
    cluster
}

fn take_over(cluster: &mut Cluster) -> Conn {
    standby_of(cluster, 0);
    cluster.nodes[0].server.kill();
    let mut conn = cluster.conn();
    wait_for("the takeover", || conn.cmd("GET none") == Value::Null);
    conn
}

fn sorted(reply: &Value) -> Vec<String> {
    let mut texts: Vec<_> = reply.items().iter().map(Value::text).collect();
    texts.sort();
    texts
}

pub fn contents(conn: &mut Conn) -> BTreeMap<(u8, String), Vec<Value>> {
    let mut all = BTreeMap::new();
    for db in [2, 1, 0] {
        assert_eq!(conn.cmd(&format!("SELECT {db}")), ok());
        for key in sorted(&conn.cmd("KEYS *")) {
            let requests = match &*conn.cmd(&format!("TYPE {key}")).text() {
                "string" => "GET @",
                "list" => "LRANGE @ 0 -1",
                "set" => "SORT @ ALPHA",
                "zset" => "ZRANGE @ 0 -1 WITHSCORES",
                "hash" => "HMGET @ f0 f1 f2 f3;HPEXPIRETIME @ FIELDS 4 f0 f1 f2 f3",
                _ => "XRANGE @ - +;XINFO GROUPS @;XPENDING @ g0;XPENDING @ g1",
            };
            let requests = requests.split(';').chain(["PEXPIRETIME @"]);
            let replies = requests.map(|request| conn.cmd(&request.replace('@', &key))).collect();
            all.insert((db, key), replies);
        }
    }
    all
}

#[test]
fn all_types_and_huge_keys_are_copied_while_they_change() {
    let mut cluster = owner_with(&[]);
    let (mut conn, mut random) = (cluster.conn(), fastrand::Rng::with_seed(1));
    for _ in 0..40 {
        conn.cmd(&format!("RPUSH huge{}", format!(" {}", "e".repeat(100)).repeat(1000))).int();
    }
    let mut write = |conn: &mut Conn| {
        for line in WRITES.split(';') {
            let line: String =
                line.chars().map(|c| if c == '#' { random.digit(4) } else { c }).collect();
            conn.cmd(&line);
        }
    };
    write(&mut conn);
    add_standby(&mut cluster, &[]);
    wait_for("the standby is filled", || {
        write(&mut conn);
        !pairs(&cluster).is_empty()
    });
    assert_eq!(conn.cmd("COPY huge twin"), Value::Int(1));
    assert_eq!(conn.cmd("SWAPDB 1 2"), ok());
    (0..15).for_each(|_| write(&mut conn));
    let mut standby = cluster.nodes[1].server.conn();
    assert!(standby.cmd("FLUSHALL").text().starts_with("READONLY"));
    assert_eq!(sorted(&standby.cmd("KEYS *")), sorted(&conn.cmd("KEYS *")));
    let before = contents(&mut conn);
    assert_eq!(conn.cmd("SET brief 1 PX 1"), ok());
    let after = contents(&mut take_over(&mut cluster));
    assert!(before.len() > 25 && before.keys().eq(after.keys()), "{:?}", after.keys());
    assert_eq!(before.keys().find(|key| before[*key] != after[*key]), None);
}

fn store(conn: &mut Conn, keys: std::ops::Range<u32>) {
    for key in keys {
        assert_eq!(conn.args(&[b"SET", format!("k{key}").as_bytes(), &noise(100_000)]), ok());
        // The standby learns only now and then that this key is in use.
        assert_eq!(conn.cmd("TOUCH k0"), Value::Int(1));
    }
}

#[test]
fn only_the_owner_evicts() {
    let limit = ["--maxmemory", "10mb"];
    let mut cluster = owner_with(&limit);
    add_standby(&mut cluster, &limit);
    standby_of(&cluster, 0);
    let mut conn = cluster.conn();
    store(&mut conn, 0..300);
    // Neither process then has a reason to evict more.
    let some = sorted(&conn.cmd("KEYS *"))[1..20].join(" ");
    conn.cmd(&format!("DEL {some}"));
    let kept = sorted(&conn.cmd("KEYS *"));
    let mut conn = take_over(&mut cluster);
    assert_eq!(sorted(&conn.cmd("KEYS *")), kept);
    assert_eq!(conn.cmd("TOUCH k0"), Value::Int(1));
    store(&mut conn, 300..450);
    assert!(conn.cmd("DBSIZE").int() < 110, "the new owner evicts");
}
