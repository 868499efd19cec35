//! Finds a machine that is alive, but so slow that it holds up the others.
//!
//! Coordinators time their heartbeats to nodes, and primaries their rounds to standbys. Each member tells the leader the
//! nodes that answer it late. A slow machine may find all others slow, so the leader believes what most other machines
//! say, and names only a machine that is much slower than the rest.

use super::machines::Location;
use crate::cluster::table::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The round trips of this period count.
const WINDOW_MS: u64 = 8000;
/// With fewer round trips, a single pause would make a node slow.
const SAMPLES_MIN: usize = 8;
/// A machine is named from this delay on, if that is also so many times the usual one. It stays so down to half of both.
const SLOW_MS: u16 = 50;
const FACTOR: u16 = 4;
/// A machine is named when it has been slow for this long. If all become slow, the first reports may concern only one.
const LASTING_MS: u64 = 4000;
/// Shorter delays are not reported, which keeps heartbeats small.
const REPORTED_MS: u16 = SLOW_MS / FACTOR;

/// How long a node takes to answer: a quarter of the recent round trips were at least this long.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Delay {
    node: NodeId,
    ms: u16,
}

struct Sample {
    at_ms: u64,
    ms: u16,
}

/// The recent round trips from one member to nodes.
#[derive(Default)]
pub(crate) struct RoundTrips(Mutex<BTreeMap<NodeId, VecDeque<Sample>>>);

impl RoundTrips {
    pub(crate) fn note(&self, node: NodeId, ms: u128, now_ms: u64) {
        let ms = u16::try_from(ms).unwrap_or(u16::MAX);
        self.0.lock().entry(node).or_default().push_back(Sample { at_ms: now_ms, ms });
    }

    /// Drops old round trips, and returns the delays that are worth a report.
    pub(crate) fn delays(&self, now_ms: u64) -> Vec<Delay> {
        let mut delays = Vec::new();
        self.0.lock().retain(|&node, samples| {
            while samples.pop_front_if(|it| it.at_ms + WINDOW_MS <= now_ms).is_some() {}
            let mut late: Vec<u16> =
                samples.iter().map(|it| it.ms).filter(|&ms| ms >= REPORTED_MS).collect();
            late.sort_unstable_by_key(|&ms| std::cmp::Reverse(ms));
            let quartile = late.get(samples.len() / 4).filter(|_| samples.len() >= SAMPLES_MIN);
            delays.extend(quartile.map(|&ms| Delay { node, ms }));
            !samples.is_empty()
        });
        delays
    }
}

/// What the leader knows of a member that is up.
pub(crate) struct Witness<'a> {
    pub(crate) id: NodeId,
    pub(crate) location: &'a Location,
    pub(crate) is_coordinator: bool,
    pub(crate) has_slots: bool,
    pub(crate) delays: &'a [Delay],
}

/// Returns the lower median, or 0.
fn median(numbers: impl Iterator<Item = u16>) -> u16 {
    let mut numbers: Vec<u16> = numbers.collect();
    numbers.sort_unstable();
    numbers.get(numbers.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

/// Returns the machines that hold up the others. `named` are those that did so at the last check.
pub(crate) fn slow_machines(members: &[Witness<'_>], named: &[String]) -> Vec<String> {
    let machine_of: BTreeMap<_, _> =
        members.iter().map(|it| (it.id, &*it.location.machine)).collect();
    let with_slots: BTreeSet<&str> =
        members.iter().filter(|it| it.has_slots).map(|it| &*it.location.machine).collect();
    // By machine, the delay that each other machine sees. A coordinator that reports none has short round trips.
    let mut seen: BTreeMap<&str, BTreeMap<&str, u16>> = BTreeMap::new();
    for member in members {
        let own = &*member.location.machine;
        let prompt = with_slots.iter().filter(|_| member.is_coordinator).map(|&it| (it, 0));
        let late = member.delays.iter().filter_map(|it| Some((*machine_of.get(&it.node)?, it.ms)));
        for (machine, ms) in prompt.chain(late).filter(|&(machine, _)| machine != own) {
            let longest = seen.entry(machine).or_default().entry(own).or_default();
            *longest = ms.max(*longest);
        }
    }
    let is_slow = |machine: &str, by: &BTreeMap<&str, u16>| {
        // What the others see of each other. With two machines, only what this one sees of the other can tell.
        let others = seen.iter().filter(|(other, _)| **other != machine).flat_map(|(_, by)| by);
        let mut usual: Vec<u16> = others
            .filter(|(by, _)| **by != machine || seen.len() == 2)
            .map(|(_, &ms)| ms)
            .collect();
        usual.sort_unstable();
        let least = usual.get(usual.len() / 2).map(|ms| ms.saturating_mul(FACTOR).max(SLOW_MS));
        let part = if named.iter().any(|it| it == machine) { 2 } else { 1 };
        least.is_some_and(|least| median(by.values().copied()) >= least / part)
    };
    seen.iter().filter(|(machine, by)| is_slow(machine, by)).map(|it| it.0.to_string()).collect()
}

/// Since when the leader has found machines slow.
#[derive(Default)]
pub(crate) struct Suspects(BTreeMap<String, u64>);

impl Suspects {
    /// Takes the machines that are slow now. Returns those that have been so for a while, or are `named` already.
    pub(crate) fn confirm(
        &mut self,
        slow: Vec<String>,
        named: &[String],
        now_ms: u64,
    ) -> Vec<String> {
        self.0.retain(|machine, _| slow.contains(machine));
        let mut is_lasting = |machine: &String| {
            now_ms >= *self.0.entry(machine.clone()).or_insert(now_ms) + LASTING_MS
        };
        slow.into_iter().filter(|it| is_lasting(it) || named.contains(it)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three servers, whose coordinators see these delays to the three nodes.
    fn named(seen: [[u16; 3]; 3], before: &[String]) -> Vec<String> {
        let node = |at: usize| NodeId([at as u8; 20]);
        let locations =
            ["a", "b", "c"].map(|it| Location { machine: it.into(), ..Location::default() });
        let delays = seen.map(|row| [0, 1, 2].map(|at| Delay { node: node(at), ms: row[at] }));
        let member = |at: usize| Witness {
            id: node(at),
            location: &locations[at],
            is_coordinator: true,
            has_slots: true,
            delays: &delays[at],
        };
        slow_machines(&[0, 1, 2].map(member), before)
    }

    #[test]
    fn only_a_machine_that_the_others_wait_for_is_named() {
        assert_eq!(named([[0, 0, 140], [0, 0, 150], [0, 0, 0]], &[]), ["c"]);
        // A machine with a slow network finds all others slow.
        assert_eq!(named([[0, 90, 90], [90, 0, 1], [90, 1, 0]], &[]), ["a"]);
        assert!(named([[0, 80, 140], [100, 0, 150], [90, 70, 0]], &[]).is_empty());
        assert!(named([[0, 0, 140], [0, 0, 0], [0, 0, 0]], &[]).is_empty());
        // Machines that stand still at the same moments do not notice each other.
        assert!(named([[0, 0, 140], [120, 0, 150], [130, 0, 0]], &[]).is_empty());
        let recovering = [[0, 0, 30], [0, 0, 30], [0, 0, 0]];
        assert!(named(recovering, &[]).is_empty());
        assert_eq!(named(recovering, &["c".to_owned()]), ["c"]);
    }

    #[test]
    fn a_single_pause_is_no_delay() {
        let (trips, node) = (RoundTrips::default(), NodeId([1; 20]));
        (0..40).for_each(|at| trips.note(node, if at == 9 { 900 } else { 1 }, 125 * at));
        assert!(trips.delays(5000).is_empty());
        (0..16).for_each(|at| trips.note(node, 100, 5000 + 250 * at));
        assert_eq!(trips.delays(9000), [Delay { node, ms: 100 }]);
        assert!(trips.delays(20_000).is_empty());
    }
}
