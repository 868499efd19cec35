//! Messages between the nodes of a cluster. One node publishes to a channel (`state/channels/home.rs`), but as in
//! Redis Cluster, clients may publish and subscribe at any node. For these clients, a node acts as a coordinator does for
//! its own: see `coordinator/router/subscriptions.rs`. It connects to the other nodes only when that is first needed.
//!
//! A standby passes on reads in the same way.

use super::member::{Member, uses_all_keys};
use crate::cluster::{ClusterHandle, slot_of};
use crate::command::{Found, Route, channel_slot, flag, queued};
use crate::coordinator::{Controls, Coordinator};
use crate::resp::{Args, Error};
use crate::server::{Call, Outcome, Queue, Server, Service, Session, retry_soon};
use crate::state::Topic;
use crate::task::spawn_local;
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;

/// Returns whether requests that this node has passed on as a standby still lack their replies. Otherwise forgets them.
#[cold]
pub(super) fn is_under_way(call: &mut Call<'_>) -> bool {
    call.session.at_node.has_relayed = call.replies.borrow().waiting() > 0;
    call.session.at_node.has_relayed
}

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

    /// Returns the slot of a request that a replica of Redis Cluster would serve, if this node is the standby of that slot.
    pub(super) fn slot_to_read(
        &self,
        member: &Member,
        session: &Session,
        found: Found,
        args: Args<'_>,
    ) -> Option<u16> {
        let (row, view) = (found.row, self.cluster.view());
        let slot = match row.keys.first(args) {
            _ if let Some(slot) = channel_slot(row, args) => slot,
            // Only a request with keys needs READONLY.
            Some(key) if session.reads_replicas && session.caching.is_none() => slot_of(key),
            Some(_) => return None,
            None => member.slot_of_pair()?,
        };
        let is_read =
            row.has(flag::READONLY) || row.route == Route::Channel || uses_all_keys(found);
        let is_own = match view.table.stream_to(self.cluster.id) {
            Some((primary, _)) => primary.id == view.table.primary(slot)?.id,
            // A standby that stops or was dropped stays a replica until its clients look at the cluster again.
            None => session.reads_replicas && !view.table.has_slots(self.cluster.id),
        };
        (is_read && is_own && !session.is_routed()).then_some(slot)
    }

    /// Passes such a request on to the primary. This node's copy may be ahead of what the primary has confirmed, or revoked,
    /// and some clients that read from replicas answer MOVED by asking the replica again.
    #[cold]
    pub(super) fn read(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        slot: u16,
    ) -> Outcome {
        let coordinator = self.coordinator();
        call.session.at_node.has_relayed = true;
        if coordinator.awaits_primary(slot) {
            // This node may be that primary.
            retry_soon(call.session);
            Outcome::Wait
        } else if found.row.run.wait.is_some() {
            coordinator.execute_by_links(call, found, args, slot.into())
        } else {
            coordinator.forward(call, found, args, Some(slot))
        }
    }

    /// Passes a transaction on to the primary, if it consists of such requests with keys.
    #[cold]
    pub(super) fn read_all(
        &self,
        member: &Member,
        call: &mut Call<'_>,
        queue: &mut Queue,
    ) -> Option<Outcome> {
        let slot_of = |(found, args): (Found, Args<'_>)| {
            self.slot_to_read(member, call.session, found, args)
                .filter(|_| !found.row.keys.is_none())
        };
        let slots: Vec<u16> = queued(queue).map(slot_of).collect::<Option<_>>()?;
        if slots.into_iter().any(|slot| self.coordinator().awaits_primary(slot)) {
            retry_soon(call.session);
            return Some(Outcome::Wait);
        }
        call.session.at_node.has_relayed = true;
        Some(self.coordinator().execute_queue(&mut (), call, queue))
    }

    /// Executes a request that concerns other nodes, too. Returns `None` for others.
    pub(super) fn execute(
        &self,
        member: &Member,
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
            _ if let Some(slot) = channel_slot(found.row, args) => !self.cluster.has_slot(slot),
            Route::Subscribe => args.from(1).any(|name| is_relayed(found.topic(), name)),
            // Some of the client's subscriptions may have begun in a transaction.
            Route::Unsubscribe => [Topic::Channel, Topic::Pattern]
                .into_iter()
                .any(|topic| self.server.relayed.len(topic) > 0),
            _ => false,
        };
        if !concerns_others {
            return None;
        }
        // Slots may have moved without this node knowing, so messages could be missed.
        if found.row.route == Route::Subscribe && !self.cluster.has_lease() {
            return Some(match member.postpones(call.session, &Error::CLUSTER_DOWN) {
                true => Outcome::Wait,
                false => call.reject_request(Error::CLUSTER_DOWN),
            });
        }
        call.session.at_node.has_relayed |=
            self.server.node().is_some_and(|it| it.replication.is_standby());
        Some(self.coordinator().execute_by_links(call, found, args, 0))
    }
}
