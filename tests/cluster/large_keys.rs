//! A large key moves while it is written: it is sent once, and neither a write nor another key is lost.
//!
//! With `LARDER_TEST_FULL_SIZE`, the key has millions of elements.

mod workloads;

use super::harness::{Home, Member, cluster_command};
use crate::util::{Conn, Server, Value, request};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use workloads::{Kind, Workload};

const NODE: [&str; 4] = ["--maxmemory", "2gb", "--maxmemory-policy", "noeviction"];

fn is_full_size() -> bool {
    std::env::var_os("LARDER_TEST_FULL_SIZE").is_some()
}

fn encode(line: &str) -> Vec<u8> {
    request(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

/// Sends requests in pipelines. Returns their replies, of which none may be an error.
pub fn run(conn: &mut Conn, lines: &[String]) -> Vec<Value> {
    let mut replies = Vec::new();
    for lines in lines.chunks(500) {
        conn.send_raw(&lines.iter().map(|line| encode(line)).collect::<Vec<_>>().concat());
        for line in lines {
            let reply = conn.read();
            assert!(!matches!(reply, Value::Error(_)), "{line:.100}: {reply:?}");
            replies.push(reply);
        }
    }
    replies
}

/// Calls `step` before, throughout and after `action`, with pauses in between.
pub fn repeat_during<T>(
    pause: Duration,
    mut step: impl FnMut() + Send,
    action: impl FnOnce() -> T,
) -> T {
    step();
    std::thread::scope(|scope| {
        // It is also dropped by a panic.
        let (_running, ended) = mpsc::sync_channel::<()>(0);
        scope.spawn(move || {
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                step();
            }
            step();
        });
        action()
    })
}

fn received(node: &Member) -> usize {
    let info = node.server.conn().cmd("INFO stats").text();
    info.lines()
        .find_map(|line| line.strip_prefix("total_net_input_bytes:"))
        .unwrap()
        .parse()
        .unwrap()
}

/// The keys of a cluster, and a lone node that gets the same writes to the large one.
struct Keys {
    large: Workload,
    /// Each has its name as value.
    small: Vec<String>,
    cluster: Conn,
    reader: Conn,
    model: Conn,
    /// Rounds of writes so far.
    rounds: usize,
    /// Between writes. Without one, they are pipelined at full size.
    pause: Duration,
}

impl Keys {
    /// Runs a change under load, and checks all keys. It returns the bytes that the next owner has received.
    fn survive(&mut self, what: &str, change: impl FnOnce() -> usize) {
        let (first, began) = (self.rounds, Instant::now());
        let depth = if is_full_size() && self.pause.is_zero() { 8 } else { 1 };
        let (mut replies, mut written) = (Vec::new(), 0);
        let write = || {
            let lines = self.large.writes(self.rounds..self.rounds + depth);
            replies.extend(run(&mut self.cluster, &lines));
            written += lines.iter().map(|line| encode(line).len()).sum::<usize>();
            self.rounds += depth;
        };
        let (mut reads, mut longest) = (0, Duration::ZERO);
        let read = || {
            let (key, began) = (&self.small[reads % self.small.len()], Instant::now());
            assert_eq!(self.reader.cmd(&format!("GET {key}")), Value::Bulk(key.clone().into()));
            (reads, longest) = (reads + 1, longest.max(began.elapsed()));
        };
        let sent = repeat_during(self.pause, write, || {
            repeat_during(Duration::from_millis(1), read, change)
        });
        let Workload { kind, len, size, .. } = self.large;
        println!(
            "{kind:?} of {len}, {what}: {:.1?}, {} writes of {written} bytes, {sent} bytes sent, \
             other keys waited at most {longest:.1?}",
            began.elapsed(),
            replies.len(),
        );

        self.large.replay(&mut self.model, first..self.rounds, replies);
        self.large.compare(&mut self.cluster, &mut self.model);
        let gets: Vec<_> = self.small.iter().map(|key| format!("GET {key}")).collect();
        for (reply, key) in run(&mut self.cluster, &gets).into_iter().zip(&self.small) {
            assert_eq!(reply, Value::Bulk(key.clone().into()), "{what}");
        }
        // A write arrives as a request or as a record. Earlier ones have added to the key.
        let others = 2 * written + 100 * (reads + first + self.small.len()) + (1 << 20);
        let once = len * size * 3 / 4..len * (size + 24) * 5 / 4 + others;
        assert!(once.contains(&sent), "{what}: {sent} bytes, not {once:?}");
    }
}

/// The owner of a key leaves, and then a node joins that gets the key. `full` is its length and the size of an element.
fn leave_and_join(kind: Kind, full: (usize, usize), pause: Duration) {
    // Few elements must be long to outweigh the writes.
    let ((len, size), small) = if is_full_size() { (full, 10_000) } else { ((10_000, 800), 1000) };
    let home = Home::new();
    let coordinator = home.coordinator(&[], &["--backend-timeout-ms", "8000"]);
    let join = |nodes| {
        let node = home.node(&[&coordinator.control], &NODE);
        coordinator.wait_settled(nodes);
        node
    };
    let (stays, mut leaves, lone) = (join(1), join(2), Server::node(&NODE));
    let (mut cluster, mut model) = (coordinator.server.conn(), lone.conn());
    let small: Vec<_> = (0..small).map(|number| format!("small:{number}")).collect();
    run(&mut cluster, &small.iter().map(|key| format!("SET {key} {key}")).collect::<Vec<_>>());
    let tag = leaves.server.conn().cmd("KEYS *").items().iter().map(Value::text).min().unwrap();
    let large = Workload { kind, key: format!("{{{tag}}}"), len, size };
    large.fill(&mut cluster);
    large.fill(&mut model);
    let reader = coordinator.server.conn();
    let mut keys = Keys { large, small, cluster, reader, model, rounds: 0, pause };

    keys.survive("leave", || {
        let before = received(&stays);
        cluster_command(&["leave", &leaves.id, &coordinator.server.addr]);
        coordinator.wait_settled(1);
        received(&stays) - before
    });
    assert!(leaves.server.wait_exit().success(), "{}", leaves.server.stderr());
    let mut joined = None;
    keys.survive("join", || received(joined.insert(join(2))));
    let exists = joined.unwrap().server.conn().cmd(&format!("EXISTS {}", keys.large.key));
    assert_eq!(exists, Value::Int(1), "the new node has the slots of the former one");
}

fn unthrottled(kind: Kind) {
    leave_and_join(kind, (1_000_000, 100), Duration::ZERO);
}

#[test]
fn a_sorted_set_with_200_writes_a_second() {
    leave_and_join(Kind::Zset, (5_000_000, 16), Duration::from_millis(10));
}

#[test]
fn a_sorted_set() {
    unthrottled(Kind::Zset);
}

#[test]
fn a_list() {
    unthrottled(Kind::List);
}

#[test]
fn a_set() {
    unthrottled(Kind::Set);
}

#[test]
fn a_hash_whose_fields_expire() {
    unthrottled(Kind::Hash);
}

#[test]
fn a_stream_with_a_group() {
    unthrottled(Kind::Stream);
}

#[test]
fn a_string() {
    unthrottled(Kind::String);
}
