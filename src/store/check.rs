//! Checks the invariants between the parts of a shard.

use super::ValueRef;
use super::arena::NONE;
use super::eviction::order::list;
use super::shard::{DbStats, Shard};
use super::tags::TAGS;
use crate::collections::{Collection, ListRef, pack};
use std::collections::{HashMap, HashSet};

/// Prefix of the value of a list in the model.
pub(super) const LIST: &[u8] = b"list:";
/// The same for a hash. What follows is when its first field expires, or 0.
pub(super) const HASH: &[u8] = b"hash:";

/// Returns a hash as the model represents it.
pub(super) fn hash(next_expiry: Option<u64>) -> Vec<u8> {
    [HASH, &next_expiry.unwrap_or(0).to_le_bytes()].concat()
}

/// Returns a list as the model represents it.
fn packed(list: ListRef<'_>) -> Vec<u8> {
    let mut bytes = LIST.to_vec();
    list.iter(0..list.len()).for_each(|item| pack::push(&mut bytes, item));
    bytes
}

impl Shard {
    /// Returns the number of bytes that do not depend on its entries alone.
    pub(super) fn fixed_bytes(&self) -> usize {
        self.index.bytes() + self.eviction.bytes() + self.entries.slab_bytes()
    }

    /// Panics at the first violation. Returns the keys of the main list from the oldest to the newest, and all keys
    /// with their values and expiry times.
    #[allow(clippy::type_complexity, reason = "keys as the model has them")]
    pub(super) fn check(&self) -> (Vec<(u8, Vec<u8>)>, HashMap<(u8, Vec<u8>), (Vec<u8>, u64)>) {
        let entries = &self.entries;
        let name = |handle: u32| {
            Some((self.tags.db(entries.meta(handle).tag())?, entries.key(handle).to_vec()))
        };

        let (mut all, mut handles) = (HashMap::new(), HashSet::new());
        let mut dbs = [DbStats::default(); TAGS];
        let (mut charged, mut listed) = (0, [0; list::COUNT]);
        let (mut exempt, mut positions) = (0, vec![Vec::new(); TAGS]);
        let (mut untidy, mut compressed, mut saved, mut cold) = (HashSet::new(), 0, 0, 0);
        self.index.visit_all(|handle| {
            assert!(handles.insert(handle), "an entry is in the index once");
            let (meta, expires_at) = (entries.meta(handle), entries.expires_at(handle));
            let db = &mut dbs[usize::from(meta.tag())];
            db.keys += 1;
            if expires_at != 0 {
                db.expires += 1;
                db.expires_at_sum += u128::from(expires_at);
            }
            charged += entries.charge(handle);
            listed[usize::from(entries.list(handle))] += 1;
            exempt += if entries.is_exempt(handle) { entries.charge(handle) } else { 0 };
            positions[usize::from(meta.tag())].push(self.index.position(entries.hash(handle)));
            if name(handle).is_some() && self.has_current_marks() {
                assert_eq!(
                    entries.is_exempt(handle),
                    self.is_covered(handle),
                    "marks of exempt keys"
                );
            }
            let found = self.index.find(entries.hash(handle), |other| other == handle);
            assert_eq!(found, Some(handle), "an entry is found by its hash");
            if entries.compressed(handle).is_some() {
                compressed += 1;
                saved += entries.full_charge(handle) as isize - entries.charge(handle) as isize;
            }
            cold += isize::from(entries.is_cold(handle));
            let mut opened = Default::default();
            let Some(value) = entries.lazy(handle).open(&mut opened) else {
                panic!("a value is unreadable")
            };
            let value = match value {
                ValueRef::Str(string) => string.to_vec(),
                ValueRef::Collection(Collection::List(list)) => packed(list),
                ValueRef::Collection(Collection::Hash(fields)) => hash(fields.next_expiry()),
                ValueRef::Collection(_) | ValueRef::Extension(_) => Vec::new(),
            };
            if let Some(name) = name(handle) {
                if let Some(due) = self.next_upkeep(handle) {
                    untidy.insert((meta.tag(), name.1.clone(), due.garbage));
                }
                let before = all.insert(name, (value, expires_at));
                assert!(before.is_none(), "a key has one entry");
            }
        });
        assert_eq!(handles.len(), self.index.len(), "entries that the index counts");
        assert_eq!(dbs, self.dbs, "counters of the databases");
        let known = self.upkeep.names().filter(|(tag, ..)| self.tags.db(*tag).is_some());
        assert_eq!(known.collect::<HashSet<_>>(), untidy, "collections that need upkeep");
        assert_eq!(handles.len() - all.len(), self.dead_keys() as usize, "entries of no database");

        for (tag, mut positions) in (0..).zip(positions) {
            positions.sort_unstable();
            assert!(self.directory(tag).is_none_or(|it| it == positions), "directory {tag}");
        }
        let marked = self.eviction.order.ends(list::EXEMPT);
        let expected = (exempt, listed[usize::from(list::EXEMPT)]);
        assert_eq!((marked.bytes, marked.len), expected, "exempt entries");

        for number in 1..list::EXEMPT {
            let ends = self.eviction.order.ends(number);
            let end =
                if number == list::COLD && ends.len > 0 { super::meta::COLD_END } else { NONE };
            let (mut handle, mut newer, mut bytes, mut len) = (ends.newest, end, 0, 0);
            while handle != NONE {
                assert!(handles.contains(&handle), "a list has only entries");
                assert_eq!(entries.newer(handle), newer, "links of the order");
                assert_eq!(entries.list(handle), number, "an entry knows its list");
                bytes += entries.charge(handle);
                len += 1;
                (newer, handle) = (handle, entries.older(handle));
            }
            assert_eq!((ends.oldest, ends.bytes, ends.len), (newer, bytes, len), "list {number}");
            assert_eq!(len, listed[usize::from(number)], "entries that say they are in it");
        }

        let scheduled = self.wheel.check(entries);
        let expiring = |handle: &&u32| entries.expires_at(**handle) != 0;
        assert_eq!(scheduled, handles.iter().filter(expiring).copied().collect(), "the wheel");

        entries.check(handles.len(), charged);
        let table = &entries.compressed;
        assert_eq!((compressed, saved), (table.len(), table.saved), "compressed entries");
        assert_eq!(cold, table.segments.entries, "cold entries");
        assert_eq!(self.charged, self.footprint(), "bytes charged");

        let mut order = Vec::new();
        let mut handle = self.eviction.order.ends(self.eviction.current()).oldest;
        while handle != NONE {
            order.extend(name(handle));
            handle = entries.newer(handle);
        }
        // Entries that were used, but not moved to the newest end yet.
        for handle in self.eviction.order.deferred() {
            if let Some(deferred) = name(handle)
                && entries.meta(handle).list() == self.eviction.current()
            {
                order.retain(|other| *other != deferred);
                order.push(deferred);
            }
        }
        (order, all)
    }
}
