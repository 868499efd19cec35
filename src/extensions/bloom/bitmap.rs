//! The bits of one layer of a filter, in pages that copies share until they write to them.

use crate::collections::pack::allocated;
use crate::collections::{Cursor, Relocate};
use smallvec::SmallVec;
use std::sync::Arc;

/// The reference counts of a page.
const COUNT_BYTES: usize = 2 * size_of::<usize>();
/// With its counts, a page fills a size class of the allocator.
const PAGE_BYTES: usize = (64 << 10) - COUNT_BYTES;
/// So many pages are freed at once.
const FREED_PAGES: usize = 16;

#[derive(Clone)]
pub(super) struct Bitmap {
    pages: SmallVec<Arc<[u8]>, 1>,
    /// In bytes.
    len: usize,
}

impl Bitmap {
    /// Returns `len` bytes of zeros. All whole pages begin as one, so even a huge bitmap is made at once.
    pub(super) fn new(len: usize) -> Self {
        let zeros = |len| std::iter::repeat_n(0, len).collect::<Arc<[u8]>>();
        let mut pages = SmallVec::with_capacity(len.div_ceil(PAGE_BYTES));
        if len >= PAGE_BYTES {
            pages.resize(len / PAGE_BYTES, zeros(PAGE_BYTES));
        }
        pages.extend(Some(len % PAGE_BYTES).filter(|&rest| rest > 0).map(zeros));
        Bitmap { pages, len }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the memory that the bitmap takes once all of its pages are written.
    pub(super) fn heap_bytes(&self) -> usize {
        let list = if self.pages.spilled() { size_of_val(&self.pages[..]) } else { 0 };
        let whole_pages = self.len / PAGE_BYTES * (PAGE_BYTES + COUNT_BYTES);
        allocated(list) + whole_pages + allocated(self.len % PAGE_BYTES + COUNT_BYTES)
    }

    #[inline]
    pub(super) fn is_set(&self, bit: u64) -> bool {
        let byte = (bit / 8) as usize;
        self.pages[byte / PAGE_BYTES][byte % PAGE_BYTES] >> (bit % 8) & 1 == 1
    }

    #[inline]
    pub(super) fn set(&mut self, bit: u64) {
        if !self.is_set(bit) {
            let byte = (bit / 8) as usize;
            Arc::make_mut(&mut self.pages[byte / PAGE_BYTES])[byte % PAGE_BYTES] |= 1 << (bit % 8);
        }
    }

    /// Passes `len` bytes from `offset` on to `take`, a page at a time.
    pub(super) fn read(&self, mut offset: usize, len: usize, mut take: impl FnMut(&[u8])) {
        let end = offset + len;
        while offset < end {
            let rest = &self.pages[offset / PAGE_BYTES][offset % PAGE_BYTES..];
            take(&rest[..rest.len().min(end - offset)]);
            offset += rest.len();
        }
    }

    /// Overwrites the bytes from `offset` on, which must exist.
    pub(super) fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let page = Arc::make_mut(&mut self.pages[offset / PAGE_BYTES]);
            let room = &mut page[offset % PAGE_BYTES..];
            let (now, later) = bytes.split_at(room.len().min(bytes.len()));
            room[..now.len()].copy_from_slice(now);
            (offset, bytes) = (offset + now.len(), later);
        }
    }

    /// Frees the last pages. Returns whether any are left.
    pub(super) fn free_slice(&mut self) -> bool {
        self.pages.truncate(self.pages.len().saturating_sub(FREED_PAGES));
        self.len = self.pages.len() * PAGE_BYTES;
        self.len > 0
    }
}

impl Relocate for Bitmap {
    fn relocate(&mut self, cursor: &mut Cursor) {
        // Only the last page can be small.
        if let Some(last) = self.pages.last_mut()
            && cursor.moves(last.len())
            && Arc::strong_count(last) == 1
        {
            *last = last[..].into();
        }
    }
}
