//! Clients that block on keys. A request is tried first, and blocks its client if there is nothing for it.
//!
//! The client that writes a key serves the requests that are blocked on it, before anybody else can lock the key. It
//! locks their other keys, such as the target of BLMOVE, but cannot wait for them: if another worker holds one, the
//! request is told to retry by itself. The same holds if a transaction across nodes has locked one. The written key needs
//! no such check: a transaction that has locked its slot since the writer was admitted cannot have read it yet.

mod delegated;

use super::member::{LeaseGuard, Member};
use super::recording::Recording;
use super::{Node, cold, locked};
use crate::cluster::{now_ms, slot_of};
use crate::command::{
    Actor, CLAIM_POLL, Context, Found, Group, Waits, all, claimed_after, entry_after, flag,
    group_name, may_claim, settle,
};
use crate::coordinator::{Coordinator, Resumed};
use crate::resp::{Args, ArgsBuf, Error, Output, Proto, Reply, is_nothing};
use crate::server::Turn;
use crate::server::{Call, Client, Outcome, Replies, Server, Session, sleep};
use crate::state::colocation;
use crate::state::transactions::ledger::{SlotAccess, Uses};
use crate::state::{Awaited, BlockingRequest, Ended, Need, NodeHandle, Position, Request, Waiter};
use crate::stats::{Timestamp, WorkerStats};
use crate::store::Keyspace;
use crate::task::spawn_local;
use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Initial room for a reply, in bytes.
const REPLY_BYTES: usize = 256;
/// Pause before a request retries whose last retry could not decide anything.
const PAUSE: Duration = Duration::from_millis(5);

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

/// Adds a request to the queues of its keys, which must be locked unless it retries afterwards. Returns its positions.
fn enqueue(server: &Server, blocked: &Arc<Request>, db: u8) -> Box<[Position]> {
    let (found, request) = (command_of(blocked), &blocked.request);
    let need = match is_by_group(found).then(|| request.args()).and_then(group_name) {
        Some(name) => Need::Group(name.into()),
        None => Need::Elements(found.row.group.kind()),
    };
    let add = |number| {
        let waiter = Waiter::Request(blocked.clone(), number as u32);
        server.store.iter().for_each(|store| store.note_wait(db, request.key(number)));
        server.waiters.add(request.key(number), db, need.clone(), waiter)
    };
    request.numbers().map(add).collect()
}

/// Returns whether the client may still run its blocked request, or `None` if that is not known yet.
fn permission(server: &Server, blocked: &Request) -> Option<Result<(), Error>> {
    server.reauthorize(&blocked.client, blocked.command, blocked.request.args())
}

/// Retries a blocked request. If the key has a value of another type, the request stays blocked, except for XREADGROUP:
/// its group is gone. If the type is right, an error is the reply, for example if the target of BLMOVE has another type.
///
/// A tracking client reads the keys once more: the write that serves it has ended the tracking of its first read.
fn retry(
    node: &NodeHandle,
    cx: &mut Context<'_, '_>,
    blocked: &Request,
    args: Args<'_>,
    permission: Result<(), Error>,
) -> Option<Output> {
    let (found, proto) = (command_of(blocked), blocked.proto);
    if let Err(error) = permission {
        blocked.client.note_served();
        return Some(error_reply(&error, proto));
    }
    blocked
        .reader
        .and_then(|_| cx.server.tracking.get(blocked.client.id))
        .inspect(|it| it.note_request());
    let is_quiet = blocked.client.mode().1 || blocked.ticket.is_quiet;
    let actor = Actor { db: cx.keyspace.db, is_quiet, writer: 0, reader: blocked.reader };
    let mut reply = match attempt(cx, actor, (found, args, proto)) {
        Err(error) if is_by_group(found) => error_reply(&error, proto),
        Err(error) => {
            let key = found.row.keys.first(args)?;
            let has_come = Awaited::Elements(found.row.group.kind()).clients(cx.keyspace, key) > 0;
            has_come.then(|| error_reply(&error, proto))?
        }
        Ok(reply) => reply?,
    };
    blocked.client.note_served();
    if blocked.ticket.lease.is_some() && found.row.has(flag::WRITE) {
        let outcome = reply.take();
        reply.extend_shared(&outcome);
        cx.server.waiters.delegated.note(&node.replication, blocked.ticket.id, outcome);
    }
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
    if !request.is_marked() || !cx.session.is_coordinator() {
        return false;
    }
    let mut keys = request.numbers().map(|number| request.key(number));
    let Some(key) = keys.find(|key| cx.keyspace.contains(key)) else { return false };
    let kind = found.row.group.kind();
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
    let retries = needs_others(&first) && first.ticket.is_waiting() && !is_abandoned(&first);
    // A request with further keys might have to take an element of those.
    is_ahead && retries && competes(server, found, args).is_some_and(|new| new.numbers().len() == 1)
}

/// Returns whether a request needs more keys than those on which it is blocked.
fn needs_others(blocked: &Request) -> bool {
    let request = &blocked.request;
    command_of(blocked).row.keys.positions(request.args()).count() > request.numbers().len()
}

/// Returns the hashes of the keys that blocked requests such as BLMOVE may use, if these keys get elements.
pub(super) fn targets<'a>(
    node: &NodeHandle,
    keys: impl Iterator<Item = &'a [u8]>,
) -> BTreeSet<u64> {
    let (waiters, mut targets) = (&node.server.waiters, BTreeSet::new());
    let mut open =
        BTreeSet::from_iter(keys.filter(|key| waiters.contains(key)).map(<[u8]>::to_vec));
    while let Some(key) = open.pop_first() {
        let next = |(last, _): &(Position, Waiter)| waiters.next(&key, Some(last));
        for (_, waiter) in std::iter::successors(waiters.next(&key, None), next) {
            let Waiter::Request(blocked, _) = waiter else { continue };
            let args = blocked.request.args();
            for at in
                command_of(&blocked).row.keys.positions(args).filter(|_| needs_others(&blocked))
            {
                // Further requests may be blocked on a target.
                if targets.insert(node.store.hash(args.at(at))) && args.at(at) != key {
                    open.insert(args.at(at).to_vec());
                }
            }
        }
    }
    targets
}

/// Returns whether nobody would read the reply to a request.
fn is_abandoned(blocked: &Request) -> bool {
    blocked.client.is_killed() || blocked.client.has_left() || blocked.ticket.has_lapsed()
}

/// Returns whether the node has its lease and the slot of a key, which is not about to change.
fn is_served_here(server: &Server, key: &[u8]) -> bool {
    let fences = server.cluster_handle().and_then(|cluster| cluster.fences.as_ref());
    fences.is_none_or(|fences| {
        !colocation::is_frozen(key) && fences.current().check(slot_of(key), now_ms()).is_ok()
    })
}

/// Locks a further key of a blocked request without waiting. Returns whether it may be used.
fn try_use(node: &NodeHandle, keyspace: &mut Keyspace<'_>, key: &[u8], batch: Option<u64>) -> bool {
    // A numbered branch comes before the branches and requests that have marked the key and are still waiting.
    let is_marked = || node.ledger.is_marked(&Uses::Keys([(node.store.hash(key), true)].into()), 0);
    is_served_here(&node.server, key)
        && keyspace.try_include(key)
        && (!node.ledger.is_in_use()
            || batch.is_some_and(|id| node.ledger.is_numbered(id))
            || !is_marked())
        && (!node.ledger.is_locked(slot_of(key))
            || batch.is_some_and(|id| node.ledger.is_locked_by(slot_of(key), id)))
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
        if self.store.tier.is_in_use() {
            match cold::must_wait(&self.node, call, &mut keyspace, found, args) {
                Ok(false) => {}
                Ok(true) => return Outcome::Wait,
                Err(error) => return call.reject_request(error),
            }
        }
        if found.row.has(flag::DENYOOM)
            && let Err(error) =
                self.make_room(&mut keyspace, (found, &args, route_key), db, call.now)
        {
            return call.reject_request(error);
        }
        if self.node.ledger.is_in_use()
            && let Some(outcome) = locked::postpone(&self.node, call, found, args)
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
        finish(&self.node, &mut cx);
        let reply = match attempted {
            Ok(Some(mut reply)) => {
                let recording = Recording::begin(call, || found.row.has_effects());
                let outcome = call.answer(|_, out| {
                    out.append(&mut reply);
                    Ok(())
                });
                recording.into_iter().for_each(|it| it.end(&self.node, call));
                return outcome;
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
        server.home_of(call.session).block(&blocked.client, &blocked.ticket);
        let held = args.payload_len() + Waits::KEY_BYTES * positions.len();
        let waiting = Waiting {
            node: self.node.clone(),
            member: self.member.clone(),
            stats: call.stats.clone(),
            blocked,
            positions,
            db,
            stand_in: OnceCell::new(),
            turn: Default::default(),
            is_internal: call.session.is_routed(),
            recipient: Recipient::Client {
                replies: Rc::downgrade(call.replies),
                place: call.replies.borrow_mut().reserve(held, false),
                coordinator: self.coordinator.clone(),
            },
            ends_at: timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
            first_ns: Timestamp::now().ns_since(call.started),
        };
        // A method that takes `self` by value would keep two copies of it.
        spawn_local(async move { waiting.finish().await });
        Outcome::UnderWay
    }
}

/// Returns what to execute for a blocked request after its key with this number was written, or `None` if that stream
/// has nothing for it. Like a request that did not block, one for streams reads all that have something, except those
/// that cannot be used now.
fn reduce<'r>(
    node: &NodeHandle,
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
        (number == written || try_use(node, keyspace, key, None))
            && awaited.is_some_and(|one| one.clients(keyspace, key) > 0)
    };
    if !has_news(&written) {
        return None;
    }
    let streams = request.numbers().filter(|number| *number == written || has_news(number));
    Some(Cow::Owned(request.for_keys(&streams.collect::<Vec<_>>())))
}

/// Ends a request while its keys are still locked: serves blocked clients, and sends invalidations.
#[inline(always)]
pub(super) fn finish(node: &NodeHandle, cx: &mut Context<'_, '_>) {
    cx.keyspace.set_writer(0);
    if !cx.ready.is_empty() {
        serve(node, cx);
    }
    cx.server.tracking.send_invalidations();
}

/// Serves the requests that are blocked on ready keys, in order of arrival.
pub(super) fn serve(node: &NodeHandle, cx: &mut Context<'_, '_>) {
    serve_within(node, cx, None);
}

/// Does the same between two members of a `batch`, whose locks must not keep BLMOVE from its target.
pub(super) fn serve_within(node: &NodeHandle, cx: &mut Context<'_, '_>, batch: Option<u64>) {
    let (server, db) = (cx.server, cx.keyspace.db);
    let mut ready = VecDeque::from(std::mem::take(&mut cx.ready));
    // The following changes are made for other clients.
    cx.keyspace.set_writer(0);
    while let Some(key) = ready.pop_front() {
        let (mut last, mut notices) = (None, Vec::new());
        while let Some((position, waiter)) = server.waiters.next(&key, last.as_ref()) {
            let keyspace = &mut *cx.keyspace;
            keyspace.db = position.db();
            let elements = match position.need() {
                Need::Elements(kind) => Awaited::Elements(*kind).clients(keyspace, &key),
                Need::Notice(_) => 0,
                Need::Group(name) => Awaited::Group(name.clone()).clients(keyspace, &key),
            };
            let (waiter, number) = match waiter {
                Waiter::Request(request, _) if is_abandoned(&request) => {
                    // Its connection is about to close, so an element would be lost.
                    request.ticket.leave();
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
                        notices.push(position.clone());
                    }
                    last = Some(position.behind_same_interest());
                    continue;
                }
            };
            let Some(reduced) = reduce(node, &waiter, number, position.need(), keyspace) else {
                last = Some(position);
                continue;
            };
            let (found, args) = (command_of(&waiter), reduced.args());
            let is_delegated = waiter.ticket.lease.is_some();
            let mut keys = found.row.keys.positions(args).map(|at| args.at(at));
            let is_usable = is_served_here(server, &key)
                && !(is_delegated && server.waiters.is_behind_notices(&position, elements))
                && keys.all(|other| *other == *key || try_use(node, keyspace, other, batch));
            let Some(permission) = is_usable.then(|| permission(server, &waiter)).flatten() else {
                // The requests that compete with it are served after its retry.
                let holds_up = waiter.ticket.defer() && found.row.has(flag::WRITE);
                last = Some(if holds_up { position.behind_same_interest() } else { position });
                continue;
            };
            let served = waiter.ticket.serve(|| retry(node, cx, &waiter, args, permission));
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
        // Coordinators are notified of what the requests have left.
        for position in notices {
            if let Need::Notice(awaited) = position.need() {
                cx.keyspace.db = position.db();
                server.waiters.offer(&position, awaited.clients(cx.keyspace, &key));
            }
        }
    }
    cx.keyspace.db = db;
}

/// Who gets the reply to a blocked request.
enum Recipient {
    /// The replies of a connection, unless it is closed, and the place among them. The connection may belong to the local
    /// coordinator, which takes the request back if its keys move.
    Client { replies: Weak<RefCell<Replies>>, place: u64, coordinator: Option<Rc<Coordinator>> },
    /// The coordinator that has delegated it under this id.
    Coordinator(u64),
}

/// A blocked request.
struct Waiting {
    node: NodeHandle,
    member: Option<Member>,
    stats: Arc<WorkerStats>,
    blocked: Arc<Request>,
    /// Its positions in the queues of its keys.
    positions: Box<[Position]>,
    db: u8,
    /// Whether the client is a coordinator of the cluster, which may use several slots together.
    is_internal: bool,
    recipient: Recipient,
    /// Waits for locked slots in its place.
    stand_in: OnceCell<Arc<Client>>,
    /// Its place among the numbered branches, while a retry waits for those.
    turn: RefCell<Option<Box<Turn>>>,
    ends_at: Option<Instant>,
    /// The duration of the first attempt.
    first_ns: u64,
}

impl Waiting {
    async fn finish(&self) {
        let Request { client, ticket, proto, .. } = &*self.blocked;
        let (mut pauses, mut is_returned) = (false, false);
        let claims = is_by_group(command_of(&self.blocked))
            && claimed_after(self.blocked.request.args()).is_some();
        let ended = loop {
            tokio::select! {
                biased;
                ended = ticket.wait(self.ends_at, sleep) => {
                    if !matches!(ended, Ended::TryAgain) {
                        break ended;
                    }
                }
                () = async { Box::pin(sleep(if pauses { PAUSE } else { CLAIM_POLL })).await }, if pauses || claims => {}
            }
            is_returned |= !self.try_again();
            pauses = ticket.take_call();
        };
        is_returned &= matches!(ended, Ended::Left);
        let is_served = matches!(ended, Ended::Served(_));
        let mut output = Output::default();
        let reply = &mut Reply::new(&mut output, *proto);
        match ended {
            Ended::Served(served) => output = served,
            Ended::TimedOut | Ended::Unblocked { with_error: false } => reply.null_array(),
            Ended::Unblocked { with_error: true } => reply.error(&Error::UNBLOCKED),
            Ended::Left if ticket.lease.is_none() && !is_returned => client.close_unanswered(),
            Ended::Left | Ended::TryAgain => {}
        }
        // Whoever serves a request removes it from the queue of that key.
        if !is_served || self.positions.len() > 1 {
            self.leave_queues();
        }
        self.end_turn();
        if ticket.take_deferral() {
            self.pass_on();
        }
        match &self.recipient {
            Recipient::Client { replies, place, coordinator: Some(coordinator) } if is_returned => {
                client.wait_with(None);
                if let Some(replies) = replies.upgrade() {
                    let (found, request) =
                        (command_of(&self.blocked), self.blocked.request.clone());
                    replies.borrow_mut().is_handed_back = true;
                    coordinator.resume(Resumed {
                        found,
                        request,
                        db: self.db,
                        client: client.clone(),
                        replies,
                        place: *place,
                        ends_at: self.ends_at,
                    });
                }
            }
            Recipient::Client { replies, place, .. } => {
                client.wait_with(None);
                self.count(output.front());
                if let Some(replies) = replies.upgrade() {
                    replies.borrow_mut().fill_from(*place, &mut output);
                }
            }
            // Its first attempt was counted.
            Recipient::Coordinator(id) => {
                self.node.server.waiters.delegated.finish(*id, output.take())
            }
        }
    }

    fn count(&self, reply: &[u8]) {
        let Request { client, ticket, command, request, .. } = &*self.blocked;
        let error =
            reply.strip_prefix(b"-").and_then(|text| text.split(|&byte| byte == b' ').next());
        if let Some(code) = error {
            self.stats.error(&String::from_utf8_lossy(code));
        }
        // As in Redis, the time between the attempts does not count.
        let ns = self.first_ns + ticket.spent_ns();
        self.stats.executed(*command, 1, ns, error.is_some().into());
        if self.node.server.may_be_slow(ns) {
            self.node.server.note_slow(ns, *command, request.args(), client);
        }
    }

    /// Leaves what was left to this request to the next one at each of its keys.
    fn pass_on(&self) {
        for (number, position) in self.positions.iter().enumerate() {
            let (key, mut last) = (self.blocked.request.key(number), position.clone());
            while let Some((position, Waiter::Request(next, _))) =
                self.node.server.waiters.next(key, Some(&last))
                && !next.ticket.defer()
            {
                last = position;
            }
        }
    }

    /// Returns whether no transaction has locked a slot of the request, whose shards must be locked. Otherwise it is called
    /// when its turn has come.
    fn is_in_turn(&self) -> bool {
        let (ledger, Request { ticket, request, .. }) = (&self.node.ledger, &*self.blocked);
        if !ledger.is_in_use() {
            return true;
        }
        let stand_in = self.stand_in.get_or_init(|| Client::stand_in(&ticket.bell()));
        let (found, args) = (command_of(&self.blocked), request.args());
        let mut turn = self.turn.take().map(|turn| *turn);
        let passage =
            ledger.pass(stand_in, locked::slots_of(found, args), &self.node.server.config);
        let waits = passage.and_then(|passage| {
            if passage == SlotAccess::Locked {
                return Ok(true);
            }
            let uses = locked::uses_of(&self.node, std::iter::once((found, args)));
            let waits = locked::awaits_marks(&self.node, (stand_in, &mut turn), uses, || false);
            self.turn.replace(turn.take().map(Box::new));
            waits
        });
        // Unlike other requests, it outlasts a transaction that takes too long.
        waits.inspect_err(|_| ticket.call()).is_ok_and(|waits| !waits)
    }

    fn end_turn(&self) {
        self.turn.take();
        if let Some(stand_in) = self.stand_in.get() {
            self.node.ledger.end_turn(stand_in.id);
        }
    }

    /// Removes the request from the queues of its keys, if it is still there.
    fn leave_queues(&self) {
        self.positions.iter().for_each(|position| self.node.server.waiters.remove(position));
    }

    /// Locks all keys of the request, and serves it and those that compete with it. If the node does not serve the keys any
    /// more, the reply is the error for that, such as MOVED; that of a coordinator's client goes back there, and the result is false.
    fn try_again(&self) -> bool {
        let Request { client, ticket, request, proto, .. } = &*self.blocked;
        let (found, args) = (command_of(&self.blocked), request.args());
        if found.row.keys.positions(args).any(|at| colocation::is_frozen(args.at(at))) {
            // All requests are called after the change.
            return true;
        }
        let now = self.node.server.wall.ms(Timestamp::now());
        let mut session = Session::new(client.clone(), &self.node.server);
        if self.is_internal {
            session.stand_in(true);
        }
        let mut guard = LeaseGuard::default();
        if let Some(member) = &self.member
            && let Err(error) = member.admit(&mut guard, &session, found, args)
        {
            match self.recipient {
                Recipient::Client { coordinator: None, .. } => {
                    _ = ticket.serve(|| Some(error_reply(&error, *proto)))
                }
                _ => ticket.leave(),
            }
            self.leave_queues();
            return matches!(self.recipient, Recipient::Client { coordinator: None, .. });
        }
        let keys = found.row.keys.positions(args).map(|at| args.at(at));
        let mut keyspace = self.node.store.lock_keys(self.db, now, keys);
        if !self.is_in_turn() {
            return true;
        }
        ticket.take_deferral();
        let mut cx = Context::new(&self.node.server, &mut session, &mut keyspace);
        let own = if is_abandoned(&self.blocked) {
            None
        } else if found.row.has(flag::WRITE) {
            // Serving the keys looks only for new entries, so a request with CLAIM looks for idle entries itself.
            (is_by_group(found) && may_claim(&mut cx, request)).then(|| Cow::Owned(args.to_owned()))
        } else {
            // A read need not serve the others, who may be thousands.
            let need = self.positions[0].need();
            let news = |number| reduce(&self.node, &self.blocked, number, need, cx.keyspace);
            request.numbers().find_map(news)
        };
        if let Some(own) = own {
            if let Some(permission) = permission(&self.node.server, &self.blocked) {
                let (node, args) = (&self.node, own.args());
                if ticket.serve(|| retry(node, &mut cx, &self.blocked, args, permission)) {
                    self.leave_queues();
                }
            } else {
                ticket.call();
            }
        }
        if found.row.has(flag::WRITE) {
            cx.ready.extend(request.numbers().map(|number| request.key(number).to_vec()));
        }
        finish(&self.node, &mut cx);
        self.end_turn();
        true
    }
}

#[cfg(test)]
mod tests;
