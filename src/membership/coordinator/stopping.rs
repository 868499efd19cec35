//! A voter that is shut down stays until the others can decide without it, also if several are shut down together. Any
//! coordinator stays a moment for nodes that are shut down with it.

use super::super::tasks::sleep;
use super::Driver;
use super::promotion::RENEW_MS;
use crate::cluster::{Candidate, RaftMember, VoterId, now_ms};
use crate::membership::network::connections::Connections;
use crate::membership::raft::Group;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A stopping voter waits at least this long after it has told the others. So of two that stop together, at least one
/// hears of the other, and does not count on it.
const HEAR_MS: u64 = 100;
/// Maximum time for which it waits until the others can decide without it. It is twice as long if a leader may
/// have to be elected first.
const LEAVE_MS: u64 = 2500;
/// Maximum time for which a coordinator stays for nodes. The leader needs half of it to tell them that all stop.
const OUTLAST_MS: u64 = 1000;
/// Interval between its checks of the voters meanwhile.
const CHECK_INTERVAL_MS: u64 = 20;

impl<N: Connections> Driver<N> {
    /// Waits until the others can decide without this coordinator. For this, the leader may have to remove it from the
    /// voters. Then passes the leadership on, because an unprepared election may take longer than a lease lasts. If
    /// nobody is elected, renews all leases before leaving.
    pub(super) async fn leave_group(&mut self) {
        self.is_leaving = true;
        if self.server.process.has_log_or_standby() && !self.keeps_vote() && !self.others_suffice()
        {
            // The leader lets the number of such voters fall only on an operator's order.
            self.group.iter_mut().for_each(|group| group.is_removed = true);
        }
        let began = now_ms();
        let heartbeat = self.follower.leave(began);
        self.send(heartbeat);
        let mut end_ms = began + LEAVE_MS;
        while now_ms() < began + HEAR_MS || now_ms() < end_ms && !self.others_suffice() {
            let is_leaving = |one: &Candidate| one.is_up && one.is_leaving;
            let leaving = self.candidates(now_ms(), &[]).into_iter().filter(is_leaving).count();
            if self.promotion.is_some() || leaving > 1 {
                end_ms = began + 2 * LEAVE_MS;
            }
            if self.excluded_ms.is_some_and(|at_ms| at_ms >= began + HEAR_MS) {
                // The leader has removed it, and does not send that entry to it.
                break;
            }
            // To replace several voters, a leader needs a step for each.
            self.voters_ms = self.voters_ms.min(now_ms() + CHECK_INTERVAL_MS);
            self.turn(sleep(Duration::from_millis(CHECK_INTERVAL_MS))).await;
        }
        if now_ms() < end_ms || self.promotion.is_some() {
            self.pass_leadership_on().await;
        }
        if let Some(decides) = self.decides.as_mut().filter(|decides| decides.leadership.is_some())
        {
            let (actions, until) = (decides.leader.renew(), now_ms() + RENEW_MS);
            self.act(actions);
            while now_ms() < until {
                self.turn(sleep(Duration::from_millis(10))).await;
            }
        }
    }

    /// Waits for nodes that are stopping. Without a leader, they would wait for one.
    pub(super) async fn outlast_nodes(&mut self) {
        let began = now_ms();
        // A voter has listened already.
        let heard_ms =
            if self.is_leaving || self.decides.is_none() { began } else { began + HEAR_MS };
        while now_ms() < heard_ms
            || now_ms() < began + OUTLAST_MS && self.sightings.has_ending_node(now_ms())
        {
            self.turn(sleep(Duration::from_millis(CHECK_INTERVAL_MS))).await;
        }
    }

    /// Returns whether this coordinator stays a voter unless a spare one takes its vote: its server is expected back,
    /// and `larder cluster leave` has not removed its nodes.
    fn keeps_vote(&self) -> bool {
        let nodes = self.server.process.nodes();
        let has_left = nodes
            .iter()
            .filter_map(|node| node.member())
            .all(|it| it.is_draining() && !it.is_ending.load(Relaxed));
        self.server.process.has_log_or_standby() && !has_left
    }

    /// Returns whether the other voters have a majority without this one, or there is nobody to wait for.
    fn others_suffice(&self) -> bool {
        let Some(group) = &self.group else { return true };
        let (now, own, Some(raft_members)) = (now_ms(), group.voter().id, group.raft_members())
        else {
            return false;
        };
        // Halfway through a change, decisions need a majority of the old voters, and one of the new.
        if group.is_changing() || group.unfinished().is_some() {
            return false;
        }
        let all = raft_members.iter().filter(|one| one.is_voter);
        if all.clone().count() == 2
            && all.clone().all(|one| one.id == own || self.sightings.is_up(now, one.member))
        {
            // The handover must end either way, or both would be needed at the next start.
            return false;
        }
        let mut others = self.candidates(now, &raft_members);
        others.retain(|one| one.id != own && !one.is_leaving);
        let voters: Vec<VoterId> = all.map(|one| one.id).collect();
        let staying = others.iter().filter(|one| one.is_up && voters.contains(&one.id)).count();
        others.retain(|one| !(self.keeps_vote() && voters.contains(&one.id)));
        // A coordinator that has just started can become a voter in a moment.
        let is_last = !others.iter().any(|one| self.sightings.is_up(now, one.member));
        !voters.contains(&own) || is_last || 2 * staying > voters.len()
    }

    /// Makes another voter the leader, if one is up.
    async fn pass_leadership_on(&mut self) {
        let raft_members = self.group.as_ref().and_then(Group::raft_members).unwrap_or_default();
        let candidates = self.candidates(now_ms(), &raft_members);
        let stays = |raft_member: &RaftMember| {
            let is_other =
                |one: &Candidate| one.id == raft_member.id && one.is_up && !one.is_leaving;
            candidates.iter().any(is_other)
        };
        if self.promotion.is_none() {
            self.begin_promotion(stays);
        }
        while self.promotion.is_some() {
            self.turn(sleep(Duration::from_millis(10))).await;
        }
    }
}
