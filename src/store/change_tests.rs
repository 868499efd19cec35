//! Tests of stores whose policy, databases or clock change.

use super::*;

const NOW: u64 = 1_763_000_000_000;
const DAY: u64 = 86_400_000;

fn put(keyspace: &mut Keyspace<'_>, key: &[u8], expiry: Expiry) {
    keyspace.put(key, b"value"[..].into(), expiry).unwrap();
}

/// A regression test: a full flush used to give databases other tags than those that watches referred to.
#[test]
fn keys_are_watched_across_flushes() {
    for db in [None, Some(0)] {
        let store = Store::new(0, Policy::AllkeysLru);
        let mut keyspace = store.lock_all(0, NOW);
        let (watch, other) = (Arc::new(Watch::default()), Arc::new(Watch::default()));
        keyspace.swap(0, 1);
        keyspace.watch(b"key", &watch);
        keyspace.db = 1;
        keyspace.watch(b"key", &other);
        assert!(keyspace.try_flush(db) && !watch.is_touched());
        keyspace.db = 0;
        put(&mut keyspace, b"key", Expiry::Never);
        assert!(watch.is_touched() && !other.is_touched());
    }
}

#[test]
fn keys_expire_after_the_clock_was_set_back() {
    const KEYS: u64 = 200;
    let store = Store::new(0, Policy::AllkeysLru);
    let fill = |name: u8, now: u64, ttl: u64| {
        let mut keyspace = store.lock_all(0, now);
        (0..KEYS as u8).for_each(|key| put(&mut keyspace, &[name, key], Expiry::At(now + ttl)));
    };
    let keys_at = |now: u64| {
        while store.tick(now, true) {}
        store.lock_all(0, now).databases()[0].keys
    };
    fill(0, NOW + DAY, DAY);
    assert_eq!(keys_at(NOW + DAY), KEYS);
    assert_eq!(keys_at(NOW), KEYS);
    fill(1, NOW, 10_000);
    assert_eq!(keys_at(NOW + 9_990), 2 * KEYS);
    assert_eq!(keys_at(NOW + 10_010), KEYS);
    assert_eq!(keys_at(NOW + 2 * DAY - 10), KEYS);
    assert_eq!(keys_at(NOW + 2 * DAY + 10), 0);
}

/// A change of policy that waits for the one before it already protects keys that do not expire.
#[test]
fn a_volatile_policy_is_in_force_at_once() {
    const KEYS: u32 = 20_000;
    for before in [Policy::AllkeysS3fifo, Policy::VolatileLru] {
        for after in [Policy::VolatileLru, Policy::VolatileLfu, Policy::VolatileTtl] {
            let store = Store::new(0, before);
            let mut keyspace = store.lock_all(0, NOW);
            for key in 0..KEYS {
                let expiry = if key % 4 == 0 { Expiry::At(NOW + DAY) } else { Expiry::Never };
                put(&mut keyspace, &key.to_le_bytes(), expiry);
            }
            drop(keyspace);
            // Half of the shards begin a change, and have to complete it before the next one.
            let limit = store.budget.used() as u64;
            store.budget.configure(limit, Policy::AllkeysLrm);
            (0..SHARDS / 2).for_each(|index| drop(store.lock_current(index)));
            store.budget.configure(limit, after);
            let key = KEYS.to_le_bytes();
            let mut keyspace = store.lock_keys(0, NOW, [&key[..]].into_iter());
            keyspace.make_room(100_000).unwrap();
            drop(keyspace);
            let stats = store.lock_all(0, NOW).databases()[0];
            assert!(stats.expires < u64::from(KEYS / 4), "{before:?} {after:?}");
            assert_eq!(stats.keys - stats.expires, u64::from(KEYS * 3 / 4), "{before:?} {after:?}");
        }
    }
}

#[test]
fn a_renamed_string_keeps_its_spare_memory() {
    let store = Store::new(0, Policy::AllkeysLru);
    let mut keyspace = store.lock_all(0, NOW);
    keyspace.put(b"old", vec![b'x'; 50_000][..].into(), Expiry::Never).unwrap();
    let append = |bytes: &mut bytes::BytesMut| bytes.extend_from_slice(&[b'y'; 1000]);
    keyspace.modify(b"old", 51_000, append).unwrap();
    let held = |keyspace: &mut Keyspace<'_>, key: &[u8]| {
        let view = keyspace.view(key, Access::Read).unwrap();
        (view.value.string().unwrap().as_ptr(), view.slack, view.charged)
    };
    let before = held(&mut keyspace, b"old");
    assert!(before.1 > 0);
    assert!(keyspace.rename(b"old", b"new").unwrap());
    assert_eq!(held(&mut keyspace, b"new"), before, "neither copied nor charged differently");
}

/// A copy of a string does not keep memory that only the original is charged for.
#[test]
fn copies_have_no_spare_memory() {
    let store = Store::new(0, Policy::AllkeysLru);
    let mut keyspace = store.lock_all(0, NOW);
    for (more, is_shared) in [(0, true), (1000, false)] {
        keyspace.put(b"key", vec![b'x'; 5000][..].into(), Expiry::Never).unwrap();
        if more > 0 {
            let append = |bytes: &mut bytes::BytesMut| bytes.extend_from_slice(&vec![b'y'; more]);
            keyspace.modify(b"key", 5000 + more, append).unwrap();
        }
        let view = keyspace.view(b"key", Access::Read).unwrap();
        let string = view.value.string().unwrap();
        let copy = view.copy(string);
        assert_eq!((copy.len(), copy.as_ptr() == string.as_ptr()), (5000 + more, is_shared));
    }
}

#[test]
fn a_counter_expires_although_it_changes() {
    let store = Store::new(0, Policy::AllkeysLru);
    let mut keyspace = store.lock_all(0, NOW);
    keyspace.put(b"key", b"8"[..].into(), Expiry::At(NOW + 1_000)).unwrap();
    for value in [&b"9"[..], b"10", b"a longer value, which needs another cell"] {
        keyspace.put(b"key", value.into(), Expiry::Keep).unwrap();
        let view = keyspace.view(b"key", Access::Peek).unwrap();
        assert_eq!(view.expires_at, Some(NOW + 1_000));
        assert_eq!(view.value.string().unwrap()[..], *value);
    }
    drop(keyspace);
    while store.tick(NOW + 2_000, true) {}
    assert_eq!(store.lock_all(0, NOW).databases()[0].keys, 0);
}
