//! EXEC in a transaction across nodes. This server executes its own commands of the queue after the commit.

use super::{command, script};
use crate::command::scripting::program::Catalog;
use crate::command::{PredictedSession, queued};
use crate::coordinator::plan::transaction::{Origin, Step};
use crate::coordinator::transaction::attempt::{Attempt, Halt, Mode, When};
use crate::resp::{Error, ErrorCode};
use crate::server::failure::Failure;
use crate::server::{Client, Queue};
use std::sync::Arc;

/// Returns the reply to an EXEC that has failed.
pub(crate) fn failure(failure: Failure) -> Error {
    match failure {
        Failure::NotRun(error)
            if !matches!(error.kind(), ErrorCode::ClusterDown | ErrorCode::TryAgain) =>
        {
            error.aborting_exec()
        }
        failure => failure.into_error(),
    }
}

/// Adds the commands of a queue to a transaction. Returns where their replies come from.
pub(super) async fn submit(
    attempt: &mut Attempt,
    client: &Arc<Client>,
    queue: &Queue,
    mut session: PredictedSession,
) -> Result<Vec<Step>, Halt> {
    let mut steps = Vec::with_capacity(queue.commands.len());
    let mut catalog = Catalog::default();
    for (found, args) in queued(queue) {
        catalog.follow(found, args);
        let mode = Mode::new(session.db, session.proto);
        if let Some(follow) = found.row.run.follow {
            follow(attempt.router.server(), args, &mut session);
        }
        let origin = match found.row.run.runs {
            Some(_) => script::run(attempt, (client, &mut catalog), (found, args), mode).await?,
            None => command::submit(attempt, (found, args), mode, When::AtCommit).await?,
        };
        if let Origin::Known(reply) = &origin {
            attempt.keep(reply.len())?;
        }
        steps.push(Step { found, proto: mode.proto, origin });
    }
    Ok(steps)
}
