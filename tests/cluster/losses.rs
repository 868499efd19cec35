//! Finds out which keys a cluster may have lost, and when: those in the slots of a node that was killed, that was silent
//! for `cluster-node-timeout`, or that had to stop with nobody to take over and nowhere to save. Slots on their way from
//! or to it count as its.
//!
//! The check of [`super::history`] allows no other losses, whatever the authority has decided.

use super::history::{Loss, Time, now};
use super::load::KEYS;
use crate::util::{Conn, Value};
use larder::slot::{SlotSet, slot_of};
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const MILLISECOND: Time = 1_000_000;
/// A line of a log may be written this long after the keys were lost, ...
const LATE: Time = 1000 * MILLISECOND;
/// ... or this long before: a node may still serve while it stops.
const EARLY: Time = 2000 * MILLISECOND;
/// A node may be given up this long after a fault has ended: it first has to reconnect.
const AFTERWARDS: Time = 3000 * MILLISECOND;
/// The `cluster-node-timeout` of histories in which nodes are given up. Some of their faults last longer.
pub const TIMEOUT_MS: u64 = 3000;
/// The last heartbeat before a fault may be this old.
const HEARTBEAT: Time = 600 * MILLISECOND;
/// The log line of coordinators about a node that is lost.
const LOST: &str = "a node is lost: its slots go to others, empty";
/// How long a handover may wait for a node that is lost.
const HANDOVER: Time = 12_000 * MILLISECOND;
/// Log lines of a node that stops although it has keys.
const STOPS: [&str; 4] = [
    "leaving though the cluster has not taken over all slots",
    "the last node of the cluster stops",
    "stopping: the slots of this node have no keys",
    "this one saves no snapshot: its keys are gone",
];
/// The log line of a node whose handover has failed.
const COLD: &str = "slots have moved to other nodes without their keys";
/// The log line of a node whose slots have changed.
const OWNS: &str = "slots of this node slots=";

/// A fault of a node.
struct Fault {
    addr: String,
    loss: Loss,
    is_killed: bool,
    repaired: Option<Time>,
}

impl Fault {
    fn has_effect(&self, at: Time) -> bool {
        (self.loss.began..=self.repaired.map_or(Time::MAX, |end| end + AFTERWARDS)).contains(&at)
    }
}

/// The faults of nodes, and what the members have logged.
#[derive(Default)]
pub struct Losses {
    faults: Vec<Fault>,
    /// The times and texts of all log lines, in order. Each text begins with the address of its member.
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
        self.logged.sort_by_key(|(at, _)| *at);
    }

    /// Prints what all members logged before and shortly after this time.
    pub fn print_logs(&self, time: Time) {
        let near = time.saturating_sub(5000 * MILLISECOND)..time + LATE;
        let lines = self.logged.iter().filter(|(at, _)| near.contains(at));
        lines.for_each(|(at, line)| println!("{} {line}", at / 1000));
    }

    /// Returns the time, the member and the text of the lines with these words.
    pub fn lines(&self, words: &str) -> impl Iterator<Item = (Time, &str, &str)> {
        let lines = self.logged.iter().filter(move |(_, line)| line.contains(words));
        lines.map(|(at, line)| (*at, line.split(' ').next().unwrap(), line.as_str()))
    }

    /// Returns the first line about each node that was given up, with that node. Every coordinator logs it, with the same
    /// epoch; one that was frozen or cut off does so late, and no longer knows exactly which slots it had.
    pub fn given_up(&self) -> impl Iterator<Item = (Time, &str, &str)> {
        let mut known = HashSet::new();
        let lines = self.lines(LOST).map(|(at, _, line)| (at, field(line, "address"), line));
        lines.filter(move |(.., line)| known.insert((field(line, "node"), field(line, "epoch"))))
    }

    /// Returns the slots that a node had at a time, and those that no other one had. `ends` are the nodes that were lost.
    fn slots_at_stake(&self, node: &str, time: Time, ends: &[(Time, &str)]) -> SlotSet {
        let lines = self.lines(OWNS).take_while(|(at, ..)| *at <= time);
        let mut latest: BTreeMap<_, _> = lines.map(|(at, by, line)| (by, (at, line))).collect();
        let own = latest.remove(node).map(|(_, line)| ranges(line)).unwrap_or_default();
        latest.retain(|by, (at, _)| {
            !ends.iter().any(|(end, of)| of == by && (*at..=time).contains(end))
        });
        let mut slots =
            latest.values().fold(SlotSet::all(), |rest, (_, line)| rest.without(&ranges(line)));
        slots.add(&own);
        slots
    }

    /// Returns when the fault began for which the authority may give a node up at a time.
    fn cause(&self, node: &str, at: Time) -> Option<Time> {
        let has_ended = |since: Time| {
            let mut serves = self.lines(OWNS).filter(|line| line.1 == node);
            since <= at
                && !serves.any(|(then, ..)| (since + LATE..at.saturating_sub(LATE)).contains(&then))
        };
        let faults = self.faults.iter().filter(|fault| fault.addr == node);
        let faults = faults.filter(|fault| match fault.is_killed {
            true => at + LATE >= fault.loss.began && has_ended(fault.loss.ended.min(at)),
            false => {
                fault.has_effect(at)
                    && at + HEARTBEAT >= fault.loss.began + TIMEOUT_MS * MILLISECOND
            }
        });
        let stops = STOPS.iter().flat_map(|words| self.lines(words));
        let stops = stops.filter(|&(then, by, _)| by == node && has_ended(then));
        faults.map(|fault| fault.loss.began).chain(stops.map(|(then, ..)| then)).max()
    }

    /// Returns all losses that the check must allow.
    pub fn all(&self) -> Vec<Loss> {
        let killed = || self.faults.iter().filter(|fault| fault.is_killed);
        let stopped = || STOPS.iter().flat_map(|words| self.lines(words));
        let given_up = || self.given_up().filter(|&(at, node, _)| self.cause(node, at).is_some());
        let ends = stopped().chain(given_up()).map(|(at, node, _)| (at, node));
        let ends: Vec<_> =
            ends.chain(killed().map(|fault| (fault.loss.ended, &*fault.addr))).collect();
        let around = |at: Time, slots: SlotSet| Loss {
            keys: keys_in(0..KEYS, &slots),
            began: at.saturating_sub(LATE),
            ended: at + EARLY,
        };
        let mut losses = Vec::new();
        for Fault { addr, loss, .. } in killed() {
            let slots = self.slots_at_stake(addr, loss.ended, &ends);
            losses.push(Loss { keys: keys_in(loss.keys.iter().copied(), &slots), ..*loss });
        }
        losses.extend(
            stopped().map(|(at, node, _)| around(at, self.slots_at_stake(node, at, &ends))),
        );
        for (at, node, line) in given_up() {
            let loss = around(at, ranges(line));
            let began = self.cause(node, at).map_or(loss.began, |began| began.min(loss.began));
            losses.push(Loss { began, ..loss });
        }
        for (at, _, line) in self.lines(COLD) {
            let during = at.saturating_sub(HANDOVER)..at + AFTERWARDS;
            if ends.iter().any(|(end, _)| during.contains(end)) {
                losses.push(around(at, ranges(line)));
            }
        }
        losses
    }
}

fn keys_in(keys: impl Iterator<Item = usize>, slots: &SlotSet) -> Vec<usize> {
    keys.filter(|key| slots.has(slot_of(format!("key:{key}").as_bytes()))).collect()
}

/// Returns a field of a log line.
fn field<'a>(line: &'a str, name: &str) -> &'a str {
    let mut values = line.split(' ').filter_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    values.next().unwrap_or_else(|| panic!("no {name} in {line}")).trim_matches('"')
}

/// Returns the slots that a log line names.
pub fn ranges(line: &str) -> SlotSet {
    let mut slots = SlotSet::default();
    for range in field(line, "ranges").split_terminator(',') {
        let (first, last) = range.split_once('-').unwrap();
        slots.insert(first.parse().unwrap()..last.parse::<u16>().unwrap() + 1);
    }
    slots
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::harness::Cluster;
    use crate::cluster::history::{Event, What, check};

    const SECOND: Time = 1000 * MILLISECOND;
    const LOWER: &str = "ranges=\"0-99,100-8191\"";
    const UPPER: &str = "ranges=\"8192-16383\"";
    const ALL: &str = "ranges=\"0-16383\"";
    const NONE: &str = "ranges=\"\"";

    /// The node a:1 has the lower half of the slots, b:1 the upper one. Then these lines follow, at these seconds.
    fn with(lines: &[(Time, String)]) -> Losses {
        let first = [(0, format!("a:1 {OWNS} {LOWER}")), (0, format!("b:1 {OWNS} {UPPER}"))];
        let logged = first.iter().chain(lines).map(|(at, line)| (at * SECOND, line.clone()));
        Losses { faults: Vec::new(), logged: logged.collect() }
    }

    /// Lets a:1 freeze at this second.
    fn frozen(mut losses: Losses, second: Time) -> Losses {
        let (began, ended) = (second * SECOND, second * SECOND);
        losses.node_fails("a:1", false, Loss { keys: Vec::new(), began, ended });
        losses
    }

    fn lost(at: Time, slots: &str) -> (Time, String) {
        (at, format!("c:1 {LOST} node=a address=\"a:1\" epoch=5 {slots}"))
    }

    /// Lets all keys vanish around a time, and returns those that the check does not complain of.
    fn excused(losses: &Losses, at: Time) -> Vec<usize> {
        let event =
            |key, what, at| Event { key, what, invoked: at, returned: Some(at), failed: None };
        let vanishes = |key| [event(key, What::Set(1), at - 1), event(key, What::Miss, at + 1)];
        let losses = losses.all();
        (0..KEYS).filter(|&key| check(&vanishes(key), &losses).is_empty()).collect()
    }

    #[track_caller]
    fn assert_excused(losses: &Losses, second: Time, slots: &str) {
        assert_eq!(excused(losses, second * SECOND), keys_in(0..KEYS, &ranges(slots)));
    }

    #[test]
    fn a_lost_node_excuses_its_own_slots_once() {
        let losses = frozen(with(&[lost(10, LOWER), lost(20, ALL)]), 7);
        for (second, slots) in [(5, NONE), (10, LOWER), (15, NONE), (20, NONE)] {
            assert_excused(&losses, second, slots);
        }
        assert_excused(&with(&[(10, format!("b:1 {}", STOPS[0]))]), 10, UPPER);
    }

    #[test]
    fn a_node_that_is_given_up_too_early_or_without_a_fault_excuses_nothing() {
        assert_excused(&with(&[lost(10, LOWER)]), 10, NONE);
        assert_excused(&frozen(with(&[lost(10, LOWER)]), 8), 10, NONE);
    }

    #[test]
    fn a_fault_excuses_only_the_slots_of_a_killed_node() {
        for (is_killed, slots) in [(true, LOWER), (false, NONE)] {
            // No node has a lease, so none serves any key.
            let loss = Loss { keys: (0..KEYS).collect(), began: 10 * SECOND, ended: 10 * SECOND };
            let mut losses = with(&[]);
            losses.node_fails("a:1", is_killed, loss);
            assert_excused(&losses, 10, slots);
        }
    }

    #[test]
    fn a_failed_handover_is_no_excuse_without_a_lost_node() {
        let cold = (10, format!("b:1 {COLD} {UPPER}"));
        assert_excused(&with(std::slice::from_ref(&cold)), 10, NONE);
        assert_excused(&frozen(with(&[lost(5, LOWER), cold]), 1), 10, UPPER);
    }

    #[test]
    fn the_logs_name_exactly_the_slots_of_a_lost_node() {
        // The clock starts with its first use.
        let began = now();
        let (mut cluster, mut losses) = (Cluster::start(3), Losses::default());
        let victim = &mut cluster.nodes[1].server;
        let others = unserved((0..KEYS).collect(), &victim.addr);
        let own: Vec<usize> = (0..KEYS).filter(|key| !others.contains(key)).collect();
        victim.kill();
        losses.node_fails(
            &victim.addr,
            true,
            Loss { keys: (0..KEYS).collect(), began, ended: now() },
        );
        cluster.authority().wait_logged(&[LOST]);
        for member in cluster.nodes.iter().chain(&cluster.coordinators) {
            losses.read_log(&member.server.addr, &member.server.stderr());
        }
        let all = losses.all();
        assert!(!own.is_empty() && all[0].keys == own && all[1].keys == own, "{own:?} {all:?}");
    }
}
