//! The coordinator of `server` and `up` executes short single-key requests on the stores of its nodes, like one more worker of
//! each. It never waits for a node: whatever is not plain takes the links.

use super::member::{LeaseGuard, Member};
use super::withheld::Withholding;
use super::{admission, prefetch};
use crate::cluster::{Owner, SlotTable};
use crate::command::{self, Found, Route, flag};
use crate::coordinator::Coordinator;
use crate::resp::{Args, Error, Reply};
use crate::server::{BATCH_MAX, Call, Outcome, Queue, Service, Usage, for_keeping};
use crate::slot::{SLOTS, slot_of};
use crate::state::{Atomicity, Client, Server, Session};
use crate::stats::{Timestamp, WorkerStats};
use crate::store::{Keyspace, Policy, Store, slot_in};
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{SetOnce, watch};

/// Longer requests may have to evict many keys, which would delay all clients.
const REQUEST_BYTES_MAX: usize = 512 * 1024;
/// Marks a routing key that is a hash of the owner's store, not one of the coordinator.
const HASH_MIN: u64 = SLOTS as u64;

/// The nodes of this process, once all have started. Each has a fence and counters for every worker of the coordinator,
/// after those of its own workers.
pub(crate) type OwnNodes = SetOnce<Vec<Arc<Server>>>;

/// What a worker of the coordinator has at a node.
struct DirectNode {
    server: Arc<Server>,
    store: Arc<Store>,
    member: Member,
    stats: Arc<WorkerStats>,
    session: RefCell<Session>,
    withholding: RefCell<Withholding>,
}

impl DirectNode {
    fn new(server: &Arc<Server>, worker: usize) -> Option<Self> {
        let number = server.workers + worker;
        let mut session = Session::new(Client::inner(0), server);
        session.stand_in(true);
        Some(DirectNode {
            server: server.clone(),
            store: server.store.clone()?,
            member: Member::of(server, number)?,
            stats: server.stats.worker(number).clone(),
            session: RefCell::new(session),
            withholding: RefCell::default(),
        })
    }

    /// Executes and answers a request, or returns `None` without having done so.
    #[inline(always)]
    fn execute<'a>(
        &'a self,
        Visit { guard, keyspace, .. }: &mut Visit<'a>,
        call: &mut Call<'_>,
        (found, args, hash): (Found, Args<'_>, u64),
    ) -> Option<Result<(), Error>> {
        let (server, session) = (&*self.server, &mut *self.session.borrow_mut());
        self.member.admit_slot(guard, session, slot_in(hash)).ok()?;
        if !keyspace.try_include_hash(hash) || admission::needs_connection(server) {
            return None;
        }
        keyspace.switch_to(call.session.db(), server.wall.ms(call.started), args.at(1), hash);
        let room = |keyspace: &mut Keyspace<'a>| {
            Ok(command::make_room(server, keyspace, found.row, args)?)
        };
        let request = (found, for_keeping(args));
        let admitted = admission::admit((server, session), keyspace, request, room).ok()?;
        session.set_db(call.session.db());
        session.set_proto(call.session.proto());
        session.is_quiet = call.session.is_quiet;
        let needs_standby = found.row.has(flag::WRITE) && server.config.min_replicas_to_write() > 0;
        // The shard is locked, so a standby or a log that output begins to wait for later gets the change.
        let mut withholding = (needs_standby || server.replication.is_holding())
            .then(|| self.withholding.borrow_mut());
        let mut replies = call.replies.borrow_mut();
        let out = withholding.as_mut().map_or_else(|| replies.writer(), |it| &mut it.reply);
        let reply = &mut Reply::new(out, session.proto());
        let result = admission::run((server, session), keyspace, admitted, reply);
        if let Some(pause) = session.take_pause() {
            call.session.pause(pause);
        }
        match &result {
            Ok(()) => {}
            // Then the handler has changed nothing, and the node can wait for shards to evict from.
            Err(error) if *error == Error::OOM => return None,
            Err(error) => reply.error(error),
        }
        drop(replies);
        if let Some(mut withholding) = withholding {
            withholding.pass_on(server, call.replies, needs_standby);
            let in_flight = &mut call.session.in_flight;
            (in_flight.slot, in_flight.writes) = (Some(slot_in(hash)), found.row.has(flag::WRITE));
        }
        Some(result)
    }

    /// Counts a request as the node's connection would.
    #[inline(always)]
    fn count(&self, client: &Client, (found, args): (Found, Args<'_>), ns: u64, failed: bool) {
        self.stats.executed(found.id, 1, ns, failed.into());
        if self.stats.is_sample_due() {
            self.server.note_prefix(&self.stats, ns, found.id, args);
        }
        if self.server.may_be_slow(ns) {
            self.server.note_slow(ns, found.id, args, client);
        }
    }
}

/// The nodes that a worker reaches directly.
struct DirectNodes {
    all: OnceCell<Box<[DirectNode]>>,
    /// The index of each slot's node, or a greater number. It may be outdated, since the node's fence decides.
    by_slot: Box<[Cell<u16>]>,
    /// The table which that is from, and its number. Routes also change within an epoch.
    table: RefCell<Option<(Arc<SlotTable>, u64)>>,
}

impl DirectNodes {
    #[inline(always)]
    fn of(&self, slot: u16) -> Option<&DirectNode> {
        self.all.get()?.get(usize::from(self.by_slot[usize::from(slot)].get()))
    }

    /// Follows the slot table. As a task of the worker, it changes nothing during a batch.
    async fn follow(
        self: Rc<Self>,
        nodes: Arc<OwnNodes>,
        worker: usize,
        mut tables: watch::Receiver<Arc<SlotTable>>,
    ) {
        let nodes = nodes.wait().await.iter();
        let all =
            self.all.get_or_init(|| nodes.filter_map(|it| DirectNode::new(it, worker)).collect());
        tables.mark_changed();
        let mut number = 0;
        while tables.changed().await.is_ok() {
            let table = tables.borrow_and_update().clone();
            number += 1;
            self.table.replace(Some((table.clone(), number)));
            let index_of = |node: usize| {
                let is_it = |direct: &DirectNode| {
                    direct.server.member().map(|it| it.id) == table.node(node).id
                };
                all.iter().position(is_it).map_or(u16::MAX, |index| index as u16)
            };
            let by_node: Vec<u16> = (0..table.nodes().len()).map(index_of).collect();
            for (slot, direct) in (0..).zip(&self.by_slot) {
                direct.set(match table.owner(slot) {
                    Owner::Node(node) => by_node[node],
                    Owner::Unassigned | Owner::Nobody => u16::MAX,
                });
            }
        }
    }
}

/// The service of a coordinator with nodes in its process.
pub(crate) struct Direct {
    coordinator: Coordinator,
    server: Arc<Server>,
    direct_nodes: Rc<DirectNodes>,
    /// Set if all unanswered requests of the last client are executed here, or on links to nodes of other processes.
    passable: Cell<Option<Backlog>>,
}

/// The requests of a client so far: its id, its next place for a reply, and the number of the table that routed them.
type Backlog = (u64, u64, u64);

/// What a batch holds at a node.
struct Visit<'a> {
    direct: &'a DirectNode,
    keyspace: Keyspace<'a>,
    guard: LeaseGuard<'a>,
}

/// State that is shared by the requests of a batch.
pub(crate) struct Held<'a> {
    visits: SmallVec<[Visit<'a>; 3]>,
    /// When the last direct request ended.
    ended: Timestamp,
}

impl<'a> Held<'a> {
    #[inline(always)]
    fn at(&mut self, direct: &'a DirectNode) -> &mut Visit<'a> {
        let known = self.visits.iter().position(|visit| std::ptr::eq(visit.direct, direct));
        let index = known.unwrap_or(self.visits.len());
        if known.is_none() {
            self.visits.push(Visit {
                direct,
                keyspace: direct.store.lock_none(0, 0),
                guard: LeaseGuard::default(),
            });
        }
        &mut self.visits[index]
    }

    /// Leaves shards and fences before the coordinator's turn, which may take long.
    fn leave(&mut self) {
        for visit in &mut self.visits {
            visit.keyspace.release();
            visit.guard.leave();
        }
    }
}

impl Direct {
    /// Creates the service of a worker. Must be called on this worker.
    pub(crate) fn new(
        coordinator: Coordinator,
        server: Arc<Server>,
        nodes: Arc<OwnNodes>,
        worker: usize,
    ) -> Self {
        let by_slot = (0..SLOTS).map(|_| Cell::new(u16::MAX)).collect();
        let direct_nodes =
            Rc::new(DirectNodes { all: OnceCell::new(), by_slot, table: RefCell::default() });
        if let Some(cluster) = server.cluster_handle() {
            tokio::task::spawn_local(direct_nodes.clone().follow(
                nodes,
                worker,
                cluster.routes.subscribe(),
            ));
        }
        Direct { coordinator, server, direct_nodes, passable: Cell::new(None) }
    }

    /// Returns whether a batch may keep its shards. If other workers met them locked, they would take the links.
    fn is_alone(&self) -> bool {
        self.server.workers_in_use() == 1
    }

    #[inline(always)]
    fn try_execute<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &mut Call<'_>,
        request @ (found, args, hash): (Found, Args<'_>, u64),
    ) -> Option<Outcome> {
        let direct = self.direct_nodes.of(slot_in(hash))?;
        let visit = held.at(direct);
        let result = direct.execute(visit, call, request)?;
        if !self.is_alone() {
            visit.keyspace.release();
        }
        let began = std::mem::replace(&mut held.ended, Timestamp::now()).max(call.started);
        let ns = held.ended.ns_since(began);
        direct.count(&call.session.client, (found, args), ns, result.is_err());
        let Err(error) = result else { return Some(Outcome::Done { failed: false }) };
        direct.stats.error(error.code());
        call.stats.error(error.code());
        Some(Outcome::Done { failed: true })
    }

    /// Returns what identifies the requests of a client so far, if the next one, for this slot, is routed at once and by
    /// the table of the direct nodes.
    #[inline(always)]
    fn backlog(&self, call: &Call<'_>, slot: u16) -> Option<Backlog> {
        let known = self.direct_nodes.table.borrow();
        let (_, number) =
            known.as_ref().filter(|(table, _)| self.coordinator.routes_by(table, slot))?;
        Some((call.session.client.id, call.replies.borrow().next_place(), *number))
    }

    /// Returns whether a short request would overtake no earlier one for a node of this process.
    #[inline(always)]
    fn is_in_turn(&self, call: &Call<'_>, slot: u16) -> bool {
        let passable = self.passable.take();
        // Tracked keys are tied to the client's links.
        call.session.caching.is_none()
            && call.pending.is_none()
            && (call.replies.borrow().waiting() == 0
                || passable.is_some()
                    && self.server.atomicity() != Atomicity::Strict
                    && passable == self.backlog(call, slot))
    }
}

/// Returns whether a request has one key, and takes little time.
#[inline(always)]
fn is_short(found: Found, args: Args<'_>) -> bool {
    let row = found.row;
    found.is_single_key
        && row.route == Route::OneSlot
        && row.flags & (flag::FAST | flag::BRIEF) != 0
        && row.run.wait.is_none()
        && args.buffer_len() <= REQUEST_BYTES_MAX
}

impl Service for Direct {
    const USAGE: Usage = Coordinator::USAGE;
    const HAS_BURSTS: bool = false;

    type Held<'a> = Held<'a>;

    #[inline]
    fn route_key(&self, found: Found, args: Args<'_>) -> u64 {
        if !is_short(found, args) {
            return self.coordinator.route_key(found, args);
        }
        let slot = slot_of(args.at(1));
        let hash = self.direct_nodes.of(slot).map(|direct| direct.store.hash_in(slot, args.at(1)));
        hash.filter(|&hash| hash >= HASH_MIN).unwrap_or(slot.into())
    }

    #[inline(always)]
    fn begin_batch(&self) -> Held<'_> {
        Held { visits: SmallVec::new(), ended: Timestamp::START }
    }

    fn hold<'a>(&'a self, held: &mut Held<'a>, batch: impl Iterator<Item = (Found, u64)>) {
        if !self.is_alone() {
            return;
        }
        let (mut hashes, mut count) = ([0; BATCH_MAX], 0);
        for (_, hash) in batch.filter(|&(_, key)| key >= HASH_MIN) {
            if self
                .direct_nodes
                .of(slot_in(hash))
                .is_some_and(|direct| held.at(direct).keyspace.try_include_hash(hash))
            {
                hashes[count] = hash;
                count += 1;
            }
        }
        prefetch::keys(&hashes[..count], |hash, what| {
            self.direct_nodes
                .of(slot_in(hash))
                .is_some_and(|direct| held.at(direct).keyspace.prefetch(hash, what))
        });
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
        let is_own = route_key >= HASH_MIN;
        let slot = if is_own { slot_in(route_key) } else { route_key as u16 };
        let is_in_turn = self.is_in_turn(call, slot) && (is_own || is_short(found, *args));
        if is_own
            && is_in_turn
            && let Some(outcome) = self.try_execute(held, call, (found, *args, route_key))
        {
            if call.replies.borrow().waiting() > 0 {
                self.passable.set(self.backlog(call, slot));
            }
            return outcome;
        }
        let is_passable = is_in_turn && self.direct_nodes.of(slot).is_none();
        // To queue a request for a link takes no longer than to execute one.
        if !is_passable {
            held.leave();
        }
        let route_key = if is_own { slot.into() } else { route_key };
        let outcome = self.coordinator.execute(&mut (), call, found, args, route_key);
        if is_passable && outcome == Outcome::Pending {
            self.passable.set(self.backlog(call, slot));
        }
        outcome
    }

    fn execute_queue<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &mut Call<'_>,
        queue: Queue,
    ) -> Outcome {
        held.leave();
        self.passable.set(None);
        self.coordinator.execute_queue(&mut (), call, queue)
    }

    fn admit<'a>(
        &'a self,
        _: &mut Held<'a>,
        call: &Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Result<(), Error> {
        let is_over_limit = |node: &DirectNode| {
            node.store.budget.policy() == Policy::NoEviction && node.store.budget.excess(0) > 0
        };
        if found.row.has(flag::DENYOOM)
            && self.server.process.is_alone()
            && self.direct_nodes.of(0).is_some_and(is_over_limit)
        {
            return Err(Error::OOM);
        }
        self.coordinator.admit(&mut (), call, found, args)
    }

    fn may_reply(&self, held: &Held<'_>) -> bool {
        held.visits.iter().all(|visit| visit.guard.may_reply())
    }
}
