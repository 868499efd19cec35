//! A queue of bytes in temporary files. A source drops a replica that reads too slowly, so one thread takes whatever it
//! sends, however far the target lags.

use crate::dump::peek::Peek;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::time::Duration;

/// The space of a file is freed when all of it has been read.
const FILE_BYTES: u64 = 256 << 20;

#[derive(Default)]
pub(super) struct Spool {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    files: VecDeque<File>,
    /// Numbers of bytes since the beginning.
    written: u64,
    read: u64,
    /// Why nothing more will be written.
    end: Option<String>,
}

impl State {
    fn is_idle(&mut self) -> bool {
        self.read == self.written && self.end.is_none()
    }
}

impl Spool {
    pub(super) fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state.lock();
        while !bytes.is_empty() {
            let at = state.written % FILE_BYTES;
            if at == 0 {
                state.files.push_back(nameless_file()?);
            }
            let (first, rest) = bytes.split_at(bytes.len().min((FILE_BYTES - at) as usize));
            state.files[state.files.len() - 1].write_all_at(first, at)?;
            state.written += first.len() as u64;
            bytes = rest;
        }
        self.changed.notify_one();
        Ok(())
    }

    /// Makes reads fail with this text after the last byte.
    pub(super) fn close(&self, why: String) {
        self.state.lock().end = Some(why);
        self.changed.notify_one();
    }

    /// Waits until a read would not block. Returns whether that is so.
    pub(super) fn wait(&self, most: Duration) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, State::is_idle, most);
        !state.is_idle()
    }
}

impl Read for &Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, State::is_idle);
        if state.read == state.written {
            return Err(io::Error::other(state.end.clone().unwrap_or_default()));
        }
        let at = state.read % FILE_BYTES;
        let count = (state.written - state.read).min(FILE_BYTES - at).min(buffer.len() as u64);
        state.files[0].read_exact_at(&mut buffer[..count as usize], at)?;
        state.read += count;
        if at + count == FILE_BYTES {
            state.files.pop_front();
        }
        Ok(count as usize)
    }
}

/// The lengths that a running server sends are trusted.
impl Peek for BufReader<&Spool> {}

/// Creates a file that vanishes with the process.
pub(super) fn nameless_file() -> io::Result<File> {
    let path = std::env::temp_dir().join(format!("larder-import-{:x}", fastrand::u64(..)));
    let file =
        OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}
