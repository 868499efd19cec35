//! Tests of walks over all keys, and of flushing one of several databases.

use super::tags::TAGS;
use super::*;
use std::collections::{HashMap, HashSet};

const DBS: u8 = DATABASES as u8;

fn put(store: &Store, db: u8, key: &str, value: &str) {
    let mut keyspace = store.lock_keys(db, 1000, [key.as_bytes()].into_iter());
    keyspace.put(key.as_bytes(), value.as_bytes().into(), Expiry::Never).unwrap();
}

fn get(store: &Store, db: u8, key: &str) -> Option<String> {
    let mut keyspace = store.lock_keys(db, 1000, [key.as_bytes()].into_iter());
    let value = keyspace.get(key.as_bytes()).unwrap()?;
    Some(String::from_utf8(value.to_vec()).unwrap())
}

fn flush(store: &Store, db: u8) {
    while !store.lock_none(db, 1000).try_flush(Some(db)) {}
}

fn sizes(store: &Store) -> Vec<u64> {
    store.lock_none(0, 1000).databases().iter().map(|db| db.keys).collect()
}

fn dead(store: &Store) -> u64 {
    (0..SHARDS).map(|index| store.lock(index).dead_keys()).sum()
}

fn check(store: &Store) {
    let charged: usize = (0..SHARDS)
        .map(|index| {
            let shard = store.lock(index);
            shard.check();
            shard.charged
        })
        .sum();
    assert_eq!(charged, store.budget.used());
}

/// Searches for a random key until the search ends.
fn random(store: &Store, db: u8, now: u64) -> Option<String> {
    let mut keyspace = store.lock_none(db, now);
    let mut search = keyspace.random_key();
    loop {
        if let Some(found) = keyspace.search(&mut search) {
            return found.map(|key| String::from_utf8(key).unwrap());
        }
    }
}

/// Counts the keys of a walk, and the entries that it has passed.
#[derive(Default)]
struct Effort {
    keys: usize,
    passed: usize,
}

impl Visitor for Effort {
    fn visit(&mut self, _: Glimpse<'_>) {
        self.keys += 1;
    }

    fn continues(&mut self, passed: usize) -> bool {
        self.passed += passed;
        true
    }
}

#[test]
fn a_small_database_costs_little_beside_a_large_one() {
    for store in [Store::new(0, Policy::AllkeysLru), Store::by_slot(0, Policy::AllkeysLru)] {
        (0..10).for_each(|key| put(&store, 1, &format!("early{key}"), ""));
        (0..30_000).for_each(|key| put(&store, 0, &key.to_string(), ""));
        (0..10).for_each(|key| put(&store, 1, &format!("late{key}"), ""));
        let (mut scan_at, mut effort) = (ScanCursor::default(), Effort::default());
        while !scan_at.is_end() {
            store.lock_none(1, 1000).visit_keys(&mut scan_at, &mut effort);
        }
        assert!(effort.keys == 20 && effort.passed < 1000, "{}, {}", effort.keys, effort.passed);
        flush(&store, 1);
        (0..SHARDS).for_each(|shard| _ = store.lock_none(0, 1000).sweep_dead(shard));
        assert_eq!(dead(&store), 0);
        check(&store);
    }
}

#[test]
fn a_database_can_be_flushed_again_and_again_beside_others() {
    let store = Store::new(0, Policy::AllkeysLru);
    for db in 0..DBS {
        (0..300).for_each(|key| put(&store, db, &key.to_string(), &format!("{db} first")));
    }
    let changes = store.lock_none(0, 1000).stats().changes;
    // More often than there are tags, without removing the old entries in between.
    for round in 0..TAGS as u64 + 5 {
        flush(&store, 3);
        assert_eq!((sizes(&store)[3], sizes(&store)[4]), (0, 300));
        assert_eq!(get(&store, 3, "7"), None);
        assert_eq!(random(&store, 3, 1000), None);
        (0..300).for_each(|key| put(&store, 3, &key.to_string(), &round.to_string()));
        assert_eq!(get(&store, 3, "7"), Some(round.to_string()));
        check(&store);
    }
    assert!(dead(&store) > 1000);
    let done = store.lock_none(0, 1000).stats().changes - changes;
    assert_eq!(done, 600 * (TAGS as u64 + 5));
    while store.tick(1000, true) {}
    assert_eq!(dead(&store), 0);
    check(&store);
    for db in 0..DBS {
        let expected = if db == 3 { (TAGS + 4).to_string() } else { format!("{db} first") };
        assert!((0..300).all(|key| get(&store, db, &key.to_string()).as_ref() == Some(&expected)));
    }
    // The last one with keys: nothing remains.
    (0..DBS).for_each(|db| flush(&store, db));
    assert_eq!((sizes(&store).iter().sum::<u64>(), store.lock_none(0, 0).stats().evicted), (0, 0));
    while store.tick(1000, true) {}
    assert_eq!(dead(&store), 0);
    check(&store);
}

#[test]
fn what_remains_of_a_database_is_evicted_without_being_counted() {
    let store = Store::new(4 << 20, Policy::AllkeysLru);
    let value = "x".repeat(300);
    (0..4000).for_each(|key| put(&store, 1, &key.to_string(), &value));
    (0..100).for_each(|key| put(&store, 0, &key.to_string(), "kept"));
    flush(&store, 1);
    for key in 0..30_000 {
        let name = format!("new {key}");
        let mut keyspace = store.lock_keys(0, 1000, [name.as_bytes()].into_iter());
        keyspace.make_room(name.len() + value.len()).unwrap();
        keyspace.put(name.as_bytes(), value.as_bytes().into(), Expiry::Never).unwrap();
    }
    let stats = store.lock_none(0, 1000).stats();
    assert_eq!(sizes(&store)[0] + stats.evicted, 30_100);
    assert_eq!(dead(&store), 0, "entries of no database are evicted first");
    check(&store);
}

#[test]
fn a_random_key_of_a_small_database_is_found_among_many() {
    let store = Store::new(0, Policy::AllkeysLru);
    (0..60_000).for_each(|key| put(&store, 0, &key.to_string(), "x"));
    let mut few: HashMap<String, u32> = (0..5).map(|key| (format!("few {key}"), 0)).collect();
    few.keys().for_each(|key| put(&store, 5, key, "x"));
    for _ in 0..400 {
        let found = random(&store, 5, 1000).unwrap();
        *few.get_mut(&found).unwrap() += 1;
    }
    assert!(few.values().all(|&count| count > 20), "{few:?}");
    assert_eq!(random(&store, 6, 1000), None);
    // Expired keys are not found, though they are counted.
    for key in few.keys() {
        let mut keyspace = store.lock_keys(5, 1000, [key.as_bytes()].into_iter());
        assert_eq!(keyspace.expire(key.as_bytes(), Expiry::At(2000)), Ok(true));
    }
    assert_eq!((sizes(&store)[5], random(&store, 5, 3000)), (5, None));
}

/// Counts the keys it visits.
struct Count(HashSet<Vec<u8>>);

impl Visitor for Count {
    fn visit(&mut self, visited: Glimpse<'_>) {
        assert!(self.0.insert(visited.key.to_vec()), "a key is met once");
    }

    fn continues(&mut self, _: usize) -> bool {
        true
    }
}

#[test]
fn a_visit_has_one_shard_locked_and_meets_every_key_that_stays_once() {
    let store = Store::new(0, Policy::AllkeysLru);
    (0..20_000).for_each(|key| put(&store, 0, &key.to_string(), "x"));
    put(&store, 0, &"long".repeat(1000), "x");
    let (mut scan_at, mut count, mut next) = (ScanCursor::default(), Count(HashSet::new()), 20_000);
    while !scan_at.is_end() {
        store.lock_none(0, 1000).visit_keys(&mut scan_at, &mut count);
        // The index grows and shrinks meanwhile.
        if next < 60_000 {
            (next..next + 100).for_each(|key| put(&store, 1, &key.to_string(), "x"));
            next += 100;
        } else if next == 60_000 {
            flush(&store, 1);
            next += 1;
        }
    }
    assert_eq!(count.0.len(), 20_001);
}

/// The search ends wherever in a shard it began, even if all keys have expired and none is removed meanwhile.
#[test]
fn there_is_no_random_key_when_all_have_expired() {
    let store = Store::new(0, Policy::AllkeysLru);
    for key in 0..100 {
        let key = format!("key:{key}");
        let mut keyspace = store.lock_keys(0, 1000, [key.as_bytes()].into_iter());
        keyspace.put(key.as_bytes(), b"x".as_slice().into(), Expiry::At(2000)).unwrap();
    }
    for _ in 0..100 {
        assert!(random(&store, 0, 1999).is_some());
        assert_eq!(random(&store, 0, 2000), None);
    }
}

#[test]
fn hidden_keys_are_not_met() {
    hides_keys(&Store::new(0, Policy::AllkeysLru));
    hides_keys(&Store::by_slot(0, Policy::AllkeysLru));
}

fn hides_keys(store: &Store) {
    (0..2000).for_each(|key| put(store, 0, &format!("key:{key}"), "x"));
    let visited = |store: &Store| {
        let (mut scan_at, mut count) = (ScanCursor::default(), Count(HashSet::new()));
        while !scan_at.is_end() {
            store.lock_none(0, 1000).visit_keys(&mut scan_at, &mut count);
        }
        count.0.len()
    };
    let seven = SlotSet::of(slot_of(b"key:7"));
    store.hide(&SlotSet::all().without(&seven));
    assert_eq!(visited(store), 1);
    assert_eq!(random(store, 0, 1000).as_deref(), Some("key:7"));
    assert_eq!(get(store, 0, "key:8").as_deref(), Some("x"));
    store.hide(&SlotSet::all());
    assert_eq!((visited(store), random(store, 0, 1000)), (0, None));
    store.hide(&SlotSet::default());
    assert_eq!(visited(store), 2000);
}
