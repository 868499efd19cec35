//! Transactions, scripts and commands with keys on several nodes.

mod anomalies;
mod batches;
pub mod blocked;
mod changes;
mod colocation;
mod commands;
mod copies;
mod exec;
mod histories;
mod leases;
mod listing;
mod memory;
mod numbers;
mod order;
mod pools;
pub mod recovery;
mod scripts;
mod settings;
mod tracking;
mod undo;
pub mod workload;

use crate::util::{Conn, Server, Value, wait_for};
use std::time::Duration;

/// Starts `larder up` with three nodes. Also returns `count` unused keys of each.
pub fn three_nodes(args: &[&str], count: usize) -> (Server, [Vec<String>; 3]) {
    let up = Server::up(&[&["--nodes", "3"], args].concat());
    let mut conn = up.conn();
    let pairs: String = (0..50 + 10 * count).map(|number| format!(" k{number} 0")).collect();
    assert_eq!(conn.cmd(&format!("MSET{pairs}")).text(), "OK");
    let keys = [0, 1, 2].map(|node| {
        let held = Conn::tcp(&up.nodes[node]).cmd("KEYS *");
        held.items()[..count].iter().map(Value::text).collect()
    });
    assert_eq!(conn.cmd("FLUSHALL").text(), "OK");
    (up, keys)
}

/// Sends commands, separated by semicolons, between MULTI and EXEC. Returns the reply to EXEC.
#[track_caller]
pub fn exec(conn: &mut Conn, commands: &str) -> Value {
    let lines = format!("MULTI;{commands};EXEC;");
    conn.send_raw(lines.replace(';', "\r\n").as_bytes());
    assert_eq!(conn.read().text(), "OK");
    for command in commands.split(';') {
        assert_eq!(conn.read().text(), "QUEUED", "{command}");
    }
    conn.read()
}

/// Returns a number from a coordinator's INFO.
#[track_caller]
pub fn counter(conn: &mut Conn, name: &str) -> u64 {
    let info = conn.cmd("INFO larder").text();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("no {name} in {info}")).parse().unwrap()
}

/// Sends commands, separated by semicolons, at once. Returns their replies.
pub fn pipeline(conn: &mut Conn, commands: &str) -> Vec<Value> {
    let lines = Vec::from_iter(commands.split_terminator(';'));
    conn.send_all(&lines);
    lines.iter().map(|_| conn.read()).collect()
}

/// A script across nodes that keeps its locks until it is told to end. `busy-reply-threshold` must be 0.
pub struct Holder(Conn);

impl Holder {
    /// Runs a script on keys of two nodes. Returns when it has also locked `last`, which is on the second node of `up`.
    pub fn start(up: &Server, script: &str, [first, second, last]: [&str; 3]) -> Holder {
        let mut conn = up.conn();
        let wait = "while redis.call('PUBSUB', 'NUMPAT') == 0 do end";
        conn.send(&format!(
            "EVAL \"{script} redis.call('GET', '{last}') {wait}\" 2 {first} {second}"
        ));
        wait_for("the last key is locked", || {
            let mut probe = Conn::tcp(&up.nodes[1]);
            probe.send(&format!("GET {last}"));
            probe.try_read(Duration::from_secs(1)).is_none()
        });
        Holder(conn)
    }

    pub fn end(mut self, up: &Server) {
        let mut subscriber = up.conn();
        subscriber.cmd("PSUBSCRIBE end");
        assert_eq!(self.0.read(), Value::Null);
    }
}
