//! The coordinator: plans each request by its row and the slot table, forwards it to the nodes, and merges their
//! replies.
//!
//! With a fixed list of nodes, the table never changes. In a cluster, each worker follows the tables that the
//! membership publishes ([`ClusterHandle::routes`]). It *adopts* a table between two requests. From then on:
//!
//! 1. Each connected link announces the table, at once, and before it sends any request that was routed by it. A new
//!    connection starts with an announcement (`coordinator/link.rs`).
//! 2. Links to nodes that are gone send nothing new, and end when all requests in flight are answered.
//! 3. Requests that waited for a slot without an owner are routed again, before any newer ones
//!    (`coordinator/router/waiting.rs`).
//!
//! A table that takes slots from their owners first waits for requests that are routed but not sent
//! (`coordinator/link/unsent.rs`).

mod backend;
mod commands;
mod link;
mod plan;
mod router;
#[cfg(test)]
mod tests;

pub use backend::control::Controls;
pub(crate) use backend::handshake::{Member, connect_member};
pub use backend::settings::{NodePassword, PasswordFile, Settings};
pub(crate) use backend::socket::Socket;

use crate::cluster::{ClusterHandle, SlotTable, slot_of};
use crate::command::{Context, Found, Group, Merge, Route, Runs, flag, queued, script_named};
use crate::resp::{Args, ArgsBuf, Error, Reply};
use crate::server::{Call, Outcome, Queue, Server, Service, Usage};
use crate::stats::Timestamp;
use crate::store::Keyspace;
use backend::libraries::Change;
use bytes::Bytes;
use link::class::{Class, LARGE_BYTES_MIN};
use link::deliver::Target;
use plan::gather::{Caller, Sink};
use plan::merge::merged;
use plan::{Envelope, Part, Planned, Stop};
use router::waiting::Request;
use router::{LinkChoice, Router};
use std::rc::Rc;
use std::sync::Arc;

/// The service of a coordinator. Each worker has its own links to every node.
pub struct Coordinator {
    router: Rc<Router>,
}

impl Coordinator {
    /// Creates a coordinator for a fixed list of nodes. Must be called on its worker, whose runtime runs the links.
    pub fn new(
        table: Arc<SlotTable>,
        settings: &Arc<Settings>,
        controls: &Arc<Controls>,
        server: &Arc<Server>,
        worker: usize,
    ) -> Self {
        let router = Router::new(settings.clone(), controls.clone(), server.clone(), worker);
        router.adopt(table);
        Self::begin(router, server, worker)
    }

    /// Creates a coordinator for the members of a cluster. Requests wait until the membership publishes a slot table.
    /// Must be called on its worker. A node uses it to pass on messages.
    pub fn of_cluster(
        cluster: &Arc<ClusterHandle>,
        controls: &Arc<Controls>,
        server: &Arc<Server>,
        worker: usize,
    ) -> Self {
        let settings = Arc::new(Settings::Members {
            secret: cluster.secret.clone(),
            name: cluster.id.to_string(),
        });
        if worker == 0 {
            let (settings, controls) = (settings.clone(), controls.clone());
            let server = server.clone();
            let control = move |id, addr: &str| controls.of(Some(id), addr, &settings, &server);
            let following =
                backend::joining::follow(cluster.ports.subscribe(), cluster.clone(), control);
            tokio::task::spawn_local(following);
        }
        let router = Router::new(settings, controls.clone(), server.clone(), worker);
        let mut tables = cluster.routes.subscribe();
        router.adopt(tables.borrow_and_update().clone());
        tokio::task::spawn_local(router.clone().follow(tables));
        Self::begin(router, server, worker)
    }

    fn begin(router: Rc<Router>, server: &Arc<Server>, worker: usize) -> Self {
        // One worker subscribes for all.
        if worker == 0 {
            tokio::task::spawn_local(router::subscriptions::follow(router.clone(), server.clone()));
            tokio::task::spawn_local(router::publishing::report_losses(
                router.clone(),
                server.clone(),
            ));
        }
        Coordinator { router }
    }

    /// Returns whether `route_key` is the slot of the command's only key.
    fn has_one_key(found: Found) -> bool {
        found.row.route == Route::OneSlot && found.row.keys.is_one()
    }

    /// Forwards a request whose keys or channel are in one slot, and its reply, without changes.
    fn forward(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        route_key: u64,
    ) -> Outcome {
        let class = Self::class_of(call, found, args);
        if !Self::is_in_turn(call, class) {
            return Outcome::Wait;
        }
        let mut script = None;
        if class == Class::Slow
            && let Some(runs) = found.row.run.runs
        {
            script = script_named(call.server, runs, args);
            let is_digest = matches!(runs, Runs::Digest(_));
            if is_digest && script.is_none() && self.learn(call, std::iter::once(args.at(1))) {
                return Outcome::Wait;
            }
        }
        let mut since = call.started;
        let slot = if Self::has_one_key(found) {
            route_key as u16
        } else if found.row.route == Route::Channel {
            since = Self::first_try(call);
            slot_of(args.at(1))
        } else {
            since = Self::first_try(call);
            match plan::one_slot(found, args) {
                Ok(slot) => slot,
                Err(_) if found.row.apart.is_some() => {
                    let planned = self.router.plan(class, found, call.session.db(), args);
                    return self.run_plan(call, found, args, since, planned);
                }
                Err(error) => return call.reject_request(error),
            }
        };
        let routes = self.router.routes();
        let node = match self.router.node_of(&routes, slot) {
            Ok(node) => node,
            Err(Stop::Wait) => return self.wait_for_one(call, found, args, since),
            Err(Stop::Fail(error)) => return call.reject_request(error),
        };
        let link = routes.link(node, call.session.proto(), class);
        if !link.is_up() {
            return call.reject_request(Error::CLUSTER_DOWN);
        }
        let place =
            call.replies.borrow_mut().reserve(args.payload_len(), found.row.is_reply_short(args));
        let target = Target::Client {
            replies: call.replies.clone(),
            place,
            command: found.id,
            started: call.started,
        };
        let is_quiet = call.session.is_quiet;
        let envelope = Envelope { is_quiet, ..Envelope::single(call.session.db()) };
        if class == Class::Slow && found.row.group == Group::Scripting {
            let link_to = (link, routes.is_larder(node));
            let request = router::scripts::prepare(call.server, link_to, (found, args), script);
            let args = request.as_ref().map_or(args, ArgsBuf::args);
            link.send(envelope, call.started, target, |out| args.forward_into(out));
            return Outcome::Pending;
        }
        link.send(envelope, call.started, target, |out| args.forward_into(out));
        Outcome::Pending
    }

    /// Returns the class of the links for a request. A client that has just received large replies is expected to get
    /// more of them, but not in reply to CONFIG SET and the like.
    #[inline]
    fn class_of(call: &Call<'_>, found: Found, args: Args<'_>) -> Class {
        let are_large = call.replies.borrow().recent() >= LARGE_BYTES_MIN;
        let is_large = are_large
            && (found.row.has(flag::READONLY) || found.row.route == Route::OneSlot)
            && !found.row.is_reply_short(args);
        let bytes = if is_large { LARGE_BYTES_MIN } else { args.buffer_len() };
        Class::of_all(bytes, std::iter::once(found))
    }

    /// Returns whether a request may use links of this class now. Pending replies from links of another class must
    /// arrive first, or this request could overtake theirs. This costs little: while a large reply is expected, no
    /// other request of the client is executed anyway (`Replies::has_room`).
    #[inline]
    fn is_in_turn(call: &mut Call<'_>, class: Class) -> bool {
        if call.session.link_class != class {
            if call.replies.borrow().waiting() > 0 {
                return false;
            }
            call.session.link_class = class;
        }
        true
    }

    /// Executes a plan for a request that was first tried at `since`.
    fn run_plan(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        since: Timestamp,
        planned: Result<Planned, Stop>,
    ) -> Outcome {
        let done = planned.and_then(|planned| {
            self.execute_planned(call, found, args, planned).map_err(Stop::Fail)
        });
        match done {
            Ok(outcome) => outcome,
            Err(Stop::Wait) => self.wait_for_one(call, found, args, since),
            Err(Stop::Fail(error)) if error == Error::CLUSTER_DOWN => call.reject_request(error),
            Err(Stop::Fail(error)) => call.refuse(error),
        }
    }

    /// Makes a request wait for its slots. One without keys may concern all of them, as SWAPDB does, so later requests
    /// of its client wait as well.
    fn wait_for_one(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        since: Timestamp,
    ) -> Outcome {
        if found.row.keys.first(args).is_none() {
            return self.try_later(call, since);
        }
        let short = found.row.is_reply_short(args);
        let (args, db) = (args.to_owned(), call.session.db());
        let class = call.session.link_class;
        let caller = Caller::reserve(call, found.id, args.memory(), short);
        self.router.wait(caller, Request { found, args, db, class });
        Outcome::Pending
    }

    /// Returns when a request was first tried. It may be one that the connection retries.
    fn first_try(call: &mut Call<'_>) -> Timestamp {
        let pending = call.pending.take().and_then(|pending| pending.downcast().ok());
        pending.map_or(call.started, |since| *since)
    }

    /// Makes the connection retry a request when the table changes, because one of its slots has no owner now.
    fn try_later(&self, call: &mut Call<'_>, since: Timestamp) -> Outcome {
        if self.router.is_overdue(since, Timestamp::now()) {
            return call.reject_request(Error::CLUSTER_DOWN);
        }
        self.park(call, since)
    }

    /// Makes the connection retry a request when the table changes, or when it is overdue.
    fn park(&self, call: &mut Call<'_>, since: Timestamp) -> Outcome {
        self.router.park(call.session.client.clone(), since);
        *call.pending = Some(Box::new(since));
        Outcome::Wait
    }

    /// Executes a command without keys, and returns the encoded reply.
    fn run_here(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Result<Bytes, Error> {
        if found.row.route == Route::Track {
            self.check_pushes(call.session.proto(), args)?;
        }
        call.session.client.note_command(found.id);
        let mut output = crate::resp::Output::default();
        let mut reply = Reply::new(&mut output, call.session.proto());
        let keyspace = &mut Keyspace::nowhere(call.session.db(), call.now);
        Context::new(call.server, call.session, keyspace).execute(found, args, &mut reply)?;
        Ok(output.take())
    }

    /// Executes a planned request: here, on nodes, or both.
    fn execute_planned(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        planned: Planned,
    ) -> Result<Outcome, Error> {
        let reply = match planned {
            Planned::Here(reply) => reply,
            Planned::Local => self.run_here(call, found, args)?,
            Planned::Parts(parts, join) if found.row.has(flag::FLUSH) && !parts.is_empty() => {
                return Ok(self.flush(call, (found, args), parts, join));
            }
            Planned::Parts(parts, mut join) => {
                if matches!(found.row.route, Route::LocalAndNodes(_)) {
                    let run = || self.run_here(call, found, args);
                    let (own, change) = Change::of(self.router.server(), run);
                    join.set_own(own?, change);
                }
                if parts.is_empty() {
                    merged(&join, call.session.proto(), &[], &[])
                } else {
                    let bytes = parts.iter().map(Part::memory).sum();
                    let short = found.row.is_reply_short(args);
                    let caller = Caller::reserve(call, found.id, bytes, short);
                    let choice = LinkChoice::of(&caller, call.session.link_class);
                    let sink = Sink::Client(caller, join);
                    if found.row.has(flag::ALLOW_BUSY) {
                        self.router.scatter_apart(sink, choice, parts);
                    } else {
                        self.router.scatter(sink, choice, parts);
                    }
                    return Ok(Outcome::Pending);
                }
            }
        };
        Ok(call.answer(|_, out| {
            out.out.extend_shared(&reply);
            Ok(())
        }))
    }

    /// Executes a request over the links of this worker, or of one client.
    pub(crate) fn execute_by_links(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        route_key: u64,
    ) -> Outcome {
        if found.row.run.wait.is_some()
            && let Some(outcome) = self.execute_or_wait(call, found, args)
        {
            return outcome;
        }
        if found.row.route == Route::Watch {
            return self.watch(call, found, args);
        }
        if found.row.route == Route::Subscribe {
            return self.subscribe(call, found, args);
        }
        if found.row.route == Route::Unsubscribe {
            return self.update_subscriptions(call, found, args);
        }
        if matches!(found.row.route, Route::OneSlot | Route::Channel) {
            return self.forward(call, found, args, route_key);
        }
        if let Route::Coordinators(merge) = found.row.route {
            return self.ask_peers(call, found, args, merge);
        }
        if found.row.route == Route::Authority {
            return self.ask_authority(call, found, args);
        }
        if found.row.route != Route::Local {
            let class = Self::class_of(call, found, args);
            if !Self::is_in_turn(call, class) {
                return Outcome::Wait;
            }
        }
        if found.row.route == Route::LocalAndNodes(Merge::Known) && self.learn(call, args.from(2)) {
            return Outcome::Wait;
        }
        let since = Self::first_try(call);
        let class = call.session.link_class;
        let planned = self.router.plan(class, found, call.session.db(), args);
        self.run_plan(call, found, args, since, planned)
    }
}

impl Service for Coordinator {
    const USAGE: Usage = Usage::Forward;
    const HAS_BURSTS: bool = false;

    type Held<'a> = ();

    /// Returns the slot of the key, if there is only one. The processor overlaps this chain of lookups with decoding
    /// the next request.
    fn route_key(&self, found: Found, args: Args<'_>) -> u64 {
        let one = Self::has_one_key(found);
        if one { u64::from(slot_of(args.at(1))) } else { 0 }
    }

    fn begin_batch(&self) {}

    fn execute(
        &self,
        (): &mut (),
        call: &mut Call<'_>,
        found: Found,
        &args: &Args<'_>,
        route_key: u64,
    ) -> Outcome {
        if found.row.route == Route::Track {
            return self.track(call, found, args);
        }
        if call.session.caching.is_some() {
            return self.execute_tracked(call, found, args, route_key);
        }
        self.execute_by_links(call, found, args, route_key)
    }

    fn execute_queue(&self, (): &mut (), call: &mut Call<'_>, queue: Queue) -> Outcome {
        let turns = queued(&queue).any(|(found, _)| found.row.route == Route::Track);
        if turns || call.session.caching.is_some() {
            return self.exec_tracked(call, queue, turns);
        }
        self.exec(call, queue)
    }

    fn admit(&self, (): &mut (), _: &Call<'_>, _: Found, _: Args<'_>) -> Result<(), Error> {
        Ok(())
    }

    fn may_reply(&self, (): &()) -> bool {
        true
    }
}
