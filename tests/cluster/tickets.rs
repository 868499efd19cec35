//! The ticket of a move can be used only once, and only by the process that the table names.

use super::gate::Gate;
use super::harness::{Cluster, cluster_command};
use crate::util::{Server, Value, free_addr, ok, prove, wait_for};
use larder::cluster::Secret;
use larder::membership::ClusterKey;
use larder::slot::slot_of;
use std::process::Command;
use std::time::Duration;

/// An owner that was frozen or cut off during a handover repeats it on a new connection; this test plays its part.
/// Previously, a node that had restarted and had no table yet accepted that, and then served the old values.
#[test]
fn a_handover_that_is_repeated_after_a_restart_brings_no_old_values_back() {
    let mut cluster = Cluster::start(1);
    let epoch = |cluster: &Cluster| cluster.authority().overview()["epoch"].as_u64().unwrap();
    let before = epoch(&cluster);
    cluster.add_node();
    cluster.wait_settled(2);
    // Each slot has moved with one of these.
    let tickets = before..epoch(&cluster);
    let keys = cluster.owned_keys("key", 200).remove(1);

    cluster.coordinators[0].server.freeze();
    let node = &mut cluster.nodes[1];
    node.server.kill();
    node.restart();
    let mut owner = node.server.conn();
    let secret = Secret::of(ClusterKey::read(&cluster.home.key()).unwrap().bytes());
    assert!(prove(&mut owner, "owner", &node.id, &secret));
    let is_admitted = (0..50).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        owner.cmd("LARDER IMPORT 0 16383").text() == "OK"
    });
    for (key, ticket) in keys.iter().zip(tickets.cycle()) {
        let slot = slot_of(key.as_bytes());
        owner.cmd(&format!("SET {key} old"));
        owner.cmd(&format!("LARDER IMPORTED {ticket} {slot} {slot}"));
    }
    drop(owner);
    cluster.coordinators[0].server.thaw();

    let (mut conn, mut values) = (cluster.conn(), Value::Null);
    wait_for("the slots are served", || {
        values = conn.cmd(&format!("MGET {}", keys.join(" ")));
        !matches!(values, Value::Error(_))
    });
    let stale = values.items().iter().filter(|value| **value != Value::Null).count();
    assert_eq!((stale, is_admitted), (0, false));
}

#[test]
fn a_process_that_was_replaced_confirms_no_handover() {
    let mut cluster = Cluster::start(1);
    let (announced, join) = (free_addr(), cluster.authority().control.clone());
    let earlier = cluster.home.node(&[&join], &["--cluster-announce", &announced]);
    let gate = Gate::open(&announced, &earlier.server.addr);
    cluster.wait_settled(2);

    // While its machine is paused, a clone of that takes its place.
    earlier.server.freeze();
    drop(gate);
    let (key, data) = (cluster.home.key(), cluster.home.path("clone"));
    assert!(Command::new("cp").args(["-r", &earlier.data, &data]).status().unwrap().success());
    let line = format!(
        "node {} --cluster-addr {} --cluster-announce {announced} --join {join} --cluster-key-file {key} \
         --data-dir {data} --maxmemory 100mb",
        free_addr(),
        free_addr()
    );
    let clone = Server::spawn(&Vec::from_iter(line.split(' ')));
    let gate = Gate::open(&announced, &clone.addr);
    cluster.wait_settled(2);
    cluster.store_small_keys(1000);

    // The address leads to the earlier process again, and slots move there.
    drop(gate);
    let gate = Gate::open(&announced, &earlier.server.addr);
    earlier.server.thaw();
    let giver = cluster.nodes.remove(0);
    assert_eq!(giver.server.conn().cmd("CONFIG SET maxmemory 50mb"), ok());
    giver.wait_logged(&["an earlier process of that node"]);
    assert!(giver.server.conn().cmd("DBSIZE").int() > 450);
    drop((gate, earlier));
    let _gate = Gate::open(&announced, &clone.addr);
    cluster_command(&["rebalance", &cluster.authority().server.addr]);
    let names = String::from_iter((0..1000).map(|number| format!(" small:{number}")));
    wait_for("all keys are served", || {
        cluster.conn().cmd(&format!("EXISTS{names}")) == Value::Int(1000)
    });
}
