//! Keeps the marks of exempt keys in line with the rules. See `store/exemptions.rs`.

use super::super::eviction::order::list;
use super::super::{Budget, Exemptions};
use super::Shard;
use std::sync::Arc;

/// What the index takes for an entry, on average. It can be a quarter of the memory of tiny keys.
const INDEX_BYTES: usize = 8;
/// Buckets, of some twelve entries each, in a step of a review.
const BUCKETS_PER_STEP: usize = 24;

/// The exempt keys of a shard.
#[derive(Default)]
pub(super) struct Exempt {
    pub(super) rules: Option<Arc<Exemptions>>,
    /// The position of the review, while some marks may be outdated.
    review: Option<u32>,
    /// The bytes that the budget counts for them.
    pub(super) charged: usize,
}

impl Shard {
    pub(in crate::store) fn exemptions(&self) -> Option<&Exemptions> {
        self.exempt.rules.as_deref()
    }

    /// Returns the number of entries that are marked as exempt.
    pub(in crate::store) fn exempt_keys(&self) -> usize {
        self.eviction.order.ends(list::EXEMPT).len
    }

    /// Returns their memory, in bytes.
    #[inline]
    pub(in crate::store) fn exempt_bytes(&self) -> usize {
        let marked = self.eviction.order.ends(list::EXEMPT);
        marked.bytes + marked.len * INDEX_BYTES
    }

    /// Returns the share of an entry in that memory.
    pub(in crate::store) fn exempt_bytes_of(&self, handle: u32) -> usize {
        if self.is_covered(handle) { self.entries.charge(handle) + INDEX_BYTES } else { 0 }
    }

    /// Returns whether the rules exempt an entry. Those of flushed databases are not.
    pub(in crate::store) fn is_covered(&self, handle: u32) -> bool {
        self.is_covered_as(handle, self.entries.is_lasting(handle))
    }

    /// Does the same as if the entry were lasting, or were not.
    #[inline]
    pub(in crate::store) fn is_covered_as(&self, handle: u32, is_lasting: bool) -> bool {
        let Some(rules) = self.exemptions() else { return false };
        let db = || self.tags.db(self.entries.meta(handle).tag());
        (is_lasting || rules.has_names())
            && db().is_some_and(|db| rules.covers(db, self.entries.key(handle), is_lasting))
    }

    /// Corrects the mark of an entry that has got another value or expiry time.
    pub(super) fn follow_write(&mut self, hash: u64, handle: u32) {
        if self.entries.is_exempt(handle) && !self.is_covered(handle) {
            self.eviction.order.remove(&mut self.entries, handle);
            self.eviction.inserted(&mut self.entries, handle, hash);
        } else if self.entries.is_lasting(handle) {
            self.review(handle);
        }
    }

    /// Adopts the current rules.
    pub(super) fn follow_exemptions(&mut self, budget: &Budget) {
        let rules = budget.exemptions();
        if rules != self.exempt.rules {
            self.exempt.rules = rules;
            self.begin_review();
        }
    }

    pub(super) fn begin_review(&mut self) {
        self.exempt.review = (self.index.len() > 0).then_some(0);
    }

    /// Corrects the marks in a few buckets. Returns false if no review is under way. The caller must charge the budget.
    pub(super) fn review_some(&mut self) -> bool {
        let is_under_way = self.exempt.review.is_some();
        for _ in 0..BUCKETS_PER_STEP {
            let Some(position) = self.exempt.review else { break };
            self.exempt.review = self.visit_bucket(position, |shard, handle| {
                shard.review(handle);
            });
        }
        is_under_way
    }

    /// Corrects the mark of an entry. Returns whether the entry is exempt.
    pub(super) fn review(&mut self, handle: u32) -> bool {
        let is_exempt = self.is_covered(handle);
        if is_exempt != self.entries.is_exempt(handle) {
            self.eviction.set_exempt(&mut self.entries, handle, is_exempt);
            if is_exempt && self.entries.is_cold(handle) {
                self.parts.tier.request_review();
            }
        }
        is_exempt
    }

    /// Returns whether all marks agree with the rules.
    #[cfg(any(test, fuzzing))]
    pub(in crate::store) fn has_current_marks(&self) -> bool {
        self.exempt.review.is_none()
    }
}
