//! The slots of Redis Cluster, before any rule.

use super::crc::crc16;
use memchr::memchr;

/// The number of slots.
pub(crate) const SLOTS: usize = 16_384;

/// Returns the slot of a key without rules, which cluster-aware clients compute.
#[inline(always)]
pub(crate) fn plain_slot(key: &[u8]) -> u16 {
    crc16(tag(key).unwrap_or(key)) % SLOTS as u16
}

/// Returns whether a key may have a brace. For a short key, this takes a third of the instructions of `memchr`.
#[inline(always)]
fn may_have_tag(key: &[u8]) -> bool {
    let has_brace = |chunk: &[u8; 8]| chunk.iter().fold(false, |has, &byte| has | (byte == b'{'));
    let Some(last) = key.last_chunk().filter(|_| key.len() <= 64) else { return true };
    has_brace(last) || key.as_chunks().0.iter().any(has_brace)
}

/// Returns the hash tag of a key.
#[inline]
pub(crate) fn tag(key: &[u8]) -> Option<&[u8]> {
    if !may_have_tag(key) {
        return None;
    }
    let open = memchr(b'{', key)?;
    let rest = &key[open + 1..];
    let close = memchr(b'}', rest)?;
    (close > 0).then(|| &rest[..close])
}
