//! Sends the journal of the whole store to a standby of this node, on a thread of its own.
//!
//! Few rounds are in flight at a time (`replication/standby/window.rs`), so rounds grow with the load, and their cost is
//! shared by more writes. When the walk has ended, output begins to wait for the standby. The next round has all that was
//! answered without waiting: with it, the standby is in sync. There is no walk if the standby has kept its keys: as the
//! former primary after a switchover, as the other standby after a takeover, or after it was dropped.

mod backlog;
mod frames;
mod in_flight;
mod line;
mod readers;
mod window;

pub(crate) use backlog::Retained;

use super::pace::Pace;
use crate::cluster::{ELECTION_MAX_MS, Member, now_ms};
use crate::feature::Feature;
use crate::journal::{Names, Reader, frame};
use crate::slot::SlotSet;
use crate::state::NodeHandle;
use crate::state::durability::replication::{Kind, Outflow, Phase, Verdict, next_position};
use crate::stats::now_us;
use crate::store::{Hold, Store};
use anyhow::{Result, bail, ensure};
use backlog::{Backlog, Claim};
use in_flight::Receipt;
use line::{Line, Offer, Start};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::sleep;

/// Maximum number of steps of the walk in a round.
const STEPS_MAX: usize = 16;
/// How long output waits for a stalled stream while the node has no lease. An election takes less.
const LAPSE_MAX: Duration = Duration::from_millis(ELECTION_MAX_MS);
/// How long replies to transactions across nodes wait for a stalled stream while the node has no lease. Most elections
/// take less. A transaction keeps its locks at other nodes while it waits, so a lease and this time together must be
/// shorter than the default `busy-reply-threshold`.
const TRANSACTION_LAPSE_MAX: Duration = Duration::from_secs(2);
const LAPSE_CHECK: Duration = Duration::from_millis(100);
/// How long output counts as lost after its stream: it may stem from earlier requests.
const AFTERMATH: Duration = Duration::from_secs(1);

/// The id of the hold by which nothing expires at a halted primary, and how long it outlasts the last round.
const HALT_HOLD: u64 = 1 << 63;
const HALT_HOLD_MS: u64 = 2000;

/// The changes at a standby since it has taken over: all that the former primary lacks after a switchover, and nearly all
/// that the other standby lacks.
pub(crate) struct Reversal {
    /// The stream that the other node has sent or received.
    stream: u64,
    changes: Reader,
}

impl Reversal {
    /// Must be called before this node's own stream is closed.
    pub(crate) fn begin(store: Arc<Store>, stream: u64) -> Self {
        let mut changes = Reader::new(store, SlotSet::all());
        changes.refill(0);
        Reversal { stream, changes }
    }
}

/// What a stream can begin with instead of a walk.
pub(crate) struct Head {
    /// A takeover has passed the stream on to this node, so its standby counts as in sync already.
    pub(crate) is_in_sync: bool,
    pub(crate) reversal: Option<Reversal>,
    /// The [`Names`] of the keys whose last changes this node has got as a standby, and the other standby may lack.
    pub(crate) unconfirmed: Option<Vec<u8>>,
    pub(crate) backlog: Option<Retained>,
}

/// What the leader must learn. Each is reported at most once.
#[derive(Debug)]
pub(crate) enum Report {
    InSync,
    /// The stream has failed, for this reason. Output waits until it is revoked.
    Stalled(String),
}

/// A stream. If it is dropped, the output that waits for it is never sent.
pub(crate) struct Sender {
    node: NodeHandle,
    outflow: Arc<Outflow>,
    verdict: Verdict,
    retained: Option<Retained>,
    running: Option<oneshot::Sender<Verdict>>,
}

impl Sender {
    /// Begins a stream to a standby.
    pub(crate) fn start(
        node: &NodeHandle,
        stream: u64,
        to: Member,
        head: Head,
        report: impl Fn(Report) + Send + 'static,
    ) -> Self {
        let outflow = node.replication.begin_sending(stream);
        if head.is_in_sync {
            node.replication.await_standby(&outflow);
            outflow.rounds.mark_all_keys();
        }
        let (running, ended) = oneshot::channel();
        let (retained, claim) = Retained::new();
        let report = parking_lot::Mutex::new(report);
        let report = Box::new(move |news: Report| (*report.lock())(news));
        let task = Arc::new(Task { node: node.clone(), outflow: outflow.clone(), to, report });
        let own = task.clone();
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(own.run((ended, claim), head)),
            Err(error) => own.stall(&error.into()),
        };
        if let Err(error) = std::thread::Builder::new().name("stream".to_owned()).spawn(run) {
            task.stall(&error.into());
        }
        let (verdict, retained) = (Verdict::Lost, Some(retained));
        Sender { node: node.clone(), outflow, verdict, retained, running: Some(running) }
    }

    /// Releases the output, once the standby reads no more: a table has revoked the stream, and left the slots with this
    /// node.
    pub(crate) fn revoke(mut self) -> Option<Retained> {
        self.verdict = Verdict::Revoked;
        self.retained.take()
    }

    /// Releases the output after a switchover: the node has served no key since the stream was flushed.
    pub(crate) fn finish(mut self) {
        self.verdict = Verdict::Acknowledged;
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        let needed = self.node.server.config.min_replicas_to_write();
        self.node.replication.end_sending(&self.outflow, self.verdict, needed);
        self.running.take().into_iter().for_each(|running| _ = running.send(self.verdict));
    }
}

struct Task {
    node: NodeHandle,
    outflow: Arc<Outflow>,
    to: Member,
    report: Box<dyn Fn(Report) + Send + Sync>,
}

impl Task {
    async fn run(&self, (mut ended, claim): (oneshot::Receiver<Verdict>, Claim), mut head: Head) {
        let mut backlog = None;
        if let Some(earlier) = head.backlog.take() {
            backlog = earlier.take().await.filter(|it| it.reach().is_some());
            if backlog.is_none() {
                tracing::info!(
                    "the standby gets a full sync: it has not completed one yet, or lacks more than repl-backlog-size"
                );
            }
        }
        let work = async {
            let Err(error) = self.send(&mut backlog, head).await;
            self.stall(&error);
            backlog.take_if(|it| it.reach().is_none());
            backlog.iter().for_each(|it| it.suspend(&self.node.server));
            self.watch_lease().await;
        };
        let verdict = tokio::select! {
            biased;
            verdict = &mut ended => verdict.ok(),
            () = work => None,
        };
        self.outflow.rounds.mark_all_keys();
        let keep = async {
            if let Some(backlog) = backlog {
                backlog.suspend(&self.node.server);
                backlog.await_claim(claim).await;
            }
        };
        let aftermath = async {
            let replication = &self.node.replication;
            if verdict == Some(Verdict::Revoked) {
                let left_ms = || replication.read_until_ms(&self.outflow).saturating_sub(now_ms());
                while left_ms() > 0 {
                    sleep(Duration::from_millis(left_ms())).await;
                }
                return replication.release(&self.outflow);
            }
            sleep(AFTERMATH).await;
            // The lease of a node that has sealed may last longer, and its standby's snapshot counts as exact.
            let is_sealed = || self.node.server.member().is_some_and(|it| it.stop.is_sealed());
            while is_sealed() && !self.node.server.is_stopping() {
                sleep(LAPSE_CHECK).await;
            }
            if !self.node.server.is_stopping() {
                replication.release(&self.outflow);
            }
        };
        tokio::join!(keep, aftermath);
    }

    fn stall(&self, error: &anyhow::Error) {
        // The backlog may overflow, so all output must wait.
        self.outflow.rounds.mark_all_keys();
        self.node.replication.enter(self.outflow.number, Phase::Stalled);
        (self.report)(Report::Stalled(format!("{error:#}")));
    }

    /// Keeps clients from waiting for ever at a node that is cut off. Never ends.
    async fn watch_lease(&self) {
        let mut lapse = Duration::ZERO;
        loop {
            sleep(LAPSE_CHECK).await;
            let has_lease = self.node.server.member().is_some_and(|cluster| cluster.has_lease());
            lapse = if has_lease { Duration::ZERO } else { lapse + LAPSE_CHECK };
            if lapse >= TRANSACTION_LAPSE_MAX {
                self.node.ledger.close_holding_links();
            }
            if lapse >= LAPSE_MAX || !has_lease && self.node.server.lacks_quorum() {
                self.node.replication.give_up();
            }
        }
    }

    /// Sends rounds until that fails. The caller keeps the backlog, so that no change goes unnoticed meanwhile.
    async fn send(
        &self,
        kept: &mut Option<Backlog>,
        Head { is_in_sync, reversal, unconfirmed, .. }: Head,
    ) -> Result<Infallible> {
        let can_go_on = reversal.is_some() && unconfirmed.is_some();
        ensure!(can_go_on || !is_in_sync, "this node cannot tell in which keys it differs");
        let (node, replication) = (&self.node, &self.node.replication);
        let offer = Offer {
            reverses: reversal.as_ref().map(|reversal| reversal.stream),
            continues: kept
                .as_ref()
                .and_then(|it| Some((it.in_flight.confirmed.first_stream, it.reach()?))),
        };
        let (ref mut line, start) = Line::open(node, &self.outflow, &self.to, offer).await?;
        let backlog = match (&start, kept.take(), reversal) {
            (&Start::From(rounds), Some(mut backlog), _) => {
                tracing::info!(
                    stream = self.outflow.number,
                    "the standby continues from the backlog"
                );
                backlog.resume(rounds);
                backlog
            }
            (Start::Kept, _, Some(reversal)) => Backlog::new(reversal.changes, self.outflow.number),
            (Start::Near(theirs), _, Some(Reversal { mut changes, .. })) => {
                let mut keys = [
                    Names::decode(theirs)?,
                    Names::decode(unconfirmed.as_deref().unwrap_or_default())?,
                ]
                .concat();
                keys.sort_unstable();
                keys.dedup();
                tracing::info!(keys = keys.len(), "the other standby continues with its copy");
                keys.into_iter()
                    .for_each(|(db, name)| changes.renew_key(db, name, now_us() / 1000));
                Backlog::new(changes, self.outflow.number)
            }
            (Start::Empty, ..) if !is_in_sync => {
                Backlog::new(Reader::new(node.store.clone(), SlotSet::all()), self.outflow.number)
            }
            _ => bail!("it has kept keys that this node cannot continue"),
        };
        let backlog = kept.insert(backlog);
        backlog.journal.mark_changes(self.outflow.rounds.clone());
        replication.enter(self.outflow.number, Phase::Filling);
        node.notes.kinds().values().for_each(|kind| kind.note_all(node));
        if start == Start::Empty {
            self.fill(backlog, line).await?;
        }
        if matches!(start, Start::Empty | Start::From(_)) {
            // Nobody should wait for what has piled up in the backlog, or behind a large value.
            self.send_round(backlog, line, frame::PARTIAL).await?;
        }
        replication.await_standby(&self.outflow);
        backlog.note_filled(&node.server);
        self.send_round(backlog, line, frame::COMPLETE).await?;
        replication.enter(self.outflow.number, Phase::InSync);
        let rounds = async {
            loop {
                line.rest(&mut backlog.in_flight).await?;
                self.begin_round(backlog, line, frame::COMPLETE).await?;
            }
        };
        tokio::select! {
            biased;
            never = self.report_in_sync() => match never {},
            ended = rounds => ended,
        }
    }

    /// Reports a filled standby once the other standby has all that this one has. A standby does not know the keys of its
    /// fill, so after an earlier takeover the two would differ in keys that nobody names.
    async fn report_in_sync(&self) -> Infallible {
        let replication = &self.node.replication;
        while replication.awaits(&self.outflow)[1] && !replication.settled().await {
            sleep(LAPSE_CHECK).await;
        }
        (self.report)(Report::InSync);
        std::future::pending().await
    }

    /// If this node has halted for a switchover, keeps its store as it is, and returns the number of its changes.
    fn stand_still(&self) -> Option<u64> {
        let cluster = self.node.server.member().filter(|cluster| cluster.is_halted.load(SeqCst))?;
        // Copies of moving slots may still arrive, and come back with the standby's own changes.
        let store = cluster.imports.slots().is_empty().then_some(&self.node.store)?;
        let now = now_us() / 1000;
        store.budget.horizon.set(HALT_HOLD, Some(Hold { until: 0, lapses_at: now + HALT_HOLD_MS }));
        Some(store.lock_all(0, now).stats().changes)
    }

    async fn fill(&self, backlog: &mut Backlog, line: &mut Line<'_>) -> Result<()> {
        let (mut pace, mut has_more) = (Pace::new(Instant::now()), true);
        while has_more {
            let mut pauses = false;
            for _ in 0..STEPS_MAX {
                has_more = backlog.journal.fill(now_us() / 1000);
                pauses = pace.is_pause_due(&self.node.server.stats, Instant::now());
                if pauses || !has_more {
                    break;
                }
            }
            self.send_round(backlog, line, frame::PARTIAL).await?;
            if pauses {
                pace.pause().await;
            }
        }
        Ok(())
    }

    /// Sends what has changed, and waits until it is applied.
    async fn send_round(&self, backlog: &mut Backlog, line: &mut Line<'_>, end: u8) -> Result<()> {
        self.begin_round(backlog, line, end).await?;
        line.await_applied(&mut backlog.in_flight, 0).await
    }

    /// Sends what has changed.
    async fn begin_round(&self, backlog: &mut Backlog, line: &mut Line<'_>, end: u8) -> Result<()> {
        let changes = self.stand_still().filter(|_| end == frame::COMPLETE);
        backlog.journal.record_uses(true);
        backlog.journal.record_carried(self.node.server.metadata.supports(Feature::CarriedValues));
        let (round, cut, mut notes, position) = backlog.journal.cut(|| {
            self.outflow.cut().map(|(round, mut notes)| {
                let own = notes.len();
                self.node.completions.end_round(&mut notes);
                let note = |note: &[u8]| frame::note(&mut notes, Kind::Messages as u8, note);
                self.node.server.channels.end_round(&self.outflow.rounds, note);
                self.node.replication.share_notes(&self.outflow, &notes[own..]);
                line.end_round(&mut notes);
                (round, Instant::now(), notes, next_position())
            })
        })?;
        if self.node.saves.is_torn.load(SeqCst) {
            // The round has a part of a script. An error would revoke the standby, which must take over instead.
            std::future::pending::<()>().await;
        }
        if self.outflow.rounds.changed() > std::mem::replace(&mut line.last_round, round) {
            frame::note(&mut notes, Kind::Position as u8, &position.to_le_bytes());
        }
        let end = |out: &mut Vec<u8>| {
            out.extend(notes);
            frame::append(out, end, |out| out.extend((now_us() / 1000).to_le_bytes()));
        };
        let receipt = Receipt { round, cut, changes, visited: backlog.journal.visited() };
        backlog.send(line, receipt, end).await
    }
}
