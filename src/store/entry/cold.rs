//! Entries whose value is on disk. In place of the value they have its address:
//!
//! ```text
//! 0      1      2         4        8               12             16       20            28
//! | type | mark | segment | offset | record length | value length | charge | next expiry |
//!                                                                 |   only of objects    |
//! ```

use super::Entries;
use crate::disk::Extent;
use crate::store::cold_value::{ColdObject, ColdRef, Shape};
use crate::store::cold_value::{Read, Source};
use crate::store::owned::OwnedValue;
use crate::store::value::ValueRef;
use smallvec::SmallVec;
use std::collections::HashMap;
use std::sync::Arc;

/// Stands where a compressed value has the number of its dictionary.
pub(super) const COLD_MARK: u8 = u8::MAX;

/// The length of an address without the type byte, and the same for an object.
pub(in crate::store) const ADDRESS_BYTES: usize = 15;
const OBJECT_ADDRESS_BYTES: usize = 27;

/// The records of one segment that the entries of a shard refer to.
struct Share {
    source: Source,
    bytes: i64,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.source.segment.add_live(-self.bytes);
    }
}

/// What the cold entries of a shard need.
#[derive(Default)]
pub(in crate::store) struct Segments {
    /// By the number of the segment.
    shares: Vec<Option<Share>>,
    pub(in crate::store) entries: isize,
    /// The memory that the entries would take in addition with their values.
    pub(in crate::store) saved: isize,
    /// The read that was fetched last, and by handle those of values that are read together.
    pub(in crate::store) fetched: Option<Arc<Read>>,
    pub(super) together: HashMap<u32, Arc<Read>>,
}

impl Segments {
    #[inline(always)]
    pub(in crate::store) fn is_empty(&self) -> bool {
        self.shares.is_empty()
    }

    /// Lets go of the values that were fetched.
    pub(in crate::store) fn forget_fetched(&mut self) {
        (self.fetched, self.together) = Default::default();
    }

    /// Does the same, and lets go of the segments that no entry needs, so that they can be deleted.
    pub(in crate::store) fn release(&mut self) {
        self.forget_fetched();
        self.shares.iter_mut().for_each(|it| drop(it.take_if(|share| share.bytes == 0)));
        while self.shares.pop_if(|last| last.is_none()).is_some() {}
    }
}

impl Entries {
    /// Returns the bytes of a cold value for an entry that is written next.
    pub(in crate::store) fn encode_cold(
        &mut self,
        value: ColdRef<'_>,
    ) -> SmallVec<u8, OBJECT_ADDRESS_BYTES> {
        self.compressed.is_in_use = true;
        let (shares, number) = (&mut self.compressed.segments.shares, value.source.segment.number);
        if shares.len() <= number.into() {
            shares.resize_with(usize::from(number) + 1, || None);
        }
        shares[usize::from(number)]
            .get_or_insert_with(|| Share { source: value.source.clone(), bytes: 0 });
        let mut bytes = SmallVec::from(&[COLD_MARK]);
        bytes.extend(number.to_le_bytes());
        for word in [value.extent.offset, value.extent.len, value.shape.len as u32] {
            bytes.extend(word.to_le_bytes());
        }
        if let Some(ColdObject { charge, next_expiry }) = value.shape.object {
            bytes.extend(charge.to_le_bytes().into_iter().chain(next_expiry.to_le_bytes()));
        }
        bytes
    }

    #[inline(always)]
    pub(in crate::store) fn is_cold(&self, handle: u32) -> bool {
        !self.compressed.segments.is_empty()
            && self.meta(handle).may_be_collection()
            && matches!(self.compressed_bytes(handle), Some((_, [COLD_MARK, ..])))
    }

    /// Returns the value, if it is on disk.
    pub(in crate::store) fn cold(&self, handle: u32) -> Option<ColdRef<'_>> {
        let (what, &[COLD_MARK, low, high, ref words @ ..]) = self.compressed_bytes(handle)? else {
            return None;
        };
        let number = usize::from(u16::from_le_bytes([low, high]));
        let Some(share) = &self.compressed.segments.shares[number] else {
            unreachable!("a segment stays while entries need it")
        };
        let word = |at: usize| Some(u32::from_le_bytes(*words.get(4 * at..)?.first_chunk()?));
        let object = word(3).zip(words.last_chunk()).map(|(charge, next_expiry)| ColdObject {
            charge,
            next_expiry: u64::from_le_bytes(*next_expiry),
        });
        Some(ColdRef {
            shape: Shape { what: what.compressed(false), len: word(2)? as usize, object },
            source: &share.source,
            extent: Extent { offset: word(0)?, len: word(1)? },
        })
    }

    /// Returns what was read for a cold value that has just been fetched.
    pub(in crate::store) fn fetched_bytes(&self, cold: ColdRef<'_>) -> &OwnedValue {
        let read = self.compressed.segments.fetched.as_ref();
        let read = read.filter(|it| it.is_of(&cold.source.segment, cold.extent));
        let Some(value) = read.and_then(|read| read.value()) else {
            unreachable!("a cold value is fetched first, since that can fail")
        };
        value
    }

    /// Returns a cold value that has just been fetched.
    pub(in crate::store) fn fetched(&self, cold: ColdRef<'_>) -> ValueRef<'_> {
        cold.value(self.fetched_bytes(cold))
    }

    /// Adds a cold entry to the counters, or with -1 subtracts it.
    pub(super) fn count_cold(&mut self, handle: u32, sign: isize, saved: isize) {
        let Some(cold) = self.cold(handle) else { return };
        let (number, bytes) =
            (cold.source.segment.number, sign as i64 * i64::from(cold.extent.len));
        let segments = &mut self.compressed.segments;
        segments.entries += sign;
        segments.saved += sign * saved;
        if let Some(share) = &mut segments.shares[usize::from(number)] {
            share.bytes += bytes;
            share.source.segment.add_live(bytes);
        }
    }
}
