//! The threads on which a coordinator runs scripts. Lua cannot be suspended while a call waits for a node, so each
//! running script needs its own.

use super::running::Running;
use crate::resp::Error;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use tokio::sync::Semaphore;

/// Further scripts wait for a thread.
const THREADS_MAX: usize = 64;
/// The stack of a thread that runs scripts. They can nest 200 calls of functions like `string.gsub`, which have large
/// buffers there.
pub(crate) const STACK_BYTES: usize = 8 << 20;

/// A thread, which ends when this is dropped.
type Thread = SyncSender<Box<dyn FnOnce() + Send>>;

/// Starts threads on demand, and keeps them with their Lua states.
pub(crate) struct Pool {
    /// The last one is used first: it is the most likely to have compiled the next script.
    idle: Arc<Mutex<Vec<Thread>>>,
    permits: Arc<Semaphore>,
    slow: Mutex<Vec<Arc<Running>>>,
}

impl Default for Pool {
    fn default() -> Self {
        let (idle, slow) = Default::default();
        Pool { idle, permits: Arc::new(Semaphore::new(THREADS_MAX)), slow }
    }
}

fn no_thread(reason: impl std::fmt::Display) -> Error {
    Error::from(format!("ERR cannot start a thread for the script: {reason}; nothing was executed"))
}

fn spawn() -> Result<Thread, Error> {
    let (thread, jobs): (Thread, _) = sync_channel(1);
    let builder = std::thread::Builder::new().name("script".to_owned()).stack_size(STACK_BYTES);
    let spawned = builder.spawn(move || jobs.into_iter().for_each(|job| job()));
    spawned.map(|_| thread).map_err(no_thread)
}

impl Pool {
    /// Waits for a thread, and starts `work` on it. `deliver` gets the result when the thread is free again.
    pub(crate) async fn start<T: 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        deliver: impl FnOnce(T) + Send + 'static,
    ) -> Result<(), Error> {
        let permit = self.permits.clone().acquire_owned().await.map_err(no_thread)?;
        let thread = self.idle.lock().pop();
        let thread = thread.map_or_else(spawn, Ok)?;
        let (idle, own) = (self.idle.clone(), thread.clone());
        let job = move || {
            let result = work();
            idle.lock().push(own);
            drop(permit);
            deliver(result);
        };
        thread.send(Box::new(job)).map_err(no_thread)
    }

    /// Lists a script as slow, until [`Running::end`].
    pub(crate) fn add_slow(&self, script: Arc<Running>) {
        let mut slow = self.slow.lock();
        slow.retain(|other| other.is_slow());
        slow.push(script);
    }

    /// Returns the scripts that take too long, the oldest first.
    pub(crate) fn slow(&self) -> Vec<Arc<Running>> {
        self.slow.lock().iter().filter(|script| script.is_slow()).cloned().collect()
    }
}
