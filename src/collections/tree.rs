//! A counted B+ tree of packed pages: the basis of lists and sorted sets.
//!
//! Records are stored in order in pages of bytes. A node has the number of records below each of its children, and the
//! sort key of the first one. So a record is found by rank or by comparison in O(log n), using one page.
//!
//! Pages have as much memory as they need, rounded up to the allocator's size classes; nodes have no spare capacity. A
//! full page moves records to a neighbour before it is split, and sequential insertions leave full pages.
//!
//! Clones share their nodes. A write copies the shared ones on its path, the lowest with its small pages.

mod change;
mod cut;
mod iter;
mod node;
#[cfg(test)]
mod tests;

use super::prefetch::CACHED_BYTES_MAX;
use super::shared::Page;
use crate::collections::relocate::{Cursor, Relocate};
use std::cmp::Ordering;
use std::ops::Range;

pub(crate) use iter::{Backwards, Pages};
use node::{Below, Children};

/// The format of a tree's records, and the size of its pages.
pub(crate) trait Layout {
    /// Sort key of a record, of a few bytes. The tree stores the key of each page's first record, so that a search
    /// touches other pages only if keys are equal. A record's key is never less than that of a record before it.
    type Key: Copy + Ord;
    /// A record that is to be written.
    type Record<'a>: Copy;
    /// Maximum size of a page in bytes. A larger record has its own page.
    const PAGE: usize = 1280;
    /// Maximum number of children of a node, 4 to 254.
    const FAN: usize = 32;

    /// Returns the size of the first record in `bytes`, which is not empty.
    fn len(bytes: &[u8]) -> usize;
    /// Returns the key of the first record in `bytes`, which is not empty.
    fn key(bytes: &[u8]) -> Self::Key;
    /// Skips at most `most` records. Returns how many there were, and their total bytes.
    fn skip(bytes: &[u8], most: usize) -> (usize, usize) {
        let (mut count, mut end) = (0, 0);
        while count < most && end < bytes.len() {
            end += Self::len(&bytes[end..]);
            count += 1;
        }
        (count, end)
    }

    /// Skips leading records with a lower key than `key`, or only some of them. Returns how many, and their total bytes.
    /// This may be much faster than comparing each.
    fn skip_lower(_bytes: &[u8], _key: Self::Key) -> (usize, usize) {
        (0, 0)
    }

    /// Returns the number of bytes that a record will take.
    fn size(record: Self::Record<'_>) -> usize;
    /// Inserts a record into a page, at a byte position between two others: `size(record)` bytes.
    fn insert(page: &mut Vec<u8>, at: usize, record: Self::Record<'_>);
}

/// Maximum number of levels: more than fit into memory.
const LEVELS: usize = 12;

/// Bytes that are freed at once; each page counts 1 KB extra.
const FREED: usize = 1 << 20;

/// Where a record is, or would be. Valid until the tree changes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    /// Which child, from the root down.
    path: [u8; LEVELS],
    /// Bytes before it in its page.
    offset: usize,
    /// Records before it in its page.
    index: usize,
}

/// Records in order.
pub(crate) struct Tree<L: Layout> {
    root: Children<L::Key>,
    len: usize,
    heap: usize,
}

impl<L: Layout> Default for Tree<L> {
    fn default() -> Self {
        Self { root: Children::default(), len: 0, heap: 0 }
    }
}

impl<L: Layout> Clone for Tree<L> {
    fn clone(&self) -> Self {
        Self { root: self.root.clone(), ..*self }
    }
}

impl<L: Layout> Tree<L> {
    /// Returns the number of records.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there is no record.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of bytes allocated on the heap, without the `Tree` itself.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.heap
    }

    /// Returns the record of a rank.
    pub(crate) fn get(&self, rank: usize) -> Option<&[u8]> {
        let (page, index, _) = self.page(rank)?;
        let (record, _) = node::first::<L>(&page[L::skip(page, index).1..])?;
        Some(record)
    }

    /// Returns the page with the record of a rank, the number of records before it in the page, and that of all records
    /// in the page.
    fn page(&self, mut rank: usize) -> Option<(&[u8], usize, usize)> {
        let (mut children, mut total) = (&self.root, self.len);
        if rank >= total {
            return None;
        }
        loop {
            let (at, rest) = node::locate(children, rank, total);
            let child = children.get(at)?;
            match &child.below {
                Below::Page(bytes) => return Some((bytes, rest, child.count)),
                Below::Node(below) => (children, rank, total) = (below, rest, child.count),
            }
        }
    }

    /// Returns the rank of the first record in the page that contains the record of this rank.
    pub(crate) fn page_start(&self, rank: usize) -> usize {
        rank - self.page(rank).map_or(0, |(_, before, _)| before)
    }

    /// Returns the record at a position. There is none at the end of a page, which [`Tree::find`] may return as `Err`.
    pub(crate) fn at(&self, position: &Position) -> Option<&[u8]> {
        let mut children = &self.root;
        for &at in &position.path {
            match &children.get(usize::from(at))?.below {
                Below::Node(below) => children = below,
                Below::Page(bytes) => {
                    let (record, _) = node::first::<L>(bytes.get(position.offset..)?)?;
                    return Some(record);
                }
            }
        }
        None
    }

    /// Returns the position of a rank, or the end if the rank is too large.
    pub(crate) fn position(&self, rank: usize) -> Position {
        let mut position = Position::default();
        let (mut children, mut total) = (&self.root, self.len);
        let mut rank = rank.min(total);
        for slot in &mut position.path {
            let (at, rest) = node::locate(children, rank, total);
            *slot = at as u8;
            let Some(child) = children.get(at) else { break };
            (rank, total) = (rest, child.count);
            match &child.below {
                Below::Node(below) => children = below,
                Below::Page(bytes) => {
                    position.index = rank;
                    position.offset =
                        if rank == total { bytes.len() } else { L::skip(bytes, rank).1 };
                    break;
                }
            }
        }
        position
    }

    /// Returns how many records are before a position.
    pub(crate) fn rank(&self, position: &Position) -> usize {
        let mut rank = position.index;
        let mut children = &self.root;
        for &at in &position.path {
            let at = usize::from(at).min(children.len());
            rank += node::count(&children[..at]);
            match children.get(at).map(|child| &child.below) {
                Some(Below::Node(below)) => children = below,
                _ => break,
            }
        }
        rank
    }

    /// Searches like `slice::binary_search_by`. `compare` returns the order of a record relative to the target, and
    /// `key` is the target's sort key. `Ok` is the position of the record that compares as equal; there may be only
    /// one. `Err` is where it would be inserted: the records before that are less, the others greater. Records with a
    /// lower key are less, and may be skipped without a call of `compare`.
    ///
    /// For an end of a range, `compare` never returns `Equal`. With keys of score and text: the first record with a
    /// score of at least `s` is found by the key `(s, least text)` and "less if its score is below `s`, else greater";
    /// the first one above `s` by `(s, greatest text)` and "less if its score is at most `s`, else greater".
    pub(crate) fn find(
        &self,
        key: L::Key,
        mut compare: impl FnMut(&[u8]) -> Ordering,
    ) -> Result<Position, Position> {
        let mut position = Position::default();
        let mut children = &self.root;
        for slot in &mut position.path {
            let after = children.partition_point(|child| match child.key.cmp(&key) {
                Ordering::Equal => node::first::<L>(child.first_page())
                    .is_some_and(|(record, _)| compare(record) != Ordering::Greater),
                order => order == Ordering::Less,
            });
            let at = after.saturating_sub(1);
            *slot = at as u8;
            let below = children.get(at).map(|child| &child.below);
            if self.heap > CACHED_BYTES_MAX {
                below.inspect(|below| below.prefetch());
            }
            match below {
                Some(Below::Node(below)) => children = below,
                Some(Below::Page(bytes)) => {
                    (position.index, position.offset) = L::skip_lower(bytes, key);
                    let mut rest = &bytes[position.offset..];
                    while let Some((record, after)) = node::first::<L>(rest) {
                        match compare(record) {
                            Ordering::Less => {}
                            Ordering::Equal => return Ok(position),
                            Ordering::Greater => break,
                        }
                        position.offset += record.len();
                        position.index += 1;
                        rest = after;
                    }
                    break;
                }
                None => break,
            }
        }
        Err(position)
    }

    /// Inserts a record before the one at a position.
    pub(crate) fn insert(&mut self, position: &Position, record: L::Record<'_>) {
        change::insert::<L>(
            &mut self.root,
            &position.path,
            position.offset,
            record,
            &mut self.heap,
        );
        change::grow::<L>(&mut self.root, &mut self.heap);
        self.len += 1;
    }

    /// Inserts a record before all others.
    pub(crate) fn push_front(&mut self, record: L::Record<'_>) {
        self.insert(&Position::default(), record);
    }

    /// Appends a record.
    pub(crate) fn push_back(&mut self, record: L::Record<'_>) {
        self.insert(&self.position(self.len), record);
    }

    /// Lets `fill` append records to the last page, up to [`Layout::PAGE`] bytes. It returns their number.
    pub(crate) fn fill_last(&mut self, fill: impl FnOnce(&mut Vec<u8>) -> usize) {
        self.len += change::fill_last(&mut self.root, fill, &mut self.heap);
    }

    /// Removes the record at a position.
    pub(crate) fn remove(&mut self, position: &Position) {
        self.remove_some(position, 1);
    }

    /// Removes a range of ranks. For a large one, use [`Tree::cut`] and free the result in slices.
    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        let mut left = ranks.end.min(self.len).saturating_sub(ranks.start);
        if left > 256 {
            self.cut(ranks);
            return;
        }
        while left > 0 {
            let removed = self.remove_some(&self.position(ranks.start), left);
            if removed == 0 {
                break;
            }
            left -= removed;
        }
    }

    /// Removes at most `most` records from a position on, all in one page. Returns how many.
    fn remove_some(&mut self, position: &Position, most: usize) -> usize {
        self.remove_from(position, |page, heap| {
            change::take::<L>(page, heap, position.offset, most)
        })
    }

    /// Removes the records for which `should_remove` returns true, out of those from a rank to the end of their page. Returns
    /// how many.
    pub(crate) fn sift(&mut self, rank: usize, should_remove: impl FnMut(&[u8]) -> bool) -> usize {
        let position = self.position(rank);
        self.remove_from(&position, |page, heap| {
            node::sift::<L>(page, heap, position.offset, should_remove)
        })
    }

    fn remove_from(
        &mut self,
        position: &Position,
        take: impl FnOnce(&mut Page, &mut usize) -> usize,
    ) -> usize {
        let removed = change::remove::<L>(&mut self.root, &position.path, &mut self.heap, take);
        change::flatten(&mut self.root, &mut self.heap);
        self.len -= removed;
        removed
    }

    /// Replaces the record at a position. Does not check that the new one fits the order.
    pub(crate) fn replace(&mut self, position: &Position, record: L::Record<'_>) {
        let (path, offset) = (&position.path, position.offset);
        if change::replace::<L>(&mut self.root, path, offset, record, &mut self.heap) {
            change::flatten(&mut self.root, &mut self.heap);
        } else if self.at(position).is_some() {
            let rank = self.rank(position);
            self.remove(position);
            self.insert(&self.position(rank), record);
        }
    }

    /// Removes a range of ranks and returns it, to be read, freed in slices or dropped. Takes O(log n), plus a
    /// nanosecond or two for each page of the smaller part.
    pub(crate) fn cut(&mut self, ranks: Range<usize>) -> Self {
        let end = ranks.end.min(self.len);
        let start = ranks.start.min(end);
        let heap = &mut self.heap;
        let (before, rest) = cut::split::<L>(std::mem::take(&mut self.root), start, heap);
        let (mut within, after) = cut::split::<L>(rest, end - start, heap);
        self.root = cut::join::<L>(before, after, heap);
        change::grow::<L>(&mut self.root, heap);
        change::flatten(&mut self.root, heap);
        change::flatten(&mut within, heap);
        let len = end - start;
        self.len -= len;
        // Count the memory of the smaller part; the other has the rest.
        let heap = match len < self.len {
            true => node::heap_bytes(&within),
            false => self.heap - node::heap_bytes(&self.root),
        };
        self.heap -= heap;
        Self { root: within, len, heap }
    }

    /// Frees the last records, in a bounded number of pages and up to 0.1 ms. Returns whether there are more.
    pub(crate) fn free_slice(&mut self) -> bool {
        let last = cut::last_slice(&self.root, false, &mut { FREED });
        self.cut(self.len - last..self.len);
        !self.is_empty()
    }

    /// Returns the bytes of the pages from a rank on: the first one begins at its record.
    pub(crate) fn pages(&self, rank: usize) -> Pages<'_, L> {
        Pages::new(self, rank)
    }

    /// Returns the records of a range of ranks, the last one first.
    pub(crate) fn iter_back(&self, ranks: Range<usize>) -> Backwards<'_, L> {
        Backwards::new(self, ranks)
    }
}

impl<L: Layout> Relocate for Tree<L> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.root.relocate(cursor);
    }
}
