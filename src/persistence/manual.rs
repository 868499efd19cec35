//! The only file of a lone server whose snapshots are off, by `save ""` or with `port 0`. Such a server must leave the
//! disk alone until a client asks, and several may share a working directory. So it has no directory of its own and
//! takes no lock. Like Redis, it replaces the file at SAVE and BGSAVE, and loads it at every start.

use super::inspect::inspect;
use super::load::logged;
use super::save::{Check, Content, write_file};
use crate::filesystem::Draft;
use crate::slot::SlotSet;
use crate::state::{NodeHandle, Saved};
use anyhow::{Context, Result, anyhow};
use std::path::Path;

/// Replaces the file. An error of `check` cancels the save.
pub(super) fn save(node: &NodeHandle, path: &Path, check: Check<'_>) -> Result<Saved> {
    let save = || {
        let temporary = path.with_added_extension(format!("{}.tmp", std::process::id()));
        let draft = Draft::create(temporary, path.to_owned())?;
        let written = write_file(node, &draft.file, Content::Slots(&SlotSet::all()), check)?;
        draft.commit()?;
        anyhow::Ok(written)
    };
    let (summary, saved) = save().with_context(|| format!("cannot save {}", path.display()))?;
    tracing::info!(file = %path.display(), keys = summary.keys, bytes = saved.bytes, "snapshot saved");
    Ok(saved)
}

/// Loads the file into an empty node.
pub(super) fn load(node: &NodeHandle, path: &Path) -> Result<()> {
    inspect(path)
        .and_then(|file| logged(node, file))
        .map(drop)
        .map_err(|error| anyhow!("{error:#}. The file is kept: move it away to start without it"))
}
