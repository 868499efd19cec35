//! The file of `larder backup`: a snapshot of all nodes, with users and settings in front. It is written and read as a
//! stream, so its reader finds out only at the end that it is whole.

use super::format::{
    BACKUP_MAGIC, COMPRESSED, END, FRAMING, HEADER, Inflater, LENGTH, LIBRARY, RECORDS, Summary,
    VERSIONS, Writer, check_versions, checksum, damaged, notice, summary,
};
use crate::script::Notice;
use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read, Write};

/// Longer records follow a [`LENGTH`]: a part of a value is as long as its longest element.
const RECORDS_BYTES_MAX: u64 = 1 << 20;
/// No header or library is longer. Libraries come last, so a damaged length cannot make keys a part of one.
const TEXT_BYTES_MAX: u64 = 1 << 30;
const CUT_SHORT: &str = "it is cut short: the backup was interrupted, or not all of it was copied";

/// What a backup has before its keys.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Header {
    /// When it began, and the number of keys then.
    pub(crate) unix_ms: u64,
    pub(crate) keys: u64,
    /// As in an ACL file.
    pub(crate) users: String,
    pub(crate) settings: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) indexes: crate::search::Definitions,
}

/// Returns whether a file that begins with these bytes is a backup.
pub(crate) fn is_backup(start: &[u8]) -> bool {
    start.starts_with(BACKUP_MAGIC)
}

pub(crate) struct BackupWriter<W>(Writer<W>);

impl<W: Write> BackupWriter<W> {
    pub(crate) fn new(out: W, header: &Header) -> io::Result<Self> {
        let mut writer = Writer::of_backup(out)?;
        writer.frame(HEADER, &serde_json::to_vec(header)?)?;
        Ok(BackupWriter(writer))
    }

    /// Adds a block of a node's journal. The parts of a value must follow each other.
    pub(crate) fn records(&mut self, block: &[u8]) -> io::Result<()> {
        if block.len() as u64 > RECORDS_BYTES_MAX {
            self.0.frame(LENGTH, &(block.len() as u64).to_le_bytes())?;
        }
        self.0.records(block)
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }

    /// Ends the file, with the libraries and the number of keys at its moment.
    pub(crate) fn end(mut self, libraries: &[Notice], keys: u64, unix_ms: u64) -> io::Result<()> {
        libraries.iter().try_for_each(|notice| self.0.library(notice))?;
        self.0.end(&Summary { unix_ms, keys, ..Summary::default() }).map(drop)
    }
}

pub(crate) enum Item<'a> {
    Records(&'a [u8]),
    Library(Notice),
    /// The file is whole.
    End(Summary),
}

pub(crate) struct BackupReader<R> {
    input: R,
    /// The number of bytes so far.
    pub(crate) offset: u64,
    content: Vec<u8>,
    inflater: Inflater,
}

impl<R: BufRead> BackupReader<R> {
    pub(crate) fn open(input: R) -> Result<(Self, Header)> {
        let (content, inflater) = Default::default();
        let mut reader =
            BackupReader { input, offset: BACKUP_MAGIC.len() as u64, content, inflater };
        ensure!(is_backup(&reader.bytes::<8>()?), "it is no backup of Larder");
        ensure!(reader.frame(0)? == VERSIONS, damaged(0));
        check_versions(&reader.content)?;
        let offset = reader.offset;
        ensure!(reader.frame(0)? == HEADER, damaged(offset));
        let header =
            serde_json::from_slice(&reader.content).ok().with_context(|| damaged(offset))?;
        Ok((reader, header))
    }

    pub(crate) fn next(&mut self) -> Result<Item<'_>> {
        let offset = self.offset;
        let mut kind = self.frame(RECORDS_BYTES_MAX)?;
        if let (LENGTH, Ok(length)) = (kind, self.content[..].try_into()) {
            kind = self.frame(u64::from_le_bytes(length))?;
        }
        let item = match kind {
            RECORDS | COMPRESSED => self.inflater.block(kind, &self.content).map(Item::Records),
            LIBRARY => notice(&self.content).map(Item::Library),
            END => {
                ensure!(u64::from_le_bytes(self.bytes()?) == offset, damaged(offset));
                let is_over = self.input.read(&mut [0])? == 0;
                ensure!(is_over, "it goes on after its end at byte {}", self.offset + 8);
                summary(&self.content).map(Item::End)
            }
            _ => None,
        };
        item.with_context(|| damaged(offset))
    }

    /// Reads and checks the content of a frame, which may have so many bytes of records. Returns its kind.
    fn frame(&mut self, records_max: u64) -> Result<u8> {
        let offset = self.offset;
        let ([kind], length) = (self.bytes()?, u64::from_le_bytes(self.bytes()?));
        let most = match kind {
            RECORDS | COMPRESSED => records_max,
            HEADER | LIBRARY => TEXT_BYTES_MAX,
            _ => RECORDS_BYTES_MAX,
        };
        ensure!(length <= most, damaged(offset));
        self.content.clear();
        let mut content = self.input.by_ref().take(length);
        match kind {
            // JSON has no zero byte, but the next frame does. So reading ends there if the length is damaged.
            HEADER => content.read_until(0, &mut self.content)?,
            _ => content.read_to_end(&mut self.content)?,
        };
        let sum = u64::from_le_bytes(self.bytes()?);
        ensure!(sum == checksum(offset, kind, &self.content), damaged(offset));
        self.offset += FRAMING + length;
        Ok(kind)
    }

    fn bytes<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        match self.input.read_exact(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => bail!(CUT_SHORT),
            read => Ok(read.map(|()| bytes)?),
        }
    }
}

#[cfg(any(test, fuzzing))]
fn is_whole(file: &[u8]) -> bool {
    let Ok((mut reader, _)) = BackupReader::open(file) else { return false };
    loop {
        match reader.next() {
            Ok(Item::End(_)) => return true,
            Ok(_) => assert!(reader.content.capacity() <= 2 * file.len() + 64),
            Err(_) => return false,
        }
    }
}

/// Reads any bytes as a backup, as its header, and as what follows that.
#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(bytes: &[u8]) {
    is_whole(bytes);
    let mut file = Vec::new();
    assert!(Writer::of_backup(&mut file).and_then(|mut it| it.frame(HEADER, bytes)).is_ok());
    assert!(!is_whole(&file));
    file.clear();
    assert!(BackupWriter::new(&mut file, &Header::default()).is_ok());
    is_whole(&[&file, bytes].concat());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_length_is_noticed_before_that_much_is_read() {
        let mut file = Vec::new();
        let mut writer = BackupWriter::new(&mut file, &Header::default()).unwrap();
        writer.records(b"short").unwrap();
        writer.records(&vec![0; 5 << 20]).unwrap();
        writer.end(&[], 1, 2).unwrap();
        assert!(is_whole(&file));
        let at = file.windows(5).position(|it| it == b"short").unwrap();
        file[at - 6] ^= 0x40;
        let mut reader = BackupReader::open(&file[..]).unwrap().0;
        assert!(reader.next().is_err() && reader.content.capacity() < 1 << 20);
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let mut file = Vec::new();
        let mut writer = BackupWriter::new(&mut file, &Header::default()).unwrap();
        writer.records(b"records").unwrap();
        writer.records(&[7; 5000]).unwrap();
        writer.end(&[Notice { stamp: 7, name: "lib".into(), code: None }], 1, 2).unwrap();
        assert!(is_whole(&file) && !is_whole(&[&file[..], b"x"].concat()));
        for at in 0..file.len() {
            assert!(!is_whole(&file[..at]), "cut at {at}");
            for bit in 0..8 {
                let mut flipped = file.clone();
                flipped[at] ^= 1 << bit;
                assert!(!is_whole(&flipped), "bit {bit} of byte {at}");
            }
        }
    }
}
