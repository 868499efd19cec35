//! The *named snapshot* of a lone server: the file that `CONFIG GET dir` and `dbfilename` name, which backup jobs made
//! for Redis copy and put back. It is a hard link to the last snapshot of the server's node.
//!
//! A server whose snapshots are off, by `save ""` or for lack of `dir`, has only this file. Such a server must leave the
//! disk alone until a client asks, and several may share a working directory. So it has no directory of its own and
//! takes no lock. Like Redis, it replaces the file at SAVE and BGSAVE, and loads it at every start.

use super::format::Summary;
use super::inspect::inspect;
use super::load::logged;
use super::note::Note;
use super::save::{Content, write_file};
use super::{directory, watermark};
use crate::config::file::named_snapshot;
use crate::durable::{Draft, link_or_copy};
use crate::slot::SlotSet;
use crate::state::{Saved, Server};
use anyhow::{Context, Result, anyhow};
use std::path::Path;

/// Replaces the file. An error of `check` cancels the save.
pub(super) fn save(server: &Server, path: &Path, check: &dyn Fn() -> Result<()>) -> Result<Saved> {
    let save = || {
        let temporary = path.with_added_extension(format!("{}.tmp", std::process::id()));
        let draft = Draft::create(temporary, path.to_owned())?;
        let written = write_file(server, &draft.file, Content::Slots(&SlotSet::all(), &[]), check)?;
        draft.commit()?;
        anyhow::Ok(written)
    };
    let (summary, saved) = save().with_context(|| format!("cannot save {}", path.display()))?;
    tracing::info!(file = %path.display(), keys = summary.keys, bytes = saved.bytes, "snapshot saved");
    Ok(saved)
}

/// Loads the file into an empty node.
pub(super) fn load(server: &Server, path: &Path) -> Result<()> {
    inspect(path)
        .and_then(|file| logged(server, file))
        .map(drop)
        .map_err(|error| anyhow!("{error:#}. The file is kept: move it away to start without it"))
}

/// Makes a node's new snapshot the named one, if it has all keys.
pub(super) fn publish(snapshot: &Path, summary: &Summary) {
    let note = Note::read(&summary.note).filter(|note| !note.provenance.is_copy);
    let Some((path, note)) = named_snapshot().zip(note) else { return };
    if note.slots() != SlotSet::all() {
        withdraw();
        return;
    }
    watermark::clear(path);
    match link_or_copy(snapshot, path) {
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
    let is_own = inspect(path).is_ok_and(|it| Some(it.summary.unix_ms) == watermark::get(path));
    (!is_own || directory::remove_file(path).is_err()).then_some(path)
}
