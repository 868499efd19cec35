//! The cold order, which continues the other lists at their old end. See `store/tier.rs`.

use super::order::list;
use super::{Eviction, PROBES_MAX, Policy, Sample, stamp};
use crate::store::arena::NONE;
use crate::store::budget::Budget;
use crate::store::entry::Entries;
use crate::store::index::Index;
use crate::store::wheel::Wheel;

impl Eviction {
    #[inline]
    pub(in crate::store) fn has_cold(&self) -> bool {
        self.order.ends(list::COLD).len > 0
    }

    /// Returns the entry that leaves the other lists next. The sampling policies go by the last use here: among many cold
    /// entries, samples would hardly find the others.
    pub(in crate::store) fn next_to_demote(&mut self, entries: &mut Entries) -> Option<u32> {
        self.order.settle(entries);
        match self.policy {
            Policy::AllkeysS3fifo => self.quickly_demoted(entries),
            _ => self.oldest(entries),
        }
    }

    /// Returns the memory of the entries in the other lists.
    pub(in crate::store) fn bytes_to_demote(&self) -> usize {
        [list::SMALL, self.current(), self.former()]
            .map(|it| self.order.ends(it).bytes)
            .iter()
            .sum()
    }

    /// Makes an entry the last one to leave the other lists.
    pub(in crate::store) fn pass_over(&mut self, entries: &mut Entries, handle: u32) {
        self.order.unlink(entries, handle);
        self.order.push_newest(entries, self.current(), handle);
    }

    /// Moves an entry to the cold order. Keys that arrive from elsewhere come in no order, so with `is_by_age` the entry
    /// gets the place of its idle time.
    pub(in crate::store) fn demote(
        &mut self,
        (entries, index): (&mut Entries, &Index),
        (hash, handle): (u64, u32),
        is_by_age: bool,
        now: u64,
    ) {
        self.evicted(entries, handle, hash);
        self.order.unlink(entries, handle);
        let newest = self.order.ends(list::COLD).newest;
        let idle_s = |handle| stamp::idle_s(entries.stamp(handle), now);
        let is_older = is_by_age && newest != NONE && idle_s(handle) > idle_s(newest);
        self.order.push_newest(entries, list::COLD, handle);
        if is_older {
            let anchors = self.cold_anchors.get_or_insert_default();
            anchors.reorder((&mut self.order, entries, index), (hash, handle), now);
        }
    }

    /// Makes an entry of the cold order the next one to leave the other lists again.
    pub(in crate::store) fn undo_demotion(&mut self, entries: &mut Entries, handle: u32) {
        self.order.unlink(entries, handle);
        if self.wants(entries, handle) {
            self.order.push_oldest(entries, self.current(), handle);
        }
    }

    /// Makes an entry of the cold order the newest one there if its value is on disk, and otherwise of all.
    pub(in crate::store) fn renew_cold(&mut self, entries: &mut Entries, handle: u32) {
        self.order.unlink(entries, handle);
        if self.wants(entries, handle) {
            let list = if entries.is_cold(handle) { list::COLD } else { self.current() };
            self.order.push_newest(entries, list, handle);
        }
    }

    /// Takes an entry out of the cold order if a new policy does not evict it. Returns whether it has.
    pub(in crate::store) fn dismiss_cold(&mut self, entries: &mut Entries, handle: u32) -> bool {
        let is_unwanted = entries.list(handle) == list::COLD && !self.wants(entries, handle);
        if is_unwanted {
            self.order.unlink(entries, handle);
        }
        is_unwanted
    }

    /// Returns the entry of the cold order that the policy evicts next.
    pub(in crate::store) fn cold_victim(
        &mut self,
        entries: &mut Entries,
        parts: (&Index, &Wheel),
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        for _ in 0..PROBES_MAX {
            if !self.has_cold() || !self.dismiss_cold(entries, self.order.ends(list::COLD).oldest) {
                break;
            }
        }
        let oldest = self.has_cold().then(|| self.order.ends(list::COLD).oldest)?;
        let sample = |samples| Sample { samples, is_cold: true };
        let sampled = match self.policy {
            Policy::AllkeysRandom | Policy::VolatileRandom => {
                self.sampled(entries, parts, sample(1), |_, _| fastrand::u64(..))
            }
            Policy::AllkeysLfu | Policy::VolatileLfu | Policy::VolatileTtl => {
                let rank = |entries: &Entries, handle| self.rank(entries, handle, now, budget);
                self.sampled(entries, parts, sample(budget.samples()), rank)
            }
            _ => None,
        };
        let victim = sampled.filter(|&it| entries.list(it) == list::COLD).unwrap_or(oldest);
        (!budget.policy().is_volatile() || entries.meta(victim).expires()).then_some(victim)
    }

    /// Returns for how long the oldest entry of the cold order has not been used, in seconds.
    pub(in crate::store) fn cold_idle_s(&self, entries: &Entries, now: u64) -> Option<u64> {
        self.has_cold()
            .then(|| stamp::idle_s(entries.stamp(self.order.ends(list::COLD).oldest), now))
    }
}
