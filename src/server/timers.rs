//! The timers of all workers of the process, on a separate thread. It also runs the tasks that must be on time while
//! a worker is busy, such as heartbeats.
//!
//! A runtime with its own timers reads the clock twice more each time it polls for events. Without pipelining that is
//! for almost every request, and costs 460 of 4,370 instructions. Workers need few timers, and none on the request
//! path.

use crate::task::spawn_local;
use std::future::{Future, pending};
use std::io;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior, Sleep, Timeout, interval_at};

static TIMERS: LazyLock<io::Result<Handle>> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let keep = move || runtime.block_on(pending::<()>());
    std::thread::Builder::new().name("timers".to_owned()).spawn(keep)?;
    Ok(handle)
});

/// Starts the timers, if they are not running.
///
/// # Errors
/// The thread cannot be started.
pub(super) fn start() -> io::Result<()> {
    match &*TIMERS {
        Ok(_) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    }
}

/// Runs a task on the timers' thread. It must never take long.
pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    if let Ok(timers) = &*TIMERS {
        timers.spawn(task);
    }
}

/// Like [`spawn`], for a task that ends with the calling worker at the latest.
pub(crate) fn spawn_punctual(task: impl Future<Output = ()> + Send + 'static) {
    let mut owner = JoinSet::new();
    make(|| owner.spawn(task));
    spawn_local(owner.join_all());
}

/// Does the same as the function of tokio with this name.
pub(crate) fn sleep(duration: Duration) -> Sleep {
    make(|| tokio::time::sleep(duration))
}

/// Waits until a time, or forever.
pub(crate) async fn sleep_until(time: Option<Instant>) {
    match time {
        // In a box, since most callers have no time to wait for.
        Some(time) => Box::pin(sleep(time.saturating_duration_since(Instant::now()))).await,
        None => pending().await,
    }
}

pub(crate) fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    make(|| tokio::time::timeout(duration, future))
}

/// Returns the last multiple of a period since a common start. If timers end at such times, threads wake up once for
/// several of them, also for those of other servers in this process.
fn last_multiple(period: Duration) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let start = *START;
    let now = Instant::now();
    let over = (now - start).as_nanos() % period.as_nanos();
    now - Duration::from_nanos(over as u64)
}

/// Waits until the next multiple of a period: see [`last_multiple`].
pub(crate) fn sleep_to_multiple(period: Duration) -> Sleep {
    make(|| tokio::time::sleep_until((last_multiple(period) + period).into()))
}

/// Creates an interval whose first tick is now and whose others are at multiples of the period. Ticks that were missed
/// are skipped.
pub(super) fn interval(period: Duration) -> Interval {
    let mut interval = make(|| interval_at(last_multiple(period).into(), period));
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}

/// Creates a timer or task in the runtime of the timers' thread, to which it then belongs.
fn make<T>(timer: impl FnOnce() -> T) -> T {
    #[allow(clippy::expect_used, reason = "no server has started without it")]
    let _entered = TIMERS.as_ref().expect("the timers have a thread").enter();
    timer()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn intervals_tick_together() {
        let period = Duration::from_millis(7);
        let mut one = interval(period);
        let first = one.tick().await;
        sleep(Duration::from_millis(3)).await;
        let mut other = interval(period * 2);
        other.tick().await;
        let woken = sleep_to_multiple(period).deadline();
        for next in [one.tick().await, other.tick().await, woken] {
            assert!(next > first);
            assert_eq!((next - first).as_nanos() % period.as_nanos(), 0);
        }
    }
}
