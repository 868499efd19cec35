//! Holds back the stop of a server while the cluster needs it (`stop-when-safe`).
//!
//! The nodes of a server that waits say so in their heartbeats. So servers that are told to stop together go one at a time,
//! unless all of them are: then somebody is shutting the cluster down.

use crate::cluster::outlook::{OUTAGE_MS, StopVerdict};
use crate::cluster::{HEARTBEAT_MS, HeldStop};
use crate::server::Server;
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A stop must have been safe for so long. By then, the server has heard of any other that is about to stop or has failed.
const SAFE_FOR: Duration = Duration::from_millis(3 * HEARTBEAT_MS);

/// The log repeats why the server waits at this interval.
const REMINDER: Duration = Duration::from_secs(60);

/// Returns when a server may stop. `main` is its coordinator.
pub(super) async fn wait(main: &Server) {
    let Some(cluster) = main.cluster_handle() else { return };
    let (mut unsafe_at, mut served_at, mut told_at) = (Instant::now(), Instant::now(), None);
    loop {
        let verdict = cluster.stop_verdict(&main.process.node_ids());
        let serves = main.why_unavailable().is_none();
        if serves {
            served_at = Instant::now();
        }
        let is_needed = !serves || matches!(verdict, Some(StopVerdict::Needed(_)) | None);
        *main.process.held_stop.lock() =
            Some(if is_needed { HeldStop::Needed } else { HeldStop::Ready });
        match verdict {
            Some(StopVerdict::AllStop) => return,
            // A server that cannot serve holds nothing up.
            _ if served_at.elapsed() >= Duration::from_millis(OUTAGE_MS) => return,
            Some(StopVerdict::Safe) if serves && unsafe_at.elapsed() >= SAFE_FOR => return,
            Some(StopVerdict::Safe) if serves => {}
            Some(StopVerdict::Needed(why))
                if told_at.is_none_or(|at: Instant| at.elapsed() >= REMINDER) =>
            {
                tracing::warn!(
                    "this server does not stop yet, since {why}: repair or replace the server that `larder cluster status` \
                     shows as down. A second signal stops this one at once"
                );
                (unsafe_at, told_at) = (Instant::now(), Some(Instant::now()));
            }
            _ => unsafe_at = Instant::now(),
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
