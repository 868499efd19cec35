//! The file that a node begins or ends with: a snapshot or a log, whose note says whose keys it has
//! and all else that a standby inherits. One piece of work on it runs at a time.

use crate::cluster::failover::tenures::{KEPT, Provenance, SERVED, Source};
use crate::cluster::{NodeId, SlotSet};
use crate::config::Setting;
use crate::filesystem::deferred;
use crate::journal::{Damaged, frame};
use crate::persistence::{self, Found};
use crate::server::Server;
use crate::state::NodeHandle;
use crate::state::durability::replication::Kind;
use crate::task::spawn_blocking;
use anyhow::{Context, Result, ensure};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// A piece of work on the file.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Work {
    Load,
    Save,
    Retire,
    Discard,
}

/// A file that a node of `larder server` cannot offer to the cluster, although it may be the only copy of its keys.
struct Unusable {
    writer: NodeId,
}

impl Unusable {
    fn find(node: &NodeHandle, found: Option<&Found>) -> Option<Self> {
        let process = &node.server.process;
        let own = node.server.member().filter(|_| process.is_server() && !process.is_alone())?.id;
        let (path, writer, why) = match persistence::quarantined(node.saves.directory()?) {
            Some(path) => (path, own, "is damaged"),
            None => {
                let found = found.filter(|it| it.note.provenance.node != own)?;
                (
                    found.file.path.clone(),
                    found.note.provenance.node,
                    "was written under another `identity`",
                )
            }
        };
        tracing::warn!(
            "{} {why}: this node joins when the cluster has gone on with another copy. If there is none, its slots \
             wait. To give their keys up, move the file away and restart",
            path.display()
        );
        Some(Unusable { writer })
    }

    /// Returns whether the slot table counts on the file; `None` until the server's coordinator has a table.
    fn is_needed(&self, server: &Server) -> Option<bool> {
        let (own, view) =
            (server.member()?, server.process.coordinator()?.cluster_handle()?.view());
        let table = &view.table;
        let standbys = table.streams().filter(|(_, it)| it.is_in_sync).map(|(_, it)| &it.standby);
        let writer = table.members.values().chain(standbys).find(|it| it.id == self.writer);
        // The file of a node at another address is a mere copy.
        let is_named = writer.is_some_and(|it| it.id == own.id || it.address == own.address);
        (view.status.is_some() && table.epoch > 0).then_some(is_named)
    }
}

pub(super) struct MemberFile {
    node: NodeHandle,
    /// What an earlier process has left, until it is retired.
    found: Option<Found>,
    unusable: Option<Unusable>,
    task: Option<(Work, JoinHandle<Result<()>>)>,
    keys: Arc<AtomicU64>,
}

impl MemberFile {
    /// Looks for the file of an earlier process.
    ///
    /// # Errors
    /// There is one, but it is damaged or not that of a member; or the log cannot be written.
    pub(super) fn open(node: NodeHandle) -> Result<Self> {
        let directory =
            node.saves.directory().filter(|_| persistence::pending_for(&node).is_none());
        let found = directory.map(persistence::find).transpose()?.flatten();
        if let (Some(directory), None) = (directory, &found) {
            ensure!(
                persistence::inspect_final(directory)?.is_none(),
                "the final snapshot in {} is not from a node of a cluster: move it away, and load it with \
                 `larder import`",
                directory.display()
            );
        }
        if node.saves.has_place() {
            persistence::begin_member(&node, found.is_some())?;
        }
        node.server.member().iter().for_each(|cluster| cluster.stop.set_sealed(found.is_some()));
        let keys = found.as_ref().map_or(0, |found| found.file.summary.keys);
        let unusable = Unusable::find(&node, found.as_ref());
        Ok(MemberFile { node, found, unusable, task: None, keys: Arc::new(keys.into()) })
    }

    /// Returns whether the node must send no heartbeat yet. The leader would take it for a node that has lost its keys,
    /// and might let its slots start empty. While it is silent, they fail over or wait as if its machine were down.
    pub(super) fn keeps_node_out(&mut self) -> bool {
        if self.unusable.take_if(|it| it.is_needed(&self.node.server) == Some(false)).is_some() {
            self.node.saves.directory().into_iter().for_each(persistence::end_quarantine);
        }
        self.unusable.is_some()
    }

    pub(super) fn found(&self) -> Option<&Provenance> {
        self.found.as_ref().map(|found| &found.note.provenance)
    }

    /// Returns the number of keys that it has, or will have.
    pub(super) fn keys(&self) -> u64 {
        self.keys.load(SeqCst)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.task.is_some()
    }

    /// Makes the node what a standby is at the end of its stream. `provenance` is what its keys are then.
    pub(super) fn load(&mut self, provenance: Option<Provenance>) {
        let found = self.found.clone().zip(provenance);
        self.begin(Work::Load, move |node| {
            let (Found { file, note }, mut provenance) = found.context("there is no file")?;
            // Its log names this process, so it must stop being exact if the log is turned off.
            if provenance.source == Source::Final {
                provenance.source = Source::SyncedLog;
            }
            // Prepared transactions come first, as they keep their keys from expiring.
            let file_notes = &node.replication.file_notes;
            apply_notes(node, &note.frames)
                .and_then(|()| file_notes.load(provenance, &note.frames, file.summary.unix_ms))
                .with_context(|| format!("cannot load {}", file.path.display()))?;
            persistence::load_found(node, file)
        });
    }

    /// Saves the node, which has the keys of some slots. Nothing but flushes under way may change it any more.
    pub(super) fn save(&mut self, provenance: Provenance, slots: SlotSet) {
        let (keys, runtime) = (self.keys.clone(), Handle::current());
        self.begin(Work::Save, move |node| {
            await_flushes(&node.server);
            keys.store(
                node.store.lock_none(0, node.server.now_us() / 1000).keys_of(&slots),
                SeqCst,
            );
            node.replication.file_notes.freeze(provenance);
            persistence::save_with_notes(node, &runtime)
        });
    }

    /// Makes a final snapshot an ordinary one, as the node goes on with its keys.
    pub(super) fn retire(&mut self) {
        self.found = None;
        if self.node.saves.directory().is_some() {
            self.begin(Work::Retire, |node| {
                let node = node.clone();
                deferred::run(move || persistence::consume_final(&node))
            });
        }
    }

    /// Sets the files aside, as the node goes on without their keys.
    pub(super) fn discard(&mut self, why: &'static str) {
        let found = self.found.take();
        self.begin(Work::Discard, move |node| {
            if node.saves.directory().is_none() {
                return Ok(());
            }
            let path = found.as_ref().map(|found| found.file.path.clone()).unwrap_or_default();
            let kept = persistence::set_all_aside(node, &path)?;
            let Some((kept, Found { note, file })) = kept.zip(found) else { return Ok(()) };
            let (is_final, name) = (note.provenance.source == Source::Final, kept.display());
            let is_outdated = why == SERVED && (note.provenance.is_copy || !is_final);
            if note.slots().is_empty() || why == KEPT || is_outdated {
                tracing::info!(file = %name, "this file is not needed: {KEPT}");
            } else {
                tracing::warn!(
                    file = %name,
                    keys = Some(file.summary.keys).filter(|&keys| keys > 0),
                    "this node starts empty. Its file is not loaded, as its values may be outdated: {why}. To load the keys \
                     nevertheless, with the directories of all nodes: larder restore --unloaded {} HOST:PORT",
                    node.server.config.text_of(Setting::SnapshotDir)
                );
            }
            Ok(())
        });
    }

    fn begin(&mut self, work: Work, run: impl FnOnce(&NodeHandle) -> Result<()> + Send + 'static) {
        let node = self.node.clone();
        self.task = Some((work, spawn_blocking(move || run(&node))));
    }

    /// Waits until the work has ended. Cancelling this call loses nothing.
    pub(super) async fn done(&mut self) -> (Work, Result<(), String>) {
        let Some((work, task)) = &mut self.task else { return std::future::pending().await };
        let done = (*work, task.await.unwrap_or_else(|panic| Err(panic.into())));
        self.task = None;
        (done.0, done.1.map_err(|error| format!("{error:#}")))
    }
}

fn apply_notes(node: &NodeHandle, frames: &[u8]) -> Result<(), Damaged> {
    let (kinds, notes) = (node.notes.kinds(), frame::notes(frames)?);
    let mut inherited = notes.into_iter().filter(|&(kind, _)| kind < Kind::Position as u8);
    inherited.try_for_each(|(kind, note)| kinds.get(&kind).ok_or(Damaged)?.apply(node, note))
}

/// Waits for flushes and swaps, which no fence does.
fn await_flushes(server: &Server) {
    while server.member().is_some_and(|cluster| cluster.stop.flushes.load(SeqCst) > 0) {
        std::thread::sleep(Duration::from_millis(1));
    }
}
