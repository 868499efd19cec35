//! MONITOR at a coordinator, which monitors the other coordinators for its client (`peers.rs`).
//!
//! Each coordinator shows the requests of its own clients, and the calls of the scripts that run on its server. So each
//! command appears once.

use super::peers::{
    Answer, Peer, UNKNOWN, ask, ask_all, may_be_down, patience, peers, reaches_all,
};
use crate::cluster::ClusterHandle;
use crate::command::Found;
use crate::coordinator::Coordinator;
use crate::coordinator::backend::handshake::text_of;
use crate::coordinator::plan::Planned;
use crate::resp::{Args, ArgsBuf, Error};
use crate::server::{Call, Client, Outcome, sleep};
use crate::task::spawn_local;
use anyhow::{Result, ensure};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// How long a monitor may miss the commands of a coordinator that cannot be reached but is considered up. A coordinator
/// that is down is recognised earlier.
const UNREACHABLE_MAX: Duration = Duration::from_secs(5);
/// Pause before the next attempt to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const MONITOR: &[u8] = b"*1\r\n$7\r\nMONITOR\r\n";
const MONITORS: Error = Error::new("ERR MONITOR is on already: RESET ends it");

impl Coordinator {
    /// Executes MONITOR. The reply waits for the other coordinators, so that no later command is missed.
    pub(super) fn monitor(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        let is_explicit = args.len() == 2 && args.is(1, "CLUSTER");
        let is_new = !call.session.is_monitoring();
        let relays = !call.session.is_internal() && (is_explicit || args.len() == 1 && is_new);
        let Some(cluster) = call.server.cluster_handle().filter(|_| relays).cloned() else {
            return self.run_plan(call, found, args, Ok(Planned::Local));
        };
        let others = match peers(&cluster) {
            _ if !is_new => return call.refuse(MONITORS),
            None if is_explicit => return call.refuse(UNKNOWN),
            others => {
                others.filter(|_| is_explicit || reaches_all(call.server)).unwrap_or_default()
            }
        };
        if others.is_empty() {
            return self.begin_monitoring(call, (found, is_explicit), cluster, Vec::new());
        }
        let (coordinator, asked, patience) = (self.clone(), cluster.clone(), patience(call));
        let asking = async move {
            let is_ok = |reply: &[u8]| reply.starts_with(b"+");
            let (answers, failure) = ask_all((&asked, &others), MONITOR, patience, is_ok).await;
            failure.filter(|_| is_explicit).map_or(Ok(answers), Err)
        };
        call.await_task(asking, move |call, _, answers| {
            Some(coordinator.begin_monitoring(call, (found, is_explicit), cluster, answers))
        })
    }

    /// Makes the client a monitor. `is_explicit` says that it has sent the word `CLUSTER`.
    fn begin_monitoring(
        &self,
        call: &mut Call<'_>,
        (found, is_explicit): (Found, bool),
        cluster: Arc<ClusterHandle>,
        answers: Vec<Answer>,
    ) -> Outcome {
        let request = ArgsBuf::build(&[b"MONITOR"]);
        let outcome = self.run_plan(call, found, request.args(), Ok(Planned::Local));
        let (relays, over) = oneshot::channel();
        call.session.monitor_others(relays);
        let server = self.router.server().clone();
        let is_due = move || is_explicit || reaches_all(&server);
        spawn_local(relay_all(cluster, call.session.client.clone(), is_due, answers, over));
        outcome
    }
}

/// Converts an error reply to an error.
fn accepted(answer: Answer) -> Result<Answer> {
    ensure!(!answer.reply.starts_with(b"-"), "{}", text_of(&answer.reply));
    Ok(answer)
}

/// Forwards the commands of another coordinator's clients to a monitor, until dropped.
struct Relay {
    peer: Peer,
    task: AbortHandle,
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Relay {
    fn new(
        cluster: &Arc<ClusterHandle>,
        client: &Arc<Client>,
        peer: Peer,
        first: Option<Answer>,
    ) -> Self {
        let relaying = relay(cluster.clone(), client.clone(), peer.clone(), first);
        Relay { peer, task: spawn_local(relaying).abort_handle() }
    }
}

/// Forwards the commands of all other coordinators' clients to a monitor, until it stops monitoring. This includes
/// coordinators that join later. Nothing is forwarded until `is_due`.
async fn relay_all(
    cluster: Arc<ClusterHandle>,
    client: Arc<Client>,
    is_due: impl Fn() -> bool,
    answers: Vec<Answer>,
    mut over: oneshot::Receiver<()>,
) {
    let mut view = cluster.views.subscribe();
    let begin = |answer: Answer| Relay::new(&cluster, &client, answer.peer.clone(), Some(answer));
    let mut relays: Vec<Relay> = answers.into_iter().map(begin).collect();
    loop {
        view.mark_unchanged();
        if let Some(peers) = peers(&cluster).filter(|_| is_due()) {
            relays.retain(|relay| peers.contains(&relay.peer));
            for peer in peers {
                if !relays.iter().any(|relay| relay.peer == peer) {
                    relays.push(Relay::new(&cluster, &client, peer, None));
                }
            }
        }
        tokio::select! {
            _ = &mut over => return,
            changed = view.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

async fn relay(
    cluster: Arc<ClusterHandle>,
    client: Arc<Client>,
    peer: Peer,
    first: Option<Answer>,
) {
    let (mut answer, mut shown) = (first, Instant::now());
    loop {
        if let Some(Answer { mut socket, .. }) = answer.take() {
            while let Ok(lines) = socket.replies(1).await {
                // The client may have sent RESET meanwhile.
                if !client.is_monitor() {
                    return;
                }
                for line in lines {
                    client.push(&line, b"");
                }
            }
            shown = Instant::now();
        }
        match ask(&cluster, &peer, MONITOR, UNREACHABLE_MAX).await.and_then(accepted) {
            Ok(again) => answer = Some(again),
            Err(_) if may_be_down(&cluster) => {
                sleep(RETRY_PAUSE).await;
                shown = Instant::now();
            }
            Err(error) if shown.elapsed() >= UNREACHABLE_MAX => {
                let addr = &client.addr;
                tracing::warn!(
                    client = addr,
                    "monitor closed: the coordinator at {} cannot be reached: {error:#}",
                    peer.addr
                );
                return client.kill();
            }
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}
