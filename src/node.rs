//! A node: executes commands on its store. As a member of a cluster, it executes only requests that its fence admits,
//! and sends the replies only if its lease has not expired meanwhile.

mod blocking;
mod following;
mod member;
mod prefetch;
mod relay;
#[cfg(test)]
mod tests;
mod walk;

use crate::command::{self, Context, Found, Group, Lock, PredictedSession, REPEATED_BYTES_MAX};
use crate::command::{flag, queued, stored_bytes};
use crate::coordinator::Controls;
use crate::resp::{Args, Error, Reply};
use crate::server::{Call, Outcome, Queue, Server, Service, Session, Usage};
use crate::state::Watching;
use crate::stats::{Event, Timestamp};
use crate::store::{self, Busy, Keyspace, Policy, Store, Wanted};
use member::{LeaseGuard, Member};
use relay::Relay;
use smallvec::SmallVec;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The error for the rest of a transaction whose reply has become too large.
const NOT_EXECUTED: Error = Error::new(
    "ERR not executed, because the replies to the previous commands take more than 1 GB",
);

/// A request: its row, its arguments, and its routing key.
type Request<'a> = (Found, &'a Args<'a>, u64);

/// The service of a node. Each worker has one, and all share the store.
pub struct Node {
    store: Arc<Store>,
    /// The checks of a cluster member, if the node is one.
    member: Option<Member>,
    /// Passes on messages to other members.
    relay: Option<Rc<Relay>>,
    server: Arc<Server>,
    /// Limits how many commands run in slices at the same time.
    walks: Arc<Semaphore>,
    /// When this worker last searched all shards for room in vain, in milliseconds since 1970.
    full_at: Cell<u64>,
}

/// State that is shared by the requests of a batch.
pub struct Held<'a> {
    /// The locked shards of the batch. Requests that need other shards unlock these first.
    keyspace: Keyspace<'a>,
    /// Whether other workers compete for these locks.
    is_shared: bool,
    guard: LeaseGuard<'a>,
}

impl Node {
    /// Creates the service of a worker. Must be called on this worker. `controls` are shared by all of them.
    pub fn new(
        store: Arc<Store>,
        controls: &Arc<Controls>,
        server: &Arc<Server>,
        worker: usize,
    ) -> Self {
        following::tell_clients(server);
        let relay = |local| Relay::new(local, controls, server, worker);
        Node {
            store,
            member: Member::of(server.local(), worker),
            relay: server.member().map(relay),
            server: server.clone(),
            walks: Arc::new(Semaphore::new(walk::WALKS_MAX)),
            full_at: Cell::new(0),
        }
    }

    /// Returns whether one worker serves all connections, so that no other worker needs the shards that a batch locks.
    /// This may change at any time.
    fn is_alone(&self) -> bool {
        self.server.workers_in_use() == 1
    }

    /// Returns whether a request runs a script, which may use any key.
    fn is_script(found: Found) -> bool {
        found.row.lock == Lock::All && found.row.run.runs.is_some()
    }

    /// Switches to a request if the batch has locked the shards that it needs. Returns whether it has.
    #[inline(always)]
    fn turn_to(
        held: &mut Keyspace<'_>,
        (found, args, route_key): Request<'_>,
        db: u8,
        now: u64,
    ) -> bool {
        if found.is_single_key && held.holds(route_key) {
            held.turn_to(db, now, args.at(1), route_key);
            return true;
        }
        if matches!(found.row.lock, Lock::None | Lock::Queue) {
            held.turn_to_none(db, now);
            return true;
        }
        let is_good = Self::is_script(found) && held.turn_to_script(db, now, route_key);
        if let Some(key) = args.get(3).filter(|_| is_good && route_key != 0) {
            held.set_key(key, route_key);
        }
        is_good
    }

    /// Locks what a request needs, instead of what the batch has locked.
    ///
    /// # Errors
    ///
    /// As [`Node::lock`].
    fn lock_instead<'a>(
        &'a self,
        held: &mut Keyspace<'a>,
        (found, args, route_key): Request<'_>,
        db: u8,
        now: u64,
    ) -> Result<(), Error> {
        held.release();
        if !found.is_single_key {
            *held = self.lock(found, *args, route_key, db, now)?;
            return Ok(());
        }
        let locked = held.lock(Wanted::of_key(route_key));
        held.turn_to(db, now, args.at(1), route_key);
        locked.map_err(|Busy| self.server.scripts.running.busy())
    }

    /// Makes room for a request whose shards are locked. A lock holder cannot wait for other shards, so if any were
    /// skipped, this unlocks, evicts from them, and locks again. If that was in vain, the worker does not repeat it in the
    /// same millisecond: a full node may have to refuse very many writes.
    ///
    /// # Errors
    ///
    /// Out of memory, or as [`Node::lock`]. The shards may be unlocked then.
    fn make_room<'a>(
        &'a self,
        held: &mut Keyspace<'a>,
        request: Request<'_>,
        db: u8,
        now: u64,
    ) -> Result<(), Error> {
        let (spec, args) = (&request.0.row.spec, *request.1);
        match command::make_room(held, spec, args) {
            Err(store::Error::OutOfMemory) if held.has_skipped && self.full_at.get() != now => {
                held.release();
                let room = self.store.lock_none(db, now).make_room(stored_bytes(spec, args));
                room.inspect_err(|_| self.full_at.set(now))?;
                self.lock_instead(held, request, db, now)?;
                Ok(command::make_room(held, spec, args)?)
            }
            room => Ok(room?),
        }
    }

    /// Locks the part of the store that a command needs.
    ///
    /// # Errors
    ///
    /// A script that has been running for too long holds the locks.
    fn lock(
        &self,
        found: Found,
        args: Args<'_>,
        route_key: u64,
        db: u8,
        now: u64,
    ) -> Result<Keyspace<'_>, Error> {
        let locked = match found.row.lock {
            Lock::None | Lock::Queue => Ok(self.store.lock_none(db, now)),
            Lock::Each => self.store.request_each(db, now),
            _ if Self::is_script(found) => {
                self.store.request(Wanted::of_script(route_key), db, now)
            }
            Lock::All => self.store.request_all(db, now),
            Lock::Keys => {
                let positions = found.row.keys.positions(args);
                prefetch::lock_keys(&self.store, positions.map(|at| args.at(at)), db, now)
            }
        };
        locked.map_err(|Busy| self.server.scripts.running.busy())
    }
}

/// Estimates how many bytes each command of a transaction will write at most: the size of its arguments, and how much a
/// value may grow beyond that. Leaves out commands that need no memory.
fn write_sizes(
    server: &Server,
    session: &Session,
    queue: &Queue,
    keyspace: &mut Keyspace<'_>,
) -> SmallVec<[(usize, usize); 16]> {
    let mut predicted = PredictedSession { db: session.db(), proto: session.proto() };
    let mut sizes = SmallVec::new();
    for (found, args) in queued(queue) {
        if let Some(follow) = found.row.run.follow {
            follow(server, args, &mut predicted);
        }
        if found.row.has(flag::DENYOOM) {
            keyspace.db = predicted.db;
            let growth = found.row.run.growth.map_or(0, |growth| growth(server, keyspace, args));
            sizes.push((stored_bytes(&found.row.spec, args), growth));
        }
    }
    sizes
}

/// Runs the handler of a request whose shards are locked, and serves or notifies the clients that it concerns.
#[inline(always)]
fn run(call: &mut Call<'_>, keyspace: &mut Keyspace<'_>, found: Found, args: Args<'_>) -> Outcome {
    let (server, session) = (call.server, &mut *call.session);
    let mut replies = call.replies.borrow_mut();
    let reply = &mut Reply::new(replies.writer(), session.proto());
    keyspace.is_quiet = session.is_quiet;
    following::begin(session, keyspace);
    let result = (found.row.run.handler)(&mut Context { server, session, keyspace }, args, reply);
    if !server.waiters.is_empty() && !session.is_import {
        blocking::serve(server, session, keyspace, [(found, args)].into_iter());
    } else if !session.written.is_empty() {
        // Those who were waiting when the script wrote have left.
        session.written.clear();
    }
    if session.caching.is_some() {
        session.note_read(keyspace, &found.row.spec, args);
    }
    following::finish(server, keyspace);
    drop(replies);
    let Err(error) = result else { return Outcome::Done { failed: false } };
    // A handler that runs out of memory has changed nothing, so the request counts as refused. A script may have
    // changed something.
    let is_refused = error == Error::OOM && found.row.run.runs.is_none();
    let outcome = call.refuse(error);
    if is_refused { Outcome::Refused } else { outcome }
}

impl Service for Node {
    const USAGE: Usage = Usage::Keep;

    type Held<'a> = Held<'a>;

    /// Returns the hash of the first key, or 0 if there is none.
    fn route_key(&self, found: Found, args: Args<'_>) -> u64 {
        let key = if found.is_single_key { args.get(1) } else { found.row.keys.first(args) };
        key.map_or(0, |key| self.store.hash(key))
    }

    #[inline(always)]
    fn begin_batch(&self) -> Held<'_> {
        let keyspace = self.store.lock_none(0, 0);
        Held { keyspace, is_shared: !self.is_alone(), guard: LeaseGuard::default() }
    }

    fn hold<'a>(&'a self, held: &mut Held<'a>, batch: impl Iterator<Item = (Found, u64)> + Clone) {
        // With several workers, a longer batch would block the others for too long, so each request locks its own
        // shards.
        let is_single = batch.size_hint().1 == Some(1);
        let locks = !held.is_shared || is_single;
        let mut wanted = Wanted::default();
        for (found, route_key) in batch.clone().filter(|_| locks) {
            if found.is_single_key {
                wanted.add_key(route_key);
            } else if Self::is_script(found) {
                wanted.add_script(route_key);
            }
        }
        // If the shards are busy, each request tries to lock its own.
        held.keyspace.lock(wanted).ok();
        // Often many requests in a row are for the same key. 0 stands for no key.
        let mut last = 0;
        let is_next = move |&key: &u64| std::mem::replace(&mut last, key) != key && key != 0;
        let keys = batch.map(|(_, route_key)| route_key).filter(is_next);
        if locks {
            prefetch::keys(keys, is_single, |key, what| held.keyspace.prefetch(key, what));
        } else {
            prefetch::keys(keys, is_single, |key, what| self.store.prefetch(key, what));
        }
    }

    fn prefetch_elements<'r>(
        &self,
        held: &Held<'_>,
        (found, route_key): (Found, u64),
        requests: impl Iterator<Item = Args<'r>>,
    ) {
        prefetch::elements(&held.keyspace, found, route_key, requests);
    }

    #[inline(never)]
    fn execute<'a>(
        &'a self,
        Held { keyspace, is_shared, guard }: &mut Held<'a>,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        route_key: u64,
    ) -> Outcome {
        if let Some(member) = &self.member {
            let admitted = if found.is_single_key {
                member.admit_slot(guard, call.session, self.store.slot(route_key, args.at(1)))
            } else {
                if found.row.group == Group::Pubsub
                    && let Some(relay) = &self.relay
                    && let Some(outcome) = relay.execute(call, found, args)
                {
                    return outcome;
                }
                member.admit(guard, call.session, found, args)
            };
            if let Err(error) = admitted {
                return call.turn_away(error);
            }
        }
        let (server, now) = (call.server, call.now);
        call.session.client.note_command(found.id);
        if let Some(start) = found.row.run.walk {
            keyspace.release();
            return self.walk(call, found, args, start);
        }
        if found.row.run.wait.is_some() {
            keyspace.release();
            return self.execute_or_wait(call, found, args, route_key);
        }
        let (request, db) = ((found, &args, route_key), call.session.db());
        let is_held = Self::turn_to(keyspace, request, db, now);
        if !is_held && let Err(error) = self.lock_instead(keyspace, request, db, now) {
            return call.turn_away(error);
        }
        let room = || self.make_room(keyspace, request, db, now);
        let outcome = if found.row.has(flag::DENYOOM)
            && let Err(error) = server.timed(Event::EvictionCycle, room)
        {
            call.refuse(error);
            Outcome::Refused
        } else {
            run(call, keyspace, found, args)
        };
        if *is_shared || !is_held {
            keyspace.release();
        }
        outcome
    }

    fn execute_queue<'a>(
        &'a self,
        Held { keyspace: held, guard, .. }: &mut Held<'a>,
        call: &mut Call<'_>,
        queue: Queue,
    ) -> Outcome {
        if let Some(member) = &self.member
            && let Err(error) = member.admit_all(guard, call.session, queued(&queue))
        {
            return call.turn_away(error);
        }
        let (server, now, stats) = (call.server, call.now, call.stats);
        held.release();
        let db = call.session.db();
        let watching = call.session.watching.take();
        let locked = if queued(&queue).any(|(found, _)| found.row.lock.is_whole()) {
            self.store.request_all(db, now)
        } else {
            let keys = queued(&queue).flat_map(|(found, args)| {
                found.row.keys.positions(args).map(move |at| args.at(at))
            });
            let watched = watching.iter().flat_map(|watching| &watching.keys);
            self.store.request_keys(db, now, keys.chain(watched.map(|(_, key)| key.as_slice())))
        };
        let Ok(mut keyspace) = locked else {
            return call.turn_away(server.scripts.running.busy().aborting_exec());
        };
        // This comes first, as it may evict a watched key.
        let sizes = write_sizes(server, call.session, &queue, &mut keyspace);
        if !sizes.is_empty() {
            let room = || keyspace.make_room_for_all(sizes.into_iter());
            if let Err(error) = server.timed(Event::EvictionCycle, room) {
                return call.turn_away(Error::from(error).aborting_exec());
            }
        }
        keyspace.defer_eviction();
        if let Some(Watching { watch, keys, .. }) = watching.as_deref() {
            for (db, key) in keys {
                // An expired key counts as changed. If it has not been removed yet, this removes it.
                keyspace.db = *db;
                keyspace.contains(key);
            }
            keyspace.db = db;
            if watch.is_touched() {
                return call.answer(|_, reply| {
                    reply.null_array();
                    Ok(())
                });
            }
        }
        call.answer(|session, reply| {
            let first = reply.out.len();
            reply.array(queue.commands.len());
            // One of the commands may be CLIENT TRACKING.
            keyspace.set_writer(session.client.id);
            let mut context = Context { server, session, keyspace: &mut keyspace };
            let mut start = Timestamp::now();
            for (found, args) in queued(&queue) {
                // A short queue may ask for a large value any number of times. SELECT and HELLO must be executed: on a
                // coordinator's link, they also apply to the requests of other clients.
                if reply.out.len() - first > REPEATED_BYTES_MAX && !found.row.has(flag::CONNECTION)
                {
                    reply.error(&NOT_EXECUTED);
                    stats.error(NOT_EXECUTED.code());
                    stats.rejected(found.id);
                    continue;
                }
                context.keyspace.db = context.session.db();
                context.keyspace.is_quiet = context.session.is_quiet;
                // The transaction was admitted as a whole, so none of its commands is refused any more, even if its
                // result is large, or if another worker or a queued CONFIG SET has reduced the available memory
                // meanwhile. A script is refused by itself, before its first write.
                context.keyspace.admits_all = found.row.has(flag::DENYOOM);
                if context.keyspace.admits_all {
                    context.keyspace.make_room(stored_bytes(&found.row.spec, args)).ok();
                }
                let mut result = Ok(());
                match blocking::is_behind_notified(&mut context, found, args) {
                    true => reply.null_array(),
                    false => result = (found.row.run.handler)(&mut context, args, reply),
                }
                context.session.note_read(context.keyspace, &found.row.spec, args);
                if let Err(error) = &result {
                    reply.error(error);
                    if !std::mem::take(&mut context.session.error_counted) {
                        stats.error(error.code());
                    }
                }
                let end = Timestamp::now();
                let ns = end.ns_since(start);
                stats.executed(found.id, 1, ns, result.is_err().into());
                server.note_slow(ns, found.id, args, &context.session.client);
                server.show(context.session, found.row, args);
                start = end;
            }
            let Context { session, keyspace, .. } = context;
            if !server.waiters.is_empty() {
                blocking::serve(server, session, keyspace, queued(&queue));
            } else {
                session.written.clear();
            }
            server.timed(Event::EvictionCycle, || keyspace.resume_eviction());
            following::finish(server, keyspace);
            Ok(())
        })
    }

    fn admit<'a>(
        &'a self,
        held: &mut Held<'a>,
        call: &Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Result<(), Error> {
        // A coordinator reads only the reply to EXEC. If a command were refused here, that reply would not contain the
        // reason.
        if let Some(member) = &self.member
            && !call.session.is_internal()
        {
            member.check(&mut held.guard, call.session, std::iter::once((found, args)))?;
        }
        let (budget, may_write) = (&self.store.budget, found.row.has(flag::DENYOOM));
        // The queue of a coordinator takes memory only briefly, because EXEC arrives together with it.
        if !may_write && call.session.is_coordinator() {
            return Ok(());
        }
        // As in Redis, no command at all is queued while more memory is used than allowed.
        let bytes = if may_write { args.payload_len() } else { 0 };
        let full = budget.policy() == Policy::NoEviction && budget.excess(bytes) > 0;
        if full {
            // Eviction cannot use shards that the batch has locked.
            held.keyspace.release();
            self.store.lock_none(0, call.now).free_room(bytes)?;
        }
        Ok(())
    }

    fn may_reply(&self, held: &Held<'_>) -> bool {
        held.guard.may_reply()
    }
}
