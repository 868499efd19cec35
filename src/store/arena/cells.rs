//! Reads and writes the cell that a handle names.

use super::{Arena, CELL_BYTES_MAX, OFFSET_BITS, RUN_BYTES, UNIT, offset};
use crate::collections::prefetch::prefetch_lines;

/// Returns the index in its run of the word at an offset of a cell. No cell wraps around; the remainder only saves the
/// bounds check.
#[inline(always)]
fn word_index(handle: u32, at: usize) -> usize {
    (handle as usize + at / UNIT) % (RUN_BYTES / UNIT)
}

impl Arena {
    /// Returns the cell at `handle`, and what follows it in its run.
    #[inline]
    pub(in crate::store) fn cell(&self, handle: u32) -> &[u8] {
        match &self.runs[(handle >> OFFSET_BITS) as usize] {
            Some(run) => &run[offset(handle)..],
            None => no_cell(),
        }
    }

    /// Returns the same as [`Arena::cell`], for writing.
    #[inline]
    pub(in crate::store) fn cell_mut(&mut self, handle: u32) -> &mut [u8] {
        match &mut self.runs[(handle >> OFFSET_BITS) as usize] {
            Some(run) => &mut run[offset(handle)..],
            None => no_cell(),
        }
    }

    /// Copies the first `bytes` of a cell to another.
    pub(in crate::store) fn copy(&mut self, from: u32, to: u32, bytes: usize) {
        let mut buffer = [0; CELL_BYTES_MAX];
        buffer[..bytes].copy_from_slice(&self.cell(from)[..bytes]);
        self.cell_mut(to)[..bytes].copy_from_slice(&buffer[..bytes]);
    }

    /// Returns the word at an offset of a cell, which must be a multiple of four bytes.
    #[inline(always)]
    pub(in crate::store) fn word(&self, handle: u32, at: usize) -> u32 {
        let Some(run) = &self.runs[(handle >> OFFSET_BITS) as usize] else { no_cell() };
        u32::from_le_bytes(run.as_chunks().0[word_index(handle, at)])
    }

    /// Writes such a word.
    #[inline(always)]
    pub(in crate::store) fn set_word(&mut self, handle: u32, at: usize, word: u32) {
        let Some(run) = &mut self.runs[(handle >> OFFSET_BITS) as usize] else { no_cell() };
        run.as_chunks_mut().0[word_index(handle, at)] = word.to_le_bytes();
    }

    /// Fetches the first two cache lines of a cell.
    #[inline(always)]
    pub(in crate::store) fn prefetch(&self, handle: u32) {
        prefetch_lines(self.address(handle), 2);
    }

    /// Fetches the first one.
    #[inline(always)]
    pub(in crate::store) fn prefetch_header(&self, handle: u32) {
        prefetch_lines(self.address(handle), 1);
    }

    /// Returns the address of a cell, which is invalid if the handle has none.
    #[inline(always)]
    fn address(&self, handle: u32) -> usize {
        let run = self.runs[(handle >> OFFSET_BITS) as usize].as_ref();
        run.map_or(0, |run| run.as_ptr().addr()) + offset(handle)
    }
}

#[cold]
fn no_cell() -> ! {
    unreachable!("a handle without a cell")
}
