//! Values that are on disk.
//!
//! A record has the bytes that a cell would have. For a collection or an extension without such bytes, it has the
//! object in an [`ObjectFormat`].
//!
//! The disk gets values without the dictionaries of compression, which are replaced twice a day: otherwise cold values
//! would keep each dictionary in memory for as long as they live.

use super::compression::codec::{CompressedRef, Encoder, looks_random};
use super::compression::{LONE_BYTES_MIN, VALUE_BYTES};
use super::content::TypeByte;
use super::owned::OwnedValue;
use super::value::{ValueRef, ValueType};
use crate::collections::{Due, Kind};
use crate::disk::{self, Decoding, Extent, Patience};
use bytes::Bytes;
use std::sync::{Arc, OnceLock};

pub(crate) type Read = disk::Read<OwnedValue>;
pub(super) type Readers = disk::Readers<OwnedValue>;
pub(super) type Source = disk::Source<OwnedValue>;

/// How an object becomes bytes and back, which the store does not know itself. Both functions call their last argument now
/// and then.
#[derive(Clone, Copy)]
pub(crate) struct ObjectFormat {
    pub(crate) encode: fn(OwnedValue, &dyn Fn()) -> Vec<u8>,
    pub(crate) decode: fn(&[u8], &dyn Fn()) -> Option<OwnedValue>,
}

/// Set before any store of the process gets a directory.
pub(super) static OBJECT_FORMAT: OnceLock<ObjectFormat> = OnceLock::new();

/// Returns the bytes of a value for its record, before compression. Calls `progress` now and then.
pub(super) fn encoded(value: OwnedValue, progress: &dyn Fn()) -> Bytes {
    match value {
        OwnedValue::Str(bytes) => bytes,
        object => (OBJECT_FORMAT.wait().encode)(object, progress).into(),
    }
}

/// Returns the bytes of a record as the disk gets them if compression is on. A frame is always shorter than its content.
pub(super) fn shrunk(value: Bytes) -> Bytes {
    let is_worth =
        (LONE_BYTES_MIN..=*VALUE_BYTES.end()).contains(&value.len()) && !looks_random(&value);
    let frame = Encoder::empty().filter(|_| is_worth).and_then(|encoder| encoder.shrink(&value));
    frame.map_or(value, Bytes::from)
}

/// Undoes [`shrunk`], given the original length.
fn expanded(stored: Vec<u8>, len: usize) -> Vec<u8> {
    let Some(encoder) = Encoder::empty().filter(|_| stored.len() != len) else { return stored };
    let (what, mut bytes) = (TypeByte(0), Vec::new());
    CompressedRef { what, dictionary: &encoder.dictionary, frame: &stored }.decompress(&mut bytes);
    bytes
}

fn decode_bytes(stored: Vec<u8>, len: usize, _: &dyn Fn()) -> Option<OwnedValue> {
    Some(OwnedValue::Str(expanded(stored, len).into()))
}

fn decode_object(stored: Vec<u8>, len: usize, progress: &dyn Fn()) -> Option<OwnedValue> {
    (OBJECT_FORMAT.wait().decode)(&expanded(stored, len), progress)
}

/// What the store knows of an object while that is on disk.
#[derive(Clone, Copy)]
pub(super) struct ColdObject {
    /// The memory that its entry took.
    pub(super) charge: u32,
    /// When the next field of a hash expires; 0 if none does.
    pub(super) next_expiry: u64,
}

/// What the store knows of any value while that is on disk.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    /// The type byte that the value has in memory.
    pub(super) what: TypeByte,
    /// The length of the bytes in the record, without compression.
    pub(super) len: usize,
    pub(super) object: Option<ColdObject>,
}

/// The address of a value of the store.
#[derive(Clone, Copy)]
pub(crate) struct ColdRef<'a> {
    pub(super) shape: Shape,
    pub(super) source: &'a Source,
    pub(super) extent: Extent,
}

impl ColdRef<'_> {
    pub(super) fn kind(self) -> ValueType {
        self.shape.what.kind()
    }

    pub(crate) fn is_plain_string(self) -> bool {
        self.shape.what.is_plain_string()
    }

    pub(crate) fn disk_bytes(self) -> usize {
        self.extent.len as usize
    }

    /// Returns the memory that the value takes when it is read.
    pub(crate) fn bytes(self) -> usize {
        self.shape.object.map_or(self.shape.len, |object| object.charge as usize)
    }

    /// Returns a number that no other record of the store has now.
    pub(crate) fn id(self) -> u64 {
        u64::from(self.source.segment.number) << 32 | u64::from(self.extent.offset)
    }

    pub(super) fn next_upkeep(self) -> Option<Due> {
        let at = Some(self.shape.object?.next_expiry).filter(|&at| at != 0)?;
        Some(Due { at, garbage: 0, is_expiry: true })
    }

    /// Returns whether a read of it has failed, so that its key will be evicted.
    pub(super) fn is_unreadable(self) -> bool {
        self.source.segment.is_unreadable(self.extent)
    }

    /// Begins to read the value, unless that is under way. While the result is held, opening it needs no further read.
    pub(crate) fn read(self, is_urgent: bool) -> Arc<Read> {
        let decode = if self.shape.object.is_some() { decode_object } else { decode_bytes };
        let decoding = Decoding { len: self.shape.len, bytes: self.bytes(), decode };
        self.source.read(self.extent, decoding, is_urgent)
    }

    /// Returns the read of the value, if somebody holds one.
    pub(crate) fn known_read(self) -> Option<Arc<Read>> {
        self.source.known_read(self.extent)
    }

    /// Does the same as [`ColdRef::read`] for a request that is not due, if the bound of such reads has room.
    pub(crate) fn read_ahead(self) -> Option<Arc<Read>> {
        match self.source.readers.has_room_ahead(self.bytes()) {
            true => Some(self.read(false)),
            false => self.known_read(),
        }
    }

    /// Returns the value, given the result of its read.
    pub(super) fn value(self, read: &OwnedValue) -> ValueRef<'_> {
        match read {
            OwnedValue::Str(packed) if self.kind() != Kind::String => self.shape.what.value(packed),
            _ => read.value(),
        }
    }

    /// Waits for the value. Returns `None` if it is unreadable: then its key will be evicted.
    pub(crate) fn open(self, opened: &mut Opened, patience: Patience) -> Option<ValueRef<'_>> {
        let read = opened.read.insert(self.read(patience == Patience::LOCKED));
        Some(self.value(read.wait(patience)?))
    }

    pub(crate) fn to_owned(self) -> ColdValue {
        ColdValue { shape: self.shape, source: self.source.clone(), extent: self.extent }
    }
}

/// The same outside the store. Its segment is not deleted meanwhile.
#[derive(Clone)]
pub(crate) struct ColdValue {
    shape: Shape,
    source: Source,
    extent: Extent,
}

impl ColdValue {
    pub(crate) fn as_ref(&self) -> ColdRef<'_> {
        ColdRef { shape: self.shape, source: &self.source, extent: self.extent }
    }
}

/// A value that must not stay on disk, or a hash with fields that have expired.
pub(super) struct Returning {
    pub(super) hash: u64,
    pub(super) value: ColdValue,
    /// The memory that it needs.
    pub(super) bytes: usize,
}

/// The memory of a value that was compressed or on disk, while somebody looks at the value.
#[derive(Default)]
pub(crate) struct Opened {
    pub(super) decompressed: Vec<u8>,
    read: Option<Arc<Read>>,
}
