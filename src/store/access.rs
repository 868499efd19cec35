//! How commands access keys, and what they see of them.

use super::codec::CompressedRef;
use super::error::Error;
use super::value::{Form, Str, Value};
use crate::collections::Kind;
use bytes::Bytes;

/// How a command accesses a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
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

/// The value and metadata of a key.
pub struct View<'a> {
    /// Its value.
    pub value: Value<'a>,
    /// When it expires, in milliseconds since 1970.
    pub expires_at: Option<u64>,
    /// Seconds since it was last used.
    pub idle_s: u64,
    /// How often it was used, as the policy counts it, if it does.
    pub frequency: Option<u8>,
    /// Bytes it takes without compression, bookkeeping included.
    pub charged: usize,
    /// Bytes allocated beyond the length of the value.
    pub(super) slack: usize,
    /// The form of its value.
    pub form: Form,
}

impl View<'_> {
    /// Returns a copy of its string, to be stored under another key. Large strings are shared, unless they have spare
    /// memory, for which only one key is charged.
    pub fn copy(&self, string: Str<'_>) -> Bytes {
        if self.slack > 0 { Bytes::copy_from_slice(&string) } else { string.to_bytes() }
    }
}

/// A value as it is stored.
#[derive(Clone, Copy)]
pub(crate) enum LazyValue<'a> {
    Plain(Value<'a>),
    Compressed(CompressedRef<'a>),
}

impl<'a> LazyValue<'a> {
    pub(crate) fn kind(self) -> Kind {
        match self {
            LazyValue::Plain(value) => value.kind(),
            LazyValue::Compressed(compressed) => compressed.kind(),
        }
    }

    /// Returns the length of a string, or an error for another type.
    pub(crate) fn string_len(self) -> Result<usize, Error> {
        match self {
            LazyValue::Plain(value) => Ok(value.string()?.len()),
            LazyValue::Compressed(it) if it.kind() == Kind::String => Ok(it.len()),
            LazyValue::Compressed(_) => Err(Error::WrongType),
        }
    }

    /// Returns the value, unless it is compressed.
    pub(crate) fn plain(self) -> Option<Value<'a>> {
        match self {
            LazyValue::Plain(value) => Some(value),
            LazyValue::Compressed(_) => None,
        }
    }

    /// Returns the value, for which it may need a buffer.
    pub(crate) fn open(self, buffer: &'a mut Vec<u8>) -> Value<'a> {
        match self {
            LazyValue::Plain(value) => value,
            LazyValue::Compressed(compressed) => {
                compressed.decompress(buffer);
                compressed.what.value(buffer)
            }
        }
    }
}

/// A [`View`] for which nothing was decompressed.
#[derive(Clone, Copy)]
pub(crate) struct Outline<'a> {
    pub(crate) value: LazyValue<'a>,
    pub(crate) expires_at: Option<u64>,
    pub(crate) idle_s: u64,
    pub(crate) frequency: Option<u8>,
    pub(crate) charged: usize,
    pub(super) slack: usize,
    pub(super) form: Form,
}

impl Outline<'_> {
    /// Returns the view, given the decompressed value.
    #[inline]
    pub(super) fn with(self, value: Value<'_>) -> View<'_> {
        let Outline { expires_at, idle_s, frequency, charged, slack, form, .. } = self;
        View { value, expires_at, idle_s, frequency, charged, slack, form }
    }
}
