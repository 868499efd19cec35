//! Messages between the nodes of a cluster. Each channel belongs to the node of its slot, but as in Redis Cluster,
//! clients may publish and subscribe at any node. For these clients, a node acts as a coordinator does for its own: see
//! `coordinator/router/subscriptions.rs`. It connects to the other nodes only when that is needed for the first time.
//!
//! A standby passes on reads in the same way.

use crate::cluster::{ClusterHandle, slot_of};
use crate::command::{Found, Lock, Route, flag};
use crate::coordinator::{Controls, Coordinator};
use crate::resp::{Args, Error};
use crate::server::{Call, Outcome, Server};
use crate::state::Topic;
use crate::task::spawn_local;
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;

/// Passes on the messages of a worker's clients.
pub(super) struct Relay {
    cluster: Arc<ClusterHandle>,
    controls: Arc<Controls>,
    server: Arc<Server>,
    worker: usize,
    coordinator: OnceCell<Coordinator>,
}

impl Relay {
    /// Creates the relay of a worker. Must be called on this worker.
    pub(super) fn new(
        cluster: &Arc<ClusterHandle>,
        controls: &Arc<Controls>,
        server: &Arc<Server>,
        worker: usize,
    ) -> Rc<Self> {
        let relay = Rc::new(Relay {
            cluster: cluster.clone(),
            controls: controls.clone(),
            server: server.clone(),
            worker,
            coordinator: OnceCell::new(),
        });
        // The first worker subscribes at the other nodes for all, and sends them the messages of scripts.
        if worker == 0 {
            spawn_local(relay.clone().begin());
        }
        relay
    }

    /// Connects to the other nodes as soon as there is something to tell them.
    async fn begin(self: Rc<Self>) {
        let outbox = &self.server.relayed.outbox;
        outbox.filled().await;
        self.coordinator();
        outbox.wake_next();
    }

    fn coordinator(&self) -> &Coordinator {
        let Relay { cluster, controls, server, worker, .. } = self;
        self.coordinator.get_or_init(|| Coordinator::of_cluster(cluster, controls, server, *worker))
    }

    /// Passes a read on to the owner, if this node is the standby of its slot. Its own copy may be ahead of what the
    /// owner has confirmed, or revoked, and some clients that read from replicas answer MOVED by asking the replica again.
    #[cold]
    pub(super) fn read(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Option<Outcome> {
        let (row, view) = (found.row, self.cluster.cluster_view());
        let slot = slot_of(row.keys.first(args)?);
        let blocks = row.run.wait.is_some() && (1..args.len()).any(|at| args.is(at, "BLOCK"));
        let is_plain = row.has(flag::READONLY) && row.run.runs.is_none() && row.lock != Lock::All;
        let is_own = view.table.stream_to(self.cluster.id)?.0.id == view.table.owner(slot)?.id;
        (is_plain && is_own && !blocks && call.session.caching.is_none())
            .then(|| self.coordinator().forward(call, found, args, slot.into()))
    }

    /// Executes a request that concerns other nodes, too. Returns `None` for others.
    pub(super) fn execute(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Option<Outcome> {
        // Shard channels are used at their node only.
        if call.session.is_coordinator() || !found.row.spec.routing_keys().is_none() {
            return None;
        }
        let is_relayed =
            |topic, name: &[u8]| self.server.is_relayed(&call.session.client, topic, name);
        let concerns_others = match found.row.route {
            Route::Channel if found.row.has(flag::MAY_REPLICATE) => {
                !self.cluster.has_slot(slot_of(args.at(1)))
            }
            Route::Subscribe => args.from(1).any(|name| is_relayed(found.topic(), name)),
            // Some of the client's subscriptions may have begun in a transaction.
            Route::Unsubscribe => [Topic::Channel, Topic::Pattern]
                .into_iter()
                .any(|topic| self.server.relayed.len(topic) > 0),
            _ => false,
        };
        if !concerns_others {
            // The channel may have moved here while the request waited for its slot.
            *call.pending = None;
            return None;
        }
        // Slots may have moved without this node knowing, so messages could be missed.
        if found.row.route == Route::Subscribe && !self.cluster.has_lease() {
            *call.pending = None;
            return Some(call.reject_request(Error::CLUSTER_DOWN));
        }
        Some(self.coordinator().execute_by_links(call, found, args, 0))
    }
}
