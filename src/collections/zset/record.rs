//! The byte layout of a member with its score, in packed sorted sets and in the pages of large ones.
//!
//! A score is a type byte and up to eight more. Integers from 0 to 95 are that byte itself; others take as many bytes
//! as they need (a time in seconds four). Any other double is stored without its trailing zero bytes. The highest bit
//! of the first byte is free for the index of large sorted sets.

use super::super::pack;
use std::cmp::Ordering;

/// Integers below this are stored in the first byte.
const SMALL: u8 = 0x60;
/// The first byte is one of these plus the number of bytes that follow.
const POSITIVE: u8 = 0x60;
const NEGATIVE: u8 = 0x68;
const DOUBLE: u8 = 0x70;
/// The bit of the first byte that is free.
pub(super) const FREE: u8 = 0x80;
/// Integers below this take at most seven bytes.
const INTEGER_END: f64 = (1u64 << 56) as f64;

/// An encoded score.
#[derive(Clone, Copy)]
pub(super) struct Encoded {
    bytes: [u8; 9],
    len: usize,
}

impl Encoded {
    pub(super) fn new(score: f64) -> Self {
        let bits = score.to_bits();
        let zeros = bits.trailing_zeros().min(56) / 8;
        let (mut first, mut len, mut word) = (DOUBLE, 8 - zeros, bits >> (8 * zeros));
        let magnitude = score.abs() as u64;
        let is_integer = score.abs() < INTEGER_END && magnitude as f64 == score.abs();
        let is_negative = score.is_sign_negative();
        if is_integer && !is_negative && magnitude < u64::from(SMALL) {
            (first, len, word) = (magnitude as u8, 0, 0);
        } else if is_integer && magnitude != 0 {
            let needed = 8 - magnitude.leading_zeros() / 8;
            if needed <= len {
                first = if is_negative { NEGATIVE } else { POSITIVE };
                (len, word) = (needed, magnitude);
            }
        }
        let mut bytes = [0; 9];
        bytes[0] = first + len as u8;
        bytes[1..].copy_from_slice(&word.to_le_bytes());
        Encoded { bytes, len: 1 + len as usize }
    }

    pub(super) fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Returns the size of a score, from its first byte.
#[inline]
pub(super) fn score_len(first: u8) -> usize {
    match first & !FREE {
        0..SMALL => 1,
        kind @ SMALL..DOUBLE => 1 + usize::from(kind & 7),
        kind => 1 + usize::from(kind & 15),
    }
}

/// Returns the score at the start of `bytes`, and the rest.
#[inline]
pub(super) fn score(bytes: &[u8]) -> (f64, &[u8]) {
    let Some((&first, rest)) = bytes.split_first() else { return (0.0, bytes) };
    (value(first, rest), rest.get(score_len(first) - 1..).unwrap_or_default())
}

/// Returns the score with this first byte, which is followed by `rest`.
#[inline]
fn value(first: u8, rest: &[u8]) -> f64 {
    let kind = first & !FREE;
    if kind < SMALL {
        return f64::from(kind);
    }
    let len = score_len(first) - 1;
    let word = match rest.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => rest.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte)),
    };
    // Shift it to the top of the word, which drops the bytes after the score.
    let other_bits = 64u32.saturating_sub(8 * len as u32);
    let top = word.wrapping_shl(other_bits);
    // It has 56 bits at most; signed integers are converted faster.
    let integer = || top.wrapping_shr(other_bits) as i64 as f64;
    match kind {
        ..NEGATIVE => integer(),
        NEGATIVE..DOUBLE => -integer(),
        _ => f64::from_bits(top),
    }
}

/// Returns the first member, its score, and the rest; `None` at the end.
#[inline]
pub(super) fn first(records: &[u8]) -> Option<(&[u8], f64, &[u8])> {
    let (score, rest) = score(records);
    let (member, rest) = pack::first(rest)?;
    Some((member, score, rest))
}

/// Skips at most `most` leading members, as long as `continues` returns true for their scores: it must do so for all up
/// to some bound. Returns how many there were, and their total bytes.
///
/// A record often has the same lengths as the one before. As long as they do, two bytes are compared instead of decoding
/// the lengths, and the processor need not wait for them to find the next record.
#[inline]
pub(super) fn skip(records: &[u8], most: usize, continues: impl Fn(f64) -> bool) -> (usize, usize) {
    let (mut count, mut rest) = (0, records);
    while count < most
        && let Some((member, its, after)) = first(rest)
        && continues(its)
    {
        let (head, middle, size) = (rest[0], score_len(rest[0]), rest.len() - after.len());
        (count, rest) = (count + 1, after);
        // The length of a longer member takes more than one byte.
        let Some(len) =
            u8::try_from(member.len()).ok().filter(|_| size == middle + 1 + member.len())
        else {
            continue;
        };
        // A small score is its own first byte.
        let is_alike = |other: u8| other == head || other.max(head) < SMALL;
        // Scores are in order, so that of the last of four decides for all.
        while most - count >= 4
            && let Some((four, after)) = rest.split_at_checked(4 * size)
            && (0..4).all(|nth| is_alike(four[nth * size]) && four[nth * size + middle] == len)
            && continues(value(rest[3 * size], &rest[3 * size + 1..]))
        {
            (count, rest) = (count + 4, after);
        }
        while count < most
            && rest.len() >= size
            && is_alike(rest[0])
            && rest[middle] == len
            && continues(value(rest[0], &rest[1..]))
        {
            (count, rest) = (count + 1, &rest[size..]);
        }
    }
    (count, records.len() - rest.len())
}

/// Returns the size of a member with its score.
pub(super) fn size(member: &[u8], score: &Encoded) -> usize {
    score.len + pack::size_of(member.len())
}

/// Inserts a member with its score at a byte position between two others.
pub(super) fn insert(records: &mut Vec<u8>, at: usize, member: &[u8], score: &Encoded) {
    let room = pack::open(records, at, size(member, score));
    let (first, rest) = room.split_at_mut(score.len);
    first.copy_from_slice(score.as_slice());
    pack::write(rest, member);
}

/// Returns the members and scores in order.
pub(super) fn iter(records: &[u8]) -> impl Iterator<Item = (&[u8], f64)> {
    let mut rest = records;
    std::iter::from_fn(move || {
        let (member, score, after) = first(rest)?;
        rest = after;
        Some((member, score))
    })
}

/// Returns the order of sorted sets. Zero equals negative zero.
#[inline]
pub(super) fn compare(a: (&[u8], f64), b: (&[u8], f64)) -> Ordering {
    match a.1.partial_cmp(&b.1) {
        Some(Ordering::Equal) | None => a.0.cmp(b.0),
        Some(order) => order,
    }
}

/// Maps scores to integers in the same order.
#[inline]
pub(super) fn order(score: f64) -> u64 {
    // Adding zero turns negative zero into zero.
    let bits = (score + 0.0).to_bits();
    bits ^ ((bits as i64 >> 63) as u64 | 1 << 63)
}

/// Maps the first eight bytes of a member to an integer in the same order.
#[inline]
pub(super) fn prefix(member: &[u8]) -> u64 {
    match member.first_chunk() {
        Some(word) => u64::from_be_bytes(*word),
        None => {
            let mut word = [0; 8];
            word[..member.len()].copy_from_slice(member);
            u64::from_be_bytes(word)
        }
    }
}

/// Returns a sort key for a member with its score. Members in order have increasing or equal keys.
pub(super) fn key(member: &[u8], score: f64) -> (u64, u64) {
    (order(score), prefix(member))
}
