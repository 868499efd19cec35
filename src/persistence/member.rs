//! The files of a member: which of them it offers to the cluster, and what becomes of the others.

use super::directory::{self, FINAL, LATEST, LOG};
use super::inspect::{Inspected, inspect, verify};
use super::note::Note;
use super::save::{Content, save};
use super::{claim, consume_final, has_final, kept, load, log, write_final};
use crate::cluster::failover::tenures::Source;
use crate::config::file::named_snapshot;
use crate::state::NodeHandle;
use anyhow::Result;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

/// A file of a member.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) file: Inspected,
    pub(crate) note: Note,
}

impl Found {
    /// Returns whether it is a final snapshot, or the log of a member that has not left.
    pub(crate) fn is_in_use(&self) -> bool {
        self.file.path.ends_with(FINAL)
            || self.file.path.ends_with(LOG) && !self.note.slots().is_empty()
    }

    fn of(file: Inspected) -> Option<Self> {
        Some(Found { note: Note::read(&file.summary.note)?, file })
    }
}

/// Returns the newest such file in a directory. One that was set aside counts only if there is no other.
///
/// # Errors
/// The final snapshot or the log is damaged.
pub(crate) fn find(directory: &Path) -> Result<Option<Found>> {
    let mut files = Vec::new();
    for name in [FINAL, LOG] {
        if directory::has(directory, name)? {
            files.push(inspect(&directory.join(name))?);
        }
    }
    if has_final(directory)? && Note::read(&files[0].summary.note).is_none() {
        let file = files.swap_remove(0);
        return Ok(claim::convert(&file.summary.note).map(|note| Found { file, note }));
    }
    files.extend(inspect(&directory.join(LATEST)).ok());
    let newest = files.into_iter().filter_map(Found::of).max_by_key(|Found { file, note }| {
        let it = &note.provenance;
        // A later snapshot has nothing that an exact file lacks. A log also names the processes that have loaded it.
        let is_exact = matches!(it.source, Source::Final | Source::SyncedLog);
        (it.basis, is_exact, it.position, it.source == Source::Final, file.rounds.is_some())
    });
    let mut kept = kept::list(directory).into_iter();
    let whole = |path: &Path| inspect(path).ok().filter(|file| verify(file).is_ok());
    Ok(newest.or_else(|| kept.find_map(|(path, _)| Found::of(whole(&path)?))))
}

/// Prepares a member. With a file, it saves nothing until that is loaded or set aside.
pub(crate) fn begin_member(node: &NodeHandle, has_file: bool) -> Result<()> {
    node.replication.keep_notes();
    if has_file {
        node.saves.is_suspended.store(true, Relaxed);
        return Ok(());
    }
    if let Some(directory) = node.saves.directory()
        && let Some(file) = kept::set_aside(directory, LOG)?
    {
        tracing::warn!(
            file = %file.display(),
            "the append-only file is not that of a member of a cluster: `larder import FILE ADDR --merge` restores its keys"
        );
    }
    log::start(node, None)
}

/// Loads the keys of a file, after its notes. If the node is to have a log, that has them afterwards.
pub(crate) fn load_found(node: &NodeHandle, file: Inspected) -> Result<()> {
    let directory = directory::of(node)?;
    let is_log = file.path == directory.join(LOG);
    let rounds = load::logged(node, file)?.rounds.filter(|_| is_log);
    // A log that was loaded in part is kept already, and stays the newest file until another log replaces it.
    if rounds.is_none() && !(is_log && log::is_wanted(&node.server)) {
        kept::set_aside(directory, LOG)?;
    }
    log::start(node, rounds)
}

/// Keeps all files for `larder restore`, as the node goes on without their keys. Returns the new path of one.
pub(crate) fn set_all_aside(node: &NodeHandle, one: &Path) -> Result<Option<PathBuf>> {
    let (directory, mut path) = (directory::of(node)?, Some(one.to_owned()));
    // A log that runs does so itself.
    let is_started = node.log.thread.lock().is_some();
    super::replace_latest(directory)?;
    for name in
        [LATEST, LOG].into_iter().filter(|&name| name != LOG || node.log.outflow().is_none())
    {
        let kept = kept::set_aside(directory, name)?;
        if one == directory.join(name) || name == LATEST && one == directory.join(FINAL) {
            path = kept;
        }
    }
    consume_final(node)?;
    if !is_started {
        log::start(node, None)?;
    }
    Ok(path)
}

/// Makes the state of a member that has sealed durable: in its log if that works, and otherwise as its final snapshot.
pub(crate) fn save_with_notes(node: &NodeHandle, runtime: &tokio::runtime::Handle) -> Result<()> {
    node.saves.is_suspended.store(true, Relaxed);
    if node.log.promised().is_some() && runtime.block_on(node.log.sync()) {
        tracing::info!("the append-only file has all keys");
        // As in Redis, a stop updates the file of backup jobs. Otherwise, putting their last copy back would change nothing.
        if named_snapshot().is_some_and(Path::exists)
            && node.server.process.is_alone()
            && node.replication.file_notes.view().provenance.is_some_and(|it| !it.is_copy)
            && let Err(error) = save(node, LATEST, Content::WithNotes, &|| Ok(()))
        {
            tracing::warn!("{error:#}; the previous snapshot stays");
        }
        return Ok(());
    }
    write_final(node, Content::WithNotes).map(drop)
}
