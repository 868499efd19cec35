//! Hands slots over that a table has taken from this node. Their keys must not get lost if this fails at first.

use super::target::{NoRoom, Target, now_ms, with_slots};
use super::{Backlog, Taken, Transfer, among};
use crate::cluster::{Epoch, SlotSet, slot_of};
use crate::journal::Reader;
use crate::store::databases;
use anyhow::{Error, Result, bail, ensure};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Maximum number of flushes during a handover.
const FLUSHES_MAX: usize = 10;
/// Pause before another attempt.
const AGAIN: Duration = Duration::from_millis(20);
/// Timeout for a new connection to the next primary, and how long failed attempts are repeated: the network may be back in
/// a moment. If the next primary has died, clients must not wait long for their slots.
const RECONNECT_MAX: Duration = Duration::from_secs(2);
/// How long further attempts are begun.
const ATTEMPTS_FOR: Duration = Duration::from_secs(60);

impl Transfer {
    /// Sends the last changes of slots that a table has taken, and reports the slots as complete to the next primary.
    pub(super) async fn hand_over(
        &mut self,
        taken: &Taken,
        journal: &mut Reader,
        target: &mut Target,
    ) -> Result<()> {
        let by_epoch = self.by_epoch(taken);
        let mut gone = SlotSet::default();
        by_epoch.values().for_each(|slots| gone.add(slots));
        self.send_round(journal, target).await?;
        self.renew(journal, target).await?;
        target.check_admitted(self.admission()).await?;
        ensure!(!(target.forbids_eviction && target.has_refused()), NoRoom);
        let (mut flushes, mut emptied) = (0, 0);
        for (epoch, slots) in by_epoch {
            let words = with_slots(&["LARDER", "IMPORTED", &epoch.to_string()], &slots);
            while let Some([missing, flushed]) = target.complete(&words).await? {
                flushes += 1;
                if flushes > FLUSHES_MAX {
                    bail!("databases are flushed all the time");
                }
                self.backlog.databases |= missing;
                self.renew(journal, target).await?;
                for db in databases(flushed) {
                    target.renew(db).await?;
                }
                emptied |= flushed;
            }
            // The next primary refuses further copies of complete slots.
            self.slots = self.slots.without(&slots);
            journal.keep(&self.slots);
        }
        // Only now: flushes may have changed what is missing, and without a complete copy, all keys are lost.
        let refused = target.take_refused(&gone);
        let lost =
            self.backlog.too_long.extract_if(.., |(_, name), _| gone.has(slot_of(name))).count();
        if lost > 0 {
            tracing::warn!(
                keys = lost,
                "values were too long to move to another node: their keys are lost"
            );
        }
        let reported = target.report_lost(refused + lost, &self.addr).await;
        // The copies of all other slots were removed as well.
        self.backlog.databases |= emptied;
        self.report(|progress| {
            progress.handed_over += 1;
            progress.lost_keys += (refused + lost) as u64;
        });
        reported
    }

    /// Returns the slots that a table has taken from this transfer, by the epoch in which the node lost them.
    fn by_epoch(&self, taken: &Taken) -> BTreeMap<Epoch, SlotSet> {
        let mut by_epoch: BTreeMap<Epoch, SlotSet> = BTreeMap::new();
        for (run, epoch) in among(taken, &self.slots) {
            by_epoch.entry(epoch).or_default().insert(run);
        }
        by_epoch
    }

    /// Copies slots that a table has taken again from the beginning, after handing them over has failed with `error`:
    /// the connection may have been lost, or the next primary may execute a long script. Nobody serves the slots
    /// meanwhile. The copier drops the transfer if it takes too long.
    ///
    /// # Errors
    /// The next primary cannot be reached, so the keys are lost. Or there were other slots, which another transfer must
    /// copy.
    pub(super) async fn hand_over_again(&mut self, taken: &Taken, mut error: Error) -> Result<()> {
        let all = std::mem::take(&mut self.slots);
        among(taken, &all).into_iter().for_each(|(run, _)| self.slots.insert(run));
        let others = all.without(&self.slots);
        let start = Instant::now();
        while !self.slots.is_empty() {
            let keeps_slots = error.is::<NoRoom>() && self.cluster.forbids_eviction.load(Relaxed);
            if keeps_slots || start.elapsed() > ATTEMPTS_FOR {
                return Err(error);
            }
            tracing::warn!("cannot hand slots over to {}, trying again: {error:#}", self.addr);
            sleep(AGAIN).await;
            let mut target = self.reconnect().await?;
            if let Err(next) = self.copy_again(taken, &mut target).await {
                error = next;
            }
        }
        self.slots = others;
        if self.slots.is_empty() { Ok(()) } else { Err(error) }
    }

    /// Connects to the next primary again.
    async fn reconnect(&self) -> Result<Target> {
        let start = Instant::now();
        loop {
            match self.connect(RECONNECT_MAX).await {
                Err(_) if start.elapsed() < RECONNECT_MAX => sleep(AGAIN).await,
                connected => return connected,
            }
        }
    }

    /// Copies all keys of the remaining slots on a new connection, and hands the slots over.
    async fn copy_again(&mut self, taken: &Taken, target: &mut Target) -> Result<()> {
        target.check_admitted(self.admission()).await?;
        for (epoch, slots) in self.by_epoch(taken) {
            // Only the reply may have been lost.
            let words = with_slots(&["LARDER", "IMPORTED", &epoch.to_string()], &slots);
            if matches!(target.complete(&words).await, Ok(None)) {
                self.slots = self.slots.without(&slots);
            }
        }
        self.backlog = Backlog::default();
        if self.slots.is_empty() {
            self.report(|progress| progress.handed_over += 1);
            return Ok(());
        }
        ensure!(
            target.begin(&self.server, &self.slots).await?,
            "its release cannot receive copies"
        );
        let mut journal = self.reader(target).await?;
        while journal.fill(now_ms()) {
            self.send_round(&mut journal, target).await?;
        }
        self.hand_over(taken, &mut journal, target).await
    }
}
