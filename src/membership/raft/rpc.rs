//! The network of openraft: requests to other voters, which the coordinator's driver sends over the connections between
//! members, and the requests of others.

use super::machine::Raft;
use super::types::{
    Appended, BATCH_BYTES, Call, LogId, Return, Snapshot, Tables, Vote, VoterAddress, mark, weight,
};
use super::{ANSWER, Frame, TaskEvent};
use crate::cluster::metadata::Metadata;
use crate::cluster::{Mark, NodeId, Table, VoterId};
use crate::membership::tasks::timeout;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

type Unreachable = openraft::errors::Unreachable<Tables>;

/// Pause after a voter could not be reached.
const BACKOFF: Duration = Duration::from_millis(100);
/// Timeout for sending and storing a snapshot, or a large entry.
const SNAPSHOT: Duration = Duration::from_secs(5);
/// Timeout for a vote, which may wait for a slow disk.
const VOTE: Duration = Duration::from_secs(8);

/// The known progress of other voters' logs.
#[derive(Clone, Default)]
pub(super) struct Marks(Arc<Mutex<BTreeMap<VoterId, Mark>>>);

/// Maximum number of remembered logs.
const MARKS_MAX: usize = 1000;

impl Marks {
    pub(super) fn note(&self, id: VoterId, mark: &Mark) {
        let mut marks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if marks.len() >= MARKS_MAX && !marks.contains_key(&id) {
            marks.pop_first();
        }
        marks.entry(id).or_default().note(mark);
    }

    pub(super) fn get(&self, id: VoterId) -> Option<Mark> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&id).copied()
    }
}

/// Creates clients of other voters.
#[derive(Clone)]
pub(super) struct RpcFactory {
    pub(super) own: VoterId,
    pub(super) group: u64,
    pub(super) task_events: mpsc::Sender<TaskEvent>,
    pub(super) marks: Marks,
}

impl RpcFactory {
    pub(super) fn to(&self, voter: VoterId, member: NodeId) -> RpcClient {
        RpcClient { lines: self.clone(), voter, member }
    }
}

impl RaftNetworkFactory<Tables> for RpcFactory {
    type Network = RpcClient;

    async fn new_client(&mut self, voter: VoterId, endpoint: &VoterAddress) -> RpcClient {
        self.to(voter, endpoint.member)
    }
}

/// A client of another voter.
pub(super) struct RpcClient {
    lines: RpcFactory,
    voter: VoterId,
    member: NodeId,
}

fn unreachable(reason: &str) -> Unreachable {
    Unreachable::from_string(reason)
}

impl RpcClient {
    /// Sends a request and waits for the answer, without a timeout of its own.
    pub(super) async fn ask(&self, call: &Call) -> Result<Return, Unreachable> {
        let text = serde_json::to_string(call).map_err(|error| Unreachable::new(&error))?;
        let RpcFactory { own, group, ref task_events, .. } = self.lines;
        let frame = Frame { number: 0, group, from: own, to: self.voter, text };
        let (answer, answered) = oneshot::channel();
        let asked = task_events.send(TaskEvent::Ask(self.member, frame, answer)).await;
        asked.map_err(|_| unreachable("this coordinator stops"))?;
        let text = answered.await.map_err(|_| unreachable("the voter is not connected"))?;
        // The answer is empty if the voter is not ready, or has another id by now.
        serde_json::from_str(&text).map_err(|error| Unreachable::new(&error))
    }

    fn note(&self, vote: &Vote, last: Option<&LogId>) {
        self.lines.marks.note(self.voter, &mark(vote, last));
    }
}

/// Awaits an answer for a limited time. openraft itself gives up no request.
async fn within(
    limit: Duration,
    answer: impl Future<Output = Result<Return, Unreachable>>,
) -> Result<Return, Unreachable> {
    timeout(limit, answer).await.map_err(|_| unreachable("the voter has not answered in time"))?
}

impl RaftNetworkV2<Tables> for RpcClient {
    type SnapshotData = (Table, Metadata);

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Tables>,
        _: RPCOption,
    ) -> Result<AppendResult<Tables>, RPCError<Tables>> {
        let (vote, previous, last) = (request.vote, request.prev_log_id, request.last_log_id());
        let is_large = request.entries.iter().any(|entry| weight(entry) > BATCH_BYTES);
        let limit = if is_large { SNAPSHOT } else { ANSWER };
        match (within(limit, self.ask(&Call::Append(request))).await?, previous) {
            (Return::Append(Appended::Success), _) => {
                self.note(&vote, last.as_ref());
                Ok(Ok(last))
            }
            (Return::Append(Appended::Conflict), Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (Return::Append(Appended::HigherVote(vote)), _) => {
                Ok(Err(AppendError::HigherVote(vote)))
            }
            _ => Err(unreachable("the reply has the wrong type").into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Tables>,
        _: RPCOption,
    ) -> Result<VoteResponse<Tables>, RPCError<Tables>> {
        // A slow disk takes longer for a vote than the network waits for an answer. A vote is stored only once.
        let call = Call::Vote(request);
        let answer = async {
            loop {
                if let Ok(answer) = timeout(ANSWER, self.ask(&call)).await {
                    break answer;
                }
            }
        };
        match within(VOTE, answer).await? {
            Return::Vote(answer) => {
                self.note(&answer.vote, answer.last_log_id.as_ref());
                Ok(answer)
            }
            _ => Err(unreachable("the reply has the wrong type").into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Tables>, StreamingError<Tables>> {
        let last = snapshot.meta.last_log_id;
        let (table, metadata) = snapshot.snapshot;
        let call = Call::SnapshotWithMetadata(vote, snapshot.meta, table, metadata.into());
        let answer = tokio::select! {
            biased;
            answer = within(SNAPSHOT, self.ask(&call)) => answer,
            closed = cancel => return Err(closed.into()),
        };
        match answer? {
            Return::Snapshot(answer) => {
                self.note(&vote, last.as_ref());
                Ok(answer)
            }
            _ => Err(unreachable("the reply has the wrong type").into()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

/// Executes the request of another voter.
pub(super) async fn execute(
    raft: &Raft,
    call: Call,
    from: VoterId,
    marks: &Marks,
) -> Option<Return> {
    match call {
        Call::Append(request) => {
            marks.note(from, &mark(&request.vote, request.last_log_id().as_ref()));
            Some(Return::Append(match raft.append_entries(request).await.ok()? {
                Ok(_) => Appended::Success,
                Err(AppendError::Conflict { .. }) => Appended::Conflict,
                Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
            }))
        }
        Call::Vote(request) => {
            marks.note(from, &mark(&request.vote, request.last_log_id.as_ref()));
            raft.vote(request).await.ok().map(Return::Vote)
        }
        Call::Snapshot(vote, meta, table) => {
            let snapshot = Snapshot { meta, snapshot: (table, Default::default()) };
            raft.install_full_snapshot(vote, snapshot).await.ok().map(Return::Snapshot)
        }
        Call::SnapshotWithMetadata(vote, meta, table, metadata) => {
            let snapshot = Snapshot { meta, snapshot: (table, *metadata) };
            raft.install_full_snapshot(vote, snapshot).await.ok().map(Return::Snapshot)
        }
        Call::Recall | Call::Voters | Call::Follows { .. } => None,
        Call::Elect => {
            raft.trigger().elect(false).await.ok()?;
            Some(Return::Elect)
        }
    }
}
