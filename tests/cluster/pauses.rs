//! A member that was paused must not assume that others were silent during the pause.

use crate::cluster::harness::Cluster;
use crate::util::{Server, Value, wait_for};
use std::time::Duration;

/// Longer than a lease, than the timeout for replies, and than members may be silent.
const PAUSE: Duration = Duration::from_secs(5);
const KEYS: i64 = 500;

/// Starts a cluster of two coordinators and two nodes, with keys on both.
fn cluster_with_keys() -> Cluster {
    let cluster = Cluster::start_with(2, 1);
    let mut conn = cluster.conn();
    for number in 0..KEYS {
        let reply = conn.cmd(&format!("SET key:{number} {number}"));
        assert_eq!(reply, Value::Simple("OK".into()));
    }
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(KEYS));
    cluster
}

/// Pauses these processes.
fn pause(servers: &[&Server]) {
    servers.iter().for_each(|server| server.freeze());
    std::thread::sleep(PAUSE);
    servers.iter().for_each(|server| server.thaw());
}

/// Waits until every coordinator serves every key with its value.
#[track_caller]
fn assert_all_kept(cluster: &Cluster) {
    cluster.wait_settled(2);
    for coordinator in &cluster.coordinators {
        let mut conn = coordinator.server.conn();
        let mut last = Value::Null;
        wait_for("the cluster serves again", || {
            last = conn.cmd("DBSIZE");
            matches!(last, Value::Int(_))
        });
        assert_eq!(last, Value::Int(KEYS), "{}", cluster.authority().server.stderr());
        for number in 0..KEYS {
            assert_eq!(conn.cmd(&format!("GET key:{number}")).text(), number.to_string());
        }
    }
}

#[test]
fn a_paused_authority_costs_no_key() {
    let cluster = cluster_with_keys();
    let epoch = cluster.authority().overview()["epoch"].clone();
    pause(&[&cluster.authority().server]);
    assert_all_kept(&cluster);
    // The state must not change later either.
    std::thread::sleep(PAUSE);
    assert_all_kept(&cluster);
    assert_eq!(cluster.authority().overview()["epoch"], epoch);
    cluster.authority().wait_logged(&["WARN", "did not run for a while", "paused_ms"]);
}

#[test]
fn a_pause_of_all_members_costs_no_key() {
    let cluster = cluster_with_keys();
    let members = cluster.coordinators.iter().chain(&cluster.nodes);
    let servers: Vec<&Server> = members.map(|member| &member.server).collect();
    pause(&servers);
    assert_all_kept(&cluster);
}

#[test]
fn a_paused_follower_costs_no_key() {
    let cluster = cluster_with_keys();
    pause(&[&cluster.coordinators[1].server]);
    assert_all_kept(&cluster);
}

#[test]
fn a_node_that_dies_while_the_authority_is_paused_is_replaced() {
    let mut cluster = cluster_with_keys();
    cluster.coordinators[0].server.freeze();
    cluster.nodes[1].server.kill();
    std::thread::sleep(PAUSE);
    cluster.coordinators[0].server.thaw();
    cluster.wait_settled(1);
    // The other node keeps its keys.
    let mut conn = cluster.conn();
    let found = (0..KEYS).filter(|number| conn.cmd(&format!("GET key:{number}")) != Value::Null);
    let (found, held) = (found.count() as i64, cluster.nodes[0].server.conn().cmd("DBSIZE").int());
    assert!(found == held && found > KEYS / 4, "{found} of {held}");
}
