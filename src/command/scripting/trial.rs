//! `LARDER TRY <FIRST | NEXT> rules request`: runs a script for a coordinator that takes it back if it needs other nodes.
//!
//! NEXT says that the link's last script was of the same client and has not been answered yet. If that one was returned,
//! so is this one. `rules` are those of the client's user, or empty.

use super::scripts::script_named;
use crate::command::index::Index;
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::state::Trial;

/// The replies for a script that was undone, and for one that was not begun. No script can return a number with a plus.
pub(crate) const NEEDS_OTHERS: &[u8] = b":+1\r\n";
pub(crate) const SKIPPED: &[u8] = b":+0\r\n";

const MISUSED: Error = Error::new(
    "ERR LARDER TRY is for the scripts and functions that a cluster's coordinator sends",
);

pub(in crate::command) fn run(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    index: &'static Index,
) -> Result<(), Error> {
    let (rules, request) = (args.at(3), args.inner(4));
    let row = index.lookup(request)?.row;
    let is_fit = cx.session.is_internal() && !cx.session.execution.in_exec && !row.wraps_script();
    let runs = row.run.runs.filter(|_| is_fit).ok_or(MISUSED)?;
    if cx.session.execution.trial == Trial::Returned && args.is(2, "NEXT") {
        // The coordinator sends a text only once.
        script_named(cx.server, runs, request);
        reply.out.extend(SKIPPED);
        return Ok(());
    }
    let user = if rules.is_empty() { None } else { Some(cx.server.users.carried(rules)?) };
    let own = user.map(|user| std::mem::replace(&mut cx.session.user, user));
    cx.session.execution.trial = Trial::Running;
    let result = (row.run.handler)(cx, request, reply);
    if let Some(own) = own {
        cx.session.user = own;
    }
    if cx.session.execution.trial == Trial::Returned {
        reply.out.extend(NEEDS_OTHERS);
        return Ok(());
    }
    cx.session.execution.trial = Trial::Executed;
    result
}
