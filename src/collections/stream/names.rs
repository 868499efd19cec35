//! Collections of named items: groups, and the consumers of a group.

use super::runs::Runs;
use crate::collections::pack::allocated;
use crate::collections::relocate::{Cursor, Relocate};
use crate::collections::shared::Shared;
use std::cmp::Ordering;

/// Items by name. Each also has a number as a stable reference, which is never reused.
#[derive(Clone)]
pub(super) struct Names<T> {
    /// By number.
    things: Runs<u64, Named<T>>,
    /// The numbers, ordered by name.
    order: Shared<u64>,
    /// The next number.
    given: u64,
}

#[derive(Clone)]
struct Named<T> {
    name: Box<[u8]>,
    thing: T,
}

impl<T> Default for Names<T> {
    fn default() -> Self {
        Names { things: Runs::default(), order: Shared::default(), given: 0 }
    }
}

impl<T: Clone> Names<T> {
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    /// Returns the names and items, ordered by name.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &T)> + Clone {
        self.iter_from(0)
    }

    /// Like [`Names::iter`], without the first `start` items.
    pub(super) fn iter_from(&self, start: usize) -> impl Iterator<Item = (&[u8], &T)> + Clone {
        self.order.iter().skip(start).filter_map(|&number| self.get(number))
    }

    /// Returns the number of the last name.
    pub(super) fn last(&self) -> Option<u64> {
        self.order.last().copied()
    }

    /// Returns the items in the order in which they were added. With many, this is much faster than by name.
    pub(super) fn all(&self) -> impl Iterator<Item = &T> {
        self.things.iter().map(|(_, named)| &named.thing)
    }

    /// Returns the name and the item with this number.
    pub(super) fn get(&self, number: u64) -> Option<(&[u8], &T)> {
        self.things.get(number).map(|named| (&*named.name, &named.thing))
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.things.get_mut(number).map(|named| &mut named.thing)
    }

    /// Calls `change` for each item.
    pub(super) fn for_each_mut(&mut self, mut change: impl FnMut(&mut T)) {
        for &number in self.order.iter() {
            if let Some(named) = self.things.get_mut(number) {
                change(&mut named.thing);
            }
        }
    }

    /// Returns the first item, by name, for which `is_it` returns true.
    pub(super) fn find_mut(&mut self, is_it: impl Fn(&T) -> bool) -> Option<&mut T> {
        let is_it = |number: &&u64| self.get(**number).is_some_and(|(_, thing)| is_it(thing));
        let number = *self.order.iter().find(is_it)?;
        self.get_mut(number)
    }

    /// Returns the number of a name.
    pub(super) fn find(&self, name: &[u8]) -> Option<u64> {
        self.index(name).ok().map(|at| self.order[at])
    }

    /// Returns the index of a name in `order`, or where to insert it.
    fn index(&self, name: &[u8]) -> Result<usize, usize> {
        let compare = |&number: &u64| self.get(number).map_or(&[][..], |it| it.0).cmp(name);
        // Usually the last one while a payload of DUMP is read: it has the names in order, and there may be millions.
        match (self.order.len().checked_sub(1), self.order.last().map(compare)) {
            (Some(last), Some(Ordering::Less)) => Err(last + 1),
            (Some(last), Some(Ordering::Equal)) => Ok(last),
            _ => self.order.binary_search_by(compare),
        }
    }

    /// Adds an item and returns its number, unless the name is taken.
    pub(super) fn add(&mut self, name: &[u8], thing: T, heap: &mut usize) -> Option<u64> {
        let at = self.index(name).err()?;
        let number = self.given;
        self.given += 1;
        self.things.insert(number, Named { name: name.into(), thing }, heap);
        *heap += allocated(name.len());
        self.order.edit(heap, |order| order.insert(at, number));
        Some(number)
    }

    /// Removes an item.
    pub(super) fn remove(&mut self, name: &[u8], heap: &mut usize) -> Option<T> {
        let at = self.index(name).ok()?;
        let number = self.order.edit(heap, |order| {
            let number = order.remove(at);
            if order.len() <= order.capacity() / 4 {
                order.shrink_to(order.len() * 2);
            }
            number
        });
        let named = self.things.remove(number, heap)?;
        *heap -= allocated(named.name.len());
        Some(named.thing)
    }

    /// Returns the number of bytes allocated on the heap, without those of the items.
    pub(super) fn heap_bytes(&self) -> usize {
        let names = self.things.iter().map(|(_, named)| allocated(named.name.len()));
        self.things.heap_bytes() + self.order.heap_bytes() + names.sum::<usize>()
    }

    /// Frees at most `budget` items. Returns whether there are more. `free` frees the content of an item in the same
    /// way, and `bytes` counts that of one which a clone keeps.
    pub(super) fn free_slice(
        &mut self,
        budget: &mut usize,
        heap: &mut usize,
        free: impl Fn(&mut T, &mut usize, &mut usize) -> bool,
        bytes: impl Fn(&T) -> usize,
    ) -> bool {
        *heap -= self.order.heap_bytes();
        self.order = Shared::default();
        while let Some(number) = self.things.last().map(|(number, _)| *number) {
            if *budget > 0
                && let Some(run) = self.things.pop_shared_run(heap)
            {
                *budget = budget.saturating_sub(run.len());
                for (_, named) in run.iter() {
                    *heap -= allocated(named.name.len()) + bytes(&named.thing);
                }
                continue;
            }
            if *budget == 0 || self.get_mut(number).is_some_and(|thing| free(thing, budget, heap)) {
                return true;
            }
            *budget = budget.saturating_sub(1);
            if let Some(named) = self.things.remove(number, heap) {
                *heap -= allocated(named.name.len());
            }
        }
        false
    }
}

impl<T: Clone + Relocate> Relocate for Names<T> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.order.move_buffer(cursor);
        self.things.relocate(cursor);
    }
}

impl<T: Relocate> Relocate for Named<T> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.name.relocate(cursor);
        self.thing.relocate(cursor);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_given_back_with_the_items() {
        let (mut names, mut heap) = (Names::default(), 0);
        for number in 0..10_000u32 {
            assert!(names.add(&number.to_be_bytes(), (), &mut heap).is_some());
        }
        let full = heap;
        for number in 3..10_000u32 {
            assert!(names.remove(&number.to_be_bytes(), &mut heap).is_some());
        }
        assert_eq!((names.len(), heap), (3, names.heap_bytes()));
        assert!(heap < 1000, "{heap} of {full} bytes");
    }
}
