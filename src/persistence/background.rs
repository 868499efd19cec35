//! The thread that saves while a node serves: for SAVE, BGSAVE and the `save` rules.

use super::directory::{self, LATEST, LOG};
use super::kept::{self, Known};
use super::save::{Content, NO_KEYS, save};
use super::{manual, named};
use crate::config::file::{FILE, manual_snapshot};
use crate::filesystem::{deferred, reserve};
use crate::slot::SlotSet;
use crate::state::{NodeHandle, Saved, Server};
use anyhow::{Context, Result, ensure};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How often the rules are checked.
const TICK: Duration = Duration::from_millis(250);
/// How long they rest after a failure, as in Redis.
const RETRY: Duration = Duration::from_secs(5);

/// Starts the thread. Nobody joins it, as a frozen disk must not hold up SHUTDOWN NOSAVE.
pub(super) fn start(node: NodeHandle) -> Result<()> {
    let thread = std::thread::Builder::new().name("snapshots".to_owned());
    thread.spawn(move || run(&node)).map(drop).context("cannot start the thread for snapshots")
}

fn run(node: &NodeHandle) {
    let (mut saved_at, mut retry_at) = (Instant::now(), Instant::now());
    let mut known = Known::default();
    // It outlasts the workers, so that a SAVE during the stop is answered.
    loop {
        reserve::refill();
        FILE.get().inspect(|file| *file.redis_dump.lock() = named::outdated_dump(node));
        known.remove_superseded(node);
        if node.log.has_save_failed() && !has_keys(node) {
            // No save could succeed, and the node must be free to become a standby.
            node.log.set_save_failed(false);
        }
        let is_due = || Instant::now() >= retry_at && is_due(node, saved_at.elapsed());
        if node.saves.await_request(TICK) {
            node.server.process.was_asked_to_save.store(true, Relaxed);
        } else if !is_due() {
            continue;
        }
        node.saves.begin();
        let result = save_latest(node);
        // Other failures, as while slots migrate, say nothing about the disk.
        if result.as_ref().err().is_none_or(|error| error.chain().any(|it| it.is::<io::Error>())) {
            node.log.set_save_failed(result.is_err());
        }
        let result = result.map_err(|error| format!("{error:#}"));
        match &result {
            Ok(_) => saved_at = Instant::now(),
            Err(_) if is_suspended(node) => {}
            Err(reason) => {
                tracing::error!("{reason}; the previous snapshot stays");
                retry_at = Instant::now() + RETRY;
            }
        }
        node.saves.end(&result);
    }
}

fn is_suspended(node: &NodeHandle) -> bool {
    node.server.is_stopping() || node.saves.is_suspended.load(Relaxed) || deferred::is_active()
}

/// Returns whether a rule asks for a save, this long after the last one.
fn is_due(node: &NodeHandle, elapsed: Duration) -> bool {
    if is_suspended(node) {
        return false;
    }
    let rules = node.server.save_rules();
    let numbers: Vec<u64> = rules.split(' ').filter_map(|word| word.parse().ok()).collect();
    let ripe = numbers.as_chunks().0.iter().filter(|[seconds, _]| elapsed.as_secs() >= *seconds);
    let least = ripe.map(|[_, changes]| *changes).min();
    let least = match numbers.is_empty() {
        // Writes may be refused until a save succeeds, so no rule would ever ask for it.
        false if node.log.has_save_failed() || node.saves.is_flush_unsaved() => Some(0),
        false if node.saves.is_outdated.load(Relaxed) && node.server.member().is_some() => Some(1),
        _ => least,
    };
    least.is_some_and(|least| node.server.unsaved_changes(&node.store.lock_none(0, 0)) >= least)
        && !is_moving(&node.server)
        && has_keys(node)
}

/// Returns whether the keys in the store are worth a file.
fn has_keys(node: &NodeHandle) -> bool {
    node.server.member().is_none() || node.replication.file_notes.view().provenance.is_some()
}

/// Returns whether slots are on their way to this node, or between two primaries. Their keys may be in no node's snapshot.
fn is_moving(server: &Server) -> bool {
    server.member().is_some_and(|cluster| {
        !cluster.imports.slots().is_empty()
            || cluster.view().table.slots.iter().any(|(_, slot)| slot.primary.is_none())
    })
}

fn save_latest(node: &NodeHandle) -> Result<Saved> {
    if let Some(why) = deferred::reason() {
        anyhow::bail!(why);
    }
    ensure!(
        !is_moving(&node.server),
        "slots are moving; try again when `larder cluster status` shows none"
    );
    let needs_directory = node.saves.directory().is_some() || !node.server.save_rules().is_empty();
    let manual = manual_snapshot().filter(|_| !needs_directory);
    ensure!(is_suspended(node) || manual.is_some() || has_keys(node), NO_KEYS);
    let fences = node.server.member().and_then(|cluster| cluster.fences.as_ref());
    let first = fences.map(|fences| fences.current());
    let slots = first.as_ref().map_or_else(SlotSet::all, |fence| fence.slots().clone());
    let check = || {
        ensure!(!is_suspended(node), "the node is starting or stopping");
        if let Some((first, fences)) = first.as_ref().zip(fences) {
            // Their keys would be in the snapshot of neither primary.
            let has_lost = first.has_more_than(&fences.current());
            ensure!(!has_lost, "slots have moved to another node meanwhile; try again");
        }
        Ok(())
    };
    if let Some(path) = manual {
        ensure!(slots == SlotSet::all(), "this node is a standby, or is starting");
        return manual::save(node, path, &check);
    }
    node.saves.is_outdated.store(false, Relaxed);
    let content =
        if node.server.member().is_some() { Content::WithNotes } else { Content::Slots(&slots) };
    let (_, saved) = save(node, LATEST, content, &check)?;
    if node.log.outflow().is_none() && node.log.is_left_over.swap(false, Relaxed) {
        match node.server.member() {
            Some(_) => drop(kept::set_aside(directory::of(node)?, LOG)?),
            None => directory::remove(directory::of(node)?, LOG)?,
        }
    }
    Ok(saved)
}
