//! Property tests of the store against [`super::model`], and tests of single scenarios.

use super::model::{IDLE_S, KEYS, Op, run, run_with};
use super::*;
use proptest::prelude::*;

/// Generates times in whole ticks of the wheel, so that a key expires there as soon as it is due.
fn ttl() -> impl Strategy<Value = u64> {
    (1u64..250).prop_map(|ticks| ticks * wheel::TICK_MS)
}

fn size() -> impl Strategy<Value = usize> {
    prop_oneof![8 => 0usize..400, 1 => 1900usize..2100, 1 => 2100usize..9000]
}

/// Generates what RESTORE may say about the use of a key: how long it was idle, or how often it was used.
fn uses() -> impl Strategy<Value = (Option<u64>, Option<u8>)> {
    prop_oneof![
        Just((Some(0), None)),
        Just((Some(IDLE_S), None)),
        any::<u8>().prop_map(|count| (None, Some(count))),
    ]
}

fn op(switches: bool) -> impl Strategy<Value = Op> {
    let db = 0u8..2;
    let key = 0u8..KEYS;
    prop_oneof![
        6 => (db.clone(), key.clone(), size(), prop::option::of(ttl()))
            .prop_map(|(d, k, n, e)| Op::Put(d, k, n, e)),
        2 => (db.clone(), key.clone(), size()).prop_map(|(d, k, n)| Op::Append(d, k, n)),
        8 => prop_oneof![
            3 => (db.clone(), key.clone(), size()).prop_map(|(d, k, n)| Op::Push(d, k, n)),
            2 => (db.clone(), key.clone()).prop_map(|(d, k)| Op::Pop(d, k)),
            2 => (db.clone(), key.clone(), size(), prop::option::of(ttl()))
                .prop_map(|(d, k, n, e)| Op::Field(d, k, n, e)),
            1 => (db.clone(), key.clone(), uses())
                .prop_map(|(d, k, (idle_s, count))| Op::Uses(d, k, idle_s, count)),
        ],
        5 => (db.clone(), key.clone()).prop_map(|(d, k)| Op::Get(d, k)),
        1 => (db.clone(), key.clone()).prop_map(|(d, k)| Op::Peek(d, k)),
        2 => (db.clone(), key.clone()).prop_map(|(d, k)| Op::Remove(d, k)),
        2 => (db.clone(), key.clone(), prop::option::of(ttl()))
            .prop_map(|(d, k, e)| Op::Expire(d, k, e)),
        3 => prop_oneof![
            (db.clone(), key.clone()).prop_map(|(d, k)| Op::Move(d, k)),
            Just(Op::Swap),
            prop::option::weighted(0.8, db.clone()).prop_map(Op::Flush),
        ],
        3 => (1u64..60).prop_map(|ticks| Op::Tick(ticks * wheel::TICK_MS)),
        u32::from(switches) => (0..Policy::NAMES.len() as u64).prop_map(Op::Switch),
    ]
}

fn store(by_slot: bool, limit: u64, policy: Policy) -> Store {
    if by_slot { Store::by_slot(limit, policy) } else { Store::new(limit, policy) }
}

fn limits() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0u64), Just(300), Just(4000), Just(12_000), Just(60_000)]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn matches_the_model(
        by_slot in any::<bool>(),
        limit in limits(),
        policy in (0..Policy::NAMES.len() as u64).prop_map(Policy::from_index),
        ops in prop::collection::vec(op(false), 1..200),
    ) {
        run(store(by_slot, limit, policy), ops);
    }

    /// A dictionary takes some 110 KB of the limit.
    #[test]
    fn matches_the_model_while_all_values_are_compressed(
        by_slot in any::<bool>(),
        limit in prop_oneof![Just(0u64), 100_000..200_000u64],
        policy in (0..Policy::NAMES.len() as u64).prop_map(Policy::from_index),
        ops in prop::collection::vec(op(true), 1..200),
    ) {
        run_with(store(by_slot, limit, policy), ops, true);
    }

    #[test]
    fn matches_the_model_while_the_policy_changes(
        by_slot in any::<bool>(),
        limit in limits(),
        policy in (0..Policy::NAMES.len() as u64).prop_map(Policy::from_index),
        ops in prop::collection::vec(op(true), 1..200),
    ) {
        run(store(by_slot, limit, policy), ops);
    }
}

/// The fields of hashes expire while the entries of their database are still to be removed.
#[test]
fn flushed_hashes_are_counted_once() {
    let put = |key| Op::Put(1, key, 10, None);
    let field = |key| Op::Field(0, key, 10, Some(wheel::TICK_MS));
    let flush = [Op::Flush(Some(0)), Op::Tick(10 * wheel::TICK_MS), Op::Flush(Some(1))];
    let ops = (0..KEYS).map(put).chain((0..KEYS).map(field)).chain(flush);
    run(Store::new(0, Policy::NoEviction), ops.collect());
}

#[test]
fn idle_times_are_set_under_every_policy() {
    for index in 0..Policy::NAMES.len() as u64 {
        let puts = [Op::Put(0, 1, 10, None), Op::Put(0, 2, 10, Some(80))];
        let uses = [(Some(IDLE_S), None), (Some(0), None), (None, Some(9))];
        let uses = uses
            .into_iter()
            .flat_map(|(idle_s, count)| [1, 2].map(|key| Op::Uses(0, key, idle_s, count)));
        let store = Store::new(0, Policy::from_index(index));
        run(store, puts.into_iter().chain(uses).collect());
    }
}

#[test]
fn the_least_recently_used_key_goes_first() {
    let store = Store::new(0, Policy::AllkeysLru);
    let mut keyspace = store.lock_all(0, 1000);
    for key in 0u32..2000 {
        keyspace.put(&key.to_be_bytes(), b"v".as_slice().into(), Expiry::Never).unwrap();
    }
    // The first thousand become the newest, whatever shard they are in.
    for key in 0u32..1000 {
        assert!(keyspace.get(&key.to_be_bytes()).unwrap().is_some());
    }
    drop(keyspace);
    for index in 0..SHARDS {
        let mut shard = store.lock(index);
        let total = shard.check().0.len();
        let newest = |shard: &Shard| {
            shard
                .check()
                .0
                .iter()
                .all(|(_, k)| u32::from_be_bytes(k[..].try_into().unwrap()) < 1000)
        };
        while !newest(&shard) {
            shard.evict(1000, &store.budget);
        }
        let left = shard.check().0.len();
        assert!(left > 0 && left < total, "{left} of {total}");
    }
    let left: usize = (0..SHARDS).map(|index| store.lock(index).check().0.len()).sum();
    assert_eq!(left, 1000);
}

/// A batch locks the shards of all its keys. A write still evicts the oldest key of its own shard; if that is not
/// enough, the other shards share the evictions evenly. No shard grows at the cost of others meanwhile.
#[test]
fn requests_that_share_their_locks_evict_where_they_write() {
    let store = Store::new(0, Policy::AllkeysLru);
    let mut random = fastrand::Rng::with_seed(5);
    let value = [b'v'; 1000];
    let (mut at_home, mut batch) = (0, store.lock_none(0, 0));
    for number in 0u32..30_000 {
        if number % 16 == 0 {
            batch.release();
            let mut wanted = LockSet::default();
            (number..number + 16).for_each(|n| wanted.add_key(store.hash(&n.to_be_bytes())));
            batch = store.request(wanted, 0, 0).unwrap();
        }
        if number == 3000 {
            store.budget.configure(store.budget.used() as u64, Policy::AllkeysLru);
        }
        let (key, len) = (number.to_be_bytes(), random.usize(50..1000));
        let hash = store.hash(&key);
        assert!(batch.holds(hash));
        let before = batch.stats_of(hash).evicted;
        batch.switch_to(0, 1000, &key, hash);
        batch.make_room(key.len() + len).unwrap();
        at_home += batch.stats_of(hash).evicted - before;
        batch.put(&key, value[..len].into(), Expiry::Never).unwrap();
    }
    batch.release();
    assert!(!batch.holds(store.hash(&[])));
    let evicted = store.lock_all(0, 1000).stats().evicted;
    assert!(at_home * 2 > evicted, "{at_home} of {evicted} at home");
    let kept: Vec<usize> = (0..SHARDS).map(|index| store.lock(index).check().0.len()).collect();
    let mean = kept.iter().sum::<usize>() / SHARDS;
    assert!(kept.iter().all(|&keys| keys.abs_diff(mean) < mean / 4), "{kept:?}");
}

/// Previously, shards were compared only for writes of one key.
#[test]
fn writes_of_several_keys_let_no_shard_grow() {
    let store = Store::new(0, Policy::AllkeysLru);
    let (mut random, value) = (fastrand::Rng::with_seed(5), [b'v'; 1000]);
    for first in (0u32..60_000).step_by(3) {
        if first == 3000 {
            store.budget.configure(store.budget.used() as u64, Policy::AllkeysLru);
        }
        let (keys, len) = ([0, 1, 2].map(|n| (first + n).to_be_bytes()), random.usize(50..1000));
        let mut keyspace = store.lock_keys(0, 1000, keys.iter().map(|key| &key[..]));
        keyspace.make_room(3 * (4 + len)).unwrap();
        for key in &keys {
            keyspace.put(key, value[..len].into(), Expiry::Never).unwrap();
        }
    }
    let kept: Vec<usize> = (0..SHARDS).map(|index| store.lock(index).check().0.len()).collect();
    let mean = kept.iter().sum::<usize>() / SHARDS;
    // Only one shard of a write is compared, so now and then another one shrinks to half of the mean for a while.
    assert!(kept.iter().all(|&keys| keys < mean * 7 / 5), "{kept:?}");
}

/// Many keys of a few sizes that keep changing: sparse runs are emptied meanwhile.
#[test]
fn entries_are_moved_together_and_stay_whole() {
    for policy in [Policy::AllkeysLru, Policy::AllkeysS3fifo, Policy::VolatileLru] {
        let store = Store::new(6 << 20, policy);
        let mut random = fastrand::Rng::with_seed(3);
        let mut known = std::collections::HashMap::new();
        let mut now = 1_763_000_000_000;
        for step in 0..100_000 {
            // The usual size drifts from one to another.
            let size = [120, 700, 300, 1500][(step / 5000 + random.usize(..2)) % 4];
            let key = random.u32(..16_000).to_be_bytes();
            let mut keyspace = store.lock_keys(0, now, [&key[..]].into_iter());
            let value = vec![step as u8; size];
            match random.u8(..10) {
                0 => {
                    let there = keyspace.remove(&key);
                    assert!(!there || known.contains_key(&key));
                    known.remove(&key);
                }
                1 if keyspace.make_room(2 * size).is_ok() => {
                    let appended = keyspace.modify(&key, 2 * size, |bytes| {
                        bytes.truncate(size);
                        bytes.extend_from_slice(&value[..100]);
                        bytes.to_vec()
                    });
                    known.insert(key, appended.unwrap());
                }
                2 => {
                    if let Some(found) = keyspace.get(&key).unwrap() {
                        assert_eq!(known.get(&key).map(Vec::as_slice), Some(&*found));
                    }
                }
                3 => drop(keyspace.expire(&key, Expiry::Never)),
                4 => drop(keyspace.expire(&key, Expiry::At(now + 5000))),
                _ if keyspace.make_room(size).is_ok() => {
                    let expiry = if step % 2 == 0 { Expiry::At(now + 3000) } else { Expiry::Never };
                    keyspace.put(&key, value.as_slice().into(), expiry).unwrap();
                    known.insert(key, value);
                }
                _ => {}
            }
            drop(keyspace);
            if step % 2500 == 0 {
                now += 100;
                store.tick(now, true);
                for index in 0..SHARDS {
                    for ((_, key), (value, _)) in store.lock(index).check().1 {
                        assert_eq!(known[&key[..]], value);
                    }
                }
            }
        }
        let moved = (0..SHARDS).map(|index| store.lock(index).stats.moved).sum::<u64>();
        assert!(moved > 1000, "{policy:?}: {moved} entries were moved");
    }
}

#[test]
fn lowering_the_limit_evicts_down_to_it() {
    let store = Store::new(0, Policy::AllkeysLru);
    let mut keyspace = store.lock_all(0, 1000);
    for key in 0u32..20_000 {
        keyspace.put(&key.to_be_bytes(), b"v".as_slice().into(), Expiry::Never).unwrap();
    }
    drop(keyspace);
    let limit = store.budget.used() as u64 / 2;
    store.budget.configure(limit, Policy::AllkeysLru);
    while store.tick(1000, true) {}
    assert!(store.budget.used() as u64 <= limit);
    assert!(store.budget.used() as u64 > limit * 9 / 10);
}

#[test]
fn a_value_that_cannot_fit_evicts_nothing() {
    let store = Store::new(1 << 20, Policy::AllkeysLru);
    let mut keyspace = store.lock_all(0, 1000);
    keyspace.put(b"a", b"v".as_slice().into(), Expiry::Never).unwrap();
    let big = vec![0; 2 << 20];
    assert!(keyspace.make_room(2 << 20).is_err());
    assert!(keyspace.put(b"b", big.as_slice().into(), Expiry::Never).is_err());
    assert!(keyspace.contains(b"a") && !keyspace.contains(b"b"));
}

/// A regression test: the shard of the new key used to be emptied, newest keys included, before others lost any.
#[test]
fn one_large_value_takes_from_all_shards_alike() {
    let store = Store::new(8 << 20, Policy::AllkeysLru);
    for key in 0u32..20_000 {
        let key = key.to_be_bytes();
        let mut keyspace = store.lock_keys(0, 1000, [&key[..]].into_iter());
        keyspace.make_room(1200).unwrap();
        keyspace.put(&key, vec![0; 1000].as_slice().into(), Expiry::Never).unwrap();
    }
    let keys = |index: usize| store.lock(index).check().0.len();
    let before: Vec<usize> = (0..SHARDS).map(keys).collect();
    store.lock_keys(0, 1000, [&b"large"[..]].into_iter()).make_room(2 << 20).unwrap();
    for (index, before) in before.into_iter().enumerate() {
        let lost = before - keys(index);
        assert!((50..250).contains(&lost), "shard {index} lost {lost} of {before}");
    }
}
