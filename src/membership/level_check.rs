//! Keeps a process out of a cluster that is running below [`LEVEL_MIN`].
//!
//! A directory below that level does not tell whether its cluster is stopped, is running below the level, or has been
//! raised since. So the process asks before it changes any file: the previous release must still be able to use them. It
//! asks under a temporary identity, as a coordinator that leaves. It also listens at its own address for members, since
//! the nodes of a leader that has no other coordinators dial that leader, which does not know where they listen.
//!
//! A cluster that does not answer counts as stopped. If it is running after all, its first grant ends the process
//! (`metadata/replica.rs`), as it does for a process with a new directory.

use super::disk::{self, incarnation_now};
use super::network::Network;
use super::network::connections::{Connections, Event};
use super::wire::{Answer, Holding, Request, node_id};
use super::{ClusterKey, Kind, Settings};
use crate::cluster::{ClusterId, Follower, HEARTBEAT_MS, Identity, now_ms};
use crate::feature::{LEVEL, LEVEL_MIN};
use anyhow::{Context, Result, bail};
use libp2p::identity::Keypair;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::time::{interval, sleep};

/// How long the process waits for an answer. Members dial a lost coordinator at least every 1.5 s.
const PATIENCE: Duration = Duration::from_secs(2);

/// Explains why a process does not join a cluster of this level.
pub(super) fn refusal(level: u16) -> String {
    format!(
        "the cluster is running at feature level {level}, and this release needs level {LEVEL_MIN}: run release 0.4.0 on \
         all servers, and raise the level with `larder cluster upgrade`. Or stop all servers before you start this release"
    )
}

/// Checks the cluster of the member that has this data `directory`, and listens for members at `control`.
///
/// # Errors
/// The cluster is running below [`LEVEL_MIN`], or the key cannot be read.
pub(crate) fn check_level(
    directory: &Path,
    (kind, control): (Kind, SocketAddr),
    join: Vec<String>,
    read_key: impl FnOnce() -> Result<Option<ClusterKey>>,
) -> Result<()> {
    let Some((cluster, known)) = disk::cluster_below(directory, LEVEL_MIN) else { return Ok(()) };
    // No other process can have a key that this one is about to make.
    let Some(key) = read_key()? else { return Ok(()) };
    let settings =
        Settings { kind, key, join, control, data: None, is_new_cluster: false, expected_nodes: 0 };
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot ask the cluster for its feature level")?;
    let level = runtime.block_on(running_level(&settings, cluster, known));
    // A name server that does not answer must not delay the start.
    runtime.shutdown_background();
    match level {
        Some(level) if level < LEVEL_MIN => bail!("{}. No file was changed", refusal(level)),
        _ => Ok(()),
    }
}

/// Returns the feature level of a cluster, or `None` if no member tells it. `known` are addresses of its coordinators.
async fn running_level(
    settings: &Settings,
    cluster: Option<ClusterId>,
    known: Vec<String>,
) -> Option<u16> {
    let pair = Keypair::generate_ed25519();
    let id = node_id(&pair.public().to_peer_id());
    // If the port is taken, the start of the member reports that.
    let mut network = Network::start(settings, pair, known, Vec::new()).ok()?;
    network.accept_members_of(cluster);
    network.set_holding(Holding { supports: LEVEL, ..Holding::default() });
    let address = network.listening().await.ok()?.to_string();
    let mut follower =
        Follower::new(Identity { id, incarnation: incarnation_now(), address }, now_ms());
    let mut heartbeats = interval(Duration::from_millis(HEARTBEAT_MS / 5));
    let (mut end, mut level) = (std::pin::pin!(sleep(PATIENCE)), None);
    loop {
        let event = tokio::select! {
            () = &mut end => return level,
            _ = heartbeats.tick() => {
                network.ask_coordinators(&Request::Heartbeat(follower.leave(now_ms())));
                continue;
            }
            event = network.next() => event,
        };
        match event {
            Event::Answered(_, Answer::Grant(_, origin)) => return Some(origin.offer.stamp.level),
            Event::Asked(member, Request::Heartbeat(_), channel) => {
                network.answer(channel, Answer::Noted);
                let Holding { supports, stamp, .. } = network.holding(member).unwrap_or_default();
                if stamp.level >= LEVEL_MIN {
                    return Some(stamp.level);
                }
                // This member may only have an outdated copy, so a later answer wins. One of this release waits for its
                // leader to raise the level.
                if supports < LEVEL {
                    level = Some(stamp.level);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
