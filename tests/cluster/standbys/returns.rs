//! Owners and standbys that fail and come back.

use super::counters::Counters;
use super::{add_standby, pairs, standby_of, start};
use crate::cluster::disks::slow_program;
use crate::cluster::harness::{Cluster, Home};
use crate::util::{Value, ok, wait_for};
use std::fs;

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
    wait_for("the takeover", || pairs(&cluster).is_empty());
    cluster.wait_settled(1);
    assert_eq!(cluster.conn().cmd("GETDEL k").text(), "old");
    former.thaw();
    assert_eq!(standby_of(&cluster, 1), 0);
    assert!(former.conn().cmd("GET k").text().ends_with(&cluster.nodes[1].server.addr));
    for (mut conn, word) in [(blocked, "-"), (subscriber, "sunsubscribe"), (tracker, "invalidate")]
    {
        wait_for(word, || {
            let (bytes, is_closed) = conn.drain_raw(std::time::Duration::from_millis(20));
            is_closed || String::from_utf8_lossy(&bytes).contains(word)
        });
    }
    super::switchover::switch(&cluster, 1);
    assert_eq!(cluster.conn().cmd("EXISTS k"), Value::Int(0));
}

#[test]
fn a_thawed_standby_drops_its_keys_if_a_copy_has_served_in_its_place() {
    let mut home = Home::new();
    home.program = slow_program(home.dir.path());
    let mut cluster = Cluster::start_in(home, 1, 0);
    add_standby(&mut cluster, &[]);
    standby_of(&cluster, 0);
    assert_eq!(cluster.conn().cmd("SET k old"), ok());

    // The authority's disk hangs between the decision and its announcement, so the standby sleeps through its takeover.
    let (slow, next_table) =
        (cluster.home.path("slow"), format!("{}/table.new", cluster.authority().data));
    fs::write(&slow, "hang").unwrap();
    cluster.nodes[0].server.kill();
    wait_for("the takeover is decided", || {
        fs::read_to_string(&next_table).is_ok_and(|table| table.contains("is_planned"))
    });
    let standby = &cluster.nodes[1];
    standby.server.freeze();
    fs::remove_file(slow).unwrap();
    cluster.authority().wait_logged(&["a standby has taken over"]);

    let copy = standby.start_copy(&cluster.home.path("copy"));
    wait_for("the copy serves", || copy.server.conn().cmd("SET k new") == ok());
    // The authority would forget the takeover if the copy were killed.
    copy.server.freeze();
    cluster.authority().wait_logged(&[&copy.server.addr, "which is silent"]);
    standby.server.thaw();
    wait_for("the standby serves", || standby.server.conn().cmd("SET other 1") == ok());
    assert_eq!(standby.server.conn().cmd("EXISTS k"), Value::Int(0));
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
