//! Clients that block on keys. A request is tried first, and blocks its client if there is nothing for it.
//!
//! The client that writes a key serves the requests that are blocked on it, before anybody else can lock the key. It
//! locks their other keys, such as the target of BLMOVE, but cannot wait for them: if another worker holds one, the
//! request is told to retry by itself.

use super::member::{LeaseGuard, Member};
use super::{Node, locked};
use crate::command::{
    Actor, Context, Found, Group, Waits, all, entry_after, flag, group_name, settle,
};
use crate::resp::{Args, ArgsBuf, Error, Output, Proto, Reply, is_nothing};
use crate::server::{Call, Outcome, Replies, Server, Session, sleep};
use crate::state::{Awaited, BlockingRequest, Ended, Need, Position, Request, Waiter};
use crate::stats::{Timestamp, WorkerStats};
use crate::store::{Keyspace, Store};
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

/// Initial room for a reply, in bytes.
const REPLY_BYTES: usize = 256;

/// Executes a request whose keys are locked. Returns `None` if there is nothing for it.
fn attempt(
    cx: &mut Context<'_, '_>,
    actor: Actor,
    (found, args, proto): (Found, Args<'_>, Proto),
) -> Result<Option<Output>, Error> {
    let mut output = Output::with_capacity(REPLY_BYTES);
    cx.execute_as(actor, found, args, &mut Reply::new(&mut output, proto))?;
    output.share();
    Ok(Some(output).filter(|output| !is_nothing(output.front())))
}

fn error_reply(error: &Error, proto: Proto) -> Output {
    let mut output = Output::default();
    Reply::new(&mut output, proto).error(error);
    output
}

/// Returns whether a request reads a stream by a consumer group, which may no longer exist when the request is retried.
fn is_by_group(found: Found) -> bool {
    found.row.group == Group::Stream && found.row.has(flag::WRITE)
}

/// Returns the command of a blocked request.
fn command_of(blocked: &Request) -> Found {
    &all()[usize::from(blocked.command)]
}

/// Adds a request to the queues of its keys, which must be locked. Returns its positions.
fn enqueue(server: &Server, blocked: &Arc<Request>, db: u8) -> Box<[Position]> {
    let (found, request) = (command_of(blocked), &blocked.request);
    let need = match Some(request.args()).filter(|_| is_by_group(found)).and_then(group_name) {
        Some(name) => Need::Group(name.into()),
        None => Need::Elements(found.row.group.kind()),
    };
    let add = |number| {
        let waiter = Waiter::Request(blocked.clone(), number as u32);
        server.waiters.add(request.key(number), db, need.clone(), waiter)
    };
    request.numbers().map(add).collect()
}

/// Retries a blocked request. If the key has a value of another type, the request stays blocked, except for XREADGROUP:
/// its group is gone. If the type is right, an error is the reply, for example if the target of BLMOVE has another type.
///
/// A tracking client reads the keys once more: the write that serves it has ended the tracking of its first read.
fn retry(cx: &mut Context<'_, '_>, blocked: &Request, args: Args<'_>) -> Option<Output> {
    let (found, proto) = (command_of(blocked), blocked.proto);
    if let Err(error) = cx.server.reauthorize(&blocked.client, found.id, blocked.request.args()) {
        blocked.client.note_served();
        return Some(error_reply(&error, proto));
    }
    let (_, is_quiet) = blocked.client.mode();
    let actor = Actor { db: cx.keyspace.db, is_quiet, writer: 0, reader: blocked.reader };
    let reply = match attempt(cx, actor, (found, args, proto)) {
        Err(error) if is_by_group(found) => error_reply(&error, proto),
        Err(error) => {
            let key = found.row.keys.first(args)?;
            let has_come = cx.keyspace.elements(key, found.row.group.kind()) > 0;
            has_come.then(|| error_reply(&error, proto))?
        }
        Ok(reply) => reply?,
    };
    blocked.client.note_served();
    Some(reply)
}

/// Returns what a request would block on, if it pops elements and other clients are blocked.
fn competes(server: &Server, found: Found, args: Args<'_>) -> Option<BlockingRequest> {
    let may = !server.waiters.is_empty() && found.row.group != Group::Stream;
    Some(found.row.run.wait.filter(|_| may)?(args).ok()??.request)
}

/// Returns whether a command of a transaction is the first attempt of a coordinator's client, and other clients have been
/// notified of all elements. It must get nothing then, or it could overtake them forever.
pub(super) fn is_behind_notified(cx: &mut Context<'_, '_>, found: Found, args: Args<'_>) -> bool {
    let Some(request) = competes(cx.server, found, args) else { return false };
    if !request.is_first_attempt() || !cx.session.is_coordinator() {
        return false;
    }
    let (key, kind) = (request.key(0), found.row.group.kind());
    let elements = cx.keyspace.elements(key, kind);
    elements > 0 && cx.server.waiters.is_promised(key, cx.keyspace.db, kind, elements)
}

/// Returns whether a new request must wait although its key has an element: that is for a request which was told to retry,
/// and which then serves those behind it.
fn is_behind_retry(
    server: &Server,
    keyspace: &mut Keyspace<'_>,
    found: Found,
    args: Args<'_>,
) -> bool {
    let kind = found.row.group.kind();
    let Some(key) = found.row.keys.first(args).filter(|_| !server.waiters.is_empty()) else {
        return false;
    };
    let first = (keyspace.elements(key, kind) == 1).then(|| server.waiters.next(key, None));
    let Some(Some((position, Waiter::Request(first, _)))) = first else { return false };
    let is_ahead = position.db() == keyspace.db && *position.need() == Need::Elements(kind);
    let retries = needs_others(&first) && first.ticket.is_waiting() && !first.client.is_killed();
    // A request with further keys might have to take an element of those.
    is_ahead && retries && competes(server, found, args).is_some_and(|new| new.numbers().len() == 1)
}

/// Returns whether a request needs more keys than those on which it is blocked.
fn needs_others(blocked: &Request) -> bool {
    let request = &blocked.request;
    command_of(blocked).row.keys.positions(request.args()).count() > request.numbers().len()
}

impl Node {
    /// Executes a command that may block its client.
    pub(super) fn execute_or_wait(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        route_key: u64,
    ) -> Outcome {
        let (server, proto, db) = (call.server, call.session.proto(), call.session.db());
        let mut keyspace = match self.lock(found, args, route_key, db, call.now) {
            Ok(keyspace) => keyspace,
            Err(busy) => return call.reject_request(busy),
        };
        if found.row.has(flag::DENYOOM)
            && let Err(error) =
                self.make_room(&mut keyspace, (found, &args, route_key), db, call.now)
        {
            return call.reject_request(error);
        }
        if server.ledger.is_in_use()
            && let Some(outcome) = locked::postpone(&self.server, call, found, args)
        {
            return outcome;
        }
        let actor @ Actor { reader, .. } = Actor::of(call.session, found.row);
        let mut cx = Context::new(server, call.session, &mut keyspace);
        let attempted = match is_behind_retry(server, cx.keyspace, found, args) {
            true => Ok(None),
            false => attempt(&mut cx, actor, (found, args, proto)),
        };
        if let Ok(Some(_)) = attempted {
            cx.signal_keys(found.row, args);
        }
        finish(&mut cx);
        let reply = match attempted {
            Ok(Some(mut reply)) => {
                drop(keyspace);
                return call.answer(|_, out| {
                    out.append(&mut reply);
                    Ok(())
                });
            }
            Ok(None) => None,
            Err(error) => Some(error),
        };
        let waits = found.row.run.wait.and_then(|wait| wait(args).ok()?);
        let Some(Waits { timeout, mut request }) = waits.filter(|_| reply.is_none()) else {
            drop(keyspace);
            return match reply {
                Some(error) => call.refuse(error),
                // The request does not ask to block, such as XREAD without BLOCK.
                None => call.answer(|_, out| {
                    out.null_array();
                    Ok(())
                }),
            };
        };
        if found.row.group == Group::Stream {
            request = settle(&mut keyspace, request);
        }
        let (client, ticket) = (call.session.client.clone(), Arc::default());
        let blocked =
            Arc::new(Request { client, ticket, command: found.id, request, proto, reader });
        let positions = enqueue(server, &blocked, db);
        drop(keyspace);
        if let Some(member) = &self.member {
            member.forget_link(call.session.client.id);
        }
        server.block(&blocked.client, &blocked.ticket);
        let held = args.payload_len() + Waits::KEY_BYTES * positions.len();
        let waiting = Waiting {
            store: self.store.clone(),
            server: self.server.clone(),
            member: self.member.clone(),
            stats: call.stats.clone(),
            blocked,
            positions,
            db,
            replies: Rc::downgrade(call.replies),
            is_internal: call.session.is_internal(),
            place: call.replies.borrow_mut().reserve(held, false),
            ends_at: timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
            first_ns: Timestamp::now().ns_since(call.started),
        };
        // A method that takes `self` by value would keep two copies of it.
        tokio::task::spawn_local(async move { waiting.finish().await });
        Outcome::UnderWay
    }
}

/// Returns what to execute for a blocked request after its key with this number was written, or `None` if that stream
/// has nothing for it. Like a request that did not block, one for streams reads all that have something, except those
/// that another worker has locked.
fn reduce<'r>(
    blocked: &'r Request,
    written: usize,
    need: &Need,
    keyspace: &mut Keyspace<'_>,
) -> Option<Cow<'r, ArgsBuf>> {
    let request = &blocked.request;
    if command_of(blocked).row.group != Group::Stream {
        return Some(request.for_key(written));
    }
    let mut has_news = |&number: &usize| {
        let awaited = match need {
            Need::Group(name) => Some(Awaited::Group(name.clone())),
            _ => entry_after(request.id(number)),
        };
        let key = request.key(number);
        keyspace.try_include(key) && awaited.is_some_and(|one| one.clients(keyspace, key) > 0)
    };
    if !has_news(&written) {
        return None;
    }
    let streams = request.numbers().filter(|number| *number == written || has_news(number));
    Some(Cow::Owned(request.for_keys(&streams.collect::<Vec<_>>())))
}

/// Ends a request while its keys are still locked: serves blocked clients, and sends invalidations.
#[inline(always)]
pub(super) fn finish(cx: &mut Context<'_, '_>) {
    cx.keyspace.set_writer(0);
    if !cx.ready.is_empty() {
        serve(cx);
    }
    cx.server.tracking.send_invalidations();
}

/// Serves the requests that are blocked on ready keys, in order of arrival.
pub(super) fn serve(cx: &mut Context<'_, '_>) {
    let (server, db) = (cx.server, cx.keyspace.db);
    let mut ready = VecDeque::from(std::mem::take(&mut cx.ready));
    // The following changes are made for other clients.
    cx.keyspace.set_writer(0);
    while let Some(key) = ready.pop_front() {
        let mut last = None;
        while let Some((position, waiter)) = server.waiters.next(&key, last.as_ref()) {
            let keyspace = &mut *cx.keyspace;
            keyspace.db = position.db();
            let elements = match position.need() {
                Need::Elements(kind) => keyspace.elements(&key, *kind),
                Need::Notice(awaited) => awaited.clients(keyspace, &key),
                Need::Group(name) => Awaited::Group(name.clone()).clients(keyspace, &key),
            };
            let (waiter, number) = match waiter {
                Waiter::Request(request, _) if request.client.is_killed() => {
                    // Its connection is about to close, so an element would be lost.
                    last = Some(position);
                    continue;
                }
                Waiter::Request(request, _) if !request.ticket.is_waiting() => {
                    // It has ended, for instance at another key, but its task has not run yet.
                    server.waiters.remove(&position);
                    last = Some(position);
                    continue;
                }
                Waiter::Request(request, number) if elements > 0 => (request, number as usize),
                _ => {
                    if matches!(position.need(), Need::Notice(_)) {
                        server.waiters.offer(&position, elements);
                    }
                    last = Some(position.behind_same_interest());
                    continue;
                }
            };
            let Some(reduced) = reduce(&waiter, number, position.need(), keyspace) else {
                last = Some(position);
                continue;
            };
            let (found, args) = (command_of(&waiter), reduced.args());
            // On a node of a cluster, all keys of a blocked request are in one slot, so the fence has admitted them.
            if !found.row.keys.positions(args).all(|at| keyspace.try_include(args.at(at))) {
                // The requests behind it are served after its retry.
                waiter.ticket.call();
                break;
            }
            let served = waiter.ticket.serve(|| retry(cx, &waiter, args));
            if served {
                server.waiters.remove(&position);
            }
            // Reading a stream adds nothing to the others.
            if served && found.row.group != Group::Stream {
                let others = found.row.keys.positions(args).map(|at| args.at(at));
                ready.extend(others.filter(|other| **other != *key).map(<[u8]>::to_vec));
            }
            last = Some(position);
        }
    }
    cx.keyspace.db = db;
}

/// A blocked request.
struct Waiting {
    store: Arc<Store>,
    server: Arc<Server>,
    member: Option<Member>,
    stats: Arc<WorkerStats>,
    blocked: Arc<Request>,
    /// Its positions in the queues of its keys.
    positions: Box<[Position]>,
    db: u8,
    /// Whether the client is a coordinator of the cluster, which may use several slots together.
    is_internal: bool,
    /// Can no longer be upgraded when the connection is closed.
    replies: Weak<RefCell<Replies>>,
    place: u64,
    ends_at: Option<Instant>,
    /// The duration of the first attempt.
    first_ns: u64,
}

impl Waiting {
    async fn finish(&self) {
        let Request { client, ticket, command, request, proto, .. } = &*self.blocked;
        let ended = loop {
            match ticket.wait(self.ends_at, sleep).await {
                Ended::TryAgain => self.try_again(),
                ended => break ended,
            }
        };
        let is_served = matches!(ended, Ended::Served(_));
        let mut output = Output::default();
        let reply = &mut Reply::new(&mut output, *proto);
        match ended {
            Ended::Served(served) => output = served,
            Ended::TimedOut | Ended::Unblocked { with_error: false } => reply.null_array(),
            Ended::Unblocked { with_error: true } => reply.error(&Error::UNBLOCKED),
            Ended::Left => client.close_unanswered(),
            Ended::TryAgain => {}
        }
        // Whoever serves a request removes it from the queue of that key.
        if !is_served || self.positions.len() > 1 {
            self.leave_queues();
        }
        if !is_served && needs_others(&self.blocked) {
            // It may have been told to retry without having done so. Requests behind it depend on this retry.
            self.try_again();
        }
        client.wait_with(None);
        let reply = output.front();
        let error =
            reply.strip_prefix(b"-").and_then(|text| text.split(|&byte| byte == b' ').next());
        if let Some(code) = error {
            self.stats.error(&String::from_utf8_lossy(code));
        }
        // As in Redis, the time between the attempts does not count.
        let ns = self.first_ns + ticket.spent_ns();
        self.stats.executed(*command, 1, ns, error.is_some().into());
        if self.server.may_be_slow(ns) {
            self.server.note_slow(ns, *command, request.args(), client);
        }
        if let Some(replies) = self.replies.upgrade() {
            replies.borrow_mut().fill_from(self.place, &mut output);
        }
    }

    /// Removes the request from the queues of its keys, if it is still there.
    fn leave_queues(&self) {
        self.positions.iter().for_each(|position| self.server.waiters.remove(position));
    }

    /// Locks all keys of the request and retries it, if it is still blocked. Then serves the requests behind it. If the
    /// node does not serve the keys any more, the reply is the error for that, such as MOVED.
    fn try_again(&self) {
        let Request { client, ticket, request, proto, .. } = &*self.blocked;
        let (found, args) = (command_of(&self.blocked), request.args());
        let now = self.server.wall.ms(Timestamp::now());
        let mut session = Session::new(client.clone(), &self.server);
        if self.is_internal {
            session.stand_in(true);
        }
        let mut guard = LeaseGuard::default();
        if let Some(member) = &self.member
            && let Err(error) = member.admit(&mut guard, &session, found, args)
        {
            ticket.serve(|| Some(error_reply(&error, *proto)));
            self.leave_queues();
            // Requests behind it depend on this retry.
            if needs_others(&self.blocked)
                && let Some((_, Waiter::Request(next, _))) =
                    self.server.waiters.next(request.key(0), None)
            {
                next.ticket.call();
            }
            return;
        }
        let keys = found.row.keys.positions(args).map(|at| args.at(at));
        let mut keyspace = self.store.lock_keys(self.db, now, keys);
        let mut cx = Context::new(&self.server, &mut session, &mut keyspace);
        if !client.is_killed() && ticket.serve(|| retry(&mut cx, &self.blocked, args)) {
            // The next write must not leave its element to this request, which does not retry any more.
            self.leave_queues();
        }
        cx.signal_keys(found.row, args);
        finish(&mut cx);
    }
}

#[cfg(test)]
mod tests;
