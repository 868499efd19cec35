//! The keys of one hash slot. On a store by slot, these take time proportional to their number, on others to that of all
//! keys.

use super::{Glimpse, Keyspace, Visitor};
use crate::slot::SlotSet;
use crate::store::SHARDS;
use crate::store::sweep::ScanCursor;

/// Collects names of keys.
struct Names {
    keys: Vec<Vec<u8>>,
    most: usize,
}

impl Visitor for Names {
    fn visit(&mut self, visited: Glimpse<'_>) {
        if self.keys.len() < self.most {
            self.keys.push(visited.key.to_vec());
        }
    }

    fn continues(&mut self, _: usize) -> bool {
        self.keys.len() < self.most
    }
}

/// Counts keys.
struct Count(u64);

impl Visitor for Count {
    fn visit(&mut self, _: Glimpse<'_>) {
        self.0 += 1;
    }

    fn continues(&mut self, _: usize) -> bool {
        true
    }
}

impl Keyspace<'_> {
    /// Returns up to `most` keys of a slot in the database, unless the slot is hidden.
    pub(crate) fn keys_in_slot(&mut self, slot: u16, most: usize) -> Vec<Vec<u8>> {
        let mut names = Names { keys: Vec::new(), most };
        self.visit_slot(slot, &mut names, |names| names.keys.len() < most);
        names.keys
    }

    /// Returns the number of keys of a slot in the database, or 0 if the slot is hidden. Like DBSIZE, it may include
    /// expired keys.
    pub(crate) fn count_in_slot(&mut self, slot: u16) -> u64 {
        let db = self.db;
        let known = self.with_shard(usize::from(slot) % SHARDS, |_, shard| {
            // The index does not distinguish databases.
            let is_only = shard.db(db).keys == shard.index.len() as u64;
            shard.index.len_of(slot).filter(|_| is_only)
        });
        if let Some(known) = known.flatten() {
            return if self.shows(slot) { known as u64 } else { 0 };
        }
        let mut count = Count(0);
        self.visit_slot(slot, &mut count, |_| true);
        count.0
    }

    fn shows(&self, slot: u16) -> bool {
        let shown = self.store.and_then(|store| store.events.hidden.shown());
        shown.is_none_or(|shown| shown.has(slot))
    }

    fn visit_slot<V: Visitor>(&mut self, slot: u16, visitor: &mut V, more: impl Fn(&V) -> bool) {
        if self.store.is_none() || !self.shows(slot) {
            return;
        }
        let (slots, mut scan_at) = (SlotSet::of(slot), ScanCursor::default());
        while !scan_at.is_end() && more(visitor) {
            self.visit_keys_of(&mut scan_at, Some(&slots), visitor);
        }
    }
}
