//! Slots whose keys do not fit into the memory of other nodes.

use super::harness::{Cluster, Home};
use crate::util::{Value, larder, wait_for};
use std::process::Output;

const KEYS: i64 = 5000;

/// Starts nodes of 4 MB, and stores 6 MB of keys that do not expire.
fn start(policy: &str, nodes: usize) -> Cluster {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let limits = ["--maxmemory", "4mb", "--maxmemory-policy", policy, "--compression", "no"];
    let each = (0..nodes).map(|_| home.node(&[&authority.control], &limits)).collect();
    let cluster = Cluster { coordinators: vec![authority], nodes: each, home };
    cluster.wait_settled(nodes);
    let mut conn = cluster.conn();
    // Small strings are copied in another way than larger ones.
    let values = ["x".repeat(900), "y".repeat(1500)];
    for start in (0..KEYS).step_by(100) {
        let pairs =
            (start..start + 100).map(|key| format!("key:{key} {}", values[key as usize % 2]));
        let line = format!("MSET {}", pairs.collect::<Vec<String>>().join(" "));
        assert_eq!(conn.cmd(&line).text(), "OK");
    }
    cluster
}

/// Runs `larder cluster args...`, which must fail. Returns its output and its error message.
#[track_caller]
fn failure(args: &[&str]) -> (String, String) {
    let Output { status, stdout, stderr } =
        larder(&[&["cluster"], args].concat()).output().unwrap();
    let [stdout, stderr] = [stdout, stderr].map(|text| String::from_utf8(text).unwrap());
    assert_eq!(status.code(), Some(1), "{stdout}{stderr}");
    (stdout, stderr)
}

/// Returns how many keys are lost according to the output of a command.
#[track_caller]
fn lost(said: &str) -> i64 {
    let lost = said.lines().find_map(|line| line.split_once(" keys are lost"));
    lost.expect(said).0.replace(',', "").parse().unwrap()
}

#[test]
fn a_node_leaves_with_keys_that_do_not_fit_only_by_force() {
    let cluster = start("noeviction", 2);
    let (addr, id) = (&cluster.authority().server.addr, &cluster.nodes[0].id);
    let (_, why) = failure(&["leave", id, addr]);
    assert!(why.contains("Raise its maxmemory") && why.contains("--force"), "{why}");
    let (_, why) = failure(&["leave", id, &cluster.nodes[0].server.addr]);
    assert!(why.contains("ask a coordinator"), "{why}");
    // Other clients get the same reply.
    let why = cluster.conn().cmd(&format!("LARDER LEAVE {id}")).text();
    assert!(why.contains("Raise its maxmemory") && why.contains("FORCE"), "{why}");
    let why = cluster.nodes[0].server.conn().cmd(&format!("LARDER LEAVE {id}")).text();
    assert!(why.contains("ask a coordinator"), "{why}");
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(KEYS));

    let (said, _) = failure(&["leave", id, addr, "--force"]);
    cluster.wait_settled(1);
    let left = cluster.conn().cmd("DBSIZE").int();
    let lost = lost(&said);
    assert!(lost > 0 && left == KEYS - lost, "{left} keys are left\n{said}");
    cluster.nodes[1].wait_logged(&["WARN", "did not fit", "raise maxmemory"]);
}

#[test]
fn nodes_that_leave_through_two_coordinators_need_room_for_all_their_keys() {
    let cluster = start("noeviction", 3);
    let follower = cluster.home.coordinator(&[&cluster.authority().control], &[]);
    follower.wait_settled(3);
    let [first, second] = [0, 1].map(|node| format!("LARDER LEAVE {}", cluster.nodes[node].id));
    assert_eq!(follower.server.conn().cmd(&first).text(), "OK");
    let refused = cluster.conn().cmd(&second).text();
    assert!(refused.contains("Raise its maxmemory"), "{refused}");
    cluster.wait_settled(2);
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(KEYS));
}

#[test]
fn slots_stay_if_their_keys_do_not_fit_elsewhere() {
    let cluster = start("noeviction", 2);
    let mut node = cluster.nodes[0].server.conn();
    // Most of its slots should now move to the other node.
    assert_eq!(node.cmd("CONFIG SET maxmemory 1mb").text(), "OK");
    let (_, why) = failure(&["rebalance", &cluster.authority().server.addr]);
    assert!(why.contains("raise its maxmemory") && why.contains("stay where they are"), "{why}");
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(KEYS));
}

#[test]
fn slots_move_to_a_node_that_cannot_evict_enough() {
    // Only keys that expire are evicted, and there are none.
    let cluster = start("volatile-lru", 2);
    let mut node = cluster.nodes[0].server.conn();
    assert_eq!(node.cmd("CONFIG SET maxmemory 1mb").text(), "OK");
    let (said, _) = failure(&["rebalance", &cluster.authority().server.addr]);
    assert!(said.contains("each node has its share"), "{said}");
    let (lost, mut conn) = (lost(&said), cluster.conn());
    assert!(lost > 0, "{said}");
    wait_for("all others are there", || conn.cmd("DBSIZE") == Value::Int(KEYS - lost));
}

/// Previously, the new node joined a second later, and the slots of the old one went to the other, which was full.
#[test]
fn a_node_may_stop_while_its_replacement_is_joining() {
    let mut cluster = start("noeviction", 2);
    let limits = ["--maxmemory", "4mb", "--maxmemory-policy", "noeviction"];
    cluster.nodes.push(cluster.home.node(&[&cluster.authority().control], &limits));
    let new = &cluster.nodes[2].id;
    wait_for("the authority has heard the new node", || {
        cluster.authority().overview()["status"]["members"].to_string().contains(new)
    });
    cluster.nodes[0].server.signal("TERM");
    assert!(cluster.nodes[0].server.wait_exit().success());
    cluster.wait_settled(2);
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(KEYS));
}
