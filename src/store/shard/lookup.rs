//! Finds the entry of a key, and removes it if it has expired.

use super::super::Budget;
use super::super::events::Classes;
use super::Shard;

impl Shard {
    /// Returns the entry of a key. An expired one is removed here and not returned.
    #[inline(always)]
    pub(in crate::store) fn find(
        &mut self,
        hash: u64,
        db: u8,
        key: &[u8],
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        self.find_live::<false>(hash, db, key, now, budget)
    }

    /// Does the same, and fetches the value if it is on disk.
    #[inline(always)]
    pub(in crate::store) fn find_value(
        &mut self,
        hash: u64,
        db: u8,
        key: &[u8],
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        let handle = self.find(hash, db, key, now, budget)?;
        self.fetch(handle, super::Fetch::Look, now, budget)
    }

    /// Does the same as [`Shard::find`], but keeps an expired entry while writes are paused. So the key may exist although this returns
    /// `None`, and must not be inserted without [`Shard::find`].
    #[inline(always)]
    pub(in crate::store) fn find_to_read(
        &mut self,
        hash: u64,
        db: u8,
        key: &[u8],
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        self.find_live::<true>(hash, db, key, now, budget)
    }

    /// Returns the entry of a key that has not expired. Changes nothing.
    #[inline(always)]
    pub(in crate::store) fn live_entry(
        &self,
        hash: u64,
        db: u8,
        key: &[u8],
        now: u64,
    ) -> Option<u32> {
        let tag = self.tags.of(db);
        let handle = self.index.find(
            hash,
            #[inline(always)]
            |handle| self.entries.is(handle, tag, key),
        )?;
        (!self.entries.meta(handle).expires() || self.is_live(handle, now)).then_some(handle)
    }

    #[inline(always)]
    fn find_live<const IS_READ: bool>(
        &mut self,
        hash: u64,
        db: u8,
        key: &[u8],
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        let tag = self.tags.of(db);
        let handle = self.index.find(
            hash,
            #[inline(always)]
            |handle| self.entries.is(handle, tag, key),
        )?;
        if self.entries.meta(handle).expires() && !self.is_live(handle, now) {
            if !(IS_READ && budget.is_paused(now)) {
                self.remove_expired(handle, hash, db, key, budget);
            }
            return None;
        }
        Some(handle)
    }

    #[cold]
    fn remove_expired(&mut self, handle: u32, hash: u64, db: u8, key: &[u8], budget: &Budget) {
        self.stats.expired += 1;
        self.as_server(|shard| shard.remove(handle, Some(hash), budget));
        self.parts.events.notify(Classes::EXPIRED, "expired", db, key);
    }
}
