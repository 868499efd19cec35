//! Delivery of entries to the consumers of a group.

use super::deliveries::{Delivery, NOBODY};
use super::group::{Consumer, Group, Reclaimed};
use super::{Entry, Id, Log};

/// A mutable reference to a group.
pub(crate) struct GroupMut<'a> {
    pub(super) group: &'a mut Group,
    pub(super) log: &'a Log,
    /// Memory of all groups.
    pub(super) heap: &'a mut usize,
    /// See [`super::Stream::needs_cleanup`].
    pub(super) needs_cleanup: &'a mut bool,
}

/// How entries are claimed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Claim {
    /// Only those that were delivered at least this many milliseconds ago.
    pub(crate) min_idle: u64,
    /// The delivery time to set, instead of the current time.
    pub(crate) time: Option<u64>,
    /// The delivery count to set, instead of incrementing it.
    pub(crate) count: Option<u64>,
    /// Keep the delivery count.
    pub(crate) same_count: bool,
    /// Also those that are not pending.
    pub(crate) force: bool,
}

/// The result of XAUTOCLAIM.
#[derive(Clone, Debug, Default)]
pub(crate) struct Claimed<'a> {
    /// Where to continue; 0-0 at the end.
    pub(crate) next: Id,
    /// The entries that now belong to the consumer.
    pub(crate) entries: Vec<Entry<'a>>,
    /// Pending entries that were deleted from the stream, and are no longer pending.
    pub(crate) deleted: Vec<Id>,
}

/// Increments a delivery count. Clients read counts as signed, so the greatest one stays.
fn once_more(count: u64) -> u64 {
    if count == i64::MAX as u64 { count } else { count.wrapping_add(1) }
}

impl<'a> GroupMut<'a> {
    /// Sets the last id that counts as delivered, and how many entries were read until then, if that is known.
    pub(crate) fn set_id(&mut self, last: Id, read: Option<i64>) {
        (self.group.last, self.group.read) = (last, read);
    }

    /// Sets the last id that counts as delivered, if it is greater than the current one.
    pub(crate) fn raise_id(&mut self, last: Id) {
        self.group.last = self.group.last.max(last);
    }

    /// Adds a consumer that sent a request and was given an entry at these times. Returns whether it is new.
    pub(crate) fn add_consumer(&mut self, name: &[u8], seen: u64, active: Option<u64>) -> bool {
        let consumer = Consumer { seen, active, ..Consumer::default() };
        self.group.consumers.add(name, consumer, self.heap).is_some()
    }

    /// Makes an entry pending for a consumer, with this delivery time and count. Returns false if the entry is already
    /// pending, or there is no such consumer.
    pub(crate) fn assign(&mut self, consumer: &[u8], id: Id, time: u64, count: u64) -> bool {
        let found = self.group.consumers.find(consumer);
        let Some(consumer) = found.filter(|_| self.group.pending.get(id).is_none()) else {
            return false;
        };
        self.deliver(id, Delivery { consumer, time, count });
        true
    }

    /// Makes an entry pending as a released one, at this place in the order of release, or else as the last. Returns
    /// false if the entry is already pending.
    pub(crate) fn assign_released(&mut self, id: Id, place: Option<u64>, count: u64) -> bool {
        let is_new = self.group.pending.get(id).is_none();
        if is_new {
            let time = place.unwrap_or_else(|| self.group.pending.next_release());
            self.deliver(id, Delivery { consumer: NOBODY, time, count });
        }
        is_new
    }

    /// Takes a pending entry from its consumer, so that any consumer may claim it at once. `count` returns the new
    /// delivery count for the old one. With `force`, any entry of the stream becomes pending. Returns whether the entry
    /// is released.
    pub(crate) fn release(&mut self, id: Id, count: impl FnOnce(u64) -> u64, force: bool) -> bool {
        let before = match self.group.pending.get(id) {
            Some(delivery) => delivery.count,
            None if force && self.log.get(id).is_some() => 0,
            None => return false,
        };
        let time = self.group.pending.next_release();
        self.deliver(id, Delivery { consumer: NOBODY, time, count: count(before) });
        true
    }

    /// Prepares the group for [`GroupMut::claim_idle`]. Returns whether that has changed its memory.
    pub(crate) fn order_by_age(&mut self) -> bool {
        self.group.pending.order_by_age(self.heap)
    }

    /// Transfers `count` entries at most to a consumer: first the released ones, then those that were delivered at
    /// least `min_idle` milliseconds ago, the oldest first.
    pub(crate) fn claim_idle(
        &mut self,
        consumer: &[u8],
        min_idle: u64,
        count: usize,
        now: u64,
    ) -> Vec<Reclaimed<'a>> {
        self.order_by_age();
        let idle = self.group.idle(self.log, min_idle, now).into_iter().flatten();
        let claimed: Vec<_> = idle.take(count).collect();
        let consumer = self.consumer(consumer, now, !claimed.is_empty());
        for it in &claimed {
            self.deliver(
                it.entry.id,
                Delivery { consumer, time: now, count: once_more(it.deliveries) },
            );
        }
        claimed
    }

    /// Removes a consumer with its pending entries, and returns how many it had; `None` if there is no such consumer.
    pub(crate) fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let number = self.group.consumers.find(name)?;
        let consumer = self.group.consumers.remove(name, self.heap)?;
        let count = consumer.pending.len();
        self.group.pending.remove_consumer(number, consumer.pending, self.heap);
        *self.needs_cleanup |= self.group.pending.needs_cleanup();
        Some(count)
    }

    /// Returns the number of the consumer that sent a request, and whether it is given an entry; it is created if
    /// needed.
    fn consumer(&mut self, name: &[u8], now: u64, is_given: bool) -> u64 {
        let consumers = &mut self.group.consumers;
        let number = consumers.find(name).unwrap_or_else(|| {
            consumers.add(name, Consumer::default(), self.heap).unwrap_or_default()
        });
        if let Some(consumer) = consumers.get_mut(number) {
            consumer.seen = now;
            consumer.active = if is_given { Some(now) } else { consumer.active };
        }
        number
    }

    /// Makes an entry pending for a consumer, and takes it from the previous one.
    fn deliver(&mut self, id: Id, delivery: Delivery) {
        let Group { pending, consumers, .. } = &mut *self.group;
        let before = pending.set(id, delivery, self.heap).map(|before| before.consumer);
        if before == Some(delivery.consumer) {
            return;
        }
        if let Some(consumer) = before.and_then(|number| consumers.get_mut(number)) {
            consumer.pending.remove(id, self.heap);
        }
        if let Some(consumer) = consumers.get_mut(delivery.consumer) {
            consumer.pending.insert(id, (), self.heap);
        }
    }

    /// Acknowledges an entry. Returns whether it was pending.
    pub(crate) fn acknowledge(&mut self, id: Id) -> bool {
        self.group.acknowledge(id, self.heap)
    }

    /// Notes that a consumer has sent a request, whatever it gets. It is created if needed.
    pub(crate) fn see(&mut self, consumer: &[u8], now: u64) {
        self.consumer(consumer, now, false);
    }

    /// Delivers entries that the group has not read yet, `count` at most. With `acknowledged` they do not become
    /// pending.
    pub(crate) fn read(
        &mut self,
        consumer: &[u8],
        count: usize,
        acknowledged: bool,
        now: u64,
    ) -> Vec<Entry<'a>> {
        let log = self.log;
        let new = self.group.last.next().map(|start| log.range(start, Id::MAX));
        let entries: Vec<_> = new.into_iter().flatten().take(count).collect();
        let consumer = self.consumer(consumer, now, !entries.is_empty() && !acknowledged);
        for entry in &entries {
            let last = self.group.last;
            // Entries may have been deleted between the last one that was read and this one.
            let is_next = last >= self.log.first_id() && !self.log.has_gap_since(last);
            self.group.read = match self.group.read {
                Some(read) if is_next => Some(read.wrapping_add(1)),
                _ => self.log.added_until(entry.id),
            };
            self.group.last = entry.id;
            if !acknowledged {
                self.deliver(entry.id, Delivery { consumer, time: now, count: 1 });
            }
        }
        entries
    }

    /// Delivers a consumer's pending entries from `start` on once more, `count` at most. Entries that were deleted from
    /// the stream are returned as ids only.
    pub(crate) fn read_again(
        &mut self,
        consumer: &[u8],
        start: Id,
        count: usize,
        now: u64,
    ) -> Vec<(Id, Option<Entry<'a>>)> {
        let number = self.consumer(consumer, now, false);
        let Group { pending, consumers, .. } = &mut *self.group;
        let Some(consumer) = consumers.get_mut(number) else { return Vec::new() };
        let ids = consumer.pending.since(start).map(|(id, ())| *id).skip_while(|id| *id < start);
        let entries: Vec<_> = ids.take(count).map(|id| (id, self.log.get(id))).collect();
        for (id, _) in entries.iter().filter(|(_, entry)| entry.is_some()) {
            if let Some(&delivery) = pending.get(*id) {
                let count = once_more(delivery.count);
                pending.set(*id, Delivery { time: now, count, ..delivery }, self.heap);
            }
        }
        entries
    }

    /// Transfers entries to a consumer, which is created if needed. Deleted entries cease to be pending.
    pub(crate) fn claim(
        &mut self,
        consumer: &[u8],
        ids: impl Iterator<Item = Id>,
        claim: Claim,
        now: u64,
    ) -> Vec<Entry<'a>> {
        self.see(consumer, now);
        let mut claimed = Vec::new();
        for id in ids {
            let Some(entry) = self.log.get(id) else {
                self.acknowledge(id);
                continue;
            };
            let count = match self.group.pending.get(id) {
                Some(delivery) if delivery.is_released() => delivery.count,
                Some(delivery) if now.saturating_sub(delivery.time) < claim.min_idle => continue,
                Some(delivery) => delivery.count,
                None if claim.force => 1,
                None => continue,
            };
            let count =
                claim.count.unwrap_or(if claim.same_count { count } else { once_more(count) });
            let consumer = self.consumer(consumer, now, true);
            self.deliver(id, Delivery { consumer, time: claim.time.unwrap_or(now), count });
            claimed.push(entry);
        }
        claimed
    }

    /// Transfers pending entries from `start` on: at most `count`, including deleted ones, out of ten times as many.
    pub(crate) fn claim_from(
        &mut self,
        consumer: &[u8],
        start: Id,
        count: usize,
        claim: Claim,
        now: u64,
    ) -> Claimed<'a> {
        self.see(consumer, now);
        let mut claimed = Claimed { next: start, ..Claimed::default() };
        let pending_from =
            |group: &Group, start: Id| group.pending.since(start).map(|(id, _)| *id).next();
        let mut seen = 0;
        loop {
            let Some(id) = pending_from(self.group, claimed.next) else {
                claimed.next = Id::ZERO;
                return claimed;
            };
            claimed.next = id;
            if seen == count.saturating_mul(10)
                || claimed.entries.len() + claimed.deleted.len() == count
            {
                return claimed;
            }
            seen += 1;
            if self.log.get(id).is_none() {
                claimed.deleted.push(id);
            }
            claimed.entries.extend(self.claim(consumer, std::iter::once(id), claim, now));
            let Some(next) = id.next() else {
                claimed.next = Id::ZERO;
                return claimed;
            };
            claimed.next = next;
        }
    }
}
