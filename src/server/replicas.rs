//! Clients that wait for replicas (WAIT and WAITAOF). A slot has at most one, its standby, which keeps no log.

use super::replies::Replies;
use super::timers::sleep;
use crate::cluster::ClusterHandle;
use crate::command::{Found, ReplicaWait};
use crate::resp::{Args, Error, Output, Reply};
use crate::state::{Client, Ended, Server, Ticket};
use crate::stats::{WorkerStats, now_us};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Pause before the standbys are checked again.
const PAUSE: Duration = Duration::from_millis(20);

/// Blocks the client. `is_copied` tells whether standbys have all that was executed before its call. Returns `false` if
/// the request is invalid, or its handler has the reply.
pub(super) fn wait<F: Future<Output = bool> + 'static>(
    server: &Server,
    (client, replies): (&Arc<Client>, &Rc<RefCell<Replies>>),
    stats: &Arc<WorkerStats>,
    (found, args): (Found, Args<'_>),
    is_copied: impl Fn() -> F + 'static,
) -> bool {
    let Ok(request) = ReplicaWait::parse(server, args) else { return false };
    let cluster = server.cluster_handle().filter(|_| !request.is_for_disks).cloned();
    if request.replicas <= 0 && cluster.is_none() && !request.needs_log {
        return false;
    }
    let ends_at = request.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let (ticket, log) = (Arc::<Ticket>::default(), server.log.clone());
    server.block(client, &ticket);
    let place = replies.borrow_mut().reserve(args.payload_len(), true);
    let (client, replies, stats) = (client.clone(), Rc::downgrade(replies), stats.clone());
    tokio::task::spawn_local(async move {
        let mut count = 0;
        let counting = async {
            while request.has_log && count == 0 {
                count = i64::from(log.sync().await);
                match count {
                    0 => sleep(PAUSE).await,
                    _ if request.replicas == 0 => return,
                    _ => {}
                }
            }
            let Some(cluster) = &cluster else { return std::future::pending().await };
            loop {
                count = i64::from(is_copied().await);
                if count > 0 && may_have_lost(cluster, &client, place) {
                    // Waiting cannot bring the writes back.
                    count = 0;
                    return;
                }
                if count >= request.replicas {
                    return;
                }
                sleep(PAUSE).await;
            }
        };
        let ended = tokio::select! {
            biased;
            () = counting => None,
            ended = ticket.wait(ends_at, sleep) => Some(ended),
        };
        let mut output = Output::default();
        let fails = matches!(ended, Some(Ended::Unblocked { with_error: true }));
        if fails {
            Reply::new(&mut output, client.proto()).error(&Error::UNBLOCKED);
            stats.error(Error::UNBLOCKED.code());
        } else if matches!(ended, Some(Ended::Left)) {
            client.close_unanswered();
        } else {
            request.answer(count, &mut Reply::new(&mut output, client.proto()));
        }
        client.wait_with(None);
        stats.executed(found.id, 1, 0, fails.into());
        if let Some(replies) = replies.upgrade() {
            replies.borrow_mut().fill_from(place, &mut output);
        }
    });
    true
}

/// Returns whether an owner may have lost writes of which no earlier WAIT has told the client.
fn may_have_lost(cluster: &ClusterHandle, client: &Client, place: u64) -> bool {
    let since_ms = client.waited_ms.swap(now_us() / 1000, Relaxed);
    // At a coordinator every write takes a place, so a WAIT in the next one asks about the same writes.
    let is_repeated = client.repeated_wait.load(Relaxed) == place && cluster.fences.is_none();
    let is_lost = is_repeated || cluster.outages.may_have_lost(&cluster.view().table, since_ms);
    client.repeated_wait.store(if is_lost { place + 1 } else { u64::MAX }, Relaxed);
    is_lost
}
