//! Entries whose value is compressed: behind its type byte is the number of its dictionary in the shard, and its frame.
//! A cold entry (`cold.rs`) has the same type byte, so one check tells that a value needs neither.

use super::Entries;
use super::cold::{COLD_MARK, Segments};
use crate::extensions::ExtensionRef;
use crate::store::access::LazyValue;
use crate::store::classes::cell_size;
use crate::store::compression::VALUE_BYTES;
use crate::store::compression::codec::{CompressedRef, Dictionary};
use crate::store::content::TypeByte;
use crate::store::large::string_charge;
use crate::store::meta::Meta;
use crate::store::value::ValueRef;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

/// What the compressed and the cold entries of a shard need.
#[derive(Default)]
pub(in crate::store) struct Table {
    /// By number, each with the number of its entries.
    dictionaries: Vec<Option<(Arc<Dictionary>, isize)>>,
    pub(in crate::store) segments: Segments,
    /// There are dictionaries or segments.
    pub(super) is_in_use: bool,
    /// The memory that they would take in addition if they were not compressed.
    pub(in crate::store) saved: isize,
    /// The bytes of the last value that was read, and by handle those of values that are read together.
    pub(in crate::store) buffer: Vec<u8>,
    together: HashMap<u32, Vec<u8>>,
}

impl Table {
    /// Returns whether any entry may be compressed or cold.
    #[inline(always)]
    pub(in crate::store) fn is_in_use(&self) -> bool {
        self.is_in_use
    }

    /// Returns the number of compressed entries.
    pub(in crate::store) fn len(&self) -> usize {
        self.dictionaries.iter().flatten().map(|(_, entries)| *entries as usize).sum()
    }

    /// Returns whether entries have to leave a dictionary.
    pub(in crate::store) fn has_retired(&self) -> bool {
        self.dictionaries.iter().flatten().any(|(it, entries)| *entries > 0 && it.is_retired())
    }

    /// Returns the bytes of a value for an entry that is written next.
    pub(in crate::store) fn encode(&mut self, value: CompressedRef<'_>) -> Vec<u8> {
        self.is_in_use = true;
        let all = &mut self.dictionaries;
        let is_it = |(known, _): &(_, _)| Arc::ptr_eq(known, value.dictionary);
        let known = all.iter().position(|known| known.as_ref().is_some_and(is_it));
        let number = known.or_else(|| all.iter().position(Option::is_none)).unwrap_or(all.len());
        all.resize(all.len().max(number + 1), None);
        all[number].get_or_insert_with(|| (value.dictionary.clone(), 0));
        let Some(number) = u8::try_from(number).ok().filter(|&it| it != COLD_MARK) else {
            unreachable!("a store has fewer")
        };
        [&[number], value.frame].concat()
    }

    /// Frees the buffers, and the dictionaries and segments that no entry needs.
    pub(in crate::store) fn clean_up(&mut self) {
        self.dictionaries.iter_mut().for_each(|it| drop(it.take_if(|(_, entries)| *entries == 0)));
        while self.dictionaries.pop_if(|last| last.is_none()).is_some() {}
        self.segments.release();
        self.is_in_use = !self.dictionaries.is_empty() || !self.segments.is_empty();
        self.buffer = Vec::new();
        self.close_together();
    }

    /// Forgets the values that were read together.
    pub(in crate::store) fn close_together(&mut self) {
        (self.together, self.segments.together) = Default::default();
    }
}

impl Entries {
    /// Returns whether the value is compressed or cold.
    #[inline(always)]
    pub(in crate::store) fn is_lazy(&self, handle: u32) -> bool {
        self.compressed.is_in_use() && self.compressed_bytes(handle).is_some()
    }

    pub(super) fn compressed_bytes(&self, handle: u32) -> Option<(TypeByte, &[u8])> {
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        if meta.is_large() {
            return self.large.get(self.number(handle)).compressed();
        }
        let (&what, bytes) =
            meta.is_typed().then(|| cell[meta.value_at()..meta.len()].split_first())??;
        TypeByte(what).is_compressed().then_some((TypeByte(what), bytes))
    }

    /// Returns the value, if it is compressed.
    #[inline]
    pub(in crate::store) fn compressed(&self, handle: u32) -> Option<CompressedRef<'_>> {
        if !self.compressed.is_in_use() {
            return None;
        }
        let (what, bytes) = self.compressed_bytes(handle).filter(|it| it.1[0] != COLD_MARK)?;
        let Some((dictionary, _)) = &self.compressed.dictionaries[usize::from(bytes[0])] else {
            unreachable!("a dictionary stays while entries need it")
        };
        Some(CompressedRef { what: what.compressed(false), dictionary, frame: &bytes[1..] })
    }

    /// Returns the value as it is stored.
    #[inline]
    pub(in crate::store) fn lazy(&self, handle: u32) -> LazyValue<'_> {
        if !self.is_lazy(handle) {
            return LazyValue::Plain(self.value(handle));
        }
        match (self.compressed(handle), self.cold(handle)) {
            (Some(compressed), _) => LazyValue::Compressed(compressed),
            (_, Some(cold)) => LazyValue::Cold(cold),
            _ => unreachable!("a lazy value is one of them"),
        }
    }

    /// Returns the type byte and the bytes of a string, of a collection in its cell or of an extension that can be
    /// packed, unless the value is compressed or cold.
    pub(in crate::store) fn plain_bytes(&self, handle: u32) -> Option<(TypeByte, Cow<'_, [u8]>)> {
        match self.lazy(handle).plain()? {
            ValueRef::Str(string) => {
                Some((TypeByte::of_string(self.form(handle)), string.as_slice().into()))
            }
            ValueRef::Extension(extension) => {
                Some((TypeByte::of_extension(extension), extension.pack(*VALUE_BYTES.end())?))
            }
            ValueRef::Collection(collection) => {
                let is_inert = !self.meta(handle).is_large() && collection.next_upkeep().is_none();
                let (kind, flags, bytes) = collection.packed().filter(|_| is_inert)?;
                Some((TypeByte::of_collection(kind, flags), bytes.into()))
            }
        }
    }

    /// Puts the bytes of a value into the buffer, if the value is compressed. Returns its type byte.
    pub(in crate::store) fn decompress(&mut self, handle: u32) -> Option<TypeByte> {
        let mut buffer = std::mem::take(&mut self.compressed.buffer);
        let compressed = self.compressed(handle).inspect(|it| it.decompress(&mut buffer));
        let what = compressed.map(|it| it.what);
        self.compressed.buffer = buffer;
        what
    }

    /// Returns the value, decompressed if necessary. A cold one must have been fetched.
    #[inline]
    pub(in crate::store) fn open(&mut self, handle: u32) -> ValueRef<'_> {
        if self.is_lazy(handle) {
            self.decompress(handle);
        }
        self.opened(self.lazy(handle))
    }

    /// Returns a value that has just been decompressed or fetched, if it needs that.
    #[inline]
    pub(in crate::store) fn opened<'a>(&'a self, value: LazyValue<'a>) -> ValueRef<'a> {
        match value {
            LazyValue::Plain(value) => value,
            LazyValue::Compressed(it) => it.what.value(&self.compressed.buffer),
            LazyValue::Cold(it) => self.fetched(it),
        }
    }

    /// Decompresses a value for [`Entries::opened_together`], or keeps one that has just been fetched.
    pub(in crate::store) fn open_together(&mut self, handle: u32) {
        if self.is_cold(handle) {
            let Segments { fetched, together, .. } = &mut self.compressed.segments;
            together.extend(fetched.clone().map(|read| (handle, read)));
        } else if !self.compressed.together.contains_key(&handle)
            && self.decompress(handle).is_some()
        {
            self.compressed.together.insert(handle, std::mem::take(&mut self.compressed.buffer));
        }
    }

    pub(in crate::store) fn opened_together(&self, handle: u32) -> Option<ValueRef<'_>> {
        Some(match self.lazy(handle) {
            LazyValue::Plain(value) => value,
            LazyValue::Compressed(it) => it.what.value(&self.compressed.together[&handle]),
            LazyValue::Cold(it) => it.value(self.compressed.segments.together[&handle].value()?),
        })
    }

    /// Returns the number of bytes that an entry takes in memory without compression. Only for a cold object does that
    /// depend on more than lengths.
    pub(in crate::store) fn full_charge(&self, handle: u32) -> usize {
        if !self.is_lazy(handle) {
            return self.charge(handle);
        }
        let (what, len) = match self.lazy(handle) {
            LazyValue::Plain(_) => return self.charge(handle),
            LazyValue::Compressed(it) => (it.what, it.len()),
            LazyValue::Cold(it) if it.shape.object.is_some() => return it.bytes(),
            LazyValue::Cold(it) => (it.shape.what, it.shape.len),
        };
        self.charge_for_len(handle, len, what != TypeByte::of_string(Default::default()))
    }

    /// Returns the size that clients are told. An extension that may be compressed counts as a string of its length in
    /// either state. Otherwise MEMORY USAGE would tell whether a guess at another user's value has shrunk.
    #[inline]
    pub(in crate::store) fn reported_charge(&self, handle: u32) -> usize {
        if self.meta(handle).is_large()
            && !self.meta(handle).has_long_key()
            && let Some(ValueRef::Extension(ExtensionRef::Object(object))) =
                self.lazy(handle).plain()
            && let Some(len) = object.packed_len().filter(|len| VALUE_BYTES.contains(len))
        {
            return self.charge_for_len(handle, len, true);
        }
        self.full_charge(handle)
    }

    /// Returns the number of bytes that an entry would take with a value of this length.
    pub(in crate::store) fn charge_for_len(
        &self,
        handle: u32,
        len: usize,
        is_typed: bool,
    ) -> usize {
        let (key_len, expires) = (self.key(handle).len(), self.meta(handle).expires());
        let full = Meta::for_lengths(key_len, len, 0, expires, is_typed);
        let long_key = if full.has_long_key() { string_charge(key_len) } else { 0 };
        cell_size(full.len()) + long_key + if full.is_large() { string_charge(len) } else { 0 }
    }

    /// Adds an entry to the counters if it is compressed or cold, or with -1 subtracts it.
    #[inline(always)]
    pub(super) fn count(&mut self, handle: u32, sign: isize) {
        if self.compressed.is_in_use() {
            self.count_compressed(handle, sign);
        }
    }

    fn count_compressed(&mut self, handle: u32, sign: isize) {
        let Some((_, &[number, ..])) = self.compressed_bytes(handle) else { return };
        let saved = self.full_charge(handle) as isize - self.charge(handle) as isize;
        if number == COLD_MARK {
            return self.count_cold(handle, sign, saved);
        }
        self.compressed.saved += sign * saved;
        if let Some((_, entries)) = &mut self.compressed.dictionaries[usize::from(number)] {
            *entries += sign;
        }
    }
}
