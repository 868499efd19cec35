//! Compares tables with a plain map, and tests how they grow, shrink and are scanned.

use super::*;
use proptest::prelude::*;
use std::collections::{HashMap, HashSet};

/// Elements whose first bytes are their name; tracks the number of records in each bucket.
#[derive(Clone)]
struct Named {
    seed: Seed,
    counts: HashMap<usize, usize>,
}

impl Records for Named {
    fn first(&self, records: &[u8]) -> usize {
        records.len() - pack::first(records).unwrap().1.len()
    }

    fn hash(&self, record: &[u8]) -> u64 {
        self.seed.hash(name(record))
    }

    fn changed(&mut self, bucket: usize, records: &[u8]) {
        self.counts.insert(bucket, pack::iter(records).count());
    }
}

fn name(record: &[u8]) -> &[u8] {
    &pack::first(record).unwrap().0[..4]
}

type Table = Buckets<Named>;

fn table() -> Table {
    Buckets::new(Named { seed: Seed::known(7), counts: HashMap::new() })
}

/// Returns the element for a number, with `size` bytes of padding.
fn element(number: u32, size: usize) -> Vec<u8> {
    let mut element = number.to_le_bytes().to_vec();
    element.resize(4 + size, number as u8);
    element
}

fn find(table: &Table, number: u32) -> Option<Location> {
    let wanted = number.to_le_bytes();
    table.find(table.records().seed.hash(&wanted), |record| name(record) == wanted)
}

fn set(table: &mut Table, element: &[u8]) {
    let number = u32::from_le_bytes(element[..4].try_into().unwrap());
    let size = pack::size_of(element.len());
    let write = |out: &mut Vec<u8>| pack::push(out, element);
    match find(table, number) {
        Some(location) => table.replace(location, size, write),
        None => table.insert(table.records().seed.hash(&number.to_le_bytes()), size, write),
    }
}

fn remove(table: &mut Table, number: u32) -> bool {
    let location = find(table, number);
    location.inspect(|&location| table.remove(location)).is_some()
}

/// Checks the counters of the table.
fn check(table: &Table) {
    let buckets = || table.segments.iter().flat_map(|segment| segment.iter());
    let own =
        table.segments.iter().map(Shared::heap_bytes).sum::<usize>() + vec_bytes(&table.segments);
    assert_eq!(table.heap, own + buckets().map(Page::heap_bytes).sum::<usize>());
    assert_eq!(table.count, buckets().count());
    assert_eq!(table.len, table.iter().count());
    assert_eq!(table.load, table.iter().map(|record| Table::weight(record.len())).sum::<usize>());
    for (number, bucket) in buckets().enumerate() {
        assert!(bucket.capacity() <= allocated(bucket.len()));
        let records = table.iter_bucket(number);
        assert!(records.clone().all(|record| table.number(table.records.hash(record)) == number));
        assert_eq!(*table.records.counts.get(&number).unwrap_or(&0), records.count());
    }
}

fn size() -> impl Strategy<Value = usize> {
    prop_oneof![40 => 0usize..40, 4 => 200usize..900, 1 => 60_000usize..70_000]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn behaves_like_a_map(
        operations in prop::collection::vec((0..5, 0u32..3000, size()), 0..4000),
    ) {
        let (mut table, mut model) = (table(), HashMap::new());
        let mut other = (table.clone(), model.clone());
        for (kind, number, size) in operations {
            // A clone and its original take turns.
            match number % 200 {
                0 => other = (table.clone(), model.clone()),
                1..4 => (table, model) = std::mem::replace(&mut other, (table, model)),
                _ => {}
            }
            let found = find(&table, number).map(|location| pack::first(table.get(location)).unwrap().0);
            prop_assert_eq!(found, model.get(&number).map(Vec::as_slice));
            if kind > 1 {
                set(&mut table, &element(number, size));
                model.insert(number, element(number, size));
            } else {
                prop_assert_eq!(remove(&mut table, number), model.remove(&number).is_some());
            }
            prop_assert_eq!(table.len(), model.len());
        }
        for (table, model) in [(table, model), other] {
            check(&table);
            let all: HashSet<_> = table.iter().map(|record| pack::first(record).unwrap().0.to_vec()).collect();
            prop_assert_eq!(all, model.into_values().collect());
        }
    }

    /// The table grows by a factor and shrinks again while it is scanned.
    #[test]
    fn a_scan_misses_no_record_that_stays(
        stay in 1u32..2000,
        growth in 0u32..20_000,
        turn in 1u32..40,
        per_step in 1u32..1000,
        count in 1usize..100,
    ) {
        let mut table = table();
        (0..stay).for_each(|number| set(&mut table, &element(number, 8)));
        let (mut seen, mut cursor, mut changes, mut steps) = (HashSet::new(), 0, stay.., 0);
        loop {
            cursor = table.scan(cursor, count, |record| {
                seen.insert(name(record).to_vec());
            });
            prop_assert!(cursor < 2 * table.count as u64);
            if cursor == 0 {
                break;
            }
            steps += 1;
            for number in changes.by_ref().take(per_step as usize) {
                if steps / turn % 2 == 0 && table.len() < growth as usize {
                    set(&mut table, &element(number, 8));
                } else {
                    let last = pack::first(table.get(table.random().unwrap())).unwrap().0.to_vec();
                    let number = u32::from_le_bytes(last[..4].try_into().unwrap());
                    prop_assert!(number < stay || remove(&mut table, number));
                }
            }
        }
        let missed = (0..stay).find(|number| !seen.contains(&number.to_le_bytes()[..]));
        prop_assert_eq!(missed, None);
    }
}

#[test]
fn any_number_is_a_cursor() {
    let mut table = table();
    (0..5000).for_each(|number| set(&mut table, &element(number, 8)));
    for cursor in [1, 77, 1 << 20, 1 << 62, 1 << 63, u64::MAX - 1, u64::MAX] {
        assert!(table.scan(cursor, 10, |_| ()) < 512);
    }
}

#[test]
fn grows_and_shrinks_smoothly_and_gives_memory_back() {
    const LEN: u32 = 100_000;
    let mut table = table();
    let empty = table.heap_bytes();
    for number in 0..LEN {
        let buckets = table.count;
        set(&mut table, &element(number, 12));
        assert!(table.count - buckets <= 1);
    }
    check(&table);
    let each = table.heap_bytes() as f64 / f64::from(LEN);
    assert!((17.0..20.5).contains(&each), "{each} bytes for 17");
    for number in 0..LEN {
        let buckets = table.count;
        assert!(remove(&mut table, number));
        assert!(buckets - table.count <= 2);
    }
    check(&table);
    assert_eq!((table.len(), table.count), (0, 1));
    assert!(table.heap_bytes() <= 3 * empty, "{} bytes", table.heap_bytes());
    assert_eq!(table.random(), None);
}

#[test]
fn a_copy_counts_its_own_memory() {
    let mut table = table();
    (0..1000).for_each(|number| set(&mut table, &element(number, 12)));
    let mut copy = table.clone();
    check(&copy);
    (0..1000).for_each(|number| assert!(remove(&mut copy, number)));
    check(&copy);
}

#[test]
fn large_records_have_buckets_of_their_own() {
    let mut table = table();
    (0..2000).for_each(|number| set(&mut table, &element(number, 3000)));
    assert!((1990..=2000).contains(&table.count), "{} buckets", table.count);
    (0..1999).for_each(|number| assert!(remove(&mut table, number)));
    assert!(table.count <= 2, "{} buckets", table.count);
    check(&table);
}

#[test]
fn every_record_is_as_likely_as_any_other() {
    const EACH: usize = 200;
    for len in [1, 2, 30, 700] {
        let mut table = table();
        (0..len).for_each(|number| set(&mut table, &element(number, 12)));
        let mut drawn: HashMap<Vec<u8>, usize> = HashMap::new();
        for _ in 0..len as usize * EACH {
            let location = table.random().unwrap();
            *drawn.entry(name(table.get(location)).to_vec()).or_default() += 1;
        }
        // Seven standard deviations.
        assert_eq!(drawn.len(), len as usize);
        assert!(drawn.values().all(|times| times.abs_diff(EACH) < 100), "{drawn:?}");
    }
}

/// Previously, only the first fifty or so of each bucket were drawn.
#[test]
fn all_records_that_a_scan_has_selected_can_be_drawn() {
    let (mut all, mut selected) = (table(), table());
    (0..10_000).for_each(|number| set(&mut all, &element(number, 12)));
    all.scan(0, 500, |record| set(&mut selected, pack::first(record).unwrap().0));
    let drawn = (0..100_000).map(|_| name(selected.get(selected.random().unwrap())));
    assert_eq!(drawn.collect::<HashSet<_>>().len(), selected.len());
}

#[test]
fn is_freed_a_part_at_a_time() {
    let mut table = table();
    (0..50_000).for_each(|number| set(&mut table, &element(number, 12)));
    let segments = table.segments.len();
    let (mut slices, mut before) = (1, table.heap_bytes());
    while table.free_slice() {
        assert!(before - table.heap_bytes() <= SEGMENT * 1300);
        (slices, before) = (slices + 1, table.heap_bytes());
    }
    assert!(segments > 3 && slices == segments);
    assert_eq!(table.heap_bytes(), vec_bytes(&table.segments));
}

#[test]
fn many_records_are_removed_in_one_pass() {
    const LEN: u32 = 20_000;
    let mut table = table();
    (0..LEN).for_each(|number| set(&mut table, &element(number, 12)));
    let (buckets, number) =
        (table.count, |record: &[u8]| u32::from_le_bytes(name(record)[..4].try_into().unwrap()));
    table.sift(|record| number(record) % 10 != 0);
    check(&table);
    assert_eq!(table.len(), LEN as usize / 10);
    assert!((0..LEN).all(|number| find(&table, number).is_some() == number.is_multiple_of(10)));
    assert!(table.count <= buckets / 4, "{} of {buckets} buckets", table.count);
}
