//! Finds out when a cluster may have lost keys, and which: by faults that a test causes, and by what members log.
//!
//! The check of [`super::history`] allows no other losses. So a node that keeps running must keep its keys, whatever
//! happens to other members.

use super::history::{Loss, Time, now};
use super::load::KEYS;
use crate::util::{Conn, Value};
use std::collections::HashSet;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const MILLISECOND: Time = 1_000_000;
/// A node that was frozen for less than this keeps its slots. It is given up after 1.5 s without a heartbeat, and sends
/// one every 0.5 s.
const HARMLESS: Time = 900 * MILLISECOND;
/// A line of a log may be written this long after the keys were lost, ...
const LATE: Time = 1000 * MILLISECOND;
/// ... or this long before: a node may still serve while it stops.
const EARLY: Time = 2000 * MILLISECOND;
/// A node may be given up this long after a fault has ended: it first has to reconnect.
const AFTERWARDS: Time = 3000 * MILLISECOND;
/// The log line of coordinators about a node that is lost.
const LOST: &str = "a node is lost: its slots go to others, empty";
/// Log lines about slots that a running node gives up without their keys.
const COLD: [&str; 3] = [
    "slots have moved to other nodes without their keys",
    "leaving though the cluster has not taken over all slots",
    "the last node of the cluster stops",
];

/// A fault of a node.
struct Fault {
    addr: String,
    loss: Loss,
    is_killed: bool,
    repaired: Option<Time>,
}

/// The faults of nodes, and what the members have logged.
#[derive(Default)]
pub struct Losses {
    faults: Vec<Fault>,
    /// The times and texts of all log lines.
    logged: Vec<(Time, String)>,
}

impl Losses {
    /// Records that a node was killed, frozen or cut off. `loss` has the keys that it may have, see [`unserved`], and
    /// the time from before the fault until it had taken effect.
    pub fn node_fails(&mut self, addr: &str, is_killed: bool, loss: Loss) {
        self.faults.push(Fault { addr: addr.to_owned(), loss, is_killed, repaired: None });
    }

    /// Records that a member runs again.
    pub fn is_back(&mut self, addr: &str) {
        let faults = self.faults.iter_mut().filter(|fault| fault.addr == addr);
        faults.for_each(|fault| _ = fault.repaired.get_or_insert_with(now));
    }

    /// Reads the whole log of a member: once for each process, after it has ended or at the end of the test.
    pub fn read_log(&mut self, addr: &str, log: &str) {
        let timed = |line: &str| Some((logged_at(line)?, format!("{addr} {line}")));
        self.logged.extend(log.lines().filter_map(timed));
    }

    /// Prints what all members logged before and shortly after this time.
    pub fn print_logs(&self, time: Time) {
        let near = time.saturating_sub(5000 * MILLISECOND)..time + LATE;
        let mut lines: Vec<_> = self.logged.iter().filter(|(at, _)| near.contains(at)).collect();
        lines.sort_unstable();
        lines.iter().for_each(|(at, line)| println!("{} {line}", at / 1000));
    }

    /// Returns whether a node got slots between its fault and this time: a handover may end while it is cut off. It then
    /// has more keys than were recorded.
    fn has_gained_slots(&self, fault: &Fault, until: Time) -> bool {
        let to = format!(" to {}", fault.addr);
        let mut lines = self.logged.iter().filter(|(at, _)| (fault.loss.began..until).contains(at));
        lines.any(|(_, line)| line.contains("slots have moved slots=") && line.contains(&to))
    }

    /// Returns all losses that the check must allow.
    pub fn all(&self) -> Vec<Loss> {
        let is_long = |fault: &&Fault| {
            fault.is_killed || fault.repaired.is_none_or(|end| end > fault.loss.began + HARMLESS)
        };
        let mut losses: Vec<Loss> =
            self.faults.iter().filter(is_long).map(|fault| fault.loss.clone()).collect();
        let tells = |line: &str| line.contains(LOST) || COLD.iter().any(|cold| line.contains(cold));
        let mut lines: Vec<_> = self.logged.iter().filter(|(_, line)| tells(line)).collect();
        // Every coordinator logs a lost node, with the same epoch; one that was frozen or cut off does so late. Only the
        // first line tells when the keys were lost, so the others must excuse nothing.
        lines.sort_unstable();
        let mut known = HashSet::new();
        lines.retain(|(_, line)| {
            line.split_once(LOST).is_none_or(|(_, loss)| known.insert(loss.to_owned()))
        });
        for (at, line) in lines {
            let explains = |fault: &&Fault| {
                let until = fault.repaired.map_or(Time::MAX, |end| end + AFTERWARDS);
                line.contains(&format!("\"{}\"", fault.addr))
                    && (fault.loss.began..=until).contains(at)
            };
            let fault = self.faults.iter().rfind(explains).filter(|_| line.contains(LOST));
            let fault = fault.filter(|fault| !self.has_gained_slots(fault, *at));
            let keys = fault.map(|fault| fault.loss.keys.clone()).unwrap_or_else(|| {
                // On a busy machine, a healthy node may be given up, too. Its keys are unknown.
                println!("any key may be lost: {line}");
                (0..KEYS).collect()
            });
            losses.push(Loss { keys, began: at.saturating_sub(LATE), ended: at + EARLY });
        }
        losses
    }
}

/// Returns those of these keys that a node does not serve.
pub fn unserved(mut keys: Vec<usize>, addr: &str) -> Vec<usize> {
    let Some(mut conn) = Conn::try_tcp(addr) else { return keys };
    keys.iter().for_each(|key| conn.send(&format!("EXISTS key:{key}")));
    let replies = keys.iter().map_while(|_| conn.try_read(Duration::from_secs(1)));
    let mut replies = replies.collect::<Vec<Value>>().into_iter();
    keys.retain(|_| !matches!(replies.next(), Some(Value::Int(_))));
    keys
}

/// Returns when a line was logged, if it begins with the time, such as `2026-12-24T08:39:21.414178Z`.
fn logged_at(line: &str) -> Option<Time> {
    const DAY: Time = 24 * 3600 * 1000 * MILLISECOND;
    let number = |range: Range<usize>| line.get(range)?.parse::<Time>().ok();
    let seconds = (number(11..13)? * 60 + number(14..16)?) * 60 + number(17..19)?;
    let then = (seconds * 1_000_000 + number(20..26)?) * 1000;
    let today = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as Time % DAY;
    Some(now().saturating_sub((today + DAY - then) % DAY))
}

#[test]
fn only_the_first_line_about_a_lost_node_counts() {
    let line = |at: Time, by: &str, epoch: u64| {
        (at * LATE, format!("{by} INFO {LOST} node=a7 address=\"h:1\" slots=9 epoch={epoch}"))
    };
    let logged = vec![line(9, "h:2", 5), line(3, "h:3", 5), line(20, "h:3", 8)];
    let losses = Losses { faults: Vec::new(), logged }.all();
    assert_eq!(losses.iter().map(|loss| loss.began / LATE).collect::<Vec<_>>(), [2, 19]);
}
