//! The slots of Redis Cluster, before any rule.

use super::crc::crc16;
use memchr::memchr;

/// The number of slots.
pub const SLOTS: usize = 16_384;

/// Returns the slot of a key without rules, which cluster-aware clients compute.
#[inline(always)]
pub(crate) fn plain_slot(key: &[u8]) -> u16 {
    crc16(tag(key).unwrap_or(key)) % SLOTS as u16
}

/// Returns the hash tag of a key.
pub(crate) fn tag(key: &[u8]) -> Option<&[u8]> {
    let open = memchr(b'{', key)?;
    let rest = &key[open + 1..];
    let close = memchr(b'}', rest)?;
    (close > 0).then(|| &rest[..close])
}
