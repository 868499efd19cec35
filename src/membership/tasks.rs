//! The tasks and timers of coordinators are those of tokio. In tests, a simulator can run them in virtual time.

#[cfg(test)]
pub(super) use super::simulation::tasks::{
    Elapsed, JoinError, JoinHandle, Rng, Sleep, Timeout, now, rng, sleep, spawn, spawn_blocking,
    timeout,
};
#[cfg(not(test))]
pub(super) use {
    crate::task::{spawn, spawn_blocking},
    tokio::task::{JoinError, JoinHandle},
    tokio::time::{Sleep, Timeout, error::Elapsed, sleep, timeout},
};

/// openraft's random numbers.
#[cfg(not(test))]
pub(super) type Rng = <openraft_rt_tokio::TokioRuntime as openraft::AsyncRuntime>::ThreadLocalRng;

#[cfg(not(test))]
pub(super) fn rng() -> Rng {
    <openraft_rt_tokio::TokioRuntime as openraft::AsyncRuntime>::thread_rng()
}

/// Returns the time of timers.
#[cfg(not(test))]
pub(super) fn now() -> tokio::time::Instant {
    tokio::time::Instant::now()
}

/// Runs blocking I/O without blocking other tasks.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    spawn_blocking(work).await.unwrap_or_else(|error| Err(std::io::Error::other(error)))
}
