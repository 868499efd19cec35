//! The keys with the largest values, of those written since the start.

use super::Key;
use crate::collections::Kind;
use crate::store::ValueType;

/// Number of keys kept.
const KEYS_MAX: usize = 32;
/// Longer keys are not kept: their own size would dominate.
const KEY_BYTES_MAX: usize = 1024;

/// A key with a large value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BigKey {
    /// The key.
    pub(crate) key: Vec<u8>,
    /// Its database.
    pub(crate) db: u8,
    /// Size and type of its value.
    pub(crate) size: Size,
}

/// The size of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    /// Bytes charged for the key.
    pub(crate) bytes: u64,
    /// Its type.
    pub(crate) kind: ValueType,
    /// The number of its elements; 0 for a string.
    pub(crate) elements: u64,
}

/// The biggest keys. They may have been deleted or changed since.
#[derive(Default)]
pub(super) struct BigKeys {
    keys: Vec<BigKey>,
}

impl BigKeys {
    /// Adds a key, or updates its size. The type and the number of elements are set when it is confirmed.
    pub(super) fn note(&mut self, key: Key<'_>, bytes: u64) {
        if key.name.len() > KEY_BYTES_MAX {
            return;
        }
        if let Some(known) = self.keys.iter_mut().find(|k| k.db == key.db && k.key == key.name) {
            known.size.bytes = bytes;
            return;
        }
        if self.keys.len() == KEYS_MAX
            && let Some(at) = (0..KEYS_MAX).min_by_key(|&at| self.keys[at].size.bytes)
        {
            self.keys.swap_remove(at);
        }
        let size = Size { bytes, kind: ValueType::Core(Kind::String), elements: 0 };
        self.keys.push(BigKey { key: key.name.to_vec(), db: key.db, size });
    }

    /// Returns the size that a key must exceed to be kept.
    pub(super) fn least(&self) -> u64 {
        let full = self.keys.len() == KEYS_MAX;
        if full { self.keys.iter().map(|key| key.size.bytes).min().unwrap_or(0) } else { 0 }
    }

    /// Corrects the size of a key, or removes it for `None`; ignored if its entry has changed meanwhile.
    pub(super) fn correct(&mut self, known: &BigKey, size: Option<Size>) {
        let Some(at) = self.keys.iter().position(|key| key == known) else { return };
        match size {
            Some(size) => self.keys[at].size = size,
            None => drop(self.keys.swap_remove(at)),
        }
    }

    /// Removes the keys of a database, or all.
    pub(super) fn flush(&mut self, db: Option<u8>) {
        self.keys.retain(|key| db.is_some_and(|db| db != key.db));
    }

    /// Follows the swap of two databases.
    pub(super) fn swap(&mut self, a: u8, b: u8) {
        for key in &mut self.keys {
            key.db = match key.db {
                db if db == a => b,
                db if db == b => a,
                db => db,
            };
        }
    }

    /// Returns the keys, the biggest first.
    pub(super) fn list(&self) -> Vec<BigKey> {
        let mut list = self.keys.clone();
        list.sort_by(|a, b| b.size.bytes.cmp(&a.size.bytes).then_with(|| a.key.cmp(&b.key)));
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_biggest_are_kept_and_confirmed() {
        let mut big = BigKeys::default();
        for number in (0..1000u64).rev().chain([500]) {
            if number > big.least() || big.least() == 0 {
                big.note(Key { db: 1, name: number.to_string().as_bytes(), hash: number }, number);
            }
        }
        let list = big.list();
        assert_eq!((list.len(), list[0].size.bytes, list[31].size.bytes), (32, 999, 968));
        for key in big.list() {
            let bytes = key.size.bytes;
            let size = Size { bytes: bytes * 10, ..key.size };
            big.correct(&key, (bytes % 2 == 0).then_some(size));
        }
        assert_eq!((big.list().len(), big.list()[0].size.bytes, big.least()), (16, 9980, 0));
        big.flush(Some(0));
        assert_eq!(big.list().len(), 16);
        big.flush(Some(1));
        assert_eq!(big.list().len(), 0);
    }
}
