//! The layout of a snapshot file, which `docs/snapshots.md` describes: a header, frames, and the offset of the last
//! frame, the end mark.

use crate::journal;
use crate::script::Notice;
use anyhow::{Context, Result, ensure};
use bytes::{Buf, Bytes};
use std::io::{self, Read, Seek, SeekFrom, Write};
use twox_hash::XxHash3_64;

const MAGIC: &[u8; 8] = b"LARDSNAP";
const VERSION: u16 = 1;

/// The kinds of frames. The first frame has the versions, in every version of the format.
const VERSIONS: u8 = 0;
pub(super) const RECORDS: u8 = 1;
const LIBRARY: u8 = 2;
const END: u8 = 3;
/// The bytes of a frame besides its content: kind, length and checksum.
const FRAMING: u64 = 17;

/// What the end mark says about a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Summary {
    /// Its moment.
    pub(crate) unix_ms: u64,
    /// The number of keys, and the node's memory and limit, at about that moment.
    pub(crate) keys: u64,
    pub(crate) used_memory: u64,
    pub(crate) maxmemory: u64,
    /// For the next process of a member.
    pub(crate) note: Vec<u8>,
}

/// Returns whether a file that begins with these bytes is a snapshot.
pub(crate) fn is_snapshot(start: &[u8]) -> bool {
    start.starts_with(MAGIC)
}

/// The offset is included, so that a frame is not valid in another place.
fn checksum(offset: u64, kind: u8, content: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(offset << 8 | u64::from(kind), content)
}

pub(super) struct Writer<W> {
    out: W,
    offset: u64,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(mut out: W) -> io::Result<Self> {
        out.write_all(MAGIC)?;
        let mut writer = Writer { out, offset: MAGIC.len() as u64 };
        writer.frame(VERSIONS, [VERSION, journal::VERSION].map(u16::to_le_bytes).as_flattened())?;
        Ok(writer)
    }

    pub(super) fn frame(&mut self, kind: u8, content: &[u8]) -> io::Result<()> {
        let length = content.len() as u64;
        self.out.write_all(&[kind])?;
        self.out.write_all(&length.to_le_bytes())?;
        self.out.write_all(content)?;
        self.out.write_all(&checksum(self.offset, kind, content).to_le_bytes())?;
        self.offset += FRAMING + length;
        Ok(())
    }

    pub(super) fn library(&mut self, Notice { stamp, name, code }: &Notice) -> io::Result<()> {
        let numbers = [*stamp, name.len() as u64].map(u64::to_le_bytes);
        let code = code.as_deref().unwrap_or_default();
        self.frame(LIBRARY, &[numbers.as_flattened(), name.as_bytes(), code].concat())
    }

    /// Writes the end mark. Returns the size of the file.
    pub(super) fn end(mut self, summary: &Summary) -> io::Result<u64> {
        let numbers = [summary.unix_ms, summary.keys, summary.used_memory, summary.maxmemory];
        let offset = self.offset;
        self.frame(END, &[numbers.map(u64::to_le_bytes).as_flattened(), &summary.note].concat())?;
        self.out.write_all(&offset.to_le_bytes())?;
        self.out.flush()?;
        Ok(self.offset + 8)
    }
}

pub(super) enum Frame<'a> {
    /// A block of the journal.
    Records(&'a [u8]),
    /// A library of functions, or the removal of one.
    Library(Notice),
}

pub(super) struct Reader<R> {
    input: R,
    /// Where the next frame begins, and where those to be read end.
    pub(super) offset: u64,
    pub(super) end: u64,
    content: Vec<u8>,
}

impl<R: Read + Seek> Reader<R> {
    /// Checks the versions and the end mark.
    pub(super) fn open(mut input: R) -> Result<(Self, Summary)> {
        let mut magic = Vec::new();
        input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        ensure!(!magic.starts_with(b"REDIS"), "it is an RDB file, which `larder import` reads");
        ensure!(is_snapshot(&magic), "it is damaged, or no snapshot of Larder");
        let end = input.seek(SeekFrom::End(-8))?;
        let mut reader = Reader { input, offset: 0, end, content: Vec::new() };
        let mark = u64::from_le_bytes(reader.bytes()?);
        reader.seek(MAGIC.len() as u64)?;
        reader.check_versions()?;
        let first = reader.offset;
        let no_end = "it is damaged or cut short: its end mark is missing";
        ensure!((first..end).contains(&mark), no_end);
        reader.seek(mark)?;
        ensure!(reader.frame().context(no_end)? == END && reader.offset == end, no_end);
        let summary = summary(&reader.content).context(no_end)?;
        reader.seek(first)?;
        reader.end = mark;
        Ok((reader, summary))
    }

    fn check_versions(&mut self) -> Result<()> {
        ensure!(self.frame()? == VERSIONS && self.content.len() >= 4, damaged(0));
        let mut content = &self.content[..];
        let (file, records) = (content.get_u16_le(), content.get_u16_le());
        ensure!(
            file <= VERSION && records <= journal::VERSION,
            "a newer release of Larder has written it, in format {file}.{records}; this one reads up to {VERSION}.{}",
            journal::VERSION
        );
        Ok(())
    }

    /// Returns the next frame before the end mark.
    pub(super) fn next(&mut self) -> Result<Option<Frame<'_>>> {
        let offset = self.offset;
        if offset == self.end {
            return Ok(None);
        }
        let frame = match self.frame()? {
            RECORDS => Some(Frame::Records(&self.content)),
            LIBRARY => notice(&self.content).map(Frame::Library),
            _ => None,
        };
        frame.map(Some).with_context(|| damaged(offset))
    }

    /// Reads and checks the content of a frame. Returns its kind.
    fn frame(&mut self) -> Result<u8> {
        let offset = self.offset;
        let room = self.end.checked_sub(offset + FRAMING).with_context(|| damaged(offset))?;
        let ([kind], length) = (self.bytes()?, u64::from_le_bytes(self.bytes()?));
        ensure!(length <= room, damaged(offset));
        self.content.clear();
        self.input.by_ref().take(length).read_to_end(&mut self.content)?;
        let sum = u64::from_le_bytes(self.bytes()?);
        ensure!(sum == checksum(offset, kind, &self.content), damaged(offset));
        self.offset += FRAMING + length;
        Ok(kind)
    }

    fn seek(&mut self, offset: u64) -> io::Result<()> {
        self.offset = self.input.seek(SeekFrom::Start(offset))?;
        Ok(())
    }

    fn bytes<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes).map(|()| bytes)
    }
}

pub(super) fn damaged(offset: u64) -> String {
    format!("it is damaged in the frame at byte {offset}")
}

fn summary(mut content: &[u8]) -> Option<Summary> {
    let mut next = || content.try_get_u64_le().ok();
    let (unix_ms, keys, used_memory, maxmemory) = (next()?, next()?, next()?, next()?);
    Some(Summary { unix_ms, keys, used_memory, maxmemory, note: content.to_vec() })
}

fn notice(mut content: &[u8]) -> Option<Notice> {
    let (stamp, length) = (content.try_get_u64_le().ok()?, content.try_get_u64_le().ok()?);
    let (name, code) = content.split_at_checked(length.try_into().ok()?)?;
    let code = (!code.is_empty()).then(|| Bytes::copy_from_slice(code));
    Some(Notice { stamp, name: str::from_utf8(name).ok()?.to_owned(), code })
}

/// Reads any bytes as a file. Since they hardly have right checksums, also reads a file that has them in a frame.
#[cfg(any(test, fuzzing))]
#[cfg_attr(not(fuzzing), allow(unreachable_pub))]
pub fn fuzz(bytes: &[u8]) {
    drop(count_frames(bytes));
    let [kind, content @ ..] = bytes else { return };
    drop(summary(content));
    let mut file = Vec::new();
    let written = Writer::new(&mut file).and_then(|mut writer| {
        writer.frame(*kind, content)?;
        writer.end(&Summary::default())
    });
    assert_eq!(written.ok(), Some(file.len() as u64));
    assert!(count_frames(&file).is_ok() || *kind != RECORDS);
    // The same bytes behind a valid header.
    file.truncate(MAGIC.len() + FRAMING as usize + 4);
    drop(count_frames(&[&file, bytes].concat()));
}

#[cfg(any(test, fuzzing))]
fn count_frames(file: &[u8]) -> Result<usize> {
    let (mut reader, mut count) = (Reader::open(io::Cursor::new(file))?.0, 0);
    loop {
        let has_more = reader.next().map(|frame| frame.is_some());
        assert!(reader.content.capacity() <= 2 * file.len() + 64);
        if !has_more? {
            return Ok(count);
        }
        count += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let mut file = Vec::new();
        let mut writer = Writer::new(&mut file).unwrap();
        writer.frame(RECORDS, b"records").unwrap();
        writer.library(&Notice { stamp: 7, name: "lib".into(), code: None }).unwrap();
        let summary = Summary { unix_ms: 1, keys: 2, used_memory: 3, maxmemory: 4, note: vec![5] };
        writer.end(&summary).unwrap();
        assert_eq!(Reader::open(io::Cursor::new(&file)).unwrap().1, summary);
        assert_eq!(count_frames(&file).unwrap(), 2);
        for at in 0..file.len() {
            assert!(count_frames(&file[..at]).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut flipped = file.clone();
                flipped[at] ^= 1 << bit;
                assert!(count_frames(&flipped).is_err(), "bit {bit} of byte {at}");
                fuzz(&flipped[at..]);
            }
        }
    }
}
