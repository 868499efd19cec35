//! The coordinator of `up` executes short single-key requests on the stores of its nodes, like one more worker of
//! each. It never waits for a node: whatever is not plain takes the links.

use super::member::{LeaseGuard, Member};
use super::{admission, prefetch};
use crate::cluster::{Owner, SlotTable};
use crate::command::{self, Found, Route, flag};
use crate::coordinator::Coordinator;
use crate::resp::{Args, Error, Reply};
use crate::server::{BATCH_MAX, Call, Outcome, Queue, Service, Usage, for_keeping};
use crate::slot::{SLOTS, slot_of};
use crate::state::{Client, Server, Session};
use crate::stats::{Timestamp, WorkerStats};
use crate::store::{Keyspace, Store, slot_in};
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
        })
    }

    /// Executes a request, or returns `None` without having done so.
    #[inline(always)]
    fn execute<'a>(
        &'a self,
        Visit { guard, keyspace, .. }: &mut Visit<'a>,
        call: &mut Call<'_>,
        (found, args, hash): (Found, Args<'_>, u64),
    ) -> Option<Result<(), Error>> {
        let (server, session) = (&*self.server, &mut *self.session.borrow_mut());
        self.member.admit_slot(guard, session, slot_in(hash)).ok()?;
        if !keyspace.try_include_hash(hash) || admission::needs_connection(server, keyspace) {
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
        let mut replies = call.replies.borrow_mut();
        let reply = &mut Reply::new(replies.writer(), session.proto());
        let result = admission::run((server, session), keyspace, admitted, reply);
        // Then the handler has changed nothing, and the node can wait for shards to evict from.
        (result != Err(Error::OOM)).then_some(result)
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
        while tables.changed().await.is_ok() {
            let table = tables.borrow_and_update().clone();
            let index_of = |node: usize| {
                let is_it = |direct: &DirectNode| {
                    direct.server.member().map(|it| it.id) == table.node(node).id
                };
                // With a standby, every attempt would be in vain.
                let index = all.iter().position(is_it).filter(|_| !table.is_protected(node));
                index.map_or(u16::MAX, |index| index as u16)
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
}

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
        let direct_nodes = Rc::new(DirectNodes { all: OnceCell::new(), by_slot });
        if let Some(cluster) = server.cluster_handle() {
            tokio::task::spawn_local(direct_nodes.clone().follow(
                nodes,
                worker,
                cluster.routes.subscribe(),
            ));
        }
        Direct { coordinator, server, direct_nodes }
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
        // It must not overtake earlier requests, and tracked keys are tied to the client's links.
        if call.replies.borrow().waiting() > 0
            || call.session.caching.is_some()
            || call.pending.is_some()
        {
            return None;
        }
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
        Some(call.refuse(error))
    }
}

impl Service for Direct {
    const USAGE: Usage = Coordinator::USAGE;
    const HAS_BURSTS: bool = false;

    type Held<'a> = Held<'a>;

    #[inline]
    fn route_key(&self, found: Found, args: Args<'_>) -> u64 {
        let row = found.row;
        let is_short = found.is_single_key
            && row.route == Route::OneSlot
            && row.flags & (flag::FAST | flag::BRIEF) != 0
            && row.run.wait.is_none()
            && args.buffer_len() <= REQUEST_BYTES_MAX;
        if !is_short {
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
        mut route_key: u64,
    ) -> Outcome {
        if route_key >= HASH_MIN {
            if let Some(outcome) = self.try_execute(held, call, (found, *args, route_key)) {
                return outcome;
            }
            route_key = slot_in(route_key).into();
        }
        held.leave();
        self.coordinator.execute(&mut (), call, found, args, route_key)
    }

    fn execute_queue<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &mut Call<'_>,
        queue: Queue,
    ) -> Outcome {
        held.leave();
        self.coordinator.execute_queue(&mut (), call, queue)
    }

    fn admit<'a>(
        &'a self,
        _: &mut Held<'a>,
        call: &Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Result<(), Error> {
        self.coordinator.admit(&mut (), call, found, args)
    }

    fn may_reply(&self, held: &Held<'_>) -> bool {
        held.visits.iter().all(|visit| visit.guard.may_reply())
    }
}
