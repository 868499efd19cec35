//! Finds out whether a silent node has ended: then its machine refuses connections to its port for clients.

use crate::cluster::NodeId;
use crate::net::{in_process, names};
use std::collections::btree_map::{BTreeMap, Entry};
use std::io::ErrorKind;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The time for an attempt, and the least time between the beginnings of two for a node.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Probes {
    begun: BTreeMap<NodeId, Instant>,
    running: JoinSet<(NodeId, bool)>,
}

impl Probes {
    pub(super) fn begin(&mut self, id: NodeId, address: String) {
        self.begun.retain(|_, at| at.elapsed() < INTERVAL);
        if let Entry::Vacant(entry) = self.begun.entry(id) {
            entry.insert(Instant::now());
            self.running
                .spawn(async move { (id, timeout(INTERVAL, refuses(&address)).await == Ok(true)) });
        }
    }

    /// Waits for the next result. Cancelling this call loses nothing.
    pub(super) async fn next(&mut self) -> Option<(NodeId, bool)> {
        self.running.join_next().await?.ok()
    }
}

/// Returns whether all addresses of a name refuse.
async fn refuses(name: &str) -> bool {
    if let Some(connected) = in_process::connect(name) {
        return connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
    }
    let addresses = names::resolve(name).await.unwrap_or_default();
    for address in &addresses {
        if !TcpStream::connect(address)
            .await
            .is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
        {
            return false;
        }
    }
    !addresses.is_empty()
}
