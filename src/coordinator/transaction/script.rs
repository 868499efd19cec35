//! Runs a script or function at the coordinator, with each of its calls as a step of a transaction.
//!
//! It may wait for a thread while it holds locks, because a script that has a thread never waits for a lock.
//!
//! A script runs ahead of the calls whose replies it discards. If one of them fails, which should have ended the script, the
//! attempt is aborted, and the next one waits for each call.

mod calls;
mod inline;
mod thread;

use crate::cluster::slot_of;
use crate::command::scripting::program::{Catalog, Program};
use crate::command::scripting::rules::KILLED;
use crate::command::{Found, Runs};
use crate::coordinator::backend::libraries;
use crate::coordinator::plan::transaction::Origin;
use crate::coordinator::router::Router;
use crate::coordinator::transaction::attempt::{Attempt, Halt, Mode, When, slots_of};
use crate::resp::raw::encode_error;
use crate::resp::{Args, Error};
use crate::script::Invocation;
use crate::server::Client;
use bytes::Bytes;
use calls::Calls;
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::Instant;
use thread::{Event, Run};

const COMPARE: &[u8] = b"*3\r\n$6\r\nLARDER\r\n$6\r\nDIGEST\r\n$1\r\n0\r\n";

/// Runs a client's script. Its reply, which may be an error, is known then.
pub(super) async fn run(
    attempt: &mut Attempt,
    (client, catalog): (&Arc<Client>, &mut Catalog<'_>),
    request @ (found, args): (Found, Args<'_>),
    mode: Mode<'_>,
) -> Result<Origin, Halt> {
    let server = attempt.router.server().clone();
    attempt.note_keys(found, args);
    attempt.lock(slots_of(found, args)).await?;
    Box::pin(attempt.copy_keys(found, args, mode.db)).await?;
    // An attempt that meets a lock need not take a thread.
    attempt.replies().await?;
    if found.row.run.runs == Some(Runs::Function) {
        Box::pin(update_libraries(attempt, request, mode)).await?;
    }
    let admitted = catalog.find(&server, request).and_then(|(program, keys)| {
        let place = (&*attempt.router, attempt.is_full());
        Ok((Calls::new(place, client, (found, program.flags()), mode)?, program, keys))
    });
    let (mut calls, program, keys) = match admitted {
        Ok(admitted) => admitted,
        Err(error) => return Ok(Origin::Known(encode_error(&error))),
    };
    let (call, router) = (Invocation { args, keys, proto: mode.proto }, attempt.router.clone());
    let (began, round_trips) = (Instant::now(), attempt.round_trips());
    let script = program.script().cloned();
    let was_short = script.as_ref().is_some_and(|it| router.returned.is_short(&it.digest));
    let result = match was_short && !attempt.needs_threads() {
        true => {
            let mut execute = |calls: &mut Calls<'_>, args: Args<'_>, proto| {
                let answer = calls.execute(attempt, args, (proto, When::Now)).now_or_never();
                answer.unwrap_or(Err(Halt::NeedsThread))
            };
            inline::run(&mut execute, &mut calls, &program, &call)?
        }
        false => Box::pin(run_on_thread(attempt, &mut calls, program, &call)).await?,
    };
    if let Some(script) = script {
        router.returned.note_run(&script, attempt.round_trips() == round_trips, began.elapsed());
    }
    calls.show();
    if calls.needs_room {
        attempt.need_room_for_script();
    }
    Ok(Origin::Known(result.unwrap_or_else(|error| encode_error(&error))))
}

/// Runs a read-only script without a transaction: `read` answers its calls. Returns the script's reply, or `None` if the
/// script needs a transaction after all.
pub(super) fn run_reading(
    (router, client): (&Router, &Arc<Client>),
    request @ (found, args): (Found, Args<'_>),
    mode: Mode<'_>,
    mut read: impl FnMut((Found, Args<'_>), Mode<'_>) -> Option<Bytes>,
) -> Option<Bytes> {
    let server = router.server();
    let (program, keys) = Catalog::default().find(server, request).ok()?;
    let calls = Calls::new((router, false), client, (found, program.flags()), mode);
    let mut calls = calls.ok().filter(|it| it.read_only)?;
    let mut execute = |calls: &mut Calls<'_>, args: Args<'_>, proto| {
        calls.read((args, proto), &mut read).ok_or(Halt::Again)
    };
    let call = Invocation { args, keys, proto: mode.proto };
    let result = inline::run(&mut execute, &mut calls, &program, &call).ok()?;
    calls.show();
    Some(result.unwrap_or_else(|error| encode_error(&error)))
}

/// Returns the script's reply or error.
async fn run_on_thread(
    attempt: &mut Attempt,
    calls: &mut Calls<'_>,
    program: Program,
    &Invocation { args, keys, proto }: &Invocation<'_>,
) -> Result<Result<Bytes, Error>, Halt> {
    let server = attempt.router.server().clone();
    // An abort would not undo what a function does to the variables of its library.
    let may_run_ahead = attempt.may_run_ahead() && program.function().is_none();
    let (run, member) = (Run::new(&server, program, args), attempt.member());
    let serving = async {
        let mut thread = run.start(calls.user(), keys, proto, may_run_ahead).await?;
        loop {
            if !thread.has_event() {
                // After a failed call, the script might never make another one.
                attempt.catch_up().await?;
            }
            match thread.next().await? {
                Event::Call(call, proto, when) => {
                    match (calls.execute(attempt, call.args(), (proto, when)).await?, when) {
                        (reply, When::Never { raises }) if raises && reply.starts_with(b"-") => {
                            return Err(Halt::Overrun);
                        }
                        (_, When::Never { .. }) => {}
                        (reply, _) => {
                            // This reply may not have come from a node.
                            attempt.catch_up().await?;
                            thread.answer(reply);
                        }
                    }
                }
                Event::End(result) => return attempt.catch_up().await.map(|()| result),
            }
        }
    };
    let served = tokio::select! {
        biased;
        result = serving => result,
        error = run.supervise() => return Err(Halt::Killed { member, error }),
    };
    let mut result = served.map_err(|halt| match halt {
        Halt::Fail(error) if run.is_killed() => Halt::Killed { member, error },
        halt if run.is_killed() => halt,
        halt => attempt.blame(halt),
    })?;
    if run.is_killed() {
        let error = result.err().unwrap_or(KILLED);
        if calls.has_written {
            return Err(Halt::Killed { member, error });
        }
        result = Err(error);
    }
    Ok(result)
}

/// Adopts the libraries of a node, if they differ: one may just have been loaded through another coordinator.
async fn update_libraries(
    attempt: &mut Attempt,
    (found, args): (Found, Args<'_>),
    mode: Mode<'_>,
) -> Result<(), Halt> {
    let slot = found.row.keys.first(args).map_or(0, slot_of);
    let node = attempt.router.node_of(&attempt.router.routes(), slot)?;
    let (id, control) = (attempt.id_of(node), attempt.router.routes().control(node));
    attempt.send_part((id, found), COMPARE, mode, When::Now).await?;
    let (replies, server) = (attempt.replies().await?, attempt.router.server());
    if replies.iter().all(|reply| libraries::are_same(server, reply)) {
        return Ok(());
    }
    let exchanging =
        async { libraries::exchange_on(&mut control.connect_apart().await?, server).await };
    control.connect_in_time(exchanging).await.map_err(|error| {
        Halt::Fail(Error::from(format!(
            "ERR cannot get the functions of node {}: {error:#}; nothing was executed",
            control.addr
        )))
    })
}
