//! Decides which requests go into the worker's queue of transactions (`coordinator/router/scheduler.rs`), and adds them.

use crate::cluster::slot_of;
use crate::command::confinement::is_confined;
use crate::command::{Action, Found, Route, Runner, Runs, flag, queued, script_named};
use crate::coordinator::Coordinator;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::router::scheduler::{MEMBERS_MAX, Member, Role, Work};
use crate::coordinator::router::scope::Scope;
use crate::feature::Feature;
use crate::resp::Args;
use crate::script::Script;
use crate::server::{Call, Outcome, Queue};

/// A larger request that needs no transaction waits for the links, which carry it without a copy.
const GUEST_BYTES_MAX: usize = 64 << 10;

/// Returns the slots of the keys and channels that requests name.
fn slots_of<'a>(requests: impl Iterator<Item = (Found, Args<'a>)>) -> impl Iterator<Item = u16> {
    requests.flat_map(|(found, args)| {
        let channel = (found.row.route == Route::Channel).then_some(1);
        found.row.keys.positions(args).chain(channel).map(move |at| slot_of(args.at(at)))
    })
}

/// Returns whether a command may be part of a batch. A repeated attempt would change the variables of a function's
/// library twice, and a command about all keys would lock out all other transactions.
fn is_mergeable(call: &Call<'_>, found: Found) -> bool {
    let row = found.row;
    let is_keyed =
        matches!(row.route, Route::OneSlot | Route::Split(_) | Route::Combine | Route::Channel);
    // Monitors would see the client's next request before the calls of a script.
    let is_fit = |runs| runs != Runs::Function && call.server.monitors.is_empty();
    is_keyed
        && found.runner == Runner::Handler
        && row.flags & (flag::ADMIN | flag::NO_MULTI | flag::FILLS) == 0
        && row.run.runs.map_or(row.route == Route::Channel || !row.keys.is_none(), is_fit)
}

impl Coordinator {
    fn has_batches(&self, call: &Call<'_>) -> bool {
        call.session.caching.is_none()
            && self.router.has_transactions()
            && call.server.metadata.supports(Feature::Batches)
    }

    /// Returns whether a request outside of MULTI may be a member of a batch.
    pub(super) fn may_queue(&self, call: &Call<'_>, found: Found, args: Args<'_>) -> bool {
        let may_block = || found.row.run.wait.is_some_and(|wait| !matches!(wait(args), Ok(None)));
        self.has_batches(call) && is_mergeable(call, found) && !may_block()
    }

    /// Returns whether an EXEC may be a member of a batch.
    pub(super) fn may_queue_all(&self, call: &Call<'_>, queue: &Queue) -> bool {
        self.has_batches(call)
            && call.session.watching.is_none()
            && queued(queue).all(|(found, _)| is_mergeable(call, found))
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
            && scheduler.wants_any(slots_of(requests))
    }

    /// Returns whether the client has requests in the queue, which its next one must join or wait for.
    #[inline]
    pub(super) fn has_queued(call: &mut Call<'_>) -> bool {
        let are_queued = &mut call.session.in_flight.are_queued;
        *are_queued = *are_queued && call.replies.borrow().waiting() > 0;
        *are_queued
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
            && (found.row.has(flag::ANY_NODE) || found.action == Action::Multi)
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
        let role = match std::mem::take(&mut call.session.in_flight.prefers_batch) {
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
        *call.pending = None;
        let in_flight = &mut call.session.in_flight;
        (in_flight.are_queued, in_flight.are_scripts, in_flight.prefers_batch) =
            (true, false, false);
        let mut slots = Vec::from_iter(slots_of(work.requests()));
        slots.sort_unstable();
        slots.dedup();
        let member = Member {
            // A batch bounds the size of its replies itself.
            caller: Caller::reserve(call, command, work.bytes(), true),
            work,
            role,
            db: call.session.db(),
            client: call.session.client.clone(),
            slots,
            company_max: MEMBERS_MAX,
            is_overdue: false,
        };
        self.router.scheduler.push(member, call.server);
        Outcome::Pending
    }
}
