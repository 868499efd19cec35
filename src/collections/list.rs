//! Lists: ordered elements, with access from both ends and by index.
//!
//! A small list is one string of packed elements. A large one is a [`Tree`] of them, so an index is found in O(log n).

#[cfg(test)]
mod tests;

use crate::collections::relocate::{Cursor, Relocate};
use std::ops::{Deref, Range};

use super::pack;
use super::tree::{Backwards, Layout, Pages, Tree};

/// Maximum number of elements that are removed and freed at once.
const AT_ONCE: usize = 1000;

/// An owned list.
#[derive(Clone)]
pub(crate) enum List {
    /// Packed elements, at most [`pack::PACKED_MAX`] bytes.
    Packed(Vec<u8>),
    /// More than that.
    Big(Box<BigList>),
}

/// A reference to a list.
#[derive(Clone, Copy)]
pub(crate) enum ListRef<'a> {
    /// Packed elements.
    Packed(&'a [u8]),
    /// A large list.
    Big(&'a BigList),
}

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The end with index 0.
    Left,
    /// The other end.
    Right,
}

/// A large list.
#[derive(Clone, Default)]
pub(crate) struct BigList {
    tree: Tree<Elements>,
}

/// The layout of a tree whose records are elements.
struct Elements;

impl Layout for Elements {
    type Key = ();
    type Record<'a> = &'a [u8];
    /// Sixteen of these fill seven pages of the system.
    const PAGE: usize = 1792;
    /// With its reference count, a full node just fits a size class of the allocator.
    const FAN: usize = 31;

    #[inline]
    fn len(bytes: &[u8]) -> usize {
        bytes.len() - pack::first(bytes).map_or(0, |(_, rest)| rest.len())
    }

    fn skip(bytes: &[u8], most: usize) -> (usize, usize) {
        pack::skip(bytes, most)
    }

    fn key(_: &[u8]) {}

    fn size(element: &[u8]) -> usize {
        pack::size_of(element.len())
    }

    fn insert(page: &mut Vec<u8>, at: usize, element: &[u8]) {
        pack::insert(page, at, element);
    }
}

/// Returns the element in a record.
fn element(record: &[u8]) -> &[u8] {
    pack::first(record).map_or(&[], |(element, _)| element)
}

impl BigList {
    /// Returns the number of bytes allocated on the heap, including its own box.
    pub(crate) fn heap_bytes(&self) -> usize {
        pack::allocated(size_of::<Self>()) + self.tree.heap_bytes()
    }

    /// Frees a part of it, in about 0.1 ms at most. Returns whether there is more.
    pub(crate) fn free_slice(&mut self) -> bool {
        self.tree.free_slice()
    }
}

impl<'a> ListRef<'a> {
    /// Returns the number of elements.
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Packed(bytes) => pack::skip(bytes, usize::MAX).0,
            Self::Big(big) => big.tree.len(),
        }
    }

    /// Returns whether there is no element.
    pub(crate) fn is_empty(self) -> bool {
        match self {
            Self::Packed(bytes) => bytes.is_empty(),
            Self::Big(big) => big.tree.is_empty(),
        }
    }

    /// Returns the element at an index.
    pub(crate) fn get(self, index: usize) -> Option<&'a [u8]> {
        match self {
            Self::Packed(bytes) => {
                pack::first(&bytes[pack::skip(bytes, index).1..]).map(|(element, _)| element)
            }
            Self::Big(big) => big.tree.get(index).map(element),
        }
    }

    /// Returns the elements of a range of indexes.
    pub(crate) fn iter(self, range: Range<usize>) -> Iter<'a> {
        let left = range.end.saturating_sub(range.start);
        match self {
            Self::Packed(bytes) => {
                let rest = &bytes[pack::skip(bytes, range.start).1..];
                Iter { rest, pages: None, left }
            }
            Self::Big(big) => Iter { rest: &[], pages: Some(big.tree.pages(range.start)), left },
        }
    }

    /// Returns the elements of a range of indexes, the last one first.
    pub(crate) fn iter_back(self, range: Range<usize>) -> IterBack<'a> {
        match self {
            Self::Packed(_) => IterBack(Back::Packed(self.iter(range).collect())),
            Self::Big(big) => IterBack(Back::Big(big.tree.iter_back(range))),
        }
    }

    /// Returns the indexes of the elements that equal `element`, among the first `most` elements from an end, in that
    /// order.
    pub(crate) fn positions(
        self,
        element: &[u8],
        from: End,
        most: usize,
    ) -> impl Iterator<Item = usize> + use<'a, '_> {
        let len = self.len();
        let range = match from {
            End::Left => 0..most.min(len),
            End::Right => len - most.min(len)..len,
        };
        self.positions_within(element, from, range)
    }

    /// Returns the indexes of the elements that equal `element`, in a range of indexes, beginning at an end of the
    /// range.
    fn positions_within(
        self,
        element: &[u8],
        from: End,
        range: Range<usize>,
    ) -> impl Iterator<Item = usize> + use<'a, '_> {
        let (forwards, backwards) = match from {
            End::Left => (Some(range.clone().zip(self.iter(range))), None),
            End::Right => (None, Some(range.clone().rev().zip(self.iter_back(range)))),
        };
        let all = forwards.into_iter().flatten().chain(backwards.into_iter().flatten());
        all.filter(move |(_, each)| *each == element).map(|(index, _)| index)
    }
}

/// Elements in order.
pub(crate) struct Iter<'a> {
    rest: &'a [u8],
    pages: Option<Pages<'a, Elements>>,
    left: usize,
}

impl<'a> Iterator for Iter<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.left = self.left.checked_sub(1)?;
        if self.rest.is_empty() {
            self.rest = self.pages.as_mut()?.next()?;
        }
        let (element, rest) = pack::first(self.rest)?;
        self.rest = rest;
        Some(element)
    }
}

/// Elements, the last one first.
pub(crate) struct IterBack<'a>(Back<'a>);

enum Back<'a> {
    /// The remaining elements of a small list.
    Packed(Vec<&'a [u8]>),
    Big(Backwards<'a, Elements>),
}

impl<'a> Iterator for IterBack<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        match &mut self.0 {
            Back::Packed(elements) => elements.pop(),
            Back::Big(records) => records.next().map(element),
        }
    }
}

impl Default for List {
    fn default() -> Self {
        Self::Packed(Vec::new())
    }
}

impl<'a> FromIterator<&'a [u8]> for List {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(elements: I) -> Self {
        let mut list = Self::new();
        list.push(End::Right, elements);
        list
    }
}

impl List {
    /// Returns an empty list.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Returns a reference to the list.
    pub(crate) fn as_ref(&self) -> ListRef<'_> {
        match self {
            Self::Packed(bytes) => ListRef::Packed(bytes),
            Self::Big(big) => ListRef::Big(big),
        }
    }

    /// Converts a small list to a large one if `more` bytes would exceed the limit.
    fn make_room(&mut self, more: usize) {
        if let Self::Packed(bytes) = self
            && bytes.len() + more > pack::PACKED_MAX
        {
            let mut big = Box::<BigList>::default();
            pack::iter(bytes).for_each(|element| big.tree.push_back(element));
            *self = Self::Big(big);
        }
    }

    /// Adds elements at an end, one after the other: at the left, the last one becomes the first of the list.
    pub(crate) fn push<E: Deref<Target = [u8]>>(
        &mut self,
        end: End,
        elements: impl IntoIterator<Item = E>,
    ) {
        let mut elements = elements.into_iter().peekable();
        while let Some(element) = elements.next().as_deref() {
            self.make_room(pack::size_of(element.len()));
            match (&mut *self, end) {
                (Self::Packed(bytes), End::Left) => pack::insert(bytes, 0, element),
                (Self::Packed(bytes), End::Right) => pack::insert(bytes, bytes.len(), element),
                (Self::Big(big), End::Left) => big.tree.push_front(element),
                (Self::Big(big), End::Right) => big.tree.push_back(element),
            }
            if let (Self::Big(big), End::Right, Some(_)) = (&mut *self, end, elements.peek()) {
                // One descent of the tree serves all elements that fit into the last page.
                big.tree.fill_last(|page| {
                    let fits = |page: &[u8], next: &E| {
                        page.len() + pack::size_of(next.len()) <= Elements::PAGE
                    };
                    let mut count = 0;
                    while let Some(next) = elements.next_if(|next| fits(page, next)) {
                        pack::insert(page, page.len(), &next);
                        count += 1;
                    }
                    count
                });
            }
        }
    }

    /// Removes up to `count` elements at an end, and first passes each to `taken`, from the end inwards. Returns them
    /// if they may take long to free.
    pub(crate) fn pop(&mut self, end: End, count: usize, taken: impl FnMut(&[u8])) -> Self {
        let len = self.as_ref().len();
        let count = count.min(len);
        let range = match end {
            End::Left => 0..count,
            End::Right => len - count..len,
        };
        if let Self::Big(big) = self
            && count == 1
        {
            let position = big.tree.position(range.start);
            big.tree.at(&position).map(element).into_iter().for_each(taken);
            big.tree.remove(&position);
            return Self::new();
        }
        match end {
            End::Right if count > 1 => self.as_ref().iter_back(range.clone()).for_each(taken),
            _ => self.as_ref().iter(range.clone()).for_each(taken),
        }
        self.take_out(range)
    }

    /// Removes the elements of a range of indexes. Returns them if they may take long to free.
    fn take_out(&mut self, range: Range<usize>) -> Self {
        match self {
            Self::Big(big) if range.len() > AT_ONCE => {
                Self::Big(Box::new(BigList { tree: big.tree.cut(range) }))
            }
            _ => {
                self.remove_range(range);
                Self::new()
            }
        }
    }

    /// Removes the elements of a range of indexes.
    fn remove_range(&mut self, range: Range<usize>) {
        match self {
            Self::Packed(bytes) => {
                let (_, start) = pack::skip(bytes, range.start);
                let (_, len) = pack::skip(&bytes[start..], range.len());
                pack::remove(bytes, start..start + len);
            }
            Self::Big(big) => big.tree.remove_range(range),
        }
    }

    /// Replaces the element at an index. Returns whether there was one.
    pub(crate) fn set(&mut self, index: usize, element: &[u8]) -> bool {
        if index >= self.as_ref().len() {
            return false;
        }
        if let Self::Packed(_) = self {
            self.remove_range(index..index + 1);
            self.insert(index, element);
        } else if let Self::Big(big) = self {
            big.tree.replace(&big.tree.position(index), element);
        }
        true
    }

    /// Inserts an element before the one at an index, or at the end if there is none.
    pub(crate) fn insert(&mut self, index: usize, element: &[u8]) {
        self.make_room(pack::size_of(element.len()));
        match self {
            Self::Packed(bytes) => pack::insert(bytes, pack::skip(bytes, index).1, element),
            Self::Big(big) => big.tree.insert(&big.tree.position(index), element),
        }
    }

    /// Removes up to `count` elements that equal `element`, from an end on. Returns how many. Takes as long as reading
    /// the list, however many there are.
    pub(crate) fn remove(&mut self, element: &[u8], from: End, count: usize) -> usize {
        let (mut left, mut range) = (count, 0..self.as_ref().len());
        while left > 0 {
            let found = self.as_ref().positions_within(element, from, range.clone()).next();
            let Some(at) = found else { break };
            // All that are in the same page.
            let start = match (&*self, from) {
                (Self::Packed(_), _) => 0,
                (Self::Big(_), End::Left) => at,
                (Self::Big(big), End::Right) => big.tree.page_start(at),
            };
            let skip = match from {
                End::Left => 0,
                End::Right => {
                    let equal = self.as_ref().iter(start..at + 1).filter(|each| *each == element);
                    equal.count().saturating_sub(left)
                }
            };
            let (mut seen, mut equal) = (0, 0);
            let should_remove = |record: &[u8]| {
                seen += 1;
                let is_equal = self::element(record) == element;
                equal += usize::from(is_equal);
                is_equal && equal > skip && equal - skip <= left
            };
            let removed = match self {
                Self::Packed(bytes) => pack::sift(bytes, 0, Elements::len, should_remove),
                Self::Big(big) => big.tree.sift(start, should_remove),
            };
            left -= removed;
            range = match from {
                End::Left => start + seen - removed..range.end - removed,
                End::Right => 0..start,
            };
        }
        count - left
    }

    /// Keeps only a range of indexes. Returns the others if they may take long to free.
    pub(crate) fn trim(&mut self, keep: Range<usize>) -> Self {
        let len = self.as_ref().len();
        let end = keep.end.min(len);
        let start = keep.start.min(end);
        match self {
            Self::Big(big) if len - (end - start) > AT_ONCE => {
                let kept = big.tree.cut(start..end);
                let tree = std::mem::replace(&mut big.tree, kept);
                Self::Big(Box::new(BigList { tree }))
            }
            _ => {
                self.remove_range(end..len);
                self.remove_range(0..start);
                Self::new()
            }
        }
    }
}

impl Relocate for BigList {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.tree.relocate(cursor);
    }
}
