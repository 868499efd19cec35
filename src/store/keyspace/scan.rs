//! Scans a store by slot in the order of slot numbers. All nodes of a cluster have this order in common, so a scan can
//! continue at another node after its slot has moved.

use super::walk::visit_bucket;
use super::{Keyspace, Visitor};
use crate::slot::{Rules, SLOTS};
use crate::store::index::{POSITION_IN_SLOT_BITS, position_of, slot_at};
use crate::store::shard::Shard;
use crate::store::sweep::{BUCKETS_PER_STEP, ScanCursor};
use crate::store::{SHARDS, Store};

/// Where the mark of a cursor begins, and its number of bits.
const MARK_AT: u32 = POSITION_IN_SLOT_BITS + SLOTS.ilog2();
const MARK_BITS: u32 = 15;
/// The same for the number of the rules, which takes the upper bits of the mark.
const RULES_AT: u32 = 47;
const RULES_BITS: u32 = 4;
/// Set in the cursors of a release that knows no other rules.
const UNRULED: u64 = 1 << 52;

/// A position in a scan by slot. As a cursor, it is below 2^53, so that Lua and JavaScript can keep it as a number:
///
/// ```text
/// 51  50      36 35      22 21                  0
/// | 1 | mark    | slot     | position in the slot |
/// ```
///
/// Each store has its own order within a slot, so it must recognize its cursors. Their mark is the end of the epoch of a
/// slot table, which gives each slot to only one store.
///
/// Other rules of `colocate` may put keys behind a cursor, so its scan has to begin anew. Once a cluster has changed them,
/// bit 51 is 0, and the four bits below it tell the rules apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlotCursor {
    /// [`SLOTS`] at the end.
    slot: u16,
    position: u32,
}

impl SlotCursor {
    /// Returns the beginning of a slot.
    pub(crate) fn start_of(slot: u16) -> Self {
        SlotCursor { slot, position: 0 }
    }

    /// Returns the slot at which a cursor continues.
    pub(crate) fn slot_of(cursor: u64) -> u16 {
        (cursor >> POSITION_IN_SLOT_BITS) as u16 % SLOTS as u16
    }

    /// Parses a cursor. One that another store has issued continues at the beginning of its slot.
    pub(crate) fn decode(cursor: u64, store: &Store) -> Self {
        let slot = Self::slot_of(cursor);
        let is_own = store.scanned.epochs_of(slot).any(|epoch| cursor >> MARK_AT == mark(epoch));
        let position = if is_own { cursor as u32 % (1 << POSITION_IN_SLOT_BITS) } else { 0 };
        SlotCursor { slot, position }
    }

    /// Returns whether a cursor was issued under other rules than those in force.
    pub(crate) fn is_outdated(cursor: u64) -> bool {
        (1..UNRULED).contains(&cursor)
            && rules_mark().is_some_and(|mark| cursor >> RULES_AT != mark)
    }

    /// Returns the cursor for a client, which is 0 only at the end.
    pub(crate) fn encode(self, store: &Store) -> u64 {
        let Some(slot) = self.slot() else { return 0 };
        // At the beginning of a slot, which may be one of another store, the epoch does not matter.
        let epoch = store.scanned.epochs_of(slot).max().unwrap_or(0);
        mark(epoch) << MARK_AT | u64::from(slot) << POSITION_IN_SLOT_BITS | u64::from(self.position)
    }

    /// Returns the current slot, or `None` at the end.
    pub(crate) fn slot(self) -> Option<u16> {
        (usize::from(self.slot) < SLOTS).then_some(self.slot)
    }
}

/// Returns the mark of the cursors under a slot table, and the bit above it.
fn mark(epoch: u64) -> u64 {
    let bits = RULES_AT - MARK_AT;
    match rules_mark() {
        None => (1 << MARK_BITS) | (epoch % (1 << MARK_BITS)),
        Some(rules) => (rules << bits) | (epoch % (1 << bits)),
    }
}

/// Returns the part of the mark that stands for the rules in force, unless they are the cluster's first. It is never 0.
fn rules_mark() -> Option<u64> {
    let changes = (Rules::generation() > 0).then(|| Rules::in_force().number)?;
    Some(1 + changes.checked_sub(1)? % ((1 << RULES_BITS) - 1))
}

/// One call of a scan by slot.
pub(crate) struct SlotWalk {
    pub(crate) cursor: SlotCursor,
    /// The first slot that the call must not visit.
    end: u16,
    /// For each shard, a slot before which the database had no further key there. A scan may miss keys that are added later.
    empty_until: [u16; SHARDS],
}

impl SlotWalk {
    pub(crate) fn new(cursor: SlotCursor, end: u16) -> Self {
        SlotWalk { cursor, end, empty_until: [0; SHARDS] }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.cursor.slot >= self.end
    }

    /// Advances to the next slot that may have keys.
    fn leave_slot(&mut self) {
        let following = (self.cursor.slot + 1..).take(SHARDS);
        let candidates =
            following.map(|slot| slot.max(self.empty_until[usize::from(slot) % SHARDS]));
        self.cursor = SlotCursor::start_of(candidates.fold(self.end, u16::min));
    }
}

/// Returns the first slot of a shard after `slot` in which a database may have a key, or [`SLOTS`].
fn next_slot(shard: &Shard, db: u8, slot: u16) -> u16 {
    let find = || {
        let following = Some(slot + SHARDS as u16).filter(|&it| usize::from(it) < SLOTS)?;
        let position = shard.next_position_of(db, position_of(following))?;
        let mut later =
            (slot_at(usize::from(slot) % SHARDS, position)..SLOTS as u16).step_by(SHARDS);
        later.find(|&it| shard.index.len_of(it) != Some(0))
    };
    find().unwrap_or(SLOTS as u16)
}

impl Keyspace<'_> {
    /// Visits the keys of the database in the next few buckets of the walk's slot, even if it is hidden. Advances to
    /// the next slot with keys after the last bucket. The store must be one by slot ([`Store::by_slot`]).
    pub(crate) fn visit_keys_in_slot(&mut self, walk: &mut SlotWalk, visitor: &mut impl Visitor) {
        let Some(slot) = walk.cursor.slot() else { return };
        let (db, now, first) = (self.db, self.now, position_of(slot));
        let (here, start) = (usize::from(slot) % SHARDS, first | walk.cursor.position);
        let mut visit = |store: &Store, shard: &mut Shard| {
            if shard.index.len_of(slot)? == 0 {
                return None;
            }
            let mut scan_at = ScanCursor::at(here, start);
            for _ in 0..BUCKETS_PER_STEP {
                if !scan_at.skip_to_key(shard, db) || scan_at.slot() != Some(slot) {
                    return None;
                }
                let passed = visit_bucket(store, shard, &mut scan_at, (db, now), |_| true, visitor);
                let continues = visitor.continues(passed);
                if scan_at.slot() != Some(slot) {
                    return None;
                }
                if !continues {
                    break;
                }
            }
            Some(scan_at.position() - first)
        };
        let visited = self.with_shard(here, |store, shard| {
            visit(store, shard).ok_or_else(|| next_slot(shard, db, slot))
        });
        match visited.unwrap_or(Err(SLOTS as u16)) {
            Ok(position) => walk.cursor.position = position,
            Err(next) => {
                walk.empty_until[here] = next;
                walk.leave_slot();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slot::SlotSet;
    use crate::store::{Expiry, Glimpse, Policy};
    use proptest::prelude::*;
    use std::collections::HashSet;

    /// Collects the keys of one bucket in each step.
    struct Names(Vec<Vec<u8>>);

    impl Visitor for Names {
        fn visit(&mut self, visited: Glimpse<'_>) {
            self.0.push(visited.key.to_vec());
        }

        fn continues(&mut self, _: usize) -> bool {
            false
        }
    }

    fn store_with(keys: &HashSet<Vec<u8>>) -> Store {
        let store = Store::by_slot(0, Policy::NoEviction);
        for key in keys {
            let mut keyspace = store.lock_keys(0, 1, std::iter::once(&key[..]));
            keyspace.put(key, b"x"[..].into(), Expiry::Never).unwrap();
        }
        store
    }

    /// Scans stores with the same keys, and changes from one to the next after every `steps` steps that found some.
    fn scan(stores: &[Store], steps: usize) -> Vec<Vec<u8>> {
        let (mut cursor, mut names, mut done) = (0, Names(Vec::new()), 0);
        loop {
            let (store, before) = (&stores[(done / steps).min(stores.len() - 1)], names.0.len());
            let mut walk = SlotWalk::new(SlotCursor::decode(cursor, store), SLOTS as u16);
            while !walk.is_over() && names.0.len() == before {
                store.lock_none(0, 1).visit_keys_in_slot(&mut walk, &mut names);
            }
            let position = walk.cursor;
            done += usize::from(names.0.len() > before);
            cursor = position.encode(store);
            assert!(cursor < 1 << 53);
            if cursor == 0 {
                return names.0;
            }
            assert_eq!(Some(SlotCursor::slot_of(cursor)), position.slot());
        }
    }

    #[test]
    fn a_scan_skips_empty_slots_up_to_its_end() {
        // The slots of these keys are 3300, 7365 and 15495.
        let store = store_with(&[b"b", b"c", b"a"].map(Vec::from).into());
        let (mut walk, mut names) =
            (SlotWalk::new(SlotCursor::start_of(0), 10_000), Names(Vec::new()));
        for _ in 0..SHARDS + 4 {
            if !walk.is_over() {
                store.lock_none(0, 1).visit_keys_in_slot(&mut walk, &mut names);
            }
        }
        assert_eq!(
            (walk.cursor, names.0),
            (SlotCursor::start_of(10_000), vec![b"b".to_vec(), b"c".to_vec()])
        );
    }

    #[test]
    fn only_the_store_that_had_the_slot_continues_within_it() {
        let [first, second] = [(); 2].map(|()| store_with(&HashSet::new()));
        let within = SlotCursor { slot: 5, position: 99 };
        first.scanned.note(7, &SlotSet::of(5));
        second.scanned.note(7, &SlotSet::of(6));
        let cursor = within.encode(&first);
        for epoch in 8..1000 {
            second.scanned.note(epoch, &SlotSet::all());
            assert_eq!(SlotCursor::decode(cursor, &second), SlotCursor::start_of(5));
        }
        first.scanned.note(9, &SlotSet::all());
        assert_eq!(SlotCursor::decode(cursor, &first), within);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn a_scan_continues_in_another_store(tags in 1..200u32, keys in 0..2000u32, steps in 1..40usize) {
            let name = |number| format!("{{{}}}:{number}", number % tags).into_bytes();
            let keys: HashSet<Vec<u8>> = (0..keys).map(name).collect();
            let stores = [(); 3].map(|()| store_with(&keys));
            stores.iter().zip(7..).for_each(|(store, epoch)| store.scanned.note(epoch, &SlotSet::all()));
            let in_one = scan(&stores[..1], steps);
            prop_assert_eq!(in_one.len(), keys.len());
            for found in [in_one, scan(&stores, steps)] {
                prop_assert_eq!(&found.into_iter().collect::<HashSet<_>>(), &keys);
            }
        }
    }
}
