//! What an owner has for its standby and is not known to have arrived. It outlasts a stream that fails, so that the next
//! one need not fill the standby again.

use super::frames::{Frames, Offset};
use super::line::Line;
use crate::config::Setting;
use crate::journal::Reader;
use crate::state::Server;
use crate::state::durability::replication::Position;
use anyhow::Result;
use std::time::Duration;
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

/// The changes since the last round that the standby has confirmed.
pub(super) struct Backlog {
    pub(super) journal: Reader,
    pub(super) confirmed: Position,
    /// The frames of the round that is being sent.
    out: Frames,
    /// They are kept up to this size; 0 until the standby is filled.
    out_max: usize,
    /// None of them was dropped.
    is_whole: bool,
    /// Where their records end, once the round has. The standby may have applied it then.
    records_end: Option<usize>,
}

impl Backlog {
    /// Begins with the stream that fills a standby.
    pub(super) fn new(journal: Reader, first_stream: u64) -> Self {
        let confirmed = Position { first_stream, rounds: 0 };
        Backlog {
            journal,
            confirmed,
            out: Frames::default(),
            out_max: 0,
            is_whole: true,
            records_end: None,
        }
    }

    /// Records that the standby applies only whole rounds from now on.
    pub(super) fn note_filled(&mut self, server: &Server) {
        self.out_max = size(server);
    }

    /// Sends the round that the journal has cut, followed by its `end`, and waits until it is applied.
    pub(super) async fn send(
        &mut self,
        line: &mut Line<'_>,
        end: impl FnOnce(&mut Vec<u8>),
    ) -> Result<()> {
        let mut sent = Offset::default();
        while self.out.read(&mut self.journal)? {
            if self.out.len() - sent.bytes >= WRITE_BYTES {
                line.send(&mut self.out.slices(sent), false).await?;
                if self.out.len() > self.out_max {
                    self.out.clear();
                    self.is_whole = false;
                }
                sent = self.out.end();
            }
        }
        self.records_end = Some(self.out.encoded.len());
        end(&mut self.out.encoded);
        line.send(&mut self.out.slices(sent), true).await?;
        self.confirm();
        Ok(())
    }

    fn confirm(&mut self) {
        self.confirmed.rounds += 1;
        (self.is_whole, self.records_end) = (true, None);
        // The next round is likely as large, and fresh memory costs more than filling it.
        let kept = (4 * self.out.encoded.len()).clamp(4 * WRITE_BYTES, KEPT_BYTES_MAX);
        self.out.clear();
        if self.out.encoded.capacity() > 4 * kept {
            self.out.encoded.shrink_to(kept);
        }
    }

    /// Lets changes pile up, as the stream has ended.
    pub(super) fn suspend(&self, server: &Server) {
        self.journal.set_backlog(Some(size(server).saturating_sub(self.out.len())));
    }

    /// Returns the least and the most rounds that the standby must have to go on. `None` if it cannot.
    pub(super) fn reach(&self) -> Option<[u64; 2]> {
        let rounds = self.confirmed.rounds;
        let (least, most) =
            (rounds + u64::from(!self.is_whole), rounds + u64::from(self.records_end.is_some()));
        (least <= most && self.out_max > 0 && !self.journal.has_overflowed())
            .then_some([least, most])
    }

    /// Goes on with a standby that has this many rounds.
    pub(super) fn resume(&mut self, rounds: u64) {
        if rounds > self.confirmed.rounds {
            self.confirm();
        }
        // The next round begins with these records, and notes all other state again.
        self.out.encoded.truncate(self.records_end.take().unwrap_or(usize::MAX));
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
