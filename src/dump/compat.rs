//! The public interface, which knows only strings and collections.

use super::{
    Limits, OwnedValue, StreamFormat, Unreadable, decode_or_explain, encode_as, encode_for_node,
};
use crate::collections::Object;
use crate::store::{AnyObject, Value};
use bytes::Bytes;

/// A decoded value.
pub enum Decoded {
    /// A string.
    Str(Bytes),
    /// A collection.
    Object(Object),
}

impl Decoded {
    /// Returns the value in the form that the store returns.
    pub fn value(&self) -> Value<'_> {
        match self {
            Decoded::Str(string) => Value::Str(string.into()),
            Decoded::Object(object) => Value::Collection(object.as_ref()),
        }
    }

    /// Returns its size in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Decoded::Str(bytes) => bytes.len(),
            Decoded::Object(object) => object.heap_bytes(),
        }
    }
}

/// Encodes a value.
pub fn encode(value: Value<'_>) -> Vec<u8> {
    encode_as(value.into(), StreamFormat::Old).0
}

/// Encodes a value for another node. Unlike [`encode`], this includes when the consumers of a stream were last active,
/// which redis-server 7.0 cannot read.
pub fn encode_whole(value: Value<'_>) -> Vec<u8> {
    encode_for_node(value.into())
}

/// Decodes a value.
///
/// # Errors
///
/// The payload is damaged, in an unknown format, or has neither a string nor a collection.
pub fn decode(payload: &[u8], limits: Limits) -> Result<Decoded, Unreadable> {
    match decode_or_explain(payload, limits)? {
        OwnedValue::Str(string) => Ok(Decoded::Str(string)),
        OwnedValue::Object(AnyObject::Collection(object)) => Ok(Decoded::Object(object)),
        OwnedValue::Object(AnyObject::Extension(_)) => Err(Unreadable::Content),
    }
}
