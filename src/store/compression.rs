//! Compresses cold values when memory runs short, before anything is evicted or refused.
//!
//! A survey (`keyspace/survey.rs`) sorts values into **families** by the prefix of their keys, and gives each a
//! dictionary at once. A thread trains better ones (`compression/compressor.rs`), and works ahead of the writes. A write
//! that needs room all the same compresses a few values itself (`keyspace/compress.rs`). Both take them from the passes of
//! the shards (`shard/compress.rs`).
//!
//! Dictionaries consist of pieces of values, so a flush of all keys must free them before it returns. The flush locks all
//! shards, but surveys, training and the thread also refer to dictionaries while they hold no shard. They do so only
//! under [`Compression::pin`], for a few milliseconds at a time, and the flush waits for them.

pub(super) mod codec;
pub(super) mod compressor;

use super::budget::Budget;
use super::partition::ALL;
use codec::{Encoder, Footprint};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

/// The lengths of values that are compressed. Shorter ones hardly shrink. The longest take 0.3 ms to read, in which
/// their shard is locked.
pub(crate) const VALUE_BYTES: RangeInclusive<usize> = 48..=256 << 10;
/// Values without a family are compressed without a dictionary, if they have this many bytes.
pub(super) const LONE_BYTES_MIN: usize = 1024;
/// Maximum number of dictionaries and encoders, retired ones included. A shard names a dictionary by a byte.
const ALIVE_MAX: usize = 240;
/// A family needs values of this many bytes, as its dictionary takes 140 KB, and this many sampled ones.
pub(super) const FAMILY_BYTES_MIN: f64 = (1 << 20) as f64;
pub(super) const SAMPLED_MIN: usize = 8;

/// Why values are compressed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Memory is short.
    Ahead,
    /// A write would be refused, or a key lost that has fitted.
    LastResort,
}

impl Urgency {
    /// Returns the fraction of the memory that may have been written without a pass.
    pub(super) fn part(self) -> usize {
        match self {
            Urgency::Ahead => 16,
            Urgency::LastResort => 256,
        }
    }
}

/// Values that share a dictionary.
#[derive(Clone)]
pub(super) struct Family {
    /// `None` for all values that have no other family.
    pub(super) prefix: Option<Arc<[u8]>>,
    /// `None` if they do not shrink.
    pub(super) encoder: Option<Arc<Encoder>>,
    /// `None` until it is trained.
    pub(super) trained: Option<Trained>,
}

/// What is known of a trained dictionary.
#[derive(Clone, Copy)]
pub(super) struct Trained {
    pub(super) at: u64,
    pub(super) ratio: f64,
    /// The ratio is checked again after so many bytes.
    pub(super) check_bytes: usize,
}

/// All families, at one time.
#[derive(Default)]
pub(super) struct Families(pub(super) Vec<Family>);

impl Families {
    pub(super) fn find(&self, prefix: Option<&[u8]>) -> Option<&Family> {
        self.0.iter().find(|family| family.prefix.as_deref() == prefix)
    }

    pub(super) fn of(&self, prefix: &[u8]) -> Option<&Family> {
        self.find(Some(prefix)).or_else(|| self.find(None))
    }

    /// Returns the encoder of a prefix's family.
    pub(super) fn own_encoder(&self, prefix: &[u8]) -> Option<&Arc<Encoder>> {
        self.of(prefix)?.encoder.as_ref()
    }

    /// Returns the encoder for a value of this prefix and length, unless it is left alone.
    pub(super) fn encoder(&self, prefix: &[u8], len: usize) -> Option<&Arc<Encoder>> {
        self.own_encoder(prefix).or_else(|| (len >= LONE_BYTES_MIN).then(Encoder::empty)?)
    }

    pub(super) fn encoders(&self) -> impl Iterator<Item = &Arc<Encoder>> {
        self.0.iter().filter_map(|family| family.encoder.as_ref())
    }
}

/// What the shards of a store share for compression.
#[derive(Default)]
pub(crate) struct Compression {
    is_wanted: AtomicBool,
    /// The number of [`Insistence`]s.
    insisting: AtomicUsize,
    /// Starts the thread. Without it, the store compresses nothing.
    pub(super) starter: OnceLock<Box<dyn Fn() -> Option<Thread> + Send + Sync>>,
    /// Started when memory is short for the first time; `None` if that has failed.
    pub(super) thread: OnceLock<Option<Thread>>,
    families: Mutex<Arc<Families>>,
    /// Rises when a family gets another encoder.
    edition: AtomicU64,
    /// Rises with each flush, so that no dictionary is installed whose samples were taken before.
    pub(super) flushes: AtomicU64,
    /// Shared by [`Compression::pin`]. A flush sets `is_flushing`, and then takes it exclusively.
    pins: RwLock<()>,
    pub(super) is_flushing: AtomicBool,
    /// Locked for a survey, and for a training.
    pub(super) surveying: Mutex<()>,
    pub(super) training: Mutex<()>,
    /// The number of surveys since the last flush.
    pub(super) surveys: AtomicU64,
    /// The last survey has found values that are still to be compressed.
    pub(super) is_promising: AtomicBool,
    /// The shards that had nothing to do when they were last asked, as a bit set.
    settled: AtomicU32,
    /// Memory exceeds the limit, and the thread has found nothing more to compress.
    pub(super) is_exhausted: AtomicBool,
    saved: AtomicIsize,
    footprint: Footprint,
    /// The part of the footprint that is charged to the budget.
    charged: AtomicUsize,
}

/// Lasts while keys arrive that may have fitted only because they were compressed.
pub(crate) struct Insistence(Arc<Compression>);

impl Drop for Insistence {
    fn drop(&mut self) {
        self.0.insisting.fetch_sub(1, Relaxed);
    }
}

impl Compression {
    /// Sets whether further values are compressed.
    pub(crate) fn configure(&self, is_wanted: bool) {
        self.is_wanted.store(is_wanted, Relaxed);
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Relaxed)
    }

    /// Has values compressed as a last resort, whatever the setting is.
    pub(crate) fn insist(self: &Arc<Self>) -> Insistence {
        self.insisting.fetch_add(1, Relaxed);
        Insistence(self.clone())
    }

    pub(crate) fn is_on(&self) -> bool {
        (self.is_wanted() || self.insisting.load(Relaxed) > 0) && self.starter.get().is_some()
    }

    /// Returns how many more bytes the keys would take without compression, as of the last tick.
    pub(crate) fn saved(&self) -> u64 {
        self.saved.load(Relaxed).max(0) as u64
    }

    pub(super) fn add_saved(&self, bytes: isize, budget: &Budget) {
        self.saved.fetch_add(bytes, Relaxed);
        budget.set_reserve(self.saved());
    }

    /// Returns the number of dictionaries for new values, and the memory of all.
    pub(crate) fn dictionaries(&self) -> (usize, usize) {
        (self.families.lock().encoders().count(), self.charged.load(Relaxed))
    }

    /// Makes flushes wait until the guard is dropped. Meanwhile, the caller must not pin again, and may wait for a shard
    /// only with `Store::lock_unless_flushing`: a flush that waits holds all shards.
    pub(super) fn pin(&self) -> RwLockReadGuard<'_, ()> {
        self.pins.read()
    }

    /// Returns the families. The caller must hold a shard or a [pin](Self::pin) for as long as it keeps them.
    pub(super) fn families(&self) -> Arc<Families> {
        self.families.lock().clone()
    }

    /// Returns whether a family still uses a dictionary that is not trained.
    pub(super) fn has_untrained(&self) -> bool {
        self.families.lock().0.iter().any(|it| it.encoder.is_some() && it.trained.is_none())
    }

    pub(super) fn edition(&self) -> u64 {
        self.edition.load(Relaxed)
    }

    pub(super) fn surveys(&self) -> u64 {
        self.surveys.load(Relaxed)
    }

    pub(super) fn is_promising(&self) -> bool {
        self.is_promising.load(Relaxed)
    }

    /// Returns the shards that may have values to compress, as a bit set.
    pub(super) fn unsettled(&self) -> u32 {
        ALL & !self.settled.load(Relaxed)
    }

    pub(super) fn note_settled(&self, shard: usize, is_settled: bool) {
        match (self.settled.load(Relaxed) >> shard & 1 == 1, is_settled) {
            (false, true) => self.settled.fetch_or(1 << shard, Relaxed),
            (true, false) => self.settled.fetch_and(!(1 << shard), Relaxed),
            _ => 0,
        };
    }

    /// Returns the footprint for another dictionary, unless there are too many.
    pub(super) fn admit(&self) -> Option<&Footprint> {
        (Arc::strong_count(&self.footprint) < ALIVE_MAX).then_some(&self.footprint)
    }

    /// Changes the families, and retires the dictionaries that no family has any more.
    pub(super) fn change(&self, budget: &Budget, change: impl FnOnce(&mut Vec<Family>)) {
        let mut families = self.families.lock();
        let mut new = Families(families.0.clone());
        change(&mut new.0);
        let lacks = |all: &Families, one| !all.encoders().any(|other| Arc::ptr_eq(one, other));
        let mut is_other = new.encoders().any(|one| lacks(&families, one));
        for old in families.encoders().filter(|one| lacks(&new, one)) {
            old.dictionary.retire();
            is_other = true;
        }
        *families = Arc::new(new);
        if is_other {
            self.edition.fetch_add(1, Relaxed);
            self.settled.store(0, Relaxed);
        }
        drop(families);
        self.charge(budget);
    }

    /// Drops all families: the store has no keys any more.
    pub(super) fn flush(&self, budget: &Budget) {
        self.is_flushing.store(true, Relaxed);
        let _unpinned = self.pins.write();
        self.is_flushing.store(false, Relaxed);
        self.flushes.fetch_add(1, Relaxed);
        self.change(budget, Vec::clear);
        self.surveys.store(0, Relaxed);
    }

    /// Charges the budget for what the dictionaries take now.
    fn charge(&self, budget: &Budget) {
        // Without a lock, a tick could charge a footprint that it had read before a flush.
        let _families = self.families.lock();
        let now = self.footprint.load(Relaxed);
        budget.recharge(self.charged.swap(now, Relaxed), now);
    }

    /// Wakes the thread. Returns whether there is one.
    pub(super) fn wake(&self) -> bool {
        let thread = self.thread.get_or_init(|| self.starter.get()?());
        thread.as_ref().inspect(|thread| thread.unpark()).is_some()
    }

    /// Does the periodic work. Returns whether the thread may still make the room that is missing.
    pub(super) fn tick(&self, budget: &Budget) -> bool {
        self.charge(budget);
        budget.set_reserve(self.saved());
        if budget.overrun() == 0 {
            self.is_exhausted.store(false, Relaxed);
        }
        self.urgency(budget).is_some() && self.wake() && !self.is_exhausted.load(Relaxed)
    }

    pub(super) fn urgency(&self, budget: &Budget) -> Option<Urgency> {
        let is_over = budget.overrun() > 0 || budget.used() as u64 > budget.limit();
        let urgency = if is_over { Urgency::LastResort } else { Urgency::Ahead };
        (self.is_on() && (is_over || self.is_wanted()) && budget.is_nearly_full())
            .then_some(urgency)
    }
}
