//! How commands access keys, and what they see of them.

use super::cold_value::{ColdRef, Opened};
use super::compression::codec::CompressedRef;
use super::error::Error;
use super::value::{Form, Str, ValueRef, ValueType};
use crate::collections::Kind;
use crate::disk::Patience;
use bytes::Bytes;

/// How a command accesses a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Reads the value: counts as hit or miss, and as use.
    Read,
    /// Asks about the key without using it (TTL, TYPE): counts as hit or miss only.
    Peek,
    /// The same, but a miss publishes no event (OBJECT).
    Inspect,
    /// Asks for the size of the value (MEMORY USAGE): counts as nothing.
    Measure,
    /// Reads in order to write: counts as use only.
    Write,
}

/// What a write does to the time a key expires.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// It stays.
    Keep,
    /// The key does not expire.
    Never,
    /// It expires at this time, in milliseconds since 1970.
    At(u64),
}

/// A value as it is stored.
#[derive(Clone, Copy)]
pub(crate) enum LazyValue<'a> {
    Plain(ValueRef<'a>),
    Compressed(CompressedRef<'a>),
    Cold(ColdRef<'a>),
}

impl<'a> LazyValue<'a> {
    pub(crate) fn kind(self) -> ValueType {
        match self {
            LazyValue::Plain(value) => value.kind(),
            LazyValue::Compressed(compressed) => compressed.kind(),
            LazyValue::Cold(cold) => cold.kind(),
        }
    }

    /// Returns the length of a string, or an error for another type.
    pub(crate) fn string_len(self) -> Result<usize, Error> {
        match self {
            LazyValue::Plain(value) => Ok(value.string()?.len()),
            LazyValue::Compressed(it) if it.kind() == Kind::String => Ok(it.len()),
            LazyValue::Cold(it) if it.kind() == Kind::String => Ok(it.shape.len),
            LazyValue::Compressed(_) | LazyValue::Cold(_) => Err(Error::WrongType),
        }
    }

    /// Returns the value, unless it is compressed or cold.
    pub(crate) fn plain(self) -> Option<ValueRef<'a>> {
        match self {
            LazyValue::Plain(value) => Some(value),
            LazyValue::Compressed(_) | LazyValue::Cold(_) => None,
        }
    }

    /// Returns the value. For a cold one it waits with the shard locked, and returns `None` if that is unreadable.
    pub(crate) fn open(self, opened: &'a mut Opened) -> Option<ValueRef<'a>> {
        match self {
            LazyValue::Plain(value) => Some(value),
            LazyValue::Compressed(compressed) => {
                compressed.decompress(&mut opened.decompressed);
                Some(compressed.what.value(&opened.decompressed))
            }
            LazyValue::Cold(cold) => cold.open(opened, Patience::LOCKED),
        }
    }
}

/// A value with the metadata of its key.
#[derive(Clone, Copy)]
pub(crate) struct Described<V> {
    pub(crate) value: V,
    /// When the key expires, in milliseconds since 1970.
    pub(crate) expires_at: Option<u64>,
    /// Seconds since the key was last used.
    pub(crate) idle_s: u64,
    /// How often the key was used, if the policy counts that.
    pub(crate) frequency: Option<u8>,
    /// Bytes that the key takes without compression, bookkeeping included.
    pub(crate) charged: usize,
    /// Bytes allocated beyond the length of the value.
    pub(super) slack: usize,
    pub(crate) form: Form,
}

/// A key whose value may still be compressed or on disk.
pub(crate) type Outline<'a> = Described<LazyValue<'a>>;
/// A key whose value can be read.
pub(crate) type KeyView<'a> = Described<ValueRef<'a>>;

impl Outline<'_> {
    /// Returns the view, given the decompressed value.
    #[inline]
    pub(super) fn with(self, value: ValueRef<'_>) -> KeyView<'_> {
        let Outline { expires_at, idle_s, frequency, charged, slack, form, .. } = self;
        KeyView { value, expires_at, idle_s, frequency, charged, slack, form }
    }
}

impl KeyView<'_> {
    /// Returns a copy of the key's string, to be stored under another key. Large strings are shared, unless they have spare
    /// memory, for which only one key is charged.
    pub(crate) fn copy(&self, string: Str<'_>) -> Bytes {
        if self.slack > 0 { Bytes::copy_from_slice(&string) } else { string.to_bytes() }
    }
}
