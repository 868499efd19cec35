//! Lets the thread of the tier work on shards that a request has locked, while that request waits for the thread.
//!
//! A script or a transaction may write many times the memory, and must not unlock its shards meanwhile. So it takes each
//! shard out of its lock, which stays locked with an empty shard in it, and puts the shard where the thread finds it.

use crate::store::{Budget, Policy, SHARDS, Shard, Store};
use parking_lot::MutexGuard;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// How often the thread looks whether a locked shard has been lent.
const LOOK_EVERY: Duration = Duration::from_millis(2);

impl Store {
    /// Lends locked shards for the time of `wait`. Their entries may move, go to disk or be evicted meanwhile.
    pub(in crate::store) fn lend(
        &self,
        guards: &mut [Option<MutexGuard<'_, Shard>>; SHARDS],
        wait: impl FnOnce(),
    ) {
        let unused = Budget::new(0, Policy::NoEviction);
        for (guard, place) in guards.iter_mut().zip(&self.lent.shards) {
            if let Some(guard) = guard {
                let empty = Shard::new(guard.parts.clone(), Policy::NoEviction, &unused);
                *place.lock() = Some(Box::new(std::mem::replace(&mut **guard, empty)));
            }
        }
        self.lent.lenders.fetch_add(1, SeqCst);
        wait();
        self.lent.lenders.fetch_sub(1, SeqCst);
        for (guard, place) in guards.iter_mut().zip(&self.lent.shards) {
            if let Some(guard) = guard
                && let Some(shard) = place.lock().take()
            {
                **guard = *shard;
            }
        }
    }

    /// Runs a closure of the tier's thread with a shard. Returns `None` if the shard stays locked while a request lends
    /// others: whoever has locked it may be waiting for those.
    pub(super) fn visit<T>(&self, index: usize, run: impl FnOnce(&mut Shard) -> T) -> Option<T> {
        let mut is_urgent = false;
        loop {
            let mut place = self.lent.shards[index].lock();
            if let Some(shard) = place.as_deref_mut() {
                let (done, garbage) = (run(shard), std::mem::take(&mut shard.garbage));
                drop(place);
                self.free(garbage);
                return Some(done);
            }
            drop(place);
            if is_urgent {
                return None;
            }
            is_urgent = self.lent.lenders.load(SeqCst) > 0;
            if let Some(shard) = self.shards[index].try_lock_for(LOOK_EVERY) {
                let mut shard = self.follow(shard);
                let done = run(&mut shard);
                self.unlock(shard);
                return Some(done);
            }
            // Otherwise a long script would look like a disk that hangs.
            self.tier.status.note_progress();
        }
    }
}
