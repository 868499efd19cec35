//! Executes a transaction (EXEC) on a node.

use super::recording::Recording;
use super::{blocking, cold, locked};
use crate::cluster::slot_of;
use crate::command::cold::ColdChanges;
use crate::command::{
    self, Context, Found, PredictedSession, REPEATED_BYTES_MAX, adds_elements, flag, freed_bytes,
    hand_back, queued, stored_bytes,
};
use crate::resp::{Args, Error, Output, Reply};
use crate::server::{Call, Outcome, Queue, Server};
use crate::spec::{Group, Spec};
use crate::state::transactions::ledger::{Slots, Uses};
use crate::state::{NodeHandle, Watching};
use crate::stats::{Event, Timestamp, WorkerStats};
use crate::store::{self, Bound, Keyspace};
use smallvec::SmallVec;
use std::collections::HashMap;

/// Replaces a reply for which the reply to a transaction has no room.
pub(super) const REPLY_DROPPED: Error = Error::new(
    "ERR the replies of this transaction are larger than maxmemory-clients or 1 GB; its writes were executed",
);

/// A reply of up to this many bytes is kept however large the others of its transaction are.
pub(super) const SHORT_BYTES_MAX: usize = 256;

/// Locks the keys of a transaction and executes it, unless a watched key has changed. No shard may be locked yet.
pub(super) fn execute(node: &NodeHandle, call: &mut Call<'_>, queue: &Queue) -> Outcome {
    let (server, store) = (&*node.server, &*node.store);
    let (now, stats) = (call.now, call.stats);
    let db = call.session.db();
    let watching = call.session.watching.take();
    // A round of the log must not end between a change of functions and those of keys.
    let is_whole = |(found, _): (Found, _)| {
        found.row.lock.is_whole()
            || found.row.group == Group::Scripting && found.row.has(flag::WRITE)
    };
    let recording =
        Recording::begin(call, || queued(queue).any(|(found, _)| found.row.has_effects()));
    // Nor between a message and its completion record.
    let has_no_keys = || queued(queue).all(|(found, _)| found.row.keys.is_none());
    let locked = if queued(queue).any(is_whole) || recording.is_some() && has_no_keys() {
        store.request_all(db, now)
    } else {
        let keys = queued(queue)
            .flat_map(|(found, args)| found.row.keys.positions(args).map(move |at| args.at(at)));
        let watched = watching.iter().flat_map(|watching| &watching.keys);
        store.request_keys(db, now, keys.chain(watched.map(|(_, key)| key.as_slice())))
    };
    let Ok(mut keyspace) = locked else {
        return call.reject_request(server.scripts.running.busy().aborting_exec());
    };
    if node.ledger.is_in_use() {
        let (slots, uses) =
            (|| slots_of(queue, watching.as_deref()), uses_of(node, queue, watching.as_deref()));
        match locked::must_wait(node, call, slots, (uses, || false)) {
            Ok(false) => {}
            Ok(true) => {
                call.session.watching = watching;
                return Outcome::Wait;
            }
            Err(error) => return call.reject_request(error.aborting_exec()),
        }
    }
    let proto = call.session.proto();
    if store.tier.is_in_use() {
        let requests = with_databases(server, queue, PredictedSession { db, proto });
        match cold::must_all_wait(node, call, &mut keyspace, requests) {
            Ok(false) => {}
            Ok(true) => {
                call.session.watching = watching;
                return Outcome::Wait;
            }
            Err(error) => return call.reject_request(error.aborting_exec()),
        }
    }
    let requests = with_databases(server, queue, PredictedSession { db, proto });
    // This comes first, as it may evict a watched key.
    let room = || make_room(server, requests, &mut keyspace);
    if let Err(error) = server.timed(Event::EvictionCycle, room) {
        return call.reject_request(Error::from(error).aborting_exec());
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
    let outcome = call.answer(|session, reply| {
        let mut cx = Context::new(server, session, &mut keyspace);
        execute_each(&mut cx, queue, stats, reply);
        // Blocked clients get their elements before those can be evicted.
        blocking::serve(node, &mut cx);
        server.timed(Event::EvictionCycle, || cx.keyspace.resume_eviction());
        blocking::finish(node, &mut cx);
        Ok(())
    });
    recording.into_iter().for_each(|it| it.end(node, call));
    outcome
}

/// Returns the commands of a transaction, each with the database in which it will run.
fn with_databases<'a>(
    server: &Server,
    queue: &'a Queue,
    mut predicted: PredictedSession,
) -> impl Iterator<Item = (u8, (Found, Args<'a>))> + Clone {
    queued(queue).map(move |(found, args)| {
        if let Some(follow) = found.row.run.follow {
            follow(server, args, &mut predicted);
        }
        (predicted.db, (found, args))
    })
}

/// Returns the slots that a transaction must find unlocked. An empty one needs none: by it, a coordinator asks about
/// watched keys that it has locked.
fn slots_of(queue: &Queue, watching: Option<&Watching>) -> Slots {
    let watched = watching.iter().flat_map(|watching| &watching.keys);
    let watched = watched.filter(|_| !queue.commands.is_empty());
    let mut slots: Slots = watched.map(|(_, key)| slot_of(key)).collect();
    for (found, args) in queued(queue) {
        let is_script = found.row.run.runs.is_some();
        slots.add(&if is_script { Slots::All } else { locked::slots_of(found, args) });
    }
    slots
}

/// Does the same for the keys that it must find unmarked.
fn uses_of(node: &NodeHandle, queue: &Queue, watching: Option<&Watching>) -> Uses {
    if queued(queue).any(|(found, _)| found.row.run.runs.is_some()) {
        return Uses::Slots(Slots::All);
    }
    let mut uses = locked::uses_of(node, queued(queue));
    if let (Uses::Keys(keys), Some(watching)) = (&mut uses, watching) {
        keys.extend(watching.keys.iter().map(|(_, key)| (node.store.hash(key), false)));
    }
    uses
}

/// Executes the queued commands, and replies with the array of their replies.
fn execute_each(
    cx: &mut Context<'_, '_>,
    queue: &Queue,
    stats: &WorkerStats,
    reply: &mut Reply<'_>,
) {
    let first = reply.out.len();
    reply.array(queue.commands.len());
    let mut start = Timestamp::now();
    let mut cold =
        cx.keyspace.store().filter(|it| it.tier.is_in_use()).map(|_| ColdChanges::default());
    for (found, args) in queued(queue) {
        // A short queue may ask for a large value any number of times. Only reads are left out then, since a transaction
        // must run whole. Commands of the connection, such as the SELECT and HELLO of a coordinator, keep their replies.
        let is_full =
            reply.out.len() - first > REPEATED_BYTES_MAX && found.row.group != Group::Connection;
        if is_full && found.row.has(flag::READONLY) && !found.row.has_effects() {
            reply.error(&REPLY_DROPPED);
            stats.error(REPLY_DROPPED.code());
            stats.rejected(found.id);
            continue;
        }
        let earlier = is_full.then(|| std::mem::take(reply.out));
        cx.keyspace.db = cx.session.db();
        // The transaction was admitted as a whole, so none of its commands is refused any more, even if its result is
        // large, or if another worker or a queued CONFIG SET has reduced the available memory meanwhile. A script is
        // refused by itself, before its first write.
        cx.keyspace.admits_all = found.row.has(flag::DENYOOM);
        if cx.keyspace.admits_all {
            command::make_room(cx.server, cx.keyspace, found.row, args).ok();
        }
        let request = (cx.session.db(), &found.row.spec, args);
        let prepared = cold.as_mut().map_or(Ok(()), |cold| cold.prepare(cx.keyspace, request));
        let result = if prepared.is_err() {
            prepared
        } else if blocking::is_behind_notified(cx, found, args) {
            cx.signal_keys(found.row, args);
            reply.null_array();
            Ok(())
        } else {
            cx.execute(found, args, reply)
        };
        if let Err(error) = &result {
            reply.error(error);
            if !std::mem::take(&mut cx.session.execution.error_counted) {
                stats.error(error.code());
            }
        }
        if let Some(earlier) = earlier {
            let mut own = std::mem::replace(reply.out, earlier);
            append_if_short(reply, &mut own);
        }
        let end = Timestamp::now();
        cx.record(Some(stats), (found, args), end.ns_since(start), result.is_err());
        cx.server.show(cx.session, found.row, args);
        start = end;
    }
    hand_back(cx.session, reply, first);
}

/// Adds the reply of a command to that of a transaction which has no room left.
pub(super) fn append_if_short(reply: &mut Reply<'_>, own: &mut Output) {
    if own.len() <= SHORT_BYTES_MAX { reply.append(own) } else { reply.error(&REPLY_DROPPED) }
}

/// Makes room for what the commands of a transaction will write at most: their arguments, and how much a value may grow
/// beyond those.
pub(super) fn make_room<'a>(
    server: &Server,
    requests: impl Iterator<Item = (u8, (Found, Args<'a>))>,
    keyspace: &mut Keyspace<'_>,
) -> Result<(), store::Error> {
    let mut sizes = SmallVec::<(usize, usize), 16>::new();
    let mut growth = keyspace.has_large_shard().then(Growth::new);
    // What trimming will have freed, and later writes have not taken.
    let mut spare = 0;
    // The requests of those sizes. Their keys are looked up only near the ceiling of exempt keys.
    let mut writes = SmallVec::<(u8, Found, Args<'a>), 16>::new();
    for (db, (found, args)) in requests {
        keyspace.db = db;
        if found.row.has(flag::DENYOOM) {
            let beyond = found.row.run.growth.map_or(0, |growth| growth(server, keyspace, args));
            let stored = stored_bytes(found.row, args);
            if spare < stored {
                spare = freed_bytes(server, keyspace, found.row, args);
            }
            if let Some(left) = spare.checked_sub(stored.saturating_add(beyond)) {
                spare = left;
                continue;
            }
            sizes.push((stored, beyond));
            writes.push((db, found, args));
        }
        // A script or a flush may shrink any collection.
        growth.take_if(|_| found.row.lock.is_whole() && !found.row.has(flag::READONLY));
        if let Some(growth) = growth.as_mut().filter(|_| found.row.has(flag::WRITE)) {
            check_growth(growth, keyspace, found.row, args)?;
        }
    }
    let bytes = sizes.iter().map(|(stored, beyond)| stored.saturating_add(*beyond));
    if keyspace.is_near_ceiling(bytes.clone().fold(0, usize::saturating_add)) {
        let (mut strictest, mut exempt_bytes) = (Bound::Limit, 0usize);
        for ((db, found, args), bytes) in writes.into_iter().zip(bytes) {
            keyspace.db = db;
            let bound = command::bound_of(keyspace, found.row, args);
            if bound != Bound::Limit {
                (strictest, exempt_bytes) =
                    (strictest.max(bound), exempt_bytes.saturating_add(bytes));
            }
        }
        keyspace.check_bound(strictest, exempt_bytes)?;
    }
    if sizes.is_empty() { Ok(()) } else { keyspace.make_room_for_all(sizes.into_iter()) }
}

/// The bytes that a transaction adds to each collection, by database and key; `None` once it may have shrunk.
type Growth<'a> = HashMap<(u8, &'a [u8]), Option<usize>>;

/// Checks that the next write of a transaction does not make its own collection too large for the memory.
fn check_growth<'a>(
    growth: &mut Growth<'a>,
    keyspace: &mut Keyspace<'_>,
    spec: &Spec,
    args: Args<'a>,
) -> Result<(), store::Error> {
    if !adds_elements(spec) {
        growth.extend(spec.keys.positions(args).map(|at| ((keyspace.db, args.at(at)), None)));
    } else if let Some(bytes) = growth.entry((keyspace.db, args.at(1))).or_insert(Some(0)) {
        *bytes += stored_bytes(spec, args);
        keyspace.check_growth(args.at(1), *bytes)?;
    }
    Ok(())
}
