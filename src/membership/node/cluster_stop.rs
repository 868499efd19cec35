//! A node's part in the stop of the whole cluster. It does not leave: its slots wait for its return.

use super::Driver;
use crate::cluster::life::Stage;
use crate::cluster::stop::{Phase, Progress, Readiness};
use crate::cluster::{LEASE_MS, NodeId, now_ms};
use crate::membership::network::connections::{Channel, Connections};
use crate::membership::wire::Answer;

impl Driver {
    /// Answers a coordinator that leads the stop of the cluster, and ends when all nodes have saved.
    pub(super) fn follow_stop(&mut self, from: NodeId, progress: &Progress, channel: Channel) {
        let now = now_ms();
        // The successor of a deposed leader calls the stop off.
        let is_leader =
            self.leader.is_some_and(|(id, ..)| id == from) && now < self.granted_ms + LEASE_MS;
        if is_leader {
            self.seal_for(progress, now);
        }
        let readiness = self.readiness(progress);
        let is_saved = readiness.is_saved;
        self.network.answer(channel, Answer::Readiness(readiness));
        if progress.phase >= Phase::Closing && is_leader && !self.server.is_stopping() {
            if !self.server.process.is_alone() {
                tracing::info!(is_saved, "stopping with the cluster");
            }
            self.server.stop();
        }
    }

    /// Returns whether the node has a final snapshot that it has not loaded. That stays as it is.
    fn has_unloaded_snapshot(&self) -> bool {
        !self.life.is_sealed() && self.pairing.has_snapshot() && self.lease.provenance().is_none()
    }

    fn seal_for(&mut self, &Progress { number, phase, .. }: &Progress, now: u64) {
        match phase {
            Phase::Saving if !self.has_unloaded_snapshot() => {
                self.life.join_cluster_stop(now, number)
            }
            Phase::Failed => self.life.call_off_cluster_stop(number),
            _ => {}
        }
    }

    /// Returns the answer to a stop.
    fn readiness(&self, progress: &Progress) -> Readiness {
        let can_save = self.node.saves.directory().is_some();
        if progress.phase == Phase::Preparing {
            // The snapshot of a stop that was called off must not count for this one: the node is about to serve again.
            return Readiness { can_save, ..Readiness::default() };
        }
        let stage = self.life.seal().map(|seal| &seal.stage);
        let (is_saved, failure) = match stage {
            Some(Stage::Done { error, .. }) => (error.is_none(), error.clone()),
            _ => (self.has_unloaded_snapshot(), None),
        };
        let is_saving = stage == Some(&Stage::Saving);
        Readiness {
            can_save,
            epoch: progress.number.into(),
            is_saved,
            keys: if is_saved || is_saving { self.file.keys() } else { 0 },
            saved_keys: if is_saving { self.node.saves.visited() } else { 0 },
            failure,
            is_ending: false,
        }
    }
}
