//! A latency histogram that one thread writes without a lock and others read. It has 16 buckets for each doubling, as
//! in HdrHistogram (G. Tene), so percentiles have a relative error of at most 1/16.

use super::counter::add;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Buckets for each doubling.
const STEPS: u64 = 16;
/// Up to 2^37 ns, over two minutes; the last bucket also counts longer durations.
const BUCKETS: usize = (STEPS * 35) as usize;

/// Counts of durations in nanoseconds.
pub(crate) struct Histogram {
    counts: [AtomicU64; BUCKETS],
    sum: AtomicU64,
}

impl Histogram {
    /// Returns an empty histogram.
    pub(crate) const fn new() -> Self {
        Histogram { counts: [const { AtomicU64::new(0) }; BUCKETS], sum: AtomicU64::new(0) }
    }

    /// Counts a duration; must always be called by the same thread.
    pub(crate) fn record(&self, ns: u64) {
        self.record_alike(1, ns);
    }

    /// Counts `count` (at least one) similar durations with a sum of `ns`; must always be called by the same thread.
    pub(crate) fn record_alike(&self, count: u64, ns: u64) {
        // Avoid the division, which would be the slowest part of this.
        let mean = if count == 1 { ns } else { ns / count };
        add(&self.counts[bucket(mean)], count);
        add(&self.sum, ns);
    }

    /// Returns the sum of all durations, in nanoseconds.
    pub(crate) fn sum(&self) -> u64 {
        self.sum.load(Relaxed)
    }

    /// Resets all counts.
    pub(crate) fn reset(&self) {
        self.counts.iter().for_each(|count| count.store(0, Relaxed));
        self.sum.store(0, Relaxed);
    }
}

impl Default for Histogram {
    fn default() -> Self {
        Self::new()
    }
}

fn bucket(ns: u64) -> usize {
    if ns < STEPS {
        return ns as usize;
    }
    let doubling = u64::from(ns.ilog2()) - 4;
    let step = (ns >> doubling) - STEPS;
    ((doubling + 1) * STEPS + step).min(BUCKETS as u64 - 1) as usize
}

/// Returns the upper bound of a bucket.
fn upper(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    if bucket < STEPS {
        return bucket;
    }
    let doubling = bucket / STEPS - 1;
    ((bucket % STEPS + STEPS + 1) << doubling) - 1
}

/// A sum of histograms. Serialized as pairs of bucket number and count, without empty buckets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<(usize, u64)>", into = "Vec<(usize, u64)>")]
pub(crate) struct Snapshot {
    /// The count of each bucket; empty if there are none.
    counts: Vec<u64>,
    total: u64,
}

impl From<Vec<(usize, u64)>> for Snapshot {
    fn from(pairs: Vec<(usize, u64)>) -> Self {
        let mut snapshot = Snapshot::default();
        for (bucket, count) in pairs.into_iter().filter(|&(bucket, _)| bucket < BUCKETS) {
            snapshot.add_to(bucket, count);
        }
        snapshot
    }
}

impl From<Snapshot> for Vec<(usize, u64)> {
    fn from(snapshot: Snapshot) -> Self {
        snapshot.counts.into_iter().enumerate().filter(|(_, count)| *count > 0).collect()
    }
}

impl Snapshot {
    /// Returns the sum of histograms. It is exact, because all have the same buckets.
    pub(crate) fn of<'a>(histograms: impl Iterator<Item = &'a Histogram>) -> Self {
        let mut counts = vec![0; BUCKETS];
        for histogram in histograms {
            for (sum, count) in counts.iter_mut().zip(&histogram.counts) {
                *sum += count.load(Relaxed);
            }
        }
        let total = counts.iter().sum();
        Snapshot { counts, total }
    }

    /// Counts a duration.
    pub(crate) fn record(&mut self, ns: u64) {
        self.add_to(bucket(ns), 1);
    }

    /// Adds another snapshot. The result is exact, because both have the same buckets.
    pub(crate) fn add(&mut self, other: &Snapshot) {
        for (bucket, count) in other.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            self.add_to(bucket, *count);
        }
    }

    /// Returns the difference to an earlier snapshot, or all counts if they were reset in between.
    pub(crate) fn since(&self, earlier: &Snapshot) -> Snapshot {
        let mut since = self.clone();
        for (count, before) in since.counts.iter_mut().zip(&earlier.counts) {
            let Some(more) = count.checked_sub(*before) else { return self.clone() };
            *count = more;
        }
        since.total = since.counts.iter().fold(0, |sum, count| sum.saturating_add(*count));
        since
    }

    /// Adds to the count of a bucket. The additions saturate, because a peer may send any count.
    fn add_to(&mut self, bucket: usize, count: u64) {
        if self.counts.is_empty() {
            self.counts.resize(BUCKETS, 0);
        }
        self.counts[bucket] = self.counts[bucket].saturating_add(count);
        self.total = self.total.saturating_add(count);
    }

    /// Returns the non-empty buckets: the upper bound in nanoseconds, and the count.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let counts = self.counts.iter().enumerate().filter(|(_, count)| **count > 0);
        counts.map(|(bucket, count)| (upper(bucket), *count))
    }

    /// Returns the number of durations.
    pub(crate) fn count(&self) -> u64 {
        self.total
    }

    /// Returns the given percentile in microseconds; 0 without data.
    pub(crate) fn percentile_us(&self, percent: f64) -> f64 {
        let rank = ((percent / 100.0 * self.total as f64).ceil() as u64).max(1);
        let mut seen = 0u64;
        for (bucket, count) in self.counts.iter().enumerate() {
            seen = seen.saturating_add(*count);
            if seen >= rank {
                return upper(bucket) as f64 / 1000.0;
            }
        }
        0.0
    }

    /// Cumulative counts by doubling, without empty ones, as reported by Redis: it labels a doubling, in microseconds,
    /// with the upper bound of the first of its own buckets.
    pub(crate) fn by_doubling_us(&self) -> Vec<(u64, u64)> {
        let (mut found, mut seen, mut begin) = (Vec::new(), 0, 0);
        for doubling in 0.. {
            if seen == self.total {
                break;
            }
            // The last bucket has no upper bound.
            let end = bucket(1024 << doubling);
            let end = if end == BUCKETS - 1 { BUCKETS } else { end };
            let more: u64 = self.counts[begin..end].iter().sum();
            if more > 0 {
                seen += more;
                found.push((((1032 << doubling) - 1) / 1000, seen));
            }
            begin = end;
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_contiguous_and_narrow() {
        for ns in (0..10_000).chain([1 << 20, (1 << 30) + 12345, 60_000_000_000]) {
            let bucket = bucket(ns);
            assert!(upper(bucket) >= ns, "{ns}");
            assert!(bucket == 0 || upper(bucket - 1) < ns, "{ns}");
            assert!(upper(bucket) as f64 <= ns as f64 * (1.0 + 1.0 / 16.0), "{ns}");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn counts_by_doubling_are_cumulative() {
        let histogram = Histogram::new();
        for us in [0, 0, 1, 3, 3, 30, 30_000, 1 << 40] {
            histogram.record(us * 1000 + 500);
        }
        let counts = Snapshot::of([&histogram].into_iter()).by_doubling_us();
        assert_eq!(counts[..5], [(1, 2), (2, 3), (4, 5), (33, 6), (33_816, 7)]);
        assert_eq!((counts.len(), counts[5].1), (6, 8));
        assert_eq!(Snapshot::of([].into_iter()).by_doubling_us(), []);
    }

    #[test]
    fn percentiles_are_those_of_all_workers_together() {
        let (fast, slow) = (Histogram::new(), Histogram::new());
        (0..990).for_each(|_| fast.record(1_000));
        (0..10).for_each(|_| slow.record(1_000_000));
        let sum = Snapshot::of([&fast, &slow].into_iter());
        assert_eq!(sum.count(), 1000);
        assert!((sum.percentile_us(50.0) - 1.0).abs() < 0.07);
        assert!((sum.percentile_us(99.0) - 1.0).abs() < 0.07);
        assert!((sum.percentile_us(99.9) - 1000.0).abs() < 70.0);
        assert_eq!(Snapshot::of([].into_iter()).percentile_us(99.0), 0.0);
    }

    #[test]
    fn what_came_since_is_what_was_added() {
        let mut earlier = Snapshot::default();
        (0..10).for_each(|_| earlier.record(1_000_000));
        let mut later = earlier.clone();
        (0..100).for_each(|_| later.record(1_000));
        let since = later.since(&earlier);
        assert_eq!(since.count(), 100);
        assert!((since.percentile_us(99.9) - 1.0).abs() < 0.07);
        assert_eq!(later.since(&Snapshot::default()), later);
        assert_eq!(earlier.since(&later), earlier, "it was reset");
    }
}
