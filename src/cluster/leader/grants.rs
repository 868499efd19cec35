//! Answers heartbeats with leases, after a confirmation of the leadership.

use super::super::rules::{GroupRule, LEASE_MS, MARGIN_MS, holds};
use super::super::table::NodeId;
use super::{Action, Controller, Leader, Peer, Release};
use crate::cluster::protocol::message::Grant;
use std::mem::take;

impl<T: Controller> Leader<T> {
    /// Begins a confirmation of the leadership if heartbeats wait for one. It starts after they arrived, so it proves
    /// that nobody had taken over when they were sent.
    pub(super) fn confirm(&mut self, now_ms: u64) {
        if self.confirming.is_some() || self.waiting.is_empty() {
            return;
        }
        if !holds(GroupRule::Fresh) && self.confirm_ms > 0 {
            // The last confirmation counts for these heartbeats, too.
            let waiting = take(&mut self.waiting).into_iter();
            return waiting.for_each(|(id, number)| self.grant(now_ms, id, number));
        }
        // Heartbeats arrive close together, and one confirmation suffices for many. But news must not wait.
        let epoch = self.decider.table().epoch;
        let is_current =
            |id: &NodeId| self.peers.get(id).is_some_and(|peer| peer.heartbeat.epoch == epoch);
        let is_quiet = self.is_unchanging() && self.waiting.keys().all(is_current);
        if is_quiet && now_ms < self.confirm_ms {
            return;
        }
        let number = self.decider.confirm_leadership();
        self.confirming = Some((number, take(&mut self.waiting)));
        self.confirm_ms = now_ms + self.decider.confirm_pause_ms();
    }

    /// Answers the heartbeats that arrived before this confirmation of leadership began.
    pub(super) fn confirmed(&mut self, now_ms: u64, number: u64) {
        let Some((_, waiting)) = self.confirming.take_if(|(wanted, _)| *wanted <= number) else {
            return;
        };
        for (id, number) in waiting {
            self.grant(now_ms, id, number);
        }
    }

    /// Answers a heartbeat, unless its sender has sent a newer one.
    fn grant(&mut self, now_ms: u64, id: NodeId, number: (u64, u64)) {
        let is_current = |it: &&Peer| number == (it.heartbeat.incarnation, it.heartbeat.beat);
        let Some(peer) = self.peers.get(&id).filter(is_current) else { return };
        let table = self.decider.table();
        if table.needs_conversion() {
            // A node would set its final snapshot aside, as no tenure names it yet.
            return;
        }
        // Such a node gets no lease, but the table, which tells it whether to load its file.
        let is_unadmitted = match table.number(id) {
            Some(_) => self.is_restarted(id),
            None => {
                let has_file = peer.report.as_ref().is_some_and(|it| it.provenance.is_some());
                self.brings_exact_snapshot(peer) || has_file && self.wants_copy(id, now_ms)
            }
        };
        let is_node = peer.is_node() && !is_unadmitted && !peer.is_sealed();
        // Without a table, a node neither loads its file nor sets it aside.
        let is_deferred = is_unadmitted && self.defers_load(peer, now_ms);
        let could_take = self.could_take(peer);
        let may_go = self.has_left(id, now_ms) || self.may_stop_with_keys(id, now_ms);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let heartbeat = &peer.heartbeat;
        let is_losing = |(_, losing): &(Vec<Release>, Vec<NodeId>)| losing.contains(&id);
        let is_withheld = self.rules.withhold && self.proposal.as_ref().is_some_and(is_losing);
        if is_node && (is_withheld || now_ms < peer.grant_from_ms.max(self.lease_from_ms)) {
            return;
        }
        if could_take {
            self.patience.advance(now_ms);
        }
        let is_ours = self.rules.floor && heartbeat.epoch >= self.first;
        let base = if is_ours { heartbeat.epoch } else { 0 };
        let grant = Grant {
            incarnation: heartbeat.incarnation,
            sent_ms: heartbeat.sent_ms,
            lease_ms: if is_node { LEASE_MS } else { 0 },
            epoch: table.epoch,
            update: (!is_deferred && (base != table.epoch || !self.rules.floor))
                .then(|| table.update_since(base)),
            down: self.down.clone(),
            left: may_go,
            moves: if is_node { self.moves.of(table, id) } else { Vec::new() },
        };
        peer.may_go = may_go;
        if is_node {
            peer.lease_end_ms = now_ms + LEASE_MS + MARGIN_MS;
        }
        self.actions.push(Action::Grant(id, grant));
    }
}
