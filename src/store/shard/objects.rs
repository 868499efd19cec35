//! Changes of collections, in a cell or outside.

use super::super::Budget;
use super::super::access::LazyValue;
use super::super::content::Content;
use super::super::effect::Effect;
use super::super::events::Classes;
use super::super::eviction::Touch;
use super::super::journal::Extent;
use super::super::meta::list;
use super::super::object::AnyObject;
use super::super::tags::Name;
use super::super::value::ValueRef;
use super::{Event, Shard};
use crate::collections::{Collection, Due, Object};

/// Number of hashes, and of fields of each, that [`Shard::clean`] looks at.
const CLEANED_MAX: usize = 16;
/// Maximum number of expired fields that a write removes from its hash.
const EXPIRED_BEFORE_CHANGE_MAX: usize = 256;

impl Shard {
    /// Changes a collection, and removes it if it is empty afterwards. Returns the result of `change`, which is `None`
    /// if the value is of another type, and the number of bytes that the entry took before. `is_access` tells whether
    /// the change counts as an access.
    pub(in crate::store) fn alter<T>(
        &mut self,
        name: Name<'_>,
        handle: u32,
        is_access: bool,
        now: u64,
        budget: &Budget,
        change: impl FnOnce(&mut AnyObject) -> Option<(T, Effect)>,
    ) -> Option<(T, usize)> {
        self.tell_moments(Event::WillChange, (name.hash, handle), budget);
        let was_compressed = self.entries.is_lazy(handle);
        let handle = if was_compressed { self.expand(name, handle, now, budget)? } else { handle };
        let cell = self.entries.arena.size(handle);
        let (done, is_vacant, outside) = match self.entries.unpack(handle, &mut self.buffer) {
            Some(mut object) => {
                let done = change(&mut object);
                if is_access && done.is_some() {
                    self.touch(handle, Touch::Change, now, budget);
                }
                let is_vacant = object.is_vacant();
                let is_same = self.entries.holds(handle, &object);
                if is_vacant || is_same || done.is_none() {
                    self.buffer = object.into_buffer();
                    // Writing the same value again is a change to clients that watch the key, as in Redis.
                    if let Some((_, effect)) = done.as_ref().filter(|_| !is_vacant) {
                        self.affected(name, *effect);
                    }
                } else {
                    let expires_at = self.entries.expires_at(handle);
                    self.write_object(name, Some(handle), object, expires_at, now, budget);
                    let db = || self.tags.db(name.tag);
                    self.followers.journal.narrow(name.hash, db, Extent::InPlace);
                }
                (done?.0, is_vacant, 0)
            }
            None => {
                let change = |object: &mut AnyObject| (change(object), object.is_vacant());
                let ((done, is_vacant), outside) =
                    self.alter_large(name, handle, budget, change)?;
                let (done, effect) = done?;
                if is_access {
                    self.touch(handle, Touch::Change, now, budget);
                }
                self.affected(name, effect);
                (done, is_vacant, outside)
            }
        };
        if is_vacant {
            self.remove(handle, Some(name.hash), budget);
        } else if was_compressed {
            self.compress_again(name.hash, name.tag, now, budget);
        }
        Some((done, cell + outside))
    }

    /// Changes a collection outside the cells. Also returns the number of bytes that it took there before.
    fn alter_large<T>(
        &mut self,
        name: Name<'_>,
        handle: u32,
        budget: &Budget,
        change: impl FnOnce(&mut AnyObject) -> T,
    ) -> Option<(T, usize)> {
        let ((needed, done, next), [before, after]) = self.entries.change(handle, |object| {
            let needed = object.next_upkeep().is_some();
            (needed, change(object), object.next_upkeep())
        })?;
        if after != before {
            let list = self.entries.list(handle);
            self.eviction.order.recharge(list, before, after);
            self.charge(budget);
        }
        if needed || next.is_some() {
            self.note_upkeep(name, next, budget);
        }
        Some((done, before))
    }

    /// Writes a key; `found` is its current entry, if any. Keeps the memory of a packed collection for the next one.
    pub(in crate::store) fn write_object(
        &mut self,
        name: Name<'_>,
        found: Option<u32>,
        object: AnyObject,
        expires_at: u64,
        now: u64,
        budget: &Budget,
    ) {
        let (Name { hash, tag, key }, next) = (name, object.next_upkeep());
        let mut object = Some(object);
        let value = self.entries.prepare_object(key, &mut object);
        let content = Content { tag, key, value, expires_at };
        match found {
            Some(handle) => self.replace(hash, handle, content, now, budget),
            None => self.insert(hash, content, now, budget),
        }
        self.buffer = object.map_or_else(Vec::new, AnyObject::into_buffer);
        if next.is_some() {
            self.note_upkeep(name, next, budget);
        }
    }

    /// Returns the upkeep that a value needs next, if it is a collection that does.
    pub(in crate::store) fn next_upkeep(&self, handle: u32) -> Option<Due> {
        // For most strings, the header is enough.
        if !self.entries.meta(handle).may_be_collection() {
            return None;
        }
        // One that does is not compressed.
        match self.entries.lazy(handle) {
            LazyValue::Plain(ValueRef::Collection(collection)) => collection.next_upkeep(),
            LazyValue::Cold(cold) => cold.next_upkeep(),
            LazyValue::Plain(_) | LazyValue::Compressed(_) => None,
        }
    }

    /// Records the upkeep that a collection needs next.
    pub(in crate::store) fn note_upkeep(
        &mut self,
        name: Name<'_>,
        next: Option<Due>,
        budget: &Budget,
    ) {
        self.upkeep.set(name, next);
        self.charge(budget);
    }

    /// Forgets the upkeep of a value that is about to be replaced or removed. Returns whether it needed any; then the
    /// caller must charge the budget.
    #[inline]
    pub(in crate::store) fn end_upkeep(&mut self, handle: u32) -> bool {
        let ends = !self.upkeep.is_empty() && self.next_upkeep(handle).is_some();
        if ends {
            let (hash, tag) = (self.entries.hash(handle), self.entries.meta(handle).tag());
            self.upkeep.set(Name { hash, tag, key: self.entries.key(handle) }, None);
        }
        ends
    }

    /// Frees a part of what was removed from a collection, or fields that have expired, in 0.1 ms or so. Returns whether
    /// there was anything to do.
    pub(in crate::store) fn clean(&mut self, now: u64, budget: &Budget) -> bool {
        let is_due = self.upkeep.next_time().is_some_and(|time| time <= budget.horizon.limit(now));
        if is_due {
            self.as_server(|shard| {
                shard.maintain_collections(now, CLEANED_MAX, budget);
            });
        }
        is_due
    }

    /// Removes expired fields of hashes, and a part of what was removed from a sorted set or from the groups of a
    /// stream; from at most `most` keys. Returns whether there may be more.
    pub(in crate::store) fn maintain_collections(
        &mut self,
        now: u64,
        most: usize,
        budget: &Budget,
    ) -> bool {
        let (now, mut is_cleaned_up) = (budget.horizon.limit(now), false);
        for _ in 0..most {
            // A smaller hash may need a cell of another size.
            if !self.entries.arena.has_free_runs() {
                return false;
            }
            let Some((tag, key)) = self.upkeep.due(now) else { return false };
            let name = Name { hash: self.parts.hasher.hash(&key), tag, key: &key };
            if self.tags.db(tag).is_none() {
                // Its database was flushed: `sweep_dead` removes and counts it.
                self.upkeep.set(name, None);
                continue;
            }
            let found = self.index.find(name.hash, |handle| self.entries.is(handle, tag, &key));
            if let Some(handle) = found.filter(|&it| self.entries.is_cold(it)) {
                self.ask_for_expiry(name, handle, now);
                continue;
            }
            let value = found.and_then(|handle| Some((handle, self.entries.lazy(handle).plain()?)));
            if let Some((
                handle,
                ValueRef::Collection(Collection::Zset(_) | Collection::Stream(_)),
            )) = value
            {
                if is_cleaned_up {
                    return true;
                }
                is_cleaned_up = true;
                self.clean_up_collection(name, handle, now, budget);
                continue;
            }
            if !found.is_some_and(|handle| self.expire_fields(name, handle, now, most, budget)) {
                self.upkeep.set(name, None);
            }
        }
        true
    }

    /// Removes expired fields before a hash is changed. Otherwise, they would vanish without a notification, and if there
    /// are no others, the new fields would inherit the TTL of the key. Returns the entry of the key afterwards.
    #[cold]
    pub(in crate::store) fn expire_before_change(
        &mut self,
        name: Name<'_>,
        handle: u32,
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        let is_due = self.next_upkeep(handle).is_some_and(|due| due.is_expiry && due.at <= now);
        if !is_due || !self.entries.arena.has_free_runs() {
            return Some(handle);
        }
        self.as_server(|shard| {
            shard.expire_fields(name, handle, now, EXPIRED_BEFORE_CHANGE_MAX, budget);
        });
        self.index.find(name.hash, |handle| self.entries.is(handle, name.tag, name.key))
    }

    /// Removes at most `most` expired fields, and the key with its last field. Returns false if the value is no hash.
    fn expire_fields(
        &mut self,
        name: Name<'_>,
        handle: u32,
        now: u64,
        most: usize,
        budget: &Budget,
    ) -> bool {
        if self.entries.list(handle) == list::COLD && !self.entries.is_cold(handle) {
            // The hash may be on its way to disk, with the fields that expire here.
            self.eviction.undo_demotion(&mut self.entries, handle);
        }
        let journaled = self.tags.db(name.tag).filter(|_| !self.followers.journal.is_empty());
        if let Some(db) = journaled {
            self.explain((db, name.key), None, now, false, budget);
        }
        let notified = self.tags.db(name.tag).filter(|_| self.parts.events.wants_fields());
        let mut removed = Vec::new();
        let expired = self.alter(name, handle, false, now, budget, |object| {
            let Object::Hash(hash) = object.collection_mut()? else { return None };
            let fields = hash.expire_due(now, most, |field| {
                removed.extend(journaled.or(notified).map(|_| field.to_vec()));
            });
            Some(((fields, hash.as_ref().len()), Effect::of(fields > 0)))
        });
        let Some(((fields, left), _)) = expired else { return false };
        if let Some(db) = journaled {
            let mut words = vec![b"HDEL", name.key];
            words.extend(removed.iter().map(Vec::as_slice));
            self.explain((db, name.key), Some(&words), now, false, budget);
        }
        self.stats.expired_fields += fields as u64;
        self.notify(Classes::HASH, "hexpired", name.tag, name.key);
        if let Some(db) = notified {
            let fields: Vec<_> = removed.iter().map(Vec::as_slice).collect();
            self.parts.events.publish_fields("hexpired", db, name.key, &fields);
        }
        if left == 0 {
            self.notify(Classes::GENERIC, "del", name.tag, name.key);
        }
        true
    }

    /// Frees a part of what was removed from a sorted set or a stream. To clients, this is no change.
    fn clean_up_collection(&mut self, name: Name<'_>, handle: u32, now: u64, budget: &Budget) {
        let left = self.alter_large(name, handle, budget, |object| {
            match object.collection_mut()? {
                Object::Zset(zset) => zset.clean_up(),
                Object::Stream(stream) => stream.clean_up(),
                _ => {}
            }
            object.next_upkeep()
        });
        // Others that are due come first the next time.
        let next = left.and_then(|(next, _)| next).map(|due| Due { at: now, ..due });
        self.upkeep.set(name, next);
        self.charge(budget);
    }
}
