//! Where the log goes: to `logfile`, or else to standard error.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

static PATH: OnceLock<String> = OnceLock::new();

/// Sends the log to a file, unless the path is empty. Must be called before the log starts.
pub(crate) fn write_to(path: &str) {
    if !path.is_empty()
        && let Err(error) = open(PATH.get_or_init(|| path.to_owned()))
    {
        writeln!(io::stderr(), "larder: warning: logging here, as logfile {path} fails: {error}")
            .ok();
    }
}

fn open(path: &str) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

/// Takes whole lines.
pub(super) struct Sink;

impl Sink {
    pub(super) fn is_terminal() -> bool {
        PATH.get().is_none() && io::stderr().is_terminal()
    }
}

impl Write for Sink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Opened for each line, as by Redis, whose logs are rotated without a signal.
        if PATH
            .get()
            .is_none_or(|path| open(path).and_then(|mut file| file.write_all(line)).is_err())
        {
            io::stderr().write_all(line)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
