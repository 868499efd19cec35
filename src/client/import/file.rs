//! A file as the source.

use super::loader::Loader;
use crate::client::socket::reason;
use crate::dump::rdb::{Reader, Record};
use crate::snapshot::is_snapshot;
use anyhow::{Context, Result, anyhow, bail};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// `redis-cli --rdb -` leaves the mark of the transfer after the file.
const MARK_BYTES: usize = 40;

/// Loads a file. Unless it is a pipe, it is checked as a whole before the target is changed.
pub(super) fn load(path: &Path, loader: &mut Loader) -> Result<()> {
    let (name, file) = if path == Path::new("-") {
        ("standard input".to_owned(), io::stdin().as_fd().try_clone_to_owned().map(File::from))
    } else {
        (path.display().to_string(), File::open(path))
    };
    let mut file = file.map_err(|error| {
        let hint = if name.contains(':') { "; a server is given as redis://HOST:PORT" } else { "" };
        anyhow!("cannot open {name}: {}{hint}", reason(&error, Duration::ZERO))
    })?;
    let about = file.metadata()?;
    if about.is_dir() {
        bail!("{name} is a directory: give a file in it, such as dump.rdb");
    }
    let mut start = [0; 8];
    if path != Path::new("-") && file.read_exact_at(&mut start, 0).is_ok() && is_snapshot(&start) {
        return super::snapshot::load(path, loader);
    }
    let total = about.is_file().then_some(about.len());
    if let Some(total) = total {
        read(&file, &name, |record, position| {
            if loader.is_report_due() {
                loader.progress.show_status(Some((position, total)), "checked");
            }
            loader.check(&record)
        })?;
        file.rewind()?;
    }
    read(&file, &name, |record, position| {
        loader.report(position, total);
        loader.add(record)
    })
}

fn read(file: &File, name: &str, mut take: impl FnMut(Record, u64) -> Result<()>) -> Result<()> {
    let (mut input, context) =
        (BufReader::with_capacity(256 << 10, file), || format!("cannot read {name}"));
    if is_snapshot(input.fill_buf().with_context(context)?) {
        bail!(
            "{name} has a snapshot of Larder, which cannot be read as a stream: give the path of its file"
        );
    }
    let mut reader = Reader::new(&mut input).with_context(context)?;
    while let Some(record) = reader.next().with_context(context)? {
        take(record, reader.position())?;
    }
    let (end, mut rest) = (reader.position(), Vec::new());
    input.take(4096).read_to_end(&mut rest).with_context(context)?;
    let rest = rest.trim_ascii();
    if rest.len() > MARK_BYTES || !rest.iter().all(u8::is_ascii_hexdigit) {
        bail!(
            "{name} goes on after its end at byte {end}; if it is an append-only file, load it into Redis, and import \
             from there"
        );
    }
    Ok(())
}
