//! Locks several shards together, and further ones for a script, which may use keys that it has not declared.

use super::Keyspace;
use crate::slot::Rules;
use crate::store::{ALL, Access, Busy, Store, indexes, shard_index};
use parking_lot::{RwLockReadGuard, RwLockWriteGuard};

/// The right to lock several shards. It prevents deadlocks: requests that lock all necessary shards at once do so in
/// index order, and a script, which may need further shards later, is the only one to wait while it holds any.
pub(super) enum MultiShardGuard<'a> {
    /// For requests that lock their shards at once.
    Together(#[allow(dead_code, reason = "held, not read")] RwLockReadGuard<'a, ()>),
    /// For a script, which may lock further shards.
    Alone(#[allow(dead_code, reason = "held, not read")] RwLockWriteGuard<'a, ()>),
}

/// The shards that a request, or a batch of them, needs.
#[derive(Clone, Copy, Default, Debug)]
pub struct LockSet {
    shards: u32,
    grows: bool,
}

impl LockSet {
    fn of_shards(shards: u32) -> Self {
        LockSet { shards, grows: false }
    }

    /// Returns the shard of the key with this hash.
    pub fn of_key(hash: u64) -> Self {
        LockSet::of_shards(1 << shard_index(hash))
    }

    /// Returns the shards for a script whose first key has this hash. With 0, the script has declared no key and may
    /// use any shard.
    pub(crate) fn of_script(hash: u64) -> Self {
        let mut wanted = LockSet::default();
        wanted.add_script(hash);
        wanted
    }

    /// Adds the key with this hash.
    pub(crate) fn add_key(&mut self, hash: u64) {
        self.shards |= 1 << shard_index(hash);
    }

    /// Adds what a script needs: see [`LockSet::of_script`].
    pub(crate) fn add_script(&mut self, hash: u64) {
        if hash == 0 {
            self.shards = ALL;
        } else {
            self.add_key(hash);
            self.grows = true;
        }
    }

    pub(crate) fn shards(self) -> u32 {
        self.shards
    }

    fn is_several(self) -> bool {
        self.shards.count_ones() > 1
    }

    /// Returns whether further shards may be locked later.
    fn grows(self) -> bool {
        self.grows && self.shards != ALL
    }
}

impl Store {
    /// Locks the shards of `keys`.
    pub(crate) fn lock_keys<'a, 'k>(
        &'a self,
        db: u8,
        now: u64,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Keyspace<'a> {
        let rules = Rules::generation();
        let keyspace = self.lock_set(db, now, self.shards_of(keys));
        if rules == Rules::generation() {
            return keyspace;
        }
        // The keys may be in other shards now.
        drop(keyspace);
        self.lock_all(db, now)
    }

    /// Returns the last time at which a key has not expired, even if that is past. No shard may be locked.
    pub(crate) fn last_live_ms(&self, db: u8, key: &[u8]) -> u64 {
        let mut keyspace = self.lock_keys(db, 1, std::iter::once(key));
        let deadline = keyspace.outline(key, Access::Measure).and_then(|view| view.expires_at);
        deadline.map_or(u64::MAX, |deadline| deadline - 1)
    }

    /// Returns the bit set of the shards of `keys`.
    fn shards_of<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> u32 {
        keys.fold(0, |wanted, key| wanted | 1 << shard_index(self.hash(key)))
    }

    /// Locks the shards of `keys` for a request.
    ///
    /// # Errors
    /// A script that has run for too long holds the locks.
    pub(crate) fn request_keys<'a, 'k>(
        &'a self,
        db: u8,
        now: u64,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Result<Keyspace<'a>, Busy> {
        self.request(LockSet::of_shards(self.shards_of(keys)), db, now)
    }

    /// Locks all shards for a request.
    ///
    /// # Errors
    /// As [`Store::request_keys`].
    pub(crate) fn request_all(&self, db: u8, now: u64) -> Result<Keyspace<'_>, Busy> {
        self.request(LockSet::of_shards(ALL), db, now)
    }

    /// Locks no shard, for a request that locks some itself.
    ///
    /// # Errors
    /// As [`Store::request_keys`].
    pub(crate) fn request_each(&self, db: u8, now: u64) -> Result<Keyspace<'_>, Busy> {
        drop(self.request_shard(0)?);
        Ok(self.lock_none(db, now))
    }

    /// Locks shards for a request, or for several requests that are executed one after another. Each of them switches
    /// to its key with [`Keyspace::switch_to`].
    ///
    /// # Errors
    /// As [`Store::request_keys`].
    pub fn request(&self, wanted: LockSet, db: u8, now: u64) -> Result<Keyspace<'_>, Busy> {
        let mut keyspace = self.lock_none(db, now);
        keyspace.lock(wanted)?;
        Ok(keyspace)
    }

    /// Acquires the right to lock several shards for a request.
    fn request_several(&self, wanted: LockSet) -> Result<MultiShardGuard<'_>, Busy> {
        if wanted.grows() {
            let lock = |time| self.several.try_write_for(time);
            let locked = self.several.try_write();
            locked.map_or_else(|| self.waits.wait_as_request(lock), Ok).map(MultiShardGuard::Alone)
        } else {
            let lock = |time| self.several.try_read_for(time);
            let locked = self.several.try_read();
            locked
                .map_or_else(|| self.waits.wait_as_request(lock), Ok)
                .map(MultiShardGuard::Together)
        }
    }

    /// Locks all shards.
    pub(crate) fn lock_all(&self, db: u8, now: u64) -> Keyspace<'_> {
        self.lock_set(db, now, ALL)
    }

    /// Locks no shard, for a command without keys.
    #[inline]
    pub(crate) fn lock_none(&self, db: u8, now: u64) -> Keyspace<'_> {
        Keyspace::new(Some(self), None, db, now)
    }

    pub(crate) fn lock_set(&self, db: u8, now: u64, shards: u32) -> Keyspace<'_> {
        let several = LockSet::of_shards(shards).is_several().then(|| {
            let locked = self.several.try_read();
            let lock = |time| self.several.try_read_for(time);
            MultiShardGuard::Together(locked.unwrap_or_else(|| self.waits.wait(lock)))
        });
        let mut keyspace = Keyspace::new(Some(self), several, db, now);
        for index in indexes(shards) {
            keyspace.add(index, self.lock_current(index));
        }
        keyspace
    }
}

impl<'a> Keyspace<'a> {
    /// Locks shards for a request, or for several requests that are executed one after another. Each of them switches
    /// to its key with [`Keyspace::switch_to`]. No shard may be locked yet.
    ///
    /// # Errors
    /// A script that has run for too long holds the locks. Then no shard is locked.
    pub(crate) fn lock(&mut self, wanted: LockSet) -> Result<(), Busy> {
        let Some(store) = self.store else { return Ok(()) };
        if wanted.is_several() || wanted.grows() {
            self.several = Some(store.request_several(wanted)?);
        }
        for index in indexes(wanted.shards()) {
            match store.request_shard(index) {
                Ok(shard) => self.add(index, shard),
                Err(busy) => {
                    self.release();
                    return Err(busy);
                }
            }
        }
        Ok(())
    }

    /// Locks the shard of one key, instead of any others. With several workers, nearly every request does this.
    ///
    /// # Errors
    /// As [`Keyspace::lock`].
    #[inline(always)]
    pub(crate) fn lock_key(&mut self, hash: u64) -> Result<(), Busy> {
        if self.locked != 0 {
            self.unlock();
        }
        if let Some(store) = self.store {
            self.add(shard_index(hash), store.request_shard(shard_index(hash))?);
        }
        Ok(())
    }

    /// Returns whether all shards are locked.
    pub(crate) fn holds_all(&self) -> bool {
        self.locked == ALL
    }

    /// Switches to a request that needs no shard.
    #[inline]
    pub(crate) fn switch_to_none(&mut self, db: u8, now: u64) {
        self.release();
        (self.db, self.now) = (db, now);
        self.clear_key();
    }

    /// Switches to a script whose first key has this hash, or 0. Returns false if it needs other locks.
    pub(crate) fn switch_to_script(&mut self, db: u8, now: u64, hash: u64) -> bool {
        let grows = matches!(self.several, Some(MultiShardGuard::Alone(_)));
        let is_good = self.holds_all() || (grows && hash != 0 && self.holds(hash));
        if is_good {
            (self.db, self.now) = (db, now);
            self.clear_key();
        }
        is_good
    }

    /// Locks the shard of the key with this hash, for a script.
    #[inline]
    pub(crate) fn include(&mut self, hash: u64) {
        if !self.holds(hash) {
            self.lock_more(1 << shard_index(hash));
        }
    }

    /// Locks all shards, for a script.
    pub(crate) fn include_all(&mut self) {
        self.lock_more(ALL);
    }

    /// Locks the shard of a key, unless somebody else has. Returns whether the key is locked now. Any request may do
    /// this, in any order: it does not wait, so it cannot cause a deadlock.
    pub(crate) fn try_include(&mut self, key: &[u8]) -> bool {
        self.store.is_some_and(|store| self.try_include_hash(store.hash(key)))
    }

    /// The same for the key with this hash.
    #[inline]
    pub(crate) fn try_include_hash(&mut self, hash: u64) -> bool {
        let Some(store) = self.store else { return false };
        let index = shard_index(hash);
        if !self.holds(hash)
            && let Some(shard) = store.shards[index].try_lock()
        {
            self.add(index, store.follow(shard));
        }
        self.holds(hash)
    }

    #[cold]
    fn lock_more(&mut self, wanted: u32) {
        let Some(store) = self.store else { return };
        let missing = wanted & !self.locked;
        assert!(
            missing == 0 || matches!(self.several, Some(MultiShardGuard::Alone(_))),
            "only a script locks further shards"
        );
        for index in indexes(missing) {
            self.add(index, store.lock_current(index));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Expiry, Policy};
    use std::thread;

    const KEYS: u8 = 40;

    fn value(keyspace: &mut Keyspace<'_>, key: u8) -> u64 {
        let stored = keyspace.get(&[key]).unwrap();
        stored.map_or(1000, |text| u64::from_be_bytes(text[..].try_into().unwrap()))
    }

    fn add(keyspace: &mut Keyspace<'_>, key: u8, change: i64) {
        let value = value(keyspace, key).wrapping_add_signed(change).to_be_bytes();
        keyspace.put(&[key], value[..].into(), Expiry::Never).unwrap();
    }

    /// Scripts lock a second key in any order, while other requests lock one key, or two at once. There is no deadlock,
    /// and nobody sees half of a change.
    #[test]
    fn whoever_locks_keys_one_after_another_is_alone() {
        let store = &Store::new(0, Policy::NoEviction);
        thread::scope(|scope| {
            for seed in 0..4 {
                scope.spawn(move || {
                    let mut random = fastrand::Rng::with_seed(seed);
                    for _ in 0..5_000 {
                        let (one, other) = (random.u8(..KEYS), random.u8(..KEYS));
                        let hash = store.hash(&[one]);
                        match random.u8(..4) {
                            0 | 1 => {
                                let wanted = LockSet::of_script(hash);
                                let mut keyspace = store.request(wanted, 0, 1).unwrap();
                                add(&mut keyspace, one, -1);
                                keyspace.include(store.hash(&[other]));
                                add(&mut keyspace, other, 1);
                            }
                            2 => {
                                let keys = [[one], [other]];
                                let keys = keys.iter().map(|key| &key[..]);
                                let mut keyspace = store.request_keys(0, 1, keys).unwrap();
                                add(&mut keyspace, one, -1);
                                add(&mut keyspace, other, 1);
                            }
                            _ => {
                                let wanted = LockSet::of_key(hash);
                                let mut keyspace = store.request(wanted, 0, 1).unwrap();
                                assert!(value(&mut keyspace, one) > 0);
                            }
                        }
                        if random.u8(..50) == 0 {
                            let wanted = LockSet::of_script(hash);
                            let mut keyspace = store.request(wanted, 0, 1).unwrap();
                            keyspace.include_all();
                            let sum: u64 = (0..KEYS).map(|key| value(&mut keyspace, key)).sum();
                            assert_eq!(sum, u64::from(KEYS) * 1000);
                        }
                    }
                });
            }
        });
    }
}
