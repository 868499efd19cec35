//! Reports keys and their changes to the readers of the journal, in order, while their shard is locked.
//!
//! A removal is reported at once. Any other change stays open until the command has ended or explained it. If a value
//! was changed in place, the explanation is reported; otherwise, and if there is none, the value.

use super::hash::{KeyHasher, slot_in};
use super::index::position_in_slot;
use super::sweep::{BUCKETS_PER_STEP, Limit, ScanCursor};
use super::{Budget, SHARDS, Shard, Store, View};
use crate::slot::{SlotSet, slot_of};
use smallvec::SmallVec;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A step of a walk ends with the bucket that brings its entries to this many bytes.
const STEP_BYTES: usize = 32 << 10;

/// What is reported of a key.
#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    /// The walk has reached it. It may have expired.
    Found(&'a View<'a>),
    /// It was written.
    Written(&'a View<'a>),
    /// This command, executed at `now`, has changed its value. Without words, only its deadline has changed.
    Edited { view: &'a View<'a>, now: u64, words: &'a [&'a [u8]] },
    /// It was deleted or evicted, or has expired.
    Removed,
}

/// A reader of the journal, as the store sees it.
pub(crate) trait Recorder: Send + Sync {
    /// Records a key. Returns how long its writer should pause, so that the reader can catch up.
    fn key(&self, db: u8, name: &[u8], change: Change<'_>) -> Duration;

    /// Records that a database, or each one, is flushed.
    fn flush(&self, db: Option<u8>);

    /// Records that two databases are swapped.
    fn swap(&self, a: u8, b: u8);
}

/// How much of a key has changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extent {
    Deadline,
    InPlace,
    Whole,
}

/// A change that has not been reported yet.
struct Open {
    hash: u64,
    db: u8,
    key: SmallVec<[u8; 48]>,
    extent: Extent,
}

/// A reader's position in a shard.
struct Tap {
    recorder: Arc<dyn Recorder>,
    slots: Arc<SlotSet>,
    /// The databases that the walk visits, as a bit set. Their keys from the cursor on are not reported yet.
    filling: u16,
    cursor: ScanCursor,
}

impl Tap {
    fn covers(&self, hasher: &KeyHasher, hash: u64, db: u8, key: &[u8]) -> bool {
        let position = (hash as u32).reverse_bits();
        let (slot, position) = match hasher.is_by_slot() {
            true => (slot_in(hash), position_in_slot(slot_in(hash), position)),
            false => (slot_of(key), position),
        };
        let is_behind = self.cursor.is_end() || position < self.cursor.position();
        self.slots.has(slot) && (is_behind || self.filling >> db & 1 == 0)
    }
}

/// The readers of a shard.
#[derive(Default)]
pub(super) struct Taps {
    taps: Vec<Tap>,
    open: Vec<Open>,
    /// The longest pause that they have asked of the current command.
    pause: Duration,
}

impl Taps {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.taps.is_empty()
    }

    pub(super) fn recorders(&self) -> impl Iterator<Item = &dyn Recorder> {
        self.taps.iter().map(|tap| &*tap.recorder)
    }

    /// Notes a change of a key; `None` for its removal.
    #[cold]
    pub(super) fn note(
        &mut self,
        hasher: &KeyHasher,
        (hash, db, key): (u64, Option<u8>, &[u8]),
        extent: Option<Extent>,
    ) {
        let Some(db) = db else { return };
        for tap in self.taps.iter().filter(|tap| tap.covers(hasher, hash, db, key)) {
            match extent {
                Some(extent) => return self.open.push(Open { hash, db, key: key.into(), extent }),
                None => _ = tap.recorder.key(db, key, Change::Removed),
            }
        }
    }

    /// Corrects the change that was just noted: the entry was written anew, but with most of its content.
    #[inline]
    pub(super) fn narrow(&mut self, hash: u64, db: impl FnOnce() -> Option<u8>, extent: Extent) {
        if let Some(last) = self.open.last_mut()
            && (last.hash, Some(last.db)) == (hash, db())
        {
            last.extent = extent;
        }
    }
}

impl Shard {
    /// Reports the open changes of a key, with the command that has the same effect, if there is one.
    pub(super) fn explain(
        &mut self,
        (db, key): (u8, &[u8]),
        words: Option<&[&[u8]]>,
        now: u64,
        budget: &Budget,
    ) {
        let all = &mut self.followers.journal.open;
        let of_key = all.extract_if(.., |open| open.db == db && *open.key == *key);
        if let Some(open) = of_key.max_by_key(|open| open.extent) {
            self.report(&open, words, now, budget);
        }
    }

    /// Reports all open changes. Returns how long their writer should pause.
    pub(super) fn close_changes(&mut self, now: u64, budget: &Budget) -> Duration {
        if !self.followers.journal.open.is_empty() {
            for open in std::mem::take(&mut self.followers.journal.open) {
                self.report(&open, None, now, budget);
            }
        }
        std::mem::take(&mut self.followers.journal.pause)
    }

    fn report(&mut self, open: &Open, words: Option<&[&[u8]]>, now: u64, budget: &Budget) {
        let (&Open { hash, db, ref key, extent }, tag) = (open, self.tags.of(open.db));
        let found = self.index.find(hash, |handle| self.entries.is(handle, tag, key));
        let Some(handle) = found else { return };
        let view = &self.view(handle, now, budget);
        let change = match (extent, words) {
            (Extent::Deadline, _) => Change::Edited { view, now, words: &[] },
            (Extent::InPlace, Some(words)) => Change::Edited { view, now, words },
            _ => Change::Written(view),
        };
        let Taps { taps, pause, .. } = &self.followers.journal;
        let taps = taps.iter().filter(|tap| tap.covers(&self.parts.hasher, hash, db, key));
        let pause = taps.map(|tap| tap.recorder.key(db, key, change)).fold(*pause, Duration::max);
        self.followers.journal.pause = pause;
    }
}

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
        for (index, cursor) in ScanCursor::of_each_shard().enumerate() {
            let (recorder, slots) = (recorder.clone(), slots.clone());
            let tap = Tap { recorder, slots, filling: u16::MAX, cursor };
            store.lock(index).followers.journal.taps.push(tap);
        }
        Feed { store, recorder, unfinished: super::ALL, turn: 0 }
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
        let (slots, filling, mut cursor) = (tap.slots.clone(), tap.filling, tap.cursor);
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
                    let view = shard.view(handle, now, &self.store.budget);
                    self.recorder.key(db, key, Change::Found(&view));
                    (keys, bytes) = (keys + 1, bytes + view.charged);
                }
            });
        }
        if let Some(tap) = self.tap(&mut shard) {
            tap.cursor = cursor;
        }
        self.unfinished &= !(u32::from(cursor.is_end()) << index);
        (keys, bytes)
    }

    /// Begins another walk, over a bit set of databases. Keys that the last one has not reached are left out.
    pub(crate) fn refill(&mut self, databases: u16) {
        for (index, cursor) in ScanCursor::of_each_shard().enumerate() {
            if let Some(tap) = self.tap(&mut self.store.lock(index)) {
                (tap.filling, tap.cursor) = (databases, cursor);
            }
        }
        self.unfinished = super::ALL;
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
    pub(crate) fn between_requests(&self, now: u64, run: impl FnOnce()) {
        let mut keyspace = self.store.lock_all(0, now);
        keyspace.close_changes();
        run();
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
