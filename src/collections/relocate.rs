//! Moves the memory of a value to new allocations, in small steps.
//!
//! The allocator packs small allocations of one size into slabs, and can return a slab to the system only when all of
//! it is free. After most values of one shape have gone, the remaining ones keep all slabs alive. A copy goes to the
//! oldest slab that has room, so copying all values once empties the other slabs.
//!
//! A value may change between two steps. A part of it is then moved twice or not at all, which does no harm. Memory
//! that a clone shares stays where it is, since a copy would double it.

use super::allocator;
use std::sync::LazyLock;
use triomphe::Arc;

/// The largest allocation that shares a slab with others: three and a half of the allocator's pages. Those have 4 KB, and
/// on Arm 64 KB.
static SLAB_BYTES_MAX: LazyLock<usize> =
    LazyLock::new(|| allocator::page_bytes().unwrap_or(4 << 10) / 2 * 7);
/// A step moves this many bytes, which takes about 0.1 ms. Looking at an allocation counts as `VISIT_BYTES` more.
const STEP_BYTES: usize = if cfg!(test) { 2 << 10 } else { 128 << 10 };
const VISIT_BYTES: usize = 128;

/// Something that owns allocations. Moving them changes neither its content nor its size.
pub(crate) trait Relocate {
    /// Moves its own allocations first, and then those of its parts, by at most one call of [`Cursor::each`].
    fn relocate(&mut self, cursor: &mut Cursor);
}

/// The position of a pass over nested parts.
#[derive(Default)]
pub(crate) struct Cursor {
    /// The number of the current part at each level, and the level that is being visited.
    path: Vec<usize>,
    depth: usize,
    bytes_left: usize,
    is_interrupted: bool,
}

impl Cursor {
    /// Continues the pass over `root`. Returns whether there is more to do.
    pub(crate) fn step(&mut self, root: &mut impl Relocate) -> bool {
        (self.bytes_left, self.is_interrupted) = (STEP_BYTES, false);
        root.relocate(self);
        self.is_interrupted
    }

    /// Visits `len` parts by their number, from the one at which the last step has ended.
    pub(crate) fn each(&mut self, len: usize, visit: &mut dyn FnMut(&mut Cursor, usize)) {
        let level = self.depth;
        if self.path.len() == level {
            self.path.push(0);
        }
        self.depth += 1;
        while self.path[level] < len {
            self.is_interrupted = self.bytes_left == 0;
            if !self.is_interrupted {
                visit(self, self.path[level]);
            }
            if self.is_interrupted {
                break;
            }
            self.path.truncate(level + 1);
            self.path[level] += 1;
        }
        self.depth = level;
        if !self.is_interrupted {
            self.path.truncate(level);
        }
    }

    /// Visits several parts of any types.
    pub(crate) fn all<const N: usize>(&mut self, mut parts: [&mut dyn Relocate; N]) {
        self.each(N, &mut |cursor, at| parts[at].relocate(cursor));
    }

    pub(crate) fn items(&mut self, items: &mut [impl Relocate]) {
        self.each(items.len(), &mut |cursor, at| items[at].relocate(cursor));
    }

    /// Returns whether an allocation of this size should be moved now, and counts that work.
    pub(crate) fn moves(&mut self, bytes: usize) -> bool {
        // An earlier step has moved what lies on the way to its last position.
        if self.depth < self.path.len() {
            return false;
        }
        let moves = (1..=*SLAB_BYTES_MAX).contains(&bytes);
        self.spend(if moves { bytes } else { 0 });
        moves
    }

    /// Counts the work of copying this many bytes.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(bytes + VISIT_BYTES);
    }

    /// Moves the buffer of a vector, but not what its items own.
    pub(crate) fn move_buffer<T>(&mut self, items: &mut Vec<T>) {
        if self.moves(items.capacity() * size_of::<T>()) {
            let mut moved = Vec::with_capacity(items.capacity());
            moved.append(items);
            *items = moved;
        }
    }

    /// Moves the allocation of an `Arc` that is not shared, and returns its content.
    pub(crate) fn move_arc<'a, T: Default>(&mut self, arc: &'a mut Arc<T>) -> Option<&'a mut T> {
        if self.moves(size_of::<T>()) {
            *arc = Arc::new(std::mem::take(Arc::get_mut(arc)?));
        }
        Arc::get_mut(arc)
    }
}

impl Relocate for Box<[u8]> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        if cursor.moves(self.len()) {
            *self = self.clone();
        }
    }
}

impl Relocate for Arc<[u8]> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        if cursor.moves(self.len()) && self.is_unique() {
            *self = self[..].into();
        }
    }
}

impl Relocate for () {
    fn relocate(&mut self, _: &mut Cursor) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::samples;

    #[test]
    fn all_allocations_in_slabs_are_moved() {
        assert_eq!(*SLAB_BYTES_MAX, allocator::largest_in_slab().unwrap());
    }

    /// Counts how often it was moved.
    #[derive(Default)]
    struct Part {
        moves: usize,
        parts: Vec<Part>,
    }

    impl Relocate for Part {
        fn relocate(&mut self, cursor: &mut Cursor) {
            self.moves += usize::from(cursor.moves(300));
            cursor.items(&mut self.parts);
        }
    }

    fn tree(depth: usize, random: &mut fastrand::Rng) -> Part {
        let len = if depth == 0 { 0 } else { random.usize(1..6) };
        Part { moves: 0, parts: (0..len).map(|_| tree(depth - 1, random)).collect() }
    }

    fn was_moved_once(part: &Part) -> bool {
        part.moves == 1 && part.parts.iter().all(was_moved_once)
    }

    #[test]
    fn a_pass_in_steps_moves_each_part_once() {
        for seed in 0..20 {
            let (mut root, mut cursor) =
                (tree(7, &mut fastrand::Rng::with_seed(seed)), Cursor::default());
            let steps = (1..).find(|_| !cursor.step(&mut root));
            assert!(steps > Some(1) && was_moved_once(&root), "seed {seed}");
        }
    }

    #[test]
    fn a_collection_keeps_its_content_and_size_and_so_does_its_clone() {
        for (kind, size) in samples::KINDS.into_iter().flat_map(|it| [(it, 10), (it, 500)]) {
            let (mut object, mut cursor) = (samples::filled(kind, 1500, size), Cursor::default());
            let mut clones = Vec::new();
            for step in 0.. {
                if step % 20 == 19 {
                    samples::change(&mut object, step);
                }
                if step == 30 {
                    clones.push((object.clone(), samples::contents(&object)));
                }
                let before = (step % 10 == 0).then(|| samples::contents(&object));
                let bytes = object.heap_bytes();
                let has_more = cursor.step(&mut object);
                assert_eq!(object.heap_bytes(), bytes, "{kind:?}");
                assert!(before.is_none_or(|it| it == samples::contents(&object)), "{kind:?}");
                if !has_more {
                    assert!(step > 1, "{kind:?}");
                    break;
                }
            }
            assert!(clones.iter().all(|(clone, contents)| samples::contents(clone) == *contents));
        }
    }

    #[test]
    fn a_pass_ends_although_its_parts_change() {
        let (mut random, mut cursor) = (fastrand::Rng::with_seed(1), Cursor::default());
        let mut step = |_: &usize| !cursor.step(&mut tree(random.usize(3..7), &mut random));
        assert!((0..10_000).any(|at| step(&at)));
    }
}
