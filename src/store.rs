//! The LRU hash table: shards of keys with a common memory limit. Each shard evicts keys in exact LRU order, or by
//! another policy. Keys expire by a timing wheel. The module has no I/O, no protocol and no clock: callers pass the
//! time, in milliseconds since 1970.
//!
//! A [`Store`] is an array of shards, each behind a mutex. A command locks the shards of its keys in index order, and
//! gets them as a [`Keyspace`]. Nothing here waits while it holds a lock.

mod ages;
mod arena;
mod budget;
mod census;
#[cfg(any(test, fuzzing))]
mod check;
mod classes;
mod content;
mod effect;
mod entry;
mod error;
mod events;
mod evict;
mod ghost;
mod hash;
mod hidden;
mod index;
mod keyspace;
mod large;
mod meta;
mod order;
mod policy;
mod pool;
mod reaper;
mod recency;
mod reclaim;
mod shard;
mod slots;
mod stamp;
mod sweep;
mod tags;
mod tails;
mod tracked;
mod transaction;
mod upkeep;
pub mod usage;
mod value;
mod waits;
mod watched;
mod wheel;

pub use ages::Ages;
pub use budget::Budget;
pub use census::Census;
pub use effect::Effect;
pub use error::Error;
pub(crate) use events::Interest;
pub use events::{Classes, Events, Listener};
pub use keyspace::{Access, Expiry, Keyspace, Met, RandomKey, SlotCursor, View, Visitor, Wanted};
pub(crate) use large::allocated;
pub use policy::Policy;
use shard::Parts;
pub use shard::{DbStats, Shard, ShardStats};
pub use sweep::{Place, Sweep};
pub use value::{Form, Str, Value};
pub use waits::{Busy, Waits, name_worker};
pub use watched::Watch;

use hash::{KeyHasher, slot_in};
use keyspace::Several;
use pool::Pool;
use reaper::{Garbage, Reaper};
use reclaim::{Purge, Reclaim};
use tails::Tails;
use usage::Usage;

use crate::slot::{SlotSet, slot_of};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::sync::Arc;

/// Number of databases of a store.
pub const DATABASES: usize = 16;
/// Number of shards of a store. With several shards, workers rarely wait for each other. There are few because each has
/// its own LRU order: in a simulation with a busy trace, 16 of them reduced the hit ratio by 0.0002, compared with a
/// single order.
pub const SHARDS: usize = 16;
/// The bit set of all shards.
const ALL: u32 = (1 << SHARDS) - 1;
/// Maximum number of expired keys that a tick frees in each shard. This limits how long the shard is locked.
const EXPIRED_PER_TICK: usize = 64;
/// Maximum number of keys that a tick evicts from each shard, after `maxmemory` was lowered.
const EVICTED_PER_TICK: usize = 16;
/// Maximum number of bytes that a new entry takes in addition to its key and value: its header, and the unused part of
/// its cell.
const ENTRY_BYTES_MAX: usize = 192;

/// What to prefetch for a lookup, in this order. Each step needs the data of the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PrefetchStage {
    /// The bucket of the key.
    Bucket,
    /// The entry, or the overflow bucket if the entry is not in the first one.
    Entry,
    /// The entry in the overflow bucket.
    Overflow,
}

/// The memory for entries and index, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub struct Cells {
    /// The part in use.
    pub used: usize,
    /// The memory taken from the system. The unused part is free for entries of the same size, until compaction returns
    /// it.
    pub committed: usize,
}

/// The keys of a node.
pub struct Store {
    shards: Box<[Mutex<Shard>]>,
    /// Locked before several shards are locked: see [`Several`].
    several: RwLock<()>,
    hasher: KeyHasher,
    tails: Tails<SHARDS>,
    pool: Arc<Pool>,
    reclaim: Mutex<Reclaim>,
    reaper: Reaper,
    /// The workers that wait for a shard.
    pub waits: Waits,
    /// The memory limit, the memory in use, and the eviction policy.
    pub budget: Budget,
    /// Statistics about the use of keys.
    pub usage: Arc<Usage>,
    /// Notifications about keys.
    pub events: Arc<Events>,
}

impl Store {
    /// Creates an empty store that holds at most `maxmemory` bytes; 0 means no limit.
    pub fn new(maxmemory: u64, policy: Policy) -> Self {
        Store::with_hasher(maxmemory, policy, KeyHasher::new(false))
    }

    /// Creates the store of a cluster's member. It finds the keys of a hash slot without visiting others, and has them
    /// in one shard.
    pub fn by_slot(maxmemory: u64, policy: Policy) -> Self {
        Store::with_hasher(maxmemory, policy, KeyHasher::new(true))
    }

    fn with_hasher(maxmemory: u64, policy: Policy, hasher: KeyHasher) -> Self {
        let pool = Pool::new();
        let budget = Budget::new(maxmemory, policy);
        let (usage, events) = (Arc::new(Usage::new()), Arc::<Events>::default());
        let shard = |_| {
            Mutex::new(Shard::new(
                Parts {
                    pool: pool.clone(),
                    hasher: hasher.clone(),
                    usage: usage.clone(),
                    events: events.clone(),
                },
                policy,
                &budget,
            ))
        };
        let shards = (0..SHARDS).map(shard).collect();
        let (reclaim, reaper) = (Mutex::default(), Reaper::default());
        let waits = Waits::default();
        let (several, tails) = (RwLock::new(()), Tails::default());
        Store {
            shards,
            several,
            hasher,
            tails,
            pool,
            reclaim,
            reaper,
            waits,
            budget,
            usage,
            events,
        }
    }

    /// Locks the shards of `keys`.
    pub fn lock_keys<'a, 'k>(
        &'a self,
        db: u8,
        now: u64,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Keyspace<'a> {
        self.lock_set(db, now, self.shards_of(keys))
    }

    /// Returns the bit set of the shards of `keys`.
    fn shards_of<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> u32 {
        keys.fold(0, |wanted, key| wanted | 1 << shard_index(self.hash(key)))
    }

    /// Locks the shards of `keys` for a request.
    ///
    /// # Errors
    /// A script that has run for too long holds the locks.
    pub fn request_keys<'a, 'k>(
        &'a self,
        db: u8,
        now: u64,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Result<Keyspace<'a>, Busy> {
        self.request(Wanted::of_shards(self.shards_of(keys)), db, now)
    }

    /// Locks all shards for a request.
    ///
    /// # Errors
    /// As [`Store::request_keys`].
    pub fn request_all(&self, db: u8, now: u64) -> Result<Keyspace<'_>, Busy> {
        self.request(Wanted::of_shards(ALL), db, now)
    }

    /// Locks no shard, for a request that locks some itself.
    ///
    /// # Errors
    /// As [`Store::request_keys`].
    pub fn request_each(&self, db: u8, now: u64) -> Result<Keyspace<'_>, Busy> {
        drop(self.request_shard(0)?);
        Ok(self.lock_none(db, now))
    }

    /// Prefetches what a lookup of the key with this hash will need, unless its shard is locked. Returns whether
    /// another step is useful.
    #[inline]
    pub fn prefetch(&self, hash: u64, what: PrefetchStage) -> bool {
        self.shards[shard_index(hash)].try_lock().is_some_and(|shard| shard.prefetch(hash, what))
    }

    /// Locks shards for a request, or for several requests that are executed one after another. Each of them switches
    /// to its key with [`Keyspace::turn_to`].
    ///
    /// # Errors
    /// As [`Store::request_keys`].
    pub fn request(&self, wanted: Wanted, db: u8, now: u64) -> Result<Keyspace<'_>, Busy> {
        let mut keyspace = self.lock_none(db, now);
        keyspace.lock(wanted)?;
        Ok(keyspace)
    }

    /// Acquires the right to lock several shards for a request.
    fn request_several(&self, wanted: Wanted) -> Result<Several<'_>, Busy> {
        if wanted.grows() {
            let lock = |time| self.several.try_write_for(time);
            let locked = self.several.try_write();
            locked.map_or_else(|| self.waits.wait_as_request(lock), Ok).map(Several::Alone)
        } else {
            let lock = |time| self.several.try_read_for(time);
            let locked = self.several.try_read();
            locked.map_or_else(|| self.waits.wait_as_request(lock), Ok).map(Several::Together)
        }
    }

    /// Locks all shards.
    pub fn lock_all(&self, db: u8, now: u64) -> Keyspace<'_> {
        self.lock_set(db, now, ALL)
    }

    /// Locks no shard, for a command without keys.
    #[inline]
    pub fn lock_none(&self, db: u8, now: u64) -> Keyspace<'_> {
        Keyspace::new(Some(self), None, db, now)
    }

    fn lock_set(&self, db: u8, now: u64, shards: u32) -> Keyspace<'_> {
        let several = Wanted::of_shards(shards).is_several().then(|| {
            let locked = self.several.try_read();
            let lock = |time| self.several.try_read_for(time);
            Several::Together(locked.unwrap_or_else(|| self.waits.wait(lock)))
        });
        let mut keyspace = Keyspace::new(Some(self), several, db, now);
        for index in indexes(shards) {
            keyspace.add(index, self.lock_current(index));
        }
        keyspace
    }

    /// Applies the current policy to a shard.
    #[inline]
    fn follow<'a>(&self, mut shard: MutexGuard<'a, Shard>) -> MutexGuard<'a, Shard> {
        shard.follow(self.budget.policy(), &self.budget);
        shard
    }

    /// Locks a shard, and applies the current policy to it.
    fn lock_current(&self, index: usize) -> MutexGuard<'_, Shard> {
        self.follow(self.lock(index))
    }

    #[inline]
    fn lock(&self, index: usize) -> MutexGuard<'_, Shard> {
        let shard = &self.shards[index];
        shard.try_lock().unwrap_or_else(|| self.waits.wait(|time| shard.try_lock_for(time)))
    }

    #[inline]
    fn request_shard(&self, index: usize) -> Result<MutexGuard<'_, Shard>, Busy> {
        let shard = &self.shards[index];
        let wait = || self.waits.wait_as_request(|time| shard.try_lock_for(time));
        shard.try_lock().map_or_else(wait, Ok).map(|shard| self.follow(shard))
    }

    /// Returns the hash of a key. It is the same in all databases, so COPY to another database needs only one shard.
    pub fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash(key)
    }

    /// Returns the hash slot of a key, given its hash.
    #[inline]
    pub fn slot(&self, hash: u64, key: &[u8]) -> u16 {
        if self.hasher.is_by_slot() { slot_in(hash) } else { slot_of(key) }
    }

    /// Frees a limited number of expired keys, evicts keys if the memory limit was lowered, and does a part of the
    /// deferred work. Returns whether there is more to do at once.
    pub fn tick(&self, now: u64, expire: bool) -> bool {
        let (mut more, mut large, policy) = (false, 0, self.budget.policy());
        let rearm = self.usage.take_rearm();
        for index in 0..SHARDS {
            let mut shard = self.lock(index);
            shard.follow(policy, &self.budget);
            if expire {
                more |= shard.expire_due(now, EXPIRED_PER_TICK, &self.budget);
                more |= shard.tend_collections(now, EXPIRED_PER_TICK, &self.budget);
            }
            more |= shard.tidy(&self.budget);
            more |= shard.tidy_readers(&self.budget);
            large += shard.large_bytes();
            shard.tell_reads();
            self.note_tail(index, &shard, now);
            if rearm >> index & 1 == 1 {
                shard.rearm();
            }
            self.unlock(shard);
        }
        let mut reclaim = self.reclaim.lock();
        reclaim.note(large, &self.reaper);
        drop(reclaim);
        self.usage.fade(now);
        if self.usage.is_confirmation_due(now) {
            self.confirm_big_keys(now);
        }
        if policy != Policy::NoEviction {
            // Evict evenly from all shards, so that none loses keys that are newer than those of others.
            for _ in 0..EVICTED_PER_TICK {
                if self.budget.excess(0) == 0 || self.lock_none(0, now).evict_from(u32::MAX, 0) == 0
                {
                    return more;
                }
            }
            more = true;
        }
        more
    }

    /// Notes what [`Tails`] compares a shard by.
    #[inline]
    fn note_tail(&self, index: usize, shard: &Shard, now: u64) {
        self.tails.note_idle(index, shard.next_idle_s(now), now);
        self.tails.note_keys(index, shard.evictable());
    }

    /// Unlocks a shard, and then frees its garbage.
    fn unlock(&self, mut shard: MutexGuard<'_, Shard>) {
        let garbage = std::mem::take(&mut shard.garbage);
        drop(shard);
        self.free(garbage);
    }

    /// Frees garbage. This may take a while, so only a script may hold shard locks meanwhile.
    fn free(&self, garbage: impl IntoIterator<Item = Garbage>) {
        self.reaper.free(garbage, self.budget.limit());
    }

    /// Returns the number of keys that the reaper still has to free, and the number that it has freed.
    pub fn lazily_freed(&self) -> (usize, usize) {
        self.reaper.keys()
    }

    /// Makes the allocator return free memory to the system soon.
    pub fn purge(&self) {
        self.free([Box::new(Purge) as Garbage]);
    }

    /// Hides the keys of some hash slots from commands that list or count keys, and shows all others. Commands that name
    /// a hidden key still find it.
    pub fn hide(&self, slots: &SlotSet) {
        self.events.hidden.set(slots);
    }

    /// Marks all watched keys (WATCH) as changed.
    pub fn touch_watches(&self) {
        (0..SHARDS).for_each(|index| self.lock(index).touch_watches());
    }

    /// Sets which uses of keys are sampled.
    pub fn watch(&self, settings: usage::Settings) {
        if !self.usage.configure(settings) {
            return;
        }
        for index in 0..SHARDS {
            // The caller may have locked some shards, for a transaction.
            match self.shards[index].try_lock() {
                Some(mut shard) => shard.rearm(),
                None => self.usage.leave_rearm(1 << index),
            }
        }
    }

    /// Returns when the next key, or the next field of a hash, expires.
    pub fn next_expiry(&self) -> Option<u64> {
        (0..SHARDS).filter_map(|index| self.lock(index).next_expiry()).min()
    }
}

/// Returns the number of the shard for a key with this hash (see `store/hash.rs`).
fn shard_index(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

/// Returns the indexes of the shards in a bit set, in the order in which all commands lock them, so that two of them
/// cannot deadlock.
fn indexes(mut shards: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let index = (shards != 0).then(|| shards.trailing_zeros() as usize % SHARDS)?;
        shards &= shards - 1;
        Some(index)
    })
}

/// Returns the maximum number of bytes that a write takes, given the length of its key and value.
fn needed(bytes: usize) -> usize {
    let outside = bytes > classes::CELL_BYTES_MAX / 2;
    ENTRY_BYTES_MAX + if outside { large::needed(bytes) } else { bytes }
}

#[cfg(test)]
mod change_tests;
#[cfg(any(test, fuzzing))]
pub mod model;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod room_tests;
#[cfg(test)]
mod walk_tests;
