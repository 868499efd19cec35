//! The ticket of a move can be used only once.

use super::harness::{AGREE, Cluster};
use crate::util::{Value, prove, wait_for};
use larder::cluster::{Secret, slot_of};
use larder::membership::ClusterKey;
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
    wait_for("the slots are served", AGREE, || {
        values = conn.cmd(&format!("MGET {}", keys.join(" ")));
        !matches!(values, Value::Error(_))
    });
    let stale = values.items().iter().filter(|value| **value != Value::Null).count();
    assert_eq!((stale, is_admitted), (0, false));
}
