//! Tests of a store whose values go to disk while it is used.

use super::*;
use crate::store::{Expiry, SHARDS, Store};
use std::collections::HashMap;

const NOW: u64 = 1000;
const LIMIT: u64 = 4 << 20;

fn store_with(directory: &tempfile::TempDir, policy: Policy, maxdisk: u64) -> Arc<Store> {
    let store = Arc::new(Store::new(LIMIT, policy));
    let settings = TierSettings { maxdisk, maxmemory: LIMIT, policy, ..TierSettings::default() };
    store.tier.configure(settings, &store.budget);
    store.allow_disk(Directory::at(directory.path().to_owned()), crate::dump::ON_DISK, || NOW);
    store
}

fn put(store: &Store, key: &[u8], value: &[u8], expiry: Expiry) {
    store.await_room(key.len() + value.len(), Patience::WALK);
    let mut keyspace = store.lock_keys(0, NOW, std::iter::once(key));
    keyspace.make_room(key.len() + value.len()).unwrap();
    keyspace.put(key, value.into(), expiry).unwrap();
}

fn get(store: &Store, key: &[u8]) -> Option<Vec<u8>> {
    // Without reading ahead, a busy machine could miss the deadline for a locked shard.
    let read = store.lock_none(0, NOW).read_ahead(0, key);
    read.iter().for_each(|it| assert!(it.wait(Patience::WALK).is_some()));
    let mut keyspace = store.lock_keys(0, NOW, std::iter::once(key));
    keyspace.get(key).unwrap().map(|value| value.to_bytes().to_vec())
}

#[test]
fn no_policy_gives_a_wrong_value_while_values_move() {
    for (seed, name) in (0..).zip(Policy::NAMES).filter(|(_, name)| **name != "noeviction") {
        let (directory, policy) = (tempfile::tempdir().unwrap(), Policy::from_index(seed));
        let store = store_with(&directory, policy, 16 << 20);
        let (mut model, mut random) = (HashMap::new(), fastrand::Rng::with_seed(seed));
        for step in 0..20_000 {
            let key = random.u32(..5000).to_string().into_bytes();
            match random.u8(..10) {
                0 => {
                    store.lock_keys(0, NOW, std::iter::once(&key[..])).remove(&key);
                    model.remove(&key);
                }
                1..4 => assert!(
                    get(&store, &key).is_none_or(|it| model.get(&key) == Some(&it)),
                    "{name}"
                ),
                _ => {
                    let mut value = vec![0; [10, 300, 3000, 5000, 12_000][random.usize(..5)]];
                    random.fill(&mut value);
                    put(&store, &key, &value, Expiry::At(NOW + 1_000_000 + step));
                    model.insert(key, value);
                }
            }
            if step % 50 == 0 {
                while store.tick(NOW, true) {}
                assert!(store.tier.status.file_bytes.load(Relaxed) <= 16 << 20, "{name}");
            }
        }
        (0..SHARDS).for_each(|index| drop(store.lock(index).check()));
        let kept = model
            .iter()
            .filter(|(key, value)| get(&store, key).inspect(|it| assert_eq!(it, *value)).is_some());
        assert!(
            kept.count() > model.len() * 2 / 3 && store.budget.used() as u64 <= LIMIT,
            "{name}"
        );
    }
}

#[test]
fn a_large_excess_on_disk_evicts_the_oldest_keys_of_all_shards() {
    let directory = tempfile::tempdir().unwrap();
    let store = store_with(&directory, Policy::AllkeysLru, 1 << 30);
    store.tier.configure(TierSettings { is_eager: true, ..store.tier.settings() }, &store.budget);
    let keys = Vec::from_iter((0..4000).map(|number| format!("key:{number}").into_bytes()));
    let mut value = vec![0; 4096];
    fastrand::Rng::with_seed(1).fill(&mut value);
    keys.iter().for_each(|key| put(&store, key, &value, Expiry::At(NOW + 1_000_000)));
    while store.lock_none(0, NOW).cold_values() < keys.len() as u64 {
        store.tick(NOW, true);
    }
    let cold_keys = |index: usize| store.lock(index).entries.compressed.segments.entries;
    let before: [_; SHARDS] = std::array::from_fn(cold_keys);
    let maxdisk = store.tier.live_bytes() / 8 * 7 * 3 / 2;
    store.tier.configure(TierSettings { maxdisk, ..store.tier.settings() }, &store.budget);
    while store.tier.is_overfull() {
        std::thread::yield_now();
    }
    let evicted = Vec::from_iter((0..SHARDS).map(|index| before[index] - cold_keys(index)));
    assert!(evicted.iter().all(|count| (16..=33).contains(count)), "{evicted:?}");
}

#[test]
fn a_cold_key_takes_at_most_64_bytes_beside_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let store = store_with(&directory, Policy::AllkeysLru, 1 << 30);
    store.tier.configure(TierSettings { is_eager: true, ..store.tier.settings() }, &store.budget);
    let (before, keys) = (store.budget.used(), 30_000);
    for number in 0..keys {
        put(&store, format!("key:{number:016}").as_bytes(), &[7; 500], Expiry::At(NOW + 1_000_000));
    }
    while store.lock_none(0, NOW).cold_values() < keys {
        store.tick(NOW, true);
    }
    (0..100).for_each(|_| _ = store.tick(NOW, true));
    let each = (store.budget.used() - before) / keys as usize;
    assert!(each <= 20 + 64, "{each}");
}
