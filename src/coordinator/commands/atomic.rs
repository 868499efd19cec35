//! Queues a request that needs a transaction across nodes.

mod trial;

use super::flushing::Doomed;
use crate::command::Found;
use crate::coordinator::Coordinator;
use crate::coordinator::plan::Stop;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::transaction::Committed;
use crate::coordinator::router::scheduler::member::{Condition, Mode, Role, Work};
use crate::coordinator::router::scope::Scope;
use crate::resp::Args;
use crate::server::{Call, Client, Outcome};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use std::sync::Arc;

impl Coordinator {
    /// Executes a request with several keys or none, if it needs a transaction across nodes or has to wait until that is
    /// known.
    #[inline(never)]
    pub(super) fn execute_across(
        &self,
        call: &mut Call<'_>,
        (found, args): (Found, Args<'_>),
        scope: Result<Scope, Stop>,
    ) -> Option<Outcome> {
        match (scope, found.row.run.runs) {
            // The level may have changed since the client's last script.
            (Ok(Scope::Unlocked), Some(_)) => {
                (!self.keeps_order(call, std::iter::empty())).then_some(Outcome::Wait)
            }
            (scope, Some(runs)) => Some(self.try_script(call, (found, runs, args), scope)),
            (Ok(Scope::Unlocked | Scope::OneSlot | Scope::OneNode(_)), None) => None,
            (Ok(Scope::Atomic), None) => Some(self.transact(call, found, args)),
            (Err(Stop::Wait), None) => Some(self.try_later(call)),
            (Err(Stop::Fail(error)), None) => Some(call.reject_request(error)),
        }
    }

    /// Executes a request in a transaction, after the client's earlier requests and before its later ones.
    fn transact(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if call.replies.borrow().waiting() > 0 {
            return Outcome::Wait;
        }
        if self.may_queue(call, found, args) {
            return self.queue_request(call, (found, args), Role::Transaction);
        }
        let work = Work::Request(found, args.to_owned());
        let caller = Caller::reserve(call, found.id, work.bytes(), false);
        self.transact_singly(Self::origin(call), work, caller, Doomed::of(call, found));
        Outcome::UnderWay
    }

    /// Queues a request as a batch of its own, and answers it when that has ended.
    fn transact_singly(
        &self,
        origin: (Arc<Client>, Mode),
        work: Work,
        caller: Caller,
        indexes: Doomed,
    ) {
        let executed = self.router.transact(origin, work, Condition::Connected);
        let server = self.router.server().clone();
        spawn_local(async move {
            let reply = match executed.await {
                Ok(committed) => committed.map(Committed::reply).unwrap_or_default(),
                Err(failure) => failure.encode(),
            };
            caller.answer(&indexes.drop_after(&server, reply).await, Timestamp::now());
        });
    }
}
