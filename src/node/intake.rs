//! Requests during `larder import`: see `state/intake.rs`.

use crate::command::{Action, Found, Runner, flag, lookup, may_write};
use crate::resp::{Args, Error, parse_int};
use crate::server::{Call, Outcome};
use crate::state::{NO_INTAKE, NodeState};
use crate::stats::clock::from_unix;

const CLOSED: Error =
    Error::new("LOADING an import is under way: writes are refused until it ends");

/// Lets `run` execute a request, or the command within LARDER APPLY, unless it is refused.
pub(super) fn execute(
    node: &NodeState,
    call: &mut Call<'_>,
    (found, args): (Found, Args<'_>),
    run: impl FnOnce(&mut Call<'_>, Found, Args<'_>) -> Outcome,
) -> Outcome {
    if (found.runner == Runner::Apply || found.action == Action::PutPiece)
        && let Some(pause) = node.store.pause_for_dictionary()
    {
        call.session.pause(pause);
    }
    let outcome = if found.runner == Runner::Apply {
        apply(node, call, args, run)
    } else {
        admit(node, call, found, args).map(|()| run(call, found, args))
    };
    outcome.unwrap_or_else(|error| call.reject_request(error))
}

fn apply(
    node: &NodeState,
    call: &mut Call<'_>,
    args: Args<'_>,
    run: impl FnOnce(&mut Call<'_>, Found, Args<'_>) -> Outcome,
) -> Result<Outcome, Error> {
    let (token, command) = (args.at(3), args.inner(5));
    let time = parse_int(args.at(4)).filter(|&time| time > 0).ok_or(Error::NOT_INTEGER)?;
    let found = lookup(command)?;
    let is_plain = found.row.run.runs.is_none();
    let has_key = found.row.keys.first(command) == Some(args.at(2));
    if !(is_plain && has_key && call.session.user.may_run(found.id)) {
        return Err(Error::new("ERR an import cannot apply this command"));
    }
    let is_current = node.intake.renew(token, |importer| importer.running += 1)?;
    call.now = call.now.min(from_unix(time as u64));
    // As in a transaction, a command that could block does not.
    call.session.execution.in_exec = found.row.run.wait.is_some();
    let outcome = is_current.then(|| run(call, found, command));
    call.session.execution.in_exec = false;
    node.intake.renew(token, |importer| importer.running = importer.running.saturating_sub(1)).ok();
    outcome.ok_or(NO_INTAKE)
}

/// Refuses a write of another client. A read gets the time of the import, so that it removes no key as expired.
pub(super) fn admit(
    node: &NodeState,
    call: &mut Call<'_>,
    found: Found,
    args: Args<'_>,
) -> Result<(), Error> {
    let state = node.intake.peek(|importer| (importer.terms.time, importer.is_flushing));
    // Keys of moving slots are still copied.
    let Some((time, is_flushing)) = state.filter(|_| !call.session.is_import()) else {
        return Ok(());
    };
    let args = found.row.unwrapped(args);
    let row = if found.row.wraps_script() { lookup(args)?.row } else { found.row };
    let has_keys = !row.keys.is_none();
    let is_guarded = has_keys || (row.lock.is_whole() && !is_flushing);
    if is_guarded && !row.has(flag::READONLY) && may_write(call.server, row, args) {
        return Err(CLOSED);
    }
    if has_keys || row.lock.is_whole() || row.has(flag::LOCKING) {
        call.now = call.now.min(time);
    }
    Ok(())
}
