//! A node that stops with keys *seals*: it stops serving, and writes its final snapshot, or syncs its log. If it has to go on after all, it
//! does so as a new incarnation that has loaded this snapshot.

use super::Driver;
use crate::cluster::failover::tenures::Provenance;
use crate::cluster::life::{Seal, Stage};
use crate::cluster::{NodeAction, SlotSet, now_ms};
use crate::config::Setting;
use crate::membership::disk::incarnation_now;
use crate::membership::member_file::Work;
use crate::membership::steps::Step;
use crate::migration::transfer::copier::Copier;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

const NO_KEYS: &str = "it was restarted without a snapshot, and has lost its keys";

impl Driver {
    /// Stops serving.
    pub(super) fn seal(&mut self, now: u64) -> Vec<NodeAction> {
        self.cluster.stop.set_sealed(true);
        self.node.ledger.freeze();
        self.recovery.delays_fence = false;
        self.cluster.imports.halt();
        self.copier.abandon(SlotSet::default());
        self.end_streams();
        self.is_sweep_urgent.store(self.sweep.is_some(), Relaxed);
        let mut actions = self.lease.seal(now);
        // Its fence waits neither for links nor for transactions. The one that is being published cannot be called back.
        actions.retain(|action| !matches!(action, NodeAction::Publish(_)));
        self.steps.truncate(usize::from(self.publishing.is_some()));
        self.last = self.lease.fence().clone();
        self.steps.push_back(Step::Publish(self.last.clone()));
        actions
    }

    /// Begins to save, once nothing changes the store.
    pub(super) fn save(&mut self, now: u64) {
        let provenance = self.life.seal().and_then(|seal| seal.provenance.clone());
        let slots = provenance.as_ref().and_then(|_| self.gather_file_notes());
        match provenance.zip(slots) {
            Some((provenance, slots)) if self.saves() => self.file.save(provenance, slots),
            Some(_) => self.life.saved(now, true, Some("it has no --snapshot-dir".to_owned())),
            None => self.life.saved(now, false, Some(NO_KEYS.to_owned())),
        }
    }

    /// Goes on as a new incarnation. The final snapshot stays exact until that is admitted.
    pub(super) fn reopen(&mut self, kept: Option<Provenance>, error: Option<String>) {
        if let Some(error) = error {
            tracing::error!(
                "the node goes on, as it cannot be saved: {error}. Another signal or SHUTDOWN NOW tries again, and \
                 stops in any case"
            );
            self.cluster.is_ending.store(false, Relaxed);
        } else {
            tracing::warn!("the stop of the cluster is called off: this node goes on");
        }
        self.cluster.forbids_eviction.store(false, Relaxed);
        if kept.is_none() {
            self.forget_state();
            self.file.retire();
        }
        self.cluster.stop.has_saved.store(false, SeqCst);
        self.cluster.set_draining(false);
        self.copier = Copier::new(self.node.clone(), self.cluster.clone());
        self.lease = self.lease.reopened(now_ms(), incarnation_now(), kept);
        self.follow_duty();
    }

    /// Logs what a node that has sealed leaves behind, and makes a loss its exit code.
    pub(super) fn conclude_seal(&self) {
        match self.life.seal() {
            Some(Seal { stage: Stage::Done { error: None, .. }, cluster_stop: None, .. }) => {
                tracing::info!(
                    keys = self.file.keys(),
                    "stopping: the keys of this node wait for its return"
                );
            }
            Some(Seal {
                stage: Stage::Done { error: Some(error), .. },
                provenance: Some(_),
                ..
            }) if self.saves() => {
                tracing::error!("{error}; there is no final snapshot");
                self.server.fail();
            }
            _ => {}
        }
    }

    /// Handles the end of work on the file.
    pub(super) fn take_file(
        &mut self,
        (work, done): (Work, Result<(), String>),
    ) -> Vec<NodeAction> {
        let now = now_ms();
        match (work, done) {
            (Work::Load, Ok(())) => {
                // The table that admits it must say whether it keeps a log.
                self.announce_intent(now);
                let actions = self.lease.loaded(now);
                self.follow_duty();
                return actions;
            }
            (Work::Load, Err(error)) => {
                // Its slots wait for a while, so another start can still load it.
                tracing::error!("{error}. The file is kept: move it away to start without it");
                self.server.fail();
            }
            (Work::Save, done) => {
                self.cluster.stop.has_saved.store(done.is_ok(), SeqCst);
                self.life.saved(now, true, done.err());
                return self.lease.news(now, 0);
            }
            (Work::Discard, Err(error))
                if self.server.config.number_of(Setting::Appendonly) != 0 =>
            {
                tracing::error!("{error}");
                self.server.fail();
            }
            (Work::Discard, done) => {
                if let Err(error) = done {
                    tracing::warn!(error, "cannot set the files aside");
                }
                self.forget_state();
                let actions = self.lease.renounce(now);
                self.follow_duty();
                return actions;
            }
            (Work::Retire, Ok(())) => {}
            (Work::Retire, Err(error)) => {
                tracing::warn!(error, "the final snapshot stays, but is never loaded again");
            }
        }
        Vec::new()
    }
}
