//! Snapshots: a node's keys and functions in a file. A snapshot is the output of a journal reader, so it needs no fork,
//! and is exact as of its end.
//!
//! A *final* snapshot is written after the node has stopped serving, and is renamed before it serves again. So loading
//! it never brings back an overwritten value, as any other one may.
//!
//! A node outside a cluster loads its log unless it has a final snapshot. A member offers its newest file to the cluster
//! (`membership/member_file.rs`).
//!
//! All functions block, and their callers must hold no shard.

mod background;
pub(crate) mod backup;
mod claim;
mod directory;
mod dump_mark;
pub(crate) mod excerpt;
mod format;
mod inspect;
mod kept;
mod load;
mod log;
mod manual;
mod member;
mod named;
mod note;
mod put_back;
mod rdb;
mod save;
mod triage;
mod watermark;

pub(crate) use directory::{is_used, remove_file};
pub(crate) use dump_mark::is_due;
#[cfg(fuzzing)]
pub use format::fuzz;
pub(crate) use format::{Summary, is_snapshot};
pub(crate) use inspect::is_snapshot_file;
pub(crate) use inspect::{Inspected, inspect, is_blank};
pub(crate) use load::load;
pub(crate) use log::{LOG_ROOM_BYTES, finish_log};
pub(crate) use member::{Found, begin_member, find, load_found, save_with_notes, set_all_aside};
pub(crate) use named::named_snapshots;
pub(crate) use note::Note;
pub(crate) use put_back::{load_pending, pending_for};
pub(crate) use rdb::{Take, load_redis_files_once};
pub(crate) use triage::{Lone, end_quarantine, quarantined, triage};

use crate::config::{Recovery, Setting};
use crate::slot::SlotSet;
use crate::state::NodeHandle;
use anyhow::{Result, anyhow, ensure};
use directory::{FINAL, LATEST, LOG};
use save::Content;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

/// Creates and locks the directory of a node, and starts the thread that saves on request and by the rules.
pub(crate) fn open(node: &NodeHandle, path: &Path) -> Result<()> {
    let lock = directory::lock(path)?;
    node.saves.set_directory(path.to_owned(), lock);
    let (server, has_final) = (&node.server, has_final(path)?);
    let is_outside_cluster = server.member().is_none();
    let has_rules = !server.config.text_of(Setting::Save).is_empty() || log::is_wanted(server);
    let takes_any = Recovery::Latest == server.config.choice_of(Setting::Recovery);
    let loads_latest = is_outside_cluster && (takes_any || has_rules || directory::has(path, LOG)?);
    node.saves.is_suspended.store(has_final || loads_latest, Relaxed);
    // The cluster decides on a member's file. The next save of the empty node would replace any other one.
    let is_of_member =
        |file: Inspected| !is_outside_cluster && Note::read(&file.summary.note).is_some();
    if !has_final
        && !loads_latest
        && !inspect(&path.join(LATEST)).is_ok_and(is_of_member)
        && let Some(file) = kept::set_aside(path, LATEST)?
    {
        tracing::warn!(
            file = %file.display(),
            "the last run left no final snapshot. An earlier one is kept but not loaded, as it may have overwritten \
             values: `larder import FILE ADDR` restores it"
        );
    }
    background::start(node.clone())
}

/// Prepares a node without a directory, which may still save on request: see [`manual`].
pub(crate) fn open_without_directory(node: &NodeHandle) -> Result<()> {
    if crate::command::can_save(node) { background::start(node.clone()) } else { Ok(()) }
}

/// Saves the keys of a member that has stopped with nobody to take them, for `larder import`.
pub(crate) fn save_stranded(node: &NodeHandle) -> Result<()> {
    let fences = node.server.member().and_then(|cluster| cluster.fences.as_ref());
    let Some(fences) = fences else { return Ok(()) };
    let (slots, directory) = (fences.current().slots().clone(), directory::of(node)?);
    if node.store.lock_none(0, 0).keys_of(&slots) > 0 && !has_final(directory)? {
        save::save(node, LATEST, Content::Slots(&slots), &|| Ok(()))?;
        let file = kept::set_aside(directory, LATEST)?.unwrap_or_default();
        tracing::warn!(
            file = %file.display(),
            "keys that no other node has taken are saved: `larder import FILE ADDR --merge` restores them. After \
             `larder cluster stop`, they would come back by themselves"
        );
    }
    Ok(())
}

/// Returns the files of a directory that a node may load, the one first that it would if it were alone; or else those that it
/// has set aside, the newest first.
pub(crate) fn files(directory: &Path, are_set_aside: bool) -> Vec<PathBuf> {
    if are_set_aside {
        return kept::list(directory).into_iter().map(|(path, _)| path).collect();
    }
    [FINAL, LOG, LATEST]
        .into_iter()
        .map(|name| directory.join(name))
        .filter(|it| it.is_file())
        .collect()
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

/// Writes the final snapshot of a node outside a cluster. No other snapshot is saved until [`consume_final`].
pub(crate) fn save_final(node: &NodeHandle) -> Result<Summary> {
    write_final(node, Content::Slots(&SlotSet::all()))
}

fn write_final(node: &NodeHandle, content: Content<'_>) -> Result<Summary> {
    if let Some(why) = crate::filesystem::deferred::reason() {
        anyhow::bail!(why);
    }
    node.saves.is_suspended.store(true, Relaxed);
    tracing::info!("saving the final snapshot");
    Ok(save::save(node, FINAL, content, &|| Ok(()))?.0)
}

/// Describes the final snapshot of a directory, without reading its keys.
pub(crate) fn inspect_final(directory: &Path) -> Result<Option<Summary>> {
    has_final(directory)?.then(|| Ok(inspect(&directory.join(FINAL))?.summary)).transpose()
}

/// Durably turns the final snapshot, if there is one, into an ordinary one. The node may serve afterwards.
pub(crate) fn consume_final(node: &NodeHandle) -> Result<()> {
    replace_latest(directory::of(node)?)?;
    node.saves.is_suspended.store(false, Relaxed);
    Ok(())
}

fn replace_latest(directory: &Path) -> Result<()> {
    if let Some(summary) = inspect_final(directory)? {
        kept::make_way(directory, &summary.note)?;
        directory::rename(directory, FINAL, LATEST)?;
    }
    Ok(())
}

/// Loads what a node outside a cluster starts with. Returns its log, if that was it. [`serve_alone`] must follow.
pub(crate) fn load_alone(node: &NodeHandle) -> Result<Option<Inspected>> {
    let path = directory::of(node)?;
    let load = |name| {
        let file = inspect(&path.join(name))?;
        // The keys of its slots may have changed elsewhere, and it may have a part of others.
        let is_of_member = Note::read(&file.summary.note).is_some()
            || name == FINAL && !file.summary.note.is_empty();
        ensure!(
            !is_of_member,
            "{} belongs to a member of a cluster, which this node is not",
            file.path.display()
        );
        load::logged(node, file)
    };
    let load = || {
        if has_final(path)? {
            load(FINAL)?;
        } else if directory::has(path, LOG)? {
            return load(LOG).map(Some);
        } else if directory::has(path, LATEST)? {
            load(LATEST)?;
            tracing::warn!("the last run left no final snapshot: its later changes are lost");
        }
        Ok(None)
    };
    load().map_err(|error| anyhow!("{error:#}. The file is kept: move it away to start without it"))
}

/// Makes the directory of such a node ready for its changes.
pub(crate) fn serve_alone(node: &NodeHandle, log: Option<Inspected>) -> Result<()> {
    let (path, has_log) = (directory::of(node)?, log.is_some());
    let has_final = has_final(path)?;
    let rounds = log.and_then(|log| log.rounds).filter(|_| !has_final);
    if rounds.is_none() && !log::is_wanted(&node.server) {
        if has_log && !has_final {
            // It was loaded in part. An older snapshot must not take its place after a crash.
            save_final(node)?;
        }
        directory::remove(path, LOG)?;
    }
    if has_log && !log::is_wanted(&node.server) {
        tracing::warn!(
            "the append-only file is loaded, but not continued: that needs --appendonly yes"
        );
    }
    log::start(node, rounds)?;
    consume_final(node)
}
