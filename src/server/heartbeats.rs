//! Replies to the heartbeats of coordinators while a command takes long.
//!
//! A worker that executes a command serves nobody else. For a coordinator, a node that does not reply to heartbeats is
//! down, so it would fail all requests that wait for the command. A separate thread therefore looks at the connections
//! that the heartbeats arrive on. If one has been waiting since the last look, it replies in place of the worker.

use super::attendant::{has_input, reply_for};
use super::{Server, timers};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Pause between two looks. A coordinator waits for at least 50 ms, by default for a second. It tells from
/// this delay that the node is busy (`coordinator/backend/lag.rs`).
const PAUSE: Duration = Duration::from_millis(50);
/// Up to this many connections are all looked at each time.
const FEW: usize = 8;

/// Starts to reply to heartbeats that the workers of a node are late for.
pub(super) fn start(server: &Arc<Server>) {
    if server.store.is_some() {
        timers::spawn(watch(Arc::downgrade(server)));
    }
}

async fn watch(server: Weak<Server>) {
    let mut waiting: Vec<u64> = Vec::new();
    let mut ticks = timers::interval(PAUSE);
    loop {
        ticks.tick().await;
        let Some(server) = server.upgrade() else { return };
        if server.is_stopping() {
            return;
        }
        let mut controls = server.coordinators.controls();
        if controls.len() > FEW {
            // Each look is a system call. A worker that has just answered one heartbeat will answer the others.
            let now = server.now_us() / 1000;
            let recent =
                controls.iter().filter(|it| u128::from(it.idle_ms(now)) < PAUSE.as_millis());
            let awake: Vec<_> = recent.map(|it| it.assignment.worker()).collect();
            controls.retain(|client| !awake.contains(&client.assignment.worker()));
        }
        controls.retain(|client| has_input(client));
        for client in controls.iter().filter(|client| waiting.contains(&client.id)) {
            // If the connection is closed, its worker will notice.
            reply_for(&server, client, false).ok();
        }
        waiting = controls.iter().map(|client| client.id).collect();
    }
}
