//! Nodes that crash, freeze and return: which keys are served meanwhile, and that no node serves overwritten values.

use super::harness::Cluster;
use super::load::Stop;
use crate::tools::failed;
use crate::util::{Conn, EVENTUALLY, Value, ok, request, wait_for, wait_within};
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// 5 times the maximum time until the slots of a crashed node are served again.
const CRASH: Duration = Duration::from_millis(5 * 2500);
/// The minimum remaining lease of a node that crashes, as it renews its lease every half second.
const LEASE_LEFT: Duration = Duration::from_secs(1);
/// 5 times the maximum time until a crash is noticed.
const NOTICED: Duration = Duration::from_millis(5 * 100);

/// Reads keys, whose values are their names, until it is stopped. No key may be missing, and no read may fail.
struct Watch(JoinHandle<usize>, Stop);

impl Watch {
    fn start(addr: &str, keys: impl Iterator<Item = String>) -> Watch {
        let (addr, keys) = (addr.to_owned(), keys.collect::<Vec<_>>());
        let stop = Stop::default();
        let flag = stop.flag();
        let thread = std::thread::spawn(move || {
            let (mut conn, mut count) = (Conn::tcp(&addr), 0);
            while !flag.load(Ordering::Relaxed) {
                for key in &keys {
                    assert_eq!(conn.cmd(&format!("GET {key}")).text(), *key);
                    count += 1;
                }
                std::thread::sleep(Duration::from_millis(1));
            }
            count
        });
        Watch(thread, stop)
    }

    fn stop(self) {
        drop(self.1);
        assert!(self.0.join().unwrap() > 0);
    }
}

/// Waits until all these keys can be written.
#[track_caller]
fn wait_served(conn: &mut Conn, keys: &[String]) {
    wait_for("the lost slots are served again", || {
        keys.iter().all(|key| conn.cmd(&format!("SET {key} new")) == ok())
    });
}

#[test]
fn a_crash_is_noticed_at_once_and_its_slots_are_served_soon() {
    let mut cluster = Cluster::start_with(2, 1);
    let key = cluster.owned_keys("key", 1).remove(0).remove(0);
    let mut conns: Vec<Conn> = cluster.coordinators.iter().map(|one| one.server.conn()).collect();
    cluster.nodes[0].server.kill();
    // Every coordinator replies with an error immediately, instead of waiting.
    for conn in &mut conns {
        wait_within("the node counts as down", NOTICED, || {
            conn.cmd(&format!("GET {key}"))
                == Value::Error("CLUSTERDOWN Hash slot not served".into())
        });
    }
    for conn in &mut conns {
        wait_within("its slots are served", CRASH, || conn.cmd(&format!("SET {key} new")) == ok());
    }
}

#[test]
fn a_crashed_node_is_replaced() {
    let mut cluster = Cluster::start_with(3, 1);
    let keys = cluster.owned_keys("key", 20);
    let watches: Vec<Watch> = cluster
        .coordinators
        .iter()
        .map(|one| Watch::start(&one.server.addr, keys[1..].iter().flatten().cloned()))
        .collect();
    let mut conns: Vec<Conn> = cluster.coordinators.iter().map(|one| one.server.conn()).collect();
    let began = Instant::now();
    cluster.nodes[0].server.kill();
    for key in &keys[0] {
        let reply = conns[0].cmd(&format!("SET {key} x"));
        // On a busy machine the lease may be over by now.
        let is_over = began.elapsed() >= LEASE_LEFT;
        assert!(failed(&reply) || is_over, "its lease is not over yet");
    }
    conns.iter_mut().for_each(|conn| wait_served(conn, &keys[0]));
    cluster.wait_settled(2);
    for watch in watches {
        watch.stop();
    }

    // After its restart as the same member, it is empty and gets slots again.
    cluster.nodes[0].restart();
    cluster.wait_settled(3);
    for key in &keys[0] {
        let reply = conns[0].cmd(&format!("GET {key}"));
        assert!(reply == Value::Null || reply.text() == "new", "{reply:?}");
    }
}

/// Requests keys directly from a node, over one connection after another, until it is stopped. Returns all replies
/// except errors.
fn ask_directly(addr: &str, keys: &[String], stop: &Stop) -> JoinHandle<Vec<Value>> {
    let (addr, keys, stop) = (addr.to_owned(), keys.to_vec(), stop.flag());
    std::thread::spawn(move || {
        let batch: Vec<u8> =
            keys.iter().flat_map(|key| request(&[b"GET", key.as_bytes()])).collect();
        let mut values = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let Some(mut conn) = Conn::try_tcp(&addr) else { continue };
            for _ in 0..20 {
                conn.send_raw(&batch);
                let replies = keys.iter().map_while(|_| conn.try_read(EVENTUALLY));
                values.extend(replies.filter(|reply| !failed(reply)));
                if stop.load(Ordering::Relaxed) {
                    break;
                }
            }
        }
        values
    })
}

#[test]
fn a_thawed_node_serves_nothing_that_was_overwritten() {
    let cluster = Cluster::start(3);
    cluster.wait_for_silent_nodes(0);
    let keys = cluster.owned_keys("key", 60);
    let others = keys[1..].iter().flatten().cloned();
    let watch = Watch::start(&cluster.authority().server.addr, others);
    let (frozen, mut conn) = (&cluster.nodes[0].server, cluster.conn());
    // This connection was opened before, and is used again only after the values have changed.
    let mut before = frozen.conn();
    assert_eq!(before.cmd(&format!("GET {}", keys[0][0])).text(), keys[0][0]);
    frozen.freeze();
    wait_served(&mut conn, &keys[0]);
    watch.stop();
    // Half of the keys are removed, the others are changed.
    let (removed, changed) = keys[0].split_at(30);
    for key in removed {
        assert_eq!(conn.cmd(&format!("DEL {key}")), Value::Int(1));
    }
    for key in &keys[0] {
        before.send(&format!("GET {key}"));
    }
    let stop = Stop::default();
    let askers: Vec<_> = (0..2).map(|_| ask_directly(&frozen.addr, &keys[0], &stop)).collect();
    std::thread::sleep(Duration::from_millis(100));
    frozen.thaw();
    for key in &keys[0] {
        let reply = before.read();
        assert!(
            failed(&reply) || reply == Value::Null || reply.text() == "new",
            "{key}: {reply:?}"
        );
    }
    // Wait until it is a member again, and has slots again.
    cluster.wait_settled(3);
    std::thread::sleep(Duration::from_millis(100));
    drop(stop);
    for value in askers.into_iter().flat_map(|asker| asker.join().unwrap()) {
        assert!(value == Value::Null || value.text() == "new", "{value:?}");
    }
    for key in removed {
        assert_eq!(conn.cmd(&format!("GET {key}")), Value::Null);
    }
    for key in changed {
        let reply = conn.cmd(&format!("GET {key}"));
        assert!(reply == Value::Null || reply.text() == "new", "{reply:?}");
    }
}

#[test]
fn a_short_freeze_costs_nothing() {
    let cluster = Cluster::start(2).patient();
    let keys = cluster.owned_keys("key", 20);
    let epoch = cluster.authority().overview()["epoch"].clone();
    // This is far less than a lease, and than the coordinator's timeout for a node.
    cluster.nodes[0].server.freeze();
    std::thread::sleep(Duration::from_millis(200));
    cluster.nodes[0].server.thaw();
    let mut conn = cluster.conn();
    for key in keys.iter().flatten() {
        assert_eq!(conn.cmd(&format!("GET {key}")).text(), *key);
    }
    assert_eq!(cluster.authority().overview()["epoch"], epoch);
}

#[test]
fn all_nodes_crash_and_others_take_over() {
    let mut cluster = Cluster::start(2);
    for node in &mut cluster.nodes {
        node.server.kill();
    }
    let mut conn = cluster.conn();
    wait_for("nothing is served", || {
        conn.cmd("GET k").text() == "CLUSTERDOWN Hash slot not served"
    });
    assert_eq!(conn.cmd("PING"), Value::Simple("PONG".into()));
    cluster.add_node();
    cluster.wait_settled(1);
    assert_eq!(conn.cmd("SET k v"), Value::Simple("OK".into()));
}
