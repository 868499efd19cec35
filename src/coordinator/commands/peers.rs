//! CLIENT LIST, CLIENT KILL and MONITOR with the argument `CLUSTER`, which apply to the clients of all coordinators.
//!
//! The request is first sent to the other coordinators, at the port for clients. This coordinator logs in there by
//! proving that it knows the cluster's key (`coordinator/backend/login.rs`). When all have replied, the connection retries the
//! request, which is then executed here, too. Coordinators with a fixed list of nodes do not know each other.

use crate::cluster::{ClusterHandle, MemberState, NodeId, Role};
use crate::command::{Found, Merge, config_changes, protects_keys, reconfigure};
use crate::config::{Setting, find};
use crate::coordinator::Coordinator;
use crate::coordinator::backend::dial::Full;
use crate::coordinator::backend::handshake::{Member, connect_member, text_of, within};
use crate::coordinator::plan::Planned;
use crate::feature::Feature;
use crate::resp::Socket;
use crate::resp::raw::{int, text};
use crate::resp::{Args, ArgsBuf, Error};
use crate::server::descriptors::Purpose;
use crate::server::{Call, Client, Outcome, sleep};
use crate::task::spawn_local;
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::BytesMut;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// How long a monitor may miss the commands of a coordinator that cannot be reached but is considered up. A coordinator
/// that is down is recognised earlier.
const UNREACHABLE_MAX: Duration = Duration::from_secs(5);
/// Pause before the next attempt to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const UNKNOWN: Error = Error::new(
    "ERR this coordinator does not know the others yet: it has not heard from the leader",
);
const MONITORS: Error = Error::new("ERR MONITOR is on already: RESET ends it");
const ID_IS_LOCAL: Error = Error::new(
    "ERR each coordinator counts its own clients: with CLUSTER, name a client by ADDR, or send CLIENT KILL ID to its \
     coordinator",
);

/// Another member.
#[derive(Clone, PartialEq)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) addr: String,
}

/// A member's reply, and the connection for further ones.
pub(super) struct Answer {
    peer: Peer,
    pub(super) reply: BytesMut,
    socket: Socket,
}

impl Coordinator {
    /// Executes a command that applies to the clients of this coordinator, or with `CLUSTER` to those of all
    /// coordinators.
    pub(super) fn ask_peers(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        merge: Merge,
    ) -> Outcome {
        // `MONITOR CLUSTER`, but `CLIENT LIST CLUSTER`.
        let at = 1 + usize::from(found.is_subcommand());
        let Some(cluster) = call.server.cluster_handle().filter(|_| args.is(at, "CLUSTER")) else {
            return self.run_plan(call, found, args, Ok(Planned::Local));
        };
        let words: Vec<&[u8]> = args.from(0).take(at).chain(args.from(at + 1)).collect();
        let request = ArgsBuf::build(&words);
        if let Err(error) = check(call, args, merge) {
            return call.refuse(error);
        }
        let (asked, sent, patience) = (cluster.clone(), encoded(request.args()), patience(call));
        let (coordinator, cluster) = (self.clone(), cluster.clone());
        call.await_task(
            async move { ask_all(&asked, &sent, patience).await },
            move |call, _, answers| {
                Some(coordinator.merge_with_own(
                    call,
                    (found, request.args(), merge),
                    &cluster,
                    answers,
                ))
            },
        )
    }

    /// Executes a request that the other coordinators have answered.
    fn merge_with_own(
        &self,
        call: &mut Call<'_>,
        (found, request, merge): (Found, Args<'_>, Merge),
        cluster: &Arc<ClusterHandle>,
        answers: Vec<Answer>,
    ) -> Outcome {
        let own = match self.run_here(call, found, request) {
            Ok(own) => own,
            Err(error) => return call.refuse(error),
        };
        match merge {
            Merge::Sum => {
                let all = answers.iter().map(|answer| &*answer.reply).chain([&*own]);
                let sum = all.filter_map(int).sum();
                call.answer(|_, reply| {
                    reply.int(sum);
                    Ok(())
                })
            }
            Merge::Texts => {
                let mut lines = String::new();
                add_lines(&mut lines, &own, &cluster.address);
                for Answer { peer, reply, .. } in &answers {
                    add_lines(&mut lines, reply, &peer.addr);
                }
                call.answer(|_, reply| {
                    reply.verbatim(&lines);
                    Ok(())
                })
            }
            _ => {
                let (relays, over) = oneshot::channel();
                call.session.monitor_others(relays);
                let client = call.session.client.clone();
                spawn_local(relay_all(cluster.clone(), client, answers, over));
                call.answer(|_, reply| {
                    reply.out.extend_shared(&own);
                    Ok(())
                })
            }
        }
    }

    /// Asks the primaries whether their keys would fit under a CONFIG SET that protects keys from eviction. A primary that
    /// does not answer is skipped. Returns `None` once the request itself may run.
    pub(super) fn ask_for_room(&self, call: &mut Call<'_>, args: Args<'_>) -> Option<Outcome> {
        let is_protective = |at| find(args.at(at)).is_some_and(protects_keys);
        let is_due = (2..args.len()).step_by(2).any(is_protective);
        if !is_due || call.wait.has_begun() || !call.server.metadata.supports(Feature::RoomChecks) {
            return None;
        }
        let (cluster, routes) = (call.server.cluster_handle()?.clone(), self.router.routes());
        let (mut nodes, own) = (members(&cluster, Role::Node)?, call.server.process.node_ids());
        nodes.retain(|it| routes.table().nodes().contains(&it.addr) && !own.contains(&it.id));
        if nodes.is_empty() {
            return None;
        }
        let words = Vec::from_iter([&b"LARDER"[..], b"FITS"].into_iter().chain(args.from(2)));
        let (request, patience) = (encoded(ArgsBuf::build(&words).args()), patience(call));
        Some(call.await_first(async move {
            let asked = nodes.iter().map(|node| ask(&cluster, node, &request, patience));
            let mut answers = join_all(asked).await.into_iter().flatten();
            let refusal = answers.find(|it| it.reply.starts_with(b"-ERR CONFIG SET failed"));
            refusal.map_or(Ok(()), |it| Err(Error::from(text_of(&it.reply))))
        }))
    }

    /// Sends the nodes' parameters of a CONFIG SET that the cluster does not store, such as `save ""`, to the nodes without
    /// slots. Those that do not answer are skipped. Returns `None` once the request itself may run.
    pub(super) fn configure_standbys(
        &self,
        call: &mut Call<'_>,
        args: Args<'_>,
    ) -> Option<Outcome> {
        let cluster = call.server.cluster_handle().filter(|_| !call.wait.has_begun())?.clone();
        let is_of_nodes = |&at: &usize| find(args.at(at)).is_some_and(|it| it.is_of_cluster());
        let pairs = (2..args.len() - 1).step_by(2).filter(is_of_nodes);
        let pairs = pairs.flat_map(|at| [args.at(at), args.at(at + 1)]);
        let words: Vec<_> = args.from(0).take(2).chain(pairs).collect();
        let mut nodes = members(&cluster, Role::Node).filter(|_| words.len() > 2)?;
        nodes.retain(|node| !self.router.routes().table().nodes().contains(&node.addr));
        if nodes.is_empty() {
            return None;
        }
        // The parameters of this server come first, since they may be refused.
        let own = config_changes(&call.server.config, args).and_then(|mut changes| {
            changes.retain(|(param, _)| !param.is_of_cluster());
            reconfigure(call.server, changes)
        });
        if let Err(error) = own {
            return Some(call.refuse(error));
        }
        let (request, patience) = (encoded(ArgsBuf::build(&words).args()), patience(call));
        Some(call.await_first(async move {
            join_all(nodes.iter().map(|node| ask(&cluster, node, &request, patience))).await;
            Ok(())
        }))
    }
}

/// Returns how long another member may take to answer.
pub(super) fn patience(call: &Call<'_>) -> Duration {
    Duration::from_millis(call.server.config.number_of(Setting::BackendTimeoutMs))
}

pub(super) fn encoded(request: Args<'_>) -> BytesMut {
    let mut out = BytesMut::new();
    request.encode_into(&mut out);
    out
}

/// Checks a request before it is sent to the other coordinators.
fn check(call: &Call<'_>, args: Args<'_>, merge: Merge) -> Result<(), Error> {
    match merge {
        // Without a filter, it is `CLIENT KILL ip:port`, whose reply is not a number.
        Merge::Sum if args.len() < 5 => Err(Error::SYNTAX),
        Merge::Sum if (3..args.len()).step_by(2).any(|at| args.is(at, "ID")) => Err(ID_IS_LOCAL),
        Merge::Own if args.len() > 2 => Err(Error::arity("monitor")),
        Merge::Own if call.session.is_monitoring() => Err(MONITORS),
        _ => Ok(()),
    }
}

/// Adds the lines of a CLIENT LIST, each with its coordinator: clients on different machines may have the same address.
fn add_lines(lines: &mut String, reply: &[u8], coordinator: &str) {
    let listed = String::from_utf8_lossy(text(reply).unwrap_or_default());
    for line in listed.lines() {
        lines.push_str(&format!("{line} coordinator={coordinator}\n"));
    }
}

/// Returns the other coordinators, except those known to be down. `None` if the members of the cluster are not known
/// yet.
pub(super) fn peers(cluster: &ClusterHandle) -> Option<Vec<Peer>> {
    members(cluster, Role::Coordinator)
}

/// Does the same for any role.
fn members(cluster: &ClusterHandle, role: Role) -> Option<Vec<Peer>> {
    let view = cluster.view();
    let members = view.status.as_ref()?.members.iter();
    let others = members.filter(|member| {
        member.role == role && member.state != MemberState::Down && member.id != cluster.id
    });
    Some(others.map(|member| Peer { id: member.id, addr: member.address.clone() }).collect())
}

/// Sends a request to the other coordinators, one after another. Returns their replies, or the first error.
async fn ask_all(
    cluster: &ClusterHandle,
    request: &[u8],
    patience: Duration,
) -> Result<Vec<Answer>, Error> {
    let mut answers = Vec::new();
    for peer in peers(cluster).ok_or(UNKNOWN)? {
        match ask(cluster, &peer, request, patience).await {
            Ok(answer) if answer.reply.starts_with(b"-") => {
                return Err(Error::from(text_of(&answer.reply)));
            }
            Ok(answer) => answers.push(answer),
            Err(error) => {
                let addr = &peer.addr;
                let text = format!("ERR the coordinator at {addr} cannot be asked: {error:#}");
                return Err(Error::from(text));
            }
        }
    }
    Ok(answers)
}

/// Sends a request to another member. Returns its reply, which may be an error.
pub(super) async fn ask(
    cluster: &ClusterHandle,
    peer: &Peer,
    request: &[u8],
    patience: Duration,
) -> Result<Answer> {
    let asking = async {
        ensure!(Purpose::Operator.has_room(), Full::Here);
        let (secret, own) = (&cluster.secret, cluster.id);
        let member = Member { addr: &peer.addr, id: peer.id, secret, own };
        let mut socket = Socket::new(connect_member(member).await?);
        socket.send(request).await.context("cannot send")?;
        let reply = socket.replies(1).await?.swap_remove(0);
        Ok(Answer { peer: peer.clone(), reply, socket })
    };
    let silent = || anyhow!("no answer within {} ms", patience.as_millis());
    within(patience, asking).await.unwrap_or_else(|| Err(silent()))
}

/// Converts an error reply to an error.
fn accepted(answer: Answer) -> Result<Answer> {
    if answer.reply.starts_with(b"-") {
        bail!("{}", text_of(&answer.reply));
    }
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
/// coordinators that join later.
async fn relay_all(
    cluster: Arc<ClusterHandle>,
    client: Arc<Client>,
    answers: Vec<Answer>,
    mut over: oneshot::Receiver<()>,
) {
    let mut view = cluster.views.subscribe();
    let begin = |answer: Answer| Relay::new(&cluster, &client, answer.peer.clone(), Some(answer));
    let mut relays: Vec<Relay> = answers.into_iter().map(begin).collect();
    loop {
        view.mark_unchanged();
        if let Some(peers) = peers(&cluster) {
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
    let request = encoded(ArgsBuf::build(&[b"MONITOR"]).args());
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
        match ask(&cluster, &peer, &request, UNREACHABLE_MAX).await.and_then(accepted) {
            Ok(again) => answer = Some(again),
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
