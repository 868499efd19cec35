//! The pending entries of a group.
//!
//! A removed consumer may have had millions of pending entries. They disappear at once, but are freed in small steps,
//! so that other clients are not blocked. Until then, they are still in this map, which skips them.

use super::Id;
use super::runs::Runs;
use crate::collections::pack::allocated;
use crate::collections::relocate::{Cursor, Relocate};
use crate::collections::shared;

/// Entries of removed consumers that are freed at once, in about 0.1 ms.
const SLICE: usize = if cfg!(test) { 8 } else { 512 };

/// The delivery of an entry.
#[derive(Clone, Copy)]
pub(super) struct Delivery {
    /// The number of the consumer it belongs to.
    pub(super) consumer: u64,
    /// When it was delivered last.
    pub(super) time: u64,
    /// How often it was delivered.
    pub(super) count: u64,
}

/// The entries that were delivered and not acknowledged.
#[derive(Default)]
pub(super) struct Deliveries {
    all: Runs<Id, Delivery>,
    /// For each removed consumer, in order of their numbers: its number, and the ids of its entries that may still be in `all`.
    removed: Vec<(u64, Runs<Id, ()>)>,
    /// The number of entries in `all` that belong to removed consumers.
    gone: usize,
}

impl Clone for Deliveries {
    fn clone(&self) -> Self {
        Deliveries { all: self.all.clone(), removed: shared::copy(&self.removed), gone: self.gone }
    }
}

impl Deliveries {
    /// Returns the number of entries.
    pub(super) fn len(&self) -> usize {
        self.all.len() - self.gone
    }

    /// Returns whether an entry belongs to a consumer that was removed.
    #[inline]
    fn is_gone(&self, delivery: &Delivery) -> bool {
        self.removed.binary_search_by_key(&delivery.consumer, |(number, _)| *number).is_ok()
    }

    fn stays(&self) -> impl Fn(&&(Id, Delivery)) -> bool + Clone {
        |(_, delivery)| !self.is_gone(delivery)
    }

    pub(super) fn get(&self, id: Id) -> Option<&Delivery> {
        self.all.get(id).filter(|delivery| !self.is_gone(delivery))
    }

    pub(super) fn first(&self) -> Option<&(Id, Delivery)> {
        self.all.iter().find(self.stays())
    }

    pub(super) fn last(&self) -> Option<&(Id, Delivery)> {
        self.all.back_from(Id::MAX).find(self.stays())
    }

    /// Returns the entries from `start` on, in order.
    pub(super) fn since(&self, start: Id) -> impl Iterator<Item = &(Id, Delivery)> + Clone {
        self.all.since(start).skip_while(move |(id, _)| *id < start).filter(self.stays())
    }

    /// Sets the delivery of an entry. Returns the previous one.
    pub(super) fn set(&mut self, id: Id, delivery: Delivery, heap: &mut usize) -> Option<Delivery> {
        let Some(before) = self.all.get_mut(id) else {
            self.all.insert(id, delivery, heap);
            return None;
        };
        let before = std::mem::replace(before, delivery);
        self.unless_gone(before)
    }

    /// Removes an entry.
    pub(super) fn remove(&mut self, id: Id, heap: &mut usize) -> Option<Delivery> {
        let removed = self.all.remove(id, heap)?;
        self.unless_gone(removed)
    }

    /// Returns a delivery that is no longer in `all`, unless it belonged to a removed consumer.
    fn unless_gone(&mut self, delivery: Delivery) -> Option<Delivery> {
        let is_gone = self.is_gone(&delivery);
        self.gone -= usize::from(is_gone);
        Some(delivery).filter(|_| !is_gone)
    }

    /// Removes all entries of a consumer. If they are many, [`Deliveries::clean_up`] frees them.
    pub(super) fn remove_consumer(&mut self, number: u64, ids: Runs<Id, ()>, heap: &mut usize) {
        self.gone += ids.len();
        *heap -= self.removed_bytes();
        let (at, are_few) =
            (self.removed.partition_point(|(other, _)| *other < number), ids.len() <= SLICE);
        self.removed.insert(at, (number, ids));
        *heap += self.removed_bytes();
        if are_few {
            self.clean_up_at(at, heap);
        }
    }

    /// Returns whether there are entries of removed consumers to free.
    pub(super) fn needs_cleanup(&self) -> bool {
        !self.removed.is_empty()
    }

    /// Returns the memory of the entries of removed consumers: here, and among the ids of each.
    pub(super) fn garbage_bytes(&self) -> usize {
        self.gone * (size_of::<(Id, Delivery)>() + size_of::<(Id, ())>())
    }

    /// Frees some entries of a consumer that was removed.
    pub(super) fn clean_up(&mut self, heap: &mut usize) {
        self.clean_up_at(self.removed.len().saturating_sub(1), heap);
    }

    /// Frees some entries of the consumer at this index of `removed`.
    fn clean_up_at(&mut self, at: usize, heap: &mut usize) {
        let Some((number, ids)) = self.removed.get_mut(at) else { return };
        for (id, ()) in ids.cut_front(SLICE, heap).iter() {
            // Other consumers may have claimed the entry since.
            if self.all.get(*id).is_some_and(|delivery| delivery.consumer == *number) {
                self.all.remove(*id, heap);
                self.gone -= 1;
            }
        }
        if ids.is_empty() {
            *heap -= ids.heap_bytes();
            self.forget(at, heap);
        }
    }

    fn forget(&mut self, at: usize, heap: &mut usize) {
        *heap -= self.removed_bytes();
        self.removed.remove(at);
        self.removed.shrink_to_fit();
        *heap += self.removed_bytes();
    }

    fn removed_bytes(&self) -> usize {
        allocated(self.removed.capacity() * size_of::<(u64, Runs<Id, ()>)>())
    }

    /// Returns the number of bytes allocated on the heap.
    pub(super) fn heap_bytes(&self) -> usize {
        let removed = self.removed.iter().map(|(_, ids)| ids.heap_bytes());
        self.all.heap_bytes() + self.removed_bytes() + removed.sum::<usize>()
    }

    /// Frees a part of it, and returns whether there is more.
    pub(super) fn free_slice(&mut self, budget: &mut usize, heap: &mut usize) -> bool {
        while let Some((_, ids)) = self.removed.last_mut() {
            if ids.free_slice(budget, heap) {
                return true;
            }
            self.forget(self.removed.len() - 1, heap);
        }
        self.all.free_slice(budget, heap)
    }
}

impl Relocate for Deliveries {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.all.relocate(cursor);
    }
}

impl Relocate for Delivery {
    fn relocate(&mut self, _: &mut Cursor) {}
}
