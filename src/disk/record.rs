//! The format of a record. Numbers are little-endian.
//!
//! ```text
//! 0        4            8       12         20
//! | length | key length | check | checksum | key | value |
//! ```
//!
//! `check` covers the two lengths, so that a scan finds the next record behind padding or damage. `checksum` covers the
//! key and the value. Both are XXH3 with a seed that depends on the file and the offset, so a block that the disk has
//! misplaced, or a value that looks like a record, passes neither.

use std::ops::Range;
use twox_hash::XxHash3_64;

pub(super) const HEADER_BYTES: usize = 20;
const LENGTHS_BYTES: usize = 8;
const CHECKSUM_AT: usize = 12;

/// Where the key and the value are in a record.
pub(super) struct Parts {
    pub(super) key: Range<usize>,
    pub(super) value: Range<usize>,
}

fn check(lengths: &[u8], seed: u64) -> [u8; 4] {
    (XxHash3_64::oneshot_with_seed(seed, lengths) as u32).to_le_bytes()
}

fn checksum(key: &[u8], value: &[u8], seed: u64) -> [u8; 8] {
    XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot_with_seed(seed, key), value).to_le_bytes()
}

pub(super) fn size(key: &[u8], value: &[u8]) -> usize {
    HEADER_BYTES + key.len() + value.len()
}

/// Returns the bytes of a record that precede its key.
pub(super) fn header(key: &[u8], value: &[u8], seed: u64) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&(size(key, value) as u32).to_le_bytes());
    header[4..LENGTHS_BYTES].copy_from_slice(&(key.len() as u32).to_le_bytes());
    let check = check(&header[..LENGTHS_BYTES], seed);
    header[LENGTHS_BYTES..CHECKSUM_AT].copy_from_slice(&check);
    header[CHECKSUM_AT..].copy_from_slice(&checksum(key, value, seed));
    header
}

/// Returns the parts of the record that begins with these bytes, if its lengths are intact.
pub(super) fn parts(bytes: &[u8], seed: u64) -> Option<Parts> {
    let header @ &[a, b, c, d, e, f, g, h, ..] = bytes.first_chunk::<HEADER_BYTES>()?;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    let key_end = HEADER_BYTES + u32::from_le_bytes([e, f, g, h]) as usize;
    let is_intact = key_end <= length
        && header[LENGTHS_BYTES..CHECKSUM_AT] == check(&header[..LENGTHS_BYTES], seed);
    is_intact.then_some(Parts { key: HEADER_BYTES..key_end, value: key_end..length })
}

/// Returns whether the key and the value of a whole record are intact.
pub(super) fn is_intact(record: &[u8], Parts { key, value }: &Parts, seed: u64) -> bool {
    record[CHECKSUM_AT..HEADER_BYTES]
        == checksum(&record[key.clone()], &record[value.clone()], seed)
}
