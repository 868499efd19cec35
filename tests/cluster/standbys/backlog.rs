//! A standby that was dropped continues from the backlog.

use super::counters::Counters;
use super::switchover::patient;
use super::{logs, pairs, standby_of};
use crate::cluster::harness::Cluster;
use crate::cluster::screens::count_logged;
use crate::util::{Conn, Value, ok, wait_for};
use std::time::Duration;

const KEYS: usize = 20_000;
const CONTINUES: &[&str] = &["the standby continues from the backlog"];

/// Freezes the standby until it is dropped, and then writes.
fn drop_standby(cluster: &Cluster, write: impl FnOnce(&mut Conn)) {
    let mut conn = cluster.conn();
    cluster.nodes[1].server.freeze();
    assert_eq!(conn.cmd("SET k new"), ok());
    wait_for("it is dropped", || pairs(cluster).is_empty());
    write(&mut conn);
}

/// Waits until the standby is in sync again, and lets it take over.
fn take_over(cluster: &mut Cluster) {
    cluster.nodes[1].server.thaw();
    assert_eq!(standby_of(cluster, 0), 1);
    cluster.nodes[0].server.kill();
    wait_for("it serves", || cluster.conn().cmd("GET k").text() == "new");
    cluster.assert_small_keys(KEYS);
}

#[test]
fn it_gets_what_it_has_missed_and_nothing_twice() {
    let mut cluster = patient(1);
    cluster.store_small_keys(KEYS);
    let elements: String = (1..=1000).map(|number| format!(" {number}")).collect();
    (0..100).for_each(|_| _ = cluster.conn().cmd(&format!("RPUSH huge{elements}")).int());
    assert_eq!(cluster.conn().cmd("MSET deleted 1 kept 1"), ok());
    standby_of(&cluster, 0);
    let (counters, before) =
        (Counters::start(cluster.conn()), count_logged(&cluster.nodes[0], CONTINUES));
    for round in 0..3 {
        cluster.nodes[1].server.thaw();
        standby_of(&cluster, 0);
        drop_standby(&cluster, |conn| {
            conn.cmd("DEL deleted");
            assert_eq!(conn.cmd("LPOP huge").text(), (round + 1).to_string());
            let library = format!(
                "#!lua name=l{round}\nredis.register_function('f{round}', function() return 7 end)"
            );
            assert!(!crate::tools::failed(&conn.args(&[b"FUNCTION", b"LOAD", library.as_bytes()])));
            counters.wait_served();
        });
    }
    take_over(&mut cluster);
    counters.stop();
    assert!(count_logged(&cluster.nodes[0], CONTINUES) >= before + 3, "{}", logs(&cluster));
    let mut conn = cluster.conn();
    let found = ["EXISTS deleted kept", "LLEN huge", "FCALL f2 0"].map(|line| conn.cmd(line).int());
    assert_eq!(found, [1, 99_997, 7]);
}

#[test]
fn it_is_filled_anew_if_the_backlog_overflows() {
    let mut cluster = patient(1);
    assert_eq!(cluster.conn().cmd("CONFIG SET repl-backlog-size 64kb"), ok());
    assert_eq!(cluster.conn().cmd("SET deleted 1"), ok());
    let before = count_logged(&cluster.nodes[0], CONTINUES);
    drop_standby(&cluster, |conn| {
        conn.cmd("DEL deleted");
        cluster.store_small_keys(KEYS);
    });
    take_over(&mut cluster);
    assert_eq!(count_logged(&cluster.nodes[0], CONTINUES), before);
    assert_eq!(cluster.conn().cmd("EXISTS deleted").int(), 0);
}

#[test]
fn large_values_count_although_the_backlog_only_shares_them() {
    let mut cluster = patient(1);
    assert_eq!(cluster.conn().cmd("CONFIG SET repl-backlog-size 1mb"), ok());
    cluster.store_small_keys(KEYS);
    standby_of(&cluster, 0);
    let before = count_logged(&cluster.nodes[0], CONTINUES);
    drop_standby(&cluster, |conn| {
        for number in 0..30 {
            let key = format!("large:{number}");
            assert_eq!(conn.args(&[b"SET", key.as_bytes(), &[b'x'; 100_000]]), ok());
            assert_eq!(conn.cmd(&format!("APPEND {key} y")).int(), 100_001);
        }
    });
    take_over(&mut cluster);
    assert_eq!(count_logged(&cluster.nodes[0], CONTINUES), before);
}

#[test]
fn a_copy_that_is_behind_never_takes_over() {
    let mut cluster = patient(1);
    assert_eq!(cluster.conn().cmd("MSET k old deleted 1"), ok());
    drop_standby(&cluster, |conn| assert_eq!(conn.cmd("DEL deleted").int(), 1));
    cluster.nodes[0].server.kill();
    cluster.nodes[1].server.thaw();
    cluster.add_node();
    cluster.wait_settled(1);
    assert_eq!(cluster.conn().cmd("MGET k deleted").items(), [Value::Null, Value::Null]);
    super::switchover::switch(&cluster, 2);
    assert_eq!(cluster.conn().cmd("DBSIZE").int(), 0);
}

#[test]
fn a_longer_timeout_keeps_it_in_sync() {
    let cluster = patient(1);
    let mut conn = cluster.conn();
    assert_eq!(conn.cmd("CONFIG SET standby-timeout 20000"), ok());
    let epoch = cluster.authority().overview()["epoch"].clone();
    cluster.nodes[1].server.freeze();
    conn.send("SET k v");
    assert_eq!(conn.try_read(Duration::from_secs(1)), None);
    cluster.nodes[1].server.thaw();
    assert_eq!(conn.read(), ok());
    assert_eq!(cluster.authority().overview()["epoch"], epoch, "{}", logs(&cluster));
}
