//! One file of records.

use super::record::{self, HEADER_BYTES};
use super::status::Status;
use crate::filesystem::uncache;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};
use std::borrow::Cow;
use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

/// Direct I/O has offsets, lengths and buffers that are multiples of this.
const BLOCK_BYTES: usize = 4096;

/// One read or write has at most so many bytes, so that a large value needs no second buffer of its size.
const PIECE_BYTES: usize = 2 << 20;

/// A scan reads so many bytes at a time, or one longer record.
const SCAN_BYTES: usize = 1 << 20;

/// With more unreadable records whose keys are not evicted yet, all records of a segment count as unreadable.
const UNREADABLE_MAX: usize = 4096;

/// The place of a record in its segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Extent {
    pub(crate) offset: u32,
    pub(crate) len: u32,
}

/// A value with its key.
pub(crate) struct Record {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}

impl Record {
    /// Returns the number of bytes that the record takes in a file.
    pub(crate) fn size(&self) -> usize {
        record::size(&self.key, &self.value)
    }
}

/// The intact records in a part of a segment.
pub(crate) struct Scanned {
    pub(crate) records: Vec<(Extent, Record)>,
    /// Where the next part begins.
    pub(crate) next: usize,
}

/// Memory for direct I/O.
#[derive(Default)]
pub(super) struct Buffer(Vec<u8>);

impl Buffer {
    fn aligned(&mut self, len: usize) -> &mut [u8] {
        if self.0.len() < len + BLOCK_BYTES {
            self.0 = vec![0; len + BLOCK_BYTES];
        }
        let start = self.0.as_ptr().addr().next_multiple_of(BLOCK_BYTES) - self.0.as_ptr().addr();
        &mut self.0[start..start + len]
    }

    /// Frees the memory if there is more than this.
    pub(super) fn limit(&mut self, bytes: usize) {
        if self.0.len() > bytes {
            self.0 = Vec::new();
        }
    }
}

pub(crate) struct Segment {
    /// No other segment of the store has it while this one exists.
    pub(crate) number: u16,
    pub(super) path: PathBuf,
    file: File,
    /// The file system has not refused direct I/O.
    is_direct: AtomicBool,
    seed: u64,
    len: AtomicUsize,
    /// The size of the records that keys refer to.
    live: AtomicU64,
    /// The offsets of records that could not be read. They must stay unreadable until their keys are evicted: a standby
    /// that was told to drop such a key would otherwise not hear of its deletion.
    unreadable: Mutex<HashSet<u32>>,
    is_lost: AtomicBool,
    pub(crate) status: Arc<Status>,
}

impl Segment {
    pub(super) fn create(path: PathBuf, number: u16, status: Arc<Status>) -> io::Result<Self> {
        let file =
            File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        let (len, live, unreadable, is_lost) = Default::default();
        let (seed, is_direct) = (fastrand::u64(..), true.into());
        let segment =
            Segment { number, path, file, is_direct, seed, len, live, unreadable, is_lost, status };
        if fcntl_setfl(&segment.file, OFlags::DIRECT).is_err() {
            segment.use_page_cache();
        }
        Ok(segment)
    }

    fn use_page_cache(&self) {
        fcntl_setfl(&self.file, OFlags::empty()).ok();
        fadvise(&self.file, 0, None, Advice::Random).ok();
        self.is_direct.store(false, Relaxed);
    }

    /// Does a read or a write. A file system may accept the flag for direct I/O, and then refuse blocks of this size or
    /// alignment with EINVAL: see open(2).
    fn transfer(&self, mut call: impl FnMut(&File) -> io::Result<()>) -> io::Result<()> {
        let was_direct = self.is_direct.load(Relaxed);
        match call(&self.file) {
            Err(error) if was_direct && error.kind() == io::ErrorKind::InvalidInput => {
                self.use_page_cache();
                call(&self.file)
            }
            done => done,
        }
    }

    /// Returns the size of the file.
    pub(crate) fn bytes(&self) -> usize {
        self.len.load(Relaxed)
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live.load(Relaxed)
    }

    /// Notes that keys refer to more bytes of the segment, or to fewer.
    pub(crate) fn add_live(&self, bytes: i64) {
        // A decrease wraps around, which is a subtraction.
        self.live.fetch_add(bytes.cast_unsigned(), Relaxed);
        self.status.live_bytes.fetch_add(bytes.cast_unsigned(), Relaxed);
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.file.metadata().is_ok_and(|about| about.nlink() == 0)
    }

    pub(crate) fn is_unreadable(&self, extent: Extent) -> bool {
        self.is_lost.load(Relaxed) || self.unreadable.lock().contains(&extent.offset)
    }

    pub(super) fn note_unreadable(&self, extent: Extent) {
        let mut unreadable = self.unreadable.lock();
        if unreadable.len() < UNREADABLE_MAX {
            unreadable.insert(extent.offset);
        } else {
            self.is_lost.store(true, Relaxed);
        }
        self.status.needs_review.store(true, Relaxed);
    }

    /// Forgets an unreadable record whose key is evicted.
    pub(crate) fn forget(&self, extent: Extent) {
        self.unreadable.lock().remove(&extent.offset);
    }

    /// Makes all records count as unreadable.
    pub(crate) fn give_up(&self) {
        self.is_lost.store(true, Relaxed);
        self.status.needs_review.store(true, Relaxed);
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Relaxed)
    }

    fn seed_at(&self, offset: usize) -> u64 {
        self.seed.wrapping_add(offset as u64)
    }

    /// Appends records, and pads them to a whole block. After an error, nothing more may be appended.
    pub(super) fn append(
        &self,
        records: &[&Record],
        buffer: &mut Buffer,
    ) -> io::Result<Vec<Extent>> {
        let len = records.iter().map(|it| it.size()).sum::<usize>().next_multiple_of(BLOCK_BYTES);
        // A write that fails may have extended the file, too.
        let start = self.len.fetch_add(len, Relaxed);
        self.status.file_bytes.fetch_add(len as u64, Relaxed);
        let (out, mut extents) = (buffer.aligned(len.min(PIECE_BYTES)), Vec::new());
        // The offset of `out` in the file, and its filled part.
        let (mut offset, mut filled) = (start, 0);
        for one in records {
            extents.push(Extent { offset: (offset + filled) as u32, len: one.size() as u32 });
            let header = record::header(&one.key, &one.value, self.seed_at(offset + filled));
            for mut rest in [&header[..], &one.key, &one.value] {
                while !rest.is_empty() {
                    if filled == out.len() {
                        self.write_piece(out, offset)?;
                        (offset, filled) = (offset + filled, 0);
                    }
                    let part;
                    (part, rest) = rest.split_at(rest.len().min(out.len() - filled));
                    out[filled..filled + part.len()].copy_from_slice(part);
                    filled += part.len();
                }
            }
        }
        let last = &mut out[..filled.next_multiple_of(BLOCK_BYTES)];
        last[filled..].fill(0);
        self.write_piece(last, offset)?;
        Ok(extents)
    }

    fn write_piece(&self, blocks: &[u8], offset: usize) -> io::Result<()> {
        self.transfer(|file| file.write_all_at(blocks, offset as u64))?;
        if !self.is_direct.load(Relaxed) {
            // Only pages that are written can leave the page cache.
            self.file.sync_data()?;
            uncache(&self.file);
        }
        self.status.written_bytes.fetch_add(blocks.len() as u64, Relaxed);
        self.status.note_progress();
        Ok(())
    }

    fn read_piece<'b>(&self, range: Range<usize>, buffer: &'b mut Buffer) -> io::Result<&'b [u8]> {
        let start = range.start / BLOCK_BYTES * BLOCK_BYTES;
        let blocks = buffer.aligned(range.end.next_multiple_of(BLOCK_BYTES) - start);
        self.transfer(|file| file.read_exact_at(blocks, start as u64))?;
        if !self.is_direct.load(Relaxed) {
            let len = NonZeroU64::new(blocks.len() as u64);
            fadvise(&self.file, start as u64, len, Advice::DontNeed).ok();
        }
        Ok(&blocks[range.start - start..range.end - start])
    }

    /// Calls `progress` after each of several pieces.
    fn read_range<'b>(
        &self,
        range: Range<usize>,
        buffer: &'b mut Buffer,
        progress: &dyn Fn(),
    ) -> io::Result<Cow<'b, [u8]>> {
        if range.len() <= PIECE_BYTES {
            return self.read_piece(range, buffer).map(Cow::from);
        }
        let mut bytes = Vec::with_capacity(range.len());
        for start in range.clone().step_by(PIECE_BYTES) {
            bytes.extend_from_slice(
                self.read_piece(start..range.end.min(start + PIECE_BYTES), buffer)?,
            );
            progress();
        }
        Ok(bytes.into())
    }

    /// Returns the value of a record.
    pub(super) fn read(
        &self,
        extent: Extent,
        buffer: &mut Buffer,
        progress: &dyn Fn(),
    ) -> io::Result<Vec<u8>> {
        let (offset, len) = (extent.offset as usize, extent.len as usize);
        let (bytes, seed) =
            (self.read_range(offset..offset + len, buffer, progress)?, self.seed_at(offset));
        let parts = record::parts(&bytes, seed)
            .filter(|parts| parts.value.end == len && record::is_intact(&bytes, parts, seed))
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "wrong checksum"))?;
        Ok(match bytes {
            Cow::Borrowed(bytes) => bytes[parts.value].to_vec(),
            Cow::Owned(mut bytes) => {
                bytes.drain(..parts.value.start);
                // The store would keep the spare capacity without charging for it.
                bytes.shrink_to_fit();
                bytes
            }
        })
    }

    /// Reads the part that begins at an offset. If that fails, the part has no records.
    pub(super) fn scan(&self, from: usize, buffer: &mut Buffer) -> Scanned {
        let mut wanted = SCAN_BYTES;
        loop {
            let end = self.bytes().min(from + wanted);
            let read = self.read_range(from..end, buffer, &|| self.status.note_progress());
            let Ok(bytes) = read.map(|it| Bytes::from(it.into_owned())) else {
                self.status.read_errors.fetch_add(1, Relaxed);
                return Scanned { records: Vec::new(), next: end };
            };
            let (mut records, mut at) = (Vec::new(), 0);
            while at + HEADER_BYTES <= bytes.len() {
                let seed = self.seed_at(from + at);
                let parts = record::parts(&bytes[at..], seed);
                let Some(parts) = parts.filter(|it| from + at + it.value.end <= self.bytes())
                else {
                    at += 1;
                    continue;
                };
                let len = parts.value.end;
                if at + len > bytes.len() {
                    wanted = len;
                    break;
                }
                let whole = bytes.slice(at..at + len);
                if record::is_intact(&whole, &parts, seed) {
                    let record =
                        Record { key: whole.slice(parts.key), value: whole.slice(parts.value) };
                    records.push((Extent { offset: (from + at) as u32, len: len as u32 }, record));
                }
                at += len;
            }
            if end == self.bytes() {
                return Scanned { records, next: end };
            }
            if at > 0 {
                return Scanned { records, next: from + at };
            }
        }
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        // Somebody else may have deleted the file.
        drop(std::fs::remove_file(&self.path));
        self.status.file_bytes.fetch_sub(self.bytes() as u64, Relaxed);
    }
}
