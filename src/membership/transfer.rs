//! Copies the keys of some slots to their next owner, while this node still serves the slots.
//!
//! First, a walk through the store sends all keys. Then the transfer keeps sending what has changed. After a table has
//! taken slots, and once no request for them is in flight, it sends their last changes and reports to the next owner
//! that the copy is complete (`cluster/imports.rs` is the other end). A failure ends the transfer, and
//! [`copier`] starts another one.

pub(super) mod copier;
mod hot;
mod pace;
pub(super) mod removal;
mod room;
mod target;

use crate::cluster::{ClusterHandle, Epoch, NodeId, SlotSet, slot_of};
use crate::config::Id;
use crate::coordinator::{Member, connect_member};
use crate::server::Server;
use crate::state::{Changed, Following, KEYS_MAX};
use crate::store::{Classes, DATABASES, ScanCursor, Store};
use anyhow::{Result, anyhow, bail, ensure};
use hot::{HotValues, Key, LARGE};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use target::{NO_ROOM, Put, REPLY_MAX, Target, now_ms};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// During the walk, changes are sent when this many keys have changed. The number doubles each time, ...
const CHANGES_MAX: usize = 10_000;
/// ... up to this one.
const CHANGES_END: usize = KEYS_MAX / 2;
/// Shown to operators if changes accumulate.
const TOO_FAST: &str = "keys change faster than they can be copied";
/// Minimum pause before changes are sent again, after the walk.
const CHANGES_EVERY: Duration = Duration::from_millis(5);
/// The pause lasts this many times as long as sending the last changes took, so that a transfer does not use a whole
/// core.
const CHANGES_SHARE: u32 = 4;
/// Maximum pause: with a longer one, changes would accumulate if many keys change. Large values are sent less often
/// ([`HotValues`]).
const CHANGES_EVERY_MAX: Duration = Duration::from_millis(50);
/// Interval between queries whether databases were flushed at the next owner.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// Interval between queries whether the next owner is ready.
const ASK_AGAIN: Duration = Duration::from_millis(5);
/// Maximum time until the next owner is ready. It may have to remove millions of older keys first.
const READY_MAX: Duration = Duration::from_secs(10);
/// Slots are ready when their last changes can be sent within this time, because clients wait meanwhile.
const LAG_WANTED: Duration = Duration::from_millis(100);
/// If sending changes has taken longer than [`LAG_WANTED`] for this time, [`LAG_MAX`] applies instead.
const PATIENCE: Duration = Duration::from_secs(3);
/// The limit for slots with many changes, see [`PATIENCE`].
const LAG_MAX: Duration = Duration::from_secs(3);

/// Slots that a table has taken from this node: runs, each with the epoch in which the node lost it.
pub(super) type Taken = Vec<(Range<u16>, Epoch)>;

/// Returns the runs that consist of some slots.
pub(super) fn among(taken: &Taken, slots: &SlotSet) -> Taken {
    let common = |run: &Range<u16>| {
        let mut common = SlotSet::default();
        common.insert(run.clone());
        common.and(slots).runs()
    };
    taken.iter().flat_map(|(run, epoch)| common(run).into_iter().map(|run| (run, *epoch))).collect()
}

/// The progress of a transfer.
#[derive(Clone, Default)]
pub(super) struct Progress {
    /// The next owner has accepted the connection.
    pub(super) has_connected: bool,
    /// The next owner has all keys, except for the last changes.
    pub(super) is_complete: bool,
    /// Slots were taken before the walk had ended, so the next owner lacks some of their keys.
    pub(super) is_partial: bool,
    /// Sending the last changes will not take long, and there is memory for all keys that must fit.
    pub(super) is_ready: bool,
    /// Slots with values that are too large to be sent.
    pub(super) too_long: SlotSet,
    /// Why complete slots are not ready.
    pub(super) obstacle: Option<String>,
    /// How many times slots have been handed over.
    pub(super) handed_over: usize,
    /// The keys of these slots that the next owner had no room for, or that were too long.
    pub(super) lost_keys: u64,
    /// The part of the keys that the walk has visited.
    pub(super) percent: u8,
    /// Why the transfer has failed; empty if it has not.
    pub(super) failure: String,
}

/// A transfer of slots to one node.
pub(super) struct Transfer {
    pub(super) server: Arc<Server>,
    pub(super) cluster: Arc<ClusterHandle>,
    pub(super) store: Arc<Store>,
    pub(super) to: NodeId,
    pub(super) addr: String,
    pub(super) slots: SlotSet,
    /// Slots stay if there is no memory for their keys.
    pub(super) must_fit: Arc<AtomicBool>,
    /// Slots to be handed over.
    pub(super) taken: mpsc::Receiver<Taken>,
    pub(super) progress: watch::Sender<Progress>,
    /// Counts steps, to show that the transfer makes progress.
    pub(super) steps: Arc<AtomicU64>,
    /// Notified when the progress changes.
    pub(super) news: Arc<Notify>,
    /// Keys to send again, and those that cannot be sent.
    pub(super) backlog: Backlog,
}

/// Keys that the next owner lacks, apart from the last changes.
#[derive(Default)]
pub(super) struct Backlog {
    hot: HotValues,
    /// Databases that were flushed or swapped, as a bit set. Their copies are outdated.
    databases: u16,
    /// Keys whose values are too large, with the sizes in bytes.
    too_long: BTreeMap<Key, usize>,
    /// When the next owner was last asked whether databases were flushed there.
    asked: Option<Instant>,
    /// Since when sending changes has been slow.
    slow_since: Option<Instant>,
    /// Since when the next owner has had no memory for keys that must fit.
    full_since: Option<Instant>,
}

impl Backlog {
    /// Records whether there is no memory for keys that must fit. If so, no slot is ready. The transfer only fails after a
    /// while: a table may just have taken slots, and would get them without any keys.
    fn note_room(&mut self, is_full: bool, now: Instant) -> Result<()> {
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        let is_over = self.full_since.is_some_and(|since| now.duration_since(since) >= PATIENCE);
        ensure!(!is_over, NO_ROOM);
        Ok(())
    }

    /// Returns whether slots can be handed over if sending their last changes takes `lag`.
    fn is_ready(&mut self, lag: Duration, now: Instant) -> bool {
        let fits = self.full_since.is_none();
        if lag <= LAG_WANTED {
            self.slow_since = None;
            return fits;
        }
        let since = *self.slow_since.get_or_insert(now);
        fits && lag <= LAG_MAX && now.duration_since(since) >= PATIENCE
    }

    /// Returns why complete slots cannot move, if there is a reason.
    fn obstacle(&self, lag: Duration) -> Option<String> {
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
        let is_slow =
            lag > LAG_MAX && self.slow_since.is_some_and(|since| since.elapsed() >= PATIENCE);
        is_slow.then(|| format!("changed values take {} s to send", lag.as_secs()))
    }
}

/// Returns the databases of a bit set.
fn databases(mask: u16) -> impl Iterator<Item = u8> {
    (0..DATABASES as u8).filter(move |db| mask >> db & 1 == 1)
}

impl Transfer {
    /// Runs until all slots are handed over.
    ///
    /// # Errors
    /// The next owner cannot be reached or refuses keys.
    pub(super) async fn run(&mut self) -> Result<()> {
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
        if !self.begin(&mut target).await? {
            return self.hand_over_nothing().await;
        }
        target.check_room(&self.store, &self.slots).await?;
        self.pass_on_events(&mut target).await?;
        // This must happen before the first key is read.
        let changes = self.server.changes.follow(self.slots.clone());
        self.walk(&changes, &mut target).await?;
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                taken = self.taken.recv() => {
                    let Some(taken) = taken else { return Ok(()) };
                    if let Err(error) = self.hand_over(&taken, &changes, &mut target).await {
                        return self.hand_over_again(&taken, error).await;
                    }
                    if self.slots.is_empty() {
                        return Ok(());
                    }
                }
                () = sleep(pause) => {
                    let start = Instant::now();
                    let slow = self.withdraw_after(LAG_WANTED);
                    tokio::select! {
                        done = self.catch_up(&changes, &mut target) => done?,
                        () = slow => {}
                    }
                    let took = start.elapsed();
                    pause = (took * CHANGES_SHARE).clamp(CHANGES_EVERY, CHANGES_EVERY_MAX);
                    self.backlog.note_room(target.lacks_room(), Instant::now())?;
                    self.update_readiness(took);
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
        let now = Instant::now();
        let lag = took + self.backlog.hot.lag(now);
        let (is_ready, obstacle) = (self.backlog.is_ready(lag, now), self.backlog.obstacle(lag));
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
    pub(super) fn report(&self, change: impl FnOnce(&mut Progress)) {
        self.progress.send_modify(change);
        self.news.notify_one();
    }

    /// Connects to the next owner.
    async fn connect(&self, time: Duration) -> Result<Target> {
        let (own, secret) = (self.cluster.id, &self.cluster.secret);
        let member = Member { addr: &self.addr, id: self.to, secret, own };
        let stream = timeout(time, connect_member(member)).await??;
        Ok(Target::new(stream, &self.server, &self.steps, &self.must_fit))
    }

    /// Waits until the next owner accepts copies of the slots. Returns false if its release cannot receive any.
    async fn begin(&self, target: &mut Target) -> Result<bool> {
        let name = format!("larder-copier-{}", self.cluster.id);
        let words = with_slots(&["LARDER", "IMPORT"], &self.slots);
        let start = Instant::now();
        loop {
            // By this name, the next owner recognizes older connections of this node, and takes their slots away.
            target.ask(&["CLIENT", "SETNAME", &name], REPLY_MAX).await?;
            let reply = target.ask(&words, REPLY_MAX).await?;
            let must_wait = ["-TRYAGAIN", "-BUSY"].iter().any(|code| reply.starts_with(code));
            match &*reply {
                "+OK" => return Ok(true),
                _ if must_wait && start.elapsed() < READY_MAX => sleep(ASK_AGAIN).await,
                text if text.starts_with("-ERR unknown") => return Ok(false),
                text => bail!("it replied {text}"),
            }
        }
    }

    /// Enables this node's keyspace notifications at the next owner, unless that has some of its own. Applications
    /// enable them once, by CONFIG SET, and their subscribers would miss the events of nodes that have started since.
    async fn pass_on_events(&self, target: &mut Target) -> Result<()> {
        const NAME: &str = "notify-keyspace-events";
        let own = Classes::from_bits(self.server.config.number(Id::NotifyKeyspaceEvents));
        if own != Classes::default()
            && target.ask(&["CONFIG", "GET", NAME], REPLY_MAX).await?.ends_with("$0")
        {
            let reply =
                target.ask(&["CONFIG", "SET", NAME, &format!("{own:#}")], REPLY_MAX).await?;
            ensure!(reply == "+OK", "it replied {reply}");
        }
        Ok(())
    }

    /// Hands slots over without their keys, to a next owner that cannot receive copies.
    async fn hand_over_nothing(&mut self) -> Result<()> {
        self.report(|progress| (progress.is_complete, progress.is_ready) = (true, true));
        while self.taken.recv().await.is_some() {
            self.report(|progress| progress.handed_over += 1);
        }
        Ok(())
    }

    /// Sends all keys. Ends early if a table takes slots, as the time of a leaving node is over: the next owner then
    /// keeps the keys that it has got. Their changes are followed, so none of them is stale.
    async fn walk(&mut self, changes: &Following, target: &mut Target) -> Result<()> {
        let (mut seen, mut changes_max) = (0, CHANGES_MAX);
        let slots = self.slots.clone();
        let counts = self.store.lock_none(0, now_ms()).db_stats();
        let all = self.store.lock_none(0, now_ms()).keys_of(&slots);
        for db in 0..DATABASES as u8 {
            let mut cursors: VecDeque<ScanCursor> = ScanCursor::of_each_shard().collect();
            while counts[usize::from(db)].keys > 0 && !cursors.is_empty() {
                if !self.taken.is_empty() {
                    let percent = self.progress.borrow().percent;
                    tracing::warn!(
                        to = self.addr,
                        percent,
                        "the drain timeout has expired: only some of the keys were copied"
                    );
                    self.report(|progress| progress.is_partial = true);
                    return Ok(());
                }
                self.copy_next(db, &slots, &mut cursors, &mut seen, target).await?;
                target.throttle(&self.server.stats).await?;
                ensure!(!target.lacks_room(), NO_ROOM);
                self.progress.send_if_modified(|progress| {
                    progress.percent = (seen * 100 / all.max(1)).min(99) as u8;
                    false
                });
                if changes.len() > changes_max {
                    self.send_changes(changes, target, None).await?;
                    // Otherwise, the walk would hardly proceed any more.
                    ensure!(changes.len() <= CHANGES_END, TOO_FAST);
                    changes_max = CHANGES_END.min(2 * changes_max);
                }
            }
        }
        Ok(())
    }

    /// Sends the next keys of some slots. Adds the number of visited keys to `seen`.
    ///
    /// `cursors` has the position in each shard that is not done, and the shards take turns. A full node evicts mostly
    /// from the shard that a key goes to, so it would otherwise keep all keys of the first shards, even unused ones.
    async fn copy_next(
        &mut self,
        db: u8,
        slots: &SlotSet,
        cursors: &mut VecDeque<ScanCursor>,
        seen: &mut u64,
        target: &mut Target,
    ) -> Result<()> {
        let Some(mut scan_at) = cursors.pop_front() else { return Ok(()) };
        for name in target.put_strings(&self.store, db, slots, &mut scan_at, seen) {
            let put = target.put(&self.store, db, &name, true);
            self.note_length(db, &name, &put);
            target.send_if_full().await?;
        }
        if !scan_at.is_end() {
            cursors.push_back(scan_at);
        }
        target.send_if_full().await?;
        self.steps.fetch_add(1, Relaxed);
        yield_now().await;
        Ok(())
    }

    /// Records whether a value is too large.
    fn note_length(&mut self, db: u8, name: &[u8], put: &Put) {
        let too_long = &mut self.backlog.too_long;
        if let Put::TooLong(bytes) = *put {
            too_long.insert((db, name.to_vec()), bytes);
        } else if !too_long.is_empty() {
            too_long.remove(&(db, name.to_vec()));
        }
    }

    /// Sends what has changed since the last call. With `last`, sends all changes of these slots, and no others.
    async fn send_changes(
        &mut self,
        changes: &Following,
        target: &mut Target,
        last: Option<&SlotSet>,
    ) -> Result<()> {
        let Changed { keys, databases, is_incomplete } =
            last.map_or_else(|| changes.take(), |slots| changes.take_of(slots));
        ensure!(!is_incomplete, TOO_FAST);
        if databases != 0 {
            // SWAPDB may have moved keys to a database that was empty before.
            self.backlog.databases |= databases & (target.databases | self.filled());
        }
        let now = Instant::now();
        let hot = &mut self.backlog.hot;
        let mut keys: Vec<Key> = keys.into_iter().collect();
        keys.retain(|key| !hot.puts_off(key, now, last.is_some()));
        keys.extend(hot.take_due(now, last));
        for (db, name) in keys {
            let start = Instant::now();
            let put = target.put(&self.store, db, &name, false);
            self.note_length(db, &name, &put);
            match put {
                Put::Done(LARGE..) => {
                    target.settle().await?;
                    self.backlog.hot.note((db, name), start.elapsed(), Instant::now());
                }
                Put::TooLong(_) => {
                    self.backlog.hot.note_too_long((db, name), start.elapsed(), Instant::now());
                }
                Put::Done(_) => {}
            }
            target.send_if_full().await?;
        }
        target.settle().await
    }

    /// Sends the latest changes, and copies databases again that were flushed or swapped.
    async fn catch_up(&mut self, changes: &Following, target: &mut Target) -> Result<()> {
        self.send_changes(changes, target, None).await?;
        if self.backlog.asked.is_none_or(|asked| asked.elapsed() >= ASK_EVERY) {
            self.backlog.databases |= target.flushed().await?;
            self.backlog.asked = Some(Instant::now());
        }
        let outdated = std::mem::take(&mut self.backlog.databases);
        if outdated != 0 {
            let slots = self.slots.clone();
            for db in databases(outdated) {
                self.renew(db, &slots, target).await?;
            }
            self.send_changes(changes, target, None).await?;
        }
        Ok(())
    }

    /// Returns a bit set of the databases that have keys.
    fn filled(&self) -> u16 {
        let counts = self.store.lock_none(0, now_ms()).db_stats();
        (0..).zip(counts).fold(0, |all, (db, count)| all | u16::from(count.keys > 0) << db)
    }

    /// Removes the copies of a database, and copies the keys of some slots again.
    async fn renew(&mut self, db: u8, slots: &SlotSet, target: &mut Target) -> Result<()> {
        target.renew(db).await?;
        // Large values that still exist are found again.
        self.backlog.too_long.retain(|(of, name), _| *of != db || !slots.has(slot_of(name)));
        let mut cursors: VecDeque<ScanCursor> = ScanCursor::of_each_shard().collect();
        let is_empty = self.filled() >> db & 1 == 0;
        while !is_empty && !cursors.is_empty() {
            self.copy_next(db, slots, &mut cursors, &mut 0, target).await?;
        }
        target.settle().await
    }
}

/// Returns the words of a request, followed by the first and the last slot of each run.
fn with_slots(words: &[&str], slots: &SlotSet) -> Vec<String> {
    let mut words: Vec<String> = words.iter().map(|&word| word.to_owned()).collect();
    for run in slots.runs() {
        words.extend([run.start.to_string(), (run.end - 1).to_string()]);
    }
    words
}

mod handover;
#[cfg(test)]
mod tests;
