//! Determines which nodes enter the table, and when.

use super::super::NODES_MAX;
use super::super::ports::{Port, Ports};
use super::super::rules::{DEBOUNCE_MAX_MS, DEBOUNCE_MS};
use super::super::table::{Member, NodeId, Table};
use super::{Controller, Leader, Peer};
use crate::cluster::protocol::message::{Heartbeat, Role};
use crate::cluster::table::placement::quotas;
use std::collections::{BTreeMap, BTreeSet};

impl<T: Controller> Leader<T> {
    /// Returns nodes that the table lacks, or whose entries have changed, once there have been no further changes for a
    /// while. While members are `leaving`, there is no delay: their keys might not fit into the others.
    pub(super) fn joining(&self, now_ms: u64, leaving: &[NodeId]) -> Vec<Member> {
        let table = self.decider.table();
        let differs = |peer: &&Peer| {
            let Heartbeat { id, role, leaving, sweeping, incarnation, .. } = peer.heartbeat;
            let known = table.number(id).and_then(|number| table.members.get(&number));
            let is_here = !peer.is_down(now_ms) && self.pause.is_back(peer);
            let is_node = role == Role::Node && incarnation > 0 && is_here;
            let is_able = !leaving && (known.is_some() || !sweeping && self.can_connect(peer));
            is_node && is_able && known != Some(&self.entry(peer)) && !self.is_standby(peer)
        };
        let joining: Vec<&Peer> = self.peers.values().filter(differs).collect();
        let first = joining.iter().map(|peer| peer.changed_ms).min().unwrap_or(0);
        let last = joining.iter().map(|peer| peer.changed_ms).max().unwrap_or(0);
        // The first table of a cluster is delayed, too, so that slots do not move right after clients have stored the
        // first keys.
        let is_needed = leaving.iter().any(|&id| table.has_slots(id));
        let is_time = if table.members.is_empty() && self.expected > 0 {
            joining.len() >= self.expected
        } else {
            is_needed || now_ms >= (last + DEBOUNCE_MS).min(first + DEBOUNCE_MAX_MS)
        };
        if !is_time {
            return Vec::new();
        }
        // A full table has no room for new nodes, but its members may still move to other addresses.
        let room = NODES_MAX.saturating_sub(table.members.len());
        let is_known = |peer: &&Peer| table.number(peer.heartbeat.id).is_some();
        let (changed, new): (Vec<&Peer>, Vec<&Peer>) = joining.into_iter().partition(is_known);
        changed.into_iter().chain(new.into_iter().take(room)).map(|peer| self.entry(peer)).collect()
    }
}

impl<T: Controller> Leader<T> {
    /// Returns how many slots each node should have according to its last heartbeat, including nodes that have not
    /// joined yet. A node that wants to leave should have none.
    pub(super) fn shares_due(&self, now_ms: u64) -> BTreeMap<NodeId, u16> {
        let table = self.decider.table();
        let mut next = Table { members: table.members.clone(), ..Table::default() };
        let is_node = |peer: &&Peer| peer.heartbeat.role == Role::Node && peer.was_heard();
        for peer in self.peers.values().filter(is_node) {
            match next.number(peer.heartbeat.id) {
                Some(number) => drop(next.members.insert(number, self.entry(peer))),
                None if peer.heartbeat.leaving || peer.is_down(now_ms) => {}
                None if self.closed_port(peer).is_some() || self.is_standby(peer) => {}
                None if next.members.len() >= NODES_MAX => {}
                None => drop(next.admit(peer.member())),
            }
        }
        let is_leaving = |id: NodeId| {
            self.retiring() == Some(id)
                || self.peers.get(&id).is_some_and(|peer| peer.heartbeat.leaving)
        };
        let staying = next.members.iter().filter(|(_, member)| !is_leaving(member.id));
        let capacities = staying.map(|(&number, member)| (number, member.capacity)).collect();
        let quotas = quotas(&capacities, &table.shares());
        let due = |(number, member): (&u16, &Member)| {
            (member.id, quotas.get(number).copied().unwrap_or(0))
        };
        next.members.iter().map(due).collect()
    }

    /// Returns the nodes that want to join, and their client addresses. The caller finds out whether coordinators can
    /// connect to them.
    pub(crate) fn newcomers(&self, now_ms: u64) -> Vec<(NodeId, String)> {
        let table = self.decider.table();
        let members = table.members.values().chain(table.streams().map(|(_, it)| &it.standby));
        let members: BTreeSet<NodeId> = members.map(|member| member.id).collect();
        let is_new = |peer: &&Peer| {
            let Heartbeat { id, role, leaving, .. } = peer.heartbeat;
            let is_here = !leaving && !peer.is_down(now_ms);
            role == Role::Node && is_here && !members.contains(&id)
        };
        let new = self.peers.values().filter(is_new);
        new.map(|peer| (peer.heartbeat.id, peer.heartbeat.address.clone())).collect()
    }

    /// Sets what is known about the client ports of these nodes. A node whose port is not open does not join. With
    /// `None`, as at first, ports do not matter.
    pub(crate) fn set_ports(&mut self, now_ms: u64, ports: Option<Ports>) {
        let before = std::mem::replace(&mut self.ports, ports);
        let (Some(before), Some(ports)) = (&before, &self.ports) else { return };
        for id in ports.opened(before) {
            // Several nodes may become reachable at about the same time. They join together, like new ones.
            if let Some(peer) = self.peers.get_mut(&id) {
                peer.changed_ms = now_ms;
            }
        }
    }

    pub(super) fn can_connect(&self, peer: &Peer) -> bool {
        let Heartbeat { id, ref address, .. } = peer.heartbeat;
        self.ports.as_ref().is_none_or(|ports| *ports.get(id, address) == Port::Open)
    }

    /// Returns why no coordinator can connect to a node that wants to join, if an attempt has failed.
    pub(super) fn closed_port(&self, peer: &Peer) -> Option<&str> {
        let Heartbeat { id, ref address, .. } = peer.heartbeat;
        match self.ports.as_ref()?.get(id, address) {
            Port::Closed(reason) => Some(reason),
            Port::Untried | Port::Open => None,
        }
    }
}
