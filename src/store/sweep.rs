//! Walks over the keys of a store, or over those of some hash slots, in small steps, each of which locks one shard.

use super::index::{position_of, slot_at};
use super::usage::Key;
use super::{SHARDS, Shard, Store};
use crate::slot::{SlotSet, slot_of};

/// Buckets of a step, some twelve keys each: while they are visited a shard is locked, for less than 0.1 ms even if all
/// of the keys are removed.
pub(super) const BUCKETS_PER_STEP: usize = 12;
/// Entries that a step of [`Sweep::compact`] moves.
const MOVES_PER_STEP: usize = 64;

/// The position of a walk. No key is visited twice, and every key that exists throughout is visited, even if the index
/// grows or shrinks meanwhile: positions refer to hashes, not to buckets.
#[derive(Clone, Copy, Default)]
pub(crate) struct ScanCursor {
    shard: usize,
    position: u32,
    /// The walk ends with its current shard.
    is_of_one_shard: bool,
}

impl ScanCursor {
    /// Returns the position of a SCAN cursor, which is below 2^36.
    pub(crate) fn of_cursor(cursor: u64) -> Self {
        ScanCursor::at(usize::try_from(cursor >> 32).unwrap_or(SHARDS), cursor as u32)
    }

    /// Returns the SCAN cursor of the position, which is 0 at the end.
    pub(crate) fn cursor(self) -> u64 {
        if self.is_end() { 0 } else { (self.shard as u64) << 32 | u64::from(self.position) }
    }

    /// Returns a position in a walk over one shard.
    pub(super) fn within(shard: usize, position: u32) -> Self {
        ScanCursor { shard, position, is_of_one_shard: true }
    }

    /// Returns the beginning of a shard.
    pub(super) fn start_of(shard: usize) -> Self {
        ScanCursor::at(shard, 0)
    }

    /// Returns a position in a shard.
    pub(super) fn at(shard: usize, position: u32) -> Self {
        ScanCursor { shard, position, is_of_one_shard: false }
    }

    /// Returns the position within the current shard.
    pub(super) fn position(self) -> u32 {
        self.position
    }

    /// Returns the current hash slot of a store by slot, or `None` at the end.
    pub(super) fn slot(self) -> Option<u16> {
        (!self.is_end()).then(|| slot_at(self.shard, self.position))
    }

    /// Returns a random position in a shard.
    pub(super) fn at_random(shard: usize) -> Self {
        ScanCursor::at(shard, fastrand::u32(..))
    }

    /// Returns whether there is nothing more to visit.
    pub(crate) fn is_end(self) -> bool {
        self.shard >= SHARDS
    }

    /// Returns the current shard.
    pub(super) fn shard(self) -> usize {
        self.shard
    }

    /// Visits the entries of the next bucket in the current shard, and advances.
    pub(super) fn bucket(&mut self, shard: &mut Shard, visit: impl FnMut(&mut Shard, u32)) {
        match shard.visit_bucket(self.position, visit) {
            Some(next) => self.position = next,
            None => self.end_shard(),
        }
    }

    /// Advances to where a database may have its next key in the current shard. Returns false if it has no further key
    /// there: the cursor has then left the shard.
    pub(super) fn skip_to_key(&mut self, shard: &Shard, db: u8) -> bool {
        let next = shard.next_position_of(db, self.position);
        match next {
            Some(next) => self.position = next,
            None => self.end_shard(),
        }
        next.is_some()
    }

    /// Advances to the next shard, or to the end.
    fn end_shard(&mut self) {
        *self = ScanCursor::start_of(if self.is_of_one_shard { SHARDS } else { self.shard + 1 });
    }
}

/// Limits a walk to some hash slots.
#[derive(Clone, Copy)]
pub(super) struct Limit<'a> {
    slots: Option<&'a SlotSet>,
    /// Whether positions are ordered by slot, so that the walk skips the others.
    by_slot: bool,
}

impl<'a> Limit<'a> {
    /// Creates a limit for a store; `None` means all slots.
    pub(super) fn new(store: &Store, slots: Option<&'a SlotSet>) -> Self {
        Limit { slots, by_slot: store.hasher.is_by_slot() }
    }

    /// Advances to the next slot of the limit, unless the cursor is in one.
    pub(super) fn seek(self, scan_at: &mut ScanCursor) {
        let Some(slots) = self.slots.filter(|_| self.by_slot) else { return };
        while !scan_at.is_end() {
            let slot = slot_at(scan_at.shard, scan_at.position);
            match slots.next_by::<SHARDS>(slot) {
                Some(next) if next == slot => return,
                Some(next) => {
                    scan_at.position = position_of(next);
                    return;
                }
                None => scan_at.end_shard(),
            }
        }
    }

    /// Returns whether a cursor is within the limit.
    pub(super) fn contains(self, scan_at: ScanCursor) -> bool {
        let slots = self.slots.filter(|_| self.by_slot);
        slots.is_none_or(|slots| scan_at.slot().is_some_and(|slot| slots.has(slot)))
    }

    /// Returns whether a key at a cursor within the limit is in one of the slots.
    #[inline]
    pub(super) fn has(self, key: &[u8]) -> bool {
        self.by_slot || self.slots.is_none_or(|slots| slots.has(slot_of(key)))
    }
}

/// Removes all keys of some hash slots from all databases, a few in each step. These removals do not count as expired
/// or evicted.
///
/// It misses no key that existed when it began. Keys that are added while it runs may or may not be removed. On a store
/// by slot ([`Store::by_slot`]), it visits only these keys, on others all.
pub(crate) struct Sweep {
    slots: SlotSet,
    /// The only database that it concerns, if there is one.
    db: Option<u8>,
    scan_at: ScanCursor,
    removed: u64,
}

impl Sweep {
    /// Creates a sweep that has not begun yet.
    pub(crate) fn new(slots: SlotSet) -> Self {
        Sweep { slots, db: None, scan_at: ScanCursor::default(), removed: 0 }
    }

    /// Limits the sweep to one database.
    #[must_use]
    pub(crate) fn of_db(self, db: u8) -> Self {
        Sweep { db: Some(db), ..self }
    }

    /// Continues for less than 0.1 ms, with one shard locked. Returns whether there is more to do. The caller must hold
    /// no shard lock.
    pub(crate) fn step(&mut self, store: &Store) -> bool {
        let Sweep { slots, db: only, scan_at, removed } = self;
        let limit = Limit::new(store, Some(slots));
        limit.seek(scan_at);
        if scan_at.is_end() {
            return false;
        }
        let (mut shard, here) = (store.lock_current(scan_at.shard), scan_at.shard);
        for _ in 0..BUCKETS_PER_STEP {
            scan_at.bucket(&mut shard, |shard, handle| {
                let name = shard.entries.key(handle);
                if let Some(db) = shard.tags.db(shard.entries.meta(handle).tag())
                    && only.is_none_or(|only| only == db)
                    && limit.has(name)
                {
                    let hash = store.hash(name);
                    if store.usage.is_tracked(hash) {
                        store.usage.track_removal(Key { db, name, hash });
                    }
                    shard.remove(handle, Some(hash), &store.budget);
                    *removed += 1;
                }
            });
            limit.seek(scan_at);
            if scan_at.shard != here {
                break;
            }
        }
        store.unlock(shard);
        !scan_at.is_end()
    }

    /// Fills the holes that the last steps have left, for less than 0.1 ms. Returns whether there is more to do. Otherwise,
    /// [`Store::tick`] does that, at full speed and on a worker. The caller must hold no shard lock.
    pub(crate) fn compact(&self, store: &Store) -> bool {
        if self.scan_at.is_end() {
            return false;
        }
        let mut shard = store.lock_current(self.scan_at.shard);
        let moved = shard.compact(MOVES_PER_STEP);
        shard.charge(&store.budget);
        store.unlock(shard);
        moved == MOVES_PER_STEP
    }

    /// Returns the number of keys removed so far.
    #[cfg(test)]
    pub(crate) fn removed(&self) -> u64 {
        self.removed
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Expiry, Keyspace, Policy};
    use super::*;
    use crate::slot::SLOTS;
    use proptest::prelude::*;
    use std::collections::HashSet;

    fn name(number: u32) -> Vec<u8> {
        format!("key:{number}").into_bytes()
    }

    fn with_key<T>(
        store: &Store,
        db: u8,
        key: &[u8],
        run: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        run(&mut store.lock_keys(db, 0, std::iter::once(key)))
    }

    fn put(store: &Store, db: u8, number: u32) {
        let key = name(number);
        let expiry = if number.is_multiple_of(3) { Expiry::At(1 << 40) } else { Expiry::Never };
        // Some values are too long for a cell.
        let value = vec![b'x'; if number.is_multiple_of(50) { 5000 } else { 20 }];
        with_key(store, db, &key, |keyspace| {
            keyspace.put(&key, value.as_slice().into(), expiry).unwrap();
        });
    }

    fn is_there(store: &Store, db: u8, number: u32) -> bool {
        let key = name(number);
        with_key(store, db, &key, |keyspace| keyspace.contains(&key))
    }

    /// Checks every shard, and the budget.
    fn check(store: &Store) {
        let charged = (0..SHARDS).map(|index| {
            let shard = store.lock(index);
            shard.check();
            assert_eq!((shard.stats.evicted, shard.stats.expired), (0, 0));
            shard.charged
        });
        assert_eq!(charged.sum::<usize>(), store.budget.used());
    }

    #[test]
    fn a_sweep_can_fill_its_holes_itself() {
        let left_to_ticks = [false, true].map(|compacts| {
            let (store, mut slots) = (Store::by_slot(0, Policy::AllkeysLru), SlotSet::default());
            (0..100_000).for_each(|number| put(&store, 0, number));
            slots.insert(0..SLOTS as u16 / 2);
            let mut sweep = Sweep::new(slots);
            while sweep.step(&store) {
                while compacts && sweep.compact(&store) {}
            }
            let moved = || store.lock_all(0, 0).stats().moved;
            let before = moved();
            while store.tick(0, true) {}
            check(&store);
            moved() - before
        });
        assert!(left_to_ticks[0] > 3 * left_to_ticks[1], "{left_to_ticks:?}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        /// Of the keys that exist from the beginning, exactly the unwanted ones are removed, whatever is added and
        /// removed meanwhile.
        #[test]
        fn a_sweep_misses_nothing(
            by_slot in any::<bool>(),
            first in prop::collection::hash_set((0u8..16, 0u32..6000), 0..4000),
            churn in prop::collection::vec((any::<bool>(), 0u8..16, 6000u32..30_000), 0..4000),
            each in 1usize..400,
            share in 1u32..5,
            policy in (0..Policy::NAMES.len() as u64).prop_map(Policy::from_index),
        ) {
            let store = if by_slot { Store::by_slot(0, policy) } else { Store::new(0, policy) };
            first.iter().for_each(|&(db, number)| put(&store, db, number));
            let mut slots = SlotSet::default();
            let all = (0..SLOTS as u16).filter(|&slot| u32::from(slot / 5).is_multiple_of(share));
            all.for_each(|slot| slots.insert(slot..slot + 1));
            let mut sweep = Sweep::new(slots.clone());
            let mut churn = churn.into_iter();
            while sweep.step(&store) {
                for (insert, db, number) in churn.by_ref().take(each) {
                    if insert {
                        put(&store, db, number);
                    } else {
                        let key = name(number);
                        with_key(&store, db, &key, |keyspace| keyspace.remove(&key));
                    }
                }
            }
            prop_assert!(!sweep.step(&store), "it stays at its end");
            check(&store);
            for &(db, number) in &first {
                prop_assert_eq!(is_there(&store, db, number), !slots.has(slot_of(&name(number))));
            }
        }
    }

    #[test]
    fn it_may_concern_one_database() {
        let store = Store::new(0, Policy::AllkeysLru);
        [0, 1].into_iter().for_each(|db| put(&store, db, 7));
        let mut sweep = Sweep::new(SlotSet::all()).of_db(1);
        while sweep.step(&store) {}
        assert_eq!([0, 1].map(|db| is_there(&store, db, 7)), [true, false]);
    }

    #[test]
    fn keys_that_come_behind_it_stay() {
        let store = Store::new(0, Policy::AllkeysLru);
        (0..20_000).for_each(|number| put(&store, 0, number));
        let mut sweep = Sweep::new(SlotSet::all());
        let (mut steps, mut next) = (0, 20_000);
        while sweep.step(&store) {
            steps += 1;
            put(&store, 1, next);
            next += 1;
        }
        check(&store);
        assert!(steps > 100, "{steps}");
        assert!((0..20_000).all(|number| !is_there(&store, 0, number)));
        let stay = (20_000..next).filter(|&number| is_there(&store, 1, number)).count() as u64;
        assert!(stay > 0 && sweep.removed() == 20_000 + u64::from(next - 20_000) - stay);
    }

    /// Adds keys of one slot, and the same number of others.
    fn fill(store: &Store) -> u16 {
        for number in 0..3000 {
            put(store, 0, number);
            let name = format!("{{tag}}{number}").into_bytes();
            let expiry = if number % 3 == 0 { Expiry::At(1 << 40) } else { Expiry::Never };
            with_key(store, 0, &name, |keyspace| {
                keyspace.put(&name, b"x"[..].into(), expiry).unwrap();
            });
        }
        slot_of(b"tag")
    }

    #[test]
    fn the_keys_of_a_slot_are_listed_and_counted() {
        for store in [Store::new, Store::by_slot].map(|new| new(0, Policy::AllkeysLru)) {
            let slot = fill(&store);
            let mut keyspace = store.lock_none(0, 0);
            let all: HashSet<Vec<u8>> = keyspace.keys_in_slot(slot, 9999).into_iter().collect();
            let others = (0..3000).map(name).filter(|key| slot_of(key) == slot).count();
            assert!(all.iter().all(|key| slot_of(key) == slot));
            assert_eq!(all.len(), 3000 + others);
            assert_eq!(keyspace.count_in_slot(slot), all.len() as u64);
            let few = [0, 1, 100].map(|most| keyspace.keys_in_slot(slot, most).len());
            assert_eq!(few, [0, 1, 100]);
            drop(keyspace);
            // With keys of another database in the shard, they are counted one by one.
            put(&store, 1, 7);
            with_key(&store, 1, b"{tag}", |keyspace| {
                keyspace.put(b"{tag}", b"x"[..].into(), Expiry::Never).unwrap();
            });
            let counts = [0, 1].map(|db| store.lock_none(db, 0).count_in_slot(slot));
            assert_eq!(counts, [all.len() as u64, 1 + u64::from(slot_of(&name(7)) == slot)]);
            assert_eq!(
                store.lock_none(0, 1 << 40).keys_in_slot(slot, 9999).len(),
                all.len() - 1000
            );
        }
    }

    #[test]
    fn hidden_slots_are_not_counted() {
        let store = Store::by_slot(0, Policy::AllkeysLru);
        let slot = fill(&store);
        let counted = |store: &Store| {
            let mut keyspace = store.lock_none(0, 0);
            let shown = keyspace.shown_databases()[0].keys;
            (keyspace.databases()[0].keys, shown, keyspace.count_in_slot(slot))
        };
        let (all, shown, count) = counted(&store);
        assert_eq!((all, shown), (6000, 6000));
        let slots = SlotSet::of(slot);
        store.hide(&slots);
        assert_eq!(counted(&store), (6000, 6000 - count, 0));
        let expiring = store.lock_none(0, 0).shown_databases()[0];
        assert_eq!(expiring.expires_at_sum, u128::from(expiring.expires) << 40);
        assert_eq!(store.lock_none(0, 0).keys_in_slot(slot, 10).len(), 0);
        let mut sweep = Sweep::new(slots);
        while sweep.step(&store) {}
        store.hide(&SlotSet::default());
        assert_eq!((sweep.removed(), counted(&store)), (count, (6000 - count, 6000 - count, 0)));
        check(&store);
    }
}
