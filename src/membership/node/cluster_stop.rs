//! When a node ends whose slots are parked. It does not leave the cluster: they wait for its return.

use super::Driver;
use crate::cluster::stop::{Phase, Progress};
use crate::cluster::{NodeId, now_ms};
use crate::membership::network::connections::{Channel, Connections};
use crate::membership::wire::Answer;

impl Driver {
    /// Answers a coordinator that leads the stop of the cluster, and ends when all nodes have saved.
    pub(super) fn follow_stop(&mut self, from: NodeId, progress: &Progress, channel: Channel) {
        let table = self.lease.table();
        self.network.answer(channel, Answer::Readiness(self.parking.readiness(table)));
        // The successor of a deposed leader calls the stop off.
        let is_authority =
            self.authority.is_some_and(|(id, ..)| id == from) && self.lease.fence().holds(now_ms());
        if progress.phase >= Phase::Closing && is_authority && !table.has_slots(self.cluster.id) {
            tracing::info!(is_saved = self.parking.is_saved(table), "stopping with the cluster");
            self.server.stop();
        }
    }

    /// Handles a request to leave. Returns false if no slots are parked, and the node leaves as usual.
    pub(super) fn stop_if_parked(&mut self) -> bool {
        let table = self.lease.table();
        self.is_stop_deferred = self.parking.has_unsaved(table);
        let is_parked = table.is_parked() || self.parking.is_saved(table);
        if is_parked && !self.is_stop_deferred {
            tracing::info!("stopping: the slots of this node wait for its return");
            self.server.stop();
        }
        is_parked
    }

    /// Works on the final snapshot. A deferred stop goes on when that is saved, or the slots are back.
    pub(super) fn advance_parking(&mut self) {
        self.parking.advance(self.lease.table());
        if self.is_stop_deferred {
            let actions = self.leave();
            self.act(actions);
        }
    }
}
