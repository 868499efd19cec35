//! The shards that one command or transaction has locked, and the operations that handlers use.

mod atomic;
mod carrying;
mod cold;
mod compress;
mod copies;
mod exempt;
mod extensions;
mod journal;
mod locks;
mod moves;
mod objects;
mod patch;
mod rehash;
mod room;
mod scan;
mod slots;
mod stored;
mod survey;
mod totals;
mod undo;
mod walk;

pub(crate) use copies::{Counting, REPORT_BYTES_MAX};
pub(crate) use exempt::{Bound, Leaves};
pub use locks::LockSet;
pub(crate) use patch::Patch;
pub(crate) use scan::{SlotCursor, SlotWalk};
pub(crate) use stored::Stored;
pub(crate) use undo::UndoLog;
pub(crate) use walk::RandomKey;
pub(crate) use walk::{Glimpse, Visitor};

use super::access::{Access, Expiry, KeyView, Outline};
use super::content::{Content, Input};
use super::effect::Effect;
use super::error::Error;
use super::events::Classes;
use super::eviction::Touch;
use super::hash::KnownKey;
use super::reaper::Garbage;
use super::shard::{Fetch, changed};
use super::usage::{Key, Use};
use super::value::{Form, Str, ValueType};
use super::{PrefetchStage, SHARDS, Shard, Store, indexes, shard_index};
use crate::collections::Kind;
use atomic::Deferred;
use bytes::BytesMut;
use locks::MultiShardGuard;
use parking_lot::MutexGuard;
use std::mem::ManuallyDrop;

/// The locked shards of a store, a selected database, and the time.
pub struct Keyspace<'a> {
    store: Option<&'a Store>,
    /// The locked shards, by index. [`Keyspace::release`] drops them by the bit set, which is cheaper.
    guards: ManuallyDrop<[Option<MutexGuard<'a, Shard>>; SHARDS]>,
    /// The same as a bit set.
    locked: u32,
    /// The right to lock several; given back after they are unlocked.
    several: Option<MultiShardGuard<'a>>,
    /// The key of the current command, which often looks it up several times.
    known: KnownKey,
    /// Its hash, unless the command has several keys or none.
    only_key: Option<u64>,
    /// The entry of that key, from [`Keyspace::is_hot`] until the command first uses the shard: then entries may move.
    hot_entry: Option<u32>,
    /// What was evicted from other shards, to be freed when these are unlocked.
    garbage: Vec<Garbage>,
    /// When room was made last, some shards were skipped because others had locked them.
    pub(crate) has_skipped: bool,
    /// Writes belong to an operation that must complete: they are not refused for lack of memory.
    pub(crate) admits_all: bool,
    /// Writes that do not fit are refused, whatever the policy.
    pub(crate) forbids_eviction: bool,
    /// Writes copy keys from a file or another node, so the ceiling of exempt keys does not apply.
    pub(crate) is_copying: bool,
    /// The keys that were evicted to make room for writes.
    pub(crate) evicted: u64,
    /// Writes do not remove expired fields first, as records of the journal do that.
    pub(crate) is_replaying: bool,
    /// Commands publish no events: they stand in for another one.
    pub(crate) is_muted: bool,
    /// Set while a script or transaction runs.
    deferred: Option<Deferred>,
    /// The database that keys are looked up in.
    pub(crate) db: u8,
    /// The time, in milliseconds since 1970.
    pub(crate) now: u64,
    /// Reads do not count as use.
    pub(crate) is_quiet: bool,
    pub(crate) counting: Counting,
    /// The client whose commands change the keys, if it tracks keys; otherwise 0.
    writer: u64,
}

impl<'a> Keyspace<'a> {
    /// Creates a keyspace without locked shards. `several` must be given if it will wait for more than one.
    #[inline]
    fn new(
        store: Option<&'a Store>,
        several: Option<MultiShardGuard<'a>>,
        db: u8,
        now: u64,
    ) -> Self {
        Keyspace {
            store,
            guards: ManuallyDrop::new([const { None }; SHARDS]),
            locked: 0,
            several,
            known: KnownKey::NONE,
            only_key: None,
            hot_entry: None,
            garbage: Vec::new(),
            has_skipped: false,
            forbids_eviction: false,
            is_copying: false,
            evicted: 0,
            admits_all: false,
            is_replaying: false,
            is_muted: false,
            deferred: None,
            db,
            now,
            is_quiet: false,
            counting: Counting::Here,
            writer: 0,
        }
    }

    /// Adds a locked shard.
    #[inline]
    fn add(&mut self, index: usize, shard: MutexGuard<'a, Shard>) {
        self.guards[index] = Some(shard);
        self.locked |= 1 << index;
    }

    /// Returns whether the shard of the key with this hash is locked.
    #[inline]
    pub(crate) fn holds(&self, hash: u64) -> bool {
        self.guards[shard_index(hash)].is_some()
    }

    /// Returns whether the shard of a key is locked.
    #[cfg(test)]
    pub(crate) fn holds_key(&self, key: &[u8]) -> bool {
        self.store.is_some_and(|store| self.holds(store.hash(key)))
    }

    /// Switches to another request for one key, whose shard is locked and whose hash is known.
    #[inline]
    pub(crate) fn switch_to(&mut self, db: u8, now: u64, key: &[u8], hash: u64) {
        (self.db, self.now) = (db, now);
        self.set_key(key, hash);
    }

    /// Unlocks all shards, then frees what takes long.
    #[inline(always)]
    pub(crate) fn release(&mut self) {
        // Mostly, one shard is locked and has nothing to free.
        if let Some(store) = self.store
            && self.locked.is_power_of_two()
        {
            let guard = &mut self.guards[self.locked.trailing_zeros() as usize % SHARDS];
            if let Some(mut shard) = guard.take_if(|shard| shard.garbage.is_empty()) {
                (shard.followers.writer, self.locked) = (0, 0);
                store.waits.release(shard);
            }
        }
        if self.locked != 0 || self.several.is_some() || !self.garbage.is_empty() {
            self.unlock();
        }
    }

    fn unlock(&mut self) {
        let mut garbage = std::mem::take(&mut self.garbage);
        for index in indexes(std::mem::take(&mut self.locked)) {
            if let Some((store, mut shard)) = self.store.zip(self.guards[index].take()) {
                shard.followers.writer = 0;
                if !shard.garbage.is_empty() {
                    shard.entries.compressed.segments.forget_fetched();
                    garbage.append(&mut shard.garbage);
                }
                store.waits.release(shard);
            }
        }
        self.several = None;
        if let Some(store) = self.store.filter(|_| !garbage.is_empty()) {
            store.free(garbage);
        }
    }

    /// Prefetches what a lookup of the key with this hash will need, if its shard is locked. Returns whether another
    /// step is useful.
    #[inline(always)]
    pub(crate) fn prefetch(&self, hash: u64, what: PrefetchStage) -> bool {
        let shard = self.guards[shard_index(hash)].as_ref();
        shard.is_some_and(|shard| shard.prefetch(hash, what))
    }

    /// Returns the hash of a key, if this server has a store.
    #[inline(always)]
    pub(crate) fn hash(&self, key: &[u8]) -> Option<u64> {
        self.known.hash_of(key).or_else(|| self.store.map(|store| store.hash(key)))
    }

    /// Switches to a command with only this key.
    #[inline]
    pub fn set_key(&mut self, key: &[u8], hash: u64) {
        self.known.set(key, hash);
        (self.only_key, self.hot_entry) = (Some(hash), None);
    }

    /// Switches to a command that may write to all locked shards.
    pub(crate) fn clear_key(&mut self) {
        (self.only_key, self.hot_entry) = (None, None);
    }

    /// Creates the keyspace of a server that holds no keys: a coordinator.
    pub(crate) fn nowhere(db: u8, now: u64) -> Self {
        Keyspace::new(None, None, db, now)
    }

    /// Returns the store that these shards belong to, if this server has one.
    pub(crate) fn store(&self) -> Option<&'a Store> {
        self.store
    }

    /// Looks up the value and metadata of a key.
    pub(crate) fn view(&mut self, key: &[u8], access: Access) -> Option<KeyView<'_>> {
        let (now, budget) = (self.now, &self.store?.budget);
        self.access::<true>(key, access).map(|(shard, handle)| shard.view(handle, now, budget))
    }

    /// Does the same, but decompresses and reads nothing.
    pub(crate) fn outline(&mut self, key: &[u8], access: Access) -> Option<Outline<'_>> {
        let (now, budget) = (self.now, &self.store?.budget);
        self.access::<false>(key, access).map(|(shard, handle)| shard.outline(handle, now, budget))
    }

    /// Returns the shard and the entry of a key, and counts the access.
    #[inline(always)]
    fn access<const NEEDS_VALUE: bool>(
        &mut self,
        key: &[u8],
        access: Access,
    ) -> Option<(&mut Shard, u32)> {
        let (store, hash, db, now) = self.prepare(key);
        let (budget, is_quiet, counting) = (&store.budget, self.is_quiet, self.counting);
        let shard = self.shard(hash);
        let mut found = shard.find_to_read(hash, db, key, now, budget);
        if NEEDS_VALUE {
            let why = if access == Access::Read {
                Fetch::Read { is_use: !is_quiet }
            } else {
                Fetch::Look
            };
            found = found.and_then(|handle| shard.fetch(handle, why, now, budget));
        }
        let is_counted = !matches!(access, Access::Write | Access::Measure);
        if is_counted && counting == Counting::AtPrimary {
            shard.report_read(Key { db, name: key, hash }, found.is_some(), (access, is_quiet));
            return found.map(|handle| (shard, handle));
        }
        if is_counted && counting == Counting::Here {
            let what = if found.is_some() { Use::Hit } else { Use::Miss };
            if what == Use::Miss && access != Access::Inspect {
                store.events.notify(Classes::MISS, "keymiss", db, key);
            }
            *match what {
                Use::Hit => &mut shard.stats.hits,
                _ => &mut shard.stats.misses,
            } += 1;
            let key = Key { db, name: key, hash };
            match access {
                Access::Read => shard.record_access(key, what, found, now, budget),
                _ => shard.note_peek(key, what),
            }
        }
        let handle = found?;
        if matches!(access, Access::Read | Access::Write) && !is_quiet {
            shard.touch(handle, Touch::Read, now, budget);
        }
        Some((shard, handle))
    }

    /// Returns the string of a key that is read.
    ///
    /// # Errors
    /// The value is of another type.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Str<'_>>, Error> {
        let (store, now) = (self.store, self.now);
        let found = self.look_up(key).zip(store);
        found
            .map(|((shard, handle), store)| shard.read_string(handle, now, &store.budget))
            .transpose()
    }

    /// Returns the string of a key that is about to be changed; as [`Keyspace::view`] does, with [`Access::Write`].
    ///
    /// # Errors
    /// The value is of another type.
    pub(crate) fn get_to_change(&mut self, key: &[u8]) -> Result<Option<Str<'_>>, Error> {
        let is_quiet = self.is_quiet;
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        let Some(handle) = shard.find_value(hash, db, key, now, &store.budget) else {
            return Ok(None);
        };
        if !is_quiet {
            shard.touch(handle, Touch::Read, now, &store.budget);
        }
        if shard.entries.is_lazy(handle) {
            return shard.entries.open(handle).string().map(Some);
        }
        shard.entries.string(handle).map(Some)
    }

    /// Returns the shard and the entry of a key that is read.
    #[inline(always)]
    fn look_up(&mut self, key: &[u8]) -> Option<(&mut Shard, u32)> {
        let (is_quiet, counting, hot_entry) = (self.is_quiet, self.counting, self.hot_entry);
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        debug_assert!(hot_entry.is_none() || hot_entry == shard.live_entry(hash, db, key, now));
        let found = match hot_entry {
            None => shard.find_to_read(hash, db, key, now, &store.budget),
            known => known,
        };
        let why = Fetch::Read { is_use: !is_quiet };
        let found = found.and_then(|handle| shard.fetch(handle, why, now, &store.budget));
        if counting != Counting::Here {
            if counting == Counting::AtPrimary {
                let key = Key { db, name: key, hash };
                shard.report_read(key, found.is_some(), (Access::Read, is_quiet));
            }
            return found.map(|handle| (shard, handle));
        }
        let Some(handle) = found else {
            shard.stats.misses += 1;
            shard.record_access(Key { db, name: key, hash }, Use::Miss, None, now, &store.budget);
            store.events.notify(Classes::MISS, "keymiss", db, key);
            return None;
        };
        shard.stats.hits += 1;
        shard.record_access(
            Key { db, name: key, hash },
            Use::Hit,
            Some(handle),
            now,
            &store.budget,
        );
        if !is_quiet {
            shard.touch(handle, Touch::Read, now, &store.budget);
        }
        Some((shard, handle))
    }

    /// Has the locked shards note from now on when their keys change.
    pub(crate) fn keep_ages(&mut self) {
        self.guards.iter_mut().flatten().for_each(|shard| shard.keep_ages());
    }

    /// Returns a time since which a key with this hash has not changed, if one is known.
    pub(crate) fn unchanged_since(&mut self, key: &[u8], hash: u64) -> Option<std::time::Instant> {
        let (db, now) = (self.db, self.now);
        self.shard(hash).unchanged_since((hash, db, key), now)
    }

    /// Returns whether a key exists. Does not count as an access.
    pub fn contains(&mut self, key: &[u8]) -> bool {
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        shard.find(hash, db, key, now, &store.budget).is_some()
    }

    /// Sets a key.
    ///
    /// # Errors
    /// `OOM` if the value alone is larger than the memory limit, or its shard has no cell left; then nothing
    /// is changed.
    pub fn put(&mut self, key: &[u8], value: Str<'_>, expiry: Expiry) -> Result<(), Error> {
        self.put_as(key, value, expiry, Form::Natural)
    }

    /// Sets a key to a value of this form.
    ///
    /// # Errors
    /// As [`Keyspace::put`].
    #[inline]
    pub(crate) fn put_as(
        &mut self,
        key: &[u8],
        value: Str<'_>,
        expiry: Expiry,
        form: Form,
    ) -> Result<(), Error> {
        let (store, hash, db, now) = self.prepare(key);
        let budget = &store.budget;
        if !budget.could_hold(value.len() + key.len()) && !self.admits_all {
            return Err(Error::OutOfMemory);
        }
        let crowded = store.pool.is_crowded();
        let shard = self.shard(hash);
        if crowded {
            shard.reclaim_runs(now, budget);
        }
        let found = shard.find(hash, db, key, now, budget);
        let expires_at = match (expiry, found) {
            (Expiry::At(at), _) => at,
            (Expiry::Keep, Some(handle)) => shard.entries.expires_at(handle),
            (Expiry::Keep | Expiry::Never, _) => 0,
        };
        let bytes = key.len() + value.len();
        if crowded && !shard.has_cell_for(key.len(), value.len(), expires_at != 0) {
            return Err(Error::ShardFull);
        }
        let (tag, value) = (shard.tags.of(db), Input::Str { value, slack: 0, form });
        shard.set(hash, found, Content { tag, key, value, expires_at }, now, budget);
        shard.note_write(Key { db, name: key, hash }, bytes, now, budget);
        Ok(())
    }

    /// Changes a string in place, starting from an empty one if there is none; the expiry stays. `new_len` is its
    /// maximum length afterwards. Returns the result of `change`.
    ///
    /// # Errors
    /// The value is of another type; or `OOM` if the new one alone is larger than the memory limit, or its
    /// shard has no cell left. Then nothing is changed.
    pub(crate) fn modify<T>(
        &mut self,
        key: &[u8],
        new_len: usize,
        change: impl FnOnce(&mut BytesMut) -> T,
    ) -> Result<T, Error> {
        self.try_modify(key, new_len, |bytes| (change(bytes), Effect::Value))
    }

    /// Does the same as [`Keyspace::modify`], but `change` may leave the string as it was: it also returns its effect.
    ///
    /// # Errors
    /// As [`Keyspace::modify`].
    pub(crate) fn try_modify<T>(
        &mut self,
        key: &[u8],
        new_len: usize,
        change: impl FnOnce(&mut BytesMut) -> (T, Effect),
    ) -> Result<T, Error> {
        let (store, hash, db, now) = self.prepare(key);
        let budget = &store.budget;
        if !budget.could_hold(new_len + key.len()) && !self.admits_all {
            return Err(Error::OutOfMemory);
        }
        let crowded = store.pool.is_crowded();
        let shard = self.shard(hash);
        if crowded {
            shard.reclaim_runs(now, budget);
        }
        let found = shard.find_value(hash, db, key, now, budget);
        if crowded && !shard.has_cell_for_change(found, key, new_len) {
            return Err(Error::ShardFull);
        }
        if let Some(handle) = found {
            if shard.entries.lazy(handle).kind() != Kind::String {
                return Err(Error::WrongType);
            }
            shard.touch(handle, Touch::Change, now, budget);
            let answer = shard.modify(hash, handle, new_len, now, budget, change);
            shard.note_write(Key { db, name: key, hash }, key.len() + new_len, now, budget);
            return Ok(answer);
        }
        let mut bytes = BytesMut::new();
        let (answer, _) = change(&mut bytes);
        let slack = bytes.capacity() - bytes.len();
        let bytes = bytes.freeze();
        let tag = shard.tags.of(db);
        let content = Content { tag, key, value: changed(&bytes, slack), expires_at: 0 };
        shard.insert(hash, content, now, budget);
        shard.note_write(Key { db, name: key, hash }, key.len() + new_len, now, budget);
        Ok(answer)
    }

    /// Sets when a key expires. Returns whether the key is there.
    ///
    /// # Errors
    /// `OOM` if its shard has no cell left for an entry with an expiry time, or a value on disk would have to stay in
    /// memory and has no room there; then nothing is changed.
    pub(crate) fn expire(&mut self, key: &[u8], expiry: Expiry) -> Result<bool, Error> {
        let (store, hash, db, now) = self.prepare(key);
        let budget = &store.budget;
        let crowded = store.pool.is_crowded();
        let may_refuse = !self.admits_all && !self.is_copying;
        let shard = self.shard(hash);
        if crowded {
            shard.reclaim_runs(now, budget);
        }
        let mut found = shard.find(hash, db, key, now, budget);
        // A value must not stay on disk if its key can no longer be evicted.
        let is_protected = |handle| {
            !store.tier.may_evict(false)
                || shard.is_covered_as(handle, !shard.entries.is_plain_string(handle))
        };
        if expiry == Expiry::Never && found.is_some_and(is_protected) {
            let cold = found.and_then(|handle| shard.entries.cold(handle)).filter(|_| may_refuse);
            if cold.is_some_and(|cold| !store.tier.can_protect(budget, cold.bytes())) {
                return Err(Error::OutOfMemory);
            }
            found = found.and_then(|handle| shard.fetch(handle, Fetch::Keep, now, budget));
        }
        let Some(handle) = found else { return Ok(false) };
        if crowded && !shard.has_cell_for_expiry(handle, expiry) {
            return Err(Error::ShardFull);
        }
        match expiry {
            Expiry::Keep => {}
            Expiry::Never => shard.set_expiry(hash, handle, 0, now, budget),
            Expiry::At(at) if at <= now => shard.remove(handle, Some(hash), budget),
            Expiry::At(at) => shard.set_expiry(hash, handle, at, now, budget),
        }
        if store.usage.is_tracked(hash) {
            let key = Key { db, name: key, hash };
            match expiry {
                Expiry::Keep => {}
                Expiry::Never => store.usage.track_expiry(key, 0),
                Expiry::At(at) if at <= now => store.usage.track_removal(key),
                Expiry::At(at) => store.usage.track_expiry(key, at),
            }
        }
        Ok(true)
    }

    /// Removes a key. Returns whether it existed.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        let found = shard.find(hash, db, key, now, &store.budget);
        if let Some(handle) = found {
            shard.remove(handle, Some(hash), &store.budget);
        }
        // For the statistics it is deleted even if it was evicted before.
        if store.usage.is_tracked(hash) {
            store.usage.track_removal(Key { db, name: key, hash });
        }
        found.is_some()
    }

    /// Returns whether events of a class are published. If not, callers need not determine which events there are.
    #[inline]
    pub(crate) fn notifies(&self, class: Classes) -> bool {
        self.store.is_some_and(|store| store.events.wants(class))
    }

    /// Returns whether events of any class are published.
    #[inline]
    pub(crate) fn has_notifications(&self) -> bool {
        self.notifies(Classes::BY_KEY | Classes::BY_EVENT | Classes::WITH_FIELDS)
    }

    /// Publishes an event of a key, if its class is enabled.
    #[inline]
    pub(crate) fn notify(&self, class: Classes, event: &str, key: &[u8]) {
        if let Some(store) = self.store.filter(|_| !self.is_muted) {
            store.events.notify(class, event, self.db, key);
        }
    }

    /// Returns whether [`Keyspace::notify_fields`] needs the fields.
    #[inline]
    pub(crate) fn notifies_fields(&self) -> bool {
        self.store.is_some_and(|store| store.events.wants_fields())
    }

    /// Publishes an event of a hash's fields, and that the key was deleted if `hdel` has left none.
    #[inline]
    pub(crate) fn notify_fields<'f>(
        &mut self,
        event: &str,
        key: &[u8],
        fields: impl IntoIterator<Item = &'f [u8]>,
    ) {
        self.notify(Classes::HASH, event, key);
        if let Some(store) = self.store.filter(|_| self.notifies_fields() && !self.is_muted) {
            store.events.publish_fields(event, self.db, key, &Vec::from_iter(fields));
        }
        if event == "hdel" && self.notifies(Classes::GENERIC) && !self.contains(key) {
            self.notify(Classes::GENERIC, "del", key);
        }
    }

    /// Returns the type of a key whose value is about to be replaced, if [`Keyspace::notify_overwritten`] needs that.
    #[inline]
    pub(crate) fn overwritten(&mut self, key: &[u8]) -> Option<ValueType> {
        self.notifies(Classes::OVERWRITTEN | Classes::TYPE_CHANGED).then(|| self.kind_of(key))?
    }

    #[cold]
    fn kind_of(&mut self, key: &[u8]) -> Option<ValueType> {
        self.outline(key, Access::Measure).map(|it| it.value.kind())
    }

    /// Publishes that a value of the type `before` was replaced.
    #[inline]
    pub(crate) fn notify_overwritten(&mut self, before: Option<ValueType>, key: &[u8]) {
        if before.is_some() {
            self.notify(Classes::OVERWRITTEN, "overwritten", key);
            if self.kind_of(key) != before {
                self.notify(Classes::TYPE_CHANGED, "type_changed", key);
            }
        }
    }

    /// Publishes that elements were removed from a collection, and that the key was deleted if none are left.
    #[inline]
    pub(crate) fn notify_removed(&mut self, class: Classes, event: &str, key: &[u8]) {
        self.notify(class, event, key);
        if self.notifies(Classes::GENERIC) && !self.contains(key) {
            self.notify(Classes::GENERIC, "del", key);
        }
    }

    /// Returns what an operation on `key` needs: the store, the hash, the database and the time.
    ///
    /// # Panics
    /// On a server without a store, which must not run handlers with keys.
    #[inline(always)]
    fn prepare(&self, key: &[u8]) -> (&'a Store, u64, u8, u64) {
        #[allow(clippy::expect_used, reason = "a route that forgot to lock is a bug, not an input")]
        let (store, hash) =
            self.store.zip(self.hash(key)).expect("handlers with keys run only on nodes");
        (store, hash, self.db, self.now)
    }

    #[inline]
    fn shard(&mut self, hash: u64) -> &mut Shard {
        self.hot_entry = None;
        let shard = self.guards[shard_index(hash)].as_mut();
        #[allow(clippy::expect_used, reason = "a route that forgot to lock is a bug, not an input")]
        let shard = shard.expect("the shard of every declared key is locked");
        shard.followers.writer = self.writer;
        shard
    }
}

impl Drop for Keyspace<'_> {
    fn drop(&mut self) {
        self.release();
    }
}
