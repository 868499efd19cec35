//! Nodes that were asked to leave a moment ago. The status does not show that before their next heartbeats, and a
//! second request must not remove the nodes that are to take their keys.

use super::{MemberState, Status};
use crate::cluster::table::NodeId;

/// How long a node counts as leaving after the request if no status shows it.
const ASKED_MS: u64 = 3000;

/// The nodes that this member has asked to leave, and when.
#[derive(Default)]
pub(crate) struct Leavers(Vec<(NodeId, u64)>);

impl Leavers {
    /// Records that a node was asked to leave.
    pub(crate) fn add(&mut self, now_ms: u64, id: NodeId) {
        self.0.retain(|(other, _)| *other != id);
        self.0.push((id, now_ms));
    }

    /// Marks these nodes as leaving in a status that may be older than the requests.
    pub(crate) fn mark(&mut self, now_ms: u64, status: &mut Status) {
        self.0.retain(|(_, asked_ms)| now_ms < asked_ms + ASKED_MS);
        for member in &mut status.members {
            if self.0.iter().any(|(id, _)| *id == member.id) {
                member.is_leaving = true;
                if member.state == MemberState::Up {
                    member.state = MemberState::Leaving;
                }
            }
        }
    }

    /// Forgets the nodes that a new status shows as leaving, or does not show any more.
    pub(crate) fn forget(&mut self, status: &Status) {
        self.0.retain(|(id, _)| {
            status.members.iter().any(|member| member.id == *id && !member.is_leaving)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::protocol::message::Role;
    use crate::cluster::status::MemberStatus;

    fn status(is_leaving: bool) -> Status {
        let member = |number| MemberStatus {
            id: NodeId([number; 20]),
            role: Role::Node,
            address: format!("h:{number}"),
            is_leader: false,
            state: if is_leaving { MemberState::Leaving } else { MemberState::Up },
            epoch: 1,
            capacity: 1,
            slots: 1,
            heard_ms: Some(0),
            lease_ms: 1000,
            is_connected: true,
            is_leaving,
            copied_percent: None,
            copy_failure: None,
            lost_slots: 0,
            cannot_vote: false,
            share: None,
            closed_port: None,
        };
        Status { members: vec![member(1), member(2)], ..Status::default() }
    }

    fn marked(leavers: &mut Leavers, now_ms: u64) -> Vec<bool> {
        let mut status = status(false);
        leavers.mark(now_ms, &mut status);
        status.members.iter().map(|member| member.state == MemberState::Leaving).collect()
    }

    #[test]
    fn a_node_is_leaving_from_the_request_on() {
        let mut leavers = Leavers::default();
        leavers.add(1000, NodeId([2; 20]));
        leavers.forget(&status(false));
        assert_eq!(marked(&mut leavers, 1000), [false, true]);
        // From now on, the status tells whether it is leaving: it may be back soon.
        leavers.forget(&status(true));
        assert_eq!(marked(&mut leavers, 1000), [false, false]);
        // The request may have been lost.
        leavers.add(1000, NodeId([2; 20]));
        assert_eq!(marked(&mut leavers, 999 + ASKED_MS), [false, true]);
        assert_eq!(marked(&mut leavers, 1000 + ASKED_MS), [false, false]);
    }
}
