//! Builds a value from its portions, which are untrusted.

use super::strings::Pieces;
use super::{
    COMPACT, FIRST_EXTENSION, HASH, LIST, MORE, SET, STREAM, STRING, ZSET, ensure, streams,
};
use crate::collections::hash::{Entry, ListpackMax};
use crate::collections::{Filling, Hash, List, Object, Set, Zset, zset};
use crate::dump::read::Reader;
use crate::dump::{Limits, OwnedValue, Unreadable, values};
use crate::extensions::{Assembler, TYPES};
use crate::store::AnyObject;

/// The latest deadline that a field can have.
const DEADLINE_MAX: u64 = (1 << 48) - 1;

/// A value whose portions are arriving.
pub(crate) struct Assembly {
    bytes_max: usize,
    shift_ms: i64,
    /// The number of portions so far.
    portions: u64,
    /// The first byte of the latest portion.
    head: u8,
    value: Option<Partial>,
    filling: Filling,
    failure: Option<Unreadable>,
}

enum Partial {
    Str(Pieces),
    Object(Object),
    Extension(Box<dyn Assembler>),
}

impl Assembly {
    /// Begins a value of any type that may take `limits.bytes`. It keeps the encoding that it had, whatever the other
    /// limits are. `shift_ms` is added to the deadlines of fields.
    pub(crate) fn new(limits: Limits, shift_ms: i64) -> Self {
        Assembly {
            bytes_max: limits.bytes,
            shift_ms,
            portions: 0,
            head: 0,
            value: None,
            filling: Filling::default(),
            failure: None,
        }
    }

    /// Adds the next portion. After an error, all further calls return it.
    pub(crate) fn add(&mut self, portion: &[u8]) -> Result<(), Unreadable> {
        if self.failure.is_none() {
            self.failure = self.read(&mut Reader::new(portion)).err();
        }
        self.failure.map_or(Ok(()), Err)
    }

    /// Returns the memory that the value takes so far.
    pub(crate) fn bytes(&self) -> usize {
        match &self.value {
            Some(Partial::Str(pieces)) => pieces.bytes(),
            Some(Partial::Object(object)) => object.heap_bytes(),
            Some(Partial::Extension(assembler)) => assembler.bytes(),
            None => 0,
        }
    }

    /// Returns the value, unless portions are missing.
    pub(crate) fn finish(self) -> Result<OwnedValue, Unreadable> {
        self.failure.map_or(Ok(()), Err)?;
        match self.value.filter(|_| self.head & MORE == 0) {
            Some(Partial::Str(pieces)) => pieces.finish().map(OwnedValue::Str),
            Some(Partial::Object(object)) if !object.is_vacant() => {
                Ok(OwnedValue::Object(object.into()))
            }
            Some(Partial::Extension(assembler)) => {
                let extension = assembler.finish().map_err(|_| Unreadable::Content)?;
                Ok(OwnedValue::Object(AnyObject::Extension(extension)))
            }
            _ => Err(Unreadable::Content),
        }
    }

    /// Gives up. Returns what there is of a collection, which may take long to free.
    pub(crate) fn abandon(self) -> Option<AnyObject> {
        if let Some(Partial::Object(object)) = self.value { Some(object.into()) } else { None }
    }

    fn read(&mut self, reader: &mut Reader<'_>) -> Result<(), Unreadable> {
        let head = reader.byte()?;
        ensure(
            reader.number()? == self.portions && (self.portions == 0 || self.head == head | MORE),
        )?;
        (self.head, self.portions) = (head, self.portions + 1);
        let value = match &mut self.value {
            Some(value) => value,
            none => none.insert(begin(head, reader, self.bytes_max)?),
        };
        // The size up to which the encoding is compact.
        let most = if head & COMPACT == 0 { 0 } else { usize::MAX };
        let filling = &mut self.filling;
        match value {
            Partial::Str(pieces) => pieces.add(reader.rest)?,
            Partial::Extension(assembler) => {
                assembler.add(reader.rest).map_err(|_| Unreadable::Content)?
            }
            Partial::Object(Object::List(list)) => {
                let next = || (!reader.rest.is_empty()).then(|| reader.string());
                values::extend(list, std::iter::from_fn(next))?;
            }
            Partial::Object(Object::Set(set)) => {
                each(reader, |reader| ensure(filling.add(set, &reader.string()?, most)))?;
            }
            Partial::Object(Object::Hash(hash)) => {
                each(reader, |reader| add_field((hash, filling), reader, most, self.shift_ms))?;
            }
            Partial::Object(Object::Zset(zset)) => {
                let limits = zset::Limits { entries: most, value: most };
                each(reader, |reader| {
                    let (member, score) = (reader.string()?, f64::from_le_bytes(reader.array()?));
                    ensure(filling.score(zset, (&member, score), limits))
                })?;
            }
            Partial::Object(Object::Stream(stream)) => {
                streams::read(stream, reader, self.bytes_max)?;
            }
        }
        if self.bytes() > self.bytes_max { Err(Unreadable::TooLarge) } else { Ok(()) }
    }
}

/// Returns the empty value for a first portion.
fn begin(head: u8, reader: &mut Reader<'_>, bytes_max: usize) -> Result<Partial, Unreadable> {
    Ok(match head & !(COMPACT | MORE) {
        STRING => {
            let len = if head & MORE == 0 { reader.rest.len() as u64 } else { reader.number()? };
            let len = usize::try_from(len).ok().filter(|&len| len <= bytes_max);
            Partial::Str(Pieces::new(len.ok_or(Unreadable::TooLarge)?))
        }
        LIST => Partial::Object(Object::List(List::new())),
        SET => Partial::Object(Object::Set(Set::new())),
        HASH => Partial::Object(Object::Hash(Hash::new())),
        ZSET => Partial::Object(Object::Zset(Zset::new())),
        STREAM => Partial::Object(Object::Stream(Box::default())),
        other => {
            let number = other.checked_sub(FIRST_EXTENSION).map(usize::from);
            let registered = number.and_then(|it| TYPES.get(it)).ok_or(Unreadable::Content)?;
            Partial::Extension((registered.assemble)())
        }
    })
}

/// Reads elements until the portion ends.
fn each<'a>(
    reader: &mut Reader<'a>,
    mut read: impl FnMut(&mut Reader<'a>) -> Result<(), Unreadable>,
) -> Result<(), Unreadable> {
    while !reader.rest.is_empty() {
        read(reader)?;
    }
    Ok(())
}

fn add_field(
    (hash, filling): (&mut Hash, &mut Filling),
    reader: &mut Reader<'_>,
    most: usize,
    shift_ms: i64,
) -> Result<(), Unreadable> {
    let (field, value) = (reader.string()?, reader.string()?);
    let expires_at = match reader.number()? {
        0 => None,
        time @ 1..=DEADLINE_MAX => Some(deadline(time, shift_ms)),
        _ => return Err(Unreadable::Content),
    };
    let entry = Entry { field: &field, value: &value, expires_at };
    ensure(filling.set(hash, entry, ListpackMax { entries: most, value: most }))
}

/// Adds milliseconds to the deadline of a field.
pub(super) fn deadline(time: u64, shift_ms: i64) -> u64 {
    time.saturating_add_signed(shift_ms).clamp(1, DEADLINE_MAX)
}
