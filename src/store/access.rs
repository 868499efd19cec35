//! How commands access keys, and what they see of them.

use super::cold_value::{ColdRef, Opened};
use super::compression::codec::CompressedRef;
use super::error::Error;
use super::value::{Form, Str, Value, ValueRef, ValueType};
use crate::collections::Kind;
use crate::disk::Patience;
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

/// The value and metadata of a key, for code that knows only strings and collections.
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
        copy_string(string, self.slack)
    }
}

fn copy_string(string: Str<'_>, slack: usize) -> Bytes {
    if slack > 0 { Bytes::copy_from_slice(&string) } else { string.to_bytes() }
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

/// A value of any type with the metadata of its key. [`View`] describes the fields.
#[derive(Clone, Copy)]
pub(crate) struct Described<V> {
    pub(crate) value: V,
    pub(crate) expires_at: Option<u64>,
    pub(crate) idle_s: u64,
    pub(crate) frequency: Option<u8>,
    pub(crate) charged: usize,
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

impl<'a> KeyView<'a> {
    /// See [`View::copy`].
    pub(crate) fn copy(&self, string: Str<'_>) -> Bytes {
        copy_string(string, self.slack)
    }

    pub(crate) fn core(self) -> View<'a> {
        let KeyView { value, expires_at, idle_s, frequency, charged, slack, form } = self;
        View { value: value.core(), expires_at, idle_s, frequency, charged, slack, form }
    }
}
