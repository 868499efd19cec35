//! Makes room for writes: evicts down to the memory limit, or refuses.

use super::Keyspace;
use crate::disk::Patience;
use crate::store::compression::Urgency;
use crate::store::eviction::tails::FEW;
use crate::store::{ALL, Budget, Error, Policy, SHARDS, Shard, indexes, needed, shard_index};
use std::time::Duration;

/// Minimum number of keys that a write evicts if it has to evict at all.
const EVICTIONS_MIN: usize = 32;
/// Bytes that a write frees with `noeviction`, if it can, before it is refused: memory may exceed the limit by a bit.
const FREED_MIN: usize = 1 << 20;
/// Number of times that a write frees a part of what was removed from collections, 0.1 ms each, before it evicts
/// anything.
const CLEANINGS_MAX: usize = 10;
/// This fraction of the limit is assumed to remain in use when all keys are evicted: for the index and the policy.
const UNEVICTABLE_PART: u64 = 64;
/// How long a search for room waits for a shard that others have locked.
const PATIENCE: Duration = Duration::from_millis(if cfg!(test) { 5000 } else { 1 });

impl Keyspace<'_> {
    /// Compresses cold values, or else evicts, until a write of `bytes` bytes fits: first from the locked shards, then from
    /// all shards in turn, so that one large value does not empty its own shard.
    /// After the limit was lowered, it evicts more than the write needs,
    /// but not down to the limit: [`crate::store::Store::tick`] does that. Before that, it frees elements that were
    /// removed from collections. With `noeviction`, it only frees these, and what has expired or was flushed. Within a script
    /// or transaction, eviction is deferred: see [`Keyspace::defer_eviction`].
    ///
    /// # Errors
    /// Out of memory if they cannot fit, or the policy frees nothing; then nothing is evicted.
    pub fn make_room(&mut self, bytes: usize) -> Result<(), Error> {
        match self.find_room(bytes) {
            Err(_) if self.admits_all => Ok(()),
            found => found,
        }
    }

    /// Returns whether a write of `bytes` bytes fits without [`Keyspace::make_room`].
    #[inline(always)]
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.store
            .is_none_or(|store| !store.pool.is_crowded() && store.budget.excess(needed(bytes)) == 0)
            && !self.is_near_ceiling(bytes)
    }

    /// Returns whether a locked shard takes half of the cache's memory, as it does with a collection that large.
    pub(crate) fn has_large_shard(&self) -> bool {
        let Some(store) = self.store.filter(|store| store.budget.limit() > 0) else { return false };
        let mut sizes =
            self.guards.iter().flatten().map(|it| it.charged.saturating_sub(it.exempt_bytes()));
        sizes.any(|bytes| bytes as u64 >= store.budget.limit_of_cache() / 2)
    }

    /// Checks that the collection of a key could grow by `bytes` if all other keys were evicted. Otherwise, they would be
    /// evicted in vain, and in the end the collection itself, to make room for its own write.
    ///
    /// # Errors
    /// Out of memory if it could not.
    #[inline]
    pub(crate) fn check_growth(&mut self, key: &[u8], bytes: usize) -> Result<(), Error> {
        self.has_skipped = false;
        let excess = self.store.map_or(0, |store| store.budget.excess(needed(bytes)));
        if excess == 0 || self.admits_all {
            return Ok(());
        }
        let (store, hash, db, now) = self.prepare(key);
        let (budget, shard) = (&store.budget, self.shard(hash));
        let of_cache = (shard.footprint() + bytes).saturating_sub(shard.exempt_bytes());
        if (of_cache as u64) < budget.limit_of_cache() / 2 {
            return Ok(());
        }
        // An exempt collection has its ceiling instead.
        let found = shard.find(hash, db, key, now, budget);
        let Some(handle) = found.filter(|&it| !shard.entries.is_exempt(it)) else { return Ok(()) };
        let stays = shard.entries.charge(handle) as u64 + budget.exempt();
        let others = (budget.used() as u64).saturating_sub(stays);
        // With `noeviction`, nothing is evicted anyway.
        let fits = budget.policy() == Policy::NoEviction
            || excess + budget.limit() / UNEVICTABLE_PART <= others;
        if fits { Ok(()) } else { Err(Error::OutOfMemory) }
    }

    fn find_room(&mut self, bytes: usize) -> Result<(), Error> {
        self.has_skipped = false;
        let Some(store) = self.store else { return Ok(()) };
        let (budget, need) = (&store.budget, needed(bytes));
        if store.pool.is_crowded() {
            self.find_cells(bytes)?;
        }
        if budget.excess(need) == 0 {
            return Ok(());
        }
        if !budget.could_fit(bytes) {
            return Err(Error::OutOfMemory);
        }
        self.defer(need, budget).unwrap_or_else(|| self.free_room(need))
    }

    /// Does the same as [`Keyspace::make_room`] for `need` bytes, which include what entries take beyond their content.
    ///
    /// # Errors
    /// As [`Keyspace::make_room`].
    pub(crate) fn free_room(&mut self, need: usize) -> Result<(), Error> {
        self.evict(need, need)
    }

    /// Evicts until `need` bytes fit, or until twice as much is freed as was or will be `written`.
    pub(super) fn evict(&mut self, need: usize, written: usize) -> Result<(), Error> {
        let Some(store) = self.store else { return Ok(()) };
        let (budget, policy) = (&store.budget, store.budget.policy());
        let evicts = policy != Policy::NoEviction;
        if !evicts && !budget.could_hold(need) {
            return Err(Error::OutOfMemory);
        }
        if budget.excess(need) == 0 {
            return Ok(());
        }
        // Writes wait for the disk before they begin. This is for those that turn out to be larger than expected.
        if self.leaves_room_to_disk(need) {
            return Ok(());
        }
        let urgency = if budget.is_receiving() { Urgency::LastResort } else { Urgency::Ahead };
        let compressed = self.compress(need.max(written), urgency);
        if self.forbids_eviction {
            return if budget.excess(need) == 0 { Ok(()) } else { Err(Error::OutOfMemory) };
        }
        if budget.excess(need) == 0 || evicts && compressed > written {
            return Ok(());
        }
        budget.end_grace();
        if !evicts || budget.has_much_garbage() {
            self.clean(need);
        }
        let enough = 2 * written + if evicts { 0 } else { FREED_MIN };
        let (before, mut freed, home) = (budget.used(), 0, self.home());
        loop {
            let mut more = 0;
            if budget.excess(need) > 0 && self.has_few(home) {
                let first = self.first_of_all();
                more = self.evict_from(first, need);
            }
            if more == 0 {
                let turns = [self.older_than(home), home, !home];
                more = turns.into_iter().map(|shards| self.evict_from(shards, need)).sum();
            }
            if budget.excess(need) > 0 && self.leaves_room_to_disk(need) {
                return Ok(());
            }
            freed += more;
            let is_enough =
                freed >= EVICTIONS_MIN && before.saturating_sub(budget.used()) >= enough;
            if more == 0 || is_enough {
                // Writers that hold the other shards evict from those, if there is anything to evict.
                let must_fit = !evicts || (policy.is_volatile() && more == 0);
                if must_fit {
                    self.compress(need, Urgency::LastResort);
                }
                let fits =
                    !must_fit || budget.excess(need) <= budget.tolerance(store.compression.saved());
                return if fits { Ok(()) } else { Err(Error::OutOfMemory) };
            }
        }
    }

    /// Frees what was removed from collections, until `need` bytes fit or it has taken a millisecond.
    fn clean(&mut self, need: usize) {
        let (now, mut left, mut cleaned) = (self.now, CLEANINGS_MAX, 1);
        while left > 0 && cleaned > 0 {
            cleaned = self.free_from(ALL, need, |shard, budget| {
                let is_cleaned = left > 0 && shard.clean(now, budget);
                left -= usize::from(is_cleaned);
                is_cleaned
            });
        }
    }

    /// Frees what takes long without unlocking the shards: for a script, which may replace large values for as long as
    /// it runs.
    pub(crate) fn free_garbage(&mut self) {
        let mut garbage = std::mem::take(&mut self.garbage);
        for shard in self.guards.iter_mut().flatten().filter(|it| !it.garbage.is_empty()) {
            shard.entries.compressed.segments.forget_fetched();
            garbage.append(&mut shard.garbage);
        }
        if let Some(store) = self.store {
            store.free(garbage);
        }
    }

    /// Evicts a key from each of these shards until `need` bytes fit. Returns how many shards freed something.
    pub(in crate::store) fn evict_from(&mut self, wanted: u32, need: usize) -> usize {
        let (now, mut evicted) = (self.now, 0);
        let freed = self.free_from(wanted, need, |shard, budget| {
            // The last eviction may have ended the crowding of memory. The next one would take a key that is in use.
            if shard.parts.tier.is_in_use() {
                shard.report_cold();
                if shard.parts.tier.makes_room(budget, Patience::CLIENT) {
                    return false;
                }
            }
            let before = shard.stats.evicted;
            let has_freed = shard.free_one(now, budget);
            evicted += shard.stats.evicted - before;
            has_freed
        });
        self.evicted += evicted;
        freed
    }

    /// Calls `free` for each of these shards, starting at a random one, until `need` bytes fit. Skips those that others
    /// have locked; but if the policy may refuse the write, and no shard is locked here, it waits for them, until that
    /// has taken too long once. Returns for how many shards `free` returned true.
    fn free_from(
        &mut self,
        wanted: u32,
        need: usize,
        mut free: impl FnMut(&mut Shard, &Budget) -> bool,
    ) -> usize {
        let Some(store) = self.store.filter(|_| wanted != 0) else { return 0 };
        let (budget, now, first) = (&store.budget, self.now, fastrand::usize(..SHARDS));
        let may_refuse = budget.policy() == Policy::NoEviction || budget.policy().is_volatile();
        let may_wait = may_refuse && self.locked == 0;
        let mut freed = 0;
        for index in (0..SHARDS).map(|offset| (first + offset) % SHARDS) {
            if budget.excess(need) == 0 {
                break;
            }
            if wanted >> index & 1 == 0 {
                continue;
            }
            if let Some(shard) = &mut self.guards[index] {
                freed += usize::from(free(shard, budget));
                store.note_tail(index, shard, now);
                continue;
            }
            let shard = &store.shards[index];
            let waits = may_wait && !self.has_skipped;
            let locked = if waits { shard.try_lock_for(PATIENCE) } else { shard.try_lock() };
            match locked {
                Some(mut shard) => {
                    freed += usize::from(free(&mut shard, budget));
                    store.note_tail(index, &shard, now);
                    self.garbage.append(&mut shard.garbage);
                }
                None => self.has_skipped = true,
            }
        }
        freed
    }

    /// Returns whether one of the shards in `home` has few keys to evict. See `eviction/tails.rs`.
    fn has_few(&self, home: u32) -> bool {
        let Some(store) = self.store.filter(|store| store.budget.policy() != Policy::NoEviction)
        else {
            return false;
        };
        let mut has_few = false;
        for index in indexes(home) {
            if let Some(shard) = self.guards[index].as_ref().filter(|shard| shard.evictable() < FEW)
            {
                store.note_tail(index, shard, self.now);
                has_few = true;
            }
        }
        has_few
    }

    /// Returns the shard, as a bit set, with the key that the policy evicts first of all.
    fn first_of_all(&mut self) -> u32 {
        let Some(store) = self.store else { return 0 };
        let (budget, now) = (&store.budget, self.now);
        if !budget.policy().is_lfu() && budget.policy() != Policy::VolatileTtl {
            return 1 << store.tails.oldest();
        }
        let rank = |index: usize| match &mut self.guards[index] {
            Some(shard) => Some((shard.next_rank(now, budget)?, index)),
            None => Some((store.shards[index].try_lock()?.next_rank(now, budget)?, index)),
        };
        (0..SHARDS).filter_map(rank).min().map_or(0, |(_, index)| 1 << index)
    }

    /// Returns a random shard, as a bit set, if it has older keys than a random one of `home`. See `eviction/tails.rs`.
    fn older_than(&self, home: u32) -> u32 {
        let Some(store) = self.store.filter(|_| home != 0) else { return 0 };
        let (other, first) = (fastrand::usize(..SHARDS), fastrand::usize(..SHARDS));
        let here = (first + ((home | home << SHARDS) >> first).trailing_zeros() as usize) % SHARDS;
        let is_older = if store.hasher.is_by_slot() {
            store.tails.is_older(other, here, self.now)
        } else {
            let keys = self.guards[here].as_ref().map(|shard| shard.evictable());
            keys.is_some_and(|keys| store.tails.has_more(other, keys))
        };
        u32::from(is_older) << other
    }

    /// Returns the shards that the current request uses; others may be locked for the rest of a batch.
    pub(super) fn home(&self) -> u32 {
        self.only_key.map_or(self.locked, |hash| 1 << shard_index(hash))
    }

    /// Ensures that a request which writes several keys, of `bytes` bytes in total, will find all the cells it needs:
    /// it must not fail halfway. A write of one key checks for its cell itself, but must leave the reserve.
    #[cold]
    fn find_cells(&mut self, bytes: usize) -> Result<(), Error> {
        let Some(store) = self.store else { return Ok(()) };
        let (home, now) = (self.home(), self.now);
        let several = self.only_key.is_none();
        let shards = self.guards.iter_mut().enumerate();
        for shard in
            shards.filter_map(|(index, shard)| shard.as_mut().filter(|_| home >> index & 1 == 1))
        {
            shard.reclaim_runs(now, &store.budget);
            if shard.is_exhausted() || (several && !shard.can_take(bytes)) {
                return Err(Error::ShardFull);
            }
        }
        Ok(())
    }
}
