//! Two clusters that have the same key by mistake. They must not disturb each other, whatever connects them.

use super::harness::{Cluster, Member, cluster_status, shares};
use crate::util::{Conn, Value, wait_for};
use std::time::{Duration, Instant};

/// How long to look for effects of one cluster on the other. Members look for lost coordinators about every second.
const WATCHED: Duration = Duration::from_secs(4);

/// The second cluster: an authority and a node. It has the key of the first.
struct Other {
    authority: Member,
    node: Member,
}

/// Starts both clusters, and stores the same keys with different values.
fn start() -> (Cluster, Other, Vec<String>) {
    let cluster = Cluster::start(2);
    let authority = cluster.home.coordinator(&[], &[]);
    let node = cluster.home.node(&[&authority.control], &[]);
    authority.wait_settled(1);
    let keys = cluster.owned_keys("key", 20).concat();
    let mut conn = authority.server.conn();
    for key in &keys {
        assert_eq!(conn.cmd(&format!("SET {key} other")), Value::Simple("OK".into()));
    }
    (cluster, Other { authority, node }, keys)
}

/// Checks for some time that both clusters have their keys.
#[track_caller]
fn check_keys(cluster: &Cluster, other: &Other, keys: &[String]) {
    let (mut first, mut second) = (cluster.conn(), other.authority.server.conn());
    let get = |conn: &mut Conn, key: &String| conn.cmd(&format!("GET {key}")).text();
    let begin = Instant::now();
    while begin.elapsed() < WATCHED {
        for key in keys {
            assert_eq!((&get(&mut first, key), &*get(&mut second, key)), (key, "other"));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns the ids of the members that are up, as this coordinator sees them.
fn members(coordinator: &Member) -> Vec<String> {
    let overview = coordinator.overview();
    let members = overview["status"]["members"].as_array().unwrap().iter();
    let up = members.filter(|member| member["state"] != "down");
    let mut ids: Vec<String> = up.map(|one| one["id"].as_str().unwrap().to_owned()).collect();
    ids.sort();
    ids
}

fn ids(members: &[&Member]) -> Vec<String> {
    let mut ids: Vec<String> = members.iter().map(|member| member.id.clone()).collect();
    ids.sort();
    ids
}

#[test]
fn a_node_changes_from_one_to_the_other() {
    let (mut cluster, other, keys) = start();
    let clusters =
        [cluster.authority(), &other.authority].map(|one| one.overview()["cluster"].clone());
    assert!(clusters.iter().all(|id| id.is_string()) && clusters[0] != clusters[1], "{clusters:?}");
    // The node hands over its keys. Its directory names the coordinator of the first cluster.
    let mut node = cluster.nodes.pop().unwrap();
    node.server.signal("TERM");
    assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
    node.restart_to_join(&other.authority.control);
    other.authority.wait_settled(2);
    cluster.wait_settled(1);
    check_keys(&cluster, &other, &keys);
    assert_eq!(members(cluster.authority()), ids(&[cluster.authority(), &cluster.nodes[0]]));
    assert_eq!(members(&other.authority), ids(&[&other.authority, &other.node, &node]));
    // It may also return.
    node.server.signal("TERM");
    assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
    node.restart_to_join(&cluster.authority().control);
    cluster.wait_settled(2);
    other.authority.wait_settled(1);
    check_keys(&cluster, &other, &keys);
}

#[test]
fn a_node_that_names_both_joins_one() {
    let (cluster, other, keys) = start();
    let both = [&*cluster.authority().control, &other.authority.control];
    let node = cluster.home.node(&both, &[]);
    let has_it = |coordinator: &Member| {
        shares(&coordinator.overview()).iter().any(|(id, slots)| *id == node.id && *slots > 0)
    };
    let has = || [cluster.authority(), &other.authority].map(has_it);
    wait_for("the node has slots", || has() != [false, false]);
    check_keys(&cluster, &other, &keys);
    assert_ne!(has(), [true, true]);
}

#[test]
fn a_coordinator_with_a_slot_table_stays_in_its_cluster_and_says_so() {
    let (cluster, mut other, keys) = start();
    other.authority.server.kill();
    other.authority.restart_to_join(&cluster.authority().control);
    other.authority.wait_settled(1);
    let control = &cluster.authority().control;
    other.authority.wait_logged(&["WARN", "a member of another cluster", control]);
    let said =
        format!("The member at {control} belongs to another cluster, which has the same key");
    wait_for("the status command reports it", || {
        cluster_status(&other.authority.server.addr).1.contains(&said)
    });
    cluster.authority().wait_logged(&["WARN", "a member of another cluster"]);
    // The node's last lease ends before the authority may grant another one.
    wait_for("it grants leases", || other.authority.overview()["status"]["starts_in_ms"] == 0);
    let mut conn = other.authority.server.conn();
    wait_for("it serves again", || conn.cmd(&format!("GET {}", keys[0])).text() == "other");
    check_keys(&cluster, &other, &keys);
}
