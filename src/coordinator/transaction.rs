//! Transactions across nodes, at their coordinator. `txn` repeats an `attempt`, which locks slots and commits. The other
//! modules execute a command, a queue or a script within an attempt, and `batch` several of those.
//! Which requests need one is decided by `router/scope.rs`.

mod across;
pub(super) mod attempt;
pub(super) mod batch;
pub(super) mod command;
pub(super) mod queue;
mod script;
pub(super) mod txn;

use super::plan::gather::Caller;
use super::router::Router;
use crate::command::Found;
use crate::command::scripting::program::Catalog;
use crate::resp::ArgsBuf;
use crate::server::Client;
use attempt::{Attempt, Mode, Room, When};
use bytes::Bytes;
use std::rc::Rc;
use std::sync::Arc;
use txn::Txn;

/// Executes a request for a database in a transaction. Returns the reply.
pub(super) async fn run_transaction(
    router: &Rc<Router>,
    client: &Arc<Client>,
    caller: &Caller,
    (found, request, db): (Found, ArgsBuf, u8),
) -> Bytes {
    let room = if found.row.run.runs.is_some() { Room::Unneeded } else { Room::Needed };
    let (txn, mode) = (Txn::new(router, caller.is_quiet, room), Mode::new(db, caller.proto()));
    let run = async |attempt: &mut Attempt| {
        let args = request.args();
        let origin = match found.row.run.runs {
            Some(_) => {
                script::run(attempt, (client, &mut Catalog::default()), (found, args), mode).await?
            }
            None => command::submit(attempt, (found, args), mode, When::AtCommit).await?,
        };
        Ok(origin.reply(mode.proto, &attempt.commit_for(client).await?))
    };
    txn.complete(run).await.unwrap_or_else(|failure| failure.encode())
}
