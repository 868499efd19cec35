//! The records that wait for a reader. Writers append them, and are slowed down if too many wait.
//!
//! Each shard has its own buffer, so that writers of different shards share no lock. The reader merges the buffers. The
//! records of one key keep their order, and no record passes a flush, a swap or a carried value.

use super::buffer::{Buffer, Item, Ordered, Sequence, Sizes};
use super::record::{Key, Metadata, Record, Source};
use super::rounds::Rounds;
use crate::store::{Carried, Change, ChangedKey, DbSet, Recorder, SHARDS};
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};
use std::time::Duration;

/// The size of the blocks that a reader gets, in bytes.
pub(super) const BLOCK_BYTES: usize = 64 << 10;
/// Writers pause for a millisecond for each megabyte of changes that wait beyond this, ...
const LAG_BYTES: usize = 8 << 20;
/// ... but at most this long, since a coordinator's link also has requests for other keys.
const PAUSE_MAX_US: u64 = 200_000;
/// Maximum memory of the waiting records.
pub(crate) const BYTES_MAX: usize = 256 << 20;
/// A shard updates the totals when its records have changed by this many bytes.
const UNCOUNTED_BYTES_MAX: usize = 4 << 10;

/// Uses of keys are dropped while more bytes of records wait in their shard.
const USES_BYTES_MAX: usize = 512 << 10;

/// Returns how long a writer pauses while so many bytes of changes wait for a reader that asks for at least `brake_us`.
#[inline]
pub(crate) fn pause_for(bytes: usize, brake_us: u64) -> Duration {
    let excess_mb = bytes.saturating_sub(LAG_BYTES) >> 20;
    match (1000 * excess_mb as u64).max(brake_us) {
        0 => Duration::ZERO,
        us => Duration::from_micros(us.min(PAUSE_MAX_US)),
    }
}

/// The records since the reader last took them.
#[derive(Default)]
pub(super) struct Round {
    pub(super) items: VecDeque<Item>,
    /// The size of the changes, without what the walk has found.
    pub(super) changed_bytes: usize,
    /// The databases that were flushed or swapped, as a bit set, unless they had no records.
    pub(super) replaced: DbSet,
}

/// What the writers of one shard use. It has cache lines of its own.
#[derive(Default)]
#[repr(align(64))]
struct Shard {
    buffer: Buffer,
    /// The part of the buffer's sizes that the totals have.
    counted: Sizes<usize>,
    rounds: Option<Arc<Rounds>>,
}

/// The queue of a reader.
#[derive(Default)]
pub(super) struct Queue {
    shards: [Mutex<Shard>; SHARDS],
    /// The shards with records, as a bit set.
    filled: AtomicU32,
    sequence: Sequence,
    totals: Sizes<AtomicUsize>,
    /// See [`Round::replaced`]. Whoever uses several shards locks this first.
    replaced: Mutex<DbSet>,
    /// Writers pause for at least this many microseconds.
    pub(super) brake_us: AtomicU64,
    /// Each key is recorded as removed, which tells only its name.
    pub(super) has_names_only: AtomicBool,
    /// Above 0 while nobody reads: writers do not pause, and the records may take this many bytes.
    pub(super) backlog: AtomicUsize,
    pub(super) has_uses: AtomicBool,
    pub(super) takes_carried: AtomicBool,
    pub(super) has_ended: AtomicBool,
    pub(super) has_overflowed: AtomicBool,
}

impl Queue {
    /// Returns a queue that adds milliseconds to all deadlines.
    pub(super) fn new(shift_ms: i64) -> Self {
        let mut queue = Queue::default();
        queue.shards.iter_mut().for_each(|shard| shard.get_mut().buffer.shift_ms = shift_ms);
        queue
    }

    /// Marks the open one of these rounds with each record.
    pub(super) fn mark_changes(&self, rounds: &Arc<Rounds>) {
        self.shards.iter().for_each(|shard| shard.lock().rounds = Some(rounds.clone()));
        rounds.mark_all_keys();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.filled.load(SeqCst) == 0
    }

    pub(super) fn changed_bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().buffer.sizes.changed).sum()
    }

    /// Returns this round, and begins the next one.
    pub(super) fn take(&self) -> Round {
        let mut replaced = self.replaced.lock();
        let mut round = Round { replaced: std::mem::take(&mut replaced), ..Round::default() };
        let filled = self.filled.swap(0, SeqCst);
        let filled = (0..SHARDS).filter(|at| filled >> at & 1 == 1);
        let mut shards: SmallVec<_, SHARDS> = filled.map(|at| self.shards[at].lock()).collect();
        let bytes = shards.iter().map(|shard| shard.buffer.block.len()).sum();
        if (1..BLOCK_BYTES).contains(&bytes) && shards.iter().all(|it| it.buffer.items.is_empty()) {
            let mut block = Vec::with_capacity(bytes);
            shards.iter_mut().for_each(|shard| block.append(&mut shard.buffer.block));
            round.items.push_back(Item::Block(block));
        }
        let mut items = Vec::new();
        for mut shard in shards {
            round.changed_bytes += shard.buffer.sizes.changed;
            shard.buffer.end_block();
            items.append(&mut shard.buffer.restart());
            self.count(&mut shard);
        }
        items.sort_by_key(|it| it.place);
        round.items.extend(items.into_iter().map(|it| it.item));
        round
    }

    /// Adds a record between the earlier and the later ones of all shards. `follow` adapts each buffer to it, and
    /// `databases` are those that it replaces.
    pub(super) fn add_for_all(
        &self,
        record: Option<Record<'_>>,
        databases: DbSet,
        follow: impl Fn(&mut Buffer),
    ) {
        let mut replaced = self.replaced.lock();
        let mut shards = self.shards.each_ref().map(Mutex::lock);
        shards[0].rounds.iter().for_each(|rounds| rounds.mark_all_keys());
        if self.has_ended.load(Relaxed) {
            return;
        }
        for shard in &mut shards {
            follow(&mut shard.buffer);
            shard.buffer.end_block();
            *replaced |= databases & shard.buffer.used;
            self.count(shard);
        }
        let (place, first) = (self.sequence.advance(), &mut shards[0].buffer);
        let item = record.as_ref().map(Item::of);
        let bytes = if let Some(Item::Block(block)) = &item { block.len() } else { 0 };
        first.items.extend(item.map(|item| Ordered { place, item }));
        first.sizes.encoded += size_of::<Ordered>() + bytes;
        self.filled.fetch_or(1, SeqCst);
    }

    /// Brings the totals up to date with a shard.
    fn count(&self, shard: &mut Shard) {
        let add = |total: &AtomicUsize, new: usize, old: usize| {
            if new != old {
                total.fetch_add(new.wrapping_sub(old), Relaxed);
            }
        };
        let new = shard.buffer.sizes;
        let old = std::mem::replace(&mut shard.counted, new);
        add(&self.totals.encoded, new.encoded, old.encoded);
        add(&self.totals.cloned, new.cloned, old.cloned);
        add(&self.totals.changed, new.changed, old.changed);
    }

    /// Drops all records if they take too much memory. There are no further ones then.
    fn check_size(&self) {
        let (encoded, backlog) = (self.totals.encoded.load(Relaxed), self.backlog.load(Relaxed));
        let is_full = encoded > BYTES_MAX
            || backlog > 0 && encoded + self.totals.cloned.load(Relaxed) > backlog;
        if is_full && !self.has_ended.load(Relaxed) {
            // This comes first: a reader that misses records must find out why.
            self.has_overflowed.store(true, SeqCst);
            self.has_ended.store(true, SeqCst);
            self.take();
        }
    }
}

impl Recorder for Queue {
    fn key(&self, changed: ChangedKey<'_>, change: Change<'_>, encoded: &mut Vec<u8>) -> Duration {
        self.check_size();
        let shard = &mut *self.shards[changed.shard].lock();
        shard.rounds.iter().for_each(|rounds| rounds.mark_key(changed.hash));
        if self.has_ended.load(SeqCst) {
            return Duration::ZERO;
        }
        let (buffer, key) = (&mut shard.buffer, Key { db: changed.db, name: changed.name });
        if buffer.sizes.encoded == 0 {
            self.filled.fetch_or(1 << changed.shard, SeqCst);
        }
        match self.has_names_only.load(Relaxed) {
            true => {
                let before = buffer.sizes.changed;
                buffer.add(key, Change::Removed, &mut Vec::new(), &self.sequence);
                if matches!(change, Change::Found(_)) {
                    buffer.sizes.changed = before;
                }
            }
            false => buffer.add(key, change, encoded, &self.sequence),
        }
        let is_unread = self.backlog.load(Relaxed) > 0;
        if is_unread
            || buffer.sizes.encoded >= shard.counted.encoded + UNCOUNTED_BYTES_MAX
            || buffer.sizes.cloned != shard.counted.cloned
        {
            self.count(shard);
        }
        if is_unread {
            return Duration::ZERO;
        }
        pause_for(self.totals.changed.load(Relaxed), self.brake_us.load(Relaxed))
    }

    fn wants_uses(&self) -> bool {
        // In a backlog, they would take the room of changes.
        self.has_uses.load(Relaxed) && self.backlog.load(Relaxed) == 0
    }

    /// Marks no round, so that no output waits for the record.
    fn used(&self, used: ChangedKey<'_>, frequency: Option<u8>) {
        let buffer = &mut self.shards[used.shard].lock().buffer;
        if buffer.sizes.encoded < USES_BYTES_MAX && !self.has_ended.load(SeqCst) {
            if buffer.sizes.encoded == 0 {
                self.filled.fetch_or(1 << used.shard, SeqCst);
            }
            buffer.add_use(Key { db: used.db, name: used.name }, frequency, &self.sequence);
        }
    }

    fn takes_carried(&self) -> bool {
        self.takes_carried.load(Relaxed)
    }

    fn carried(&self, Carried { source, target, view, keeps_source }: Carried<'_>) {
        self.check_size();
        let [from, to] = [source, target].map(|it| Key { db: it.db, name: it.name });
        self.shards[source.shard].lock().buffer.keep_clone(from);
        let metadata = Metadata::of(view, self.shards[target.shard].lock().buffer.shift_ms);
        let record = Record::Carry(to, metadata, Source { key: from, is_kept: keeps_source });
        self.add_for_all(Some(record), 0, |buffer| {
            buffer.supersede(to);
            buffer.used |= 1 << to.db;
        });
    }

    fn barrier(&self) {
        self.add_for_all(None, 0, |_| {});
    }

    fn flush(&self, db: Option<u8>) {
        self.check_size();
        let databases = db.map_or(DbSet::MAX, |db| 1 << db);
        self.add_for_all(Some(Record::Flush(db)), databases, |buffer| buffer.flush(db));
    }

    fn swap(&self, a: u8, b: u8) {
        self.check_size();
        self.add_for_all(Some(Record::Swap(a, b)), 1 << a | 1 << b, |buffer| buffer.swap(a, b));
    }
}
