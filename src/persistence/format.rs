//! The layout of a snapshot file, which `docs/architecture/replication.md` describes: a header, frames, and the offset of the last
//! frame, the end mark. A log is such a file without an end mark, in which rounds end with a [`Mark`].

use crate::journal;
use crate::script::Notice;
use crate::state::durability::replication::{Frames, Subject};
use anyhow::{Context, Result, ensure};
use bytes::{Buf, Bytes};
use std::hash::Hasher;
use std::io::{self, Read, Seek, SeekFrom, Write};
use twox_hash::XxHash3_64;
use zstd::bulk::{Compressor, Decompressor};

const MAGIC: &[u8; 8] = b"LARDSNAP";
/// A backup has the same frames.
pub(super) const BACKUP_MAGIC: &[u8; 8] = b"LARDBKUP";
/// The version of files without marks and compressed records, and that of all others.
const PLAIN_VERSION: u16 = 1;
const VERSION: u16 = 2;

/// The kinds of frames. The first frame has the versions, in every version of the format.
pub(super) const VERSIONS: u8 = 0;
pub(super) const RECORDS: u8 = 1;
pub(super) const LIBRARY: u8 = 2;
pub(super) const END: u8 = 3;
const MARK: u8 = 4;
const NOTE: u8 = 5;
/// The second frame of a backup.
pub(super) const HEADER: u8 = 6;
/// In a backup, before long records: their length, which is thus checked before they are read.
pub(super) const LENGTH: u8 = 7;
/// Records as a zstd frame.
pub(super) const COMPRESSED: u8 = 8;
/// Longer records are not compressed.
const COMPRESSED_BYTES_MAX: usize = 1 << 20;
/// Nor are shorter ones: they take one page of the disk either way, and a client may be waiting for them.
const COMPRESSED_BYTES_MIN: usize = 4 << 10;
/// The lowest level at which zstd finds repetitions across the longest frame.
const LEVEL: i32 = 2;
const MARK_BYTES: u64 = 40;
/// Bytes that may be damaged are read so many at a time.
const WINDOW_BYTES: u64 = 1 << 20;
/// The bytes of a frame besides its content: kind, length and checksum.
pub(super) const FRAMING: u64 = 17;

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

/// The end of a round of a log. The records before it give a state that the node had between two requests.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Mark {
    /// Random, and the same in the whole file. After a power cut, its end may have blocks of a deleted one.
    pub(super) log: u64,
    /// How many bytes of the file had been synced before it was written.
    pub(super) synced: u64,
    pub(super) unix_ms: u64,
    pub(super) used_memory: u64,
    pub(super) maxmemory: u64,
}

/// The rounds of a log that are whole.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Rounds {
    pub(super) last: Mark,
    /// The pieces of a member's note, as of the last one.
    pub(super) pieces: Frames,
    /// Where the first one ends, which has all keys, and where the last one does.
    pub(super) base_bytes: u64,
    pub(super) bytes: u64,
}

/// Returns whether a file that begins with these bytes is a snapshot.
pub(crate) fn is_snapshot(start: &[u8]) -> bool {
    start.starts_with(MAGIC)
}

/// The offset is included, so that a frame is not valid in another place.
fn seed(offset: u64, kind: u8) -> u64 {
    offset << 8 | u64::from(kind)
}

pub(super) fn checksum(offset: u64, kind: u8, content: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(seed(offset, kind), content)
}

/// Writes frames. To compress, it gathers blocks of records into batches. Values such as web pages shrink in memory because
/// a dictionary has what they share; a frame must contain that once, so it shrinks as much only if it has many of them.
pub(super) struct Writer<W> {
    out: W,
    offset: u64,
    /// Set if records are compressed.
    compressor: Option<Compressor<'static>>,
    /// The records that wait for more.
    batch: Vec<u8>,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(out: W, compresses: bool) -> io::Result<Self> {
        Self::begin(out, MAGIC, if compresses { VERSION } else { PLAIN_VERSION }, compresses)
    }

    pub(super) fn of_log(out: W, compresses: bool) -> io::Result<Self> {
        Self::begin(out, MAGIC, VERSION, compresses)
    }

    pub(super) fn of_backup(out: W) -> io::Result<Self> {
        Self::begin(out, BACKUP_MAGIC, VERSION, true)
    }

    /// Continues a log of this size.
    pub(super) fn behind(out: W, offset: u64, compresses: bool) -> io::Result<Self> {
        let compressor = compresses.then(|| Compressor::new(LEVEL)).transpose()?;
        Ok(Writer { out, offset, compressor, batch: Vec::new() })
    }

    /// Returns the size of the file, without the open batch.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    fn begin(mut out: W, magic: &[u8; 8], version: u16, compresses: bool) -> io::Result<Self> {
        out.write_all(magic)?;
        let mut writer = Self::behind(out, MAGIC.len() as u64, compresses)?;
        writer.frame(VERSIONS, [version, journal::VERSION].map(u16::to_le_bytes).as_flattened())?;
        Ok(writer)
    }

    pub(super) fn frame(&mut self, kind: u8, content: &[u8]) -> io::Result<()> {
        self.end_batch()?;
        let length = content.len() as u64;
        self.out.write_all(&[kind])?;
        self.out.write_all(&length.to_le_bytes())?;
        self.out.write_all(content)?;
        self.out.write_all(&checksum(self.offset, kind, content).to_le_bytes())?;
        self.offset += FRAMING + length;
        Ok(())
    }

    /// Adds a block of the journal.
    pub(super) fn records(&mut self, block: &[u8]) -> io::Result<()> {
        if self.compressor.is_none() || block.len() > COMPRESSED_BYTES_MAX {
            return self.frame(RECORDS, block);
        }
        // Batches grow with the file. Otherwise a small file would be one frame, and lose all its keys to any damage.
        let bytes_max =
            self.offset.clamp(4 * COMPRESSED_BYTES_MIN as u64, COMPRESSED_BYTES_MAX as u64);
        if (self.batch.len() + block.len()) as u64 > bytes_max {
            self.end_batch()?;
        }
        self.batch.extend_from_slice(block);
        Ok(())
    }

    /// Writes the records that wait.
    pub(super) fn end_batch(&mut self) -> io::Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let batch = std::mem::take(&mut self.batch);
        let compressor = self.compressor.as_mut().filter(|_| batch.len() >= COMPRESSED_BYTES_MIN);
        match compressor.map(|it| it.compress(&batch)).transpose()? {
            Some(frame) if frame.len() < batch.len() => self.frame(COMPRESSED, &frame),
            _ => self.frame(RECORDS, &batch),
        }
    }

    pub(super) fn library(&mut self, Notice { stamp, name, code }: &Notice) -> io::Result<()> {
        let numbers = [*stamp, name.len() as u64].map(u64::to_le_bytes);
        let code = code.as_deref().unwrap_or_default();
        self.frame(LIBRARY, &[numbers.as_flattened(), name.as_bytes(), code].concat())
    }

    /// Replaces a piece of a log's note. An empty one is removed.
    pub(super) fn piece(&mut self, (kind, id, place): Subject, piece: &[u8]) -> io::Result<()> {
        self.frame(NOTE, &[&[kind, place][..], &id.to_le_bytes(), piece].concat())
    }

    /// Ends a round, and passes it to the system.
    pub(super) fn mark(&mut self, mark: Mark) -> io::Result<()> {
        let numbers = [mark.log, mark.synced, mark.unix_ms, mark.used_memory, mark.maxmemory];
        self.frame(MARK, numbers.map(u64::to_le_bytes).as_flattened())?;
        self.out.flush()
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.end_batch()?;
        self.out.flush()
    }

    /// Writes the end mark. Returns the size of the file.
    pub(super) fn end(mut self, summary: &Summary) -> io::Result<u64> {
        let numbers = [summary.unix_ms, summary.keys, summary.used_memory, summary.maxmemory];
        self.end_batch()?;
        let offset = self.offset;
        self.frame(END, &[numbers.map(u64::to_le_bytes).as_flattened(), &summary.note].concat())?;
        self.out.write_all(&offset.to_le_bytes())?;
        self.out.flush()?;
        Ok(self.offset + 8)
    }
}

/// Decompresses the records of a file.
#[derive(Default)]
pub(super) struct Inflater {
    decompressor: Decompressor<'static>,
    block: Vec<u8>,
}

impl Inflater {
    /// Returns the records in a frame, or `None` if it has none or is invalid.
    pub(super) fn block<'a>(&'a mut self, kind: u8, frame: &'a [u8]) -> Option<&'a [u8]> {
        if kind != COMPRESSED {
            return (kind == RECORDS).then_some(frame);
        }
        self.block.clear();
        self.block.reserve_exact(COMPRESSED_BYTES_MAX);
        self.decompressor.decompress_to_buffer(frame, &mut self.block).ok()?;
        Some(&self.block)
    }
}

pub(super) enum Frame<'a> {
    /// A block of the journal.
    Records(&'a [u8]),
    /// A library of functions, or the removal of one.
    Library(Notice),
    /// A mark, or a piece of the note.
    Other,
}

/// What a scan passes.
#[derive(Clone, Copy)]
pub(super) enum Seen<'a> {
    Frame {
        offset: u64,
        kind: u8,
        content: &'a [u8],
    },
    /// A round has ended.
    Round(&'a Rounds),
}

/// The result of a scan.
pub(super) struct Scanned {
    pub(super) rounds: Option<Rounds>,
    /// Where the valid frames end.
    pub(super) valid: u64,
}

pub(super) struct Reader<R> {
    input: R,
    /// Where the next frame begins, and where those to be read end.
    pub(super) offset: u64,
    pub(super) end: u64,
    content: Vec<u8>,
    inflater: Inflater,
}

impl<R: Read + Seek> Reader<R> {
    /// Checks the versions and the end mark.
    pub(super) fn open(input: R) -> Result<(Self, Summary)> {
        let mut reader = Self::begin(input)?;
        let (first, end) = (reader.offset, reader.end - 8);
        reader.seek(end)?;
        reader.end = end;
        let mark = u64::from_le_bytes(reader.bytes()?);
        let no_end = "it is damaged or cut short: its end mark is missing";
        ensure!((first..end).contains(&mark), no_end);
        reader.seek(mark)?;
        ensure!(reader.frame().context(no_end)? == END && reader.offset == end, no_end);
        let summary = summary(&reader.content).context(no_end)?;
        reader.seek(first)?;
        reader.end = mark;
        Ok((reader, summary))
    }

    /// Checks a whole log. What follows its last whole round is left out, unless it had been synced.
    pub(super) fn open_log(input: R, mut progress: impl FnMut()) -> Result<(Self, Rounds)> {
        let mut reader = Self::begin(input)?;
        let first = reader.offset;
        let Scanned { rounds, valid } = reader.scan(|_| progress())?;
        // A log gets its name only when its first round is synced.
        let rounds = rounds.with_context(|| damaged(valid))?;
        let later = reader.last_mark(valid, rounds.last.log)?;
        ensure!(later.is_none_or(|mark| mark.synced <= valid), damaged(valid));
        reader.seek(first)?;
        reader.end = rounds.bytes;
        Ok((reader, rounds))
    }

    /// Checks frames until one is invalid, or the file ends.
    pub(super) fn scan(&mut self, mut see: impl FnMut(Seen<'_>)) -> Result<Scanned> {
        let mut rounds = None::<Rounds>;
        let mut changed = Vec::new();
        let valid = loop {
            let offset = self.offset;
            match self.frame() {
                Ok(MARK) => {
                    let is_own =
                        |mark: &Mark| rounds.as_ref().is_none_or(|it| it.last.log == mark.log);
                    let Some(last) = mark(&self.content).filter(is_own) else { break offset };
                    let (base_bytes, mut pieces) = rounds
                        .map_or((self.offset, Frames::new()), |it| (it.base_bytes, it.pieces));
                    pieces.extend(changed.drain(..));
                    pieces.retain(|_, piece| !piece.is_empty());
                    rounds = Some(Rounds { last, pieces, base_bytes, bytes: self.offset });
                    rounds.iter().for_each(|rounds| see(Seen::Round(rounds)));
                }
                Ok(NOTE) => match piece(&self.content) {
                    Some((subject, piece)) => changed.push((subject, piece.into())),
                    None => break offset,
                },
                Ok(kind) => see(Seen::Frame { offset, kind, content: &self.content }),
                Err(error) if error.is::<io::Error>() => return Err(error),
                Err(_) => break offset,
            }
        };
        Ok(Scanned { rounds, valid })
    }

    /// Opens the first bytes of a file, which have been checked.
    pub(super) fn reopen(mut input: R, bytes: u64) -> Result<Self> {
        input.rewind()?;
        Ok(Reader { end: bytes, ..Self::begin(input)? })
    }

    /// Opens a log that has been checked.
    pub(super) fn reopen_log(input: R, rounds: &Rounds) -> Result<Self> {
        Self::reopen(input, rounds.bytes)
    }

    /// Returns the last mark of a log behind damage at an offset. It says whether the damaged bytes had been synced.
    pub(super) fn last_mark(&mut self, offset: u64, log: u64) -> Result<Option<Mark>> {
        let head = [&[MARK][..], &MARK_BYTES.to_le_bytes(), &log.to_le_bytes()].concat();
        let mut window = Vec::new();
        for number in (0..(self.end - offset).div_ceil(WINDOW_BYTES)).rev() {
            let start = offset + number * WINDOW_BYTES;
            self.seek(start)?;
            window.clear();
            self.input.by_ref().take(WINDOW_BYTES + head.len() as u64).read_to_end(&mut window)?;
            for at in memchr::memmem::rfind_iter(&window, &head) {
                self.seek(start + at as u64)?;
                if self.frame().is_ok() {
                    return Ok(mark(&self.content));
                }
            }
        }
        Ok(None)
    }

    /// Checks the header.
    pub(super) fn begin(mut input: R) -> Result<Self> {
        let mut magic = Vec::new();
        input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        ensure!(!magic.starts_with(b"REDIS"), "it is an RDB file, which `larder import` reads");
        ensure!(is_snapshot(&magic), "it is damaged, or no snapshot of Larder");
        let end = input.seek(SeekFrom::End(0))?;
        let (content, inflater) = Default::default();
        let mut reader = Reader { input, offset: 0, end, content, inflater };
        reader.seek(MAGIC.len() as u64)?;
        ensure!(reader.frame()? == VERSIONS, damaged(0));
        check_versions(&reader.content)?;
        Ok(reader)
    }

    /// Returns the next frame before the end mark.
    pub(super) fn next(&mut self) -> Result<Option<Frame<'_>>> {
        let offset = self.offset;
        if offset == self.end {
            return Ok(None);
        }
        let frame = match self.frame()? {
            kind @ (RECORDS | COMPRESSED) => {
                self.inflater.block(kind, &self.content).map(Frame::Records)
            }
            LIBRARY => notice(&self.content).map(Frame::Library),
            MARK | NOTE => Some(Frame::Other),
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
        if length > WINDOW_BYTES {
            self.check_ahead(kind, length)?;
        }
        self.content.clear();
        self.input.by_ref().take(length).read_to_end(&mut self.content)?;
        let sum = u64::from_le_bytes(self.bytes()?);
        ensure!(sum == checksum(offset, kind, &self.content), damaged(offset));
        self.offset += FRAMING + length;
        Ok(kind)
    }

    /// Checks the content of a long frame piece by piece, and goes back. With a damaged length, it might not fit into memory.
    fn check_ahead(&mut self, kind: u8, length: u64) -> Result<()> {
        let mut hasher = XxHash3_64::with_seed(seed(self.offset, kind));
        for done in (0..length).step_by(WINDOW_BYTES as usize) {
            self.content.resize(WINDOW_BYTES.min(length - done) as usize, 0);
            self.input.read_exact(&mut self.content)?;
            hasher.write(&self.content);
        }
        ensure!(u64::from_le_bytes(self.bytes()?) == hasher.finish(), damaged(self.offset));
        Ok(self.input.seek_relative(-(length as i64 + 8))?)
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

/// Checks the first frame of a file.
pub(super) fn check_versions(mut content: &[u8]) -> Result<()> {
    ensure!(content.len() >= 4, damaged(0));
    let (file, records) = (content.get_u16_le(), content.get_u16_le());
    ensure!(file <= VERSION && records <= journal::VERSION, NewerFormat { file, records });
    Ok(())
}

/// The error for a file that is not damaged, and that the release which wrote it can still load.
#[derive(Debug)]
pub(super) struct NewerFormat {
    file: u16,
    records: u16,
}

impl std::fmt::Display for NewerFormat {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (NewerFormat { file, records }, known) = (self, journal::VERSION);
        write!(
            out,
            "a newer release of Larder has written it, in format {file}.{records}; this one reads up to {VERSION}.{known}"
        )
    }
}

pub(super) fn damaged(offset: u64) -> String {
    format!("it is damaged in the frame at byte {offset}")
}

pub(super) fn summary(mut content: &[u8]) -> Option<Summary> {
    let mut next = || content.try_get_u64_le().ok();
    let (unix_ms, keys, used_memory, maxmemory) = (next()?, next()?, next()?, next()?);
    Some(Summary { unix_ms, keys, used_memory, maxmemory, note: content.to_vec() })
}

fn mark(mut content: &[u8]) -> Option<Mark> {
    let mut next = || content.try_get_u64_le().ok();
    let (log, synced, unix_ms) = (next()?, next()?, next()?);
    Some(Mark { log, synced, unix_ms, used_memory: next()?, maxmemory: next()? })
}

fn piece(content: &[u8]) -> Option<(Subject, &[u8])> {
    let (&[kind, place, id @ ..], piece) = content.split_first_chunk::<10>()?;
    Some(((kind, u64::from_le_bytes(id), place), piece))
}

pub(super) fn notice(mut content: &[u8]) -> Option<Notice> {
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
    super::backup::fuzz(bytes);
    drop(Reader::open_log(io::Cursor::new(bytes), || ()));
    let [kind, content @ ..] = bytes else { return };
    drop(summary(content));
    let mut file = Vec::new();
    let written = Writer::new(&mut file, true).and_then(|mut writer| {
        writer.frame(*kind, content)?;
        writer.end(&Summary::default())
    });
    assert_eq!(written.ok(), Some(file.len() as u64));
    assert!(count_frames(&file).is_ok() || *kind != RECORDS);
    // The same bytes behind a valid header.
    file.truncate(MAGIC.len() + FRAMING as usize + 4);
    drop(count_frames(&[&file, bytes].concat()));
    // Behind a synced round, they are cut off.
    let offset = file.len() as u64;
    let mark = Mark { log: 7, ..Mark::default() };
    assert!(Writer::behind(&mut file, offset, false).and_then(|mut it| it.mark(mark)).is_ok());
    let log = Reader::open_log(io::Cursor::new([&file, bytes].concat()), || ());
    assert!(log.is_ok_and(|(_, rounds)| rounds.bytes == file.len() as u64));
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

    /// Returns a log of four rounds, of which two are known to be synced, and where each ends.
    fn log() -> (Vec<u8>, Vec<u64>) {
        let (mut file, mut ends) = (Vec::new(), Vec::new());
        let mut writer = Writer::of_log(&mut file, true).unwrap();
        for round in 0..4 {
            writer.frame(RECORDS, b"records").unwrap();
            let synced = ends.get(round.clamp(1, 2) - 1).copied().unwrap_or(0);
            writer.mark(Mark { log: 7, synced, ..Mark::default() }).unwrap();
            ends.push(writer.offset());
        }
        (file, ends)
    }

    #[test]
    fn damage_to_a_log_is_cut_off_only_where_it_was_not_synced() {
        let (file, ends) = log();
        let open =
            |file: &[u8]| Reader::open_log(io::Cursor::new(file), || ()).ok().map(|it| it.1.bytes);
        assert_eq!(open(&file), Some(ends[3]));
        for at in 0..file.len() {
            let whole = ends.iter().copied().rfind(|&end| end <= at as u64);
            assert_eq!(open(&file[..at]), whole, "cut at {at}");
            let mut flipped = file.clone();
            flipped[at] ^= 4;
            assert_eq!(open(&flipped), whole.filter(|&end| end >= ends[1]), "byte {at}");
        }
    }

    #[test]
    fn a_round_of_another_log_is_cut_off() {
        let (mut file, ends) = log();
        let other = Mark { log: 8, synced: u64::MAX, ..Mark::default() };
        Writer::behind(&mut file, ends[3], true).unwrap().mark(other).unwrap();
        assert_eq!(Reader::open_log(io::Cursor::new(&file), || ()).unwrap().1.bytes, ends[3]);
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let mut file = Vec::new();
        let mut writer = Writer::new(&mut file, true).unwrap();
        writer.records(b"records").unwrap();
        writer.records(&[7; 5000]).unwrap();
        writer.library(&Notice { stamp: 7, name: "lib".into(), code: None }).unwrap();
        let summary = Summary { unix_ms: 1, keys: 2, used_memory: 3, maxmemory: 4, note: vec![5] };
        writer.end(&summary).unwrap();
        assert_eq!(Reader::open(io::Cursor::new(&file)).unwrap().1, summary);
        assert_eq!(count_frames(&file).unwrap(), 2);
        assert!(file.len() < 300);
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
