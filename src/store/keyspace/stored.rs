//! Values outside the store, which can be put back exactly as they were.

use super::Keyspace;
use crate::collections::Kind;
use crate::disk::Patience;
use crate::store::Store;
use crate::store::content::{Content, Input};
use crate::store::entry::Taken;
use crate::store::tags::Name;
use crate::store::{
    Access, AnyObject, ColdValue, Compressed, Form, LazyValue, Opened, Outline, ValueRef, ValueType,
};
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
    Object(AnyObject),
    Compressed(Compressed),
    /// It may be put back only under its own key, which its record has.
    Cold(ColdValue),
}

impl Owned {
    fn of(value: ValueRef<'_>, form: Form) -> Self {
        match value {
            ValueRef::Str(string) => Owned::Str(string.to_bytes(), form),
            ValueRef::Collection(collection) => Owned::Object(collection.to_object().into()),
            ValueRef::Extension(extension) => Owned::Object(extension.into()),
        }
    }
}

impl Stored {
    /// Returns a clone of a value.
    pub(crate) fn of(outline: Outline<'_>) -> Self {
        let value = match outline.value {
            LazyValue::Plain(value) => Owned::of(value, outline.form),
            LazyValue::Compressed(compressed) => Owned::Compressed(compressed.to_owned()),
            LazyValue::Cold(cold) => Owned::Cold(cold.to_owned()),
        };
        Stored { value, expires_at: outline.expires_at.unwrap_or(0) }
    }

    pub(super) fn is_live(&self, now: u64) -> bool {
        self.expires_at == 0 || self.expires_at > now
    }

    pub(crate) fn expires_at(&self) -> Option<u64> {
        (self.expires_at != 0).then_some(self.expires_at)
    }

    /// Returns the value, for which it may need the disk. Returns `None` if it is unreadable.
    pub(crate) fn open<'a>(&'a self, opened: &'a mut Opened) -> Option<ValueRef<'a>> {
        match &self.value {
            Owned::Str(string, _) => Some(ValueRef::Str(string.into())),
            Owned::Object(object) => Some(object.value()),
            Owned::Compressed(compressed) => Some(compressed.open(&mut opened.decompressed)),
            Owned::Cold(cold) => cold.as_ref().open(opened, Patience::CLIENT),
        }
    }

    pub(crate) fn kind(&self) -> ValueType {
        match &self.value {
            Owned::Str(..) => ValueType::Core(Kind::String),
            Owned::Object(object) => object.value().kind(),
            Owned::Compressed(compressed) => compressed.as_ref().kind(),
            Owned::Cold(cold) => cold.as_ref().kind(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match &self.value {
            Owned::Str(string, _) => string.len(),
            Owned::Object(object) => object.heap_bytes(),
            Owned::Compressed(compressed) => compressed.frame.len(),
            Owned::Cold(cold) => cold.as_ref().bytes(),
        }
    }
}

impl Store {
    /// Returns a clone of a value of a wanted type, even if it has expired. Counts as nothing. No shard may be locked.
    pub(crate) fn copy_if(
        &self,
        db: u8,
        key: &[u8],
        now: u64,
        is_wanted: impl Fn(ValueType) -> bool,
    ) -> Option<Stored> {
        let keyspace = self.lock_keys(db, now, std::iter::once(key));
        keyspace.view_stored(key).filter(|it| is_wanted(it.value.kind())).map(Stored::of)
    }
}

impl Keyspace<'_> {
    /// Returns a clone of a key's value. Counts as nothing.
    pub(crate) fn freeze(&mut self, key: &[u8]) -> Option<Stored> {
        self.outline(key, Access::Measure).map(Stored::of)
    }

    /// Does the same, but decompresses the value, or reads it from disk.
    pub(crate) fn thaw(&mut self, key: &[u8]) -> Option<Stored> {
        let view = self.view(key, Access::Measure)?;
        let expires_at = view.expires_at.unwrap_or(0);
        Some(Stored { value: Owned::of(view.value, view.form), expires_at })
    }

    /// Removes a key, and returns its value.
    pub(crate) fn take_out(&mut self, key: &[u8]) -> Option<Stored> {
        let (taken, (_, hash, ..)) = (self.take_entry(key), self.prepare(key));
        // A scratch store has no ticks, and would keep dictionaries and segments for ever.
        self.shard(hash).entries.compressed.clean_up();
        let (taken, expires_at) = taken?;
        let value = match taken {
            Taken::Str { value, form, .. } => Owned::Str(value, form),
            Taken::Object(object) => Owned::Object(object?),
            Taken::Compressed(compressed) => Owned::Compressed(compressed),
            Taken::Cold(cold) => Owned::Cold(cold),
        };
        Some(Stored { value, expires_at })
    }

    /// Sets a key, whatever the memory limit is.
    pub(crate) fn put_back(&mut self, key: &[u8], Stored { value, expires_at }: Stored) {
        match value {
            Owned::Object(object) => self.store_object(key, object, expires_at),
            Owned::Compressed(compressed) => self.put_compressed(key, &compressed, expires_at),
            Owned::Cold(cold) => {
                let ((store, hash, db, _), cold) = (self.prepare(key), cold.as_ref());
                let bytes = &self.shard(hash).entries.encode_cold(cold);
                let what = cold.shape.what.compressed(true);
                self.put_input(key, Input::Packed { what, bytes }, expires_at);
                if let next @ Some(_) = cold.next_upkeep() {
                    let shard = self.shard(hash);
                    let name = Name { hash, tag: shard.tags.of(db), key };
                    shard.note_upkeep(name, next, &store.budget);
                }
            }
            Owned::Str(string, form) => {
                let value = Input::Str { value: (&string).into(), slack: 0, form };
                self.put_input(key, value, expires_at);
            }
        }
    }

    /// Does the same with a compressed value, which stays so unless the key is very long.
    pub(super) fn put_compressed(&mut self, key: &[u8], value: &Compressed, expires_at: u64) {
        let ((_, hash, ..), mut bytes) = (self.prepare(key), Vec::new());
        if let Some(input) = self.shard(hash).adopt(key, value, &mut bytes) {
            return self.put_input(key, input, expires_at);
        }
        let value = Owned::of(value.open(&mut bytes), value.what.form());
        self.put_back(key, Stored { value, expires_at });
    }

    fn put_input(&mut self, key: &[u8], value: Input<'_>, expires_at: u64) {
        let (store, hash, db, now) = self.prepare(key);
        let shard = self.shard(hash);
        let found = shard.find(hash, db, key, now, &store.budget);
        let content = Content { tag: shard.tags.of(db), key, value, expires_at };
        shard.set(hash, found, content, now, &store.budget);
    }
}
