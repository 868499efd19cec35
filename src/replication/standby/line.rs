//! The connection of an owner to its standby, which fails if the standby makes no progress.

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
/// Pause between attempts to begin. The standby may get its table later than the owner.
const RETRY: Duration = Duration::from_millis(20);

/// Maximum number of slices in one write.
const SLICES_MAX: usize = 64;

/// What an owner can send instead of all keys.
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
    /// The keys that it had as the owner.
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
    /// The standby has not applied the last round yet.
    is_due: bool,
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
        let silence = Duration::ZERO;
        Ok((Line { node, outflow, stream, input, ticks, silence, is_due: false }, kept))
    }

    /// Waits until a round is wanted, or it is time to check that the standby is alive.
    pub(super) async fn rest(&mut self) {
        let mut ticks = 0;
        while ticks < 2 && !self.outflow.is_behind() {
            tokio::select! {
                biased;
                () = self.outflow.wanted.notified() => {}
                _ = self.ticks.tick() => ticks += 1,
            }
        }
    }

    /// Sends frames. If they end a round, waits until it is applied.
    pub(super) async fn send(
        &mut self,
        mut frames: &mut [IoSlice<'_>],
        ends_round: bool,
    ) -> Result<()> {
        let bytes = frames.iter().map(|it| it.len()).sum();
        self.node.replication.count_bytes(self.outflow.number, bytes);
        self.is_due = ends_round;
        poll_fn(|cx| -> Poll<Result<()>> {
            let written = self.write(cx, &mut frames);
            // The standby's own reason says more than a failed write.
            self.read(cx)?;
            if written? && !self.is_due {
                return Poll::Ready(Ok(()));
            }
            self.count_silence(cx)?;
            Poll::Pending
        })
        .await
    }

    /// Returns whether all is written.
    fn write(
        &mut self,
        cx: &mut task::Context<'_>,
        bytes: &mut &mut [IoSlice<'_>],
    ) -> Result<bool> {
        while !bytes.is_empty() && self.stream.poll_write_ready(cx)?.is_ready() {
            match self.stream.try_write(&bytes[..bytes.len().min(SLICES_MAX)]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => {
                    IoSlice::advance_slices(bytes, written?);
                    self.silence = Duration::ZERO;
                }
            }
        }
        Ok(bytes.is_empty() && self.stream.is_sent(cx)?)
    }

    fn read(&mut self, cx: &mut task::Context<'_>) -> Result<()> {
        let input = &mut self.input;
        while let Poll::Ready(read) = self.stream.poll_read(cx, |stream| stream.try_read(input)) {
            ensure!(read? > 0, "it closed the connection");
            for (at, &byte) in input.iter().enumerate() {
                match byte {
                    frame::WORKING => {}
                    frame::APPLIED if self.is_due => self.is_due = false,
                    _ => bail!("{}", String::from_utf8_lossy(&input[at + 1..])),
                }
            }
            input.clear();
            self.silence = Duration::ZERO;
        }
        Ok(())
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
