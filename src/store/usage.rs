//! Access statistics: use by prefix, the hottest and the biggest keys, the miss-ratio curve.
//!
//! An access costs a countdown and a comparison. For prefixes and hot keys, a random one in [`Settings::sampled`]
//! accesses is counted with that weight; the curve gets all accesses to the few keys whose hash is below a threshold.

mod big;
mod curve;
mod hot;
mod prefix;
pub(super) mod queues;

pub(crate) use big::{BigKey, Size};
pub(super) use curve::Found;
pub(crate) use hot::HotKey;
pub(crate) use hot::HotKeys;
pub(crate) use prefix::{ByPrefix, OTHER, PrefixUse, Separator};

use super::DATABASES_MAX;
use big::BigKeys;
use curve::Curve;
use prefix::Prefixes;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Half-lives of the counts of hot keys and of the curve, so that they reflect recent accesses.
const HOT_HALF_LIFE_MS: u64 = 60_000;
const CURVE_HALF_LIFE_MS: u64 = 600_000;
/// Accesses after which a shard checks again whether sampling is enabled.
const RECHECK_AFTER: u32 = 1 << 16;
/// Minimum number of reads of tracked keys for a curve.
const SAMPLED_MIN: f64 = 100.0;
/// Largest factor by which the misses of the sample are corrected.
const CORRECTION_MAX: f64 = 4.0;
/// How often to check that the biggest keys still exist.
const CONFIRM_MS: u64 = 100;
/// Minimum size of a big key, in bytes.
const BIG_BYTES_MIN: u64 = 1024;
/// Multiples of the memory for which the curve has points.
pub(crate) const CURVE_TIMES: [f64; 9] = [0.125, 0.25, 0.5, 0.75, 1.0, 1.5, 2.0, 4.0, 8.0];

/// What to sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// One access in this many is sampled; 0 disables sampling.
    pub(crate) sampled: u32,
    /// Whether the miss-ratio curve is wanted.
    pub(crate) curve: bool,
    /// What ends a key's prefix.
    pub(crate) separator: Separator,
}

/// How a key was used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Use {
    /// Read, and found.
    Hit,
    /// Read, but not found.
    Miss,
    /// Written.
    Write,
    /// Evicted.
    Evicted,
}

/// A key to be recorded.
#[derive(Clone, Copy)]
pub(crate) struct Key<'a> {
    pub(crate) db: u8,
    pub(crate) name: &'a [u8],
    pub(crate) hash: u64,
}

impl Key<'_> {
    /// Returns the key's identifier in the curve: the upper bits decide whether it is tracked, the lowest hold the
    /// database.
    pub(super) fn id(self) -> u64 {
        const DBS: u64 = DATABASES_MAX as u64;
        self.hash / DBS * DBS + u64::from(self.db) % DBS
    }
}

/// Access statistics of a store.
pub(crate) struct Usage {
    sampled: AtomicU32,
    separator: AtomicU64,
    /// The curve tracks keys whose hash is below this.
    tracked_below: AtomicU32,
    /// A key larger than this, in bytes, may be one of the biggest.
    big: AtomicU64,
    seen: Mutex<Seen>,
    /// Bit set of the shards that still have to restart their countdown.
    rearm: AtomicU32,
    /// When the biggest keys were confirmed last.
    confirmed_ms: AtomicU64,
    pub(crate) queues: queues::Queues,
}

#[derive(Default)]
struct Seen {
    prefixes: Prefixes,
    hot: HotKeys,
    big: BigKeys,
    curve: Curve,
    /// Reads covered by the curve, and how many of them hit; they decay as it does.
    reads: f64,
    hits: f64,
    hot_faded_ms: u64,
    curve_faded_ms: u64,
    rate_limited_ms: u64,
}

/// The miss-ratio curve: reads, tracked keys, and for each of [`CURVE_TIMES`] the reads that would hit.
#[derive(Clone, Debug, Default)]
pub(crate) struct CurvePoints {
    /// Reads it covers; the last ten minutes count most.
    pub(crate) reads: f64,
    /// Keys that are tracked.
    pub(crate) tracked: usize,
    /// Bytes of memory, and reads that would have hit; empty while there are too few samples.
    pub(crate) points: Vec<(u64, f64)>,
}

impl Usage {
    pub(super) fn new() -> Self {
        let usage = Usage {
            sampled: AtomicU32::new(0),
            separator: AtomicU64::new(0),
            tracked_below: AtomicU32::new(0),
            big: AtomicU64::new(BIG_BYTES_MIN),
            seen: Mutex::default(),
            rearm: AtomicU32::new(0),
            confirmed_ms: AtomicU64::new(0),
            queues: queues::Queues::new(),
        };
        usage.configure(Settings { sampled: 256, curve: true, separator: Separator::default() });
        usage
    }

    /// Changes what is sampled, and resets the statistics that this affects. Returns whether the sampling rate has
    /// changed.
    pub(super) fn configure(&self, settings: Settings) -> bool {
        let mut seen = self.seen();
        let other = self.sampled.swap(settings.sampled, Relaxed) != settings.sampled;
        if other {
            seen.hot = HotKeys::default();
        }
        if self.separator.swap(settings.separator.to_bits(), Relaxed)
            != settings.separator.to_bits()
        {
            seen.prefixes = Prefixes::default();
        }
        if settings.curve != (self.tracked_below.load(Relaxed) > 0) {
            seen.curve = Curve::default();
            (seen.reads, seen.hits) = (0.0, 0.0);
            self.tracked_below
                .store(if settings.curve { seen.curve.threshold() } else { 0 }, Relaxed);
        }
        other
    }

    /// Takes the bit set of shards whose countdown must restart; the caller restarts them.
    pub(super) fn take_rearm(&self) -> u32 {
        if self.rearm.load(Relaxed) == 0 { 0 } else { self.rearm.swap(0, Relaxed) }
    }

    /// Leaves restarting the countdown of these shards to a later call of `take_rearm`.
    pub(super) fn leave_rearm(&self, shards: u32) {
        self.rearm.fetch_or(shards, Relaxed);
    }

    /// Returns what ends the prefix of a key.
    pub(crate) fn separator(&self) -> Separator {
        Separator::from_bits(self.separator.load(Relaxed))
    }

    /// Returns the sampling rate: one access in this many is sampled; 0 disables sampling.
    pub(crate) fn sampled(&self) -> u32 {
        self.sampled.load(Relaxed)
    }

    /// Returns the number of accesses up to and including the next sampled one. It is random, so that sampling does not
    /// align with a pattern.
    pub(crate) fn stride(&self) -> u32 {
        match self.sampled() {
            0 => RECHECK_AFTER,
            mean => fastrand::u32(1..mean.saturating_mul(2)),
        }
    }

    /// Returns whether the uses of the key with this hash go to the curve.
    #[inline]
    pub(super) fn is_tracked(&self, hash: u64) -> bool {
        curve::is_below(hash, self.tracked_below.load(Relaxed))
    }

    /// Returns whether a key of this size may be one of the biggest.
    #[inline]
    pub(super) fn is_big(&self, bytes: usize) -> bool {
        bytes as u64 > self.big.load(Relaxed)
    }

    /// Counts a sampled access.
    #[cold]
    pub(super) fn count(&self, key: Key<'_>, what: Use) {
        if self.sampled() == 0 {
            return;
        }
        let prefix = self.separator().prefix_of(key.name);
        let mut seen = self.seen();
        seen.prefixes.count(prefix, what, u64::from(self.sampled()));
        if what != Use::Evicted {
            seen.hot.count(key);
        }
    }

    /// Reports an access to a tracked key to the curve; `limit` is the size of the memory in bytes.
    pub(super) fn track(
        &self,
        key: Key<'_>,
        what: Use,
        found: Option<Found>,
        now: u64,
        limit: u64,
    ) {
        let mut seen = self.seen();
        let (curve, id) = (&mut seen.curve, key.id());
        match (what, found) {
            (Use::Hit | Use::Miss, found) => curve.read(id, found, now, limit),
            (Use::Write, Some(found)) => curve.renew(id, &found, now, limit),
            // An eviction does not count: with more memory the key would have stayed.
            (Use::Write | Use::Evicted, _) => return,
        }
        self.follow(&seen);
    }

    /// Follows the curve's threshold, unless it was turned off meanwhile.
    fn follow(&self, seen: &Seen) {
        let (below, threshold) = (self.tracked_below.load(Relaxed), seen.curve.threshold());
        if below != 0 && below != threshold {
            self.tracked_below.store(threshold, Relaxed);
        }
    }

    /// Updates the expiry time of a tracked key.
    pub(super) fn track_expiry(&self, key: Key<'_>, expires_at: u64) {
        self.seen().curve.expire(key.id(), expires_at);
    }

    /// Removes a deleted key from the curve.
    pub(super) fn track_removal(&self, key: Key<'_>) {
        self.seen().curve.forget(key.id());
    }

    /// Handles the flush of a database, or of all.
    pub(super) fn flushed(&self, db: Option<u8>) {
        let mut seen = self.seen();
        seen.curve.forget_all(db);
        self.follow(&seen);
        seen.big.flush(db);
        self.big.store(seen.big.least().max(BIG_BYTES_MIN), Relaxed);
    }

    /// Handles the swap of two databases.
    pub(super) fn swapped(&self, a: u8, b: u8) {
        let mut seen = self.seen();
        [a, b].into_iter().for_each(|db| seen.curve.forget_all(Some(db)));
        self.follow(&seen);
        seen.big.swap(a, b);
    }

    /// Notes a key that may be one of the biggest.
    pub(super) fn note_big(&self, key: Key<'_>, bytes: usize) {
        let mut seen = self.seen();
        seen.big.note(key, bytes as u64);
        self.big.store(seen.big.least().max(BIG_BYTES_MIN), Relaxed);
    }

    /// Returns the biggest keys.
    pub(super) fn big_keys(&self) -> Vec<BigKey> {
        self.seen().big.list()
    }

    /// Returns whether it is time to confirm the biggest keys again.
    pub(super) fn is_confirmation_due(&self, now: u64) -> bool {
        let last = self.confirmed_ms.load(Relaxed);
        let due = now < last || now - last >= CONFIRM_MS;
        if due {
            self.confirmed_ms.store(now, Relaxed);
        }
        due
    }

    /// Updates the sizes of the biggest keys, and removes those without one.
    pub(super) fn confirm_big_keys(&self, size_of: impl Fn(&BigKey) -> Option<Size>) {
        // Not under the lock: writers hold a shard lock while they wait for it.
        let known = self.seen().big.list();
        if known.is_empty() {
            return;
        }
        let sizes: Vec<Option<Size>> = known.iter().map(size_of).collect();
        let mut seen = self.seen();
        for (key, size) in known.iter().zip(sizes) {
            seen.big.correct(key, size);
        }
        self.big.store(seen.big.least().max(BIG_BYTES_MIN), Relaxed);
    }

    /// Adds reads of all keys.
    pub(super) fn add_reads(&self, hits: u64, misses: u64) {
        if hits + misses > 0 {
            let mut seen = self.seen();
            seen.reads += (hits + misses) as f64;
            seen.hits += hits as f64;
        }
    }

    /// Decays the statistics.
    pub(super) fn fade(&self, now: u64) {
        let mut seen = self.seen();
        let ms = now.saturating_sub(std::mem::replace(&mut seen.rate_limited_ms, now));
        seen.curve.limit_rate(ms);
        self.follow(&seen);
        let is_due = |last: &mut u64, half_life: u64| {
            // The clock may have been set back.
            let due = now < *last || now - *last >= half_life;
            if due {
                *last = now;
            }
            due
        };
        if is_due(&mut seen.hot_faded_ms, HOT_HALF_LIFE_MS) {
            seen.hot.fade();
        }
        if is_due(&mut seen.curve_faded_ms, CURVE_HALF_LIFE_MS) {
            seen.curve.fade();
            seen.reads /= 2.0;
            seen.hits /= 2.0;
            self.follow(&seen);
        }
    }

    /// Returns the accesses by prefix, in no particular order.
    pub(crate) fn prefixes(&self) -> Vec<(Vec<u8>, PrefixUse)> {
        self.seen().prefixes.list()
    }

    /// Returns the most used keys, the hottest first, and the number of accesses to all keys in the same time.
    pub(crate) fn hot_keys(&self) -> (Vec<HotKey>, u64) {
        let (seen, each) = (self.seen(), u64::from(self.sampled().max(1)));
        (seen.hot.list(each), seen.hot.all() * each)
    }

    /// Returns the curve, for multiples of `memory` bytes. `as_now` says that the reads had this much memory, under
    /// LRU: the sample's error at that point, relative to the misses, is then corrected everywhere.
    pub(crate) fn curve(&self, memory: u64, as_now: bool) -> CurvePoints {
        let seen = self.seen();
        if self.tracked_below.load(Relaxed) == 0 {
            return CurvePoints::default();
        }
        if seen.curve.sampled() < SAMPLED_MIN {
            let (reads, tracked) = (seen.reads, seen.curve.tracked());
            return CurvePoints { reads, tracked, points: Vec::new() };
        }
        let sizes = CURVE_TIMES.map(|times| (memory as f64 * times) as u64);
        let mut hits = seen.curve.hits(seen.reads, &sizes);
        let missed = seen.reads - seen.curve.hits(seen.reads, &[memory])[0];
        if as_now && missed > 0.0 {
            let factor =
                ((seen.reads - seen.hits) / missed).clamp(1.0 / CORRECTION_MAX, CORRECTION_MAX);
            for hits in &mut hits {
                *hits = (seen.reads - (seen.reads - *hits) * factor).max(0.0);
            }
        }
        CurvePoints {
            reads: seen.reads,
            tracked: seen.curve.tracked(),
            points: sizes.into_iter().zip(hits).collect(),
        }
    }

    /// Resets the counts of the curve; keys stay tracked.
    pub(crate) fn restart_curve(&self) {
        let mut seen = self.seen();
        seen.curve.reset();
        (seen.reads, seen.hits) = (0.0, 0.0);
    }

    /// Forgets what was counted (`CONFIG RESETSTAT`).
    pub(crate) fn reset(&self) {
        self.restart_curve();
        let mut seen = self.seen();
        seen.prefixes = Prefixes::default();
        seen.hot = HotKeys::default();
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
