//! Scripts that replace coordinators, and do not pause between their steps.

use super::group::wait_voters;
use super::harness::{Cluster, cluster_command};
use crate::util::Value;
use std::process::Command;
use std::time::Duration;

/// Starts three voters, a node with keys, and further coordinators. Returns the leader, too.
fn start(spares: usize) -> (Cluster, usize) {
    let mut cluster = Cluster::start_with(1, 2);
    let leader = wait_voters(&cluster, 3, None);
    cluster.owned_keys("key", 20);
    for _ in 0..spares {
        let spare = cluster.home.coordinator(&[&cluster.authority().control], &[]);
        spare.wait_settled(1);
        cluster.coordinators.push(spare);
    }
    (cluster, leader)
}

/// Shuts coordinators down at the same time. The others must then have this many voters, and serve all keys.
fn stop_together(mut cluster: Cluster, stopped: &[usize], voters: usize) {
    let all = cluster.conn().cmd("DBSIZE");
    assert!(matches!(all, Value::Int(1..)));
    // With one command, so that they do not hear of each other before.
    let pids = stopped.iter().map(|&one| cluster.coordinators[one].server.pid().to_string());
    assert!(Command::new("kill").args(pids).status().unwrap().success());
    for &one in stopped {
        assert!(cluster.coordinators[one].server.wait_exit().success());
    }
    cluster.coordinators.retain_mut(|one| one.server.alive());
    wait_voters(&cluster, voters, None);
    cluster.wait_settled(1);
    assert_eq!(cluster.conn().cmd("DBSIZE"), all);
}

/// Previously, each of them counted on the other, and nothing was served until one was started again.
#[test]
fn the_leader_and_a_follower_stop_together() {
    let (cluster, leader) = start(0);
    stop_together(cluster, &[leader, (leader + 1) % 3], 1);
}

#[test]
fn three_new_coordinators_take_over_from_all_voters() {
    let (cluster, _) = start(3);
    // Coordinators become voters only after a second. A busy machine may need all the time that the old ones wait.
    std::thread::sleep(Duration::from_secs(1));
    stop_together(cluster, &[0, 1, 2], 3);
}

/// Previously, the request was lost, since it arrived before the election.
#[test]
fn a_leader_is_removed_right_after_its_death() {
    let (mut cluster, leader) = start(0);
    let [dead, other] =
        [leader, (leader + 1) % 3].map(|at| cluster.coordinators[at].server.addr.clone());
    cluster.coordinators[leader].server.kill();
    cluster_command(&["voters", "remove", &dead, &other]);
    wait_voters(&cluster, 1, Some(leader));
}
