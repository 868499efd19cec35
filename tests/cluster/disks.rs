//! A leader whose disk is full, under load: another voter takes over, and no write is lost.

use super::group::wait_voters;
use super::harness::{Cluster, Home, cluster_command};
use super::load::{Load, Target};
use super::losses::Losses;
use crate::util::wait_for;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
#[ignore = "needs mounts: tests/run"]
fn a_leader_with_a_full_disk_costs_no_write() {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let join = authority.control.clone();
    let mut cluster = Cluster { coordinators: vec![authority], nodes: Vec::new(), home };
    cluster.add_node();
    cluster.add_node();
    cluster.coordinators.push(cluster.home.coordinator(&[&join], &[]));
    assert!(cluster.home.use_small_disks(), "mounts are not permitted");
    cluster.coordinators.push(cluster.home.coordinator(&[&join], &[]));
    cluster.wait_settled(2);
    wait_voters(&cluster, 3, None);
    let addr = cluster.coordinators[2].server.addr.clone();
    cluster_command(&["voters", "promote", &addr, &addr]);
    assert_eq!(wait_voters(&cluster, 3, None), 2);

    let addresses = cluster.coordinators.iter().map(|one| one.server.addr.clone());
    let coordinators = Target::Coordinators(Arc::new(Mutex::new(addresses.collect())));
    let addresses = cluster.nodes.iter().map(|one| one.server.addr.clone());
    let nodes = Target::Nodes(Arc::new(Mutex::new(addresses.collect())));
    let load = Load::start(&[coordinators.clone(), coordinators.clone(), coordinators, nodes], 6);
    let filler = cluster.coordinators[2].fill_disk();
    // The new node gets its share by decisions that a leader has to write.
    cluster.add_node();
    // These may still fit into the last block of its log, so it gets more to write.
    let (leader, mut length) = (&cluster.coordinators[2].server, 1000);
    wait_for("its log needs another block", Duration::from_secs(30), || {
        length += 1;
        let mut conn = leader.conn();
        conn.send(&format!("CONFIG SET slowlog-max-len {length}"));
        conn.try_read(Duration::from_secs(1));
        leader.stderr().contains("No space left")
    });
    cluster.coordinators[2].wait_logged(&["ERROR", "cannot use its log", "No space left"]);
    cluster.wait_settled(3);
    assert_ne!(wait_voters(&cluster, 2, Some(2)), 2);

    std::fs::remove_file(filler).unwrap();
    wait_voters(&cluster, 3, None);
    load.stop().check(6, &Losses::default());
}
