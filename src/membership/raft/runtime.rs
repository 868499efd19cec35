//! The runtime of openraft: tokio with a clock that stops while this process is paused.
//!
//! Otherwise a follower that was paused would start an election before reading the leader's heartbeats, and so depose a
//! healthy leader. No lease of a node depends on this clock.

use crate::membership::tasks;
use openraft::{AsyncRuntime, Instant, OptionalSend};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};
use std::cell::Cell;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant as TokioInstant;

/// After a longer gap between two clock readings, this process was paused. A shorter pause causes no election.
const GAP_MAX: Duration = Duration::from_millis(750);

/// Reads the clock regularly, until the sender of `alive` is dropped. openraft may sleep for longer than [`GAP_MAX`], which
/// would look like a pause.
pub(super) async fn keep_time<T>(mut alive: watch::Receiver<T>) {
    while !matches!(tasks::timeout(GAP_MAX / 4, alive.changed()).await, Ok(Err(_))) {
        UnpausedInstant::now();
    }
}

/// A time on a clock that stops while this process is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::membership) struct UnpausedInstant(TokioInstant);

thread_local! {
    /// The last time that was read, and the length of all pauses before it. The group uses a single thread.
    static PAUSED: Cell<Paused> = const { Cell::new(None) };
}

pub(in crate::membership) type Paused = Option<(TokioInstant, Duration)>;

/// Lets a simulator run several processes on one thread.
#[cfg(test)]
pub(in crate::membership) fn exchange_pause(next: Paused) -> Paused {
    PAUSED.replace(next)
}

impl Instant for UnpausedInstant {
    fn now() -> Self {
        let now = tasks::now();
        let paused = PAUSED.get().map_or(Duration::ZERO, |last| paused(last, now));
        PAUSED.set(Some((now, paused)));
        UnpausedInstant(now - paused)
    }

    fn checked_add(&self, time: Duration) -> Option<Self> {
        self.0.checked_add(time).map(UnpausedInstant)
    }

    fn checked_sub(&self, time: Duration) -> Option<Self> {
        self.0.checked_sub(time).map(UnpausedInstant)
    }
}

/// Returns the length of all pauses.
fn paused((last, before): (TokioInstant, Duration), now: TokioInstant) -> Duration {
    let gap = now.saturating_duration_since(last);
    if gap > GAP_MAX { before + gap } else { before }
}

impl UnpausedInstant {
    /// Returns the time until this instant.
    fn remaining(self) -> Duration {
        self.0.saturating_duration_since(UnpausedInstant::now().0)
    }
}

impl Add<Duration> for UnpausedInstant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        UnpausedInstant(self.0 + time)
    }
}

impl AddAssign<Duration> for UnpausedInstant {
    fn add_assign(&mut self, time: Duration) {
        self.0 += time;
    }
}

impl Sub<Duration> for UnpausedInstant {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        UnpausedInstant(self.0 - time)
    }
}

impl Sub for UnpausedInstant {
    type Output = Duration;

    fn sub(self, other: Self) -> Duration {
        self.0 - other.0
    }
}

impl SubAssign<Duration> for UnpausedInstant {
    fn sub_assign(&mut self, time: Duration) {
        self.0 -= time;
    }
}

/// The runtime.
#[derive(Debug)]
pub(in crate::membership) struct PausableRuntime;

impl AsyncRuntime for PausableRuntime {
    type JoinError = tasks::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tasks::JoinHandle<T>;
    type Sleep = tasks::Sleep;
    type Instant = UnpausedInstant;
    type TimeoutError = tasks::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tasks::Timeout<T>;
    type ThreadLocalRng = tasks::Rng;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn new(_: usize) -> Self {
        PausableRuntime
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        TokioRuntime::new(1).block_on(future)
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        tasks::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tasks::sleep(duration)
    }

    fn sleep_until(deadline: UnpausedInstant) -> Self::Sleep {
        tasks::sleep(deadline.remaining())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        tasks::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: UnpausedInstant,
        future: F,
    ) -> Self::Timeout<R, F> {
        tasks::timeout(deadline.remaining(), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        tasks::rng()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_stands_still_in_a_pause() {
        let (began, before) = (TokioInstant::now(), Duration::from_secs(2));
        let after = |gap| paused((began, before), began + gap);
        assert_eq!((after(Duration::ZERO), after(GAP_MAX)), (before, before));
        assert_eq!(after(Duration::from_secs(5)), Duration::from_secs(7));
    }
}
