//! Clients with support for Redis Cluster connect to the nodes directly, and are redirected to the right one.

use super::harness::Cluster;
use crate::tools::{cli, interpreter, redis_cli, run};
use crate::util::{Server, Value, wait_for};
use redis::Commands;
use redis::cluster::{ClusterClient, ClusterConnection};
use std::path::Path;
use std::process::Command;

#[test]
fn a_node_redirects() {
    let cluster = Cluster::start(3);
    let keys = cluster.owned_keys("key", 10);
    for (asked, node) in cluster.nodes.iter().enumerate() {
        let mut conn = node.server.conn();
        for (owner, keys) in keys.iter().enumerate() {
            for key in keys {
                let reply = conn.cmd(&format!("GET {key}"));
                if owner == asked {
                    assert_eq!(reply.text(), *key);
                } else {
                    let slot = conn.cmd(&format!("CLUSTER KEYSLOT {key}")).int();
                    let addr = &cluster.nodes[owner].server.addr;
                    assert_eq!(reply, Value::Error(format!("MOVED {slot} {addr}")));
                }
            }
        }
        let info = conn.cmd("CLUSTER INFO").text();
        assert!(
            info.contains("cluster_state:ok") && info.contains("cluster_known_nodes:3"),
            "{info}"
        );
        assert_eq!(conn.cmd("CLUSTER MYID").text(), node.id);
        // The connection to the coordinator, which either side may have opened.
        let links = conn.cmd("CLUSTER LINKS").items().to_vec();
        let authority = cluster.authority().id.clone();
        let to_authority = links.iter().any(|link| link.items()[3].text() == authority);
        assert!(to_authority, "{links:?}");
        // A node shows a table of three members, including itself.
        let nodes = conn.cmd("CLUSTER NODES").text();
        assert_eq!(nodes.lines().count(), 3, "{nodes}");
        assert!(nodes.lines().any(|line| line.starts_with(&node.id) && line.contains("myself")));
    }
}

#[test]
fn who_is_blocked_on_a_key_learns_that_it_went() {
    let mut cluster = Cluster::start(1);
    let keys: Vec<String> = (0..40).map(|number| format!("queue:{number}")).collect();
    let blocked = |key: &String| {
        let mut conn = cluster.nodes[0].server.conn();
        conn.send(&format!("BLPOP {key} 0"));
        conn
    };
    let mut conns: Vec<_> = keys.iter().map(blocked).collect();
    cluster.add_node();
    cluster.wait_settled(2);
    let mut first = cluster.nodes[0].server.conn();
    let mut gone = 0;
    for (key, conn) in keys.iter().zip(&mut conns) {
        if let Value::Error(_) = first.cmd(&format!("LPUSH {key} x")) {
            gone += 1;
            let Value::Error(text) = conn.read() else { panic!("{key} is not here any more") };
            assert!(text.starts_with("MOVED ") || text.starts_with("TRYAGAIN "), "{text}");
        } else {
            assert_eq!(conn.read().items()[1].text(), "x");
        }
    }
    assert!((5..35).contains(&gone), "{gone} of 40 keys went");
}

#[test]
fn redis_cli_follows() {
    let cluster = Cluster::start(3);
    let node = &cluster.nodes[0].server;
    for number in 0..30 {
        let (key, value) = (format!("key:{number}"), number.to_string());
        assert_eq!(cli(node, &["-c", "set", &key, &value]), "OK\n");
        assert_eq!(cluster.conn().cmd(&format!("GET {key}")).text(), value);
    }
    let addr = &cluster.nodes[1].server.addr;
    let mut check = Command::new("redis-cli");
    check.args(["--cluster", "check", addr]);
    let said = run(&mut check, b"").ok();
    for words in [
        "[OK] All nodes agree about slots configuration",
        "[OK] All 16384 slots covered",
        "30 keys in 3 masters",
    ] {
        assert!(said.contains(words), "{said}");
    }
    // Several keys of one slot, on any node.
    let printed = run(&mut redis_cli(node, &["-c", "mget", "{t}a", "{t}b"]), b"").ok();
    assert_eq!(printed, "\n\n");
}

#[test]
fn redis_benchmark_for_clusters() {
    let cluster = Cluster::start(3);
    let node = &cluster.nodes[0].server;
    let mut command = Command::new("redis-benchmark");
    command.args(["-h", &node.host, "-p", &node.port.to_string(), "--cluster", "-q"]);
    command.args(["-t", "set,get,incr", "-n", "10000", "-r", "1000", "-P", "4"]);
    let output = run(&mut command, b"");
    assert_eq!(output.code, Some(0), "{output:#?}");
    assert!(output.out.contains("Cluster has 3 master nodes"), "{output:#?}");
    assert!(!output.out.contains("Error") && !output.err.contains("Error"), "{output:#?}");
    assert!(output.out.matches("requests per second").count() >= 3, "{output:#?}");
    let size = cluster.conn().cmd("DBSIZE").int();
    assert!(size > 1000, "{size} keys");
}

#[test]
fn redis_rs_for_clusters() {
    let mut cluster = Cluster::start(2);
    let node = &cluster.nodes[0].server;
    let client = ClusterClient::new([format!("redis://{}/", node.addr)]).unwrap();
    let mut conn = client.get_connection().unwrap();
    let everything_works = |conn: &mut ClusterConnection, round: usize| {
        for number in 0..200 {
            let (key, value) = (format!("key:{number}"), format!("{round}:{number}"));
            let (): () = conn.set(&key, &value).unwrap();
            assert_eq!(conn.get::<_, String>(&key).unwrap(), value);
        }
    };
    everything_works(&mut conn, 0);
    // Slots move: the client is redirected, and learns the new table.
    cluster.add_node();
    cluster.wait_settled(3);
    everything_works(&mut conn, 1);
    assert!(cluster.nodes[2].server.conn().cmd("DBSIZE").int() > 20);
    let mut leaver = cluster.nodes.remove(1);
    assert!(leaver.server.terminate().success());
    cluster.wait_settled(2);
    // This client does not recover if a node disappears without a redirection, so use a new connection.
    everything_works(&mut client.get_connection().unwrap(), 2);
}

#[test]
fn the_owner_of_a_slot_lists_and_counts_its_keys() {
    let mut cluster = Cluster::start(1);
    let mut conn = cluster.conn();
    for number in 0..300 {
        for tag in ["one", "two"] {
            assert_eq!(conn.cmd(&format!("SET {{{tag}}}{number} x")).text(), "OK");
        }
    }
    cluster.add_node();
    cluster.wait_settled(2);
    for tag in ["one", "two"] {
        let slot = cluster.nodes[0].server.conn().cmd(&format!("CLUSTER KEYSLOT {tag}")).int();
        let mut counts = Vec::new();
        for node in &cluster.nodes {
            let mut conn = node.server.conn();
            let count = conn.cmd(&format!("CLUSTER COUNTKEYSINSLOT {slot}")).int();
            let keys = conn.cmd(&format!("CLUSTER GETKEYSINSLOT {slot} 200"));
            let prefix = format!("{{{tag}}}");
            assert!(keys.items().iter().all(|key| key.text().starts_with(&prefix)), "{keys:?}");
            assert_eq!(keys.items().len() as i64, count.min(200));
            counts.push(count);
        }
        counts.sort_unstable();
        assert_eq!(counts, [0, 300], "{tag}");
    }
    assert_eq!(conn.cmd("DBSIZE").int(), 600);
}

/// Runs the cases of redis-py against a server that shows this number of nodes.
fn redis_py(server: &Server, nodes: usize) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/python/test_redis_py_cluster.py");
    let mut command = Command::new(interpreter());
    command.arg("-B").arg(&path).arg("-v").env("LARDER_TEST_NODES", nodes.to_string());
    command.env("LARDER_TEST_HOST", &server.host).env("LARDER_TEST_PORT", server.port.to_string());
    let output = run(&mut command, b"");
    assert_eq!(output.code, Some(0), "\n{}\n{}", output.out, output.err);
    let ran = output.err.lines().rev().find(|line| line.starts_with("Ran "));
    assert!(ran.is_some_and(|line| !line.starts_with("Ran 0 ")), "{}", output.err);
}

#[test]
fn a_coordinator_can_look_like_one_node() {
    let nodes = [Server::node(&[]), Server::node(&[]), Server::node(&[])];
    let coordinator =
        Server::coordinator(&nodes.iter().collect::<Vec<_>>(), &["--cluster-mode", "yes"]);
    redis_py(&coordinator, 1);
    let client = ClusterClient::new([format!("redis://{}/", coordinator.addr)]).unwrap();
    let mut conn = client.get_connection().unwrap();
    for number in 0..30 {
        let (): () = conn.set(format!("key:{number}"), number).unwrap();
    }
    let mut check = Command::new("redis-cli");
    check.args(["--cluster", "check", &coordinator.addr]);
    let said = run(&mut check, b"").ok();
    assert!(said.contains("[OK] All 16384 slots covered"), "{said}");
    let mut conn = coordinator.conn();
    let size = conn.cmd("DBSIZE").int();
    assert!(said.contains(&format!("{size} keys in 1 masters")), "{said}");
    let info = conn.cmd("INFO cluster").text();
    assert!(info.contains("cluster_enabled:1"), "{info}");
    assert_eq!(conn.cmd("CONFIG GET cluster-enabled").items()[1].text(), "yes");
    // The keys are distributed over all nodes.
    assert!(nodes.iter().all(|node| node.conn().cmd("DBSIZE").int() > 0));
}

#[test]
fn redis_py_for_clusters() {
    let mut cluster = Cluster::start(3);
    redis_py(&cluster.nodes[2].server, 3);
    // Another node joins: clients that ask the wrong node are redirected.
    cluster.add_node();
    cluster.wait_settled(4);
    let mut conn = cluster.nodes[0].server.conn();
    let new = cluster.nodes[3].server.addr.clone();
    wait_for("a slot of the new node", || {
        (0..50).any(|number| conn.cmd(&format!("SET k:{number} v")).text().ends_with(&new))
    });
}
