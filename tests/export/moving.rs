//! Exports while slots move and nodes fail. A client that does not read keeps the export under way.

use super::contents::{assert_same, run_all};
use super::{Folder, Stalled, add_ballast};
use crate::cluster::harness::Cluster;
use crate::util::wait_for;

/// Starts two nodes, each with more than the sockets hold.
fn start() -> Cluster {
    let cluster = Cluster::start(2);
    ["a", "b"].into_iter().for_each(|prefix| add_ballast(&mut cluster.conn(), prefix));
    run_all(&mut cluster.conn(), (0..300).map(|n| format!("SET small:{n} {n}")));
    cluster
}

#[test]
fn a_node_still_sends_the_slots_that_have_left_it() {
    let mut cluster = start();
    let stalled = Stalled::begin(&cluster.authority().server);
    cluster.add_node();
    cluster.wait_settled(3);
    let coordinator = &cluster.authority().server;
    let redis = stalled.finish().unwrap_or_else(|| panic!("{}", coordinator.stderr())).load();
    assert_eq!(redis.conn().cmd("DBSIZE").int(), 1100);
    assert_same(coordinator, &redis);
}

#[test]
fn the_empty_slots_of_a_failed_node_are_not_exported() {
    let mut cluster = start();
    for is_restarted in [true, false] {
        // The restart has emptied the node.
        ["a", "b"].into_iter().for_each(|prefix| add_ballast(&mut cluster.conn(), prefix));
        let stalled = Stalled::begin(&cluster.authority().server);
        if is_restarted {
            cluster.nodes[1].server.kill();
            cluster.nodes[1].restart();
        } else {
            cluster.nodes[1].server.freeze();
        }
        cluster.wait_settled(1 + usize::from(is_restarted));
        assert!(stalled.finish().is_none());
    }
    let named = format!("cannot export the node {}", cluster.nodes[1].server.addr);
    wait_for("both are logged", || {
        cluster.authority().server.stderr().matches(&named).count() == 2
    });
}

#[test]
fn each_key_is_whole_under_writes_and_moves() {
    const KEYS: i64 = 500;
    let mut cluster = Cluster::start(2);
    let (mut conn, addr) = (cluster.conn(), cluster.authority().server.addr.clone());
    let mut write =
        |round| run_all(&mut conn, (0..KEYS).map(|n| format!("HSET {n} a {round} b {round}")));
    write(0);
    let whole = "EVAL \"local whole = 0 for _, key in ipairs(redis.call('KEYS', '*')) do \
        local v = redis.call('HMGET', key, 'a', 'b') \
        if v[1] == v[2] and v[1] + 1 >= tonumber(ARGV[1]) then whole = whole + 1 end end return whole\" 0";
    std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            cluster.add_node();
            cluster.wait_settled(3);
            cluster.nodes[0].server.signal("TERM");
            assert!(cluster.nodes[0].server.wait_exit().success());
        });
        for round in (1..).take_while(|_| !changes.is_finished()) {
            let folder = Folder::new();
            std::thread::scope(|scope| {
                scope.spawn(|| write(round));
                folder.export(&addr, &[], 0);
            });
            assert_eq!(folder.load().conn().cmd(&format!("{whole} {round}")).int(), KEYS);
        }
    });
}
