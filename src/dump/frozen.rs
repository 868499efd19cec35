//! Clones of values that are encoded later.

use super::Decoded;
use crate::store::{Compressed, LazyValue, Value};

/// A clone of a value, to be decompressed and encoded after its shard is unlocked. A large one shares its memory.
pub(crate) enum Frozen {
    Plain(Decoded),
    Compressed(Compressed),
}

impl Frozen {
    pub(crate) fn of(value: LazyValue<'_>) -> Self {
        match value {
            LazyValue::Plain(value) => Frozen::Plain(cloned(value)),
            LazyValue::Compressed(compressed) => Frozen::Compressed(compressed.to_owned()),
        }
    }

    pub(crate) fn open(self) -> Decoded {
        match self {
            Frozen::Plain(value) => value,
            Frozen::Compressed(compressed) => cloned(compressed.open(&mut Vec::new())),
        }
    }
}

fn cloned(value: Value<'_>) -> Decoded {
    match value {
        Value::Str(string) => Decoded::Str(string.to_bytes()),
        Value::Collection(collection) => Decoded::Object(collection.to_object()),
    }
}
