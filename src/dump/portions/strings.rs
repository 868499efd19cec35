//! Strings in portions.

use crate::dump::Unreadable;
use crate::dump::scalars::number;
use bytes::Bytes;
use std::collections::VecDeque;

/// The announced length is allocated once it is at most this many times what has arrived.
const TRUST: usize = 8;

/// Appends up to `most` bytes, from `at` on. Returns whether more follow.
#[inline]
pub(super) fn write(out: &mut Vec<u8>, bytes: &[u8], at: &mut u64, most: usize) -> bool {
    let piece = begin(out, bytes, at, most);
    out.extend_from_slice(piece);
    *at < bytes.len() as u64
}

/// Returns the next piece, and appends what precedes it.
#[inline]
pub(super) fn begin<'a>(out: &mut Vec<u8>, bytes: &'a [u8], at: &mut u64, most: usize) -> &'a [u8] {
    let rest = &bytes[*at as usize..];
    let (piece, after) = rest.split_at(most.min(rest.len()));
    if *at == 0 && !after.is_empty() {
        number(out, bytes.len() as u64);
    }
    *at += piece.len() as u64;
    piece
}

/// A string that arrives in pieces.
///
/// A growing buffer would be copied whole now and then. So the first pieces wait until the length is credible, and then
/// move to the final buffer faster than others arrive.
pub(super) struct Pieces {
    /// The announced length.
    len: usize,
    arrived: usize,
    joined: Vec<u8>,
    /// What follows `joined`.
    waiting: VecDeque<Box<[u8]>>,
}

impl Pieces {
    pub(super) fn new(len: usize) -> Self {
        Pieces { len, arrived: 0, joined: Vec::new(), waiting: VecDeque::new() }
    }

    pub(super) fn add(&mut self, piece: &[u8]) -> Result<(), Unreadable> {
        self.arrived += piece.len();
        if self.arrived > self.len {
            return Err(Unreadable::Content);
        }
        if self.arrived >= self.len / TRUST {
            let rest = self.len - self.joined.len();
            self.joined.try_reserve_exact(rest).map_err(|_| Unreadable::TooLarge)?;
            let goal = self.joined.len() + 2 * piece.len();
            while self.joined.len() <= goal
                && let Some(first) = self.waiting.pop_front()
            {
                self.joined.extend_from_slice(&first);
            }
            if self.waiting.is_empty() {
                self.joined.extend_from_slice(piece);
                return Ok(());
            }
        }
        self.waiting.push_back(piece.into());
        Ok(())
    }

    /// Returns the memory in use. The rest of the buffer has not been touched.
    pub(super) fn bytes(&self) -> usize {
        self.arrived
    }

    pub(super) fn finish(self) -> Result<Bytes, Unreadable> {
        if self.joined.len() == self.len {
            Ok(self.joined.into())
        } else {
            Err(Unreadable::Content)
        }
    }
}
