//! The hash of keys: SipHash-1-3 with a random key, so that a client cannot choose keys that collide.
//!
//! On a member of a cluster, 14 bits of the upper half are the hash slot of the key:
//!
//! ```text
//! 63           46         36      32                     0
//! | random      | slot >> 4 | slot % 16 | random         |
//! |             | table of  | shard     | position in    |
//! |             | the index |           | the table      |
//! ```
//!
//! So all keys of a slot are in one shard, and in one table of its index. Consecutive slots are in different shards, as
//! nodes own runs of slots.

use crate::short;
use crate::slot::{SLOTS, slot_of};
use siphasher::sip::SipHasher13;
use std::hash::{BuildHasher, RandomState};

/// Where the slot begins, and its bits.
const SLOT_AT: u32 = 32;
const SLOT: u64 = (SLOTS as u64 - 1) << SLOT_AT;
/// Longest [`KnownKey`], in bytes.
const KNOWN_BYTES_MAX: usize = 128;

/// Hashes keys; a copy gives the same hashes.
#[derive(Clone)]
pub(super) struct KeyHasher {
    sip: SipHasher13,
    /// Whether hashes contain the slot.
    by_slot: bool,
}

impl KeyHasher {
    /// Creates a hasher with a random key, from the standard library's source for its own tables.
    pub(super) fn new(by_slot: bool) -> Self {
        let random = RandomState::new();
        let sip = SipHasher13::new_with_keys(random.hash_one(0), random.hash_one(1));
        KeyHasher { sip, by_slot }
    }

    /// Returns whether hashes contain the slot.
    #[inline]
    pub(super) fn is_by_slot(&self) -> bool {
        self.by_slot
    }

    /// Returns the hash of a key.
    #[inline]
    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        self.hash_in(|| slot_of(key), key)
    }

    /// The same if the slot may be known.
    #[inline(always)]
    pub(super) fn hash_in(&self, slot: impl FnOnce() -> u16, key: &[u8]) -> u64 {
        let hash = self.sip.hash(key);
        if self.by_slot { hash & !SLOT | u64::from(slot()) << SLOT_AT } else { hash }
    }

    /// Returns the lower half of the hash, without the cost of determining the slot.
    #[inline]
    pub(super) fn lower_half(&self, key: &[u8]) -> u32 {
        self.sip.hash(key) as u32
    }
}

/// A copy of a key with its hash. Comparing a key takes a fraction of the time to hash it.
pub(super) struct KnownKey {
    bytes: [u8; KNOWN_BYTES_MAX],
    len: usize,
    hash: u64,
}

impl KnownKey {
    /// Matches no key.
    pub(super) const NONE: Self = KnownKey { bytes: [0; _], len: usize::MAX, hash: 0 };

    /// Replaces the key, unless the new one is too long.
    #[inline]
    pub(super) fn set(&mut self, key: &[u8], hash: u64) {
        if let Some(bytes) = self.bytes.get_mut(..key.len()) {
            short::copy(bytes, key);
            (self.len, self.hash) = (key.len(), hash);
        }
    }

    /// Returns the hash of `key` if it is the known one.
    #[inline]
    pub(super) fn hash_of(&self, key: &[u8]) -> Option<u64> {
        short::equal(self.bytes.get(..self.len)?, key).then_some(self.hash)
    }
}

/// Returns the slot that a hash contains.
#[inline]
pub(crate) fn slot_in(hash: u64) -> u16 {
    ((hash & SLOT) >> SLOT_AT) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_hashers_differ() {
        let (one, other) = (KeyHasher::new(false), KeyHasher::new(false));
        assert_eq!(one.hash(b"key"), one.clone().hash(b"key"));
        assert_ne!(one.hash(b"key"), other.hash(b"key"));
        assert_ne!(one.hash(b"key"), one.hash(b"key\0"));
        assert_ne!(one.hash(b"12345678"), one.hash(b"123456780"));
    }

    /// Scripts reuse the memory of their arguments.
    #[test]
    fn a_key_is_known_by_its_bytes() {
        let (mut known, mut buffer) = (KnownKey::NONE, *b"one");
        assert_eq!(known.hash_of(b""), None);
        known.set(&buffer, 1);
        buffer.copy_from_slice(b"two");
        assert_eq!(
            [&buffer[..], b"one", b"on"].map(|key| known.hash_of(key)),
            [None, Some(1), None]
        );
        let long = [b'x'; KNOWN_BYTES_MAX + 1];
        known.set(&long, 2);
        assert_eq!([&long[..], &long[1..]].map(|key| known.hash_of(key)), [None, None]);
    }

    #[test]
    fn a_hash_may_contain_the_slot() {
        let hasher = KeyHasher::new(true);
        let hashes = [&b"{tag}1"[..], b"{tag}2", b"other"].map(|key| {
            assert_eq!(slot_in(hasher.hash(key)), slot_of(key));
            assert_eq!(hasher.hash(key) as u32, hasher.lower_half(key));
            hasher.hash(key)
        });
        assert_ne!(hashes[0] as u32, hashes[1] as u32);
        assert_ne!(hashes[0] >> 46, hashes[1] >> 46);
    }
}
