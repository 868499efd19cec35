//! Finds keys by their names, while the store serves.

use super::journal::ChangedKey;
use super::journal::{Change, Recorder};
use super::sweep::{BUCKETS_PER_STEP, Limit, ScanCursor};
use super::{DbSet, Feed, Store};
use crate::slot::{RuleChange, SLOTS, SlotSet};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Names of keys, each with the databases that may have it.
pub(crate) type Names = Vec<(Arc<[u8]>, DbSet)>;

/// A number of keys, and their memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Bulk {
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
}

impl std::ops::AddAssign for Bulk {
    fn add_assign(&mut self, other: Bulk) {
        self.keys = self.keys.saturating_add(other.keys);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

#[derive(Default)]
struct Found {
    names: HashMap<Arc<[u8]>, DbSet>,
    /// The databases that were swapped. A key of one may be in any of them.
    swapped: DbSet,
    /// What the walk has found, by the slot that it will have.
    by_slot: Vec<Bulk>,
}

/// The keys of a store whose slots a change of rules affects.
pub(crate) struct Affected {
    change: RuleChange,
    found: Mutex<Found>,
}

impl Affected {
    /// Begins a search. When the walk of the feed has ended, all such keys are known for as long as that exists.
    pub(crate) fn search(store: Arc<Store>, change: RuleChange) -> (Arc<Self>, Feed) {
        let found = Found { by_slot: vec![Bulk::default(); SLOTS], ..Found::default() };
        let affected = Arc::new(Affected { change, found: Mutex::new(found) });
        (affected.clone(), Feed::new(store, affected.change.slots(), affected))
    }

    pub(crate) fn len(&self) -> usize {
        self.found.lock().names.len()
    }

    /// Returns their names, and maybe some of keys that are gone.
    pub(crate) fn names(&self) -> Names {
        let Found { names, swapped, .. } = &*self.found.lock();
        let widen = |databases: DbSet| if databases & swapped == 0 { 0 } else { *swapped };
        names
            .iter()
            .map(|(name, &databases)| (name.clone(), databases | widen(databases)))
            .collect()
    }

    /// Returns what the walk has found, by the slot that it will have.
    pub(crate) fn by_slot(&self) -> Vec<Bulk> {
        self.found.lock().by_slot.clone()
    }
}

impl Recorder for Affected {
    fn key(
        &self,
        ChangedKey { db, name, .. }: ChangedKey<'_>,
        change: Change<'_>,
        _: &mut Vec<u8>,
    ) -> Duration {
        if !self.change.affects(name) {
            return Duration::ZERO;
        }
        let found = &mut *self.found.lock();
        if let Change::Found(view) = change {
            let slot = usize::from(self.change.new.slot_of(name));
            found.by_slot[slot] += Bulk { keys: 1, bytes: view.charged as u64 };
        }
        match (found.names.get_mut(name), change) {
            (Some(databases), Change::Removed) => {
                *databases &= !(1 << db) | found.swapped;
                if *databases == 0 {
                    found.names.remove(name);
                }
            }
            (None, Change::Removed) => {}
            (Some(databases), _) => *databases |= 1 << db,
            (None, _) => _ = found.names.insert(name.into(), 1 << db),
        }
        Duration::ZERO
    }

    fn flush(&self, _: Option<u8>) {}

    fn swap(&self, a: u8, b: u8) {
        self.found.lock().swapped |= 1 << a | 1 << b;
    }
}

impl Store {
    /// Measures the keys of a slot that have such a name, but not many more than `keys_max`. Locks their shard briefly,
    /// again and again.
    pub(crate) fn measure(&self, slot: u16, keys_max: u64, is_it: impl Fn(&[u8]) -> bool) -> Bulk {
        let (slots, mut scan_at, mut bulk) =
            (SlotSet::of(slot), ScanCursor::default(), Bulk::default());
        let limit = Limit::new(self, Some(&slots));
        limit.seek(&mut scan_at);
        while !scan_at.is_end() && bulk.keys <= keys_max {
            let here = scan_at.shard();
            let mut shard = self.lock_current(here);
            for _ in 0..BUCKETS_PER_STEP {
                scan_at.bucket(&mut shard, |shard, handle| {
                    let is_live = shard.tags.db(shard.entries.meta(handle).tag()).is_some();
                    if is_live && is_it(shard.entries.key(handle)) {
                        bulk += Bulk { keys: 1, bytes: shard.entries.full_charge(handle) as u64 };
                    }
                });
                limit.seek(&mut scan_at);
                if scan_at.shard() != here {
                    break;
                }
            }
            self.unlock(shard);
        }
        bulk
    }
}
