//! Evicts before and after a script or transaction, but not while it runs. Otherwise a key could disappear between two
//! of its commands: HSET after EXISTS would leave a hash without its other fields and without its TTL.

use super::Keyspace;
use crate::store::{Budget, Error, Policy};

/// A script or transaction may exceed the limit by this fraction of it, but at least by `DEFERRED_MIN` bytes. Further
/// writes evict keys: the system would otherwise end the process, with all keys.
const DEFERRED_PART: u64 = 16;
const DEFERRED_MIN: u64 = 8 << 20;

/// Returns by how many bytes memory may exceed its limit for a moment.
pub(super) fn overdraft(budget: &Budget) -> u64 {
    (budget.limit() / DEFERRED_PART).max(DEFERRED_MIN)
}

/// The eviction that a script or transaction has deferred.
pub(super) struct Deferred {
    /// The memory of its writes that did not fit, in bytes.
    bytes: usize,
    /// By how many bytes memory exceeded the limit when it began.
    excess: u64,
    /// Memory was full when it began, and the policy found nothing to evict.
    is_full: bool,
}

impl Keyspace<'_> {
    /// Evicts what exceeds the limit, and defers further eviction. Returns whether the caller must call
    /// [`Keyspace::resume_eviction`]: not if eviction is deferred already, as for a script in a transaction.
    #[inline]
    pub(crate) fn defer_eviction(&mut self) -> bool {
        if self.deferred.is_some() {
            return false;
        }
        // While writes are paused, this may only read.
        let must_evict =
            |budget: &Budget| budget.excess(0) > 0 && evicts(budget) && !budget.is_paused(self.now);
        let is_over = self.store.is_some_and(|store| must_evict(&store.budget));
        let is_full = is_over && self.free_room(0).is_err();
        let excess = self.store.filter(|_| is_over).map_or(0, |store| store.budget.excess(0));
        self.deferred = Some(Deferred { bytes: 0, excess, is_full });
        true
    }

    /// Evicts for the writes since [`Keyspace::defer_eviction`].
    #[inline]
    pub(crate) fn resume_eviction(&mut self) {
        if let Some(Deferred { bytes: bytes @ 1.., .. }) = self.deferred.take() {
            // If the policy finds nothing to evict, the next write is refused.
            self.evict(0, bytes).ok();
        }
    }

    /// Admits or refuses a write of `need` bytes that does not fit, without evicting. Returns `None` if keys have to be
    /// evicted now.
    pub(super) fn defer(&mut self, need: usize, budget: &Budget) -> Option<Result<(), Error>> {
        let deferred = self.deferred.as_mut().filter(|_| evicts(budget))?;
        let grown = budget.excess(need).saturating_sub(deferred.excess);
        if grown > overdraft(budget) {
            return None;
        }
        // Writes may take more memory than the size of their arguments.
        deferred.bytes = deferred.bytes.saturating_add(need).max(grown as usize);
        Some(if deferred.is_full { Err(Error::OutOfMemory) } else { Ok(()) })
    }
}

fn evicts(budget: &Budget) -> bool {
    budget.policy() != Policy::NoEviction
}
