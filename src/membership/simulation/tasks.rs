//! Replaces `membership/tasks.rs` in tests: uses the tasks and timers of a simulation if one runs on this thread, and
//! those of tokio otherwise.

use super::executor::{self, Timer};
use std::convert::Infallible;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(in crate::membership) type Sleep = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;
pub(in crate::membership) type JoinHandle<T> =
    Pin<Box<dyn Future<Output = Result<T, JoinError>> + Send + Sync>>;

/// The task panicked.
#[derive(Debug)]
pub(in crate::membership) struct JoinError;

impl JoinError {
    pub(in crate::membership) fn is_panic(&self) -> bool {
        true
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the task panicked")
    }
}

impl std::error::Error for JoinError {}

/// The timeout has expired.
#[derive(Debug)]
pub(in crate::membership) struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it took too long")
    }
}

/// Random numbers that depend on the thread's seed.
pub(in crate::membership) struct Rng;

pub(in crate::membership) fn rng() -> Rng {
    Rng
}

impl rand::TryRng for Rng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(fastrand::u32(..))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(fastrand::u64(..))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        fastrand::fill(bytes);
        Ok(())
    }
}

pub(in crate::membership) fn now() -> Instant {
    if executor::is_running() { executor::instant() } else { Instant::now() }
}

pub(in crate::membership) fn sleep(time: Duration) -> Sleep {
    if executor::is_running() {
        Box::pin(Timer::new(time))
    } else {
        Box::pin(tokio::time::sleep(time))
    }
}

/// A future with a timeout.
pub(in crate::membership) struct Timeout<F> {
    work: Pin<Box<F>>,
    sleep: Sleep,
}

pub(in crate::membership) fn timeout<F: Future>(time: Duration, work: F) -> Timeout<F> {
    Timeout { work: Box::pin(work), sleep: sleep(time) }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(done) = self.work.as_mut().poll(context) {
            return Poll::Ready(Ok(done));
        }
        self.sleep.as_mut().poll(context).map(|()| Err(Elapsed))
    }
}

fn joined<T: Send + 'static>(done: oneshot::Receiver<T>) -> JoinHandle<T> {
    Box::pin(async move { done.await.map_err(|_| JoinError) })
}

pub(in crate::membership) fn spawn<F>(work: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let (done, wait) = oneshot::channel();
    let work = async move { drop(done.send(work.await)) };
    if executor::is_running() {
        executor::spawn_in(executor::current(), work);
    } else {
        drop(crate::task::spawn(work));
    }
    joined(wait)
}

pub(in crate::membership) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    if executor::is_running() {
        let writes = Timer::new(executor::disk());
        return spawn(async move {
            writes.await;
            work()
        });
    }
    let (done, wait) = oneshot::channel();
    drop(crate::task::spawn_blocking(move || drop(done.send(work()))));
    joined(wait)
}
