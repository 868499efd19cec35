//! How commands access keys, and what they see of them.

use super::value::{Form, Str, Value};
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
    /// Bytes it takes, bookkeeping included.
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
