//! A firewall drops the packets of one idle connection between a coordinator and a node, while heartbeats get through.
//! The clients that depend on that connection must be told.

use super::harness::{Home, wait_settled};
use super::partition::{NOBODY, Side, enter, networks};
use crate::util::{Conn, EVENTUALLY, Server, Value, ok, wait_for};
use std::time::{Duration, Instant};

/// Three times the promise for a cache, for a busy machine. Keep-alive probes alone would take 10 s.
const INVALIDATED: Duration = Duration::from_millis(3 * 1500);

/// A coordinator on the first side, and its node on the other one.
struct Pair {
    coordinator: Server,
    node: Server,
    sides: [Side; 2],
}

impl Pair {
    /// Drops all packets of the node's only connection with this text in CLIENT LIST.
    fn drop_packets(&self, text: &str) {
        let clients = self.node.conn().cmd("CLIENT LIST").text();
        let found: Vec<&str> = clients.lines().filter(|line| line.contains(text)).collect();
        let [line] = found[..] else { panic!("not one client with {text}: {clients}") };
        let addr = line.split(' ').find(|field| field.starts_with("addr=")).unwrap();
        let (_, port) = addr.split_once(':').unwrap();
        for (side, end) in self.sides.iter().zip(["sport", "dport"]) {
            for line in [
                format!("neigh replace 10.77.0.99 lladdr {NOBODY} dev wire nud permanent"),
                "route replace default via 10.77.0.99 table 9".to_owned(),
                format!("rule add ipproto tcp {end} {port} table 9"),
            ] {
                assert!(side.ip(&line.split(' ').collect::<Vec<_>>()), "ip {line}");
            }
        }
    }
}

/// Runs a test on the coordinator's side.
fn with_pair(test: fn(&Pair)) {
    let (near, far) = networks();
    let home = Home::new();
    let coordinator = near.member(&home, "coordinator", 0, None);
    let node = far.member(&home, "node", 1, Some(&near.control(0)));
    let pair = Pair { coordinator, node, sides: [near, far] };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            enter(&pair.sides[0].door());
            wait_settled(&pair.coordinator, 1);
            test(&pair);
        });
    });
}

/// Checks that a tracking client is told if the packets of its link are dropped. `open` turns tracking on.
fn check_invalidated(pair: &Pair, open: impl FnOnce(&mut Conn)) {
    let (mut writer, mut cache) = (pair.coordinator.conn(), pair.coordinator.conn3());
    assert_eq!(writer.cmd("SET key old"), ok());
    open(&mut cache);
    assert_eq!(cache.cmd("GET key").text(), "old");
    pair.drop_packets(" redir=0 ");
    let began = Instant::now();
    assert_eq!(writer.cmd("SET key new"), ok());
    let told = cache.try_read(INVALIDATED);
    println!("invalidated after {:?}", began.elapsed());
    assert!(matches!(&told, Some(Value::Push(told)) if told[1] == Value::Null), "{told:?}");
    // The link has a new connection, which tracks again.
    assert_eq!(cache.cmd("GET key").text(), "new");
    assert_eq!(writer.cmd("SET key newer"), ok());
    assert!(matches!(cache.read(), Value::Push(told) if told[1].items()[0].text() == "key"));
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn a_cache_is_invalidated_if_the_packets_of_its_link_are_dropped() {
    with_pair(|pair| {
        check_invalidated(pair, |cache| assert_eq!(cache.cmd("CLIENT TRACKING ON"), ok()));
    });
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn a_cache_is_invalidated_if_its_link_was_opened_during_a_long_script() {
    with_pair(|pair| {
        check_invalidated(pair, |cache| {
            let is_busy = |reply| matches!(reply, Value::Error(text) if text.starts_with("BUSY"));
            let (mut script, mut other) = (pair.node.conn(), pair.node.conn());
            assert_eq!(other.cmd("CONFIG SET busy-reply-threshold 20"), ok());
            script.send("EVAL \"while true do end\" 0");
            wait_for("the script runs", || is_busy(other.cmd("GET key")));
            assert_eq!(cache.cmd("CLIENT TRACKING ON"), ok());
            assert!(is_busy(cache.cmd("GET key")));
            assert_eq!(other.cmd("SCRIPT KILL"), ok());
            script.read();
        });
    });
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn a_subscriber_is_closed_if_the_packets_of_its_link_are_dropped() {
    with_pair(|pair| {
        let mut subscriber = pair.coordinator.conn();
        subscriber.cmd("SUBSCRIBE news");
        pair.drop_packets(" sub=1 ");
        let began = Instant::now();
        assert!(subscriber.try_read(EVENTUALLY).is_none() && subscriber.closed());
        println!("closed after {:?}", began.elapsed());
    });
}
