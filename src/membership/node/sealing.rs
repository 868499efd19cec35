//! A node that stops with keys *seals*: it stops serving, and writes its final snapshot, or syncs its log. If it has to go on after all, it
//! does so as a new incarnation that has loaded this snapshot.

use super::Driver;
use super::recovery::DELAY_MAX_MS;
use crate::cluster::failover::tenures::Provenance;
use crate::cluster::{Fence, NodeAction, SILENT_MS, SlotSet, now_ms};
use crate::config::Setting;
use crate::membership::disk::incarnation_now;
use crate::membership::member_file::Work;
use crate::membership::network::connections::Connections;
use crate::membership::steps::Step;
use crate::migration::transfer::copier::Copier;
use crate::state::AtStop;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

/// How long a node that has saved waits for a sign that coordinators know of it. After this much silence, they do not
/// take its end for a crash.
const TELL_MS: u64 = SILENT_MS;
/// A stop of the cluster counts as called off if the authority says nothing of it for this long.
const UNHEARD_MS: u64 = 2000;

const NO_KEYS: &str = "it was restarted without a snapshot, and has lost its keys";

#[derive(PartialEq)]
pub(super) enum Stage {
    /// Requests and streams are ending.
    Closing,
    Saving,
    /// When it was done, and why there is no snapshot, if so.
    Done(u64, Option<String>),
}

/// The state of a node that has stopped serving.
pub(super) struct Seal {
    pub(super) stage: Stage,
    /// The stop of the cluster that it waits for, and when it last heard of that. Without one, it ends when it has saved.
    pub(super) stop: Option<(u32, u64)>,
    /// `None` if it has no valid keys.
    provenance: Option<Provenance>,
    /// At a standby: its stream has left all keys.
    pub(super) is_copy_complete: bool,
}

impl Driver {
    /// Returns whether the node would write a final snapshot if it had keys.
    fn saves(&self) -> bool {
        let saves = &self.server.saves;
        saves.directory().is_some() && saves.at_stop() != AtStop::NoSave && !self.is_retired
    }

    /// Returns whether it can stop without loss, and without anybody's help.
    pub(super) fn can_seal(&self) -> bool {
        self.saves() && self.lease.provenance().is_some()
    }

    pub(super) fn is_ending(&self) -> bool {
        self.cluster.is_ending.load(Relaxed) || self.server.is_stopping()
    }

    /// Tells the authority what to expect.
    pub(super) fn announce_intent(&mut self, now: u64) {
        let mut actions = self.lease.intend(now, self.saves(), self.is_ending());
        let logs = self.server.log.promised().is_some() && !self.is_retired;
        actions.extend(self.lease.set_logs(now, logs));
        self.act(actions);
    }

    /// Returns whether the membership may end. A server that is stopped in any way saves first.
    pub(super) fn has_ended(&mut self) -> bool {
        if !self.server.is_stopping() {
            return false;
        }
        if self.seal.is_none() && self.can_seal() {
            self.begin_seal(None);
        }
        match &self.seal {
            Some(Seal { stage: Stage::Done(at_ms, _), .. }) => self.is_told(*at_ms),
            Some(_) => !self.saves(),
            None => true,
        }
    }

    /// Returns whether coordinators have heard the node since some time, or will not.
    fn is_told(&self, since_ms: u64) -> bool {
        self.answered_ms > since_ms
            || now_ms() >= since_ms + TELL_MS
            || self.network.coordinators().is_empty()
    }

    /// Stops serving: for a stop of the cluster with this number, or to end. Prepared transactions get a moment to
    /// commit first, so that their clients learn the outcome.
    pub(super) fn begin_seal(&mut self, stop: Option<u32>) {
        let now = now_ms();
        let due_ms = self.due_seal.take().map_or(now + DELAY_MAX_MS, |(_, due_ms)| due_ms);
        let may_wait = now < due_ms && !self.server.is_stopping();
        if may_wait && !self.server.ledger.admits(&Arc::new(Fence::none()), true) {
            self.due_seal = Some((stop, due_ms));
            return;
        }
        let (stage, stop) = (Stage::Closing, stop.map(|number| (number, now)));
        self.seal = Some(Seal {
            stage,
            stop,
            provenance: self.lease.provenance(),
            is_copy_complete: false,
        });
        (self.departure, self.switchover, self.ending_ms) = (None, None, None);
        self.cluster.stop.set_sealed(true);
        self.server.ledger.freeze();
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
        self.act(actions);
    }

    /// Takes the next step of a node that has sealed.
    pub(super) fn advance_seal(&mut self, now: u64) {
        if let (None, Some(Step::Publish(fence))) = (&self.publishing, self.steps.front()) {
            self.publish(fence.clone());
        }
        let is_busy = self.sweep.is_some() || self.pairing.is_closing() || self.file.is_busy();
        let is_quiet = self.steps.is_empty() && !is_busy && self.copier.lost().pending == 0;
        let Some(mut seal) = self.seal.take() else { return };
        if seal.stage == Stage::Closing && is_quiet {
            let slots =
                seal.provenance.as_ref().and_then(|_| self.gather_estate(seal.is_copy_complete));
            seal.provenance.take_if(|_| slots.is_none());
            seal.stage = match seal.provenance.clone().zip(slots) {
                Some((provenance, slots)) if self.saves() => {
                    self.file.save(provenance, slots);
                    Stage::Saving
                }
                Some(_) => Stage::Done(now, Some("it has no --snapshot-dir".to_owned())),
                None => Stage::Done(now, Some(NO_KEYS.to_owned())),
            };
        }
        let is_ending = self.cluster.is_ending.load(Relaxed);
        let is_called_off = seal.stop.is_some_and(|(_, heard_ms)| now >= heard_ms + UNHEARD_MS);
        let is_at_risk = seal.provenance.is_some() && self.saves();
        match &seal.stage {
            Stage::Closing | Stage::Saving => {}
            Stage::Done(..) if self.server.is_stopping() => {}
            Stage::Done(_, Some(error)) if is_ending && is_at_risk => {
                tracing::error!(
                    "the node goes on, as it cannot be saved: {error}. Another signal or SHUTDOWN NOW tries again, and \
                     stops in any case"
                );
                self.cluster.is_ending.store(false, Relaxed);
                return self.reopen(seal.provenance);
            }
            Stage::Done(at_ms, _) if is_ending && self.is_told(*at_ms) => self.server.stop(),
            Stage::Done(..) if is_called_off && !is_ending => {
                tracing::warn!("the stop of the cluster is called off: this node goes on");
                return self.reopen(seal.provenance);
            }
            Stage::Done(..) => {}
        }
        self.seal = Some(seal);
    }

    /// Goes on as a new incarnation. The final snapshot stays exact until that is admitted.
    fn reopen(&mut self, kept: Option<Provenance>) {
        if kept.is_none() {
            self.forget_state();
            self.file.retire();
        }
        self.cluster.stop.has_saved.store(false, SeqCst);
        self.cluster.set_draining(false);
        self.copier = Copier::new(self.server.clone(), self.cluster.clone(), self.store.clone());
        self.lease = self.lease.reopened(now_ms(), incarnation_now(), kept);
        self.follow_duty();
    }

    /// Logs what a node that has sealed leaves behind, and makes a loss its exit code.
    pub(super) fn conclude_seal(&self) {
        match &self.seal {
            Some(Seal { stage: Stage::Done(_, None), stop: None, .. }) => {
                tracing::info!(
                    keys = self.file.keys(),
                    "stopping: the keys of this node wait for its return"
                );
            }
            Some(Seal { stage: Stage::Done(_, Some(error)), provenance: Some(_), .. })
                if self.saves() =>
            {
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
                if let Some(seal) = &mut self.seal {
                    seal.stage = Stage::Done(now, done.err());
                }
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
