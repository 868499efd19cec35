//! The format of streams: listpacks of entries, then ids and counters, then the groups.
//!
//! A listpack begins with the numbers of its live and deleted entries, and the field names that most of them share. The
//! id of an entry is stored as the difference to that of the listpack.

use super::read::{Reader, Text};
use super::scalars::{number, string};
use super::{Refusal, Unreadable, kind, packed};
use crate::collections::Stream;
use crate::collections::stream::{BlockLimits, ConsumerInfo, GroupRef, Id, NewId};
use crate::resp::parse_int;

/// Entries per listpack, as in Redis by default.
const ENTRIES: usize = 100;
/// Flags of an entry: it is deleted, or has the shared fields of the listpack.
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;
/// The state of XADD IDMP when it is not in use: its default seconds and size, no producers, and two counters.
const NO_PRODUCERS: [u64; 5] = [100, 100, 0, 0, 0];

const IDEMPOTENT: Refusal =
    Refusal::Unsupported("ids remembered by XADD IDMP; let them expire before DUMP");

/// How a name or value of exactly 16,378, 2,097,146 or 268,435,450 bytes is written. Its listpack has two formats, and
/// a server refuses the other one or crashes on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamFormat {
    /// DUMP and exports fail.
    Refuse,
    /// That of Redis up to 8.6 and Valkey up to 9.0.
    Old,
    /// That of Redis 8.8 and Valkey 9.1.
    New,
}

impl StreamFormat {
    pub(crate) const ALL: [Self; 3] = [Self::Refuse, Self::Old, Self::New];
    pub(crate) const NAMES: [&str; 3] = ["refuse", "old", "new"];

    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|choice| name.eq_ignore_ascii_case(choice.name().as_bytes()))
    }

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// Returns the encoding for a payload: `usual`, unless the stream has released entries, which need that of Redis 8.8.
pub(super) fn kind_of(stream: &Stream, usual: u8) -> u8 {
    if stream.has_released() { kind::STREAM_5 } else { usual }
}

/// Appends a stream as [`kind::STREAM_2`] of redis-server 7.0, as [`kind::STREAM_3`], which also has the times at which
/// consumers were last active, or as [`kind::STREAM_5`]. The first two give released entries to a consumer with an empty
/// name, from which any other can claim them at once.
///
/// Now and then, `spill` may take what has been written. Returns whether the format has mattered.
pub(super) fn write_spilling(
    out: &mut Vec<u8>,
    stream: &Stream,
    (kind, format): (u8, StreamFormat),
    spill: &mut impl FnMut(&mut Vec<u8>),
) -> bool {
    let (log, mut has_mattered) = (&stream.log, false);
    let format = if kind == kind::STREAM_5 { StreamFormat::New } else { format };
    out.push(kind);
    number(out, log.len().div_ceil(ENTRIES) as u64);
    let mut entries = log.range(Id::ZERO, Id::MAX).peekable();
    while let Some(first) = entries.peek() {
        let (first, shared) = (first.id, first.fields().map(|(name, _)| name).collect::<Vec<_>>());
        number(out, 16);
        raw_id(out, first);
        let mut list = Listpack::new(format);
        let count = log.range(first, Id::MAX).take(ENTRIES).count();
        list.ints([count as i64, 0, shared.len() as i64]);
        shared.iter().for_each(|name| list.text(name));
        list.int(0);
        for entry in entries.by_ref().take(count) {
            let is_same = entry.fields().map(|(name, _)| name).eq(shared.iter().copied());
            let (before, seq) = (list.elements, entry.id.seq.wrapping_sub(first.seq) as i64);
            list.ints([
                if is_same { SAME_FIELDS } else { 0 },
                (entry.id.ms - first.ms) as i64,
                seq,
            ]);
            if !is_same {
                list.int(entry.len() as i64);
            }
            for (name, value) in entry.fields() {
                if !is_same {
                    list.text(name);
                }
                list.text(&value);
            }
            list.int((list.elements - before) as i64);
        }
        has_mattered |= list.has_two_forms;
        let bytes = list.finish();
        number(out, bytes.len() as u64);
        out.extend_from_slice(&bytes);
        spill(out);
    }
    number(out, log.len() as u64);
    for of in [log.last_id(), log.first_id(), log.max_deleted_id()] {
        id(out, of);
    }
    number(out, log.added() as u64);
    number(out, stream.groups_len() as u64);
    stream.groups().for_each(|one| group(out, one, kind, spill));
    if kind == kind::STREAM_5 {
        NO_PRODUCERS.into_iter().for_each(|value| number(out, value));
    }
    has_mattered
}

fn group(out: &mut Vec<u8>, group: GroupRef<'_>, kind: u8, spill: &mut impl FnMut(&mut Vec<u8>)) {
    string(out, group.name());
    id(out, group.last_id());
    number(out, group.entries_read().unwrap_or(-1) as u64);
    number(out, group.pending_len() as u64);
    for pending in group.pending(Id::ZERO) {
        raw_id(out, pending.id);
        out.extend_from_slice(&pending.time.to_le_bytes());
        number(out, pending.count);
        spill(out);
    }
    let unowned = if kind == kind::STREAM_5 { 0 } else { group.released_len() };
    let has_unnamed = group.consumers().next().is_some_and(|first| first.name.is_empty());
    let unnamed = ConsumerInfo { name: b"", seen: 0, active: None, pending: 0 };
    let added = (unowned > 0 && !has_unnamed).then_some(unnamed);
    number(out, (group.consumers_len() + usize::from(added.is_some())) as u64);
    for consumer in added.into_iter().chain(group.consumers()) {
        string(out, consumer.name);
        out.extend_from_slice(&consumer.seen.to_le_bytes());
        if kind >= kind::STREAM_3 {
            out.extend_from_slice(&consumer.active.unwrap_or(u64::MAX).to_le_bytes());
        }
        if consumer.name.is_empty() && unowned > 0 {
            let own = group.pending(Id::ZERO).filter(|pending| pending.consumer.is_empty());
            raw_ids(out, consumer.pending + unowned, own.map(|pending| pending.id), spill);
        } else {
            let own = group.pending_of(consumer.name, Id::ZERO);
            raw_ids(out, consumer.pending, own.map(|pending| pending.id), spill);
        }
    }
    if kind == kind::STREAM_5 {
        raw_ids(out, group.released_len(), group.released(), spill);
    }
}

fn raw_ids(
    out: &mut Vec<u8>,
    len: usize,
    ids: impl Iterator<Item = Id>,
    spill: &mut impl FnMut(&mut Vec<u8>),
) {
    number(out, len as u64);
    for id in ids {
        raw_id(out, id);
        spill(out);
    }
}

fn id(out: &mut Vec<u8>, id: Id) {
    number(out, id.ms);
    number(out, id.seq);
}

fn raw_id(out: &mut Vec<u8>, id: Id) {
    out.extend_from_slice(&id.ms.to_be_bytes());
    out.extend_from_slice(&id.seq.to_be_bytes());
}

/// A listpack that is being written.
struct Listpack {
    bytes: Vec<u8>,
    elements: usize,
    format: StreamFormat,
    has_two_forms: bool,
}

impl Listpack {
    fn new(format: StreamFormat) -> Self {
        Listpack { bytes: vec![0; 6], elements: 0, format, has_two_forms: false }
    }

    fn int(&mut self, value: i64) {
        match value {
            0..0x80 => self.element(&[value as u8], &[]),
            _ => self.element(&[0xf4], &value.to_le_bytes()),
        }
    }

    fn ints<const N: usize>(&mut self, values: [i64; N]) {
        values.into_iter().for_each(|value| self.int(value));
    }

    fn text(&mut self, text: &[u8]) {
        let len = text.len();
        match len {
            0..0x40 => self.element(&[0x80 | len as u8], text),
            0x40..0x1000 => self.element(&(0xe000 | len as u16).to_be_bytes(), text),
            _ => {
                let [a, b, c, d] = (len as u32).to_le_bytes();
                self.element(&[0xf0, a, b, c, d], text);
            }
        }
    }

    fn element(&mut self, head: &[u8], rest: &[u8]) {
        self.elements += 1;
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(rest);
        let len = head.len() + rest.len();
        self.has_two_forms |= packed::has_two_forms(len);
        self.bytes.extend_from_slice(&packed::back_length(len, self.format != StreamFormat::New));
    }

    fn finish(mut self) -> Vec<u8> {
        self.bytes.push(0xff);
        let (size, elements) = (self.bytes.len() as u32, self.elements.min(0xffff) as u16);
        self.bytes[..4].copy_from_slice(&size.to_le_bytes());
        self.bytes[4..6].copy_from_slice(&elements.to_le_bytes());
        self.bytes
    }
}

/// Reads a stream of this format, which may take `most` bytes.
pub(super) fn read(kind: u8, reader: &mut Reader<'_>, most: usize) -> Result<Stream, Refusal> {
    let mut stream = Stream::new();
    for _ in 0..reader.number()? {
        let key = reader.string()?;
        let mut key = Reader::new(&key);
        let first = read_raw_id(&mut key)?;
        read_entries(&mut stream, first, &reader.string()?, most)?;
    }
    let len = reader.number()?;
    let last = read_id(reader)?;
    let (mut added, mut deleted) = (len, Id::ZERO);
    if kind != kind::STREAM {
        read_id(reader)?;
        deleted = read_id(reader)?;
        added = reader.number()?;
    }
    // redis-server counts beyond the greatest integer after XSETID with ENTRIESADDED.
    let added = i64::try_from(added).unwrap_or(i64::MAX);
    let is_set = stream.log.set_last(last, Some(added), Some(deleted));
    if len != stream.log.len() as u64 || is_set.is_err() {
        return Err(Unreadable::Content.into());
    }
    let mut before = None;
    for _ in 0..reader.number()? {
        let name = next_name(reader, &mut before)?;
        read_group(kind, &mut stream, name, reader, most)?;
        check_size(&stream, most)?;
    }
    if kind >= kind::STREAM_4 {
        skip_producers(reader)?;
    }
    Ok(stream)
}

/// Reads the state of XADD IDMP, which must not remember any entry. Its settings and counters mean nothing then.
fn skip_producers(reader: &mut Reader<'_>) -> Result<(), Refusal> {
    let (_duration, _size) = (reader.number()?, reader.number()?);
    for _ in 0..reader.number()? {
        reader.string()?;
        if reader.number()? > 0 {
            return Err(IDEMPOTENT);
        }
    }
    let (_added, _duplicates) = (reader.number()?, reader.number()?);
    Ok(())
}

fn check_size(stream: &Stream, most: usize) -> Result<(), Unreadable> {
    if stream.heap_bytes() > most { Err(Unreadable::TooLarge) } else { Ok(()) }
}

/// Checks the memory for so many strings of an entry: each takes much more than a short one in a listpack.
fn check_texts(count: i64, most: usize) -> Result<(), Unreadable> {
    let bytes = usize::try_from(count).unwrap_or(0).saturating_mul(size_of::<Text<'_>>());
    if bytes > most { Err(Unreadable::TooLarge) } else { Ok(()) }
}

fn read_entries(
    stream: &mut Stream,
    first: Id,
    bytes: &[u8],
    most: usize,
) -> Result<(), Unreadable> {
    let limits = BlockLimits { entries: ENTRIES, bytes: 4096 };
    let mut elements = packed::listpack(bytes)?;
    let mut next = || elements.next().unwrap_or(Err(Unreadable::Content));
    let int = |text: Text<'_>| parse_int(&text).ok_or(Unreadable::Content);
    let (count, deleted, names) = (int(next()?)?, int(next()?)?, int(next()?)?);
    check_texts(names, most)?;
    let names = (0..names).map(|_| next()).collect::<Result<Vec<_>, _>>()?;
    int(next()?)?;
    let mut texts = Vec::new();
    for _ in 0..count.saturating_add(deleted) {
        let (flags, ms, seq) = (int(next()?)?, int(next()?)?, int(next()?)?);
        let id =
            Id { ms: first.ms.wrapping_add_signed(ms), seq: first.seq.wrapping_add_signed(seq) };
        let is_same = flags & SAME_FIELDS != 0;
        let len = if is_same { names.len() as i64 } else { int(next()?)?.saturating_mul(2) };
        check_texts(len, most)?;
        texts.clear();
        for _ in 0..len {
            texts.push(next()?);
        }
        int(next()?)?;
        if flags & DELETED != 0 {
            continue;
        }
        // Names that the entries share are in the payload once, but in each of our blocks.
        let shared = if is_same { &names[..] } else { &[] };
        let fields = (0..shared.len() + texts.len()).map(|at| match is_same {
            true => &[shared, &texts][at % 2][at / 2][..],
            false => &texts[at][..],
        });
        let added = stream.log.add(NewId::Exactly(id), fields, 0, limits);
        added.map_err(|_| Unreadable::Content)?;
        check_size(stream, most)?;
    }
    Ok(())
}

/// Reads the name of a group or a consumer. Redis writes them in ascending order. Any other would take long to read if
/// there are many.
fn next_name<'a, 'b>(
    reader: &mut Reader<'a>,
    before: &'b mut Option<Text<'a>>,
) -> Result<&'b [u8], Unreadable> {
    let name = reader.string()?;
    if before.as_ref().is_some_and(|before| **before >= *name) {
        return Err(Unreadable::Content);
    }
    Ok(before.insert(name))
}

fn read_group(
    kind: u8,
    stream: &mut Stream,
    name: &[u8],
    reader: &mut Reader<'_>,
    most: usize,
) -> Result<(), Unreadable> {
    let last = read_id(reader)?;
    let read = match kind {
        // Servers before 7.0 did not count.
        kind::STREAM => stream.log.added_until(last),
        _ => Some(reader.number()? as i64).filter(|read| *read >= 0),
    };
    if !stream.add_group(name, last, read) {
        return Err(Unreadable::Content);
    }
    let mut pending = Vec::new();
    for _ in 0..reader.number()? {
        pending.push((read_raw_id(reader)?, reader.time()?, reader.number()?));
    }
    let find = |id: Id| {
        let at = pending.binary_search_by_key(&id, |(id, ..)| *id);
        at.map(|at| pending[at]).map_err(|_| Unreadable::Content)
    };
    let mut before = None;
    for _ in 0..reader.number()? {
        let (consumer, seen) = (next_name(reader, &mut before)?, reader.time()?);
        let active = if kind >= kind::STREAM_3 { reader.time()? } else { seen };
        // A consumer takes ten times as much memory as in the payload.
        check_size(stream, most)?;
        let mut group = stream.group_mut(name).ok_or(Unreadable::Content)?;
        if !group.add_consumer(consumer, seen, Some(active).filter(|&time| time != u64::MAX)) {
            return Err(Unreadable::Content);
        }
        for _ in 0..reader.number()? {
            let (id, time, count) = find(read_raw_id(reader)?)?;
            if !group.assign(consumer, id, time, count) {
                return Err(Unreadable::Content);
            }
        }
    }
    let mut group = stream.group_mut(name).ok_or(Unreadable::Content)?;
    for _ in 0..if kind >= kind::STREAM_5 { reader.number()? } else { 0 } {
        let (id, _, count) = find(read_raw_id(reader)?)?;
        if !group.assign_released(id, None, count) {
            return Err(Unreadable::Content);
        }
    }
    Ok(())
}

fn read_id(reader: &mut Reader<'_>) -> Result<Id, Unreadable> {
    Ok(Id { ms: reader.number()?, seq: reader.number()? })
}

fn read_raw_id(reader: &mut Reader<'_>) -> Result<Id, Unreadable> {
    let (ms, seq) = (reader.array()?, reader.array()?);
    Ok(Id { ms: u64::from_be_bytes(ms), seq: u64::from_be_bytes(seq) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a stream whose entries have the same field. The payload has its name once.
    fn payload(entries: i64, name: &[u8]) -> Vec<u8> {
        let mut list = Listpack::new(StreamFormat::Old);
        [entries, 0, 1].into_iter().for_each(|number| list.int(number));
        list.text(name);
        list.int(0);
        for seq in 0..entries {
            list.ints([SAME_FIELDS, 0, seq, seq]);
            list.int(4);
        }
        let (list, mut out) = (list.finish(), Vec::new());
        number(&mut out, 1);
        number(&mut out, 16);
        raw_id(&mut out, Id::new(1, 1));
        number(&mut out, list.len() as u64);
        out.extend_from_slice(&list);
        number(&mut out, entries as u64);
        let last = Id::new(1, entries as u64);
        [last, Id::new(1, 1), Id::ZERO].into_iter().for_each(|of| id(&mut out, of));
        number(&mut out, entries as u64);
        number(&mut out, 0);
        out
    }

    /// The bytes are those of Redis 7.0, and of Redis 8.8 and Valkey 9.1.
    #[test]
    fn both_forms_of_a_back_length_are_written_and_read() {
        for (len, old, new) in [
            (125, &b"\x7f"[..], &b"\x7f"[..]),
            (126, b"\x01\x80", b"\x01\x80"),
            (16_377, b"\x7f\xfe", b"\x7f\xfe"),
            (16_378, b"\x00\xff\xff", b"\x7f\xff"),
            (16_379, b"\x01\x80\x80", b"\x01\x80\x80"),
            (2_097_146, b"\x00\xff\xff\xff", b"\x7f\xff\xff"),
        ] {
            for (format, back_length) in [(StreamFormat::Old, old), (StreamFormat::New, new)] {
                let (mut list, text) = (Listpack::new(format), vec![b'x'; len]);
                list.text(&text);
                list.text(b"next");
                assert_eq!(list.has_two_forms, old != new);
                let mut bytes = list.finish();
                assert!(
                    bytes.ends_with(&[b"x", back_length, b"\x84next\x05\xff"].concat()),
                    "{len}"
                );
                let read = |bytes: &[u8]| -> Result<Vec<_>, _> {
                    packed::listpack(bytes)?.map(|text| text.map(|text| text.to_vec())).collect()
                };
                assert_eq!(read(&bytes), Ok(vec![text, b"next".to_vec()]));
                *bytes.iter_mut().nth_back(7).unwrap() ^= 1;
                assert_eq!(read(&bytes), Err(Unreadable::Content));
            }
        }
    }

    #[test]
    fn names_that_entries_share_count_for_each_copy() {
        let payload = payload(50, &[b'n'; 5000]);
        assert!(payload.len() < 6000);
        let read = |most| {
            let stream = read(kind::STREAM_2, &mut Reader::new(&payload), most)?;
            Ok((stream.log.len(), stream.heap_bytes() > 50 * 5000))
        };
        assert_eq!(read(1 << 20), Ok((50, true)));
        assert_eq!(read(100_000), Err(Unreadable::TooLarge));
    }

    /// Returns the payload of a stream, without its type.
    fn written(stream: &Stream) -> Vec<u8> {
        let mut out = Vec::new();
        write_spilling(&mut out, stream, (kind::STREAM_2, StreamFormat::Old), &mut |_| {});
        out.split_off(1)
    }

    #[test]
    fn many_short_fields_count_as_much_as_they_take() {
        let (mut stream, fields) = (Stream::new(), std::iter::repeat_n(&b"f"[..], 4000));
        let limits = BlockLimits { entries: ENTRIES, bytes: 4096 };
        stream.log.add(NewId::Exactly(Id::new(1, 1)), fields, 0, limits).unwrap();
        let payload = written(&stream);
        let read = |most| {
            let stream = read(kind::STREAM_2, &mut Reader::new(&payload), most)?;
            Ok((stream.log.len(), stream.heap_bytes() < 40_000))
        };
        assert_eq!(read(1 << 20), Ok((1, true)));
        assert_eq!(read(40_000), Err(Unreadable::TooLarge));
    }

    #[test]
    fn consumers_count_before_all_are_read() {
        let mut stream = Stream::new();
        stream.add_group(b"g", Id::ZERO, Some(0));
        for number in 0..2000u16 {
            let mut group = stream.group_mut(b"g").unwrap();
            assert!(group.add_consumer(&number.to_be_bytes(), 0, None));
        }
        let payload = written(&stream);
        assert!(payload.len() < 30_000 && stream.heap_bytes() > 150_000);
        let read = |payload, most| {
            let stream = read(kind::STREAM_2, &mut Reader::new(payload), most)?;
            Ok(stream.group(b"g").unwrap().consumers_len())
        };
        assert_eq!(read(&payload, 1 << 20), Ok(2000));
        assert_eq!(read(&payload[..payload.len() - 1], 100_000), Err(Unreadable::TooLarge));
    }

    #[test]
    fn the_number_of_entries_ever_added_has_a_limit() {
        let mut stream = Stream::new();
        let limits = BlockLimits { entries: ENTRIES, bytes: 4096 };
        stream.log.set_last(Id::new(1, 0), Some(i64::MAX), None).unwrap();
        let fields = [&b"name"[..], b"value"].into_iter();
        stream.log.add(NewId::Exactly(Id::new(2, 0)), fields, 0, limits).unwrap();
        let mut payload = written(&stream);
        let at = payload.windows(8).position(|bytes| bytes == i64::MAX.to_be_bytes()).unwrap();
        // redis-server counts on, and writes the next number.
        for number in [i64::MAX as u64, 1 << 63] {
            payload[at..at + 8].copy_from_slice(&number.to_be_bytes());
            let stream = read(kind::STREAM_2, &mut Reader::new(&payload), usize::MAX).unwrap();
            assert_eq!((stream.log.len(), stream.log.added()), (1, i64::MAX));
        }
    }

    #[test]
    fn names_must_be_in_order() {
        let (mut groups, mut consumers) = (Stream::new(), Stream::new());
        consumers.add_group(b"g", Id::ZERO, Some(0));
        for name in [b"y", b"z"] {
            assert!(groups.add_group(name, Id::ZERO, Some(0)));
            assert!(consumers.group_mut(b"g").unwrap().add_consumer(name, 0, None));
        }
        for (stream, len) in [(groups, 2), (consumers, 1)] {
            let mut payload = written(&stream);
            let read = |payload: &[u8]| {
                let stream = read(kind::STREAM_2, &mut Reader::new(payload), usize::MAX)?;
                Ok(stream.groups_len())
            };
            assert_eq!(read(&payload), Ok(len));
            for byte in &mut payload {
                *byte = match *byte {
                    b'y' => b'z',
                    b'z' => b'y',
                    other => other,
                };
            }
            assert_eq!(read(&payload), Err(Unreadable::Content));
        }
    }
}
