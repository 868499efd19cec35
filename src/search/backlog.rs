//! Slows the writers of an index down, so that a query does not wait long for their changes to be indexed.
//!
//! A query must first index all marked keys. The time for that depends on the machine and on what the keys hold, so
//! the indexer measures how long a byte takes. Writers pause for as long as the backlog exceeds its target.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A shorter backlog pauses nobody, and keeps the indexer busy during a pause.
const TARGET: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The speed is a mean over about so many bytes.
const WINDOW_BYTES: u64 = 256 << 10;
/// The time of a window until it is measured, and its least value, which limits the memory of the backlog to 1 MB.
const WINDOW_NS_FIRST: u64 = 50 * WINDOW_BYTES;
const WINDOW_NS_MIN: u64 = 5 * WINDOW_BYTES;

pub(super) struct Backlog {
    bytes: AtomicU64,
    /// How long the indexer takes for [`WINDOW_BYTES`].
    window_ns: AtomicU64,
}

impl Default for Backlog {
    fn default() -> Self {
        Backlog { bytes: 0.into(), window_ns: WINDOW_NS_FIRST.into() }
    }
}

impl Backlog {
    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Notes that a key has been indexed. Only one thread at a time calls this.
    pub(super) fn finish(&self, bytes: usize, took: Duration) {
        if bytes == 0 {
            return;
        }
        self.bytes.fetch_sub(bytes as u64, Relaxed);
        // A huge key counts with a part of its bytes, so it must also count with a part of its time.
        let ns = self.window_ns.load(Relaxed) + took.min(TARGET).as_nanos() as u64;
        let ns = ns * WINDOW_BYTES / (WINDOW_BYTES + bytes as u64);
        self.window_ns.store(ns.max(WINDOW_NS_MIN), Relaxed);
    }

    pub(super) fn pause(&self) -> Duration {
        let ns = self.bytes.load(Relaxed).saturating_mul(self.window_ns.load(Relaxed));
        Duration::from_nanos(ns / WINDOW_BYTES).saturating_sub(TARGET).min(PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_time_of_the_backlog() {
        for (key_us, pause_ms) in [(10, 0), (100, 5), (500, 45)] {
            let backlog = Backlog::default();
            backlog.add(5100 * 1000);
            (0..5000).for_each(|_| backlog.finish(1000, Duration::from_micros(key_us)));
            assert_eq!((backlog.pause().as_micros() + 500) / 1000, pause_ms);
        }
    }
}
