//! The earliest expiry time of each bucket, and of all buckets: a tree of minima, without nodes for empty ranges.

use crate::collections::pack::allocated;
use crate::collections::relocate::{Cursor, Relocate};
use crate::collections::shared::COUNT_BYTES;
use triomphe::Arc;

/// Children of a node are 2 to this power.
const BITS: u32 = 6;
const FAN: usize = 1 << BITS;
const NEVER: u64 = u64::MAX;
/// Leaves that one call of `free_slice` frees.
const FREED: usize = 200;

/// The earliest time of each bucket.
#[derive(Clone)]
pub(super) struct Deadlines {
    root: Arc<Node>,
    /// Levels below the root.
    height: u32,
    heap: usize,
}

#[derive(Clone)]
struct Node {
    /// The earliest time of each child; in a leaf, of each bucket.
    earliest: [u64; FAN],
    /// The children that have times; empty in a leaf.
    children: Vec<Option<Arc<Node>>>,
}

impl Deadlines {
    /// No times yet.
    pub(super) fn new() -> Self {
        let root = Node::new(0);
        Deadlines { heap: root.bytes(), root, height: 0 }
    }

    /// Returns the number of bytes allocated on the heap.
    pub(super) fn heap_bytes(&self) -> usize {
        self.heap
    }

    /// Returns the earliest time of all, and its bucket.
    pub(super) fn first(&self) -> Option<(u64, usize)> {
        let (mut node, mut bucket) = (&self.root, 0);
        loop {
            let (child, time) = node.first();
            bucket = bucket << BITS | child;
            match node.children.get(child) {
                Some(Some(child)) => node = child,
                _ => return (time != NEVER).then_some((time, bucket)),
            }
        }
    }

    /// Sets the earliest time of a bucket.
    pub(super) fn set(&mut self, bucket: usize, time: Option<u64>) {
        while bucket >> (self.height * BITS) >= FAN {
            if time.is_none() {
                return;
            }
            self.height += 1;
            let mut root = Node::new(self.height);
            self.heap += root.bytes();
            std::mem::swap(&mut root, &mut self.root);
            let top = Arc::make_mut(&mut self.root);
            top.earliest[0] = root.first().1;
            top.children[0] = Some(root);
        }
        Arc::make_mut(&mut self.root).set(
            self.height,
            bucket,
            time.unwrap_or(NEVER),
            &mut self.heap,
        );
    }

    /// Frees a part of them. Returns whether there is more.
    pub(super) fn free_slice(&mut self) -> bool {
        (0..FREED).all(|_| Node::free_leaf(&mut self.root, &mut self.heap))
    }
}

impl Node {
    fn new(height: u32) -> Arc<Self> {
        let children = if height == 0 { 0 } else { FAN };
        let children = std::iter::repeat_with(|| None).take(children).collect();
        Arc::new(Node { earliest: [NEVER; FAN], children })
    }

    fn bytes(&self) -> usize {
        let children = self.children.capacity() * size_of::<Option<Arc<Node>>>();
        allocated(COUNT_BYTES + size_of::<Self>()) + allocated(children)
    }

    /// Returns the child that has the earliest time, and that time.
    fn first(&self) -> (usize, u64) {
        let times = self.earliest.iter().copied().enumerate();
        times.min_by_key(|&(_, time)| time).unwrap_or((0, NEVER))
    }

    fn set(&mut self, height: u32, bucket: usize, time: u64, heap: &mut usize) {
        let at = bucket >> (height * BITS) & (FAN - 1);
        let Some(slot) = self.children.get_mut(at) else {
            self.earliest[at] = time;
            return;
        };
        if slot.is_none() && time == NEVER {
            return;
        }
        let child = slot.get_or_insert_with(|| {
            let new = Node::new(height - 1);
            *heap += new.bytes();
            new
        });
        Arc::make_mut(child).set(height - 1, bucket, time, heap);
        self.earliest[at] = child.first().1;
        if self.earliest[at] == NEVER {
            *heap -= child.bytes();
            *slot = None;
        }
    }

    /// Frees the last leaf below. Returns whether there was one.
    fn free_leaf(node: &mut Arc<Self>, heap: &mut usize) -> bool {
        if node.children.is_empty() {
            return false;
        }
        let node = Arc::make_mut(node);
        while let Some(last) = node.children.pop() {
            if let Some(mut child) = last {
                if Node::free_leaf(&mut child, heap) {
                    node.children.push(Some(child));
                } else {
                    *heap -= child.bytes();
                }
                return true;
            }
        }
        false
    }
}

impl Relocate for Deadlines {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.root.relocate(cursor);
    }
}

impl Relocate for Arc<Node> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        let Some(node) = Arc::get_mut(self) else { return };
        if cursor.moves(size_of::<Node>()) {
            cursor.move_buffer(&mut node.children);
            *self = Arc::new(Node { children: std::mem::take(&mut node.children), ..*node });
        }
        let Some(Node { children, .. }) = Arc::get_mut(self) else { return };
        cursor.each(children.len(), &mut |cursor, at| {
            children[at].iter_mut().for_each(|child| child.relocate(cursor));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn the_earliest_is_known(
            changes in prop::collection::vec((0usize..1 << 20, 0u32..20, prop::option::of(0u64..50)), 0..500),
        ) {
            let (mut deadlines, mut model) = (Deadlines::new(), BTreeMap::new());
            let empty = deadlines.heap_bytes();
            for (bucket, shift, time) in changes {
                let bucket = bucket >> shift;
                deadlines.set(bucket, time);
                match time {
                    Some(time) => model.insert(bucket, time),
                    None => model.remove(&bucket),
                };
                let first = model.iter().map(|(&bucket, &time)| (time, bucket)).min();
                prop_assert_eq!(deadlines.first(), first);
            }
            for &bucket in model.keys() {
                deadlines.set(bucket, None);
            }
            prop_assert_eq!(deadlines.first(), None);
            // At most one node per level is left.
            prop_assert!(deadlines.heap_bytes() <= empty + 4 * (640 + 512));
        }
    }

    #[test]
    fn are_freed_a_part_at_a_time() {
        let mut deadlines = Deadlines::new();
        (0..100_000).for_each(|bucket| deadlines.set(bucket, Some(5)));
        let (mut slices, heap) = (1, deadlines.heap_bytes());
        assert!((900_000..1_100_000).contains(&heap), "{heap}");
        while deadlines.free_slice() {
            slices += 1;
        }
        assert_eq!(slices, 8);
        assert!(deadlines.heap_bytes() <= 640 + 512);
    }
}
