//! Values, and keys, that are too large for a cell: blocks of the allocator, named by a number.

use super::content::TypeByte;
use super::object::AnyObject;
use super::reaper::Free;
use super::reclaim::give_back;
use super::slots::Slots;
use super::value::{Form, Str, ValueRef};
pub(crate) use crate::collections::pack::allocated;
use crate::collections::{Cursor, Relocate};
use bytes::Bytes;

/// Values per block of the slab, which grows and shrinks by a block at a time and never moves values.
const BLOCK: usize = Slots::<1>::PER_BLOCK as usize;
/// Bytes of the allocation for the reference count of a shared string.
const COUNT_BYTES: usize = 32;
/// Strings of this size and more are freed by the reaper: it takes the system a while.
const SLOW_BYTES: usize = 8 << 20;
/// The part of a string that is freed at once. The system takes 0.1 ms or more for a megabyte, and other threads that
/// need memory from it wait meanwhile.
const SLICE_BYTES: usize = 2 << 20;
/// The same as [`SLOW_BYTES`] for collections, which consist of many allocations.
const SLOW_OBJECT_BYTES: usize = 128 << 10;

/// A value that is stored outside the cells.
#[derive(Default)]
pub(super) struct Large {
    /// Empty unless it is too large for a cell as well.
    pub(super) key: Bytes,
    body: Body,
}

/// A string, or a collection.
enum Body {
    Str {
        value: Bytes,
        /// Bytes allocated beyond the length of the value, after a change in place.
        slack: usize,
        form: Form,
    },
    Object(Box<AnyObject>),
    /// What a cell would have.
    Compressed(TypeByte, Box<[u8]>),
}

impl Default for Body {
    fn default() -> Self {
        Body::Str { value: Bytes::new(), slack: 0, form: Form::Natural }
    }
}

impl Large {
    pub(super) fn new(value: Str<'_>, slack: usize, form: Form) -> Self {
        Large { key: Bytes::new(), body: Body::Str { value: value.to_bytes(), slack, form } }
    }

    pub(super) fn of_object(object: AnyObject) -> Self {
        Large { key: Bytes::new(), body: Body::Object(Box::new(object)) }
    }

    /// Returns a compressed value, or a string or packed extension that is too long for its cell.
    pub(super) fn of_packed(what: TypeByte, bytes: &[u8]) -> Self {
        match (!what.is_compressed()).then(|| what.value(bytes)) {
            Some(ValueRef::Extension(extension)) => Large::of_object(extension.into()),
            Some(ValueRef::Str(string)) => Large::new(string, 0, what.form()),
            _ => Large { key: Bytes::new(), body: Body::Compressed(what, bytes.into()) },
        }
    }

    pub(super) fn compressed(&self) -> Option<(TypeByte, &[u8])> {
        match &self.body {
            Body::Compressed(what, bytes) => Some((*what, bytes)),
            _ => None,
        }
    }

    /// Returns the value, which must not be compressed.
    pub(super) fn value(&self) -> ValueRef<'_> {
        match &self.body {
            Body::Str { value, .. } => ValueRef::Str(Str::Shared(value)),
            Body::Object(object) => object.value(),
            Body::Compressed(what, bytes) => what.value(bytes),
        }
    }

    /// Returns the byte that a cell would have in front of the value; `None` for a collection or an extension.
    pub(super) fn type_byte(&self) -> Option<TypeByte> {
        match self.body {
            Body::Str { form, .. } => Some(TypeByte::of_string(form)),
            Body::Compressed(what, _) => Some(what),
            Body::Object(_) => None,
        }
    }

    pub(super) fn slack(&self) -> usize {
        match self.body {
            Body::Str { slack, .. } => slack,
            _ => 0,
        }
    }

    /// Returns the number of bytes that it takes outside the slab.
    pub(super) fn charge(&self) -> usize {
        let key = if self.key.is_empty() { 0 } else { allocated(self.key.len()) + COUNT_BYTES };
        key + match &self.body {
            Body::Str { value, slack, .. } => string_charge(value.len() + slack),
            Body::Compressed(_, bytes) => allocated(bytes.len()),
            Body::Object(object) => allocated(size_of::<AnyObject>()) + object.heap_bytes(),
        }
    }

    /// Returns whether it takes the system long to free it.
    pub(super) fn is_slow_to_free(&self) -> bool {
        match &self.body {
            Body::Str { value, .. } => value.len() >= SLOW_BYTES,
            Body::Object(object) => is_slow_to_free(object),
            Body::Compressed(..) => false,
        }
    }
}

/// Returns the number of bytes that a string of this capacity takes outside the slab.
pub(super) fn string_charge(capacity: usize) -> usize {
    allocated(capacity) + COUNT_BYTES
}

/// Returns whether it takes long to free a collection.
pub(super) fn is_slow_to_free(object: &AnyObject) -> bool {
    object.heap_bytes() >= SLOW_OBJECT_BYTES
}

/// Returns the end of a string's memory to the system, and shortens the string by that. Returns whether there is more.
fn free_end(value: &mut Bytes) -> bool {
    // If a reply still refers to the string, it is freed after that.
    let Ok(mut bytes) = std::mem::take(value).try_into_mut() else { return false };
    // Slices begin at multiples of their size, so that the system need not split huge pages.
    let end = bytes.as_ptr().addr() + bytes.len();
    let left = bytes.len().saturating_sub((end - 1) % SLICE_BYTES + 1);
    give_back(&mut bytes[left..]);
    bytes.truncate(left);
    *value = bytes.freeze();
    left > 0
}

impl Free for Large {
    fn free_slice(&mut self) -> bool {
        let is_more = match &mut self.body {
            Body::Str { value, .. } => free_end(value),
            Body::Object(object) => object.free_slice(),
            Body::Compressed(..) => false,
        };
        if !is_more {
            *self = Large::default();
        }
        is_more
    }

    fn bytes(&self) -> usize {
        self.charge()
    }

    fn keys(&self) -> usize {
        1
    }
}

/// Returns the maximum number of bytes that a value of this length takes outside its cell, a new block included.
pub(super) fn needed(len: usize) -> usize {
    allocated(len) + 2 * COUNT_BYTES + allocated(BLOCK * size_of::<Large>())
}

/// The large values of a shard.
#[derive(Default)]
pub(super) struct Slab {
    /// The memory of those without a value may have been freed.
    blocks: Vec<Box<[Large]>>,
    slots: Slots<1>,
    /// Sum of their charges.
    charged: usize,
}

impl Slab {
    pub(super) fn get(&self, number: u32) -> &Large {
        &self.blocks[number as usize / BLOCK][number as usize % BLOCK]
    }

    pub(super) fn insert(&mut self, large: Large) -> u32 {
        let number = self.slots.take();
        let (block, at) = (number as usize / BLOCK, number as usize % BLOCK);
        if block == self.blocks.len() {
            self.blocks.push(Box::default());
        }
        if self.blocks[block].is_empty() {
            self.blocks[block] = (0..BLOCK).map(|_| Large::default()).collect();
        }
        self.charged += large.charge();
        self.blocks[block][at] = large;
        number
    }

    pub(super) fn remove(&mut self, number: u32) -> Large {
        let large = std::mem::take(self.get_mut(number));
        self.charged -= large.charge();
        if let Some(block) = self.slots.free(number) {
            self.blocks[block] = Box::default();
        }
        large
    }

    fn get_mut(&mut self, number: u32) -> &mut Large {
        &mut self.blocks[number as usize / BLOCK][number as usize % BLOCK]
    }

    /// Changes a value, and updates the bytes charged.
    fn alter<T>(&mut self, number: u32, alter: impl FnOnce(&mut Large) -> T) -> T {
        let large = self.get_mut(number);
        let before = large.charge();
        let done = alter(large);
        let after = large.charge();
        self.charged = self.charged - before + after;
        done
    }

    /// Sets the key that is stored with a value; empty if it is in the cell.
    pub(super) fn set_key(&mut self, number: u32, key: &[u8]) {
        if *self.get(number).key != *key {
            self.alter(number, |large| large.key = Bytes::copy_from_slice(key));
        }
    }

    /// Takes a string out, and keeps its number in use.
    pub(super) fn take_string(&mut self, number: u32) -> Bytes {
        self.alter(number, |large| match std::mem::take(&mut large.body) {
            Body::Str { value, .. } => value,
            _ => Bytes::new(),
        })
    }

    /// Takes a collection out, and keeps its number in use.
    pub(super) fn take_object(&mut self, number: u32) -> Option<AnyObject> {
        self.alter(number, |large| match std::mem::take(&mut large.body) {
            Body::Object(object) => Some(*object),
            _ => None,
        })
    }

    /// Changes a collection. Also returns its charge before and after.
    pub(super) fn change<T>(
        &mut self,
        number: u32,
        change: impl FnOnce(&mut AnyObject) -> T,
    ) -> Option<(T, [usize; 2])> {
        let large = self.get_mut(number);
        let before = large.charge();
        let Body::Object(object) = &mut large.body else { return None };
        let done = change(object);
        let after = large.charge();
        self.charged = self.charged - before + after;
        Some((done, [before, after]))
    }

    /// Drops the values of a block. Returns whether there are more; the slab is unusable afterwards.
    pub(super) fn dismantle(&mut self) -> bool {
        self.blocks.pop();
        !self.blocks.is_empty()
    }

    /// Returns the size of the values, in bytes.
    #[cfg(any(test, fuzzing))]
    pub(super) fn charged(&self) -> usize {
        self.charged
    }

    /// Returns the size of the values and of the slab itself, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.charged + self.slots.blocks() * allocated(BLOCK * size_of::<Large>())
    }
}

impl Relocate for Large {
    fn relocate(&mut self, cursor: &mut Cursor) {
        match &mut self.body {
            Body::Str { value, slack, .. } => {
                if cursor.moves(value.len() + *slack) && value.is_unique() {
                    let mut moved = Vec::with_capacity(value.len() + *slack);
                    moved.extend_from_slice(value);
                    *value = moved.into();
                }
            }
            Body::Compressed(_, bytes) => bytes.relocate(cursor),
            Body::Object(object) => {
                if cursor.moves(size_of::<AnyObject>()) {
                    // A clone has new outer allocations, and takes over the shared inner ones.
                    let clone = object.clone();
                    if clone.heap_bytes() == object.heap_bytes() {
                        *object = clone;
                    }
                }
                match &mut **object {
                    AnyObject::Collection(collection) => collection.relocate(cursor),
                    AnyObject::Extension(extension) => extension.relocate(cursor),
                }
            }
        }
    }
}

impl Relocate for Slab {
    fn relocate(&mut self, cursor: &mut Cursor) {
        cursor.each(self.blocks.len(), &mut |cursor, at| cursor.items(&mut self.blocks[at]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string(large: &Large) -> Bytes {
        large.value().string().unwrap().to_bytes()
    }

    #[test]
    fn numbers_are_used_again() {
        let mut slab = Slab::default();
        let large = |byte: u8| Large::new(Str::Slice(&[byte; 5000]), 0, Form::Natural);
        let numbers: Vec<u32> = (0..BLOCK as u8).map(|byte| slab.insert(large(byte))).collect();
        assert!(numbers.iter().all(|&n| string(slab.get(n))[..] == [n as u8; 5000]));
        assert_eq!(string(&slab.remove(numbers[7]))[0], 7);
        assert_eq!(slab.insert(large(1)), numbers[7]);
        let bytes = slab.bytes();
        slab.insert(large(2));
        assert!(slab.bytes() > bytes);
    }

    #[test]
    fn a_long_string_is_freed_in_slices() {
        const SIZE: usize = 9 * SLICE_BYTES;
        let string = || Bytes::from(vec![7; SIZE]);
        let mut large = Large::new(Str::Shared(&string()), 0, Form::Natural);
        let mut lengths = vec![SIZE];
        while large.free_slice() {
            lengths.push(large.value().string().unwrap().len());
        }
        assert!(matches!(lengths.len(), 9 | 10), "{lengths:?}");
        assert!(lengths.windows(2).all(|pair| pair[0] - pair[1] <= SLICE_BYTES), "{lengths:?}");

        // A reply may still refer to it.
        let reply = string();
        assert!(!Large::new(Str::Shared(&reply), 0, Form::Natural).free_slice());
        assert_eq!(reply, string());
    }

    #[test]
    fn memory_is_given_back_with_the_values() {
        let (mut slab, value) = (Slab::default(), Bytes::from(vec![0; 5000]));
        let large = || Large::new(Str::Shared(&value), 0, Form::Natural);
        let numbers: Vec<u32> = (0..10_000).map(|_| slab.insert(large())).collect();
        let (block, full) = (allocated(BLOCK * size_of::<Large>()), slab.bytes());
        assert_eq!(full, 10_000 * large().charge() + 10_000usize.div_ceil(BLOCK) * block);
        numbers[1..].iter().for_each(|&number| drop(slab.remove(number)));
        assert!(slab.bytes() <= large().charge() + 2 * block, "{} of {full}", slab.bytes());
        assert_eq!(string(slab.get(numbers[0])), value);
    }
}
