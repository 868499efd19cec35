//! Dispatches a request by its route. The modules below run the commands that take several steps: they wait, keep
//! state for their client, or ask other coordinators.

mod alone;
mod atomic;
pub(super) mod blocking;
mod clients;
mod exec;
mod export;
mod flushing;
mod killing;
mod leaving;
mod listing;
mod lookups;
mod monitors;
mod order;
mod peers;
mod queueing;
mod redirects;
mod replicas;
mod scanning;
mod searching;
mod statistics;
mod subscribing;
mod tracking;
mod unlocked;
mod watching;

use super::Coordinator;
use super::backend::libraries::Change;
use super::link::class::{Class, LARGE_BYTES_MIN};
use super::link::deliver::Target;
use super::plan::gather::{Caller, Sink};
use super::plan::merge::{Join, merged};
use super::plan::users::{NOT_ENFORCED, as_user, carried};
use super::plan::{self, Envelope, Part, Planned, Stop};
use super::router::LinkChoice;
use super::router::scope::Scope;
use super::router::scripts;
use super::router::waiting::Request;
use crate::cluster::slot_of;
use crate::command::{
    Action, Context, Found, Group, Merge, Route, Runner, Runs, channel_slot, flag,
    is_used_as_replica, queued, script_named,
};
use crate::config::{Setting, SyncPolicy};
use crate::resp::{Args, ArgsBuf, Error, Reply};
use crate::server::{Call, Outcome, Queue, Replies, Service, Usage, Wait};
use crate::spec::tip;
use crate::stats::Timestamp;
use crate::store::Keyspace;
use bytes::Bytes;
use export::Nodes;
use std::cell::RefCell;

/// After so many requests on links of a higher class than they need, a client waits for its replies once. A client that
/// always has some pending would otherwise stay on those links for good.
const RAISED_MAX: u16 = 1024;

/// Switches a client from its `current` links to others. Returns false while replies are pending, whose requests the
/// next one could overtake.
#[inline]
fn switch_links<T: PartialEq>(replies: &RefCell<Replies>, current: &mut T, next: T) -> bool {
    if *current != next {
        if replies.borrow().waiting() > 0 {
            return false;
        }
        *current = next;
    }
    true
}

impl Coordinator {
    /// Returns whether `route_key` is the slot of the command's only key.
    fn has_one_key(found: Found) -> bool {
        found.row.route == Route::OneSlot && found.row.keys.is_one()
    }

    /// Returns whether a request for a slot would have to wait for its next primary.
    pub(crate) fn awaits_primary(&self, slot: u16) -> bool {
        matches!(self.router.node_of(&self.router.routes(), slot), Err(Stop::Wait))
    }

    /// Forwards a request for one node, and its reply, without changes. Without a `slot` of that node, the request's keys
    /// must be in one slot.
    pub(crate) fn forward(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        slot: Option<u16>,
    ) -> Outcome {
        let class = self.class_of(call, found, args);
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
        let slot = match slot.map_or_else(|| plan::one_slot(found, args), Ok) {
            Ok(slot) => slot,
            Err(_) if found.row.apart.is_some() => {
                let planned = self.router.plan(class, found, call.session.db(), args);
                return self.run_plan(call, found, args, planned);
            }
            Err(error) => return call.reject_request(error),
        };
        let routes = self.router.routes();
        let node = match self.router.node_of(&routes, slot) {
            Ok(node) => node,
            Err(Stop::Wait) => return self.wait_for_one(call, found, args),
            Err(Stop::Fail(error)) => return call.reject_request(error),
        };
        let link = routes.link(node, call.session.proto(), call.session.routing.link_class);
        if !link.accepts() {
            return call.reject_request(Error::CLUSTER_DOWN);
        }
        if class == Class::Slow && carried(call.session, found).is_some() && !routes.is_larder(node)
        {
            return call.reject_request(NOT_ENFORCED);
        }
        let place =
            call.replies.borrow_mut().reserve(args.payload_len(), found.row.is_reply_short(args));
        let target = Target::Client {
            replies: call.replies.clone(),
            place,
            command: found.id,
            started: call.started,
        };
        let envelope = Envelope::of(call.session);
        if class == Class::Slow && found.row.group == Group::Scripting {
            let link_to = (link, routes.is_larder(node));
            let request = scripts::prepare(call.server, link_to, (found, args), script);
            let args = request.as_ref().map_or(args, ArgsBuf::args);
            let request = carried(call.session, found).map(|rules| as_user(rules, args));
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
    fn class_of(&self, call: &Call<'_>, found: Found, args: Args<'_>) -> Class {
        let are_large = call.replies.borrow().recent() >= LARGE_BYTES_MIN;
        let is_large = are_large
            && (found.row.has(flag::READONLY) || found.row.route == Route::OneSlot)
            && !found.row.is_reply_short(args);
        let bytes = if is_large { LARGE_BYTES_MIN } else { args.buffer_len() };
        match Class::of_all(bytes, std::iter::once(found)) {
            Class::Fast if found.row.is_plain_read() && self.reads_apart(call) => Class::Reads,
            class => class,
        }
    }

    /// Returns whether a read takes the links for reads. A batch with writes would have to wait at each change of links.
    #[inline]
    fn reads_apart(&self, call: &Call<'_>) -> bool {
        let (config, session) = (&call.server.config, &*call.session);
        if call.replies.borrow().waiting() > 0 {
            return session.routing.link_class == Class::Reads;
        }
        let syncs = || config.choice_of::<SyncPolicy>(Setting::Appendfsync) == SyncPolicy::Always;
        session.routing.only_reads && (self.router.has_pairs() || syncs())
    }

    /// Returns whether a request of this class may be sent now, on the links of `Routing::link_class`. While replies are
    /// pending, a client stays on its links, so that no request overtakes another. It only waits to go up in rank.
    #[inline]
    fn is_in_turn(call: &mut Call<'_>, class: Class) -> bool {
        let session = &mut *call.session;
        if session.routing.link_class == class {
            return true;
        }
        if call.replies.borrow().waiting() == 0 {
            (session.routing.link_class, session.routing.raised) = (class, 0);
            return true;
        }
        let may_stay =
            class.rank() < session.routing.link_class.rank() && session.routing.raised < RAISED_MAX;
        session.routing.raised += u16::from(may_stay);
        may_stay
    }

    /// Executes a plan, or makes the request wait for one.
    fn run_plan(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        planned: Result<Planned, Stop>,
    ) -> Outcome {
        let done = planned.and_then(|planned| {
            self.execute_planned(call, found, args, planned).map_err(Stop::Fail)
        });
        match done {
            Ok(outcome) => outcome,
            Err(Stop::Wait) => self.wait_for_one(call, found, args),
            Err(Stop::Fail(error)) if error == Error::CLUSTER_DOWN => call.reject_request(error),
            Err(Stop::Fail(error)) => call.refuse(error),
        }
    }

    /// Makes a request wait for its slots. One without keys may concern all of them, as SWAPDB does, so later requests
    /// of its client wait as well.
    fn wait_for_one(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        // The queue of the router knows no users.
        if found.row.keys.first(args).is_none() || carried(call.session, found).is_some() {
            return self.try_later(call);
        }
        if self.router.has_pairs() {
            // In the queue, it would hold the slots of other nodes for as long as a takeover lasts.
            if !Self::has_one_key(found) {
                return self.try_later(call);
            }
            if self.router.is_waiting_full() || !call.server.lets_requests_wait() {
                return call.reject_request(Error::CLUSTER_DOWN);
            }
        }
        let short = found.row.is_reply_short(args);
        let (args, db) = (args.to_owned(), call.session.db());
        let class = call.session.routing.link_class;
        let caller = Caller::reserve(call, found.id, args.memory(), short);
        self.router.wait(caller, Request { found, args, db, class });
        Outcome::Pending
    }

    /// Makes the connection retry a request when the table changes, because one of its slots has no primary now.
    fn try_later(&self, call: &mut Call<'_>) -> Outcome {
        if self.router.is_overdue(call.first_try(), Timestamp::now()) {
            return call.reject_request(Error::CLUSTER_DOWN);
        }
        self.await_table(call)
    }

    /// Makes the connection retry a request when the table changes, or when it is overdue.
    fn await_table(&self, call: &mut Call<'_>) -> Outcome {
        let since = call.first_try();
        self.router.await_table(call.session.client.clone(), since);
        *call.wait = Wait::Primary { since };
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
            Planned::Parts(parts, join) if found.runner == Runner::Flush && !parts.is_empty() => {
                return Ok(self.flush(call, (found, args), parts, join));
            }
            Planned::Parts(parts, join) if found.row.route == Route::Cursor => {
                return Ok(self.scan(call, (found, args), parts, join));
            }
            Planned::Parts(parts, mut join) => {
                if let Join::Config { adds_limits, .. } = &mut join {
                    // It exports `maxmemory` beside the used memory of all nodes. Others may set what they get.
                    *adds_limits = call.session.client.name() == "redis_exporter";
                }
                if matches!(found.row.route, Route::LocalAndNodes(_)) {
                    let run = || self.run_here(call, found, args);
                    let (own, change) = Change::of(self.router.server(), run);
                    join.set_own(own?, change);
                }
                if parts.is_empty() {
                    merged(&join, call.session.proto(), &[], &[])
                } else if let Some(reply) = self.ask_own_node(call, (found, args)) {
                    merged(&join, call.session.proto(), &[], &[Ok(reply)])
                } else {
                    let bytes = parts.iter().map(Part::memory).sum();
                    let short = found.row.is_reply_short(args);
                    let caller = Caller::reserve(call, found.id, bytes, short);
                    let choice = LinkChoice::of(&caller, call.session.routing.link_class);
                    let sink = Sink::Client(caller, join);
                    if found.runner == Runner::Save {
                        self.router.scatter_apart(sink, choice, parts);
                        return Ok(Outcome::UnderWay);
                    }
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
        let scope =
            if found.is_single_key { Ok(Scope::OneSlot) } else { self.router.scope(found, args) };
        if found.action == Action::ListKeys && matches!(scope, Ok(Scope::Atomic)) {
            return self.list_keys(call, found, args);
        }
        let is_one_node = matches!(scope, Ok(Scope::OneNode(_)));
        if !found.is_single_key
            && let Some(outcome) = self.execute_across(call, (found, args), scope)
        {
            return outcome;
        }
        match found.row.route {
            // A standby that passes a read on to its primary has chosen the slot.
            Route::OneSlot if Self::has_one_key(found) || call.server.store.is_some() => {
                self.forward(call, found, args, Some(route_key as u16))
            }
            Route::OneSlot => {
                let first = found.row.keys.first(args).filter(|_| is_one_node);
                self.forward(call, found, args, first.map(slot_of))
            }
            Route::Channel => self.forward(call, found, args, channel_slot(found.row, args)),
            Route::Watch => self.watch(call, found, args),
            Route::Track => self.track(call, found, args),
            Route::Subscribe => self.subscribe(call, found, args),
            Route::Unsubscribe => self.update_subscriptions(call, found, args),
            Route::Coordinators(Merge::Own) => self.monitor(call, found, args),
            Route::Coordinators(_) => self.execute_for_all_clients(call, found, args),
            Route::AllNodes(Merge::AnyOk) => self.kill_script(call, found, args),
            Route::Leader => self.ask_leader(call, found, args),
            Route::Local if found.runner == Runner::Export => {
                let nodes = Nodes::new(self.router.server().clone(), self.router.settings.clone());
                call.export(args, Some(Box::new(nodes)))
            }
            Route::Local if found.runner == Runner::Wait => {
                self.wait_for_standbys(call, found, args)
            }
            Route::Local
                if let Runner::Search(command) = found.runner
                    && call.server.cluster_handle().is_some() =>
            {
                self.search(call, found, command, args)
            }
            Route::AllNodes(_)
                if found.row.group == Group::Pubsub
                    && is_used_as_replica(call.server, call.session) =>
            {
                self.run_plan(call, found, args, Ok(Planned::Local))
            }
            Route::Local if found.row.has(tip::TO_NODES | tip::AGG_SPECIAL) => {
                self.add_histograms(call, found, args)
            }
            Route::LocalAndNodes(Merge::AllOk) => self.execute_everywhere(call, found, args),
            // EXEC gets here only without MULTI.
            Route::Local | Route::Transaction => {
                self.run_plan(call, found, args, Ok(Planned::Local))
            }
            Route::LocalAndNodes(_) if found.runner == Runner::EditSettings => self
                .configure_standbys(call, args)
                .unwrap_or_else(|| self.distribute(call, found, args)),
            Route::Split(_)
            | Route::Combine
            | Route::AllNodes(_)
            | Route::LocalAndNodes(_)
            | Route::Cursor => self.distribute(call, found, args),
        }
    }

    /// Executes a request that may concern several nodes.
    fn distribute(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if let Some(outcome) = self.answer_alone(call, (found, args)) {
            return outcome;
        }
        let class = self.class_of(call, found, args);
        let names_scripts = found.row.route == Route::LocalAndNodes(Merge::Known);
        if !Self::is_in_turn(call, class) || names_scripts && self.learn(call, args.from(2)) {
            return Outcome::Wait;
        }
        let planned =
            self.router.plan(call.session.routing.link_class, found, call.session.db(), args);
        self.run_plan(call, found, args, planned)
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

    fn is_spread<'r>(
        &self,
        requests: impl ExactSizeIterator<Item = Option<(Found, Args<'r>)>>,
        wait: &Wait,
    ) -> bool {
        Coordinator::is_spread(self, requests, wait)
    }

    fn execute(
        &self,
        (): &mut (),
        call: &mut Call<'_>,
        found: Found,
        &args: &Args<'_>,
        route_key: u64,
    ) -> Outcome {
        if order::is_at_stake(call) {
            if Self::has_queued(call) {
                return self.execute_behind_queued(call, found, args);
            }
            // Scripts keep their order themselves.
            if found.row.run.runs.is_none() {
                if let Some(outcome) = self.begin_pipeline(call, found, args) {
                    return outcome;
                }
                if !self.keeps_order(call, std::iter::once((found, args))) {
                    return Outcome::Wait;
                }
            }
        }
        if call.session.caching.is_some() {
            return self.execute_tracked(call, found, args, route_key);
        }
        self.execute_by_links(call, found, args, route_key)
    }

    fn execute_queue(&self, (): &mut (), call: &mut Call<'_>, queue: &mut Queue) -> Outcome {
        if let Some(outcome) = self.queue_exec(call, queue) {
            return outcome;
        }
        if order::is_at_stake(call) && !self.keeps_order(call, queued(queue)) {
            return Outcome::Wait;
        }
        let turns = queued(queue).any(|(found, _)| found.row.route == Route::Track);
        if turns || call.session.caching.is_some() {
            return self.exec_tracked(call, queue, turns);
        }
        self.exec(call, queue)
    }

    fn admit(&self, (): &mut (), _: &Call<'_>, _: Found, _: Args<'_>) -> Result<(), Error> {
        Ok(())
    }

    fn check_settings(&self, call: &mut Call<'_>, args: Args<'_>) -> Option<Outcome> {
        self.ask_for_room(call, args)
    }

    fn may_reply(&self, (): &()) -> bool {
        true
    }
}
