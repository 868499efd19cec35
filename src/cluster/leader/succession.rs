//! How a newly elected leader takes over.
//!
//! It renews the leases of the primaries in the last committed table at once. It takes slots from members only when all
//! leases of the previous leader have expired. That leader granted none for a heartbeat sent after the election: a
//! majority would have had to confirm it after voting for the new one. Slots that nobody owns get their next primary as
//! soon as all members have confirmed that they have given them up: clients are waiting for these slots.
//!
//! Slots that were about to move still do, to the same members, because these have some or all of their keys.

use super::super::rules::{GroupRule, holds};
use super::{Action, Controller, Leader, Peer};
use crate::cluster::protocol::message::Heartbeat;

impl<T: Controller> Leader<T> {
    /// Creates the state of a newly elected leader. `heard` are the heartbeats that it received as a follower, and
    /// when.
    pub(crate) fn succeed(
        decider: T,
        step_slots: u16,
        now_ms: u64,
        heard: impl IntoIterator<Item = (Heartbeat, u64)>,
    ) -> Self {
        let mut leader = Self::new(decider, step_slots, now_ms);
        leader.lease_from_ms = 0;
        if !holds(GroupRule::Wait) {
            leader.begin_ms = now_ms;
        }
        for (heartbeat, heard_ms) in heard {
            let id = heartbeat.id;
            let has_had_lease = heartbeat.epoch > 0;
            let mut peer = Peer::new(heartbeat, heard_ms, leader.begin_ms);
            if has_had_lease {
                peer.grant_from_ms = 0;
            }
            leader.peers.insert(id, peer);
        }
        leader.releases = leader.unconfirmed_gifts();
        for (&id, peer) in &leader.peers {
            if let Some(copied) = &peer.heartbeat.copied {
                leader.moves.note(leader.decider.table(), id, copied);
            }
        }
        let leaving = leader.leaving(now_ms);
        leader.moves = leader.moves.of_table(leader.decider.table(), &leaving);
        leader.moves.since_ms = now_ms;
        leader
    }

    /// Asks all members for a heartbeat now, which renews their leases.
    pub(crate) fn renew(&mut self) -> Vec<Action> {
        self.news_to(|_| true);
        std::mem::take(&mut self.actions)
    }
}
