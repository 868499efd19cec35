//! The connection of a primary to its standby, which fails if the standby makes no progress.

use super::in_flight::{InFlight, Receipt, Sent};
use super::window::Window;
use crate::cluster;
use crate::config::Setting;
use crate::coordinator::{Member, connect_member};
use crate::journal::{self, frame};
use crate::net::Stream;
use crate::replication::clocks::measure_shift;
use crate::resp::Socket;
use crate::resp::encode;
use crate::state::durability::replication::Keeper;
use crate::state::durability::replication::Outflow;
use crate::state::{NodeHandle, Server};
use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use std::future::poll_fn;
use std::io::{ErrorKind, IoSlice};
use std::task::{self, Poll};
use std::time::{Duration, Instant};
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};

/// Silence is counted in ticks, so a pause of this thread or process counts as only one.
const TICK: Duration = Duration::from_millis(50);
/// How long the standby may be silent at least while no output waits for it, and until it is filled.
const IDLE_STALL: Duration = Duration::from_secs(1);
const FILL_STALL: Duration = Duration::from_secs(5);
/// Pause between attempts to begin. The standby may get its table later than the primary.
const RETRY: Duration = Duration::from_millis(20);

/// One round in this time shows the leader whether the standby is slow.
const TIMED_EVERY: Duration = Duration::from_millis(100);

/// Maximum number of slices in one write.
const SLICES_MAX: usize = 64;

/// What a primary can send instead of all keys.
#[derive(Clone, Copy)]
pub(super) struct Offer {
    /// The changes since the end of this stream from the standby.
    pub(super) reverses: Option<u64>,
    /// The backlog of a copy that this stream has filled, if it has so many rounds at least and at most.
    pub(super) continues: Option<(u64, [u64; 2])>,
}

/// What a standby has at the beginning of a stream.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Start {
    Empty,
    /// The keys that it had as the primary.
    Kept,
    /// Its copy, with this many rounds.
    From(u64),
}

pub(super) struct Line<'a> {
    node: &'a NodeHandle,
    outflow: &'a Outflow,
    stream: Stream,
    input: Vec<u8>,
    ticks: Interval,
    silence: Duration,
    window: Window,
    standby: cluster::NodeId,
    /// When the time of a round was last passed on to the membership.
    timed: Instant,
}

impl<'a> Line<'a> {
    pub(super) async fn open(
        node: &'a NodeHandle,
        outflow: &'a Outflow,
        to: &cluster::Member,
        offer: Offer,
    ) -> Result<(Self, Start)> {
        let start = Instant::now();
        let (stream, kept) = loop {
            let attempt = timeout(FILL_STALL, connect(&node.server, outflow.number, to, offer));
            match attempt.await.context("it does not answer")? {
                Err(_) if start.elapsed() < FILL_STALL => sleep(RETRY + start.elapsed() / 4).await,
                connected => break connected?,
            }
        };
        let (input, mut ticks) = (Vec::with_capacity(1024), interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (silence, window) = (Duration::ZERO, Window::new(Instant::now()));
        let (standby, timed) = (to.id, Instant::now());
        Ok((Line { node, outflow, stream, input, ticks, silence, window, standby, timed }, kept))
    }

    /// Waits until a round is wanted and may be sent, or it is time to check that the standby is alive.
    pub(super) async fn rest(&mut self, in_flight: &mut InFlight) -> Result<()> {
        let outflow = self.outflow;
        while let Some(others) = in_flight.count().checked_sub(1) {
            let has_room = in_flight.count() < self.window.size();
            tokio::select! {
                biased;
                applied = self.await_applied(in_flight, others) => applied?,
                () = outflow.wanted.notified(), if has_room => {}
            }
            let has_changes = !outflow.rounds.is_closed(outflow.rounds.changed());
            if has_changes && in_flight.count() < self.window.size() {
                return Ok(());
            }
        }
        let mut ticks = 0;
        while ticks < 2 && !outflow.is_behind() {
            tokio::select! {
                biased;
                () = outflow.wanted.notified() => {}
                _ = self.ticks.tick() => ticks += 1,
            }
        }
        Ok(())
    }

    /// Waits until only so many rounds are left in flight.
    pub(super) async fn await_applied(
        &mut self,
        in_flight: &mut InFlight,
        left: usize,
    ) -> Result<()> {
        poll_fn(|cx| {
            self.read(cx, in_flight)?;
            if in_flight.count() <= left {
                return Poll::Ready(Ok(()));
            }
            self.count_silence(cx)?;
            Poll::Pending
        })
        .await
    }

    /// Sends frames of the round that follows those in flight.
    pub(super) async fn send(
        &mut self,
        mut frames: &mut [IoSlice<'_>],
        in_flight: &mut InFlight,
    ) -> Result<()> {
        let bytes = frames.iter().map(|it| it.len()).sum();
        self.node.replication.count_bytes(self.outflow.number, bytes);
        poll_fn(|cx| {
            // After the write, the standby might confirm this round before it counts as in flight.
            self.read(cx, in_flight)?;
            // The buffer of a frozen standby takes small rounds, so that shows no progress of earlier ones.
            match self.write(cx, &mut frames, in_flight.count() == 0) {
                Ok(true) => Poll::Ready(Ok(())),
                Ok(false) => self
                    .count_silence(cx)
                    .map_or_else(|it| Poll::Ready(Err(it)), |()| Poll::Pending),
                // The standby's own reason says more than a failed write.
                Err(error) => Poll::Ready(self.read(cx, in_flight).and(Err(error))),
            }
        })
        .await
    }

    /// Returns whether all is written.
    fn write(
        &mut self,
        cx: &mut task::Context<'_>,
        bytes: &mut &mut [IoSlice<'_>],
        shows_progress: bool,
    ) -> Result<bool> {
        while !bytes.is_empty() && self.stream.poll_write_ready(cx)?.is_ready() {
            match self.stream.try_write(&bytes[..bytes.len().min(SLICES_MAX)]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => {
                    IoSlice::advance_slices(bytes, written?);
                    if shows_progress {
                        self.silence = Duration::ZERO;
                    }
                }
            }
        }
        Ok(bytes.is_empty() && self.stream.is_sent(cx)?)
    }

    fn read(&mut self, cx: &mut task::Context<'_>, in_flight: &mut InFlight) -> Result<()> {
        while let Poll::Ready(read) = self.stream.poll_read(cx, |it| it.try_read(&mut self.input)) {
            ensure!(read? > 0, "it closed the connection");
            for at in 0..self.input.len() {
                match self.input[at] {
                    frame::WORKING => {}
                    frame::APPLIED if in_flight.count() > 0 => {
                        in_flight.confirm().into_iter().for_each(|sent| self.acknowledge(sent));
                    }
                    _ => bail!("{}", String::from_utf8_lossy(&self.input[at + 1..])),
                }
            }
            self.input.clear();
            self.silence = Duration::ZERO;
        }
        Ok(())
    }

    /// Releases the output that waits for a round.
    fn acknowledge(&mut self, Sent { receipt, at }: Sent) {
        let (Receipt { round, changes, visited }, stream) = (receipt, self.outflow.number);
        if let Some(changes) = changes {
            *self.node.replication.delivered.lock() = Some((stream, changes));
        }
        self.outflow.acknowledge(round);
        self.node.replication.count_applied(stream, visited);
        let now = Instant::now();
        self.window.note_round(at, now);
        if now - self.timed >= TIMED_EVERY
            && self.node.replication.is_protected()
            && let Some(cluster) = self.node.server.member()
        {
            self.timed = now;
            cluster.round_trips.note(self.standby, (now - at).as_millis(), cluster::now_ms());
        }
    }

    fn count_silence(&mut self, cx: &mut task::Context<'_>) -> Result<()> {
        while self.ticks.poll_tick(cx).is_ready() {
            let least = match self.node.replication.is_holding_for(Keeper::Standby) {
                true if self.outflow.is_behind() => Duration::ZERO,
                true => IDLE_STALL,
                false => FILL_STALL,
            };
            let patience = least.max(Duration::from_millis(
                self.node.server.config.number_of(Setting::StandbyTimeout),
            ));
            ensure!(self.silence < patience, "it made no progress for {patience:?}");
            self.silence += TICK;
        }
        Ok(())
    }
}

async fn connect(
    server: &Server,
    number: u64,
    to: &cluster::Member,
    Offer { reverses, continues }: Offer,
) -> Result<(Stream, Start)> {
    let cluster = server.member().context("this node is in no cluster")?;
    let member = Member { addr: &to.address, id: to.id, secret: &cluster.secret, own: cluster.id };
    let mut stream = connect_member(member).await?;
    let mut socket = Socket::new(&mut stream);
    let shift = measure_shift(&mut socket).await?.to_string();
    let (number, version) = (number.to_string(), journal::VERSION.to_string());
    let mut request = BytesMut::new();
    let more: Vec<u64> = match continues {
        Some((first, [least, most])) => vec![0, first, least, most],
        None => reverses.into_iter().collect(),
    };
    let more: Vec<String> = more.iter().map(u64::to_string).collect();
    let mut words = vec!["LARDER", "STREAM", &number, &version, &shift];
    words.extend(more.iter().map(String::as_str));
    encode(&mut request, words.into_iter().map(str::as_bytes));
    socket.send(&request).await?;
    let reply = socket.replies(1).await?.swap_remove(0);
    ensure!(reply.starts_with(b"+OK"), "it replied {}", String::from_utf8_lossy(&reply).trim_end());
    drop(socket);
    let from = reply.strip_prefix(frame::FROM.as_bytes());
    let start = match from.map(|rounds| String::from_utf8_lossy(rounds).trim_end().parse()) {
        Some(rounds) => Start::From(rounds?),
        None if reply == frame::KEPT => Start::Kept,
        None => Start::Empty,
    };
    Ok((stream, start))
}
