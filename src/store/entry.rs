//! The entries of a shard, each in one cell:
//!
//! ```text
//! 0        4        8        12       16                  24       28       32
//! | newer  | older  | meta   | stamp  | expires_at        | next   | before | key | value |
//! |        order    |        |        |   only of entries that expire        |
//! ```
//!
//! `newer` and `older` are the neighbours in eviction order, `next` and `before` those in a slot of the timing wheel,
//! all of them handles. A value that is too large for a cell is stored elsewhere (see [`super::large`]), and the cell
//! holds its number instead; so is a key that is too large by itself.

mod cold;
mod compressed;

pub(super) use cold::ADDRESS_BYTES;

use super::arena::{Arena, NONE};
use super::classes::{CELL_BYTES_MAX, cell_size};
use super::cold_value::ColdValue;
use super::compression::codec::Compressed;
use super::content::{Content, Input, TypeByte};
use super::error::Error;
use super::hash::KeyHasher;
use super::large::{Large, Slab};
use super::meta::{EXEMPT_MARK, list};
use super::meta::{EXPIRES_AT, META, Meta, NEWER, OLDER, STAMP, WHEEL_BEFORE, WHEEL_NEXT, word};
use super::object::AnyObject;
use super::pool::Pool;
use super::value::{Form, Str, ValueRef, ValueType};
use crate::collections::{Cursor, Kind, Object, Relocate, pack::PACKED_MAX};
use crate::extensions::{ExtensionRef, TYPES};
use crate::short;
use bytes::Bytes;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::sync::Arc;

/// Maximum length of a value that is copied without an allocation.
pub(super) const COPIED: usize = 64;

/// The entries of a shard.
pub(super) struct Entries {
    pub(super) arena: Arena,
    large: Slab,
    hasher: KeyHasher,
    pub(super) compressed: compressed::Table,
}

/// A value that was taken out of the store.
pub(super) enum Taken {
    /// A string.
    Str {
        value: Bytes,
        /// Bytes allocated beyond its length.
        slack: usize,
        form: Form,
    },
    /// A collection or an extension.
    Object(Option<AnyObject>),
    /// Either of them.
    Compressed(Compressed),
    Cold(ColdValue),
}

impl Entries {
    pub(super) fn new(pool: Arc<Pool>, hasher: KeyHasher) -> Self {
        Entries {
            arena: Arena::new(pool),
            large: Slab::default(),
            hasher,
            compressed: Default::default(),
        }
    }

    pub(super) fn meta(&self, handle: u32) -> Meta {
        Meta(self.arena.word(handle, META))
    }

    pub(super) fn set_meta(&mut self, handle: u32, meta: Meta) {
        self.arena.set_word(handle, META, meta.0);
    }

    /// Returns the list that counts the memory of an entry: that of its header, [`list::COLD`] or [`list::EXEMPT`].
    #[inline]
    pub(super) fn list(&self, handle: u32) -> u8 {
        match self.meta(handle).list() {
            list::NONE => match self.newer(handle) {
                NONE => list::NONE,
                EXEMPT_MARK => list::EXEMPT,
                _ => list::COLD,
            },
            list => list,
        }
    }

    #[inline]
    pub(super) fn is_exempt(&self, handle: u32) -> bool {
        self.list(handle) == list::EXEMPT
    }

    pub(super) fn newer(&self, handle: u32) -> u32 {
        self.arena.word(handle, NEWER)
    }

    pub(super) fn set_newer(&mut self, handle: u32, newer: u32) {
        self.arena.set_word(handle, NEWER, newer);
    }

    /// Returns the neighbours of an entry in the order of eviction, the newer one first.
    pub(super) fn links(&self, handle: u32) -> (u32, u32) {
        (self.newer(handle), self.older(handle))
    }

    pub(super) fn set_links(&mut self, handle: u32, newer: u32, older: u32) {
        let both = u64::from(newer) | u64::from(older) << 32;
        self.arena.cell_mut(handle)[NEWER..META].copy_from_slice(&both.to_le_bytes());
    }

    /// Fetches the neighbours in the order of eviction.
    pub(super) fn prefetch_neighbours(&self, handle: u32) {
        let (newer, older) = self.links(handle);
        self.arena.prefetch_header(newer);
        self.arena.prefetch_header(older);
    }

    pub(super) fn older(&self, handle: u32) -> u32 {
        self.arena.word(handle, OLDER)
    }

    pub(super) fn set_older(&mut self, handle: u32, older: u32) {
        self.arena.set_word(handle, OLDER, older);
    }

    /// Returns the access history of an entry: see [`super::eviction::stamp`].
    pub(super) fn stamp(&self, handle: u32) -> u32 {
        self.arena.word(handle, STAMP)
    }

    pub(super) fn set_stamp(&mut self, handle: u32, stamp: u32) {
        self.arena.set_word(handle, STAMP, stamp);
    }

    /// Returns how often an entry was used since it was last considered for eviction, up to 3.
    pub(super) fn uses(&self, handle: u32) -> u8 {
        super::eviction::stamp::uses(self.stamp(handle))
    }

    pub(super) fn set_uses(&mut self, handle: u32, uses: u8) {
        self.set_stamp(handle, super::eviction::stamp::with_uses(self.stamp(handle), uses));
    }

    /// Returns when an entry expires, in milliseconds since 1970; 0 means never.
    pub(super) fn expires_at(&self, handle: u32) -> u64 {
        let cell = self.arena.cell(handle);
        if !Meta::of(cell).expires() {
            return 0;
        }
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&cell[EXPIRES_AT..WHEEL_NEXT]);
        u64::from_le_bytes(bytes)
    }

    /// Changes the expiry time. The entry must have one already, and be in no slot of the wheel.
    pub(super) fn set_expires_at(&mut self, handle: u32, expires_at: u64) {
        let cell = self.arena.cell_mut(handle);
        cell[EXPIRES_AT..WHEEL_NEXT].copy_from_slice(&expires_at.to_le_bytes());
    }

    pub(super) fn wheel_next(&self, handle: u32) -> u32 {
        self.arena.word(handle, WHEEL_NEXT)
    }

    pub(super) fn set_wheel_next(&mut self, handle: u32, next: u32) {
        self.arena.set_word(handle, WHEEL_NEXT, next);
    }

    pub(super) fn wheel_before(&self, handle: u32) -> u32 {
        self.arena.word(handle, WHEEL_BEFORE)
    }

    pub(super) fn set_wheel_before(&mut self, handle: u32, before: u32) {
        self.arena.set_word(handle, WHEEL_BEFORE, before);
    }

    pub(super) fn key(&self, handle: u32) -> &[u8] {
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        if meta.has_long_key() {
            return &self.large.get(self.number(handle)).key;
        }
        &cell[meta.key_at()..meta.value_at()]
    }

    /// Returns the key of an entry, if it is stored outside the cell, with the value.
    pub(super) fn long_key(&self, handle: u32) -> Option<&Bytes> {
        self.meta(handle).has_long_key().then(|| &self.large.get(self.number(handle)).key)
    }

    /// Returns the value, of any type. It must be neither compressed nor cold: see [`Entries::lazy`].
    pub(super) fn value(&self, handle: u32) -> ValueRef<'_> {
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        if meta.is_large() {
            return self.large.get(self.number(handle)).value();
        }
        let value = &cell[meta.value_at()..meta.len()];
        match value.split_first() {
            Some((&what, rest)) if meta.is_typed() => TypeByte(what).value(rest),
            _ => ValueRef::Str(Str::Slice(value)),
        }
    }

    /// Returns the value if it is a string; a fast path of [`Entries::value`].
    #[inline(always)]
    pub(super) fn string(&self, handle: u32) -> Result<Str<'_>, Error> {
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        if meta.is_large() || meta.is_typed() {
            return self.value(handle).string();
        }
        Ok(Str::Slice(&cell[meta.value_at()..meta.len()]))
    }

    /// Returns the type byte of the value, or the one that it would have in a cell; `None` for an object outside the cells.
    #[inline]
    fn type_byte(&self, handle: u32) -> Option<TypeByte> {
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        if meta.is_large() {
            return self.large.get(self.number(handle)).type_byte();
        }
        Some(if meta.is_typed() {
            TypeByte(cell[meta.value_at()])
        } else {
            TypeByte::of_string(Form::Natural)
        })
    }

    /// Returns the form of the value, if it is a string.
    pub(super) fn form(&self, handle: u32) -> Form {
        self.type_byte(handle).map_or(Form::Natural, TypeByte::form)
    }

    /// Returns whether the value is a string and no counter.
    pub(super) fn is_plain_string(&self, handle: u32) -> bool {
        self.type_byte(handle).is_some_and(TypeByte::is_plain_string)
    }

    /// Returns whether an entry neither expires nor is a plain string. See `store/exemptions.rs`.
    #[inline]
    pub(super) fn is_lasting(&self, handle: u32) -> bool {
        let meta = self.meta(handle);
        meta.may_be_collection() && !meta.expires() && !self.is_plain_string(handle)
    }

    /// Returns the length of the value in its cell, in bytes.
    pub(super) fn value_len(&self, handle: u32) -> usize {
        self.meta(handle).value_len()
    }

    /// Returns the value, ready to be written to another cell; if its bytes are in this one, they are copied to `copy`.
    pub(super) fn to_input<'a>(
        &self,
        handle: u32,
        copy: &'a mut SmallVec<u8, COPIED>,
    ) -> Input<'a> {
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        if meta.is_large() {
            return Input::Placed(self.number(handle));
        }
        copy.extend_from_slice_copy(&cell[meta.value_at()..meta.len()]);
        match copy.split_first() {
            Some((&what, bytes)) if meta.is_typed() => {
                Input::Packed { what: TypeByte(what), bytes }
            }
            _ => Input::of(Str::Slice(copy)),
        }
    }

    /// Unpacks a collection that is stored in its cell. Uses the memory of `buffer`.
    #[inline(always)]
    pub(super) fn unpack(&self, handle: u32, buffer: &mut Vec<u8>) -> Option<AnyObject> {
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        if meta.is_large() || !meta.is_typed() {
            return None;
        }
        unpack(&cell[meta.value_at()..meta.len()], buffer)
    }

    /// Returns whether a cell already holds exactly this collection.
    pub(super) fn holds(&self, handle: u32, object: &AnyObject) -> bool {
        let Some(Input::Packed { what, bytes }) = packed(object) else { return false };
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        let held = cell[meta.value_at()..meta.len()].split_first();
        held == Some((&what.0, bytes))
    }

    /// Changes a collection that is stored outside the cells, and updates the bytes charged. Also returns how many it
    /// took there before, and takes now.
    pub(super) fn change<T>(
        &mut self,
        handle: u32,
        change: impl FnOnce(&mut AnyObject) -> T,
    ) -> Option<(T, [usize; 2])> {
        self.large.change(self.outside(handle)?, change)
    }

    /// Prepares a collection for writing: packs it if it fits into a cell even with an expiry time; otherwise takes it,
    /// and stores it outside.
    pub(super) fn prepare_object<'a>(
        &mut self,
        key: &[u8],
        object: &'a mut Option<AnyObject>,
    ) -> Input<'a> {
        let fits = |input: Input<'_>| {
            !Meta::for_lengths(key.len(), input.parts().1, 0, true, true).is_large()
        };
        if !object.as_ref().and_then(packed).is_some_and(fits)
            && let Some(object) = object.take()
        {
            return Input::Placed(self.large.insert(Large::of_object(object)));
        }
        object.as_ref().and_then(packed).unwrap_or(Input::of(Str::Slice(&[])))
    }

    /// Takes the value of an entry that is to be removed.
    pub(super) fn take(&mut self, handle: u32) -> Taken {
        if let Some(compressed) = self.compressed(handle) {
            return Taken::Compressed(compressed.to_owned());
        }
        if let Some(cold) = self.cold(handle) {
            return Taken::Cold(cold.to_owned());
        }
        if self.value(handle).kind() != Kind::String {
            let unpacked = self.unpack(handle, &mut Vec::new());
            return Taken::Object(unpacked.or_else(|| self.large.take_object(self.number(handle))));
        }
        let (slack, form) = (self.slack(handle), self.form(handle));
        // A large string is moved: while it was shared with the removed entry, a write would have to copy it.
        let value = self.take_string(handle).or_else(|| Some(self.string(handle).ok()?.to_bytes()));
        Taken::Str { value: value.unwrap_or_default(), slack, form }
    }

    /// Returns whether an entry is that of this key.
    #[inline(always)]
    pub(super) fn is(&self, handle: u32, tag: u8, key: &[u8]) -> bool {
        let meta = self.meta(handle);
        if meta.has_long_key() {
            std::hint::cold_path();
            return meta.tag() == tag && self.key(handle) == key;
        }
        meta.tag() == tag
            && short::equal(&self.arena.cell(handle)[meta.key_at()..meta.value_at()], key)
    }

    /// Returns the hash of an entry's key.
    pub(super) fn hash(&self, handle: u32) -> u64 {
        self.hasher.hash(self.key(handle))
    }

    /// Returns the lower half of that hash.
    pub(super) fn lower_half(&self, handle: u32) -> u32 {
        self.hasher.lower_half(self.key(handle))
    }

    /// Returns the number of bytes that an entry takes.
    pub(super) fn charge(&self, handle: u32) -> usize {
        let outside = self.outside(handle).map_or(0, |number| self.large.get(number).charge());
        self.arena.size(handle) + outside
    }

    /// Returns the number of bytes that all entries take.
    pub(super) fn bytes(&self) -> usize {
        self.arena.live() + self.large.bytes()
    }

    /// Returns the number of bytes allocated beyond the length of the value.
    pub(super) fn slack(&self, handle: u32) -> usize {
        self.outside(handle).map_or(0, |number| self.large.get(number).slack())
    }

    /// Takes out a string that is stored outside the cells, to be replaced by another.
    pub(super) fn take_string(&mut self, handle: u32) -> Option<Bytes> {
        let number = self.outside(handle)?;
        Some(self.large.take_string(number))
    }

    /// Returns whether there is a cell for an entry with a key and a value of these lengths.
    pub(super) fn has_room_for(&self, key: usize, value: usize, expires: bool) -> bool {
        [false, true].into_iter().all(|typed| {
            self.arena.can_allocate(Meta::for_lengths(key, value, 0, expires, typed).len())
        })
    }

    /// Frees a part of the memory. Returns whether there is more; `self` is unusable afterwards.
    pub(super) fn dismantle(&mut self, runs: usize) -> bool {
        self.large.dismantle() || self.arena.dismantle(runs)
    }

    /// Creates an entry that is in no list.
    pub(super) fn create(&mut self, content: Content<'_>, stamp: u32) -> u32 {
        let meta = Meta::of_content(&content);
        let handle = self.arena.allocate(meta.len());
        self.arena.set_word(handle, NEWER, NONE);
        self.arena.set_word(handle, OLDER, NONE);
        self.arena.set_word(handle, STAMP, stamp);
        self.write(handle, meta, content);
        handle
    }

    /// Rewrites an entry in place if its cell has the right size; it stays where it is in the lists. Returns a replaced
    /// value that was stored outside the cells, or the length that the cell would need.
    pub(super) fn rewrite(
        &mut self,
        handle: u32,
        content: Content<'_>,
    ) -> Result<Option<Large>, u32> {
        let (old, new) = (self.meta(handle), Meta::of_content(&content));
        if old.expires() != new.expires() || cell_size(new.len()) != self.arena.size(handle) {
            return Err(new.len() as u32);
        }
        self.count(handle, -1);
        let freed = self.take_replaced(handle, &content);
        self.write(handle, new.in_list(old.list()), content);
        Ok(freed)
    }

    /// Overwrites the value of an entry, if the cell has the right size for it, the expiry time stays, and
    /// no value is compressed or outside the cells, before and after. Both values must be plain strings, or neither, since
    /// the entry keeps its mark as exempt. Then nothing else changes. Returns whether it has.
    #[inline(always)]
    pub(super) fn overwrite(&mut self, handle: u32, content: &Content<'_>) -> bool {
        let (what, value) = match &content.value {
            Input::Str { value, form: Form::Natural, .. } => (None, &**value),
            Input::Str { value, form, .. } if form.is_counter() => {
                (Some(TypeByte::of_string(*form).0), &**value)
            }
            Input::Packed { what, bytes } if !what.is_plain_string() => (Some(what.0), *bytes),
            _ => return false,
        };
        if self.compressed.is_in_use()
            && (self.is_lazy(handle) || what.is_some_and(|it| TypeByte(it).is_compressed()))
        {
            return false;
        }
        let (old, new) = (self.meta(handle), Meta::of_content(content));
        let is_in_cell = !old.is_large() && !new.is_large();
        let is_alike = old.is_plain() && new.is_plain()
            || is_in_cell && self.expires_at(handle) == content.expires_at;
        let fits = old.len() == new.len() || cell_size(new.len()) == self.arena.size(handle);
        let is_alike = is_alike
            && if what.is_some() { !self.is_plain_string(handle) } else { !old.is_typed() };
        if is_alike && fits {
            let cell = self.arena.cell_mut(handle);
            cell[META..STAMP].copy_from_slice(&new.in_list(old.list()).0.to_le_bytes());
            if let Some(what) = what {
                cell[new.value_at()] = what;
            }
            cell[new.len() - value.len()..new.len()].copy_from_slice(value);
        }
        is_alike && fits
    }

    fn write(&mut self, handle: u32, meta: Meta, content: Content<'_>) {
        let number = meta.is_large().then(|| {
            let number = match content.value {
                Input::Str { value, slack, form } => {
                    self.large.insert(Large::new(value, slack, form))
                }
                Input::Packed { what, bytes } => self.large.insert(Large::of_packed(what, bytes)),
                Input::Placed(number) => number,
            };
            self.large.set_key(number, if meta.has_long_key() { content.key } else { &[] });
            number.to_le_bytes()
        });
        let cell = self.arena.cell_mut(handle);
        cell[META..STAMP].copy_from_slice(&meta.0.to_le_bytes());
        if meta.expires() {
            cell[EXPIRES_AT..WHEEL_NEXT].copy_from_slice(&content.expires_at.to_le_bytes());
        }
        if !meta.has_long_key() {
            cell[meta.key_at()..meta.value_at()].copy_from_slice(content.key);
        }
        let value = match (&number, &content.value) {
            (Some(number), _) => &number[..],
            (None, Input::Str { value, .. }) => value,
            (None, Input::Packed { bytes, .. }) => bytes,
            (None, Input::Placed(_)) => &[],
        };
        let mut at = meta.value_at();
        if let Some(what) = content.value.parts().0.filter(|_| meta.is_typed()) {
            cell[at] = what.0;
            at += 1;
        }
        cell[at..meta.len()].copy_from_slice(value);
        self.count(handle, 1);
    }

    /// Puts a new cell in the place of an old one in eviction order.
    pub(super) fn inherit(&mut self, old: u32, new: u32) {
        let (from, to) = (self.meta(old), self.meta(new));
        self.set_newer(new, self.newer(old));
        self.set_older(new, self.older(old));
        self.set_meta(new, to.in_list(from.list()));
    }

    /// Copies an entry to a new cell, links included.
    pub(super) fn duplicate(&mut self, handle: u32) -> u32 {
        let len = self.meta(handle).len();
        let new = self.arena.allocate(len);
        self.arena.copy(handle, new, len);
        new
    }

    /// Removes the value that an entry has outside the cells, unless the new content reuses it.
    fn take_replaced(&mut self, handle: u32, new: &Content<'_>) -> Option<Large> {
        let number = self.outside(handle)?;
        let stays = matches!(new.value, Input::Placed(same) if same == number);
        (!stays).then(|| self.large.remove(number))
    }

    /// Frees the old cell of an entry that was rewritten to a new one. Returns a replaced value from outside the cells.
    pub(super) fn destroy_old(&mut self, handle: u32, new: &Content<'_>) -> Option<Large> {
        self.count(handle, -1);
        let large = self.take_replaced(handle, new);
        self.arena.free(handle);
        large
    }

    /// Frees an entry that is in no list. Returns the value that was stored outside.
    pub(super) fn destroy(&mut self, handle: u32) -> Option<Large> {
        self.count(handle, -1);
        let large = self.outside(handle).map(|number| self.large.remove(number));
        self.arena.free(handle);
        large
    }

    /// Returns the size of the blocks for values outside the cells, in bytes.
    #[cfg(any(test, fuzzing))]
    pub(super) fn slab_bytes(&self) -> usize {
        self.large.bytes() - self.large.charged()
    }

    /// Checks that as many cells are live as there are entries, and that bytes are accounted for.
    #[cfg(any(test, fuzzing))]
    pub(super) fn check(&self, entries: usize, charged: usize) {
        assert_eq!(self.arena.check(), entries, "live cells");
        assert_eq!(self.arena.live() + self.large.charged(), charged, "bytes of entries");
    }

    /// Returns the number of a value that is stored outside the cells.
    #[inline]
    fn outside(&self, handle: u32) -> Option<u32> {
        let cell = self.arena.cell(handle);
        let meta = Meta::of(cell);
        meta.is_large().then(|| word(cell, meta.value_at()))
    }

    fn number(&self, handle: u32) -> u32 {
        let cell = self.arena.cell(handle);
        word(cell, Meta::of(cell).value_at())
    }
}

/// Returns the bytes that a cell would hold for an object, unless the object is too large for any cell.
#[inline(always)]
fn packed(object: &AnyObject) -> Option<Input<'_>> {
    match object.value() {
        ValueRef::Collection(collection) => {
            let (kind, flags, bytes) = collection.packed()?;
            let what = TypeByte::of_collection(kind, flags);
            (bytes.len() <= PACKED_MAX).then_some(Input::Packed { what, bytes })
        }
        ValueRef::Extension(extension) => {
            let Cow::Borrowed(bytes) = extension.pack(CELL_BYTES_MAX)? else { return None };
            Some(Input::Packed { what: TypeByte::of_extension(extension), bytes })
        }
        ValueRef::Str(_) => None,
    }
}

/// Returns the object that a cell holds, unless its value is a string.
fn unpack(value: &[u8], buffer: &mut Vec<u8>) -> Option<AnyObject> {
    let (&what, bytes) = value.split_first()?;
    let what = TypeByte(what);
    match what.kind() {
        ValueType::Core(Kind::String) => None,
        ValueType::Core(kind) => {
            buffer.clear();
            buffer.extend_from_slice(bytes);
            Some(Object::of_packed(kind, what.flags(), std::mem::take(buffer)).into())
        }
        ValueType::Extension(number) => {
            Some(ExtensionRef::Packed { of: TYPES[usize::from(number)], bytes }.into())
        }
    }
}

impl Relocate for Entries {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.large.relocate(cursor);
    }
}
