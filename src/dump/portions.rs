//! A value as a series of small portions, so that neither writing nor reading it takes a long step or a second copy.
//!
//! Snapshots store this format: it can be extended, but never changed. Numbers and strings are those of DUMP, without
//! compression. Whatever carries a portion knows its length and protects it by a checksum.
//!
//! A portion begins with a byte for the type, plus [`COMPACT`] and [`MORE`], and with its number in the series, from 0.
//! Whole elements follow until it ends:
//!
//! | Type | Elements |
//! |---|---|
//! | 0, string | Raw bytes. In the first of several portions, the number of all bytes precedes them. |
//! | 1, list | A string each, from the left. |
//! | 2, set | A string each. |
//! | 3, hash | Name, value, and the deadline as a number: milliseconds since 1970, or 0 for none. |
//! | 4, sorted set | Member, and the score: the 8 bytes of a double, the lowest first. |
//! | 5, stream | The records that `portions/streams.rs` describes. |
//! | 16 + the number of a registered type | What its `write_portion` appends: see `encoding.rs` in its folder. |

mod assembly;
mod streams;
mod strings;

/// The format of objects in the disk tier: their portions, each behind its length in four bytes.
pub(crate) const ON_DISK: ObjectFormat =
    ObjectFormat { encode: join_portions, decode: split_portions };

fn join_portions(value: OwnedValue, progress: &dyn Fn()) -> Vec<u8> {
    let mut out = Vec::with_capacity(value.bytes());
    let (mut portions, mut has_more) = (Portions::new(value), true);
    while has_more {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        has_more = portions.next(&mut out);
        let len = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&len.to_le_bytes());
        progress();
    }
    out
}

fn split_portions(mut rest: &[u8], progress: &dyn Fn()) -> Option<OwnedValue> {
    let mut assembly = Assembly::new(Limits::default(), 0);
    while let Some((len, behind)) = rest.split_first_chunk() {
        let portion;
        (portion, rest) = behind.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        assembly.add(portion).ok()?;
        progress();
    }
    assembly.finish().ok()
}

#[cfg(test)]
mod tests;

pub(crate) use assembly::Assembly;

use super::scalars::{number, string};
use super::{Limits, OwnedValue, Unreadable};
use crate::collections::Collection;
use crate::store::ObjectFormat;
use crate::store::ValueRef;
use bytes::Bytes;

const STRING: u8 = 0;
const LIST: u8 = 1;
const SET: u8 = 2;
const HASH: u8 = 3;
const ZSET: u8 = 4;
const STREAM: u8 = 5;
const FIRST_EXTENSION: u8 = 16;
/// OBJECT ENCODING reports an `intset` or a `listpack`. This also decides whether a sorted set keeps a score of -0.
const COMPACT: u8 = 0x40;
/// Another portion follows.
const MORE: u8 = 0x80;

/// A portion ends once it has this many bytes.
const PORTION_BYTES: usize = 32 << 10;
/// Or this many elements, which take less than a millisecond to insert.
const PORTION_ELEMENTS: usize = 1024;

/// The portions of a value. Dropping it frees the pages that no clone shares, which may take long.
pub(crate) struct Portions {
    value: OwnedValue,
    cursor: Cursor,
}

/// Where the next portion begins.
#[derive(Default)]
struct Cursor {
    portion: u64,
    /// A byte of a string, a rank, or the cursor of a scan.
    at: u64,
    stream: streams::Cursor,
    /// What is added to the deadlines of fields.
    shift_ms: i64,
}

/// What a portion may still take.
struct Room {
    /// The length of the output at which it is full.
    end: usize,
    elements: usize,
}

impl Room {
    fn is_left(&self, out: &[u8]) -> bool {
        self.elements > 0 && out.len() < self.end
    }

    /// Counts an element that is about to be written. Returns whether there is room for it.
    fn take(&mut self, out: &[u8]) -> bool {
        let is_left = self.is_left(out);
        self.elements -= usize::from(is_left);
        is_left
    }
}

impl Portions {
    pub(crate) fn new(value: OwnedValue) -> Self {
        Portions { value, cursor: Cursor::default() }
    }

    /// Adds milliseconds to the deadlines of fields.
    pub(crate) fn shifted(mut self, shift_ms: i64) -> Self {
        self.cursor.shift_ms = shift_ms;
        self
    }

    /// Returns whether the value is a string that is cheaper to share than to copy.
    pub(crate) fn is_long_string(&self) -> bool {
        matches!(&self.value, OwnedValue::Str(bytes) if bytes.len() >= PORTION_BYTES / 2)
    }

    /// As [`Portions::next`], but the bytes of a string go to `tail`, without a copy.
    pub(crate) fn next_sharing(&mut self, out: &mut Vec<u8>, tail: &mut Bytes) -> bool {
        let OwnedValue::Str(bytes) = &self.value else { return self.next(out) };
        let Cursor { portion, at, .. } = &mut self.cursor;
        let has_more = bytes.len() - *at as usize > PORTION_BYTES;
        out.push(if has_more { STRING | MORE } else { STRING });
        number(out, *portion);
        *portion += 1;
        *tail = bytes.slice_ref(strings::begin(out, bytes, at, PORTION_BYTES));
        has_more
    }

    /// Appends the next portion. Returns whether more follow.
    pub(crate) fn next(&mut self, out: &mut Vec<u8>) -> bool {
        let room = Room { end: out.len() + PORTION_BYTES, elements: PORTION_ELEMENTS };
        write(out, self.value.value(), &mut self.cursor, room)
    }
}

/// Appends a whole value as a single portion.
pub(crate) fn append_part(out: &mut Vec<u8>, value: ValueRef<'_>) {
    append_shifted(out, value, 0);
}

/// Does the same, and adds milliseconds to the deadlines of fields.
pub(crate) fn append_shifted(out: &mut Vec<u8>, value: ValueRef<'_>, shift_ms: i64) {
    let cursor = &mut Cursor { shift_ms, ..Cursor::default() };
    write(out, value, cursor, Room { end: usize::MAX, elements: usize::MAX });
}

/// Returns a copy of a hash whose fields expire so many milliseconds later, or `None` if that changes nothing.
pub(crate) fn with_shifted_fields(value: ValueRef<'_>, shift_ms: i64) -> Option<OwnedValue> {
    let ValueRef::Collection(Collection::Hash(hash)) = value else { return None };
    hash.next_expiry().filter(|_| shift_ms != 0)?;
    let (mut part, mut assembly) = (Vec::new(), Assembly::new(Limits::default(), shift_ms));
    append_part(&mut part, value);
    assembly.add(&part).and_then(|()| assembly.finish()).ok()
}

/// Appends a portion. Returns whether more follow.
#[inline]
fn write(out: &mut Vec<u8>, value: ValueRef<'_>, cursor: &mut Cursor, room: Room) -> bool {
    let start = out.len();
    out.push(head(&value));
    number(out, cursor.portion);
    cursor.portion += 1;
    let has_more = match value {
        ValueRef::Str(bytes) => strings::write(out, &bytes, &mut cursor.at, room.end - start),
        ValueRef::Collection(collection) => elements(out, collection, cursor, room),
        ValueRef::Extension(extension) => {
            extension.with_object(|it| it.write_portion(out, &mut cursor.at, room.end - start))
        }
    };
    if has_more {
        out[start] |= MORE;
    }
    has_more
}

/// Returns the first byte of a value's last portion.
fn head(value: &ValueRef<'_>) -> u8 {
    let collection = match value {
        ValueRef::Str(_) => return STRING,
        ValueRef::Extension(extension) => {
            return FIRST_EXTENSION + extension.extension_type().number;
        }
        ValueRef::Collection(collection) => collection,
    };
    let kind = match collection {
        Collection::List(_) => LIST,
        Collection::Set(_) => SET,
        Collection::Hash(_) => HASH,
        Collection::Zset(_) => ZSET,
        Collection::Stream(_) => STREAM,
    };
    if matches!(collection.encoding(), "intset" | "listpack") { kind | COMPACT } else { kind }
}

/// Appends the next elements. Returns whether more follow.
fn elements(out: &mut Vec<u8>, of: Collection<'_>, cursor: &mut Cursor, mut room: Room) -> bool {
    let (at, shift_ms) = (&mut cursor.at, cursor.shift_ms);
    match of {
        Collection::List(list) => {
            for element in list.iter(*at as usize..list.len()) {
                if !room.take(out) {
                    return true;
                }
                string(out, element);
                *at += 1;
            }
            false
        }
        Collection::Zset(zset) => {
            for (member, score) in zset.iter(*at as usize..zset.len()) {
                if !room.take(out) {
                    return true;
                }
                string(out, member);
                out.extend_from_slice(&score.to_le_bytes());
                *at += 1;
            }
            false
        }
        // A bucket at a time. The table does not change, so a scan visits nothing twice.
        Collection::Set(set) => loop {
            *at = set.scan(*at, 1, |member| {
                room.take(out);
                string(out, member);
            });
            if *at == 0 || !room.is_left(out) {
                return *at != 0;
            }
        },
        // At time 0 no field has expired.
        Collection::Hash(hash) => loop {
            *at = hash.scan(*at, 1, 0, |entry| {
                room.take(out);
                string(out, entry.field);
                string(out, entry.value);
                number(out, entry.expires_at.map_or(0, |it| assembly::deadline(it, shift_ms)));
            });
            if *at == 0 || !room.is_left(out) {
                return *at != 0;
            }
        },
        Collection::Stream(stream) => streams::write(out, stream, &mut cursor.stream, room),
    }
}

fn ensure(is_valid: bool) -> Result<(), Unreadable> {
    if is_valid { Ok(()) } else { Err(Unreadable::Content) }
}
