//! Searches a store for the names of keys.

use super::sweep::{BUCKETS_PER_STEP, ScanCursor};
use super::{SHARDS, Store};

impl Store {
    /// Returns whether any entry has such a name, even one that is hidden, expired or flushed. Locks one shard at a
    /// time, briefly.
    pub(crate) fn has_name(&self, mut is_it: impl FnMut(&[u8]) -> bool) -> bool {
        let (mut scan_at, mut is_found) = (ScanCursor::default(), false);
        while !scan_at.is_end() && !is_found {
            let here = scan_at.shard();
            let mut shard = self.lock_current(here);
            for _ in 0..BUCKETS_PER_STEP {
                scan_at.bucket(&mut shard, |shard, handle| {
                    is_found |= is_it(shard.entries.key(handle));
                });
                if scan_at.shard() != here {
                    break;
                }
            }
            self.unlock(shard);
        }
        is_found
    }

    /// Returns whether a client watches a key with such a name.
    pub(crate) fn has_watched(&self, is_it: impl Fn(&[u8]) -> bool) -> bool {
        (0..SHARDS).any(|index| self.lock(index).has_watched(&is_it))
    }
}
