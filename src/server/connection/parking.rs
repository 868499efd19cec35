//! Lets the requests of a coordinator's link pass one that waits for a cold value, or for numbered branches.
//!
//! A link carries the requests of many clients, and its replies keep their order. So the node *parks* a request that has to
//! wait: it sends [`PARKED`] in place of the reply, and goes on. When the wait is over, it executes the request, and
//! sends the reply behind [`RESUMED`] (`coordinator/link/queue.rs`).
//!
//! Requests keep their order within each hash slot, and so do the writes of each client: such a request is parked behind the
//! earlier one. A request that may concern other keys, such as a flush or the announcement of a table, waits until none is parked.
//!
//! Under `atomicity strict`, all requests of a client keep their order. The marks on keys then order the requests that wait for
//! branches. If those of other clients waited behind them, each would only begin its own wait when the last one had ended.

use super::Connection;
use super::batch::{Progress, Request};
use super::cold::{AHEAD_BYTES_MAX, wake_after};
use crate::command::{Action, Found, Group, Route, Runner, flag, lookup, queued, script_named};
use crate::resp::Args;
use crate::server::dispatch::Service;
use crate::server::input::Input;
use crate::server::{Turn, Wait};
use crate::slot::slot_of;
use crate::state::transactions::ledger::verb::Verb;
use crate::state::{Atomicity, DiskNeed, PARKED, Queue, RESUMED, Trial};
use crate::store::Read;
use crate::store::{Reading, Store};
use smallvec::SmallVec;
use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// With so many parked requests, or so many bytes of them and their values, the link waits.
const PARKED_MAX: usize = 256;
const BYTES_MAX: usize = 4 * AHEAD_BYTES_MAX;

type Slots = SmallVec<u16, 4>;

/// Scripts of one client that follow each other, with the state that the last executed one has left.
type Chain = Rc<Cell<Trial>>;

struct Parked {
    encoded: Vec<u8>,
    /// For EXEC.
    queue: Option<Box<Queue>>,
    db: u8,
    is_quiet: bool,
    /// Its number, if the link has completion records.
    number: u64,
    slots: Slots,
    /// The client that the last tag has named; 0 may be any client.
    client: u64,
    /// It keeps its order among such requests of its client.
    is_ordered: bool,
    /// Its place among the numbered branches, if it waits for those.
    turn: Option<Box<Turn>>,
    chain: Option<Chain>,
    /// The values that it waits for, if it was due, and otherwise those that were read ahead.
    due: Option<(Arc<Store>, Arc<Reading>)>,
    reads: Vec<Arc<Read>>,
    /// Nobody waits for its reads yet.
    is_new: bool,
}

impl Parked {
    fn bytes(&self) -> usize {
        let due = self.due.iter().map(|(_, due)| due.bytes());
        let values: usize = self.reads.iter().map(|read| read.bytes()).chain(due).sum();
        self.encoded.len() + self.queue.as_ref().map_or(0, |queue| queue.bytes) + values
    }

    fn is_ready(&self) -> bool {
        self.turn.as_ref().is_none_or(|turn| !turn.waits())
            && self.reads.iter().all(|read| read.has_ended())
            && self.due.iter().all(|(_, due)| due.has_ended())
    }

    fn is_ordered_for(&self, client: u64) -> bool {
        self.is_ordered && (self.client == client || self.client == 0 || client == 0)
    }

    fn follows(&self, earlier: &Parked) -> bool {
        let is_chained =
            self.chain.as_ref().zip(earlier.chain.as_ref()).is_some_and(|(a, b)| Rc::ptr_eq(a, b));
        is_chained
            || self.is_ordered && earlier.is_ordered_for(self.client)
            || self.slots.iter().any(|slot| earlier.slots.binary_search(slot).is_ok())
    }
}

/// The parked requests of a link, in order.
#[derive(Default)]
pub(super) struct Parking {
    requests: Vec<Parked>,
    /// How many of them use each slot.
    slots: HashMap<u16, usize>,
    bytes: usize,
    /// Set if the last script of the link was parked.
    last_chain: Option<Chain>,
}

/// What a request may do while others are parked.
enum Order {
    /// It concerns none of them.
    Passes,
    /// It concerns the keys of these slots, which are sorted.
    BySlots(Slots),
    /// It waits for all of them.
    Waits,
}

/// What has become of a request while others are parked.
pub(super) enum Fate {
    Executes,
    IsParked,
    Waits,
}

fn is_next_script(found: Found, args: Args<'_>) -> bool {
    found.action == Action::TryScript && args.is(2, "NEXT")
}

impl<S: Service> Connection<S> {
    fn is_strict(&self) -> bool {
        self.worker.server.atomicity() == Atomicity::Strict
    }

    /// Returns whether a request keeps its order among such requests of its client.
    fn is_ordered(&self, found: Found) -> bool {
        !found.row.has(flag::READONLY) || self.is_strict()
    }

    /// Returns whether the next request has to follow a parked one of its client.
    fn follows_own(&self, found: Found) -> bool {
        let client = self.session.client.acts_for.load(Relaxed);
        let mut parked = self.parking.iter().flat_map(|it| &it.requests);
        self.is_ordered(found) && parked.any(|it| it.is_ordered_for(client))
    }

    fn order_of(&self, found: Found, args: Args<'_>) -> Order {
        let (row, queue) = (found.row, self.session.queue.as_deref());
        let has_only_keys = |found: Found| {
            let row = found.row;
            !row.keys.is_none()
                && !row.lock.is_whole()
                && !row.has(flag::READS_ALL)
                && row.route != Route::Watch
        };
        let slots_of = |requests: &mut dyn Iterator<Item = (Found, Args<'_>)>| {
            let mut slots = Slots::new();
            requests.for_each(|(found, args)| {
                slots.extend(found.row.keys.positions(args).map(|at| slot_of(args.at(at))))
            });
            slots.sort_unstable();
            slots.dedup();
            Order::BySlots(slots)
        };
        match queue {
            Some(queue) if row.route == Route::Transaction => {
                let is_plain =
                    |found: Found| has_only_keys(found) || found.row.route == Route::Channel;
                match queued(queue).all(|(found, _)| is_plain(found)) {
                    true => slots_of(&mut queued(queue)),
                    false => Order::Waits,
                }
            }
            Some(_) if !row.has(flag::IMMEDIATE) => Order::Passes,
            _ if found.action == Action::TryScript
                || has_only_keys(found) && row.run.wait.is_none() =>
            {
                slots_of(&mut std::iter::once((found, args)))
            }
            _ if row.group == Group::Connection || found.action == Action::Multi => Order::Passes,
            _ if row.route == Route::Channel => Order::BySlots(Slots::new()),
            // INFO and other reports.
            _ if matches!(row.route, Route::LocalAndNodes(_))
                && row.group != Group::Scripting
                && found.runner == Runner::Handler =>
            {
                Order::Passes
            }
            _ if found.runner == Runner::TxnStep
                && matches!(Verb::parse(args.inner(3)), Ok((Verb::Confirm { .. }, _))) =>
            {
                Order::Passes
            }
            _ => Order::Waits,
        }
    }

    /// Decides about a request while others are parked.
    #[cold]
    pub(super) fn fate_of(&mut self, request: &Request) -> Fate {
        let args = self.decoder.args(&self.input[request.at..], &request.decoded);
        let (Some(found), Some(parking)) = (request.found, &self.parking) else {
            return Fate::Executes;
        };
        let slots = match self.order_of(found, args) {
            Order::Passes => return Fate::Executes,
            Order::Waits => return Fate::Waits,
            Order::BySlots(slots) => slots,
        };
        let chain = parking.last_chain.as_ref().filter(|_| is_next_script(found, args));
        let is_chained = chain.is_some_and(|chain| Rc::strong_count(chain) > 1);
        let shares_slot = slots.iter().any(|slot| parking.slots.contains_key(slot));
        if is_chained || shares_slot || self.follows_own(found) {
            let slots = if shares_slot || !self.is_strict() { slots } else { Slots::new() };
            return if self.park(request, slots, None) { Fate::IsParked } else { Fate::Waits };
        }
        if found.action == Action::TryScript {
            self.end_chain();
        }
        Fate::Executes
    }

    /// Begins to read the cold values of the requests that were parked behind others, so that their reads overlap. No shard
    /// may be locked.
    #[cold]
    pub(super) fn read_for_parked(&mut self) {
        let Some(mut parking) = self.parking.take() else { return };
        for parked in parking.requests.iter_mut().filter(|it| it.is_new) {
            parked.is_new = false;
            if let Some(store) = self
                .worker
                .server
                .store
                .as_ref()
                .filter(|_| parked.due.is_none() && parking.bytes < BYTES_MAX)
            {
                self.read_ahead(store, (parked.db, &parked.encoded), &mut parked.reads);
                parking.bytes += parked.reads.iter().map(|read| read.bytes()).sum::<usize>();
            }
            if parked.due.is_some() || !parked.reads.is_empty() {
                wake_after(parked.due.clone(), parked.reads.clone(), self.session.client.clone());
            }
        }
        self.parking = Some(parking);
    }

    /// Gives the session the state that its last script has left, if that was parked.
    fn end_chain(&mut self) {
        if let Some(chain) = self.parking.as_mut().and_then(|it| it.last_chain.take()) {
            self.session.execution.trial = chain.get();
        }
    }

    /// Parks a request that has to wait, if that is for cold values or for branches, and its link allows it. Returns whether it has.
    #[cold]
    pub(super) fn park_waiting(&mut self, request: &Request) -> bool {
        let session = &self.session;
        let may_park =
            session.is_internal() && session.gate().is_some_and(|gate| gate.takes_late_replies());
        let Some(found) = request.found.filter(|_| may_park) else { return false };
        let due = match &self.wait {
            Wait::Disk(need) if let DiskNeed::Values(store, due) = &**need => {
                Some((store.clone(), due.clone()))
            }
            Wait::Branches(_) => None,
            _ => return false,
        };
        let args = self.decoder.args(&self.input[request.at..], &request.decoded);
        let Order::BySlots(slots) = self.order_of(found, args) else { return false };
        let slots = if due.is_some() || !self.is_strict() { slots } else { Slots::new() };
        let is_parked = self.park(request, slots, due);
        if is_parked {
            (self.wait, self.session.at_node.disk) = (Wait::Nothing, None);
        }
        is_parked
    }

    /// Returns false if too many are parked.
    fn park(
        &mut self,
        request: &Request,
        slots: Slots,
        due: Option<(Arc<Store>, Arc<Reading>)>,
    ) -> bool {
        let is_ordered = request.found.is_some_and(|found| self.is_ordered(found));
        let (parking, session) = (self.parking.get_or_insert_default(), &mut self.session);
        let Some(found) = request
            .found
            .filter(|_| parking.requests.len() < PARKED_MAX && parking.bytes < BYTES_MAX)
        else {
            return false;
        };
        let encoded = &self.input[request.at..request.at + request.decoded.length];
        let args = self.decoder.args(encoded, &request.decoded);
        let mut chain = None;
        if found.action == Action::TryScript {
            // The coordinator sends the text of a script only once, and the next request may name it.
            let script = found.row.unwrapped(args);
            lookup(script)
                .ok()
                .and_then(|it| it.row.run.runs)
                .map(|runs| script_named(&self.worker.server, runs, script));
            let last = parking.last_chain.take().filter(|_| is_next_script(found, args));
            chain = Some(last.unwrap_or_else(|| Rc::new(Cell::new(session.execution.trial))));
            parking.last_chain.clone_from(&chain);
        }
        let queue = session.queue.take_if(|_| found.row.route == Route::Transaction);
        let parked = Parked {
            encoded: encoded.to_vec(),
            client: session.client.acts_for.load(Relaxed),
            is_ordered,
            turn: self.wait.take_turn().map(Box::new),
            queue,
            db: session.db(),
            is_quiet: session.is_quiet,
            number: session.client.recorder.get().map_or(0, |recorder| recorder.number()),
            slots,
            chain,
            due,
            reads: Vec::new(),
            is_new: true,
        };
        parked.slots.iter().for_each(|&slot| *parking.slots.entry(slot).or_default() += 1);
        parking.bytes += parked.bytes();
        parking.requests.push(parked);
        session.client.count_answered(1);
        self.replies.borrow_mut().writer().extend(PARKED);
        true
    }

    /// Executes the parked requests whose turn has come.
    #[cold]
    pub(super) fn resume_parked(&mut self) {
        let Some(mut parking) = self.parking.take() else { return };
        // While a script runs, no other thread may reply on this link.
        self.session.client.connection_state.reserve(true);
        // The next request of the input may wait for branches, too.
        let (own_turn, mut at) = (self.wait.take_turn(), 0);
        while at < parking.requests.len() && !self.session.closing && self.has_room() {
            let (earlier, rest) = parking.requests.split_at_mut(at);
            let (parked, bytes) = (&mut rest[0], parking.bytes);
            let is_shared = |slot: &u16| parking.slots.get(slot) != Some(&1);
            let may_follow =
                parked.chain.is_some() || parked.is_ordered || parked.slots.iter().any(is_shared);
            if !parked.is_ready() || may_follow && earlier.iter().any(|it| parked.follows(it)) {
                at += 1;
                continue;
            }
            parking.bytes = bytes - parked.bytes();
            if !self.resume(parked, at) {
                parking.bytes += parked.bytes();
                at += 1;
                continue;
            }
            for slot in parking.requests.remove(at).slots {
                if parking
                    .slots
                    .get_mut(&slot)
                    .is_some_and(|count| std::mem::replace(count, *count - 1) == 1)
                {
                    parking.slots.remove(&slot);
                }
            }
        }
        self.session.client.connection_state.reserve(false);
        self.wait = match own_turn {
            Some(turn) => Wait::Branches(Box::new(turn)),
            None if self.has_room() => Wait::Nothing,
            None => Wait::Room,
        };
        let is_empty = parking.requests.is_empty();
        self.parking = Some(parking);
        if is_empty {
            self.end_chain();
            self.parking = None;
        }
    }

    /// Executes a parked request, as if it were the whole input of the connection as that was then. Returns false if it has
    /// to wait again.
    fn resume(&mut self, parked: &mut Parked, position: usize) -> bool {
        let input =
            std::mem::replace(&mut self.input, Input::with(std::mem::take(&mut parked.encoded)));
        let decoder = std::mem::take(&mut self.decoder);
        let (last_command, disk) =
            (std::mem::take(&mut self.last_command), self.session.at_node.disk.take());
        // The requests around it wait for room in memory, which is enough.
        let own = self.session.at_node.disk.get_or_insert_default();
        own.has_had_room = Some(Arc::new(true.into()));
        own.reading = parked.due.as_ref().map(|(_, due)| due.clone());
        self.swap_state(parked);
        let before = {
            let mut replies = self.replies.borrow_mut();
            let (out, mut digits) = (replies.writer(), itoa::Buffer::new());
            let before = out.len();
            [RESUMED, digits.format(position).as_bytes(), b"\r\n"]
                .iter()
                .for_each(|part| out.extend(part));
            before
        };
        let (mut batch, mut progress) = (Vec::new(), Progress::new(true));
        self.decode_batch(&mut batch, 0);
        self.wait = parked.turn.take().map_or(Wait::Nothing, Wait::Branches);
        self.execute_batch(&batch, &mut progress, None);
        let is_done = progress.consumed > 0;
        if !is_done && !self.session.client.is_killed() {
            self.replies.borrow_mut().writer().truncate(before);
        }
        parked.turn = self.wait.take_turn().map(Box::new);
        // Compaction may have moved a value, or a request that was parked behind another one has a cold value of its own.
        if let Some(DiskNeed::Values(store, due)) = std::mem::take(&mut self.wait).take_disk_need()
        {
            parked.due = Some((store, due));
            wake_after(parked.due.clone(), Vec::new(), self.session.client.clone());
        }
        self.swap_state(parked);
        parked.encoded = std::mem::replace(&mut self.input, input).into_rest();
        (self.decoder, self.last_command, self.session.at_node.disk) =
            (decoder, last_command, disk);
        is_done
    }

    /// Exchanges the state of the session with the one that a request was parked with.
    fn swap_state(&mut self, parked: &mut Parked) {
        let session = &mut self.session;
        // While a script has blocked the worker, another thread may have executed SELECT for this link.
        let (db, is_quiet) = session.client.mode();
        session.set_db(std::mem::replace(&mut parked.db, db));
        session.is_quiet = std::mem::replace(&mut parked.is_quiet, is_quiet);
        session.client.note_quiet(session.is_quiet);
        std::mem::swap(&mut session.queue, &mut parked.queue);
        parked.client = session.client.acts_for.swap(parked.client, Relaxed);
        if let Some(chain) = &parked.chain {
            session.execution.trial = chain.replace(session.execution.trial);
        }
        if let Some(recorder) = session.client.recorder.get() {
            parked.number = recorder.replace_number(parked.number);
        }
    }
}
