//! Memory that clones of a collection share until one of them writes to it.
//!
//! Each clone is charged for all of it. A copy has the capacity of its original, so copying changes no count.

#[cfg(test)]
mod tests;

use super::pack::allocated;
use crate::collections::relocate::{Cursor, Relocate};
use std::ops::Deref;
use triomphe::Arc;

/// Bytes of the reference count in an [`Arc`].
pub(super) const COUNT_BYTES: usize = size_of::<usize>();
/// Maximum capacity of a page that is copied together with its neighbours.
const COPIED_MAX: usize = 4096;

/// Returns a copy with the same capacity.
pub(super) fn copy<T: Clone>(items: &Vec<T>) -> Vec<T> {
    #[cfg(test)]
    COPIED.set(COPIED.get() + size_of_val(&items[..]));
    let mut copy = Vec::with_capacity(items.capacity());
    copy.extend_from_slice(items);
    copy
}

/// A vector that is copied on write. Without capacity it allocates nothing.
#[derive(Clone)]
pub(super) struct Shared<T>(Option<Arc<Items<T>>>);

struct Items<T>(Vec<T>);

impl<T> Default for Items<T> {
    fn default() -> Self {
        Items(Vec::new())
    }
}

impl<T: Clone> Clone for Items<T> {
    #[cold]
    fn clone(&self) -> Self {
        Items(copy(&self.0))
    }
}

impl<T> Default for Shared<T> {
    fn default() -> Self {
        Shared(None)
    }
}

impl<T> From<Vec<T>> for Shared<T> {
    fn from(items: Vec<T>) -> Self {
        Shared((items.capacity() > 0).then(|| Arc::new(Items(items))))
    }
}

impl<T> Deref for Shared<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        self.0.as_ref().map_or(&[], |items| &items.0)
    }
}

impl<T: Clone> Shared<T> {
    pub(super) fn capacity(&self) -> usize {
        self.0.as_ref().map_or(0, |items| items.0.capacity())
    }

    /// Returns the number of bytes allocated on the heap, without those that the items own.
    pub(super) fn heap_bytes(&self) -> usize {
        Self::bytes_for(self.capacity())
    }

    fn bytes_for(capacity: usize) -> usize {
        let head = if capacity == 0 { 0 } else { COUNT_BYTES + size_of::<Items<T>>() };
        allocated(head) + allocated(capacity * size_of::<T>())
    }

    /// Returns whether a write would copy it.
    pub(super) fn is_shared(&self) -> bool {
        self.0.as_ref().is_some_and(|items| !items.is_unique())
    }

    /// Returns the items, mutable.
    #[inline]
    pub(super) fn make_mut(&mut self) -> &mut [T] {
        self.0.as_mut().map_or(&mut [], |items| &mut Arc::make_mut(items).0)
    }

    /// Changes the vector, and updates `heap`.
    #[inline]
    pub(super) fn edit<R>(&mut self, heap: &mut usize, edit: impl FnOnce(&mut Vec<T>) -> R) -> R {
        let items = self.vec_mut();
        let before = items.capacity();
        let result = edit(items);
        let after = items.capacity();
        if after != before {
            *heap = *heap + Self::bytes_for(after) - Self::bytes_for(before);
        }
        if after == 0 {
            self.0 = None;
        }
        result
    }

    /// Moves the vector unless it is shared, and returns the items whose own memory may be moved.
    pub(super) fn move_buffer(&mut self, cursor: &mut Cursor) -> &mut [T] {
        let Some(Items(items)) = self.0.as_mut().and_then(|it| cursor.move_arc(it)) else {
            return &mut [];
        };
        cursor.move_buffer(items);
        items
    }

    #[inline]
    fn vec_mut(&mut self) -> &mut Vec<T> {
        &mut Arc::make_mut(self.0.get_or_insert_with(|| Arc::new(Items(Vec::new())))).0
    }
}

/// Packed records. Small pages have no reference count: they are shared as parts of a node, a segment or a run.
pub(super) enum Page {
    Small(Vec<u8>),
    /// Shared by itself, or a write to a neighbour would copy hundreds of large elements.
    Large(Shared<u8>),
}

impl Default for Page {
    fn default() -> Self {
        Page::Small(Vec::new())
    }
}

impl Clone for Page {
    fn clone(&self) -> Self {
        match self {
            Page::Small(bytes) => Page::Small(copy(bytes)),
            Page::Large(bytes) => Page::Large(bytes.clone()),
        }
    }
}

impl From<Vec<u8>> for Page {
    fn from(bytes: Vec<u8>) -> Self {
        if bytes.capacity() <= COPIED_MAX { Page::Small(bytes) } else { Page::Large(bytes.into()) }
    }
}

impl Deref for Page {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Page::Small(bytes) => bytes,
            Page::Large(bytes) => bytes,
        }
    }
}

impl Page {
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        match self {
            Page::Small(bytes) => bytes.capacity(),
            Page::Large(bytes) => bytes.capacity(),
        }
    }

    /// Returns the number of bytes allocated on the heap.
    #[inline]
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Page::Small(bytes) => allocated(bytes.capacity()),
            Page::Large(bytes) => bytes.heap_bytes(),
        }
    }

    /// Changes the bytes, and updates `heap`.
    #[inline]
    pub(super) fn edit<R>(&mut self, heap: &mut usize, edit: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        let bytes = self.vec_mut();
        let before = bytes.capacity();
        let result = edit(bytes);
        if bytes.capacity() != before {
            self.resized(before, heap);
        }
        result
    }

    /// Like [`Page::edit`], for an owner that does its own counting.
    #[inline]
    pub(super) fn edit_uncounted(&mut self, edit: impl FnOnce(&mut Vec<u8>)) {
        self.edit(&mut self.heap_bytes(), edit);
    }

    fn resized(&mut self, before: usize, heap: &mut usize) {
        let (was_small, bytes) = (before <= COPIED_MAX, self.vec_mut());
        if was_small != (bytes.capacity() <= COPIED_MAX) {
            *self = std::mem::take(bytes).into();
        }
        *heap += self.heap_bytes();
        *heap -= if was_small { allocated(before) } else { Shared::<u8>::bytes_for(before) };
    }

    #[inline]
    fn vec_mut(&mut self) -> &mut Vec<u8> {
        match self {
            Page::Small(bytes) => bytes,
            Page::Large(bytes) => bytes.vec_mut(),
        }
    }
}

impl<T: Clone + Relocate> Relocate for Shared<T> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        let items = self.move_buffer(cursor);
        cursor.items(items);
    }
}

impl Relocate for Page {
    fn relocate(&mut self, cursor: &mut Cursor) {
        match self {
            Page::Small(bytes) => cursor.move_buffer(bytes),
            Page::Large(bytes) => _ = bytes.move_buffer(cursor),
        }
    }
}

#[cfg(test)]
thread_local! {
    /// Bytes that this thread has copied.
    pub(super) static COPIED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
