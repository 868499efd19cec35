//! The *named snapshot* of a lone server: the file that `CONFIG GET dir` and `dbfilename` name, which backup jobs made
//! for Redis copy and put back. It is a copy of the last snapshot of the server's node. With a hard link, a `cp` over
//! this file would destroy that snapshot too.
//!
//! Other jobs simply copy `dump.rdb`. If the server has taken that file over from Redis, the file becomes a second name of the
//! named snapshot, or those jobs would copy the keys of the day of the move for ever.

use super::format::Summary;
use super::inspect::{inspect, is_snapshot_file};
use super::note::Note;
use super::{directory, dump_mark, watermark};
use crate::config::file::{dump_of_jobs, named_snapshot};
use crate::filesystem::{copy, link_or_copy};
use crate::slot::SlotSet;
use crate::state::NodeHandle;
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

/// The `dump.rdb` that backup jobs copy.
struct Dump {
    path: &'static Path,
    named: &'static Path,
    /// The name under which the server's own directory has the watermark of the dump.
    marker: PathBuf,
}

impl Dump {
    fn find() -> Option<Self> {
        let (path, named) = dump_of_jobs().filter(|path| path.is_file()).zip(named_snapshot())?;
        Some(Dump { path, named, marker: named.with_extension("") })
    }

    /// Returns whether the dump lies in the working directory of a server without `dir`, where other servers may use it too.
    fn is_shared(&self) -> bool {
        self.path != self.marker
    }

    /// Returns whether this server has written the dump. After a crash, only the named snapshot may tell.
    fn is_own(&self) -> bool {
        let times = [&self.marker, self.named].map(watermark::get);
        inspect(self.path).is_ok_and(|it| times.contains(&Some(it.summary.unix_ms)))
    }

    /// Returns whether a server on another port has written a shared dump.
    fn is_taken(&self) -> bool {
        let Ok(file) = inspect(self.path) else { return false };
        let folders = self.path.with_file_name(".").read_dir().into_iter().flatten().flatten();
        let mut markers =
            folders.filter_map(|folder| Some(folder.path().join(self.path.file_name()?)));
        markers.any(|marker| watermark::get(&marker) == Some(file.summary.unix_ms))
    }

    /// Replaces the dump by the named snapshot. A file of Redis is kept under another name, and only once it has been loaded by
    /// the node with this directory.
    fn replace(&self, node_directory: &Path, unix_ms: u64) -> std::io::Result<()> {
        if !is_snapshot_file(self.path) {
            if !dump_mark::has_seen_dump(node_directory) {
                return Ok(());
            }
            let names = ["redis".to_owned(), format!("redis-{unix_ms}")];
            let [first, later] = names.map(|name| self.path.with_added_extension(name));
            let kept = if first.exists() { later } else { first };
            link_or_copy(self.path, &kept)?;
            tracing::info!(
                file = %self.path.display(),
                kept = %kept.display(),
                "this file has Larder's snapshots from now on, and the dump of Redis is kept beside it"
            );
        }
        link_or_copy(self.named, self.path)?;
        watermark::set(&self.marker, unix_ms);
        Ok(())
    }
}

/// Makes a snapshot that an operator has put in the place of `dump.rdb` the named one, whose rules then decide on it. A server
/// takes a shared file only if it `is_new`.
pub(super) fn adopt_dump(is_new: bool) -> Result<()> {
    let Some(dump) = Dump::find().filter(|it| is_snapshot_file(it.path)) else { return Ok(()) };
    if !dump.is_own() {
        if dump.is_shared() && (!is_new || dump.is_taken()) {
            return Ok(());
        }
        copy(dump.path, dump.named)
            .with_context(|| format!("cannot write {}", dump.named.display()))?;
    }
    inspect(dump.path).iter().for_each(|it| watermark::set(&dump.marker, it.summary.unix_ms));
    Ok(())
}

/// Returns a dump of Redis in the server's directory that no snapshot will replace, as the server has only a part of the keys.
pub(super) fn outdated_dump(node: &NodeHandle) -> Option<PathBuf> {
    let dump = Dump::find().filter(|it| !it.is_shared() && !node.server.process.is_alone())?;
    Some(dump.path.to_owned())
}

/// Makes a node's new snapshot the named one, if it has all keys.
pub(super) fn publish(node: &NodeHandle, snapshot: &Path, summary: &Summary) {
    let note = Note::read(&summary.note).filter(|note| !note.provenance.is_copy);
    let Some((path, note)) = named_snapshot().zip(note) else { return };
    if note.slots() != SlotSet::all() {
        withdraw();
        return;
    }
    let failed = |file: &Path, error: std::io::Error| {
        tracing::error!(file = %file.display(), %error, "cannot update this file: back up {} instead", snapshot.display());
    };
    // Redis would overwrite a shared dump too, but somebody who only tries Larder beside Redis must not lose that file.
    let is_asked = node.server.process.was_asked_to_save.load(Relaxed);
    let dump =
        Dump::find().filter(|it| !it.is_shared() || it.is_own() || is_asked && !it.is_taken());
    watermark::clear(path);
    if let Err(error) = copy(snapshot, path) {
        return failed(path, error);
    }
    watermark::set(path, summary.unix_ms);
    if let Some((dump, directory)) = dump.zip(snapshot.parent()) {
        dump.replace(directory, summary.unix_ms).unwrap_or_else(|error| failed(dump.path, error));
    }
}

/// Removes the named snapshot of a server that has only a part of the keys now. A backup job then fails, instead of
/// copying the same old file for ever. Returns a file that stays, as somebody else has put it there.
pub(super) fn withdraw() -> Option<&'static Path> {
    if let Some(dump) = Dump::find().filter(Dump::is_own) {
        drop(directory::remove_file(dump.path));
    }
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
