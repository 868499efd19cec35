//! Hash slots, as in Redis Cluster: each key belongs to one of them, and each slot to one node.

mod crc;
mod set;

pub use set::SlotSet;

use crc::crc16;

/// The number of slots.
pub const SLOTS: usize = 16_384;

/// Returns the slot of a key: the CRC16 of the key, or of the part between the first `{` and the next `}` if that is
/// not empty. So keys with the same tag share a slot.
pub fn slot_of(key: &[u8]) -> u16 {
    let hashed = if has_brace(key) { tag(key).unwrap_or(key) } else { key };
    crc16(hashed) % SLOTS as u16
}

/// Returns whether a key contains `{`. Most do not, so this compares eight bytes at a time: for short keys, that
/// takes less than half the instructions of `contains`.
#[inline]
fn has_brace(key: &[u8]) -> bool {
    const ONES: u64 = u64::MAX / 255;
    let Some(last) = key.last_chunk::<8>() else { return key.contains(&b'{') };
    let zero_bytes = |chunk: &[u8; 8]| {
        // Mycroft's test for a zero byte (Warren, Hacker's Delight, 6-1).
        let word = u64::from_ne_bytes(*chunk) ^ (ONES * u64::from(b'{'));
        word.wrapping_sub(ONES) & !word & (ONES << 7)
    };
    key.as_chunks::<8>().0.iter().any(|chunk| zero_bytes(chunk) != 0) || zero_bytes(last) != 0
}

fn tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|&b| b == b'{')?;
    let rest = &key[open + 1..];
    let close = rest.iter().position(|&b| b == b'}')?;
    (close > 0).then(|| &rest[..close])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Tags are found at any position.
        #[test]
        fn tags_are_found(key in "[a{}xy]{0,30}") {
            let found = key.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
            let hashed = found.map(|(tag, _)| tag).filter(|tag| !tag.is_empty()).unwrap_or(&key);
            prop_assert_eq!(slot_of(key.as_bytes()), crc16(hashed.as_bytes()) % SLOTS as u16);
        }
    }

    #[test]
    fn slots_are_redis_clusters() {
        // From CLUSTER KEYSLOT of redis-server 7.0.
        for (key, slot) in [
            ("foo", 12182),
            ("bar", 5061),
            ("123456789", 12739),
            ("{user1000}.following", 3443),
            ("{user1000}.followers", 3443),
            ("foo{}{bar}", 8363),
            ("foo{{bar}}zap", 4015),
            ("foo{bar}{zap}", 5061),
            ("", 0),
        ] {
            assert_eq!(slot_of(key.as_bytes()), slot, "{key}");
        }
    }
}
