//! Streams in portions: the entries, the counters, and then each group with its consumers and its pending entries.
//!
//! Entries ascend by id, groups and consumers by name. A record begins with a byte:
//!
//! | Byte | Record | Content |
//! |---|---|---|
//! | 0 | Entry | Id, the number of fields, their names, their values. |
//! | 1 | Entry with the names of the previous one in the portion | Id, values. See [`SHARED_MAX`]. |
//! | 2 | Counters | Last id, greatest deleted id, entries ever added. |
//! | 3 | Group | Name, last delivered id, optional number of entries read. |
//! | 4 | Consumer in the latest group | Name, when it was seen, optionally when it was active. |
//! | 5 | Pending entry of the latest group | Id, name of the consumer, time and count of delivery. |
//! | 6 | Released entry of the latest group | Id, place in the order of release, count of delivery. |
//!
//! An id is two numbers: its time minus that of the previous id in the portion, if any, modulo 2⁶⁴; and its sequence
//! number. An optional number is the byte 0, or the byte 1 and the number. Signed numbers are in two's complement.

use super::{Room, ensure};
use crate::collections::Stream;
use crate::collections::stream::{BlockLimits, Entry, GroupRef, Id, NewId};
use crate::dump::Unreadable;
use crate::dump::read::{Reader, Text};
use crate::dump::scalars::{number, string};

const ENTRY: u8 = 0;
const SIMILAR_ENTRY: u8 = 1;
const COUNTERS: u8 = 2;
const GROUP: u8 = 3;
const CONSUMER: u8 = 4;
const PENDING: u8 = 5;
const RELEASED: u8 = 6;

/// Maximum total bytes of names that entries share, so that a short portion cannot describe a huge stream.
const SHARED_MAX: usize = 1024;
/// As in Redis by default.
const BLOCKS: BlockLimits = BlockLimits { entries: 100, bytes: 4096 };

/// The next record to write.
#[derive(Default)]
pub(super) struct Cursor {
    entry: Id,
    is_past_log: bool,
    /// The number of complete groups.
    groups: usize,
    group: GroupCursor,
}

#[derive(Default)]
struct GroupCursor {
    has_begun: bool,
    consumers: usize,
    pending: Id,
}

/// The time of the previous id in a portion.
#[derive(Default)]
struct Ids(u64);

impl Ids {
    fn write(&mut self, out: &mut Vec<u8>, id: Id) {
        number(out, id.ms.wrapping_sub(self.0));
        number(out, id.seq);
        self.0 = id.ms;
    }

    fn read(&mut self, reader: &mut Reader<'_>) -> Result<Id, Unreadable> {
        self.0 = self.0.wrapping_add(reader.number()?);
        Ok(Id::new(self.0, reader.number()?))
    }
}

/// Appends the next records. Returns whether more follow.
pub(super) fn write(
    out: &mut Vec<u8>,
    stream: &Stream,
    cursor: &mut Cursor,
    mut room: Room,
) -> bool {
    let (log, mut ids) = (&stream.log, Ids::default());
    if !cursor.is_past_log {
        let mut names = Vec::new();
        for entry in log.range(cursor.entry, Id::MAX) {
            if !room.take(out) {
                cursor.entry = entry.id;
                return true;
            }
            write_entry(out, entry, &mut names, &mut ids);
        }
        out.push(COUNTERS);
        ids.write(out, log.last_id());
        ids.write(out, log.max_deleted_id());
        number(out, log.added() as u64);
        cursor.is_past_log = true;
    }
    while let Some(group) = stream.group_at(cursor.groups) {
        if write_group(out, group, &mut cursor.group, &mut room, &mut ids) {
            return true;
        }
        (cursor.groups, cursor.group) = (cursor.groups + 1, GroupCursor::default());
    }
    false
}

/// Appends an entry. `names` are those of the previous one.
fn write_entry<'a>(out: &mut Vec<u8>, entry: Entry<'a>, names: &mut Vec<&'a [u8]>, ids: &mut Ids) {
    let own = entry.fields().map(|(name, _)| name);
    let is_similar = can_share(names.iter().copied()) && own.clone().eq(names.iter().copied());
    out.push(if is_similar { SIMILAR_ENTRY } else { ENTRY });
    ids.write(out, entry.id);
    if !is_similar {
        names.clear();
        names.extend(own);
        number(out, names.len() as u64);
        names.iter().for_each(|name| string(out, name));
    }
    entry.fields().for_each(|(_, value)| string(out, &value));
}

fn can_share<'a>(names: impl ExactSizeIterator<Item = &'a [u8]>) -> bool {
    names.len() > 0 && names.map(<[u8]>::len).sum::<usize>() <= SHARED_MAX
}

/// Appends the next records of a group. Returns whether more follow.
fn write_group(
    out: &mut Vec<u8>,
    group: GroupRef<'_>,
    cursor: &mut GroupCursor,
    room: &mut Room,
    ids: &mut Ids,
) -> bool {
    if !cursor.has_begun {
        if !room.take(out) {
            return true;
        }
        out.push(GROUP);
        string(out, group.name());
        ids.write(out, group.last_id());
        write_optional(out, group.entries_read().map(|read| read as u64));
        cursor.has_begun = true;
    }
    for consumer in group.consumers_from(cursor.consumers) {
        if !room.take(out) {
            return true;
        }
        out.push(CONSUMER);
        string(out, consumer.name);
        number(out, consumer.seen);
        write_optional(out, consumer.active);
        cursor.consumers += 1;
    }
    for pending in group.pending(cursor.pending) {
        if !room.take(out) {
            cursor.pending = pending.id;
            return true;
        }
        let release = group.release_of(&pending);
        out.push(if release.is_some() { RELEASED } else { PENDING });
        ids.write(out, pending.id);
        if release.is_none() {
            string(out, pending.consumer);
        }
        number(out, release.unwrap_or(pending.time));
        number(out, pending.count);
    }
    false
}

fn write_optional(out: &mut Vec<u8>, optional: Option<u64>) {
    out.push(optional.is_some().into());
    if let Some(some) = optional {
        number(out, some);
    }
}

fn read_optional(reader: &mut Reader<'_>) -> Result<Option<u64>, Unreadable> {
    match reader.byte()? {
        0 => Ok(None),
        1 => reader.number().map(Some),
        _ => Err(Unreadable::Content),
    }
}

/// Adds the records of a portion to a stream, which may take `most` bytes.
pub(super) fn read(
    stream: &mut Stream,
    reader: &mut Reader<'_>,
    most: usize,
) -> Result<(), Unreadable> {
    let (mut ids, mut names, mut values) = (Ids::default(), Vec::new(), Vec::new());
    while !reader.rest.is_empty() {
        match reader.byte()? {
            kind @ (ENTRY | SIMILAR_ENTRY) => {
                let id = NewId::Exactly(ids.read(reader)?);
                if kind == ENTRY {
                    read_texts(&mut names, reader.number()?, reader, most)?;
                } else {
                    ensure(can_share(names.iter().map(|name| &**name)))?;
                }
                read_texts(&mut values, names.len() as u64, reader, most)?;
                let fields = (0..2 * names.len()).map(|at| &*[&names, &values][at % 2][at / 2]);
                ensure(stream.log.add(id, fields, 0, BLOCKS).is_ok())?;
            }
            COUNTERS => {
                let (last, deleted) = (ids.read(reader)?, ids.read(reader)?);
                let added = i64::try_from(reader.number()?).map_err(|_| Unreadable::Content)?;
                ensure(stream.log.set_last(last, Some(added), Some(deleted)).is_ok())?;
            }
            GROUP => {
                let (name, last) = (reader.string()?, ids.read(reader)?);
                let read = read_optional(reader)?.map(|read| read as i64);
                ensure(stream.last_group().is_none_or(|before| *before.name() < *name))?;
                ensure(stream.add_group(&name, last, read))?;
            }
            CONSUMER => read_consumer(stream, reader)?,
            PENDING => read_pending(stream, ids.read(reader)?, reader)?,
            RELEASED => {
                let (id, place, count) = (ids.read(reader)?, reader.number()?, reader.number()?);
                let mut group = stream.last_group_mut().ok_or(Unreadable::Content)?;
                ensure(group.assign_released(id, Some(place), count))?;
            }
            _ => return Err(Unreadable::Content),
        }
        if stream.heap_bytes() > most {
            return Err(Unreadable::TooLarge);
        }
    }
    Ok(())
}

/// Replaces `texts` by the next `count` strings. Each takes much more memory than a short one in a portion.
fn read_texts<'a>(
    texts: &mut Vec<Text<'a>>,
    count: u64,
    reader: &mut Reader<'a>,
    most: usize,
) -> Result<(), Unreadable> {
    texts.clear();
    for _ in 0..count {
        texts.push(reader.string()?);
        if size_of_val(&texts[..]) > most {
            return Err(Unreadable::TooLarge);
        }
    }
    Ok(())
}

fn read_consumer(stream: &mut Stream, reader: &mut Reader<'_>) -> Result<(), Unreadable> {
    let (name, seen, active) = (reader.string()?, reader.number()?, read_optional(reader)?);
    let group = stream.last_group().ok_or(Unreadable::Content)?;
    // In any other order, many would take long to insert.
    let before = group.consumers_from(group.consumers_len().saturating_sub(1)).next();
    ensure(before.is_none_or(|before| *before.name < *name))?;
    ensure(stream.last_group_mut().is_some_and(|mut group| group.add_consumer(&name, seen, active)))
}

fn read_pending(stream: &mut Stream, id: Id, reader: &mut Reader<'_>) -> Result<(), Unreadable> {
    let (consumer, time, count) = (reader.string()?, reader.number()?, reader.number()?);
    ensure(
        stream.last_group_mut().is_some_and(|mut group| group.assign(&consumer, id, time, count)),
    )
}
