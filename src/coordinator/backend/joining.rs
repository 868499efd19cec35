//! Connects to nodes that want to join, for the leader, which gives slots only to nodes that coordinators can reach
//! (`cluster/ports.rs`). Once a node has joined, the links to it use the same control link.

use super::control::Control;
use crate::cluster::{ClusterHandle, NodeId, Port, Ports};
use crate::task::spawn_local;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How long a node may be unreachable before this is logged.
const PATIENCE: Duration = Duration::from_secs(2);

/// The attempts to connect to a node.
struct Check {
    task: JoinHandle<()>,
    has_reported: Rc<Cell<bool>>,
}

/// Connects to the nodes that the leader names, and reports the results. `control` opens the control link to a node.
pub(crate) async fn follow(
    mut ports: watch::Receiver<Option<Ports>>,
    cluster: Arc<ClusterHandle>,
    control: impl Fn(NodeId, &str) -> Arc<Control>,
) {
    let mut checks: BTreeMap<(NodeId, String), Check> = BTreeMap::new();
    loop {
        // The nodes, and whether there is a result for them.
        let wanted: BTreeMap<(NodeId, String), bool> = {
            let ports = ports.borrow_and_update();
            let all = ports.iter().flat_map(|ports| {
                ports.nodes().map(|(id, address)| (id, address, ports.is_known(id, address)))
            });
            all.map(|(id, address, is_known)| ((id, address.to_owned()), is_known)).collect()
        };
        checks.retain(|node, check| {
            // A node may have joined and been lost since the last look. Then the result of its check is no longer
            // known, and must be reported again.
            let has_reported = check.has_reported.get();
            let stays = wanted.get(node).is_some_and(|&is_known| is_known || !has_reported);
            if !stays {
                check.task.abort();
            }
            stays
        });
        for (id, address) in wanted.into_keys() {
            checks.entry((id, address)).or_insert_with_key(|(id, address)| {
                let has_reported = Rc::default();
                let run =
                    check(control(*id, address), cluster.clone(), *id, Rc::clone(&has_reported));
                Check { task: spawn_local(run), has_reported }
            });
        }
        if ports.changed().await.is_err() {
            return;
        }
    }
}

/// Reports whether a node can be reached, until that does not matter any more.
async fn check(
    control: Arc<Control>,
    cluster: Arc<ClusterHandle>,
    id: NodeId,
    has_reported: Rc<Cell<bool>>,
) {
    let (address, began, mut is_logged) = (&control.addr, Instant::now(), false);
    loop {
        let reason = match control.up().await {
            Ok(term) => {
                has_reported.set(true);
                cluster.note_port(id, address, Port::Open);
                if std::mem::take(&mut is_logged) {
                    tracing::info!(node = %id, address, "the node can be reached now: it gets slots");
                }
                control.given_up(term.number).await
            }
            Err(error) => Arc::from(format!("{error:#}")),
        };
        if !is_logged && began.elapsed() >= PATIENCE {
            is_logged = true;
            tracing::warn!(
                node = %id,
                address,
                reason = &*reason,
                "cannot connect to a node that wants to join: it gets no slots until its port for clients can be reached"
            );
        }
        has_reported.set(true);
        cluster.note_port(id, address, Port::Closed(reason));
    }
}
