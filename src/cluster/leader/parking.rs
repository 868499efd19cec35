//! Below feature level 2: determines when the slots are parked, and when they are given back. No other table is decided in between.

use super::super::rules::STALL_MS;
use super::super::table::{Member, NodeId};
use super::{Controller, Leader, Moves, Peer, Release};
use std::collections::BTreeSet;

/// The wait for the nodes of parked slots.
#[derive(Default)]
pub(super) struct Parking {
    /// The nodes that have been up, and the time since the last of them came, except while one was loading.
    seen: BTreeSet<NodeId>,
    waited_ms: u64,
    checked_ms: u64,
    /// Nodes that went down before they had saved. There is nothing to wait for.
    pub(super) unsaved: BTreeSet<NodeId>,
}

impl<T: Controller> Leader<T> {
    /// Proposes to park the slots or to give them back, if it is time. Returns whether other changes have to wait.
    pub(super) fn plan_parking(&mut self, now_ms: u64) -> bool {
        if self.decider.table().is_parked() {
            self.moves = Moves::default();
            if !self.is_stopping() && self.are_nodes_back(now_ms) {
                self.resume();
            }
            return true;
        }
        self.parking = Parking::default();
        if !self.is_ready_to_park() {
            return false;
        }
        let table = self.decider.table();
        // Handovers and departures end first. Copies for other moves are given up, and made again later.
        let is_whole = table.slots.iter().all(|(_, slot)| table.served(slot).primary.is_some());
        let peers = || table.members.values().map(|member| self.up(member.id, now_ms));
        if !is_whole || !peers().all(|peer| peer.is_some_and(|peer| !peer.heartbeat.leaving)) {
            return table.members.is_empty();
        }
        // A node keeps only the keys of slots that it has begun to serve.
        if peers().flatten().all(|peer| peer.heartbeat.epoch == table.epoch) {
            self.park();
        }
        true
    }

    /// Returns a member that has been heard, and is up.
    pub(super) fn up(&self, id: NodeId, now_ms: u64) -> Option<&Peer> {
        self.peers.get(&id).filter(|peer| peer.was_heard() && !peer.is_down(now_ms))
    }

    /// Returns the members that have slots, parked or not.
    pub(super) fn holders(&self) -> Vec<&Member> {
        let table = self.decider.table();
        let numbers: BTreeSet<u16> =
            table.slots.iter().filter_map(|(_, slot)| slot.primary.or(slot.parked_for())).collect();
        numbers.iter().filter_map(|number| table.members.get(number)).collect()
    }

    /// Returns whether each node has its keys in memory, or is given up. A node confirms the table only after loading.
    fn are_nodes_back(&mut self, now_ms: u64) -> bool {
        let epoch = self.decider.table().epoch;
        let (mut is_loading, mut missing) = (false, Vec::new());
        for &Member { id, .. } in self.holders() {
            match self.up(id, now_ms) {
                Some(peer) => is_loading |= peer.heartbeat.epoch < epoch,
                None => missing.push(id),
            }
        }
        let up = self.peers.keys().filter_map(|&id| self.up(id, now_ms));
        let up = up.filter(|peer| peer.is_node() && !self.is_standby(peer));
        let up: Vec<NodeId> = up.map(|peer| peer.heartbeat.id).collect();
        let parking = &mut self.parking;
        let gap_ms = now_ms.saturating_sub(std::mem::replace(&mut parking.checked_ms, now_ms));
        if up.iter().any(|id| !parking.seen.contains(id)) {
            parking.seen.extend(&up);
            parking.waited_ms = 0;
        }
        if is_loading || up.is_empty() {
            return false;
        }
        // A pause of this process does not count.
        parking.waited_ms += gap_ms.min(STALL_MS);
        let is_over = parking.waited_ms >= self.patience.resume_ms || self.are_all_here(now_ms);
        let is_given_up = |id: &NodeId| is_over || self.parking.unsaved.contains(id);
        missing.iter().all(|id| is_given_up(id) && self.is_lost(*id, now_ms))
    }

    fn park(&mut self) {
        let (table, epoch) = (self.decider.table(), self.decider.next_epoch());
        let releases = table.slots.iter().filter_map(|(slots, slot)| {
            Some(Release { slots, from: table.members.get(&slot.primary?)?.id, epoch })
        });
        let (next, releases) = (table.parked(epoch), releases.collect());
        self.propose_table(next, releases, Vec::new());
    }

    /// Missing nodes get their slots, too. The next table removes them like any lost node.
    fn resume(&mut self) {
        let mut next = self.decider.table().resumed(self.decider.next_epoch());
        for member in next.members.values_mut() {
            if let Some(peer) = self.peers.get(&member.id) {
                *member = self.entry(peer);
            }
        }
        self.propose_table(next, Vec::new(), Vec::new());
    }
}
