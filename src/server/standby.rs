//! Receives the stream of a primary. Its connection leaves the worker for a thread of its own.
//!
//! Once the store is complete, a round is applied only when all of it has arrived. So whenever the stream ends, the store
//! has a state that the primary had between two requests.

pub(super) mod inlet;

use crate::command::Replay;
use crate::disk::Patience;
use crate::journal::{self, Damaged, ROUNDS_IN_FLIGHT_MAX, frame, shifted};
use crate::logging::is_exiting;
use crate::net::{StdStream, Stream};
use crate::resp::{Args, Error, parse_int};
use crate::state::durability::replication::{Copied, Kind, Noted, Phase, Position};
use crate::state::{NodeHandle, NodeState, Server, Session};
use crate::stats::clock::{SHIFT_MIN_MS, notice_steps};
use crate::stats::{now_us, progress};
use anyhow::{Context, Result, ensure};
use inlet::{Inlet, Pulse};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The store may exceed `maxmemory` by this fraction of it, but at least by `HEADROOM_MIN` bytes: the primary evicts by its
/// own usage, which differs.
const HEADROOM_PART: u64 = 8;
const HEADROOM_MIN: u64 = 16 << 20;
/// An incomplete round may take this many bytes beyond the room in the store.
const ROUND_BYTES: u64 = 256 << 20;
/// Greater differences between the clocks are made up for by shifting deadlines.
const CLOCK_LAG_MAX_MS: u64 = 1000;

const NO_ROOM: &str = "the standby's memory is too small for the keys: raise its maxmemory";
const LACKS_KEYS: &str =
    "the standby's disk has lost keys that may no longer be evicted, so it needs all keys again";
const NO_DISK_ROOM: &str = "the standby has no room for the keys: raise its maxdisk or maxmemory";

/// A stream that has been accepted.
#[derive(Clone, Copy)]
pub(crate) struct Inflow {
    number: u64,
    shift_ms: i64,
    /// The stream of this node from which the sender has its keys.
    reverses: Option<u64>,
    /// The stream whose copy the sender's backlog continues, if that has this many rounds at least, and at most.
    continues: Option<[u64; 3]>,
}

impl Inflow {
    /// Accepts `LARDER STREAM number version shift [reversed-number [first-number least-rounds most-rounds]]`.
    pub(super) fn accept(server: &Server, args: Args<'_>) -> Result<Self, Error> {
        let int = |at| parse_int(args.at(at)).ok_or(Error::NOT_INTEGER);
        let stream = |at| str::from_utf8(args.get(at)?).ok()?.parse().ok();
        let inflow = Inflow {
            number: stream(2).ok_or(Error::NOT_INTEGER)?,
            shift_ms: int(4)?.saturating_sub(notice_steps()),
            reverses: stream(5),
            continues: stream(6).zip(stream(7)).zip(stream(8)).map(|((a, b), c)| [a, b, c]),
        };
        if !(1..=i64::from(journal::VERSION)).contains(&int(3)?) {
            return Err(Error::new(
                "ERR unknown version of the journal: upgrade the standby first",
            ));
        }
        let accept = |node: &NodeState| node.replication.accept(inflow.number, inflow.shift_ms);
        let is_accepted = server.node().is_some_and(accept);
        is_accepted.then_some(inflow).ok_or(Error::new("TRYAGAIN This stream is not expected"))
    }

    /// Takes over a connection whose replies are all sent. It is no client any more.
    pub(super) fn start(self, server: Arc<Server>, stream: Stream, session: Session) {
        session.end(&server);
        let Some(node) = server.node_handle() else { return };
        let started = stream.unregister().and_then(|socket| {
            std::thread::Builder::new().name("standby".to_owned()).spawn(move || {
                let Err(error) = self.run(&node, socket);
                let is_expected =
                    server.is_stopping() || is_exiting() || error.is::<inlet::PrimaryHasClosed>();
                if node.replication.is_receiving(self.number) && !is_expected {
                    tracing::warn!(
                        stream = self.number,
                        "the primary's stream has ended: {error:#}"
                    );
                }
                node.replication.enter(self.number, Phase::Stalled);
            })
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot receive the primary's stream");
        }
    }

    fn run(self, node: &NodeHandle, socket: StdStream) -> Result<Infallible> {
        inlet::serve(node, self.number, socket, |inlet, pulse| {
            let mut replay = Replay::new(node);
            replay.set_shift(self.shift_ms);
            let kinds = node.notes.kinds();
            let mut standby = Standby {
                inflow: self,
                node,
                pulse,
                replay,
                kinds,
                bytes_max: 0,
                needs_sync: false,
            };
            let ended = standby.follow(inlet);
            // Its own hold ends with it.
            node.replication.hold_copy(self.number, true);
            ended
        })
    }
}

struct Standby<'a> {
    inflow: Inflow,
    node: &'a NodeHandle,
    pulse: &'a Pulse,
    replay: Replay,
    kinds: BTreeMap<u8, Arc<dyn Noted<NodeHandle>>>,
    /// How much memory the store may use.
    bytes_max: u64,
    /// The log must be synced before the round is acknowledged.
    needs_sync: bool,
}

impl Standby<'_> {
    /// Keeps what the primary need not send again, and removes the rest. Returns the position, if the copy goes on.
    fn begin(&mut self, inlet: &mut Inlet<'_>) -> Result<Option<Position>> {
        let (node, Inflow { number, reverses, continues, .. }) = (self.node, self.inflow);
        let (mut has_keys, mut kept) = (false, None);
        self.change(|standby, copied| {
            node.store.budget.keep_all(true);
            node.replication.hold_copy(number, true);
            let is_continued = |at: &Position| {
                continues.is_some_and(|[first, least, most]| {
                    first == at.first_stream && (least..=most).contains(&at.rounds)
                })
            };
            let is_spoilt = node.replication.take_spoilt();
            kept = copied.position.take().filter(|at| is_continued(at) && !is_spoilt);
            let mut keyspace = node.store.lock_all(0, now_us() / 1000);
            let delivered = node.replication.delivered.lock().take();
            has_keys = reverses
                .is_some_and(|stream| delivered == Some((stream, keyspace.stats().changes)));
            node.replication.file_notes.follow(has_keys || kept.is_some());
            if !has_keys && kept.is_none() {
                keyspace.try_flush(None);
                node.store.tier.forget_missing();
            }
            drop(keyspace);
            standby.kinds.values().for_each(|kind| kind.reset(node));
            copied.position = kept;
            Ok(())
        })?;
        match kept {
            Some(at) => inlet.send(format!("{}{}\r\n", frame::FROM, at.rounds).as_bytes())?,
            None => inlet.send(if has_keys { frame::KEPT } else { b"+OK\r\n" })?,
        }
        Ok(kept)
    }

    fn follow(&mut self, inlet: &mut Inlet<'_>) -> Result<Infallible> {
        let (node, number) = (self.node, self.inflow.number);
        // When it has sent its last replies, the oldest first.
        let mut replied_ms = [now_us() / 1000; ROUNDS_IN_FLIGHT_MAX];
        let kept = self.begin(inlet)?;
        let first = kept.unwrap_or(Position { first_stream: number, rounds: 0 });
        let (mut at, mut is_filled, mut is_in_sync) = (first, kept.is_some(), false);
        let (mut round, mut bytes, mut unconfirmed) = (Vec::new(), 0_u64, 0);
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        loop {
            let (kind, len) = inlet.head()?;
            bytes = bytes.saturating_add(len);
            ensure!(bytes.saturating_sub(ROUND_BYTES) <= self.room().unwrap_or(0), NO_ROOM);
            let content = inlet.content(len)?;
            let mut clock_lag = None;
            if matches!(kind, frame::PARTIAL | frame::COMPLETE) {
                let time = u64::from_le_bytes(inlet.get(content).try_into().map_err(|_| Damaged)?);
                self.correct_shift(time, replied_ms[0]);
                let lag_ms = shifted(time, self.inflow.shift_ms).saturating_sub(now_us() / 1000);
                clock_lag = Some(Duration::from_millis(lag_ms.min(CLOCK_LAG_MAX_MS)));
                at.rounds += 1;
                is_filled |= kind == frame::COMPLETE;
            } else {
                round.push((kind, content));
                if is_filled {
                    continue;
                }
            }
            self.change(|standby, copied| {
                copied.position = None;
                let before = node.store.budget.used() as u64;
                round
                    .drain(..)
                    .try_for_each(|(kind, content)| standby.apply(kind, inlet.get(content)))?;
                copied.complete = (kind == frame::COMPLETE).then_some(number);
                copied.clock_lag = clock_lag.unwrap_or_default();
                standby.check_room(before, is_in_sync)?;
                copied.position = is_filled.then_some(at);
                node.replication.file_notes.end_round(is_filled);
                Ok(())
            })?;
            bytes = 0;
            inlet.forget();
            unconfirmed += usize::from(clock_lag.is_some());
            // The rounds that have arrived during one sync share the next. Otherwise the last would wait for a sync of each.
            let shares_sync =
                || is_in_sync && inlet.has_round() && (self.needs_sync || node.log.awaits_sync());
            if clock_lag.is_none() || shares_sync() {
                continue;
            }
            // A fill must not outrun the disk, and the log must have all of it before a table calls it in sync.
            let logged = node.log.settled(std::mem::take(&mut self.needs_sync) || !is_in_sync);
            self.pulse.work();
            let is_logged = runtime.block_on(logged);
            self.pulse.rest();
            ensure!(is_logged, "the standby cannot write its append-only file");
            if kind == frame::COMPLETE && !std::mem::replace(&mut is_in_sync, true) {
                node.replication.hold_copy(number, false);
                node.replication.enter(number, Phase::InSync);
            }
            for _ in 0..std::mem::take(&mut unconfirmed) {
                replied_ms[0] = now_us() / 1000;
                replied_ms.rotate_left(1);
                inlet.send(&[frame::APPLIED])?;
                node.replication.count_applied(number, 0);
            }
        }
    }

    /// Follows clocks that drift apart, or a primary of an earlier release whose clock was stepped. The primary has ended
    /// this round at `time`: before now, and after it got the reply that was sent at `replied_ms`.
    fn correct_shift(&mut self, time: u64, replied_ms: u64) {
        let at = |own_ms: u64| (own_ms as i64).saturating_sub_unsigned(time);
        let nearest = self.inflow.shift_ms.clamp(at(replied_ms), at(now_us() / 1000));
        if nearest.abs_diff(self.inflow.shift_ms) >= SHIFT_MIN_MS as u64 {
            self.inflow.shift_ms = nearest;
            self.replay.set_shift(nearest);
            self.node.replication.set_shift(nearest);
        }
    }

    /// Changes the store, unless the stream is closed. The store counts as incomplete until `change` says otherwise.
    fn change(&mut self, change: impl FnOnce(&mut Self, &mut Copied) -> Result<()>) -> Result<()> {
        let (node, number) = (self.node, self.inflow.number);
        let mut copied = node.replication.copied.blocking_lock();
        ensure!(node.replication.is_receiving(number), inlet::CLOSED);
        copied.complete = None;
        let changed = change(self, &mut copied);
        if changed.is_err() {
            node.replication.file_notes.end_round(false);
        }
        self.pulse.rest();
        ensure!(node.replication.is_receiving(number), inlet::CLOSED);
        changed
    }

    fn apply(&mut self, kind: u8, content: &[u8]) -> Result<()> {
        self.pulse.work();
        if kind == frame::RECORDS {
            self.node.store.await_room(content.len(), Patience::CLIENT);
            ensure!(self.replay.apply(&self.node.server, content)? == 0, NO_ROOM);
            return Ok(());
        }
        let (&kind, note) = content.split_first().ok_or(Damaged)?;
        self.node.replication.file_notes.receive(kind, note);
        self.needs_sync |= kind == Kind::Sync as u8;
        if kind == Kind::Sync as u8 || kind == Kind::Position as u8 {
            return Ok(());
        }
        Ok(self.kinds.get(&kind).ok_or(Damaged)?.apply(self.node, note)?)
    }

    /// Returns by how many bytes the store may grow, unless it is too large already.
    fn room(&mut self) -> Option<u64> {
        let (limit, used) = (self.node.store.budget.limit(), self.node.store.budget.used() as u64);
        let headroom = (limit / HEADROOM_PART).max(HEADROOM_MIN);
        self.bytes_max = match limit {
            0 => u64::MAX,
            // After the limit was lowered, the primary needs a while to evict.
            _ => self.bytes_max.min(used + headroom).max(limit.saturating_add(headroom)),
        };
        self.bytes_max.checked_sub(used)
    }

    /// Checks the memory after a round, `before` which the store took so many bytes.
    fn check_room(&mut self, before: u64, is_in_sync: bool) -> Result<()> {
        // What was flushed or removed may not be freed yet.
        while self.room().is_none() && self.node.store.tick(now_us() / 1000, true) {}
        let store = &self.node.store;
        let limit = store.budget.limit();
        if limit > 0 {
            // The primary's clients wait for a standby in sync, so that only makes up for the last round while it can.
            let is_patient = !is_in_sync || self.room().is_none();
            let bytes = if is_patient { limit } else { limit.max(before) };
            // With `compression no`, the primary may still have compressed values.
            if store.budget.used() as u64 / 33 * 32 > limit {
                self.replay.expect_compressed();
            }
            store.compress_to(bytes, is_patient, now_us() / 1000, progress::note_compressing);
        }
        let store = &self.node.store;
        if self.room().is_none() {
            store.await_room(0, Patience::CLIENT);
        }
        if store.tier.has_bad_disk() && store.budget.used() as u64 / 33 * 32 > limit && limit > 0 {
            store.evict_for_bad_disk(limit, now_us() / 1000);
        }
        ensure!(!store.tier.may_lack_protected.load(Relaxed), LACKS_KEYS);
        let advice = if store.tier.is_on() { NO_DISK_ROOM } else { NO_ROOM };
        self.room().map(drop).context(advice)
    }
}
