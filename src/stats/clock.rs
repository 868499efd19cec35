//! The clock of deadlines, which no step of the system's clock moves.
//!
//! It starts at the system's time, and from then on follows `CLOCK_BOOTTIME`. So when NTP or an operator sets the
//! system's clock, keys keep their time to live, and timeouts, pauses and the order of eviction are undisturbed. The sum
//! of those steps separates this clock from *Unix time*. Whatever leaves the process or enters it as an absolute time is
//! converted: arguments and replies such as those of EXPIREAT and EXPIRETIME, the times in streams, payloads and files.

use parking_lot::RwLock;
use rustix::time::{ClockId, clock_gettime};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::UNIX_EPOCH;

/// A smaller step is not noticed, so that conversions are exact while nobody sets the clock.
const STEP_MIN_MS: u64 = 50;
/// Clocks or files whose times differ by less count as agreeing.
pub(crate) const SHIFT_MIN_MS: i64 = 500;
/// [`unix_at`] applies a step only to times that are so much later, which no thread has used yet.
const NOTICE_MS: u64 = 5;
/// Maximum distance between the readings of two clocks, and the number of attempts to achieve it.
const CLOSE_US: u64 = 20;
const TRIES: usize = 5;

/// The sum of all steps before the last one and with it, and from when that one counts.
struct Steps {
    earlier_ms: i64,
    all_ms: i64,
    since_ms: u64,
}

static STEPS: RwLock<Steps> = RwLock::new(Steps { earlier_ms: 0, all_ms: 0, since_ms: 0 });
/// Spares most processes the lock.
static HAS_STEPS: AtomicBool = AtomicBool::new(false);
static FIRST_BOOT_US: LazyLock<i64> = LazyLock::new(boot_unix_us);

fn since_boot_us() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

/// Returns when the machine has started, by the system's clock as it is set now.
fn boot_unix_us() -> i64 {
    let (mut least_gap, mut boot_us) = (u64::MAX, 0);
    // An interruption between the readings makes them inaccurate, so the closest pair counts.
    for _ in 0..TRIES {
        let (before, unix_us, after) = (since_boot_us(), unix_us(), since_boot_us());
        if after - before < least_gap {
            (least_gap, boot_us) = (after - before, unix_us as i64 - before as i64);
        }
        if least_gap < CLOSE_US {
            break;
        }
    }
    boot_us
}

/// Returns the time of this clock, in microseconds.
pub(crate) fn now_us() -> u64 {
    let boot_us = *FIRST_BOOT_US;
    since_boot_us().saturating_add_signed(boot_us)
}

/// Returns the time of the system's clock, in microseconds since 1970.
pub(crate) fn unix_us() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64
}

/// Looks whether the system's clock was stepped. Returns [`stepped_ms`].
pub(crate) fn notice_steps() -> i64 {
    let first_us = *FIRST_BOOT_US;
    let measure = || (boot_unix_us() - first_us) / 1000;
    if measure().abs_diff(stepped_ms()) >= STEP_MIN_MS {
        let mut steps = STEPS.write();
        let all_ms = measure();
        if all_ms.abs_diff(steps.all_ms) >= STEP_MIN_MS {
            HAS_STEPS.store(true, SeqCst);
            let earlier_ms = steps.all_ms;
            *steps = Steps { earlier_ms, all_ms, since_ms: now_us() / 1000 + NOTICE_MS };
            drop(steps);
            let by_ms = all_ms - earlier_ms;
            tracing::info!(by_ms, "the system's clock was set: keys keep their time to live");
        }
    }
    stepped_ms()
}

/// Returns what must be added to a time of this clock to get Unix time.
#[inline]
pub(crate) fn stepped_ms() -> i64 {
    if HAS_STEPS.load(SeqCst) { STEPS.read().all_ms } else { 0 }
}

/// Adds milliseconds to a time. 0 stands for "never", so that is neither changed nor reached.
pub(crate) fn shifted(time: u64, shift_ms: i64) -> u64 {
    if time == 0 { 0 } else { time.saturating_add_signed(shift_ms).clamp(1, i64::MAX as u64) }
}

/// Converts milliseconds of this clock to Unix time.
pub(crate) fn to_unix(time: u64) -> u64 {
    shifted(time, stepped_ms())
}

/// Converts Unix milliseconds to this clock.
pub(crate) fn from_unix(unix_ms: u64) -> u64 {
    shifted(unix_ms, -stepped_ms())
}

/// Returns the Unix time of a command that runs at `now`. A step never changes the result for a time that is in use.
/// Otherwise, XADD could generate one ID and tell the journal the time of another.
#[inline]
pub(crate) fn unix_at(now: u64) -> u64 {
    if !HAS_STEPS.load(SeqCst) {
        return now;
    }
    let steps = STEPS.read();
    shifted(now, if now < steps.since_ms { steps.earlier_ms } else { steps.all_ms })
}
