//! The memory usage of a shard.

use super::super::meta::header_bytes;
use super::Shard;
use crate::slot::SlotSet;
use crate::store::SHARDS;

impl Shard {
    /// Returns the size of entries and index, without large values, in bytes.
    pub(in crate::store) fn cell_bytes(&self) -> usize {
        self.entries.arena.live() + self.index.bytes()
    }

    /// Returns the size of large values, in bytes.
    pub(in crate::store) fn large_bytes(&self) -> usize {
        self.entries.bytes() - self.entries.arena.live()
    }

    /// Returns the memory that the shard takes, in bytes.
    pub(in crate::store) fn footprint(&self) -> usize {
        self.entries.bytes() + self.index.bytes() + self.bookkeeping()
    }

    /// Returns the number of entries that the policy may evict, including those that have expired or were flushed.
    pub(in crate::store) fn evictable(&self) -> usize {
        if self.exempt_keys() > 0 {
            self.eviction.listed()
        } else if self.eviction.policy().is_volatile() {
            self.wheel.len()
        } else {
            self.index.len()
        }
    }

    /// Returns the number of keys in some hash slots, of all databases. `number` is that of the shard. On a store that
    /// is not by slot, returns the number of all keys.
    pub(in crate::store) fn keys_of(&self, number: usize, slots: &SlotSet) -> usize {
        let (mut count, mut from) = (0, number as u16);
        while let Some(slot) = slots.next_by::<SHARDS>(from) {
            match self.index.len_of(slot) {
                Some(len) => count += len,
                None => return self.index.len(),
            }
            from = slot + SHARDS as u16;
        }
        count
    }

    /// Returns the number of bytes that are neither keys nor values: the index, headers of entries, and
    /// bookkeeping.
    pub(in crate::store) fn overhead(&self) -> usize {
        let expiring: u64 = self.dbs.iter().map(|db| db.expires).sum();
        let headers = header_bytes(self.index.len(), expiring as usize);
        self.index.bytes() + self.bookkeeping() + headers
    }

    /// Returns the size of what belongs to no entry: for the policy, for collections that need upkeep, and for tracked
    /// keys.
    fn bookkeeping(&self) -> usize {
        self.eviction.bytes() + self.upkeep.bytes() + self.followers.bytes
    }
}
