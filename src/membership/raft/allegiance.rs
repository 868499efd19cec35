//! Confirms a leadership without waiting for a disk, and keeps a slow disk from causing elections.
//!
//! openraft handles nothing while its log syncs. So the leader asks the voters beside it whether they have stored a vote
//! for a later leader. A vote counts only once it is stored, so nobody has been elected while a majority says no.

use super::types::{Call, Leadership, Return, VoterSets, voters};
use super::{ANSWER, Group, Phase};
use crate::cluster::{GroupRule, VoterId, holds, now_ms};
use crate::membership::tasks::timeout;
use libp2p::futures::StreamExt;
use libp2p::futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;

/// A follower starts no election for this long after its leader has asked. The leader asks for each heartbeat.
const LOYAL_MS: u64 = 700;
/// A leader whose write has lasted this long lets its followers elect another one.
const STUCK_MS: u64 = 8000;

fn is_majority(sets: &VoterSets, sure: &BTreeSet<VoterId>) -> bool {
    sets.iter().all(|set| 2 * set.keys().filter(|id| sure.contains(id)).count() > set.len())
}

impl Group {
    /// Returns whether this voter has stored no vote for a later leader.
    fn follows(&self, leader: Leadership) -> bool {
        matches!(&self.phase, Phase::Running(running) if running.log.leader() <= leader)
    }

    /// Answers [`Call::Follows`].
    pub(super) fn pledge(&mut self, leader: Leadership, is_stuck: bool) -> Option<Return> {
        let Phase::Running(running) = &self.phase else { return None };
        if running.log.leader() == leader && !is_stuck {
            self.loyal_until_ms = now_ms() + LOYAL_MS;
            self.let_elect(false);
        }
        Some(Return::Follows(self.follows(leader)))
    }

    /// Asks the voters. The result tells whether nobody had been elected after `leader` at the time of this call.
    pub(super) fn ask_voters(
        &self,
        leader: Leadership,
    ) -> impl Future<Output = bool> + Send + use<> {
        let (own, mut sets, mut is_stuck) = (self.directory.id(), VoterSets::new(), false);
        if let Phase::Running(running) = &self.phase {
            // The log may be one change of the voters ahead. Majorities before and after one change overlap.
            sets = voters(running.metrics.borrow_watched().membership_config.membership());
            is_stuck = running.log.writing_for_ms(now_ms()) >= STUCK_MS;
        }
        let leads = self.leading() == Some(leader) && self.follows(leader);
        let may_ask = !sets.is_empty() && (leads || !holds(GroupRule::Term));
        let others: BTreeSet<_> = sets.iter().flatten().filter(|(id, _)| **id != own).collect();
        let ask = |(&id, &member)| {
            let client = self.rpc().to(id, member);
            async move {
                let answer = client.ask(&Call::Follows { leader, is_stuck }).await;
                matches!(answer, Ok(Return::Follows(true))).then_some(id)
            }
        };
        let mut answers: FuturesUnordered<_> = others.into_iter().map(ask).collect();
        let count = async move {
            let mut sure = BTreeSet::from([own]);
            while !is_majority(&sets, &sure) {
                let Some(answer) = answers.next().await else { return false };
                sure.extend(answer);
            }
            true
        };
        async move { may_ask && timeout(ANSWER, count).await.unwrap_or(false) }
    }

    /// Allows this voter to start elections, or forbids it. [`Group::promote`] works nevertheless.
    pub(in crate::membership) fn let_elect(&self, is_allowed: bool) {
        if let Phase::Running(running) = &self.phase {
            let now = now_ms();
            let is_patient = now < self.loyal_until_ms || running.log.awaits_election(now);
            running.raft.runtime_config().elect(is_allowed && !is_patient);
        }
    }
}
