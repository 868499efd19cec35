//! Gives keys the slots of other rules. A slot is a part of the hash, so they leave the index and enter it again. That is
//! no change of a key: neither clients nor the journal's readers learn of it.

use super::{Keyspace, Stored};
use crate::store::ChangedKey;
use crate::store::journal::{Change, Recorder, Taps};
use crate::store::names::Affected;
use crate::store::{Events, SHARDS, Store, databases, shard_index};
use smallvec::SmallVec;
use std::sync::Arc;

type Readers = SmallVec<Arc<dyn Recorder>, 3>;

/// A key outside the index.
struct Lifted {
    db: u8,
    name: Arc<[u8]>,
    value: Stored,
    uses: (Option<u64>, Option<u8>),
    /// The readers of the journal that have it.
    readers: Readers,
}

/// A store with all shards locked, and cut off from those who follow their changes.
struct Muted<'a> {
    store: &'a Store,
    keyspace: Keyspace<'a>,
    /// By shard.
    taps: Vec<Taps>,
}

impl<'a> Muted<'a> {
    fn new(store: &'a Store, now: u64) -> Self {
        let (mut keyspace, nobody) = (store.lock_all(0, now), Arc::<Events>::default());
        // The next records of a key may come from another shard.
        keyspace.record(|reader| reader.barrier());
        let mut taps = Vec::with_capacity(SHARDS);
        for shard in keyspace.guards.iter_mut().flatten() {
            // No search knows the entries of flushed databases.
            while shard.sweep_dead(&store.budget) {}
            shard.parts.events = nobody.clone();
            taps.push(std::mem::take(&mut shard.followers.journal));
        }
        Muted { store, keyspace, taps }
    }

    /// Returns the readers that get the changes of a key.
    fn readers(&self, db: u8, name: &[u8]) -> Readers {
        let hash = self.store.hash(name);
        let taps = self.taps[shard_index(hash)].taps.iter();
        let taps = taps.filter(|tap| tap.covers(&self.store.hasher, hash, db, name));
        taps.map(|tap| tap.recorder.clone()).collect()
    }

    fn lift(&mut self, db: u8, name: &Arc<[u8]>) -> Option<Lifted> {
        self.keyspace.db = db;
        let view = self.keyspace.view_stored(name)?;
        let uses = (view.frequency.is_none().then_some(view.idle_s), view.frequency);
        // A key that is due stays, since its expiry would be muted too.
        let now = std::mem::take(&mut self.keyspace.now);
        let value = self.keyspace.take_out(name);
        self.keyspace.now = now;
        Some(Lifted {
            db,
            name: name.clone(),
            value: value?,
            uses,
            readers: self.readers(db, name),
        })
    }

    fn put_back(&mut self, Lifted { db, name, value, uses, readers: before }: Lifted) {
        self.keyspace.db = db;
        let is_live = value.is_live(self.keyspace.now);
        self.keyspace.put_back(&name, value);
        if is_live {
            self.keyspace.note_uses(&name, uses.0, uses.1);
        }
        // The key may have crossed the position of a reader's walk, or the border of its slots.
        let after = self.readers(db, &name);
        let key = ChangedKey::new(db, &name, self.store.hash(&name));
        let lacks = |all: &Readers, one| !all.iter().any(|other| Arc::ptr_eq(one, other));
        for reader in before.iter().filter(|one| lacks(&after, one)) {
            reader.key(key, Change::Removed, &mut Vec::new());
        }
        for reader in after.iter().filter(|one| lacks(&before, one)) {
            if let Some(view) = self.keyspace.view_stored(&name) {
                reader.key(key, Change::Found(&view), &mut Vec::new());
            }
        }
    }
}

impl Drop for Muted<'_> {
    fn drop(&mut self) {
        for (shard, taps) in self.keyspace.guards.iter_mut().flatten().zip(self.taps.drain(..)) {
            (shard.followers.journal, shard.parts.events) = (taps, self.store.events.clone());
        }
    }
}

impl Store {
    /// Keeps the affected keys of some stores reachable while `install` changes their slots. All are locked meanwhile.
    pub(crate) fn rehash(stores: &[(&Store, &Affected)], now: u64, install: impl FnOnce()) {
        let mut all = Vec::new();
        for &(store, affected) in stores {
            let mut muted = Muted::new(store, now);
            let names = affected.names();
            let keys =
                names.iter().flat_map(|(name, set)| databases(*set).map(move |db| (db, name)));
            let lifted: Vec<_> = keys.filter_map(|(db, name)| muted.lift(db, name)).collect();
            all.push((muted, lifted));
        }
        install();
        for (mut muted, lifted) in all {
            lifted.into_iter().for_each(|key| muted.put_back(key));
        }
    }
}
