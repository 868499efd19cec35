//! The miss-ratio curve of LRU, online: the hit ratio that current reads would have with other memory sizes.
//!
//! **SHARDS** (Waldspurger et al., FAST 2015) of fixed size: only keys whose hash is below a threshold are tracked, in
//! order of use. A read of a tracked key would hit in any memory larger than its reuse distance: the bytes of the
//! tracked keys used since its last use, divided by the fraction of keys that is tracked. If there are too many keys,
//! the threshold is lowered; a read is weighted by the number of keys that its key stands for at that time. Keys beyond
//! [`REACH`] times the memory are dropped.
//!
//! A write makes a key the newest and a deletion drops it, but neither counts as a read: a client that sets a key after
//! a miss would not have set it after a hit.

use crate::store::DATABASES_MAX;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hasher};

/// Maximum number of tracked keys, of about 40 bytes each.
const KEYS_MAX: usize = 4096;
/// Number of upper hash bits that select the tracked keys.
const CHOICE_BITS: u32 = 24;
/// At most one key in 32 is tracked.
const THRESHOLD_MAX: u32 = 1 << CHOICE_BITS >> 5;
/// Above this rate of accesses to tracked keys, at half a microsecond each, fewer keys are tracked, but not fewer than
/// `KEYS_MIN`.
const USES_PER_SECOND_MAX: u64 = 10_000;
const KEYS_MIN: usize = 512;
/// Largest multiple of the memory that the curve covers.
pub(super) const REACH: u64 = 8;
/// Bytes of the index per key, in addition to its charge.
const INDEX_BYTES: u64 = 9;
/// Steps of the histogram for each doubling, and the distance where it begins.
const STEPS: u32 = 16;
const FIRST_BYTES: u64 = 1 << 10;
const BUCKETS: usize = (STEPS * 40) as usize;

/// Returns whether a key with this hash is tracked below a threshold.
#[inline]
pub(super) fn is_below(hash: u64, threshold: u32) -> bool {
    ((hash >> (64 - CHOICE_BITS)) as u32) < threshold
}

/// A key that is tracked.
struct Tracked {
    /// Its position in the order of use.
    place: u32,
    bytes: u64,
    /// 0: never.
    expires_at: u64,
}

/// The entry that a read has found.
pub(in super::super) struct Found {
    /// Bytes charged for the key.
    pub(in super::super) bytes: usize,
    /// When it expires; 0: never.
    pub(in super::super) expires_at: u64,
}

/// The tracked keys, and the histogram of their reads.
pub(super) struct Curve {
    /// Keys with a hash below this are tracked: see [`is_below`].
    threshold: u32,
    /// By hash, its remainder by [`DATABASES_MAX`] replaced by the database's number.
    keys: HashMap<u64, Tracked, BuildHasherDefault<Spread>>,
    order: Order,
    /// Keys with an expiry time, ordered by it.
    expiring: BTreeSet<(u64, u64)>,
    /// Uses since the last [`Curve::limit_rate`].
    uses: u64,
    /// Keys have been dropped because they were out of reach.
    overflowed: bool,
    /// Weighted reads by the smallest memory in which they hit.
    hits: Vec<f64>,
    reads: f64,
}

impl Default for Curve {
    fn default() -> Self {
        Curve {
            threshold: THRESHOLD_MAX,
            keys: HashMap::default(),
            order: Order::default(),
            expiring: BTreeSet::new(),
            uses: 0,
            overflowed: false,
            hits: vec![0.0; BUCKETS],
            reads: 0.0,
        }
    }
}

impl Curve {
    /// Returns the threshold: keys with a hash below it are tracked.
    pub(super) fn threshold(&self) -> u32 {
        self.threshold
    }

    /// Returns the number of tracked keys.
    pub(super) fn tracked(&self) -> usize {
        self.keys.len()
    }

    /// Returns the approximate number of counted reads of tracked keys.
    pub(super) fn sampled(&self) -> f64 {
        self.reads / self.weight()
    }

    /// Returns how many keys one tracked key stands for.
    fn weight(&self) -> f64 {
        f64::from(1u32 << CHOICE_BITS) / f64::from(self.threshold)
    }

    /// Counts a read; `limit` is the size of the memory in bytes.
    pub(super) fn read(&mut self, id: u64, found: Option<Found>, now: u64, limit: u64) {
        let weight = self.weight();
        self.uses += 1;
        self.drop_due(now);
        let Some(key) = self.keys.get(&id) else {
            // A hit on a key that existed before tracking began says nothing; a dropped key was out of reach.
            if found.is_none() || self.overflowed {
                self.reads += weight;
            }
            if let Some(found) = found {
                self.renew(id, &found, now, limit);
            }
            return;
        };
        self.reads += weight;
        let distance = self.order.bytes_from(key.place) as f64 * weight;
        self.hits[bucket(distance as u64)] += weight;
        let same = |found: &Found| key.bytes == found.bytes as u64 + INDEX_BYTES;
        if self.order.is_newest(key.place) && found.as_ref().is_none_or(same) {
            return;
        }
        // If it was evicted here, a larger memory still has it unchanged.
        let (bytes, expires_at) = ((key.bytes - INDEX_BYTES) as usize, key.expires_at);
        self.renew(id, &found.unwrap_or(Found { bytes, expires_at }), now, limit);
    }

    /// Drops expired keys, which no longer take memory.
    fn drop_due(&mut self, now: u64) {
        while let Some(&(at, id)) = self.expiring.first()
            && at <= now
        {
            self.forget(id);
        }
    }

    /// Makes a key the newest in the order.
    pub(super) fn renew(&mut self, id: u64, found: &Found, now: u64, limit: u64) {
        self.uses += 1;
        self.drop_due(now);
        let (bytes, expires_at) = (found.bytes as u64 + INDEX_BYTES, found.expires_at);
        if self.order.is_full() {
            self.order.compact(|id, place| {
                if let Some(key) = self.keys.get_mut(&id) {
                    key.place = place;
                }
            });
        }
        let place = self.order.push(id, bytes);
        if let Some(old) = self.keys.insert(id, Tracked { place, bytes, expires_at }) {
            self.order.take(old.place, old.bytes);
            self.expiring.remove(&(old.expires_at, id));
        }
        if expires_at != 0 {
            self.expiring.insert((expires_at, id));
        }
        if self.keys.len() > KEYS_MAX {
            self.narrow();
        }
        let reach = limit as f64 * REACH as f64;
        while self.keys.len() > KEYS_MAX
            || (limit > 0 && self.order.total as f64 * self.weight() > reach)
        {
            let Some(oldest) = self.order.oldest() else { break };
            self.forget(oldest);
            self.overflowed = true;
        }
    }

    /// Updates the expiry time of a key.
    pub(super) fn expire(&mut self, id: u64, expires_at: u64) {
        if let Some(key) = self.keys.get_mut(&id) {
            self.expiring.remove(&(key.expires_at, id));
            key.expires_at = expires_at;
            if expires_at != 0 {
                self.expiring.insert((expires_at, id));
            }
        }
    }

    /// Drops a deleted key.
    pub(super) fn forget(&mut self, id: u64) {
        if let Some(key) = self.keys.remove(&id) {
            self.order.take(key.place, key.bytes);
            self.expiring.remove(&(key.expires_at, id));
        }
    }

    /// Drops all keys of a database, or of all.
    pub(super) fn forget_all(&mut self, db: Option<u8>) {
        if let Some(db) = db {
            return self.forget_where(|id| id % DATABASES_MAX as u64 == u64::from(db));
        }
        self.keys.clear();
        self.expiring.clear();
        self.order = Order::default();
        (self.threshold, self.overflowed) = (THRESHOLD_MAX, false);
    }

    fn forget_where(&mut self, is_out: impl Fn(u64) -> bool) {
        let out: Vec<u64> = self.keys.keys().copied().filter(|id| is_out(*id)).collect();
        out.into_iter().for_each(|id| self.forget(id));
    }

    /// Tracks fewer keys if they were used too often in the last milliseconds.
    pub(super) fn limit_rate(&mut self, ms: u64) {
        let uses = std::mem::take(&mut self.uses);
        if uses * 1000 > USES_PER_SECOND_MAX * ms && self.keys.len() > KEYS_MIN {
            self.narrow();
        }
    }

    /// Lowers the threshold by an eighth.
    fn narrow(&mut self) {
        let threshold = (self.threshold - self.threshold / 8).max(2) - 1;
        self.threshold = threshold;
        self.forget_where(|id| !is_below(id, threshold));
    }

    /// Halves the counts, so that recent reads weigh more, and raises the threshold again if few keys are tracked.
    pub(super) fn fade(&mut self) {
        self.hits.iter_mut().for_each(|hits| *hits /= 2.0);
        self.reads /= 2.0;
        if self.keys.len() < KEYS_MAX / 8 && self.threshold < THRESHOLD_MAX {
            let threshold = (self.threshold * 2).min(THRESHOLD_MAX);
            // The order lacks the keys that were not tracked so far, so it starts over.
            self.forget_all(None);
            self.threshold = threshold;
        }
    }

    /// Resets the counts, but keeps the keys.
    pub(super) fn reset(&mut self) {
        self.hits.fill(0.0);
        self.reads = 0.0;
    }

    /// Returns how many of `reads` reads would have hit, for each of these memory sizes. Reads missing from the sample
    /// are mostly of a few very hot keys that are not in it (surplus ones, of hot keys that are); as in SHARDS-adj,
    /// they count as hits at every size.
    pub(super) fn hits(&self, reads: f64, sizes: &[u64]) -> Vec<f64> {
        let missing = reads - self.reads;
        let at = |size: u64| {
            let mut sum = missing;
            for (bucket, hits) in self.hits.iter().enumerate() {
                let (from, to) = (lower(bucket), lower(bucket + 1));
                if to > size as f64 {
                    sum += hits * ((size as f64 - from) / (to - from)).max(0.0);
                    break;
                }
                sum += hits;
            }
            sum.clamp(0.0, reads)
        };
        sizes.iter().map(|&size| at(size)).collect()
    }
}

fn bucket(bytes: u64) -> usize {
    let Some(part) = bytes.checked_div(FIRST_BYTES).filter(|&part| part > 0) else { return 0 };
    let doubling = part.ilog2();
    let step = (bytes / (FIRST_BYTES << doubling >> 4)) as u32 - STEPS;
    ((doubling * STEPS + step) as usize).min(BUCKETS - 1)
}

/// Returns the lower bound of a bucket, in bytes.
fn lower(bucket: usize) -> f64 {
    let (doubling, step) = (bucket as u32 / STEPS, bucket as u32 % STEPS);
    if bucket == 0 { 0.0 } else { (FIRST_BYTES << doubling >> 4) as f64 * f64::from(STEPS + step) }
}

/// The keys in order of use, and the total bytes used since any of them: a Fenwick tree over positions, which are
/// assigned in turn and renumbered when they run out.
struct Order {
    /// The key at each position, if any.
    ids: Vec<Option<u64>>,
    tree: Vec<u64>,
    /// Positions before this one are free.
    first: usize,
    total: u64,
}

/// One more than keys, as a key gets its new position before it leaves the old one; and twice as many, so that
/// positions are renumbered rarely.
const PLACES: usize = 2 * (KEYS_MAX + 2);

impl Default for Order {
    fn default() -> Self {
        Order { ids: Vec::new(), tree: vec![0; PLACES + 1], first: 0, total: 0 }
    }
}

impl Order {
    fn is_full(&self) -> bool {
        self.ids.len() >= PLACES
    }

    /// Returns whether this is the last position in use.
    fn is_newest(&self, place: u32) -> bool {
        self.ids.len() == place as usize + 1
    }

    /// Appends a key.
    fn push(&mut self, id: u64, bytes: u64) -> u32 {
        let place = self.ids.len();
        self.ids.push(Some(id));
        self.total += bytes;
        self.change(place, bytes);
        place as u32
    }

    fn take(&mut self, place: u32, bytes: u64) {
        self.ids[place as usize] = None;
        self.total -= bytes;
        self.change(place as usize, bytes.wrapping_neg());
    }

    fn change(&mut self, place: usize, bytes: u64) {
        let mut at = place + 1;
        while at <= PLACES {
            self.tree[at] = self.tree[at].wrapping_add(bytes);
            at += at.isolate_lowest_one();
        }
    }

    /// Returns the total bytes of the keys from this position on.
    fn bytes_from(&self, place: u32) -> u64 {
        let (mut at, mut before) = (place as usize, 0u64);
        while at > 0 {
            before = before.wrapping_add(self.tree[at]);
            at -= at.isolate_lowest_one();
        }
        self.total - before
    }

    fn oldest(&mut self) -> Option<u64> {
        while self.first < self.ids.len() {
            if let Some(id) = self.ids[self.first] {
                return Some(id);
            }
            self.first += 1;
        }
        None
    }

    /// Renumbers the positions, and reports each new one.
    fn compact(&mut self, mut moved: impl FnMut(u64, u32)) {
        let place = |tree: &[u64], at: usize| {
            // The value of a single position: a range of the tree minus its parts.
            let (mut sum, mut part) = (tree[at], at - 1);
            while part != at & (at - 1) {
                sum = sum.wrapping_sub(tree[part]);
                part &= part - 1;
            }
            sum
        };
        let old = std::mem::take(self);
        for (at, id) in old.ids.iter().enumerate() {
            if let Some(id) = *id {
                let new = self.push(id, place(&old.tree, at + 1));
                moved(id, new);
            }
        }
    }
}

/// Keys are hashes already, but those of tracked keys have similar upper bits, so these are mixed with the others.
#[derive(Default)]
struct Spread(u64);

impl Hasher for Spread {
    fn write(&mut self, _: &[u8]) {
        unreachable!("only numbers are keys");
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = id.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
#[path = "curve_tests.rs"]
mod tests;
