//! Splitting a tree at a rank, and joining its parts again.

use std::mem;

use super::Layout;
use super::node::{
    Below, Child, Children, close, count, locate, open, remove_child, share, take_out, unite,
};
use crate::collections::pack;
use crate::collections::shared::Page;

/// Splits a tree: the first `rank` records, and the others.
pub(super) fn split<L: Layout>(
    mut children: Children<L::Key>,
    rank: usize,
    heap: &mut usize,
) -> (Children<L::Key>, Children<L::Key>) {
    let total = count(&children);
    if rank >= total {
        return (children, Children::default());
    }
    if rank == 0 {
        return (Children::default(), children);
    }
    let (at, rest) = locate(&children, rank, total);
    let mut left = open(&mut children, heap);
    let mut right = left.split_off(at);
    if rest > 0
        && let Some(child) = right.first_mut()
    {
        let below = match &mut child.below {
            Below::Node(below) => {
                let (first, second) = split::<L>(mem::take(below), rest, heap);
                *below = second;
                Below::Node(first)
            }
            Below::Page(page) => {
                let mut first = Page::default();
                let (_, cut) = L::skip(page, rest);
                first.edit(heap, |first| {
                    pack::reserve(first, cut);
                    first.extend_from_slice(&page[..cut]);
                });
                take_out::<L>(page, heap, 0..cut);
                Below::Page(first)
            }
        };
        left.reserve_exact(1);
        left.push(Child { count: rest, key: child.key, below });
        child.count -= rest;
        child.key = match &child.below {
            Below::Node(below) => below[0].key,
            Below::Page(page) => L::key(page),
        };
    }
    (close(left, heap), close(right, heap))
}

/// Joins two trees of the same height, which are parts of one that was split. Sparse pages at the seam are merged.
pub(super) fn join<L: Layout>(
    mut left: Children<L::Key>,
    mut right: Children<L::Key>,
    heap: &mut usize,
) -> Children<L::Key> {
    if left.is_empty() || right.is_empty() {
        return if left.is_empty() { right } else { left };
    }
    let seam = left.len() - 1;
    let mut all = open(&mut left, heap);
    let more = open(&mut right, heap);
    all.reserve_exact(more.len());
    all.extend(more);
    let mut all = close(all, heap);
    let [first, second] = &mut all[seam..seam + 2] else { return all };
    let (size, limit) = (first.size() + second.size(), first.limit::<L>());
    if let (Below::Node(left), Below::Node(right)) = (&mut first.below, &mut second.below) {
        *left = join::<L>(mem::take(left), mem::take(right), heap);
        first.recount();
        second.count = 0;
        let size = first.size();
        if size > limit {
            share::<L>(&mut all, seam, size / 2, heap);
        } else {
            remove_child(&mut all, seam + 1, heap);
        }
    } else if size <= limit {
        unite::<L>(&mut all, seam, heap);
    }
    all
}

/// Returns the number of records in the last pages that can be freed within `budget`. `is_shared` says whether a
/// clone has a node above.
pub(super) fn last_slice<K>(children: &Children<K>, is_shared: bool, budget: &mut usize) -> usize {
    let is_shared = is_shared || children.is_shared();
    let mut records = 0;
    for child in children.iter().rev() {
        // A cut between the pages of a shared node would copy them.
        if *budget == 0 && !(is_shared && matches!(child.below, Below::Page(_))) {
            break;
        }
        records += match &child.below {
            Below::Node(below) => last_slice(below, is_shared, budget),
            Below::Page(page) => {
                *budget = budget.saturating_sub(1024 + page.len());
                child.count
            }
        };
    }
    records
}
