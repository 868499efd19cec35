//! Hash slots, as in Redis Cluster: each key belongs to one of them, and each slot to one node.

mod crc;
mod plain;
mod rules;
mod set;

pub(crate) use plain::SLOTS;
pub(crate) use plain::{plain_slot, tag};
pub(crate) use rules::{PREFIX_BYTES_MAX, RULES_MAX, RuleChange, Rules, overlap};
pub use set::SlotSet;

/// Returns the slot of a key: the CRC16 of the key, or of the part between the first `{` and the next `}` if that is
/// not empty. So keys with the same tag share a slot. In a member of a cluster, a prefix of `colocate` counts as the tag.
pub fn slot_of(key: &[u8]) -> u16 {
    if Rules::generation() > 0
        && let Some(slot) = rules::ruled_slot(key)
    {
        return slot;
    }
    plain_slot(key)
}

#[cfg(test)]
mod tests {
    use super::crc::crc16;
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Tags are found at any position.
        #[test]
        fn tags_are_found(key in "[a{}xy]{0,30}|[ab]{0,70}[{][ab]{0,9}[}][ab]{0,9}") {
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
