//! Starts the transaction of a request that needs one.

mod trial;

use super::flushing::Doomed;
use crate::command::Found;
use crate::coordinator::Coordinator;
use crate::coordinator::plan::Stop;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::router::scheduler::Role;
use crate::coordinator::router::scope::Scope;
use crate::coordinator::transaction::run_transaction;
use crate::resp::Args;
use crate::server::{Call, Outcome};
use crate::stats::Timestamp;
use crate::task::spawn_local;

impl Coordinator {
    /// Executes a request with several keys or none, if it needs a transaction across nodes or has to wait until that is
    /// known.
    #[inline(never)]
    pub(super) fn execute_across(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Option<Outcome> {
        if let Some(runs) = found.row.run.runs {
            if self.router.has_transactions() {
                return Some(self.try_script(call, (found, runs), args));
            }
            // The level may have changed since the client's last script.
            return (!self.keeps_order(call, std::iter::empty())).then_some(Outcome::Wait);
        }
        match self.router.scope(found, args) {
            Ok(Scope::Unlocked | Scope::OneSlot | Scope::OneNode(_)) => None,
            Ok(Scope::Atomic) => Some(self.transact(call, found, args)),
            Err(stop) => {
                let since = Self::first_try(call);
                Some(match stop {
                    Stop::Wait => self.try_later(call, since),
                    Stop::Fail(error) => call.reject_request(error),
                })
            }
        }
    }

    /// Executes a request in a transaction, after the client's earlier requests and before its later ones. If possible,
    /// that is a batch.
    fn transact(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if call.replies.borrow().waiting() > 0 {
            return Outcome::Wait;
        }
        if self.may_queue(call, found, args) {
            return self.queue_request(call, (found, args), Role::Transaction);
        }
        *call.pending = None;
        let (request, client) = (args.to_owned(), call.session.client.clone());
        let caller = Caller::reserve(call, found.id, request.memory(), false);
        let request = (found, request, call.session.db());
        let (router, indexes) = (self.router.clone(), Doomed::of(call, found));
        spawn_local(async move {
            let reply = run_transaction(&router, &client, &caller, request).await;
            caller.answer(&indexes.drop_after(router.server(), reply).await, Timestamp::now());
        });
        Outcome::UnderWay
    }
}
