//! Nodes that leave while another fault exists.

mod aliases;
mod progress;
mod signals;

use super::gate::Gate;
use super::group::wait_voters;
use super::harness::{Cluster, Home, cluster_command, cluster_status, is_settled, overview};
use crate::util::busy::spin;
use crate::util::{EVENTUALLY, Server, Value, free_addr, larder, noise, ok, wait_for};
use std::io::Read;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

#[test]
fn the_keys_of_a_node_that_leaves_outlast_a_restart_of_the_authority() {
    let mut cluster = Cluster::start(2);
    cluster.owned_keys("key", 20);
    cluster.coordinators[0].server.kill();
    cluster.nodes[0].server.signal("TERM");
    cluster.coordinators[0].restart();
    let left = cluster.nodes[0].server.wait_exit();
    assert!(left.success(), "{}", cluster.nodes[0].server.stderr());
    cluster.wait_settled(1);
    let mut conn = cluster.conn();
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(2000), "{}", cluster.nodes[0].server.stderr());
    // The node returns, and the command waits until it has joined.
    cluster.nodes[0].restart();
    let said = cluster_command(&["rebalance", &cluster.authority().server.addr, "--nodes", "2"]);
    assert!(is_settled(&overview(&mut conn), 2), "{said}");
    let has_share = said.contains("each node has its share of the slots");
    assert!(said.starts_with("1 of 2 nodes are up") && has_share, "{said}");
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(2000));
}

#[test]
fn a_node_that_leaves_while_it_gets_slots_loses_no_keys() {
    let mut cluster = Cluster::start(1);
    cluster.owned_keys("key", 20);
    cluster.add_node();
    let (table, deadline) =
        (cluster.authority().data.clone() + "/table.json", Instant::now() + EVENTUALLY);
    // The first node has just lost half of the slots, and the other one does not have them yet.
    while !std::fs::read_to_string(&table).unwrap().contains("\"next\"") {
        assert!(Instant::now() < deadline, "no slot moves");
        std::thread::sleep(Duration::from_micros(100));
    }
    let mut node = cluster.nodes.remove(1);
    node.server.signal("TERM");
    assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
    cluster.wait_settled(1);
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(2000), "{}", node.server.stderr());
}

#[test]
fn a_value_that_is_longer_than_a_request_moves() {
    let cluster = Cluster::start(2);
    let lists: Vec<String> =
        cluster.owned_keys("key", 10)[0].iter().map(|key| format!("{{{key}}}:list")).collect();
    let (mut conn, mut node) = (cluster.conn(), cluster.nodes[0].server.conn());
    let element = vec![b'x'; 600_000];
    for list in &lists {
        for count in 1..=2 {
            assert_eq!(conn.args(&[b"RPUSH", list.as_bytes(), &element]), Value::Int(count));
        }
    }
    assert_eq!(node.cmd("CONFIG SET proto-max-bulk-len 1mb").text(), "OK");
    let addr = &cluster.authority().server.addr;
    let left = larder(&["cluster", "leave", &cluster.nodes[0].id, addr]).output().unwrap();
    assert!(left.status.success(), "{left:?}");
    assert!(lists.iter().all(|list| conn.cmd(&format!("LLEN {list}")) == Value::Int(2)));
}

#[test]
fn the_last_two_nodes_do_not_leave_in_a_row() {
    let cluster = Cluster::start(2);
    cluster.owned_keys("key", 20);
    let mut conn = cluster.conn();
    let [first, second] = [0, 1].map(|node| format!("LARDER LEAVE {}", cluster.nodes[node].id));
    assert_eq!(conn.cmd(&first).text(), "OK");
    let refused = conn.cmd(&second).text();
    assert!(refused.contains("last remaining node"), "{refused}");
    cluster.wait_settled(1);
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(2000));
}

#[test]
fn the_last_two_nodes_do_not_leave_through_two_coordinators() {
    let cluster = Cluster::start_with(2, 1);
    cluster.owned_keys("key", 20);
    let mut conns = [0, 1].map(|number| cluster.coordinators[number].server.conn());
    for (conn, node) in conns.iter_mut().zip(&cluster.nodes) {
        conn.send(&format!("LARDER LEAVE {}", node.id));
    }
    let mut replies = conns.map(|mut conn| conn.read().text());
    replies.sort();
    assert!(replies[0].contains("last remaining node") && replies[1] == "OK", "{replies:?}");
    cluster.wait_settled(1);
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(2000));
}

#[test]
fn a_joining_node_and_the_only_other_one_are_not_both_removed() {
    for order in [[0, 1], [1, 0]] {
        let mut cluster = Cluster::start(1);
        cluster.owned_keys("key", 20);
        cluster.add_node();
        let mut conn = cluster.conn();
        wait_for("the node is joining", || {
            let overview = overview(&mut conn);
            overview["status"]["joining"] == 1 || is_settled(&overview, 2)
        });
        let replies =
            order.map(|node| conn.cmd(&format!("LARDER LEAVE {}", cluster.nodes[node].id)).text());
        assert!(replies[0] == "OK" && replies[1].contains("last remaining node"), "{replies:?}");
        assert!(cluster.nodes[order[0]].server.wait_exit().success());
        cluster.wait_settled(1);
        assert_eq!(conn.cmd("DBSIZE"), Value::Int(2000));
    }
}

#[test]
fn no_node_is_removed_while_nobody_can_take_over_its_slots() {
    let mut cluster = Cluster::start_with(2, 2);
    let leader = wait_voters(&cluster, 3, None);
    cluster.owned_keys("key", 20);
    let addr = cluster.coordinators[leader].server.addr.clone();
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for other in others {
        cluster.coordinators[other].server.kill();
    }
    // Statistics and status name the coordinators to start first.
    let pages = || {
        let stats = larder(&["stats", &addr]).output().unwrap().stdout;
        [String::from_utf8(stats).unwrap(), cluster_status(&addr).1]
            .map(|page| page.replace('\n', " "))
    };
    wait_for("people are told what to start", || {
        pages().iter().all(|page| {
            let start = page
                .split_once("start the coordinators at ")
                .filter(|(before, _)| before.starts_with("Only 1 of 3 voters are up"));
            start.is_some_and(|(_, rest)| {
                others.iter().all(|&other| rest.contains(&cluster.coordinators[other].server.addr))
            })
        })
    });
    let left = larder(&["cluster", "leave", &cluster.nodes[0].id, &addr]).output().unwrap();
    let said = String::from_utf8(left.stderr).unwrap();
    assert!(left.status.code() == Some(1) && said.contains("no slot can move now"), "{said}");
    for other in others {
        cluster.coordinators[other].restart();
    }
    cluster.wait_settled(2);
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(2000));
}

#[test]
fn a_node_with_a_copy_of_anothers_directory_stops_and_says_why() {
    let cluster = Cluster::start(2);
    cluster.owned_keys("key", 20);
    let (node, data) = (&cluster.nodes[0], cluster.home.path("copy"));
    std::fs::create_dir(&data).unwrap();
    for name in ["identity", "boot.json"] {
        let from = std::path::Path::new(&node.data).join(name);
        std::fs::copy(from, std::path::Path::new(&data).join(name)).unwrap();
    }
    let (key, join) = (cluster.home.key(), cluster.authority().control.clone());
    let mut args = vec!["node", "127.0.0.1:0", "--cluster-addr", "127.0.0.1:0", "--join", &join];
    args.extend(["--cluster-key-file", &key, "--data-dir", &data, "--maxmemory", "100mb"]);
    let mut copy = Server::spawn_command(larder(&args));
    assert_eq!(copy.wait_exit().code(), Some(1));
    let logged = copy.stderr();
    let line = logged.lines().find(|line| line.contains("the same id is running at"));
    let line = line.unwrap_or_else(|| panic!("{logged}"));
    assert!(line.contains(&node.server.addr) && line.contains(&data), "{line}");
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(2000));
}

#[test]
fn a_node_that_leaves_copies_keys_no_longer_than_its_drain_timeout() {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let join = [authority.control.as_str()];
    let nodes = vec![home.node(&join, &["--drain-timeout", "1"]), home.node(&join, &[])];
    let mut cluster = Cluster { coordinators: vec![authority], nodes, home };
    cluster.wait_settled(2);
    let keys = cluster.owned_keys("key", 20);
    // While a script runs, the other node accepts no keys.
    let mut busy = cluster.nodes[1].server.conn();
    busy.send(&format!("EVAL \"while true do end\" 1 {}", keys[1][0]));
    let node = &mut cluster.nodes[0].server;
    let began = Instant::now();
    node.signal("TERM");
    assert_eq!(node.wait_exit().code(), Some(1));
    let (took, log) = (began.elapsed(), node.last_words());
    // Without the flag, it would try for 40 s.
    let limits = Duration::from_secs(1)..Duration::from_secs(30);
    assert!(limits.contains(&took) && log.contains("at_most_s=1"), "{took:?}\n{log}");
    assert!(log.contains("slots have moved to other nodes without their keys"), "{log}");
}

/// Previously, it waited for 30 s, and did not mention the keys.
#[test]
fn leave_reports_that_the_node_was_restarted_meanwhile() {
    let (mut cluster, announced) = (Cluster::start(1), free_addr());
    let next =
        cluster.home.node(&[&cluster.authority().control], &["--cluster-announce", &announced]);
    let _gate = Gate::open_slow(&announced, &next.server.addr);
    cluster.nodes.push(next);
    cluster.wait_settled(2);
    let keys = cluster.owned_keys("key", 20);
    // This value takes ten seconds through the gate, so the node cannot leave before the script begins.
    assert_eq!(cluster.conn().args(&[b"SET", keys[0][0].as_bytes(), &noise(10 << 20)]), ok());
    let (mut busy, addr) = (cluster.nodes[1].server.conn(), &cluster.authority().server.addr);
    let mut leave = larder(&["cluster", "leave", &cluster.nodes[0].id, addr]);
    let mut leave = leave.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // Once the request is accepted: while a script runs, the other node accepts no keys.
    leave.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    busy.send(&format!("EVAL \"while true do end\" 1 {}", keys[1][0]));
    // The command looks every 50 ms.
    std::thread::sleep(Duration::from_secs(1));
    cluster.nodes[0].server.kill();
    cluster.nodes[0].restart();
    let left = leave.wait_with_output().unwrap();
    // On a slow machine, the node has lost its slots before it is back.
    let said = String::from_utf8([left.stdout, left.stderr].concat()).unwrap();
    assert!(left.status.code() == Some(1) && said.contains(" are lost"), "{said}");
}

/// Keeps a server busy with short scripts until `is_over` is set.
fn slow_down(server: &Server, is_over: &AtomicBool) {
    let script = spin(50);
    let mut conn = server.conn();
    let began = Instant::now();
    while !is_over.load(Relaxed) && began.elapsed() < EVENTUALLY {
        conn.args(&[b"EVAL", script.as_bytes(), b"0"]);
    }
}

#[test]
fn keys_that_were_copied_before_the_drain_timeout_are_kept() {
    // One batch, which takes far longer than the timeout.
    const KEYS: i64 = 30_000;
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let join = [authority.control.as_str()];
    let nodes =
        vec![home.node(&join, &["--drain-timeout", "6"]), home.node(&join, &["--workers", "1"])];
    let mut cluster = Cluster { coordinators: vec![authority], nodes, home };
    cluster.wait_settled(2);
    let mut conn = cluster.conn();
    for first in (0..KEYS).step_by(1000) {
        let add = |number| format!("SADD key:{number} {number:x>2000}\r\n");
        conn.send_raw((first..first + 1000).map(add).collect::<String>().as_bytes());
        (0..1000).for_each(|_| assert_eq!(conn.read(), Value::Int(1)));
    }
    let own = cluster.nodes[1].server.conn().cmd("DBSIZE").int();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // With several clients, the next script is always waiting.
        for _ in 0..3 {
            scope.spawn(|| slow_down(&cluster.nodes[1].server, &is_over));
        }
        cluster.nodes[0].server.signal("TERM");
        cluster.nodes[0].wait_logged(&["only some of the keys were copied"]);
        is_over.store(true, Relaxed);
    });
    assert_eq!(cluster.nodes[0].server.wait_exit().code(), Some(1));
    cluster.wait_settled(1);
    let (kept, log) = (conn.cmd("DBSIZE").int(), cluster.nodes[0].server.last_words());
    assert!(own < kept && kept < KEYS, "{kept} keys, {own} before\n{log}");
    assert!(log.contains("slots have moved to other nodes without their keys"), "{log}");
}

/// Previously, the next owner closed the connection at this key, again and again, and all keys were lost.
#[test]
fn a_collection_moves_although_it_is_larger_than_a_request_may_be() {
    assert_moves_despite("client-query-buffer-limit");
}

/// Previously, the same happened here.
#[test]
fn a_value_moves_although_the_next_owner_has_a_lower_limit_for_values() {
    assert_moves_despite("proto-max-bulk-len");
}

/// Checks that a node that leaves loses no key, although one of them exceeds this limit of the next owner.
fn assert_moves_despite(limit: &str) {
    let mut cluster = Cluster::start(2);
    let list = format!("{{{}}}:list", cluster.owned_keys("key", 10)[0][0]);
    let mut conn = cluster.conn();
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..10 {
        let element: Vec<u8> = (0..500_000).map(|_| random.u8(..)).collect();
        conn.args(&[b"RPUSH", list.as_bytes(), &element]);
    }
    let (all, mut next) = (conn.cmd("DBSIZE"), cluster.nodes[1].server.conn());
    assert_eq!(next.cmd(&format!("CONFIG SET {limit} 1mb")).text(), "OK");
    cluster.nodes[0].server.signal("TERM");
    assert!(cluster.nodes[0].server.wait_exit().success());
    cluster.wait_settled(1);
    assert_eq!((conn.cmd("DBSIZE"), conn.cmd(&format!("LLEN {list}"))), (all, Value::Int(10)));
}
