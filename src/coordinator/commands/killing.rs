//! SCRIPT KILL and FUNCTION KILL. The script may run at this coordinator, at another one, or at a node.

use super::peers::{ask, encoded, patience, peers};
use crate::command::Found;
use crate::coordinator::Coordinator;
use crate::coordinator::plan::Planned;
use crate::resp::{Args, ErrorCode};
use crate::server::{Call, Outcome};
use futures_util::future::join_all;

impl Coordinator {
    pub(super) fn kill_script(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if call.wait.has_begun() {
            return self.distribute(call, found, args);
        }
        // A coordinator that passes the request on asks all others itself.
        if call.session.is_internal() || !call.server.scripts.pool.slow().is_empty() {
            return self.run_plan(call, found, args, Ok(Planned::Local));
        }
        ask_others(call, args).unwrap_or_else(|| self.distribute(call, found, args))
    }
}

/// Asks the other coordinators, if there are any. The request goes on to the nodes unless one of those has the script.
fn ask_others(call: &mut Call<'_>, args: Args<'_>) -> Option<Outcome> {
    let cluster = call.server.cluster_handle()?.clone();
    let others = peers(&cluster).filter(|peers| !peers.is_empty())?;
    let (request, patience) = (encoded(args), patience(call));
    let asking = async move {
        let answers =
            join_all(others.iter().map(|peer| ask(&cluster, peer, &request, patience))).await;
        Ok(Vec::from_iter(answers.into_iter().flatten().map(|answer| answer.reply)))
    };
    Some(call.await_task(asking, |call, _, replies| {
        let killed = replies.iter().find(|reply| reply.starts_with(b"+"));
        let busy = || replies.iter().find(|it| ErrorCode::of_reply(it) == Some(ErrorCode::Busy));
        let answer = killed.or_else(busy)?;
        Some(call.answer(|_, reply| {
            reply.out.extend(answer);
            Ok(())
        }))
    }))
}
