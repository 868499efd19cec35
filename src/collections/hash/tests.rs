//! Compares hashes with a plain map, with fields that expire.

use super::*;
use proptest::prelude::*;
use std::collections::{BTreeSet, HashMap};

const MAX: ListpackMax = ListpackMax { entries: 512, value: 64 };

type Model = HashMap<Vec<u8>, (Vec<u8>, Option<u64>)>;

fn text(number: u32, size: usize) -> Vec<u8> {
    let mut text = number.to_string().into_bytes();
    text.resize(text.len().max(size), b'x');
    text
}

fn size() -> impl Strategy<Value = usize> {
    prop_oneof![60 => Just(0usize), 20 => 10usize..30, 4 => 250usize..260, 1 => 60_000usize..70_000]
}

#[derive(Clone, Debug)]
enum Step {
    Set(Vec<u8>, Vec<u8>, Option<u64>),
    SetExpiry(Vec<u8>, Option<u64>),
    Remove(Vec<u8>),
    ExpireDue(usize),
    /// Time passes.
    Wait(u64),
}

fn step(fields: u32, expiring: bool) -> impl Strategy<Value = Step> {
    let field = || (0..fields, size()).prop_map(|(number, size)| text(number, size));
    let time = move || {
        (1u64..2000, 0..10).prop_map(move |(time, one)| (expiring && one < 3).then_some(time))
    };
    prop_oneof![
        20 => (field(), (0u32..1000, size()), time())
            .prop_map(|(field, (value, size), time)| Step::Set(field, text(value, size), time)),
        4 => (field(), time()).prop_map(|(field, time)| Step::SetExpiry(field, time)),
        8 => field().prop_map(Step::Remove),
        1 => (0usize..10).prop_map(Step::ExpireDue),
        1 => (0u64..20).prop_map(Step::Wait),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // Few fields stay packed, many do not.
    (1u32..2000, 0usize..3000, any::<bool>()).prop_flat_map(|(fields, len, expiring)| {
        prop::collection::vec(step(fields, expiring), len..=len)
    })
}

fn live<'a>(model: &'a Model, field: &[u8], now: u64) -> Option<&'a (Vec<u8>, Option<u64>)> {
    model.get(field).filter(|(_, time)| !is_due(*time, now))
}

/// Compares the results of all read methods.
fn compare(hash: HashRef<'_>, model: &Model, now: u64) {
    let plain = |entry: Entry<'_>| (entry.field.to_vec(), entry.value.to_vec(), entry.expires_at);
    let expected: BTreeSet<_> = model
        .iter()
        .filter(|(_, (_, time))| !is_due(*time, now))
        .map(|(field, (value, time))| (field.clone(), value.clone(), *time))
        .collect();
    let all: Vec<_> = hash.iter(now).map(plain).collect();
    assert_eq!(all.len(), expected.len());
    assert_eq!(all.into_iter().collect::<BTreeSet<_>>(), expected);
    let (mut cursor, mut scanned) = (0, BTreeSet::new());
    loop {
        cursor = hash.scan(cursor, 10, now, |entry| assert!(scanned.insert(plain(entry))));
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(scanned, expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn behaves_like_a_map(steps in steps(), entries in 0usize..600) {
        let max = ListpackMax { entries, value: 64 };
        let (mut hash, mut model, mut now, mut is_listpack) = (Hash::new(), Model::new(), 0, true);
        for step in steps {
            match step {
                Step::Set(field, value, expires_at) => {
                    let entry = Entry { field: &field, value: &value, expires_at };
                    prop_assert_eq!(hash.set(entry, now, max), live(&model, &field, now).is_none());
                    is_listpack &= field.len() <= max.value && value.len() <= max.value;
                    model.insert(field, (value, expires_at));
                    is_listpack &= model.len() <= entries;
                }
                Step::SetExpiry(field, expires_at) => {
                    let is_there = live(&model, &field, now).is_some();
                    prop_assert_eq!(hash.set_expiry(&field, expires_at, now), is_there);
                    if is_there && let Some((_, time)) = model.get_mut(&field) {
                        *time = expires_at;
                    }
                }
                Step::Remove(field) => {
                    let is_there = live(&model, &field, now).is_some();
                    prop_assert_eq!(hash.remove(&field, now), is_there);
                    model.remove(&field);
                    prop_assert!(!hash.as_ref().contains(&field, 0));
                }
                Step::ExpireDue(most) => {
                    let due = model.values().filter(|(_, time)| is_due(*time, now)).count();
                    prop_assert_eq!(hash.expire_due(now, most, |_| {}), due.min(most));
                    model.retain(|field, _| hash.as_ref().contains(field, 0));
                    prop_assert_eq!(due - due.min(most), model.values().filter(|(_, time)| is_due(*time, now)).count());
                }
                Step::Wait(time) => now += time,
            }
            let read = hash.as_ref();
            prop_assert_eq!((read.len(), read.is_empty()), (model.len(), model.is_empty()));
            prop_assert_eq!(read.is_listpack(), is_listpack);
            prop_assert_eq!(read.next_expiry(), model.values().filter_map(|(_, time)| *time).min());
            if let Some(entry) = read.random(now) {
                let found = live(&model, entry.field, now);
                prop_assert_eq!(found, Some(&(entry.value.to_vec(), entry.expires_at)));
                prop_assert_eq!(read.get(entry.field, now), Some(entry));
            }
            if let Hash::Packed { bytes, flags } = &hash {
                prop_assert!(bytes.len() <= PACKED_MAX);
                prop_assert_eq!(flags & EXPIRES != 0, read.next_expiry().is_some());
            }
        }
        compare(hash.as_ref(), &model, now);
    }
}

#[test]
fn a_small_hash_keeps_its_order_and_takes_two_bytes_a_field() {
    let mut hash = Hash::new();
    let fields = ["name", "email", "city", "visits", "last"];
    let mut bytes = 0;
    for field in fields.into_iter().chain(["city"]) {
        let entry = Entry { field: field.as_bytes(), value: b"some value", expires_at: None };
        bytes += if hash.set(entry, 0, MAX) { field.len() + 10 + 2 } else { 0 };
    }
    let Hash::Packed { bytes: packed, .. } = &hash else { panic!("a small hash is packed") };
    assert_eq!(packed.len(), bytes);
    assert!(hash.as_ref().iter(0).map(|entry| entry.field).eq(fields.map(str::as_bytes)));
}

#[test]
fn a_large_hash_can_have_a_field_without_a_name() {
    let mut hash = Hash::new();
    for number in 0..1000 {
        let field = text(number, 0);
        hash.set(Entry { field: &field, value: b"", expires_at: None }, 0, MAX);
    }
    for expires_at in [None, Some(9)] {
        assert!(!hash.as_ref().contains(b"", 0));
        let nameless = Entry { field: b"", value: b"value", expires_at };
        hash.set(nameless, 0, MAX);
        assert_eq!(hash.as_ref().get(b"", 0), Some(nameless));
        assert!(hash.remove(b"", 0));
    }
    assert_eq!(hash.as_ref().len(), 1000);
}

#[test]
fn a_large_hash_drops_its_deadlines_with_the_last_one() {
    let mut hash = Hash::new();
    for number in 0..20_000 {
        let field = text(number, 0);
        hash.set(Entry { field: &field, value: b"value", expires_at: None }, 0, MAX);
    }
    let bytes = |hash: &Hash| match hash {
        Hash::Big(big) => big.heap_bytes(),
        Hash::Packed { .. } => 0,
    };
    let before = bytes(&hash);
    for number in 0..20_000 {
        assert!(hash.set_expiry(&text(number, 0), Some(u64::from(number / 2)), 0));
    }
    assert!(bytes(&hash) > before + 9 * 20_000);
    assert_eq!(hash.expire_due(4999, 3000, |_| {}), 3000);
    assert_eq!(hash.as_ref().next_expiry(), Some(1500));
    for number in 0..20_000 {
        hash.set_expiry(&text(number, 0), None, 0);
    }
    assert_eq!((hash.as_ref().next_expiry(), hash.as_ref().len()), (None, 17_000));
    assert!(bytes(&hash) < before);
    if let Hash::Big(big) = &mut hash {
        while big.free_slice() {}
        assert!(big.heap_bytes() < 1000);
    }
}

#[test]
fn the_fields_that_expire_are_named() {
    for len in [20u16, 2000] {
        let mut hash = Hash::new();
        for number in 1..=len {
            let expires_at = Some(number.into());
            hash.set(Entry { field: &number.to_be_bytes(), value: b"v", expires_at }, 0, MAX);
        }
        let mut names = Vec::new();
        for count in [7, 3, 0] {
            assert_eq!(hash.expire_due(10, 7, |name| names.push(name.to_vec())), count);
            assert_eq!(hash.as_ref().len() + names.len(), usize::from(len));
        }
        names.sort();
        assert!(names.into_iter().eq((1..=10).map(u16::to_be_bytes)));
    }
}
