//! A file or a directory as the source: finds out what it is, and loads an RDB file.

use super::aof;
use super::input::{HEAD_BYTES, Input, open};
use super::loader::Loader;
use crate::client::outcome::remark;
use crate::dump::aof::{has_commands, is_manifest};
use crate::dump::rdb::{Reader, Record};
use crate::persistence::backup::is_backup;
use crate::persistence::is_snapshot;
use anyhow::{Context, Result, bail};
use std::io::Read;
use std::path::Path;

/// `redis-cli --rdb -` leaves the mark of the transfer after the file.
const MARK_BYTES: usize = 40;
/// The default of `appenddirname`.
const APPEND_DIR: &str = "appendonlydir";

/// Loads a file or a directory. Unless it is a pipe, it is checked as a whole before the target is changed.
pub(super) fn load(path: &Path, loader: &mut Loader) -> Result<()> {
    if path.is_dir() {
        return load_directory(path, loader);
    }
    if is_manifest(path) {
        return aof::load_listed(path, loader);
    }
    let mut input = open(path)?;
    let (name, total, is_stdin) = (input.name.clone(), input.bytes, path == Path::new("-"));
    if is_backup(input.head()) {
        bail!("{name} is a backup: use `larder restore`");
    }
    if is_snapshot(input.head()) {
        if total.is_none() || is_stdin {
            bail!(
                "{name} has a snapshot of Larder, which cannot be read as a stream: give the path of its file"
            );
        }
        return super::snapshot::load(path, loader);
    }
    if aof::is_part(path) {
        return aof::refuse_part(&name);
    }
    if input.is_aof() {
        return aof::load_single(input, loader);
    }
    let beside = path.with_file_name(APPEND_DIR);
    if !is_stdin && !aof::manifests(&beside).is_empty() {
        remark(&format!(
            "{} may have later writes: import that instead, if appendonly is on.",
            beside.display()
        ));
    }
    if let Some(total) = total {
        let has_commands = read(&mut input, |record, position| {
            if loader.is_report_due() {
                loader.progress.show_status(Some((position, total)), "checked");
            }
            loader.check(&record)
        })?;
        input.rewind()?;
        if has_commands {
            return aof::load_single(input, loader);
        }
    }
    let has_commands = read(&mut input, |record, position| {
        loader.report(position, total);
        loader.add(record)
    })?;
    if has_commands {
        bail!(
            "{name} is an append-only file that does not say so at its start: give its path instead of a pipe"
        );
    }
    Ok(())
}

fn load_directory(path: &Path, loader: &mut Loader) -> Result<()> {
    let name = path.display();
    match &aof::manifests(path)[..] {
        [manifest] => aof::load_listed(manifest, loader),
        [] if path.join(APPEND_DIR).is_dir() => {
            bail!(
                "{name} has no manifest of append-only files: give {APPEND_DIR} in it, or a file such as dump.rdb"
            )
        }
        [] => bail!(
            "{name} is a directory without a manifest of append-only files: give a file in it, such as dump.rdb"
        ),
        _ => bail!("{name} has the manifests of several servers: give one of these files"),
    }
}

/// Reads an RDB file. Returns whether commands follow it.
fn read(input: &mut Input, mut take: impl FnMut(Record, u64) -> Result<()>) -> Result<bool> {
    let context = || format!("cannot read {}", input.name);
    let mut reader = Reader::new(&mut input.reader).with_context(context)?;
    while let Some(record) = reader.next().with_context(context)? {
        take(record, reader.position())?;
    }
    let (end, mut rest) = (reader.position(), Vec::new());
    (&mut input.reader).take(HEAD_BYTES).read_to_end(&mut rest).with_context(context)?;
    if has_commands(&rest) {
        return Ok(true);
    }
    let rest = rest.trim_ascii();
    if rest.len() > MARK_BYTES || !rest.iter().all(u8::is_ascii_hexdigit) {
        bail!("{} goes on after its end at byte {end}: copy or save it again", input.name);
    }
    Ok(false)
}
