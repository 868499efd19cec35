//! The stream between a primary and its standby, as the rest of a node sees it. `replication/standby.rs` sends it,
//! `server/standby.rs` receives it, and `server/connection/holding.rs` makes output wait for it.

mod file_notes;
mod notes;
mod outflow;
mod status;

pub(crate) use file_notes::{FileNotes, Frames, Subject, View, next_position};
pub(crate) use notes::{Kind, Noted, Notes};
pub(crate) use outflow::{Outflow, SendHere, Verdict};
pub(crate) use status::{Phase, Status};

use crate::cluster::now_ms;
use crate::resp::Error;
use crate::store::{Hold, Store};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::SeqCst};
use std::time::Duration;

const NO_REPLICAS: Error = Error::new("NOREPLICAS Not enough good replicas to write.");
const READ_ONLY: Error = Error::new("READONLY You can't write against a read only replica.");

/// The id of the hold by which nothing expires in a copy between two streams: a PERSIST may be in the backlog.
const COPY_HOLD: u64 = 3 << 62;

/// What output may have to wait for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Keeper {
    Standby,
    Log,
}

impl Keeper {
    pub(crate) const ALL: [Keeper; 2] = [Keeper::Standby, Keeper::Log];
}

/// How far a copy has come.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Position {
    /// The stream that has filled it. Those that continue from a backlog count on.
    pub(crate) first_stream: u64,
    pub(crate) rounds: u64,
}

/// What the store of a standby has. It is locked while a stream changes the store, and while a file ends a round.
#[derive(Default)]
pub(crate) struct Copied {
    /// The stream of which it has a complete state.
    pub(crate) complete: Option<u64>,
    /// Set while it has a state that the primary had between two requests.
    pub(crate) position: Option<Position>,
    /// How far its clock is behind the primary's.
    pub(crate) clock_lag: Duration,
}

#[derive(Default)]
struct State {
    status: Status,
    heard_ms: u64,
    shift_ms: i64,
    is_recorded: bool,
    outflow: Option<Arc<Outflow>>,
    /// The rounds that output waits for, by [`Keeper`].
    awaited: [Option<Arc<Outflow>>; 2],
    /// The node has a directory, so its own notes go to the file notes.
    has_files: bool,
    /// The store has the keys of another node, with a stream or between two.
    has_copy: bool,
    /// Something else than a stream has changed it since the last one began.
    is_spoilt: bool,
}

impl State {
    fn begin(&mut self, stream: u64, is_standby: bool) {
        self.end();
        let (phase, streams) = (Phase::Connecting, self.status.streams + 1);
        self.status = Status { phase, is_standby, stream, streams, ..self.status };
        self.heard_ms = now_ms();
    }

    fn end(&mut self) {
        let Status { streams, stalls, .. } = self.status;
        self.status = Status { streams, stalls, ..Status::default() };
        self.is_recorded = false;
    }

    fn has(&self, stream: u64) -> bool {
        self.status.stream == stream && self.status.phase != Phase::None
    }
}

pub(crate) struct Replication {
    store: Arc<Store>,
    state: Mutex<State>,
    /// What requests need to know of the state.
    is_sending: AtomicBool,
    /// A bit for each [`Keeper`].
    holding: AtomicU8,
    is_protected: AtomicBool,
    is_standby: AtomicBool,
    /// At a primary that has halted for a switchover: its stream, and the number of changes of the store that this has
    /// delivered. While that number stands, both nodes have the same keys.
    pub(crate) delivered: Mutex<Option<(u64, u64)>>,
    pub(crate) copied: Arc<tokio::sync::Mutex<Copied>>,
    pub(crate) file_notes: FileNotes,
}

impl Replication {
    pub(crate) fn new(store: Arc<Store>, mark_log: Box<dyn Fn() + Send + Sync>) -> Self {
        Replication {
            store,
            state: Mutex::default(),
            is_sending: false.into(),
            holding: 0.into(),
            is_protected: false.into(),
            is_standby: false.into(),
            delivered: Mutex::default(),
            copied: Arc::default(),
            file_notes: FileNotes::new(mark_log),
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let Status { phase, is_standby, .. } = state.status;
        let is_sending = !is_standby && matches!(phase, Phase::Filling | Phase::InSync);
        self.is_sending.store(is_sending || state.has_files, SeqCst);
        let [standby, log] = state.awaited.each_ref().map(|it| u8::from(it.is_some()));
        self.holding.store(standby | log << 1, SeqCst);
        self.is_protected.store(is_sending && phase == Phase::InSync && state.is_recorded, SeqCst);
        self.is_standby.store(is_standby || state.has_copy, SeqCst);
        result
    }

    /// Checks that this node is no standby, and has this many in sync.
    #[inline(always)]
    pub(crate) fn check_writable(&self, standbys: u64) -> Result<(), Error> {
        match standbys {
            _ if self.is_standby.load(SeqCst) => Err(READ_ONLY),
            0 => Ok(()),
            1 if self.is_protected() => Ok(()),
            _ => Err(NO_REPLICAS),
        }
    }

    /// Returns whether the store has another node's keys, or is about to get them.
    pub(crate) fn is_standby(&self) -> bool {
        self.is_standby.load(SeqCst)
    }

    pub(crate) fn status(&self) -> Status {
        let state = self.state.lock();
        let has_peer = state.status.phase != Phase::None;
        let lag_ms = if has_peer { now_ms().saturating_sub(state.heard_ms) } else { 0 };
        Status { lag_ms, ..state.status }
    }

    /// Sets the phase of a stream, unless it has ended.
    pub(crate) fn enter(&self, stream: u64, phase: Phase) {
        self.change(|state| {
            if state.has(stream) {
                state.status.phase = phase;
                state.status.stalls += u64::from(phase == Phase::Stalled);
            }
        });
    }

    /// Counts bytes of a stream.
    pub(crate) fn count_bytes(&self, stream: u64, bytes: usize) {
        let mut state = self.state.lock();
        if state.has(stream) {
            state.status.offset += bytes as u64;
        }
    }

    /// Records that the standby has applied all of them.
    pub(crate) fn count_applied(&self, stream: u64, keys_filled: u64) {
        let mut state = self.state.lock();
        if state.has(stream) {
            state.status =
                Status { acknowledged: state.status.offset, keys_filled, ..state.status };
            state.heard_ms = now_ms();
        }
    }
}

/// The primary's side.
impl Replication {
    /// Returns whether notes go anywhere.
    #[inline]
    pub(crate) fn is_sending(&self) -> bool {
        self.is_sending.load(SeqCst)
    }

    /// Returns whether output waits for a standby or a log.
    #[inline(always)]
    pub(crate) fn is_holding(&self) -> bool {
        self.holding.load(SeqCst) != 0
    }

    #[inline(always)]
    pub(crate) fn is_holding_for(&self, keeper: Keeper) -> bool {
        self.holding.load(SeqCst) >> keeper as u8 & 1 == 1
    }

    /// Returns whether a standby is in sync, and would take over.
    #[inline(always)]
    pub(crate) fn is_protected(&self) -> bool {
        self.is_protected.load(SeqCst)
    }

    /// Sets whether the table records the stream as in sync.
    pub(crate) fn set_recorded(&self, is_recorded: bool) {
        self.change(|state| state.is_recorded = is_recorded);
    }

    /// Keeps this node's own notes for its files.
    pub(crate) fn keep_notes(&self) {
        self.change(|state| state.has_files = true);
    }

    /// Adds state to the stream and to the files. All that is noted and changed while a shard stays locked is in the same
    /// round.
    pub(crate) fn note(&self, kind: Kind, bytes: &[u8]) {
        if !self.is_sending() {
            return;
        }
        let state = self.state.lock();
        let is_streaming = matches!(state.status.phase, Phase::Filling | Phase::InSync);
        let (outflow, has_files) =
            (state.outflow.clone().filter(|_| is_streaming), state.has_files);
        drop(state);
        outflow.inspect(|outflow| outflow.note(kind as u8, bytes));
        if has_files {
            self.file_notes.note(kind, bytes);
        }
        if kind == Kind::Tickets {
            // Without this note, a successor would drop the keys of slots that have arrived.
            let awaited = Keeper::ALL.into_iter().filter_map(|keeper| self.awaited(keeper));
            awaited.for_each(|outflow| outflow.rounds.mark_all_keys());
        }
    }

    /// Has the standby sync its log, if it keeps one, before it acknowledges the open round.
    pub(crate) fn demand_sync(&self) {
        self.note(Kind::Sync, &[]);
    }

    /// Returns the rounds that output waits for.
    pub(crate) fn awaited(&self, keeper: Keeper) -> Option<Arc<Outflow>> {
        let awaited = || self.state.lock().awaited[keeper as usize].clone();
        self.is_holding_for(keeper).then(awaited).flatten()
    }

    /// Waits for the verdict on all that was changed or noted before the call, or by requests that are running.
    pub(crate) fn verdict(&self) -> impl Future<Output = Verdict> + Send + use<> {
        let awaited = self.awaited(Keeper::Standby).map(|outflow| (outflow.rounds.mark(), outflow));
        async move {
            match awaited {
                Some((round, outflow)) => outflow.wait(round).await,
                None => Verdict::Revoked,
            }
        }
    }

    /// Waits until a filled standby has all that happened before the call. Returns false if none will.
    pub(crate) fn flush(&self) -> impl Future<Output = bool> + Send + use<> {
        let verdict = self.verdict();
        async move { verdict.await == Verdict::Acknowledged }
    }

    /// Waits until no takeover can undo what happened before the call. Returns false if one may have.
    pub(crate) fn settled(&self) -> impl Future<Output = bool> + Send + use<> {
        let verdict = self.verdict();
        async move { verdict.await != Verdict::Lost }
    }

    pub(crate) fn begin_sending(&self, stream: u64) -> Arc<Outflow> {
        self.change(|state| {
            state.begin(stream, false);
            state.outflow.insert(Arc::new(Outflow::new(stream))).clone()
        })
    }

    /// Makes output wait for a stream or a log.
    pub(crate) fn begin_holding(&self, keeper: Keeper, outflow: &Arc<Outflow>) {
        self.change(|state| {
            if !outflow.is_over() {
                state.awaited[keeper as usize] = Some(outflow.clone());
            }
        });
    }

    /// Ends a stream. If its rounds are lost, so is all further output, until [`Replication::end_holding`].
    pub(crate) fn end_sending(&self, outflow: &Arc<Outflow>, verdict: Verdict) {
        self.change(|state| {
            outflow.end(verdict);
            let was_current = state.outflow.take_if(|own| Arc::ptr_eq(own, outflow)).is_some();
            if was_current && !state.status.is_standby {
                state.end();
            }
        });
        if verdict != Verdict::Lost {
            self.end_holding(outflow);
        }
    }

    pub(crate) fn end_holding(&self, outflow: &Arc<Outflow>) {
        self.change(|state| {
            for awaited in &mut state.awaited {
                awaited.take_if(|own| Arc::ptr_eq(own, outflow));
            }
        });
    }
}

/// The standby's side.
impl Replication {
    /// Ends any earlier stream, and admits this one.
    pub(crate) fn expect(&self, stream: u64) {
        self.change(|state| {
            if !state.has(stream) {
                state.begin(stream, true);
            }
            state.has_copy = true;
        });
    }

    /// Returns whether a stream may begin. It may only once: its second beginning would empty a store that a table may
    /// record as in sync.
    pub(crate) fn accept(&self, stream: u64, shift: i64) -> bool {
        self.change(|State { status, shift_ms, .. }| {
            let is_expected =
                status.is_standby && (status.stream, status.phase) == (stream, Phase::Connecting);
            if is_expected {
                (status.phase, *shift_ms) = (Phase::Filling, shift);
            }
            is_expected
        })
    }

    /// Returns what is added to the primary's times.
    pub(crate) fn shift_ms(&self) -> i64 {
        self.state.lock().shift_ms
    }

    pub(crate) fn set_shift(&self, shift_ms: i64) {
        self.state.lock().shift_ms = shift_ms;
    }

    pub(crate) fn is_receiving(&self, stream: u64) -> bool {
        self.state.lock().has(stream)
    }

    /// Keeps keys from expiring until the next round, unless the copy was released or a later stream is applied.
    pub(crate) fn hold_copy(&self, stream: u64, is_held: bool) {
        let state = self.state.lock();
        let is_latest = state.status.stream == stream
            || matches!(state.status.phase, Phase::None | Phase::Connecting);
        if state.has_copy && is_latest {
            let hold = is_held.then_some(Hold { until: 0, lapses_at: u64::MAX });
            self.store.budget.horizon.set(COPY_HOLD, hold);
        }
    }

    /// Returns whether anything but a stream may have changed the copy since the last call.
    pub(crate) fn take_spoilt(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_spoilt)
    }

    /// Makes the keys this node's own, to serve or to remove. The stream must be closed.
    pub(crate) fn release_copy(&self) {
        self.change(|state| (state.has_copy, state.is_spoilt) = (false, true));
        let budget = &self.store.budget;
        // The former primary may have been handing over the keys beyond a lowered limit.
        if (1..budget.used() as u64 / 5 * 4).contains(&budget.limit()) {
            budget.hold_surplus(budget.held_limit().max(budget.used() as u64));
        }
        budget.begin_grace();
        budget.keep_all(false);
        self.store.budget.horizon.set(COPY_HOLD, None);
    }

    /// Ends the stream. The result is ready when it changes nothing any more, and tells what the store has.
    pub(crate) fn close(&self) -> impl Future<Output = Remains> + Send + use<> {
        let stream = self.change(|state| {
            let stream = state.status.is_standby.then_some(state.status.stream);
            stream.inspect(|_| state.end())
        });
        let copied = self.copied.clone();
        async move {
            let copied = copied.lock().await;
            if stream.is_none() || copied.complete != stream {
                return if copied.position.is_some() {
                    Remains::Behind
                } else {
                    Remains::Fragments
                };
            }
            if !copied.clock_lag.is_zero() {
                // What a client has seen expire at the primary must not come back.
                tokio::time::sleep(copied.clock_lag).await;
            }
            Remains::Complete
        }
    }
}

/// What a stream has left in the store of its standby.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Remains {
    /// All that it has acknowledged since the primary's output began to wait for it.
    Complete,
    /// An earlier state of the primary, which a backlog can continue.
    Behind,
    Fragments,
}
