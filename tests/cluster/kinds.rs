//! Commands of every kind while nodes join, leave or switch over: no request fails, and each reply is the one that a
//! single server would give. So are the contents at the end.
//!
//! `LARDER_HISTORY_SECONDS=600 tests/run cluster::kinds` has nodes join and leave for ten minutes.

use super::harness::Cluster;
use super::load::from_environment;
use super::standbys::{self, wait_in_sync};
use crate::util::{Conn, EVENTUALLY, Value, ok, wait_for};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Number of clients that write. Each has its own users, ...
const CLIENTS: usize = 4;
/// ... whose keys are spread over all slots.
const USERS: usize = 25;
/// Number of channels.
const CHANNELS: usize = 8;
/// Minimum number of steps: after fewer, some keys would have no elements.
const STEPS: i64 = 10;
/// When keys expire: in the year 2100.
const EXPIRES_MS: i64 = 4_102_444_800_000;
/// Sets one key, adds to another one, and returns the sum.
const SCRIPT: &str =
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])";

fn text(text: impl ToString) -> Value {
    Value::Bulk(text.to_string().into_bytes())
}

fn texts(all: impl IntoIterator<Item = i64>) -> Value {
    Value::Array(all.into_iter().map(text).collect())
}

/// Returns the requests of step `n` for a user, which are numbered from 1, and their replies.
fn step(user: &str, n: i64) -> Vec<(String, Value)> {
    let is_new = i64::from(n <= 7);
    let entry = Value::Array(vec![text(format!("{n}-1")), Value::Array(vec![text("n"), text(n)])]);
    let stream = Value::Array(vec![text(format!("{user}:stream")), Value::Array(vec![entry])]);
    let mut steps = vec![
        (format!("INCR {user}:count"), Value::Int(n)),
        (format!("PEXPIREAT {user}:count {EXPIRES_MS}"), Value::Int(1)),
        (format!("APPEND {user}:text ab"), Value::Int(2 * n)),
        (format!("HSET {user}:hash {} {n}", n % 7), Value::Int(is_new)),
        (format!("SADD {user}:set {n}"), Value::Int(1)),
        (format!("SREM {user}:set {}", n - 3), Value::Int(i64::from(n > 3))),
        (format!("ZINCRBY {user}:zset 1 {}", n % 5), text((n + 4) / 5)),
        (format!("RPUSH {user}:list {n}"), Value::Int(n - (n - 1) / 2)),
        (format!("XADD {user}:stream {n}-1 n {n}"), text(format!("{n}-1"))),
        (
            format!("XREADGROUP GROUP group me COUNT 1 STREAMS {user}:stream >"),
            Value::Array(vec![stream]),
        ),
        (format!("EVAL \"{SCRIPT}\" 2 {user}:last {user}:sum {n}"), Value::Int(n * (n + 1) / 2)),
    ];
    steps.push(match n % 2 {
        0 => (format!("LPOP {user}:list"), text(n / 2)),
        _ => (format!("XACK {user}:stream group {n}-1"), Value::Int(1)),
    });
    steps
}

/// Returns requests that read all keys of a user after at least [`STEPS`] steps, and their replies.
fn contents(user: &str, n: i64) -> Vec<(String, Value)> {
    let fields = (0..7).map(|field| (n - 6..=n).find(|one| one % 7 == field).unwrap());
    let scores = (0..5).map(|member| (n + 5 - member) / 5 - i64::from(member == 0));
    // Every second entry of the stream was acknowledged.
    let (pending, last) = (n / 2, format!("{}-1", n / 2 * 2));
    let consumers = Value::Array(vec![Value::Array(vec![text("me"), text(pending)])]);
    let pending = Value::Array(vec![Value::Int(pending), text("2-1"), text(last), consumers]);
    vec![
        (format!("GET {user}:count"), text(n)),
        (format!("PEXPIRETIME {user}:count"), Value::Int(EXPIRES_MS)),
        (format!("GET {user}:text"), text("ab".repeat(n as usize))),
        (format!("HMGET {user}:hash 0 1 2 3 4 5 6"), texts(fields)),
        (format!("SORT {user}:set"), texts(n - 2..=n)),
        (format!("ZMSCORE {user}:zset 0 1 2 3 4"), texts(scores)),
        (format!("LRANGE {user}:list 0 -1"), texts(n / 2 + 1..=n)),
        (format!("XLEN {user}:stream"), Value::Int(n)),
        (format!("XPENDING {user}:stream group"), pending),
        (format!("MGET {user}:last {user}:sum"), texts([n, n * (n + 1) / 2])),
        (format!("GET {user}:watched"), text(n)),
        (format!("PEXPIRETIME {user}:watched"), Value::Int(EXPIRES_MS)),
    ]
}

#[track_caller]
fn assert_replies(conn: &mut Conn, requests: Vec<(String, Value)>) {
    for (line, reply) in requests {
        assert_eq!(conn.cmd(&line), reply, "{line}");
    }
}

/// Replaces a value by the next one with WATCH, MULTI and EXEC. A watched key also counts as changed when its slot
/// moves.
fn replace(conn: &mut Conn, user: &str, n: i64) {
    let last = if n == 1 { Value::Null } else { text(n - 1) };
    for _ in 0..100 {
        let queued = Value::Simple("QUEUED".into());
        let requests = [
            (format!("WATCH {user}:watched"), ok()),
            (format!("GET {user}:watched"), last.clone()),
            ("MULTI".into(), ok()),
            (format!("SET {user}:watched {n}"), queued.clone()),
            (format!("PEXPIREAT {user}:watched {EXPIRES_MS}"), queued),
        ];
        assert_replies(conn, requests.into());
        match conn.cmd("EXEC") {
            Value::NullArray => {}
            reply => return assert_eq!(reply, Value::Array(vec![ok(), Value::Int(1)])),
        }
    }
    panic!("{user}:watched changes all the time");
}

/// Writes until it is stopped, always to all users in turn. Returns the number of steps.
fn write(conn: &mut Conn, client: usize, stop: &AtomicBool) -> i64 {
    let users: Vec<String> = users(client).collect();
    for user in &users {
        assert_eq!(conn.cmd(&format!("XGROUP CREATE {user}:stream group 0 MKSTREAM")), ok());
    }
    let mut steps = 0;
    while steps < STEPS || !stop.load(Relaxed) {
        steps += 1;
        for user in &users {
            assert_replies(conn, step(user, steps));
            replace(conn, user, steps);
        }
    }
    steps
}

/// Returns the common part of the keys of each user, with a hash tag.
fn users(client: usize) -> impl Iterator<Item = String> {
    (0..USERS).map(move |user| format!("{{user:{client}:{user}}}"))
}

/// Publishes increasing numbers.
fn publish(mut conn: Conn, stop: &AtomicBool) {
    for number in 0.. {
        for channel in 0..CHANNELS {
            let reply = conn.cmd(&format!("PUBLISH news:{channel} {number}"));
            assert!(matches!(reply, Value::Int(_)), "{reply:?}");
        }
        if stop.load(Relaxed) {
            return;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Receives messages, and counts them. If some may have been lost, the connection is closed; otherwise, none is
/// missing.
fn subscribe(addr: &str, received: &AtomicUsize, stop: &AtomicBool) {
    while !stop.load(Relaxed) {
        let (mut conn, mut last) = (Conn::tcp(addr), HashMap::new());
        let channels = (0..CHANNELS).map(|channel| format!("news:{channel}"));
        conn.send(&format!("SUBSCRIBE {}", channels.collect::<Vec<String>>().join(" ")));
        // Messages arrive all the time.
        while let Some(message) = conn.try_read(EVENTUALLY) {
            let [kind, channel, content] = message.items() else { panic!("{message:?}") };
            if kind.text() == "message" {
                let number: u64 = content.text().parse().unwrap();
                let before = last.insert(channel.text(), number);
                assert!(before.is_none_or(|before| before + 1 == number), "{before:?} {message:?}");
                received.fetch_add(1, Relaxed);
            }
            if stop.load(Relaxed) {
                break;
            }
        }
    }
}

/// The cache of a client with CLIENT TRACKING.
struct Cache {
    conn: Conn,
    values: HashMap<String, Value>,
}

impl Cache {
    fn new(mut conn: Conn) -> Cache {
        assert_eq!(conn.cmd("CLIENT TRACKING ON"), ok());
        Cache { conn, values: HashMap::new() }
    }

    /// Drops the values that have changed according to messages that arrive within a millisecond.
    fn listen(&mut self) {
        while let Some(message) = self.conn.try_read(Duration::from_millis(1)) {
            self.forget(&message);
        }
    }

    fn forget(&mut self, message: &Value) {
        let Value::Push(message) = message else { panic!("{message:?}") };
        match &message[1] {
            Value::Null => self.values.clear(),
            keys => keys.items().iter().for_each(|key| _ = self.values.remove(&key.text())),
        }
    }

    /// Reads the keys that are not in the cache.
    fn fill(&mut self) {
        for key in (0..CLIENTS).flat_map(users).map(|user| format!("{user}:count")) {
            if self.values.contains_key(&key) {
                continue;
            }
            self.conn.send(&format!("GET {key}"));
            let value = loop {
                match self.conn.read() {
                    message @ Value::Push(_) => self.forget(&message),
                    value => break value,
                }
            };
            self.values.insert(key, value);
        }
    }

    /// Returns the keys with other values than these.
    fn outdated(&self, conn: &mut Conn) -> Vec<&String> {
        let is_old = |(key, value): &(&String, &Value)| conn.cmd(&format!("GET {key}")) != **value;
        self.values.iter().filter(is_old).map(|(key, _)| key).collect()
    }
}

/// Stops the clients, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn commands_of_every_kind_come_through_moves() {
    let join = |cluster: &mut Cluster| {
        cluster.add_node();
        cluster.wait_settled(3);
    };
    let leave = |cluster: &mut Cluster| {
        let mut node = cluster.nodes.remove(0);
        node.server.signal("TERM");
        assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
        cluster.wait_settled(2);
    };
    check(Cluster::start_with(2, 1).patient(), [join, leave]);
}

#[test]
fn commands_of_every_kind_come_through_switchovers() {
    fn restart(cluster: &mut Cluster, pair: usize) {
        let (owner, _) = wait_in_sync(cluster, 2)[pair];
        let node = &mut cluster.nodes[owner];
        node.server.signal("TERM");
        assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
        node.restart();
        cluster.wait_settled(2);
    }
    let mut cluster = Cluster::start_with(2, 1).patient().with_patient_owners();
    for _ in 0..2 {
        standbys::add_standby(&mut cluster, &[]);
    }
    check(cluster, [|cluster| restart(cluster, 0), |cluster| restart(cluster, 1)]);
}

/// Runs the clients while these changes alternate.
fn check(mut cluster: Cluster, changes: [fn(&mut Cluster); 2]) {
    let seconds = from_environment("LARDER_HISTORY_SECONDS", 0);
    let addresses: Vec<String> =
        cluster.coordinators.iter().map(|one| one.server.addr.clone()).collect();
    let (stop, quiet, received) =
        (AtomicBool::new(false), AtomicBool::new(false), AtomicUsize::new(0));
    let mut cache = Cache::new(cluster.coordinators[1].server.conn3());
    std::thread::scope(|scope| {
        let (stop, quiet, received) = (&stop, &quiet, &received);
        let _guards = (Stop(stop), Stop(quiet));
        let writers: Vec<_> = (0..CLIENTS)
            .map(|client| {
                let mut conn = Conn::tcp(&addresses[client % 2]);
                scope.spawn(move || write(&mut conn, client, stop))
            })
            .collect();
        let publisher = Conn::tcp(&addresses[0]);
        scope.spawn(move || publish(publisher, quiet));
        let subscriber = &addresses[1];
        scope.spawn(move || subscribe(subscriber, received, stop));

        let mut look = || {
            let before = received.load(Relaxed);
            wait_for("messages arrive again", || received.load(Relaxed) > before);
            cache.listen();
            cache.fill();
        };
        let end = Instant::now() + Duration::from_secs(seconds);
        loop {
            for change in changes {
                change(&mut cluster);
                look();
            }
            if Instant::now() >= end {
                break;
            }
        }

        stop.store(true, Relaxed);
        let mut conn = cluster.conn();
        for (client, writer) in writers.into_iter().enumerate() {
            let steps = writer.join().unwrap();
            println!("client {client}: {steps} steps");
            for user in users(client) {
                assert_replies(&mut conn, contents(&user, steps));
            }
        }
        wait_for("the cache has no old values", || {
            cache.listen();
            cache.outdated(&mut conn).is_empty()
        });
    });
}
