//! The network of openraft: requests to other voters, which the coordinator's driver sends over the connections between
//! members, and the requests of others.

use super::types::{
    BATCH_BYTES, Call, LogId, Raft, Return, Tables, Vote, VoterAddress, mark, weight,
};
use super::{ANSWER, Frame, TaskEvent};
use crate::cluster::{Mark, NodeId, VoterId};
use crate::feature::Feature;
use crate::membership::tasks::{now, timeout};
use openraft::error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, Snapshot};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Pause after a voter could not be reached.
const BACKOFF: Duration = Duration::from_millis(100);
/// Timeout for sending and storing a snapshot, or a large entry.
const SNAPSHOT: Duration = Duration::from_secs(5);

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
        RpcClient { lines: self.clone(), voter, member, large: None }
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
    large: Option<Large>,
}

/// A large entry on its way. openraft gives up a request after one heartbeat, and makes it again. If it were sent again
/// each time, a slow network or disk would never get it through.
struct Large {
    vote: Vote,
    id: LogId,
    since: Instant,
    /// `None` once the voter has stored it.
    answer: Option<oneshot::Receiver<String>>,
}

fn unreachable(reason: &str) -> Unreachable {
    Unreachable::new(&std::io::Error::other(reason))
}

async fn receive(answer: &mut oneshot::Receiver<String>) -> Result<Return, Unreachable> {
    let text = answer.await.map_err(|_| unreachable("the voter is not connected"))?;
    // The answer is empty if the voter is not ready, or has another id by now.
    serde_json::from_str(&text).map_err(|error| Unreachable::new(&error))
}

impl RpcClient {
    /// Sends a request and waits for the answer, without a timeout of its own.
    pub(super) async fn ask(&self, call: &Call) -> Result<Return, Unreachable> {
        receive(&mut self.send(call).await?).await
    }

    async fn send(&self, call: &Call) -> Result<oneshot::Receiver<String>, Unreachable> {
        let text = serde_json::to_string(call).map_err(|error| Unreachable::new(&error))?;
        let RpcFactory { own, group, ref task_events, .. } = self.lines;
        let frame = Frame { number: 0, group, from: own, to: self.voter, text };
        let (answer, answered) = oneshot::channel();
        let asked = task_events.send(TaskEvent::Ask(self.member, frame, answer)).await;
        asked.map(|()| answered).map_err(|_| unreachable("this coordinator stops"))
    }

    /// Sends a request whose only entry is large, unless an earlier call has. It may be cancelled at any time.
    async fn append_large(
        &mut self,
        request: AppendEntriesRequest<Tables>,
        id: LogId,
    ) -> Result<Return, Unreachable> {
        let AppendEntriesRequest { vote, leader_commit, .. } = request;
        self.large.take_if(|large| {
            (large.vote, large.id) != (vote, id) || now() > large.since + SNAPSHOT
        });
        if self.large.is_none() {
            let answer = Some(self.send(&Call::Append(request)).await?);
            self.large = Some(Large { vote, id, since: now(), answer });
        }
        if let Some(large) = &mut self.large
            && let Some(answer) = &mut large.answer
        {
            match receive(answer).await {
                Ok(Return::Append(AppendEntriesResponse::Success)) => large.answer = None,
                other => {
                    self.large = None;
                    return other;
                }
            }
        }
        // openraft takes an answer as proof that the voter followed this leader when it asked, so it gets a fresh one.
        let after = AppendEntriesRequest {
            vote,
            prev_log_id: Some(id),
            entries: Vec::new(),
            leader_commit,
        };
        let answer = self.ask(&Call::Append(after)).await?;
        self.large = None;
        match answer {
            // That would be about another entry than openraft takes it for.
            Return::Append(AppendEntriesResponse::Conflict) => {
                Err(unreachable("the voter has lost an entry"))
            }
            answer => Ok(answer),
        }
    }

    fn note(&self, vote: &Vote, last: Option<&LogId>) {
        self.lines.marks.note(self.voter, &mark(vote, last));
    }
}

type RpcError = RPCError<VoterId, VoterAddress, RaftError<VoterId>>;

impl RaftNetwork<Tables> for RpcClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Tables>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<VoterId>, RpcError> {
        let (vote, last) = (request.vote, request.entries.last().map(|entry| entry.log_id));
        let last = last.or(request.prev_log_id);
        let is_large = matches!(&request.entries[..], [entry] if weight(entry) > BATCH_BYTES);
        let answer = match last.filter(|_| is_large) {
            Some(id) => self.append_large(request, id).await,
            None => self.ask(&Call::Append(request)).await,
        };
        match answer? {
            Return::Append(answer) => {
                if answer.is_success() {
                    self.note(&vote, last.as_ref());
                }
                Ok(answer)
            }
            _ => Err(unreachable("the reply has the wrong type").into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<VoterId>,
        _: RPCOption,
    ) -> Result<VoteResponse<VoterId>, RpcError> {
        // A slow disk takes longer for a vote than the network waits for an answer. A vote is stored only once.
        let call = Call::Vote(request);
        let answer = loop {
            if let Ok(answer) = timeout(ANSWER, self.ask(&call)).await {
                break answer;
            }
        };
        match answer? {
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
        snapshot: Snapshot<Tables>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<VoterId>, StreamingError<Tables, Fatal<VoterId>>> {
        let last = snapshot.meta.last_log_id;
        let (table, metadata) = *snapshot.snapshot;
        let call = match metadata.stamp.supports(Feature::Metadata) {
            false => Call::Snapshot(vote, snapshot.meta, table),
            true => Call::SnapshotWithMetadata(vote, snapshot.meta, table, metadata.into()),
        };
        let answer = tokio::select! {
            biased;
            answer = timeout(SNAPSHOT, self.ask(&call)) => answer,
            closed = cancel => return Err(closed.into()),
        };
        match answer.map_err(|_| unreachable("a snapshot was not taken in time"))?? {
            Return::Snapshot(answer) => {
                self.note(&vote, last.as_ref());
                Ok(answer)
            }
            _ => Err(unreachable("the reply has the wrong type").into()),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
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
            let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            marks.note(from, &mark(&request.vote, last.as_ref()));
            raft.append_entries(request).await.ok().map(Return::Append)
        }
        Call::Vote(request) => {
            marks.note(from, &mark(&request.vote, request.last_log_id.as_ref()));
            raft.vote(request).await.ok().map(Return::Vote)
        }
        Call::Snapshot(vote, meta, table) => {
            let snapshot = Snapshot { meta, snapshot: Box::new((table, Default::default())) };
            raft.install_full_snapshot(vote, snapshot).await.ok().map(Return::Snapshot)
        }
        Call::SnapshotWithMetadata(vote, meta, table, metadata) => {
            let snapshot = Snapshot { meta, snapshot: Box::new((table, *metadata)) };
            raft.install_full_snapshot(vote, snapshot).await.ok().map(Return::Snapshot)
        }
        Call::Recall | Call::Voters | Call::Follows { .. } => None,
        Call::Elect => {
            raft.trigger().elect().await.ok()?;
            Some(Return::Elect)
        }
    }
}
