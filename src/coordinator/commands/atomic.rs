//! Decides which requests need a transaction across nodes (`coordinator/router/txn.rs`), and executes them in one.

mod across;
pub(super) mod command;
pub(super) mod queue;
mod script;
mod trial;

use crate::command::{Found, Route, flag};
use crate::coordinator::Coordinator;
use crate::coordinator::backend::reply::encode_error;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::{Stop, needs_others, one_slot};
use crate::coordinator::router::Router;
use crate::coordinator::router::txn::{Mode, Txn, When, concerns_all};
use crate::resp::{Args, ArgsBuf};
use crate::server::{Call, Client, Outcome};
use crate::state::Atomicity;
use crate::stats::Timestamp;
use std::rc::Rc;
use std::sync::Arc;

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
        let level = call.server.atomicity();
        if let Some(runs) = found.row.run.runs {
            if level != Atomicity::Node {
                return Some(self.try_script(call, (found, runs), args));
            }
            // The level may have changed since the client's last script.
            return (!self.keeps_order(call, std::iter::empty())).then_some(Outcome::Wait);
        }
        match self.is_across(level, found, args) {
            Ok(false) => None,
            Ok(true) => Some(self.transact(call, found, args)),
            Err(stop) => {
                let since = Self::first_try(call);
                Some(match stop {
                    Stop::Wait => self.try_later(call, since),
                    Stop::Fail(error) => call.reject_request(error),
                })
            }
        }
    }

    fn is_across(&self, level: Atomicity, found: Found, args: Args<'_>) -> Result<bool, Stop> {
        let row = found.row;
        Ok(match row.route {
            _ if level == Atomicity::Node => false,
            // MSETEX, which has options to check, is no batch of a cache.
            Route::Split(_) if level != Atomicity::Strict && row.run.check_slots.is_none() => false,
            Route::OneSlot | Route::Combine | Route::Split(_) => {
                one_slot(found, args).is_err()
                    && (needs_others(found, args) || self.router.only_node(found, args)?.is_none())
            }
            _ => {
                let is_shared = self.router.routes().table().nodes().len() > 1;
                is_shared && concerns_all(found) && row.has(flag::WRITE)
            }
        })
    }

    /// Executes a request in a transaction, after the client's earlier requests and before its later ones.
    fn transact(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if call.replies.borrow().waiting() > 0 {
            return Outcome::Wait;
        }
        *call.pending = None;
        let (request, client) = (args.to_owned(), call.session.client.clone());
        let caller = Caller::reserve(call, found.id, request.memory(), false);
        let request = (found, request, call.session.db());
        tokio::task::spawn_local(run_transaction(self.router.clone(), client, caller, request));
        Outcome::UnderWay
    }
}

/// Executes a request for a database in a transaction, and replies.
async fn run_transaction(
    router: Rc<Router>,
    client: Arc<Client>,
    caller: Caller,
    (found, request, db): (Found, ArgsBuf, u8),
) {
    let txn = Txn::new(&router, caller.is_quiet);
    let mode = Mode { db, proto: caller.proto(), events: "" };
    let attempt = async |txn: &mut Txn| {
        let args = request.args();
        let origin = match found.row.run.runs {
            Some(_) => script::run(txn, &client, (found, args), mode).await?,
            None => command::submit(txn, (found, args), mode, When::AtCommit).await?,
        };
        Ok(origin.reply(mode.proto, &txn.commit().await?))
    };
    let reply = txn.complete(attempt).await.unwrap_or_else(|error| encode_error(&error));
    caller.answer(&reply, Timestamp::now());
}
