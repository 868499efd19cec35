//! Notices the eviction of a queue: a list, sorted set or stream on which a client has waited. Its jobs are lost, and
//! nothing else would tell the operator that they need a rule (`store/exemptions.rs`).

use super::Key;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

/// So many keys are remembered. A later wait may displace a key, but workers wait again and again.
const REMEMBERED: usize = 1024;

/// The queues that were evicted.
#[derive(Clone, Default)]
pub(crate) struct EvictedQueues {
    pub(crate) count: u64,
    /// The database and name of the last one, and when it was evicted.
    pub(crate) db: u8,
    pub(crate) name: Vec<u8>,
    pub(crate) at_ms: u64,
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
            let (count, name) = (evicted.count + 1, key.name.to_vec());
            *evicted = EvictedQueues { count, db: key.db, name, at_ms: now };
        }
    }

    pub(crate) fn evicted(&self) -> EvictedQueues {
        self.evicted.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn place_of(&self, key: Key<'_>) -> &AtomicU64 {
        &self.awaited[(key.hash as usize ^ usize::from(key.db)) % REMEMBERED]
    }
}
