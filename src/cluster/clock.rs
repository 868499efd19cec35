//! The clock of leases.

use rustix::time::{ClockId, clock_gettime};

#[cfg(test)]
thread_local! {
    static SIMULATED_MS: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// Sets what [`now_ms`] returns on this thread.
#[cfg(test)]
pub(crate) fn simulate_ms(now_ms: Option<u64>) {
    SIMULATED_MS.set(now_ms);
}

/// Returns `CLOCK_BOOTTIME` in milliseconds. It also counts while the machine sleeps, and nobody can set it.
pub fn now_ms() -> u64 {
    #[cfg(test)]
    if let Some(now_ms) = SIMULATED_MS.get() {
        return now_ms;
    }
    let time = clock_gettime(ClockId::Boottime);
    time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000
}
