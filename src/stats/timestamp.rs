//! Timestamps of the monotonic clock, and their wall-clock time.

use super::clock::{notice_steps, now_us};
use rustix::time::{ClockId, clock_gettime};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Maximum distance between the readings of the two clocks, and the number of attempts to achieve it.
const CLOSE: Duration = Duration::from_micros(20);
const TRIES: usize = 5;

/// Nanoseconds of the monotonic clock. Cheaper to read and subtract than `Instant`; a request needs two readings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Timestamp(u64);

impl Timestamp {
    /// When the machine started: earlier than any other timestamp.
    pub(crate) const START: Timestamp = Timestamp(0);

    /// Returns the current time.
    #[inline]
    pub(crate) fn now() -> Self {
        let time = clock_gettime(ClockId::Monotonic);
        // Since the start of the machine, so both are positive.
        Timestamp(
            (time.tv_sec as u64).wrapping_mul(1_000_000_000).wrapping_add(time.tv_nsec as u64),
        )
    }

    /// Returns the nanoseconds since another timestamp; 0 if that is not earlier.
    #[inline]
    pub(crate) fn ns_since(self, earlier: Timestamp) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the time since this timestamp.
    pub(crate) fn elapsed(self) -> Duration {
        Duration::from_nanos(Timestamp::now().ns_since(self))
    }
}

/// Converts a [`Timestamp`] to the time of deadlines, without reading another clock. That is the wall-clock time,
/// without the steps of the system's clock since the process has started.
#[derive(Debug, Default)]
pub(crate) struct WallClock(AtomicU64);

impl WallClock {
    /// Returns a synchronized clock.
    pub(crate) fn new() -> Self {
        let clock = WallClock::default();
        clock.set();
        clock
    }

    /// Synchronizes with the clock of deadlines, which also counts while the machine sleeps. To be called regularly,
    /// since steps of the system's clock are only noticed then.
    pub(crate) fn set(&self) {
        notice_steps();
        let read = || {
            let before = Timestamp::now();
            let now_ns = now_us().wrapping_mul(1000);
            (before.elapsed(), now_ns.wrapping_sub(before.0))
        };
        // An interruption between the two readings makes them inaccurate, so take the closest pair.
        let mut best = read();
        for _ in 1..TRIES {
            if best.0 < CLOSE {
                break;
            }
            best = best.min(read());
        }
        self.0.store(best.1, Relaxed);
    }

    /// Returns the wall-clock time of a timestamp, in milliseconds since 1970.
    #[inline]
    pub(crate) fn ms(&self, timestamp: Timestamp) -> u64 {
        self.0.load(Relaxed).wrapping_add(timestamp.0) / 1_000_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wall_clock_agrees_with_the_system() {
        let clock = WallClock::new();
        std::thread::sleep(Duration::from_millis(5));
        let system = || crate::stats::unix_us() / 1000;
        let (before, ms, after) = (system(), clock.ms(Timestamp::now()), system());
        assert!((before - 1..=after + 1).contains(&ms), "{ms} is not within {before} to {after}");
    }

    #[test]
    fn moments_follow_one_another() {
        let (first, instant) = (Timestamp::now(), std::time::Instant::now());
        std::thread::sleep(Duration::from_millis(5));
        let (second, elapsed) = (Timestamp::now(), instant.elapsed());
        assert!(second > first && second.ns_since(first) >= 5_000_000);
        assert_eq!(first.ns_since(second), 0);
        assert!(first.elapsed() >= elapsed);
    }
}
