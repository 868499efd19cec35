//! The file in a node's directory that says whether the node has taken over the files of Redis (`rdb.rs`).

use super::directory;
use crate::dump::aof::RedisFiles;
use anyhow::{Context, Result};
use std::fs;
use std::io::Write;
use std::path::Path;

/// Has the size and time of the dump. No dump is loaded while it exists.
pub(super) const MARK: &str = "rdb.seen";
pub(super) const LOADING: &str = "loading\n";

pub(super) fn is_interrupted(directory: &Path) -> bool {
    fs::read_to_string(directory.join(MARK)).is_ok_and(|mark| mark == LOADING)
}

/// Returns whether the node with this directory has loaded a dump, or has decided against that.
pub(super) fn has_seen_dump(directory: &Path) -> bool {
    directory.join(MARK).exists() && !is_interrupted(directory)
}

/// Records that a node has no part of a dump any more, so that its next keys are not flushed as such a part.
pub(super) fn forget_interruption(directory: &Path) -> Result<()> {
    if is_interrupted(directory) { directory::remove(directory, MARK) } else { Ok(()) }
}

/// Returns whether a node with this directory would look at the files, or has a part of them.
pub(crate) fn is_due(directory: &Path, files: &RedisFiles) -> bool {
    is_interrupted(directory) || files.path().exists() && !directory.join(MARK).exists()
}

pub(super) fn write_mark(directory: &Path, mark: &str) -> Result<()> {
    let write = || {
        let mut draft = directory::draft(directory, MARK)?;
        draft.file.write_all(mark.as_bytes())?;
        draft.commit()
    };
    write().with_context(|| format!("cannot write {}", directory.join(MARK).display()))
}
