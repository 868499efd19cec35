//! Clients that block on keys. A request is tried first, and blocks its client if there is nothing for it.
//!
//! The client that writes a key serves the requests that are blocked on it, before anybody else can lock the key. It
//! locks their other keys, such as the target of BLMOVE, but cannot wait for them: if another worker holds one, the
//! request is told to retry by itself.

use super::member::{LeaseGuard, Member};
use super::{Node, following};
use crate::command::{Context, Found, Group, Waits, all, entry_after, flag, group_name, settle};
use crate::resp::{Args, ArgsBuf, Error, Output, Proto, Reply, is_nothing};
use crate::server::{Call, Outcome, Replies, Server, Session, sleep};
use crate::state::{Awaited, Ended, Need, Place, Request, Waiter};
use crate::stats::{Timestamp, WorkerStats};
use crate::store::{Keyspace, Store};
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

const UNBLOCKED: Error = Error::new("UNBLOCKED client unblocked via CLIENT UNBLOCK");

/// Executes a request whose keys are locked. Returns `None` if there is nothing for it.
fn attempt(
    server: &Server,
    session: &mut Session,
    keyspace: &mut Keyspace<'_>,
    (found, args, proto): (Found, Args<'_>, Proto),
) -> Result<Option<Output>, Error> {
    let mut output = Output::default();
    let mut context = Context { server, session, keyspace };
    (found.row.run.handler)(&mut context, args, &mut Reply::new(&mut output, proto))?;
    let reply = output.take();
    output.extend_shared(&reply);
    Ok(Some(output).filter(|_| !is_nothing(&reply)))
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

/// Adds a request to the queues of its keys, which must be locked. Returns its places.
fn enqueue(server: &Server, blocked: &Arc<Request>, db: u8) -> Box<[Place]> {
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
/// If there is a reply, `reader` has read the keys once more: the write that served it has ended the tracking of the
/// first read.
fn retry(
    server: &Server,
    session: &mut Session,
    keyspace: &mut Keyspace<'_>,
    request: (Found, Args<'_>, Proto),
    reader: Option<u32>,
) -> Option<Output> {
    let (found, args, proto) = request;
    let reply = match attempt(server, session, keyspace, request) {
        Err(error) if is_by_group(found) => error_reply(&error, proto),
        Err(error) => {
            let key = found.row.keys.first(args)?;
            let has_come = keyspace.elements(key, found.row.group.kind()) > 0;
            has_come.then(|| error_reply(&error, proto))?
        }
        Ok(reply) => reply?,
    };
    if let Some(reader) = reader {
        found.row.keys.positions(args).for_each(|at| keyspace.add_reader(args.at(at), reader));
    }
    Some(reply)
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
            Err(busy) => return call.turn_away(busy),
        };
        if found.row.has(flag::DENYOOM)
            && let Err(error) =
                self.make_room(&mut keyspace, (found, &args, route_key), db, call.now)
        {
            return call.turn_away(error);
        }
        let request = (found, args, proto);
        keyspace.is_quiet = call.session.is_quiet;
        following::begin(call.session, &mut keyspace);
        let attempted = attempt(server, call.session, &mut keyspace, request);
        if let Ok(Some(_)) = attempted {
            serve(server, call.session, &mut keyspace, [(found, args)].into_iter());
        }
        call.session.note_read(&mut keyspace, &found.row.spec, args);
        let caching = call.session.caching.as_ref();
        let reader = caching.and_then(|caching| caching.reader(&found.row.spec));
        following::finish(server, &mut keyspace);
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
        let places = enqueue(server, &blocked, db);
        drop(keyspace);
        if let Some(member) = &self.member {
            member.forget_link(call.session.client.id);
        }
        server.block(&blocked.client, &blocked.ticket);
        let held = args.payload_len() + Waits::KEY_BYTES * places.len();
        let waiting = Waiting {
            store: self.store.clone(),
            server: self.server.clone(),
            member: self.member.clone(),
            stats: call.stats.clone(),
            blocked,
            places,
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

/// Serves the requests that are blocked on keys which these commands have written, in order of arrival. The keys are
/// locked.
pub(super) fn serve<'r>(
    server: &Server,
    session: &mut Session,
    keyspace: &mut Keyspace<'_>,
    written: impl Iterator<Item = (Found, Args<'r>)>,
) {
    let (db, mut ready, mut is_any) = (keyspace.db, VecDeque::new(), false);
    // The following changes are made for other clients.
    keyspace.set_writer(0);
    for (found, args) in written.filter(|(found, _)| found.row.has(flag::WRITE)) {
        ready.extend(found.row.keys.positions(args).map(|at| args.at(at).to_vec()));
        is_any |= found.row.keys.is_none();
    }
    // SWAPDB can make any key appear.
    if is_any {
        ready.extend(server.waiters.keys());
    }
    // Those of an earlier script are not locked any more.
    let of_scripts = std::mem::take(&mut session.written);
    ready.extend(of_scripts.into_iter().filter(|key| keyspace.holds_key(key)));
    while let Some(key) = ready.pop_front() {
        let mut last = None;
        while let Some((place, waiter)) = server.waiters.next(&key, last.as_ref()) {
            keyspace.db = place.db();
            let elements = match place.need() {
                Need::Elements(kind) => keyspace.elements(&key, *kind),
                Need::Notice(awaited) => awaited.clients(keyspace, &key),
                Need::Group(name) => Awaited::Group(name.clone()).clients(keyspace, &key),
            };
            let (waiter, number) = match waiter {
                Waiter::Request(request, _) if request.client.is_killed() => {
                    // Its connection is about to close, so an element would be lost.
                    last = Some(place);
                    continue;
                }
                Waiter::Request(request, _) if !request.ticket.is_waiting() => {
                    // It has ended, for instance at another key, but its task has not run yet.
                    server.waiters.remove(&place);
                    last = Some(place);
                    continue;
                }
                Waiter::Request(request, number) if elements > 0 => (request, number as usize),
                other => {
                    if matches!(other, Waiter::Notice(_)) {
                        server.waiters.offer(&place, elements);
                    }
                    last = Some(place.behind_its_like());
                    continue;
                }
            };
            let Some(reduced) = reduce(&waiter, number, place.need(), keyspace) else {
                last = Some(place);
                continue;
            };
            let (found, args) = (command_of(&waiter), reduced.args());
            // On a node of a cluster, all keys of a blocked request are in one slot, so the fence has admitted them.
            if !found.row.keys.positions(args).all(|at| keyspace.try_include(args.at(at))) {
                // The requests behind it are served after its retry.
                waiter.ticket.call();
                break;
            }
            let request = (found, args, waiter.proto);
            let served = waiter.ticket.serve(|| {
                let reply = retry(server, session, keyspace, request, waiter.reader);
                reply.inspect(|_| waiter.client.note_served())
            });
            if served {
                server.waiters.remove(&place);
            }
            // Reading a stream adds nothing to the others.
            if served && found.row.group != Group::Stream {
                let others = found.row.keys.positions(args).map(|at| args.at(at));
                ready.extend(others.filter(|other| **other != *key).map(<[u8]>::to_vec));
            }
            last = Some(place);
        }
    }
    keyspace.db = db;
}

/// A blocked request.
struct Waiting {
    store: Arc<Store>,
    server: Arc<Server>,
    member: Option<Member>,
    stats: Arc<WorkerStats>,
    blocked: Arc<Request>,
    /// Its places in the queues of its keys.
    places: Box<[Place]>,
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
            let left = self.ends_at.map(|end| end.saturating_duration_since(Instant::now()));
            match ticket.wait(left, async |time| sleep(time).await).await {
                Ended::TryAgain => self.try_again(),
                ended => break ended,
            }
        };
        let is_served = matches!(ended, Ended::Served(_));
        let mut output = Output::default();
        let reply = &mut Reply::new(&mut output, *proto);
        match ended {
            Ended::Served(mut served) => reply.append(&mut served),
            Ended::TimedOut | Ended::Unblocked { with_error: false } => reply.null_array(),
            Ended::Unblocked { with_error: true } => reply.error(&UNBLOCKED),
            Ended::Left => client.close_unanswered(),
            Ended::TryAgain => {}
        }
        self.leave_queues();
        if !is_served && self.needs_others() {
            // It may have been told to retry without having done so. Requests behind it depend on this retry.
            self.try_again();
        }
        client.wait_with(None);
        let reply = output.take();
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
        output.extend_shared(&reply);
        if let Some(replies) = self.replies.upgrade() {
            replies.borrow_mut().fill_from(self.place, &mut output);
        }
    }

    /// Removes the request from the queues of its keys, if it is still there.
    fn leave_queues(&self) {
        self.places.iter().for_each(|place| self.server.waiters.remove(place));
    }

    /// Returns whether the request needs more keys than those on which it is blocked.
    fn needs_others(&self) -> bool {
        let keys = command_of(&self.blocked).row.keys;
        keys.positions(self.blocked.request.args()).count() > self.places.len()
    }

    /// Locks all keys of the request and retries it, if it is still blocked. Then serves the requests behind it. If the
    /// node does not serve the keys any more, the reply is the error for that, such as MOVED.
    fn try_again(&self) {
        let Request { client, ticket, request, proto, reader, .. } = &*self.blocked;
        let (found, args) = (command_of(&self.blocked), request.args());
        let now = self.server.wall.ms(Timestamp::now());
        let mut session = Session::new(client.clone(), &self.server);
        if self.is_internal {
            session.stand_in(true);
        }
        let mut guard = LeaseGuard::default();
        if let Some(member) = &self.member
            && let Err(error) = member.pass(&mut guard, &session, found, args)
        {
            ticket.serve(|| Some(error_reply(&error, *proto)));
            return;
        }
        let keys = found.row.keys.positions(args).map(|at| args.at(at));
        let mut keyspace = self.store.lock_keys(self.db, now, keys);
        let request = (found, args, *proto);
        if !client.is_killed() {
            let is_served = ticket.serve(|| {
                let reply = retry(&self.server, &mut session, &mut keyspace, request, *reader);
                reply.inspect(|_| client.note_served())
            });
            if is_served {
                // The next write must not leave its element to this request, which does not retry any more.
                self.leave_queues();
            }
        }
        let written = [(found, args)].into_iter();
        serve(&self.server, &mut session, &mut keyspace, written);
        self.server.tracking.tell_changes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{entries, lookup};
    use crate::config::Config;
    use crate::server::{Client, Role};
    use crate::store::Policy;

    /// Blocks a client on the keys of a request.
    fn block(server: &Arc<Server>, words: &[&[u8]]) -> Waiting {
        let args = ArgsBuf::build(words);
        let found = lookup(args.args()).unwrap();
        let blocked = Arc::new(Request {
            client: server.clients.register(String::new(), String::new(), 0),
            ticket: Arc::default(),
            command: found.id,
            request: found.row.run.wait.unwrap()(args.args()).unwrap().unwrap().request,
            proto: Proto::Resp2,
            reader: None,
        });
        Waiting {
            store: server.store.clone().unwrap(),
            server: server.clone(),
            member: None,
            stats: server.stats.worker(0).clone(),
            places: enqueue(server, &blocked, 0),
            blocked,
            db: 0,
            is_internal: false,
            replies: Weak::new(),
            place: 0,
            ends_at: None,
            first_ns: 0,
        }
    }

    /// Appends an element to a list, and serves those who are blocked on it. Only this key is locked.
    fn push(server: &Server, key: &[u8]) {
        let args = ArgsBuf::build(&[b"RPUSH", key, b"element"]);
        let found = lookup(args.args()).unwrap();
        let mut session = Session::new(Client::inner(0), server);
        let store = server.store.as_ref().unwrap();
        let mut keyspace = store.lock_keys(0, 0, std::iter::once(key));
        let request = (found, args.args(), Proto::Resp2);
        attempt(server, &mut session, &mut keyspace, request).unwrap();
        serve(server, &mut session, &mut keyspace, [(found, args.args())].into_iter());
    }

    /// Returns a node, its store, and a key that is in another shard than `list`.
    fn node() -> (Arc<Server>, Arc<Store>, [u8; 4]) {
        let store = Arc::new(Store::new(0, Policy::NoEviction));
        let server = Server::new(Role::Node, Config::default(), Some(store.clone()), 1, entries());
        let is_apart =
            |key: &[u8; 4]| !store.lock_keys(0, 0, std::iter::once(&b"list"[..])).holds_key(key);
        let target = (0u32..).map(u32::to_be_bytes).find(is_apart).unwrap();
        (server, store, target)
    }

    /// Otherwise, a request that comes right after the push would take the element.
    #[test]
    fn the_writer_serves_a_request_whose_target_is_in_another_shard() {
        let (server, store, target) = node();
        let moving = block(&server, &[b"BLMOVE", b"list", &target, b"LEFT", b"LEFT", b"0"]);
        let next = block(&server, &[b"BLPOP", &target, b"0"]);
        push(&server, b"list");
        assert!(!moving.blocked.ticket.is_waiting() && !next.blocked.ticket.is_waiting());
        let mut keyspace = store.lock_all(0, 0);
        assert!(!keyspace.contains(b"list") && !keyspace.contains(&target));
    }

    /// BLMOVE retries by itself if another worker has locked its target. An element that was pushed right afterwards was
    /// left to it once more, so the next client waited although there was an element.
    #[test]
    fn a_request_that_was_served_leaves_the_next_element_to_others() {
        let (server, store, target) = node();
        let first = block(&server, &[b"BLMOVE", b"list", &target, b"LEFT", b"LEFT", b"0"]);
        let second = block(&server, &[b"BLPOP", b"list", b"0"]);
        let push = |server, key| {
            let _of_another_worker = store.lock_keys(0, 0, std::iter::once(&target[..]));
            push(server, key);
        };
        push(&server, b"list");
        assert!(first.blocked.ticket.is_waiting() && second.blocked.ticket.is_waiting());
        first.try_again();
        assert!(!first.blocked.ticket.is_waiting() && second.blocked.ticket.is_waiting());
        push(&server, b"list");
        assert!(!second.blocked.ticket.is_waiting());
    }
}
