//! CLIENT TRACKING through a coordinator, with separate links for each client.
//!
//! A node notifies the connection that has read a key when the key changes. So a client with tracking has its own
//! connections, one to each node that it reads from. Their invalidation messages are passed on to the client after all
//! pending replies, so that a stale value never follows its invalidation, or at once to the one that it redirects to.
//!
//! Local nodes need no such connection: they know the client itself.
//!
//! When such a connection breaks, its node goes down or slots move, changes may be missed. Then the client is notified
//! that everything may have changed.
//!
//! PING makes a round trip on these connections. So, as in Redis, its reply follows the invalidations of all writes that
//! were acknowledged before it was sent.

use super::switch_links;
use crate::command::{Action, Found, Group, Route, flag, queued};
use crate::coordinator::Coordinator;
use crate::coordinator::backend::dial::is_full;
use crate::coordinator::link::class::Class;
use crate::coordinator::link::tracker::Tracker;
use crate::coordinator::plan::Part;
use crate::coordinator::plan::gather::{Caller, Sink};
use crate::coordinator::router::{LinkChoice, Router};
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf, Error, Proto};
use crate::server::failure::{Failure, NodeReply};
use crate::server::{Call, Outcome, Queue, sleep};
use crate::state::Caching;
use crate::stats::Timestamp;
use crate::task::spawn_local;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

const NO_PUSHES: Error = Error::new(
    "ERR the nodes behind this coordinator are not Larder nodes: they send invalidations only to RESP3 clients (HELLO 3)",
);

/// Interval between checks whether the last requests of a client that has gone are sent.
const UNSENT_EVERY: Duration = Duration::from_millis(10);

impl Coordinator {
    /// Executes CLIENT TRACKING.
    pub(super) fn track(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if call.replies.borrow().waiting() > 0 {
            return Outcome::Wait;
        }
        if let Some(outcome) = self.find_targets(call, std::iter::once((found, args))) {
            return outcome;
        }
        let mut reply = match self.run_here(call, found, args) {
            Ok(reply) => reply,
            Err(error) => return call.refuse(error),
        };
        let Some((own, request)) = self.adapt_links(call) else {
            return call.answer(|_, out| {
                out.out.extend_shared(&reply);
                Ok(())
            });
        };
        // All changes after the reply are reported.
        let caller = Caller::reserve(call, found.id, args.payload_len(), true);
        let asked = self.ask_nodes(&own, LinkChoice::of(&caller, Class::Fast), &request, |node| {
            own.routes().local(node).is_none()
        });
        spawn_local(async move {
            for answer in asked {
                // If a node is down, the client is notified when it is back. But the keys of a full one still change.
                if let Ok(Err(Failure::NotRun(error))) = answer.await
                    && is_full(&error.text())
                {
                    reply = encode_error(&error);
                }
            }
            caller.answer(&reply, Timestamp::now());
        });
        Outcome::UnderWay
    }

    /// Refuses CLIENT TRACKING if nodes cannot notify the client.
    pub(super) fn check_pushes(&self, proto: Proto, args: Args<'_>) -> Result<(), Error> {
        if args.is(2, "ON") && !self.has_pushes(proto) { Err(NO_PUSHES) } else { Ok(()) }
    }

    /// Returns whether the nodes report changes on links with this protocol version.
    fn has_pushes(&self, proto: Proto) -> bool {
        let routes = self.router.routes();
        let mut nodes = 0..routes.table().nodes().len();
        proto == Proto::Resp3 || nodes.all(|node| routes.is_larder(node))
    }

    /// Gives a client the links that it needs after CLIENT TRACKING. If all nodes must answer a request before changes
    /// are reported, returns the links and the request.
    fn adapt_links(&self, call: &mut Call<'_>) -> Option<(Rc<Router>, ArgsBuf)> {
        let proto = call.session.proto();
        call.session.routing.uses_own_links = false;
        let caching = call.session.caching.as_mut();
        caching.and_then(|caching| self.renew_own(caching, proto))
    }

    /// Does the same without waiting for the nodes. The client is notified once they report changes, as some may have
    /// been missed until then.
    fn adapt_links_later(&self, call: &mut Call<'_>) {
        let Some((own, request)) = self.adapt_links(call) else { return };
        let choice = LinkChoice::internal(call.session.proto(), call.started);
        let asked =
            self.ask_nodes(&own, choice, &request, |node| own.routes().local(node).is_none());
        spawn_local(async move {
            for answer in asked {
                drop(answer.await);
            }
            own.forget_all();
        });
    }

    /// Returns whether a PING must wait for invalidations that nodes may have sent. If so, the client is woken when they
    /// have arrived.
    fn awaits_invalidations(&self, call: &mut Call<'_>) -> bool {
        let own = self.router.own(call.session.client.id);
        let Some(own) = own.filter(|_| !call.wait.has_begun()) else { return false };
        let (request, mut asked) = (ArgsBuf::build(&[b"PING"]), Vec::new());
        // The client may have read keys before HELLO changed the version.
        for proto in [Proto::Resp2, Proto::Resp3] {
            let choice = LinkChoice::internal(proto, call.started);
            let is_used = |node| {
                own.routes().local(node).is_none()
                    && own.routes().link(node, proto, Class::Fast).is_connected()
            };
            asked.extend(self.ask_nodes(&own, choice, &request, is_used));
        }
        if asked.is_empty() {
            return false;
        }
        call.await_first(async {
            for reply in asked {
                // A link that breaks invalidates all keys.
                drop(reply.await);
            }
            Ok(())
        });
        true
    }

    /// Sends a request to the selected nodes that are up, on a client's own links. Returns the pending replies.
    pub(super) fn ask_nodes(
        &self,
        own: &Rc<Router>,
        choice: LinkChoice,
        request: &ArgsBuf,
        is_selected: impl Fn(usize) -> bool,
    ) -> Vec<oneshot::Receiver<NodeReply>> {
        let routes = self.router.routes();
        let up = (0..routes.table().nodes().len())
            .filter(|&node| routes.is_up(node) && is_selected(node));
        up.map(|node| {
            let (sender, receiver) = oneshot::channel();
            let part = Part::whole(node, 0, request.args());
            own.scatter(Sink::Task(Some(sender)), choice, vec![part]);
            receiver
        })
        .collect()
    }

    /// Creates links for a client with tracking, unless its existing ones suffice. If all nodes must answer a request
    /// before the client gets its reply, returns the links and the request.
    fn renew_own(&self, caching: &mut Caching, proto: Proto) -> Option<(Rc<Router>, ArgsBuf)> {
        let follower = caching.follower.clone();
        let client = follower.client.id;
        let before = self.router.own(client).filter(|_| caching.links.is_some());
        if let Some(own) = &before
            && let Some(more) = own.tracker().and_then(|known| known.renew(&follower, proto))
        {
            // The last attempt may have found no room for some connections.
            let routes = own.routes();
            own.tracker().inspect(|it| it.follow_local_nodes(own.server(), routes.table()));
            let is_missing = |node| {
                routes.local(node).is_none()
                    && !routes.link(node, proto, Class::Fast).is_connected()
            };
            let lacks =
                follower.prefixes.is_some() && (0..routes.table().nodes().len()).any(is_missing);
            let check = || lacks.then(|| ArgsBuf::build(&[b"PING"]));
            return more.or_else(check).map(|request| (own.clone(), request));
        }
        let tracker = Tracker::new(follower, proto);
        let own = self.router.add_own(client, &tracker);
        tracker.is_complete.set(true);
        let (guard, over) = oneshot::channel::<()>();
        caching.links = Some(Box::new(guard));
        let (router, links) = (self.router.clone(), own.clone());
        spawn_local(async move {
            let done = async {
                drop(over.await);
                // As on the shared links, requests are executed even if their client has gone. Their waiting has timeouts.
                while links.has_unsent() {
                    sleep(UNSENT_EVERY).await;
                }
            };
            tokio::select! {
                () = done => {}
                () = links.expire_waiting() => {}
            }
            router.remove_own(client, &links);
        });
        if before.is_some() {
            // Changes of keys that were read on the old links are no longer reported.
            tracker.invalidate_all();
        }
        tracker.broadcasts.then(|| (own, ArgsBuf::build(&[b"PING"])))
    }

    /// Executes a request of a client with tracking. Tracked reads and writes use its own links.
    pub(super) fn execute_tracked(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        route_key: u64,
    ) -> Outcome {
        if found.action == Action::Ping && self.awaits_invalidations(call) {
            return Outcome::Wait;
        }
        let has_keys = matches!(found.row.route, Route::OneSlot | Route::Split(_) | Route::Combine);
        let writes = found.row.has(flag::WRITE);
        // Blocking on a key may ask for its type, which must not count as a read.
        let waits = writes && found.row.run.wait.is_some();
        let own = (has_keys && !waits).then(|| self.own_for(call, writes)).flatten();
        let is_local =
            matches!(found.row.route, Route::Local | Route::Coordinators(_) | Route::Leader);
        if !is_local && !Self::switch_to(call, own.is_some()) {
            return Outcome::Wait;
        }
        match own {
            Some(router) => Coordinator { router }.execute_by_links(call, found, args, route_key),
            None => self.execute_by_links(call, found, args, route_key),
        }
    }

    /// Executes the queue of a client with tracking, or one that `turns` it on or off.
    pub(super) fn exec_tracked(&self, call: &mut Call<'_>, queue: &Queue, turns: bool) -> Outcome {
        if turns && call.replies.borrow().waiting() > 0 {
            return Outcome::Wait;
        }
        if turns && let Some(outcome) = self.find_targets(call, queued(queue)) {
            return outcome;
        }
        let may_read =
            |found: Found| found.row.has(flag::READONLY) || found.row.group == Group::Scripting;
        let reads = queued(queue).any(|(found, _)| may_read(found) && !found.row.keys.is_none());
        // Reads before CLIENT CACHING NO count, although the client is not in that state any more afterwards.
        let opts = queued(queue).any(|(found, _)| found.action == Action::Caching);
        // The node would track any read on the client's own links, even if OPTIN or OPTOUT excludes it.
        let only_writes =
            !reads && !turns && queued(queue).any(|(found, _)| found.row.has(flag::WRITE));
        let own = self.own_for(call, only_writes);
        // A transaction across nodes has taken the watch away by the time of its reply. It reads nothing on those connections.
        let uses_watch = call.session.watching.is_some();
        // Reads on the connections that watch keys (WATCH) are not tracked. Nor are those on the shared links, even if
        // a command in the queue asks for it, since the nodes execute their parts first.
        let is_untracked = reads && (turns || own.is_none() || uses_watch);
        if !Self::switch_to(call, own.is_some()) {
            return Outcome::Wait;
        }
        let outcome = match own {
            Some(router) => Coordinator { router }.exec(call, queue),
            None => self.exec(call, queue),
        };
        if outcome == Outcome::Wait {
            return outcome;
        }
        if turns {
            self.adapt_links_later(call);
        }
        if is_untracked
            && call.session.caching.as_ref().is_some_and(|own| opts || own.remembers())
            && let Some(own) = self.router.own(call.session.client.id)
        {
            own.forget_all();
        }
        outcome
    }

    /// Returns the client's own links, if the request is a tracked read or a write. Writes use them for NOLOOP.
    pub(super) fn own_for(&self, call: &mut Call<'_>, writes: bool) -> Option<Rc<Router>> {
        let caching = call.session.caching.as_ref()?;
        let wanted = writes || caching.remembers() || caching.follower.prefixes.is_some();
        let client = call.session.client.id;
        let own = wanted.then(|| self.router.own(client)).flatten()?;
        let tracker = own.tracker()?;
        let proto = call.session.proto();
        if tracker.broadcasts && tracker.proto != proto && self.has_pushes(proto) {
            // HELLO has changed the version. With links for both, the client would get each message twice.
            self.adapt_links_later(call);
            return self.router.own(client);
        }
        // Each node's report of a flush wakes a waiting EXEC. That is no new request.
        if !writes || !call.wait.has_begun() {
            tracker.note_request();
        }
        Some(own)
    }

    /// Switches between the client's own and the shared links. Returns false while replies on the others are pending.
    fn switch_to(call: &mut Call<'_>, own: bool) -> bool {
        switch_links(call.replies, &mut call.session.routing.uses_own_links, own)
    }
}
