//! A pause of all clients (CLIENT PAUSE): either all requests wait, or only writes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The pause of a server.
#[derive(Default)]
pub(crate) struct Pause {
    /// The end of the pause, in Unix milliseconds; 0 if there is none.
    until: AtomicU64,
    /// Whether reads wait as well.
    is_whole: AtomicBool,
}

impl Pause {
    /// Starts a pause, or extends the current one. Never makes it shorter or less strict.
    pub(crate) fn begin(&self, until: u64, is_whole: bool, now: u64) {
        let before = self.until.load(Relaxed);
        let continues = before > now;
        self.is_whole.store(is_whole || continues && self.is_whole.load(Relaxed), Relaxed);
        let until = until.max(if continues { before } else { 0 });
        self.until.store(until, Relaxed);
    }

    /// Returns its end; 0 if there is none.
    pub(crate) fn until(&self) -> u64 {
        self.until.load(Relaxed)
    }

    /// Ends it.
    pub(crate) fn end(&self) {
        self.until.store(0, Relaxed);
    }

    /// Returns whether there is a pause, including one whose end has not been handled yet.
    #[inline]
    pub(crate) fn is_known(&self) -> bool {
        self.until.load(Relaxed) != 0
    }

    /// Returns whether it has expired, but the end has not been handled yet.
    pub(crate) fn is_over(&self, now: u64) -> bool {
        self.is_known() && self.until.load(Relaxed) <= now
    }

    /// Returns whether a request has to wait.
    pub(crate) fn holds(&self, writes: bool, now: u64) -> bool {
        self.until.load(Relaxed) > now && (writes || self.is_whole.load(Relaxed))
    }
}
