//! When collections need upkeep: hashes whose fields expire, which are freed even if nobody reads them, and sorted sets
//! and streams that have removed members or pending entries to free.

use super::tags::{Name, TAGS};
use crate::collections::Due;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A key: its hash, with the tag of its database in the lowest bits, and its name. Few names are compared, as few hashes
/// are equal.
type Key = (u64, Arc<[u8]>);

/// Bytes for each key in addition to its name: an entry in either tree, and the reference counts.
const ENTRY_BYTES: usize = 150;

/// Number of collections that a step of defragmentation moves.
const MOVED_PER_STEP: usize = 128;

/// The collection at which defragmentation continues. It goes through both trees in their order.
pub(super) enum Position {
    ByName(Key),
    ByTime((u64, Key)),
}

impl Default for Position {
    fn default() -> Self {
        Position::ByName(Key::default())
    }
}

/// The next upkeep of each such collection.
///
/// There may be millions. A hash table would stop its shard for as long as it takes to grow, and keep its memory when
/// the collections have gone.
pub(super) struct Upkeep {
    by_name: BTreeMap<Key, Due>,
    by_time: BTreeSet<(u64, Key)>,
    name_bytes: usize,
    garbage: usize,
    /// The number of collections with elements that expire, by tag.
    expiring: [u32; TAGS],
}

impl Default for Upkeep {
    fn default() -> Self {
        let (by_name, by_time) = Default::default();
        Upkeep { by_name, by_time, name_bytes: 0, garbage: 0, expiring: [0; TAGS] }
    }
}

impl Upkeep {
    /// Returns whether there is no such collection.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.by_time.is_empty()
    }

    /// Sets the upkeep that a collection needs next, if any.
    pub(super) fn set(&mut self, name: Name<'_>, next: Option<Due>) {
        let tags = TAGS as u64;
        let key: Key = (name.hash / tags * tags + u64::from(name.tag), name.key.into());
        let before = self.by_name.get(&key).copied();
        if before == next {
            return;
        }
        if let Some(due) = before {
            // Both trees share the name, so it is removed from both.
            self.by_name.remove(&key);
            self.by_time.remove(&(due.at, key.clone()));
            self.name_bytes -= name.key.len();
            self.garbage -= due.garbage;
            self.expiring[usize::from(name.tag)] -= u32::from(due.is_expiry);
        }
        if let Some(due) = next {
            self.by_time.insert((due.at, key.clone()));
            self.by_name.insert(key, due);
            self.name_bytes += name.key.len();
            self.garbage += due.garbage;
            self.expiring[usize::from(name.tag)] += u32::from(due.is_expiry);
        }
    }

    /// Removes some neighbours and adds them again, which frees their nodes and allocates new ones. Returns whether
    /// there is more to do.
    pub(super) fn relocate(&mut self, position: &mut Position) -> bool {
        let (keys, next): (Vec<Key>, _) = match &*position {
            Position::ByName(from) => {
                let mut keys = self.by_name.range(from..).map(|(key, _)| key.clone());
                let moved = keys.by_ref().take(MOVED_PER_STEP).collect();
                (
                    moved,
                    Some(
                        keys.next().map_or(Position::ByTime(Default::default()), Position::ByName),
                    ),
                )
            }
            Position::ByTime(from) => {
                let mut items = self.by_time.range(from..).cloned();
                let moved = items.by_ref().take(MOVED_PER_STEP).map(|(_, key)| key).collect();
                (moved, items.next().map(Position::ByTime))
            }
        };
        let dues: Vec<_> = keys.iter().map(|key| self.by_name.get(key).copied()).collect();
        let names = || keys.iter().map(|key| Name { hash: key.0, tag: tag_of(key), key: &key.1 });
        names().for_each(|name| self.set(name, None));
        names().zip(dues).for_each(|(name, due)| self.set(name, due));
        next.map(|next| *position = next).is_some()
    }

    /// Returns the tag and the name of a collection that is due.
    pub(super) fn due(&self, now: u64) -> Option<(u8, Arc<[u8]>)> {
        let (_, key) = self.by_time.first().filter(|(time, _)| *time <= now)?;
        Some((tag_of(key), key.1.clone()))
    }

    /// Returns the earliest time of all.
    pub(super) fn next_time(&self) -> Option<u64> {
        self.by_time.first().map(|(time, _)| *time)
    }

    /// Returns the memory of removed elements that the collections still have to free, in bytes.
    #[inline]
    pub(super) fn garbage(&self) -> usize {
        self.garbage
    }

    /// Returns the number of collections with this tag that have elements which expire.
    pub(super) fn expiring(&self, tag: u8) -> u64 {
        self.expiring[usize::from(tag)].into()
    }

    /// Returns all such collections, with the memory of their removed elements.
    #[cfg(any(test, fuzzing))]
    pub(super) fn names(&self) -> impl Iterator<Item = (u8, Vec<u8>, usize)> {
        self.by_name.iter().map(|(key, due)| (tag_of(key), key.1.to_vec(), due.garbage))
    }

    /// Returns the memory that it takes, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.by_time.len() * ENTRY_BYTES + self.name_bytes
    }
}

fn tag_of((id, _): &Key) -> u8 {
    (id % TAGS as u64) as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_collection_has_one_time() {
        let due = |at, garbage| Some(Due { at, garbage, is_expiry: garbage < 100 });
        let name = |tag| Name { hash: 1000, tag, key: b"a" };
        let mut times = Upkeep::default();
        assert!(times.is_empty() && times.due(u64::MAX).is_none());
        times.set(name(0), due(30, 7));
        times.set(name(1), due(20, 100));
        times.set(name(0), due(10, 5));
        assert_eq!((times.garbage(), times.expiring(0), times.expiring(1)), (105, 1, 0));
        assert_eq!(times.due(9), None);
        assert_eq!(times.due(10), Some((0, b"a"[..].into())));
        assert_eq!(times.bytes(), 2 * (ENTRY_BYTES + 1));
        times.set(name(0), None);
        assert_eq!((times.due(19), times.next_time()), (None, Some(20)));
        assert_eq!(times.due(20), Some((1, b"a"[..].into())));
        times.set(name(1), None);
        assert!(times.is_empty() && times.bytes() == 0 && times.garbage() == 0);
    }
}
