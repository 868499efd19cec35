//! Commands that list keys or elements while slots move.

use super::harness::{Cluster, is_settled, overview};
use crate::util::{Conn, EVENTUALLY, Value};
use std::collections::HashSet;
use std::time::Instant;

const ELEMENTS: usize = 2000;

/// Adds the next elements of a scan to `seen`, and returns the next cursor.
fn step(conn: &mut Conn, scan: &str, cursor: &str, seen: &mut HashSet<String>) -> String {
    let reply = conn.cmd(&format!("{scan} {cursor} COUNT {}", ELEMENTS / 2));
    let found = reply.items()[1].items().iter().map(Value::text);
    seen.extend(found.filter(|word| word.starts_with("element")));
    reply.items()[0].text()
}

/// Previously, the new owner continued at the same position, but in its own order of the elements.
#[test]
fn a_scan_of_a_collection_misses_nothing_when_the_key_moves() {
    let mut cluster = Cluster::start(1);
    let mut conn = cluster.conn();
    let mut scans = Vec::new();
    for (add, scan, each) in
        [("SADD", "SSCAN", "#"), ("HSET", "HSCAN", "# x"), ("ZADD", "ZSCAN", "1 #")]
    {
        let words = (0..ELEMENTS).map(|number| each.replace('#', &format!("element{number}")));
        conn.cmd(&format!("{add} {scan} {}", words.collect::<Vec<_>>().join(" ")));
        let (scan, mut seen) = (format!("{scan} {scan}"), HashSet::new());
        let cursor = step(&mut conn, &scan, "0", &mut seen);
        assert!((1..1 << 53).contains(&cursor.parse::<u64>().unwrap()), "{cursor}");
        scans.push((scan, cursor, seen));
    }
    cluster.add_node();
    cluster.wait_settled(2);
    cluster.nodes[0].server.signal("TERM");
    assert!(cluster.nodes[0].server.wait_exit().success());
    cluster.wait_settled(1);
    for (scan, mut cursor, mut seen) in scans {
        while cursor != "0" {
            cursor = step(&mut conn, &scan, &cursor, &mut seen);
        }
        assert_eq!(seen.len(), ELEMENTS, "{scan}");
    }
}

/// Previously, a scan visited one node after another, and missed the keys that moved to one that it had passed.
#[test]
fn a_scan_misses_no_key_when_slots_move() {
    let mut cluster = Cluster::start(2);
    // This node joins last, so a scan in the order of nodes would visit it last.
    cluster.add_node();
    cluster.wait_settled(3);
    let mut conn = cluster.conn();
    // Half of them are in one slot, so that a scan is interrupted within a slot, too.
    for name in ["element:#", "element:{a}#"] {
        let pairs =
            (0..ELEMENTS).map(|number| format!("{} x", name.replace('#', &number.to_string())));
        conn.cmd(&format!("MSET {}", pairs.collect::<Vec<_>>().join(" ")));
    }
    // The state of one scan after each of its calls.
    let (mut scans, mut returned) = (vec![("0".to_owned(), HashSet::new())], 0);
    loop {
        let (cursor, mut seen) = scans[scans.len() - 1].clone();
        let reply = conn.cmd(&format!("SCAN {cursor} COUNT 200"));
        returned += reply.items()[1].items().len();
        seen.extend(reply.items()[1].items().iter().map(Value::text));
        match reply.items()[0].text() {
            end if end == "0" => break,
            cursor => scans.push((cursor, seen)),
        }
    }
    assert_eq!(returned, 2 * ELEMENTS, "while no slot moves, each key is returned once");
    let mut finish_all = |when: &str| {
        for (mut cursor, mut seen) in scans.clone() {
            loop {
                cursor = step(&mut conn, "SCAN", &cursor, &mut seen);
                if cursor == "0" {
                    break;
                }
            }
            assert_eq!(seen.len(), 2 * ELEMENTS, "{when}");
        }
    };
    for leaving in [2, 0] {
        cluster.nodes[leaving].server.signal("TERM");
        assert!(cluster.nodes[leaving].server.wait_exit().success());
        cluster.wait_settled(2);
        finish_all("a node has left");
        cluster.add_node();
        cluster.wait_settled(3);
        finish_all("a node has joined");
    }
}

/// Previously, the keys of slots that were between two owners were left out.
#[test]
fn all_keys_are_counted_while_slots_are_handed_over() {
    let mut cluster = Cluster::start(1);
    cluster.owned_keys("key", 20);
    let mut conn = cluster.conn();
    let all = conn.cmd("DBSIZE");
    cluster.add_node();
    let deadline = Instant::now() + EVENTUALLY;
    while !is_settled(&overview(&mut conn), 2) {
        assert!(Instant::now() < deadline, "slots do not move");
        let counts = [(); 20].map(|()| conn.cmd("DBSIZE"));
        // On a busy machine, the handover may take longer than requests wait, or begin while one is executed.
        let is_wrong = |count: &&Value| matches!(count, Value::Int(_)) && **count != all;
        assert!(counts.iter().filter(is_wrong).count() <= 1, "{counts:?} of {all:?}");
    }
}
