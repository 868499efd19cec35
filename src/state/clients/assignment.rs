//! The assignment of connections to workers.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16};

/// No worker.
const NONE: u16 = u16::MAX;

/// The current and the next worker of a client.
pub(crate) struct Assignment {
    worker: AtomicU16,
    next: AtomicU16,
    /// Whether the connection must check for an order to move, or whether it was killed.
    is_signalled: AtomicBool,
}

impl Default for Assignment {
    fn default() -> Self {
        let none = || AtomicU16::new(NONE);
        Assignment { worker: none(), next: none(), is_signalled: AtomicBool::new(false) }
    }
}

impl Assignment {
    /// Makes the connection check at its next turn.
    pub(crate) fn signal(&self) {
        self.is_signalled.store(true, Relaxed);
    }

    /// Resets the signal. Returns whether there was one.
    pub(crate) fn take_signal(&self) -> bool {
        self.is_signalled.swap(false, Relaxed)
    }

    /// Returns whether the connection must check.
    #[inline]
    pub(crate) fn is_signalled(&self) -> bool {
        self.is_signalled.load(Relaxed)
    }

    /// Returns the current worker, if there is one yet.
    pub(crate) fn worker(&self) -> Option<usize> {
        Some(self.worker.load(Relaxed)).filter(|&worker| worker != NONE).map(usize::from)
    }

    /// Returns whether the connection is on a worker, or is to move there.
    pub(crate) fn leads_to(&self, worker: usize) -> bool {
        let next = usize::from(self.next.load(Relaxed));
        self.worker() == Some(worker) || next == worker
    }

    /// Sets the current worker.
    pub(crate) fn settle(&self, worker: usize) {
        self.worker.store(u16::try_from(worker).unwrap_or(NONE), Relaxed);
    }

    /// Orders the connection to move to another worker as soon as possible.
    pub(crate) fn order(&self, worker: usize) {
        self.next.store(u16::try_from(worker).unwrap_or(NONE), Relaxed);
        self.signal();
    }

    /// Restores an order that could not be followed yet, unless there is a newer one.
    pub(crate) fn postpone(&self, worker: usize) {
        let worker = u16::try_from(worker).unwrap_or(NONE);
        // If this fails, the newer order has signalled as well.
        self.next.compare_exchange(NONE, worker, Relaxed, Relaxed).ok();
        self.signal();
    }

    /// Takes the order to move, if there is one.
    pub(crate) fn take_next(&self) -> Option<usize> {
        Some(self.next.swap(NONE, Relaxed)).filter(|&next| next != NONE).map(usize::from)
    }
}
