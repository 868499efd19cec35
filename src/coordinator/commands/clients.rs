//! CLIENT LIST, KILL, UNBLOCK, PAUSE and UNPAUSE, which apply to the clients of all coordinators.
//!
//! This coordinator executes the request first, which also checks its arguments. Then it sends the request to the others
//! (`peers.rs`), and merges their replies with its own. Within MULTI, that follows the rest of the transaction, so an EXEC
//! that fails changes nothing anywhere.

use super::peers::{
    Answer, Peer, UNKNOWN, ask_all, encoded, may_be_down, patience, peers, reaches_all,
};
use crate::cluster::ClusterHandle;
use crate::command::{Found, Merge, NO_SUCH_CLIENT, Route, names_one_client, queued};
use crate::coordinator::Coordinator;
use crate::coordinator::plan::Planned;
use crate::coordinator::plan::gather::Caller;
use crate::resp::raw::{elements, encode_error, int, text};
use crate::resp::{Args, ArgsBuf, Error, Output, Proto, Reply};
use crate::server::{Call, Outcome, Queue};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use bytes::{Bytes, BytesMut};
use std::sync::Arc;
use std::time::Duration;

const ID_IS_LOCAL: Error = Error::new(
    "ERR below feature level 5, clients of different servers may have the same id: with CLUSTER, name a client by ADDR, \
     or send CLIENT KILL ID to its server",
);

/// The coordinators that a client's requests go to.
#[derive(Clone)]
struct Others {
    cluster: Arc<ClusterHandle>,
    peers: Vec<Peer>,
    patience: Duration,
    /// The request has the word `CLUSTER`. Then every coordinator must answer, and lines name their coordinator.
    is_explicit: bool,
}

impl Others {
    /// Returns `None` if this coordinator answers the request alone.
    fn of(call: &Call<'_>, is_explicit: bool) -> Option<Self> {
        let cluster = call.server.cluster_handle().filter(|_| !call.session.is_internal())?;
        let peers = peers(cluster)?;
        let are_asked = is_explicit || reaches_all(call.server) && !peers.is_empty();
        let patience = patience(call);
        are_asked.then(|| Others { cluster: cluster.clone(), peers, patience, is_explicit })
    }

    /// Returns the reply of all coordinators to a request, given the `own` reply of this one.
    async fn complete(&self, found: Found, request: Args<'_>, own: Bytes) -> Bytes {
        let Route::Coordinators(merge) = found.row.route else { return own };
        // A loopback address may exist on several machines. A client of this server is then the one that is meant.
        let names_one = names_one_client(request) && !self.is_explicit;
        if is_refusal(&own) || names_one && has_found(&own) {
            return own;
        }
        let (asked, request) = ((&*self.cluster, &*self.peers), encoded(request));
        let (answers, failure) =
            ask_all(asked, &request, self.patience, |it| !is_refusal(it)).await;
        let replies = || answers.iter().map(|answer| &*answer.reply).chain([&*own]);
        // A list is useful without the clients of a silent server. But nobody may believe that those are closed or paused.
        let suffices = merge == Merge::Texts
            || names_one && replies().any(has_found)
            || may_be_down(&self.cluster);
        if let Some(error) = failure.filter(|_| self.is_explicit || !suffices) {
            return encode_error(&error);
        }
        let mut output = Output::default();
        let proto = if own.starts_with(b"=") { Proto::Resp3 } else { Proto::Resp2 };
        let mut reply = Reply::new(&mut output, proto);
        match merge {
            Merge::Texts => reply.verbatim(&self.lines(&own, &answers)),
            _ if int(&own).is_some() => reply.int(replies().filter_map(int).sum()),
            _ if replies().any(has_found) => reply.ok(),
            _ => return own,
        }
        output.take()
    }

    /// Joins the replies to CLIENT LIST.
    fn lines(&self, own: &[u8], answers: &[Answer]) -> String {
        let others = answers.iter().map(|answer| (&*answer.reply, &answer.peer.addr));
        let mut lines = String::new();
        for (reply, addr) in [(own, &self.cluster.address)].into_iter().chain(others) {
            let end = if self.is_explicit { format!(" coordinator={addr}\n") } else { "\n".into() };
            for line in String::from_utf8_lossy(text(reply).unwrap_or_default()).lines() {
                lines.extend([line, &end]);
            }
        }
        lines
    }
}

/// Returns whether a reply is an error, other than that for a client that another coordinator may have.
fn is_refusal(reply: &[u8]) -> bool {
    reply.starts_with(b"-") && reply != encode_error(&NO_SUCH_CLIENT)
}

/// Returns whether a reply says that the request has applied to a client.
fn has_found(reply: &[u8]) -> bool {
    !reply.starts_with(b"-") && int(reply) != Some(0)
}

impl Coordinator {
    /// Executes one of these commands outside of MULTI.
    pub(super) fn execute_for_all_clients(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Outcome {
        let is_explicit = args.is(2, "CLUSTER") && (args.is(1, "LIST") || args.is(1, "KILL"));
        if is_explicit && let Err(error) = check_explicit(call, args) {
            return call.refuse(error);
        }
        let Some(others) = Others::of(call, is_explicit) else {
            return self.run_plan(call, found, args, Ok(Planned::Local));
        };
        if call.replies.borrow().waiting() > 0 {
            // The request would overtake the client's requests on the links.
            return Outcome::Wait;
        }
        let words = args.from(0).take(2).chain(args.from(2 + usize::from(is_explicit)));
        let request = ArgsBuf::build(&Vec::from_iter(words));
        let own = self.run_here(call, found, request.args()).unwrap_or_else(|it| encode_error(&it));
        // The request must not wait and be tried again: its own pause would hold it.
        let caller = Caller::reserve(call, found.id, own.len(), false);
        answer_later(caller, async move { others.complete(found, request.args(), own).await })
    }
}

/// Checks a request with the word `CLUSTER`. Outside of a cluster, its handler refuses the word.
fn check_explicit(call: &Call<'_>, args: Args<'_>) -> Result<(), Error> {
    let Some(cluster) = call.server.cluster_handle() else { return Ok(()) };
    let (kills, has_id) =
        (args.is(1, "KILL"), (3..args.len()).step_by(2).any(|at| args.is(at, "ID")));
    match () {
        () if kills && args.len() < 5 => Err(Error::SYNTAX),
        () if kills && has_id && !reaches_all(call.server) => Err(ID_IS_LOCAL),
        () => peers(cluster).map(drop).ok_or(UNKNOWN),
    }
}

/// Sends a reply when it is ready. The client's later requests wait for it.
pub(super) fn answer_later(
    caller: Caller,
    reply: impl Future<Output = Bytes> + 'static,
) -> Outcome {
    spawn_local(async move { caller.answer(&reply.await, Timestamp::now()) });
    Outcome::UnderWay
}

fn is_about_clients(found: Found) -> bool {
    matches!(found.row.route, Route::Coordinators(_))
}

/// Returns whether other coordinators have to execute a command of a queue.
pub(super) fn concerns_others(call: &Call<'_>, queue: &Queue) -> bool {
    queued(queue).any(|(found, _)| is_about_clients(found)) && Others::of(call, false).is_some()
}

/// Has the other coordinators execute their commands of a queue, one after another. Returns the reply to EXEC, given the
/// `own` one that lacks their share.
pub(super) fn complete_exec(
    call: &Call<'_>,
    queue: &Queue,
    own: Bytes,
) -> impl Future<Output = Bytes> + use<> {
    let due = queued(queue).enumerate().filter(|(_, (found, _))| is_about_clients(found));
    let due = Vec::from_iter(due.map(|(number, (found, args))| (number, found, args.to_owned())));
    let others = Others::of(call, false).filter(|_| !due.is_empty());
    async move {
        let Some(others) = others else { return own };
        let ranges = elements(&own).unwrap_or_default();
        let (mut out, mut copied) = (BytesMut::new(), 0);
        for (number, found, request) in due {
            let Some(range) = ranges.get(number) else { break };
            out.extend_from_slice(&own[copied..range.start]);
            let reply = others.complete(found, request.args(), own.slice(range.clone())).await;
            out.extend_from_slice(&reply);
            copied = range.end;
        }
        out.extend_from_slice(&own[copied..]);
        out.freeze()
    }
}
