//! Blocked requests, such as BLPOP.
//!
//! A blocked request has a ticket, which ends in exactly one way: served, timed out, unblocked, or disconnected. A
//! write serves the requests that wait for its key while the key is still locked, so no other client can interfere.

use crate::resp::Output;
use crate::stats::Timestamp;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Wake, Waker};
use std::time::{Duration, Instant};
use tokio::time::Sleep;

/// The result of waiting.
pub(crate) enum Ended {
    /// The request was served with this reply.
    Served(Output),
    /// The timeout has expired.
    TimedOut,
    /// CLIENT UNBLOCK ended it, with an error or with the reply of a timeout.
    Unblocked {
        /// Whether to reply with an error.
        with_error: bool,
    },
    /// The client has disconnected, or the server stops.
    Left,
    /// Not ended yet: there may be an element, so the request must lock its keys and retry.
    TryAgain,
}

/// The state of a blocked request.
#[derive(Default)]
enum State {
    #[default]
    Waiting,
    Served(Box<Output>),
    Unblocked(bool),
    Left,
}

/// The ticket of a blocked request. It is small, as thousands of clients may be blocked.
#[derive(Default)]
pub(crate) struct Ticket {
    state: Mutex<State>,
    /// Whether it has to retry. Apart from the state, which is locked while a command runs: that may call the ticket.
    is_called: AtomicBool,
    /// Wakes the task of the request.
    waker: Mutex<Option<Waker>>,
    spent_ns: AtomicU64,
    /// Whether an element may have been left to it, so that the requests behind it depend on its retry.
    is_deferred: AtomicBool,
    /// Of a request that a coordinator has delegated: its id, the lease of its link, and whether its client has NO-TOUCH on.
    pub(crate) id: u64,
    pub(crate) lease: Option<Arc<dyn Lease>>,
    pub(crate) is_quiet: bool,
}

/// The time for which a coordinator waits for replies.
pub(crate) trait Lease: Send + Sync {
    fn lasts(&self) -> bool;
}

/// Calls a ticket.
struct Bell(Arc<Ticket>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.0.call();
    }
}

impl Ticket {
    pub(crate) fn delegated(id: u64, lease: Arc<impl Lease + 'static>, is_quiet: bool) -> Self {
        Ticket { id, lease: Some(lease), is_quiet, ..Ticket::default() }
    }

    /// Returns whether its coordinator may have given the request up.
    pub(crate) fn has_lapsed(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| !lease.lasts())
    }

    /// Returns a waker that makes the request retry.
    pub(crate) fn bell(self: &Arc<Self>) -> Waker {
        Arc::new(Bell(self.clone())).into()
    }

    /// Leaves an element to the retry of the request. Returns false if it has ended.
    pub(crate) fn defer(&self) -> bool {
        self.is_deferred.store(true, Relaxed);
        self.call();
        self.is_waiting()
    }

    /// Returns whether it was deferred since the last time.
    pub(crate) fn take_deferral(&self) -> bool {
        self.is_deferred.swap(false, Relaxed)
    }

    /// Returns whether it was called since the last time.
    pub(crate) fn take_call(&self) -> bool {
        self.is_called.swap(false, Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn waker(&self) -> MutexGuard<'_, Option<Waker>> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake(&self) {
        self.waker().take().into_iter().for_each(Waker::wake);
    }

    /// Returns whether the request is still blocked.
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(*self.state(), State::Waiting)
    }

    /// Serves the request, if it is still blocked and `serve` returns a reply. Returns whether it was served.
    pub(crate) fn serve(&self, serve: impl FnOnce() -> Option<Output>) -> bool {
        let mut state = self.state();
        if !matches!(*state, State::Waiting) {
            return false;
        }
        let start = Timestamp::now();
        let reply = serve();
        self.spent_ns.fetch_add(Timestamp::now().ns_since(start), Relaxed);
        let Some(reply) = reply else { return false };
        *state = State::Served(Box::new(reply));
        self.wake();
        true
    }

    /// Returns the duration of all attempts to serve the request, in nanoseconds.
    pub(crate) fn spent_ns(&self) -> u64 {
        self.spent_ns.load(Relaxed)
    }

    /// Makes the request retry by itself.
    pub(crate) fn call(&self) {
        self.is_called.store(true, Relaxed);
        self.wake();
    }

    /// Ends the ticket, unless it has ended already. Returns whether this call ended it.
    fn end(&self, end: State) -> bool {
        let mut state = self.state();
        let waits = matches!(*state, State::Waiting);
        if waits {
            *state = end;
            self.wake();
        }
        waits
    }

    /// Ends the ticket because of CLIENT UNBLOCK. Returns whether the request was blocked.
    pub(crate) fn unblock(&self, with_error: bool) -> bool {
        self.end(State::Unblocked(with_error))
    }

    /// The client has disconnected, or the server stops: nothing is popped for it any more.
    pub(crate) fn leave(&self) {
        self.end(State::Left);
    }

    /// Waits for the end or for a call, at most until `ends_at`. `sleep` creates the timer. Only one task may wait.
    pub(crate) fn wait(
        &self,
        ends_at: Option<Instant>,
        sleep: fn(Duration) -> Sleep,
    ) -> impl Future<Output = Ended> {
        // In a box, since a request without a timeout needs no room for a timer.
        let mut timer =
            ends_at.map(|end| Box::pin(sleep(end.saturating_duration_since(Instant::now()))));
        poll_fn(move |cx| {
            // Either `wake` finds the waker, or what follows sees the reason for the wake.
            *self.waker() = Some(cx.waker().clone());
            let mut state = self.state();
            if matches!(*state, State::Waiting) {
                if self.take_call() {
                    return Poll::Ready(Ended::TryAgain);
                }
                if timer.as_mut().is_none_or(|timer| timer.as_mut().poll(cx).is_pending()) {
                    return Poll::Pending;
                }
            }
            Poll::Ready(match std::mem::replace(&mut *state, State::Left) {
                State::Served(reply) => Ended::Served(*reply),
                State::Unblocked(with_error) => Ended::Unblocked { with_error },
                State::Left => Ended::Left,
                State::Waiting => Ended::TimedOut,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::runtime::Builder;

    fn wait(ticket: &Ticket, timeout: Option<Duration>) -> Ended {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        let ends_at = timeout.map(|timeout| Instant::now() + timeout);
        runtime.block_on(async { ticket.wait(ends_at, tokio::time::sleep).await })
    }

    fn reply() -> Output {
        let mut output = Output::default();
        output.extend(b"+OK\r\n");
        output
    }

    #[test]
    fn a_wait_ends_once() {
        let ticket = Ticket::default();
        assert!(!ticket.serve(|| None) && ticket.is_waiting());
        assert!(ticket.serve(|| Some(reply())));
        assert!(!ticket.serve(|| unreachable!("it is served")) && !ticket.unblock(true));
        ticket.leave();
        assert!(matches!(wait(&ticket, None), Ended::Served(reply) if reply.len() == 5));

        let ticket = Ticket::default();
        // A command calls the ticket if it finds that a stream has expired.
        assert!(!ticket.serve(|| {
            ticket.call();
            None
        }));
        assert!(matches!(wait(&ticket, None), Ended::TryAgain) && ticket.is_waiting());
        assert!(matches!(wait(&ticket, Some(Duration::from_millis(1))), Ended::TimedOut));
        assert!(!ticket.serve(|| unreachable!("it has timed out")));

        let ticket = Ticket::default();
        assert!(ticket.unblock(true) && !ticket.unblock(false));
        assert!(matches!(wait(&ticket, None), Ended::Unblocked { with_error: true }));
    }
}
