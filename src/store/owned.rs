//! Values outside the store.

use super::object::AnyObject;
use super::value::ValueRef;
use bytes::Bytes;

/// A value of any type that owns its memory. A large one shares that with its clones.
#[derive(Clone)]
pub(crate) enum OwnedValue {
    Str(Bytes),
    Object(AnyObject),
}

impl OwnedValue {
    pub(crate) fn value(&self) -> ValueRef<'_> {
        match self {
            OwnedValue::Str(string) => ValueRef::Str(string.into()),
            OwnedValue::Object(object) => object.value(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            OwnedValue::Str(bytes) => bytes.len(),
            OwnedValue::Object(object) => object.heap_bytes(),
        }
    }
}
