//! Waits until a process that has started serves its keys, and says so.

use super::options::Preset;
use super::plan::Plan;
use super::{banner, file, precedence, uniform};
use crate::cluster::{ClusterHandle, Primary, SLOTS, Table};
use crate::config::Setting;
use crate::filesystem::deferred;
use crate::logging::{self, say};
use crate::net::StdStream;
use crate::persistence;
use crate::resp::ErrorCode;
use crate::server::{Running, Server};
use crate::state::Phase;
use crate::task::spawn_blocking;
use futures_util::future::join_all;
use std::future::pending;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// After this long, a process says what it waits for, or goes on without what it can spare.
const PATIENCE: Duration = Duration::from_secs(5);
const PROTECTION_INTERVAL: Duration = Duration::from_millis(100);
const REMINDER: Duration = Duration::from_secs(30);
/// The pause between two attempts to write to a disk that was full at the start.
const DISK_RETRY: Duration = Duration::from_millis(500);
const FOUNDING: &str = "a new cluster begins when all machines of --join run, each with the same key and the same list, which \
                        names itself too. So far, ";

/// Prints `Ready` when the process is. A single member does not wait for its slots, because the other members may not
/// have been started yet.
pub(super) async fn announce(plan: &Plan, running: &Running) {
    let main = &running.server;
    if let Some(cluster) = main.cluster_handle() {
        let overrides = crate::task::spawn(precedence::submit(main.clone()));
        match plan.preset {
            Preset::Server => {
                loaded(running, cluster, &overrides).await;
                hold_rolling_update(main, cluster);
            }
            Preset::Up => formed(running, cluster).await,
            Preset::Node | Preset::Coordinator => {}
        }
        if plan.preset.has_several_members() {
            drop(overrides.await);
        }
        let is_whole_cluster =
            plan.preset == Preset::Up || plan.preset == Preset::Server && plan.join.is_empty();
        let flags = crate::task::spawn(uniform::submit(main.clone()));
        if is_whole_cluster {
            drop(flags.await);
        }
    }
    main.process.end_loading();
    crate::task::spawn(async {
        while deferred::is_active() {
            sleep(DISK_RETRY).await;
            drop(spawn_blocking(deferred::catch_up).await);
        }
    });
    let ready = match plan.preset {
        Preset::Server => "Ready to accept connections.",
        Preset::Up => {
            say(&format!("Connect with: {}", banner::client_command(main)));
            "Ready."
        }
        _ if plan.is_cluster => {
            "Ready for connections; slots are served as the cluster assigns them."
        }
        _ => "Ready.",
    };
    say(&format!("{ready} Stop with Ctrl-C, SIGTERM or SHUTDOWN."));
    logging::unhush();
}

/// Makes `/healthz` fail until the next server may be stopped, if the cluster serves all slots without this server.
/// After a start of the whole cluster, that wait would only keep clients from keys that are served.
fn hold_rolling_update(server: &Server, cluster: &Arc<ClusterHandle>) {
    let (process, cluster) = (server.process.clone(), cluster.clone());
    let nodes = process.node_ids();
    if server.phase() != Phase::Loading
        || !cluster.waits.lock().is_empty()
        || nodes.iter().any(|&id| cluster.view().table.has_slots(id))
    {
        return;
    }
    let is_held = move || {
        let why = cluster.why_unprotected(&nodes);
        process.why_unprotected.lock().clone_from(&why);
        why.is_some()
    };
    if is_held() {
        crate::task::spawn(async move {
            while is_held() {
                sleep(PROTECTION_INTERVAL).await;
            }
        });
    }
}

fn routes_all_slots(cluster: &ClusterHandle) -> bool {
    let routes = cluster.routes.borrow().clone();
    (0..SLOTS as u16).all(|slot| matches!(routes.primary(slot), Primary::Node(_)))
}

/// Waits until a server serves all slots, with the keys of the Redis that it replaces. It serves no client before the cluster
/// has stored the `overrides` of its flags and files.
async fn loaded(coordinator: &Running, cluster: &Arc<ClusterHandle>, overrides: &JoinHandle<()>) {
    let (server, nodes) = (&coordinator.server, coordinator.server.process.nodes());
    let mut remind_at = Instant::now() + PATIENCE;
    let mut partial_since = Instant::now();
    loop {
        let report = cluster.service_report();
        if report.serving && routes_all_slots(cluster) && cluster.waits.lock().is_empty() {
            break;
        }
        if !report.serving || server.process.is_alone() {
            partial_since = Instant::now();
        } else if partial_since.elapsed() >= PATIENCE && overrides.is_finished() {
            // The missing slots may wait for a machine that is down. Clients must get the other keys meanwhile.
            hold_rolling_update(server, cluster);
            server.process.end_loading();
        }
        let why = cluster.waits.lock().first().cloned().unwrap_or(report.problem);
        if Instant::now() >= remind_at && !why.is_empty() {
            let is_new = cluster.view().table.epoch == 0 && server.process.home.get().is_none();
            say(&format!("Not serving yet: {}{why}", if is_new { FOUNDING } else { "" }));
            remind_at = Instant::now() + REMINDER;
        }
        // A long wait must leave the CPU to the members.
        sleep((server.started.elapsed() / 50).clamp(CHECK_INTERVAL, PROTECTION_INTERVAL)).await;
    }
    reconnected(coordinator, cluster).await;
    if let Some(node) = nodes.iter().find(|node| has_all_slots(node)).and_then(Server::node_handle)
    {
        let loaded = spawn_blocking(move || file::load_dump(&node)).await;
        if let Err(error) = loaded.map_err(anyhow::Error::from).flatten() {
            tracing::error!("{error:#}");
            server.fail();
            return pending().await;
        }
    }
    functions_known(server).await;
    let files = nodes[0].node().and_then(|node| node.saves.directory()).zip(file::dump());
    if files.is_some_and(|(directory, files)| persistence::is_due(directory, files)) {
        tracing::warn!(
            "the files of Redis are not loaded, as other machines have joined: `larder import` does that"
        );
    }
}

fn has_all_slots(node: &Server) -> bool {
    node.member().is_some_and(|own| own.view().table.members.values().map(|it| it.id).eq([own.id]))
}

/// Waits until all nodes of `up` are primaries or in sync, all slots are served, and none is about to move. What clients
/// store from then on is kept.
async fn formed(coordinator: &Running, cluster: &ClusterHandle) {
    let nodes = coordinator.server.process.nodes();
    let mut remind_at = Instant::now() + PATIENCE;
    loop {
        if nodes.iter().any(|node| node.has_failed()) {
            // A node cannot load its snapshot. If the others went on without it, its file would become outdated.
            coordinator.server.fail();
            return pending().await;
        }
        let view = cluster.view();
        let is_quiet = view.status.as_ref().is_some_and(|status| {
            status.joining == 0
                && status.releasing == 0
                && status.unowned == 0
                && status.planned == 0
        });
        let joined = nodes.iter().filter(|node| has_its_place(&view.table, node)).count();
        if is_quiet && joined == nodes.len() && routes_all_slots(cluster) {
            break;
        }
        if Instant::now() >= remind_at {
            tracing::warn!(
                joined,
                nodes = nodes.len(),
                "the cluster has not formed yet: requests may fail with -CLUSTERDOWN until it has"
            );
            remind_at += PATIENCE;
        }
        sleep(CHECK_INTERVAL).await;
    }
    reconnected(coordinator, cluster).await;
    functions_known(&coordinator.server).await;
}

/// Waits until the coordinator has connected to nodes that were restarted since it read its table. Each worker has its own
/// links, and its own pauses between attempts to connect.
async fn reconnected(coordinator: &Running, cluster: &ClusterHandle) {
    let is_refused = async |stream: std::io::Result<UnixStream>| {
        let mut stream = StdStream::Unix(stream?).register()?;
        let mut reply = Vec::new();
        stream.write_all(b"DBSIZE\r\n").await?;
        stream.shutdown().await?;
        stream.read_to_end(&mut reply).await?;
        std::io::Result::Ok(ErrorCode::of_reply(&reply) == Some(ErrorCode::ClusterDown))
    };
    let is_any_refused = async || {
        let probes = join_all(coordinator.loopback.connect_to_each().map(&is_refused)).await;
        probes.iter().any(|it| matches!(it, Ok(true)))
    };
    if cluster.view().table.has_readmitted() {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline && is_any_refused().await {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Waits until the coordinator knows the functions that its nodes have loaded.
async fn functions_known(coordinator: &Arc<Server>) {
    let count = |server: &Arc<Server>| server.scripts.libraries.all().len();
    let (nodes, deadline) = (coordinator.process.nodes(), Instant::now() + PATIENCE);
    while nodes.iter().any(|node| count(node) > count(coordinator)) && Instant::now() < deadline {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns whether a node is a primary, a standby in sync, or a standby that no primary needs. After a restart on other
/// ports, the table has a primary's former address for a moment, and commands could not name the primary by that address.
fn has_its_place(table: &Table, node: &Server) -> bool {
    let Some(cluster) = node.member() else { return true };
    let id = cluster.id;
    let is_spare = || {
        table.is_standby(id, &cluster.address, node.config.number_of(Setting::Standby) != 0)
            && table.members.values().all(|primary| table.is_protected(primary.id))
    };
    match table.member(id) {
        Some(primary) => primary.address == cluster.address,
        None => table.stream_to(id).map_or_else(is_spare, |(_, stream)| stream.is_in_sync),
    }
}
