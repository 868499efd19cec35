//! Values outside the store, which can be put back exactly as they were.

use super::Keyspace;
use crate::collections::{Kind, Object};
use crate::store::content::{Content, Input, Taken};
use crate::store::{Access, Form, Value, View};
use bytes::Bytes;

/// A value with its deadline. A large one shares its memory with its clones.
#[derive(Clone)]
pub(crate) struct Stored {
    value: Owned,
    /// 0 if it does not expire.
    expires_at: u64,
}

#[derive(Clone)]
enum Owned {
    Str(Bytes, Form),
    Object(Object),
}

impl Stored {
    pub(super) fn of(view: View<'_>) -> Self {
        let value = match view.value {
            Value::Str(string) => Owned::Str(string.to_bytes(), view.form),
            Value::Collection(collection) => Owned::Object(collection.to_object()),
        };
        Stored { value, expires_at: view.expires_at.unwrap_or(0) }
    }

    pub(super) fn is_live(&self, now: u64) -> bool {
        self.expires_at == 0 || self.expires_at > now
    }

    pub(crate) fn kind(&self) -> Kind {
        match &self.value {
            Owned::Str(..) => Kind::String,
            Owned::Object(object) => object.as_ref().kind(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match &self.value {
            Owned::Str(string, _) => string.len(),
            Owned::Object(object) => object.heap_bytes(),
        }
    }
}

impl Keyspace<'_> {
    /// Returns a clone of a key's value. Counts as nothing.
    pub(crate) fn freeze(&mut self, key: &[u8]) -> Option<Stored> {
        self.view(key, Access::Measure).map(Stored::of)
    }

    /// Removes a key, and returns its value.
    pub(crate) fn take_out(&mut self, key: &[u8]) -> Option<Stored> {
        let (taken, expires_at) = self.take_entry(key)?;
        let value = match taken {
            Taken::Str { value, form, .. } => Owned::Str(value, form),
            Taken::Collection(object) => Owned::Object(object?),
        };
        Some(Stored { value, expires_at })
    }

    /// Sets a key, whatever the memory limit is.
    pub(crate) fn put_back(&mut self, key: &[u8], Stored { value, expires_at }: Stored) {
        match value {
            Owned::Object(object) => self.store_object(key, object, expires_at),
            Owned::Str(string, form) => {
                let (store, hash, db, now) = self.prepare(key);
                let shard = self.shard(hash);
                let found = shard.find(hash, db, key, now, &store.budget);
                let value = Input::Str { value: (&string).into(), slack: 0, form };
                let content = Content { tag: shard.tags.of(db), key, value, expires_at };
                shard.set(hash, found, content, now, &store.budget);
            }
        }
    }
}
