//! How recently and how often keys were used moves with them. If not all of them fit, the nodes keep the most used
//! ones.

use super::harness::{Cluster, Home};
use crate::util::{Conn, Value, ok, request};
use std::time::Instant;

/// Number of keys. Every second one is in use.
const KEYS: usize = 5000;

/// Returns the values in the format of DUMP: strings that are copied in different ways, and a hash.
fn payloads(conn: &mut Conn) -> Vec<Vec<u8>> {
    let fields: Vec<String> = (0..30).map(|field| format!("{field} {}", "z".repeat(20))).collect();
    let lines = [
        format!("SET value {}", "x".repeat(900)),
        format!("SET value {}", "y".repeat(1500)),
        format!("HSET hash {}", fields.join(" ")),
    ];
    let mut dump = |line: &String| {
        conn.cmd(line);
        let key = line.split(' ').nth(1).unwrap();
        let Value::Bulk(payload) = conn.cmd(&format!("DUMP {key}")) else { panic!("no payload") };
        conn.cmd(&format!("DEL {key}"));
        payload
    };
    lines.iter().map(&mut dump).collect()
}

/// Stores keys that were used as `option` of RESTORE says: `used` and `unused`, in turn.
fn store(conn: &mut Conn, option: &str, [used, unused]: [i64; 2]) {
    let payloads = payloads(conn);
    for key in 0..KEYS {
        let name = format!("key:{key}");
        let usage = if key % 2 == 0 { used } else { unused }.to_string();
        let value = &payloads[key % payloads.len()];
        let [name, option, usage] = [name.as_str(), option, &usage].map(str::as_bytes);
        conn.send_raw(&request(&[b"RESTORE", name, b"0", value, option, usage]));
        if key % 100 == 99 {
            (0..100).for_each(|_| assert_eq!(conn.read(), ok()));
        }
    }
}

/// Returns how many of the keys in use exist, and how many of the others.
fn count(conn: &mut Conn) -> [i64; 2] {
    [0, 1].map(|first| {
        let keys: Vec<String> = (first..KEYS).step_by(2).map(|key| format!("key:{key}")).collect();
        conn.cmd(&format!("EXISTS {}", keys.join(" "))).int()
    })
}

/// Has one of two nodes leave, whose keys fill both. Checks that at least `kept` of the 2500 keys in use remain, with
/// the same usage, which changes by one a second at most.
fn assert_kept(policy: &str, option: &str, usage: [i64; 2], kept: i64) {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let limits = ["--maxmemory", "4mb", "--maxmemory-policy", policy, "--compression", "no"];
    let nodes = (0..2).map(|_| home.node(&[&authority.control], &limits)).collect();
    let mut cluster = Cluster { coordinators: vec![authority], nodes, home };
    cluster.wait_settled(2);
    let (mut conn, began) = (cluster.conn(), Instant::now());
    store(&mut conn, option, usage);
    assert_eq!(count(&mut conn), [KEYS as i64 / 2; 2], "there is room for all of them");
    let mut node = cluster.nodes.remove(0);
    node.server.signal("TERM");
    assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
    cluster.wait_settled(1);

    let [used, unused] = count(&mut conn);
    println!("{policy}: {used} keys in use are left, and {unused} others");
    assert!(used >= kept && unused < KEYS as i64 / 3, "{used} {unused}");
    for key in 0..KEYS {
        if let Value::Int(now) = conn.cmd(&format!("OBJECT {option} key:{key}")) {
            let before = usage[key % 2];
            let most = began.elapsed().as_secs() as i64 + 2;
            assert!((now - before).abs() <= most, "key:{key}: {now} instead of {before}");
        }
    }
}

#[test]
fn the_most_recently_used_keys_are_kept() {
    assert_kept("allkeys-lru", "IDLETIME", [10, 10_000], KEYS as i64 / 2 * 99 / 100);
}

#[test]
fn the_most_frequently_used_keys_are_kept() {
    // This policy compares some keys only.
    assert_kept("allkeys-lfu", "FREQ", [200, 5], KEYS as i64 / 2 * 9 / 10);
}

/// Previously, a key could only be put at either end of the eviction order, and one shard was copied after another.
#[test]
fn keys_of_all_ages_are_merged_with_those_of_the_next_owner() {
    const CLASSES: usize = 10;
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let nodes = (0..2)
        .map(|_| home.node(&[&authority.control], &["--maxmemory", "3mb", "--compression", "no"]))
        .collect();
    let mut cluster = Cluster { coordinators: vec![authority], nodes, home };
    cluster.wait_settled(2);
    let mut conn = cluster.conn();
    let value = payloads(&mut conn).swap_remove(0);
    for key in 0..KEYS {
        let (name, idle_s) = (format!("key:{key}"), (100 << (key % CLASSES)).to_string());
        let words = [b"RESTORE", name.as_bytes(), b"0", &value, b"IDLETIME", idle_s.as_bytes()];
        assert_eq!(conn.args(&words), ok());
    }
    let mut node = cluster.nodes.remove(0);
    node.server.signal("TERM");
    assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
    cluster.wait_settled(1);

    let kept = |class: usize| {
        let keys: Vec<_> = (class..KEYS).step_by(CLASSES).map(|key| format!("key:{key}")).collect();
        conn.cmd(&format!("EXISTS {}", keys.join(" "))).int() as usize * 100 / keys.len()
    };
    // There is room for a little more than six classes.
    let percents: Vec<usize> = (0..CLASSES).map(kept).collect();
    assert!(percents[..5].iter().all(|&percent| percent >= 97), "{percents:?}");
    assert!(percents[8..].iter().all(|&percent| percent <= 10), "{percents:?}");
}
