//! The leader's part of [`Group`].

use super::machine::Raft;
use super::types::{Call, Leadership, Proposal, Tables, VoterAddress};
use super::{ANSWER, Event, Group, Phase, Running, TaskEvent};
use crate::cluster::metadata::{Metadata, Patch};
use crate::cluster::{
    Epoch, GroupRule, NodeId, RaftMember, Table, Update, VoterId, VotersChange, holds,
};
use crate::membership::tasks::{sleep, timeout};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, LinearizableReadError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, LinearizerOption, ReadPolicy, ServerState};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

/// openraft is asked, too, if the voters have not confirmed a leadership within this time.
const HEAD_START: Duration = Duration::from_millis(50);

/// Pause before a failed confirmation is repeated. Without a majority, a confirmation fails at once.
const AGAIN: Duration = Duration::from_millis(20);
/// Timeout of a change of the voters.
const CHANGE: Duration = Duration::from_secs(5);

impl Group {
    /// Returns the leadership of this coordinator, if it is the leader.
    pub(in crate::membership) fn leading(&self) -> Option<Leadership> {
        let Phase::Running(running) = &self.phase else { return None };
        let metrics = running.metrics.borrow_watched();
        let leader = *metrics.vote.leader_id();
        let is_own = metrics.vote.is_committed() && leader.node_id == self.directory.id();
        (is_own && metrics.state == ServerState::Leader).then_some(leader)
    }

    /// Waits until a new leader has all committed entries. [`Event::Leads`] follows.
    pub(in crate::membership) fn lead(&self, leader: Leadership) {
        let Phase::Running(Running { raft, tables, .. }) = &self.phase else { return };
        let (raft, tables) = (raft.clone(), tables.clone());
        self.spawn(async move {
            let table = loop {
                match confirm(&raft, leader).await {
                    Some(true) => break Some(tables.borrow().clone()),
                    Some(false) => sleep(AGAIN).await,
                    None => break None,
                }
            };
            Some(TaskEvent::Forward(Event::Leads(leader, table)))
        });
    }

    /// Starts to confirm the leadership. [`Event::Confirmed`] follows.
    pub(in crate::membership) fn confirm(&self, leader: Leadership, number: u64) {
        let Phase::Running(Running { raft, .. }) = &self.phase else { return };
        let (raft, is_followed) = (raft.clone(), self.ask_voters(leader));
        self.spawn(async move {
            // openraft learns of a later leader only by its own confirmation.
            let by_raft = async || confirm(&raft, leader).await == Some(true);
            let (mut is_followed, late) = (pin!(is_followed), async {
                sleep(HEAD_START).await;
                by_raft().await
            });
            let is_sure = !holds(GroupRule::Confirm)
                || tokio::select! {
                    biased;
                    is_sure = &mut is_followed => is_sure || by_raft().await,
                    is_sure = late => is_sure || is_followed.await,
                };
            if !is_sure {
                sleep(AGAIN).await;
            }
            Some(TaskEvent::Forward(Event::Confirmed(leader, number, is_sure)))
        });
    }

    /// Proposes a table. [`Event::Written`] follows, unless the leadership is lost: then this coordinator does not
    /// learn the result.
    pub(in crate::membership) fn propose(
        &self,
        leader: Leadership,
        expected: Epoch,
        update: Update,
    ) {
        let Phase::Running(Running { raft, .. }) = &self.phase else { return };
        let raft = raft.clone();
        self.spawn(async move {
            let written = write(&raft, Proposal { leader, expected, update, patch: None });
            if !holds(GroupRule::Majority) {
                drop(timeout(Duration::from_millis(1), written).await);
                return Some(TaskEvent::Forward(Event::Written(leader, true)));
            }
            Some(TaskEvent::Forward(Event::Written(leader, written.await?)))
        });
    }

    /// Does the same for the metadata, with [`Event::Patched`].
    pub(in crate::membership) fn propose_patch(&self, leader: Leadership, patch: Patch) {
        let Some(raft) = self.raft() else { return };
        // No table follows from this update.
        let update = Table::default().update_since(0);
        self.spawn(async move {
            let proposal = Proposal { leader, expected: 0, update, patch: Some(Box::new(patch)) };
            Some(TaskEvent::Forward(Event::Patched(leader, write(&raft, proposal).await?)))
        });
    }

    /// Returns the last committed metadata.
    pub(in crate::membership) fn metadata(&self) -> Metadata {
        let Phase::Running(running) = &self.phase else { return Metadata::default() };
        Metadata::clone(&running.metadata.borrow())
    }

    /// Returns whether the membership is being changed.
    pub(in crate::membership) fn is_changing(&self) -> bool {
        self.is_changing
    }

    /// Returns whether the last change of the membership has failed.
    pub(in crate::membership) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Returns the current voters and learners, or `None` if the Raft node does not run.
    pub(in crate::membership) fn raft_members(&self) -> Option<Vec<RaftMember>> {
        let Phase::Running(running) = &self.phase else { return None };
        let metrics = running.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<VoterId> = membership.voter_ids().collect();
        let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let lag = |id: VoterId| {
            if id == self.directory.id() {
                return Some(0);
            }
            let matched = (*metrics.replication.as_ref()?.get(&id)?)?;
            Some(next(metrics.last_log_index).saturating_sub(matched.index + 1))
        };
        let raft_member = |(&id, endpoint): (&VoterId, &VoterAddress)| {
            // The log has the addresses at which voters joined. This one may have moved since.
            let endpoint = if id == self.directory.id() { &self.endpoint } else { endpoint };
            let (member, address) = (endpoint.member, endpoint.address.clone());
            RaftMember { id, member, address, is_voter: voters.contains(&id), lag: lag(id) }
        };
        Some(membership.nodes().map(raft_member).collect())
    }

    /// Returns the second half of a change of the voters that a previous leader did not finish. If that would remove
    /// this voter, which a leader never does, returns the way back.
    pub(in crate::membership) fn unfinished(&self) -> Option<VotersChange> {
        let Phase::Running(running) = &self.phase else { return None };
        let metrics = running.metrics.borrow_watched();
        let sets = metrics.membership_config.membership().get_joint_config();
        let [old, new] = &sets[..] else { return None };
        let next = if new.contains(&self.directory.id()) { new } else { old };
        (!self.is_changing).then(|| VotersChange::Vote(next.clone()))
    }

    /// Starts to add a learner.
    pub(in crate::membership) fn add_learner(&mut self, id: VoterId, endpoint: VoterAddress) {
        self.change(ChangeMembers::AddNodes([(id, endpoint)].into()));
    }

    /// Starts to remove a learner.
    pub(in crate::membership) fn remove_learner(&mut self, id: VoterId) {
        self.change(ChangeMembers::RemoveNodes([id].into()));
    }

    /// Starts to replace the voters. The former ones do not remain learners.
    pub(in crate::membership) fn set_voters(&mut self, voters: BTreeSet<VoterId>) {
        self.change(ChangeMembers::ReplaceAllVoters(voters));
    }

    fn change(&mut self, change: ChangeMembers<VoterId, VoterAddress>) {
        let Some(raft) = self.raft() else { return };
        self.is_changing = true;
        self.spawn(async move {
            let changed = when_heard(|| raft.change_membership(change.clone(), false));
            let failure = match timeout(CHANGE, changed).await {
                Ok(done) => done.err().map(|error| error.to_string()),
                Err(_) => Some("it takes too long".to_owned()),
            };
            Some(TaskEvent::Changed(failure))
        });
    }

    /// Returns whether this coordinator is the only voter.
    pub(in crate::membership) fn is_only_voter(&self) -> bool {
        let Phase::Running(running) = &self.phase else { return false };
        let metrics = running.metrics.borrow_watched();
        metrics.membership_config.voter_ids().eq([self.directory.id()])
    }

    /// Stops the leader's heartbeats, so that another voter can be elected, or resumes them.
    pub(in crate::membership) fn keep_quiet(&self, is_quiet: bool) {
        if let Phase::Running(running) = &self.phase {
            running.raft.runtime_config().heartbeat(!is_quiet);
        }
    }

    /// Asks a voter to start an election. It wins if the other voters have received no heartbeat from a leader for the
    /// longer time of [`super::ELECTION_MS`].
    pub(in crate::membership) fn promote(&self, id: VoterId, member: NodeId) {
        let client = self.rpc().to(id, member);
        self.spawn(async move {
            drop(timeout(ANSWER, client.ask(&Call::Elect)).await);
            None
        });
    }
}

/// Returns whether a proposal was applied, or `None` if this voter is no longer the leader, or has stopped.
async fn write(raft: &Raft, proposal: Proposal) -> Option<bool> {
    Some(when_heard(|| raft.client_write(proposal.clone())).await.ok()?.data)
}

type Written = Result<ClientWriteResponse<Tables>, RaftError<Tables, ClientWriteError<Tables>>>;

/// Repeats a write while openraft refuses it because no majority has answered within the longer time of
/// [`super::ELECTION_MS`]. The leader remains in office meanwhile, and would otherwise wait for the result forever.
async fn when_heard<F: Future<Output = Written>>(write: impl Fn() -> F) -> Written {
    loop {
        match write().await {
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))
                if refusal.reason == ForwardReason::LeaseExpired =>
            {
                sleep(AGAIN).await
            }
            written => return written,
        }
    }
}

/// Returns whether this voter is still `leader` and has all committed entries, or `None` if it is no longer the leader,
/// or has stopped.
async fn confirm(raft: &Raft, leader: Leadership) -> Option<bool> {
    let by_fresh_answers = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(ANSWER);
    match timeout(ANSWER, raft.ensure_linearizable(by_fresh_answers)).await {
        // After another election, the leadership differs.
        Ok(Ok(last)) => {
            (*last.committed_leader_id() == leader || !holds(GroupRule::Term)).then_some(true)
        }
        Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => None,
        Ok(Err(RaftError::Fatal(_))) => None,
        Ok(Err(RaftError::APIError(_))) | Err(_) => Some(false),
    }
}
