//! Notices the eviction of a queue: a list, sorted set or stream on which a client has waited. Its jobs are lost, and
//! nothing else would tell the operator that they need a rule (`store/exemptions.rs`).

use super::Key;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

/// So many keys are remembered. A later wait may displace a key, but workers wait again and again.
const REMEMBERED: usize = 1024;

/// So many evicted queues are named.
const NAMED: usize = 16;

#[derive(Clone)]
pub(crate) struct EvictedQueue {
    pub(crate) db: u8,
    pub(crate) name: Vec<u8>,
    pub(crate) at_ms: u64,
}

/// The queues that were evicted.
#[derive(Clone, Default)]
pub(crate) struct EvictedQueues {
    pub(crate) count: u64,
    /// The latest ones, each once, the newest first.
    pub(crate) latest: Vec<EvictedQueue>,
}

pub(crate) struct Queues {
    awaited: Box<[AtomicU64]>,
    evicted: Mutex<EvictedQueues>,
}

impl Queues {
    pub(super) fn new() -> Self {
        let awaited = (0..REMEMBERED).map(|_| AtomicU64::new(0)).collect();
        Queues { awaited, evicted: Mutex::default() }
    }

    pub(in crate::store) fn note_wait(&self, key: Key<'_>) {
        self.place_of(key).store(key.id(), Relaxed);
    }

    pub(in crate::store) fn note_eviction(&self, key: Key<'_>, now: u64) {
        if self.place_of(key).load(Relaxed) == key.id() {
            let mut evicted = self.evicted.lock().unwrap_or_else(PoisonError::into_inner);
            evicted.count += 1;
            evicted.latest.retain(|it| it.db != key.db || it.name != key.name);
            evicted.latest.truncate(NAMED - 1);
            evicted
                .latest
                .insert(0, EvictedQueue { db: key.db, name: key.name.to_vec(), at_ms: now });
        }
    }

    pub(crate) fn evicted_count(&self) -> u64 {
        self.evicted.lock().unwrap_or_else(PoisonError::into_inner).count
    }

    pub(crate) fn evicted(&self) -> EvictedQueues {
        self.evicted.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn place_of(&self, key: Key<'_>) -> &AtomicU64 {
        &self.awaited[(key.hash as usize ^ usize::from(key.db)) % REMEMBERED]
    }
}
