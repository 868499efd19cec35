//! Determines which nodes hand over their slots because they want to leave, and when they may go.

use super::super::rules::{DEBOUNCE_MAX_MS, LAST_NODE_MS};
use super::super::table::{Loss, Member, NodeId, Table};
use super::patience::Fate;
use super::{Controller, Leader, Peer};
use crate::cluster::failover::pairs::Stream;
use crate::cluster::protocol::message::Role;

impl<T: Controller> Leader<T> {
    /// Returns the nodes that want to leave, and whose slots can go to others. If no member stays, this has to wait
    /// until a new node has joined.
    pub(super) fn leaving(&self, now_ms: u64) -> Vec<NodeId> {
        let wants_to = |peer: &&Peer| peer.heartbeat.leaving && peer.heartbeat.role == Role::Node;
        let leaving = self.peers.values().filter(wants_to).map(|peer| peer.heartbeat.id);
        if self.does_any_stay(now_ms) {
            leaving.chain(self.retiring()).collect()
        } else {
            Vec::new()
        }
    }

    /// Returns whether a member can take keys now, and is not about to stop with them.
    pub(super) fn does_any_stay(&self, now_ms: u64) -> bool {
        self.decider.table().members.values().any(|member| {
            let stays = self.peers.get(&member.id).is_some_and(|peer| !peer.wants_to_go());
            stays && self.retiring() != Some(member.id) && self.is_present(member.id, now_ms)
        })
    }

    /// Returns whether a member wants to go, and has nobody to give its keys to.
    pub(super) fn is_stranded(&self, id: NodeId, now_ms: u64) -> bool {
        let table = self.decider.table();
        let Some(own) = self.peers.get(&id).filter(|it| it.wants_to_go()) else {
            return false;
        };
        let is_about_to_take_over = |(primary, stream): (&Member, &Stream)| {
            let leaves = |id| self.peers.get(&id).is_some_and(|peer| peer.heartbeat.leaving);
            let is_present = self.is_present(primary.id, now_ms);
            self.standby_fate(stream, now_ms) == Fate::Present
                && !leaves(stream.standby.id)
                && if is_present { !leaves(primary.id) } else { stream.is_in_sync }
        };
        // A node that can save does not wait for the silent. One that only leaves also waits for those that stop.
        let is_worth_a_wait = |member: &Member| {
            let peer = self.peers.get(&member.id);
            match self.primary_fate(member.id, now_ms) {
                Fate::Gone => false,
                Fate::Present if own.is_ending() => false,
                Fate::Present => peer.is_some_and(Peer::is_ending),
                Fate::Saving | Fate::Stopped(_) => !own.is_ending(),
                Fate::Silent(_) if peer.is_some_and(|it| it.may_go) => false,
                _ => !(own.is_ending() && own.saves()),
            }
        };
        !self.does_any_stay(now_ms)
            && self.waiting_nodes(now_ms).next().is_none()
            && !table.streams().any(is_about_to_take_over)
            && !table.members.values().any(|it| it.id != id && is_worth_a_wait(it))
    }

    /// Returns whether a node that wants to go may do so although the table names it: nobody can take its place.
    pub(super) fn may_stop_with_keys(&self, id: NodeId, now_ms: u64) -> bool {
        let table = self.decider.table();
        let primary = table.stream_to(id).map_or(id, |(primary, _)| primary.id);
        // A node that was started just before may not have been heard yet.
        let has_waited = |id| {
            let peer = self.peers.get(&id);
            peer.is_some_and(|it| it.wants_to_go() && now_ms >= it.leaving_ms + LAST_NODE_MS)
        };
        self.wants_to_go(id)
            && table.number(primary).is_some()
            && has_waited(primary)
            && self.is_stranded(primary, now_ms)
    }

    fn wants_to_go(&self, id: NodeId) -> bool {
        self.peers.get(&id).is_some_and(Peer::wants_to_go)
    }

    /// Returns whether a node that has just started will join in a moment. The slots of those that leave wait for it,
    /// but only at the beginning of a drain: further nodes may start all the time.
    pub(super) fn expects_node(&self, now_ms: u64) -> bool {
        let table = self.decider.table();
        let mut leavers = self
            .peers
            .values()
            .filter(|peer| peer.heartbeat.leaving && table.has_slots(peer.heartbeat.id));
        leavers.all(|peer| now_ms < peer.leaving_ms + DEBOUNCE_MAX_MS)
            && self.waiting_nodes(now_ms).any(|peer| now_ms < peer.changed_ms + DEBOUNCE_MAX_MS)
    }

    pub(super) fn waiting_nodes(&self, now_ms: u64) -> impl Iterator<Item = &Peer> {
        let table = self.decider.table();
        self.peers.values().filter(move |peer| {
            let is_node = peer.heartbeat.role == Role::Node && !peer.heartbeat.leaving;
            let is_new =
                is_node && table.number(peer.heartbeat.id).is_none() && !self.is_standby(peer);
            is_new && !peer.is_down(now_ms) && self.closed_port(peer).is_none()
        })
    }

    /// Returns whether a node has left: it is no longer a member, and every live coordinator knows that.
    pub(super) fn has_left(&self, id: NodeId, now_ms: u64) -> bool {
        let table = self.decider.table();
        let knows =
            |peer: &Peer| peer.heartbeat.role == Role::Node || peer.heartbeat.epoch >= table.epoch;
        self.wants_to_leave(id)
            && table.number(id).is_none()
            && table.stream_to(id).is_none()
            && self.proposal.is_none()
            && self.peers.values().all(|peer| peer.is_down(now_ms) || knows(peer))
    }

    /// Records the members that the next table removes because they are `lost`, unless they have stopped in good order.
    pub(super) fn record_losses(&self, lost: &[NodeId], next: &mut Table) {
        let table = self.decider.table();
        let is_whole = table.slots.iter().all(|(_, slot)| slot.primary.is_some());
        let loss = |&id: &NodeId| {
            let (number, address) = (table.number(id)?, table.member(id)?.address.clone());
            let slots = table.owned_by(number).map(|(run, _)| run.len()).sum();
            // The last node stays in the table when it stops. An earlier leader may have let it go.
            let is_last =
                table.members.len() == 1 || self.peers.get(&id).is_some_and(|it| it.may_go);
            // Those of a node that has saved them are lost only now.
            let has_saved =
                self.peers.get(&id).is_some_and(|it| it.is_ending() && it.saves()) && slots > 0;
            let has_left =
                self.wants_to_leave(id) && !has_saved && (is_last || slots == 0 && is_whole);
            (!has_left).then_some(Loss { id, address, slots, epoch: next.epoch })
        };
        let losses: Vec<Loss> = lost.iter().filter_map(loss).collect();
        if !losses.is_empty() {
            next.losses = losses;
        }
    }

    fn wants_to_leave(&self, id: NodeId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.heartbeat.leaving)
    }
}
