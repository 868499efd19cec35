//! One shard: its entries, with their index, eviction order and expiry wheel, which it keeps consistent.

mod change;
mod cold;
mod compress;
mod directories;
mod exempt;
mod flush;
mod journal;
mod leaving;
mod lookup;
mod moments;
mod objects;
mod readers;
mod recent;
mod room;
mod sampling;
mod sizes;
mod uses;

pub(super) use change::changed;
pub(super) use cold::Fetch;
pub(super) use compress::{Effort, Job};
pub(super) use leaving::{Allowance, Leaving, Round};
pub(super) use moments::{Event, Unwalked};
pub(crate) use moments::{Former, Preserver};

use super::access::{KeyView, Outline};
use super::compression::Compression;
use super::content::Content;
use super::entry::Entries;
use super::events::{Classes, Events};
use super::eviction::ages::Ages;
use super::eviction::{Eviction, Touch};
use super::hash::KeyHasher;
use super::index::{Hashes, Index};
use super::journal::Extent;
use super::large::Large;
use super::pool::Pool;
use super::reaper::Garbage;
use super::tags::{Name, TAGS, Tags};
use super::tier::Tier;
use super::upkeep::Upkeep;
use super::usage::{Key, Usage, Use};
use super::wheel::Wheel;
use super::{Budget, Policy};
use crate::collections::Kind;
use std::sync::Arc;

/// Maximum number of entries that one operation moves out of sparse runs.
const MOVES_PER_OPERATION: usize = 16;
/// Factor by which this limit is raised while compaction does not keep up, for example after a large value has evicted
/// many small ones.
const CATCH_UP_FACTOR: usize = 8;
/// Entries that one tick moves out of sparse runs, and relists after a change of policy.
const MOVES_PER_TICK: usize = 64;
/// Watched keys that one tick looks at, to forget watches that have ended.
const WATCHED_PER_TICK: usize = 128;
/// Maximum number of entries that a search for due ones moves within the wheel.
const WHEEL_STEPS: usize = 256;

/// What to prefetch for a lookup, in this order. Each step needs the data of the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PrefetchStage {
    /// The bucket of the key.
    Bucket,
    /// The entry, or the overflow bucket if the entry is not in the first one.
    Entry,
    /// The entry in the overflow bucket.
    Overflow,
}

/// Counters of one database in one shard.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub(crate) struct DbStats {
    /// Keys.
    pub(crate) keys: u64,
    /// Keys with an expiry.
    pub(crate) expires: u64,
    /// Sum of the times at which those expire, in milliseconds since 1970.
    pub(crate) expires_at_sum: u128,
}

/// Counters of one shard.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ShardStats {
    /// Reads that found their key.
    pub(crate) hits: u64,
    /// Reads that did not.
    pub(crate) misses: u64,
    /// Keys that expired.
    pub(crate) expired: u64,
    /// Fields of hashes that expired.
    pub(crate) expired_fields: u64,
    /// Keys evicted to make room.
    pub(crate) evicted: u64,
    /// Changes of keys and values.
    pub(crate) changes: u64,
    /// Entries moved to release the memory of sparse runs.
    pub(crate) moved: u64,
}

/// A part of the keyspace with one writer at a time.
pub(crate) struct Shard {
    pub(super) entries: Entries,
    pub(super) index: Index,
    pub(super) eviction: Eviction,
    pub(super) wheel: Wheel,
    /// Bytes charged to the budget.
    pub(super) charged: usize,
    /// The part of it that belongs to removed elements of collections.
    charged_garbage: usize,
    /// Since start or `CONFIG RESETSTAT`.
    pub(crate) stats: ShardStats,
    pub(super) tags: Tags,
    directories: directories::Directories,
    exempt: exempt::Exempt,
    /// The version of the policy and the exemptions that the shard has adopted.
    followed: u32,
    /// Of collections.
    pub(super) upkeep: Upkeep,
    /// Clients to notify when keys change.
    pub(super) followers: readers::Followers,
    /// By tag.
    pub(super) dbs: [DbStats; TAGS],
    /// The hash of the big key that was changed last, and the size last recorded for it.
    pub(super) noted_big: (u64, usize),
    /// What remains of databases that were flushed.
    dead: flush::Dead,
    /// Idle times of evicted keys, since start or `CONFIG RESETSTAT`.
    pub(super) ages: Ages,
    /// Accesses until the next one is sampled.
    pub(super) until: u32,
    /// Hits and misses already reported to the miss-ratio curve, or to be left out of it.
    pub(super) reported_reads: (u64, u64),
    /// Values that take long to free, kept until the shard is unlocked.
    pub(super) garbage: Vec<Garbage>,
    /// Buffer for changing packed collections, reused to avoid allocations.
    pub(super) buffer: Vec<u8>,
    /// Which values are still to be compressed.
    pub(super) backlog: compress::Backlog,
    reported_cold: leaving::Reported,
    /// The memory of the entries whose values are on their way to disk.
    leaving_bytes: usize,
    pace: uses::Pace,
    pub(super) parts: Common,
}

/// State that the shards of a store share.
#[derive(Clone)]
pub(super) struct Common {
    pub(super) pool: Arc<Pool>,
    pub(super) hasher: KeyHasher,
    pub(super) usage: Arc<Usage>,
    pub(super) events: Arc<Events>,
    pub(super) compression: Arc<Compression>,
    pub(super) tier: Arc<Tier>,
}

impl Hashes for Entries {
    fn hash(&self, handle: u32) -> u32 {
        self.lower_half(handle)
    }

    fn prefetch(&self, handle: u32) {
        self.arena.prefetch(handle);
    }
}

impl Shard {
    pub(super) fn new(parts: Common, policy: Policy, budget: &Budget) -> Self {
        let mut shard = Shard {
            entries: Entries::new(parts.pool.clone(), parts.hasher.clone()),
            index: Index::new(parts.pool.clone(), parts.hasher.is_by_slot()),
            eviction: Eviction::new(policy),
            wheel: Wheel::new(),
            charged: 0,
            charged_garbage: 0,
            stats: ShardStats::default(),
            tags: Tags::new(),
            directories: directories::Directories::default(),
            exempt: exempt::Exempt::default(),
            followed: 0,
            upkeep: Upkeep::default(),
            followers: readers::Followers::default(),
            dbs: [DbStats::default(); TAGS],
            noted_big: (0, 0),
            dead: flush::Dead::default(),
            ages: Ages::default(),
            until: parts.usage.stride(),
            reported_reads: (0, 0),
            garbage: Vec::new(),
            buffer: Vec::new(),
            backlog: compress::Backlog::default(),
            reported_cold: leaving::Reported::default(),
            leaving_bytes: 0,
            pace: uses::Pace::default(),
            parts,
        };
        shard.adopt_policy(budget);
        shard
    }

    /// Visits the entries of the bucket at a position. Returns the next position, if there is one.
    pub(super) fn visit_bucket(
        &mut self,
        position: u32,
        mut visit: impl FnMut(&mut Shard, u32),
    ) -> Option<u32> {
        let mut handles: smallvec::SmallVec<u32, 32> = Default::default();
        let next = self.index.scan(position, &self.entries, |handle| handles.push(handle));
        if let Some(next) = next {
            // The next bucket arrives while this one is visited.
            self.index.prefetch_at(next);
        }
        // Prefetch the whole bucket first, so that the cache misses overlap.
        for &handle in &handles {
            self.entries.arena.prefetch(handle);
        }
        for handle in handles {
            visit(self, handle);
        }
        next
    }

    /// Returns the value and metadata of an entry. A cold value must have been fetched.
    pub(super) fn view(&mut self, handle: u32, now: u64, budget: &Budget) -> KeyView<'_> {
        if self.entries.is_lazy(handle) {
            self.entries.decompress(handle);
        }
        let outline = self.outline(handle, now, budget);
        outline.with(self.entries.opened(outline.value))
    }

    /// Does the same, but decompresses and reads nothing.
    pub(super) fn outline(&self, handle: u32, now: u64, budget: &Budget) -> Outline<'_> {
        let expires_at = self.entries.expires_at(handle);
        let stamp = self.entries.stamp(handle);
        Outline {
            value: self.entries.lazy(handle),
            expires_at: (expires_at != 0).then_some(expires_at),
            idle_s: super::eviction::stamp::idle_s(stamp, now),
            frequency: self.frequency(handle, now, budget),
            charged: self.entries.reported_charge(handle),
            slack: self.entries.slack(handle),
            form: self.entries.form(handle),
        }
    }

    /// Returns the use counter of an entry, if the policy has one.
    #[inline]
    fn frequency(&self, handle: u32, now: u64, budget: &Budget) -> Option<u8> {
        match budget.policy() {
            Policy::AllkeysS3fifo => Some(self.entries.uses(handle)),
            policy if policy.is_lfu() => {
                Some(super::eviction::stamp::count(self.entries.stamp(handle), now, budget.decay()))
            }
            _ => None,
        }
    }

    /// Returns whether an entry is in this database, and has not expired.
    pub(super) fn is_in(&self, handle: u32, db: u8, now: u64) -> bool {
        self.entries.meta(handle).tag() == self.tags.of(db) && self.is_live(handle, now)
    }

    /// Returns the counters of a database.
    pub(super) fn db(&self, db: u8) -> &DbStats {
        &self.dbs[usize::from(self.tags.of(db))]
    }

    /// Returns whether an entry has not expired.
    pub(super) fn is_live(&self, handle: u32, now: u64) -> bool {
        !is_due(self.entries.expires_at(handle), now)
    }

    /// Prefetches what a lookup of a key with this hash will need. Returns whether another step is useful.
    #[inline(always)]
    pub(super) fn prefetch(&self, hash: u64, what: PrefetchStage) -> bool {
        match what {
            PrefetchStage::Bucket => {
                self.index.prefetch(hash);
                true
            }
            PrefetchStage::Entry => match self.index.likely(hash) {
                Some(handle) => {
                    self.entries.arena.prefetch(handle);
                    false
                }
                None => self.index.prefetch_overflow(hash),
            },
            PrefetchStage::Overflow => {
                if let Some(handle) = self.index.likely_in_overflow(hash) {
                    self.entries.arena.prefetch(handle);
                }
                false
            }
        }
    }

    /// Writes a key; `found` is its current entry, if any.
    #[inline(always)]
    pub(super) fn set(
        &mut self,
        hash: u64,
        found: Option<u32>,
        content: Content<'_>,
        now: u64,
        budget: &Budget,
    ) {
        match found {
            Some(handle) => {
                self.touch(handle, Touch::Overwrite, now, budget);
                self.replace(hash, handle, content, now, budget);
            }
            None => self.insert(hash, content, now, budget),
        }
    }

    /// Notifies the clients that watch or track a key that it was changed.
    #[inline]
    pub(super) fn touched(&mut self, hash: u64, tag: u8, key: &[u8]) {
        self.followers.touch(&self.parts, &self.tags, Name { hash, tag, key }, Some(Extent::Whole));
    }

    /// Adds a key that does not exist yet. Other entries may move, which invalidates handles.
    pub(super) fn insert(&mut self, hash: u64, content: Content<'_>, now: u64, budget: &Budget) {
        self.touched(hash, content.tag, content.key);
        let handle = self.entries.create(content, super::eviction::stamp::new(now));
        self.index.insert(hash, handle, &self.entries);
        self.tell_moments(Event::WasCreated, (hash, handle), budget);
        if self.is_covered(handle) {
            self.eviction.set_exempt(&mut self.entries, handle, true);
        } else {
            self.eviction.inserted(&mut self.entries, handle, hash);
        }
        self.enter(content.tag, hash);
        if content.expires_at != 0 {
            self.schedule(handle, content.tag, content.expires_at, now);
        }
        self.stats.changes += 1;
        self.settle(budget);
        self.notify(Classes::NEW, "new", content.tag, content.key);
    }

    /// Publishes an event of a key, if its class is enabled.
    #[inline]
    pub(super) fn notify(&self, class: Classes, event: &str, tag: u8, key: &[u8]) {
        if self.parts.events.wants(class)
            && let Some(db) = self.tags.db(tag)
        {
            self.parts.events.notify(class, event, db, key);
        }
    }

    /// Removes a key; `hash` saves computing it again.
    pub(super) fn remove(&mut self, handle: u32, hash: Option<u64>, budget: &Budget) {
        let hash = hash.unwrap_or_else(|| self.entries.hash(handle));
        self.tell_moments(Event::WillBeRemoved, (hash, handle), budget);
        let (tag, expires_at) = (self.entries.meta(handle).tag(), self.entries.expires_at(handle));
        self.index.remove(hash, handle);
        self.end_upkeep(handle);
        let name = Name { hash, tag, key: self.entries.key(handle) };
        self.followers.touch(&self.parts, &self.tags, name, None);
        self.eviction.order.remove(&mut self.entries, handle);
        if expires_at != 0 {
            self.unschedule(handle, tag, expires_at);
        }
        self.strike(tag, hash);
        self.stats.changes += 1;
        let freed = self.entries.destroy(handle);
        self.discard(freed);
        self.charge(budget);
    }

    /// Removes an expired key, or else evicts one. Returns false if there was none that the policy may evict.
    pub(super) fn evict(&mut self, now: u64, budget: &Budget) -> bool {
        // Writes to other shards evict from this one, too, and it may not have followed the policy since a change.
        self.follow(budget);
        if self.free_dead(budget) || self.expire_one(now, WHEEL_STEPS, budget) {
            return true;
        }
        let Some(handle) = self.victim(now, budget) else { return false };
        self.evict_entry(handle, now, budget);
        true
    }

    #[inline]
    fn evict_entry(&mut self, handle: u32, now: u64, budget: &Budget) {
        let Shard { entries, eviction, .. } = self;
        let (hash, db) = (entries.hash(handle), self.tags.db(entries.meta(handle).tag()));
        let Some(db) = db else { return self.remove_dead(handle, hash, budget) };
        eviction.evicted(entries, handle, hash);
        self.stats.evicted += 1;
        budget.note_eviction();
        self.ages.record(super::eviction::stamp::idle_s(self.entries.stamp(handle), now));
        if self.is_sample_due() {
            let name = self.entries.key(handle);
            self.parts.usage.count(Key { db, name, hash }, Use::Evicted);
        }
        if self.entries.meta(handle).may_be_collection() && self.is_queue(handle) {
            let name = self.entries.key(handle);
            self.parts.usage.queues.note_eviction(Key { db, name, hash }, now);
        }
        self.parts.events.notify(Classes::EVICTED, "evicted", db, self.entries.key(handle));
        self.as_server(|shard| shard.remove(handle, Some(hash), budget));
    }

    /// Returns whether an entry has a type for whose elements clients can wait.
    fn is_queue(&self, handle: u32) -> bool {
        let kind = self.entries.lazy(handle).kind();
        [Kind::List, Kind::Zset, Kind::Stream].iter().any(|queue| kind == *queue)
    }

    /// Returns for how long the next key to evict or demote has not been used, in seconds, as far as the policy orders keys
    /// by that.
    pub(super) fn next_idle_s(&self, now: u64) -> Option<u64> {
        self.eviction.next_idle_s(&self.entries, &self.wheel, now)
    }

    /// Removes a key that is due. Returns false if `steps` moves within the wheel have found none.
    fn expire_one(&mut self, now: u64, mut steps: usize, budget: &Budget) -> bool {
        let due = self.wheel.due(&mut self.entries, budget.horizon.limit(now), &mut steps);
        if let Some(handle) = due {
            self.expired(handle, budget);
        }
        due.is_some()
    }

    /// Removes at most `most` keys that are due. Returns whether there may be more.
    pub(super) fn expire_due(&mut self, now: u64, most: usize, budget: &Budget) -> bool {
        let mut steps = WHEEL_STEPS;
        self.wheel.follow_back(now);
        let now = budget.horizon.limit(now);
        for _ in 0..most {
            let Some(handle) = self.wheel.due(&mut self.entries, now, &mut steps) else {
                return steps == 0;
            };
            self.expired(handle, budget);
        }
        true
    }

    /// Removes a key that is due.
    fn expired(&mut self, handle: u32, budget: &Budget) {
        let Some(db) = self.tags.db(self.entries.meta(handle).tag()) else {
            let hash = self.entries.hash(handle);
            return self.remove_dead(handle, hash, budget);
        };
        self.stats.expired += 1;
        self.parts.events.notify(Classes::EXPIRED, "expired", db, self.entries.key(handle));
        self.as_server(|shard| shard.remove(handle, None, budget));
    }

    /// Returns when `expire_due` will next have something to do, in milliseconds.
    pub(super) fn next_expiry(&self) -> Option<u64> {
        [self.wheel.next_time(), self.upkeep.next_time()].into_iter().flatten().min()
    }

    /// Does part of the deferred work: compacts, removes entries of flushed databases, and relists entries after a
    /// change of the policy or the exemptions. Returns whether there is more.
    pub(super) fn clean_up(&mut self, budget: &Budget) -> bool {
        let mut more = self.eviction.proceed(&mut self.entries, &self.index, MOVES_PER_TICK);
        more |= self.sweep_dead(budget);
        more |= self.review_some();
        if !self.followers.watched.is_empty() {
            self.followers.watched.prune(WATCHED_PER_TICK);
        }
        let moved = self.compact(MOVES_PER_TICK);
        self.entries.compressed.clean_up();
        self.report_saved(budget);
        self.report_cold();
        self.charge(budget);
        // If the policy was changed again meanwhile, that change is next.
        more || moved == MOVES_PER_TICK || self.followed != budget.version()
    }

    /// Frees a large value: at once, or after the shard is unlocked if it takes long.
    fn discard(&mut self, large: Option<Large>) {
        if let Some(large) = large.filter(Large::is_slow_to_free) {
            self.garbage.push(Box::new(large));
        }
    }

    /// Charges the budget for what the shard takes now.
    pub(super) fn charge(&mut self, budget: &Budget) {
        let now = self.footprint();
        let before = std::mem::replace(&mut self.charged, now);
        if now > before {
            budget.charge(now - before);
            self.backlog.grown = self.backlog.grown.wrapping_add(now - before);
        } else if now < before {
            budget.release(before - now);
        }
        let garbage = self.upkeep.garbage();
        if garbage != self.charged_garbage {
            budget.note_garbage(std::mem::replace(&mut self.charged_garbage, garbage), garbage);
        }
        let exempt = self.exempt_bytes();
        if exempt != self.exempt.charged {
            budget.note_exempt(std::mem::replace(&mut self.exempt.charged, exempt), exempt);
        }
    }

    /// Ends an operation that may have allocated memory.
    fn settle(&mut self, budget: &Budget) {
        self.rearrange();
        self.charge(budget);
    }

    /// Continues a change of policy, and moves a few entries if too many cells are free. This takes no memory.
    #[inline]
    fn rearrange(&mut self) {
        // Ticks do this too, but under heavy writes they may be late, and would delay the next change of policy.
        self.eviction.proceed(&mut self.entries, &self.index, MOVES_PER_OPERATION);
        let arena = &self.entries.arena;
        if arena.is_wasteful() {
            let factor = if arena.is_very_wasteful() { CATCH_UP_FACTOR } else { 1 };
            self.compact(MOVES_PER_OPERATION * factor);
        }
    }

    /// Moves up to `most` entries out of sparse runs. Returns how many.
    pub(super) fn compact(&mut self, most: usize) -> usize {
        for moved in 0..most {
            if !self.entries.arena.is_wasteful() || !self.entries.arena.has_free_runs() {
                return moved;
            }
            let Some(old) = self.entries.arena.next_to_move() else { return moved };
            self.eviction.order.settle(&mut self.entries);
            let new = self.entries.duplicate(old);
            self.index.replace(self.entries.hash(old), old, new);
            self.eviction.order.moved(&mut self.entries, old, new);
            if self.entries.meta(new).expires() {
                self.wheel.moved(&mut self.entries, new);
            }
            self.entries.arena.free(old);
            self.stats.moved += 1;
        }
        most
    }

    fn schedule(&mut self, handle: u32, tag: u8, expires_at: u64, now: u64) {
        let db = &mut self.dbs[usize::from(tag)];
        db.expires += 1;
        db.expires_at_sum += u128::from(expires_at);
        self.wheel.insert(&mut self.entries, handle, now);
    }

    fn unschedule(&mut self, handle: u32, tag: u8, expires_at: u64) {
        let db = &mut self.dbs[usize::from(tag)];
        db.expires -= 1;
        db.expires_at_sum -= u128::from(expires_at);
        self.wheel.remove(&mut self.entries, handle);
    }
}

fn is_due(expires_at: u64, now: u64) -> bool {
    expires_at != 0 && expires_at <= now
}
