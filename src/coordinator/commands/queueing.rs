//! Decides which requests go into the worker's queue of transactions (`coordinator/router/scheduler.rs`), and adds them.

use crate::command::confinement::is_confined;
use crate::command::{Action, Found, Route, flag, queued, script_named};
use crate::coordinator::Coordinator;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::router::scheduler::member::{
    Member, Mode, Recipient, Role, Work, may_share, named_slots,
};
use crate::coordinator::router::scope::Scope;
use crate::resp::Args;
use crate::script::Script;
use crate::server::{Call, Client, Outcome, Queue, Wait};
use crate::state::InFlight;
use std::sync::Arc;

/// A larger request that needs no transaction waits for the links, which carry it without a copy.
const GUEST_BYTES_MAX: usize = 64 << 10;

impl Coordinator {
    /// Returns the client of a request, and how the request is executed.
    pub(super) fn origin(call: &Call<'_>) -> (Arc<Client>, Mode) {
        let session = &*call.session;
        let mode = Mode { db: session.db(), proto: session.proto(), is_quiet: session.is_quiet };
        (session.client.clone(), mode)
    }

    /// Returns the outcome of a request that runs a script elsewhere. Monitors must see the script's calls before the
    /// client's next request.
    pub(super) fn after_script(call: &Call<'_>) -> Outcome {
        if call.server.monitors.is_empty() { Outcome::Pending } else { Outcome::UnderWay }
    }

    /// Returns whether a request outside of MULTI may share a batch. A node tracks the reads of a batch for only one client.
    pub(super) fn may_queue(call: &Call<'_>, found: Found, args: Args<'_>) -> bool {
        let may_block = || found.row.run.wait.is_some_and(|wait| !matches!(wait(args), Ok(None)));
        call.session.caching.is_none() && may_share(found) && !may_block()
    }

    /// Returns whether an EXEC may share a batch.
    pub(super) fn may_queue_all(call: &Call<'_>, queue: &Queue) -> bool {
        call.session.caching.is_none()
            && call.session.watching.is_none()
            && queued(queue).all(|(found, _)| may_share(found))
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
            && (found.row.has(flag::ANY_NODE) || found.action == Action::Multi)
        {
            return self.execute_by_links(call, found, args, 0);
        }
        if !Self::may_queue(call, found, args) {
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
        if is_simple == Some(false) || !Self::may_queue(call, found, args) {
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
        // A batch bounds the size of its replies itself.
        let recipient = Recipient::Client(Caller::reserve(call, command, work.bytes(), true));
        self.router
            .scheduler
            .push(Member::new(Self::origin(call), work, role, recipient), call.server);
        if has_script { Self::after_script(call) } else { Outcome::Pending }
    }
}
