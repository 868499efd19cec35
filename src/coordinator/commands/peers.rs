//! Requests to other members, each on a connection of its own.
//!
//! They go to the port for clients. This coordinator logs in there by proving that it knows the cluster's key
//! (`coordinator/backend/login.rs`), and a coordinator does not pass such a request on. Coordinators with a fixed list of
//! nodes do not know each other.

use crate::cluster::{ClusterHandle, MemberState, NodeId, Role};
use crate::command::{config_changes, protects_keys, reconfigure};
use crate::config::{Setting, find};
use crate::coordinator::Coordinator;
use crate::coordinator::backend::dial::Full;
use crate::coordinator::backend::handshake::{Member, connect_member, text_of, within};
use crate::feature::Feature;
use crate::resp::Socket;
use crate::resp::{Args, ArgsBuf, Error};
use crate::server::descriptors::Purpose;
use crate::server::{Call, Outcome, Server};
use anyhow::{Context, Result, anyhow, ensure};
use bytes::BytesMut;
use futures_util::future::join_all;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub(super) const UNKNOWN: Error = Error::new(
    "ERR this coordinator does not know the others yet: it has not heard from the leader",
);

/// Another member.
#[derive(Clone, PartialEq)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) addr: String,
}

/// A member's reply, and the connection for further ones.
pub(super) struct Answer {
    pub(super) peer: Peer,
    pub(super) reply: BytesMut,
    pub(super) socket: Socket,
}

impl Coordinator {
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

/// Returns whether requests about clients reach the other coordinators even without the word `CLUSTER`.
pub(super) fn reaches_all(server: &Server) -> bool {
    server.metadata.supports(Feature::ClusterWideCommands)
}

/// Returns whether a coordinator that does not answer may be down for long without being known as such. Only a leader
/// can tell that.
pub(super) fn may_be_down(cluster: &ClusterHandle) -> bool {
    cluster.lacks_quorum.load(Relaxed)
}

/// Sends a request to these members at the same time. Returns the replies that `is_expected` accepts, and an error that
/// names a member without such a reply, if there is one.
pub(super) async fn ask_all(
    (cluster, peers): (&ClusterHandle, &[Peer]),
    request: &[u8],
    patience: Duration,
    is_expected: impl Fn(&[u8]) -> bool,
) -> (Vec<Answer>, Option<Error>) {
    let asked = join_all(peers.iter().map(|peer| ask(cluster, peer, request, patience))).await;
    let (mut answers, mut failure) = (Vec::new(), None);
    for (Peer { addr, .. }, answer) in peers.iter().zip(asked) {
        let reason = match answer {
            Ok(answer) if is_expected(&answer.reply) => {
                answers.push(answer);
                continue;
            }
            Ok(answer) => format!("it answers: {}", text_of(&answer.reply)),
            Err(error) => format!("{error:#}"),
        };
        failure = Some(Error::from(format!(
            "ERR the coordinator at {addr} cannot be asked: {reason}. The others may have executed the command; try again"
        )));
    }
    (answers, failure)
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
