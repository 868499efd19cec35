//! Whether the keys of slots that move fit into the memory of their next primary.

use crate::cluster::{SlotSet, slot_of};
use crate::store::{DATABASES_MAX, Glimpse, LazyValue, ScanCursor, Store, VALUE_BYTES, Visitor};
use std::collections::HashSet;
use std::hash::BuildHasher;
use tokio::task::yield_now;

/// Upper bound for the bookkeeping of a string, in bytes.
const STRING_OVERHEAD: usize = 64;
/// Estimates of compression are raised by this factor. A transfer that begins in vain does less harm than a refusal of
/// keys that would fit.
const OPTIMISM: f64 = 1.25;

/// Keys for which the next primary had no memory. There may be millions, so it contains a hash of each name, with the slot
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

/// The memory of a next primary, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Room {
    pub(super) free: u64,
    pub(super) limit: u64,
    pub(super) evicts: bool,
    /// If it compresses values: by which factor they may shrink. Its own are taken to be like those of this node.
    pub(super) density: Option<f64>,
    /// This is the room below the ceiling of exempt keys, in which other keys take nothing.
    pub(super) is_for_exempt: bool,
    /// It includes the room for values on disk.
    pub(super) has_disk: bool,
}

impl Room {
    pub(super) const UNLIMITED: Room = Room {
        free: u64::MAX,
        limit: u64::MAX,
        evicts: true,
        density: None,
        is_for_exempt: false,
        has_disk: false,
    };

    /// Reads its reply to INFO, given this node's store. Returns `None` if there is no limit.
    pub(super) fn of(info: &str, store: &Store) -> Option<Room> {
        let number = |name: &str| number(info, name);
        let (limit, used) = (number("maxmemory").filter(|&it| it > 0)?, number("used_memory")?);
        let compresses = number("compression_enabled")
            .is_some_and(|it| it == 1 || store.compression.saved() > 0);
        let density = compresses.then(|| store.density());
        let density = density.map(|it| 1.0 + (it - 1.0) * OPTIMISM);
        let full = used.saturating_add(number("compression_saved_bytes").unwrap_or(0));
        let least = density.map_or(used, |density| used.min((full as f64 / density) as u64));
        let policy = field(info, "cache_policy").or_else(|| field(info, "maxmemory_policy"))?;
        let evicts = policy != "noeviction";
        let [capacity, on_disk] =
            ["disk_capacity_bytes", "disk_values_bytes"].map(|it| number(it).unwrap_or(0));
        let (free, has_disk) =
            (limit.saturating_sub(least) + capacity.saturating_sub(on_disk), capacity > 0);
        Some(Room { free, limit: limit + capacity, evicts, density, has_disk, ..Room::UNLIMITED })
    }

    /// Returns the part of this room that is for exempt keys, by the same reply. `None` if they have no ceiling.
    pub(super) fn for_exempt(self, info: &str) -> Option<Room> {
        let limit = number(info, "exempt_ceiling").filter(|&it| it > 0)?;
        let free = limit.saturating_sub(number(info, "exempt_bytes")?);
        Some(Room { free, limit, evicts: false, is_for_exempt: true, ..self })
    }

    /// Returns the memory that a key takes there.
    pub(super) fn size_of_copy(&self, key: &Glimpse<'_>) -> u64 {
        if self.is_for_exempt {
            return key.exempt_bytes() as u64;
        }
        let outline = key.outline();
        if let LazyValue::Cold(cold) = outline.value
            && self.has_disk
        {
            return (key.stored_bytes() + cold.disk_bytes()) as u64;
        }
        let full = match outline.value.string_len() {
            // Strings that grow have spare memory, which is not copied.
            Ok(len) => outline.charged.min(key.key.len() + len + STRING_OVERHEAD),
            Err(_) => outline.charged,
        };
        match self.density.filter(|_| full <= *VALUE_BYTES.end()) {
            Some(density) if matches!(outline.value, LazyValue::Cold(_)) => {
                (full as f64 / density) as u64
            }
            Some(density) => (key.stored_bytes() as u64).min((full as f64 / density) as u64),
            None => full as u64,
        }
    }
}

/// Returns whether the exempt keys of a node take half of the memory above their ceiling. Less may be due to estimates.
pub(super) fn is_far_over_ceiling(info: &str) -> bool {
    let [bytes, ceiling, limit] =
        ["exempt_bytes", "exempt_ceiling", "maxmemory"].map(|name| number(info, name).unwrap_or(0));
    bytes > ceiling.midpoint(limit)
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

fn number(info: &str, name: &str) -> Option<u64> {
    field(info, name)?.parse().ok()
}

/// Adds up the memory that keys take.
struct Sizes {
    room: Room,
    bytes: u64,
}

impl Visitor for Sizes {
    fn visit(&mut self, visited: Glimpse<'_>) {
        self.bytes += self.room.size_of_copy(&visited);
    }

    fn continues(&mut self, _: usize) -> bool {
        true
    }
}

/// Returns how much memory the keys of some slots take at their next primary, in bytes.
pub(super) async fn bytes_of(store: &Store, slots: &SlotSet, room: Room) -> u64 {
    let now_ms = || crate::stats::now_us() / 1000;
    let counts = store.lock_none(0, now_ms()).databases();
    let mut sizes = Sizes { room, bytes: 0 };
    for db in 0..DATABASES_MAX as u8 {
        let mut scan_at = ScanCursor::default();
        while counts[usize::from(db)].keys > 0 && !scan_at.is_end() {
            store.lock_none(db, now_ms()).visit_keys_of(&mut scan_at, Some(slots), &mut sizes);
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
        let bytes = bytes_of(&store, &slot(b"a"), Room::UNLIMITED).await;
        assert!((10_000..12_000).contains(&bytes), "{bytes}");
    }
}
