//! The requests that a connection has sent, until they are answered. After a failure, they may be sent again.

use crate::resp::Output;

/// The node is told to drop its completion records after this many replies, or bytes of replies.
const UNCONFIRMED_MAX: u64 = 256;
const UNCONFIRMED_BYTES_MAX: usize = 256 << 10;

/// The state of a connection that is registered for completion records. Positions count all bytes ever queued.
#[derive(Default)]
pub(super) struct Retained {
    pub(super) id: u64,
    bytes: Output,
    /// The position after these bytes.
    end: u64,
    /// The number of the last answered request, once the node has answered the registration.
    pub(super) answered: u64,
    pub(super) is_registered: bool,
    confirmed: u64,
    unconfirmed_bytes: usize,
}

impl Retained {
    pub(super) fn new() -> Self {
        Retained { id: fastrand::i64(1..).unsigned_abs(), ..Retained::default() }
    }

    /// Copies what is new among the unsent bytes, which end at a position.
    pub(super) fn add(&mut self, unsent: &Output, end: u64) {
        let new = end - std::mem::replace(&mut self.end, end);
        unsent.copy_end(unsent.len().min(new as usize), &mut self.bytes);
    }

    pub(super) fn drop_before(&mut self, position: u64) {
        match self.end.saturating_sub(position) as usize {
            0 => self.bytes.clear(),
            needed => self.bytes.discard(self.bytes.len().saturating_sub(needed)),
        }
    }

    pub(super) fn drop_from(&mut self, position: u64) {
        if let Some(surplus) = self.end.checked_sub(position) {
            self.bytes.truncate(self.bytes.len().saturating_sub(surplus as usize));
            self.end = position;
        }
    }

    /// Takes the bytes between two positions, and drops earlier ones. `None` if they were sent before the registration.
    pub(super) fn take(&mut self, begin: u64, end: u64) -> Option<Output> {
        self.drop_before(begin);
        let is_whole = end <= self.end && self.end - begin == self.bytes.len() as u64;
        is_whole.then(|| self.bytes.split_to((end - begin) as usize))
    }

    /// Counts bytes of replies. Returns the number to confirm, if that is due.
    pub(super) fn due_confirmation(&mut self, bytes: usize) -> Option<u64> {
        self.unconfirmed_bytes += bytes;
        let count = self.answered - self.confirmed;
        let is_due = count >= UNCONFIRMED_MAX
            || count > 0 && self.unconfirmed_bytes >= UNCONFIRMED_BYTES_MAX;
        (is_due && self.is_registered).then(|| {
            (self.confirmed, self.unconfirmed_bytes) = (self.answered, 0);
            self.answered
        })
    }
}
