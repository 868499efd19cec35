//! `CLIENT TRACKING ON REDIRECT` to a client of another coordinator.
//!
//! That client, the target, has a stand-in here, which all clients that redirect to it share. Their invalidations are pushed
//! to the stand-in as `LARDER INVALIDATE`, and a task sends them on one connection to the target's coordinator. If that
//! connection breaks, some may be lost, so the next one begins by invalidating all keys.

use super::peers::{
    Answer, Peer, ask, ask_all, encoded, may_be_down, patience, peers, reaches_all,
};
use crate::cluster::ClusterHandle;
use crate::command::{Found, NO_SUCH_CLIENT, Route, redirect_target};
use crate::coordinator::Coordinator;
use crate::coordinator::backend::handshake::within;
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf, Output, Socket};
use crate::server::{Call, Client, Outcome, Server, now_us, sleep, timeout};
use crate::state::invalidate_request;
use crate::task::spawn_local;
use anyhow::Result;
use bytes::BytesMut;
use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// How long a stand-in is kept for a request that has asked for it, but has not been executed yet.
const UNUSED_MAX: Duration = Duration::from_secs(5);
/// Pause before the next attempt to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Coordinator {
    /// Looks for the targets of these requests at the other coordinators, unless they are clients of this one. Returns
    /// `None` once the requests may run. A target that exists has a stand-in then.
    pub(super) fn find_targets<'a>(
        &self,
        call: &mut Call<'_>,
        requests: impl Iterator<Item = (Found, Args<'a>)>,
    ) -> Option<Outcome> {
        let is_due = !call.wait.has_begun() && reaches_all(call.server);
        let cluster = call.server.cluster_handle().filter(|_| is_due)?.clone();
        let requests = requests.filter(|(found, _)| found.row.route == Route::Track);
        let ids = requests.filter_map(|(_, args)| redirect_target(args));
        let ids = BTreeSet::from_iter(ids.filter(|&id| call.server.clients.find(id).is_none()));
        let others = peers(&cluster).filter(|_| !ids.is_empty())?;
        let (server, patience) = (self.router.server().clone(), patience(call));
        Some(call.await_first(async move {
            for id in ids {
                let is_expected = |reply: &[u8]| is_there(reply) || is_gone(reply);
                let (answers, failure) =
                    ask_all((&cluster, &others), &probe(id), patience, is_expected).await;
                match (answers.into_iter().find(|answer| is_there(&answer.reply)), failure) {
                    (Some(answer), _) => Relay::begin((&server, &cluster), id, answer, patience),
                    (None, Some(error)) if !may_be_down(&cluster) => return Err(error),
                    (None, _) => drop(server.tracking.remote().remove(&id)),
                }
            }
            Ok(())
        }))
    }
}

/// Returns the request that asks whether a coordinator has a client.
fn probe(id: u64) -> BytesMut {
    encoded(ArgsBuf::build(&[b"LARDER", b"INVALIDATE", id.to_string().as_bytes()]).args())
}

fn is_there(reply: &[u8]) -> bool {
    reply.starts_with(b"+")
}

fn is_gone(reply: &[u8]) -> bool {
    reply == encode_error(&NO_SUCH_CLIENT)
}

/// Sends what is pushed to a stand-in to the coordinator of its target.
struct Relay {
    server: Arc<Server>,
    cluster: Arc<ClusterHandle>,
    stand_in: Arc<Client>,
    peer: Peer,
    patience: Duration,
}

impl Relay {
    /// Gives a target a stand-in and a relay, unless it has them.
    fn begin(
        (server, cluster): (&Arc<Server>, &Arc<ClusterHandle>),
        id: u64,
        Answer { peer, socket, .. }: Answer,
        patience: Duration,
    ) {
        match server.tracking.remote().entry(id) {
            Entry::Occupied(known) => known.get().note_active(),
            Entry::Vacant(place) => {
                let stand_in = place.insert(Client::unconnected(id)).clone();
                stand_in.note_active();
                let (server, cluster) = (server.clone(), cluster.clone());
                spawn_local(Relay { server, cluster, stand_in, peer, patience }.run(socket));
            }
        }
    }

    /// Runs until the target has gone, or no client redirects to it any more.
    async fn run(self, mut socket: Socket) {
        // A stand-in is killed if too much is pushed to it.
        while !self.stand_in.is_killed() {
            if timeout(UNUSED_MAX, self.pushed()).await.is_err() {
                if self.end_if_unused() {
                    return;
                }
                continue;
            }
            match within(self.patience, self.send(&mut socket)).await {
                Some(Ok(reply)) if is_there(&reply) => {}
                Some(Ok(reply)) if is_gone(&reply) => break,
                _ => match self.reconnect().await {
                    Some(next) => socket = next,
                    None => return,
                },
            }
        }
        self.server.tracking.remote().retain(|_, it| !Arc::ptr_eq(it, &self.stand_in));
        self.stand_in.leave();
        self.server.tracking.report_broken(self.stand_in.id);
    }

    /// Waits until something is pushed to the stand-in.
    async fn pushed(&self) {
        poll_fn(|cx| {
            self.stand_in.set_waker(cx.waker());
            if self.stand_in.has_pushed() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn take_pushed(&self) -> Output {
        let mut requests = Output::default();
        self.stand_in.take_pushed(&mut requests);
        requests
    }

    /// Sends what has been pushed, followed by a probe. Returns the first error, or else the reply to the probe.
    async fn send(&self, socket: &mut Socket) -> Result<BytesMut> {
        let mut requests = self.take_pushed();
        requests.extend(&probe(self.stand_in.id));
        socket.send(&requests.take()).await?;
        loop {
            if let Some(reply) = socket.replies(1).await?.pop_if(|it| !it.starts_with(b":")) {
                return Ok(reply);
            }
        }
    }

    /// Connects again, after invalidations may have been lost. Returns `None` if no client needs that any more.
    ///
    /// The target of a coordinator that is down is reported as gone. But that coordinator may only be frozen, and its client
    /// must not go on with a stale cache when it thaws.
    async fn reconnect(&self) -> Option<Socket> {
        let (id, mut is_reported) = (self.stand_in.id, false);
        while !self.end_if_unused() {
            drop(self.take_pushed());
            let peer = peers(&self.cluster).into_iter().flatten().find(|it| it.id == self.peer.id);
            if let Some(peer) = &peer
                && let Ok(answer) = ask(&self.cluster, peer, &probe(id), self.patience).await
                && (is_there(&answer.reply) || is_gone(&answer.reply))
            {
                self.stand_in.push(&invalidate_request(id, None), b"");
                return Some(answer.socket);
            }
            if !is_reported && (peer.is_none() || may_be_down(&self.cluster)) {
                self.server.tracking.report_broken(id);
                is_reported = true;
            }
            sleep(RETRY_PAUSE).await;
        }
        None
    }

    /// Removes the stand-in if no client redirects to it. Returns whether that is so.
    fn end_if_unused(&self) -> bool {
        // Under the lock, no client can take the stand-in.
        let mut remote = self.server.tracking.remote();
        let id = self.stand_in.id;
        let is_known = remote.get(&id).is_some_and(|it| Arc::ptr_eq(it, &self.stand_in));
        let is_unused = Arc::strong_count(&self.stand_in) == 1 + usize::from(is_known)
            && Duration::from_millis(self.stand_in.idle_ms(now_us() / 1000)) >= UNUSED_MAX;
        if is_unused && is_known {
            remote.remove(&id);
        }
        is_unused
    }
}
