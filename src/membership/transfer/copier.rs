//! Copies the keys of slots that this node will lose to their next owners, before a table takes the slots.
//!
//! Each next owner gets a [`Transfer`], which runs on a thread separate from the workers. Failed transfers are retried.
//! Meanwhile the node keeps the slots and serves them, so no key is lost. Only if the node is leaving, or if an
//! operator requests it, slots move without their keys after several failed attempts.
//!
//! A transfer reports slots as ready when their last changes can be sent quickly. After a table has taken the slots,
//! the copier waits until these changes have arrived.

mod failures;

use super::{Backlog, Progress, Taken, Transfer, among};
use crate::cluster::{ClusterHandle, Copied, DEBOUNCE_MAX_MS, Move, NodeId, SlotSet, Table};
use crate::net::names;
use crate::server::Server;
use crate::store::Store;
use failures::{Failures, RETRY_MS};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::{AbortHandle, spawn_blocking};

/// Timeout for sending the last changes of slots to the next owner. Nobody serves the slots meanwhile; after the
/// timeout, their keys are lost.
const HAND_OVER_MS: u64 = 10_000;
/// How long `--force` remains in effect if no slot has to move. A change of `maxmemory` affects the table within this
/// time.
const FORCE_MS: u64 = 2 * DEBOUNCE_MAX_MS;

/// The slots that will move to one node.
struct Destination {
    addr: String,
    slots: SlotSet,
    failures: Failures,
    /// The node is not a member any more.
    is_lost: bool,
}

/// A running transfer.
struct Running {
    to: NodeId,
    addr: String,
    slots: SlotSet,
    taken: mpsc::Sender<Taken>,
    /// How many times it was asked to hand slots over.
    handovers: usize,
    progress: watch::Receiver<Progress>,
    task: AbortHandle,
}

impl Running {
    fn has_ended(&self) -> bool {
        self.progress.has_changed().is_err()
    }

    fn is_handing_over(&self) -> bool {
        self.progress.borrow().handed_over < self.handovers
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The thread of the transfers. It ends when this is dropped.
struct Thread {
    tasks: Handle,
    _stop: oneshot::Sender<()>,
}

/// Copies the keys of slots that the node will lose.
pub(crate) struct Copier {
    server: Arc<Server>,
    cluster: Arc<ClusterHandle>,
    store: Arc<Store>,
    destinations: BTreeMap<NodeId, Destination>,
    /// Some slots will move to a node that is not in the table.
    has_strays: bool,
    transfers: Vec<Running>,
    /// The thread of the transfers, while there are any.
    thread: Option<Thread>,
    /// The deadline of the current handover.
    hand_over_by_ms: Option<u64>,
    /// When an operator requested `--force`, if the slots have not moved yet.
    forced_ms: Option<u64>,
    /// Moves were added since the last [`Copier::advance`].
    has_new_moves: bool,
    /// The node is leaving.
    is_leaving: bool,
    /// The node must stop soon: slots that are not copied yet move without their keys.
    is_urgent: bool,
    /// For the transfers: slots stay if there is no memory for their keys.
    must_fit: Arc<AtomicBool>,
    steps: Arc<AtomicU64>,
    /// The number of slots that have moved without their keys, or with only some of them.
    lost: Arc<AtomicU32>,
    news: Arc<Notify>,
}

impl Copier {
    pub(crate) fn new(server: Arc<Server>, cluster: Arc<ClusterHandle>, store: Arc<Store>) -> Self {
        Copier {
            server,
            cluster,
            store,
            destinations: BTreeMap::new(),
            has_strays: false,
            transfers: Vec::new(),
            thread: None,
            hand_over_by_ms: None,
            forced_ms: None,
            has_new_moves: false,
            is_leaving: false,
            is_urgent: false,
            must_fit: Arc::default(),
            steps: Arc::default(),
            lost: Arc::default(),
            news: Arc::default(),
        }
    }

    /// Sets the slots to copy. Transfers of slots that still move to the same node continue.
    pub(crate) fn set_moves(&mut self, moves: &[Move], table: &Table) {
        let mut destinations: BTreeMap<NodeId, Destination> = BTreeMap::new();
        self.has_strays = false;
        for Move { slots, to } in moves {
            let member = table.number(*to).and_then(|number| table.members.get(&number));
            let Some(member) = member else {
                self.has_strays = true;
                continue;
            };
            let addr = member.address.clone();
            let last = self.destinations.get(to).filter(|destination| destination.addr == addr);
            let failures =
                || last.map(|destination| destination.failures.clone()).unwrap_or_default();
            let destination = destinations.entry(*to);
            let destination = destination.or_insert_with(|| Destination {
                addr,
                slots: SlotSet::default(),
                failures: failures(),
                is_lost: false,
            });
            destination.slots.insert(slots.clone());
            self.has_new_moves |=
                last.is_none_or(|last| !destination.slots.without(&last.slots).is_empty());
        }
        if destinations.is_empty() && !self.destinations.is_empty() {
            // All slots have moved, so `--force` ends.
            self.forced_ms = None;
        }
        self.destinations = destinations;
        let destinations = &self.destinations;
        self.transfers.retain_mut(|running| {
            let destination = destinations
                .get(&running.to)
                .filter(|destination| destination.addr == running.addr);
            running.slots = destination
                .map_or_else(SlotSet::default, |destination| running.slots.and(&destination.slots));
            !running.slots.is_empty()
        });
    }

    /// Retries failed transfers at once. With `force`, slots move without their keys if the transfers keep failing.
    pub(crate) fn retry(&mut self, now_ms: u64, force: bool) {
        self.forced_ms = force.then_some(now_ms);
        self.destinations
            .values_mut()
            .for_each(|destination| destination.failures = Failures::default());
    }

    /// Called when the node is leaving: all of its slots must move.
    pub(crate) fn leave(&mut self, now_ms: u64) {
        self.is_leaving = true;
        self.retry(now_ms, false);
    }

    /// Returns whether slots move without keys that cannot be copied.
    fn is_forced(&self) -> bool {
        self.is_leaving || self.forced_ms.is_some()
    }

    /// Returns whether the slots for a destination may move without their keys.
    fn gives_up(&self, destination: &Destination) -> bool {
        let Destination { failures, addr, .. } = destination;
        // The next owner may be well, and DNS back before the time to leave is over.
        let awaits_name = || self.is_leaving && failures.is_unreachable && names::is_failing(addr);
        self.is_urgent || self.is_forced() && failures.reason.is_some() && !awaits_name()
    }

    /// Returns whether transfers to a destination are started. One that is given up may return before the slots move.
    fn tries(&self, destination: &Destination) -> bool {
        !self.gives_up(destination) || destination.failures.is_unreachable && !self.is_urgent
    }

    /// Sets whether the remaining time is short. If so, slots that are not copied yet move without their keys.
    pub(crate) fn set_urgent(&mut self, is_urgent: bool) {
        self.is_urgent = is_urgent;
    }

    /// Starts the transfers that are due, and removes those that have failed.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        if (std::mem::take(&mut self.has_new_moves) || self.destinations.is_empty())
            && self.forced_ms.is_some_and(|since| now_ms >= since + FORCE_MS)
        {
            // Later moves must not be forced.
            self.forced_ms = None;
        }
        self.must_fit.store(!self.is_forced(), Relaxed);
        if self.hand_over_by_ms.is_some() {
            return;
        }
        let is_forced = self.is_forced();
        self.note_returns();
        for running in self.transfers.extract_if(.., |running| running.has_ended()) {
            let Some(destination) = self.destinations.get_mut(&running.to) else { continue };
            let was_known = destination.failures.reason.is_some();
            destination.failures.add(now_ms, &running.progress.borrow());
            if is_forced {
                // The slots will not wait for a longer pause.
                destination.failures.retry_ms = Some(now_ms + RETRY_MS);
            }
            let reason = destination.failures.reason.as_ref().filter(|_| !was_known && !is_forced);
            if let Some(reason) = reason {
                tracing::warn!(
                    to = destination.addr,
                    reason,
                    "keys cannot be copied to another node: their slots stay here, trying again"
                );
            }
        }
        let mut missing = Vec::new();
        for (&to, destination) in
            self.destinations.iter().filter(|(_, destination)| self.tries(destination))
        {
            let running = self.transfers.iter().filter(|running| running.to == to);
            let slots = running
                .fold(destination.slots.clone(), |rest, running| rest.without(&running.slots));
            let is_due = destination.failures.retry_ms.map(|time| now_ms >= time);
            if is_due == Some(true) || is_due.is_none() && !slots.is_empty() {
                missing.push((to, destination.addr.clone(), slots));
            }
        }
        for (to, addr, slots) in missing {
            if let Some(destination) = self.destinations.get_mut(&to) {
                destination.failures.retry_ms = None;
            }
            // Other transfers may have all slots by now.
            if !slots.is_empty() {
                self.start(to, addr, slots, None);
            }
        }
        if self.transfers.is_empty() {
            self.thread = None;
        }
    }

    /// Forgets the failures of unreachable nodes to which a retry has connected.
    fn note_returns(&mut self) {
        for (to, Destination { failures, .. }) in &mut self.destinations {
            let latest = self.transfers.iter().rfind(|running| running.to == *to);
            let is_back = latest.is_some_and(|running| running.progress.borrow().has_connected);
            if is_back && failures.is_unreachable && failures.retry_ms.is_none() {
                *failures = Failures::default();
            }
        }
    }

    /// Starts a transfer. If a table has already taken the slots, `gone` contains them.
    fn start(&mut self, to: NodeId, addr: String, slots: SlotSet, gone: Option<Taken>) {
        let thread = match &self.thread {
            Some(thread) => thread,
            None => match Thread::start() {
                Ok(thread) => self.thread.insert(thread),
                Err(error) => {
                    return tracing::warn!("cannot start a thread to copy keys to {addr}: {error}");
                }
            },
        };
        let (taken, asked) = mpsc::channel(1);
        let handovers = usize::from(gone.is_some_and(|gone| taken.try_send(gone).is_ok()));
        let (sender, progress) = watch::channel(Progress::default());
        let mut transfer = Transfer {
            server: self.server.clone(),
            cluster: self.cluster.clone(),
            store: self.store.clone(),
            to,
            addr: addr.clone(),
            slots: slots.clone(),
            must_fit: self.must_fit.clone(),
            taken: asked,
            progress: sender,
            steps: self.steps.clone(),
            news: self.news.clone(),
            backlog: Backlog::default(),
        };
        let (news, name) = (self.news.clone(), addr.clone());
        let task = thread.tasks.spawn(async move {
            if let Err(error) = transfer.run().await {
                tracing::info!("copying keys to {name} has failed: {error:#}");
                transfer.report(|progress| progress.failure = format!("{error:#}"));
            }
            drop(transfer);
            news.notify_one();
        });
        let task = task.abort_handle();
        self.transfers.push(Running { to, addr, slots, taken, handovers, progress, task });
    }

    /// Returns the progress, for heartbeats.
    pub(crate) fn copied(&self) -> Copied {
        let (mut slots, is_forced) = (Vec::new(), self.is_forced());
        for (&to, destination) in &self.destinations {
            let mut done = SlotSet::default();
            if self.gives_up(destination) {
                done.add(&destination.slots);
            }
            for running in self.transfers.iter().filter(|running| running.to == to) {
                let progress = running.progress.borrow();
                if progress.is_ready && is_forced {
                    done.add(&running.slots);
                } else if progress.is_ready {
                    done.add(&running.slots.without(&progress.too_long));
                }
            }
            slots.extend(done.runs().into_iter().map(|slots| Move { slots, to }));
        }
        // The authority takes slots without their keys from an owner that makes no progress. A running transfer counts
        // as progress, because it ends by itself if it fails. So does a running script, because it may have locked all
        // shards.
        let is_progressing =
            !is_forced || self.transfers.iter().any(|running| !running.has_ended());
        if is_progressing && !self.has_strays || self.server.scripts.running.is_on() {
            self.steps.fetch_add(1, Relaxed);
        }
        let percents = self.transfers.iter().map(|running| running.progress.borrow().percent);
        let (steps, percent) = (self.steps.load(Relaxed), percents.min());
        Copied { slots, steps, percent, failure: self.failure(), lost: self.lost.load(Relaxed) }
    }

    /// Returns why slots that should move cannot, if there is a reason.
    fn failure(&self) -> Option<String> {
        let running = |to: NodeId| self.transfers.iter().filter(move |running| running.to == to);
        let reason = |(to, destination): (&NodeId, &Destination)| {
            let obstacle =
                running(*to).find_map(|running| running.progress.borrow().obstacle.clone());
            let is_complete = running(*to).any(|running| running.progress.borrow().is_complete);
            let reason =
                obstacle.or(destination.failures.reason.clone().filter(|_| !is_complete))?;
            Some(format!("cannot copy keys to {}: {reason}", destination.addr))
        };
        self.destinations
            .iter()
            .filter(|(_, destination)| !destination.slots.is_empty())
            .filter_map(reason)
            .min()
    }

    /// Gives up next owners that the newest table has removed. A handover would wait for them until its timeouts, and
    /// so would all other slots that move to or from this node.
    pub(crate) fn give_up_lost(&mut self, table: &Table) {
        self.transfers.retain(|running| table.number(running.to).is_some());
        self.destinations
            .iter_mut()
            .for_each(|(&to, destination)| destination.is_lost = table.number(to).is_none());
    }

    /// Hands slots over to their next owners. No request for the slots may be in flight. Must be called again while it
    /// returns true.
    pub(crate) fn hand_over(&mut self, taken: &Taken, now_ms: u64) -> bool {
        let mut slots = SlotSet::default();
        taken.iter().for_each(|(run, _)| slots.insert(run.clone()));
        if self.hand_over_by_ms.is_none() {
            let mut rest = slots.clone();
            for running in &mut self.transfers {
                // It may have begun with more slots, which others copy by now.
                let own = among(taken, &running.slots);
                let Progress { is_complete, percent, .. } = *running.progress.borrow();
                // If time is short, a part of the keys is better than none.
                let has_keys = is_complete || self.is_urgent && percent > 0;
                if has_keys && !own.is_empty() && running.taken.try_send(own).is_ok() {
                    running.handovers += 1;
                    rest = rest.without(&running.slots);
                }
            }
            self.copy_late(taken, &rest);
        }
        let by_ms = *self.hand_over_by_ms.get_or_insert(now_ms + HAND_OVER_MS);
        let is_under_way = |running: &Running| running.is_handing_over() && !running.has_ended();
        if now_ms < by_ms && self.transfers.iter().any(is_under_way) {
            return true;
        }
        self.hand_over_by_ms = None;
        let mut cold = slots.clone();
        for running in &mut self.transfers {
            if running.handovers > 0 && !running.is_handing_over() {
                if !running.progress.borrow().is_partial {
                    cold = cold.without(&running.slots);
                }
                running.slots = running.slots.without(&slots);
            }
        }
        self.transfers.retain(|running| {
            !running.is_handing_over()
                && !running.slots.is_empty()
                && running.slots.and(&cold).is_empty()
        });
        self.destinations
            .values_mut()
            .for_each(|destination| destination.slots = destination.slots.without(&slots));
        if !cold.is_empty() {
            let (store, lost, news) = (self.store.clone(), self.lost.clone(), self.news.clone());
            // Not on this thread, which must renew the lease: a script may have locked all shards.
            drop(spawn_blocking(move || {
                let databases = store.lock_none(0, now_ms).db_stats();
                if databases.iter().any(|database| database.keys > 0) {
                    let slots = cold.len();
                    lost.fetch_add(slots as u32, Relaxed);
                    news.notify_one();
                    tracing::warn!(slots, "slots have moved to other nodes without their keys");
                }
            }));
        }
        false
    }

    /// Copies the keys of slots that a table has taken, but that no transfer can hand over: theirs has failed after it
    /// had reported them as ready. Nobody serves the slots meanwhile.
    fn copy_late(&mut self, taken: &Taken, rest: &SlotSet) {
        let destinations = self
            .destinations
            .iter()
            .filter(|(_, destination)| !self.gives_up(destination) && !destination.is_lost);
        let late = destinations
            .map(|(&to, destination)| (to, destination.addr.clone(), destination.slots.and(rest)));
        let late: Vec<_> = late.filter(|(_, _, slots)| !slots.is_empty()).collect();
        for (to, addr, slots) in late {
            // The next owner accepts keys of a slot from one connection only.
            self.transfers.retain(|running| running.slots.and(&slots).is_empty());
            let gone = among(taken, &slots);
            self.start(to, addr, slots, Some(gone));
        }
    }

    /// Returns when [`Copier::advance`] or [`Copier::hand_over`] must be called, unless something changes before.
    pub(crate) fn next_ms(&self) -> u64 {
        let waiting = self
            .destinations
            .values()
            .filter(|destination| !destination.slots.is_empty() && self.tries(destination));
        let retry_ms = waiting.filter_map(|destination| destination.failures.retry_ms).min();
        self.hand_over_by_ms.or(retry_ms).unwrap_or(u64::MAX)
    }

    /// Waits until a transfer has made progress or has ended.
    pub(crate) async fn changed(&self) {
        self.news.notified().await;
    }
}

impl Thread {
    fn start() -> std::io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (tasks, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel::<()>());
        std::thread::Builder::new()
            .name("copier".to_owned())
            .spawn(move || drop(runtime.block_on(stopped)))?;
        Ok(Thread { tasks, _stop: stop })
    }
}

#[cfg(test)]
mod tests;
