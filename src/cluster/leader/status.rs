//! The status of the cluster that operators see.

use super::super::status::{MemberState, MemberStatus, Status};
use super::super::table::NodeId;
use super::{Controller, Leader, Peer};
use crate::cluster::protocol::message::Role;

impl<T: Controller> Leader<T> {
    /// Returns all members that it knows, and the changes under way. `own` is the member that this leader is part
    /// of.
    pub(crate) fn status(&self, now_ms: u64, own: NodeId) -> Status {
        let table = self.decider.table();
        let (shares, due) = (table.shares(), self.shares_due(now_ms));
        let member = |peer: &Peer| {
            let heartbeat = &peer.heartbeat;
            let number = table.number(heartbeat.id);
            let share = number.and_then(|number| shares.get(&number));
            MemberStatus {
                id: heartbeat.id,
                role: heartbeat.role,
                address: heartbeat.address.clone(),
                is_leader: heartbeat.id == own,
                state: state(
                    peer,
                    now_ms,
                    number.is_some() || self.is_standby(peer) && self.closed_port(peer).is_none(),
                ),
                epoch: heartbeat.epoch,
                capacity: heartbeat.capacity,
                slots: share.copied().unwrap_or(0),
                heard_ms: peer.was_heard().then(|| now_ms.saturating_sub(peer.heard_ms)),
                lease_ms: peer.lease_end_ms.saturating_sub(now_ms),
                is_connected: peer.is_connected,
                is_leaving: heartbeat.leaving,
                copied_percent: heartbeat.copied.as_ref().and_then(|copied| copied.percent),
                copy_failure: heartbeat.copied.as_ref().and_then(|copied| copied.failure.clone()),
                lost_slots: heartbeat.copied.as_ref().map_or(0, |copied| copied.lost),
                share: due.get(&heartbeat.id).copied(),
                closed_port: self.closed_port(peer).filter(|_| number.is_none()).map(str::to_owned),
                cannot_vote: heartbeat.role == Role::Coordinator && heartbeat.voter.is_none(),
            }
        };
        let members: Vec<MemberStatus> = self.peers.values().map(member).collect();
        let joins = |member: &&MemberStatus| {
            member.state == MemberState::Joining && member.closed_port.is_none()
        };
        let joining = members.iter().filter(joins);
        let unowned = table.slots.iter().filter(|(_, slot)| slot.primary.is_none());
        Status {
            age_ms: 0,
            epoch: table.epoch,
            joining: joining.count() as u16,
            releasing: self.releasing() as u16,
            unowned: unowned.map(|(run, _)| run.len() as u16).sum(),
            planned: surplus(&members),
            members,
            starts_in_ms: self.lease_from_ms.saturating_sub(now_ms),
            refused: None,
            unwritable: None,
            group: None,
        }
    }
}

/// Returns the number of slots that still have to be taken from their primaries for all nodes to have their share.
fn surplus(members: &[MemberStatus]) -> u16 {
    members.iter().map(|member| member.slots.saturating_sub(member.share.unwrap_or(0))).sum()
}

impl Peer {
    /// Returns whether it has sent a heartbeat since this leader started. Otherwise, only the table names it.
    pub(super) fn was_heard(&self) -> bool {
        self.heartbeat.incarnation > 0
    }
}

fn state(peer: &Peer, now_ms: u64, is_member: bool) -> MemberState {
    let is_node = peer.heartbeat.role == Role::Node;
    if peer.is_down(now_ms) {
        MemberState::Down
    } else if !peer.was_heard() {
        MemberState::NotHeard
    } else if peer.heartbeat.leaving {
        MemberState::Leaving
    } else if is_node && !is_member {
        MemberState::Joining
    } else if is_node && !(peer.grant_from_ms..peer.lease_end_ms).contains(&now_ms) {
        MemberState::NoLease
    } else {
        MemberState::Up
    }
}
