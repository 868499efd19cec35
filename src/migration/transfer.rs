//! Copies the keys of some slots to their next primary, while this node still serves the slots.
//!
//! The transfer sends the journal of the slots: their keys, and what changes afterwards. After a table has
//! taken slots, and once no request for them is in flight, it sends their last changes and reports to the next primary
//! that the copy is complete (`cluster/migration/imports.rs` is the other end). A failure ends the transfer, and
//! [`copier`] starts another one.

mod brake;
pub(crate) mod copier;
pub(crate) mod removal;
mod room;
pub(crate) mod target;

use crate::cluster::{ClusterHandle, Epoch, NodeId, SlotSet, slot_of};
use crate::config::Setting;
use crate::journal::Reader;
use crate::server::Server;
use crate::store::DbSet;
use crate::store::{Classes, Store, databases};
use anyhow::{Result, anyhow, ensure};
use brake::{Brake, LAG_WANTED};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use target::{NO_ROOM, NoRoom, REPLY_MAX, Target, keys_of, now_ms};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::yield_now;
use tokio::time::sleep;

/// Interval between the rounds in which changes are sent, after the walk.
const CHANGES_EVERY: Duration = Duration::from_millis(5);
/// Interval between queries whether databases were flushed at the next primary.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How long the next primary may lack memory before the transfer fails.
const PATIENCE: Duration = Duration::from_secs(3);

/// Slots that a table has taken from this node: runs, each with the epoch in which the node lost it.
pub(crate) type Taken = Vec<(Range<u16>, Epoch)>;

/// Returns the runs that consist of some slots.
pub(crate) fn among(taken: &Taken, slots: &SlotSet) -> Taken {
    let common = |run: &Range<u16>| {
        let mut common = SlotSet::default();
        common.insert(run.clone());
        common.and(slots).runs()
    };
    taken.iter().flat_map(|(run, epoch)| common(run).into_iter().map(|run| (run, *epoch))).collect()
}

/// The progress of a transfer.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    /// The next primary has accepted the connection.
    pub(crate) has_connected: bool,
    /// The next primary has all keys, except for the last changes.
    pub(crate) is_complete: bool,
    /// Slots were taken before the walk had ended, so the next primary lacks some of their keys.
    pub(crate) is_partial: bool,
    /// Sending the last changes will not take long, and there is memory for all keys that must fit.
    pub(crate) is_ready: bool,
    /// Slots with values that are too large to be sent.
    pub(crate) too_long: SlotSet,
    /// Why complete slots are not ready.
    pub(crate) obstacle: Option<String>,
    /// How many times slots have been handed over.
    pub(crate) handed_over: usize,
    /// The keys of these slots that the next primary had no room for, or that were too long.
    pub(crate) lost_keys: u64,
    /// The part of the keys that the walk has visited.
    pub(crate) percent: u8,
    /// Why the transfer has failed; empty if it has not.
    pub(crate) failure: String,
    /// It has failed since the keys do not fit.
    pub(crate) lacks_room: bool,
}

/// A transfer of slots to one node.
pub(crate) struct Transfer {
    pub(crate) server: Arc<Server>,
    pub(crate) cluster: Arc<ClusterHandle>,
    pub(crate) store: Arc<Store>,
    pub(crate) to: NodeId,
    pub(crate) addr: String,
    pub(crate) slots: SlotSet,
    /// Slots stay if there is no memory for their keys.
    pub(crate) must_fit: Arc<AtomicBool>,
    /// Slots to be handed over.
    pub(crate) taken: mpsc::Receiver<Taken>,
    pub(crate) progress: watch::Sender<Progress>,
    /// Counts steps, to show that the transfer makes progress.
    pub(crate) steps: Arc<AtomicU64>,
    /// Notified when the progress changes.
    pub(crate) news: Arc<Notify>,
    /// Keys to send again, and those that cannot be sent.
    pub(crate) backlog: Backlog,
}

/// Keys that the next primary lacks, apart from the last changes.
#[derive(Default)]
pub(crate) struct Backlog {
    brake: Brake,
    /// Databases that were flushed or swapped, as a bit set. Their copies are outdated.
    databases: DbSet,
    /// Keys whose values are too large for a release without the journal, with the sizes in bytes.
    too_long: BTreeMap<(u8, Vec<u8>), usize>,
    /// When the next primary was last asked whether databases were flushed there.
    asked: Option<Instant>,
    /// Since when the next primary has had no memory for keys that must fit.
    full_since: Option<Instant>,
}

impl Backlog {
    /// Records whether there is no memory for keys that must fit. If so, no slot is ready. The transfer only fails after a
    /// while: a table may just have taken slots, and would get them without any keys.
    fn note_room(&mut self, is_full: bool, now: Instant) -> Result<()> {
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        let is_over = self.full_since.is_some_and(|since| now.duration_since(since) >= PATIENCE);
        ensure!(!is_over, NoRoom);
        Ok(())
    }

    /// Returns why complete slots cannot move, if there is a reason.
    fn obstacle(&self) -> Option<String> {
        if self.full_since.is_some() {
            return Some(NO_ROOM.to_owned());
        }
        if let Some(((_, name), bytes)) = self.too_long.first_key_value() {
            let others = match self.too_long.len() - 1 {
                0 => String::new(),
                count => format!(", and {count} more"),
            };
            let slot = slot_of(name);
            return Some(format!(
                "a value in slot {slot} takes {bytes} bytes, more than proto-max-bulk-len{others}"
            ));
        }
        None
    }
}

impl Transfer {
    /// Runs until all slots are handed over.
    ///
    /// # Errors
    /// The next primary cannot be reached or refuses keys.
    pub(crate) async fn run(&mut self) -> Result<()> {
        let error = if self.taken.is_empty() {
            let Err(error) = self.copy().await else { return Ok(()) };
            error
        } else {
            anyhow!("an earlier transfer has failed")
        };
        // A table may have taken the slots just before the failure. If one does so later, the copier starts another
        // transfer.
        self.taken.close();
        match self.taken.try_recv() {
            Ok(taken) => self.hand_over_again(&taken, error).await,
            Err(_) => Err(error),
        }
    }

    /// Copies all keys and their changes, and hands the slots over.
    async fn copy(&mut self) -> Result<()> {
        let mut target = self.connect(REPLY_MAX).await?;
        self.report(|progress| progress.has_connected = true);
        if !target.begin(&self.server, &self.slots).await? {
            return self.hand_over_nothing().await;
        }
        // Also now, or the slots would be taken, and served by nobody until their handover is given up.
        target.check_admitted(self.admission()).await?;
        target.check_room(&self.store, &self.slots).await?;
        self.pass_on_events(&mut target).await?;
        let mut journal = self.reader(&mut target).await?;
        self.walk(&mut journal, &mut target).await?;
        target.check_ceiling(&self.store, &self.slots).await?;
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                biased;
                taken = self.taken.recv() => {
                    let Some(taken) = taken else { return Ok(()) };
                    if let Err(error) = self.hand_over(&taken, &mut journal, &mut target).await {
                        return self.hand_over_again(&taken, error).await;
                    }
                    if self.slots.is_empty() {
                        return Ok(());
                    }
                }
                () = sleep(pause) => {
                    let start = Instant::now();
                    let slow = self.withdraw_after(2 * LAG_WANTED);
                    let may_improve = !self.backlog.brake.is_hardest();
                    tokio::select! {
                        done = self.catch_up(&mut journal, &mut target) => done?,
                        () = slow, if may_improve => {}
                    }
                    let took = start.elapsed();
                    pause = CHANGES_EVERY.saturating_sub(took);
                    self.backlog.note_room(target.lacks_room(), Instant::now())?;
                    self.update_readiness(took);
                    journal.brake(self.backlog.brake.pause);
                }
            }
        }
    }

    /// Reports the slots as not ready after some time. Never completes.
    fn withdraw_after(&self, time: Duration) -> impl Future<Output = ()> + use<> {
        let (progress, news) = (self.progress.clone(), self.news.clone());
        async move {
            sleep(time).await;
            progress.send_modify(|progress| progress.is_ready = false);
            news.notify_one();
            std::future::pending().await
        }
    }

    /// Updates whether slots can be handed over. `took` is the time that sending the last changes took.
    fn update_readiness(&mut self, took: Duration) {
        let is_ready = self.backlog.brake.note(took) && self.backlog.full_since.is_none();
        let obstacle = self.backlog.obstacle();
        let mut too_long = SlotSet::default();
        for (_, name) in self.backlog.too_long.keys() {
            too_long.insert(slot_of(name)..slot_of(name) + 1);
        }
        let is_same = {
            let last = self.progress.borrow();
            let state = (last.is_complete, last.is_ready, &last.obstacle, &last.too_long);
            state == (true, is_ready, &obstacle, &too_long)
        };
        if !is_same {
            self.report(|progress| {
                (progress.is_complete, progress.is_ready, progress.percent) = (true, is_ready, 100);
                (progress.obstacle, progress.too_long) = (obstacle, too_long);
            });
        }
    }

    /// Changes the reported progress, and notifies the copier.
    pub(crate) fn report(&self, change: impl FnOnce(&mut Progress)) {
        self.progress.send_modify(change);
        self.news.notify_one();
    }

    /// Connects to the next primary.
    async fn connect(&self, time: Duration) -> Result<Target> {
        Target::connect(&self.server, (self.to, &self.addr), time, (&self.steps, &self.must_fit))
            .await
    }

    /// Returns the epoch that has admitted the next primary's process.
    fn admission(&self) -> Epoch {
        self.cluster.view().table.admission_of(self.to)
    }

    /// Enables this node's keyspace notifications at the next primary, unless that has some of its own. Applications
    /// enable them once, by CONFIG SET, and their subscribers would miss the events of nodes that have started since.
    /// The cluster does not store it if cluster-aware clients set it at each node.
    async fn pass_on_events(&self, target: &mut Target) -> Result<()> {
        const NAME: &str = "notify-keyspace-events";
        let own = Classes::from_bits(self.server.config.number_of(Setting::NotifyKeyspaceEvents));
        if !self.server.metadata.current().settings.contains_key(NAME)
            && own != Classes::default()
            && target.ask(&["CONFIG", "GET", NAME], REPLY_MAX).await?.ends_with("$0")
        {
            let reply =
                target.ask(&["CONFIG", "SET", NAME, &format!("{own:#}")], REPLY_MAX).await?;
            ensure!(reply == "+OK", "it replied {reply}");
        }
        Ok(())
    }

    /// Hands slots over without their keys, to a next primary that cannot receive copies.
    async fn hand_over_nothing(&mut self) -> Result<()> {
        self.report(|progress| (progress.is_complete, progress.is_ready) = (true, true));
        while self.taken.recv().await.is_some() {
            self.report(|progress| progress.handed_over += 1);
        }
        Ok(())
    }

    /// Begins to read the journal of the slots, in the form that the next primary needs.
    async fn reader(&self, target: &mut Target) -> Result<Reader> {
        target.negotiate(&self.store).await?;
        let journal = Reader::new(self.store.clone(), self.slots.clone());
        if target.needs_values {
            journal.omit_values();
        }
        Ok(journal)
    }

    /// Sends all keys. Ends early if a table takes slots, as the time of a leaving node is over: the next primary then
    /// keeps the keys that it has got. Their changes are followed, so none of them is stale.
    async fn walk(&mut self, journal: &mut Reader, target: &mut Target) -> Result<()> {
        let all = self.store.lock_none(0, now_ms()).keys_of(&self.slots);
        while self.taken.is_empty() {
            let has_more = journal.fill(now_ms());
            self.send_round(journal, target).await?;
            self.steps.fetch_add(1, Relaxed);
            // Whoever stops a node waits for it, often with a time limit.
            if !self.cluster.is_draining() {
                target.throttle(&self.server.stats).await?;
            }
            ensure!(!target.lacks_room(), NoRoom);
            self.progress.send_if_modified(|progress| {
                progress.percent = (journal.visited() * 100 / all.max(1)).min(99) as u8;
                false
            });
            if !has_more {
                return target.settle().await;
            }
        }
        let percent = self.progress.borrow().percent;
        tracing::warn!(
            to = self.addr,
            percent,
            "the drain timeout has expired: only some of the keys were copied"
        );
        self.report(|progress| progress.is_partial = true);
        Ok(())
    }

    /// Sends the records that wait now, without waiting for the last replies.
    async fn send_round(&mut self, journal: &mut Reader, target: &mut Target) -> Result<()> {
        let (mut block, mut keys) = (Vec::new(), BTreeSet::new());
        while journal.read(&mut block)? {
            if target.needs_values {
                let own = keys_of(&block).filter(|key| self.slots.has(slot_of(key.name)));
                keys.extend(own.map(|key| (key.db, key.name.to_vec())));
            } else {
                target.put_records(&block);
            }
            block.clear();
            target.send_if_full().await?;
            yield_now().await;
        }
        for key in keys {
            match target.put_value(&self.store, key.0, &key.1) {
                Some(bytes) => self.backlog.too_long.insert(key, bytes),
                None => self.backlog.too_long.remove(&key),
            };
            target.send_if_full().await?;
        }
        self.backlog.databases |= journal.take_replaced();
        Ok(())
    }

    /// Sends the latest changes, and copies databases again that were flushed or swapped.
    async fn catch_up(&mut self, journal: &mut Reader, target: &mut Target) -> Result<()> {
        self.send_round(journal, target).await?;
        if self.backlog.asked.is_none_or(|asked| asked.elapsed() >= ASK_EVERY) {
            self.backlog.databases |= target.flushed().await?;
            self.backlog.asked = Some(Instant::now());
        }
        self.renew(journal, target).await
    }

    /// Removes the copies of the outdated databases, and copies their keys again. Waits for all replies.
    async fn renew(&mut self, journal: &mut Reader, target: &mut Target) -> Result<()> {
        let outdated = std::mem::take(&mut self.backlog.databases);
        if outdated != 0 {
            journal.refill(outdated);
            // Earlier records must not arrive after the removal.
            self.send_round(journal, target).await?;
            for db in databases(outdated) {
                target.renew(db).await?;
            }
            // Large values that still exist are found again.
            self.backlog.too_long.retain(|(db, _), _| outdated >> db & 1 == 0);
            while journal.fill(now_ms()) {
                self.send_round(journal, target).await?;
            }
            self.send_round(journal, target).await?;
        }
        target.settle().await
    }
}

mod handover;
#[cfg(test)]
mod tests;
