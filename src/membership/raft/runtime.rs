//! The runtime of openraft: tokio with longer timeouts, and with a clock that stops while this process is paused.
//!
//! - openraft waits for an answer during one heartbeat interval. On a busy machine, answers take longer, and then no
//!   lease could be renewed although all voters are up. Requests to a voter that is down fail when its connection
//!   closes.
//! - A follower that was paused would start an election before reading the leader's heartbeats, and so depose a healthy
//!   leader. No lease depends on this clock.

use crate::membership::tasks;
use openraft::{AsyncRuntime, Instant, OptionalSend, TokioInstant, TokioRuntime};
use std::cell::Cell;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

/// Minimum timeout. It is shorter than a lease.
const PATIENCE: Duration = Duration::from_secs(1);
/// Timeout for a vote, which may wait for a slow disk. openraft asks for the shorter time of an election.
const VOTE_PATIENCE: Duration = Duration::from_secs(8);
/// After a longer gap between two clock readings, this process was paused. openraft reads the clock several times as
/// often. A shorter pause causes no election.
const GAP_MAX: Duration = Duration::from_millis(750);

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
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::membership) struct PausableRuntime;

impl AsyncRuntime for PausableRuntime {
    type JoinError = tasks::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tasks::JoinHandle<T>;
    type Sleep = tasks::Sleep;
    type Instant = UnpausedInstant;
    type TimeoutError = tasks::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tasks::Timeout<T>;
    type ThreadLocalRng = tasks::Rng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;
    type OneshotReceiver<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;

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
        let is_vote = duration == Duration::from_millis(super::ELECTION_MS.0);
        tasks::timeout(if is_vote { VOTE_PATIENCE } else { duration.max(PATIENCE) }, future)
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

    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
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
