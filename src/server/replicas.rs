//! Clients that wait for replicas (WAIT and WAITAOF). There are none, so they wait until their timeout or CLIENT UNBLOCK.

use super::replies::Replies;
use super::timers::sleep;
use crate::command::{Found, ReplicaWait};
use crate::resp::{Args, Error, Output, Reply};
use crate::state::{Client, Ended, Server, Ticket};
use crate::stats::WorkerStats;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

/// Blocks the client. Returns `false` if the request is invalid or does not block.
pub(super) fn wait(
    server: &Server,
    (client, replies): (&Arc<Client>, &Rc<RefCell<Replies>>),
    stats: &Arc<WorkerStats>,
    (found, args): (Found, Args<'_>),
) -> bool {
    let Ok(ReplicaWait { blocks: true, timeout, reply }) =
        ReplicaWait::parse(args, server.now_us() / 1000)
    else {
        return false;
    };
    let ends_at = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let ticket = Arc::<Ticket>::default();
    server.block(client, &ticket);
    let place = replies.borrow_mut().reserve(args.payload_len(), true);
    let (client, replies, stats) = (client.clone(), Rc::downgrade(replies), stats.clone());
    tokio::task::spawn_local(async move {
        let ended = ticket.wait(ends_at, sleep).await;
        let (mut output, fails) =
            (Output::default(), matches!(ended, Ended::Unblocked { with_error: true }));
        if fails {
            Reply::new(&mut output, client.proto()).error(&Error::UNBLOCKED);
            stats.error(Error::UNBLOCKED.code());
        } else if matches!(ended, Ended::Left) {
            client.close_unanswered();
        } else {
            output.extend(reply);
        }
        client.wait_with(None);
        stats.executed(found.id, 1, 0, fails.into());
        if let Some(replies) = replies.upgrade() {
            replies.borrow_mut().fill_from(place, &mut output);
        }
    });
    true
}
