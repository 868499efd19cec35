//! Keys and fields keep their time to live when they move between nodes whose wall clocks differ.

use super::harness::{Cluster, cluster_status};
use super::large_keys::{repeat_during, run};
use crate::util::{Conn, Server, Value, free_addr, larder, wait_for};
use std::process::Command;
use std::time::{Duration, Instant};

const TTL_MS: i64 = 60_000;
/// How wrong a measured offset may be, on a busy machine.
const ERROR_MS: i64 = 2000;
/// Large hashes: enough that each node gets some.
const LARGE: usize = 4;

/// Returns the library that faketime preloads. As a child of faketime, a server would not get the signals of the test.
pub fn faketime_library() -> String {
    let library =
        Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]).output();
    String::from_utf8(library.expect("tests/run installs faketime").stdout).unwrap().trim().into()
}

/// Starts a node whose wall clock is ahead by so many seconds.
fn join(cluster: &Cluster, ahead: f64) -> Server {
    let (home, authority) = (&cluster.home, cluster.authority());
    let mut command = larder(&["node", &free_addr(), "--cluster-addr", &free_addr()]);
    command.args(["--cluster-key-file", &home.key(), "--data-dir", &home.path("skewed")]);
    command.args(["--join", &authority.control, "--maxmemory", "100mb"]);
    command.env("LD_PRELOAD", faketime_library()).env("FAKETIME", format!("{ahead:+}"));
    command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    let node = Server::spawn_command(command);
    let time =
        |server: &Server| server.conn().cmd("TIME").items()[0].text().parse::<f64>().unwrap();
    let offset = time(&node) - time(&authority.server);
    assert!((offset - ahead).abs() < 10.0, "the clock is {offset} s ahead");
    node
}

/// A key, or a field of it, that was given [`TTL_MS`].
struct Expiring {
    key: String,
    field: Option<usize>,
    /// Before the request, and after its reply.
    given: [Instant; 2],
    /// By the clock of its owner at the time.
    deadline: i64,
}

impl Expiring {
    /// Runs `write`, and then sets the time to live.
    fn new(conn: &mut Conn, write: String, field: Option<usize>) -> Self {
        let key = write.split(' ').nth(1).unwrap().to_owned();
        let mut new = Expiring { key, field, given: [Instant::now(); 2], deadline: 0 };
        let lines =
            [write, new.line("PEXPIRE", &format!(" {TTL_MS}")), new.line("PEXPIRETIME", "")];
        new.deadline = number(&run(conn, &lines)[2]);
        new.given[1] = Instant::now();
        new
    }

    fn line(&self, command: &str, argument: &str) -> String {
        match self.field {
            Some(field) => format!("H{command} {}{argument} FIELDS 1 {field}", self.key),
            None => format!("{command} {}{argument}", self.key),
        }
    }
}

/// Returns the reply about a key or a single field.
fn number(reply: &Value) -> i64 {
    if let Value::Array(fields) = reply { fields[0].int() } else { reply.int() }
}

fn fill(conn: &mut Conn) -> Vec<Expiring> {
    let mut all = Vec::new();
    for at in 0..1000 {
        all.push(Expiring::new(conn, format!("SET string:{at} value"), None));
    }
    for at in 0..50 {
        all.push(Expiring::new(conn, format!("HSET small:{at} 0 value"), Some(0)));
    }
    let fields: String = (0..3000).map(|at| format!(" old{at} {at:0200}")).collect();
    for at in 0..LARGE {
        all.push(Expiring::new(conn, format!("HSET large:{at}{fields}"), None));
        all.push(Expiring::new(conn, format!("HSET large:{at} 0 value"), Some(0)));
    }
    all
}

/// Runs a change while further keys and fields get a time to live, and checks those of all.
fn survive<T>(
    conn: &mut Conn,
    all: &mut Vec<Expiring>,
    is_exact: bool,
    change: impl FnOnce() -> T,
) -> T {
    let write = || {
        let new = all.len();
        all.push(Expiring::new(conn, format!("SET string:{new} value"), None));
        for at in 0..LARGE {
            all.push(Expiring::new(conn, format!("HSET large:{at} {new} value"), Some(new)));
        }
    };
    let result = repeat_during(Duration::from_millis(1), write, change);
    let lines = |command| all.iter().map(|one| one.line(command, "")).collect::<Vec<_>>();
    let (asked, left, answered) = (Instant::now(), run(conn, &lines("PTTL")), Instant::now());
    for ((one, left), deadline) in all.iter().zip(left).zip(run(conn, &lines("PEXPIRETIME"))) {
        let least = TTL_MS - (answered - one.given[0]).as_millis() as i64 - ERROR_MS;
        let most = TTL_MS - (asked - one.given[1]).as_millis() as i64 + ERROR_MS;
        let (line, left) = (one.line("PTTL", ""), number(&left));
        assert!((least.max(0)..most).contains(&left), "{line}: {left}, not {least} to {most}");
        assert!(!is_exact || number(&deadline) == one.deadline, "{line}: the deadline has changed");
    }
    result
}

fn join_and_leave(ahead: f64) {
    let (cluster, is_exact) = (Cluster::start(1), ahead.abs() < 1.0);
    let mut conn = cluster.conn();
    let mut all = fill(&mut conn);
    let mut node = survive(&mut conn, &mut all, is_exact, || {
        let node = join(&cluster, ahead);
        cluster.wait_settled(2);
        node
    });
    for prefix in ["string", "small", "large"] {
        assert!(!node.conn().cmd(&format!("KEYS {prefix}:*")).items().is_empty(), "{prefix}");
    }
    wait_for("a warning if and only if clocks differ", || {
        cluster_status(&cluster.authority().server.addr).1.contains("clock") != is_exact
    });
    survive(&mut conn, &mut all, is_exact, || {
        node.signal("TERM");
        assert!(node.wait_exit().success(), "{}", node.stderr());
        cluster.wait_settled(1);
    });
}

#[test]
fn a_clock_that_is_ahead_costs_no_time_to_live() {
    join_and_leave(90.0);
}

#[test]
fn a_clock_that_is_behind_adds_no_time_to_live() {
    join_and_leave(-90.0);
}

#[test]
fn deadlines_are_exact_with_equal_clocks() {
    join_and_leave(0.0);
}

#[test]
fn deadlines_are_exact_with_nearly_equal_clocks() {
    join_and_leave(0.3);
}
