//! The most used keys: Space-Saving (Metwally et al., ICDT 2005) over a sample of accesses, with decay.

use super::Key;

/// Default number of counters. A key with more than this fraction (1/n) of all accesses is sure to have one.
const KEYS_MAX: usize = 64;
/// Bytes of a key that are kept.
const KEY_BYTES_MAX: usize = 128;
/// A hot key has at least this fraction (1/n) of all accesses.
const TELLING: u64 = 1000;

/// A frequently used key.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct HotKey {
    /// Its first 128 bytes.
    pub(crate) key: Vec<u8>,
    /// Its accesses within about two minutes, estimated from the sample.
    pub(crate) uses: u64,
    /// Its share of all accesses within that time.
    pub(crate) share: f64,
}

struct Counted {
    hash: u64,
    db: u8,
    key: Box<[u8]>,
    count: u64,
    /// The part of `count` that may belong to other keys: the count of the key it replaced.
    inherited: u64,
}

/// Keys and their counts.
pub(crate) struct HotKeys {
    keys: Vec<Counted>,
    counters: usize,
    all: u64,
}

impl Default for HotKeys {
    fn default() -> Self {
        HotKeys::with_counters(KEYS_MAX)
    }
}

impl HotKeys {
    pub(crate) fn with_counters(counters: usize) -> Self {
        HotKeys { keys: Vec::new(), counters, all: 0 }
    }

    pub(super) fn count(&mut self, key: Key<'_>) {
        self.add(key, 1);
    }

    /// Adds any amount to the count of a key, such as the time that a request for it has taken.
    pub(crate) fn add(&mut self, key: Key<'_>, amount: u64) {
        self.all += amount;
        if let Some(known) = self.keys.iter_mut().find(|k| k.hash == key.hash && k.db == key.db) {
            known.count += amount;
            return;
        }
        let name = &key.name[..key.name.len().min(KEY_BYTES_MAX)];
        let new = |inherited| Counted {
            hash: key.hash,
            db: key.db,
            key: name.into(),
            count: inherited + amount,
            inherited,
        };
        if self.keys.len() < self.counters {
            self.keys.push(new(0));
        } else if let Some(least) = self.keys.iter_mut().min_by_key(|k| k.count) {
            *least = new(least.count);
        }
    }

    /// Returns the number of counted accesses to all keys.
    pub(super) fn all(&self) -> u64 {
        self.all
    }

    /// Returns all counted keys, the hottest first, however small their shares. Inherited counts are left out.
    pub(crate) fn ranking(&self) -> Vec<HotKey> {
        let hot = |key: &Counted| {
            let uses = key.count - key.inherited;
            HotKey { key: key.key.to_vec(), uses, share: uses as f64 / self.all.max(1) as f64 }
        };
        let mut list: Vec<HotKey> = self.keys.iter().map(hot).collect();
        list.sort_by_key(|key| std::cmp::Reverse(key.uses));
        list
    }

    /// Halves all counts.
    pub(super) fn fade(&mut self) {
        self.all /= 2;
        for key in &mut self.keys {
            key.count /= 2;
            key.inherited /= 2;
        }
        self.keys.retain(|key| key.count > 0);
    }

    /// Returns the hottest keys; each counted access stands for `each`. Inherited counts are left out. A key that was
    /// counted once, or has less than one in [`TELLING`] of all accesses, is not hot.
    pub(super) fn list(&self, each: u64) -> Vec<HotKey> {
        let is_hot = |key: &HotKey| key.uses > 1 && key.uses * TELLING >= self.all;
        let hot = self.ranking().into_iter().filter(is_hot);
        hot.map(|key| HotKey { uses: key.uses * each, ..key }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hottest_are_found_among_many() {
        let mut hot = HotKeys::default();
        let mut random = fastrand::Rng::with_seed(5);
        for _ in 0..100_000 {
            let hash = match random.u32(..10) {
                0 | 1 => 1,
                2 => 2,
                _ => random.u64(10..100_000),
            };
            hot.count(Key { db: 0, name: hash.to_string().as_bytes(), hash });
        }
        let list = hot.list(64);
        assert_eq!((list[0].key.as_slice(), list[1].key.as_slice()), (&b"1"[..], &b"2"[..]));
        assert!((list[0].share - 0.2).abs() < 0.02 && (list[1].share - 0.1).abs() < 0.02);
        assert!(list[0].uses.abs_diff(20_000 * 64) < 2_000 * 64);
        assert!(list.len() <= KEYS_MAX);
        hot.fade();
        assert!(hot.list(64)[0].uses.abs_diff(10_000 * 64) < 1_000 * 64);
        assert!((hot.list(64)[0].share - 0.2).abs() < 0.02);
    }
}
