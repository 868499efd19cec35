//! What an owner has for its standby and is not known to have arrived. It outlasts a stream that fails, so that the next
//! one need not fill the standby again.

use super::frames::{Frames, Offset};
use super::line::Line;
use crate::config::Setting;
use crate::journal::Reader;
use crate::state::Server;
use crate::state::durability::replication::Position;
use anyhow::Result;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::time::sleep;

/// Frames are written when they have this many bytes.
const WRITE_BYTES: usize = 128 << 10;
/// Between rounds, their buffer shrinks to this many bytes if it has four times as many.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// Interval at which a backlog that has overflowed is noticed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

fn size(server: &Server) -> usize {
    server.config.text_of(Setting::ReplBacklogSize).parse().unwrap_or(usize::MAX)
}

/// What the owner records when the standby has applied a round.
#[derive(Clone, Copy, Default)]
pub(super) struct Receipt {
    /// Its number among the rounds for which output waits.
    pub(super) round: u64,
    /// The number of the store's changes, if the owner has halted.
    pub(super) changes: Option<u64>,
    /// How far the walk has come.
    pub(super) visited: u64,
}

#[derive(Default)]
struct Round {
    frames: Frames,
    /// Some of its frames were dropped.
    has_gap: bool,
    /// Where its records end, once the round has. The standby may have applied it then.
    records_end: Option<usize>,
}

/// A round that is written.
pub(super) struct Sent {
    pub(super) receipt: Receipt,
    pub(super) at: Instant,
}

/// The rounds that are on their way.
pub(super) struct InFlight {
    /// What the standby has before the first of them.
    pub(super) confirmed: Position,
    rounds: VecDeque<(Round, Sent)>,
    /// Buffers of confirmed rounds.
    spare: Vec<Frames>,
}

impl InFlight {
    pub(super) fn count(&self) -> usize {
        self.rounds.len()
    }

    fn bytes(&self) -> usize {
        self.rounds.iter().map(|(round, _)| round.frames.len()).sum()
    }

    /// Drops the oldest round, which the standby has applied.
    pub(super) fn confirm(&mut self) -> Option<Sent> {
        let (Round { mut frames, .. }, sent) = self.rounds.pop_front()?;
        self.confirmed.rounds += 1;
        // The next round is likely as large, and fresh memory costs more than filling it.
        let kept = (4 * frames.encoded.len()).clamp(4 * WRITE_BYTES, KEPT_BYTES_MAX);
        frames.clear();
        if frames.encoded.capacity() > 4 * kept {
            frames.encoded.shrink_to(kept);
        }
        self.spare.retain(|it| it.encoded.capacity() <= WRITE_BYTES);
        self.spare.push(frames);
        Some(sent)
    }
}

/// The changes since the last round that the standby has confirmed.
pub(super) struct Backlog {
    pub(super) journal: Reader,
    pub(super) in_flight: InFlight,
    /// The round that is being sent.
    current: Round,
    /// The frames of all these rounds are kept up to this size; 0 until the standby is filled.
    kept_max: usize,
}

impl Backlog {
    /// Begins with the stream that fills a standby.
    pub(super) fn new(journal: Reader, first_stream: u64) -> Self {
        let confirmed = Position { first_stream, rounds: 0 };
        let in_flight = InFlight { confirmed, rounds: VecDeque::new(), spare: Vec::new() };
        Backlog { journal, in_flight, current: Round::default(), kept_max: 0 }
    }

    /// Records that the standby applies only whole rounds from now on.
    pub(super) fn note_filled(&mut self, server: &Server) {
        self.kept_max = size(server);
    }

    /// Sends the round that the journal has cut, followed by its `end`.
    pub(super) async fn send(
        &mut self,
        line: &mut Line<'_>,
        receipt: Receipt,
        end: impl FnOnce(&mut Vec<u8>),
    ) -> Result<()> {
        let (Round { frames, has_gap, records_end }, in_flight) =
            (&mut self.current, &mut self.in_flight);
        if frames.len() == 0 {
            *frames = in_flight.spare.pop().unwrap_or_default();
        }
        let mut sent = Offset::default();
        while frames.read(&mut self.journal)? {
            if frames.len() - sent.bytes >= WRITE_BYTES {
                line.send(&mut frames.slices(sent), in_flight).await?;
                if in_flight.bytes() + frames.len() > self.kept_max {
                    frames.clear();
                    *has_gap = true;
                }
                sent = frames.end();
            }
        }
        *records_end = Some(frames.encoded.len());
        end(&mut frames.encoded);
        line.send(&mut frames.slices(sent), in_flight).await?;
        let sent = Sent { receipt, at: Instant::now() };
        in_flight.rounds.push_back((std::mem::take(&mut self.current), sent));
        Ok(())
    }

    /// Lets changes pile up, as the stream has ended.
    pub(super) fn suspend(&self, server: &Server) {
        let kept = self.in_flight.bytes() + self.current.frames.len();
        self.journal.set_backlog(Some(size(server).saturating_sub(kept)));
    }

    /// Returns the least and the most rounds that the standby must have to go on. `None` if it cannot.
    pub(super) fn reach(&self) -> Option<[u64; 2]> {
        let InFlight { confirmed, rounds, .. } = &self.in_flight;
        let [mut least, mut most] = [confirmed.rounds; 2];
        let all = rounds.iter().map(|(round, _)| round).chain([&self.current]);
        for (number, round) in (confirmed.rounds + 1..).zip(all) {
            least = if round.has_gap { number } else { least };
            most = if round.records_end.is_some() { number } else { most };
        }
        (least <= most && self.kept_max > 0 && !self.journal.has_overflowed())
            .then_some([least, most])
    }

    /// Goes on with a standby that has this many rounds.
    pub(super) fn resume(&mut self, rounds: u64) {
        let InFlight { confirmed, rounds: sent, .. } = &mut self.in_flight;
        let all = sent.drain(..).map(|(round, _)| round).chain([std::mem::take(&mut self.current)]);
        // The next round begins with the records that the standby lacks, and notes all other state again.
        for mut round in all.skip(rounds.saturating_sub(confirmed.rounds) as usize) {
            round.frames.encoded.truncate(round.records_end.unwrap_or(usize::MAX));
            self.current.frames.append(round.frames);
        }
        confirmed.rounds = rounds;
        self.journal.set_backlog(None);
    }

    /// Stays on its thread until the next stream claims it, or none can: dropping it locks shards.
    pub(super) async fn await_claim(self, mut claim: Claim) {
        while self.reach().is_some() {
            tokio::select! {
                claimant = &mut claim => return drop(claimant.map(|claimant| claimant.send(self).is_ok())),
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }
}

pub(super) type Claim = oneshot::Receiver<oneshot::Sender<Backlog>>;

/// The right to the backlog of a stream, once that has ended.
pub(crate) struct Retained(oneshot::Sender<oneshot::Sender<Backlog>>);

impl Retained {
    pub(super) fn new() -> (Self, Claim) {
        let (retained, claim) = oneshot::channel();
        (Retained(retained), claim)
    }

    pub(super) async fn take(self) -> Option<Backlog> {
        let (claimant, backlog) = oneshot::channel();
        self.0.send(claimant).ok()?;
        backlog.await.ok()
    }
}
