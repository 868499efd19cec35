//! Snapshots: a node's keys and functions in a file. A snapshot is the output of a journal reader, so it needs no fork,
//! and is exact as of its end.
//!
//! A *final* snapshot is written after the node has stopped serving, and is renamed before it serves again. So loading
//! it never brings back an overwritten value, as any other one may.
//!
//! A node outside a cluster may also keep a log, which it loads unless it has a final snapshot.
//!
//! All functions block, and their callers must hold no shard.

mod background;
mod directory;
mod format;
mod load;
mod log;
mod rdb;
mod save;

pub(crate) use directory::is_used;
#[cfg(fuzzing)]
pub use format::fuzz;
pub(crate) use format::{Summary, is_snapshot};
pub(crate) use load::{Loaded, load};
pub(crate) use log::finish_log;
pub(crate) use rdb::{Take, load_redis_files_once};

use crate::config::SAVE;
use crate::slot::SlotSet;
use crate::state::Server;
use anyhow::{Result, anyhow, ensure};
use directory::{FINAL, LATEST, LOG, UNLOADED, UNLOADED_LOG};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Creates and locks the directory of a node, and starts the thread that saves on request and by the rules.
pub(crate) fn open(server: &Arc<Server>, path: &Path) -> Result<()> {
    let lock = directory::lock(path)?;
    server.saves.set_directory(path.to_owned(), lock);
    let has_final = has_final(path)?;
    let is_alone = server.member().is_none();
    if !is_alone && directory::rename(path, LOG, UNLOADED_LOG)? {
        tracing::warn!(
            file = %path.join(UNLOADED_LOG).display(),
            "a member of a cluster loads no log: `larder import FILE ADDR --merge` restores its keys"
        );
    }
    let has_rules = !server.config.text_of(SAVE).is_empty() || log::is_wanted(server);
    let loads_latest = is_alone && (has_rules || directory::has(path, LOG)?);
    server.saves.is_suspended.store(has_final || loads_latest, Relaxed);
    // The next save of the empty node would replace it before anybody could restore it.
    if !has_final && !loads_latest && set_aside(path)? {
        tracing::warn!(
            file = %path.join(UNLOADED).display(),
            "the last run left no final snapshot. An earlier one is kept but not loaded, as it may have overwritten \
             values: `larder import FILE ADDR` restores it"
        );
    }
    background::start(server.clone())
}

/// Gives the latest snapshot a name that no save uses, and returns whether it has. An empty one replaces no other.
fn set_aside(directory: &Path) -> Result<bool> {
    if load::inspect(&directory.join(LATEST)).is_ok_and(|summary| summary.keys == 0)
        && directory::has(directory, UNLOADED)?
    {
        return Ok(false);
    }
    directory::rename(directory, LATEST, UNLOADED)
}

/// Keeps a final snapshot that must not be loaded for `larder import`. The node may serve afterwards.
pub(crate) fn set_final_aside(server: &Server) -> Result<()> {
    let directory = directory::of(server)?;
    // An older snapshot must not take its place after a crash.
    directory::rename(directory, FINAL, LATEST)?;
    set_aside(directory)?;
    consume_final(server)
}

/// Saves the keys of a member that has stopped with nobody to take them, for `larder import`.
pub(crate) fn save_stranded(server: &Server) -> Result<()> {
    let fences = server.member().and_then(|cluster| cluster.fences.as_ref());
    let Some((fences, store)) = fences.zip(server.store.as_ref()) else { return Ok(()) };
    let (slots, directory) = (fences.current().slots().clone(), directory::of(server)?);
    if store.lock_none(0, 0).keys_of(&slots) > 0 && !has_final(directory)? {
        save::save(server, LATEST, slots, &[], &|| Ok(()))?;
        set_aside(directory)?;
        tracing::warn!(
            file = %directory.join(UNLOADED).display(),
            "keys that no other node has taken are saved: `larder import FILE ADDR --merge` restores them. After \
             `larder cluster stop`, they would come back by themselves"
        );
    }
    Ok(())
}

/// Returns whether a directory has a file that a node might load.
pub(crate) fn has_any(directory: &Path) -> Result<bool> {
    Ok(has_final(directory)?
        || directory::has(directory, LATEST)?
        || directory::has(directory, LOG)?)
}

fn has_final(directory: &Path) -> Result<bool> {
    directory::has(directory, FINAL)
}

/// Writes the final snapshot of slots that the node no longer serves, with a note for the next process. No other
/// snapshot is saved until [`consume_final`].
pub(crate) fn save_final(server: &Server, slots: SlotSet, note: &[u8]) -> Result<Summary> {
    server.saves.is_suspended.store(true, Relaxed);
    tracing::info!("saving the final snapshot");
    Ok(save::save(server, FINAL, slots, note, &|| Ok(()))?.0)
}

/// Describes the final snapshot of a directory, without reading its keys.
pub(crate) fn inspect_final(directory: &Path) -> Result<Option<Summary>> {
    has_final(directory)?.then(|| load::inspect(&directory.join(FINAL))).transpose()
}

/// Loads the final snapshot into an empty node that does not serve yet. After an error, the node is still empty.
pub(crate) fn load_final(server: &Server) -> Result<Summary> {
    Ok(load::logged(server, &directory::of(server)?.join(FINAL))?.summary)
}

/// Durably turns the final snapshot, if there is one, into an ordinary one. The node may serve afterwards.
pub(crate) fn consume_final(server: &Server) -> Result<()> {
    directory::rename(directory::of(server)?, FINAL, LATEST)?;
    server.saves.is_suspended.store(false, Relaxed);
    Ok(())
}

/// Loads what a node outside a cluster starts with. Returns its log, if that was it. [`serve_alone`] must follow.
pub(crate) fn load_alone(server: &Server) -> Result<Option<Loaded>> {
    let path = directory::of(server)?;
    let load = || {
        if let Some(summary) = inspect_final(path)? {
            ensure!(
                summary.note.is_empty(),
                "{} belongs to a member of a cluster, which this node is not",
                path.join(FINAL).display()
            );
            load_final(server)?;
        } else if directory::has(path, LOG)? {
            return load::logged(server, &path.join(LOG)).map(Some);
        } else if directory::has(path, LATEST)? {
            load::logged(server, &path.join(LATEST))?;
            tracing::warn!("the last run left no final snapshot: its later changes are lost");
        }
        Ok(None)
    };
    load().map_err(|error| anyhow!("{error:#}. The file is kept: move it away to start without it"))
}

/// Makes the directory of such a node ready for its changes.
pub(crate) fn serve_alone(server: &Arc<Server>, loaded: Option<Loaded>) -> Result<()> {
    let path = directory::of(server)?;
    let rounds = loaded.and_then(|loaded| loaded.rounds);
    let rounds = if has_final(path)? { None } else { rounds };
    if rounds.is_none() && !log::is_wanted(server) {
        // A final snapshot supersedes it, or it has the name of a log that was loaded in part, too.
        directory::remove(path, LOG)?;
    }
    log::start(server, rounds)?;
    consume_final(server)
}
