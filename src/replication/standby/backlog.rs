//! What a primary has for its standby and is not known to have arrived. It outlasts a stream that fails, so that the next
//! one need not fill the standby again.

use super::frames::Offset;
use super::in_flight::{InFlight, Receipt, Round, Sent, WRITE_BYTES};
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

/// Interval at which a backlog that has overflowed is noticed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

fn size(server: &Server) -> usize {
    server.config.text_of(Setting::ReplBacklogSize).parse().unwrap_or(usize::MAX)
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
