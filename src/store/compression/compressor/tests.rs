//! Stores that compress without a thread: the tests do its work, at times of their choice.

use super::training::AGE_MAX_MS;
use super::*;
use crate::collections::{End, List};
use crate::store::{Access, Expiry, Keyspace, Policy, VALUE_BYTES};

const MB: u64 = 1 << 20;
const NOW: u64 = 1_800_000_000_000;

fn store(limit: u64, policy: Policy) -> Arc<Store> {
    let store = Arc::new(Store::new(limit, policy));
    store.compression.thread.get_or_init(|| None);
    store.allow_compression(|| NOW);
    store.compression.configure(true);
    store
}

/// Returns a record of some 300 bytes, whose field names depend on its kind. Without a dictionary it hardly shrinks.
fn record(kind: u64, number: u64) -> Vec<u8> {
    let [mut names, mut values] = [kind, !number].map(fastrand::Rng::with_seed);
    let field = |_| {
        let name: String = (0..names.usize(8..24)).map(|_| names.lowercase()).collect();
        format!("\"{name}\":{},", values.u32(..1_000_000))
    };
    (0..12).map(field).collect::<String>().into_bytes()
}

fn noise(number: u64, len: usize, byte: fn(&mut fastrand::Rng) -> u8) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(number);
    (0..len).map(|_| byte(&mut random)).collect()
}

fn with_key<T>(store: &Store, key: &str, now: u64, run: impl FnOnce(&mut Keyspace<'_>) -> T) -> T {
    run(&mut store.lock_keys(0, now, std::iter::once(key.as_bytes())))
}

fn set(store: &Store, key: &str, value: &[u8], now: u64) -> bool {
    with_key(store, key, now, |keyspace| {
        keyspace.make_room(key.len() + value.len()).is_ok()
            && keyspace.put(key.as_bytes(), value.into(), Expiry::Never).is_ok()
    })
}

fn get(store: &Store, key: &str, now: u64) -> Option<Vec<u8>> {
    with_key(store, key, now, |it| it.get(key.as_bytes()).unwrap().map(|it| it.to_vec()))
}

fn is_compressed(store: &Store, key: &str) -> bool {
    with_key(store, key, NOW, |keyspace| {
        keyspace.outline(key.as_bytes(), Access::Measure).unwrap().value.plain().is_none()
    })
}

/// Does the work of the thread and of ticks. Returns the number of steps.
fn settle(store: &Store, now: u64) -> usize {
    let mut steps = 0;
    while store.train(now) | store.compress_some(store.compression.urgency(&store.budget), now) {
        steps += 1;
    }
    while store.tick(now, true) {}
    steps
}

/// Writes records until one is refused or a key is evicted. Returns their number.
fn fill(store: &Store, value: impl Fn(u64) -> (String, Vec<u8>), settles: bool) -> u64 {
    let evicted = || store.lock_none(0, NOW).stats().evicted;
    let mut numbers = 0..;
    let is_full = |&number: &u64| {
        let (key, value) = value(number);
        if settles && number % 1000 == 0 {
            settle(store, NOW);
        }
        !set(store, &key, &value, NOW) || number % 100 == 0 && evicted() > 0
    };
    numbers.find(is_full).unwrap()
}

fn user(number: u64) -> (String, Vec<u8>) {
    (format!("user:{number}"), record(0, number))
}

fn check(store: &Store) {
    (0..SHARDS).for_each(|index| drop(store.lock(index).check()));
    assert!(store.budget.used() as u64 <= store.budget.limit());
}

#[test]
fn a_store_without_ticks_keeps_no_dictionary_of_a_value_that_has_left() {
    let scratch = Store::new(0, Policy::NoEviction);
    // A shard has numbers for only 255 dictionaries.
    for _ in 0..300 {
        let source = store(MB, Policy::NoEviction);
        assert!(set(&source, "key", &record(0, 0), NOW));
        source.lock_all(0, NOW).compress_all();
        let value = with_key(&source, "key", NOW, |it| it.freeze(b"key")).unwrap();
        with_key(&scratch, "key", NOW, |it| it.put_back(b"key", value));
        assert!(is_compressed(&scratch, "key"));
        with_key(&scratch, "key", NOW, |it| it.take_out(b"key")).unwrap();
    }
}

#[test]
fn writes_compress_before_they_evict_or_are_refused() {
    for policy in
        [Policy::AllkeysLru, Policy::AllkeysS3fifo, Policy::VolatileLru, Policy::NoEviction]
    {
        let [plain, untrained, trained] =
            [(false, false), (true, false), (true, true)].map(|(is_on, settles)| {
                let store = store(4 * MB, policy);
                store.compression.configure(is_on);
                let count = fill(&store, user, settles);
                check(&store);
                let values = (0..count)
                    .filter_map(|number| Some((number, get(&store, &user(number).0, NOW)?)));
                let kept =
                    values.inspect(|(number, value)| assert_eq!(*value, user(*number).1)).count();
                // With its first eviction, S3-FIFO takes memory for its ghosts.
                assert!(kept as u64 >= count * 93 / 100, "{}: {kept} of {count}", policy.name());
                count
            });
        let counts = format!("{}: {plain} {untrained} {trained}", policy.name());
        assert!(untrained > plain * 3 / 2 && trained > untrained, "{counts}");
    }
}

#[test]
fn nothing_happens_while_there_is_room() {
    let store = store(8 * MB, Policy::AllkeysLru);
    (0..15_000).map(user).for_each(|(key, value)| assert!(set(&store, &key, &value, NOW)));
    assert_eq!(settle(&store, NOW), 0);
    assert_eq!((store.compression.saved(), store.compression.dictionaries()), (0, (0, 0)));
}

#[test]
fn cold_values_go_first_and_hot_ones_come_back() {
    let (store, later) = (store(8 * MB, Policy::AllkeysLru), NOW + 60_000);
    let mut count = 0;
    while (store.budget.used() as u64) < 8 * MB * 92 / 100 {
        let (key, value) = user(count);
        assert!(set(&store, &key, &value, if count < 11_000 { NOW } else { later }));
        count += 1;
    }
    settle(&store, later);
    let compressed = |numbers: std::ops::Range<u64>| {
        Vec::from_iter(
            numbers.map(|number| user(number).0).filter(|key| is_compressed(&store, key)),
        )
    };
    let cold = compressed(0..11_000);
    assert!(cold.len() > 100 && compressed(11_000..count).is_empty(), "{}", cold.len());
    (0..1000).for_each(|_| drop(get(&store, &cold[0], later)));
    assert!(!is_compressed(&store, &cold[0]));
}

#[test]
fn a_full_store_stays_within_its_limit_when_values_are_read_changed_or_renamed() {
    let store = store(4 * MB, Policy::NoEviction);
    let push = |number: u64| {
        let key = user(number).0;
        with_key(&store, &key, NOW, |keyspace| {
            let items = [&b"first"[..], &record(0, number)];
            keyspace.make_room(400).is_ok()
                && keyspace
                    .update(key.as_bytes(), |it: &mut List| it.push(End::Right, items))
                    .is_ok()
        })
    };
    let count = (0..).find(|&number| !push(number)).unwrap();
    assert!(count > 18_000, "{count}");
    for number in 0..count {
        // No limit applies to RENAME, so the new name is no longer.
        let letters = number.to_string().into_bytes().into_iter().map(|it| char::from(it + 49));
        let (key, new) = (user(number).0, format!("user:{}", String::from_iter(letters)));
        let mut keyspace = store.lock_all(0, NOW);
        assert_eq!(keyspace.read::<List>(key.as_bytes()).unwrap().unwrap().len(), 2);
        keyspace.update(key.as_bytes(), |it: &mut List| it.pop(End::Left, 1, |_| {})).unwrap();
        keyspace.rename(key.as_bytes(), new.as_bytes()).unwrap();
        assert!(store.budget.used() as u64 <= 4 * MB + MB / 50, "after {number}");
    }
}

#[test]
fn values_that_do_not_shrink_get_no_dictionary_and_no_second_try() {
    let kinds: [fn(u64) -> Vec<u8>; 2] = [
        |number| noise(number, 2000, |random| random.u8(..)),
        |number| noise(number, 48, |random| random.alphanumeric() as u8),
    ];
    for value in kinds {
        let store = store(4 * MB, Policy::AllkeysLru);
        fill(&store, |number| (user(number).0, value(number)), true);
        settle(&store, NOW);
        assert_eq!((store.compression.saved(), store.compression.dictionaries()), (0, (0, 0)));
        assert_eq!(settle(&store, NOW + 1000), 0);
    }
}

#[test]
fn another_kind_of_values_gets_another_dictionary() {
    let store = store(4 * MB, Policy::AllkeysLru);
    let count = fill(&store, user, true);
    for number in count..4 * count {
        assert!(set(&store, &user(number).0, &record(1, number), NOW));
        if number % 1000 == 0 {
            settle(&store, NOW);
        }
    }
    settle(&store, NOW);
    check(&store);
    let kept = store.lock_none(0, NOW).databases()[0].keys;
    assert!(kept > count * 8 / 10, "{kept} of {count}");
    assert_eq!(store.compression.dictionaries().0, 1);
}

#[test]
fn the_number_of_dictionaries_is_bounded() {
    type Name = fn(u64) -> String;
    let names: [(Name, usize); 4] = [
        (|number| format!("{}:{number}", number % 3), 3),
        (|number| format!("{}:{number}", number % 5000), 1),
        (|number| format!("{number}"), 1),
        (|number| format!("{}:{number}", number / 4000), 33),
    ];
    for (name, most) in names {
        let store = store(8 * MB, Policy::NoEviction);
        let count = fill(&store, |number| (name(number), record(0, number)), true);
        settle(&store, NOW);
        let (dictionaries, bytes) = store.compression.dictionaries();
        assert!(count > 35_000, "{}: {count}", name(1));
        assert!(dictionaries <= most && bytes <= dictionaries * 150_000, "{dictionaries} {bytes}");
    }
}

#[test]
fn large_values_are_compressed_up_to_a_bound() {
    for (len, shrinks) in [(*VALUE_BYTES.end(), true), (VALUE_BYTES.end() + 1, false)] {
        let store = store(4 * MB, Policy::NoEviction);
        let value = |number| noise(number, len, |random| random.u8(..4));
        let count = fill(&store, |number| (user(number).0, value(number)), false);
        assert_eq!(count > 25, shrinks, "{count}");
        assert!((0..count).all(|number| get(&store, &user(number).0, NOW) == Some(value(number))));
        check(&store);
    }
}

#[test]
fn no_dictionary_outlasts_its_age_or_a_flush() {
    let store = store(4 * MB, Policy::NoEviction);
    let count = fill(&store, user, true);
    let dictionary =
        || Arc::downgrade(&store.compression.families().encoders().next().unwrap().dictionary);
    // Also when memory is not short any more, and compression is off.
    store.budget.configure(0, Policy::NoEviction);
    store.compression.configure(false);
    let first = dictionary();
    settle(&store, NOW + AGE_MAX_MS - 1);
    assert!(first.upgrade().is_some());
    settle(&store, NOW + AGE_MAX_MS);
    assert!(first.upgrade().is_none());
    assert_eq!(get(&store, &user(count - 1).0, NOW), Some(user(count - 1).1));

    let second = dictionary();
    assert!(store.lock_none(0, NOW).try_flush(None));
    assert!(second.upgrade().is_none());
    assert_eq!((store.compression.saved(), store.compression.dictionaries()), (0, (0, 0)));
}

#[test]
fn a_flush_frees_the_dictionary_that_a_training_refers_to() {
    let store = store(4 * MB, Policy::NoEviction);
    fill(&store, user, false);
    let families = Arc::downgrade(&store.compression.families());
    std::thread::scope(|scope| {
        let mut keyspace = store.lock_all(0, NOW);
        let training = scope.spawn(|| store.train(NOW));
        // The training takes the families, and then waits for the first shard.
        while families.strong_count() == 1 {
            assert!(!training.is_finished());
            std::thread::yield_now();
        }
        assert!(keyspace.try_flush(None));
        assert_eq!(store.compression.dictionaries(), (0, 0));
    });
    assert_eq!(store.compression.dictionaries(), (0, 0));
}

#[test]
fn a_value_that_changes_while_it_is_compressed_keeps_the_change() {
    let store = store(0, Policy::NoEviction);
    set(&store, "key", &record(0, 1), NOW);
    let index = crate::store::shard_index(store.hash(b"key"));
    let mut job = store.lock(index).all_jobs(Encoder::empty().unwrap()).pop().unwrap();
    job.force();
    set(&store, "key", &record(0, 2), NOW);
    store.lock(index).finish(job, NOW, &store.budget);
    assert_eq!(get(&store, "key", NOW), Some(record(0, 2)));
}

#[test]
fn what_fitted_fits_into_another_store() {
    let [full, other] = [(); 2].map(|()| store(4 * MB, Policy::NoEviction));
    let count = fill(&full, user, true);
    other.budget.begin_receiving();
    for (key, value) in (0..count).rev().map(user) {
        if other.compression.families().0.iter().any(|family| family.trained.is_none()) {
            other.train(NOW);
        }
        assert!(set(&other, &key, &value, NOW), "{key} of {count}");
    }
    (0..SHARDS).for_each(|index| drop(other.lock(index).check()));
    // Its dictionary is of random samples. If that is worse than the reserve covers, it uses some of the tolerance.
    let used = other.budget.used() as u64;
    assert!(used <= 4 * MB + 4 * MB / 32, "{used}");
}

#[test]
fn keys_that_arrive_may_exceed_the_limit_a_little() {
    let store = store(4 * MB, Policy::NoEviction);
    let count = fill(&store, user, true);
    store.budget.begin_receiving();
    fill(&store, |number| user(count + number), false);
    let used = store.budget.used() as u64;
    assert!((4 * MB + MB / 4..=4 * MB + MB / 2).contains(&used), "{used}");
}
