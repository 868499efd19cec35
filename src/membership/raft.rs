//! The Raft group of coordinators that decides on the slot table: a replicated log of tables. Only this module uses
//! openraft.
//!
//! ```text
//!   membership/coordinator   propose, confirm, change                  Event: leadership, results
//!            |                          |                                    ^
//!            v                          v                                    |
//!        Network  <--- frames ---  group/rpc    <---  openraft  --->  group/log, group/machine  --->  --data-dir
//! ```
//!
//! Rules beyond what openraft checks:
//!
//! - A voter that starts asks the others which progress of its log they know of. If its log is behind, the directory is
//!   an outdated copy: the voter starts a new log with a new id, and the leader adds that as a voter.
//! - A leader that restarts has to be elected again.
//! - A confirmation or a committed table is valid only for the leader that requested it, in the same term. openraft
//!   allows two leaders in one term, so [`Leadership`] includes the voter's id.
//! - Confirming a leader waits for no disk (`raft/allegiance.rs`).
//! - A frame names the group and the voter that it is meant for, so it cannot reach a successor at the same address.

mod allegiance;
mod directory;
mod leading;
mod log;
mod machine;
mod recall;
mod rpc;
mod runtime;
mod types;

#[cfg(test)]
pub(super) use directory::{Stored, stored};
#[cfg(test)]
pub(super) use runtime::{Paused, exchange_pause};
pub(super) use types::{Leadership, VoterAddress};

use super::disk::DataDir;
use super::network::connections::Channel;
use super::tasks::spawn;
use super::wire::{Answer, Frame};
use crate::cluster::metadata::Metadata;
use crate::cluster::{ClusterId, GroupRule, Mark, NodeId, Table, Voter, VoterId, holds, now_ms};
use anyhow::Result;
use directory::{Opened, VoterDir};
use log::Log;
use machine::Raft;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use recall::Recall;
use rpc::{Marks, RpcFactory, execute};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use types::{Call, LoggedVoters, Metrics, Return, mark};

/// Interval of the leader's heartbeats to voters.
const HEARTBEAT_MS: u64 = 100;
/// A follower starts an election after the longer of these times without a heartbeat, plus a random time between both.
const ELECTION_MS: (u64, u64) = (300, 600);
/// Number of entries after which a snapshot is made, and number of entries kept for followers that are slightly behind.
const SNAPSHOT_EVERY: u64 = 64;
const KEPT: u64 = 16;
/// Capacity of the queue of events.
const TASK_EVENTS_MAX: usize = 256;
/// Maximum number of requests of other voters that wait for the Raft node. It handles none while the disk does not
/// respond, and further ones are refused then.
const EXECUTING_MAX: usize = 256;
/// Timeout of requests to voters.
const ANSWER: Duration = Duration::from_secs(1);
/// Interval between queries about the progress of the log, and pause before a log that has failed is opened again.
const RECALL_MS: u64 = 100;
const RETRY_MS: u64 = 1000;
/// A log that fails after this long without a failure is reported again.
const LOG_AGAIN_MS: u64 = 60_000;

/// An event for the coordinator's driver.
pub(super) enum Event {
    /// Send this frame to a member, and pass the answer to [`Group::answered`].
    Ask(NodeId, Frame),
    /// Send this answer.
    Answer(Channel, Answer),
    /// This coordinator is the leader, with the last committed table. `None`: it no longer is.
    Leads(Leadership, Option<Arc<Table>>),
    /// The result of the confirmation with this number.
    Confirmed(Leadership, u64, bool),
    /// Whether the proposed table was committed.
    Written(Leadership, bool),
    /// Whether the proposed patch of the metadata was committed.
    Patched(Leadership, bool),
    /// The leader or the voters may have changed.
    Changed,
}

/// What tasks report to [`Group::next`].
enum TaskEvent {
    Ask(NodeId, Frame, oneshot::Sender<String>),
    Forward(Event),
    Recalled(VoterId, Option<Mark>, Option<LoggedVoters>),
    Opened(Result<Running, String>),
    /// A change of the voters has ended. Contains the reason if it has failed.
    Changed(Option<String>),
}

/// A running Raft node.
struct Running {
    raft: Raft,
    log: Log,
    tables: watch::Receiver<Arc<Table>>,
    metadata: watch::Receiver<Arc<Metadata>>,
    metrics: Metrics,
}

enum Phase {
    /// It does not belong to a group yet.
    Idle,
    /// It asks the other voters which progress of its log they know of.
    Recalling(Recall),
    Opening,
    Running(Running),
    /// The log could not be read or written.
    Failed(String),
}

/// A coordinator's membership in the group, or its readiness to join one.
pub(super) struct Group {
    directory: VoterDir,
    endpoint: VoterAddress,
    marks: Marks,
    phase: Phase,
    task_events: (mpsc::Sender<TaskEvent>, mpsc::Receiver<TaskEvent>),
    /// Where to send the answers to frames, by the number of the frame, with the member that must answer.
    unanswered: BTreeMap<u64, (NodeId, oneshot::Sender<String>)>,
    number: u64,
    /// Each request that is being executed has a clone.
    executing: Arc<()>,
    next_ms: u64,
    /// Until then, it starts no election, as its leader is alive.
    loyal_until_ms: u64,
    is_changing: bool,
    /// The last change of the voters has failed.
    is_blocked: bool,
    /// An operator has removed it from the voters.
    pub(super) is_removed: bool,
    /// Its log is an outdated copy, which must not be used again.
    is_outdated: bool,
    /// The last failure, and when it occurred.
    last_failure: Option<(String, u64)>,
}

impl Group {
    /// Opens the voter of a data directory. `is_only_voter` is set if this coordinator decides alone, with a file.
    ///
    /// # Errors
    /// Its log cannot be read, or is damaged.
    pub(super) fn new(data: &DataDir, endpoint: VoterAddress, is_only_voter: bool) -> Result<Self> {
        let mut directory = VoterDir::open(data, endpoint.member)?;
        if is_only_voter && directory.group() != 0 {
            // The process ended before it could mark the file as superseded.
            directory = directory.renew()?;
        }
        let mut phase = Phase::Idle;
        if directory.group() != 0 {
            let opened = directory.read()?;
            if opened.mark == Mark::default() || !opened.is_whole {
                // An empty log may be an outdated copy of any log.
                directory = directory.renew()?;
            } else {
                phase = Phase::Recalling(Recall::new(directory.id(), opened));
            }
        }
        Ok(Group {
            directory,
            endpoint,
            marks: Marks::default(),
            phase,
            task_events: mpsc::channel(TASK_EVENTS_MAX),
            unanswered: BTreeMap::new(),
            number: 0,
            executing: Arc::default(),
            next_ms: 0,
            loyal_until_ms: 0,
            is_changing: false,
            is_blocked: false,
            is_removed: false,
            is_outdated: false,
            last_failure: None,
        })
    }

    /// Founds a group with this coordinator as the only voter, and marks its file as superseded.
    ///
    /// # Errors
    /// It cannot be written. The file remains valid.
    pub(super) fn found(
        &mut self,
        data: &DataDir,
        table: &Table,
        metadata: &Metadata,
    ) -> Result<()> {
        self.directory.found(self.endpoint.clone(), table, metadata)?;
        let opened = self.directory.read()?;
        data.supersede_table()?;
        self.open(opened);
        Ok(())
    }

    /// Returns what this coordinator reports about its log, or `None` if the log cannot be used.
    pub(super) fn reported(&self) -> Option<Voter> {
        self.failure().is_none().then(|| self.voter())
    }

    /// Returns the state of its log.
    pub(super) fn voter(&self) -> Voter {
        let mark = match &self.phase {
            Phase::Running(running) => {
                let last = running.raft.data_metrics().borrow_watched().last_log;
                mark(&running.metrics.borrow_watched().vote, last.as_ref())
            }
            Phase::Recalling(recall) => recall.opened.mark,
            Phase::Idle | Phase::Opening | Phase::Failed(_) => Mark::default(),
        };
        let (id, group) = (self.directory.id(), self.directory.group());
        Voter { id, group, mark, is_removed: self.is_removed }
    }

    /// Returns the cluster to which the log belongs, as far as known at the start.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        match &self.phase {
            Phase::Recalling(recall) => recall.opened.cluster,
            _ => None,
        }
    }

    /// Records what another coordinator reports about its log.
    pub(super) fn heard(&self, voter: &Voter) {
        self.marks.note(voter.id, &voter.mark);
    }

    /// Returns why the log cannot be used, if there is a reason.
    pub(super) fn failure(&self) -> Option<&str> {
        match &self.phase {
            Phase::Failed(reason) => Some(reason),
            _ => None,
        }
    }

    fn rpc(&self) -> RpcFactory {
        RpcFactory {
            own: self.directory.id(),
            group: self.directory.group(),
            task_events: self.task_events.0.clone(),
            marks: self.marks.clone(),
        }
    }

    /// Runs a task and reports its result.
    fn spawn(&self, task: impl Future<Output = Option<TaskEvent>> + Send + 'static) {
        let task_events = self.task_events.0.clone();
        drop(spawn(async move {
            if let Some(event) = task.await {
                // The group may have been dropped.
                drop(task_events.send(event).await);
            }
        }));
    }

    /// Starts the Raft node.
    fn open(&mut self, opened: Opened) {
        let (id, rpc) = (self.directory.id(), self.rpc());
        let config = Config {
            cluster_name: "larder".to_owned(),
            heartbeat_interval: HEARTBEAT_MS,
            election_timeout_min: ELECTION_MS.0,
            election_timeout_max: ELECTION_MS.1,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
            max_in_snapshot_log_to_keep: KEPT,
            max_payload_entries: KEPT,
            // Otherwise a former leader would call an election at its start, and depose its successor.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        self.phase = Phase::Opening;
        self.spawn(async move {
            let Opened { log, machine, .. } = opened;
            let (tables, metadata) = (machine.tables(), machine.metadata());
            drop(spawn(runtime::keep_time(tables.clone())));
            let raft = Raft::new(id, Arc::new(config), rpc, log.clone(), machine).await;
            let running = |raft: Raft| Running {
                metrics: raft.server_metrics(),
                log,
                tables,
                metadata,
                raft,
            };
            Some(TaskEvent::Opened(raft.map(running).map_err(|error| error.to_string())))
        });
    }

    /// Returns when [`Group::tick`] must be called.
    pub(super) fn next_ms(&self) -> u64 {
        match &self.phase {
            Phase::Recalling(..) | Phase::Failed(_) => self.next_ms,
            _ => u64::MAX,
        }
    }

    /// Does periodic work.
    pub(super) fn tick(&mut self, now_ms: u64) {
        if now_ms < self.next_ms() {
            return;
        }
        self.next_ms = now_ms + RECALL_MS;
        match &self.phase {
            Phase::Recalling(_) => self.ask_about_log(),
            // The voter could not join the group.
            Phase::Failed(_) if self.directory.group() == 0 => self.phase = Phase::Idle,
            Phase::Failed(_) if self.is_outdated => self.renew(),
            Phase::Failed(_) => match self.directory.read() {
                Ok(opened) if opened.is_whole => self.open(opened),
                Ok(_) => {
                    self.is_outdated = true;
                    self.renew();
                }
                Err(error) => self.failed(format!("{error:#}")),
            },
            Phase::Idle | Phase::Opening | Phase::Running(_) => {}
        }
    }

    fn failed(&mut self, reason: String) {
        let now = now_ms();
        let last = self.last_failure.replace((reason.clone(), now));
        // Each attempt may fail for the same reason.
        if last.is_none_or(|(last, at_ms)| last != reason || now >= at_ms + LOG_AGAIN_MS) {
            tracing::error!(
                reason,
                "this coordinator cannot use its Raft log in the data directory and takes no part in decisions: trying again"
            );
        }
        self.phase = Phase::Failed(reason);
        self.next_ms = now + RETRY_MS;
    }

    /// Replaces an outdated log with a new one.
    fn renew(&mut self) {
        match self.directory.renew() {
            Ok(directory) => {
                (self.directory, self.phase, self.is_outdated) = (directory, Phase::Idle, false);
            }
            Err(error) => self.failed(format!("{error:#}")),
        }
    }

    /// Returns the next event. This call is cancel-safe.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            let metrics = match &mut self.phase {
                Phase::Running(running) => Some(&mut running.metrics),
                _ => None,
            };
            let event = tokio::select! {
                biased;
                is_open = changed(metrics) => {
                    if !is_open {
                        self.stopped();
                    }
                    return Event::Changed;
                }
                Some(event) = self.task_events.1.recv() => event,
            };
            match event {
                TaskEvent::Ask(member, mut frame, answer) => {
                    self.number += 1;
                    frame.number = self.number;
                    self.unanswered.retain(|_, (_, answer)| !answer.is_closed());
                    self.unanswered.insert(self.number, (member, answer));
                    return Event::Ask(member, frame);
                }
                TaskEvent::Forward(event) => return event,
                TaskEvent::Recalled(id, mark, logged) => self.recall(id, mark, logged),
                TaskEvent::Opened(Ok(running)) => {
                    self.phase = Phase::Running(running);
                    return Event::Changed;
                }
                TaskEvent::Opened(Err(reason)) => self.failed(reason),
                TaskEvent::Changed(failure) => {
                    let was_blocked = std::mem::replace(&mut self.is_blocked, failure.is_some());
                    if let Some(reason) = failure.filter(|_| !was_blocked) {
                        tracing::warn!(reason, "the voters cannot be changed: trying again");
                    }
                    self.is_changing = false;
                    return Event::Changed;
                }
            }
        }
    }

    /// Called when the Raft node has stopped because the log cannot be written.
    fn stopped(&mut self) {
        let Phase::Running(running) = &self.phase else { return };
        let state = running.raft.metrics().borrow_watched().running_state.clone();
        self.failed(state.err().map_or_else(|| "it stopped".to_owned(), |error| error.to_string()));
    }

    /// Handles the answer to a frame. `None` if the frame could not be sent.
    pub(super) fn answered(&mut self, number: u64, text: Option<String>) {
        let waiting = self.unanswered.remove(&number);
        if let Some(((_, waiting), text)) = waiting.zip(text) {
            // The request may have timed out.
            drop(waiting.send(text));
        }
    }

    /// Drops the requests to a member whose connection was closed.
    pub(super) fn closed(&mut self, id: NodeId) {
        self.unanswered.retain(|_, (member, _)| *member != id);
    }

    /// Handles a frame of a member. The answer is empty if this voter is not ready.
    pub(super) fn asked(&mut self, member: NodeId, frame: Frame, channel: Channel) {
        let Frame { number, group, from, to, text } = frame;
        let call: Option<Call> = serde_json::from_str(&text).ok();
        let call = call.filter(|call| {
            let is_meant = to == self.directory.id() || !holds(GroupRule::Addressed);
            is_meant && group != 0 && call.is_sound(from)
        });
        if self.directory.group() == 0 && matches!(self.phase, Phase::Idle) && call.is_some() {
            self.join(group);
        }
        let call = call.filter(|_| group == self.directory.group());
        if let (Phase::Recalling(recall), Some(_)) = (&mut self.phase, &call) {
            recall.note_sender(from, member);
        }
        let known = match call {
            Some(Call::Voters) => self.logged_voters().map(Return::Voters),
            Some(Call::Follows { leader, is_stuck }) => self.pledge(leader, is_stuck),
            _ => None,
        };
        let is_free = Arc::strong_count(&self.executing) <= EXECUTING_MAX;
        let (raft, marks) = (self.raft().filter(|_| is_free), self.marks.clone());
        let turn = self.executing.clone();
        self.spawn(async move {
            let _turn = turn;
            let answer = match (call, raft) {
                (Some(Call::Recall), _) => Some(Return::Recall(marks.get(from))),
                (Some(Call::Voters | Call::Follows { .. }), _) => known,
                (Some(call), Some(raft)) => execute(&raft, call, from, &marks).await,
                _ => None,
            };
            let text = answer.and_then(|answer| serde_json::to_string(&answer).ok());
            let answer = Answer::Group(number, text.unwrap_or_default());
            Some(TaskEvent::Forward(Event::Answer(channel, answer)))
        });
    }

    fn raft(&self) -> Option<Raft> {
        match &self.phase {
            Phase::Running(running) => Some(running.raft.clone()),
            _ => None,
        }
    }

    /// Joins the group whose leader sends its log.
    fn join(&mut self, group: u64) {
        let joined = self.directory.join(group).and_then(|()| self.directory.read());
        match joined {
            Ok(opened) => self.open(opened),
            Err(error) => self.failed(format!("{error:#}")),
        }
    }
}

/// Waits until the metrics change. Returns false if the Raft node has stopped.
async fn changed(metrics: Option<&mut Metrics>) -> bool {
    match metrics {
        Some(metrics) => metrics.changed().await.is_ok(),
        None => std::future::pending().await,
    }
}
