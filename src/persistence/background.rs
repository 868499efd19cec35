//! The thread that saves while a node serves: for SAVE, BGSAVE and the `save` rules.

use super::directory::{self, LATEST, LOG};
use super::kept::{self, Known};
use super::manual;
use super::save::{Content, NO_KEYS, save};
use crate::config::file::{FILE, manual_snapshot};
use crate::filesystem::{deferred, reserve};
use crate::slot::SlotSet;
use crate::state::{Saved, Server};
use anyhow::{Context, Result, ensure};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How often the rules are checked.
const TICK: Duration = Duration::from_millis(250);
/// How long they rest after a failure, as in Redis.
const RETRY: Duration = Duration::from_secs(5);

/// Starts the thread. Nobody joins it, as a frozen disk must not hold up SHUTDOWN NOSAVE.
pub(super) fn start(server: Arc<Server>) -> Result<()> {
    let thread = std::thread::Builder::new().name("snapshots".to_owned());
    thread.spawn(move || run(&server)).map(drop).context("cannot start the thread for snapshots")
}

fn run(server: &Server) {
    let (mut saved_at, mut retry_at) = (Instant::now(), Instant::now());
    let mut known = Known::default();
    // It outlasts the workers, so that a SAVE during the stop is answered.
    loop {
        reserve::refill();
        FILE.get().inspect(|file| file.look_for_redis_dump());
        known.remove_superseded(server);
        let is_due = || Instant::now() >= retry_at && is_due(server, saved_at.elapsed());
        if !server.saves.await_request(TICK) && !is_due() {
            continue;
        }
        server.saves.begin();
        let result = save_latest(server).map_err(|error| format!("{error:#}"));
        match &result {
            Ok(_) => saved_at = Instant::now(),
            Err(_) if is_suspended(server) => {}
            Err(reason) => {
                tracing::error!("{reason}; the previous snapshot stays");
                retry_at = Instant::now() + RETRY;
            }
        }
        server.saves.end(&result);
    }
}

fn is_suspended(server: &Server) -> bool {
    server.is_stopping() || server.saves.is_suspended.load(Relaxed) || deferred::is_active()
}

/// Returns whether a rule asks for a save, this long after the last one.
fn is_due(server: &Server, elapsed: Duration) -> bool {
    let Some(store) = server.store.as_ref().filter(|_| !is_suspended(server)) else { return false };
    let rules = server.save_rules();
    let numbers: Vec<u64> = rules.split(' ').filter_map(|word| word.parse().ok()).collect();
    let ripe = numbers.as_chunks().0.iter().filter(|[seconds, _]| elapsed.as_secs() >= *seconds);
    let least = ripe.map(|[_, changes]| *changes).min();
    let has_new_slots = server.saves.is_outdated.load(Relaxed) && server.replication.has_tenures();
    let least = if has_new_slots && !numbers.is_empty() { Some(1) } else { least };
    least.is_some_and(|least| server.unsaved_changes(&store.lock_none(0, 0)) >= least)
        && !is_moving(server)
        && has_keys(server)
}

/// Returns whether the keys in the store are worth a file.
fn has_keys(server: &Server) -> bool {
    !server.replication.has_tenures() || server.replication.estate.view().provenance.is_some()
}

/// Returns whether slots are on their way to this node, or between two owners. Their keys may be in no node's snapshot.
fn is_moving(server: &Server) -> bool {
    server.member().is_some_and(|cluster| {
        !cluster.imports.slots().is_empty()
            || cluster.cluster_view().table.slots.iter().any(|(_, slot)| slot.owner.is_none())
    })
}

fn save_latest(server: &Server) -> Result<Saved> {
    if let Some(why) = deferred::reason() {
        anyhow::bail!(why);
    }
    ensure!(
        !is_moving(server),
        "slots are moving; try again when `larder cluster status` shows none"
    );
    ensure!(is_suspended(server) || manual_snapshot().is_some() || has_keys(server), NO_KEYS);
    let fences = server.member().and_then(|cluster| cluster.fences.as_ref());
    let first = fences.map(|fences| fences.current());
    let slots = first.as_ref().map_or_else(SlotSet::all, |fence| fence.slots().clone());
    let check = || {
        ensure!(!is_suspended(server), "the node is starting or stopping");
        if let Some((first, fences)) = first.as_ref().zip(fences) {
            // Their keys would be in the snapshot of neither owner.
            let has_lost = first.has_more_than(&fences.current());
            ensure!(!has_lost, "slots have moved to another node meanwhile; try again");
        }
        Ok(())
    };
    if let Some(path) = manual_snapshot() {
        ensure!(slots == SlotSet::all(), "this node is a standby, or is starting");
        return manual::save(server, path, &check);
    }
    server.saves.is_outdated.store(false, Relaxed);
    let content = if server.replication.has_tenures() {
        Content::Estate
    } else {
        Content::Slots(&slots, &[])
    };
    let (_, saved) = save(server, LATEST, content, &check)?;
    if server.log.outflow().is_none() && server.log.is_left_over.swap(false, Relaxed) {
        match server.member() {
            Some(_) => drop(kept::set_aside(directory::of(server)?, LOG)?),
            None => directory::remove(directory::of(server)?, LOG)?,
        }
    }
    Ok(saved)
}
