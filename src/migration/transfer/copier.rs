//! Copies the keys of slots that this node will lose to their next primaries, before a table takes the slots.
//!
//! Each next primary gets a [`Transfer`], which runs on a thread separate from the workers. Failed transfers are retried.
//! Meanwhile the node keeps the slots and serves them, so no key is lost. Slots move without their keys only if an
//! operator requests it, or if the time of a leaving node is over.
//!
//! A transfer reports slots as ready when their last changes can be sent quickly. After a table has taken the slots,
//! the copier waits until these changes have arrived.

mod drain;
mod failures;
mod losses;
mod survey;

use super::target::{NO_ROOM, NoRoom};
use super::{Backlog, Progress, Taken, Transfer, among};
use crate::cluster::{ClusterHandle, Copied, DEBOUNCE_MAX_MS, Move, NodeId, SlotSet, Table};
use crate::state::NodeHandle;
use drain::Drain;
use failures::{Failures, RETRY_MAX_MS, RETRY_MS};
use losses::{Lost, Uncopied};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use survey::{Batch, Survey};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, OnceCell, mpsc, oneshot, watch};
use tokio::task::AbortHandle;

/// How long a handover may make no progress. Nobody serves the slots meanwhile; afterwards, their keys are lost.
const HAND_OVER_MS: u64 = 10_000;
/// How long `--force` remains in effect if no slot has to move. A change of `maxmemory` affects the table within this
/// time.
const FORCE_MS: u64 = 2 * DEBOUNCE_MAX_MS;
/// Maximum number of copied batches for a node that wait for their handover. Each has a connection and follows changes.
const WAITING_MAX: usize = 4;
/// A node counts as full for this long after an eviction.
const FULL_MS: u64 = 60_000;

/// The slots that will move to one node.
#[derive(Default)]
struct Destination {
    addr: String,
    slots: SlotSet,
    failures: Failures,
    /// The node is not a member any more.
    is_lost: bool,
    /// Slots for which it has no room. They may be planned for another node by now.
    refused: SlotSet,
    survey: Option<Surveying>,
}

/// A running survey. It ends when this is dropped.
struct Surveying {
    result: oneshot::Receiver<Result<Batch, Box<Progress>>>,
    pulse: Pulse,
}

/// Shows whether a task makes progress.
#[derive(Default)]
struct Pulse {
    steps: Arc<AtomicU64>,
    seen: u64,
}

impl Pulse {
    /// Returns whether there were steps since the last call.
    fn has_risen(&mut self) -> bool {
        let steps = self.steps.load(Relaxed);
        std::mem::replace(&mut self.seen, steps) != steps
    }
}

/// A running transfer.
struct Running {
    to: NodeId,
    addr: String,
    slots: SlotSet,
    taken: mpsc::Sender<Taken>,
    /// How many times it was asked to hand slots over.
    handovers: usize,
    /// It takes part in the current handover.
    is_asked: bool,
    progress: watch::Receiver<Progress>,
    task: AbortHandle,
    pulse: Pulse,
    /// How many of its lost keys have been counted.
    counted: u64,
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
    node: NodeHandle,
    cluster: Arc<ClusterHandle>,
    destinations: BTreeMap<NodeId, Destination>,
    transfers: Vec<Running>,
    /// The thread of the transfers, while there are any.
    thread: Option<Thread>,
    /// When the current handover is given up, unless it makes progress.
    hand_over_by_ms: Option<u64>,
    /// When an operator requested `--force`, if the slots have not moved yet.
    forced_ms: Option<u64>,
    /// Moves were added since the last [`Copier::advance`].
    has_new_moves: bool,
    /// Set while the node is leaving.
    drain: Option<Drain>,
    /// When keys were last copied or handed over.
    progress_ms: u64,
    /// When a node that stays tries refused slots again.
    refused_until_ms: Option<u64>,
    /// Until when this node counts as full.
    full_until_ms: u64,
    /// See [`Survey::largest`].
    largest: Arc<OnceCell<SlotSet>>,
    /// The node must stop soon: slots that are not copied yet move without their keys.
    is_urgent: bool,
    /// For the transfers: slots stay if there is no memory for their keys.
    must_fit: Arc<AtomicBool>,
    /// The slots of the current handover that have failed.
    kept: SlotSet,
    /// Those that must come back in any case.
    withheld: SlotSet,
    /// The number of reports for heartbeats.
    reports: u64,
    lost: Arc<Mutex<Lost>>,
    news: Arc<Notify>,
}

impl Copier {
    pub(crate) fn new(node: NodeHandle, cluster: Arc<ClusterHandle>) -> Self {
        Copier {
            node,
            cluster,
            destinations: BTreeMap::new(),
            transfers: Vec::new(),
            thread: None,
            hand_over_by_ms: None,
            forced_ms: None,
            has_new_moves: false,
            drain: None,
            progress_ms: 0,
            refused_until_ms: None,
            full_until_ms: 0,
            largest: Arc::default(),
            is_urgent: false,
            must_fit: Arc::default(),
            kept: SlotSet::default(),
            withheld: SlotSet::default(),
            reports: 0,
            lost: Arc::default(),
            news: Arc::default(),
        }
    }

    /// Sets the slots to copy. Transfers of slots that still move to the same node continue.
    pub(crate) fn set_moves(&mut self, moves: &[Move], table: &Table) {
        if moves.is_empty() && !self.destinations.is_empty() {
            // All slots have moved, so `--force` ends.
            self.forced_ms = None;
            self.destinations.clear();
        }
        let mut planned: BTreeMap<NodeId, SlotSet> = BTreeMap::new();
        moves.iter().for_each(|one| planned.entry(one.to).or_default().insert(one.slots.clone()));
        let mut moving = SlotSet::default();
        planned.values().for_each(|slots| moving.add(slots));
        // What is known of a node outlasts a detour, or the slots would return to it.
        self.destinations
            .retain(|&to, known| table.member(to).is_some_and(|it| it.address == known.addr));
        for member in planned.keys().filter_map(|&to| table.member(to)) {
            self.destinations.entry(member.id).or_default().addr.clone_from(&member.address);
        }
        for (to, destination) in &mut self.destinations {
            let slots = planned.remove(to).unwrap_or_default();
            self.has_new_moves |= !slots.without(&destination.slots).is_empty();
            (destination.slots, destination.is_lost) = (slots, false);
            if self.drain.is_some() {
                destination.refused = destination.refused.and(&moving);
            }
        }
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
        self.forget_refusals();
        for destination in self.destinations.values_mut() {
            (destination.failures, destination.survey) = (Failures::default(), None);
        }
    }

    fn forget_refusals(&mut self) {
        self.refused_until_ms = None;
        self.destinations.values_mut().for_each(|to| to.refused = SlotSet::default());
    }

    /// Returns whether slots move without keys that do not fit.
    fn is_forced(&self) -> bool {
        self.is_out_of_room() || self.is_urgent || self.forced_ms.is_some()
    }

    /// Returns whether the slots for a destination may move without their keys.
    fn gives_up(&self, destination: &Destination) -> bool {
        self.is_urgent || self.forced_ms.is_some() && destination.failures.reason.is_some()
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
        if self.drain.is_none() && self.refused_until_ms.is_some_and(|until| now_ms >= until) {
            self.forget_refusals();
        }
        self.note_returns();
        let ended: Vec<_> = self.transfers.extract_if(.., |running| running.has_ended()).collect();
        for running in ended {
            let progress = running.progress.borrow().clone();
            if self.drain.is_some() && progress.lacks_room {
                self.note_refused(now_ms, running.to, &running.slots);
            } else {
                self.note_failure(now_ms, running.to, &progress);
            }
        }
        for to in self.destinations.keys().copied().collect::<Vec<_>>() {
            self.end_survey(now_ms, to);
            self.begin_survey(now_ms, to);
        }
        if self.transfers.is_empty() && self.destinations.values().all(|to| to.survey.is_none()) {
            self.thread = None;
        }
    }

    fn note_refused(&mut self, now_ms: u64, to: NodeId, slots: &SlotSet) {
        if let Some(destination) = self.destinations.get_mut(&to).filter(|_| !slots.is_empty()) {
            destination.refused.add(slots);
            self.refused_until_ms = Some(now_ms + RETRY_MAX_MS);
        }
    }

    fn note_failure(&mut self, now_ms: u64, to: NodeId, progress: &Progress) {
        let Some(Destination { failures, addr, .. }) = self.destinations.get_mut(&to) else {
            return;
        };
        let was_known = failures.reason.is_some();
        failures.add(now_ms, progress);
        if self.drain.is_some() || self.forced_ms.is_some() {
            // The slots will not wait for a longer pause.
            failures.retry_ms = Some(now_ms + RETRY_MS);
        }
        if let Some(reason) =
            failures.reason.as_ref().filter(|_| !was_known && self.forced_ms.is_none())
        {
            tracing::warn!(
                to = addr,
                reason,
                "keys cannot be copied to another node: their slots stay here, trying again"
            );
        }
    }

    /// Records whether tasks have made progress. Following the changes of slots that wait is none, and neither is a
    /// copy that has been failing again and again.
    fn note_steps(&mut self, now_ms: u64) {
        for running in &mut self.transfers {
            if !running.pulse.has_risen() {
                continue;
            }
            let destination = self.destinations.get(&running.to);
            if running.is_handing_over() {
                self.hand_over_by_ms = self.hand_over_by_ms.map(|_| now_ms + HAND_OVER_MS);
                self.progress_ms = now_ms;
            } else if destination.is_some_and(|to| !to.failures.is_hopeless()) {
                let progress = running.progress.borrow();
                if !progress.is_complete || !progress.is_ready && progress.obstacle.is_none() {
                    self.progress_ms = now_ms;
                }
            }
        }
        for to in self.destinations.values_mut().filter(|to| !to.failures.is_hopeless()) {
            if to.survey.as_mut().is_some_and(|survey| survey.pulse.has_risen()) {
                self.progress_ms = now_ms;
            }
        }
    }

    /// Returns the slots for which a transfer to a node has to be started.
    fn missing(&self, to: NodeId) -> SlotSet {
        let destination = self.destinations.get(&to).filter(|destination| self.tries(destination));
        let Some(Destination { slots, refused, .. }) = destination else {
            return SlotSet::default();
        };
        let slots = if self.is_forced() { slots.clone() } else { slots.without(refused) };
        let running = self.transfers.iter().filter(|running| running.to == to);
        running.fold(slots, |rest, running| rest.without(&running.slots))
    }

    /// Returns whether the next batch for a node has to wait for earlier ones.
    fn is_occupied(&self, to: NodeId) -> bool {
        let running = self.transfers.iter().filter(|running| running.to == to);
        let mut progress = running.map(|running| running.progress.borrow());
        progress.clone().filter(|progress| progress.obstacle.is_none()).count() >= WAITING_MAX
            || progress.any(|progress| !progress.is_complete)
    }

    /// Begins to choose the slots of the next transfer to a node, if one is due.
    fn begin_survey(&mut self, now_ms: u64, to: NodeId) {
        let (slots, is_leaving, must_fit) =
            (self.missing(to), self.drain.is_some(), !self.is_forced());
        let Some(destination) = self.destinations.get_mut(&to) else { return };
        destination.failures.retry_ms.take_if(|time| now_ms >= *time);
        let is_due = destination.failures.retry_ms.is_none() && destination.survey.is_none();
        if !is_due || slots.is_empty() || is_leaving && self.is_occupied(to) {
            return;
        }
        let mut others = SlotSet::default();
        self.destinations.keys().filter(|&&id| id != to).for_each(|&id| {
            others.add(&self.destinations[&id].slots);
        });
        let Some((tasks, destination)) = self.tasks().zip(self.destinations.get_mut(&to)) else {
            return;
        };
        let ((mut sender, result), pulse) = (oneshot::channel(), Pulse::default());
        let survey = Survey {
            server: self.node.server.clone(),
            cluster: self.cluster.clone(),
            store: self.node.store.clone(),
            to,
            addr: destination.addr.clone(),
            slots,
            others: others.without(&destination.refused),
            is_leaving,
            must_fit,
            largest: self.largest.clone(),
            steps: pulse.steps.clone(),
        };
        destination.survey = Some(Surveying { result, pulse });
        let news = self.news.clone();
        tasks.spawn(async move {
            let failed = |error: anyhow::Error, has_connected| {
                tracing::info!("copying keys to {} has failed: {error:#}", survey.addr);
                Box::new(Progress {
                    has_connected,
                    failure: format!("{error:#}"),
                    ..Progress::default()
                })
            };
            let batch = async {
                let socket = survey.connect().await.map_err(|error| failed(error, false))?;
                survey.run(socket).await.map_err(|error| failed(error, true))
            };
            tokio::select! {
                batch = batch => drop(sender.send(batch)),
                () = sender.closed() => {}
            }
            news.notify_one();
        });
    }

    /// Starts the transfer that a survey has chosen, if it has ended.
    fn end_survey(&mut self, now_ms: u64, to: NodeId) {
        let Some(Destination { survey, addr, .. }) = self.destinations.get_mut(&to) else { return };
        let Some(Ok(result)) = survey.as_mut().map(|survey| survey.result.try_recv()) else {
            return;
        };
        *survey = None;
        // The plan may have changed meanwhile.
        let (addr, missing) = (addr.clone(), self.missing(to));
        match result {
            Ok(Batch { slots, refused }) => {
                self.note_refused(now_ms, to, &refused);
                let slots = slots.and(&missing);
                if !slots.is_empty() {
                    self.start(to, addr, slots);
                }
            }
            Err(progress) => self.note_failure(now_ms, to, &progress),
        }
    }

    /// Returns the thread of the transfers, which it starts if necessary.
    fn tasks(&mut self) -> Option<Handle> {
        if self.thread.is_none() {
            let warn = |error| tracing::warn!("cannot start a thread to copy keys: {error}");
            self.thread = Thread::start().map_err(warn).ok();
        }
        self.thread.as_ref().map(|thread| thread.tasks.clone())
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
    fn start(&mut self, to: NodeId, addr: String, slots: SlotSet) {
        let Some(tasks) = self.tasks() else { return };
        let pulse = Pulse::default();
        let (taken, asked) = mpsc::channel(1);
        let (sender, progress) = watch::channel(Progress::default());
        let mut transfer = Transfer {
            server: self.node.server.clone(),
            cluster: self.cluster.clone(),
            store: self.node.store.clone(),
            to,
            addr: addr.clone(),
            slots: slots.clone(),
            must_fit: self.must_fit.clone(),
            taken: asked,
            progress: sender,
            steps: pulse.steps.clone(),
            news: self.news.clone(),
            backlog: Backlog::default(),
        };
        let (news, name) = (self.news.clone(), addr.clone());
        let task = tasks.spawn(async move {
            if let Err(error) = transfer.run().await {
                tracing::info!("copying keys to {name} has failed: {error:#}");
                transfer.report(|progress| {
                    progress.failure = format!("{error:#}");
                    progress.lacks_room = error.is::<NoRoom>();
                });
            }
            drop(transfer);
            news.notify_one();
        });
        let task = task.abort_handle();
        self.transfers.push(Running {
            to,
            addr,
            slots,
            taken,
            handovers: 0,
            progress,
            task,
            pulse,
            counted: 0,
            is_asked: false,
        });
    }

    /// Returns the progress, for heartbeats.
    pub(crate) fn copied(&mut self) -> Copied {
        // A transaction in doubt keeps its slots here.
        let pinned =
            if self.has_moves() { self.node.ledger.pinned(true) } else { SlotSet::default() };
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
            slots.extend(moves(&done.without(&pinned), to));
        }
        // The leader takes slots without their keys from a primary whose steps stand still. But it is for this node to
        // give them up, which knows what it waits for.
        self.reports += 1;
        let (steps, percent) = (self.reports, self.percent());
        Copied { slots, steps, percent, failure: self.failure(), lost: self.lost().slots }
    }

    /// Returns what the node has lost since its start.
    pub(crate) fn lost(&self) -> Lost {
        *self.lost.lock()
    }

    /// Returns why slots that should move cannot, if there is a reason.
    fn failure(&self) -> Option<String> {
        let running = |to: NodeId| self.transfers.iter().filter(move |running| running.to == to);
        let reason = |(to, destination): (&NodeId, &Destination)| {
            let obstacle =
                running(*to).find_map(|running| running.progress.borrow().obstacle.clone());
            let is_complete = running(*to).any(|running| running.progress.borrow().is_complete);
            let is_full = !destination.slots.is_empty()
                && destination.slots.without(&destination.refused).is_empty();
            let failure = destination.failures.reason.clone().filter(|_| !is_complete);
            let reason = obstacle.or(failure).or_else(|| is_full.then(|| NO_ROOM.to_owned()))?;
            Some(format!("cannot copy keys to {}: {reason}", destination.addr))
        };
        self.destinations
            .iter()
            .filter(|(_, destination)| !destination.slots.is_empty())
            .filter_map(reason)
            .min()
    }

    /// Gives up next primaries that the newest table has removed. A handover would wait for them until its timeouts, and
    /// so would all other slots that move to or from this node.
    pub(crate) fn give_up_lost(&mut self, table: &Table) {
        self.transfers.retain(|running| table.number(running.to).is_some());
        self.destinations
            .iter_mut()
            .for_each(|(&to, destination)| destination.is_lost = table.number(to).is_none());
    }

    /// Directs taken slots to the next primaries that the table names. The plan may have changed since the last grant.
    pub(crate) fn follow_table(&mut self, taken: &Taken, table: &Table) {
        for (run, slot) in taken.iter().flat_map(|(run, _)| table.slots.within(run.clone())) {
            let Some(next) = slot.next.and_then(|number| table.members.get(&number)) else {
                continue;
            };
            let astray = self.transfers.iter_mut().filter(|running| running.to != next.id);
            astray.for_each(|running| running.slots.remove(run.clone()));
            self.destinations.values_mut().for_each(|to| to.slots.remove(run.clone()));
            let destination = self.destinations.entry(next.id).or_default();
            destination.addr.clone_from(&next.address);
            destination.slots.insert(run);
        }
    }

    /// Ends the transfers to nodes that are down, so that their slots come back at once. Does so for `pinned` slots, too,
    /// before a handover begins.
    pub(crate) fn withhold(&mut self, down: &[NodeId], pinned: impl FnOnce() -> SlotSet) {
        self.transfers.retain(|running| !down.contains(&running.to));
        if !self.is_handing_over() {
            self.withheld = pinned();
            let withheld = &self.withheld;
            self.transfers
                .iter_mut()
                .for_each(|running| running.slots = running.slots.without(withheld));
        }
    }

    /// Returns whether the moves only even out the shares of a node that has room for its keys. They are then not worth an
    /// eviction at the next primary. `own` returns the slots of this node.
    pub(crate) fn are_moves_optional(
        &mut self,
        now_ms: u64,
        own: impl FnOnce() -> SlotSet,
    ) -> bool {
        if self.node.store.budget.take_has_evicted() {
            self.full_until_ms = now_ms + FULL_MS;
        }
        self.has_moves()
            && now_ms >= self.full_until_ms
            && !self.is_forced()
            && !self
                .destinations
                .values()
                .fold(own(), |rest, to| rest.without(&to.slots))
                .is_empty()
    }

    /// Returns whether any slot has a next primary.
    pub(crate) fn has_moves(&self) -> bool {
        self.destinations.values().any(|destination| !destination.slots.is_empty())
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.hand_over_by_ms.is_some()
    }

    /// Hands slots over to their next primaries. No request for the slots may be in flight. Must be called again while it
    /// returns true.
    pub(crate) fn hand_over(&mut self, taken: &Taken, now_ms: u64) -> bool {
        let mut slots = SlotSet::default();
        taken.iter().for_each(|(run, _)| slots.insert(run.clone()));
        if self.hand_over_by_ms.is_none() {
            for running in &mut self.transfers {
                // It may have begun with more slots, which others copy by now.
                let own = among(taken, &running.slots);
                let Progress { is_complete, percent, .. } = *running.progress.borrow();
                // If time is short, a part of the keys is better than none.
                let has_keys = is_complete || self.is_urgent && percent > 0;
                if has_keys && !own.is_empty() && running.taken.try_send(own).is_ok() {
                    running.handovers += 1;
                    running.is_asked = true;
                }
            }
        }
        self.note_steps(now_ms);
        let by_ms = *self.hand_over_by_ms.get_or_insert(now_ms + HAND_OVER_MS);
        let is_under_way = |running: &Running| running.is_handing_over() && !running.has_ended();
        if now_ms < by_ms && self.transfers.iter().any(is_under_way) {
            return true;
        }
        self.hand_over_by_ms = None;
        let (mut cold, mut partial) = (slots.clone(), Vec::new());
        for running in &mut self.transfers {
            let own = running.slots.and(&slots);
            if std::mem::take(&mut running.is_asked) && !running.is_handing_over() {
                let Progress { is_partial, percent, lost_keys, .. } = *running.progress.borrow();
                self.lost.lock().keys.refused += lost_keys - running.counted;
                (running.counted, running.slots) = (lost_keys, running.slots.without(&slots));
                if is_partial {
                    partial.push((own, percent.min(99)));
                    continue;
                }
                cold = cold.without(&own);
                self.progress_ms = now_ms;
                if let Some(destination) = self.destinations.get_mut(&running.to) {
                    destination.failures = Failures::default();
                }
            }
        }
        self.transfers.retain(|running| {
            !running.is_handing_over()
                && !running.slots.is_empty()
                && running.slots.and(&cold).is_empty()
        });
        let kept = self.keep(&cold);
        let cold = cold.without(&kept);
        let mut unwanted = cold.clone();
        for destination in self.destinations.values_mut() {
            unwanted = unwanted.without(&destination.slots);
            destination.slots = destination.slots.without(&slots);
        }
        self.drain.iter_mut().for_each(|drain| drain.moved += slots.len() - kept.len());
        if !cold.is_empty() {
            let uncopied = Uncopied { slots: cold, partial, unwanted };
            uncopied.count(&self.node.store, &self.lost, &self.news);
        }
        false
    }

    /// Returns those of the slots without a complete copy that will come back, and remembers them.
    fn keep(&mut self, cold: &SlotSet) -> SlotSet {
        let given_up = self.destinations.values().filter(|to| self.gives_up(to));
        let wanted = if self.is_urgent { SlotSet::default() } else { cold.clone() };
        let mut kept = given_up.fold(wanted, |rest, to| rest.without(&to.slots));
        kept.add(&cold.and(&self.withheld));
        if !kept.is_empty() {
            tracing::warn!(
                ranges = kept.ranges(),
                "slots could not be handed over: they stay here"
            );
        }
        self.kept.clone_from(&kept);
        kept
    }

    /// Returns the slots of the last handover that will come back.
    pub(crate) fn take_kept(&mut self) -> SlotSet {
        std::mem::take(&mut self.kept)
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

/// Returns the moves of some slots to a node.
fn moves(slots: &SlotSet, to: NodeId) -> impl Iterator<Item = Move> + use<> {
    slots.runs().into_iter().map(move |slots| Move { slots, to })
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
