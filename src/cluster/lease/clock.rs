//! The clock of leases.
//!
//! It normally counts all time, since another machine may take over from a process that is paused. A server that is
//! alone has nobody to be fenced against, and a pause, such as the sleep of a laptop, must not fail its requests. So its
//! clock skips pauses. That is safe because whoever grants its leases and whoever holds them read this same clock. The
//! skipping ends before a member of another process gets or grants a lease, and no lease outlives its process, so
//! nothing about it needs to be stored. A server that gets very little CPU time may still renew a lease too late. So as
//! long as pauses are skipped, the lease of a node with all slots outlasts its time (`fence.rs`).

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// While pauses are skipped, a reading looks for one at most this often.
const CHECK_MS: u64 = 50;
/// This much of a gap between two readings counts. An idle leader reads the clock more often.
const GAP_MAX_MS: u64 = 300;
const NEVER: u64 = u64::MAX;

struct Clock {
    skipped_ms: AtomicU64,
    /// The system's time from which the next reading looks for a pause.
    check_ms: AtomicU64,
    /// Locked to write either number.
    writing: Mutex<()>,
}

static CLOCK: Clock = Clock::new();

impl Clock {
    const fn new() -> Self {
        Clock {
            skipped_ms: AtomicU64::new(0),
            check_ms: AtomicU64::new(NEVER),
            writing: Mutex::new(()),
        }
    }

    #[inline]
    fn read(&self, system_ms: impl Fn() -> u64) -> u64 {
        // In this order: `skipped_ms` only grows after the `check_ms` that was read, and then the result is not used.
        let check_ms = self.check_ms.load(SeqCst);
        let skipped_ms = self.skipped_ms.load(SeqCst);
        match system_ms() {
            now if now < check_ms => now - skipped_ms,
            _ => self.read_after_gap(system_ms),
        }
    }

    #[cold]
    fn read_after_gap(&self, system_ms: impl Fn() -> u64) -> u64 {
        let _writing = self.writing.lock();
        let now = system_ms();
        if let Some(gap_ms) = now.checked_sub(self.check_ms.load(SeqCst)) {
            self.skipped_ms.fetch_add(gap_ms.saturating_sub(GAP_MAX_MS), SeqCst);
            self.check_ms.store(now + CHECK_MS, SeqCst);
        }
        now - self.skipped_ms.load(SeqCst)
    }

    fn skip_pauses_from(&self, system_ms: u64) {
        let _writing = self.writing.lock();
        self.check_ms.store(system_ms, SeqCst);
    }
}

#[cfg(test)]
thread_local! {
    static SIMULATED_MS: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// Sets what [`now_ms`] returns on this thread.
#[cfg(test)]
pub(crate) fn simulate_ms(now_ms: Option<u64>) {
    SIMULATED_MS.set(now_ms);
}

/// Returns `CLOCK_BOOTTIME` in milliseconds, which also counts while the machine sleeps, and which nobody can set. In
/// `larder server`, it leaves out the pauses during which the server was alone.
pub(crate) fn now_ms() -> u64 {
    #[cfg(test)]
    if let Some(now_ms) = SIMULATED_MS.get() {
        return now_ms;
    }
    CLOCK.read(boot_ms)
}

pub(crate) fn set_skips_pauses(skips: bool) {
    CLOCK.skip_pauses_from(if skips { boot_ms() } else { NEVER });
}

/// Returns whether this process is a server that is alone.
pub(crate) fn skips_pauses() -> bool {
    CLOCK.check_ms.load(SeqCst) != NEVER
}

fn boot_ms() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_skipped_only_while_that_is_asked_for() {
        let clock = Clock::new();
        let read = |system_ms| clock.read(|| system_ms);
        assert_eq!([1000, 9000].map(read), [1000, 9000]);
        clock.skip_pauses_from(9000);
        assert_eq!([9200, 9210, 9400].map(read), [9200, 9210, 9400]);
        assert_eq!([60_000, 60_010].map(read), [9750, 9760]);
        clock.skip_pauses_from(NEVER);
        assert_eq!(read(70_000), 19_750);
    }
}
