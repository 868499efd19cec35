//! The queue of a worker's transactions across nodes, which forms batches of those that would wait for each other.
//!
//! A transaction holds its locks for several round trips. If transactions on a popular key ran one by one, the network
//! would allow only a few hundred a second, and a pipeline would pay those round trips for each. So the requests that
//! share a slot or a connection run as one transaction (`coordinator/transaction/batch.rs`), as in a group commit:
//!
//! 1. A request waits here while a batch of its connection runs, or while a batch that is not committing yet has one of
//!    its slots. There is no timer: all other requests start when the input that has arrived is queued.
//! 2. A request that waits for a slot keeps later ones from its slots, so that it cannot starve.
//! 3. A connection's requests stay in order, since they are in one batch or wait for each other.
//! 4. A request that cannot share a batch is a batch of one.
//!
//! The locks at the nodes make batches correct. This queue only spares them conflicts within a worker.
//!
//! Most members need no exclusive locks ([`Way`]). Those of all connections that are ready form one batch of reads and one
//! with a number, whatever their slots. All waiting members of a connection take the way of the one that needs most.

pub(crate) mod member;

use crate::cluster::NodeId;
use crate::server::{Server, sleep};
use crate::slot::SLOTS;
use member::{MEMBERS_MAX, Member, Role, Way};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The most commands of a batch, and the most bytes of those. The first member may exceed that alone.
const COMMANDS_MAX: usize = 8192;
pub(crate) const BYTES_MAX: usize = 4 << 20;
/// Interval at which a client is checked that does not read its replies, or has sent a part of a request.
const CLIENT_CHECK: Duration = Duration::from_millis(2);
/// How long the first packets of a pipeline wait for the next one, and for all. The later packets would otherwise wait for a
/// whole batch. TCP spreads the packets of one write over a part of a round trip.
const NEXT_PACKET_MAX: Duration = Duration::from_millis(3);
const ARRIVAL_MAX: Duration = Duration::from_millis(20);

/// The members of one transaction.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) way: Way,
    pub(crate) members: Vec<Member>,
    /// The slots for which other requests wait in the queue.
    pub(crate) claimed: Vec<u16>,
    commands: usize,
    bytes: usize,
    company_max: usize,
    /// A member did not fit, so no later one may join.
    is_full: bool,
}

impl Batch {
    fn new(way: Way) -> Self {
        Batch { way, ..Batch::default() }
    }

    fn has_room_for(&self, member: &Member) -> bool {
        self.members.is_empty()
            || !self.is_full
                && self.members.len() < self.company_max.min(member.company_max())
                && self.commands + member.work.commands() <= COMMANDS_MAX
                && self.bytes + member.work.bytes() <= BYTES_MAX
    }

    fn add(&mut self, member: Member) {
        let earlier = if self.members.is_empty() { MEMBERS_MAX } else { self.company_max };
        self.company_max = earlier.min(member.company_max());
        self.commands += member.work.commands();
        self.bytes += member.work.bytes();
        self.claimed.extend(&member.slots);
        self.members.push(member);
    }
}

/// How far a pipeline has arrived.
struct Arrival {
    began: Instant,
    /// The number of the connection's members, and when the queue first had that many.
    members: usize,
    grew: Instant,
}

impl Arrival {
    fn begin() -> Self {
        let now = Instant::now();
        Arrival { began: now, members: 1, grew: now }
    }

    /// Returns whether a pipeline that has so many members now has waited long enough for its rest.
    fn is_overdue(&mut self, members: usize) -> bool {
        let now = Instant::now();
        if std::mem::replace(&mut self.members, members) != members {
            self.grew = now;
        }
        now >= (self.grew + NEXT_PACKET_MAX).min(self.began + ARRIVAL_MAX)
    }
}

/// The unanswered members of a connection.
#[derive(Default)]
struct Connection {
    members: usize,
    /// Those that are no guests, and those that are in a batch.
    hosts: usize,
    running: usize,
    /// Present as long as its members wait for the rest of their pipeline.
    arrival: Option<Arrival>,
    /// During [`State::take_unlocked`]: the way of its waiting members, unless they must go on waiting.
    way: Option<Way>,
    /// Then also the position of its batch, once that has one of them.
    batch: Option<usize>,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    /// The number of unanswered members with this slot that want locks.
    wanted: u32,
    is_claimed: bool,
    /// The last pass over the queue that met this slot, and the first member with it then. `None` if that has to wait.
    pass: u64,
    first: Option<u32>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Member>,
    connections: FxHashMap<u64, Connection>,
    /// Empty until the first member arrives.
    slots: Vec<Slot>,
    passes: u64,
    /// A member waits until its client has read its replies, or has sent the rest of a request.
    awaits_client: bool,
    /// A connection has added a member behind others that have not started yet.
    has_grown: bool,
}

/// Sets of the positions of members, each named by its lowest position.
struct Sets(Vec<usize>);

impl Sets {
    fn root(&mut self, mut at: usize) -> usize {
        while self.0[at] != at {
            self.0[at] = self.0[self.0[at]];
            at = self.0[at];
        }
        at
    }

    fn unite(&mut self, one: usize, other: usize) {
        let (one, other) = (self.root(one), self.root(other));
        self.0[one.max(other)] = one.min(other);
    }
}

impl State {
    /// Takes the members that may start now, and need no exclusive locks.
    fn take_unlocked(&mut self) -> Vec<Batch> {
        self.connections
            .values_mut()
            .for_each(|it| it.way = (it.running == 0).then_some(Way::Checked));
        let mut is_any_ready = false;
        for member in &self.waiting {
            if let Some(Connection { way: way @ Some(_), arrival, members, .. }) =
                self.connections.get_mut(&member.client.id)
            {
                let is_partial = member.client.connection_state.is_partial();
                arrival.take_if(|it| !is_partial || it.is_overdue(*members));
                let may_start = arrival.is_none() && !member.has_unread_replies();
                *way = (*way).max(Some(member.way)).filter(|_| may_start);
                is_any_ready = true;
            }
        }
        // For each of the two ways, the position of its last batch.
        let (mut batches, mut open) = (Vec::<Batch>::new(), [None::<usize>; 2]);
        for _ in 0..if is_any_ready { self.waiting.len() } else { 0 } {
            let Some(mut member) = self.waiting.pop_front() else { break };
            let connection = self.connections.entry(member.client.id).or_default();
            let Some(way @ (Way::Checked | Way::Numbered)) = connection.way else {
                if connection.way.is_some() && member.way != Way::Locked {
                    member.take_locks();
                }
                self.waiting.push_back(member);
                continue;
            };
            let fitting =
                connection.batch.filter(|_| connection.running > 0).or(open[way as usize]);
            let at = match fitting.filter(|&at| batches[at].has_room_for(&member)) {
                Some(at) => at,
                None if connection.running > 0 => {
                    connection.way = None;
                    self.waiting.push_back(member);
                    continue;
                }
                None => {
                    batches.push(Batch::new(way));
                    *open[way as usize].insert(batches.len() - 1)
                }
            };
            (connection.running, connection.batch) = (connection.running + 1, Some(at));
            batches[at].add(member);
        }
        batches
    }

    /// Returns for each waiting member the position of the first one of its batch, or `None` if it has to wait.
    fn group(&mut self) -> Vec<Option<usize>> {
        self.passes += 1;
        let (pass, mut sets) = (self.passes, Sets((0..self.waiting.len()).collect()));
        let (mut first_of_client, mut may_start) = (HashMap::new(), Vec::new());
        for (at, member) in self.waiting.iter().enumerate() {
            let first = first_of_client.entry(member.client.id).or_insert_with(|| {
                let connection = self.connections.get(&member.client.id);
                let is_running = connection.is_some_and(|it| it.running > 0);
                let is_arriving = connection.is_some_and(|it| it.arrival.is_some());
                let awaits_client = !is_running && (is_arriving || member.has_unread_replies());
                self.awaits_client |= awaits_client;
                (!is_running && !awaits_client).then_some(at)
            });
            let Some(earlier) = *first else {
                may_start.push(false);
                continue;
            };
            let is_taken =
                |slot: &Slot| slot.is_claimed || slot.pass == pass && slot.first.is_none();
            let waits = member.slots.iter().any(|&slot| is_taken(&self.slots[usize::from(slot)]));
            may_start.push(!waits);
            match waits {
                true => *first = None,
                false => sets.unite(at, earlier),
            }
            for &slot in &member.slots {
                let slot = &mut self.slots[usize::from(slot)];
                match slot.first.filter(|_| slot.pass == pass && !waits) {
                    Some(other) => sets.unite(at, other as usize),
                    None => (slot.pass, slot.first) = (pass, (!waits).then_some(at as u32)),
                }
            }
        }
        may_start.into_iter().enumerate().map(|(at, may)| may.then(|| sets.root(at))).collect()
    }

    fn set_claims(&mut self, slots: &[u16], is_claimed: bool) {
        slots.iter().for_each(|&slot| self.slots[usize::from(slot)].is_claimed = is_claimed);
    }

    fn connection(&mut self, member: &Member) -> &mut Connection {
        self.connections.entry(member.client.id).or_default()
    }
}

#[derive(Default)]
pub(crate) struct Scheduler {
    state: RefCell<State>,
    changed: Notify,
    /// The node at which the last batch had to wait for other workers. The next one waits there first, without locks.
    pub(crate) contested: Cell<Option<NodeId>>,
    /// The parties of the last numbered batch whose prepare has synced their logs, and when that prepare was sent.
    pub(crate) synced: RefCell<Option<(Vec<u8>, Instant)>>,
}

impl Scheduler {
    /// Returns whether no request is queued or in a batch.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.state.borrow().connections.is_empty()
    }

    /// Returns whether a transaction here has one of these slots.
    pub(crate) fn wants_any(&self, mut slots: impl Iterator<Item = u16>) -> bool {
        let state = self.state.borrow();
        slots.any(|slot| state.slots.get(usize::from(slot)).is_some_and(|it| it.wanted > 0))
    }

    /// Returns whether guests may follow the requests of a client.
    pub(crate) fn has_host(&self, client: u64) -> bool {
        self.state.borrow().connections.get(&client).is_some_and(|it| it.hosts > 0)
    }

    pub(crate) fn push(&self, member: Member, server: &Server) {
        let state = &mut *self.state.borrow_mut();
        state.slots.resize(SLOTS, Slot::default());
        let connection = state.connection(&member);
        connection.members += 1;
        connection.hosts += usize::from(member.role != Role::Guest);
        let (is_first, is_running) = (connection.members == 1, connection.running > 0);
        if is_first && member.role == Role::Transaction {
            connection.arrival = Some(Arrival::begin());
        } else if connection.arrival.is_some() {
            self.changed.notify_one();
        }
        state.has_grown |= !is_first && !is_running;
        let is_claimed = |slot: u16| state.slots[usize::from(slot)].is_claimed;
        if !is_first {
            // Its connection's first member starts a batch, or will when it has stopped waiting.
        } else if member.slots.iter().any(|&slot| is_claimed(slot)) {
            member.note_wait(server, is_claimed);
        } else {
            self.changed.notify_one();
        }
        for &slot in member.slots.iter().filter(|_| member.wants_locks) {
            state.slots[usize::from(slot)].wanted += 1;
        }
        state.waiting.push_back(member);
    }

    /// Waits until further members may be able to start.
    pub(crate) async fn due(&self) {
        let awaits_client = std::mem::take(&mut self.state.borrow_mut().awaits_client);
        tokio::select! {
            biased;
            () = self.changed.notified() => {}
            () = async { Box::pin(sleep(CLIENT_CHECK)).await }, if awaits_client => {}
        }
    }

    /// Returns whether a pipeline that has not started has got longer since the last call.
    pub(crate) fn take_growth(&self) -> bool {
        std::mem::take(&mut self.state.borrow_mut().has_grown)
    }

    /// Takes the members that may start now. The batches that lock come first, in the order of their first members.
    pub(crate) fn take_batches(&self) -> Vec<Batch> {
        let state = &mut *self.state.borrow_mut();
        let unlocked = state.take_unlocked();
        let (groups, mut batches, mut places) = (state.group(), Vec::new(), HashMap::new());
        if groups.iter().all(Option::is_none) {
            return unlocked;
        }
        for (member, group) in std::mem::take(&mut state.waiting).into_iter().zip(groups) {
            let batch = group.map(|group| {
                *places.entry(group).or_insert_with(|| {
                    batches.push(Batch::new(Way::Locked));
                    batches.len() - 1
                })
            });
            match batch.map(|at| &mut batches[at]) {
                Some(batch) if batch.has_room_for(&member) => {
                    state.connection(&member).running += 1;
                    batch.add(member);
                }
                batch => {
                    batch.into_iter().for_each(|batch| batch.is_full = true);
                    state.waiting.push_back(member);
                }
            }
        }
        batches.iter().for_each(|batch| state.set_claims(&batch.claimed, true));
        batches.extend(unlocked);
        batches
    }

    /// Lets the requests start that wait for the slots that a batch has claimed.
    pub(crate) fn release_slots(&self, claimed: &mut Vec<u16>) {
        let state = &mut *self.state.borrow_mut();
        state.set_claims(&std::mem::take(claimed), false);
        if !state.waiting.is_empty() {
            self.changed.notify_one();
        }
    }

    /// Returns the members of a batch from a position on to the front of the queue. Their next batches will have at most
    /// `company_max` members.
    pub(crate) fn put_back(&self, batch: &mut Batch, position: usize, company_max: usize) {
        let state = &mut *self.state.borrow_mut();
        for mut member in batch.members.drain(position..).rev() {
            state.connection(&member).running -= 1;
            member.company_max = member.company_max.min(company_max.max(1));
            state.waiting.push_front(member);
        }
    }

    /// Doubles the batches of the members that were put back. One slow member must not keep a whole pipeline in small ones.
    pub(crate) fn widen(&self) {
        let waiting = &mut self.state.borrow_mut().waiting;
        let limited = waiting.iter_mut().take(MEMBERS_MAX);
        limited.for_each(|it| it.company_max = MEMBERS_MAX.min(2 * it.company_max));
    }

    /// Forms a batch anew, with the members that have come since. Returns other batches that may start now.
    pub(crate) fn enlarge(&self, batch: &mut Batch) -> Vec<Batch> {
        // Without its claims, or with unread replies, its first member might have to wait.
        let has_unread = batch.members.iter().any(Member::has_unread_replies);
        if batch.claimed.is_empty() || has_unread || self.state.borrow().waiting.is_empty() {
            return Vec::new();
        }
        self.put_back(batch, 0, MEMBERS_MAX);
        self.release_slots(&mut batch.claimed);
        let mut batches = self.take_batches();
        *batch = batches.remove(0);
        batches
    }

    /// Records that a member of a batch is answered. `is_overdue`: it has waited for a table in vain.
    pub(crate) fn finish(&self, member: &Member, is_overdue: bool) {
        let (state, client) = (&mut *self.state.borrow_mut(), member.client.id);
        for &slot in member.slots.iter().filter(|_| member.wants_locks) {
            state.slots[usize::from(slot)].wanted -= 1;
        }
        let connection = state.connection(member);
        (connection.members, connection.running) = (connection.members - 1, connection.running - 1);
        connection.hosts -= usize::from(member.role != Role::Guest);
        if connection.members == 0 {
            state.connections.remove(&client);
        } else if connection.running == 0 {
            self.changed.notify_one();
        }
        if is_overdue {
            let later = state.waiting.iter_mut().filter(|it| it.client.id == client);
            later.for_each(|it| it.is_overdue = true);
        }
    }
}
