//! Slows down the copying and removal of keys while requests need the CPU.
//!
//! At full speed, copying takes a core of the current primary, and almost one of the next primary. If no core is idle,
//! requests wait for theirs until the system interrupts the copying, which takes some milliseconds. So in this case, a
//! transfer copies in short steps, and pauses after each of them.
//!
//! A lower priority of the thread would not help: the thread could lose its core while it has locked a shard, and
//! requests for this shard would wait even longer.

use crate::stats::Stats;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Duration of a step, and that of the pause after it. Measured on two busy cores with two primaries: 300,000 to 900,000
/// small strings a second in all.
const STEP: Duration = Duration::from_micros(200);
const PAUSE: Duration = Duration::from_millis(1);
/// Interval at which the load is measured.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// How long copying is slow after requests have needed the CPU, unless they end. At full speed, it delays them until the
/// load is measured again, so this must be long enough that far less than one request in a hundred is concerned.
const SLOW_FOR: Duration = Duration::from_secs(5);
/// With fewer requests a second, copying does not slow down. Coordinators and monitoring send some, too.
const REQUESTS_MIN: u64 = 500;
/// No core is idle if the copying thread has waited for one for more than this fraction of the time.
const WAITED_MAX: f64 = 0.1;

/// The pace of a transfer or removal. Must be used by one thread only.
pub(crate) struct Pace {
    /// When the current step began.
    step: Instant,
    checked: Instant,
    /// How long the thread had waited for a core at that time.
    waited: Option<Duration>,
    /// Copying is slow until this time.
    slow_until: Instant,
}

impl Pace {
    /// Begins slowly, until the load is known.
    pub(crate) fn new(now: Instant) -> Self {
        Pace { step: now, checked: now, waited: waited(), slow_until: now + CHECK_INTERVAL }
    }

    /// Returns whether to pause, as requests need the CPU. `stats` are those of this node.
    pub(crate) fn is_pause_due(&mut self, stats: &Stats, now: Instant) -> bool {
        let elapsed = now.duration_since(self.checked);
        if elapsed >= CHECK_INTERVAL {
            let before = std::mem::replace(&mut self.waited, waited());
            let waited = self.waited.zip(before).map(|(now, before)| now.saturating_sub(before));
            let requests = stats.latest_rate();
            if requests < REQUESTS_MIN {
                self.slow_until = now;
            } else if is_busy(waited, elapsed) {
                self.slow_until = now + SLOW_FOR;
            }
            self.checked = now;
        }
        self.is_slow(now) && now.duration_since(self.step) >= STEP
    }

    /// Returns whether requests needed the CPU when the load was last measured.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        now < self.slow_until
    }

    /// Pauses after a step and the replies to it.
    pub(crate) async fn pause(&mut self) {
        sleep(PAUSE).await;
        self.step = Instant::now();
    }

    /// Blocks the thread for the pause, unless the last step had to wait for that long anyway: otherwise, work would
    /// hardly proceed on a busy machine.
    pub(crate) fn pause_thread(&mut self) {
        if self.step.elapsed() < PAUSE {
            std::thread::sleep(PAUSE);
        }
        self.step = Instant::now();
    }
}

/// Returns whether no core is idle, given how long the copying thread has `waited` for one in the `elapsed` time. Assumed
/// if that is unknown.
fn is_busy(waited: Option<Duration>, elapsed: Duration) -> bool {
    waited.is_none_or(|waited| waited > elapsed.mul_f64(WAITED_MAX))
}

/// Returns how long this thread has been ready to run without having a core. Returns `None` if the system does not
/// count that.
fn waited() -> Option<Duration> {
    parse_waited(&std::fs::read_to_string("/proc/thread-self/schedstat").ok()?)
}

/// Parses `schedstat`: the time on a core and the time without one, both in nanoseconds, and the number of time slices.
fn parse_waited(schedstat: &str) -> Option<Duration> {
    schedstat.split_whitespace().nth(1)?.parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_waits_finds_no_idle_core() {
        let busy = |waited_ms: Option<u64>| {
            is_busy(waited_ms.map(Duration::from_millis), Duration::from_millis(10))
        };
        assert!(busy(Some(2)) && !busy(Some(1)) && busy(None));
    }

    #[test]
    fn the_time_without_a_core_is_read() {
        assert_eq!(parse_waited("126817 337594 2\n"), Some(Duration::from_nanos(337_594)));
        assert_eq!((parse_waited(""), parse_waited("1")), (None, None));
    }

    #[tokio::test(flavor = "current_thread")]
    async fn copying_pauses_between_steps_until_no_request_needs_the_cpu() {
        let (stats, begin) = (Stats::new(1, &[]), Instant::now());
        let mut pace = Pace::new(begin);
        assert!(!pace.is_pause_due(&stats, begin), "the first step has just begun");
        assert!(pace.is_pause_due(&stats, begin + STEP), "the load is not known yet");
        pace.pause().await;
        assert!(pace.step >= begin + PAUSE);
        let later = pace.step + CHECK_INTERVAL;
        assert!(!pace.is_pause_due(&stats, later), "nobody sends requests");
    }
}
