//! `LARDER LEAVE` at a coordinator. Only the leader decides whether a node can leave without loss of keys: requests
//! at several coordinators could otherwise remove nodes that were to take over each other's keys. The others pass the
//! request on to it. The leader first asks all nodes how much memory they use.

use super::peers::{Peer, ask, encoded, patience};
use crate::cluster::ClusterHandle;
use crate::command::{Found, Memory, needs_leader, remove_node};
use crate::coordinator::Coordinator;
use crate::coordinator::backend::handshake::text_of;
use crate::coordinator::plan::Planned;
use crate::report::Report;
use crate::resp::raw::text;
use crate::resp::{Args, ArgsBuf, Error};
use crate::server::{Call, Outcome};
use crate::task::spawn_local;
use anyhow::{Context, Result, bail};
use bytes::BytesMut;
use std::sync::Arc;
use std::time::Duration;

const NOBODY: Error = Error::new(
    "TRYAGAIN no coordinator decides on the slot table just now, or another one has just begun to: nothing was changed",
);

/// What a coordinator needs for its reply.
enum Answer {
    /// The reply of the leader.
    Reply(BytesMut),
    /// This coordinator is the leader. The memory that the nodes use.
    Memory(Memory),
}

impl Coordinator {
    /// Executes a command on which the leader decides.
    pub(super) fn ask_leader(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        let cluster = call.server.cluster_handle().cloned();
        let Some(cluster) = cluster.filter(|cluster| needs_leader(cluster, args)) else {
            return self.run_plan(call, found, args, Ok(Planned::Local));
        };
        let (request, patience) = (encoded(args), patience(call));
        // If the leader has just changed, coordinators could pass the request on in circles.
        let is_passed_on = call.session.is_internal();
        let asking = async move {
            match leader(&cluster) {
                Some(peer) if peer.id == cluster.id => {
                    ask_nodes(&cluster, patience).await.map(Answer::Memory)
                }
                Some(peer) if !is_passed_on => pass_on(&cluster, &peer, &request, patience).await,
                _ => Err(NOBODY),
            }
        };
        call.await_task(asking, |call, args, answer| {
            let done = match answer {
                Answer::Memory(memory) => remove_node(call.server, args, Some(&memory)),
                Answer::Reply(reply) if reply.starts_with(b"-") => {
                    Err(Error::from(text_of(&reply)))
                }
                Answer::Reply(_) => Ok(()),
            };
            Some(call.answer(|_, reply| done.map(|()| reply.ok())))
        })
    }
}

/// Returns the leader, if there is one.
fn leader(cluster: &ClusterHandle) -> Option<Peer> {
    let view = cluster.view();
    let leader = view.status.as_ref()?.members.iter().find(|member| member.is_leader)?;
    Some(Peer { id: leader.id, addr: leader.address.clone() })
}

async fn pass_on(
    cluster: &ClusterHandle,
    leader: &Peer,
    request: &[u8],
    patience: Duration,
) -> Result<Answer, Error> {
    // The leader waits as long for the nodes.
    match ask(cluster, leader, request, 2 * patience).await {
        Ok(answer) => Ok(Answer::Reply(answer.reply)),
        Err(error) => Err(Error::from(format!(
            "ERR the leader at {} cannot be asked whether the node may leave: {error:#}. Send the request there",
            leader.addr
        ))),
    }
}

/// Asks all nodes at the same time how much memory their keys need. Those that are down are omitted.
async fn ask_nodes(cluster: &Arc<ClusterHandle>, patience: Duration) -> Result<Memory, Error> {
    let view = cluster.view();
    let nodes = view.table.members.values().filter(|member| !view.down.contains(&member.id));
    let asked: Vec<_> = nodes
        .map(|node| {
            let (cluster, node) =
                (cluster.clone(), Peer { id: node.id, addr: node.address.clone() });
            spawn_local(async move {
                let request = ArgsBuf::build(&[b"LARDER", b"STATS", b"JSON"]);
                let answer = ask(&cluster, &node, &encoded(request.args()), patience).await;
                (node, answer.and_then(|answer| report(&answer.reply)))
            })
        })
        .collect();
    let mut memory = Memory::default();
    for answer in asked {
        let (node, report) = answer.await.map_err(|_| NOBODY)?;
        match report {
            Ok(report) => memory.add(node.id, report),
            // It has just left.
            Err(_) if cluster.view().table.member(node.id).is_none() => {}
            Err(error) => {
                return Err(Error::from(format!(
                    "ERR the node at {} cannot be asked how much memory it uses: {error:#}. FORCE (--force) removes a node \
                     anyway",
                    node.addr
                )));
            }
        }
    }
    Ok(memory)
}

fn report(reply: &[u8]) -> Result<Report> {
    if reply.starts_with(b"-") {
        bail!("{}", text_of(reply));
    }
    let text = text(reply).context("it does not answer with a report")?;
    Ok(serde_json::from_slice(text)?)
}
