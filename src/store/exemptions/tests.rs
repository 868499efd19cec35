//! The rules for exempt keys, and a store that follows them.

use super::*;
use crate::collections::Set;
use crate::store::{Error, Expiry, Form, Leaves, SHARDS, Store};
use proptest::prelude::*;
use std::collections::HashSet;

const NOW: u64 = 1_763_000_000_000;
const LIMIT: u64 = 200_000;
const RULES: [[&str; 2]; 5] = [["", ""], ["a:", ""], ["a: b:", ""], ["", "1"], ["b:", "0"]];

#[derive(Debug, Clone)]
enum Op {
    Put { db: u8, key: String, bytes: usize, expires: bool },
    Count { db: u8, key: String, bytes: usize },
    Append { db: u8, key: String, bytes: usize },
    Add { db: u8, key: String, bytes: usize },
    Expire { db: u8, key: String },
    Persist { db: u8, key: String },
    Rename { db: u8, from: String, to: String },
    Move { db: u8, key: String },
    Flush(u8),
    Swap,
    Rules(usize),
    Policy(u64),
    Tick,
}

fn op() -> impl Strategy<Value = Op> {
    let (db, key) = (0..2u8, "[abc]:[0-9]{2}");
    let bytes = prop_oneof![0..200usize, 1500..6000usize];
    prop_oneof![
        40 => (db.clone(), key, bytes.clone(), any::<bool>())
            .prop_map(|(db, key, bytes, expires)| Op::Put { db, key, bytes, expires }),
        4 => (db.clone(), key, 0..20usize).prop_map(|(db, key, bytes)| Op::Count { db, key, bytes }),
        4 => (db.clone(), key, bytes.clone()).prop_map(|(db, key, bytes)| Op::Append { db, key, bytes }),
        4 => (db.clone(), key, bytes).prop_map(|(db, key, bytes)| Op::Add { db, key, bytes }),
        4 => (db.clone(), key).prop_map(|(db, key)| Op::Expire { db, key }),
        4 => (db.clone(), key).prop_map(|(db, key)| Op::Persist { db, key }),
        8 => (db.clone(), key, key).prop_map(|(db, from, to)| Op::Rename { db, from, to }),
        8 => (db.clone(), key).prop_map(|(db, key)| Op::Move { db, key }),
        1 => prop_oneof![db.prop_map(Op::Flush), Just(Op::Swap), Just(Op::Swap)],
        1 => (0..RULES.len()).prop_map(Op::Rules),
        1 => (0..Policy::NAMES.len() as u64).prop_map(Op::Policy),
        1 => Just(Op::Tick),
    ]
}

fn put(store: &Store, db: u8, key: &str, bytes: usize, expires: bool) -> Result<(), Error> {
    let (key, mut keyspace) = (key.as_bytes(), store.lock_all(db, NOW));
    keyspace.make_room_for(key, Leaves::Cached, key.len() + bytes)?;
    let expiry = if expires { Expiry::At(NOW + 9_000_000) } else { Expiry::Never };
    keyspace.put(key, vec![7; bytes][..].into(), expiry)
}

/// Checks the invariants, and returns all keys.
fn checked_keys(store: &Store) -> HashSet<(u8, Vec<u8>)> {
    let exempt: usize = (0..SHARDS).map(|index| store.lock(index).exempt_bytes()).sum();
    assert_eq!(store.budget.exempt(), exempt as u64);
    (0..SHARDS).flat_map(|index| store.lock_current(index).check().1.into_keys()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn no_exempt_key_is_evicted(
        by_slot in any::<bool>(),
        policy in prop_oneof![0..Policy::NAMES.len() as u64, Just(Policy::VolatileStringsLru as u64)],
        first_rules in 0..RULES.len(),
        ops in prop::collection::vec(op(), 200..400),
    ) {
        let new = if by_slot { Store::by_slot } else { Store::new };
        let store = new(LIMIT, Policy::from_index(policy));
        // The keys of the model that are no plain strings, and those with a TTL.
        let (mut before, mut changed, mut expiring) = (HashSet::new(), HashSet::new(), HashSet::new());
        let mut rules = first_rules;
        for op in [Op::Rules(first_rules)].into_iter().chain(ops) {
            let may_evict = matches!(op, Op::Put { .. } | Op::Tick);
            let name = |db: u8, key: &String| (db, key.clone().into_bytes());
            let mut carry = |from: (u8, Vec<u8>), to: (u8, Vec<u8>)| {
                for set in [&mut changed, &mut expiring] {
                    if set.remove(&from) { set.insert(to.clone()) } else { set.remove(&to) };
                }
            };
            match &op {
                Op::Put { db, key, bytes, expires } => if put(&store, *db, key, *bytes, *expires).is_ok() {
                    changed.remove(&name(*db, key));
                    if *expires { expiring.insert(name(*db, key)) } else { expiring.remove(&name(*db, key)) };
                },
                Op::Count { db, key, bytes } => {
                    let value = vec![b'1'; *bytes];
                    store.lock_all(*db, NOW).put_as(key.as_bytes(), value[..].into(), Expiry::Keep, Form::Counted).unwrap();
                    changed.insert(name(*db, key));
                }
                Op::Append { db, key, bytes } => {
                    let append = |string: &mut bytes::BytesMut| string.resize(*bytes, 7);
                    _ = store.lock_all(*db, NOW).modify(key.as_bytes(), *bytes, append);
                    changed.insert(name(*db, key));
                }
                Op::Add { db, key, bytes } => {
                    let add = |set: &mut Set| set.add(&vec![7; *bytes], 0);
                    if store.lock_all(*db, NOW).update(key.as_bytes(), add).is_ok() {
                        changed.insert(name(*db, key));
                    }
                }
                Op::Expire { db, key } => {
                    _ = store.lock_all(*db, NOW).expire(key.as_bytes(), Expiry::At(NOW + 9_000_000));
                    expiring.insert(name(*db, key));
                }
                Op::Persist { db, key } => {
                    _ = store.lock_all(*db, NOW).expire(key.as_bytes(), Expiry::Never);
                    expiring.remove(&name(*db, key));
                }
                Op::Rename { db, from, to } => if store.lock_all(*db, NOW).rename(from.as_bytes(), to.as_bytes()) == Ok(true) {
                    carry(name(*db, from), name(*db, to));
                },
                Op::Move { db, key } => if store.lock_all(*db, NOW).move_to(key.as_bytes(), 1 - db) == Ok(true) {
                    carry(name(*db, key), name(1 - db, key));
                },
                Op::Flush(db) => while !store.lock_all(0, NOW).try_flush(Some(*db)) {},
                Op::Swap => {
                    store.lock_all(0, NOW).swap(0, 1);
                    for set in [&mut changed, &mut expiring] {
                        *set = set.drain().map(|(db, key)| (1 - db, key)).collect();
                    }
                }
                Op::Rules(at) => rules = *at,
                Op::Policy(index) => store.budget.configure(LIMIT, Policy::from_index(*index)),
                Op::Tick => while store.tick(NOW, true) {},
            }
            store.budget.set_exemptions(Exemptions::new(RULES[rules][0], RULES[rules][1], store.budget.policy()));
            let after = checked_keys(&store);
            let is_lasting = |key: &(u8, Vec<u8>)| changed.contains(key) && !expiring.contains(key);
            if let Some(rules) = store.budget.exemptions() {
                let is_exempt = |key: &(u8, Vec<u8>)| rules.covers(key.0, &key.1, is_lasting(key));
                prop_assert_eq!(before.difference(&after).find(|key| may_evict && is_exempt(key)), None);
                for key in &after {
                    prop_assert_eq!(store.lock_all(key.0, NOW).is_exempt(&key.1), is_exempt(key), "{:?}", op);
                }
            }
            changed.retain(|key| after.contains(key));
            expiring.retain(|key| after.contains(key));
            before = after;
        }
    }
}

/// Samples and the timing wheel find hardly anything but exempt keys here.
#[test]
fn a_few_cached_keys_are_found_among_many_exempt_ones() {
    let policies = (0..Policy::NAMES.len() as u64).map(Policy::from_index);
    for policy in policies.filter(|&it| it != Policy::NoEviction) {
        let store = Store::new(1 << 20, policy);
        store.budget.set_exemptions(Exemptions::new("s:", "", policy));
        let sessions = (0..).take_while(|it| put(&store, 0, &format!("s:{it}"), 1, true).is_ok());
        let sessions = sessions.count() as u64;
        assert!(sessions > 10_000, "{policy:?}: {sessions}");
        for number in 0..200 {
            assert_eq!(put(&store, 0, &format!("c:{number}"), 10_000, true), Ok(()), "{policy:?}");
            assert!(store.budget.used() <= 1 << 20, "{policy:?}: {}", store.budget.used());
        }
        assert_eq!(put(&store, 0, "huge", 1 << 19, true), Err(Error::OutOfMemory));
        let mut keyspace = store.lock_all(0, NOW);
        assert_eq!(keyspace.exempt_keys(), sessions);
        assert!(keyspace.contains(b"c:199"), "{policy:?}: nothing is evicted in vain");
    }
}

#[test]
fn a_new_rule_holds_before_the_review() {
    let store = Store::new(LIMIT, Policy::AllkeysLru);
    (0..500).for_each(|it| put(&store, 0, &format!("old:{it}"), 100, false).unwrap());
    let overwrite =
        || (0..2000).for_each(|it| put(&store, 0, &format!("c:{it}"), 200, false).unwrap());
    let old = || checked_keys(&store).iter().filter(|(_, key)| key.starts_with(b"old:")).count();
    store.budget.set_exemptions(Exemptions::new("old:", "", Policy::AllkeysLru));
    overwrite();
    assert_eq!(old(), 500);
    store.budget.set_exemptions(None);
    while store.tick(NOW, true) {}
    overwrite();
    assert_eq!((old(), store.budget.exempt()), (0, 0));
}

#[test]
fn mistakes_in_rules_are_refused() {
    assert_eq!(Exemptions::normalize_prefixes(" s: {bull}:\ts: ").as_deref(), Ok("s: {bull}:"));
    assert_eq!(Exemptions::normalize_databases("12 1 01").as_deref(), Ok("1 12"));
    for text in ["bull:*", "a:,b:", "\"a: b:\"", "a\u{7}", &"x".repeat(129)] {
        assert!(Exemptions::normalize_prefixes(text).is_err(), "{text}");
    }
    for text in ["1,2", "64", "-1", "db1"] {
        assert!(Exemptions::normalize_databases(text).is_err(), "{text}");
    }
}
