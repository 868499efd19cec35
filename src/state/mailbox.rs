//! Data that is pushed to a client.

use super::memory::Share;
use bytes::{Bytes, BytesMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Initial size of the buffer: messages often come in quick succession.
const FIRST_BYTES: usize = 128;

/// Pushed bytes that the connection has not taken yet. Any worker may push. The client's share is updated under the
/// lock.
#[derive(Default)]
pub(super) struct Mailbox(Mutex<BytesMut>);

impl Mailbox {
    /// Adds bytes, unless `limit` or more are already unsent, including the `owed` bytes of the connection. Returns the
    /// number of unsent bytes, and whether the mailbox was empty.
    ///
    /// # Errors
    /// The number of unsent bytes, if there are too many. Then nothing is added.
    #[inline]
    pub(super) fn push(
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
        share.note_pushed(bytes.len() as u64);
        Ok((owed + (head.len() + rest.len()) as u64, was_empty))
    }

    /// Takes all bytes.
    pub(super) fn take(&self, share: &Share) -> Bytes {
        let mut bytes = self.lock();
        share.note_pushed(0);
        std::mem::take(&mut *bytes).freeze()
    }

    /// Discards all bytes.
    pub(super) fn clear(&self, share: &Share) {
        drop(self.take(share));
    }

    fn lock(&self) -> MutexGuard<'_, BytesMut> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
