//! The fences of a node's workers. A worker locks its fence while it executes a batch of requests.

use super::clock::now_ms;
use super::fence::{Fence, Refusal};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Few batches take longer than this.
const BATCH_MS: u64 = 200;

/// One fence per worker. All are the same, except while a new one is being published.
///
/// Only publishing contends with the workers for these locks. Once it is done, no request that started under an older
/// fence is in flight.
pub(crate) struct Fences {
    by_worker: Box<[Mutex<Arc<Fence>>]>,
    /// The last published fence. Separate, because the caller of [`Fences::current`] may hold the lock of a worker.
    current: Mutex<Arc<Fence>>,
}

impl Fences {
    /// Creates the fences of this many workers. They let nothing through.
    pub(crate) fn new(workers: usize) -> Self {
        let none = Arc::new(Fence::none());
        let by_worker = (0..workers).map(|_| Mutex::new(none.clone())).collect();
        Fences { by_worker, current: Mutex::new(none) }
    }

    /// Starts a batch of a worker, whose requests have all been read. The worker must not await anything until it ends.
    pub(crate) fn enter(&self, worker: usize) -> Entered<'_> {
        Entered { fence: lock(&self.by_worker[worker]), now_ms: now_ms() }
    }

    /// Publishes a fence to all workers. When this returns, no request that started under an older one is in flight.
    pub(crate) fn publish(&self, fence: &Arc<Fence>) {
        for own in &self.by_worker {
            *lock(own) = fence.clone();
        }
        *lock(&self.current) = fence.clone();
        // A script may have taken the old fence from `current` meanwhile. It uses it only until the end of its batch.
        self.by_worker.iter().for_each(|own| drop(lock(own)));
    }

    /// Returns the last published fence.
    pub(crate) fn current(&self) -> Arc<Fence> {
        lock(&self.current).clone()
    }
}

/// The fence of a batch of requests, locked, and the time when the batch started.
pub(crate) struct Entered<'a> {
    fence: MutexGuard<'a, Arc<Fence>>,
    now_ms: u64,
}

impl Entered<'_> {
    /// Returns whether a request for a slot may be executed.
    ///
    /// # Errors
    /// The reason for which it may not.
    pub(crate) fn check(&self, slot: u16) -> Result<(), Refusal> {
        self.fence.check(slot, self.now_ms)
    }

    /// Returns whether requests for all slots may be executed.
    pub(crate) fn serves_all(&self) -> bool {
        self.fence.has_all() && self.check(0).is_ok()
    }

    /// Returns whether the lease may end during the batch.
    #[inline]
    pub(crate) fn is_ending(&self) -> bool {
        !self.fence.holds(self.now_ms + BATCH_MS) && !self.fence.has_all()
    }

    /// Returns when the batch started.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns whether the replies of the batch may be sent. Called once, at its end.
    pub(crate) fn holds(&self) -> bool {
        self.fence.holds(now_ms())
    }
}

fn lock(own: &Mutex<Arc<Fence>>) -> MutexGuard<'_, Arc<Fence>> {
    own.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::rules::Rules;

    #[test]
    fn who_publishes_waits_for_batches_under_way() {
        let fences = Fences::new(2);
        assert_eq!(fences.enter(0).check(5), Err(Refusal::NoLease));
        let fence = Arc::new(Fence::new(3, std::iter::once(0..10), Rules::ALL));
        fence.extend(u64::MAX);
        let batch = fences.enter(1);
        std::thread::scope(|scope| {
            let publishing = scope.spawn(|| fences.publish(&fence));
            std::thread::sleep(std::time::Duration::from_millis(30));
            assert!(!publishing.is_finished());
            assert_eq!(batch.check(5), Err(Refusal::NoLease), "it began under the old one");
            drop(batch);
        });
        let batch = fences.enter(1);
        assert_eq!((batch.check(5), batch.check(10)), (Ok(()), Err(Refusal::NotMine(3))));
        assert!(batch.holds() && fences.current().epoch() == 3);
    }
}
