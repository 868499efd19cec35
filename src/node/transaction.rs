//! Executes a transaction (EXEC) on a node.

use super::blocking;
use crate::command::{
    Context, PredictedSession, REPEATED_BYTES_MAX, check_growth, flag, queued, stored_bytes,
};
use crate::resp::{Error, Reply};
use crate::server::{Call, Outcome, Queue, Server, Session};
use crate::state::Watching;
use crate::stats::{Event, Timestamp, WorkerStats};
use crate::store::{self, Keyspace, Store};
use smallvec::SmallVec;

/// The error for the rest of a transaction whose reply has become too large.
const NOT_EXECUTED: Error = Error::new(
    "ERR not executed, because the replies to the previous commands take more than 1 GB",
);

/// Locks the keys of a transaction and executes it, unless a watched key has changed. No shard may be locked yet.
pub(super) fn execute(store: &Store, call: &mut Call<'_>, queue: &Queue) -> Outcome {
    let (server, now, stats) = (call.server, call.now, call.stats);
    let db = call.session.db();
    let watching = call.session.watching.take();
    let locked = if queued(queue).any(|(found, _)| found.row.lock.is_whole()) {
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
    // This comes first, as it may evict a watched key.
    let room = || make_room(server, call.session, queue, &mut keyspace);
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
    call.answer(|session, reply| {
        let mut cx = Context::new(server, session, &mut keyspace);
        execute_each(&mut cx, queue, stats, reply);
        // Blocked clients get their elements before those can be evicted.
        blocking::serve(&mut cx);
        server.timed(Event::EvictionCycle, || cx.keyspace.resume_eviction());
        blocking::finish(&mut cx);
        Ok(())
    })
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
    for (found, args) in queued(queue) {
        // A short queue may ask for a large value any number of times. SELECT and HELLO must be executed: on a
        // coordinator's link, they also apply to the requests of other clients.
        if reply.out.len() - first > REPEATED_BYTES_MAX && !found.row.has(flag::CONNECTION) {
            reply.error(&NOT_EXECUTED);
            stats.error(NOT_EXECUTED.code());
            stats.rejected(found.id);
            continue;
        }
        cx.keyspace.db = cx.session.db();
        // The transaction was admitted as a whole, so none of its commands is refused any more, even if its result is
        // large, or if another worker or a queued CONFIG SET has reduced the available memory meanwhile. A script is
        // refused by itself, before its first write.
        cx.keyspace.admits_all = found.row.has(flag::DENYOOM);
        if cx.keyspace.admits_all {
            cx.keyspace.make_room(stored_bytes(found.row, args)).ok();
        }
        let result = if blocking::is_behind_notified(cx, found, args) {
            cx.signal_keys(found.row, args);
            reply.null_array();
            Ok(())
        } else {
            cx.execute(found, args, reply)
        };
        if let Err(error) = &result {
            reply.error(error);
            if !std::mem::take(&mut cx.session.error_counted) {
                stats.error(error.code());
            }
        }
        let end = Timestamp::now();
        cx.record(Some(stats), (found, args), end.ns_since(start), result.is_err());
        cx.server.show(cx.session, found.row, args);
        start = end;
    }
}

/// Makes room for what the commands of a transaction will write at most: their arguments, and how much a value may grow
/// beyond those.
fn make_room(
    server: &Server,
    session: &Session,
    queue: &Queue,
    keyspace: &mut Keyspace<'_>,
) -> Result<(), store::Error> {
    let mut predicted = PredictedSession { db: session.db(), proto: session.proto() };
    let mut sizes = SmallVec::<[(usize, usize); 16]>::new();
    // After a DEL or an LTRIM, the size of a collection is not known any more.
    let (mut total, mut may_have_shrunk) = (0, false);
    for (found, args) in queued(queue) {
        if let Some(follow) = found.row.run.follow {
            follow(server, args, &mut predicted);
        }
        if !found.row.has(flag::DENYOOM) {
            may_have_shrunk |= found.row.has(flag::WRITE) || found.row.run.runs.is_some();
            continue;
        }
        keyspace.db = predicted.db;
        let bytes = stored_bytes(found.row, args);
        sizes
            .push((bytes, found.row.run.growth.map_or(0, |growth| growth(server, keyspace, args))));
        total += bytes;
        if !may_have_shrunk {
            check_growth(keyspace, found.row, args, total)?;
        }
    }
    if sizes.is_empty() { Ok(()) } else { keyspace.make_room_for_all(sizes.into_iter()) }
}
