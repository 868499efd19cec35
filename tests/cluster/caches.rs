//! Client-side caching (CLIENT TRACKING), while others write the keys through another coordinator, links break, nodes
//! join, freeze and die, and a coordinator freezes and dies. No client may use an old value for long, whichever options
//! it has, in a cluster and over a fixed list of nodes.
//!
//! A client may use a value for 100 ms after it was overwritten. Only after a node or link fails does it take longer: up to
//! 1.5 s from the failure, when coordinators must have noticed it.
//!
//! The clock of a client runs only while its coordinator replies: each round trip counts for its duration, but for 5 ms
//! at most. So a value is too old if its client was not told during twenty or more round trips, however slow or busy the
//! machine is.

use super::fixed_list::FixedList;
use super::harness::Cluster;
use crate::util::{Conn, EVENTUALLY, Server, Value, ok};
use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How long an old value may be used.
const OLD_MAX: Duration = Duration::from_millis(100);
/// How long the failure of a node excuses older values.
const NOTICE_MAX: Duration = Duration::from_millis(1500);
/// The most that one round trip counts.
const STEP_MAX: Duration = Duration::from_millis(5);
const KEYS: usize = 40;
/// The options of CLIENT TRACKING. Each has its own clients; those with `REDIRECT` speak RESP2.
const OPTIONS: [&str; 5] = ["", "OPTIN", "OPTOUT NOLOOP", "BCAST PREFIX key:", "REDIRECT"];

/// What the clients share.
struct Shared {
    /// When the writes of each key began and ended, in order.
    writes: Vec<Mutex<Vec<(Instant, Instant)>>>,
    /// When a node failed last.
    failed: Mutex<Option<Instant>>,
    stop: AtomicBool,
}

/// Stops the clients, also when the test fails.
struct Stop<'a>(&'a Shared);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.stop.store(true, Relaxed);
    }
}

impl Shared {
    fn write(&self, mut conn: Conn) {
        for number in 0.. {
            for (key, writes) in self.writes.iter().enumerate() {
                if self.stop.load(Relaxed) {
                    return;
                }
                let began = Instant::now();
                if conn.cmd(&format!("SET key:{key} {number}")) == Value::Simple("OK".into()) {
                    writes.lock().unwrap().push((began, Instant::now()));
                }
                std::thread::sleep(Duration::from_millis(2));
            }
        }
    }

    /// Returns whether a value that was read at `read` had been overwritten at `now`.
    fn is_old(&self, key: usize, read: Instant, now: Instant) -> bool {
        let writes = self.writes[key].lock().unwrap();
        let newer = writes.get(writes.partition_point(|(began, _)| *began <= read));
        newer.is_some_and(|(_, ended)| *ended < now)
    }

    fn note_failure(&self) {
        *self.failed.lock().unwrap() = Some(Instant::now());
    }

    /// Returns whether a node has failed so recently that coordinators may not have noticed it.
    fn is_excused(&self) -> bool {
        self.failed.lock().unwrap().is_some_and(|failed| failed.elapsed() < NOTICE_MAX)
    }
}

/// A connection with a cache. A client that loses its connection starts with an empty one.
struct Cache<'a> {
    shared: &'a Shared,
    conn: Conn,
    options: &'static str,
    /// The connection to which invalidations are redirected.
    subscriber: Option<Conn>,
    /// When each value was read, and for how long it has been old.
    values: HashMap<usize, (Instant, Duration)>,
}

impl<'a> Cache<'a> {
    fn connect(shared: &'a Shared, server: &Server, options: &'static str) -> Self {
        let mut subscriber = (options == "REDIRECT").then(|| server.conn());
        let mut conn = if subscriber.is_some() { server.conn() } else { server.conn3() };
        let mut line = format!("CLIENT TRACKING ON {options}");
        if let Some(subscriber) = &mut subscriber {
            line += &format!(" {}", subscriber.cmd("CLIENT ID").int());
            subscriber.cmd("SUBSCRIBE __redis__:invalidate");
        }
        assert_eq!(conn.cmd(&line), ok());
        Cache { shared, conn, options, subscriber, values: HashMap::new() }
    }

    /// Handles the invalidations that have reached the coordinator. Returns `None` if a connection is closed.
    fn poll(&mut self) -> Option<()> {
        let Some(subscriber) = &mut self.subscriber else {
            // Not PING, for which a client that tracks would wait for late invalidations.
            return self.ask("ECHO tick").map(drop);
        };
        subscriber.send("PING");
        while let [_, _, keys] = self.subscriber.as_mut()?.try_read(EVENTUALLY)?.items() {
            self.invalidate(keys);
        }
        Some(())
    }

    /// Sends a request, and returns its reply, or `None` if the connection is closed.
    fn ask(&mut self, line: &str) -> Option<Value> {
        self.conn.send(line);
        loop {
            match self.conn.try_read(EVENTUALLY)? {
                Value::Push(message) => self.invalidate(&message[1]),
                reply => return Some(reply),
            }
        }
    }

    fn invalidate(&mut self, keys: &Value) {
        match keys {
            Value::Array(keys) => keys.iter().for_each(|key| {
                self.values.remove(&key.text()["key:".len()..].parse().unwrap());
            }),
            other => {
                assert!(matches!(other, Value::Null | Value::NullArray), "{other:?}");
                self.values.clear();
            }
        }
    }

    /// Reads keys until the connection is closed or the test ends. Adds to the number of hits.
    fn serve(&mut self, hits: &mut usize) -> Option<()> {
        let (options, mut last) = (self.options, Instant::now());
        while !self.shared.stop.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
            self.poll()?;
            let now = Instant::now();
            let step = if self.shared.is_excused() { Duration::ZERO } else { now - last };
            last = now;
            for key in 0..KEYS {
                let Some((read, old)) = self.values.get_mut(&key) else {
                    if options == "OPTIN" {
                        assert_eq!(self.ask("CLIENT CACHING YES")?, ok());
                    }
                    if !matches!(self.ask(&format!("GET key:{key}"))?, Value::Error(_)) {
                        self.values.insert(key, (Instant::now(), Duration::ZERO));
                    }
                    continue;
                };
                *hits += 1;
                if self.shared.is_old(key, *read, now) {
                    *old += step.min(STEP_MAX);
                    assert!(*old < OLD_MAX, "{options}: key:{key} is {old:?} too old, or more");
                }
            }
        }
        Some(())
    }
}

/// Uses these caches, each until its connection is closed.
fn read(shared: &Shared, caches: Vec<Cache<'_>>) {
    for mut cache in caches {
        let mut hits = 0;
        cache.serve(&mut hits);
        // The number of hits depends on the machine, but without any, the test would prove nothing.
        assert!(hits > 100, "{}: {hits} hits", cache.options);
    }
    assert!(shared.stop.load(Relaxed), "a coordinator that runs has closed a connection");
}

/// Runs clients of two coordinators during `faults`, which must kill the second one.
fn check<T>(mut servers: T, coordinator: fn(&T, usize) -> &Server, faults: fn(&mut T, &Shared)) {
    let shared = &Shared {
        writes: (0..KEYS).map(|_| Mutex::default()).collect(),
        failed: Mutex::default(),
        stop: AtomicBool::new(false),
    };
    std::thread::scope(|scope| {
        let _guard = Stop(shared);
        let writer = coordinator(&servers, 0).conn();
        scope.spawn(|| shared.write(writer));
        for options in OPTIONS {
            let connect = |number| Cache::connect(shared, coordinator(&servers, number), options);
            // One client continues at the first coordinator when the second one dies.
            for caches in [vec![connect(0)], vec![connect(1), connect(0)]] {
                scope.spawn(|| read(shared, caches));
            }
        }
        pause(1);
        faults(&mut servers, shared);
    });
}

fn pause(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}

/// Breaks the links of a node, and then freezes it.
fn hurt_node(node: &Server, shared: &Shared) {
    shared.note_failure();
    assert!(node.conn().cmd("CLIENT KILL TYPE normal").int() > 0);
    pause(2);
    node.freeze();
    shared.note_failure();
    pause(4);
    node.thaw();
    pause(2);
}

/// Freezes a coordinator, and then kills it and a node.
fn kill_both(coordinator: &mut Server, node: &mut Server, shared: &Shared) {
    // Its clients wait, and then learn what has changed meanwhile.
    coordinator.freeze();
    pause(2);
    coordinator.thaw();
    pause(1);
    coordinator.kill();
    pause(1);
    node.kill();
    shared.note_failure();
    pause(3);
}

#[test]
fn no_cache_serves_what_was_overwritten() {
    let faults = |cluster: &mut Cluster, shared: &Shared| {
        cluster.add_node();
        cluster.wait_settled(3);
        pause(1);
        hurt_node(&cluster.nodes[1].server, shared);
        kill_both(&mut cluster.coordinators[1].server, &mut cluster.nodes[0].server, shared);
    };
    check(Cluster::start_with(2, 1), |all, number| &all.coordinators[number].server, faults);
}

#[test]
fn no_cache_serves_what_was_overwritten_with_a_fixed_list() {
    let faults = |list: &mut FixedList, shared: &Shared| {
        hurt_node(&list.nodes[1].server, shared);
        kill_both(&mut list.coordinators[1].server, &mut list.nodes[0].server, shared);
        list.nodes[0].restart();
        pause(3);
    };
    check(FixedList::start(), |all, number| &all.coordinators[number].server, faults);
}
