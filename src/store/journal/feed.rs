//! Connects a reader of the journal to the shards, and walks through them for it.

use crate::slot::SlotSet;
use crate::store::DbSet;
use crate::store::journal::ChangedKey;
use crate::store::journal::{Change, Recorder, Tap, Taps};
use crate::store::sweep::{BUCKETS_PER_STEP, Limit, ScanCursor};
use crate::store::{Busy, LazyValue, SHARDS, Shard, Store};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A step of a walk ends with the bucket that brings its entries to this many bytes.
const STEP_BYTES: usize = 32 << 10;

/// A cold value counts for this fraction of its size. A step only notes its address, and a reader needs many at a time to
/// read them together.
const COLD_PART: usize = 8;

/// Connects a reader to a store, until it is dropped. Whoever uses it must hold no shard lock.
pub(crate) struct Feed {
    store: Arc<Store>,
    recorder: Arc<dyn Recorder>,
    /// The shards that the walk has not finished, as a bit set, and the one that it visited last.
    unfinished: u32,
    turn: usize,
}

impl Feed {
    /// Connects a reader to the keys of some slots, of which it has none yet.
    pub(crate) fn new(store: Arc<Store>, slots: SlotSet, recorder: Arc<dyn Recorder>) -> Self {
        store.feeds.fetch_add(1, Relaxed);
        let slots = Arc::new(slots);
        for index in 0..SHARDS {
            let (recorder, slots) = (recorder.clone(), slots.clone());
            let tap = Tap { recorder, slots, filling: DbSet::MAX, cursor: Some(0), muted: None };
            store.lock(index).followers.journal.taps.push(tap);
        }
        Feed { store, recorder, unfinished: crate::store::ALL, turn: 0 }
    }

    fn tap<'s>(&self, shard: &'s mut Shard) -> Option<&'s mut Tap> {
        let taps = &mut shard.followers.journal.taps;
        taps.iter_mut().find(|tap| Arc::ptr_eq(&tap.recorder, &self.recorder))
    }

    /// Returns whether the walk has more to visit.
    pub(crate) fn is_filling(&self) -> bool {
        self.unfinished != 0
    }

    /// Continues the walk for about 0.1 ms. Returns the number of keys that it has reported, and their memory.
    ///
    /// The shards take turns. A full receiver evicts mostly from the shard that a key goes to, so it would otherwise keep
    /// all keys of the first shards, even unused ones.
    pub(crate) fn step(&mut self, now: u64) -> (u64, usize) {
        let mut turns = (1..=SHARDS).map(|ahead| (self.turn + ahead) % SHARDS);
        let Some(index) = turns.find(|index| self.unfinished >> index & 1 == 1) else {
            return (0, 0);
        };
        self.turn = index;
        let mut shard = self.store.lock_current(index);
        let Some(tap) = self.tap(&mut shard) else { return (0, 0) };
        let (slots, filling) = (tap.slots.clone(), tap.filling);
        let mut cursor = ScanCursor::within(index, tap.cursor.unwrap_or(0));
        let (limit, mut keys, mut bytes) = (Limit::new(&self.store, Some(&slots)), 0, 0);
        for _ in 0..BUCKETS_PER_STEP {
            limit.seek(&mut cursor);
            if cursor.is_end() || bytes >= STEP_BYTES {
                break;
            }
            // Expired keys are included: a worker whose time is older may still change them.
            cursor.bucket(&mut shard, |shard, handle| {
                let key = shard.entries.key(handle);
                if let Some(db) = shard.tags.db(shard.entries.meta(handle).tag())
                    && filling >> db & 1 == 1
                    && limit.has(key)
                {
                    let view = shard.outline(handle, now, &self.store.budget);
                    let key = ChangedKey { db, name: key, shard: index, hash: 0 };
                    self.recorder.key(key, Change::Found(&view), &mut Vec::new());
                    let part = if shard.entries.is_cold(handle) { COLD_PART } else { 1 };
                    (keys, bytes) = (keys + 1, bytes + view.charged / part);
                }
            });
        }
        if let Some(tap) = self.tap(&mut shard) {
            tap.cursor = (!cursor.is_end()).then_some(cursor.position());
        }
        self.store.waits.release(shard);
        self.unfinished &= !(u32::from(cursor.is_end()) << index);
        (keys, bytes)
    }

    /// Reports a key as the walk would, if it exists and is not about to be evicted for an unreadable value.
    pub(crate) fn report(&self, db: u8, key: &[u8], now: u64) {
        let keyspace = self.store.lock_keys(db, now, std::iter::once(key));
        let is_lost = |value| matches!(value, LazyValue::Cold(cold) if cold.is_unreadable());
        if let Some(view) = keyspace.view_stored(key).filter(|view| !is_lost(view.value)) {
            self.recorder.key(
                ChangedKey::new(db, key, self.store.hash(key)),
                Change::Found(&view),
                &mut Vec::new(),
            );
        }
    }

    /// Reports a key as removed, and then as the walk would.
    pub(crate) fn renew(&self, db: u8, key: &[u8], now: u64) {
        let changed = ChangedKey::new(db, key, self.store.hash(key));
        self.recorder.key(changed, Change::Removed, &mut Vec::new());
        self.report(db, key, now);
    }

    /// Begins another walk, over a bit set of databases. Keys that the last one has not reached are left out.
    pub(crate) fn refill(&mut self, databases: DbSet) {
        for index in 0..SHARDS {
            if let Some(tap) = self.tap(&mut self.store.lock(index)) {
                (tap.filling, tap.cursor) = (databases, Some(0));
            }
        }
        self.unfinished = crate::store::ALL;
    }

    /// Limits the reader to fewer slots.
    pub(crate) fn keep(&self, slots: &SlotSet) {
        let slots = Arc::new(slots.clone());
        for index in 0..SHARDS {
            if let Some(tap) = self.tap(&mut self.store.lock(index)) {
                tap.slots = slots.clone();
            }
        }
    }

    /// Waits for the running commands, and reports the changes that no command has made.
    pub(crate) fn settle(&self, now: u64) {
        for index in 0..SHARDS {
            self.store.lock(index).close_changes(now, &self.store.budget);
        }
    }

    /// Runs a closure at a moment when no command, transaction or script is half done, and all changes are reported.
    pub(crate) fn between_requests<T>(&self, now: u64, run: impl FnOnce() -> T) -> T {
        let mut keyspace = self.store.lock_all(0, now);
        keyspace.close_changes();
        run()
    }

    /// Does the same on a worker, unless a script has run for too long.
    pub(crate) fn between_requests_unless_busy<T>(
        &self,
        now: u64,
        run: impl FnOnce() -> T,
    ) -> Result<T, Busy> {
        let mut keyspace = self.store.request_all(0, now)?;
        keyspace.close_changes();
        Ok(run())
    }

    /// Returns the time up to which deadlines are final. Imports and transactions execute commands at earlier times.
    pub(crate) fn expired_until(&self, now: u64) -> u64 {
        let budget = &self.store.budget;
        if budget.is_paused(now) { 0 } else { budget.horizon.limit(now) }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        for index in 0..SHARDS {
            let journal = &mut self.store.lock(index).followers.journal;
            journal.taps.retain(|tap| !Arc::ptr_eq(&tap.recorder, &self.recorder));
            if journal.is_empty() {
                *journal = Taps::default();
            }
        }
        self.store.feeds.fetch_sub(1, Relaxed);
    }
}
