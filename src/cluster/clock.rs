//! The clock of leases.

use super::rules::{HEARTBEAT_MS, TICK_MS};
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
    read_ms(ClockId::Boottime)
}

/// Returns when the next round of heartbeats begins, by [`now_ms`].
///
/// Rounds follow the wall clock, so the heartbeats of all members arrive together: coordinators wake up once for them,
/// and one confirmation of the leadership suffices. If wall clocks differ or jump, only that saving is lost.
pub fn next_round_ms() -> u64 {
    let wall_ms = read_ms(ClockId::Realtime);
    #[cfg(test)]
    let wall_ms = SIMULATED_MS.get().unwrap_or(wall_ms);
    // A heartbeat that is slightly early counts for its round.
    now_ms() + (wall_ms + TICK_MS).next_multiple_of(HEARTBEAT_MS) - wall_ms
}

fn read_ms(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000
}
