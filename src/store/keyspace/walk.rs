//! Operations on all keys of a database. If no shards are locked, they lock one after another, each only briefly.

use super::{Keyspace, Outline};
use crate::slot::{SlotSet, slot_of};
use crate::store::sweep::{BUCKETS_PER_STEP, Limit, ScanCursor};
use crate::store::value::{Str, ValueType};
use crate::store::{Budget, SHARDS, Shard, Store};
use smallvec::SmallVec;

/// Random buckets to try for a random key.
const DRAWS_MAX: usize = 64;
/// A walk collects this many keys, and picks one at random.
const CANDIDATES: usize = 16;

/// A key that a walk visits. Its value is neither decompressed nor read from disk.
#[derive(Clone, Copy)]
pub(crate) struct Glimpse<'a> {
    pub(crate) key: Str<'a>,
    shard: &'a Shard,
    handle: u32,
    now: u64,
    budget: &'a Budget,
}

impl<'a> Glimpse<'a> {
    pub(crate) fn kind(&self) -> ValueType {
        self.shard.entries.lazy(self.handle).kind()
    }

    pub(crate) fn outline(&self) -> Outline<'a> {
        self.shard.outline(self.handle, self.now, self.budget)
    }

    /// Returns how many bytes it counts towards the ceiling of exempt keys.
    pub(crate) fn exempt_bytes(&self) -> usize {
        self.shard.exempt_bytes_of(self.handle)
    }

    /// Returns the number of bytes that it takes now.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.shard.entries.charge(self.handle)
    }
}

/// Receives the keys of a walk.
pub(crate) trait Visitor {
    /// Called for each key.
    fn visit(&mut self, glimpse: Glimpse<'_>);

    /// Returns whether to visit another bucket. `passed` is the number of entries in the last one, of all databases,
    /// plus one.
    fn continues(&mut self, passed: usize) -> bool;
}

/// Visits the wanted keys of a database in the next bucket, and advances. Returns the argument for
/// [`Visitor::continues`].
pub(super) fn visit_bucket(
    store: &Store,
    shard: &mut Shard,
    scan_at: &mut ScanCursor,
    (db, now): (u8, u64),
    is_wanted: impl Fn(&[u8]) -> bool,
    visitor: &mut impl Visitor,
) -> usize {
    let mut passed = 1;
    scan_at.bucket(shard, |shard, handle| {
        let (shard, budget) = (&*shard, &store.budget);
        passed += 1;
        if shard.is_in(handle, db, now) && is_wanted(shard.entries.key(handle)) {
            let key = match shard.entries.long_key(handle) {
                Some(key) => Str::Shared(key),
                None => Str::Slice(shard.entries.key(handle)),
            };
            visitor.visit(Glimpse { key, shard, handle, now, budget });
        }
    });
    passed
}

/// Candidates for a random key.
struct Names<'a>(&'a mut Vec<Vec<u8>>);

impl Visitor for Names<'_> {
    fn visit(&mut self, visited: Glimpse<'_>) {
        self.0.push(visited.key.to_vec());
    }

    fn continues(&mut self, _: usize) -> bool {
        self.0.len() < CANDIDATES
    }
}

/// The search for a random key.
pub(crate) struct RandomKey {
    /// Shards that have keys of the database and have not been searched.
    shards: Vec<usize>,
    scan_at: Option<ScanCursor>,
    /// Where it began in the current shard, and whether it has wrapped around since.
    begin: ScanCursor,
    wrapped: bool,
    found: Vec<Vec<u8>>,
}

impl Keyspace<'_> {
    /// Runs a closure with a shard, locking it unless it is locked already.
    pub(in crate::store) fn with_shard<T>(
        &mut self,
        index: usize,
        run: impl FnOnce(&Store, &mut Shard) -> T,
    ) -> Option<T> {
        let store = self.store?;
        if let Some(shard) = &mut self.guards[index] {
            return Some(run(store, shard));
        }
        let mut shard = store.lock_current(index);
        let done = run(store, &mut shard);
        store.unlock(shard);
        Some(done)
    }

    /// Visits the keys of the database in the next few buckets, with one shard locked for less than 0.1 ms. Hidden keys
    /// are skipped.
    pub(crate) fn visit_keys(&mut self, scan_at: &mut ScanCursor, visitor: &mut impl Visitor) {
        let shown = self.store.and_then(|store| store.events.hidden.shown());
        self.visit_keys_of(scan_at, shown.as_deref(), visitor);
    }

    /// Does the same with only the keys of some hash slots, even if they are hidden; `None` stands for all slots. On a store
    /// by slot, this takes time proportional to the number of those keys.
    pub(crate) fn visit_keys_of(
        &mut self,
        scan_at: &mut ScanCursor,
        slots: Option<&SlotSet>,
        visitor: &mut impl Visitor,
    ) {
        let Some(store) = self.store else { return };
        let limit = Limit::new(store, slots);
        limit.seek(scan_at);
        if scan_at.is_end() {
            return;
        }
        let (db, now, here) = (self.db, self.now, scan_at.shard());
        self.with_shard(here, |store, shard| {
            for _ in 0..BUCKETS_PER_STEP {
                let is_wanted = |key: &[u8]| limit.has(key);
                // The next key may be in a slot beyond the limit.
                let is_at_key = scan_at.skip_to_key(shard, db) && limit.contains(*scan_at);
                let passed = match is_at_key {
                    true => visit_bucket(store, shard, scan_at, (db, now), is_wanted, visitor),
                    false => 0,
                };
                limit.seek(scan_at);
                if !visitor.continues(passed) || scan_at.shard() != here {
                    break;
                }
            }
        });
    }

    /// Flushes a database, or all of them, at once, with all shards locked. Returns false if nothing was flushed,
    /// because entries of earlier flushes must be removed first; each call removes some of them.
    pub(crate) fn try_flush(&mut self, db: Option<u8>) -> bool {
        let Some(store) = self.store else { return true };
        if self.locked == 0 {
            return store.lock_all(self.db, self.now).try_flush(db);
        }
        if let Some(db) = db {
            let full = self.guards.iter_mut().flatten().filter(|shard| !shard.can_flush(db));
            let swept = full.map(|shard| shard.sweep_dead(&store.budget)).count();
            if swept > 0 {
                return false;
            }
        }
        let (policy, budget) = (store.budget.policy(), &store.budget);
        store.usage.flushed(db);
        store.fills.void_if(|of, _| db.is_none_or(|db| db == of));
        store.events.replaced(db);
        self.record(|recorder| recorder.flush(db));
        self.guards.iter_mut().flatten().for_each(|shard| shard.flush(db, policy, budget));
        if self.guards.iter().flatten().all(|shard| shard.index.len() == 0) {
            store.compression.flush(budget);
        }
        true
    }

    /// Removes some entries of flushed databases from a shard. Returns whether there are more.
    pub(crate) fn sweep_dead(&mut self, shard: usize) -> bool {
        self.with_shard(shard, |store, shard| shard.sweep_dead(&store.budget)).unwrap_or(false)
    }

    /// Begins to search for a random key of the database.
    pub(crate) fn random_key(&mut self) -> RandomKey {
        let db = self.db;
        let mut weighed: Vec<(usize, u64)> = (0..SHARDS)
            .filter_map(|index| {
                Some((index, self.with_shard(index, |_, shard| shard.db(db).keys)?))
            })
            .filter(|&(_, keys)| keys > 0)
            .collect();
        // The first shard is chosen weighted by its keys; the others follow in case all of its keys have expired.
        let total: u64 = weighed.iter().map(|(_, keys)| keys).sum();
        let mut number = if total == 0 { 0 } else { fastrand::u64(..total) };
        let first = weighed.iter().position(|&(_, keys)| {
            let here = number < keys;
            number = number.wrapping_sub(if here { 0 } else { keys });
            here
        });
        if let Some(first) = first {
            let last = weighed.len() - 1;
            weighed.swap(first, last);
        }
        RandomKey {
            shards: weighed.into_iter().map(|(index, _)| index).collect(),
            scan_at: None,
            begin: ScanCursor::default(),
            wrapped: false,
            found: Vec::new(),
        }
    }

    /// Continues the search, with one shard locked for about 0.1 ms at most. Returns `Some` when it is over.
    pub(crate) fn search(&mut self, random: &mut RandomKey) -> Option<Option<Vec<u8>>> {
        let Some(&index) = random.shards.last() else { return Some(None) };
        let (db, now) = (self.db, self.now);
        let Some(mut scan_at) = random.scan_at else {
            // Random buckets soon find a key, unless the database is a small part of the store.
            let shown = self.store.and_then(|store| store.events.hidden.shown());
            let is_shown = |key: &[u8]| shown.as_ref().is_none_or(|shown| shown.has(slot_of(key)));
            let drawn = self.with_shard(index, |_, shard| {
                (0..DRAWS_MAX).find_map(|_| {
                    let mut bucket: SmallVec<u32, 16> = SmallVec::new();
                    let number = |bound| fastrand::u32(..bound);
                    shard.index.visit_random(number, |handle| bucket.push(handle));
                    let handle = fastrand::choice(bucket)?;
                    let key = shard.entries.key(handle);
                    (shard.is_in(handle, db, now) && is_shown(key)).then(|| key.to_vec())
                })
            });
            if let Some(key) = drawn.flatten() {
                return Some(Some(key));
            }
            random.begin = ScanCursor::at_random(index);
            (random.scan_at, random.wrapped) = (Some(random.begin), false);
            return None;
        };
        self.visit_keys(&mut scan_at, &mut Names(&mut random.found));
        let mut whole_turn = false;
        if scan_at.shard() != index {
            // The search may have begun in the last bucket, so that no later position exists.
            whole_turn = random.wrapped;
            (scan_at, random.wrapped) = (ScanCursor::start_of(index), true);
        }
        random.scan_at = Some(scan_at);
        whole_turn |= random.wrapped && scan_at.cursor() >= random.begin.cursor();
        if !whole_turn && random.found.len() < CANDIDATES {
            return None;
        }
        if random.found.is_empty() {
            random.shards.pop();
            random.scan_at = None;
            return None;
        }
        Some(fastrand::choice(std::mem::take(&mut random.found)))
    }
}
