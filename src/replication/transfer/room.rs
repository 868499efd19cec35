//! Whether the keys of slots that move fit into the memory of their next owner.

use crate::cluster::{SlotSet, slot_of};
use crate::store::{DATABASES_MAX, ScanCursor, Store, Value, Visited, Visitor};
use std::collections::HashSet;
use std::hash::BuildHasher;
use tokio::task::yield_now;

/// Upper bound for the bookkeeping of a string, in bytes.
const STRING_OVERHEAD: usize = 64;

/// Keys for which the next owner had no memory. There may be millions, so it contains a hash of each name, with the slot
/// in the highest bits, followed by the database.
#[derive(Default)]
pub(crate) struct Refused(HashSet<u64>);

impl Refused {
    /// Returns the number by which a key is remembered.
    pub(crate) fn number(&self, db: u8, name: &[u8]) -> u64 {
        let hash = self.0.hasher().hash_one(name);
        u64::from(slot_of(name)) << 50 | u64::from(db) << 44 | hash >> 20
    }

    pub(crate) fn insert(&mut self, number: u64) {
        self.0.insert(number);
    }

    pub(crate) fn remove(&mut self, number: u64) {
        self.0.remove(&number);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Forgets the keys of a database.
    pub(crate) fn forget(&mut self, db: u8) {
        self.0.retain(|number| number >> 44 & 0x3F != u64::from(db));
    }

    /// Removes the keys of some slots. Returns how many there were.
    pub(crate) fn take(&mut self, slots: &SlotSet) -> usize {
        let before = self.0.len();
        self.0.retain(|number| !slots.has((number >> 50) as u16));
        before - self.0.len()
    }
}

/// Returns the memory that a key takes at its next owner, in bytes.
pub(super) fn size_of_copy(visited: &Visited<'_>) -> u64 {
    let charged = visited.view().charged;
    let bytes = match &visited.value {
        // Strings that grow have spare memory, which is not copied.
        Value::Str(value) => charged.min(visited.key.len() + value.len() + STRING_OVERHEAD),
        _ => charged,
    };
    bytes as u64
}

/// Adds up the memory that keys take.
struct Sizes {
    bytes: u64,
}

impl Visitor for Sizes {
    fn visit(&mut self, visited: Visited<'_>) {
        self.bytes += size_of_copy(&visited);
    }

    fn continues(&mut self, _: usize) -> bool {
        true
    }
}

/// Returns how much memory the keys of some slots take, in bytes.
pub(crate) async fn bytes_of(store: &Store, slots: &SlotSet) -> u64 {
    let now_ms = || crate::stats::now_us() / 1000;
    let counts = store.lock_none(0, now_ms()).databases();
    let mut sizes = Sizes { bytes: 0 };
    for db in 0..DATABASES_MAX as u8 {
        let mut scan_at = ScanCursor::default();
        while counts[usize::from(db)].keys > 0 && !scan_at.is_end() {
            store.lock_none(db, now_ms()).visit_slots(&mut scan_at, slots, &mut sizes);
            yield_now().await;
        }
    }
    sizes.bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Expiry, Policy};

    fn slot(name: &[u8]) -> SlotSet {
        let mut slots = SlotSet::default();
        slots.insert(slot_of(name)..slot_of(name) + 1);
        slots
    }

    #[test]
    fn refused_keys_are_counted_once() {
        let mut refused = Refused::default();
        for (db, name) in [(0, "a"), (0, "a"), (63, "a"), (63, "{a}b"), (19, "c"), (3, "c")] {
            refused.insert(refused.number(db, name.as_bytes()));
        }
        refused.remove(refused.number(63, b"{a}b"));
        refused.forget(3);
        assert_eq!(refused.take(&slot(b"a")), 2);
        assert_eq!((refused.take(&slot(b"a")), refused.take(&slot(b"c"))), (0, 1));
        assert!(refused.is_empty());
    }

    #[tokio::test(flavor = "current_thread")]
    async fn the_size_is_that_of_the_slots_that_move() {
        let store = Store::new(0, Policy::NoEviction);
        for (db, name) in [(0, &b"a"[..]), (15, b"a"), (0, b"c")] {
            let mut keyspace = store.lock_keys(db, 1000, std::iter::once(name));
            keyspace.put(name, vec![0; 5000][..].into(), Expiry::Never).unwrap();
        }
        let bytes = bytes_of(&store, &slot(b"a")).await;
        assert!((10_000..12_000).contains(&bytes), "{bytes}");
    }
}
