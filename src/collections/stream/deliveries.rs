//! The pending entries of a group.
//!
//! A removed consumer may have had millions of pending entries. They disappear at once, but are freed in small steps,
//! so that other clients are not blocked. Until then, they are still in this map, which skips them.
//!
//! XNACK releases an entry: it stays pending, but belongs to nobody. XREADGROUP with CLAIM takes the released entries
//! first, and then those that were delivered longest ago. That order is a second map, which a group gets when it is
//! first needed, so that other groups do not pay for it.

use super::Id;
use super::runs::Runs;
use crate::collections::pack::allocated;
use crate::collections::relocate::{Cursor, Relocate};
use crate::collections::shared;

/// Entries of removed consumers that are freed at once, in about 0.1 ms.
const SLICE: usize = if cfg!(test) { 8 } else { 512 };

/// The consumer of a released entry.
pub(super) const NOBODY: u64 = u64::MAX;

/// The delivery of an entry.
#[derive(Clone, Copy)]
pub(super) struct Delivery {
    /// The number of the consumer it belongs to.
    pub(super) consumer: u64,
    /// When it was delivered last. Of a released entry: its place in the order of release.
    pub(super) time: u64,
    /// How often it was delivered.
    pub(super) count: u64,
}

impl Delivery {
    pub(super) fn is_released(&self) -> bool {
        self.consumer == NOBODY
    }

    /// Returns when it was delivered last. As in Redis, a released entry counts as idle since 1970.
    pub(super) fn delivered_at(&self) -> u64 {
        if self.is_released() { 0 } else { self.time }
    }
}

/// The place of an entry in the order of claiming.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Age {
    is_owned: bool,
    time: u64,
    id: Id,
}

impl Age {
    fn of(id: Id, delivery: &Delivery) -> Self {
        Age { is_owned: !delivery.is_released(), time: delivery.time, id }
    }
}

/// All pending entries in the order of claiming.
#[derive(Clone, Default)]
struct Ages {
    order: Runs<Age, ()>,
    released: usize,
}

impl Ages {
    const BYTES: usize = size_of::<Self>();

    fn add(&mut self, id: Id, delivery: &Delivery, heap: &mut usize) {
        self.order.insert(Age::of(id, delivery), (), heap);
        self.released += usize::from(delivery.is_released());
    }

    fn remove(&mut self, id: Id, delivery: &Delivery, heap: &mut usize) {
        self.order.remove(Age::of(id, delivery), heap);
        self.released -= usize::from(delivery.is_released());
    }
}

/// The entries that were delivered and not acknowledged.
#[derive(Default)]
pub(super) struct Deliveries {
    all: Runs<Id, Delivery>,
    /// For each removed consumer, in order of their numbers: its number, and the ids of its entries that may still be in `all`.
    removed: Vec<(u64, Runs<Id, ()>)>,
    /// The number of entries in `all` that belong to removed consumers.
    gone: usize,
    /// Has the same entries as `all`. It exists if an entry is released.
    ages: Option<Box<Ages>>,
}

impl Clone for Deliveries {
    fn clone(&self) -> Self {
        Deliveries {
            all: self.all.clone(),
            removed: shared::copy(&self.removed),
            gone: self.gone,
            ages: self.ages.clone(),
        }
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
        if delivery.is_released() {
            self.order_by_age(heap);
        }
        let before = self.all.get_mut(id).map(|before| std::mem::replace(before, delivery));
        if before.is_none() {
            self.all.insert(id, delivery, heap);
        }
        if let Some(ages) = &mut self.ages {
            before.inspect(|before| ages.remove(id, before, heap));
            ages.add(id, &delivery, heap);
        }
        self.unless_gone(before?)
    }

    /// Removes an entry.
    pub(super) fn remove(&mut self, id: Id, heap: &mut usize) -> Option<Delivery> {
        let removed = self.all.remove(id, heap)?;
        self.ages.iter_mut().for_each(|ages| ages.remove(id, &removed, heap));
        self.unless_gone(removed)
    }

    /// Keeps the order of claiming from now on. Returns whether that is new.
    pub(super) fn order_by_age(&mut self, heap: &mut usize) -> bool {
        if self.ages.is_some() {
            return false;
        }
        let mut sorted: Vec<_> = self.all.iter().map(|(id, it)| Age::of(*id, it)).collect();
        sorted.sort_unstable();
        let ages = self.ages.insert(Box::default());
        *heap += allocated(Ages::BYTES);
        sorted.into_iter().for_each(|age| ages.order.insert(age, (), heap));
        true
    }

    /// Returns the entries in the order of claiming, or `None` before [`Deliveries::order_by_age`].
    pub(super) fn by_age(&self) -> Option<impl Iterator<Item = (Id, &Delivery)>> {
        let order = self.ages.as_ref()?.order.iter();
        Some(order.filter_map(|(age, ())| Some((age.id, self.get(age.id)?))))
    }

    pub(super) fn released_len(&self) -> usize {
        self.ages.as_ref().map_or(0, |ages| ages.released)
    }

    /// Returns the place behind all released entries.
    pub(super) fn next_release(&self) -> u64 {
        let end = Age { is_owned: false, time: u64::MAX, id: Id::MAX };
        let last = self.ages.as_ref().and_then(|ages| ages.order.back_from(end).next());
        last.map_or(0, |(age, ())| age.time.saturating_add(1))
    }

    /// Returns a delivery that is no longer in `all`, unless it belonged to a removed consumer.
    fn unless_gone(&mut self, delivery: Delivery) -> Option<Delivery> {
        let is_gone = self.is_gone(&delivery);
        self.gone -= usize::from(is_gone);
        (!is_gone).then_some(delivery)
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
        let age = if self.ages.is_some() { size_of::<Age>() } else { 0 };
        self.gone * (size_of::<(Id, Delivery)>() + size_of::<(Id, ())>() + age)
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
                if let (Some(removed), Some(ages)) = (self.all.remove(*id, heap), &mut self.ages) {
                    ages.remove(*id, &removed, heap);
                }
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
        let ages =
            self.ages.as_ref().map_or(0, |it| allocated(Ages::BYTES) + it.order.heap_bytes());
        self.all.heap_bytes() + self.removed_bytes() + removed.sum::<usize>() + ages
    }

    /// Frees a part of it, and returns whether there is more.
    pub(super) fn free_slice(&mut self, budget: &mut usize, heap: &mut usize) -> bool {
        while let Some((_, ids)) = self.removed.last_mut() {
            if ids.free_slice(budget, heap) {
                return true;
            }
            self.forget(self.removed.len() - 1, heap);
        }
        self.ages.as_mut().is_some_and(|ages| ages.order.free_slice(budget, heap))
            || self.all.free_slice(budget, heap)
    }
}

impl Relocate for Deliveries {
    fn relocate(&mut self, cursor: &mut Cursor) {
        match &mut self.ages {
            Some(ages) => cursor.all([&mut self.all, &mut ages.order]),
            None => cursor.all([&mut self.all]),
        }
    }
}

impl Relocate for Delivery {
    fn relocate(&mut self, _: &mut Cursor) {}
}
