//! The final snapshot of a node whose table has tenures: its keys, and in the note of the file whose they are and all else
//! that a standby inherits. One piece of work on it runs at a time.

use crate::cluster::SlotSet;
use crate::cluster::tenures::Provenance;
use crate::journal::{Damaged, frame};
use crate::server::Server;
use crate::snapshot;
use anyhow::{Context, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};

/// How the note begins. The provenance follows, as a line of JSON, and then the frames of a stream's notes.
const TAG: &[u8] = b"tenure ";

/// A piece of work on the file.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Work {
    Load,
    Save,
    Retire,
}

pub(super) struct FinalFile {
    server: Arc<Server>,
    /// What an earlier process has left, with the frames of its notes until they are loaded.
    found: Option<(Provenance, Vec<u8>)>,
    task: Option<(Work, JoinHandle<Result<()>>)>,
    keys: Arc<AtomicU64>,
}

/// Returns the provenance and the frames in the note of a final snapshot, unless it is of another kind.
pub(crate) fn read_note(note: &[u8]) -> Option<(Provenance, &[u8])> {
    let note = note.strip_prefix(TAG)?;
    let (line, frames) = note.split_at(note.iter().position(|&byte| byte == b'\n')?);
    Some((serde_json::from_slice(line).ok()?, &frames[1..]))
}

impl FinalFile {
    /// Looks for the snapshot of an earlier process.
    ///
    /// # Errors
    /// There is one, but it is damaged.
    pub(super) fn open(server: Arc<Server>) -> Result<Self> {
        let summary = server.saves.directory().map(snapshot::inspect_final).transpose()?.flatten();
        let summary = summary.unwrap_or_default();
        let found =
            read_note(&summary.note).map(|(provenance, frames)| (provenance, frames.to_vec()));
        server.member().iter().for_each(|cluster| cluster.stop.set_sealed(found.is_some()));
        Ok(FinalFile { server, found, task: None, keys: Arc::new(summary.keys.into()) })
    }

    pub(super) fn found(&self) -> Option<&Provenance> {
        self.found.as_ref().map(|(provenance, _)| provenance)
    }

    /// Returns the number of keys that it has, or will have.
    pub(super) fn keys(&self) -> u64 {
        self.keys.load(SeqCst)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.task.is_some()
    }

    /// Makes the node what a standby is at the end of its stream.
    pub(super) fn load(&mut self) {
        let frames =
            self.found.as_mut().map(|(_, frames)| std::mem::take(frames)).unwrap_or_default();
        self.begin(Work::Load, move |server| {
            // Prepared transactions come first, as they keep their keys from expiring.
            apply_notes(server, &frames).context("cannot load the final snapshot")?;
            snapshot::load_final(server).map(drop)
        });
    }

    /// Writes the keys of some slots. Nothing but flushes under way may change the node any more.
    pub(super) fn save(&mut self, provenance: Provenance, slots: SlotSet) {
        let keys = self.keys.clone();
        self.begin(Work::Save, move |server| {
            let mut note = [TAG, &serde_json::to_vec(&provenance)?, b"\n"].concat();
            let note_all = || server.notes.kinds().values().for_each(|kind| kind.note_all(server));
            await_flushes(server);
            note.extend(server.replication.capture(note_all)?);
            save(server, slots, &note, &keys)
        });
    }

    /// Makes it an ordinary snapshot, if there is one. `why_void`: the node has not gone on with its keys.
    pub(super) fn retire(&mut self, why_void: Option<&str>) {
        let (found, keys) = (self.found.take(), self.keys());
        match found.zip(why_void) {
            _ if self.server.saves.directory().is_none() => {}
            None => self.begin(Work::Retire, snapshot::consume_final),
            Some(((provenance, _), why)) => {
                if provenance.is_copy {
                    tracing::info!(
                        keys,
                        "the copy that this standby has saved is not needed: it becomes unloaded.snapshot"
                    );
                } else {
                    warn_of_void(keys, why);
                }
                self.begin(Work::Retire, snapshot::set_final_aside);
            }
        }
    }

    fn begin(&mut self, work: Work, run: impl FnOnce(&Server) -> Result<()> + Send + 'static) {
        let server = self.server.clone();
        self.task = Some((work, spawn_blocking(move || run(&server))));
    }

    /// Waits until the work has ended. Cancelling this call loses nothing.
    pub(super) async fn done(&mut self) -> (Work, Result<(), String>) {
        let Some((work, task)) = &mut self.task else { return std::future::pending().await };
        let done = (*work, task.await.unwrap_or_else(|panic| Err(panic.into())));
        self.task = None;
        (done.0, done.1.map_err(|error| format!("{error:#}")))
    }
}

fn apply_notes(server: &Server, mut frames: &[u8]) -> Result<(), Damaged> {
    let kinds = server.notes.kinds();
    while let Some((head, rest)) = frames.split_first_chunk() {
        let len = usize::try_from(frame::parse_head(*head)?.1).map_err(|_| Damaged)?;
        let (content, rest) = rest.split_at_checked(len).ok_or(Damaged)?;
        let (kind, note) = content.split_first().ok_or(Damaged)?;
        kinds.get(kind).ok_or(Damaged)?.apply(server, note)?;
        frames = rest;
    }
    frames.is_empty().then_some(()).ok_or(Damaged)
}

/// Waits for flushes and swaps, which no fence does.
pub(super) fn await_flushes(server: &Server) {
    while server.member().is_some_and(|cluster| cluster.stop.flushes.load(SeqCst) > 0) {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Writes the file. `keys` gets their number before, and after.
pub(super) fn save(server: &Server, slots: SlotSet, note: &[u8], keys: &AtomicU64) -> Result<()> {
    if let Some(store) = &server.store {
        keys.store(store.lock_none(0, server.now_us() / 1000).keys_of(&slots), SeqCst);
    }
    keys.store(snapshot::save_final(server, slots, note)?.keys, SeqCst);
    Ok(())
}

pub(super) fn warn_of_void(keys: u64, why: &str) {
    tracing::warn!(
        keys,
        "the final snapshot is not loaded, as its values may be outdated: {why}. It becomes unloaded.snapshot, which \
         `larder import --merge` can load"
    );
}
