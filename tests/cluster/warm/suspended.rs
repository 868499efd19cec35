//! A node falls silent in the middle of a handover. Other nodes must still be able to stop, without losing a key.

use super::{Cluster, add_with, check, start};
use crate::cluster::gate::Gate;
use crate::cluster::harness::shares;
use crate::cluster::standbys::{in_sync, logs};
use crate::util::{EVENTUALLY, Value, free_addr, ok, wait_for};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};

/// Indexes in `cluster.nodes`.
const GIVER: usize = 0;
const RECEIVER: usize = 1;

/// Starts two nodes. The giver freezes just as it completes its handover to the receiver, so the authority cannot know
/// which of them has the keys. Returns the receiver's port, too.
fn suspend_handover() -> (Cluster, Gate) {
    let mut cluster = start(1, 0);
    cluster.wait_for_silent_nodes(600_000);
    assert_eq!(cluster.conn().cmd("CONFIG SET resume-timeout 600"), ok());
    let announced = free_addr();
    add_with(&mut cluster, &["--cluster-announce", &announced]);
    let address = cluster.nodes[RECEIVER].server.addr.clone();
    let (arrive, arrivals) = sync_channel(1);
    let barrier = Arc::new(Mutex::new(()));
    let shared = barrier.clone();
    let gate = Gate::open_watching(&announced, &address, "IMPORTED", move || {
        arrive.try_send(()).ok();
        drop(shared.lock());
    });
    cluster.wait_settled(2);
    arrivals.try_iter().for_each(drop);

    // The last request of the next handover waits at the gate until the giver is frozen.
    let closed = barrier.lock().unwrap();
    cluster.nodes[GIVER].server.signal("TERM");
    assert!(arrivals.recv_timeout(EVENTUALLY).is_ok(), "{}", logs(&cluster));
    cluster.nodes[GIVER].server.freeze();
    drop(closed);
    wait_for("the giver is down", || {
        cluster.authority().overview()["down"][0] == cluster.nodes[GIVER].id
    });
    let overview = cluster.authority().overview();
    assert_ne!(overview["status"]["unowned"], 0, "{overview}\n{}", logs(&cluster));
    (cluster, gate)
}

/// Stops the receiver, and checks that the last node serves its keys while the giver is still silent.
fn stop_receiver(cluster: &mut Cluster) {
    let node = &mut cluster.nodes[RECEIVER].server;
    node.signal("TERM");
    assert!(node.wait_exit().success(), "{}", logs(cluster));
    let heir = cluster.nodes.last().unwrap();
    let shares = shares(&cluster.authority().overview());
    assert!(shares.contains(&(heir.id.clone(), 8192)), "{shares:?}\n{}", logs(cluster));
    wait_for("it serves keys", || matches!(heir.server.conn().cmd("DBSIZE"), Value::Int(1..)));
}

/// Lets the giver end, restarts it and the receiver, and checks all keys.
fn resume(cluster: &mut Cluster, owners: usize) {
    cluster.nodes[GIVER].server.thaw();
    assert!(cluster.nodes[GIVER].server.wait_exit().success(), "{}", logs(cluster));
    cluster.nodes[GIVER].restart();
    cluster.nodes[RECEIVER].restart();
    cluster.wait_settled(owners);
    check(&mut cluster.conn());
}

#[test]
fn another_node_hands_its_slots_over_and_stops() {
    let (mut cluster, _gate) = suspend_handover();
    add_with(&mut cluster, &[]);
    wait_for("a third node joins", || shares(&cluster.authority().overview()).len() == 3);
    stop_receiver(&mut cluster);
    resume(&mut cluster, 3);
}

#[test]
fn another_node_switches_over_and_stops() {
    let (mut cluster, _gate) = suspend_handover();
    add_with(&mut cluster, &["--standby"]);
    let mut conn = cluster.nodes[RECEIVER].server.conn();
    wait_for("the receiver has a standby", || in_sync(&mut conn).len() == 1);
    stop_receiver(&mut cluster);
    resume(&mut cluster, 2);
}
