//! What the copier of a leaving node does besides: it tracks progress, and decides when keys fit nowhere.

use super::losses::Uncopied;
use super::{Copier, Destination, Running, moves};
use crate::cluster::{HEARTBEAT_MS, LEASE_MS, SlotSet, Table, Transfers};
use std::sync::atomic::Ordering::Relaxed;

/// The time that the leader has to find another node for refused slots. If it is down, the lease ends before.
const DETOUR_MS: u64 = LEASE_MS + HEARTBEAT_MS;
/// Maximum number of runs in each list of a report, which must fit into a heartbeat.
const RUNS_MAX: usize = 4096;

/// The state of a leaving node.
#[derive(Default)]
pub(super) struct Drain {
    /// The number of slots that have moved.
    pub(super) moved: usize,
    /// Since when only slots remain that do not fit.
    stuck_ms: Option<u64>,
    /// The value of `moved` when refused slots were last tried again.
    retried_at: Option<usize>,
    /// No node has room for the remaining slots, so they move with the keys that fit.
    pub(super) is_out_of_room: bool,
}

impl Copier {
    /// Called when the node is leaving: all of its slots must move.
    pub(crate) fn leave(&mut self, now_ms: u64) {
        self.drain = Some(Drain::default());
        if self.cluster.forbids_eviction.load(Relaxed) {
            // Their next primaries have not been told so.
            self.transfers.retain(|running| running.is_asked);
        }
        self.cluster.set_draining(true);
        self.progress_ms = now_ms;
        self.retry(now_ms, false);
    }

    /// Returns whether no node has room for the remaining slots.
    pub(crate) fn is_out_of_room(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| drain.is_out_of_room)
    }

    /// Returns whether the next step of the drain is up to the leader: a copy is ready, or nothing is to be copied.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.has_moves() || self.transfers.iter().any(|running| running.progress.borrow().is_ready)
    }

    /// Returns when the drain last made progress. The handovers of the `suspended` slots make none.
    pub(crate) fn progress_ms(&mut self, now_ms: u64, table: &Table, suspended: &SlotSet) -> u64 {
        self.note_steps(now_ms);
        // The leader takes no slots while those of another node are between two primaries.
        let has_next = |next: u16| table.members.contains_key(&next);
        let moving = table.slots.iter().filter(|(_, slot)| slot.next.is_some_and(has_next));
        if self.is_waiting() && moving.flat_map(|(run, _)| run).any(|slot| !suspended.has(slot)) {
            self.progress_ms = now_ms;
        }
        self.progress_ms
    }

    /// Gives up the search for room if only slots remain that every node has refused twice. A node with exempt keys
    /// goes on asking instead, unless its process `is_ending`: the operator can still make room.
    pub(crate) fn check_room(&mut self, now_ms: u64, has_lease: bool, is_ending: bool) {
        let (mut all, mut stuck) = (SlotSet::default(), SlotSet::default());
        for Destination { slots, refused, .. } in self.destinations.values() {
            all.add(slots);
            stuck.add(&slots.and(refused));
        }
        self.transfers.iter().for_each(|running| stuck.add(&running.progress.borrow().too_long));
        let is_stuck = has_lease && !all.is_empty() && all.without(&stuck).is_empty();
        let Some(drain) = self.drain.as_mut().filter(|drain| !drain.is_out_of_room) else { return };
        drain.stuck_ms = is_stuck.then(|| drain.stuck_ms.unwrap_or(now_ms));
        if drain.stuck_ms.take_if(|since| now_ms >= *since + DETOUR_MS).is_none() {
            return;
        }
        drain.is_out_of_room = drain.retried_at.replace(drain.moved) == Some(drain.moved);
        if !is_ending && self.forced_ms.is_none() && self.node.store.budget.exempt() > 0 {
            // Without progress, the time for the handover would run out, and the keys would be abandoned.
            (drain.is_out_of_room, self.progress_ms) = (false, now_ms);
        }
        if !drain.is_out_of_room {
            // The room may have been taken by abandoned copies, or kept for a slot that went elsewhere.
            self.forget_refusals();
        }
    }

    /// Ends all transfers, and counts the keys of slots as lost, as the node cannot hand them over any more.
    pub(crate) fn abandon(&mut self, slots: SlotSet) {
        self.transfers.clear();
        self.destinations.clear();
        self.hand_over_by_ms = None;
        if !slots.is_empty() {
            let uncopied = Uncopied { slots, ..Uncopied::default() };
            uncopied.count(&self.node.store, &self.lost, &self.news);
        }
    }

    /// Returns the percentage that is copied, while there is something to copy.
    pub(super) fn percent(&self) -> Option<u8> {
        let percent = |running: &Running| running.progress.borrow().percent;
        let Some(Drain { moved, .. }) = self.drain else {
            let surveys = self.destinations.values().filter(|to| to.survey.is_some());
            return self.transfers.iter().map(percent).chain(surveys.map(|_| 0)).min();
        };
        let left: usize = self.destinations.values().map(|to| to.slots.len()).sum();
        let begun = self.transfers.iter().map(|one| one.slots.len() * usize::from(percent(one)));
        (left > 0).then(|| ((100 * moved + begun.sum::<usize>()) / (moved + left)).min(100) as u8)
    }

    /// Returns what the leader needs for its plan, and the losses.
    pub(crate) fn report(&self, now_ms: u64) -> Transfers {
        let refused = self.destinations.iter().flat_map(|(&to, one)| moves(&one.refused, to));
        let refused = refused.take(RUNS_MAX).collect();
        let mut report = Transfers { refused, lost: self.lost().keys, ..Transfers::default() };
        if self.drain.is_some() {
            let begun = self.transfers.iter().flat_map(|running| moves(&running.slots, running.to));
            report.under_way = begun.take(RUNS_MAX).collect();
            let failing = self.destinations.iter().filter(|(_, to)| to.failures.is_current(now_ms));
            report.failing = failing.map(|(&to, _)| to).take(RUNS_MAX).collect();
        }
        report
    }
}
