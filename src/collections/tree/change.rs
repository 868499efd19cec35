//! Insertion and removal of records: full or sparse pages share records with their neighbours, are split or merged.

use std::mem;

use super::Layout;
use super::node::{
    Below, Child, Children, boundary, divide, first, insert_child, node_bytes, remove_child, share,
    take_out, unite,
};
use crate::collections::pack;
use crate::collections::shared::Page;

/// Inserts a record where `path` and `offset` say. Afterwards there may be one child too many.
pub(super) fn insert<L: Layout>(
    children: &mut Children<L::Key>,
    path: &[u8],
    offset: usize,
    record: L::Record<'_>,
    heap: &mut usize,
) {
    let Some((&at, path)) = path.split_first() else { return };
    let at = usize::from(at);
    if let Some(Child { count, key, below: Below::Node(below) }) = children.get_mut(at) {
        insert::<L>(below, path, offset, record, heap);
        *count += 1;
        *key = below[0].key;
        if below.len() > L::FAN {
            rebalance::<L>(children, at, heap);
        }
    } else {
        insert_in_page::<L>(children, at, offset, record, heap);
    }
}

/// Lets `fill` append records to the last page. Returns their number, as `fill` does.
pub(super) fn fill_last<K: Copy>(
    children: &mut Children<K>,
    fill: impl FnOnce(&mut Vec<u8>) -> usize,
    heap: &mut usize,
) -> usize {
    let Some(Child { count, below, .. }) = children.last_mut() else { return 0 };
    let added = match below {
        Below::Node(below) => fill_last(below, fill, heap),
        Below::Page(page) => page.edit(heap, fill),
    };
    *count += added;
    added
}

/// Inserts a record into a page, or next to it if it is full.
fn insert_in_page<L: Layout>(
    pages: &mut Children<L::Key>,
    mut at: usize,
    mut offset: usize,
    record: L::Record<'_>,
    heap: &mut usize,
) {
    let size = L::size(record);
    let fits = |pages: &Children<L::Key>, at: usize| {
        pages.get(at).is_some_and(|page| page.size() + size <= L::PAGE)
    };
    let len = pages.get(at).map_or(0, Child::size);
    if !fits(pages, at) && 0 < offset && offset < len {
        if size <= L::PAGE / 2 {
            (at, offset) = make_room::<L>(pages, at, offset, heap);
        }
        if !fits(pages, at) && 0 < offset && offset < pages[at].size() {
            divide::<L>(pages, at, offset, heap);
        }
    }
    if !fits(pages, at) {
        // Between two pages: use the left one, the right one, or a new one. So sequential insertions leave full pages.
        let gap = if offset == 0 { at } else { at + 1 };
        if gap > 0 && fits(pages, gap - 1) {
            (at, offset) = (gap - 1, pages[gap - 1].size());
        } else if fits(pages, gap) {
            (at, offset) = (gap, 0);
        } else {
            let mut page = Page::default();
            // A page next to many full ones will soon be full as well.
            let full = (gap == 0 || gap == pages.len()) && *heap > 16 * L::PAGE;
            // The page before it may have expected more than has fitted.
            if let Some(Child { below: Below::Page(last), .. }) =
                pages.get_mut(gap.saturating_sub(1)).filter(|_| full)
            {
                last.edit(heap, pack::shrink);
            }
            let records = if full { (L::PAGE / size).max(1) } else { 1 };
            page.edit(heap, |page| {
                pack::reserve(page, records * size);
                L::insert(page, 0, record);
            });
            let key = L::key(&page);
            insert_child(pages, gap, Child { count: 1, key, below: Below::Page(page) }, heap);
            return;
        }
    }
    if let Child { count, key, below: Below::Page(page) } = &mut pages[at] {
        page.edit(heap, |page| L::insert(page, offset, record));
        *count += 1;
        if offset == 0 {
            *key = L::key(page);
        }
    }
}

/// Moves records of a page to a neighbour that has room, or else half of them to a new page. Returns the new location
/// of a position in it.
fn make_room<L: Layout>(
    pages: &mut Children<L::Key>,
    at: usize,
    offset: usize,
    heap: &mut usize,
) -> (usize, usize) {
    let (left, from_left) = match roomy_neighbour::<L>(pages, at) {
        Some(neighbour) => {
            let left = at.min(neighbour);
            let from_left = if left < at { pages[left].size() + offset } else { offset };
            share::<L>(pages, left, (pages[left].size() + pages[left + 1].size()) / 2, heap);
            (left, from_left)
        }
        None => {
            let Below::Page(page) = &pages[at].below else { return (at, offset) };
            let middle = boundary::<L>(page, page.len() / 2, true);
            let middle = if middle < page.len() { middle } else { offset };
            divide::<L>(pages, at, middle, heap);
            (at, offset)
        }
    };
    match from_left.checked_sub(pages[left].size()) {
        None | Some(0) => (left, from_left),
        Some(offset) => (left + 1, offset),
    }
}

/// Returns the smaller neighbour of a child, if it is smaller than the child and at least a quarter of it is free.
fn roomy_neighbour<L: Layout>(children: &Children<L::Key>, at: usize) -> Option<usize> {
    let neighbours = [at.wrapping_sub(1), at + 1];
    let sizes = neighbours.into_iter().filter_map(|at| Some((children.get(at)?.size(), at)));
    let (size, neighbour) = sizes.min()?;
    let most = children[at].size().min(children[at].limit::<L>() / 4 * 3);
    (size < most).then_some(neighbour)
}

/// Moves children of an overfull node to a neighbour, or to a new node. At the edges the new node gets only a few, as
/// further insertions will likely go there.
fn rebalance<L: Layout>(nodes: &mut Children<L::Key>, at: usize, heap: &mut usize) {
    let size = nodes[at].size();
    if let Some(neighbour) = roomy_neighbour::<L>(nodes, at) {
        let left = at.min(neighbour);
        let both = nodes[left].size() + nodes[left + 1].size();
        share::<L>(nodes, left, both / 2, heap);
    } else if at + 1 == nodes.len() {
        divide::<L>(nodes, at, L::FAN, heap);
    } else if at == 0 {
        divide::<L>(nodes, at, size - L::FAN, heap);
    } else {
        divide::<L>(nodes, at, size / 2, heap);
    }
}

/// Removes up to `most` records of a page, from `offset` on. Returns how many.
pub(super) fn take<L: Layout>(
    page: &mut Page,
    heap: &mut usize,
    offset: usize,
    most: usize,
) -> usize {
    let Some(rest) = page.get(offset..).filter(|rest| !rest.is_empty()) else { return 0 };
    let (removed, len) = if most == 1 { (1, L::len(rest)) } else { L::skip(rest, most) };
    take_out::<L>(page, heap, offset..offset + len);
    removed
}

/// Removes records of the page at `path`. `take` removes them from the page, and returns how many.
pub(super) fn remove<L: Layout>(
    children: &mut Children<L::Key>,
    path: &[u8],
    heap: &mut usize,
    take: impl FnOnce(&mut Page, &mut usize) -> usize,
) -> usize {
    let Some((&at, path)) = path.split_first() else { return 0 };
    let at = usize::from(at);
    let Some(Child { count, key, below }) = children.get_mut(at) else { return 0 };
    let removed = match below {
        Below::Node(below) => {
            let removed = remove::<L>(below, path, heap, take);
            if let Some(first) = below.first() {
                *key = first.key;
            }
            removed
        }
        Below::Page(page) => {
            let removed = take(page, heap);
            if removed == 0 {
                return 0;
            }
            if !page.is_empty() {
                *key = L::key(page);
            }
            removed
        }
    };
    *count -= removed;
    merge::<L>(children, at, heap);
    removed
}

/// Replaces a record, if the page does not become too large. Returns whether it did.
pub(super) fn replace<L: Layout>(
    children: &mut Children<L::Key>,
    path: &[u8],
    offset: usize,
    record: L::Record<'_>,
    heap: &mut usize,
) -> bool {
    let Some((&at, path)) = path.split_first() else { return false };
    let at = usize::from(at);
    let Some(Child { count, key, below }) = children.get_mut(at) else { return false };
    match below {
        Below::Node(below) => {
            if !replace::<L>(below, path, offset, record, heap) {
                return false;
            }
            *key = below[0].key;
        }
        Below::Page(page) => {
            let Some((old, _)) = page.get(offset..).and_then(first::<L>) else { return false };
            let old = old.len();
            if *count > 1 && page.len() - old + L::size(record) > L::PAGE {
                return false;
            }
            take_out::<L>(page, heap, offset..offset + old);
            page.edit(heap, |page| L::insert(page, offset, record));
            *key = L::key(page);
        }
    }
    merge::<L>(children, at, heap);
    true
}

/// Removes an empty child, or merges a sparse one with a neighbour if both fit together.
fn merge<L: Layout>(children: &mut Children<L::Key>, at: usize, heap: &mut usize) {
    let (size, limit) = (children[at].size(), children[at].limit::<L>());
    if size == 0 {
        remove_child(children, at, heap);
    } else if size < limit / 2 {
        let fits = |at: usize| Some(children.get(at)?.size() + size <= limit - limit / 8);
        let left = match (fits(at.wrapping_sub(1)), fits(at + 1)) {
            (Some(true), _) => at - 1,
            (_, Some(true)) => at,
            _ => return,
        };
        unite::<L>(children, left, heap);
    }
}

/// Adds a level while the root has too many children.
pub(super) fn grow<L: Layout>(root: &mut Children<L::Key>, heap: &mut usize) {
    while root.len() > L::FAN {
        let key = root[0].key;
        let mut top = Child { count: 0, key, below: Below::Node(mem::take(root)) };
        top.recount();
        insert_child(root, 0, top, heap);
        rebalance::<L>(root, 0, heap);
    }
}

/// Removes a level while the root has a single node.
pub(super) fn flatten<K: Copy>(root: &mut Children<K>, heap: &mut usize) {
    while let [Child { below: Below::Node(below), .. }] = &root[..] {
        let below = below.clone();
        *heap -= node_bytes::<K>(1);
        *root = below;
    }
}
