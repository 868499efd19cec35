//! What commands and the thread that writes snapshots share: requests to save, progress and results.

use super::replication::Outflow;
use crate::cluster::failover::tenures::Provenance;
use crate::filesystem::deferred;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// What a stop was told about the final snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum AtStop {
    #[default]
    Default,
    Save,
    NoSave,
}

impl AtStop {
    /// Reads the options of SHUTDOWN.
    pub(crate) fn of(is_given: impl Fn(&str) -> bool) -> Self {
        match (is_given("NOSAVE"), is_given("SAVE")) {
            (true, _) => AtStop::NoSave,
            (_, true) => AtStop::Save,
            _ => AtStop::Default,
        }
    }
}

/// A snapshot that was saved.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Saved {
    pub(crate) unix_s: u64,
    pub(crate) bytes: u64,
    /// The server's count of changes at the moment of the snapshot.
    pub(crate) changes: u64,
}

/// The saves of this run, for INFO and the metrics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SaveStatus {
    pub(crate) is_requested: bool,
    pub(crate) running_since: Option<Instant>,
    pub(crate) saves: u64,
    pub(crate) failures: u64,
    /// Whether the last attempt has failed, and how long it took.
    pub(crate) has_failed: bool,
    pub(crate) duration: Option<Duration>,
    pub(crate) last: Option<Saved>,
    /// The count of changes that is on disk.
    pub(crate) changes: u64,
    pub(crate) loaded_keys: u64,
    /// How old the last copy was that the node has gone on with, although it may have lacked writes.
    pub(crate) recovered_age_s: Option<u64>,
}

impl SaveStatus {
    pub(crate) fn is_in_progress(&self) -> bool {
        self.is_requested || self.running_since.is_some()
    }
}

/// Gets the result of a save.
type Waiter = oneshot::Sender<Result<(), String>>;

#[derive(Default)]
struct State {
    status: SaveStatus,
    /// Who waits for the next save, and for the one that is running.
    next: Vec<Waiter>,
    running: Vec<Waiter>,
    /// Each save is a round, which is acknowledged even if the save fails. `None` until output waits for one.
    outflow: Option<Arc<Outflow>>,
    /// The round of the running save.
    round: u64,
    /// How often all keys were flushed: so far, before the running save, and before the last one that has succeeded.
    flushes: u64,
    running_flushes: u64,
    saved_flushes: u64,
}

/// The snapshots of a node.
#[derive(Default)]
pub(crate) struct Saves {
    /// With the open file that holds its lock.
    directory: OnceLock<(PathBuf, File)>,
    /// The directory of a node whose snapshots are off. It is opened when a client first asks for a file.
    pub(crate) planned_directory: OnceLock<PathBuf>,
    state: Mutex<State>,
    requested: Condvar,
    visited: AtomicU64,
    /// Held while a snapshot is written.
    pub(crate) writing: Mutex<()>,
    /// Set while the node may still load a snapshot, and from its final one on. No other one is saved then.
    pub(crate) is_suspended: AtomicBool,
    /// What the latest file has. The thread takes it, to remove the files that this supersedes.
    pub(crate) newest: parking_lot::Mutex<Option<Provenance>>,
    /// Whether the node has got slots since its last snapshot.
    pub(crate) is_outdated: AtomicBool,
    /// Whether a stop has ended a script that had written. No snapshot may have a part of its changes.
    pub(crate) is_torn: AtomicBool,
}

impl Saves {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_directory(&self, path: PathBuf, lock: File) {
        self.directory.get_or_init(|| (path, lock));
    }

    /// Returns the directory, if the node has one.
    pub(crate) fn directory(&self) -> Option<&Path> {
        self.directory.get().map(|(path, _)| path.as_path())
    }

    /// Returns whether the node has a directory, or would open one.
    pub(crate) fn has_place(&self) -> bool {
        self.directory().is_some() || self.planned_directory.get().is_some()
    }

    pub(crate) fn status(&self) -> SaveStatus {
        let status = self.state().status;
        // No save is attempted after a start on a full disk, and monitoring would otherwise see nothing wrong.
        SaveStatus { has_failed: status.has_failed || deferred::is_active(), ..status }
    }

    /// Asks for a save that begins after this call. Requests that arrive during a save share the next one.
    pub(crate) fn request(&self, waiter: Option<Waiter>) {
        let mut state = self.state();
        state.status.is_requested = true;
        state.next.extend(waiter);
        self.requested.notify_one();
    }

    /// Records that all keys were flushed. A node with rules saves as soon as it can, so that no crash brings them back.
    pub(crate) fn note_flush(&self) {
        self.state().flushes += 1;
    }

    pub(crate) fn is_flush_unsaved(&self) -> bool {
        let state = self.state();
        state.flushes > state.saved_flushes
    }

    /// Asks for a save, and marks its round in [`Saves::outflow`].
    pub(crate) fn request_for_output(&self) {
        let mut state = self.state();
        state.outflow.get_or_insert_with(|| Arc::new(Outflow::new(0))).rounds.mark();
        state.status.is_requested = true;
        self.requested.notify_one();
    }

    pub(crate) fn outflow(&self) -> Option<Arc<Outflow>> {
        self.state().outflow.clone()
    }

    /// Returns whether a save is requested within this time.
    pub(crate) fn await_request(&self, most: Duration) -> bool {
        let is_idle = |state: &mut State| !state.status.is_requested;
        let waited = self.requested.wait_timeout_while(self.state(), most, is_idle);
        waited.unwrap_or_else(PoisonError::into_inner).0.status.is_requested
    }

    /// Begins the save that answers all requests so far.
    pub(crate) fn begin(&self) {
        let mut state = self.state();
        (state.status.is_requested, state.status.running_since) = (false, Some(Instant::now()));
        state.running = std::mem::take(&mut state.next);
        state.round = state.outflow.as_ref().map_or(0, |outflow| outflow.rounds.close());
        state.running_flushes = state.flushes;
        self.set_visited(0);
    }

    /// Ends it, with the reason if it has failed.
    pub(crate) fn end(&self, result: &Result<Saved, String>) {
        let State { status, running, outflow, round, running_flushes, saved_flushes, .. } =
            &mut *self.state();
        status.duration = status.running_since.take().map(|since| since.elapsed());
        status.has_failed = result.is_err();
        match result {
            Ok(saved) => {
                (status.last, status.changes) = (Some(*saved), saved.changes);
                status.saves += 1;
                *saved_flushes = *running_flushes;
            }
            Err(_) => status.failures += 1,
        }
        outflow.iter().for_each(|outflow| outflow.acknowledge(*round));
        for waiter in running.drain(..) {
            // Its worker may have ended.
            drop(waiter.send(result.clone().map(drop)));
        }
    }

    /// Records a load, whose changes need not be saved.
    pub(crate) fn note_load(&self, keys: u64, changes: u64) {
        let status = &mut self.state().status;
        (status.loaded_keys, status.changes) = (keys, changes);
    }

    pub(crate) fn note_recovery(&self, age_s: u64) {
        self.state().status.recovered_age_s = Some(age_s);
    }

    /// Returns how many keys the latest save has visited.
    pub(crate) fn visited(&self) -> u64 {
        self.visited.load(Relaxed)
    }

    pub(crate) fn set_visited(&self, keys: u64) {
        self.visited.store(keys, Relaxed);
    }
}
