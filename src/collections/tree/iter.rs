//! Iterators over the records of a tree. They look up each page by rank: that takes a few more steps for some sixty
//! records, but needs no stack.

use std::iter::FusedIterator;
use std::ops::Range;

use super::{Layout, Tree, node};

/// The bytes of pages, from a record on.
pub(crate) struct Pages<'a, L: Layout> {
    tree: &'a Tree<L>,
    rank: usize,
}

impl<'a, L: Layout> Pages<'a, L> {
    pub(super) fn new(tree: &'a Tree<L>, rank: usize) -> Self {
        Self { tree, rank }
    }
}

impl<'a, L: Layout> Iterator for Pages<'a, L> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (page, index, count) = self.tree.page(self.rank)?;
        self.rank += count - index;
        page.get(L::skip(page, index).1..)
    }
}

/// Records, the last one first.
pub(crate) struct Backwards<'a, L: Layout> {
    tree: &'a Tree<L>,
    ranks: Range<usize>,
    page: &'a [u8],
    /// Offsets of the remaining records in the page, as records can only be read forwards.
    starts: Vec<usize>,
}

impl<'a, L: Layout> Backwards<'a, L> {
    pub(super) fn new(tree: &'a Tree<L>, ranks: Range<usize>) -> Self {
        let ranks = ranks.start..ranks.end.min(tree.len);
        Self { tree, ranks, page: &[], starts: Vec::new() }
    }
}

impl<'a, L: Layout> Iterator for Backwards<'a, L> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let last = self.ranks.next_back()?;
        if self.starts.is_empty() {
            let (page, index, _) = self.tree.page(last)?;
            self.page = page;
            let mut start = 0;
            self.starts.extend((0..=index).map(|_| {
                let this = start;
                start += L::len(&page[start..]);
                this
            }));
        }
        let (record, _) = node::first::<L>(self.page.get(self.starts.pop()?..)?)?;
        Some(record)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl<L: Layout> FusedIterator for Backwards<'_, L> {}
impl<L: Layout> ExactSizeIterator for Backwards<'_, L> {}
