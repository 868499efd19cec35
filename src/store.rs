//! The LRU hash table: shards of keys with a common memory limit. Each shard evicts keys in exact LRU order, or by
//! another policy. Keys expire by a timing wheel. The module has no protocol and no clock: callers pass the
//! time, in milliseconds since 1970. Only its disk tier (`store/tier.rs`) does I/O.
//!
//! A [`Store`] is an array of shards, each behind a mutex. A command locks the shards of its keys in index order, and
//! gets them as a [`Keyspace`]. Nothing here waits while it holds a lock, except for a cold value that nobody has read
//! ahead.

mod access;
mod arena;
mod budget;
#[cfg(any(test, fuzzing))]
mod check;
mod classes;
mod cold_value;
mod compression;
mod content;
mod cursors;
mod defragment;
mod effect;
mod entry;
mod error;
mod events;
mod eviction;
mod exemptions;
mod fills;
mod hash;
mod hidden;
mod index;
mod journal;
mod key_sample;
mod keyspace;
mod large;
mod listing;
mod meta;
mod moment;
mod names;
mod object;
mod owned;
mod partition;
mod pool;
mod reaper;
mod reclaim;
mod shard;
mod slots;
mod sweep;
mod tags;
pub(crate) mod tentative;
mod tick;
mod tier;
mod tracked;
mod transaction;
mod upkeep;
pub(crate) mod usage;
mod value;
mod waits;
mod watched;
mod wheel;

pub use access::Expiry;
pub(crate) use access::{Access, KeyView, LazyValue, Outline};
pub(crate) use budget::Budget;
pub(crate) use cold_value::{ColdValue, ObjectFormat, Opened, Read};
pub(crate) use compression::codec::Compressed;
pub(crate) use compression::{Compression, Insistence, VALUE_BYTES};
pub(crate) use defragment::Defragmentation;
pub(crate) use effect::Effect;
pub(crate) use error::Error;
pub(crate) use events::Interest;
pub(crate) use events::{Classes, Events, Listener};
pub(crate) use eviction::ages::Ages;
pub use eviction::policy::Policy;
pub(crate) use exemptions::{Exemptions, ceiling_of};
pub(crate) use fills::{FillLease, FillStats, Fills};
pub(crate) use journal::feed::Feed;
pub(crate) use journal::horizon::Hold;
pub(crate) use journal::{Carried, Change, ChangedKey, Recorder};
pub(crate) use keyspace::{Bound, Glimpse, Leaves, Patch, Stored, UndoLog, Visitor};
pub(crate) use keyspace::{Counting, REPORT_BYTES_MAX, RandomKey, SlotCursor, SlotWalk};
pub use keyspace::{Keyspace, LockSet};
pub(crate) use large::allocated;
pub(crate) use listing::Listing;
pub(crate) use moment::Moment;
pub(crate) use names::{Affected, Bulk, Names};
pub(crate) use object::AnyObject;
pub(crate) use owned::OwnedValue;
pub(crate) use partition::{DATABASES, SHARDS};
pub(crate) use partition::{DATABASES_MAX, DbSet, databases};
use shard::Common;
pub(crate) use shard::{DbStats, PrefetchStage, Shard, ShardStats};
pub(crate) use shard::{Former, Preserver};
pub(crate) use sweep::{ScanCursor, Sweep};
pub(crate) use tier::reading::{Reading, ScriptNeeds, Steps};
pub(crate) use tier::room::Occupancy;
pub(crate) use tier::{Tier, TierCounters, TierSettings};
pub(crate) use usage::queues::EvictedQueue;
pub(crate) use value::{Form, Str};
pub(crate) use value::{ValueRef, ValueType};
pub(crate) use waits::{Busy, Waits, name_worker};
pub(crate) use watched::Watch;

use eviction::tails::Tails;
use hash::KeyHasher;
pub(crate) use hash::slot_in;
use partition::{ALL, indexes, shard_index};
use pool::Pool;
use reaper::{Garbage, Reaper};
use reclaim::{Purge, Reclaim};
use usage::Usage;

use crate::slot::{SlotSet, slot_of};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// Maximum number of bytes that a new entry takes in addition to its key and value: its header, and the unused part of
/// its cell.
const ENTRY_BYTES_MAX: usize = 192;

/// The memory for entries and index, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Cells {
    /// The part in use.
    pub(crate) used: usize,
    /// The memory taken from the system. The unused part is free for entries of the same size, until compaction returns
    /// it.
    pub(crate) committed: usize,
}

/// The keys of a node.
pub struct Store {
    shards: Box<[Mutex<Shard>; SHARDS]>,
    /// Locked before several shards are locked: see `store/keyspace/locks.rs`.
    several: RwLock<()>,
    hasher: KeyHasher,
    tails: Tails<SHARDS>,
    pool: Arc<Pool>,
    reclaim: Mutex<Reclaim>,
    reaper: Reaper,
    /// The number of the journal's readers, and of moments.
    feeds: AtomicUsize,
    pub(crate) is_defragmenting: AtomicBool,
    pub(crate) fills: Fills,
    pub(crate) scanned: cursors::Scanned,
    pub(crate) compression: Arc<Compression>,
    pub(crate) tier: Arc<Tier>,
    lent: Lent,
    /// The workers that wait for a shard.
    pub(crate) waits: Waits,
    /// The memory limit, the memory in use, and the eviction policy.
    pub budget: Budget,
    /// Statistics about the use of keys.
    pub(crate) usage: Arc<Usage>,
    /// Notifications about keys.
    pub(crate) events: Arc<Events>,
}

/// The shards that a request lends to the thread of the disk tier: see `tier/lending.rs`.
#[derive(Default)]
struct Lent {
    shards: [Mutex<Option<Box<Shard>>>; SHARDS],
    /// The number of requests that wait with their shards lent.
    lenders: std::sync::atomic::AtomicUsize,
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
        let (compression, tier) = (Arc::<Compression>::default(), Arc::<Tier>::default());
        let shard = |_| {
            Mutex::new(Shard::new(
                Common {
                    pool: pool.clone(),
                    hasher: hasher.clone(),
                    usage: usage.clone(),
                    events: events.clone(),
                    compression: compression.clone(),
                    tier: tier.clone(),
                },
                policy,
                &budget,
            ))
        };
        // Collected on the heap, as they are large. An array needs no bounds checks.
        let shards: Vec<_> = (0..SHARDS).map(shard).collect();
        let Ok(shards) = shards.try_into() else { unreachable!("there are as many") };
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
            feeds: AtomicUsize::new(0),
            is_defragmenting: AtomicBool::new(false),
            fills: Fills::default(),
            scanned: cursors::Scanned::new(),
            compression,
            tier,
            lent: Default::default(),
            waits,
            budget,
            usage,
            events,
        }
    }

    /// Prefetches what a lookup of the key with this hash will need, unless its shard is locked. Returns whether
    /// another step is useful.
    #[inline(always)]
    pub(crate) fn prefetch(&self, hash: u64, what: PrefetchStage) -> bool {
        self.shards[shard_index(hash)].try_lock().is_some_and(|shard| shard.prefetch(hash, what))
    }

    /// Applies the current policy to a shard.
    #[inline]
    fn follow<'a>(&self, mut shard: MutexGuard<'a, Shard>) -> MutexGuard<'a, Shard> {
        shard.follow(&self.budget);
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

    #[inline(always)]
    fn request_shard(&self, index: usize) -> Result<MutexGuard<'_, Shard>, Busy> {
        let shard = &self.shards[index];
        let wait = || self.waits.wait_as_request(|time| shard.try_lock_for(time));
        shard.try_lock().map_or_else(wait, Ok).map(|shard| self.follow(shard))
    }

    /// Returns the hash of a key. It is the same in all databases, so COPY to another database needs only one shard.
    pub fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash(key)
    }

    /// The same for a key whose slot is known.
    pub(crate) fn hash_in(&self, slot: u16, key: &[u8]) -> u64 {
        self.hasher.hash_in(|| slot, key)
    }

    /// Returns the hash slot of a key, given its hash.
    #[inline]
    pub(crate) fn slot(&self, hash: u64, key: &[u8]) -> u16 {
        if self.hasher.is_by_slot() { slot_in(hash) } else { slot_of(key) }
    }

    /// Notes what [`Tails`] compares a shard by.
    #[inline]
    fn note_tail(&self, index: usize, shard: &Shard, now: u64) {
        let idle_s =
            shard.eviction.cold_idle_s(&shard.entries, now).or_else(|| shard.next_idle_s(now));
        self.tails.note_idle(index, idle_s, now);
        self.tails.note_keys(index, shard.evictable());
    }

    /// Unlocks a shard, and then frees its garbage.
    fn unlock(&self, mut shard: MutexGuard<'_, Shard>) {
        let garbage = std::mem::take(&mut shard.garbage);
        self.waits.release(shard);
        self.free(garbage);
    }

    /// Frees garbage. This may take a while, so only a script may hold shard locks meanwhile.
    fn free(&self, garbage: impl IntoIterator<Item = Garbage>) {
        self.reaper.free(garbage, self.budget.limit());
    }

    /// Frees a collection that is not in the store, in the background.
    pub(crate) fn discard(&self, object: AnyObject) {
        self.free([Box::new(large::Large::of_object(object)) as Garbage]);
    }

    /// Returns the number of keys that the reaper still has to free, and the number that it has freed.
    pub(crate) fn lazily_freed(&self) -> (usize, usize) {
        self.reaper.keys()
    }

    /// Makes the allocator return free memory to the system soon.
    pub(crate) fn purge(&self) {
        self.free([Box::new(Purge) as Garbage]);
    }

    /// Hides the keys of some hash slots from commands that list or count keys, and shows all others. Commands that name
    /// a hidden key still find it.
    pub(crate) fn hide(&self, slots: &SlotSet) {
        self.events.hidden.set(slots);
    }

    /// Notes that a client waits for the elements of a key. See `store/usage/queues.rs`.
    pub(crate) fn note_wait(&self, db: u8, name: &[u8]) {
        self.usage.queues.note_wait(usage::Key { db, name, hash: self.hash(name) });
    }

    /// Marks all watched keys (WATCH) as changed.
    pub(crate) fn touch_watches(&self) {
        (0..SHARDS).for_each(|index| self.lock(index).touch_watches());
    }

    /// Sets which uses of keys are sampled.
    pub(crate) fn watch(&self, settings: usage::Settings) {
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
    pub(crate) fn next_expiry(&self) -> Option<u64> {
        let next = (0..SHARDS).filter_map(|index| self.lock(index).next_expiry()).min();
        next.filter(|&time| self.budget.horizon.limit(time) == time)
    }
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
