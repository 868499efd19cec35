//! Reads what a snapshot or a log says of itself, without loading it.

use super::directory::is_log;
use super::format::{Frame, Mark, Reader, Rounds, Summary, is_snapshot};
use super::note;
use crate::journal::{Record, Records};
use anyhow::{Context, Result};
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const BUFFER_BYTES: usize = 256 << 10;

pub(super) fn failed(path: &Path) -> String {
    format!("cannot load {}", path.display())
}

/// Returns whether a file begins like a snapshot, whatever its name is.
pub(crate) fn is_snapshot_file(path: &Path) -> bool {
    let mut start = [0; 16];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && is_snapshot(&start)
}

/// What a file says of itself.
#[derive(Clone)]
pub(crate) struct Inspected {
    pub(crate) path: PathBuf,
    pub(crate) summary: Summary,
    /// Set if it is a log. After a load, only if the node has all its keys.
    pub(super) rounds: Option<Rounds>,
    /// Set if only this part is to be loaded.
    pub(super) prefix: Option<Prefix>,
}

/// The first bytes of a file. The file is kept open, since a running node may give its name to a newer one.
#[derive(Clone)]
pub(super) struct Prefix {
    pub(super) file: Arc<File>,
    pub(super) bytes: u64,
}

pub(super) fn input(path: &Path) -> Result<BufReader<File>> {
    Ok(BufReader::with_capacity(BUFFER_BYTES, File::open(path)?))
}

/// Reads the end of a snapshot, or checks a whole log.
pub(crate) fn inspect(path: &Path) -> Result<Inspected> {
    let inspect = || {
        if !is_log(path) {
            return anyhow::Ok((Reader::open(input(path)?)?.1, None));
        }
        let rounds = Reader::open_log(input(path)?, || {
            crate::stats::progress::note("checking the append-only file")
        })?
        .1;
        Ok((summary_of(&rounds), Some(rounds)))
    };
    let (summary, rounds) = inspect().with_context(|| failed(path))?;
    Ok(Inspected { path: path.to_owned(), summary, rounds, prefix: None })
}

/// Describes a log as of its last round.
pub(super) fn summary_of(rounds: &Rounds) -> Summary {
    let Mark { unix_ms, used_memory, maxmemory, .. } = rounds.last;
    Summary { unix_ms, keys: 0, used_memory, maxmemory, note: note::join(&rounds.pieces) }
}

/// Checks all frames of a snapshot. Those of a log are checked already.
pub(crate) fn verify(file: &Inspected) -> Result<()> {
    let verify = || {
        let mut reader = Reader::open(input(&file.path)?)?.0;
        while reader.next()?.is_some() {}
        anyhow::Ok(())
    };
    if file.rounds.is_some() { Ok(()) } else { verify().with_context(|| failed(&file.path)) }
}

/// Returns whether a file can be read, and has never had a key or a function.
pub(crate) fn is_blank(path: &Path) -> bool {
    let is_blank = || {
        let mut reader = match is_log(path) {
            true => Reader::reopen_log(input(path)?, &Reader::open_log(input(path)?, || {})?.1)?,
            false => Reader::open(input(path)?)?.0,
        };
        let is_empty = |record: Result<Record<'_>, _>| {
            matches!(record, Ok(Record::Time(_) | Record::Flush(_) | Record::Swap(..)))
        };
        while let Some(frame) = reader.next()? {
            match frame {
                Frame::Records(block) if !Records(block).all(is_empty) => return Ok(false),
                Frame::Library(_) => return Ok(false),
                _ => {}
            }
        }
        anyhow::Ok(true)
    };
    is_blank().unwrap_or(false)
}
