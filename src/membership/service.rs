//! Publishes whether this member serves, and the protocol versions of others. Informs the clients of a node about slots
//! that others may serve.

use crate::cluster::stop::Phase;
use crate::cluster::{
    Change, ClusterHandle, Monitor, NegotiatedVersions, NodeId, Profile, SlotSet, Table, Transfers,
    slot_of,
};
use crate::config::{Setting, format_size};
use crate::logging::{is_exiting, is_starting};
use crate::server::Server;
use crate::state::NodeHandle;
use crate::stats::unix_us;
use crate::store::Occupancy;

/// How long a node may be without a lease before its subscribers are disconnected. Often nobody has missed a message:
/// while the leader restarts, no node serves, and then each keeps its slots. If a node has lost slots meanwhile, it
/// learns this with its next lease.
const LAPSE_MS: u64 = 5000;

/// When to disconnect the subscribers of a node that has no lease, if it does not get one before.
#[derive(Default)]
pub(super) struct LeaseTimeout(Option<u64>);

impl LeaseTimeout {
    /// Informs the clients of the node if it has no lease. `change` is the last result of [`Monitor::check_as_node`].
    pub(super) fn check(&mut self, now_ms: u64, change: Option<&Change>, server: &Server) {
        if change == Some(&Change::Stopped) {
            // Another node may serve the slots, and clients that track keys here would not be told.
            server.tracking.note_flush();
        }
        if self.is_over(now_ms, change) {
            // Slots may have moved without this node knowing, so its clients could miss messages of any node.
            note_closed(server.channels.close_unserved(|_| false) + server.relayed.close_all());
        }
    }

    /// Returns whether to disconnect the subscribers now.
    fn is_over(&mut self, now_ms: u64, change: Option<&Change>) -> bool {
        match change {
            Some(Change::Stopped) => self.0 = Some(now_ms + LAPSE_MS),
            Some(Change::Resumed(_)) => self.0 = None,
            _ => {}
        }
        self.0.take_if(|end_ms| now_ms >= *end_ms).is_some()
    }
}

/// Publishes whether this member serves, and logs changes.
pub(super) fn publish_service(cluster: &ClusterHandle, monitor: &Monitor, change: Option<Change>) {
    cluster.service.send_replace(monitor.service().clone());
    match change.filter(|_| !is_exiting() && !is_starting()) {
        // An operator has asked for that.
        Some(Change::Stopped) if cluster.stop.phase().is_some_and(|it| it != Phase::Failed) => {
            tracing::info!("{}", cluster.service_report().problem);
        }
        Some(Change::Stopped | Change::Unreachable) => {
            tracing::warn!("{}", cluster.service_report().problem);
        }
        Some(Change::Reachable(node)) => {
            tracing::info!(node, "this coordinator can connect to the node again");
        }
        Some(Change::Resumed(after_ms)) => tracing::info!(after_ms, "serving again"),
        None => {}
    }
}

/// Informs the clients of a node that other nodes may now change keys, and publish messages, of all slots but `served`.
pub(super) fn notify_clients(server: &Server, served: &SlotSet) {
    // Clients may have read keys of the other slots until now.
    server.tracking.note_flush();
    note_closed(server.channels.close_unserved(|channel| served.has(slot_of(channel))));
}

fn note_closed(closed: usize) {
    if closed > 0 {
        tracing::info!(closed, "messages may have been lost: closed subscribers");
    }
}

/// Publishes the protocol versions of the other members.
pub(super) fn publish_versions(cluster: &ClusterHandle, spoken: NegotiatedVersions) {
    cluster.spoken.send_if_modified(|shown| {
        let is_new = *shown != spoken;
        if is_new {
            *shown = spoken;
        }
        is_new
    });
}

/// Returns the settings of this node that coordinators check.
pub(super) fn profile(node: &NodeHandle, transfers: Transfers) -> Profile {
    let (server, store) = (&node.server, &node.store);
    let is_loopback = server.addr().is_some_and(|addr| addr.ip().is_loopback());
    let Occupancy { used: used_bytes, limit } = store.occupancy();
    Profile {
        used_bytes,
        free_bytes: match limit {
            0 => u64::MAX,
            limit => limit.saturating_sub(used_bytes),
        },
        tier_problem: store.tier.problem(),
        held_stop: *server.process.held_stop.lock(),
        policy: store.budget.policy().name().to_owned(),
        has_password: server.has_password(),
        is_protected: is_loopback || server.config.is_yes(Setting::ProtectedMode),
        clock_ms: Some(unix_us() / 1000),
        transfers,
        databases: Some(server.config.number_of(Setting::Databases)),
        ..Profile::default()
    }
}

/// Explains why this node gets most of the slots, if other nodes offer much less memory than its default.
pub(super) fn warn_of_default(table: &Table, id: NodeId, slots: u16, why: &str) {
    let (own, others): (Vec<_>, Vec<_>) =
        table.members.values().partition(|member| member.id == id);
    let own = own.first().map_or(0, |member| member.capacity);
    let Some(most) = others.iter().map(|member| member.capacity).max() else { return };
    if own / 2 > most {
        let (own, most) = (format_size(own), format_size(most));
        tracing::warn!(
            "no --maxmemory was given: this node offers {own}{why}, others {most} at most, so it gets {slots} of 16384 \
             slots; give all nodes the same --maxmemory for equal shares"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::server::Role;
    use crate::state::Topic;

    #[test]
    fn a_short_lapse_disconnects_nobody() {
        let mut lapse = LeaseTimeout::default();
        assert!(!lapse.is_over(0, None));
        assert!(!lapse.is_over(10, Some(&Change::Stopped)));
        assert!(!lapse.is_over(9 + LAPSE_MS, None));
        assert!(!lapse.is_over(10 + LAPSE_MS, Some(&Change::Resumed(LAPSE_MS))));
        assert!(!lapse.is_over(20 + LAPSE_MS, Some(&Change::Stopped)));
        assert!(lapse.is_over(20 + 2 * LAPSE_MS, None));
        assert!(!lapse.is_over(30 + 2 * LAPSE_MS, None), "once is enough");
    }

    #[test]
    fn a_long_lapse_disconnects_the_subscribers_of_all_channels() {
        let server = Server::new(Role::Node, Config::default(), None, 1, crate::command::entries());
        let client = || server.clients.register(String::new(), String::new(), 0);
        let clients = [client(), client(), client()];
        server.channels.add(Topic::Shard, b"news", &clients[0]);
        server.relayed.add(Topic::Channel, b"news", &clients[1]);
        server.relayed.add(Topic::Pattern, b"n*", &clients[2]);
        let mut lapse = LeaseTimeout::default();
        lapse.check(0, Some(&Change::Stopped), &server);
        assert!(!clients.iter().any(|client| client.is_killed()));
        lapse.check(LAPSE_MS, None, &server);
        assert!(clients.iter().all(|client| client.is_killed()));
    }
}
