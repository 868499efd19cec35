//! Clones of values that are encoded later.

use super::OwnedValue;
use crate::disk::Patience;
use crate::store::Read;
use crate::store::{ColdValue, Compressed, LazyValue, ValueRef};
use std::sync::Arc;

/// Of the cold values that are opened next, so many are read at a time, up to so many bytes.
const AHEAD_MAX: usize = 64;
const AHEAD_BYTES_MAX: usize = 4 << 20;

/// A clone of a value, to be read, decompressed and encoded after its shard is unlocked. A large one shares its memory.
pub(crate) enum Frozen {
    Plain(OwnedValue),
    Compressed(Compressed),
    /// With its read, once that has begun.
    Cold(ColdValue, Option<Arc<Read>>),
}

impl Frozen {
    pub(crate) fn of(value: LazyValue<'_>) -> Self {
        match value {
            LazyValue::Plain(value) => Frozen::Plain(cloned(value)),
            LazyValue::Compressed(compressed) => Frozen::Compressed(compressed.to_owned()),
            LazyValue::Cold(cold) => Frozen::Cold(cold.to_owned(), None),
        }
    }

    /// Returns whether opening it would wait for a read that has not even begun.
    pub(crate) fn is_unread(&self) -> bool {
        matches!(self, Frozen::Cold(_, None))
    }

    /// Begins to read the first of the cold values that will be opened in this order.
    pub(crate) fn read_ahead<'a>(values: impl Iterator<Item = &'a mut Frozen>) {
        let mut bytes = 0;
        for value in values.take(AHEAD_MAX) {
            let Frozen::Cold(cold, read) = value else { continue };
            let is_first = bytes == 0;
            bytes += cold.as_ref().bytes();
            if bytes > AHEAD_BYTES_MAX && !is_first {
                break;
            }
            read.get_or_insert_with(|| cold.as_ref().read(false));
        }
    }

    /// Returns `None` for a cold value that is unreadable: its key will be evicted.
    pub(crate) fn open(self) -> Option<OwnedValue> {
        match self {
            Frozen::Plain(value) => Some(value),
            Frozen::Compressed(compressed) => Some(cloned(compressed.open(&mut Vec::new()))),
            Frozen::Cold(cold, _read) => {
                cold.as_ref().open(&mut Default::default(), Patience::WALK).map(cloned)
            }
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
