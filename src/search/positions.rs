//! The position of each key in an index's table, and the memory for which the index is charged.
//!
//! The indexer frees the entry of a removed key a little later, on its own thread. The store evicts until memory is
//! free, so it would meanwhile evict many further keys for the memory of that entry. Therefore an entry stops counting
//! as soon as the store removes its key. Writers pause while many such entries wait, which bounds their memory.

use crate::store::Budget;
use std::collections::BTreeMap;
use std::sync::Arc;
use twox_hash::XxHash3_64;

/// What a key takes here, with its share of the free room in the tree's nodes.
pub(super) const POSITION_BYTES: usize = 48;

/// Ordered by the hash first, so that a search compares few names.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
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
}

impl Position {
    pub(super) fn new(at: usize, bytes: usize) -> Self {
        Position { at: at as u32, bytes: bytes.try_into().unwrap_or(u32::MAX), is_released: false }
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
}

impl Positions {
    pub(super) fn insert(&mut self, key: &Arc<[u8]>, position: Position) {
        self.released_bytes += if position.is_released { position.bytes as usize } else { 0 };
        self.by_key.insert(Key::of(key), position);
    }

    pub(super) fn remove(&mut self, key: &Arc<[u8]>) -> Option<Position> {
        let position = self.by_key.remove(&Key::of(key))?;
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
        std::mem::replace(self, Positions { charged: self.charged, ..Positions::default() })
    }

    /// Charges the budget for a table of this size.
    pub(super) fn charge(&mut self, table_bytes: usize, budget: &Budget) {
        self.table_bytes = table_bytes;
        let released = if self.is_all_released { table_bytes } else { self.released_bytes };
        let before = std::mem::replace(&mut self.charged, table_bytes.saturating_sub(released));
        budget.recharge(before, self.charged);
    }

    /// Stops charging for the entry of a key that the store has removed. Returns its size in bytes.
    pub(super) fn release(&mut self, key: &Arc<[u8]>, budget: &Budget) -> usize {
        let position = self.by_key.get_mut(&Key::of(key)).filter(|it| !it.is_released);
        let Some(position) = position else { return 0 };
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
