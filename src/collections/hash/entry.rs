//! The layout of a field: its name and value as packed elements, preceded by the expiry time if it has one. So a field
//! that does not expire needs no extra byte.

use crate::collections::pack;
use std::ops::Range;

/// Marks the expiry time of a field. It also begins an element with an 8-byte length, but the highest bit of such a
/// length is never set.
const MARK: u8 = 255;
const IS_TIME: u64 = 1 << 63;
/// Bytes of the mark and the time.
const TIME_BYTES: usize = 9;

/// A field of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    /// Its name.
    pub(crate) field: &'a [u8],
    /// Its value.
    pub(crate) value: &'a [u8],
    /// When it expires, in milliseconds since 1970.
    pub(crate) expires_at: Option<u64>,
}

impl Entry<'_> {
    /// Returns the number of bytes that it takes.
    pub(super) fn size(&self) -> usize {
        let time = if self.expires_at.is_some() { TIME_BYTES } else { 0 };
        time + pack::size_of(self.field.len()) + pack::size_of(self.value.len())
    }

    /// Appends it.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        if let Some(time) = self.expires_at {
            out.push(MARK);
            out.extend_from_slice(&(time | IS_TIME).to_le_bytes());
        }
        pack::push(out, self.field);
        pack::push(out, self.value);
    }

    /// Returns whether it has expired.
    pub(super) fn is_due(&self, now: u64) -> bool {
        is_due(self.expires_at, now)
    }
}

/// Returns whether this time has been reached.
pub(super) fn is_due(expires_at: Option<u64>, now: u64) -> bool {
    expires_at.is_some_and(|time| time <= now)
}

/// Returns the first field, and the rest after it; `None` at the end.
#[inline]
pub(super) fn first(bytes: &[u8]) -> Option<(Entry<'_>, &[u8])> {
    let (expires_at, rest) = time(bytes);
    let (field, rest) = pack::first(rest)?;
    let (value, rest) = pack::first(rest)?;
    Some((Entry { field, value, expires_at }, rest))
}

/// Returns the name of the first field.
#[inline]
pub(super) fn name(bytes: &[u8]) -> &[u8] {
    pack::first(time(bytes).1).map_or(&[], |(name, _)| name)
}

/// Returns the expiry time at the start of a field, if it has one, and the rest.
#[inline]
fn time(bytes: &[u8]) -> (Option<u64>, &[u8]) {
    if let Some(([MARK, time @ ..], rest)) = bytes.split_first_chunk::<TIME_BYTES>() {
        let time = u64::from_le_bytes(*time);
        if time & IS_TIME != 0 {
            return (Some(time & !IS_TIME), rest);
        }
    }
    (None, bytes)
}

/// Returns the fields in order.
pub(super) fn iter(bytes: &[u8]) -> impl Iterator<Item = Entry<'_>> + Clone {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let (entry, after) = first(rest)?;
        rest = after;
        Some(entry)
    })
}

/// Returns the first field for which `is_it` is true and where it is, or how many there are.
pub(super) fn find(
    bytes: &[u8],
    mut is_it: impl FnMut(&Entry<'_>) -> bool,
) -> Result<(Entry<'_>, Range<usize>), usize> {
    let (mut rest, mut len) = (bytes, 0);
    while let Some((entry, after)) = first(rest) {
        if is_it(&entry) {
            return Ok((entry, bytes.len() - rest.len()..bytes.len() - after.len()));
        }
        (rest, len) = (after, len + 1);
    }
    Err(len)
}

/// Returns the earliest time at which one of the fields expires.
pub(super) fn earliest(bytes: &[u8]) -> Option<u64> {
    iter(bytes).filter_map(|entry| entry.expires_at).min()
}
