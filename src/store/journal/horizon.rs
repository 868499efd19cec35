//! Holds back expiry in the background while changes of another server arrive: one of them may still extend a deadline
//! that has passed here. Lookups expire keys as usual.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A hold. Times are in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(crate) struct Hold {
    /// Later deadlines are not due.
    pub(crate) until: u64,
    /// When it ends by itself.
    pub(crate) lapses_at: u64,
}

/// The holds of a store.
pub(crate) struct Horizon {
    holds: Mutex<BTreeMap<u64, Hold>>,
    earliest: AtomicU64,
}

impl Horizon {
    pub(in crate::store) fn new() -> Self {
        Horizon { holds: Mutex::default(), earliest: AtomicU64::new(u64::MAX) }
    }

    /// Sets or releases the hold with this id.
    pub(crate) fn set(&self, id: u64, hold: Option<Hold>) {
        self.change(|holds| match hold {
            Some(hold) => _ = holds.insert(id, hold),
            None => _ = holds.remove(&id),
        });
    }

    /// Releases the holds that have lapsed.
    pub(in crate::store) fn prune(&self, now: u64) {
        if self.earliest.load(Relaxed) != u64::MAX {
            self.change(|holds| holds.retain(|_, hold| now < hold.lapses_at));
        }
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<u64, Hold>)) {
        let mut holds = self.holds.lock();
        change(&mut holds);
        self.earliest
            .store(holds.values().map(|hold| hold.until).min().unwrap_or(u64::MAX), Relaxed);
    }

    /// Returns the time up to which deadlines are due.
    #[inline]
    pub(crate) fn limit(&self, now: u64) -> u64 {
        now.min(self.earliest.load(Relaxed))
    }
}
