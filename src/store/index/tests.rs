//! Property tests of the index, with a single table and with one for each slot.

use super::groups::GROUPS;
use super::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Entries that are numbers, whose hashes collide at every size of the table.
struct Numbers;

impl Hashes for Numbers {
    fn hash(&self, handle: u32) -> u32 {
        let mixed = (handle / 3).wrapping_mul(0x9E37_79B1);
        (mixed ^ mixed >> 15).wrapping_mul(0x85EB_CA6B)
    }

    fn prefetch(&self, _: u32) {}
}

/// How many slots the entries belong to.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Spread {
    /// The index has a single table.
    None,
    /// Each slot has a few.
    Even,
    /// One slot has most of them.
    Skewed,
}

fn spread() -> impl Strategy<Value = Spread> {
    prop_oneof![Just(Spread::None), Just(Spread::Even), Just(Spread::Skewed)]
}

impl Spread {
    fn index(self) -> Index {
        Index::new(Pool::new(), self != Spread::None)
    }

    fn group(self, number: u32) -> usize {
        let any = number.wrapping_mul(0x9E37_79B1) >> 8;
        match self {
            Spread::None => 0,
            Spread::Even => any as usize % GROUPS,
            Spread::Skewed if any.is_multiple_of(8) => any as usize / 8 % GROUPS,
            Spread::Skewed => GROUPS - 2,
        }
    }

    fn hash(self, number: u32) -> u64 {
        // The lowest bits of the upper half choose the shard.
        (self.group(number) as u64) << 36 | 5 << 32 | u64::from(Numbers.hash(number))
    }

    fn find(self, index: &Index, number: u32) -> Option<u32> {
        index.find(self.hash(number), |handle| handle == number)
    }

    fn insert(self, index: &mut Index, number: u32) {
        index.insert(self.hash(number), number, &Numbers);
    }
}

fn all(index: &Index) -> HashSet<u32> {
    let mut all = HashSet::new();
    index.visit_all(|handle| assert!(all.insert(handle)));
    all
}

proptest! {
    #[test]
    fn behaves_like_a_map(
        spread in spread(),
        first in 0u32..8000,
        operations in prop::collection::vec((any::<bool>(), 1u32..4000), 0..6000),
    ) {
        let (mut index, mut model) = (spread.index(), HashMap::new());
        for number in 4000..4000 + first {
            spread.insert(&mut index, number);
            model.insert(number, number);
        }
        for (insert, number) in operations {
            prop_assert_eq!(spread.find(&index, number), model.get(&number).copied());
            if insert && model.insert(number, number).is_none() {
                spread.insert(&mut index, number);
            } else if !insert && model.remove(&number).is_some() {
                index.remove(spread.hash(number), number);
            }
            prop_assert_eq!(index.len(), model.len());
        }
        prop_assert_eq!(all(&index), model.keys().copied().collect());
        let mut groups = BTreeMap::new();
        model.keys().for_each(|&number| *groups.entry(spread.group(number)).or_insert(0) += 1);
        for group in 0..GROUPS {
            let count = groups.get(&group).copied().unwrap_or(0);
            let wanted = (spread != Spread::None).then_some(count);
            prop_assert_eq!(index.len_of(group as u16 * 16 + 5), wanted);
        }
        // All memory comes back.
        for &number in model.keys() {
            index.remove(spread.hash(number), number);
        }
        prop_assert_eq!((index.len(), all(&index).len()), (0, 0));
        prop_assert!(index.bytes() <= 2 * RUN_BYTES, "{} bytes", index.bytes());
    }

    /// A scan visits every key that stays exactly once, whatever is inserted and removed meanwhile.
    #[test]
    fn a_scan_misses_no_key_that_stays(
        spread in spread(),
        stay in prop::collection::hash_set(1u32..2000, 0..500),
        churn in prop::collection::vec((any::<bool>(), 2000u32..12_000), 0..6000),
        steps in 1usize..200,
    ) {
        let mut index = spread.index();
        stay.iter().for_each(|&number| spread.insert(&mut index, number));
        let (mut seen, mut position, mut churn) = (HashSet::new(), Some(0), churn.into_iter());
        let mut group = 0;
        while let Some(at) = position {
            position = index.scan(at, &Numbers, |handle| {
                assert!(group <= spread.group(handle), "slots are visited in their order");
                group = spread.group(handle);
                if handle < 2000 {
                    assert!(seen.insert(handle), "{handle} twice");
                }
            });
            assert!(position.is_none_or(|next| next > at), "it advances");
            for (insert, number) in churn.by_ref().take(steps) {
                match spread.find(&index, number) {
                    None if insert => spread.insert(&mut index, number),
                    Some(_) if !insert => index.remove(spread.hash(number), number),
                    _ => {}
                }
            }
        }
        prop_assert_eq!(seen, stay);
    }

    /// The entries of a slot are in one interval of positions.
    #[test]
    fn a_scan_can_be_limited_to_a_slot(
        spread in prop_oneof![Just(Spread::Even), Just(Spread::Skewed)],
        count in 0u32..20_000,
        group in prop_oneof![0..GROUPS, Just(GROUPS - 2)],
    ) {
        let mut index = spread.index();
        (1..=count).for_each(|number| spread.insert(&mut index, number));
        let (mut seen, mut position) = (HashSet::new(), Some(start_of(group)));
        while let Some(at) = position.filter(|&at| index.split_position(at).0 == group) {
            position = index.scan(at, &Numbers, |handle| assert!(seen.insert(handle)));
        }
        let wanted = (1..=count).filter(|&number| spread.group(number) == group).collect();
        prop_assert_eq!(seen, wanted);
    }
}

#[test]
fn random_entries_are_equally_likely() {
    for spread in [Spread::None, Spread::Even, Spread::Skewed] {
        let mut index = spread.index();
        (1..=10_000).for_each(|number| spread.insert(&mut index, number));
        // Most are removed again, so that memory is sparse.
        (1..=9000).for_each(|number| index.remove(spread.hash(number), number));
        let mut random = fastrand::Rng::with_seed(1);
        let (mut draws, mut seen) = (0, HashMap::new());
        while draws < 100_000 {
            index.visit_random(
                |bound| random.u32(..bound),
                |handle| {
                    draws += 1;
                    *seen.entry(handle).or_insert(0) += 1;
                },
            );
        }
        let most = seen.values().max().copied().unwrap_or(0);
        assert!(seen.len() > 950 && most < 1500, "{spread:?}: {} entries, {most}", seen.len());
    }
}

#[test]
fn grows_and_shrinks_smoothly_and_gives_memory_back() {
    let pool = Pool::new();
    let mut index = Index::new(pool.clone(), false);
    for number in 3..300_000 {
        let before = index.bytes();
        Spread::None.insert(&mut index, number * 3);
        assert!(index.bytes() <= before + 6 * BUCKET_BYTES);
        let each = index.bytes() as f64 / index.len() as f64;
        assert!(number < 10_000 || (7.0..8.8).contains(&each), "{each} bytes an entry");
    }
    for number in 3..300_000 {
        index.remove(Spread::None.hash(number * 3), number * 3);
    }
    assert_eq!((index.len(), index.size.buckets), (0, 1));
    assert!(index.primary.len() <= 2 && pool.taken() <= 3, "{} runs", pool.taken());
    assert!(index.bytes() <= BUCKET_BYTES * (PER_RUN + 1), "{} bytes", index.bytes());
}
