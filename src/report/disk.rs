//! Sums up the disk tiers of nodes, and estimates what more disk would gain.

use super::{Disk, Report};

/// The memory of a key whose value is on disk, with a name of usual length.
const COLD_KEY_BYTES: f64 = 80.0;

/// What `maxdisk` must be for each byte that leaves memory: values fill two thirds, and their keys displace more values.
const MAXDISK_FACTOR: f64 = 1.625;

/// Smaller differences between hit ratios are within the error of the curve.
const NOTICEABLE: f64 = 0.01;

impl Disk {
    /// Adds those of a node.
    pub(super) fn add(&mut self, other: Disk) {
        for (sum, its) in [
            (&mut self.max_bytes, other.max_bytes),
            (&mut self.file_bytes, other.file_bytes),
            (&mut self.values_bytes, other.values_bytes),
            (&mut self.capacity_bytes, other.capacity_bytes),
            (&mut self.values, other.values),
            (&mut self.saved_bytes, other.saved_bytes),
            (&mut self.hits, other.hits),
            (&mut self.blocking_reads, other.blocking_reads),
            (&mut self.delayed_writes, other.delayed_writes),
            (&mut self.spilled_bytes, other.spilled_bytes),
            (&mut self.written_bytes, other.written_bytes),
            (&mut self.daily_bytes, other.daily_bytes),
            (&mut self.daily_bytes_left, other.daily_bytes_left),
            (&mut self.read_errors, other.read_errors),
            (&mut self.write_errors, other.write_errors),
            (&mut self.unreadable, other.unreadable),
        ] {
            *sum = sum.saturating_add(its);
        }
        self.latency.add(&other.latency);
        self.memory_latency.add(&other.memory_latency);
        if self.problem.is_empty() {
            self.problem = other.problem;
        }
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.max_bytes > 0 || self.values > 0
    }

    /// Removes what depends on the sizes of compressed values.
    pub(super) fn conceal(&mut self) {
        (self.file_bytes, self.values_bytes, self.saved_bytes) = (0, 0, 0);
        (self.spilled_bytes, self.written_bytes, self.daily_bytes_left) = (0, 0, 0);
        (self.suggested_bytes, self.suggested_hit_ratio) = (0, 0.0);
    }
}

impl Report {
    /// Finds the least `maxdisk` that gives about the best hit ratio of the curve. Only those points count whose keys fit
    /// into half of the memory. A cache that has evicted nothing needs no disk.
    pub(crate) fn suggest_maxdisk(&mut self) {
        let (cache, disk, points) = (&self.cache, &mut self.disk, &self.curve.points);
        let Some(now) = points
            .iter()
            .find(|it| it.times == 1.0)
            .filter(|_| cache.keys > 0 && cache.evicted > 0)
        else {
            return;
        };
        let full =
            cache.used_bytes as f64 + self.compression.saved_bytes as f64 + disk.saved_bytes as f64;
        let held = full.max(cache.max_bytes as f64);
        let keys = cache.keys as f64 * held / full.max(1.0);
        let fitting = || {
            points
                .iter()
                .filter(|it| it.times * keys * COLD_KEY_BYTES <= cache.max_bytes as f64 * 0.875)
        };
        let best = fitting().map(|it| it.hit_ratio).fold(0.0, f64::max);
        let Some(point) = fitting()
            .find(|it| it.hit_ratio >= (best - NOTICEABLE).max(now.hit_ratio + NOTICEABLE))
        else {
            return;
        };
        let nodes = self.nodes.iter().filter(|it| it.has_figures()).count().max(1);
        let bytes = (disk.values_bytes as f64 + (point.times - 1.0) * held) * MAXDISK_FACTOR;
        if bytes > disk.max_bytes as f64 {
            (disk.suggested_bytes, disk.suggested_hit_ratio) =
                (bytes as u64 / nodes as u64, point.hit_ratio);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Cache, Curve, CurvePoint};

    const MB: u64 = 1 << 20;

    /// Returns the suggestion for a full cache of 100 MB with values of one size, and hit ratios for 1, 2, 4 and 8 times that.
    fn suggested(value_bytes: u64, ratios: [f64; 4]) -> Disk {
        let point = |(times, hit_ratio)| CurvePoint { times, hit_ratio, ..CurvePoint::default() };
        let points = [1.0, 2.0, 4.0, 8.0].into_iter().zip(ratios).map(point).collect();
        let cache = Cache {
            keys: 100 * MB / value_bytes,
            used_bytes: 100 * MB,
            max_bytes: 100 * MB,
            evicted: 1,
            ..Cache::default()
        };
        let mut report =
            Report { cache, curve: Curve { points, ..Curve::default() }, ..Report::default() };
        report.suggest_maxdisk();
        report.disk
    }

    #[test]
    fn the_least_maxdisk_with_the_best_hit_ratio_is_suggested() {
        let disk = suggested(4096, [0.6, 0.7, 0.9, 0.905]);
        assert_eq!((disk.suggested_bytes, disk.suggested_hit_ratio), (975 * MB / 2, 0.9));
        assert_eq!(suggested(4096, [0.9, 0.902, 0.904, 0.905]).suggested_bytes, 0);
    }

    #[test]
    fn small_values_gain_little_from_a_disk() {
        assert_eq!(suggested(400, [0.6, 0.7, 0.8, 0.9]).suggested_hit_ratio, 0.8);
        assert_eq!(suggested(100, [0.6, 0.7, 0.8, 0.9]).suggested_bytes, 0);
    }
}
