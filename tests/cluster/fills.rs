//! Stampede control through several coordinators, in transactions across nodes, and while slots change hands.

use super::harness::{Cluster, cluster_command};
use super::standbys::{self, standby_of};
use crate::util::fills::{
    ask, assert_replaced, counter, fill, hit, next_holder, take, token, wait_blocked, waiters,
};
use crate::util::{Conn, Server, Value, ok};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

#[test]
fn one_of_a_thousand_computes() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let cluster = Cluster::start_with(1, 1).patient();
    stampede(&cluster.coordinators.iter().map(|one| &one.server).collect::<Vec<_>>());
    drop(cluster);
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let fixed =
        [(); 3].map(|()| Server::coordinator(&nodes.each_ref(), &["--backend-timeout-ms", "8000"]));
    stampede(&fixed.each_ref());
}

fn stampede(servers: &[&Server]) {
    let mut conns: Vec<Conn> =
        (0..1000).map(|number| servers[number % servers.len()].conn()).collect();
    conns.iter_mut().for_each(|conn| conn.send("LEASEGET k 600000 BLOCK 600000"));
    wait_blocked(servers, 999);
    assert_eq!(counter(servers[0], "granted"), 1);
    let first = next_holder(&mut conns);
    assert_eq!(servers[1].conn().cmd("DEL k").int(), 0);
    wait_blocked(servers, 998);
    assert_replaced(&mut servers[0].conn(), "k", &first, conns);
    assert_eq!(counter(servers[0], "granted"), 2);
}

#[test]
fn a_frozen_coordinator_keeps_no_lease_from_others() {
    let node = Server::node(&[]);
    let [frozen, other] = [(); 2].map(|()| Server::coordinator(&[&node], &[]));
    let old = take(&mut frozen.conn(), "k");
    let (_ahead, waiting) = (waiters(&frozen, "k", 3), waiters(&other, "k", 3));
    frozen.freeze();
    node.conn().cmd("DEL k");
    assert_replaced(&mut other.conn(), "k", &old, waiting);
    frozen.thaw();
}

#[test]
fn a_huge_value_reaches_all() {
    let cluster = Cluster::start(1).patient();
    let (mut conn, value) = (cluster.conn(), "v".repeat(20 << 20));
    let token = take(&mut conn, "k");
    let waiting = [cluster.authority(), &cluster.nodes[0]].map(|at| waiters(&at.server, "k", 3));
    assert!(fill(&mut conn, "k", &token, &value));
    waiting.into_iter().flatten().for_each(|mut conn| assert_eq!(conn.read(), hit(&value)));
}

#[test]
fn transactions_across_nodes() {
    let cluster = Cluster::start(2).patient();
    let (keys, mut conn) = (cluster.owned_keys("k", 1), cluster.conn());
    let (a, b, server) = (&keys[0][0], &keys[1][0], &cluster.authority().server);
    let run = |lines: &str| {
        let mut conn = cluster.conn();
        lines.split(';').map(|line| conn.cmd(line)).collect::<Vec<_>>().pop().unwrap()
    };
    for lines in [
        format!("MULTI;DEL {a};SET {b} 1;EXEC"),
        format!("EVAL \"redis.call('GETDEL', KEYS[1]) redis.call('SET', ARGV[1], 1)\" 1 {a} {b}"),
        format!("EVAL \"redis.call('UNLINK', ARGV[1])\" 1 {b} {a}"),
        format!("SUNIONSTORE {a} {b}"),
        format!("MULTI;FLUSHDB;SET {b} 1;EXEC"),
    ] {
        assert_eq!(run("FLUSHALL"), ok());
        let (old, waiting) = (take(&mut conn, a), waiters(server, a, 2));
        run(&lines);
        assert!(!fill(&mut conn, a, &old, "old"), "{lines}");
        assert_replaced(&mut conn, a, &old, waiting);
    }
    // A script needs the replies before the commit.
    for last in
        ["PING".to_owned(), format!("EVAL \"return redis.call('MGET', unpack(KEYS))\" 2 {a} {b}")]
    {
        for (first, fills) in
            [("PING".to_owned(), true), (format!("DEL {a}"), false), ("FLUSHDB".to_owned(), false)]
        {
            assert_eq!(run("FLUSHALL"), ok());
            let of_a = take(&mut conn, a);
            let lines = format!(
                "MULTI;{first};LEASESET {a} {of_a} v EX 900;LEASEGET {b} 600000;{last};EXEC"
            );
            let replies = run(&lines);
            assert_eq!(replies.items()[1], Value::Int(fills.into()), "{lines}");
            assert_eq!(conn.cmd(&format!("TTL {a}")).int() > 0, fills, "{lines}");
            let is_filled = fill(&mut conn, b, &token(&replies.items()[2]), "v");
            // The commit of a flush also voids the leases that were granted before it.
            assert!(is_filled || first == "FLUSHDB", "{lines}");
        }
    }
}

#[test]
fn a_lease_ends_when_its_slot_moves_even_if_it_returns() {
    let mut cluster = Cluster::start(1).patient();
    let mut conn = cluster.conn();
    let lease = |number: u32| {
        // Two keys of one slot.
        let (key, unasked) = (format!("{{{number}}}a"), format!("{{{number}}}b"));
        let tokens = [&key, &unasked].map(|key| take(&mut conn, key));
        let waiting: Vec<Conn> = (0..2).map(|_| ask(&cluster.authority().server, &key)).collect();
        (key, unasked, tokens, waiting)
    };
    let leases: Vec<_> = (0..16).map(lease).collect();
    wait_blocked(&[&cluster.authority().server], 32);
    cluster.add_node();
    cluster.wait_settled(2);
    let mut moved = Vec::new();
    for (key, unasked, [old, of_unasked], waiting) in leases {
        if cluster.nodes[1].server.conn().cmd(&format!("GET {key}")) == Value::Null {
            assert_replaced(&mut conn, &key, &old, waiting);
            moved.push((unasked, of_unasked));
        } else {
            assert!(fill(&mut conn, &key, &old, "stayed"));
            waiting.into_iter().for_each(|mut conn| assert_eq!(conn.read(), hit("stayed")));
        }
    }
    assert!((1..16).contains(&moved.len()), "{moved:?}");
    cluster_command(&["leave", &cluster.nodes[1].id, &cluster.authority().server.addr]);
    cluster.wait_settled(1);
    moved.iter().for_each(|(key, token)| assert!(!fill(&mut conn, key, token, "old")));
}

#[test]
fn waiting_clients_outlast_switchovers_and_a_takeover() {
    let mut cluster = standbys::start(1).patient();
    let mut conn = cluster.conn();
    let unasked = take(&mut conn, "unasked");
    for (owner, key) in [(0, "there"), (1, "back")] {
        let (old, waiting) = (take(&mut conn, key), waiters(&cluster.authority().server, key, 3));
        standby_of(&cluster, owner);
        cluster_command(&[
            "failover",
            &cluster.nodes[owner].server.addr,
            &cluster.authority().server.addr,
        ]);
        assert_replaced(&mut conn, key, &old, waiting);
    }
    assert!(!fill(&mut conn, "unasked", &unasked, "old"));
    standby_of(&cluster, 0);
    let (old, waiting) = (take(&mut conn, "k"), waiters(&cluster.authority().server, "k", 3));
    cluster.nodes[0].server.kill();
    assert_replaced(&mut conn, "k", &old, waiting);
    assert_eq!(conn.cmd("LEASEGET back 1"), hit("new"));
}
