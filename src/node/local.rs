//! The service of a coordinator that shares its workers with nodes, as in `larder server`.
//!
//! If one of these *local* nodes has all keys of a request, the client's worker executes the request right there, with the
//! client's own session and the code of a lone node. The node's fence still decides. All other requests go to the
//! coordinator, which forwards, splits or delays them, and so do those that the fence refuses. A local standby gets the
//! reads for its primary in the same way.

use super::local_reads::LocalReads;
use super::{Node, prefetch, service};
use crate::command::scripting::libraries;
use crate::command::scripting::program::Catalog;
use crate::command::{
    self, Found, Route, Runner, Runs, flag, knows_script, may_block, queued, script_named,
};
use crate::coordinator::{Coordinator, Place};
use crate::resp::{Args, ArgsBuf, Error};
use crate::script::Flags;
use crate::server::local::{LocalNode, LocalNodes};
use crate::server::{BATCH_MAX, Call, Outcome, Queue, Service, Usage, Wait, for_keeping};
use crate::slot::{SLOTS, slot_of};
use crate::state::{Atomicity, Exposure, InFlight, Trial};
use crate::stats::Timestamp;
use crate::store::slot_in;
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::LazyLock;

/// Marks a routing key that is a hash, not a slot. Each store has its own hashes: this one is from the local primary of the
/// key, or for a read, from its local standby. Neither changes during a batch.
const HASH_MIN: u64 = SLOTS as u64;

static EXEC: LazyLock<ArgsBuf> = LazyLock::new(|| ArgsBuf::build(&[b"EXEC"]));

/// What executes requests at a local node.
struct Executor {
    node: Node,
    /// The number of changes of the coordinator's libraries when the node last got them.
    libraries: Cell<u64>,
}

pub(crate) struct Local {
    coordinator: Rc<Coordinator>,
    nodes: Rc<LocalNodes>,
    /// By the index of their nodes.
    executors: OnceCell<Box<[Executor]>>,
    worker: usize,
}

/// State that is shared by the requests of a batch.
pub(crate) struct Held<'a> {
    /// What the batch holds at the node `index`. Two workers that held shards of several nodes could wait for each other.
    node: Option<service::Held<'a>>,
    index: usize,
    /// The lease of another node had ended when the batch left it.
    has_lost_lease: bool,
    /// The node that has all slots. No table is adopted during a batch.
    sole: Option<usize>,
}

impl Held<'_> {
    fn leave(&mut self) {
        self.has_lost_lease |= self.node.as_ref().is_some_and(|node| !node.guard.may_reply());
        self.node = None;
    }
}

/// Returns whether the routing key of a request is the hash or the slot of its only key.
#[inline(always)]
fn is_single(found: Found) -> bool {
    found.is_single_key && found.row.route == Route::OneSlot && !found.row.has(flag::ADMIN)
}

/// Returns the same call, as a node executes it.
#[inline(always)]
fn at<'c>(node: &'c LocalNode, call: &'c mut Call<'_>) -> Call<'c> {
    let Call { replies, now, started, .. } = *call;
    Call {
        server: &node.handle.server,
        session: call.session,
        replies,
        now,
        started,
        stats: &node.stats,
        wait: call.wait,
    }
}

impl Local {
    pub(crate) fn new(coordinator: Coordinator, nodes: Rc<LocalNodes>, worker: usize) -> Self {
        coordinator.router().read_with(Box::new(LocalReads::new(nodes.clone(), worker)));
        Local { coordinator: Rc::new(coordinator), nodes, executors: OnceCell::new(), worker }
    }

    #[inline(always)]
    fn executor(&self, index: usize) -> &Executor {
        let new = |local: &LocalNode| {
            let node = Node::bare(local.handle.clone(), self.worker);
            let node = Node { coordinator: Some(self.coordinator.clone()), ..node };
            Executor { node, libraries: Cell::new(0) }
        };
        &self.executors.get_or_init(|| self.nodes.all().iter().map(new).collect())[index]
    }

    #[inline(always)]
    fn enter<'a, 'h>(&'a self, held: &'h mut Held<'a>, index: usize) -> &'h mut service::Held<'a> {
        if std::mem::replace(&mut held.index, index) != index {
            held.leave();
        }
        held.node.get_or_insert_with(|| self.executor(index).node.begin_batch())
    }

    #[inline(always)]
    fn place_of_slot(&self, sole: Option<usize>, slot: u16) -> Place {
        sole.map_or_else(|| self.coordinator.router().place_of_slot(slot), Place::Local)
    }

    /// Returns whether a local node would execute a request ahead of no earlier one that it must follow.
    #[inline(always)]
    fn is_in_turn(&self, call: &Call<'_>) -> bool {
        call.replies.borrow().waiting() == 0
            || call.session.routing.in_flight
                == InFlight::Remote(self.coordinator.router().table_number())
    }

    /// Returns whether a request must take a link: the coordinator has begun with it or wants to begin a batch with it, it
    /// is not a client's, or the node has been told on its own port to delay or show what arrives there. `found` is
    /// `None` for a transaction.
    #[inline(always)]
    fn needs_link(&self, call: &Call<'_>, index: usize, found: Option<Found>) -> bool {
        let is_script = found.is_some_and(|it| it.row.run.runs.is_some());
        let (Node { node, .. }, session) = (&self.executor(index).node, &*call.session);
        // Whether a script is better off in a batch depends on its last run.
        let is_free = matches!(call.wait, Wait::Nothing | Wait::Branches(_))
            || matches!(call.wait, Wait::Order)
                && (is_script || call.server.atomicity() == Atomicity::Strict);
        !is_free
            // The first reads of a pipeline need no batch, as nothing is ahead of them.
            || session.routing.is_spread && !(session.routing.only_reads && call.replies.borrow().waiting() == 0)
            || session.is_internal()
            || session.client.is_inner()
            || node.intake.is_on() && found.is_none_or(|it| it.runner != Runner::Apply)
            || node.server.pause.is_known()
            || !node.server.monitors.is_empty()
    }

    /// Returns whether a request has to wait until the standby and the log of a local node have confirmed the client's
    /// earlier ones. A failover could otherwise undo those, but keep this one. `index` is its own local node, if it has one.
    #[inline(always)]
    fn awaits_confirmation(&self, call: &mut Call<'_>, index: Option<usize>) -> bool {
        let session = &*call.session;
        let waits = (session.exposure.bits != 0 || session.routing.has_holds)
            && index.is_none_or(|index| self.nodes.all()[index].bit != session.routing.executed_at)
            && call.server.atomicity() == Atomicity::Strict
            && self.coordinator.router().sole().is_none()
            && !call.wait.has_begun();
        if waits {
            *call.wait = Wait::Confirmation;
        }
        waits
    }

    /// Returns whether a node has the code that a request runs, if it runs any. The coordinator finds unknown scripts.
    #[inline]
    fn has_code(&self, call: &Call<'_>, index: usize, found: Found, args: Args<'_>) -> bool {
        let (Executor { node: Node { node, .. }, libraries }, own) =
            (self.executor(index), &call.server.scripts.libraries);
        match found.row.run.runs {
            Some(Runs::Digest(_)) => return knows_script(&node.server, args.at(1)),
            // The coordinator keeps the text for other nodes.
            Some(Runs::Text) => drop(script_named(call.server, Runs::Text, args)),
            Some(Runs::Function) if libraries.replace(own.changes()) != libraries.get() => {
                libraries::follow(&node.server, own.notices());
            }
            _ => {}
        }
        true
    }

    /// Lets `execute` run at a node whose fence has admitted it, and notes what the reply may reveal.
    #[inline(always)]
    fn run<'a>(
        &'a self,
        (held, index): (&mut Held<'a>, usize),
        call: &mut Call<'_>,
        (found, args, hash): (Found, &Args<'_>, u64),
        execute: impl FnOnce(&'a Node, &mut service::Held<'a>, &mut Call<'_>) -> Outcome,
    ) -> Outcome {
        let (local, node) = (&self.nodes.all()[index], &self.executor(index).node);
        let (held, call) = (self.enter(held, index), &mut at(local, call));

        call.session.caching.iter().for_each(|caching| caching.follower.note_request());
        let was_protected = local.handle.has_required_standbys(&local.handle.server);
        let sampled = local.stats.is_sample_due().then(Timestamp::now);
        let outcome = execute(node, held, call);
        if let Some(start) = sampled {
            let ns = Timestamp::now().ns_since(start);
            call.server.note_prefix(&local.stats, ns, found.id, *args);
        }
        let more = match outcome {
            Outcome::Done { failed } => {
                local.note_executed(failed);
                0
            }
            Outcome::UnderWay if call.session.client.is_waiting() => {
                Exposure::UNDER_WAY | Exposure::BLOCKED
            }
            Outcome::UnderWay | Outcome::Pending => Exposure::UNDER_WAY,
            Outcome::Refused => {
                call.server.stats.worker(self.worker).rejected(found.id);
                return outcome;
            }
            Outcome::Wait => {
                call.session.routing.waited_at |= local.bit;
                return outcome;
            }
        };
        // If holding begins later, its first round has all that this reply reveals.
        if more != 0 || was_protected || local.handle.replication.is_holding() {
            let bits = more | local.exposure(found, || *args, hash, was_protected);
            call.session.routing.executed_at = local.bit;
            call.session.exposure.bits |= bits;
            call.session.exposure.nodes |= if bits != 0 { local.bit } else { 0 };
        }
        outcome
    }

    /// Executes a request at a local node, or returns `None` without having changed anything.
    #[inline(always)]
    fn execute_at<'a>(
        &'a self,
        (held, index): (&mut Held<'a>, usize),
        call: &mut Call<'_>,
        (found, args, hash): (Found, &Args<'_>, u64),
    ) -> Option<Outcome> {
        let (node, row) = (&self.executor(index).node, found.row);
        let waiters = || &self.nodes.all()[index].handle.server.waiters;
        // A later reply gets its holds when it is ready. Behind others, that could be long after a failover.
        if (row.run.wait.is_some() || row.run.walk.is_some()) && call.replies.borrow().waiting() > 0
        {
            match row.run.wait.map(|wait| wait(*args)) {
                None => return None,
                Some(Ok(Some(_))) => return Some(Outcome::Wait),
                Some(_) => {}
            }
        }
        if row.run.wait.is_some() && !waiters().is_empty() {
            // It would overtake the clients that wait for a notification, which only the coordinator prevents.
            if row.keys.positions(*args).any(|at| waiters().has_notices(args.at(at))) {
                return None;
            }
        }
        let hash = if hash >= HASH_MIN { hash } else { node.route_key(found, *args) };
        let (member, guard) = (node.member.as_ref()?, &mut self.enter(held, index).guard);
        match found.is_single_key {
            true => member.admit_slot(guard, call.session, slot_in(hash)).ok()?,
            false => member.admit(guard, call.session, found, *args).ok()?,
        }
        if row.route == Route::Watch
            && (call.session.queue.is_some()
                || !self.coordinator.watches_locally(call.session, index))
        {
            return None;
        }
        Some(self.run(
            (held, index),
            call,
            (found, args, hash),
            #[inline(always)]
            |node, held, call| match row.route {
                Route::Cursor => scan(node, held, call, *args),
                _ if found.runner == Runner::Apply => node.execute(held, call, found, args, hash),
                _ => node.execute_here(held, call, found, &for_keeping(args), hash),
            },
        ))
    }

    /// Does the same for a script. If that turns out to need other nodes, it is undone.
    #[inline(never)]
    fn try_script<'a>(
        &'a self,
        (held, index): (&mut Held<'a>, usize),
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Option<Outcome> {
        let trial = self.coordinator.local_trial(call, found, args)?;
        if !self.has_code(call, index, found, args) {
            return None;
        }
        call.session.execution.trial = trial;
        let outcome = self.execute_at((held, index), call, (found, &args, 0));
        if std::mem::replace(&mut call.session.execution.trial, Trial::Executed) == Trial::Returned
        {
            self.coordinator.note_returned(found, args);
            return None;
        }
        outcome
    }

    /// Executes a request for another process at a local standby, or returns `None` without having changed anything.
    #[inline]
    fn read_at_standby<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &mut Call<'_>,
        (found, args, route_key): (Found, Args<'_>, u64),
    ) -> Option<Outcome> {
        let (row, router, session) = (found.row, self.coordinator.router(), &*call.session);
        let is_reading_script = || {
            let has_flag = |runs| {
                let flags = match runs {
                    Runs::Function => Catalog::default()
                        .find(call.server, (found, args))
                        .ok()
                        .map(|(it, _)| it.flags()),
                    _ => script_named(call.server, runs, args).map(|it| it.flags),
                };
                flags.is_some_and(|it| it.has(Flags::NO_WRITES))
            };
            row.run.runs.is_some_and(|runs| row.has(flag::READONLY) || has_flag(runs))
                && router.is_atomic(found)
        };
        // Only the primary sends invalidations, and knows of watched keys.
        let is_free = (row.suits_standbys(args) && !may_block(found, args) || is_reading_script())
            && call.replies.borrow().waiting() == 0
            && session.caching.is_none()
            && session.watching.is_none()
            && (!session.routing.is_spread || session.routing.only_reads)
            && matches!(call.wait, Wait::Nothing | Wait::Order)
            && !session.is_internal()
            && !session.client.is_inner();
        if !is_free {
            return None;
        }
        let slot = match is_single(found) {
            true if route_key >= HASH_MIN => slot_in(route_key),
            true => route_key as u16,
            false => slot_of(row.keys.first(args)?),
        };
        let index =
            router.local_standby(slot).filter(|&it| self.has_code(call, it, found, args))?;
        let (local, node) = (&self.nodes.all()[index], &self.executor(index).node);
        let hash = match is_single(found) {
            true if route_key >= HASH_MIN => route_key,
            _ => node.store.hash_in(slot, row.keys.first(args)?),
        };
        call.session.execution.trial = Trial::Running;
        let sampled = local.stats.is_sample_due().then(Timestamp::now);
        let outcome = node.read_as_standby(
            self.enter(held, index),
            &mut at(local, call),
            (found, &for_keeping(&args), hash),
        );
        call.session.execution.trial = Trial::Executed;
        if let Some(start) = sampled {
            call.server.note_prefix(&local.stats, Timestamp::now().ns_since(start), found.id, args);
        }
        let Outcome::Done { failed } = outcome else { return None };
        local.note_executed(failed);
        local.stats.note_standby_reads(1);
        Some(outcome)
    }

    /// Returns whether a local node may execute a whole transaction.
    fn admits_all<'a>(
        &'a self,
        (held, index): (&mut Held<'a>, usize),
        call: &Call<'_>,
        queue: &Queue,
    ) -> bool {
        let Some(member) = &self.executor(index).node.member else { return false };
        let guard = &mut self.enter(held, index).guard;
        // Only the primary of the watched keys knows whether they have changed.
        let mut watched = call.session.watching.iter().flat_map(|it| &it.keys);
        queued(queue).all(|(found, args)| self.has_code(call, index, found, args))
            && member.admit_all(guard, call.session, queued(queue)).is_ok()
            && watched.all(|(_, key)| member.admit_slot(guard, call.session, slot_of(key)).is_ok())
    }

    /// Tells local nodes that the client's request waits for their locks no longer. They would keep slots free for it.
    #[cold]
    fn withdraw(&self, call: &mut Call<'_>) {
        drop(call.wait.take_turn());
        let bits = std::mem::take(&mut call.session.routing.waited_at);
        let nodes = self.nodes.all().iter().filter(|node| node.bit & bits != 0);
        nodes.for_each(|node| node.handle.ledger.withdraw(call.session.client.id));
    }

    /// Leaves a request to the coordinator, and notes whether local nodes may execute later ones meanwhile.
    #[inline(always)]
    fn forward(
        &self,
        call: &mut Call<'_>,
        is_remote: bool,
        execute: impl FnOnce(&mut Call<'_>) -> Outcome,
    ) -> Outcome {
        if call.session.routing.waited_at != 0 {
            self.withdraw(call);
        }
        let may_be_passed = is_remote
            && self.is_in_turn(call)
            && call.session.caching.is_none()
            && call.server.atomicity() != Atomicity::Strict;
        let outcome = execute(call);
        if !matches!(outcome, Outcome::Done { .. }) {
            let in_flight = &mut call.session.routing.in_flight;
            match *in_flight {
                InFlight::Scripts | InFlight::Queued => {}
                _ if may_be_passed => {
                    *in_flight = InFlight::Remote(self.coordinator.router().table_number())
                }
                InFlight::Remote(_) => *in_flight = InFlight::Anywhere,
                InFlight::Anywhere | InFlight::AtNodeOf(_) => {}
            }
        }
        outcome
    }
}

/// Executes SCAN with the cursors of a coordinator, which stay valid when further nodes join.
#[inline(never)]
fn scan<'a>(
    node: &'a Node,
    held: &mut service::Held<'a>,
    call: &mut Call<'_>,
    args: Args<'_>,
) -> Outcome {
    let request =
        ArgsBuf::build(&[&b"LARDER"[..]].into_iter().chain(args.from(0)).collect::<Vec<_>>());
    match command::lookup(request.args()) {
        Ok(found) => node.execute(held, call, found, &request.args(), 0),
        Err(error) => call.refuse(error),
    }
}

impl Service for Local {
    const USAGE: Usage = Coordinator::USAGE;
    const HAS_BURSTS: bool = false;

    type Held<'a> = Held<'a>;

    #[inline]
    fn route_key(&self, found: Found, args: Args<'_>) -> u64 {
        if !is_single(found) {
            return self.coordinator.route_key(found, args);
        }
        let slot = slot_of(args.at(1));
        let router = self.coordinator.router();
        let index = match self.place_of_slot(router.sole(), slot) {
            Place::Local(index) => Some(index),
            Place::Remote if found.row.suits_standbys(args) => router.local_standby(slot),
            _ => None,
        };
        let Some(index) = index else { return slot.into() };
        let hash = self.executor(index).node.store.hash_in(slot, args.at(1));
        if hash >= HASH_MIN { hash } else { slot.into() }
    }

    #[inline(always)]
    fn begin_batch(&self) -> Held<'_> {
        Held { node: None, index: 0, has_lost_lease: false, sole: self.coordinator.router().sole() }
    }

    fn hold<'a>(&'a self, held: &mut Held<'a>, batch: impl Iterator<Item = (Found, u64)>) {
        let (sole, mut copies) = (held.sole, SmallVec::<u64, BATCH_MAX>::new());
        let standby = |hash| self.coordinator.router().local_standby(slot_in(hash));
        let is_for_primary = |&(_, hash): &(Found, u64)| {
            let is_copy = sole.is_none() && standby(hash).is_some();
            copies.extend(is_copy.then_some(hash));
            !is_copy
        };
        let mut hashed =
            batch.filter(|&(_, key)| key >= HASH_MIN).filter(is_for_primary).peekable();
        let place = |&(_, hash): &(Found, u64)| self.place_of_slot(sole, slot_in(hash));
        if let Some(first @ Place::Local(index)) = hashed.peek().map(place) {
            self.executor(index)
                .node
                .hold(self.enter(held, index), hashed.filter(|it| place(it) == first));
        }
        if copies.len() > 1 {
            prefetch::keys(&copies, |hash, what| {
                standby(hash).is_some_and(|it| self.executor(it).node.store.prefetch(hash, what))
            });
        }
    }

    fn is_spread<'r>(
        &self,
        requests: impl ExactSizeIterator<Item = Option<(Found, Args<'r>)>>,
        wait: &Wait,
    ) -> bool {
        // Local nodes execute requests in their order, and only a standby or a log could undo some of them.
        let router = self.coordinator.router();
        let is_holding = || self.nodes.all().iter().any(|it| it.handle.replication.is_holding());
        router.sole().is_none()
            && (!router.are_all_local() || is_holding())
            && self.coordinator.is_spread(requests, wait)
    }

    fn prefetch_elements<'r>(
        &self,
        held: &Held<'_>,
        common: (Found, u64),
        requests: impl Iterator<Item = Args<'r>>,
    ) {
        if let Some(node) = held.node.as_ref().filter(|_| common.1 >= HASH_MIN) {
            self.executor(held.index).node.prefetch_elements(node, common, requests);
        }
    }

    #[inline(never)]
    fn execute<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &mut Call<'_>,
        found: Found,
        args: &Args<'_>,
        route_key: u64,
    ) -> Outcome {
        let slot = if route_key >= HASH_MIN { slot_in(route_key) } else { route_key as u16 };
        let is_for_standby = || {
            held.sole.is_none()
                && route_key >= HASH_MIN
                && self.coordinator.router().local_standby(slot).is_some()
        };
        let place = match is_single(found) {
            // The routing key would be no hash unless the slot had been found at another process.
            true if is_for_standby() => Place::Remote,
            true => self.place_of_slot(held.sole, slot),
            false => self.coordinator.router().place(found, *args),
        };
        let is_script = found.row.run.runs.is_some();
        let index = if let Place::Local(index) = place { Some(index) } else { None };
        if held.sole.is_none()
            && found.row.route != Route::Local
            && self.awaits_confirmation(call, index)
        {
            return Outcome::Wait;
        }
        if let Place::Local(index) = place
            && !self.needs_link(call, index, Some(found))
        {
            let outcome = match self.is_in_turn(call) {
                true if is_script => self.try_script((held, index), call, found, *args),
                true => self.execute_at((held, index), call, (found, args, route_key)),
                // Where other nodes take part, it is faster to follow the earlier requests on their link.
                false => held.sole.map(|_| Outcome::Wait),
            };
            if let Some(outcome) = outcome {
                return outcome;
            }
        }
        // To queue a request for a link takes no longer than to execute one. All else may take long.
        let is_remote = place == Place::Remote;
        if is_remote
            && let Some(outcome) = self.read_at_standby(held, call, (found, *args, route_key))
        {
            return outcome;
        }
        if !is_remote || is_script {
            held.leave();
        }
        self.forward(call, is_remote, |call| {
            self.coordinator.execute(&mut (), call, found, args, slot.into())
        })
    }

    fn execute_remotely<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &mut Call<'_>,
        found: Found,
        args: &Args<'_>,
    ) -> Outcome {
        held.leave();
        self.forward(call, false, |call| {
            self.coordinator.execute_remotely(&mut (), call, found, args)
        })
    }

    fn execute_queue<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &mut Call<'_>,
        queue: &mut Queue,
    ) -> Outcome {
        let index = self.coordinator.node_of_queue(call, queue);
        if self.awaits_confirmation(call, index) {
            return Outcome::Wait;
        }
        if let Some(index) = index
            && !self.needs_link(call, index, None)
            // Where other nodes take part, it is faster to follow the earlier requests on their link.
            && (self.is_in_turn(call) || held.sole.is_some() || call.session.watching.is_some())
        {
            if !self.is_in_turn(call) {
                return Outcome::Wait;
            }
            if self.admits_all((held, index), call, queue)
                && let Some(exec) = command::find(b"EXEC")
            {
                return self.run(
                    (held, index),
                    call,
                    (exec, &EXEC.args(), 0),
                    |node, held, call| node.execute_queue(held, call, queue),
                );
            }
        }
        held.leave();
        let is_remote = self.coordinator.router().is_remote(queue);
        self.forward(call, is_remote, |call| self.coordinator.execute_queue(&mut (), call, queue))
    }

    fn admit<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Result<(), Error> {
        // With several nodes, it is not known yet which one will execute the command.
        let Some(index) = held.sole else { return Ok(()) };
        self.executor(index).node.admit(self.enter(held, index), call, found, args)
    }

    fn check_settings(&self, call: &mut Call<'_>, args: Args<'_>) -> Option<Outcome> {
        self.coordinator.check_settings(call, args)
    }

    fn may_reply(&self, held: &Held<'_>) -> bool {
        !held.has_lost_lease && held.node.as_ref().is_none_or(|node| node.guard.may_reply())
    }
}
