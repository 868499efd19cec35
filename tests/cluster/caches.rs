//! Client-side caching (CLIENT TRACKING), while others write the keys through another coordinator, links break, nodes
//! join, freeze and die, and a coordinator freezes and dies. No client may use an old value for long.
//!
//! A client may use a value for 100 ms after it was overwritten. Only after a node or link fails does it take longer: up to
//! 1.5 s from the failure, when coordinators must have noticed it.
//!
//! The clock of a client runs only while its coordinator replies: each round trip counts for its duration, but for 5 ms
//! at most. So a value is too old if its client was not told during twenty or more round trips, however slow or busy the
//! machine is.

use super::harness::Cluster;
use crate::util::{Conn, Value};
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
/// Maximum time for a reply. Coordinators freeze for less.
const REPLY: Duration = Duration::from_secs(10);
const KEYS: usize = 40;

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

    /// Returns whether a node has failed so recently that coordinators may not have noticed it.
    fn is_excused(&self) -> bool {
        self.failed.lock().unwrap().is_some_and(|failed| failed.elapsed() < NOTICE_MAX)
    }
}

/// A connection with a cache. A client that loses its connection starts with an empty one.
struct Cache<'a> {
    shared: &'a Shared,
    conn: Conn,
    /// When each value was read, and for how long it has been old.
    values: HashMap<usize, (Instant, Duration)>,
}

impl Cache<'_> {
    /// Sends a request, and returns its reply, or `None` if the connection is closed.
    fn ask(&mut self, line: &str) -> Option<Value> {
        self.conn.send(line);
        loop {
            match self.conn.try_read(REPLY)? {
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
                assert_eq!(*other, Value::Null);
                self.values.clear();
            }
        }
    }

    /// Reads keys until the connection is closed or the test ends. Adds to the number of hits.
    fn serve(&mut self, hits: &mut usize) -> Option<()> {
        assert_eq!(self.ask("CLIENT TRACKING ON")?, Value::Simple("OK".into()));
        let mut last = Instant::now();
        while !self.shared.stop.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
            // Not PING, which would wait for late invalidations.
            self.ask("ECHO tick")?;
            let now = Instant::now();
            let step = if self.shared.is_excused() { Duration::ZERO } else { now - last };
            last = now;
            for key in 0..KEYS {
                let Some((read, old)) = self.values.get_mut(&key) else {
                    if !matches!(self.ask(&format!("GET key:{key}"))?, Value::Error(_)) {
                        self.values.insert(key, (Instant::now(), Duration::ZERO));
                    }
                    continue;
                };
                *hits += 1;
                if self.shared.is_old(key, *read, now) {
                    *old += step.min(STEP_MAX);
                    assert!(*old < OLD_MAX, "key:{key} was overwritten {old:?} ago or earlier");
                }
            }
        }
        Some(())
    }
}

/// Uses these connections, each until it is closed. Returns the number of cache hits on each.
fn read(shared: &Shared, conns: Vec<Conn>) -> Vec<usize> {
    let use_one = |conn| {
        let (mut cache, mut hits) = (Cache { shared, conn, values: HashMap::new() }, 0);
        cache.serve(&mut hits);
        hits
    };
    let hits = conns.into_iter().map(use_one).collect();
    assert!(shared.stop.load(Relaxed), "a coordinator that runs has closed a connection");
    hits
}

#[test]
fn no_cache_serves_what_was_overwritten() {
    let mut cluster = Cluster::start_with(2, 1);
    let shared = Shared {
        writes: (0..KEYS).map(|_| Mutex::default()).collect(),
        failed: Mutex::default(),
        stop: AtomicBool::new(false),
    };
    let [first, second] = [0, 1].map(|number| &cluster.coordinators[number].server);
    let writer = first.conn();
    // One client connects to the first coordinator when the second one dies.
    let readers = [vec![first.conn3()], vec![second.conn3(), first.conn3()]];
    std::thread::scope(|scope| {
        let shared = &shared;
        let guard = Stop(shared);
        scope.spawn(|| shared.write(writer));
        let readers = readers.map(|conns| scope.spawn(|| read(shared, conns)));
        let pause = |seconds| std::thread::sleep(Duration::from_secs(seconds));
        let node_fails = || *shared.failed.lock().unwrap() = Some(Instant::now());
        pause(1);
        node_fails();
        assert!(cluster.nodes[0].server.conn().cmd("CLIENT KILL TYPE normal").int() > 0);
        pause(2);
        cluster.add_node();
        cluster.wait_settled(3);
        pause(1);
        cluster.nodes[1].server.freeze();
        node_fails();
        pause(4);
        cluster.nodes[1].server.thaw();
        pause(2);
        // Its client waits, and then learns what has changed meanwhile.
        cluster.coordinators[1].server.freeze();
        pause(2);
        cluster.coordinators[1].server.thaw();
        pause(1);
        cluster.coordinators[1].server.kill();
        pause(1);
        cluster.nodes[0].server.kill();
        node_fails();
        pause(3);
        drop(guard);
        for hits in readers.into_iter().flat_map(|reader| reader.join().unwrap()) {
            // The number of hits depends on the machine, but without any, the test would prove nothing.
            assert!(hits > 100, "{hits} hits");
        }
    });
}
