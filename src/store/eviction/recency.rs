//! Inserts keys that were last used at another server into the eviction order, at the position of their age.
//!
//! A list cannot be searched. So idle times are rounded to classes, and the last key that was inserted with each class is
//! remembered: the next one belongs beside it. The first key of a class is inserted near the closest of some random
//! ones. Keys whose idle times differ by less than a quarter may be in either order.

use crate::store::arena::NONE;
use crate::store::entry::Entries;
use crate::store::eviction::order::Order;
use crate::store::eviction::stamp;
use crate::store::index::Index;

/// Number of classes: four for each bit of an idle time.
const CLASSES: usize = 4 * 24;
/// Number of random buckets in which the first key of a class looks for its neighbour.
const SAMPLED_BUCKETS: usize = 8;
/// Maximum number of older keys that an insertion passes. The next one of its class continues from there.
const STEPS_MAX: usize = 16;

/// The hash and the handle of the last key that was inserted with each class. It may have been removed, moved or used
/// since.
pub(in crate::store) struct Anchors([(u64, u32); CLASSES]);

impl Default for Anchors {
    fn default() -> Self {
        Anchors([(0, NONE); CLASSES])
    }
}

/// Returns the class of an idle time in seconds: its three highest bits and their position.
fn class_of(idle_s: u64) -> usize {
    let shift = idle_s.max(4).ilog2() - 2;
    (4 * shift as usize + (idle_s >> shift) as usize).min(CLASSES - 1)
}

impl Anchors {
    /// Moves an entry to the position in its list that matches its stamp.
    pub(in crate::store) fn reorder(
        &mut self,
        (order, entries, index): (&mut Order, &mut Entries, &Index),
        (hash, handle): (u64, u32),
        now: u64,
    ) {
        let list = entries.meta(handle).list();
        order.unlink(entries, handle);
        let class_at = |handle| class_of(stamp::idle_s(entries.stamp(handle), now));
        let is_listed = |&handle: &u32| entries.meta(handle).list() == list;
        let find = |&(hash, handle): &(u64, u32)| {
            index.find(hash, |found| found == handle).filter(is_listed)
        };
        let (class, oldest) = (class_at(handle), order.ends(list).oldest);
        let anchor = find(&self.0[class]).filter(|&anchor| class_at(anchor) == class);
        if oldest == NONE || class >= class_at(oldest) {
            if anchor.is_none() {
                self.0[class] = (hash, handle);
            }
            return order.push_oldest(entries, list, handle);
        }
        let mut older = anchor.unwrap_or_else(|| {
            // Anchors come first, since they are the newest keys of their classes.
            let mut candidates: Vec<u32> = self.0.iter().filter_map(find).collect();
            for _ in 0..SAMPLED_BUCKETS {
                index.visit_random(|bound| fastrand::u32(..bound), |found| candidates.push(found));
            }
            let classes = candidates.into_iter().filter(is_listed).map(|at| (class_at(at), at));
            let closest = classes.filter(|&(its, _)| its >= class).min_by_key(|&(its, _)| its);
            closest.map_or(oldest, |(_, closest)| closest)
        });
        for _ in 0..STEPS_MAX {
            match entries.newer(older) {
                newer if newer != NONE && class_at(newer) > class => older = newer,
                _ => break,
            }
        }
        self.0[class] = (hash, handle);
        order.insert_after(entries, older, handle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Expiry, Policy, SHARDS, Store};
    use proptest::prelude::*;

    const NOW: u64 = 1_800_000_000_000;

    proptest! {
        #[test]
        fn classes_are_ordered_and_narrow(one in 0u64..1 << 24, other in 0u64..1 << 24, shift in 0..24) {
            let (less, more) = (one.min(other) >> shift, one.max(other) >> shift);
            prop_assert!(class_of(less) <= class_of(more));
            prop_assert!(class_of(less) < class_of(more) || more <= less + less / 4);
        }
    }

    /// Adds a key that was written `idle_s` seconds ago, here or at another server. Its name begins with this number.
    fn add(store: &Store, number: usize, idle_s: u64, is_moved: bool) {
        let name = format!("{idle_s}:{number}").into_bytes();
        let now = if is_moved { NOW } else { NOW - idle_s * 1000 };
        let mut keyspace = store.lock_keys(0, now, std::iter::once(&name[..]));
        keyspace.put(&name, b"x"[..].into(), Expiry::Never).unwrap();
        if is_moved {
            keyspace.note_uses(&name, Some(idle_s), None);
        }
    }

    /// Returns the fraction of all pairs of keys of a shard in which a much younger key is evicted first.
    fn disorder(store: &Store) -> f64 {
        let (mut wrong, mut pairs) = (0, 0);
        for shard in 0..SHARDS {
            let idle_s = |(_, name): &(u8, Vec<u8>)| -> u64 {
                std::str::from_utf8(name).unwrap().split(':').next().unwrap().parse().unwrap()
            };
            let order: Vec<u64> = store.lock(shard).check().0.iter().map(idle_s).collect();
            for (at, first) in order.iter().enumerate() {
                wrong += order[at..].iter().filter(|&&later| later > first + first / 4).count();
                pairs += order.len() - at;
            }
        }
        wrong as f64 / pairs as f64
    }

    #[test]
    fn moved_keys_are_merged_with_the_others_by_age() {
        const KEYS: usize = 8000;
        let ages: [fn() -> u64; 3] = [
            || fastrand::u64(..3600),
            || 1 << fastrand::u32(..20),
            || [0, 10, 1000][fastrand::usize(..3)],
        ];
        for (kind, age) in ages.into_iter().enumerate() {
            for own in [0, KEYS] {
                let store = Store::by_slot(0, Policy::AllkeysLru);
                // Only moved keys have been idle for 10 s.
                let mut ages: Vec<u64> = (0..own).map(|_| age()).filter(|&age| age != 10).collect();
                ages.sort_unstable_by_key(|&age| std::cmp::Reverse(age));
                ages.iter().enumerate().for_each(|(number, &age)| add(&store, number, age, false));
                (KEYS..2 * KEYS).for_each(|number| add(&store, number, age(), true));
                let disorder = disorder(&store);
                assert!(disorder < 0.02, "ages {kind}, {own} own keys: {disorder}");
            }
        }
    }
}
