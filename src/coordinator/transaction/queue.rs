//! EXEC in a transaction across nodes. This server executes its own commands of the queue after the commit.

use super::{command, script};
use crate::cluster::slot_of;
use crate::command::scripting::program::Catalog;
use crate::command::{PredictedSession, flag, queued};
use crate::coordinator::backend::handshake::within;
use crate::coordinator::plan::transaction::{Origin, Step, Transaction};
use crate::coordinator::router::Router;
use crate::coordinator::router::dedicated::{DedicatedLinks, answer};
use crate::coordinator::transaction::attempt::{Attempt, Halt, Mode, Room, When, slots_of};
use crate::coordinator::transaction::txn::Txn;
use crate::resp::{EXEC, Error, ErrorCode, MULTI};
use crate::server::failure::{Failure, NodeReply};
use crate::server::{Call, Client, Queue};
use crate::state::transactions::ledger::Slots;
use crate::task::spawn_local;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A watched key counts as changed if its node takes longer than this to reply. A node that is cut off from its standby
/// and from the leader holds the reply back, and the locks of the EXEC would outlast the default `busy-reply-threshold`.
const WATCH_CHECK_MAX: Duration = Duration::from_secs(3);

/// A committed queue, with the replies of its nodes. `None` if a watched key has changed.
pub(crate) type Executed = Option<(Transaction, Vec<NodeReply>)>;

/// Where the result of an EXEC arrives. Its client is woken then.
pub(crate) type Awaited = Rc<Cell<Option<Result<Executed, Error>>>>;

/// An EXEC that outlives its connection.
struct Exec {
    client: Arc<Client>,
    session: PredictedSession,
    queue: Queue,
    /// The slots of its commands and of the watched keys.
    slots: Slots,
    dedicated_links: Option<Box<DedicatedLinks>>,
    /// The nodes have been asked about the watched keys, which ends the watch.
    is_checked: bool,
}

/// Starts to execute a queue.
pub(crate) fn begin(router: &Rc<Router>, call: &mut Call<'_>, queue: &Queue) -> Awaited {
    let watched = call.session.watching.iter().flat_map(|watching| &watching.keys);
    let mut slots: Slots = watched.map(|(_, key)| slot_of(key)).collect();
    queued(queue).for_each(|(found, args)| slots.add(&slots_of(found, args)));
    let dedicated_links =
        call.session.watching.as_mut().and_then(|watching| watching.dedicated_links.take());
    let mut exec = Exec {
        client: call.session.client.clone(),
        session: PredictedSession { db: call.session.db(), proto: call.session.proto() },
        queue: Queue { commands: queue.commands.clone(), ..Queue::default() },
        slots,
        dedicated_links: dedicated_links
            .and_then(|dedicated_links| dedicated_links.downcast().ok()),
        is_checked: false,
    };
    let needs_room = queued(queue).any(|(found, _)| found.row.has(flag::DENYOOM));
    let room = if needs_room { Room::Needed } else { Room::Unneeded };
    let (txn, awaited) = (Txn::new(router, call.session.is_quiet, room), Awaited::default());
    let result = awaited.clone();
    spawn_local(async move {
        let executed = txn.complete(async |attempt| exec.run(attempt).await).await;
        result.set(Some(executed.map_err(failure)));
        exec.client.wake();
    });
    awaited
}

/// Returns the reply to an EXEC that has failed.
pub(super) fn failure(failure: Failure) -> Error {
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

impl Exec {
    async fn run(&mut self, attempt: &mut Attempt) -> Result<Executed, Halt> {
        if !self.is_watching(attempt) {
            return Ok(None);
        }
        attempt.lock(self.slots.clone()).await?;
        let steps = submit(attempt, &self.client, &self.queue, self.session).await?;
        attempt.prepare().await?;
        if !self.is_watching(attempt) || self.has_changed().await {
            return Ok(None);
        }
        let replies = attempt.commit_for(&self.client).await?.into_iter().map(Ok).collect();
        Ok(Some((Transaction::committed(steps, attempt.router.routes().shared_table()), replies)))
    }

    /// Returns false if the nodes cannot tell any more whether a watched key has changed.
    fn is_watching(&self, attempt: &Attempt) -> bool {
        let epoch = attempt.router.routes().table().epoch();
        self.dedicated_links
            .as_ref()
            .is_none_or(|dedicated_links| dedicated_links.epoch == epoch && !self.is_checked)
    }

    /// Asks about the watched keys, which are locked by now. An empty transaction does not wait for locks.
    async fn has_changed(&mut self) -> bool {
        let Some(dedicated_links) = &self.dedicated_links else { return false };
        let (PredictedSession { db, proto }, request) = (self.session, [MULTI, EXEC].concat());
        let asked: Vec<_> = dedicated_links
            .dedicated_links
            .iter()
            .map(|dedicated| dedicated.ask(proto, db, &request, 2))
            .collect();
        self.is_checked = true;
        let replies = async {
            let mut has_changed = false;
            for reply in asked {
                has_changed |= !answer(reply).await.is_ok_and(|reply| reply == "*0\r\n");
            }
            has_changed
        };
        within(WATCH_CHECK_MAX, replies).await.unwrap_or(true)
    }
}
