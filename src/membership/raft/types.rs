//! The types of the log and of the messages between voters.

use super::runtime::PausableRuntime;
use crate::cluster::metadata::{Metadata, Patch};
use crate::cluster::{Epoch, Mark, NodeId, Table, Update, VoterId};
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, WatchReceiverOf,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

openraft::declare_raft_types!(
    /// A log of slot tables.
    pub(in crate::membership) Tables:
        D = Proposal,
        R = bool,
        NodeId = VoterId,
        Node = VoterAddress,
        AsyncRuntime = PausableRuntime,
);

pub(super) type Entry = EntryOf<Tables>;
pub(super) type LogId = LogIdOf<Tables>;
pub(super) type Vote = openraft::Vote<Leadership>;
/// A leadership: term and voter.
pub(in crate::membership) type Leadership = LeaderId<u64, VoterId>;
pub(super) type Membership = StoredMembershipOf<Tables>;
pub(super) type Meta = SnapshotMetaOf<Tables>;
pub(super) type Snapshot = SnapshotOf<Tables, (Table, Metadata)>;
pub(super) type Metrics = WatchReceiverOf<Tables, RaftServerMetrics<Tables>>;

/// Lower than every real leadership. The first entries of a group, which no elected leader has written, carry this one.
pub(super) const NO_LEADER: Leadership = Leadership { term: 0, node_id: 0 };

/// The coordinator of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::membership) struct VoterAddress {
    pub(in crate::membership) member: NodeId,
    /// Where it listens for RESP.
    pub(in crate::membership) address: String,
}

/// A proposed table. It is applied only if `leader` wrote the entry and `expected` is the epoch of the last committed
/// table. A leader of an earlier term cannot know which leases are currently valid.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::membership) struct Proposal {
    pub(super) leader: Leadership,
    pub(super) expected: Epoch,
    pub(super) update: Update,
    /// A change of the metadata, which does not depend on `expected`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) patch: Option<Box<Patch>>,
}

impl std::fmt::Display for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a proposal of {} after epoch {}", self.leader, self.expected)
    }
}

/// A request has further entries only while they have fewer bytes, so that it is stored within a heartbeat.
pub(super) const BATCH_BYTES: usize = 64 << 10;

/// Returns about how many bytes an entry takes beyond a table.
pub(super) fn weight(entry: &Entry) -> usize {
    let openraft::EntryPayload::Normal(proposal) = &entry.payload else { return 0 };
    proposal.patch.as_deref().map_or(0, Patch::bytes)
}

/// The voters according to the last membership in a log.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct LoggedVoters {
    /// The progress of that log.
    pub(super) mark: Mark,
    pub(super) voters: VoterSets,
}

/// Voters with their coordinators: one set, or the old and the new one during a change.
pub(super) type VoterSets = Vec<BTreeMap<VoterId, NodeId>>;

pub(super) fn voters(membership: &openraft::Membership<VoterId, VoterAddress>) -> VoterSets {
    let voter = |id: &VoterId| Some((*id, membership.get_node(id)?.member));
    membership.get_joint_config().iter().map(|set| set.iter().filter_map(voter).collect()).collect()
}

/// A request to a voter, sent as JSON in a frame.
#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Append(AppendEntriesRequest<Tables>),
    Vote(VoteRequest<Tables>),
    /// Only release 0.4.0 sends this form, at any feature level, if its last snapshot was taken at level 0.
    Snapshot(Vote, Meta, Table),
    SnapshotWithMetadata(Vote, Meta, Table, Box<Metadata>),
    /// Asks which progress of the sender's log the receiver knows of.
    Recall,
    /// Asks for the voters according to the receiver's log.
    Voters,
    /// Asks the receiver to start an election.
    Elect,
    /// Asks whether the receiver has stored no vote for a later leader. `is_stuck`: the sender's disk does not respond.
    Follows {
        leader: Leadership,
        is_stuck: bool,
    },
}

/// Requests with this or a later term are refused. Real terms are smaller, since each election adds 1.
const TERM_MAX: u64 = 1 << 60;

impl Call {
    /// Returns whether openraft can handle the request. It panics on entries that are not consecutive, and on a group
    /// without voters.
    pub(super) fn is_sound(&self, from: VoterId) -> bool {
        let is_own = |vote: &Vote| {
            let leader = vote.leader_id();
            leader.node_id == from && leader.term < TERM_MAX
        };
        let is_possible = |membership: &openraft::Membership<VoterId, VoterAddress>| {
            membership.voter_ids().next().is_some()
        };
        match self {
            Call::Append(request) => {
                let mut last = request.prev_log_id.map(|last| last.index);
                let mut follows = |entry: &Entry| {
                    let next = last.map_or(Some(0), |last| last.checked_add(1));
                    last = Some(entry.log_id.index);
                    last == next && entry.get_membership().as_ref().is_none_or(is_possible)
                };
                request.vote.is_committed()
                    && is_own(&request.vote)
                    && request.entries.iter().all(&mut follows)
            }
            Call::Vote(request) => is_own(&request.vote),
            Call::Snapshot(vote, meta, _) | Call::SnapshotWithMetadata(vote, meta, ..) => {
                vote.is_committed()
                    && is_own(vote)
                    && meta.last_log_id.is_some()
                    && is_possible(meta.last_membership.membership())
            }
            Call::Follows { leader, .. } => leader.node_id == from,
            Call::Recall | Call::Voters | Call::Elect => true,
        }
    }
}

/// The answer to a [`Call`].
#[derive(Serialize, Deserialize)]
pub(super) enum Return {
    Append(Appended),
    Vote(VoteResponse<Tables>),
    Snapshot(SnapshotResponse<Tables>),
    Recall(Option<Mark>),
    Voters(LoggedVoters),
    Follows(bool),
    Elect,
}

/// The answer to [`Call::Append`]. Voters of release 0.4.0 expect these names, which openraft's own result does not have.
#[derive(Serialize, Deserialize)]
pub(super) enum Appended {
    /// The voter has stored all entries.
    Success,
    /// The voter's log lacks the entry that precedes them.
    Conflict,
    HigherVote(Vote),
}

/// Returns the progress of a log with this vote and this last entry.
pub(super) fn mark(vote: &Vote, last: Option<&LogId>) -> Mark {
    let leader = vote.leader_id();
    let entry =
        |last: &LogId| (last.leader_id.term, last.leader_id.node_id, last.index.saturating_add(1));
    Mark { vote: (leader.term, leader.node_id), entry: last.map_or((0, 0, 0), entry) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::EntryPayload;

    type Voters = openraft::Membership<VoterId, VoterAddress>;

    fn append(from: VoterId, indexes: &[u64]) -> Call {
        let id = |index: u64| LogId::new(Leadership { term: 3, node_id: from }, index);
        let entry = |&index: &u64| Entry { log_id: id(index), payload: EntryPayload::Blank };
        let entries = indexes.iter().map(entry).collect();
        let vote = Vote::new_committed(3, from);
        let (prev_log_id, leader_commit) = (Some(id(4)), None);
        Call::Append(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
    }

    #[test]
    fn what_cannot_be_is_refused() {
        assert!(append(7, &[5, 6]).is_sound(7) && append(7, &[]).is_sound(7));
        assert!(!append(7, &[5, 7]).is_sound(7) && !append(7, &[4]).is_sound(7));
        assert!(!append(7, &[5]).is_sound(8), "a voter speaks for itself");
        let mut call = append(7, &[5]);
        let Call::Append(request) = &mut call else { panic!() };
        // This type cannot be built without a voter, but a peer can send one.
        let whole = openraft::Membership::from(BTreeMap::from([(7, VoterAddress::default())]));
        let text = serde_json::to_string(&whole).unwrap();
        assert!(
            serde_json::from_str::<Voters>(&text.replace("[[7]]", "[[8]]")).is_err(),
            "no address"
        );
        for (text, is_sound) in [(text.clone(), true), (text.replace("[[7]]", "[[]]"), false)] {
            let accepts = |membership: Voters| {
                request.entries[0].payload = EntryPayload::Membership(membership);
                Call::Append(request.clone()).is_sound(7)
            };
            assert_eq!(serde_json::from_str(&text).is_ok_and(accepts), is_sound, "{text}");
        }
    }
}
