//! The warm restart of `up`. Unless others have joined, its shutdown is a stop of the whole cluster.

use super::standbys::{NODE_DIR, STANDBY_DIR};
use crate::config::Misuse;
use crate::server::{Running, Server};
use crate::snapshot;
use anyhow::{Result, bail};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time for the coordinator to learn the functions that its nodes have loaded.
const FUNCTIONS: Duration = Duration::from_secs(5);

/// Refuses to start fewer nodes than have saved keys in `--snapshot-dir`.
pub(super) fn check_nodes(directory: &str, count: u16, standbys: u16) -> Result<()> {
    let needed = last_saved(directory, STANDBY_DIR, standbys)?;
    if needed > standbys {
        bail!(Misuse(format!(
            "the keys in {directory}/{STANDBY_DIR}{needed} would be lost, as that standby has taken over from a node: \
             start with --replicas 1, `larder up` also with as many --nodes as before, or move the directory away"
        )));
    }
    let needed = last_saved(directory, NODE_DIR, count)?;
    if needed > count {
        bail!(Misuse(format!(
            "the keys in {directory}/node-{needed} would be lost, as `larder up` had more nodes: start with --nodes \
             {needed} in that command, and remove the last nodes with `larder cluster leave`; or move their directories \
             away"
        )));
    }
    Ok(())
}

/// Returns the highest number of a subdirectory with the final snapshot or the log of an owner, or `last` if that is higher.
fn last_saved(directory: &str, prefix: &str, mut last: u16) -> Result<u16> {
    for entry in Path::new(directory).read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(prefix)?.parse().ok());
        if let Some(number) = number.filter(|&number| number > last)
            && match snapshot::find(&entry.path())? {
                Some(found) => found.is_in_use() && !found.note.provenance.is_copy,
                None => snapshot::inspect_final(&entry.path())?.is_some(),
            }
        {
            last = number;
        }
    }
    Ok(last)
}

/// Makes the coordinator's shutdown keep the keys of these nodes, if it can.
pub(super) fn save_at_shutdown(coordinator: &Server, nodes: &[Running]) {
    let saves = nodes.iter().any(|node| node.server.saves.directory().is_some());
    let handles = nodes.iter().filter_map(|node| node.server.member().cloned()).collect();
    if let Some(cluster) = coordinator.cluster_handle() {
        cluster.own_nodes.get_or_init(|| (handles, saves));
    }
}

/// Stops the coordinator if a node cannot load its snapshot, so that all files stay valid. Never returns.
pub(super) async fn watch_loads(coordinator: &Server, nodes: &[Running]) {
    while !nodes.iter().any(|node| node.server.has_failed()) {
        sleep(CHECK_INTERVAL).await;
    }
    coordinator.fail();
    std::future::pending().await
}

/// Waits until the coordinator knows the functions of its nodes.
pub(super) async fn functions_known(coordinator: &Server, nodes: &[Running]) {
    let count = |server: &Server| server.scripts.libraries.all().len();
    let deadline = Instant::now() + FUNCTIONS;
    while nodes.iter().any(|node| count(&node.server) > count(coordinator))
        && Instant::now() < deadline
    {
        sleep(CHECK_INTERVAL).await;
    }
}
