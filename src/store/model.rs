//! Compares the store with a simple model: a list of keys in order of use, with value and expiry. After each operation
//! the invariants of all shards are checked, and every key is compared, as is the eviction order under the exact
//! policies.
//!
//! For property tests and for the fuzz target.

use super::*;
use crate::collections::hash::{Entry, ListpackMax};
use crate::collections::{End, Hash, List, pack};
use std::collections::HashMap;

/// Operations on a store, with database, key and further arguments.
#[derive(Debug, Clone)]
#[allow(missing_docs, reason = "named after what they do")]
pub enum Op {
    Put(u8, u8, usize, Option<u64>),
    Append(u8, u8, usize),
    Push(u8, u8, usize),
    Pop(u8, u8),
    /// Writes the only field of a hash: the size of its value, and when it expires.
    Field(u8, u8, usize, Option<u64>),
    /// Sets how long a key was idle, or how often it was used.
    Uses(u8, u8, Option<u64>, Option<u8>),
    Get(u8, u8),
    Peek(u8, u8),
    Remove(u8, u8),
    Expire(u8, u8, Option<u64>),
    Flush(Option<u8>),
    Move(u8, u8),
    Swap,
    Tick(u64),
    Switch(u64),
}

/// Number of keys.
pub(crate) const KEYS: u8 = 40;
/// An idle time in seconds: at least that of any other key, so that the key is evicted next.
pub(crate) const IDLE_S: u64 = 1_000_000;

/// Decodes operations from a fuzzer's bytes, four each.
pub fn decode(bytes: &[u8]) -> Vec<Op> {
    let decode_one = |&[kind, key, size, more]: &[u8; 4]| {
        let (db, key) = (kind >> 7, key % KEYS);
        let size = usize::from(size) * [1, 1, 1, 40][usize::from(more & 3)];
        // Whole ticks of the wheel, so that a key expires there as soon as it is due.
        let ticks = u64::from(more >> 2) * wheel::TICK_MS;
        let time = (ticks > 0).then_some(ticks);
        match kind & 0x7F {
            0..32 => Op::Put(db, key, size, time),
            32..36 => Op::Field(db, key, size, time),
            36..40 if more & 1 == 0 => Op::Uses(db, key, Some(IDLE_S * u64::from(more >> 7)), None),
            36..40 => Op::Uses(db, key, None, Some(more)),
            40..50 => Op::Append(db, key, size),
            50..60 => Op::Push(db, key, size),
            60..65 => Op::Pop(db, key),
            65..80 => Op::Get(db, key),
            80..85 => Op::Peek(db, key),
            85..95 => Op::Remove(db, key),
            95..105 => Op::Expire(db, key, time),
            105..107 => Op::Flush((more & 1 == 0).then_some(db)),
            107..112 => Op::Move(db, key),
            112..114 => Op::Swap,
            114..120 => Op::Tick(ticks.max(wheel::TICK_MS)),
            _ => Op::Switch(u64::from(more) % Policy::NAMES.len() as u64),
        }
    };
    bytes.as_chunks().0.iter().map(decode_one).collect()
}

#[derive(Clone, Debug, PartialEq)]
struct Known {
    db: u8,
    key: Vec<u8>,
    value: Vec<u8>,
    expires_at: u64,
}

impl Known {
    fn is_due(&self, now: u64) -> bool {
        let is_over = |time: u64| time != 0 && time <= now;
        // A hash has one field, and goes with it.
        let field = self.value.strip_prefix(check::HASH).and_then(|time| time.try_into().ok());
        is_over(self.expires_at) || field.is_some_and(|time| is_over(u64::from_le_bytes(time)))
    }

    fn is_list(&self) -> bool {
        self.value.starts_with(check::LIST)
    }

    fn is_hash(&self) -> bool {
        self.value.starts_with(check::HASH)
    }

    fn is_string(&self) -> bool {
        !self.is_list() && !self.is_hash()
    }
}

type Present = HashMap<(u8, Vec<u8>), (Vec<u8>, u64)>;

/// Keys from the least to the most recently used one.
struct Model {
    keys: Vec<Known>,
    policy: Policy,
    /// Whether the order of the store is known: the policy is exact, and has not been changed.
    exact: bool,
    /// By shard.
    evicted: [u64; SHARDS],
}

impl Model {
    fn new(policy: Policy) -> Self {
        let exact = matches!(
            policy,
            Policy::AllkeysLru
                | Policy::VolatileStringsLru
                | Policy::AllkeysLrm
                | Policy::VolatileLru
                | Policy::VolatileLrm
                | Policy::NoEviction
        );
        Model { keys: Vec::new(), policy, exact, evicted: [0; SHARDS] }
    }

    fn find(&mut self, db: u8, key: &[u8], now: u64) -> Option<usize> {
        let at = self.keys.iter().position(|known| known.db == db && known.key == key)?;
        if self.keys[at].is_due(now) {
            self.keys.remove(at);
            return None;
        }
        Some(at)
    }

    /// Removes the keys that the store has evicted from a shard since the last call, and checks that it may have.
    fn follow(&mut self, store: &Store, shard: usize, evicted: u64, present: &Present, now: u64) {
        let in_shard = |known: &Known| shard_index(store.hash(&known.key)) == shard;
        let gone = |known: &Known| {
            in_shard(known) && !present.contains_key(&(known.db, known.key.clone()))
        };
        // Expired keys are removed first, and do not count as evicted.
        self.keys.retain(|known| !(known.is_due(now) && gone(known)));
        let count = evicted - std::mem::replace(&mut self.evicted[shard], evicted);
        let mut missing: Vec<Known> = Vec::new();
        self.keys.retain(|known| {
            let gone = gone(known);
            missing.extend(gone.then(|| known.clone()));
            !gone
        });
        assert_eq!(missing.len() as u64, count, "only evictions lose keys");
        if self.policy.is_volatile() {
            assert!(missing.iter().all(|known| known.expires_at != 0), "only keys that expire");
        }
    }

    /// Returns the key of a shard that an exact policy evicts next.
    fn oldest(&self, store: &Store, shard: usize) -> Option<(u8, Vec<u8>)> {
        let eligible = |known: &&Known| {
            shard_index(store.hash(&known.key)) == shard
                && (!self.policy.is_volatile() || known.expires_at != 0)
        };
        self.keys.iter().find(eligible).map(|known| (known.db, known.key.clone()))
    }

    fn touch(&mut self, at: usize, write: bool) -> &mut Known {
        let moves = write || self.policy.renews_on_read();
        if !moves {
            return &mut self.keys[at];
        }
        self.keys[at..].rotate_left(1);
        let newest = self.keys.len() - 1;
        &mut self.keys[newest]
    }
}

fn key_bytes(key: u8) -> Vec<u8> {
    let padding = match key {
        // The longest key that a header can describe, the next one, and one that is too long for a cell.
        37 | 38 => 466 + usize::from(key),
        39 => 3000,
        _ => usize::from(key % 7) * 3,
    };
    format!("key:{key}:{}", "x".repeat(padding)).into_bytes()
}

/// Compares every key, its value, its expiry and its order within its shard, and the bytes charged.
fn compare(store: &Store, model: &mut Model, now: u64) {
    let mut charged = 0;
    for index in 0..SHARDS {
        let shard = store.lock(index);
        let (order, present) = shard.check();
        charged += shard.charged;
        let evicted = shard.stats.evicted;
        drop(shard);
        model.follow(store, index, evicted, &present, now);
        let expected: Vec<&Known> = model
            .keys
            .iter()
            .filter(|known| shard_index(store.hash(&known.key)) == index)
            .collect();
        assert_eq!(present.len(), expected.len(), "keys of shard {index}");
        for known in &expected {
            let (value, expires_at) = &present[&(known.db, known.key.clone())];
            assert_eq!((value, *expires_at), (&known.value, known.expires_at));
        }
        if model.exact {
            let expected: Vec<(u8, Vec<u8>)> = expected
                .iter()
                .filter(|known| !model.policy.orders_volatile() || known.expires_at != 0)
                .map(|known| (known.db, known.key.clone()))
                .collect();
            assert_eq!(order, expected, "order of eviction in shard {index}");
        }
    }
    assert_eq!(charged + store.compression.dictionaries().1, store.budget.used(), "used_memory");
}

/// Evicts the remaining keys one by one, and checks that they go in the order of the model.
fn drain(store: &Store, model: &mut Model, now: u64) {
    if !model.exact || model.policy == Policy::NoEviction {
        return;
    }
    for index in 0..SHARDS {
        let mut shard = store.lock(index);
        while shard.sweep_dead(&store.budget) {}
        while shard.expire_due(now, 100, &store.budget) {}
        drop(shard);
        compare(store, model, now);
        while let Some(oldest) = model.oldest(store, index) {
            assert!(store.lock(index).evict(now, &store.budget));
            let (_, present) = store.lock(index).check();
            assert!(!present.contains_key(&oldest), "the oldest key is evicted first");
            compare(store, model, now);
        }
        assert!(!store.lock(index).evict(now, &store.budget));
    }
}

/// Applies all operations to an empty store and to the model. A fuzzer's odd number of them runs with compression.
///
/// # Panics
/// If they differ, or the store violates an invariant.
pub fn run(store: Store, ops: Vec<Op>) {
    let compresses = cfg!(fuzzing) && ops.len() % 2 == 1;
    run_with(store, ops, compresses);
}

/// Does the same. With `compresses`, all values are compressed after each operation, each time with a new dictionary.
#[allow(clippy::unwrap_used, reason = "this is a test")]
pub(crate) fn run_with(store: Store, ops: Vec<Op>, compresses: bool) {
    let (limit, policy) = (store.budget.limit(), store.budget.policy());
    let (mut model, mut now) = (Model::new(policy), 1_763_000_000_000u64);
    for op in ops {
        if compresses {
            store.lock_all(0, now).compress_all();
        }
        match op {
            Op::Put(db, key, size, ttl) => {
                let (key, value) = (key_bytes(key), vec![key; size]);
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let room = keyspace.make_room(key.len() + size);
                drop(keyspace);
                compare(&store, &mut model, now);
                if room.is_err() {
                    assert!(policy_may_refuse(&store, key.len() + size));
                    continue;
                }
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let expires_at = ttl.map_or(0, |ttl| now + ttl);
                let expiry = ttl.map_or(Expiry::Never, |_| Expiry::At(expires_at));
                keyspace.put(&key, value.as_slice().into(), expiry).unwrap();
                drop(keyspace);
                if let Some(at) = model.find(db, &key, now) {
                    model.keys.remove(at);
                }
                model.keys.push(Known { db, key, value, expires_at });
            }
            Op::Append(db, key, size) => {
                let (key, value) = (key_bytes(key), vec![b'a'; size]);
                let old = model.find(db, &key, now).map_or(0, |at| model.keys[at].value.len());
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let room = keyspace.make_room(key.len() + old + size);
                drop(keyspace);
                compare(&store, &mut model, now);
                if room.is_err() {
                    assert!(policy_may_refuse(&store, key.len() + old + size));
                    continue;
                }
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let done = keyspace.modify(&key, old + size, |bytes| {
                    bytes.extend_from_slice(&value);
                    bytes.to_vec()
                });
                drop(keyspace);
                let found = model.find(db, &key, now);
                if found.is_some_and(|at| !model.keys[at].is_string()) {
                    assert_eq!(done, Err(Error::WrongType));
                    continue;
                }
                let at = found.unwrap_or_else(|| {
                    model.keys.push(Known { db, key, value: vec![], expires_at: 0 });
                    model.keys.len() - 1
                });
                let known = model.touch(at, true);
                known.value.extend_from_slice(&value);
                assert_eq!(done.unwrap(), known.value);
            }
            Op::Push(db, key, size) => {
                let (key, item) = (key_bytes(key), vec![b'p'; size]);
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let room = keyspace.make_room(key.len() + size);
                drop(keyspace);
                compare(&store, &mut model, now);
                if room.is_err() {
                    assert!(policy_may_refuse(&store, key.len() + size));
                    continue;
                }
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let done = keyspace
                    .update(&key, |list: &mut List| list.push(End::Right, [item.as_slice()]));
                drop(keyspace);
                let found = model.find(db, &key, now);
                if found.is_some_and(|at| !model.keys[at].is_list()) {
                    assert_eq!(done, Err(Error::WrongType));
                    continue;
                }
                let at = found.unwrap_or_else(|| {
                    let value = check::LIST.to_vec();
                    model.keys.push(Known { db, key, value, expires_at: 0 });
                    model.keys.len() - 1
                });
                pack::push(&mut model.touch(at, true).value, &item);
            }
            Op::Pop(db, key) => {
                let key = key_bytes(key);
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let done = keyspace.update(&key, |list: &mut List| {
                    let mut popped = None;
                    list.pop(End::Left, 1, |item| popped = Some(item.to_vec()));
                    popped
                });
                drop(keyspace);
                let Some(at) = model.find(db, &key, now) else {
                    assert_eq!(done, Ok(None));
                    continue;
                };
                if !model.keys[at].is_list() {
                    assert_eq!(done, Err(Error::WrongType));
                    continue;
                }
                let known = model.touch(at, true);
                let (item, _) = pack::first(&known.value[check::LIST.len()..]).unwrap();
                let item = item.to_vec();
                assert_eq!(done.unwrap().unwrap(), item);
                known.value.drain(check::LIST.len()..check::LIST.len() + pack::size_of(item.len()));
                if known.value == check::LIST {
                    model.keys.pop();
                }
            }
            Op::Field(db, key, size, ttl) => {
                let (key, value) = (key_bytes(key), vec![b'f'; size]);
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let room = keyspace.make_room(key.len() + size);
                drop(keyspace);
                compare(&store, &mut model, now);
                if room.is_err() {
                    assert!(policy_may_refuse(&store, key.len() + size));
                    continue;
                }
                let expires_at = ttl.map(|ttl| now + ttl);
                let entry = Entry { field: b"field", value: &value, expires_at };
                let most = ListpackMax { entries: 512, value: 64 };
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let done = keyspace.update(&key, |hash: &mut Hash| hash.set(entry, now, most));
                drop(keyspace);
                let found = model.find(db, &key, now);
                if found.is_some_and(|at| !model.keys[at].is_hash()) {
                    assert_eq!(done, Err(Error::WrongType));
                    continue;
                }
                assert_eq!(done, Ok(found.is_none()));
                let at = found.unwrap_or_else(|| {
                    model.keys.push(Known { db, key, value: vec![], expires_at: 0 });
                    model.keys.len() - 1
                });
                model.touch(at, true).value = check::hash(expires_at);
            }
            Op::Uses(db, key, idle_s, frequency) => {
                let key = key_bytes(key);
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                keyspace.note_uses(&key, idle_s, frequency);
                if let Some(at) = model.find(db, &key, now)
                    && idle_s.is_some_and(|idle_s| idle_s > 0)
                {
                    let known = model.keys.remove(at);
                    model.keys.insert(0, known);
                }
            }
            Op::Get(db, key) => {
                let key = key_bytes(key);
                // As a batch of requests does; prefetching must be harmless in any state.
                let hash = store.hash(&key);
                let steps = [PrefetchStage::Bucket, PrefetchStage::Entry, PrefetchStage::Overflow];
                steps.iter().all(|&step| store.prefetch(hash, step));
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let got = keyspace.get(&key).map(|found| found.map(|string| string.to_vec()));
                let at = model.find(db, &key, now);
                let known = at.map(|at| model.touch(at, false).clone());
                assert_eq!(
                    got,
                    match known {
                        Some(known) if !known.is_string() => Err(Error::WrongType),
                        known => Ok(known.map(|known| known.value)),
                    }
                );
            }
            Op::Peek(db, key) => {
                let key = key_bytes(key);
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let got = keyspace.view(&key, Access::Peek).map(|view| view.expires_at);
                let at = model.find(db, &key, now);
                let expected = at.map(|at| Some(model.keys[at].expires_at).filter(|&at| at != 0));
                assert_eq!(got, expected);
            }
            Op::Remove(db, key) => {
                let key = key_bytes(key);
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let removed = keyspace.remove(&key);
                let at = model.find(db, &key, now);
                assert_eq!(removed, at.map(|at| model.keys.remove(at)).is_some());
            }
            Op::Expire(db, key, ttl) => {
                let key = key_bytes(key);
                let mut keyspace = store.lock_keys(db, now, [key.as_slice()].into_iter());
                let expires_at = ttl.map_or(0, |ttl| now + ttl);
                let expiry = ttl.map_or(Expiry::Never, |_| Expiry::At(expires_at));
                let done = keyspace.expire(&key, expiry).unwrap();
                let at = model.find(db, &key, now);
                assert_eq!(done, at.is_some());
                if let Some(at) = at {
                    let joins = model.policy.orders_volatile() && model.keys[at].expires_at == 0;
                    model.keys[at].expires_at = expires_at;
                    if joins && expires_at != 0 {
                        // It becomes the newest of the keys that may be evicted.
                        model.touch(at, true);
                    }
                }
            }
            Op::Flush(db) => {
                while !store.lock_all(0, now).try_flush(db) {}
                model.keys.retain(|known| db.is_some_and(|db| db != known.db));
            }
            Op::Move(db, key) => {
                let (key, target) = (key_bytes(key), 1 - db);
                let mut keyspace = store.lock_keys(target, now, [key.as_slice()].into_iter());
                let is_free = !keyspace.contains(&key);
                assert_eq!(is_free, model.find(target, &key, now).is_none());
                if is_free {
                    keyspace.db = db;
                    let moved = keyspace.move_to(&key, target).unwrap();
                    let known = model.find(db, &key, now).map(|at| model.keys.remove(at));
                    assert_eq!(moved, known.is_some());
                    model.keys.extend(known.map(|known| Known { db: target, ..known }));
                }
            }
            Op::Swap => {
                store.lock_all(0, now).swap(0, 1);
                model.keys.iter_mut().for_each(|known| known.db = 1 - known.db);
            }
            Op::Tick(step) => {
                now += step;
                while store.tick(now, true) {}
                for index in 0..SHARDS {
                    let shard = store.lock(index);
                    let (evicted, (_, present)) = (shard.stats.evicted, shard.check());
                    drop(shard);
                    model.follow(&store, index, evicted, &present, now);
                }
                assert!(model.keys.iter().all(|known| !known.is_due(now)), "expired in time");
                let volatile = store.budget.policy().is_volatile();
                let bounded =
                    limit != 0 && store.budget.policy() != Policy::NoEviction && !volatile;
                assert!(!bounded || store.budget.used() as u64 <= limit.max(empty_bytes(&store)));
            }
            Op::Switch(index) => {
                (model.exact, model.policy) = (false, Policy::from_index(index));
                store.budget.configure(limit, model.policy);
            }
        }
        compare(&store, &mut model, now);
    }
    drain(&store, &mut model, now);
}

/// Returns the number of bytes that evictions do not free: one index bucket per shard, overflow buckets, the blocks for
/// large values.
fn empty_bytes(store: &Store) -> u64 {
    (0..SHARDS).map(|index| store.lock(index).fixed_bytes() as u64).sum::<u64>()
        + store.compression.dictionaries().1 as u64
}

/// Returns whether a write may be refused: it can never fit, or nothing may be evicted for it.
fn policy_may_refuse(store: &Store, bytes: usize) -> bool {
    let policy = store.budget.policy();
    let stuck = policy == Policy::NoEviction || policy.is_volatile();
    !store.budget.could_hold(bytes) || (stuck && store.budget.excess(needed(bytes)) > 0)
}
