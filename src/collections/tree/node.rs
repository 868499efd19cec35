//! Nodes and pages: their structure, their memory, and moving content between neighbours.
//!
//! Siblings are either all pages or all nodes. `heap` counts the memory of the tree: a resized part is subtracted
//! before the change and added after it.

use crate::collections::relocate::{Cursor, Relocate};
use std::mem;
use std::ops::{Deref, DerefMut, Range};
use triomphe::Arc;

use super::Layout;
use crate::collections::pack;
use crate::collections::prefetch::prefetch_all;
use crate::collections::shared::{COUNT_BYTES, Page};

/// The children of a node, without spare capacity. Mutable access copies them if a clone shares them.
#[derive(Clone)]
pub(super) struct Children<K>(Option<Arc<[Child<K>]>>);

impl<K> Children<K> {
    pub(super) fn is_shared(&self) -> bool {
        self.0.as_ref().is_some_and(|children| !children.is_unique())
    }
}

impl<K> Default for Children<K> {
    fn default() -> Self {
        Children(None)
    }
}

impl<K> Deref for Children<K> {
    type Target = [Child<K>];

    #[inline]
    fn deref(&self) -> &[Child<K>] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl<K: Copy> DerefMut for Children<K> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [Child<K>] {
        let Some(children) = &mut self.0 else { return &mut [] };
        if !children.is_unique() {
            unshare(children);
        }
        Arc::get_mut(children).unwrap_or_default()
    }
}

#[cold]
fn unshare<K: Copy>(children: &mut Arc<[Child<K>]>) {
    *children = children.iter().cloned().collect();
}

/// A page or a node. Its count and key are stored here, so that searches need not read it.
#[derive(Clone)]
pub(super) struct Child<K> {
    /// Records in it.
    pub(super) count: usize,
    /// The key of its first record.
    pub(super) key: K,
    pub(super) below: Below<K>,
}

#[derive(Clone)]
pub(super) enum Below<K> {
    Page(Page),
    Node(Children<K>),
}

impl<K> Below<K> {
    /// Fetches all of it at once. A search would wait for one cache line after another.
    #[inline]
    pub(super) fn prefetch(&self) {
        match self {
            Below::Page(bytes) => prefetch_all(bytes),
            Below::Node(children) => prefetch_all(children),
        }
    }
}

impl<K: Copy> Child<K> {
    /// Returns the number of bytes of a page, or of children of a node.
    pub(super) fn size(&self) -> usize {
        match &self.below {
            Below::Page(bytes) => bytes.len(),
            Below::Node(children) => children.len(),
        }
    }

    /// Returns the maximum of `size`.
    pub(super) fn limit<L: Layout>(&self) -> usize {
        match &self.below {
            Below::Page(_) => L::PAGE,
            Below::Node(_) => L::FAN,
        }
    }

    /// Returns the page that contains its first record.
    pub(super) fn first_page(&self) -> &[u8] {
        let mut child = self;
        loop {
            match &child.below {
                Below::Page(bytes) => return bytes,
                Below::Node(children) => match children.first() {
                    Some(first) => child = first,
                    None => return &[],
                },
            }
        }
    }

    /// Updates count and key after its children have changed.
    pub(super) fn recount(&mut self) {
        if let Below::Node(children) = &self.below {
            self.count = count(children);
            if let Some(first) = children.first() {
                self.key = first.key;
            }
        }
    }
}

/// Returns the first record, and the bytes after it.
#[inline]
pub(super) fn first<L: Layout>(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    if bytes.is_empty() { None } else { bytes.split_at_checked(L::len(bytes)) }
}

/// Returns the number of records below these children.
pub(super) fn count<K>(children: &[Child<K>]) -> usize {
    children.iter().map(|child| child.count).sum()
}

/// Returns the child with the record of a rank, and the rank within it. `total` is the number of all records; as a rank
/// it means the end of the last child.
#[inline]
pub(super) fn locate<K>(children: &[Child<K>], mut rank: usize, total: usize) -> (usize, usize) {
    if rank <= total / 2 {
        for (at, child) in children.iter().enumerate() {
            if rank < child.count {
                return (at, rank);
            }
            rank -= child.count;
        }
    }
    let mut behind = total - rank;
    for (at, child) in children.iter().enumerate().rev() {
        if behind <= child.count {
            return (at, child.count - behind);
        }
        behind -= child.count;
    }
    (0, 0)
}

/// Returns the memory of a node with this many children.
pub(super) fn node_bytes<K>(children: usize) -> usize {
    if children == 0 { 0 } else { pack::allocated(COUNT_BYTES + children * size_of::<Child<K>>()) }
}

/// Returns the memory of a whole subtree.
pub(super) fn heap_bytes<K>(children: &Children<K>) -> usize {
    let below = children.iter().map(|child| match &child.below {
        Below::Page(bytes) => bytes.heap_bytes(),
        Below::Node(children) => heap_bytes(children),
    });
    node_bytes::<K>(children.len()) + below.sum::<usize>()
}

/// Takes the children as a vector with room for one more; [`close`] converts it back.
pub(super) fn open<K: Copy>(children: &mut Children<K>, heap: &mut usize) -> Vec<Child<K>> {
    *heap -= node_bytes::<K>(children.len());
    let mut all = Vec::with_capacity(children.len() + 1);
    all.extend(mem::take(children).iter_mut().map(|child| Child {
        below: mem::replace(&mut child.below, Below::Node(Children::default())),
        ..*child
    }));
    all
}

pub(super) fn close<K>(children: Vec<Child<K>>, heap: &mut usize) -> Children<K> {
    *heap += node_bytes::<K>(children.len());
    Children((!children.is_empty()).then(|| children.into()))
}

pub(super) fn insert_child<K: Copy>(
    children: &mut Children<K>,
    at: usize,
    child: Child<K>,
    heap: &mut usize,
) {
    let mut all = open(children, heap);
    all.insert(at, child);
    *children = close(all, heap);
}

pub(super) fn remove_child<K: Copy>(children: &mut Children<K>, at: usize, heap: &mut usize) {
    let mut all = open(children, heap);
    if let Below::Page(bytes) = all.remove(at).below {
        *heap -= bytes.heap_bytes();
    }
    *children = close(all, heap);
}

/// Removes bytes of a page.
pub(super) fn take_out<L: Layout>(page: &mut Page, heap: &mut usize, range: Range<usize>) {
    page.edit(heap, |page| {
        pack::remove(page, range);
        release::<L>(page);
    });
}

/// Releases spare capacity, but only when it reaches a quarter of a page, so that alternating insertions and removals
/// do not reallocate each time.
fn release<L: Layout>(page: &mut Vec<u8>) {
    if page.capacity() - page.len() >= L::PAGE / 4 {
        pack::shrink(page);
    }
}

/// Removes the records of a page for which `should_remove` returns true, from `offset` on. Returns how many.
pub(super) fn sift<L: Layout>(
    page: &mut Page,
    heap: &mut usize,
    offset: usize,
    should_remove: impl FnMut(&[u8]) -> bool,
) -> usize {
    let mut removed = 0;
    page.edit(heap, |page| {
        removed = pack::sift(page, offset, L::len, should_remove);
        release::<L>(page);
    });
    removed
}

/// Splits a child: `left` bytes or children stay.
pub(super) fn divide<L: Layout>(
    children: &mut Children<L::Key>,
    at: usize,
    left: usize,
    heap: &mut usize,
) {
    let below = match &children[at].below {
        Below::Page(_) => Below::Page(Page::default()),
        Below::Node(_) => Below::Node(Children::default()),
    };
    let new = Child { count: 0, key: children[at].key, below };
    insert_child(children, at + 1, new, heap);
    share::<L>(children, at, left, heap);
}

/// Moves bytes or children between two neighbours, until the left one has `wanted`. Records stay whole, so slightly
/// less may be moved.
pub(super) fn share<L: Layout>(
    children: &mut Children<L::Key>,
    left: usize,
    wanted: usize,
    heap: &mut usize,
) {
    let [left, right] = &mut children[left..left + 2] else { return };
    match (&mut left.below, &mut right.below) {
        (Below::Page(from), Below::Page(to)) if wanted < from.len() => {
            let cut = boundary::<L>(from, wanted, true);
            let (moved, _) = L::skip(&from[cut..], usize::MAX);
            to.edit(heap, |to| {
                pack::open(to, 0, from.len() - cut).copy_from_slice(&from[cut..]);
            });
            take_out::<L>(from, heap, cut..from.len());
            left.count -= moved;
            right.count += moved;
            if moved > 0 {
                right.key = L::key(to);
            }
        }
        (Below::Page(to), Below::Page(from)) => {
            let cut = boundary::<L>(from, wanted - to.len(), false);
            let (moved, _) = L::skip(&from[..cut], usize::MAX);
            to.edit(heap, |to| {
                pack::reserve(to, cut);
                to.extend_from_slice(&from[..cut]);
            });
            take_out::<L>(from, heap, 0..cut);
            left.count += moved;
            right.count -= moved;
            if !from.is_empty() {
                right.key = L::key(from);
            }
        }
        (Below::Node(first), Below::Node(second)) => {
            let mut all = open(first, heap);
            let more = open(second, heap);
            all.reserve_exact(more.len());
            all.extend(more);
            let rest = all.split_off(wanted.min(all.len()));
            *first = close(all, heap);
            *second = close(rest, heap);
            left.recount();
            right.recount();
        }
        _ => {}
    }
}

/// Returns the record boundary nearest to `wanted`: at or after it if `from` is set, else at or before it.
pub(super) fn boundary<L: Layout>(bytes: &[u8], wanted: usize, from: bool) -> usize {
    let mut rest = bytes;
    while let Some((record, after)) = first::<L>(rest) {
        let here = bytes.len() - rest.len();
        if here >= wanted || (!from && here + record.len() > wanted) {
            break;
        }
        rest = after;
    }
    bytes.len() - rest.len()
}

/// Merges a child with its right neighbour.
pub(super) fn unite<L: Layout>(children: &mut Children<L::Key>, left: usize, heap: &mut usize) {
    let both = children[left].size() + children[left + 1].size();
    share::<L>(children, left, both, heap);
    remove_child(children, left + 1, heap);
}

impl<K: Copy> Relocate for Children<K> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        let Some(children) = self.0.as_mut().filter(|it| it.is_unique()) else { return };
        if cursor.moves(size_of_val(&children[..])) {
            let old = Arc::get_mut(children).unwrap_or_default().iter_mut();
            let take = |it: &mut Child<K>| Child {
                below: mem::replace(&mut it.below, Below::Page(Page::default())),
                ..*it
            };
            *children = old.map(take).collect();
        }
        cursor.each(self.len(), &mut |cursor, at| match &mut self[at].below {
            Below::Page(page) => page.relocate(cursor),
            Below::Node(children) => children.relocate(cursor),
        });
    }
}
