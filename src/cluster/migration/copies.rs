//! The format in which a node copies strings to another one, many per request, as most keys of a cache are small
//! strings.
//!
//! ```text
//! | bytes of the name, 4 | bytes of the value, 4 | expiry time, 8 | uses, 4 | name | value |
//! ```
//!
//! Numbers are little-endian. If the highest bit of `uses` is set, the others are an LFU counter; otherwise they are
//! the idle time in seconds.

use bytes::{BufMut, BytesMut};

/// Bytes before the name.
const HEADER: usize = 20;
/// Marks an LFU counter in `uses`.
const IS_FREQUENCY: u32 = 1 << 31;

/// A key with a string value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StringCopy<'a> {
    /// Its name.
    pub(crate) name: &'a [u8],
    /// Its value.
    pub(crate) value: &'a [u8],
    /// When it expires, in milliseconds since 1970; 0 for never.
    pub(crate) expires_at: u64,
    /// Seconds since its last use.
    pub(crate) idle_s: u64,
    /// Its LFU counter, if the policy has one.
    pub(crate) frequency: Option<u8>,
}

impl<'a> StringCopy<'a> {
    /// Appends the key. Name and value must be shorter than 4 GiB each.
    pub(crate) fn append(&self, out: &mut BytesMut) {
        let idle = self.idle_s.min(u64::from(IS_FREQUENCY - 1)) as u32;
        out.reserve(HEADER + self.name.len() + self.value.len());
        out.put_u32_le(self.name.len() as u32);
        out.put_u32_le(self.value.len() as u32);
        out.put_u64_le(self.expires_at);
        out.put_u32_le(self.frequency.map_or(idle, |uses| IS_FREQUENCY | u32::from(uses)));
        out.put_slice(self.name);
        out.put_slice(self.value);
    }

    /// Reads the first key, and returns it with the remaining bytes. `None` if it is incomplete.
    pub(crate) fn split_first(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (header, rest) = bytes.split_first_chunk::<HEADER>()?;
        let number = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| header[at + byte]));
        let (name, rest) = rest.split_at_checked(number(0) as usize)?;
        let (value, rest) = rest.split_at_checked(number(4) as usize)?;
        let expires_at = u64::from(number(8)) | u64::from(number(12)) << 32;
        let (uses, is_frequency) = (number(16) & !IS_FREQUENCY, number(16) & IS_FREQUENCY != 0);
        let idle_s = if is_frequency { 0 } else { uses.into() };
        let frequency = is_frequency.then_some(uses as u8);
        Some((StringCopy { name, value, expires_at, idle_s, frequency }, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn what_is_appended_is_read(
            copies in prop::collection::vec(
                (any::<Vec<u8>>(), any::<Vec<u8>>(), any::<u64>(), 0u64..1 << 31, any::<Option<u8>>()),
                1..5,
            ),
        ) {
            let mut bytes = BytesMut::new();
            let copies: Vec<StringCopy<'_>> = copies
                .iter()
                .map(|(name, value, expires_at, idle_s, frequency)| StringCopy {
                    name,
                    value,
                    expires_at: *expires_at,
                    idle_s: if frequency.is_some() { 0 } else { *idle_s },
                    frequency: *frequency,
                })
                .collect();
            copies.iter().for_each(|copy| copy.append(&mut bytes));
            let mut rest = &bytes[..];
            for copy in &copies {
                let (read, after) = StringCopy::split_first(rest).unwrap();
                prop_assert_eq!(&read, copy);
                rest = after;
            }
            prop_assert!(rest.is_empty());
            // Every proper prefix of the first key is incomplete.
            let first = HEADER + copies[0].name.len() + copies[0].value.len();
            for len in 0..first {
                prop_assert_eq!(StringCopy::split_first(&bytes[..len]), None);
            }
        }
    }
}
