//! A node's final snapshot below feature level 2: saved when its slots are parked, loaded if they still are after a restart, and retired when
//! they no longer are. `cluster/parked.rs` has the rule.

use crate::cluster::stop::Readiness;
use crate::cluster::{Claim, ClusterHandle, SlotSet, Table};
use crate::membership::member_file::{await_flushes, count_keys};
use crate::migration::transfer::Taken;
use crate::persistence;
use crate::state::NodeHandle;
use crate::task::spawn_blocking;
use anyhow::{Context, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use tokio::task::JoinHandle;

/// The state of the final snapshot.
#[derive(Clone, Copy, PartialEq)]
enum File {
    None,
    /// An earlier process has left it.
    Found(Claim),
    Loading(Claim),
    Saving(Claim),
    /// It has the same keys as the store.
    Saved(Claim),
    Retiring,
}

/// A node's part in a warm restart.
pub(crate) struct Parking {
    node: NodeHandle,
    cluster: Arc<ClusterHandle>,
    file: File,
    /// Works on the file, and returns the number of its keys.
    task: Option<JoinHandle<Result<u64>>>,
    keys: Arc<AtomicU64>,
    /// The claim for keys that this process has served, and whether they are ready to be saved.
    served: Option<Claim>,
    is_due: bool,
    failure: Option<(Claim, String)>,
}

impl Parking {
    /// Looks for the snapshot of an earlier process.
    ///
    /// # Errors
    /// There is one, but it is damaged, or not that of a member.
    pub(crate) fn new(node: NodeHandle, cluster: Arc<ClusterHandle>) -> Result<Self> {
        let (mut file, mut keys) = (File::None, 0);
        if let Some(directory) = node.saves.directory()
            && let Some(summary) = persistence::inspect_final(directory)?
            && persistence::Note::read(&summary.note).is_none()
        {
            let claim = serde_json::from_slice(&summary.note).ok().with_context(|| {
                format!(
                    "the final snapshot in {} is not from a node of a cluster: move it away, and load it with \
                     `larder import`",
                    directory.display()
                )
            })?;
            (file, keys) = (File::Found(claim), summary.keys);
        }
        cluster.stop.set_parked(file != File::None);
        let keys = Arc::new(AtomicU64::new(keys));
        Ok(Parking {
            node,
            cluster,
            file,
            task: None,
            keys,
            served: None,
            is_due: false,
            failure: None,
        })
    }

    /// While this holds, the node confirms no table and takes no step.
    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.file, File::Loading(_))
    }

    /// Returns whether the process can end without losing a key.
    pub(crate) fn is_saved(&self, table: &Table) -> bool {
        match self.file {
            File::Found(_) if table.epoch == 0 => true,
            File::Found(claim) | File::Loading(claim) | File::Saved(claim) => {
                Some(claim) == Claim::of(table, self.cluster.id)
            }
            _ => false,
        }
    }

    /// Returns whether parked keys are only in memory.
    pub(crate) fn has_unsaved(&self, table: &Table) -> bool {
        self.served.is_some_and(|claim| claim.epoch == table.epoch) && !self.is_saved(table)
    }

    /// Notes a table that takes slots from this node.
    pub(crate) fn note_taken(&mut self, table: &Table) {
        if let Some(claim) = Claim::of(table, self.cluster.id) {
            (self.served, self.is_due, self.failure) = (Some(claim), false, None);
        }
    }

    /// Returns whether slots were taken to be parked.
    pub(crate) fn is_for(&self, taken: &Taken) -> bool {
        self.served.is_some_and(|claim| taken.iter().all(|&(_, epoch)| epoch == claim.epoch))
    }

    /// Keeps their keys, once no request for them is in flight. Returns the slots.
    pub(crate) fn keep(&mut self, taken: &Taken) -> SlotSet {
        let mut slots = SlotSet::default();
        taken.iter().for_each(|(run, _)| slots.insert(run.clone()));
        self.served.iter().for_each(|claim| self.cluster.imports.keep(&slots, claim.epoch));
        self.is_due = self.node.saves.directory().is_some();
        slots
    }

    /// Begins what the newest table calls for.
    pub(crate) fn advance(&mut self, table: &Table) {
        if table.epoch == 0 {
            return;
        }
        self.cluster.stop.set_parked(table.is_parked() || self.is_loading());
        let id = self.cluster.id;
        match (self.file, Claim::of(table, id)) {
            (File::Found(claim), Some(valid)) if claim == valid => {
                self.cluster.imports.keep(&table.parked_slots(id), claim.epoch);
                self.begin(File::Loading(claim), |node| Ok(persistence::load_final(node)?.keys));
            }
            (File::Found(claim), _) => {
                warn_of_void(self.keys.load(SeqCst), claim.why_void(table, id));
                self.begin(File::Retiring, |node| persistence::set_final_aside(node).map(|()| 0));
            }
            (File::Saved(claim), valid) if Some(claim) != valid => self.retire(),
            (File::None, Some(claim)) if self.is_due && self.served == Some(claim) => {
                self.is_due = false;
                let (slots, keys) = (table.parked_slots(id), self.keys.clone());
                self.begin(File::Saving(claim), move |node| {
                    await_flushes(&node.server);
                    save(node, slots, &serde_json::to_vec(&claim)?, &keys)?;
                    Ok(keys.load(SeqCst))
                });
            }
            _ => {}
        }
    }

    fn retire(&mut self) {
        self.begin(File::Retiring, |node| persistence::consume_final(node).map(|()| 0));
    }

    fn begin(
        &mut self,
        file: File,
        work: impl FnOnce(&NodeHandle) -> Result<u64> + Send + 'static,
    ) {
        let node = self.node.clone();
        (self.file, self.task) = (file, Some(spawn_blocking(move || work(&node))));
    }

    /// Waits until the work on the file has ended. Cancelling this call loses nothing.
    pub(crate) async fn changed(&mut self) {
        let Some(task) = &mut self.task else { return std::future::pending().await };
        let done = task.await.unwrap_or_else(|panic| Err(panic.into()));
        self.task = None;
        match (self.file, done.map_err(|error| format!("{error:#}"))) {
            (File::Loading(claim) | File::Saving(claim), Ok(keys)) => {
                self.file = File::Saved(claim);
                self.keys.store(keys, SeqCst);
            }
            (File::Loading(_), Err(error)) => {
                // The slots stay parked for a while, so another start can still load it.
                tracing::error!("{error}. The file is kept: move it away to start without it");
                self.node.server.fail();
            }
            (File::Saving(claim), Err(error)) => {
                self.failure = Some((claim, error));
                self.retire();
            }
            (_, done) => {
                if let Err(error) = done {
                    tracing::warn!(error, "the final snapshot stays, but is never loaded again");
                }
                self.file = File::None;
            }
        }
    }

    /// Returns the answer to a leader that leads a stop.
    pub(crate) fn readiness(&self, table: &Table) -> Readiness {
        let (valid, is_saved) = (Claim::of(table, self.cluster.id), self.is_saved(table));
        let failure = match &self.failure {
            Some((claim, error)) if Some(*claim) == valid => Some(error.clone()),
            _ if valid.is_some() && valid != self.served && !is_saved => {
                Some("it was restarted without a snapshot, and has lost its keys".to_owned())
            }
            _ => None,
        };
        let is_saving = matches!(self.file, File::Saving(_));
        Readiness {
            can_save: self.node.saves.directory().is_some(),
            epoch: table.epoch,
            is_saved,
            keys: self.keys.load(SeqCst),
            saved_keys: if is_saving { self.node.saves.visited() } else { 0 },
            failure,
            is_ending: false,
        }
    }
}

/// Writes the file. `keys` gets their number before, and after.
fn save(node: &NodeHandle, slots: SlotSet, note: &[u8], keys: &AtomicU64) -> Result<()> {
    count_keys(node, &slots, keys);
    keys.store(persistence::save_final(node, slots, note)?.keys, SeqCst);
    Ok(())
}

fn warn_of_void(keys: u64, why: &str) {
    tracing::warn!(
        keys,
        "the final snapshot is not loaded, as its values may be outdated: {why}. It becomes unloaded.snapshot, which \
         `larder import --merge` can load"
    );
}
