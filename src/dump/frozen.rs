//! Clones of values that are encoded later.

use super::OwnedValue;
use crate::store::{Compressed, LazyValue, ValueRef};

/// A clone of a value, to be decompressed and encoded after its shard is unlocked. A large one shares its memory.
pub(crate) enum Frozen {
    Plain(OwnedValue),
    Compressed(Compressed),
}

impl Frozen {
    pub(crate) fn of(value: LazyValue<'_>) -> Self {
        match value {
            LazyValue::Plain(value) => Frozen::Plain(cloned(value)),
            LazyValue::Compressed(compressed) => Frozen::Compressed(compressed.to_owned()),
        }
    }

    pub(crate) fn open(self) -> OwnedValue {
        match self {
            Frozen::Plain(value) => value,
            Frozen::Compressed(compressed) => cloned(compressed.open(&mut Vec::new())),
        }
    }
}

fn cloned(value: ValueRef<'_>) -> OwnedValue {
    match value {
        ValueRef::Str(string) => OwnedValue::Str(string.to_bytes()),
        ValueRef::Collection(collection) => OwnedValue::Object(collection.to_object().into()),
        ValueRef::Extension(extension) => OwnedValue::Object(extension.into()),
    }
}
