//! A drain keeps its progress, finds nodes that can take its keys, and tells what it has lost.

use crate::cluster::harness::{Cluster, Home, cluster_command, shares};
use crate::cluster::load::from_environment;
use crate::limits::connections::{limit_descriptors, next_descriptor};
use crate::metrics::addrs;
use crate::util::{EVENTUALLY, Value, http, larder, ok, wait_for};
use std::time::{Duration, Instant};

/// Starts nodes with these flags.
fn start(nodes: usize, flags: &[&str]) -> Cluster {
    let home = Home::new();
    let authority = home.coordinator(&[], &["--metrics", "127.0.0.1:0"]);
    let each = (0..nodes).map(|_| home.node(&[&authority.control], flags)).collect();
    let cluster = Cluster { coordinators: vec![authority], nodes: each, home };
    cluster.wait_settled(nodes);
    cluster
}

/// Stores a list of so many megabytes.
fn store_list(cluster: &Cluster, name: &str, megabytes: i64) {
    let (mut conn, element) = (cluster.conn(), vec![b'x'; 100_000]);
    for count in 1..=10 * megabytes {
        assert_eq!(conn.args(&[b"RPUSH", name.as_bytes(), &element]), Value::Int(count));
    }
}

/// Lets a node accept no further connections.
fn close(cluster: &Cluster, node: usize) {
    let server = &cluster.nodes[node].server;
    limit_descriptors(server, next_descriptor(server));
}

/// `LARDER_DRAIN_KEYS` sets the number of keys in the cluster.
#[test]
fn no_key_is_lost_while_other_nodes_come_and_go() {
    let keys = from_environment("LARDER_DRAIN_KEYS", 150_000) as usize;
    let flags = ["--maxmemory", "500mb"];
    let mut cluster = start(2, &flags);
    cluster.store_small_keys(keys);
    let (mut leaving, began) = (vec![cluster.nodes.remove(0)], Instant::now());
    leaving[0].server.signal("TERM");
    while leaving[0].server.alive() {
        assert!(began.elapsed() < 2 * EVENTUALLY, "{}", leaving[0].server.stderr());
        let visitor = cluster.home.node(&[&cluster.authority().control], &flags);
        std::thread::sleep(Duration::from_millis(500));
        visitor.server.signal("TERM");
        leaving.push(visitor);
    }
    println!("drained after {:?}", began.elapsed());
    for node in &mut leaving {
        assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
    }
    cluster.wait_settled(1);
    cluster.assert_small_keys(keys);
}

#[test]
fn large_slots_go_to_the_node_that_has_room() {
    for policy in ["noeviction", "allkeys-lru"] {
        let mut cluster = start(3, &["--maxmemory", "20mb", "--maxmemory-policy", policy]);
        let (mut keys, mut conn) = (cluster.owned_keys("key", 20), cluster.conn());
        // By the shares, each of the other nodes would get one of the lists.
        keys[0].sort_by_key(|key| larder::slot::slot_of(key.as_bytes()));
        let lists = [(&keys[0][0], 5), (&keys[0][19], 5), (&keys[1][0], 16)];
        let lists = lists.map(|(key, megabytes)| (format!("{{{key}}}:list"), megabytes));
        lists.iter().for_each(|(name, megabytes)| store_list(&cluster, name, *megabytes));
        let mut leave = vec!["leave", &cluster.nodes[0].id, &cluster.authority().server.addr];
        // The leader knows no sizes of slots, so it expects that the fuller node would evict keys.
        leave.extend((policy != "noeviction").then_some("--force"));
        cluster_command(&leave);
        assert!(cluster.nodes[0].server.wait_exit().success());
        cluster.wait_settled(2);
        for (name, megabytes) in lists {
            assert_eq!(conn.cmd(&format!("LLEN {name}")), Value::Int(10 * megabytes), "{policy}");
        }
        assert_eq!(conn.cmd("DBSIZE"), Value::Int(2003), "{policy}");
    }
}

#[test]
fn a_small_node_that_joins_gets_other_slots_than_a_large_one() {
    let cluster = start(1, &["--maxmemory", "12mb"]);
    // The last slots move first.
    let mut names = (0..).map(|number| format!("list:{number}"));
    let name = names.find(|name| larder::slot::slot_of(name.as_bytes()) > 16_000).unwrap();
    store_list(&cluster, &name, 6);
    let small = cluster.home.node(&[&cluster.authority().control], &["--maxmemory", "4mb"]);
    wait_for("the new node has its share", || {
        shares(&cluster.authority().overview()).contains(&(small.id.clone(), 4096))
    });
    assert_eq!(cluster.conn().cmd(&format!("LLEN {name}")), Value::Int(60));
}

#[test]
fn slots_go_to_another_node_if_the_planned_one_cannot_be_reached() {
    let mut cluster = start(3, &[]);
    let keys = cluster.owned_keys("key", 50).swap_remove(0);
    close(&cluster, 1);
    cluster.nodes[0].server.signal("TERM");
    assert!(cluster.nodes[0].server.wait_exit().success());
    let found = cluster.conn().cmd(&format!("EXISTS {}", keys.join(" ")));
    assert_eq!(found, Value::Int(50));
}

#[test]
fn a_loss_is_told_by_the_command_the_exit_code_the_log_and_the_metric() {
    for asks_the_node in [false, true] {
        let mut cluster = start(2, &[]);
        cluster.store_small_keys(1000);
        let mut conn = cluster.nodes[0].server.conn();
        let keys = conn.cmd("DBSIZE").int();
        assert_eq!(conn.cmd("CONFIG SET drain-timeout 1"), ok());
        close(&cluster, 1);
        let asked = if asks_the_node { &cluster.nodes[0] } else { cluster.authority() };
        let args = ["cluster", "leave", "--force", &cluster.nodes[0].id, &asked.server.addr];
        let left = larder(&args).output().unwrap();
        let said = String::from_utf8_lossy(&left.stdout);
        assert!(said.contains(&format!("about {keys} keys are lost")), "{left:?}");
        assert!(left.status.code() == Some(1) && !said.contains("Done"), "{left:?}");
        assert_eq!(cluster.nodes[0].server.wait_exit().code(), Some(1));
        cluster.nodes[0].wait_logged(&["ERROR", "keys were lost", &format!("keys={keys}")]);
        let metrics = http::get(&addrs(&cluster.authority().server)[0], "/metrics");
        assert_eq!(metrics.sample("larder_lost_keys_total"), Some(keys as f64));
    }
}

#[test]
fn a_node_that_is_given_up_during_its_drain_reports_the_loss() {
    let mut cluster = start(2, &[]);
    cluster.store_small_keys(1000);
    close(&cluster, 1);
    cluster.nodes[0].server.signal("TERM");
    cluster.nodes[0].wait_logged(&["leaving the cluster"]);
    cluster.nodes[0].server.freeze();
    cluster.authority().wait_logged(&["a node is lost", &cluster.nodes[0].id]);
    cluster.nodes[0].server.thaw();
    assert_eq!(cluster.nodes[0].server.wait_exit().code(), Some(1));
    cluster.nodes[0].wait_logged(&["ERROR", "keys were lost"]);
}

#[test]
fn leave_says_why_copies_fail_while_it_waits() {
    let cluster = start(2, &[]);
    cluster.store_small_keys(1000);
    close(&cluster, 1);
    let (path, addr) = (cluster.home.path("said"), &cluster.authority().server.addr);
    let mut leave = larder(&["cluster", "leave", "--force", &cluster.nodes[0].id, addr]);
    let mut leave = leave.stdout(std::fs::File::create(&path).unwrap()).spawn().unwrap();
    let reason = format!("cannot copy keys to {}", cluster.nodes[1].server.addr);
    wait_for(&reason, || std::fs::read_to_string(&path).unwrap().contains(&reason));
    leave.kill().unwrap();
    leave.wait().unwrap();
    assert!(cluster.nodes[0].server.conn().cmd("DBSIZE").int() > 0);
}
