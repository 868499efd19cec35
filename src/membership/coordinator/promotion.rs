//! A planned change of the leader: it renews the leases, becomes silent, and asks another voter to start an election.

use super::Driver;
use crate::cluster::{NodeId, RaftMember, TICK_MS, VoterId, now_ms};
use crate::membership::network::connections::Connections;
use crate::membership::raft::Group;

/// Time for a leader to renew all leases before it gives up. A heartbeat may wait up to two ticks until the next
/// confirmation of the leadership begins.
pub(super) const RENEW_MS: u64 = 3 * TICK_MS;
/// A voter that is to become the leader starts its election after the leader has been silent for this time.
const QUIET_MS: u64 = 650;
/// If it has not been elected after this time, the leader resumes.
const PROMOTED_MS: u64 = 2500;
/// Pause before a leader tries again by itself. Each failure interrupts the service.
const AGAIN_MS: u64 = 5000;

/// A planned change of the leader.
pub(super) struct Promotion {
    id: VoterId,
    member: NodeId,
    /// When the leader has renewed the leases, and becomes silent.
    quiet_from_ms: u64,
    is_requested: bool,
}

impl Promotion {
    /// Returns whether the leader must send nothing to the other voters, as that would delay the election.
    pub(super) fn is_quiet(&self, now: u64) -> bool {
        now >= self.quiet_from_ms
    }
}

impl<N: Connections> Driver<N> {
    /// Begins to pass the leadership to another voter that matches, if this is the leader and there is one.
    pub(super) fn begin_promotion(&mut self, is_meant: impl Fn(&RaftMember) -> bool) {
        let Some(decides) = self.decides.as_mut().filter(|decides| decides.leadership.is_some())
        else {
            return;
        };
        let raft_members = self.group.as_ref().and_then(Group::raft_members).unwrap_or_default();
        let mut others =
            raft_members.into_iter().filter(|one| one.is_voter && one.member != self.cluster.id);
        let Some(RaftMember { id, member, .. }) = others.find(is_meant) else { return };
        // Leases cannot be renewed during the election.
        let actions = decides.leader.renew();
        self.act(actions);
        let quiet_from_ms = now_ms() + RENEW_MS;
        self.promotion = Some(Promotion { id, member, quiet_from_ms, is_requested: false });
        self.voters_ms = 0;
    }

    /// Continues a planned change of leader. Voters reject a candidate until the leader has been silent for a while.
    pub(super) fn promote(&mut self, now: u64) {
        let (Some(promotion), Some(group)) = (&mut self.promotion, &self.group) else { return };
        let Some(quiet_ms) = now.checked_sub(promotion.quiet_from_ms) else {
            self.voters_ms = self.voters_ms.min(promotion.quiet_from_ms);
            return;
        };
        group.keep_quiet(quiet_ms < PROMOTED_MS);
        if quiet_ms >= QUIET_MS && !promotion.is_requested {
            promotion.is_requested = true;
            group.promote(promotion.id, promotion.member);
        }
        if !promotion.is_requested {
            self.voters_ms = self.voters_ms.min(promotion.quiet_from_ms + QUIET_MS);
        }
        if quiet_ms >= PROMOTED_MS {
            tracing::warn!(member = %promotion.member, "the voter was not elected: this coordinator remains the leader");
            self.promotion = None;
            self.promotes_from_ms = now + AGAIN_MS;
        }
    }
}
