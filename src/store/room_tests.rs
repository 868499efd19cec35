//! Tests of shards that run out of handles, and of values that take long to free.

use super::*;
use crate::collections::hash::{Entry, ListpackMax};
use crate::collections::pack::PACKED_MAX;
use crate::collections::stream::Id;
use crate::collections::zset::Limits;
use crate::collections::{End, Hash, Kind, List, Stream, Zset};
use bytes::{Bytes, BytesMut};
use std::collections::HashMap;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

/// Returns a store whose shards can have at most `runs` runs each.
fn limited(runs: u32, policy: Policy) -> Store {
    let store = Store::new(0, policy);
    (0..SHARDS).for_each(|index| store.lock(index).limit_runs(runs));
    store
}

fn with<T>(store: &Store, keys: &[&[u8]], run: impl FnOnce(&mut Keyspace<'_>) -> T) -> T {
    run(&mut store.lock_keys(0, 1000, keys.iter().copied()))
}

fn put(store: &Store, key: &[u8], value: &[u8]) -> Result<(), Error> {
    with(store, &[key], |keyspace| {
        keyspace.make_room(key.len() + value.len())?;
        keyspace.put(key, value.into(), Expiry::Never)
    })
}

fn check(store: &Store) {
    (0..SHARDS).for_each(|index| drop(store.lock(index).check()));
}

#[test]
fn a_full_shard_evicts_whatever_sizes_come() {
    for policy in [Policy::AllkeysLru, Policy::AllkeysS3fifo, Policy::AllkeysLfu] {
        let store = limited(150, policy);
        for number in 0..400_000u32 {
            // Sizes grow, so that the cells of one size do not fit the next.
            let (key, size) = (number.to_string(), 40 + number as usize / 4000 * 20);
            put(&store, key.as_bytes(), &vec![b'x'; size]).unwrap();
        }
        check(&store);
        assert!(with(&store, &[b"399999"], |keyspace| keyspace.contains(b"399999")));
        let evicted: u64 = (0..SHARDS).map(|index| store.lock(index).stats.evicted).sum();
        assert!(evicted > 100_000, "{evicted}");
    }
}

#[test]
fn a_full_shard_that_may_not_evict_refuses_and_changes_nothing() {
    let store = limited(20, Policy::NoEviction);
    let (mut known, mut random) = (HashMap::new(), fastrand::Rng::with_seed(5));
    let mut refused = [0; 5];
    for step in 0..200_000u32 {
        let key = random.u32(..60_000).to_string().into_bytes();
        let other = random.u32(..60_000).to_string().into_bytes();
        let value = vec![b'x'; random.usize(..700)];
        let kind = random.usize(..5);
        let done = with(&store, &[&key, &other], |keyspace| match kind {
            0 => keyspace.put(&key, value.as_slice().into(), Expiry::Keep).map(|()| {
                let expires = known.get(&key).is_some_and(|&(_, expires)| expires);
                known.insert(key.clone(), (value.clone(), expires));
            }),
            1 => {
                let old = known.get(&key).map_or(0, |(value, _): &(Vec<u8>, bool)| value.len());
                let len = old + value.len();
                keyspace.modify(&key, len, |bytes| bytes.extend_from_slice(&value)).map(|()| {
                    known.entry(key.clone()).or_default().0.extend_from_slice(&value);
                })
            }
            2 => keyspace.rename(&key, &other).map(|there| {
                assert_eq!(there, known.contains_key(&key));
                if let Some(moved) = known.remove(&key) {
                    known.insert(other.clone(), moved);
                }
            }),
            3 => {
                let expiry = if step % 2 == 0 { Expiry::At(1 << 40) } else { Expiry::Never };
                keyspace.expire(&key, expiry).map(|there| {
                    assert_eq!(there, known.contains_key(&key));
                    if let Some((_, expires)) = known.get_mut(&key) {
                        *expires = step % 2 == 0;
                    }
                })
            }
            _ if step < 150_000 => Ok(()),
            _ => {
                assert_eq!(keyspace.remove(&key), known.remove(&key).is_some());
                Ok(())
            }
        });
        if let Err(error) = done {
            assert_eq!(error, Error::ShardFull);
            refused[kind] += 1;
        }
    }
    assert!(refused[..4].iter().all(|&count| count > 10), "{refused:?}");
    check(&store);
    let present: HashMap<Vec<u8>, (Vec<u8>, bool)> = (0..SHARDS)
        .flat_map(|index| store.lock(index).check().1)
        .map(|((_, key), (value, expires_at))| (key, (value, expires_at != 0)))
        .collect();
    assert_eq!(present, known);
    // Deleting makes room again.
    known.keys().for_each(|key| assert!(with(&store, &[key], |keyspace| keyspace.remove(key))));
    put(&store, b"again", &[b'x'; 500]).unwrap();
    assert!(!store.pool.is_crowded());
}

/// Neither counts as an eviction, so `noeviction` permits it.
#[test]
fn what_was_flushed_or_has_expired_makes_room() {
    for expires in [false, true] {
        let store = Store::new(4 << 20, Policy::NoEviction);
        let add = |db: u8, now: u64, number: u32| -> Result<(), Error> {
            let (key, value) = (number.to_le_bytes(), [b'x'; 996]);
            let mut keyspace = store.lock_keys(db, now, [&key[..]].into_iter());
            keyspace.make_room(1000)?;
            let expiry = if expires && db == 1 { Expiry::At(2000) } else { Expiry::Never };
            keyspace.put(&key, value[..].into(), expiry)
        };
        (0..200).for_each(|number| add(0, 1000, number).unwrap());
        let full = (0..10_000).find(|&number| add(1, 1000, number).is_err());
        assert!(full.is_some_and(|count| count > 2000), "{full:?}");
        if !expires {
            assert!(store.lock_all(1, 1000).try_flush(Some(1)));
        }
        // No tick has removed anything yet.
        let now = if expires { 3000 } else { 1000 };
        let admitted = store.lock_all(0, now).make_room_for_all([(1000, 0); 1000].into_iter());
        assert_eq!(admitted, Ok(()), "{expires}");
        (200..2200).for_each(|number| add(0, now, number).unwrap());
        assert_eq!(store.lock_all(0, now).databases()[0].keys, 2200);
        let evicted: u64 = (0..SHARDS).map(|index| store.lock(index).stats.evicted).sum();
        assert_eq!(evicted, 0);
        check(&store);
        // Everything else stays.
        assert!((2200..10_000).any(|number| add(0, now, number).is_err()));
    }
}

/// A shard may have free cells of some sizes only. What is refused for that reason must not be lost.
#[test]
fn a_collection_that_finds_no_cell_stays_where_it_is() {
    for size in [300, PACKED_MAX] {
        let store = &limited(20, Policy::NoEviction);
        let names = |shard: usize| {
            let names = (0u32..).map(u32::to_le_bytes);
            names.filter(move |name| shard_index(store.hash(name)) == shard)
        };
        let filled = names(0).take_while(|name| put(store, name, &vec![0; size]).is_ok()).count();
        let (source, target) = (names(1).next().unwrap(), names(0).nth(filled).unwrap());
        with(store, &[&source, &target], |keyspace| {
            let push = |list: &mut List| list.push(End::Left, [&[0; 280][..]]);
            keyspace.update(&source, push).unwrap();
            assert_eq!(keyspace.rename(&source, &target), Err(Error::ShardFull));
            assert_eq!(keyspace.update(&target, push), Err(Error::ShardFull));
            assert_eq!(keyspace.elements(&source, Kind::List), 1);
            // Deleting makes room again.
            names(0).take(filled).for_each(|name| assert!(keyspace.remove(&name)));
            assert_eq!(keyspace.rename(&source, &target), Ok(true));
            assert_eq!(keyspace.elements(&target, Kind::List), 1);
        });
        check(store);
    }
}

#[test]
fn a_request_of_several_keys_is_refused_as_a_whole() {
    let store = limited(20, Policy::NoEviction);
    let full = (0u32..).find(|number| put(&store, &number.to_le_bytes(), &[0; 300]).is_err());
    assert!(full.is_some());
    let room = store.lock_all(0, 1000).make_room(16 * RUNS_OF_A_MSET);
    assert_eq!(room, Err(Error::ShardFull));
}

/// Bytes of a request that a full shard has no room for.
const RUNS_OF_A_MSET: usize = 16 << 10;

/// The memory of a value. When it is freed, it reports the thread, and whether any shard was locked.
struct Told(Vec<u8>, Arc<Store>, SyncSender<(Option<String>, bool)>);

impl AsRef<[u8]> for Told {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Told {
    fn drop(&mut self) {
        let locked = self.1.shards.iter().any(|shard| shard.is_locked());
        self.2.send((std::thread::current().name().map(str::to_owned), locked)).unwrap();
    }
}

#[test]
fn large_values_are_freed_by_one_thread_off_the_lock() {
    let store = Arc::new(Store::new(0, Policy::AllkeysLru));
    let (sender, freed) = sync_channel(100);
    let names: Vec<Vec<u8>> = (0..9u8).map(|number| vec![b'k', number]).collect();
    for name in &names {
        let value = Told(vec![0; 9 << 20], store.clone(), sender.clone());
        let value = Bytes::from_owner(value);
        with(&store, &[name], |keyspace| keyspace.put(name, (&value).into(), Expiry::Never))
            .unwrap();
    }
    // Deleted, replaced, flushed.
    let keys: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
    let mut keyspace = store.lock_all(0, 1000);
    assert!(keys[..3].iter().all(|key| keyspace.remove(key)));
    keyspace.put(keys[3], b"small"[..].into(), Expiry::Never).unwrap();
    drop(keyspace);
    for _ in 0..4 {
        let (thread, locked) = freed.recv_timeout(Duration::from_secs(20)).unwrap();
        assert!(thread.as_deref() == Some("reaper") && !locked, "{thread:?} {locked}");
    }
    assert!(store.lock_all(0, 1000).try_flush(None));
    for _ in 0..5 {
        let (thread, _) = freed.recv_timeout(Duration::from_secs(20)).unwrap();
        assert_eq!(thread.as_deref(), Some("reaper"));
    }
}

#[test]
fn a_long_range_of_a_sorted_set_is_freed_by_ticks() {
    let (store, key) = (Store::new(0, Policy::NoEviction), &b"scores"[..]);
    let fill = |keyspace: &mut Keyspace<'_>| {
        let change = |zset: &mut Zset| {
            for number in 0..50_000u32 {
                let limits = Limits { entries: 128, value: 64 };
                zset.update(&number.to_be_bytes(), limits, |_| Some(number.into()));
            }
            zset.remove_range(10..49_990);
        };
        keyspace.update(key, change).unwrap();
    };
    with(&store, &[key], fill);
    let watch = Arc::new(Watch::default());
    with(&store, &[key], |keyspace| {
        assert!(keyspace.expire(key, Expiry::At(2000)).unwrap());
        keyspace.watch(key, &watch);
    });
    let changes = || (0..SHARDS).map(|index| store.lock(index).stats.changes).sum::<u64>();
    let (used, changed) = (store.budget.used(), changes());
    let mut ticks = 0;
    while store.next_expiry().is_some_and(|time| time <= 1000) {
        store.tick(1000, true);
        ticks += 1;
    }
    // To clients that is no change.
    assert!(ticks > 100 && !watch.is_touched() && changes() == changed, "{ticks} ticks");
    assert!(store.budget.used() + 300_000 < used, "{} of {used} bytes", store.budget.used());
    check(&store);

    // What is deleted meanwhile needs no upkeep.
    with(&store, &[key], fill);
    assert!(store.next_expiry().is_some());
    assert!(with(&store, &[key], |keyspace| keyspace.remove(key)));
    assert!(store.next_expiry().is_none());
    check(&store);
}

/// Elements that were removed from a collection count as used until they are freed. Writes free them first.
#[test]
fn removed_members_make_room_before_anything_is_evicted() {
    const LIMIT: usize = 4 << 20;
    for policy in [Policy::NoEviction, Policy::AllkeysLru] {
        let (store, key) = (Store::new(LIMIT as u64, policy), &b"scores"[..]);
        put(&store, b"oldest", b"value").unwrap();
        let mut members = 0..;
        let mut add = |zset: &mut Zset| {
            for number in members.by_ref().take(1000) {
                let limits = Limits { entries: 128, value: 64 };
                zset.update(&u32::to_be_bytes(number), limits, |_| Some(number.into()));
            }
        };
        while store.budget.used() < LIMIT / 10 * 9 {
            with(&store, &[key], |keyspace| keyspace.update(key, &mut add)).unwrap();
        }
        let full = store.budget.used();
        let remove = |zset: &mut Zset| zset.remove_range(10..usize::MAX);
        with(&store, &[key], |keyspace| keyspace.update(key, remove)).unwrap();
        let used = store.budget.used();
        assert!(used > full / 10 * 9, "{used} of {full} bytes");
        for number in 0..3000u32 {
            put(&store, &number.to_be_bytes(), &[b'x'; 1000]).unwrap();
            assert!(store.budget.used() <= LIMIT / 8 * 9, "{} bytes", store.budget.used());
        }
        let evicted: u64 = (0..SHARDS).map(|index| store.lock(index).stats.evicted).sum();
        assert_eq!(evicted, 0);
        assert!(with(&store, &[b"oldest"], |keyspace| keyspace.contains(b"oldest")));
        check(&store);
        while store.tick(1000, true) {}
        assert_eq!(store.budget.garbage(), 0);
        check(&store);
    }
}

/// A little of this may exceed the limit anyway, so a write would gain no room by freeing it.
#[test]
fn a_few_removed_members_do_not_delay_writes() {
    let (store, key) = (Store::new(4 << 20, Policy::AllkeysLru), &b"scores"[..]);
    let fill = |numbers: std::ops::Range<u32>| {
        numbers.for_each(|number| put(&store, &number.to_be_bytes(), &[b'x'; 1000]).unwrap());
        (0..SHARDS).map(|index| store.lock(index).stats.evicted).sum::<u64>()
    };
    let before = fill(0..5000);
    let change = |zset: &mut Zset| {
        for number in 0..2000u32 {
            let limits = Limits { entries: 128, value: 64 };
            zset.update(&number.to_be_bytes(), limits, |_| Some(number.into()));
        }
        zset.remove_range(10..usize::MAX);
    };
    with(&store, &[key], |keyspace| keyspace.update(key, change)).unwrap();
    let garbage = store.budget.garbage();
    assert!(garbage > 0 && fill(5000..5200) > before);
    assert_eq!(store.budget.garbage(), garbage);
    check(&store);
}

/// Whoever holds a shard does not wait for others, but learns that some were skipped, and can try again without.
#[test]
fn a_write_waits_for_shards_with_something_to_free() {
    let store = Store::new(4 << 20, Policy::NoEviction);
    let add = |db: u8, number: u32| -> Result<(), Error> {
        let (key, value) = (number.to_le_bytes(), [b'x'; 996]);
        let mut keyspace = store.lock_keys(db, 1000, [&key[..]].into_iter());
        keyspace.make_room(1000)?;
        keyspace.put(&key, value[..].into(), Expiry::Never)
    };
    (0..200).for_each(|number| add(0, number).unwrap());
    assert!((0..10_000).any(|number| add(1, number).is_err()));
    assert!(store.lock_all(1, 1000).try_flush(Some(1)));
    let own = 1 << shard_index(store.hash(b"key"));
    let (locked, is_locked) = sync_channel(0);
    std::thread::scope(|scope| {
        let mut keyspace = store.lock_keys(0, 1000, [&b"key"[..]].into_iter());
        scope.spawn(|| {
            let others = store.lock_set(0, 1000, ALL & !own);
            locked.send(()).unwrap();
            // Until the first write is refused, and then while the second one waits.
            locked.send(()).unwrap();
            std::thread::sleep(Duration::from_millis(20));
            drop(others);
        });
        is_locked.recv().unwrap();
        let refused = keyspace.make_room(1 << 20);
        is_locked.recv().unwrap();
        assert_eq!((refused, keyspace.has_skipped), (Err(Error::OutOfMemory), true));
        keyspace.release();
        assert_eq!(store.lock_none(0, 1000).make_room(1 << 20), Ok(()));
    });
    check(&store);
}

#[test]
fn what_a_removed_consumer_had_pending_is_freed_by_ticks() {
    let (store, key) = (Store::new(0, Policy::NoEviction), &b"stream"[..]);
    with(&store, &[key], |keyspace| {
        let change = |stream: &mut Stream| {
            stream.add_group(b"group", Id::ZERO, None);
            let mut group = stream.group_mut(b"group").unwrap();
            assert!(group.add_consumer(b"one", 0, None) && group.add_consumer(b"other", 0, None));
            for number in 1..=10_000 {
                let consumer: &[u8] = if number % 100 == 0 { b"other" } else { b"one" };
                assert!(group.assign(consumer, Id::new(1, number), 0, 1));
            }
            assert_eq!(group.remove_consumer(b"one"), Some(9_900));
        };
        keyspace.update(key, change).unwrap();
    });
    let (used, mut ticks) = (store.budget.used(), 0);
    let pending = || {
        with(&store, &[key], |keyspace| {
            let stream = keyspace.read::<Stream>(key).unwrap().unwrap();
            stream.group(b"group").unwrap().pending_len()
        })
    };
    assert_eq!(pending(), 100);
    while store.next_expiry().is_some_and(|time| time <= 1000) {
        store.tick(1000, true);
        ticks += 1;
    }
    assert!(ticks > 100 && pending() == 100, "{ticks} ticks");
    assert!(store.budget.used() + 400_000 < used, "{} of {used} bytes", store.budget.used());
    check(&store);
}

/// Returns names of keys in one shard.
fn names_of(store: &Store, shard: usize) -> impl Iterator<Item = [u8; 4]> {
    (0u32..).map(u32::to_le_bytes).filter(move |name| shard_index(store.hash(name)) == shard)
}

#[test]
fn a_string_that_becomes_shorter_needs_another_cell() {
    let store = limited(20, Policy::NoEviction);
    let add = |name: &[u8; 4]| {
        let value = [b'x'; 600];
        with(&store, &[name], |keyspace| keyspace.put(name, value[..].into(), Expiry::Never))
    };
    let names: Vec<_> = names_of(&store, 0).take_while(|name| add(name).is_ok()).collect();
    assert!(with(&store, &[&names[0]], |keyspace| keyspace.remove(&names[0])));
    // There is a cell for a string of the same length, but for none of another.
    let shorten = |bytes: &mut BytesMut| bytes.truncate(100);
    let done = with(&store, &[&names[1]], |keyspace| keyspace.modify(&names[1], 600, shorten));
    assert_eq!(done, Err(Error::ShardFull));
    check(&store);
}

#[test]
fn fields_expire_in_a_full_shard() {
    let store = limited(640, Policy::NoEviction);
    let most = ListpackMax { entries: 128, value: 64 };
    let add = |name: &[u8; 4]| {
        with(&store, &[name], |keyspace| {
            keyspace.make_room(900)?;
            keyspace.update(name, |hash: &mut Hash| {
                let short = Entry { field: b"short", value: &[b'x'; 800], expires_at: Some(2000) };
                let long = Entry { field: b"long", value: b"value", expires_at: None };
                assert!(hash.set(short, 1000, most) && hash.set(long, 1000, most));
            })
        })
    };
    let names: Vec<_> = names_of(&store, 0).take_while(|name| add(name).is_ok()).collect();
    assert!(names.len() > 10_000, "{} hashes", names.len());
    while store.tick(2000, true) {}
    check(&store);
    for name in &names {
        assert_eq!(with(&store, &[name], |keyspace| keyspace.elements(name, Kind::Hash)), 1);
    }
}

/// All keys of a slot are in one shard, but the memory limit is common.
#[test]
fn one_busy_slot_gets_the_memory_of_idle_ones() {
    for policy in [Policy::AllkeysLru, Policy::VolatileTtl, Policy::VolatileLfu] {
        let (store, mut now) = (Store::by_slot(4 << 20, policy), 1_000_000u64);
        let mut put = |name: String, expires: bool| {
            now += 1;
            if now.is_multiple_of(100) {
                store.tick(now, true);
            }
            let mut keyspace = store.lock_keys(0, now, std::iter::once(name.as_bytes()));
            let expiry = if expires { Expiry::At(now + 1_000_000) } else { Expiry::Never };
            keyspace.make_room(name.len() + 100).unwrap();
            keyspace.put(name.as_bytes(), [b'x'; 100][..].into(), expiry).unwrap();
        };
        // The oldest keys of all shards cannot be evicted under some policies.
        (0..200).for_each(|number| put(format!("lasting {number}"), false));
        (0..40_000).for_each(|number| put(format!("idle {number}"), true));
        (0..200_000).for_each(|number| put(format!("{{busy}} {number}"), true));
        let mut keyspace = store.lock_none(0, now);
        let (busy, all) = (keyspace.count_in_slot(slot_of(b"busy")), keyspace.databases()[0].keys);
        assert!(all > 20_000 && busy > all * 9 / 10, "{policy:?}: {busy} of {all}");
    }
}
