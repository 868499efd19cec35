//! A bucket of the index: one cache line with up to twelve entries, and the name of the bucket that continues it.

use crate::store::arena::NONE;

pub(super) const BUCKET_BYTES: usize = 64;
/// Entries of a bucket.
pub(super) const SLOTS: usize = 12;
const TAGS: usize = SLOTS * 4;
const NEXT: usize = TAGS + SLOTS;

pub(super) type Bucket = [u8; BUCKET_BYTES];

/// Returns the bits of a hash that a bucket keeps: those that its number uses last.
pub(super) fn tag(hash: u64) -> u8 {
    (hash >> 24) as u8
}

#[inline]
pub(super) fn handle_at(bucket: &Bucket, slot: usize) -> u32 {
    let (handles, _) = bucket.as_chunks::<4>();
    u32::from_le_bytes(handles[slot])
}

/// Returns the entries of a bucket.
pub(super) fn handles(bucket: &Bucket) -> impl Iterator<Item = u32> {
    (0..SLOTS).map(|slot| handle_at(bucket, slot)).filter(|&handle| handle != NONE)
}

pub(super) fn set(bucket: &mut Bucket, slot: usize, handle: u32, tag: u8) {
    bucket.as_chunks_mut::<4>().0[slot] = handle.to_le_bytes();
    bucket[TAGS + slot] = tag;
}

/// Returns the tag of an entry.
pub(super) fn tag_at(bucket: &Bucket, slot: usize) -> u8 {
    bucket[TAGS + slot]
}

/// Returns the next bucket of the chain.
#[inline]
pub(super) fn next(bucket: &Bucket) -> Option<u32> {
    Some(handle_at(bucket, NEXT / 4)).filter(|&next| next != 0)
}

pub(super) fn set_next(bucket: &mut Bucket, next: u32) {
    bucket[NEXT..].copy_from_slice(&next.to_le_bytes());
}

/// Returns the handles with this tag, and rarely others. For tag 0, these include unused positions.
#[inline(always)]
pub(super) fn matches(bucket: &Bucket, tag: u8) -> impl Iterator<Item = u32> {
    const ONES: u64 = u64::MAX / 0xFF;
    // Sets the highest bit of each byte that equals the tag (Mycroft's test for zero bytes).
    let equal = |word: usize| {
        let differences = u64::from_le_bytes(bucket.as_chunks().0[word]) ^ (ONES * u64::from(tag));
        differences.wrapping_sub(ONES) & !differences & (ONES << 7)
    };
    // Bit 0 of each byte stands for one of the first eight tags, and bit 1 for one of the other four.
    let mut found = equal(TAGS / 8) >> 7 | u64::from(equal(TAGS / 8 + 1) as u32 >> 6);
    std::iter::from_fn(move || {
        let bit = (found != 0).then(|| found.trailing_zeros() as usize)?;
        found &= found - 1;
        Some(handle_at(bucket, (bit / 8) | ((bit & 1) * 8)))
    })
}

/// Returns an entry with this tag.
#[inline]
pub(super) fn likely(bucket: &Bucket, tag: u8) -> Option<u32> {
    matches(bucket, tag).find(|&handle| handle != NONE)
}
