//! Slots that move between pairs.

use super::counters::Counters;
use super::switchover::{patient, switch};
use super::{logs, standby_of, start};
use crate::cluster::harness::{cluster_command, overview};
use crate::cluster::load::seed_and_seconds;
use crate::util::{EVENTUALLY, Value, ok, wait_for};
use std::time::{Duration, Instant};

const KEYS: usize = 3000;

#[test]
fn a_standby_has_the_keys_that_came_and_not_those_that_went() {
    let mut cluster = patient(1);
    let coordinator = cluster.authority().server.addr.clone();
    cluster.store_small_keys(1000);
    cluster.add_node();
    cluster.wait_settled(2);
    let spare = super::add_standby(&mut cluster, &[]);
    assert_eq!(standby_of(&cluster, 2), spare);
    let names: String = (500..1000).map(|n| format!(" small:{n}")).collect();
    assert_eq!(cluster.conn().cmd(&format!("DEL{names}")).int(), 500);
    for node in [2, spare] {
        let output = cluster_command(&["leave", &cluster.nodes[node].server.addr, &coordinator]);
        assert_eq!(output.contains("owns no slots"), node == spare, "{output}");
        assert!(cluster.nodes[node].server.wait_exit().success(), "{}", logs(&cluster));
        cluster.wait_settled(1);
    }
    switch(&cluster, 0);
    assert_eq!(cluster.conn().cmd("DBSIZE").int(), 500);
    cluster.assert_small_keys(500);
}

/// Lets node 0 leave, and kills a node some time after slots were first between two owners, or else after the order.
fn kill_during_move(victim: usize, at_handover: bool, delay: Duration) {
    assert!((0..3).any(|_| try_kill(victim, at_handover, delay)), "standbys keep being dropped");
}

/// Returns false if the standby was too slow, as on a busy machine, so that nothing was promised.
fn try_kill(victim: usize, at_handover: bool, delay: Duration) -> bool {
    let mut cluster = start(2);
    cluster.store_small_keys(KEYS);
    let (counters, mut conn) = (Counters::start(cluster.conn()), cluster.conn());
    standby_of(&cluster, victim);
    assert_eq!(conn.cmd(&format!("LARDER LEAVE {}", cluster.nodes[0].id)), ok());
    let (before, deadline) = (overview(&mut conn)["nodes"].clone(), Instant::now() + EVENTUALLY);
    while at_handover && overview(&mut conn)["nodes"] == before && cluster.nodes[0].server.alive() {
        assert!(Instant::now() < deadline, "{}", logs(&cluster));
        std::thread::sleep(Duration::from_micros(500));
    }
    std::thread::sleep(delay);
    cluster.nodes[victim].server.kill();
    let names: String = (0..KEYS).map(|n| format!(" small:{n}")).collect();
    let mut found = ok();
    wait_for("all slots to be served", || {
        found = conn.cmd(&format!("EXISTS{names}"));
        matches!(found, Value::Int(_))
    });
    if cluster.nodes[victim].server.stderr().contains("the standby is dropped") {
        return false;
    }
    assert_eq!(found.int(), KEYS as i64, "{}", logs(&cluster));
    if victim == 1 {
        assert!(cluster.nodes[0].server.wait_exit().success(), "{}", logs(&cluster));
    }
    counters.stop();
    cluster.assert_small_keys(KEYS);
    true
}

#[test]
fn the_last_owner_may_die_during_a_handover() {
    kill_during_move(0, true, Duration::ZERO);
}

#[test]
fn the_next_owner_may_die_during_a_handover() {
    kill_during_move(1, true, Duration::ZERO);
}

#[test]
fn either_owner_may_die_at_any_moment() {
    let (seed, seconds) = seed_and_seconds(1);
    let (mut random, begin) = (fastrand::Rng::with_seed(seed), Instant::now());
    while begin.elapsed().as_secs() < seconds {
        let (victim, at_handover) = (random.usize(..2), random.u8(..4) > 0);
        let delay = Duration::from_micros(random.u64(..if at_handover { 15_000 } else { 100_000 }));
        println!("node {victim}, at a handover: {at_handover}, after {delay:?}");
        kill_during_move(victim, at_handover, delay);
    }
}
