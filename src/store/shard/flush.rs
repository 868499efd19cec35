//! Flushes a shard or one database of it, and swaps two databases.

use super::super::reaper::Free;
use super::super::{Budget, Policy};
use super::Shard;
use smallvec::SmallVec;

/// A shard of up to this many bytes is freed at once, not by the reaper.
const BYTES_FREED_MAX: usize = 64 << 10;
/// Runs that the reaper releases at a time.
const RUNS_PER_SLICE: usize = 256;
/// Buckets, of some twelve entries each, that a tick or an eviction searches for entries of flushed databases.
const BUCKETS_PER_TICK: usize = 24;
const BUCKETS_PER_EVICTION: usize = 2;
/// Searches as long as that of a tick before a write is refused.
const SEARCHES_MAX: usize = 10;

/// Number of entries left of flushed databases, and the position of the search for them.
#[derive(Default)]
pub(super) struct Dead {
    keys: u64,
    position: u32,
    /// The former tag of the database that was flushed last. Its directory, if it has one, saves the search.
    listed: Option<u8>,
}

impl Shard {
    /// Returns whether a database can be flushed at once. If not, entries of earlier flushes must be removed first.
    pub(in crate::store) fn can_flush(&self, db: u8) -> bool {
        let is_unused = |tag: usize| self.dbs[tag].keys == 0;
        self.db(db).keys == 0 || self.has_no_other(db) || self.tags.free(is_unused).is_some()
    }

    fn has_no_other(&self, db: u8) -> bool {
        self.db(db).keys + self.dead.keys == self.index.len() as u64
    }

    /// Removes all keys of one database, or of all. Entries that are not freed at once are in no database any more;
    /// [`Shard::sweep_dead`] and evictions remove them.
    pub(in crate::store) fn flush(&mut self, db: Option<u8>, policy: Policy, budget: &Budget) {
        self.touch_flushed(db);
        self.note_all_changed();
        self.forget_readers(budget);
        match db {
            Some(db) if !self.has_no_other(db) => {
                while !self.can_flush(db) {
                    self.sweep_dead(budget);
                }
                let keys = self.db(db).keys;
                if let Some(tag) = self.tags.free(|tag| self.dbs[tag].keys == 0)
                    && keys > 0
                {
                    let old = self.tags.replace(db, tag);
                    self.followers.watched.retag(|of| if of == old { tag } else { of });
                    self.dead.keys += keys;
                    self.dead.listed = Some(old);
                    self.stats.changes += keys;
                }
            }
            _ => {
                self.end_moments();
                let new = Shard::new(self.parts.clone(), policy, budget);
                let mut old = std::mem::replace(self, new);
                // Dictionaries have pieces of the values, and must not wait for the reaper.
                old.entries.compressed = Default::default();
                old.report_saved(budget);
                old.report_cold_as(Default::default());
                budget.release(old.charged);
                budget.note_garbage(old.charged_garbage, 0);
                budget.note_exempt(old.exempt.charged, 0);
                self.stats = old.stats;
                self.ages = old.ages.clone();
                self.reported_reads = old.reported_reads;
                self.garbage = std::mem::take(&mut old.garbage);
                // The watches name databases by the tags that these have now.
                std::mem::swap(&mut self.tags, &mut old.tags);
                self.followers = std::mem::take(&mut old.followers);
                self.stats.changes += old.index.len() as u64 - old.dead.keys;
                if old.charged > BYTES_FREED_MAX {
                    self.garbage.push(Box::new(old));
                }
            }
        }
    }

    /// Touches the watches on keys that are about to be flushed.
    fn touch_flushed(&mut self, db: Option<u8>) {
        for (tag, key) in self.followers.watched.all() {
            if self.has(tag, &key) && db.is_none_or(|db| self.tags.of(db) == tag) {
                self.followers.watched.touch(tag, &key);
            }
        }
    }

    /// Touches the watches on all keys.
    pub(in crate::store) fn touch_watches(&mut self) {
        for (tag, key) in self.followers.watched.all() {
            self.followers.watched.touch(tag, &key);
        }
    }

    fn has(&self, tag: u8, key: &[u8]) -> bool {
        let hash = self.parts.hasher.hash(key);
        self.index.find(hash, |handle| self.entries.is(handle, tag, key)).is_some()
    }

    /// Swaps two databases.
    pub(in crate::store) fn swap(&mut self, a: u8, b: u8, now: u64, budget: &Budget) {
        // Expired keys do not count: a watched key that is replaced with one has not changed.
        for (_, key) in self.followers.watched.all() {
            let hash = self.parts.hasher.hash(&key);
            for db in [a, b] {
                self.find(hash, db, &key, now, budget);
            }
        }
        self.tags.swap(a, b);
        self.note_all_changed();
        if self.exemptions().is_some_and(|rules| rules.has_database(a) != rules.has_database(b)) {
            self.begin_review();
        }
        self.forget_readers(budget);
        let (a, b) = (self.tags.of(a), self.tags.of(b));
        if a == b || self.followers.watched.is_empty() {
            return;
        }
        for (tag, key) in self.followers.watched.all() {
            if (tag == a || tag == b) && (self.has(a, &key) || self.has(b, &key)) {
                self.followers.watched.touch(tag, &key);
            }
        }
        self.followers.watched.retag(|tag| match tag {
            _ if tag == a => b,
            _ if tag == b => a,
            _ => tag,
        });
    }

    /// Removes some entries of flushed databases. Returns whether there are more.
    pub(in crate::store) fn sweep_dead(&mut self, budget: &Budget) -> bool {
        if self.dead.keys > 0 {
            self.free_dead_in(BUCKETS_PER_TICK, budget);
        }
        self.dead.keys > 0
    }

    /// Removes entries of flushed databases from the next few buckets. Returns whether there were any.
    #[inline]
    pub(super) fn free_dead(&mut self, budget: &Budget) -> bool {
        self.dead.keys > 0 && self.free_dead_in(BUCKETS_PER_EVICTION, budget)
    }

    /// Does the same, but searches longer: if there are none, a write is refused.
    pub(super) fn find_dead(&mut self, budget: &Budget) -> bool {
        (0..SEARCHES_MAX).any(|_| self.dead.keys > 0 && self.free_dead_in(BUCKETS_PER_TICK, budget))
    }

    #[cold]
    fn free_dead_in(&mut self, buckets: usize, budget: &Budget) -> bool {
        let before = self.dead.keys;
        for _ in 0..buckets {
            let mut handles: SmallVec<u32, 32> = SmallVec::new();
            let listed = self.dead.listed.filter(|&tag| self.tags.db(tag).is_none());
            let listed = listed.and_then(|tag| self.directory(tag)?.first().copied());
            let position = listed.unwrap_or(self.dead.position);
            let next = self.index.scan(position, &self.entries, |handle| handles.push(handle));
            handles.iter().for_each(|&handle| self.entries.arena.prefetch(handle));
            for handle in handles {
                if self.tags.db(self.entries.meta(handle).tag()).is_none() {
                    let hash = self.entries.hash(handle);
                    self.remove_dead(handle, hash, budget);
                }
            }
            if listed.is_none() {
                (self.dead.position, self.dead.listed) = (next.unwrap_or(0), None);
            }
            if self.dead.keys == 0 {
                break;
            }
        }
        self.dead.keys < before
    }

    /// Removes an entry that is in no database.
    pub(super) fn remove_dead(&mut self, handle: u32, hash: u64, budget: &Budget) {
        self.dead.keys -= 1;
        self.remove(handle, Some(hash), budget);
        // It was counted when its database was flushed.
        self.stats.changes -= 1;
    }

    /// Returns the number of entries that are in no database.
    #[cfg(any(test, fuzzing))]
    pub(in crate::store) fn dead_keys(&self) -> u64 {
        self.dead.keys
    }
}

impl Free for Shard {
    fn free_slice(&mut self) -> bool {
        self.entries.dismantle(RUNS_PER_SLICE)
    }

    fn keys(&self) -> usize {
        self.index.len()
    }
}
