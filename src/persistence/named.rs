//! The *named snapshot* of a lone server: the file that `CONFIG GET dir` and `dbfilename` name, which backup jobs made
//! for Redis copy and put back. It is a copy of the last snapshot of the server's node. With a hard link, a `cp` over
//! this file would destroy that snapshot too.

use super::format::Summary;
use super::inspect::inspect;
use super::note::Note;
use super::{directory, watermark};
use crate::config::file::named_snapshot;
use crate::filesystem::copy;
use crate::slot::SlotSet;
use std::path::{Path, PathBuf};

/// Makes a node's new snapshot the named one, if it has all keys.
pub(super) fn publish(snapshot: &Path, summary: &Summary) {
    let note = Note::read(&summary.note).filter(|note| !note.provenance.is_copy);
    let Some((path, note)) = named_snapshot().zip(note) else { return };
    if note.slots() != SlotSet::all() {
        withdraw();
        return;
    }
    watermark::clear(path);
    match copy(snapshot, path) {
        Ok(()) => watermark::set(path, summary.unix_ms),
        Err(error) => {
            tracing::error!(file = %path.display(), %error, "cannot update this file: back up {} instead", snapshot.display());
        }
    }
}

/// Removes the named snapshot of a server that has only a part of the keys now. A backup job then fails, instead of
/// copying the same old file for ever. Returns a file that stays, as somebody else has put it there.
pub(super) fn withdraw() -> Option<&'static Path> {
    let path = named_snapshot().filter(|path| path.exists())?;
    (!is_own(path) || directory::remove_file(path).is_err()).then_some(path)
}

/// Returns the named snapshots that a server has written into its directory, under any `dbfilename`.
pub(crate) fn named_snapshots(root: &Path) -> Vec<PathBuf> {
    let paths = root.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|it| it.extension().is_some_and(|it| it == "snapshot") && is_own(it)).collect()
}

/// Returns whether the server has written a file. An operator may have put back a file of any age or cluster.
fn is_own(path: &Path) -> bool {
    inspect(path).is_ok_and(|it| Some(it.summary.unix_ms) == watermark::get(path))
}
