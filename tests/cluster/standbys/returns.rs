//! Owners and standbys that fail and come back.

use super::counters::Counters;
use super::{pairs, standby_of, start};
use crate::cluster::harness::AGREE;
use crate::util::{Value, ok, wait_for};

#[test]
fn an_owner_that_restarts_at_once_becomes_the_standby() {
    let mut cluster = start(1);
    cluster.store_small_keys(1000);
    let counters = Counters::start(cluster.conn());
    cluster.nodes[0].server.kill();
    cluster.nodes[0].restart();
    assert_eq!(standby_of(&cluster, 1), 0);
    counters.wait_served();
    cluster.nodes[1].server.kill();
    cluster.nodes[1].restart_without_data();
    assert_eq!(standby_of(&cluster, 0), 1);
    counters.stop();
    cluster.assert_small_keys(1000);
}

#[test]
fn a_thawed_owner_gives_up_its_keys_and_clients() {
    let cluster = start(1);
    let former = &cluster.nodes[0].server;
    let (mut blocked, mut subscriber, mut tracker) = (former.conn(), former.conn(), former.conn3());
    assert_eq!(cluster.conn().cmd("SET k old"), ok());
    blocked.send("BLPOP jobs 0");
    subscriber.cmd("SSUBSCRIBE news");
    assert_eq!(tracker.cmd("CLIENT TRACKING ON"), ok());
    assert_eq!(tracker.cmd("GET k").text(), "old");
    former.freeze();
    wait_for("the takeover", AGREE, || pairs(&cluster).is_empty());
    cluster.wait_settled(1);
    assert_eq!(cluster.conn().cmd("GETDEL k").text(), "old");
    former.thaw();
    assert_eq!(standby_of(&cluster, 1), 0);
    assert!(former.conn().cmd("GET k").text().ends_with(&cluster.nodes[1].server.addr));
    for (mut conn, word) in [(blocked, "-"), (subscriber, "sunsubscribe"), (tracker, "invalidate")]
    {
        wait_for(word, AGREE, || {
            let (bytes, is_closed) = conn.drain_raw(std::time::Duration::from_millis(20));
            is_closed || String::from_utf8_lossy(&bytes).contains(word)
        });
    }
    super::switchover::switch(&cluster, 1);
    assert_eq!(cluster.conn().cmd("EXISTS k"), Value::Int(0));
}

#[test]
fn a_failed_standby_is_filled_again_without_errors() {
    let mut cluster = super::switchover::patient(1);
    cluster.store_small_keys(1000);
    let counters = Counters::start(cluster.conn());
    cluster.nodes[1].server.freeze();
    counters.wait_served();
    cluster.nodes[1].server.thaw();
    standby_of(&cluster, 0);
    cluster.nodes[1].server.kill();
    counters.wait_served();
    cluster.nodes[1].restart();
    super::switchover::switch(&cluster, 0);
    assert_eq!(counters.stop(), []);
    cluster.assert_small_keys(1000);
}
