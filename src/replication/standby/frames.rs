//! The frames of a round. Pieces of long strings stay in the memory of their values.

use crate::journal::{Overflow, Reader, frame};
use bytes::Bytes;
use smallvec::SmallVec;
use std::io::IoSlice;

/// A piece that belongs before the byte `at` of the other content.
struct Piece {
    at: usize,
    bytes: Bytes,
}

/// A position between two frames.
#[derive(Clone, Copy, Default)]
pub(super) struct Offset {
    encoded: usize,
    pieces: usize,
    pub(super) bytes: usize,
}

#[derive(Default)]
pub(super) struct Frames {
    /// All but the pieces.
    pub(super) encoded: Vec<u8>,
    pieces: Vec<Piece>,
    shared_bytes: usize,
}

impl Frames {
    /// Appends the next block of a round, or returns false at its end.
    pub(super) fn read(&mut self, journal: &mut Reader) -> Result<bool, Overflow> {
        let (start, mut tail) = (self.encoded.len(), Bytes::new());
        let read = |out: &mut Vec<u8>| journal.read_sharing(out, Some(&mut tail));
        let has_block = frame::append(&mut self.encoded, frame::RECORDS, read)?;
        if !tail.is_empty() {
            frame::lengthen(&mut self.encoded[start..], tail.len());
            self.shared_bytes += tail.len();
            self.pieces.push(Piece { at: self.encoded.len(), bytes: tail });
        }
        Ok(has_block)
    }

    pub(super) fn len(&self) -> usize {
        self.encoded.len() + self.shared_bytes
    }

    pub(super) fn end(&self) -> Offset {
        Offset { encoded: self.encoded.len(), pieces: self.pieces.len(), bytes: self.len() }
    }

    pub(super) fn slices(&self, from: Offset) -> SmallVec<IoSlice<'_>, 16> {
        let (mut slices, mut start) = (SmallVec::new(), from.encoded);
        for Piece { at, bytes } in &self.pieces[from.pieces..] {
            slices.extend([&self.encoded[start..*at], bytes].map(IoSlice::new));
            start = *at;
        }
        slices.push(IoSlice::new(&self.encoded[start..]));
        slices
    }

    pub(super) fn append(&mut self, other: Frames) {
        let moved = |Piece { at, bytes }| Piece { at: self.encoded.len() + at, bytes };
        self.pieces.extend(other.pieces.into_iter().map(moved));
        self.encoded.extend(other.encoded);
        self.shared_bytes += other.shared_bytes;
    }

    pub(super) fn clear(&mut self) {
        self.encoded.clear();
        self.pieces.clear();
        self.shared_bytes = 0;
    }
}
