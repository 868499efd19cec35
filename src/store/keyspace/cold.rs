//! Finds and reads cold values, and waits for the disk with shards locked. See `store/tier.rs`.

use super::Keyspace;
use super::atomic::overdraft;
use crate::disk::Patience;
use crate::store::cold_value::ColdRef;
use crate::store::cold_value::Read;
use crate::store::shard::{Fetch, Shard};
use crate::store::{ColdValue, Exemptions, Policy, SHARDS, shard_index};
use std::sync::Arc;

impl Keyspace<'_> {
    /// Passes the value of a key, if that is on disk. Does nothing if somebody else has locked the key's shard.
    #[inline]
    fn with_cold<T>(
        &mut self,
        db: u8,
        key: &[u8],
        look: impl FnOnce(ColdRef<'_>) -> T,
    ) -> Option<T> {
        let (hash, now) = (self.hash(key)?, self.now);
        self.try_with_shard(shard_index(hash), |shard| {
            shard.entries.cold(shard.cold_entry(hash, db, key, now)?).map(look)
        })?
    }

    /// Returns the address of a key's value, if that is on disk, and nobody else has locked the key's shard.
    pub(crate) fn cold_value(&mut self, db: u8, key: &[u8]) -> Option<ColdValue> {
        self.with_cold(db, key, |cold| cold.to_owned())
    }

    /// Returns the memory that such a value would take.
    pub(crate) fn cold_bytes(&mut self, db: u8, key: &[u8]) -> Option<usize> {
        self.with_cold(db, key, |cold| cold.bytes())
    }

    /// Begins to read such a value, if the bound of reads that are not due has room. While the result is held, commands
    /// need no further read.
    #[inline]
    pub(crate) fn read_ahead(&mut self, db: u8, key: &[u8]) -> Option<Arc<Read>> {
        self.with_cold(db, key, |cold| cold.read_ahead())?
    }

    /// Waits until values have gone to disk, if `need` more bytes would exceed the limit by too much. Entries may move.
    #[inline]
    pub(crate) fn await_disk(&mut self, need: usize) {
        let Some(store) = self.store.filter(|store| store.tier.is_in_use()) else { return };
        let (tier, budget) = (&store.tier, &store.budget);
        if tier.shortfall(budget, need) > overdraft(budget)
            && tier.makes_room(budget, Patience::CLIENT)
        {
            tier.counters.delayed_writes.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            store.lend(&mut self.guards, || store.await_room(need, Patience::CLIENT));
        }
    }

    /// Returns whether the disk tier makes room for `need` bytes, so that no key need be evicted for them.
    #[inline]
    pub(super) fn leaves_room_to_disk(&mut self, need: usize) -> bool {
        let Some(store) = self.store.filter(|store| store.tier.is_in_use()) else { return false };
        self.await_disk(need);
        let makes_room = store.tier.makes_room(&store.budget, Patience::CLIENT);
        if makes_room {
            store.tier.ask_for(need);
        }
        makes_room
    }

    /// Returns whether a command's only key has no value on disk. Its shard must be locked. A command that `only_reads` need
    /// not look the key up again.
    // Inlined into another module, the lookup would call each of its helpers.
    #[inline(never)]
    pub(crate) fn is_hot(&mut self, db: u8, key: &[u8], only_reads: bool) -> bool {
        let (hash, now) = (self.only_key.unwrap_or_else(|| self.prepare(key).1), self.now);
        let shard = self.shard(hash);
        let entry = shard.live_entry(hash, db, key, now);
        let is_hot = entry.is_none_or(|handle| !shard.entries.is_cold(handle));
        self.hot_entry = entry.filter(|_| is_hot && only_reads);
        is_hot
    }

    /// Returns whether the value of a key is in memory, although it could be on disk.
    pub(crate) fn is_resident(&mut self, db: u8, key: &[u8]) -> bool {
        let Some(hash) = self.hash(key) else { return false };
        self.try_with_shard(shard_index(hash), |shard| shard.is_resident(hash, db, key))
            == Some(true)
    }

    /// Returns whether the value of a key can be read, even if it has expired. If not, the key does not exist afterwards.
    pub(crate) fn is_readable(&mut self, key: &[u8]) -> bool {
        let (store, hash, _, now) = self.prepare(key);
        let found = self.entry(key).map(|(_, handle)| handle);
        found
            .and_then(|handle| self.shard(hash).fetch(handle, Fetch::Look, now, &store.budget))
            .is_some()
    }

    /// Waits for the value of a key if that is on disk, and adds its read to `held`, so that it cannot be lost while a
    /// command runs. Returns false if the key had to be evicted instead. Does nothing if somebody else has locked its shard.
    pub(crate) fn hold(&mut self, db: u8, key: &[u8], held: &mut Vec<Arc<Read>>) -> bool {
        let (Some(hash), Some(store), now) = (self.hash(key), self.store, self.now) else {
            return true;
        };
        let hold = |shard: &mut Shard| {
            let Some(handle) = shard.cold_entry(hash, db, key, now) else { return true };
            let is_readable = shard.fetch(handle, Fetch::Look, now, &store.budget).is_some();
            held.extend(shard.entries.compressed.segments.fetched.clone().filter(|_| is_readable));
            is_readable
        };
        self.try_with_shard(shard_index(hash), hold) != Some(false)
    }

    /// Evicts a key if a read of its value has failed. Does nothing if somebody else has locked its shard.
    pub(crate) fn evict_if_unreadable(&mut self, db: u8, key: &[u8]) {
        if self.with_cold(db, key, |cold| cold.is_unreadable()) == Some(true) {
            self.hold(db, key, &mut Vec::new());
        }
    }

    /// Estimates the memory of the keys that a policy and rules would never evict, with all their values in memory. Returns
    /// `None` unless some of those values are on disk and may be evicted now.
    pub(crate) fn bytes_to_protect(
        &mut self,
        policy: Policy,
        rules: Option<&Exemptions>,
    ) -> Option<u64> {
        let (mut bytes, mut shards, mut has_cold) = (0, 0, false);
        for index in 0..SHARDS {
            if let Some(own) =
                self.try_with_shard(index, |shard| shard.bytes_to_protect(policy, rules))
            {
                (bytes, shards, has_cold) = (bytes + own.0, shards + 1, has_cold || own.1);
            }
        }
        has_cold.then(|| bytes * SHARDS as u64 / shards)
    }

    /// Returns the number of values on disk.
    pub(crate) fn cold_values(&self) -> u64 {
        let mut values = 0;
        self.each(|_, shard| values += shard.entries.compressed.segments.entries as u64);
        values
    }
}
