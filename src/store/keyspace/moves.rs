//! Moves and copies values to another key or database, and swaps databases.

use super::{Access, Bound, Keyspace};
use crate::store::content::{Content, Input};
use crate::store::entry::Taken;
use crate::store::meta::Meta;
use crate::store::shard::{Event, Fetch};
use crate::store::usage::Key;
use crate::store::{AnyObject, Error, Expiry, Form, Leaves, ValueRef};
use bytes::Bytes;

impl Keyspace<'_> {
    /// Moves a value to another key, overwriting what that holds. Returns whether the first key exists. The memory
    /// limit does not apply, as the value is already in memory.
    ///
    /// # Errors
    /// `OOM` if the shard of the new name has no cell left, or the key would become exempt beyond the ceiling; then
    /// nothing is changed.
    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<bool, Error> {
        self.carry(from, self.db, to)
    }

    /// Moves a key to another database, which must not have a key of that name. Returns whether the key exists.
    ///
    /// # Errors
    /// As [`Keyspace::rename`].
    pub(crate) fn move_to(&mut self, key: &[u8], db: u8) -> Result<bool, Error> {
        self.carry(key, db, key)
    }

    /// Moves the value of a key in the selected database to a key in any database.
    pub(crate) fn carry(&mut self, from: &[u8], db: u8, to: &[u8]) -> Result<bool, Error> {
        let (store, hash, home, now) = self.prepare(to);
        let (budget, crowded) = (&store.budget, store.pool.is_crowded());
        if crowded {
            self.shard(hash).reclaim_runs(now, budget);
        }
        // The record of a cold value has its key, and the new key may be exempt.
        let (_, from_hash, ..) = self.prepare(from);
        if let Some((_, handle)) = self.entry(from).filter(|(shard, it)| shard.is_live(*it, now)) {
            let shard = self.shard(from_hash);
            if shard
                .fetch(handle, Fetch::Keep, now, budget)
                .is_some_and(|it| shard.entries.is_cold(it))
            {
                return Err(Error::ShardFull);
            }
        }
        if Meta::for_lengths(to.len(), 0, 0, false, false).has_long_key() {
            self.make_room_to_expand(from)?;
        }
        let Some(view) = self.outline(from, Access::Write) else { return Ok(false) };
        if (home, from) == (db, to) {
            return Ok(true);
        }
        let (frequency, charged, expires) =
            (view.frequency, view.charged, view.expires_at.is_some());
        let string_len = view.value.plain().and_then(|it| Some(it.string().ok()?.len()));
        if self.is_near_ceiling(charged)
            && self.has_rules(|it| it.names(db, to))
            && !self.is_exempt(from)
        {
            self.check_bound(Bound::Ceiling, charged)?;
        }
        if crowded {
            let shard = self.shard(hash);
            let has_cell = match string_len {
                Some(len) => shard.has_cell_for(to.len(), len, expires),
                None => shard.has_cell_for_collection(),
            };
            if !has_cell {
                return Err(Error::ShardFull);
            }
        }
        let places = ((home, from, from_hash), (db, to, hash));
        let takers = self.takers(places.0, places.1);
        let taken = self.without(&takers, from_hash, |it| it.take_entry(from));
        let Some((taken, expires_at)) = taken else { return Ok(false) };
        match taken {
            Taken::Str { value, slack, form } => {
                let shard = self.shard(hash);
                let (found, tag) = (shard.find(hash, db, to, now, budget), shard.tags.of(db));
                let bytes = to.len() + value.len();
                let value = Input::Str { value: (&value).into(), slack, form };
                let content = Content { tag, key: to, value, expires_at };
                shard.set(hash, found, content, now, budget);
                shard.note_write(Key { db, name: to, hash }, bytes, now, budget);
            }
            Taken::Object(Some(object)) => {
                self.db = db;
                self.store_object(to, object, expires_at);
                self.db = home;
            }
            Taken::Object(None) | Taken::Cold(_) => {}
            Taken::Compressed(value) => {
                self.db = db;
                self.put_compressed(to, &value, expires_at);
                self.db = home;
                let bytes = to.len() + value.as_ref().len();
                self.shard(hash).note_write(Key { db, name: to, hash }, bytes, now, budget);
            }
        }
        if frequency.is_some() {
            self.db = db;
            self.note_uses(to, None, frequency);
            self.db = home;
        }
        self.report_carried(&takers, places, false);
        Ok(true)
    }

    /// Copies the value and the deadline of a key in the selected database to a key in any database. `form_of` gives the form
    /// of a string's copy. Returns whether the first key exists.
    ///
    /// # Errors
    /// There is no room for the copy.
    pub(crate) fn copy(
        &mut self,
        (from, access): (&[u8], Access),
        (db, to): (u8, &[u8]),
        form_of: impl FnOnce(&[u8], Form) -> Form,
    ) -> Result<bool, Error> {
        enum Copy {
            Str(Bytes, Form),
            Object(AnyObject),
        }
        let ((_, from_hash, home, _), (_, hash, ..)) = (self.prepare(from), self.prepare(to));
        let Some(view) = self.view(from, access) else { return Ok(false) };
        let copy = match view.value {
            ValueRef::Str(string) => {
                let form = form_of(&string, view.form);
                Copy::Str(view.copy(string), form)
            }
            ValueRef::Collection(collection) => Copy::Object(collection.to_object().into()),
            ValueRef::Extension(extension) => Copy::Object(extension.into()),
        };
        let form = if let Copy::Str(_, form) = copy { Some(form) } else { None };
        let (bytes, expires_at) = (view.charged + to.len(), view.expires_at);
        self.db = db;
        let room = self.make_room_for(to, Leaves::of(form, expires_at.is_some()), bytes);
        let put = room.and_then(|()| match copy {
            Copy::Str(value, form) => {
                self.put_as(to, (&value).into(), expires_at.map_or(Expiry::Never, Expiry::At), form)
            }
            Copy::Object(object) => self.put_any(to, object, expires_at.unwrap_or(0)),
        });
        self.db = home;
        put?;
        // Only now, since the source may have been evicted for its copy.
        let places = ((home, from, from_hash), (db, to, hash));
        let takers = self.takers(places.0, places.1);
        self.report_carried(&takers, places, true);
        Ok(true)
    }

    /// Removes a key. Returns its value and its expiry time, or 0.
    pub(super) fn take_entry(&mut self, key: &[u8]) -> Option<(Taken, u64)> {
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        let handle = shard.find(hash, db, key, now, &store.budget)?;
        shard.tell_moments(Event::WillChange, (hash, handle), &store.budget);
        let expires_at = shard.entries.expires_at(handle);
        let (list, charge) = (shard.entries.list(handle), shard.entries.charge(handle));
        shard.end_upkeep(handle);
        let taken = shard.entries.take(handle);
        shard.eviction.order.recharge(list, charge, shard.entries.charge(handle));
        shard.remove(handle, Some(hash), &store.budget);
        if store.usage.is_tracked(hash) {
            store.usage.track_removal(Key { db, name: key, hash });
        }
        Some((taken, expires_at))
    }

    /// Swaps two databases; all shards must be locked.
    pub(crate) fn swap(&mut self, a: u8, b: u8) {
        let Some(store) = self.store else { return };
        let now = self.now;
        self.close_changes();
        self.guards.iter_mut().flatten().for_each(|shard| shard.swap(a, b, now, &store.budget));
        self.record(|recorder| recorder.swap(a, b));
        store.usage.swapped(a, b);
        if store.budget.exemptions().is_some_and(|it| it.has_database(a) != it.has_database(b)) {
            store.tier.note_protection();
        }
        store.fills.void_if(|db, _| db == a || db == b);
        [a, b].into_iter().for_each(|db| store.events.replaced(Some(db)));
    }

    /// Sets the access history of a key that another server has recorded: seconds since the last use, and the LFU
    /// counter. The policy in force ignores what it does not use.
    pub(crate) fn note_uses(&mut self, key: &[u8], idle_s: Option<u64>, frequency: Option<u8>) {
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        let Some(handle) = shard.find(hash, db, key, now, &store.budget) else { return };
        // Under LFU, an idle time alone would make the counter of a new key decay.
        let has_idle = frequency.is_some() || !shard.eviction.policy().is_lfu();
        if let Some(idle_s) = idle_s.filter(|_| has_idle) {
            let parts = (&mut shard.entries, &shard.index);
            shard.eviction.set_idle(parts, (hash, handle), idle_s, now);
            shard.backlog.note_aged();
        }
        if let Some(frequency) = frequency {
            shard.eviction.set_frequency(&mut shard.entries, handle, frequency, now, &store.budget);
        }
    }

    /// Repeats a use of a key that the journal has recorded. The key stays even if it has expired.
    pub(crate) fn repeat_use(&mut self, key: &[u8], frequency: Option<u8>) {
        let (store, hash, _, now) = self.prepare(key);
        if let Some((_, handle)) = self.entry(key) {
            self.shard(hash).repeat_use(handle, frequency, now, &store.budget);
        }
    }
}
