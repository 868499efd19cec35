//! A file or pipe whose beginning can be looked at before it is read.

use crate::client::socket::reason;
use crate::dump::aof::has_commands;
use crate::dump::rdb::{Reader, Record};
use anyhow::{Result, anyhow};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read, Seek};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

/// So many bytes tell the format of a file.
pub(super) const HEAD_BYTES: u64 = 4096;

/// An open file.
pub(super) struct Input {
    pub(super) name: String,
    /// Its size, unless it is a pipe.
    pub(super) bytes: Option<u64>,
    pub(super) reader: BufReader<Chain<Cursor<Vec<u8>>, File>>,
}

impl Input {
    pub(super) fn head(&self) -> &[u8] {
        self.reader.get_ref().get_ref().0.get_ref()
    }

    /// Returns whether it begins with an RDB file.
    pub(super) fn has_rdb(&self) -> bool {
        self.head().starts_with(b"REDIS") || self.head().starts_with(b"VALKEY")
    }

    pub(super) fn rewind(&mut self) -> io::Result<()> {
        self.reader.consume(self.reader.buffer().len());
        let (head, file) = self.reader.get_mut().get_mut();
        // The chain has passed the head, so the file provides that too.
        head.set_position(head.get_ref().len() as u64);
        file.rewind()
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
        let reader = BufReader::with_capacity(256 << 10, Cursor::new(head).chain(file));
        Ok(Input { name: name.clone(), bytes: about.is_file().then_some(about.len()), reader })
    };
    open().map_err(|error| {
        let hint = if name.contains(':') { "; a server is given as redis://HOST:PORT" } else { "" };
        anyhow!("cannot open {name}: {}{hint}", reason(&error, Duration::ZERO))
    })
}
