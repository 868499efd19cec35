//! Transactions across nodes, at their coordinator. `txn` locks slots and commits; the other modules execute a command, a
//! queue or a script within one. Which requests need one is decided by `router/scope.rs`.

mod across;
pub(super) mod command;
pub(super) mod queue;
mod script;
pub(super) mod txn;

use super::plan::gather::Caller;
use super::router::Router;
use crate::command::Found;
use crate::resp::ArgsBuf;
use crate::server::Client;
use crate::stats::Timestamp;
use std::rc::Rc;
use std::sync::Arc;
use txn::{Mode, Txn, When};

/// Executes a request for a database in a transaction, and replies.
pub(super) async fn run_transaction(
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
        Ok(origin.reply(mode.proto, &txn.commit_for(&client).await?))
    };
    let reply = txn.complete(attempt).await.unwrap_or_else(|failure| failure.encode());
    caller.answer(&reply, Timestamp::now());
}
