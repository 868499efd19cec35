//! Keeps clients' writes of exempt keys below their ceiling. See `store/exemptions.rs`.

use super::Keyspace;
use crate::store::{Error, SHARDS, needed};

impl Keyspace<'_> {
    /// Returns whether a key of the selected database is never evicted.
    pub(crate) fn is_exempt(&self, key: &[u8]) -> bool {
        self.is_exempt_in(self.db, key)
    }

    pub(super) fn is_exempt_in(&self, db: u8, key: &[u8]) -> bool {
        let Some(store) = self.store.filter(|it| it.budget.has_exemptions()) else { return false };
        // The rules of the budget have a lock that all workers share.
        match self.guards.iter().flatten().next() {
            Some(shard) => shard.exemptions().is_some_and(|rules| rules.covers(db, key)),
            None => store.budget.exemptions().is_some_and(|rules| rules.covers(db, key)),
        }
    }

    /// Returns whether exempt keys have no room for a write of `bytes` bytes.
    #[inline]
    pub(crate) fn is_near_ceiling(&self, bytes: usize) -> bool {
        self.store.is_some_and(|store| {
            store.budget.has_exemptions() && store.budget.exceeds_ceiling(needed(bytes))
        })
    }

    /// Admits a write that makes exempt keys grow by `bytes`.
    ///
    /// # Errors
    /// Out of memory if they would exceed their ceiling.
    pub(crate) fn check_ceiling(&self, bytes: usize) -> Result<(), Error> {
        let is_refused =
            bytes > 0 && self.is_near_ceiling(bytes) && !self.admits_all && !self.is_copying;
        if is_refused { Err(Error::OutOfMemory) } else { Ok(()) }
    }

    /// Makes room for `bytes` more bytes of a key, which may be exempt.
    ///
    /// # Errors
    /// As [`Keyspace::check_ceiling`] and [`Keyspace::make_room`].
    pub(crate) fn make_room_for(&mut self, key: &[u8], bytes: usize) -> Result<(), Error> {
        if self.is_near_ceiling(bytes) && self.is_exempt(key) {
            self.check_ceiling(bytes)?;
        }
        self.make_room(bytes)
    }

    /// Returns the number of exempt keys.
    pub(crate) fn exempt_keys(&mut self) -> u64 {
        let of_shard = |index| self.with_shard(index, |_, shard| shard.exempt_keys() as u64);
        (0..SHARDS).filter_map(of_shard).sum()
    }
}
