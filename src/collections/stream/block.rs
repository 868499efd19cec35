//! The byte layout of entries in a block.
//!
//! A block begins with the field names of its first entry: their length in bytes, their number, and the names. Then
//! come the entries. Each is
//!
//! - its length, not counting this field, and three flags;
//! - its id: the time difference to the previous entry, and the sequence number unless it is the next one;
//! - the values; or, if it has its own names, the number of fields, then alternating names and values.
//!
//! So an entry with the fields of the first one takes 2 bytes in addition to its values, if less than 128 ms have
//! passed. Names are elements as in [`pack`], values are described in [`value`], numbers in [`varint`].

use super::value::{self, Value};
use super::{BlockLimits, Id, varint};
use crate::collections::pack;
use crate::collections::relocate::{Cursor, Relocate};
use crate::collections::shared::Page;

/// The entry is deleted.
const DELETED: u64 = 1;
/// The entry has other field names than the first one of the block.
const OWN_NAMES: u64 = 2;
/// The sequence number follows that of the previous entry, or is 0 if the time has changed.
const NEXT: u64 = 4;
/// Number of flag bits.
const FLAGS: u32 = 3;
/// Maximum bytes of a block, whatever is configured: finding an entry means scanning its block.
const BYTES_MAX: usize = 64 * 1024;

/// Alternating names and values that are to be written.
pub(crate) trait Fields<'a>: ExactSizeIterator<Item = &'a [u8]> + Clone {}

impl<'a, T: ExactSizeIterator<Item = &'a [u8]> + Clone> Fields<'a> for T {}

/// An entry: its id, and its fields, which are not copied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    /// The id.
    pub(crate) id: Id,
    /// The names, if they are not among `rest`.
    names: Option<&'a [u8]>,
    rest: &'a [u8],
    len: usize,
}

impl<'a> Entry<'a> {
    /// Returns the number of fields.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the names and values.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&'a [u8], Value<'a>)> + Clone + use<'a> {
        let (mut names, mut rest) = (self.names, self.rest);
        std::iter::from_fn(move || {
            let from = names.as_mut().unwrap_or(&mut rest);
            let (name, after) = pack::first(from)?;
            *from = after;
            let (value, after) = value::first(rest)?;
            rest = after;
            Some((name, value))
        })
    }
}

/// Consecutive entries. The map of blocks has the id of the first one.
#[derive(Clone)]
pub(super) struct Block {
    bytes: Page,
    /// The id of the last entry, even if it is deleted.
    last: Id,
    /// Entries that are not deleted.
    live: u32,
    /// Entries ever added, including deleted ones.
    added: u32,
    /// Bytes of deleted entries.
    dead: u32,
}

/// An entry as stored in its block, possibly deleted.
#[derive(Clone, Copy)]
struct Raw<'a> {
    id: Id,
    /// [`DELETED`], [`OWN_NAMES`] and [`NEXT`], with the length above them.
    flags: u64,
    /// What follows the id.
    body: &'a [u8],
    /// Bytes of the block from the start and from the end of the entry on.
    left: (usize, usize),
}

impl Raw<'_> {
    fn is_live(&self) -> bool {
        self.flags & DELETED == 0
    }
}

impl Block {
    /// Returns a block for an entry with this id and fields, which is still to be added.
    pub(super) fn new<'a>(id: Id, fields: impl Fields<'a>) -> Self {
        let names = fields.step_by(2);
        let len: usize = names.clone().map(|name| pack::size_of(name.len())).sum();
        let mut bytes = Vec::new();
        pack::reserve(
            &mut bytes,
            varint::size(len as u64) + varint::size(names.len() as u64) + len,
        );
        varint::push(&mut bytes, len as u64);
        varint::push(&mut bytes, names.len() as u64);
        names.for_each(|name| pack::push(&mut bytes, name));
        Block { bytes: bytes.into(), last: id, live: 0, added: 0, dead: 0 }
    }

    /// Returns the id of the last entry, even if it is deleted.
    pub(super) fn last(&self) -> Id {
        self.last
    }

    /// Returns the number of entries that are not deleted.
    pub(super) fn live(&self) -> usize {
        self.live as usize
    }

    /// Returns the memory of the entries.
    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes.heap_bytes()
    }

    /// Returns whether an entry of `size` bytes of names and values fits into this block. Deleted entries count, as in
    /// Redis. One of them may have a greater id, if the stream's last id was lowered.
    pub(super) fn has_room(&self, id: Id, size: usize, limits: BlockLimits) -> bool {
        let bytes = if limits.bytes == 0 { BYTES_MAX } else { limits.bytes.min(BYTES_MAX) };
        (limits.entries == 0 || (self.added as usize) < limits.entries)
            && self.bytes.len() + size < bytes
            && id > self.last
    }

    /// Returns the number of names of the first entry, their bytes, and the bytes of the entries.
    fn names(&self) -> (usize, &[u8], &[u8]) {
        let read = || {
            let (len, rest) = varint::first(&self.bytes)?;
            let (count, rest) = varint::first(rest)?;
            let (names, entries) = rest.split_at_checked(len as usize)?;
            Some((count as usize, names, entries))
        };
        read().unwrap_or_default()
    }

    /// Adds an entry after all others.
    pub(super) fn push<'a>(&mut self, id: Id, fields: impl Fields<'a>) {
        let (count, names, _) = self.names();
        let given = fields.clone().step_by(2);
        let same = count == given.len() && pack::iter(names).eq(given.clone());
        let values = fields.skip(1).step_by(2);
        let mut len: usize = values.clone().map(value::size).sum();
        if !same {
            len += varint::size(given.len() as u64);
            len += given.clone().map(|name| pack::size_of(name.len())).sum::<usize>();
        }
        self.bytes.edit_uncounted(|bytes| {
            begin(bytes, self.last, id, if same { 0 } else { OWN_NAMES }, len);
            if same {
                values.for_each(|value| value::push(bytes, value));
            } else {
                varint::push(bytes, given.len() as u64);
                for (name, value) in given.zip(values) {
                    pack::push(bytes, name);
                    value::push(bytes, value);
                }
            }
        });
        self.last = id;
        self.live += 1;
        self.added += 1;
    }

    /// Returns all entries as they are stored. `first` is the id that the block began with.
    fn raw(&self, first: Id) -> impl Iterator<Item = Raw<'_>> + Clone {
        let (.., mut rest) = self.names();
        let mut previous = first;
        std::iter::from_fn(move || {
            let (head, after) = varint::first(rest)?;
            let (entry, after) = after.split_at_checked((head >> FLAGS) as usize)?;
            let (id, body) = read_id(previous, head, entry)?;
            let left = (rest.len(), after.len());
            (previous, rest) = (id, after);
            Some(Raw { id, flags: head, body, left })
        })
    }

    /// Returns the entries from `start` on that are not deleted. `first` is the id that the block began with.
    pub(super) fn entries(&self, first: Id, start: Id) -> impl Iterator<Item = Entry<'_>> + Clone {
        let (count, names, _) = self.names();
        let found = self.raw(first).skip_while(move |raw| raw.id < start).filter(Raw::is_live);
        found.filter_map(move |Raw { id, flags, body, .. }| {
            if flags & OWN_NAMES == 0 {
                return Some(Entry { id, names: Some(names), rest: body, len: count });
            }
            let (count, rest) = varint::first(body)?;
            Some(Entry { id, names: None, rest, len: count as usize })
        })
    }

    /// Deletes an entry. Returns whether it existed.
    pub(super) fn delete(&mut self, first: Id, id: Id) -> bool {
        let found = self.raw(first).find(|raw| raw.id >= id);
        let Some(raw) = found.filter(|raw| raw.id == id && raw.is_live()) else { return false };
        let left = raw.left;
        self.mark(left);
        self.compact(first);
        true
    }

    /// Deletes entries from the front while `more` returns true for their ids. Returns how many.
    pub(super) fn trim(&mut self, first: Id, mut more: impl FnMut(Id) -> bool) -> usize {
        let live = self.raw(first).filter(Raw::is_live);
        let found: Vec<_> = live.take_while(|raw| more(raw.id)).map(|raw| raw.left).collect();
        found.iter().for_each(|left| self.mark(*left));
        self.compact(first);
        found.len()
    }

    /// Deletes the entries for whose ids `goes` returns true. Returns how many.
    pub(super) fn delete_if(&mut self, first: Id, mut goes: impl FnMut(Id) -> bool) -> usize {
        let live = self.raw(first).filter(Raw::is_live);
        let found: Vec<_> = live.filter(|raw| goes(raw.id)).map(|raw| raw.left).collect();
        found.iter().for_each(|left| self.mark(*left));
        self.compact(first);
        found.len()
    }

    /// Marks an entry as deleted. The entry is given by its [`Raw::left`].
    fn mark(&mut self, (from, after): (usize, usize)) {
        let at = self.bytes.len() - from;
        self.bytes.edit_uncounted(|bytes| bytes[at] |= DELETED as u8);
        self.live -= 1;
        self.dead += (from - after) as u32;
    }

    /// Rewrites the block without deleted entries if these are more than half of it.
    fn compact(&mut self, first: Id) {
        if self.dead as usize <= self.bytes.len() / 2 {
            return;
        }
        let start = self.bytes.len() - self.names().2.len();
        let (mut bytes, mut last) = (Vec::new(), first);
        // Differences of ids may become a little longer.
        pack::reserve(&mut bytes, self.bytes.len() - self.dead as usize);
        bytes.extend_from_slice(&self.bytes[..start]);
        for raw in self.raw(first).filter(Raw::is_live) {
            begin(&mut bytes, last, raw.id, raw.flags & OWN_NAMES, raw.body.len());
            bytes.extend_from_slice(raw.body);
            last = raw.id;
        }
        (self.bytes, self.last, self.dead) = (bytes.into(), last, 0);
    }
}

/// Begins an entry: its length, its flags and its id. Makes room for the `len` bytes that follow.
fn begin(bytes: &mut Vec<u8>, previous: Id, id: Id, flags: u64, len: usize) {
    let time = id.ms.wrapping_sub(previous.ms);
    let next = if time == 0 { previous.seq.wrapping_add(1) } else { 0 };
    let (flags, seq) = if id.seq == next { (flags | NEXT, None) } else { (flags, Some(id.seq)) };
    let len = varint::size(time) + seq.map_or(0, varint::size) + len;
    let head = (len as u64) << FLAGS | flags;
    pack::reserve(bytes, varint::size(head) + len);
    varint::push(bytes, head);
    varint::push(bytes, time);
    if let Some(seq) = seq {
        varint::push(bytes, seq);
    }
}

/// Reads an id, which depends on the previous one. Returns it and the rest.
fn read_id(previous: Id, flags: u64, bytes: &[u8]) -> Option<(Id, &[u8])> {
    let (time, rest) = varint::first(bytes)?;
    let (seq, rest) = match flags & NEXT {
        0 => varint::first(rest)?,
        _ if time == 0 => (previous.seq.wrapping_add(1), rest),
        _ => (0, rest),
    };
    Some((Id::new(previous.ms.wrapping_add(time), seq), rest))
}

impl Relocate for Block {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.bytes.relocate(cursor);
    }
}
