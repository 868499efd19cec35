//! The checks during a history.

use super::executor::{self, Process};
use super::keys::Keys;
use super::standbys::Streams;
use crate::cluster::{ClusterId, Epoch, Fence, Grant, NodeId, Table};
use crate::membership::raft::{self, Stored};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// After a directory was lost, stored tables are not checked for this long.
const LOST_US: u64 = 5_000_000;

/// The default of `cluster-node-timeout`, less the errors of clocks and the delays of grants.
const PATIENCE_US: u64 = 12_000_000;

/// What members have done, and the first violation.
#[derive(Default)]
pub(super) struct Audit {
    /// The slots to check.
    pub(super) slots: Vec<u16>,
    /// The fence of each node's process.
    pub(super) fences: BTreeMap<Process, Arc<Fence>>,
    pub(super) keys: Keys,
    pub(super) streams: Streams,
    pub(super) takeovers: usize,
    /// The process of each incarnation of a node, and when it last got a grant.
    pub(super) heard: BTreeMap<(NodeId, u64), (Process, u64)>,
    /// When heartbeats were sent, by sender and its own clock.
    sent: BTreeMap<(Process, u64), u64>,
    tables: BTreeMap<Epoch, Table>,
    /// The id of the cluster in the first table of the group that a node used.
    cluster: Option<Option<ClusterId>>,
    /// The first and the last epoch that the leader of each term granted.
    granted: BTreeMap<u64, (Epoch, Epoch)>,
    /// The directories of coordinators, by their address.
    pub(super) dirs: BTreeMap<String, PathBuf>,
    pub(super) lost_us: Option<u64>,
    /// The address of the coordinator that granted last.
    pub(super) leader: Option<String>,
    pub(super) wrong: Option<String>,
}

impl Audit {
    pub(super) fn note(&mut self, wrong: impl FnOnce() -> String) {
        if self.wrong.is_none() {
            self.wrong = Some(format!("{} us: {}", executor::now_us(), wrong()));
        }
    }

    pub(super) fn sent(&mut self, process: Process, sent_ms: u64) {
        self.sent.insert((process, sent_ms), executor::now_us());
    }

    /// Returns how many nodes serve a slot now.
    fn primaries(&self, slot: u16) -> usize {
        let serves = |&(&process, fence): &(&Process, &Arc<Fence>)| {
            executor::is_alive(process) && fence.check(slot, executor::local_ms(process)).is_ok()
        };
        self.fences.iter().filter(serves).count()
    }

    /// Checks that no two nodes serve the same slot.
    pub(super) fn check_primaries(&mut self) {
        if let Some(slot) = self.slots.iter().copied().find(|&slot| self.primaries(slot) > 1) {
            self.note(|| format!("two nodes serve slot {slot}"));
        }
    }

    /// Reads and writes the keys that a node serves.
    pub(super) fn use_keys(&mut self, process: Process) {
        let Some(fence) = self.fences.get(&process) else { return };
        let now_ms = executor::local_ms(process);
        let mut served =
            self.slots.iter().copied().filter(|&slot| fence.check(slot, now_ms).is_ok());
        if let Some(slot) = served.find(|&slot| self.keys.overwrite(process, slot)) {
            self.note(|| format!("a stale value is served in slot {slot}"));
        }
    }

    pub(super) fn is_served(&self) -> bool {
        self.slots.iter().all(|&slot| self.primaries(slot) == 1)
    }

    /// Returns the time until the first lease of a node ends, in milliseconds.
    pub(super) fn shortest_lease_ms(&self) -> u64 {
        let left = |(&process, fence): (&Process, &Arc<Fence>)| {
            fence.until_ms().saturating_sub(executor::local_ms(process))
        };
        self.fences.iter().map(left).min().unwrap_or(0)
    }

    pub(super) fn tables(&self) -> usize {
        self.tables.len()
    }

    /// Records the table that a node uses.
    pub(super) fn adopted(&mut self, table: &Table) {
        if !self.tables.contains_key(&table.epoch) {
            self.check_losses(table);
        }
        let known = self.tables.entry(table.epoch).or_insert_with(|| table.clone());
        if known != table {
            let epoch = table.epoch;
            self.note(|| format!("there are two tables of epoch {epoch}"));
        }
    }

    /// Checks that a new table has not given up a node whose process runs, and was heard not long ago.
    fn check_losses(&mut self, table: &Table) {
        for loss in table.losses.iter().filter(|loss| loss.epoch == table.epoch) {
            let before = self.tables.range(..table.epoch).next_back();
            let tenure = before.and_then(|(_, before)| before.tenure_of(loss.id));
            let heard = tenure.and_then(|tenure| self.heard.get(&(loss.id, tenure.incarnation)));
            if heard.is_some_and(|&(process, at)| {
                executor::is_alive(process) && executor::now_us() < at + PATIENCE_US
            }) {
                self.note(|| format!("{} is given up, although it runs", loss.address));
            }
        }
    }

    /// Checks that the tables of the group always name the same cluster.
    pub(super) fn belongs_to(&mut self, cluster: Option<ClusterId>) {
        let first = *self.cluster.get_or_insert(cluster);
        if first != cluster {
            self.note(|| format!("the cluster has changed its id from {first:?} to {cluster:?}"));
        }
    }

    /// Records a grant from the leader of a term that a node has received. `led_us` contains the time of each leader's
    /// first grant.
    pub(super) fn granted(
        &mut self,
        process: Process,
        grant: &Grant,
        term: u64,
        leader: &str,
        led_us: &BTreeMap<u64, u64>,
    ) {
        self.leader = Some(leader.to_owned());
        let sent_us = self.sent.get(&(process, grant.sent_ms)).copied().unwrap_or(0);
        if let Some((next, _)) = led_us.range(term + 1..).find(|&(_, &at)| sent_us > at) {
            self.note(|| {
                format!("the leader of term {term} granted what was asked when that of term {next} had granted")
            });
        }
        let epoch = grant.epoch;
        let (first, last) = self.granted.entry(term).or_insert((epoch, epoch));
        (*first, *last) = (epoch.min(*first), epoch.max(*last));
        let mut before = 0;
        let mut is_back = false;
        for &(first, last) in self.granted.values() {
            is_back |= first < before;
            before = before.max(last);
        }
        if is_back {
            self.note(|| {
                format!("a table was forgotten by the leader of a later term than {term}")
            });
        }
        if !self.tables.contains_key(&epoch) {
            self.check_majority(epoch, leader);
        }
    }

    /// Checks that a majority of the voters has a table on disk.
    fn check_majority(&mut self, epoch: Epoch, leader: &str) {
        if self.lost_us.is_some_and(|at| executor::now_us() < at + LOST_US) {
            return;
        }
        let Some(leaders) = self.dirs.get(leader).and_then(|dir| raft::stored(dir)) else {
            return;
        };
        let all: Vec<Stored> = self.dirs.values().filter_map(|dir| raft::stored(dir)).collect();
        let have = |id: &u64| all.iter().any(|one| one.id == *id && one.has(epoch));
        let few = |voters: &&std::collections::BTreeSet<u64>| {
            2 * voters.iter().filter(|id| have(id)).count() <= voters.len()
        };
        // While the voters change, the previous ones may have decided alone.
        if leaders.voters.iter().filter(few).count() == leaders.voters.len() {
            self.note(|| format!("the table of epoch {epoch} is used before a majority has it"));
        }
    }
}
