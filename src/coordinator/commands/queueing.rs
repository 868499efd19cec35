//! Decides which requests go into the worker's queue of transactions (`coordinator/router/scheduler.rs`), and adds them.

use crate::command::confinement::is_confined;
use crate::command::{Action, Found, Route, flag, may_block, queued, script_named};
use crate::coordinator::Coordinator;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::needs_others;
use crate::coordinator::router::Router;
use crate::coordinator::router::scheduler::BYTES_MAX;
use crate::coordinator::router::scheduler::member::{
    Member, Mode, Recipient, Role, Way, Work, may_share, named_slots,
};
use crate::coordinator::router::scope::Scope;
use crate::coordinator::router::standbys::Near;
use crate::feature::Feature;
use crate::resp::Args;
use crate::script::Script;
use crate::server::{Call, Client, Outcome, Queue, Wait};
use crate::state::{Caching, InFlight};
use std::rc::Rc;
use std::sync::Arc;

/// A larger request that needs no transaction waits for the links, which carry it without a copy.
const GUEST_BYTES_MAX: usize = 64 << 10;

impl Coordinator {
    /// Returns the client of a request, and how the request is executed.
    pub(super) fn origin(call: &Call<'_>) -> (Arc<Client>, Mode) {
        let session = &*call.session;
        let (db, proto, is_quiet) = (session.db(), session.proto(), session.is_quiet);
        let mode = Mode { db, proto, is_quiet, needs_primaries: Self::needs_primaries(call) };
        (session.client.clone(), mode)
    }

    /// Returns the outcome of a request that runs a script elsewhere. Monitors must see the script's calls before the
    /// client's next request.
    pub(super) fn after_script(call: &Call<'_>) -> Outcome {
        if call.server.monitors.is_empty() { Outcome::Pending } else { Outcome::UnderWay }
    }

    /// Returns the cheapest way for a batch with these requests, which take `bytes` bytes.
    fn way_of<'a>(
        &self,
        call: &Call<'_>,
        requests: impl Iterator<Item = (Found, Args<'a>)>,
        bytes: usize,
    ) -> Way {
        if bytes > BYTES_MAX || !call.server.metadata.supports(Feature::NumberedBatches) {
            return Way::Locked;
        }
        // A node cannot attribute the calls of a script to its client's own link.
        let is_tracked =
            |caching: &Caching| caching.remembers() || caching.follower.prefixes.is_some();
        let way = |(found, args): (Found, Args<'_>)| {
            let row = found.row;
            let is_on_one_node = || {
                row.keys.first(args).is_some()
                    && matches!(self.router.only_node(found, args), Ok(Some(_)))
            };
            let is_independent = match (row.run.runs, row.route) {
                (Some(runs), _) => {
                    script_named(call.server, runs, args).is_some_and(|it| is_confined(&it))
                        && is_on_one_node()
                        && !call.session.caching.as_deref().is_some_and(is_tracked)
                }
                _ if found.is_single_key => true,
                _ if needs_others(found, args) => false,
                (_, Route::Split(_) | Route::Channel) => true,
                _ => is_on_one_node(),
            };
            match is_independent {
                true if row.reads_plainly(args) && !row.has_effects() => Way::Checked,
                true => Way::Numbered,
                false => Way::Locked,
            }
        };
        requests.map(way).max().unwrap_or(Way::Checked)
    }

    /// Returns whether a request outside of MULTI may share a batch. With locks, a node tracks the reads of a batch for only
    /// one client.
    pub(super) fn may_queue(&self, call: &Call<'_>, found: Found, args: Args<'_>) -> bool {
        let way = || self.way_of(call, std::iter::once((found, args)), args.payload_len());
        may_share(found)
            && !may_block(found, args)
            && (call.session.caching.is_none() || way() != Way::Locked)
    }

    /// Returns whether an EXEC may share a batch.
    pub(super) fn may_queue_all(&self, call: &Call<'_>, queue: &Queue) -> bool {
        let way = || self.way_of(call, queued(queue), queue.bytes);
        call.session.watching.is_none()
            && queued(queue).all(|(found, _)| may_share(found))
            && (call.session.caching.is_none() || way() != Way::Locked)
    }

    /// Returns whether no standby may answer a client. Only a primary sends invalidations, and knows of watched keys.
    fn needs_primaries(call: &Call<'_>) -> bool {
        call.session.caching.is_some() || call.session.watching.is_some()
    }

    /// Returns the standby that could answer requests for one node, which then need a batch of reads to get there.
    pub(super) fn standby_for<'a>(
        &self,
        call: &Call<'_>,
        requests: impl Iterator<Item = (Found, Args<'a>)> + Clone,
    ) -> Option<Near> {
        let is_free = requests.clone().all(|(found, args)| found.row.suits_standbys(args))
            && call.replies.borrow().waiting() == 0
            && !Self::needs_primaries(call);
        let slot = is_free.then(|| named_slots(requests).next())??;
        let node = self.router.routes().primary(slot)?;
        self.router.near_standby(node)
    }

    /// Lets a request begin a batch, or wait for that, if its pipeline needs several nodes, or a standby in the zone could
    /// answer it. A local standby has been asked before.
    #[inline]
    pub(super) fn begin_pipeline(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Option<Outcome> {
        let is_for_zone = || {
            matches!(self.standby_for(call, std::iter::once((found, args))), Some(Near::InZone(_)))
        };
        let may_begin = (Self::prefers_batch(call) || is_for_zone())
            && args.payload_len() <= GUEST_BYTES_MAX
            && self.may_queue(call, found, args);
        if !may_begin {
            return None;
        } else if call.replies.borrow().waiting() > 0 {
            *call.wait = Wait::Order;
            return Some(Outcome::Wait);
        }
        Some(self.queue_request(call, (found, args), Role::Transaction))
    }

    /// Returns whether requests for one node would wait there for the locks of this worker's transactions.
    #[inline]
    pub(crate) fn contend<'a>(
        &self,
        call: &Call<'_>,
        requests: impl Iterator<Item = (Found, Args<'a>)>,
    ) -> bool {
        let scheduler = &self.router.scheduler;
        !scheduler.is_idle()
            && call.replies.borrow().waiting() == 0
            && scheduler.wants_any(named_slots(requests))
    }

    /// Returns whether the client has requests in the queue, which its next one must join or wait for.
    #[inline]
    pub(super) fn has_queued(call: &mut Call<'_>) -> bool {
        let in_flight = &mut call.session.routing.in_flight;
        if *in_flight == InFlight::Queued && call.replies.borrow().waiting() == 0 {
            *in_flight = InFlight::Anywhere;
        }
        *in_flight == InFlight::Queued
    }

    /// Returns the role of a request behind others of its client. `None` if it has to wait for them instead.
    pub(super) fn role_behind(
        &self,
        call: &Call<'_>,
        needs_batch: bool,
        bytes: usize,
    ) -> Option<Role> {
        let is_welcome =
            || bytes <= GUEST_BYTES_MAX && self.router.scheduler.has_host(call.session.client.id);
        if needs_batch { Some(Role::Transaction) } else { is_welcome().then_some(Role::Guest) }
    }

    /// Executes a request of a client that has requests in the queue.
    #[inline(never)]
    pub(super) fn execute_behind_queued(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Outcome {
        // Members keep their own database. Other changes of the session, such as AUTH, would affect their scripts.
        if found.row.route == Route::Local
            && (found.row.has(flag::ANY_NODE) || matches!(found.action, Action::Multi | Action::Caching))
            // Its reply must follow the invalidations that nodes have sent.
            && (found.action != Action::Ping || call.session.caching.is_none())
        {
            return self.execute_by_links(call, found, args, 0);
        }
        if !self.may_queue(call, found, args) {
            return Outcome::Wait;
        }
        let mut needs_batch =
            !found.is_single_key && matches!(self.router.scope(found, args), Ok(Scope::Atomic));
        if let Some(runs) = found.row.run.runs {
            let Some(script) = script_named(call.server, runs, args) else { return Outcome::Wait };
            if !needs_batch && self.router.returned.is_simple(&script.digest) == Some(false) {
                return Outcome::Wait;
            }
            needs_batch |= !is_confined(&script);
        }
        match self.role_behind(call, needs_batch, args.payload_len()) {
            Some(role) => self.queue_request(call, (found, args), role),
            None => Outcome::Wait,
        }
    }

    /// Queues a script for one node, if it is better off in a batch. No reply of its client may be pending.
    pub(super) fn queue_script(
        &self,
        call: &mut Call<'_>,
        (found, args): (Found, Args<'_>),
        script: &Script,
    ) -> Option<Outcome> {
        let role = match matches!(call.wait, Wait::Order) {
            true => Role::Transaction,
            false => {
                self.contend(call, std::iter::once((found, args))).then_some(Role::Contender)?
            }
        };
        let is_simple = self.router.returned.is_simple(&script.digest);
        if is_simple == Some(false) || !self.may_queue(call, found, args) {
            return None;
        }
        let outcome = self.queue_request(call, (found, args), role);
        // Its first run shows whether further ones should follow it here. Each of their calls may cost a round trip.
        Some(if is_simple.is_none() && !is_confined(script) { Outcome::UnderWay } else { outcome })
    }

    pub(super) fn queue_request(
        &self,
        call: &mut Call<'_>,
        (found, args): (Found, Args<'_>),
        role: Role,
    ) -> Outcome {
        self.enqueue(call, found.id, Work::Request(found, args.to_owned()), role)
    }

    /// Adds a request, whose client has no replies pending but those of the queue.
    pub(super) fn enqueue(
        &self,
        call: &mut Call<'_>,
        command: u16,
        work: Work,
        role: Role,
    ) -> Outcome {
        call.session.routing.in_flight = InFlight::Queued;
        let has_script = work.requests().any(|(found, _)| found.row.run.runs.is_some());
        let way = match role {
            // A batch of its own would conflict with the one that it means to join.
            Role::Contender => Way::Locked,
            _ => self.way_of(call, work.requests(), work.bytes()),
        };
        let own = self.own_of(call, &work);
        // A batch bounds the size of its replies itself.
        let recipient = Recipient::Client(Caller::reserve(call, command, work.bytes(), true));
        let mut member = Member::new(Self::origin(call), work, (role, way), recipient);
        (member.own, member.user) = (own, has_script.then(|| call.session.user.clone()));
        self.router.shared().scheduler.push(member, call.server);
        if has_script { Self::after_script(call) } else { Outcome::Pending }
    }

    /// Returns the router with the client's own links, if a member has tracked reads, or only writes.
    #[inline]
    fn own_of(&self, call: &mut Call<'_>, work: &Work) -> Option<Rc<Router>> {
        call.session.caching.as_ref()?;
        if self.router.tracker().is_some() {
            return Some(self.router.clone());
        }
        let may_read = |found: Found| found.row.has(flag::READONLY) || found.row.run.runs.is_some();
        let only_writes = !work.requests().any(|(found, _)| may_read(found))
            && work.requests().any(|(found, _)| found.row.has(flag::WRITE));
        self.own_for(call, only_writes)
    }
}
