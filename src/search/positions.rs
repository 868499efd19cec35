//! The position of each key in an index's table, and the memory for which the index is charged.
//!
//! The indexer frees the entry of a removed key a little later, on its own thread. The store evicts until memory is
//! free, so it would meanwhile evict many further keys for the memory of that entry. Therefore an entry stops counting
//! as soon as the store removes its key. Writers pause while many such entries wait, which bounds their memory.

use super::DB;
use crate::store::{Budget, Exemptions};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use twox_hash::XxHash3_64;

/// What a key takes here, with its share of the free room in the tree's nodes.
pub(super) const POSITION_BYTES: usize = 48;
/// So many keys are compared with new rules for exempt keys at a time.
const REVIEWED: usize = 1024;

/// Ordered by the hash first, so that a search compares few names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    hash: u64,
    name: Arc<[u8]>,
}

impl Key {
    fn of(name: &Arc<[u8]>) -> Self {
        Key { hash: XxHash3_64::oneshot(name), name: name.clone() }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) at: u32,
    /// What the removal of the entry frees, in bytes, and whether the store has removed its key.
    bytes: u32,
    is_released: bool,
    /// The key has no TTL. It is no plain string either, or it would not be indexed.
    is_lasting: bool,
    /// The key is never evicted, so its entry counts towards the ceiling of exempt keys.
    is_exempt: bool,
}

impl Position {
    pub(super) fn new(at: usize, bytes: usize, is_lasting: bool) -> Self {
        let bytes = bytes.try_into().unwrap_or(u32::MAX);
        Position { at: at as u32, bytes, is_released: false, is_lasting, is_exempt: false }
    }

    fn exempt_bytes(self) -> usize {
        if self.is_exempt && !self.is_released { self.bytes as usize } else { 0 }
    }
}

/// The store uses this while a shard is locked. A hash table would stop that shard for as long as it takes to grow, and
/// each doubling would evict many keys at once.
#[derive(Default)]
pub(super) struct Positions {
    by_key: BTreeMap<Key, Position>,
    /// The memory of the table, and the part of it that belongs to removed keys.
    table_bytes: usize,
    released_bytes: usize,
    /// The whole table is about to be freed.
    is_all_released: bool,
    charged: usize,
    /// The memory of the entries of exempt keys, and how much of it the budget knows.
    exempt_bytes: usize,
    charged_exempt: usize,
    exemptions: Option<Arc<Exemptions>>,
    /// After a change of the rules, the keys behind this bound have yet to be compared with them.
    review: Option<Bound<Key>>,
}

impl Positions {
    pub(super) fn insert(&mut self, key: &Arc<[u8]>, mut position: Position) {
        position.is_exempt = self
            .exemptions
            .as_ref()
            .is_some_and(|rules| rules.covers(DB, key, position.is_lasting));
        self.exempt_bytes += position.exempt_bytes();
        self.released_bytes += if position.is_released { position.bytes as usize } else { 0 };
        self.by_key.insert(Key::of(key), position);
    }

    pub(super) fn remove(&mut self, key: &Arc<[u8]>) -> Option<Position> {
        let position = self.by_key.remove(&Key::of(key))?;
        self.exempt_bytes -= position.exempt_bytes();
        self.released_bytes -= if position.is_released { position.bytes as usize } else { 0 };
        Some(position)
    }

    pub(super) fn set_position(&mut self, key: &Arc<[u8]>, at: usize) {
        if let Some(position) = self.by_key.get_mut(&Key::of(key)) {
            position.at = at as u32;
        }
    }

    /// Forgets all keys. Returns them, so that the caller can free them after it has unlocked this.
    pub(super) fn clear(&mut self) -> Positions {
        let (charged, charged_exempt) = (self.charged, self.charged_exempt);
        std::mem::replace(self, Positions { charged, charged_exempt, ..Positions::default() })
    }

    pub(super) fn has_exempt_keys(&self) -> bool {
        self.exempt_bytes > 0
    }

    /// Compares a few keys with the rules for exempt keys, if those have changed. Returns whether there are more.
    pub(super) fn review(&mut self, budget: &Budget) -> bool {
        let rules = budget.exemptions();
        if rules != self.exemptions {
            (self.exemptions, self.review) = (rules, Some(Bound::Unbounded));
        }
        let Some(from) = self.review.take() else { return false };
        let mut last = None;
        for (key, position) in self.by_key.range_mut((from, Bound::Unbounded)).take(REVIEWED) {
            self.exempt_bytes -= position.exempt_bytes();
            position.is_exempt = self
                .exemptions
                .as_ref()
                .is_some_and(|rules| rules.covers(DB, &key.name, position.is_lasting));
            self.exempt_bytes += position.exempt_bytes();
            last = Some(key);
        }
        self.review = last.cloned().map(Bound::Excluded);
        self.review.is_some()
    }

    /// Charges the budget for a table of this size.
    pub(super) fn charge(&mut self, table_bytes: usize, budget: &Budget) {
        self.table_bytes = table_bytes;
        let released = if self.is_all_released { table_bytes } else { self.released_bytes };
        let before = std::mem::replace(&mut self.charged, table_bytes.saturating_sub(released));
        budget.recharge(before, self.charged);
        let exempt = self.exempt_bytes.min(self.charged);
        if exempt != self.charged_exempt {
            budget.note_exempt(std::mem::replace(&mut self.charged_exempt, exempt), exempt);
        }
    }

    /// Stops charging for the entry of a key that the store has removed. Returns its size in bytes.
    pub(super) fn release(&mut self, key: &Arc<[u8]>, budget: &Budget) -> usize {
        let position = self.by_key.get_mut(&Key::of(key)).filter(|it| !it.is_released);
        let Some(position) = position else { return 0 };
        self.exempt_bytes -= position.exempt_bytes();
        position.is_released = true;
        let bytes = position.bytes as usize;
        self.released_bytes += bytes;
        self.charge(self.table_bytes, budget);
        bytes
    }

    /// Stops charging for the table, until it is cleared.
    pub(super) fn release_all(&mut self, budget: &Budget) {
        self.is_all_released = true;
        self.charge(self.table_bytes, budget);
    }
}
