//! `LARDER PURGE` while slots move or are locked, and while nodes fail.

use super::atomic::recovery::{Coordinator, PATIENT_MS, key_sets};
use super::harness::Cluster;
use super::standbys;
use crate::commands::purge::{fill, run};
use crate::util::{Value, ok, wait_for};
use std::time::Duration;

#[test]
fn no_key_is_missed_under_writes_and_moves() {
    let mut cluster = Cluster::start(2);
    let (mut conn, mut writer) = (cluster.conn(), cluster.conn());
    assert_eq!(conn.cmd("CONFIG SET backend-timeout-ms 20000"), ok());
    std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            cluster.add_node();
            cluster.wait_settled(3);
            cluster.nodes[0].server.signal("TERM");
            assert!(cluster.nodes[0].server.wait_exit().success());
        });
        for round in (0..).take_while(|_| !changes.is_finished()) {
            fill(&mut conn, &format!("old:{round}:"), 2);
            fill(&mut conn, &format!("old:{{{round}}}:"), 1);
            conn.send("LARDER PURGE old:*");
            fill(&mut writer, "kept:", 2);
            assert_eq!(conn.read(), Value::Int(3000), "round {round}");
        }
    });
    cluster.wait_settled(2);
    assert_eq!(conn.cmd("LARDER PURGE old:*").int(), 0);
    assert_eq!(conn.cmd("LARDER PURGE kept:*").int(), 2000);
}

#[test]
fn it_waits_for_locked_slots_and_fails_with_a_node() {
    let mut cluster = Cluster::start(2);
    let mut conn = cluster.conn();
    assert_eq!(conn.cmd("CONFIG SET backend-timeout-ms 20000"), ok());
    let mut other = Coordinator::new(&cluster, PATIENT_MS);
    let [keys] = key_sets(&cluster);
    let (stored, id) = (conn.cmd("DBSIZE"), other.write(&keys, 2, &[]));
    conn.send("LARDER PURGE *");
    assert_eq!(conn.try_read(Duration::from_millis(200)), None);
    for node in 0..2 {
        assert_eq!(other.commit(node, id).items().len(), 1);
    }
    assert_eq!(conn.read(), stored);
    assert_eq!(conn.cmd("DBSIZE").int(), 0);

    // A lock keeps it from ending before the node does.
    let [keys] = key_sets(&cluster);
    other.write(&keys[..1], 0, &[]);
    assert_eq!(cluster.conn().cmd("CONFIG RESETSTAT"), ok());
    conn.send("LARDER PURGE *");
    wait_for("it has begun", || {
        cluster.conn().cmd("INFO commandstats").text().contains("cmdstat_scan")
    });
    cluster.nodes[0].server.kill();
    let reply = conn.read();
    assert!(matches!(&reply, Value::Error(text) if text.contains("incomplete")), "{reply:?}");
    cluster.wait_settled(1);
    wait_for("it can be repeated", || matches!(conn.cmd("LARDER PURGE *"), Value::Int(_)));
    assert_eq!(conn.cmd("DBSIZE").int(), 0);
}

#[test]
fn a_takeover_brings_no_key_back() {
    let mut cluster = standbys::start(1);
    let mut conn = cluster.conn();
    fill(&mut conn, "old:", 2);
    fill(&mut conn, "kept:", 1);
    for node in &cluster.nodes {
        assert!(run(&["*", &node.server.addr], 1).contains("to a coordinator"));
    }
    assert_eq!(conn.cmd("LARDER PURGE old:*").int(), 2000);
    let (owner, _) = standbys::wait_in_sync(&cluster, 1)[0];
    cluster.nodes[owner].server.kill();
    wait_for("the standby serves", || conn.cmd("DBSIZE") == Value::Int(1000));
    assert_eq!(conn.cmd("LARDER PURGE kept:*").int(), 1000);
}
