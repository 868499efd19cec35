//! FLUSHDB and FLUSHALL at a coordinator.
//!
//! A node refuses a flush that was routed by an older table than its own, since the coordinator may have left out a new
//! node. The flush is then sent to all nodes again. The client's later requests wait, or it could delete what they write.

use crate::command::Found;
use crate::coordinator::Coordinator;
use crate::coordinator::commands::flushing::Doomed;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::merge::Join;
use crate::coordinator::plan::{Part, Planned, Stop};
use crate::resp::{Args, ErrorCode};
use crate::server::{Call, Outcome, sleep};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use std::time::Duration;

/// Pause before the next attempt. The coordinator gets the new table at about the same time as the node.
const PAUSE: Duration = Duration::from_millis(10);

impl Coordinator {
    /// Sends the parts of a flush. Repeats it while nodes ask for that, for at most `backend-timeout-ms`.
    pub(in crate::coordinator::commands) fn flush(
        &self,
        call: &mut Call<'_>,
        (found, args): (Found, Args<'_>),
        parts: Vec<Part>,
        join: Join,
    ) -> Outcome {
        let (router, request) = (self.router.clone(), args.to_owned());
        let (db, class) = (call.session.db(), call.session.routing.link_class);
        let caller = Caller::reserve(call, found.id, request.memory(), true).watched();
        let (first, indexes) = (router.ask(&caller, class, parts, join), Doomed::of(call, found));
        spawn_local(async move {
            let mut reply = first.await;
            let since = Timestamp::now();
            while ErrorCode::of_reply(&reply) == Some(ErrorCode::TryAgain)
                && !router.is_overdue(since, Timestamp::now())
            {
                sleep(PAUSE).await;
                // The client may be writing again, by another connection.
                if caller.is_gone() {
                    break;
                }
                let next = match router.plan(class, found, db, request.args()) {
                    Ok(Planned::Parts(parts, join)) => {
                        router.ask_in_detail(&caller, class, parts, join).await
                    }
                    Err(Stop::Wait) => continue,
                    _ => break,
                };
                // That would be untrue if an earlier attempt has flushed some nodes.
                if next.may_have_run {
                    reply = next.reply;
                }
            }
            let reply = indexes.drop_after(router.server(), reply).await;
            caller.answer(&reply, Timestamp::now());
        });
        Outcome::UnderWay
    }
}
