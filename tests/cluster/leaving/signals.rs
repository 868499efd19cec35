//! Signals to a node that is already handing its keys over.

use crate::cluster::harness::Cluster;
use crate::util::{Value, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;

#[test]
fn signals_in_quick_succession_lose_no_keys() {
    let mut cluster = Cluster::start(2);
    cluster.owned_keys("key", 20);
    let node = &mut cluster.nodes[0].server;
    let pid = Pid::from_raw(node.pid() as i32).unwrap();
    for signal in [Signal::TERM, Signal::TERM, Signal::INT, Signal::INT] {
        kill_process(pid, signal).unwrap();
        // Without a pause, the system would merge equal signals.
        std::thread::sleep(Duration::from_micros(200));
    }
    assert!(node.wait_exit().success(), "{}", node.stderr());
    cluster.wait_settled(1);
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(2000));
}

#[test]
fn a_later_signal_ends_the_handover_as_a_failure() {
    let mut cluster = Cluster::start(2);
    let keys = cluster.owned_keys("key", 20);
    // While a script runs, the other node accepts no keys.
    let mut busy = cluster.nodes[1].server.conn();
    let script = "redis.call('get', KEYS[1]) redis.log(3, 'spinning') while true do end";
    busy.send(&format!("EVAL \"{script}\" 1 {}", keys[1][0]));
    cluster.nodes[1].wait_logged(&["spinning"]);
    let node = &mut cluster.nodes[0].server;
    wait_for("the node ends", || {
        node.signal("TERM");
        !node.alive()
    });
    assert_eq!(node.wait_exit().code(), Some(1), "{}", node.stderr());
    assert!(node.last_words().contains("second signal"), "{}", node.stderr());
}
