//! What coordinators log about a node that is lost.

use super::executor;
use super::histories::{directory, form};
use super::world::{COORDINATORS, World};
use std::fs::File;
use std::sync::Arc;

/// Kills a node, and the leader some time later. Returns what all coordinators have logged.
fn logged(after_us: u64) -> String {
    let dir = directory();
    let path = dir.path().join("log");
    let file = Arc::new(File::create(&path).unwrap());
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(file).finish();
    tracing::subscriber::with_default(subscriber, || {
        executor::begin(0);
        let world = World::start(dir.path().to_owned(), 2);
        form(&world);
        executor::run(executor::now_us() + 2_000_000);
        // With slow disks, it takes a while until the leader learns that a table is committed.
        world.slow_down(0, 60_000);
        world.kill(COORDINATORS);
        executor::run(executor::now_us() + after_us);
        world.kill(world.leader());
        world.calm();
        executor::run(executor::now_us() + 8_000_000);
        let is_served = world.audit.borrow().is_served();
        executor::end();
        assert!(is_served, "{after_us}");
    });
    std::fs::read_to_string(path).unwrap()
}

/// Previously, only the leader that proposed the table logged it, if it lived to see it committed.
#[test]
fn a_lost_node_is_logged_whenever_the_leader_dies() {
    // With a single subscriber, `tracing` disables a line for good if another test's thread reaches it first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    // Its lease ends 1.2 to 1.7 s after it was killed.
    for after_us in (1_200_000..1_900_000).step_by(25_000) {
        let log = logged(after_us);
        // Once by each of the two that survive, and perhaps by the leader.
        let lines = log.matches("a node is lost").count();
        assert!((2..=3).contains(&lines) && !log.contains("a node has left"), "{after_us}: {log}");
    }
}
