//! Numbers the rounds of a reader, so that others can wait for the changes that they may have seen.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// The first round has the number 1.
#[derive(Default)]
pub(crate) struct Rounds {
    closed: AtomicU64,
    changed: AtomicU64,
}

impl Rounds {
    /// Returns the last round with changes.
    #[inline]
    pub(crate) fn changed(&self) -> u64 {
        self.changed.load(SeqCst)
    }

    /// Records that the open round has changes, and returns it.
    #[inline]
    pub(crate) fn mark(&self) -> u64 {
        let open = self.closed.load(SeqCst) + 1;
        if self.changed() < open {
            self.changed.fetch_max(open, SeqCst);
        }
        open
    }

    pub(crate) fn is_closed(&self, round: u64) -> bool {
        round <= self.closed.load(SeqCst)
    }

    /// Ends the open round, and returns it.
    pub(crate) fn close(&self) -> u64 {
        self.closed.fetch_add(1, SeqCst) + 1
    }
}
