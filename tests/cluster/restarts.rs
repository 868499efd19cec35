//! Members that fail or restart while a node leaves.

use super::harness::{Cluster, shares};
use crate::util::{Value, larder, ok, wait_for};
use std::process::{Child, Stdio};
use std::time::Duration;

/// Starts three nodes with keys. Returns those of the last one, which has enough time to leave on a busy machine.
fn start() -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::start(2);
    let last = cluster.home.node(&[&cluster.authority().control], &["--drain-timeout", "60"]);
    cluster.nodes.push(last);
    cluster.wait_settled(3);
    let keys = cluster.owned_keys("key", 100).swap_remove(2);
    (cluster, keys)
}

/// Waits until the last node has left and this many remain. They must have its keys.
fn assert_kept(cluster: &mut Cluster, nodes: usize, keys: &[String]) {
    assert!(cluster.nodes[2].server.wait_exit().success());
    cluster.wait_settled(nodes);
    let found = cluster.conn().cmd(&format!("EXISTS {}", keys.join(" ")));
    assert_eq!(found, Value::Int(keys.len() as i64));
}

/// Kills the authority and the first node while the last one copies keys to it.
fn crash_during_a_drain(cluster: &mut Cluster) {
    cluster.nodes[0].server.freeze();
    cluster.nodes[2].server.signal("TERM");
    wait_for("the second node has got its part of the slots", || {
        shares(&cluster.authority().overview()).iter().any(|(_, slots)| *slots > 8000)
    });
    cluster.coordinators[0].server.kill();
    cluster.nodes[0].server.kill();
}

#[test]
fn keys_for_a_node_that_died_with_the_authority_go_to_another() {
    let (mut cluster, keys) = start();
    crash_during_a_drain(&mut cluster);
    std::thread::sleep(Duration::from_secs(1));
    cluster.coordinators[0].restart();
    assert_kept(&mut cluster, 1, &keys);
}

#[test]
fn a_node_that_restarts_with_the_authority_still_gets_its_keys() {
    let (mut cluster, keys) = start();
    crash_during_a_drain(&mut cluster);
    std::thread::sleep(Duration::from_millis(2500));
    cluster.nodes[0].restart();
    cluster.coordinators[0].restart();
    assert_kept(&mut cluster, 2, &keys);
}

#[test]
fn a_node_whose_clients_are_paused_receives_keys() {
    let (mut cluster, keys) = start();
    assert_eq!(cluster.nodes[0].server.conn().cmd("CLIENT PAUSE 600000 ALL"), ok());
    cluster.nodes[2].server.signal("TERM");
    assert_kept(&mut cluster, 2, &keys);
}

/// Starts `larder cluster leave` for the last node, and waits until the server at `addr` has accepted the request.
fn leave(cluster: &Cluster, addr: &str) -> Child {
    let mut command = larder(&["cluster", "leave", &cluster.nodes[2].server.addr, addr]);
    // A node cannot tell whether the others have room for its keys.
    command.args((addr == cluster.nodes[2].server.addr).then_some("--force"));
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    child
}

#[test]
fn leave_succeeds_if_the_node_is_started_again_at_once() {
    let (mut cluster, _) = start();
    let addrs = [cluster.authority(), &cluster.nodes[2]].map(|one| one.server.addr.clone());
    for addr in addrs.iter().chain(&addrs) {
        let command = leave(&cluster, addr);
        assert!(cluster.nodes[2].server.wait_exit().success());
        cluster.nodes[2].restart();
        let output = command.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
        cluster.wait_settled(3);
    }
}
