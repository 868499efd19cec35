//! Commands that block on keys, which may be on several nodes.
//!
//! In a cluster, a request waits at its node if it has only one (`coordinator/commands/blocking/delegated.rs`). Otherwise
//! each attempt is a transaction (`coordinator/commands/blocking/across.rs`), with notifications in between. Clients that
//! pop from the same keys share those (`coordinator/commands/blocking/pool.rs`).
//!
//! With `atomicity node`, the keys are tried in order, one node at a time, so that only one gives an element. If all are
//! empty, the nodes notify the coordinator when there may be an element (`coordinator/link/wakeups.rs`), and the keys are
//! tried again. Each request is wrapped in a transaction, where the command does not block. Streams are read all at
//! once (`coordinator/commands/blocking/streams.rs`).
//!
//! A node answers the first attempt with nothing while its elements are promised to clients that it has notified.

mod across;
mod delegated;
mod fills;
mod pool;
mod streams;

use crate::cluster::slot_of;
use crate::command::{CLAIM_POLL, Found, Group, Waits, claimed_after, flag, group_name};
use crate::coordinator::Coordinator;
use crate::coordinator::link::class::Class;
use crate::coordinator::link::waiters::Blocked;
use crate::coordinator::link::wakeups::{POLL, Wakeup};
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::merge::Join;
use crate::coordinator::plan::{Part, Stop, one_slot};
use crate::coordinator::router::Router;
use crate::coordinator::router::scheduler::member::Mode;
use crate::resp::raw::{elements, encode_error, is_busy, text};
use crate::resp::{
    Args, EXEC, Error, ErrorCode, MULTI, Output, Proto, Reply, encode, is_nothing, why_discarded,
};
use crate::server::Replies;
use crate::server::{Call, Client, Outcome, sleep, timeout};
use crate::state::BlockingRequest;
use crate::state::{Awaited, Ended, colocation};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use bytes::{Buf, Bytes, BytesMut};
use std::borrow::Cow;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Instant;

/// The beginning of the reply to a transaction of one command.
const ONE_REPLY: &[u8] = b"*1\r\n";

/// A request that was blocked at a local node, which no longer serves its keys.
pub(crate) struct Resumed {
    pub(crate) found: Found,
    pub(crate) request: BlockingRequest,
    pub(crate) db: u8,
    pub(crate) client: Arc<Client>,
    pub(crate) replies: Rc<RefCell<Replies>>,
    pub(crate) place: u64,
    pub(crate) ends_at: Option<Instant>,
}

fn awaited(found: Found, args: Args<'_>) -> Option<Awaited> {
    match found.row.group {
        Group::Stream => group_name(args).map(|name| Awaited::Group(name.into())),
        group => Some(Awaited::Elements(group.kind())),
    }
}

impl Coordinator {
    /// Lets a request wait on, wherever its keys are now.
    pub(crate) fn resume(
        &self,
        Resumed { found, request, db, client, replies, place, ends_at }: Resumed,
    ) {
        let own = self.router.own(client.id).filter(|_| !found.row.has(flag::WRITE));
        let stats = self.router.server().stats.worker(self.router.worker).clone();
        let (awaited, watched) =
            (awaited(found, request.args()), request.numbers().map(|_| None).collect());
        let mut waiting = Waiting {
            router: own.unwrap_or_else(|| self.router.clone()),
            found,
            class: Class::of(found),
            is_atomic: self.router.is_atomic(found),
            blocked: Rc::new(Blocked::new(request, db, awaited)),
            caller: Caller::at(replies, place, &client, found.id, stats),
            client,
            ends_at,
            tried: Timestamp::now(),
        };
        waiting.block();
        spawn_local(async move { waiting.finish(watched).await });
    }

    /// Executes a command that may block. Returns `None` if it has to be executed like any other request, because it
    /// does not block or a node has to check its arguments.
    pub(super) fn execute_or_wait(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Option<Outcome> {
        let waits = match found.row.run.wait?(args) {
            Ok(waits) => waits?,
            Err(error) => return Some(call.refuse(error)),
        };
        let class = self.class_of(call, found, args);
        if !Self::is_in_turn(call, class) {
            return Some(Outcome::Wait);
        }
        let (Waits { timeout, request }, class) = (waits, call.session.routing.link_class);
        let is_atomic = self.router.is_atomic(found);
        // A transaction would overtake the client's earlier requests.
        if is_atomic
            && call.replies.borrow().waiting() > 0
            && !matches!(self.router.only_node(found, args), Ok(Some(_)))
        {
            return Some(Outcome::Wait);
        }
        // With several keys to wait for, each attempt has only one of them.
        if !is_atomic
            && request.numbers().len() == 1
            && let Err(error) = one_slot(found, request.args())
        {
            return Some(call.reject_request(error));
        }
        // The key of a slot that is moving counts as empty only when other requests would fail.
        let since = call.first_try();
        let node = |key| self.router.node_of(&self.router.routes(), slot_of(request.key(key)));
        if request.numbers().any(|key| matches!(node(key), Err(Stop::Wait)))
            && !self.router.is_overdue(since, Timestamp::now())
        {
            return Some(self.await_table(call));
        }
        let held = args.payload_len() + Waits::KEY_BYTES * request.numbers().len();
        let awaited = awaited(found, args);
        let mut waiting = Waiting {
            router: self.router.clone(),
            found,
            class,
            is_atomic,
            blocked: Rc::new(Blocked::new(request, call.session.db(), awaited)),
            caller: Caller::reserve(call, found.id, held, false),
            client: call.session.client.clone(),
            ends_at: timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
            tried: since,
        };
        // A method that takes `self` by value would keep two copies of it.
        let mut task = Box::pin(async move { waiting.finish(Vec::new()).await });
        // This sends the first request to a node. If that waited for the task's turn, later requests would overtake it.
        if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            spawn_local(task);
        }
        Some(Outcome::UnderWay)
    }
}

/// Returns the error of the command itself, if a node has refused the transaction around it. Other replies stay
/// unchanged.
fn own_error(reply: Bytes) -> Bytes {
    let Some(reason) = why_discarded(&reply) else {
        return reply;
    };
    // The error code, which consists of capital letters, is omitted only if it is ERR.
    let first = reason.split(|&byte| byte == b' ').next().unwrap_or_default();
    let code: &[u8] = if first.iter().all(u8::is_ascii_uppercase) { b"-" } else { b"-ERR " };
    [code, reason].concat().into()
}

/// Returns the reply to a client that stops waiting without a result, after a timeout or CLIENT UNBLOCK.
fn nothing(proto: Proto, ended: &Ended) -> Bytes {
    let mut output = Output::default();
    let reply = &mut Reply::new(&mut output, proto);
    match ended {
        Ended::Unblocked { with_error: true } => reply.error(&Error::UNBLOCKED),
        _ => reply.null_array(),
    }
    output.take()
}

/// A request that blocks on keys.
struct Waiting {
    router: Rc<Router>,
    found: Found,
    /// The class of the shared links that it uses.
    class: Class,
    /// Whether `atomicity` was more than `node` when it arrived.
    is_atomic: bool,
    blocked: Rc<Blocked>,
    caller: Caller,
    client: Arc<Client>,
    ends_at: Option<Instant>,
    /// When the last attempt ended. Until then, when the request arrived.
    tried: Timestamp,
}

impl Waiting {
    async fn finish(&mut self, watched: Vec<Option<Wakeup>>) {
        let reply = self.reply(watched).await;
        let has_waited = self.client.is_waiting();
        self.client.wait_with(None);
        self.caller.answer(&reply, self.tried);
        if has_waited && (self.is_of_streams() || self.awaits_fill()) {
            self.invalidate_keys();
        }
    }

    /// Invalidates the keys of a client that tracks them, after a reply for which it has waited. While a client is
    /// blocked, invalidations are sent at once, so one may have overtaken this reply.
    fn invalidate_keys(&self) {
        if let Some(tracker) = self.router.tracker().filter(|tracker| !tracker.broadcasts) {
            let request = &self.blocked.request;
            let keys: Vec<&[u8]> = request.numbers().map(|key| request.key(key)).collect();
            tracker.invalidate(&keys);
        }
    }

    fn awaits_fill(&self) -> bool {
        self.found.row.has(flag::FILLS)
    }

    fn is_of_streams(&self) -> bool {
        self.found.row.group == Group::Stream
    }

    /// Returns whether the client does not wait any more, so that nothing must be taken for it.
    fn is_over(&self) -> bool {
        !self.blocked.ticket.is_waiting() || self.client.is_killed() || self.client.has_left()
    }

    /// Returns whether the slot of a key is about to change.
    fn is_held(&self) -> bool {
        let args = self.blocked.request.args();
        let mut keys = self.found.row.keys.positions(args).map(|at| args.at(at));
        colocation::hold().is_some_and(|hold| keys.any(|key| hold.change.affects(key)))
    }

    /// Returns the node of the key with this number.
    fn node(&self, key: usize) -> Result<usize, Stop> {
        self.router.node_of(&self.router.routes(), slot_of(self.blocked.request.key(key)))
    }

    /// Returns the node that executes a request as a whole, if there is one.
    fn only_node(&self, args: Args<'_>) -> Option<usize> {
        self.is_atomic.then(|| self.router.only_node(self.found, args))?.ok()?
    }

    fn origin(&self) -> (Arc<Client>, Mode) {
        let (db, proto, is_quiet) = (self.blocked.db, self.caller.proto(), self.caller.is_quiet);
        (self.client.clone(), Mode { db, proto, is_quiet, needs_primaries: true })
    }

    /// Counts the client as blocked. Only after its first attempt: whoever sees that it is blocked expects it to get what
    /// is added later, and a client that has closed its side of the connection still gets what was there already.
    fn block(&self) {
        if !self.client.is_waiting() {
            self.router.server().block(&self.client, &self.blocked.ticket);
            // Its connection continues to read, to notice when the client disconnects.
            self.client.wake();
        }
    }

    /// Returns the reply if the wait has ended.
    fn end(&self, ended: &Ended) -> Option<Bytes> {
        match ended {
            Ended::TryAgain => None,
            Ended::Left => {
                self.client.close_unanswered();
                Some(Bytes::new())
            }
            ended => Some(nothing(self.caller.proto(), ended)),
        }
    }

    /// `watched` must be kept while the request waits. It is empty at the first attempt, because most requests succeed at
    /// once and need no notification.
    async fn reply(&mut self, mut watched: Vec<Option<Wakeup>>) -> Bytes {
        loop {
            if self.needs_pool() {
                let has_waited = !std::mem::take(&mut watched).is_empty();
                if let Some(reply) = Box::pin(self.wait_in_pool(has_waited)).await {
                    return reply;
                }
                watched = self.blocked.request.numbers().map(|_| None).collect();
            }
            // In a box, since it takes no memory while the client is blocked.
            if let Some(reply) = Box::pin(self.attempt(&watched)).await {
                return reply;
            }
            let link = self.delegate();
            if let Some(link) = &link {
                watched = self.blocked.request.numbers().map(|_| None).collect();
                if let Some(reply) = Box::pin(self.wait_at(link)).await {
                    return reply;
                }
            }
            self.block();
            if link.is_none() || self.delegate().is_none() {
                watched = watch(&self.router, &self.blocked, watched);
            }
            // The slot of a key has no primary at the moment, its node has returned the request, or the last id of a stream
            // is not known yet.
            let polls = watched.iter().any(Option::is_none);
            let claims =
                self.is_of_streams() && claimed_after(self.blocked.request.args()).is_some();
            let ended = tokio::select! {
                ended = self.blocked.ticket.wait(self.ends_at, sleep) => ended,
                () = self.router.table_changed() => continue,
                () = async { Box::pin(sleep(if polls { POLL } else { CLAIM_POLL })).await }, if polls || claims => continue,
            };
            if let Some(reply) = self.end(&ended) {
                return reply;
            }
        }
    }

    /// Tries the request. `watched` is empty at the first attempt. Returns the reply, if there is one.
    async fn attempt(&mut self, watched: &[Option<Wakeup>]) -> Option<Bytes> {
        if !watched.is_empty() {
            let (server, args) = (self.router.server(), self.blocked.request.args());
            let permission = loop {
                if !self.is_held()
                    && let Some(permission) = server.reauthorize(&self.client, self.found.id, args)
                {
                    break permission;
                }
                if self.is_over() || self.ends_at.is_some_and(|end| end <= Instant::now()) {
                    return None;
                }
                drop(timeout(POLL, self.router.table_changed()).await);
            };
            // The time for which the client was blocked does not count as latency.
            self.caller.started = Timestamp::now();
            if let Err(error) = permission {
                self.tried = self.caller.started;
                return Some(encode_error(&error));
            }
        }
        let reply = match self.only_node(self.blocked.request.args()) {
            _ if self.is_of_streams() => self.read(watched).await,
            _ if self.is_over() => None,
            _ if self.awaits_fill() => self.get_or_lease(watched).await,
            Some(node) if watched.is_empty() => {
                let request = self.blocked.request.marked();
                Some(self.ask(node, None, request.args()).await.0)
                    .filter(|reply| !is_nothing(reply))
            }
            _ if self.is_atomic => Box::pin(self.pop_across(watched)).await,
            _ => self.pop(watched).await,
        };
        self.tried = Timestamp::now();
        reply
    }

    /// Tries the keys in order. `watched` is empty at the first attempt. Returns the reply, if there is one. A value of
    /// another type is an error at the first attempt. Later, it is ignored, because the client does not wait for such a
    /// value, unless it is the target of BLMOVE. A node that is busy with a script is not an error later either.
    async fn pop(&self, watched: &[Option<Wakeup>]) -> Option<Bytes> {
        let has_waited = !watched.is_empty();
        for number in self.blocked.request.numbers() {
            let notice = watched.get(number).and_then(Option::as_ref).filter(|one| one.is_ready());
            let request = match has_waited {
                true => self.blocked.request.for_key(number),
                false => Cow::Owned(self.blocked.request.first_attempt(number)),
            };
            let mut asks_type = false;
            let answer = loop {
                let node = match self.node(number) {
                    // The slot may have begun to move while the previous key was tried.
                    Err(Stop::Wait)
                        if !has_waited && !self.router.is_overdue(self.tried, Timestamp::now()) =>
                    {
                        Box::pin(sleep(POLL)).await;
                        continue;
                    }
                    _ if self.is_over() => return None,
                    Ok(node) => node,
                    // The slot has no primary at the moment. The next table will name one.
                    Err(Stop::Wait) => break None,
                    Err(Stop::Fail(error)) => return Some(encode_error(&error)),
                };
                let key = asks_type.then(|| self.blocked.request.key(number));
                let (element, has_come) = self.ask(node, key, request.args()).await;
                let is_other = has_waited
                    && !has_come
                    && ErrorCode::of_reply(&element) == Some(ErrorCode::WrongType);
                // With two keys, the error may be about either. The request has changed nothing, so it can be repeated.
                let keys = || self.found.row.keys.positions(request.args()).count();
                if asks_type || !is_other || keys() == 1 {
                    break Some((element, is_other));
                }
                asks_type = true;
            };
            let Some((element, is_other)) = answer else { continue };
            if has_waited && is_busy(&element) {
                continue;
            }
            let is_nothing = is_other || is_nothing(&element);
            // After an error, the element is still available to other clients. The same holds if BLMOVE has put it back
            // into the same list.
            let is_taken = || !element.starts_with(b"-") && !puts_back(self.found, request.args());
            if let Some(notice) = notice
                && (is_nothing || is_taken())
            {
                notice.note_used();
            }
            if !is_nothing {
                return Some(element);
            }
        }
        None
    }

    /// Executes a request at a node without blocking. Returns its reply, and whether the key `typed`, if there is one, had a
    /// value of the type that the request waits for.
    async fn ask(&self, node: usize, typed: Option<&[u8]>, args: Args<'_>) -> (Bytes, bool) {
        let mut encoded =
            BytesMut::with_capacity(MULTI.len() + args.encoded_len_max() + EXEC.len());
        encoded.extend_from_slice(MULTI);
        if let Some(key) = typed {
            encode(&mut encoded, [&b"TYPE"[..], key].into_iter());
        }
        args.encode_into(&mut encoded);
        encoded.extend_from_slice(EXEC);
        let mut part = Part::new(node, self.blocked.db, encoded);
        part.preamble = 2 + usize::from(typed.is_some());
        let mut reply = self.router.ask(&self.caller, self.class, vec![part], Join::Whole).await;
        if reply.starts_with(ONE_REPLY) {
            reply.advance(ONE_REPLY.len());
            return (reply, false);
        }
        // If the transaction was refused, the reply is an error instead of an array.
        let Some([kind, element]) = elements(&reply).and_then(|all| <[_; 2]>::try_from(all).ok())
        else {
            return (own_error(reply), false);
        };
        let awaited = self.found.row.group.kind().name().as_bytes();
        (reply.slice(element), text(&reply[kind]) == Some(awaited))
    }
}

/// Asks the nodes for a notification about each key, unless one in `before` is still to come. It calls the ticket.
fn watch(
    router: &Router,
    blocked: &Rc<Blocked>,
    before: Vec<Option<Wakeup>>,
) -> Vec<Option<Wakeup>> {
    let mut before = before.into_iter();
    let watch = |key| {
        let before = before.next().flatten();
        let link = router.blocked_link(slot_of(blocked.request.key(key)))?;
        let add = || blocked.awaited_at(key).map(|_| link.watch(blocked, key));
        before.filter(|before| before.renew(&link)).or_else(add)
    };
    blocked.request.numbers().map(watch).collect()
}

/// Returns whether a request moves an element within one list.
fn puts_back(found: Found, args: Args<'_>) -> bool {
    let mut keys = found.row.keys.positions(args).map(|at| args.at(at));
    keys.next().is_some_and(|source| keys.any(|target| target == source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_those_of_the_command() {
        let own = |reply: &'static [u8]| own_error(Bytes::from_static(reply));
        let prefix = "-EXECABORT Transaction discarded because of: ";
        let aborted = |reason: &str| own_error(Bytes::from(format!("{prefix}{reason}\r\n")));
        assert_eq!(aborted("OOM too much"), "-OOM too much\r\n");
        assert_eq!(aborted("READONLY no writes"), "-READONLY no writes\r\n");
        assert_eq!(aborted("no such thing"), "-ERR no such thing\r\n");
        assert_eq!(own(b"-WRONGTYPE x\r\n"), "-WRONGTYPE x\r\n");
    }
}
