//! Reading and changing collections.

use super::Keyspace;
use crate::collections::{Data, Kind, Object};
use crate::store::eviction::Touch;
use crate::store::large::{Large, is_slow_to_free};
use crate::store::tags::Name;
use crate::store::usage::Key;
use crate::store::{AnyObject, Effect, Error, Shard, ValueRef, Watch, shard_index};
use std::sync::Arc;

impl Keyspace<'_> {
    /// Returns the collection of a key that is read.
    ///
    /// # Errors
    /// The value is of another type.
    pub(crate) fn read<C: Data>(&mut self, key: &[u8]) -> Result<Option<C::Ref<'_>>, Error> {
        let (store, now) = (self.store, self.now);
        let Some(((shard, handle), store)) = self.look_up(key).zip(store) else { return Ok(None) };
        match shard.read(handle, now, &store.budget) {
            ValueRef::Collection(collection) => {
                C::of_ref(collection).map(Some).ok_or(Error::WrongType)
            }
            _ => Err(Error::WrongType),
        }
    }

    /// Returns the collection of a key that is about to be changed. Does not count as an access.
    ///
    /// # Errors
    /// The value is of another type.
    pub(crate) fn find<C: Data>(&mut self, key: &[u8]) -> Result<Option<C::Ref<'_>>, Error> {
        match self.open(key) {
            Some(ValueRef::Collection(collection)) => {
                C::of_ref(collection).map(Some).ok_or(Error::WrongType)
            }
            Some(_) => Err(Error::WrongType),
            None => Ok(None),
        }
    }

    /// Returns the values of several keys that are read together. A key may occur twice.
    pub(crate) fn read_all<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k [u8]> + Clone,
    ) -> Vec<Option<ValueRef<'_>>> {
        // First count the accesses and remove expired keys, which needs mutable access.
        let mut reads = Vec::new();
        for key in keys.clone() {
            if let Some((shard, handle)) = self.look_up(key) {
                shard.entries.compressed.close_together();
                if shard.entries.is_cold(handle) {
                    reads.push(shard.entries.compressed.segments.fetched.clone());
                }
            }
        }
        for key in keys.clone() {
            let (_, hash, ..) = self.prepare(key);
            if self.shard(hash).entries.compressed.is_in_use()
                && self.is_readable(key)
                && let Some((_, handle)) = self.entry(key)
            {
                self.shard(hash).entries.open_together(handle);
            }
        }
        let keyspace = &*self;
        // While writes are paused, expired keys are still there.
        let live = |key| {
            let (shard, handle) = keyspace.entry(key)?;
            let value = shard.is_live(handle, keyspace.now).then_some(handle);
            shard.entries.opened_together(value?)
        };
        keys.map(live).collect()
    }

    /// Adds a key to a watch.
    pub(crate) fn watch(&mut self, key: &[u8], watch: &Arc<Watch>) {
        // Remove the key now if it has expired: doing so later would touch the watch.
        self.contains(key);
        let (_, hash, db, _) = self.prepare(key);
        let shard = self.shard(hash);
        let tag = shard.tags.of(db);
        shard.followers.watched.add(tag, key, watch);
    }

    /// Prefetches what lookups of elements will read, if this key is a large collection in any database.
    /// Does nothing if somebody else has locked its shard.
    pub(crate) fn prefetch_elements<'e>(
        &self,
        key: &[u8],
        hash: u64,
        elements: impl Iterator<Item = &'e [u8]>,
    ) {
        let index = shard_index(hash);
        let own = self.guards[index].as_deref();
        let locked =
            self.store.filter(|_| own.is_none()).and_then(|store| store.shards[index].try_lock());
        if let Some(shard) = own.or(locked.as_deref())
            && let Some(handle) = shard.index.find(hash, |handle| shard.entries.key(handle) == key)
            && let Some(ValueRef::Collection(collection)) = shard.entries.lazy(handle).plain()
        {
            collection.prefetch(elements);
        }
    }

    /// Sets the client whose commands change the keys, or 0. Only a client that tracks keys needs to be known: it may
    /// not want to be notified of its own changes.
    pub(crate) fn set_writer(&mut self, client: u64) {
        self.writer = client;
    }

    /// Records that a client has read a key and must be notified when it changes.
    pub(crate) fn add_reader(&mut self, key: &[u8], reader: u32) {
        let (store, hash, ..) = self.prepare(key);
        self.shard(hash).add_reader(hash, key, reader, &store.budget);
    }

    /// Returns the number of elements of a key, or 0 if its value is of another type. Does not count as an access.
    pub(crate) fn elements(&mut self, key: &[u8], kind: Kind) -> usize {
        match self.open(key) {
            Some(ValueRef::Collection(collection)) if collection.kind() == kind => collection.len(),
            _ => 0,
        }
    }

    /// Returns the value of a key. Does not count as an access.
    pub(super) fn open(&mut self, key: &[u8]) -> Option<ValueRef<'_>> {
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        let handle = shard.find_value(hash, db, key, now, &store.budget)?;
        Some(shard.entries.open(handle))
    }

    /// Returns the shard and the entry of a key, even if it has expired.
    #[inline(always)]
    pub(super) fn entry(&self, key: &[u8]) -> Option<(&Shard, u32)> {
        let (_, hash, db, _) = self.prepare(key);
        let shard = self.guards[shard_index(hash)].as_deref()?;
        let tag = shard.tags.of(db);
        let found = shard.index.find(hash, |handle| shard.entries.is(handle, tag, key));
        found.map(|handle| (shard, handle))
    }

    /// Changes a collection, starting from an empty one if the key does not exist; removes it if it is empty
    /// afterwards. Returns the result of `change`, which counts as a change even if the value stays the same: see
    /// [`Keyspace::try_update`].
    ///
    /// # Errors
    /// The value is of another type, or the shard has no cell left. Then nothing is changed.
    pub(crate) fn update<C: Data, T>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut C) -> T,
    ) -> Result<T, Error> {
        self.try_update(key, |collection| (change(collection), Effect::Value))
    }

    /// Does the same as [`Keyspace::update`], but `change` may leave the collection as it was: it also returns its
    /// effect. Clients that watch or track the key are only notified of changes.
    ///
    /// # Errors
    /// As [`Keyspace::update`].
    pub(crate) fn try_update<C: Data, T>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut C) -> (T, Effect),
    ) -> Result<T, Error> {
        let done = self.update_if(key, true, change)?;
        // A missing key was created, so there is a result.
        done.ok_or(Error::WrongType)
    }

    /// Checks that a collection can be changed or created, and changes nothing.
    ///
    /// # Errors
    /// As [`Keyspace::update`].
    pub(crate) fn check_update<C: Data>(&mut self, key: &[u8]) -> Result<(), Error> {
        self.try_update(key, |_: &mut C| ((), Effect::None))
    }

    /// Does the same as [`Keyspace::try_update`], but does nothing if the key does not exist, unless `creates` is set.
    fn update_if<C: Data, T>(
        &mut self,
        key: &[u8],
        creates: bool,
        change: impl FnOnce(&mut C) -> (T, Effect),
    ) -> Result<Option<T>, Error> {
        let (store, hash, db, now) = self.prepare(key);
        let budget = &store.budget;
        let (crowded, keeps_expired) = (store.pool.is_crowded(), self.is_replaying);
        let shard = self.shard(hash);
        if crowded {
            shard.reclaim_runs(now, budget);
        }
        let mut found = shard.find_value(hash, db, key, now, budget);
        let name = Name { hash, tag: shard.tags.of(db), key };
        if !shard.upkeep.is_empty() && !keeps_expired {
            found = found.and_then(|handle| shard.expire_before_change(name, handle, now, budget));
        }
        if found.is_none() && !creates {
            return Ok(None);
        }
        if crowded && !shard.has_cell_for_collection() {
            return Err(Error::ShardFull);
        }
        let Some(handle) = found else {
            let mut buffer = std::mem::take(&mut shard.buffer);
            buffer.clear();
            let mut new = C::empty(buffer);
            let (done, _) = change(&mut new);
            let object = new.into_object();
            if object.is_vacant() {
                shard.buffer = object.into_buffer();
            } else {
                self.note_and_write(name, None, object.into(), 0);
            }
            return Ok(Some(done));
        };
        let change = |object: &mut AnyObject| C::of_object(object.collection_mut()?).map(change);
        let done = shard.alter(name, handle, true, now, budget, change);
        let (done, bytes) = done.ok_or(Error::WrongType)?;
        shard.note_change(Key { db, name: key, hash }, bytes, now, budget);
        Ok(Some(done))
    }

    /// Does the same as [`Keyspace::update`], but does nothing if the key does not exist.
    ///
    /// # Errors
    /// As [`Keyspace::update`].
    pub(crate) fn update_existing<C: Data, T>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut C) -> T,
    ) -> Result<Option<T>, Error> {
        self.try_update_existing(key, |collection| (change(collection), Effect::Value))
    }

    /// Does the same as [`Keyspace::try_update`], but does nothing if the key does not exist.
    ///
    /// # Errors
    /// As [`Keyspace::update`].
    pub(crate) fn try_update_existing<C: Data, T>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut C) -> (T, Effect),
    ) -> Result<Option<T>, Error> {
        self.update_if(key, false, change)
    }

    /// Frees a collection; a large one after the shards are unlocked.
    pub(crate) fn discard(&mut self, collection: impl Data) {
        let object = collection.into_object().into();
        if let Some(shard) =
            self.guards.iter_mut().flatten().next().filter(|_| is_slow_to_free(&object))
        {
            shard.garbage.push(Box::new(Large::of_object(object)));
        }
    }

    /// Sets a key to a non-empty collection, overwriting any value.
    ///
    /// # Errors
    /// The shard has no cell left. Then nothing is changed.
    pub(crate) fn put_object(
        &mut self,
        key: &[u8],
        object: Object,
        expiry: u64,
    ) -> Result<(), Error> {
        self.put_any(key, object.into(), expiry)
    }

    /// Does the same with a collection or an extension.
    pub(crate) fn put_any(
        &mut self,
        key: &[u8],
        object: AnyObject,
        expiry: u64,
    ) -> Result<(), Error> {
        let (store, hash, _, now) = self.prepare(key);
        if store.pool.is_crowded() {
            let shard = self.shard(hash);
            shard.reclaim_runs(now, &store.budget);
            if !shard.has_cell_for_collection() {
                return Err(Error::ShardFull);
            }
        }
        self.store_object(key, object, expiry);
        Ok(())
    }

    /// Does the same as [`Keyspace::put_object`], if there is a cell for the collection.
    pub(super) fn store_object(&mut self, key: &[u8], object: AnyObject, expiry: u64) {
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        let found = shard.find(hash, db, key, now, &store.budget);
        if let Some(handle) = found {
            shard.touch(handle, Touch::Overwrite, now, &store.budget);
        }
        let name = Name { hash, tag: shard.tags.of(db), key };
        self.note_and_write(name, found, object, expiry);
    }

    fn note_and_write(
        &mut self,
        name: Name<'_>,
        found: Option<u32>,
        object: AnyObject,
        expires_at: u64,
    ) {
        let (store, hash, db, now) = self.prepare(name.key);
        let (budget, shard) = (&store.budget, self.shard(hash));
        let bytes = name.key.len() + object.heap_bytes();
        shard.write_object(name, found, object, expires_at, now, budget);
        shard.note_write(Key { db, name: name.key, hash }, bytes, now, budget);
    }
}
