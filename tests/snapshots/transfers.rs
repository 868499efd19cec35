//! Clients that move money between accounts, by transactions and scripts, and count how often they have.

use super::*;
use crate::util::EVENTUALLY;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;

const ACCOUNTS: usize = 40;
pub const CLIENTS: usize = 3;
const SCRIPT: &str = "redis.call('decrby', KEYS[1], 5) redis.call('hincrby', KEYS[2], 'in', 5) return redis.call('incr', KEYS[3])";

pub struct Transfers {
    is_over: Arc<AtomicBool>,
    clients: Vec<JoinHandle<[i64; 2]>>,
}

impl Transfers {
    /// Begins at a server that may end at any time.
    pub fn begin(server: &Server) -> Self {
        let is_over = Arc::<AtomicBool>::default();
        let start = |client| {
            let (conn, is_over) = (server.conn(), is_over.clone());
            std::thread::spawn(move || transfer(conn, client, &is_over))
        };
        let clients = (0..CLIENTS).map(start).collect();
        Transfers { is_over, clients }
    }

    /// Returns the last acknowledged values of each client's counters: that in its transfers, and a plain one.
    pub fn end(self) -> Vec<[i64; 2]> {
        self.is_over.store(true, Relaxed);
        self.clients.into_iter().map(|client| client.join().unwrap()).collect()
    }
}

fn transfer(mut conn: Conn, client: usize, is_over: &AtomicBool) -> [i64; 2] {
    let mut counts = [0; 2];
    while !is_over.load(Relaxed) {
        let [from, to] = [(); 2].map(|()| fastrand::usize(..ACCOUNTS));
        let (request, replies) = match client {
            0 => (format!("EVAL \"{SCRIPT}\" 3 from:{from} to:{to} done:0"), 1),
            _ => (
                format!(
                    "MULTI\r\nDECRBY from:{from} 5\r\nHINCRBY to:{to} in 5\r\nINCR done:{client}\r\nEXEC"
                ),
                5,
            ),
        };
        let filler = "x".repeat(500);
        let plain = format!("SET filler:{from} {filler}\r\nINCR plain:{client}");
        for (count, (request, replies)) in counts.iter_mut().zip([(request, replies), (plain, 2)]) {
            conn.send_raw(format!("{request}\r\n").as_bytes());
            match std::iter::from_fn(|| conn.try_read(EVENTUALLY)).nth(replies - 1) {
                Some(Value::Array(all)) if matches!(all[2], Value::Int(_)) => *count = all[2].int(),
                Some(Value::Int(number)) => *count = number,
                Some(_) => std::thread::sleep(Duration::from_millis(5)),
                None => return counts,
            }
        }
    }
    counts
}

/// Returns the counters of the clients, or what shows that a transfer is torn.
pub fn audit(conn: &mut Conn) -> Result<Vec<[i64; 2]>, String> {
    let mut number = |line: String| {
        // Transactions in doubt lock their keys for a moment.
        let mut reply = Value::Int(0);
        wait_for(&line, || {
            reply = conn.cmd(&line);
            !matches!(reply, Value::Error(_))
        });
        if let Value::Bulk(_) = reply { reply.text().parse::<i64>().unwrap() } else { 0 }
    };
    let taken: i64 = (0..ACCOUNTS).map(|at| -number(format!("GET from:{at}"))).sum();
    let given: i64 = (0..ACCOUNTS).map(|at| number(format!("HGET to:{at} in"))).sum();
    let counts: Vec<_> = (0..CLIENTS)
        .map(|at| ["done", "plain"].map(|name| number(format!("GET {name}:{at}"))))
        .collect();
    let done: i64 = counts.iter().map(|[done, _]| done * 5).sum();
    if taken == given && given == done {
        Ok(counts)
    } else {
        Err(format!("{taken} taken, {given} given, {done} counted"))
    }
}

/// Waits until the clients have made some more transfers.
pub fn await_progress(conn: &mut Conn) {
    let mut seen = std::collections::BTreeSet::new();
    wait_for("transfers go on", || {
        if let reply @ Value::Bulk(_) = conn.cmd("GET done:1") {
            seen.insert(reply.text());
        }
        seen.len() > 10
    });
}
