//! A file or pipe whose bytes can be looked at before they are read.

use super::spool::nameless_file;
use crate::client::socket::reason;
use crate::dump::aof::has_commands;
use crate::dump::peek::Peek;
use crate::dump::rdb::{Reader, Record};
use anyhow::{Result, anyhow};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// So many bytes tell the format of a file.
pub(super) const HEAD_BYTES: u64 = 4096;
const BUFFER_BYTES: usize = 256 << 10;

/// An open file.
pub(super) struct Input {
    pub(super) name: String,
    /// Its size, unless it is a pipe.
    pub(super) bytes: Option<u64>,
    pub(super) reader: Stream,
}

/// The bytes of a file or pipe.
pub(super) struct Stream {
    /// The head, and the rest.
    source: Chain<Cursor<Vec<u8>>, BufReader<File>>,
    is_pipe: bool,
    /// A temporary file with the next bytes, which were taken from a pipe to look ahead.
    taken: Option<BufReader<File>>,
}

impl Read for Stream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.consume(count);
        Ok(count)
    }
}

impl BufRead for Stream {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.taken.take_if(|taken| taken.fill_buf().is_ok_and(<[u8]>::is_empty));
        match &mut self.taken {
            Some(taken) => taken.fill_buf(),
            None => self.source.fill_buf(),
        }
    }

    fn consume(&mut self, count: usize) {
        match &mut self.taken {
            Some(taken) => taken.consume(count),
            None => self.source.consume(count),
        }
    }
}

impl Peek for Stream {
    fn peek_at(&mut self, ahead: u64, len: u64) -> Option<Vec<u8>> {
        if !self.is_pipe {
            return self.source.get_mut().1.peek_at(ahead, len);
        }
        let taken = match &mut self.taken {
            Some(taken) => taken,
            none => none.insert(BufReader::with_capacity(BUFFER_BYTES, nameless_file().ok()?)),
        };
        let goal = ahead.saturating_add(taken.stream_position().ok()? + len);
        let mut size = taken.get_ref().metadata().ok()?.len();
        while size < goal
            && let arrived @ [_, ..] = self.source.fill_buf().ok()?
        {
            // Only what is written is consumed, so a full disk loses nothing.
            let count = taken.get_ref().write_at(arrived, size).ok()?;
            self.source.consume(count);
            size += count as u64;
        }
        taken.peek_at(ahead, len)
    }
}

impl Input {
    pub(super) fn head(&self) -> &[u8] {
        self.reader.source.get_ref().0.get_ref()
    }

    /// Returns whether it begins with an RDB file.
    pub(super) fn has_rdb(&self) -> bool {
        self.head().starts_with(b"REDIS") || self.head().starts_with(b"VALKEY")
    }

    pub(super) fn rewind(&mut self) -> io::Result<()> {
        self.reader.source.get_mut().1.rewind()
    }

    pub(super) fn is_aof(&self) -> bool {
        let Ok(mut reader) = Reader::new(self.head()) else { return has_commands(self.head()) };
        std::iter::from_fn(|| reader.next().ok()?)
            .any(|record| matches!(record, Record::Preamble { .. }))
    }
}

/// Opens a file; `-` is standard input.
pub(super) fn open(path: &Path) -> Result<Input> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let open = || {
        let file = if is_stdin {
            io::stdin().as_fd().try_clone_to_owned()?.into()
        } else {
            File::open(path)?
        };
        let (about, mut head) = (file.metadata()?, Vec::new());
        (&file).take(HEAD_BYTES).read_to_end(&mut head)?;
        let mut head = Cursor::new(head);
        if about.is_file() {
            // Unlike a pipe, a file can provide its head again. Its position is then that of the reader.
            (&file).seek_relative(-(head.seek(SeekFrom::End(0))? as i64))?;
        }
        let source = head.chain(BufReader::with_capacity(BUFFER_BYTES, file));
        let reader = Stream { source, is_pipe: !about.is_file(), taken: None };
        Ok(Input { name: name.clone(), bytes: about.is_file().then_some(about.len()), reader })
    };
    open().map_err(|error| {
        let hint = if name.contains(':') { "; a server is given as redis://HOST:PORT" } else { "" };
        anyhow!("cannot open {name}: {}{hint}", reason(&error, Duration::ZERO))
    })
}
