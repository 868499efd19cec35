//! `larder cluster rebalance`: slots whose keys cannot be copied stay on their node until they can.

use super::gate::Gate;
use super::harness::{Cluster, Home, cluster_command, cluster_status, overview, shares};
use crate::limits::connections::{limit_descriptors, next_descriptor};
use crate::metrics::addrs;
use crate::util::{Conn, Value, free_addr, http, larder, larder_of, noise, ok, terminal, wait_for};

/// The number of keys that [`Cluster::owned_keys`] stores for a count of 50.
const KEYS: usize = 5000;

/// Returns how many of the keys exist. The value of each must be its name.
fn present(conn: &mut Conn) -> usize {
    let names: Vec<String> = (0..KEYS).map(|number| format!("key:{number}")).collect();
    let mut count = 0;
    for names in names.chunks(500) {
        let reply = conn.cmd(&format!("MGET {}", names.join(" ")));
        for (name, value) in names.iter().zip(reply.items()) {
            assert!(*value == Value::Null || value.text() == *name, "{name}: {value:?}");
            count += usize::from(*value != Value::Null);
        }
    }
    count
}

#[test]
fn slots_stay_until_their_keys_can_be_copied() {
    let cluster = Cluster::start(2);
    cluster.owned_keys("key", KEYS / 100);
    let addr = &*cluster.authority().server.addr;
    let mut conn = cluster.conn();
    let mut wait_for_slots = |wanted: [u64; 2]| {
        wait_for("the slots are with their nodes", || {
            let shares = shares(&overview(&mut conn));
            let slots = cluster.nodes.iter().filter_map(|node| {
                shares.iter().find(|(id, _)| *id == node.id).map(|(_, slots)| *slots)
            });
            slots.eq(wanted)
        });
    };
    let rebalance = |args: &[&str]| cluster_command(&[&["rebalance", addr], args].concat());
    assert!(rebalance(&[]).starts_with("Already balanced"));

    // One node has three times as much memory, but accepts no further connections.
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let mut doors = [first.server.conn3(), second.server.conn3()];
    let mut config = |node: usize, setting: &str| {
        assert_eq!(doors[node].cmd(&format!("CONFIG SET {setting}")).text(), "OK");
    };
    limit_descriptors(&second.server, next_descriptor(&second.server) + 2);
    config(1, "maxmemory 300mb");
    let plan = rebalance(&["--dry-run"]);
    assert!(plan.starts_with("4,096 slots are to move, with about 1,"), "{plan}");
    assert!(
        plan.contains("-4,096") && plan.contains("+4,096") && plan.contains("12,288"),
        "{plan}"
    );
    let refused = larder(&["cluster", "rebalance", addr]).output().unwrap();
    let why = String::from_utf8(refused.stderr).unwrap();
    let reason = format!("{} cannot copy keys to {}", first.server.addr, second.server.addr);
    assert_eq!(refused.status.code(), Some(1), "{why}");
    assert!(why.contains(&reason), "{why}");
    assert!(cluster_status(addr).1.contains(&reason));
    wait_for_slots([8192, 8192]);
    assert_eq!(present(&mut cluster.conn()), KEYS);

    // The node can be reached again.
    limit_descriptors(&second.server, 1024);
    let done = rebalance(&[]);
    assert!(done.contains("each node has its share of the slots."), "{done}");
    wait_for_slots([4096, 12288]);
    assert_eq!(present(&mut cluster.conn()), KEYS);
    assert!(rebalance(&[]).starts_with("Already balanced"));

    // Some slots must move back, and the operator gives up their keys.
    limit_descriptors(&first.server, next_descriptor(&first.server) + 2);
    config(0, "maxmemory 300mb");
    let done = rebalance(&["--force"]);
    assert!(done.contains("without their keys") && done.contains("Done"), "{done}");
    wait_for_slots([8192, 8192]);
    let left = present(&mut cluster.conn());
    assert!((KEYS / 2..KEYS * 9 / 10).contains(&left), "{left} keys are left");
}

#[test]
fn the_progress_of_a_move_is_shown() {
    let home = Home::new();
    let authority = home.coordinator(&[], &["--metrics", "127.0.0.1:0"]);
    let (addr, metrics) = (authority.server.addr.clone(), addrs(&authority.server).remove(0));
    let sample = |name: &str| http::get(&metrics, "/metrics").sample(name);
    let mut cluster = Cluster { coordinators: vec![authority], nodes: Vec::new(), home };
    cluster.add_node();
    cluster.wait_settled(1);
    let (mut conn, value) = (cluster.conn(), noise(40_000));
    for key in 0..2000 {
        assert_eq!(conn.args(&[b"SET", key.to_string().as_bytes(), &value]), ok());
    }
    assert_eq!(sample("larder_cluster_copied_ratio"), None);

    // Through this port, the move takes 40 seconds, unless the keys are flushed.
    let announced = free_addr();
    let next =
        cluster.home.node(&[&cluster.authority().control], &["--cluster-announce", &announced]);
    let _gate = Gate::open_slow(&announced, &next.server.addr);
    wait_for("keys are copied", || sample("larder_cluster_copied_ratio").is_some());
    let (_, status) = cluster_status(&addr);
    assert!(status.contains(" % copied"), "{status}");
    let script = "$0 cluster rebalance $1 & read -r _; $0 client $1 flushall >/dev/null; wait $!";
    let command = larder_of("sh", &["-c", script, env!("CARGO_BIN_EXE_larder"), &addr]);
    let raw = terminal::dialogue(&command, &[(" % of their keys copied", "\n")]).raw;
    assert!(raw.contains(" % of their keys copied\x1b[K\r\x1b[K"), "drawn and erased: {raw:?}");

    cluster.wait_settled(2);
    wait_for("the move is over", || sample("larder_cluster_copied_ratio").is_none());
}

#[test]
fn only_a_coordinator_can_rebalance() {
    let cluster = Cluster::start(1);
    let asked = larder(&["cluster", "rebalance", &cluster.nodes[0].server.addr]).output().unwrap();
    let why = String::from_utf8(asked.stderr).unwrap();
    assert!(asked.status.code() == Some(1) && why.contains("ask a coordinator"), "{why}");
    let mut node = cluster.nodes[0].server.conn();
    assert!(node.cmd("LARDER REBALANCE").text().contains("ask a coordinator"));
    assert!(cluster.conn().cmd("LARDER REBALANCE NOW").text().contains("syntax error"));
}
