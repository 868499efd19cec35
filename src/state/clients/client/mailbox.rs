//! Data that is pushed to a client.

use crate::collections::prefetch::prefetch_lines;
use crate::state::clients::memory::Share;
use bytes::BytesMut;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Initial size of the buffer: messages often come in quick succession.
const FIRST_BYTES: usize = 128;

/// Pushed bytes that the connection has not taken yet. Any worker may push. The client's share is updated under the
/// lock.
#[derive(Default)]
pub(crate) struct Mailbox {
    bytes: Mutex<BytesMut>,
    /// The address at which the next bytes are likely to be written. Only for prefetching.
    end: AtomicUsize,
}

impl Mailbox {
    /// Adds bytes, unless `limit` or more are already unsent, including the `owed` bytes of the connection. Returns the
    /// number of unsent bytes, and whether the mailbox was empty.
    ///
    /// # Errors
    /// The number of unsent bytes, if there are too many. Then nothing is added.
    #[inline]
    pub(crate) fn push(
        &self,
        head: &[u8],
        rest: &[u8],
        owed: u64,
        limit: u64,
        share: &Share,
    ) -> Result<(u64, bool), u64> {
        let mut bytes = self.lock();
        let owed = owed + bytes.len() as u64;
        if owed >= limit {
            return Err(owed);
        }
        let was_empty = bytes.is_empty();
        if was_empty {
            bytes.reserve((head.len() + rest.len()).max(FIRST_BYTES));
        }
        bytes.extend_from_slice(head);
        bytes.extend_from_slice(rest);
        self.end.store(bytes.as_ptr_range().end.addr(), Relaxed);
        share.note_pushed(bytes.len() as u64);
        Ok((owed + (head.len() + rest.len()) as u64, was_empty))
    }

    /// Fetches the memory that the next short push will write to.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch_lines(self.end.load(Relaxed), 2);
    }

    /// Takes all bytes.
    pub(crate) fn take(&self, share: &Share) -> BytesMut {
        let mut bytes = self.lock();
        share.note_pushed(0);
        std::mem::take(&mut *bytes)
    }

    /// Discards all bytes.
    pub(crate) fn clear(&self, share: &Share) {
        drop(self.take(share));
    }

    fn lock(&self) -> MutexGuard<'_, BytesMut> {
        self.bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
