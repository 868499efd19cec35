//! Which shard evicts. Each shard has an eviction order of its own, and a write evicts from its own shard. Left at that,
//! some shards would keep their keys much longer than others. So a write first compares its shard with a random other
//! one, and evicts there if that one clearly has older keys.
//!
//! - On a store by slot, one slot can have most of the writes, and would only get the memory of its own shard. Shards
//!   are compared by the last use of their next key to evict. In a test, a busy slot got all of the memory with LRU, and
//!   with S3-FIFO between half and all of it.
//! - Otherwise all shards get the same share of the writes. But what a write evicts is not the size of what it adds,
//!   and the differences add up, as in a random walk. Shards are compared by their numbers of keys that may
//!   be evicted.
//!
//! If values are large, a shard may have only a few keys, and its oldest one may be the one that is being written. Then a
//! write evicts from the shard with the oldest key of all. The LFU policies and `volatile-ttl` compare the next keys of all
//! shards by their own measure instead.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// A shard with fewer keys than this has only a few.
pub(in crate::store) const FEW: usize = 32;

/// What shards are compared by, as last noted: it is read without their locks.
pub(in crate::store) struct Tails<const SHARDS: usize> {
    /// When the next key to evict was last used, in seconds since 1970.
    used_at: [AtomicU32; SHARDS],
    keys: [AtomicU32; SHARDS],
}

impl<const SHARDS: usize> Default for Tails<SHARDS> {
    fn default() -> Self {
        Tails {
            used_at: [const { AtomicU32::new(u32::MAX) }; SHARDS],
            keys: [const { AtomicU32::new(0) }; SHARDS],
        }
    }
}

impl<const SHARDS: usize> Tails<SHARDS> {
    /// Notes for how long the next key to evict from a shard has not been used; `None` if there is none.
    pub(in crate::store) fn note_idle(&self, shard: usize, idle_s: Option<u64>, now: u64) {
        let used_at = idle_s.map_or(u32::MAX, |idle_s| (now / 1000).saturating_sub(idle_s) as u32);
        self.used_at[shard].store(used_at, Relaxed);
    }

    /// Returns whether the next key of another shard has been idle for longer, by a quarter and a few seconds.
    pub(in crate::store) fn is_older(&self, other: usize, than: usize, now: u64) -> bool {
        let idle_s =
            |shard: usize| ((now / 1000) as u32).saturating_sub(self.used_at[shard].load(Relaxed));
        let idle_here_s = idle_s(than);
        idle_s(other) > idle_here_s + idle_here_s / 4 + 2
    }

    /// Returns the shard whose next key has been idle for longest; of those that are equal, the one with most keys.
    pub(in crate::store) fn oldest(&self) -> usize {
        let age = |&shard: &usize| {
            (Reverse(self.used_at[shard].load(Relaxed)), self.keys[shard].load(Relaxed))
        };
        (0..SHARDS).max_by_key(age).unwrap_or(0)
    }

    /// Notes the number of keys of a shard.
    pub(in crate::store) fn note_keys(&self, shard: usize, keys: usize) {
        self.keys[shard].store(u32::try_from(keys).unwrap_or(u32::MAX), Relaxed);
    }

    /// Returns whether a shard has more than `than` keys, by an eighth and a few.
    pub(in crate::store) fn has_more(&self, shard: usize, than: usize) -> bool {
        self.keys[shard].load(Relaxed) as usize > than + than / 8 + 8
    }
}
