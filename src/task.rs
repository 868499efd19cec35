//! Starts tasks of tokio behind a pointer.
//!
//! tokio compiles its whole machinery for a task twice for each type of future, about 10 KB of code. With a boxed future
//! it does so only for each type of result. That keeps builds short, and costs each task one more allocation.

#![allow(clippy::disallowed_methods, reason = "these functions replace them")]

use std::pin::Pin;
use tokio::task::JoinHandle;

/// Runs a future on the current worker.
pub(crate) fn spawn_local<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    tokio::task::spawn_local::<Pin<Box<dyn Future<Output = T>>>>(Box::pin(task))
}

/// Runs a future on the current runtime.
pub(crate) fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn::<Pin<Box<dyn Future<Output = T> + Send>>>(Box::pin(task))
}

/// Runs a function on a thread that may block.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking::<Box<dyn FnOnce() -> T + Send>, T>(Box::new(work))
}
