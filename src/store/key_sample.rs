//! A sample of the keys: totals by prefix and by type, and the biggest keys. Small stores are counted exactly.

use super::usage::{BigKey, Key, OTHER, Size};
use super::{SHARDS, Shard, Store, ValueRef, ValueType};
use crate::collections::Kind;
use std::collections::{BTreeMap, HashMap};

/// Maximum number of keys visited in each shard: it stays locked for at most about 0.1 ms.
const KEYS_PER_SHARD: usize = 512;
/// Maximum number of prefixes counted separately; the rest are added up.
const PREFIXES_MAX: usize = 1024;

/// What a sample has found.
#[derive(Default)]
pub(crate) struct KeySample {
    /// Whether every key was visited.
    pub(crate) exact: bool,
    /// By prefix: keys and the bytes they are charged, estimated from the sample.
    pub(crate) prefixes: HashMap<Vec<u8>, (f64, f64)>,
    /// The same for all prefixes beyond `PREFIXES_MAX`.
    pub(crate) other: (f64, f64),
    /// The same by type of the value.
    pub(crate) types: BTreeMap<ValueType, Share>,
    /// The bytes that compression saves, by prefix; [`OTHER`] stands for those beyond the limit.
    pub(crate) savings: HashMap<Vec<u8>, f64>,
    /// The biggest known keys, the biggest first.
    pub(crate) biggest: Vec<BigKey>,
}

#[derive(Default)]
pub(crate) struct Share {
    pub(crate) keys: f64,
    pub(crate) bytes: f64,
}

impl Store {
    /// Takes a sample. Locks one shard after another, so the caller must hold no shard lock. `now` is in milliseconds
    /// since 1970.
    pub(crate) fn sample_keys(&self, now: u64) -> KeySample {
        let separator = self.usage.separator();
        let mut key_sample = KeySample { exact: true, ..KeySample::default() };
        // First, so that deleted keys do not keep others out.
        self.confirm_big_keys(now);
        let mut big: Vec<(u64, u8, Vec<u8>)> = Vec::new();
        for index in 0..SHARDS {
            let shard = self.lock(index);
            let (visited, whole) = sample(&shard, KEYS_PER_SHARD);
            key_sample.exact &= whole;
            let each = if whole { 1.0 } else { shard.index.len() as f64 / visited.len() as f64 };
            for handle in visited.into_iter().filter(|handle| shard.is_live(*handle, now)) {
                let Some(db) = shard.tags.db(shard.entries.meta(handle).tag()) else { continue };
                let (key, bytes) = (shard.entries.key(handle), shard.entries.charge(handle));
                let share = key_sample.types.entry(shard.entries.lazy(handle).kind()).or_default();
                share.keys += each;
                share.bytes += each * bytes as f64;
                let prefix = separator.prefix_of(key);
                let known = key_sample.prefixes.len() < PREFIXES_MAX
                    || key_sample.prefixes.contains_key(prefix);
                let sum = if !known {
                    &mut key_sample.other
                } else if let Some(sum) = key_sample.prefixes.get_mut(prefix) {
                    sum
                } else {
                    key_sample.prefixes.entry(prefix.to_vec()).or_default()
                };
                sum.0 += each;
                sum.1 += each * bytes as f64;
                let full = shard.entries.full_charge(handle);
                if full > bytes && !shard.entries.is_cold(handle) {
                    let prefix = if known { prefix } else { OTHER };
                    *key_sample.savings.entry(prefix.to_vec()).or_default() +=
                        each * (full - bytes) as f64;
                }
                if self.usage.is_big(full) {
                    big.push((full as u64, db, key.to_vec()));
                }
            }
        }
        for (bytes, db, name) in big {
            // The list may have filled with bigger ones meanwhile.
            if self.usage.is_big(bytes as usize) {
                let hash = self.hash(&name);
                self.usage.note_big(Key { db, name: &name, hash }, bytes as usize);
            }
        }
        self.confirm_big_keys(now);
        key_sample.biggest = self.usage.big_keys();
        key_sample
    }

    /// Removes big keys that no longer exist, and updates the sizes of the others.
    pub(super) fn confirm_big_keys(&self, now: u64) {
        self.usage.confirm_big_keys(|key| self.size_of(key, now));
    }

    /// Returns the size of a key, if it exists. Does not count as an access.
    fn size_of(&self, key: &BigKey, now: u64) -> Option<Size> {
        let hash = self.hash(&key.key);
        let mut shard = self.lock(super::shard_index(hash));
        let tag = shard.tags.of(key.db);
        let handle = shard.index.find(hash, |handle| shard.entries.is(handle, tag, &key.key))?;
        if !shard.is_live(handle, now) {
            return None;
        }
        let bytes = shard.entries.reported_charge(handle) as u64;
        let kind = shard.entries.lazy(handle).kind();
        let elements = match (kind != Kind::String && !shard.entries.is_cold(handle))
            .then(|| shard.entries.open(handle))
        {
            Some(ValueRef::Collection(collection)) => collection.len() as u64,
            Some(ValueRef::Extension(extension)) => {
                extension.with_object(|it| it.elements()) as u64
            }
            _ => 0,
        };
        Some(Size { bytes, kind, elements })
    }
}

/// Returns about `count` entries of a shard, including expired ones, and whether these are all. A sample consists of random buckets.
pub(super) fn sample(shard: &Shard, count: usize) -> (Vec<u32>, bool) {
    let (mut found, mut position) = (Vec::new(), Some(0));
    if shard.index.len() > count {
        for _ in 0..count {
            shard.index.visit_random(|bound| fastrand::u32(..bound), |handle| found.push(handle));
            if found.len() >= count {
                break;
            }
        }
        // A bucket may have been drawn twice.
        found.sort_unstable();
        found.dedup();
        return (found, false);
    }
    while let Some(at) = position {
        position = shard.index.scan(at, &shard.entries, |handle| found.push(handle));
    }
    (found, true)
}
