//! `LARDER PURGE`: the server sends SCAN and UNLINK to its own service, in the name of the client.
//!
//! So a purge needs no rules of its own for moves, locks, standbys, tracking or the journal, and nodes need not know
//! the command. The connection retries the request after each of these, and checks its user and CLIENT PAUSE again.

use super::wait::Wait;
use super::{Call, Outcome, Service};
use crate::command::lookup;
use crate::resp::{Args, Error};
use crate::server::colocation::Waits;
use crate::server::metadata;
use crate::server::purge::{Next, Purge};
use crate::stats::Timestamp;
use crate::task::spawn_local;

/// Begins or continues a purge. Executes at most one of its requests.
#[cold]
#[inline(never)]
pub(super) fn execute<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    args: Args<'_>,
) -> Outcome {
    let server = call.server;
    let mut state = match std::mem::take(call.wait) {
        Wait::Purge(state) => state,
        _ => match Purge::new(server, call.session, &call.waker(), args) {
            Ok(purge) => Box::new((purge, Wait::Nothing)),
            Err(error) => return call.reject_request(error),
        },
    };
    let (purge, wait) = &mut *state;
    match purge.next(server, call.session, args.at(2)) {
        Ok(Next::AwaitReply) => {}
        Ok(Next::Pause) => metadata::retry_soon(call.session),
        Ok(Next::Send(request)) => {
            let (session, replies) = (&mut *call.session, &purge.replies);
            let inner = &mut Call { session, replies, wait, started: Timestamp::now(), ..*call };
            match send(service, held, inner, request.args()) {
                Ok(is_sent) => purge.is_sent = is_sent,
                Err(error) => return call.refuse(purge.explain(error)),
            }
        }
        Ok(Next::End) => {
            return call.answer(|_, reply| {
                purge.reply(server, reply);
                Ok(())
            });
        }
        Err(error) => return call.refuse(purge.explain(error)),
    }
    call.session.client.note_active();
    *call.wait = Wait::Purge(state);
    Outcome::Wait
}

/// Hands a request to the service. Returns false if it must be retried. In either case, the connection will be woken.
fn send<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    args: Args<'_>,
) -> Result<bool, Error> {
    let (server, stats, found) = (call.server, call.stats, lookup(args)?);
    if server.is_stopping() {
        return Err(Error::STOPPING);
    }
    if let Some(waits) = Waits::of(server, call.session)
        && waits.postpone(server, call.session, (found, args))?
    {
        return Ok(false);
    }
    if metadata::is_in_doubt(server, call.session) {
        if metadata::postpone(server, call.session, found, args) {
            return Ok(false);
        }
        if let Some(error) = metadata::refusal(server, call.session, found) {
            return Err(error);
        }
    }
    // Only a link holds these replies back until a standby or a log has the changes.
    let outcome = service.execute_remotely(held, call, found, &args);
    match outcome {
        Outcome::Wait => return Ok(false),
        Outcome::Refused => stats.rejected(found.id),
        Outcome::Done { failed } => {
            stats.executed(found.id, 1, Timestamp::now().ns_since(call.started), failed.into());
        }
        Outcome::Pending | Outcome::UnderWay => {}
    }
    call.wait.end();
    if outcome != Outcome::Refused {
        server.show(call.session, &found.row.spec, args);
    }
    if call.replies.borrow().waiting() == 0 {
        let client = call.session.client.clone();
        spawn_local(async move {
            // The runtime polls for the input of others first.
            tokio::task::yield_now().await;
            client.wake();
        });
    }
    Ok(true)
}
