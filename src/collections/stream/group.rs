//! Groups of consumers that share the entries of a stream.

use super::deliveries::{Deliveries, Delivery};
use super::names::Names;
use super::runs::Runs;
use super::{Entry, Id, Log};
use crate::collections::relocate::{Cursor, Relocate};

/// The state of a group: how far it has read, and which consumers have unacknowledged entries.
#[derive(Clone)]
pub(super) struct Group {
    /// The last id that was delivered.
    pub(super) last: Id,
    /// How many entries were read, deleted ones included, if that is known.
    pub(super) read: Option<i64>,
    /// The entries that were delivered and not acknowledged.
    pub(super) pending: Deliveries,
    pub(super) consumers: Names<Consumer>,
}

/// A member of a group.
#[derive(Clone, Default)]
pub(super) struct Consumer {
    /// When it last sent a request.
    pub(super) seen: u64,
    /// When it was last given an entry.
    pub(super) active: Option<u64>,
    /// The group's pending entries that belong to it.
    pub(super) pending: Runs<Id, ()>,
}

impl Group {
    pub(super) fn new(last: Id, read: Option<i64>) -> Self {
        Group { last, read, pending: Deliveries::default(), consumers: Names::default() }
    }

    /// Acknowledges an entry. Returns whether it was pending.
    pub(super) fn acknowledge(&mut self, id: Id, heap: &mut usize) -> bool {
        let Some(delivery) = self.pending.remove(id, heap) else { return false };
        if let Some(consumer) = self.consumers.get_mut(delivery.consumer) {
            consumer.pending.remove(id, heap);
        }
        true
    }

    /// Returns the pending entries that have been idle for so long, in the order of claiming, without deleted ones.
    /// `None` if the group does not keep that order yet.
    pub(super) fn idle<'a>(
        &self,
        log: &'a Log,
        min_idle: u64,
        now: u64,
    ) -> Option<impl Iterator<Item = Reclaimed<'a>>> {
        let is_idle = move |delivery: &Delivery| {
            delivery.is_released() || now.saturating_sub(delivery.time) >= min_idle
        };
        let idle = self.pending.by_age()?.take_while(move |(_, delivery)| is_idle(delivery));
        Some(idle.filter_map(move |(id, delivery)| {
            let idle_ms = now.saturating_sub(delivery.delivered_at());
            Some(Reclaimed { entry: log.get(id)?, idle_ms, deliveries: delivery.count })
        }))
    }

    /// Returns whether it has yet to read or to acknowledge an entry.
    pub(super) fn needs(&self, id: Id) -> bool {
        self.last < id || self.pending.get(id).is_some()
    }

    /// Returns the number of bytes allocated on the heap. Iterates over all consumers.
    pub(super) fn heap_bytes(&self) -> usize {
        let consumers = self.consumers.all().map(|consumer| consumer.pending.heap_bytes());
        self.pending.heap_bytes() + self.consumers.heap_bytes() + consumers.sum::<usize>()
    }

    /// Frees a part of it, and returns whether there is more.
    pub(super) fn free_slice(&mut self, budget: &mut usize, heap: &mut usize) -> bool {
        self.pending.free_slice(budget, heap)
            || self.consumers.free_slice(
                budget,
                heap,
                |consumer, budget, heap| consumer.pending.free_slice(budget, heap),
                |consumer| consumer.pending.heap_bytes(),
            )
    }
}

/// A pending entry that XREADGROUP claims, as it was before.
pub(crate) struct Reclaimed<'a> {
    pub(crate) entry: Entry<'a>,
    pub(crate) idle_ms: u64,
    pub(crate) deliveries: u64,
}

/// A reference to a group.
#[derive(Clone, Copy)]
pub(crate) struct GroupRef<'a> {
    pub(super) name: &'a [u8],
    pub(super) group: &'a Group,
    pub(super) log: &'a Log,
}

/// A consumer, for XINFO.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ConsumerInfo<'a> {
    /// Its name.
    pub(crate) name: &'a [u8],
    /// When it last sent a request.
    pub(crate) seen: u64,
    /// When it was last given an entry.
    pub(crate) active: Option<u64>,
    /// How many entries it has not acknowledged.
    pub(crate) pending: usize,
}

/// An entry that was delivered and not acknowledged. It may be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Pending<'a> {
    /// Its id.
    pub(crate) id: Id,
    /// The name of the consumer it belongs to; empty if it is released.
    pub(crate) consumer: &'a [u8],
    /// When it was delivered last; 0 if it is released.
    pub(crate) time: u64,
    /// How often it was delivered.
    pub(crate) count: u64,
}

impl<'a> GroupRef<'a> {
    /// Returns its name.
    pub(crate) fn name(&self) -> &'a [u8] {
        self.name
    }

    /// Returns the last id that was delivered.
    pub(crate) fn last_id(&self) -> Id {
        self.group.last
    }

    /// Returns how many entries were read, deleted ones included, if that is known.
    pub(crate) fn entries_read(&self) -> Option<i64> {
        self.group.read
    }

    /// Returns how many entries are still to be delivered, if that is known.
    pub(crate) fn lag(&self) -> Option<i64> {
        let (last, first, added) = (self.group.last, self.log.first_id(), self.log.added());
        if self.log.is_empty() || added == 0 {
            return Some(0);
        }
        if last < first && self.log.max_deleted_id() < first {
            // The group has read none of the entries that are left, and there are no gaps between them.
            return Some(self.log.len() as i64);
        }
        let known = self.group.read.filter(|_| !self.log.has_gap_since(last));
        Some(added.wrapping_sub(known.or_else(|| self.log.added_until(last))?))
    }

    /// Returns the number of pending entries.
    pub(crate) fn pending_len(&self) -> usize {
        self.group.pending.len()
    }

    /// Returns the first and the last pending entry.
    pub(crate) fn pending_ends(&self) -> Option<(Id, Id)> {
        Some((self.group.pending.first()?.0, self.group.pending.last()?.0))
    }

    /// Returns the pending entries from `start` on, in order.
    pub(crate) fn pending(&self, start: Id) -> impl Iterator<Item = Pending<'a>> + use<'a> {
        let group = self.group;
        group.pending.since(start).filter_map(|(id, delivery)| {
            let consumer = match delivery.is_released() {
                true => &[][..],
                false => group.consumers.get(delivery.consumer)?.0,
            };
            Some(Pending {
                id: *id,
                consumer,
                time: delivery.delivered_at(),
                count: delivery.count,
            })
        })
    }

    /// Returns the number of pending entries that are released, and thus belong to no consumer.
    pub(crate) fn released_len(&self) -> usize {
        self.group.pending.released_len()
    }

    /// Returns the released entries, in the order in which they will be claimed.
    pub(crate) fn released(&self) -> impl Iterator<Item = Id> + use<'a> {
        let by_age = self.group.pending.by_age().into_iter().flatten();
        by_age.take(self.released_len()).map(|(id, _)| id)
    }

    /// Returns the place of a pending entry in the order of release, if the entry is released.
    pub(crate) fn release_of(&self, pending: &Pending<'_>) -> Option<u64> {
        let delivery =
            pending.consumer.is_empty().then(|| self.group.pending.get(pending.id))??;
        delivery.is_released().then_some(delivery.time)
    }

    /// Returns false if [`GroupMut::claim_idle`](super::GroupMut::claim_idle) would find nothing.
    pub(crate) fn may_have_idle(&self, min_idle: u64, now: u64) -> bool {
        match self.group.idle(self.log, min_idle, now) {
            Some(mut idle) => idle.next().is_some(),
            None => self.pending_len() > 0,
        }
    }

    /// Returns the pending entries of a consumer from `start` on, in order; none if there is no such consumer.
    pub(crate) fn pending_of(
        &self,
        consumer: &[u8],
        start: Id,
    ) -> impl Iterator<Item = Pending<'a>> + use<'a> {
        let group = self.group;
        let found = group.consumers.find(consumer).and_then(|number| group.consumers.get(number));
        found.into_iter().flat_map(move |(name, consumer)| {
            let ids = consumer.pending.since(start).skip_while(move |(id, ())| *id < start);
            ids.filter_map(move |&(id, ())| {
                let &Delivery { time, count, .. } = group.pending.get(id)?;
                Some(Pending { id, consumer: name, time, count })
            })
        })
    }

    /// Returns the consumers in the order of their names.
    pub(crate) fn consumers(&self) -> impl Iterator<Item = ConsumerInfo<'a>> + Clone + use<'a> {
        self.consumers_from(0)
    }

    /// Like [`GroupRef::consumers`], without the first `start` ones.
    pub(crate) fn consumers_from(
        &self,
        start: usize,
    ) -> impl Iterator<Item = ConsumerInfo<'a>> + Clone + use<'a> {
        self.group.consumers.iter_from(start).map(|(name, consumer)| ConsumerInfo {
            name,
            seen: consumer.seen,
            active: consumer.active,
            pending: consumer.pending.len(),
        })
    }

    /// Returns the number of consumers.
    pub(crate) fn consumers_len(&self) -> usize {
        self.group.consumers.len()
    }
}

impl Relocate for Group {
    fn relocate(&mut self, cursor: &mut Cursor) {
        cursor.all([&mut self.pending, &mut self.consumers]);
    }
}

impl Relocate for Consumer {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.pending.relocate(cursor);
    }
}
