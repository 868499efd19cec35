//! Whether coordinators can connect to nodes that want to join.
//!
//! The leader hears a node at its port for members, but requests need its port for clients. A node gets slots only
//! after the leader has connected to the latter, since nobody could serve them otherwise. The leader names the
//! nodes, and a worker of the same coordinator connects to them (`coordinator/backend/joining.rs`).

use super::table::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Whether a coordinator can connect to a node's port for clients.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Port {
    /// Unknown: no attempt has succeeded or failed yet.
    Untried,
    /// It can.
    Open,
    /// It cannot. The last attempt failed for this reason.
    Closed(Arc<str>),
}

/// The nodes that want to join, with their client addresses.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Ports(BTreeMap<NodeId, (String, Port)>);

impl Ports {
    /// Replaces the nodes. What is known about those that remain at their addresses is kept. Returns whether anything
    /// has changed.
    pub(crate) fn set_nodes(&mut self, nodes: Vec<(NodeId, String)>) -> bool {
        let mut last = std::mem::take(&mut self.0);
        let count = last.len();
        let mut has_new = false;
        for (id, address) in nodes {
            let known = last.remove(&id).filter(|(known, _)| *known == address);
            has_new |= known.is_none();
            self.0.insert(id, known.unwrap_or((address, Port::Untried)));
        }
        has_new || self.0.len() != count
    }

    /// Returns the nodes and their client addresses.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.0.iter().map(|(&id, (address, _))| (id, &**address))
    }

    /// Returns whether an attempt to connect to a node has ended since it was added.
    pub(crate) fn is_known(&self, id: NodeId, address: &str) -> bool {
        *self.get(id, address) != Port::Untried
    }

    /// Records the result of an attempt to connect. Returns whether that is news.
    pub(crate) fn note(&mut self, id: NodeId, address: &str, port: Port) -> bool {
        match self.0.get_mut(&id).filter(|(known, _)| known == address) {
            Some((_, last)) => std::mem::replace(last, port.clone()) != port,
            None => false,
        }
    }

    /// Returns what is known about the port of a node at this address.
    pub(super) fn get(&self, id: NodeId, address: &str) -> &Port {
        let known = self.0.get(&id).filter(|(known, _)| known == address);
        known.map_or(&Port::Untried, |(_, port)| port)
    }

    /// Returns the nodes that can be reached now, after attempts had failed `before`.
    pub(super) fn opened(&self, before: &Ports) -> impl Iterator<Item = NodeId> {
        let is_opened = move |(id, address): &(NodeId, &str)| {
            let was_closed = matches!(before.get(*id, address), Port::Closed(_));
            was_closed && *self.get(*id, address) == Port::Open
        };
        self.nodes().filter(is_opened).map(|(id, _)| id)
    }
}

/// Says what to do about a port for clients to which a coordinator cannot connect. `reason` is the last error.
pub(super) fn advice(reason: &str) -> String {
    format!(
        "Open this port in the firewall, correct --cluster-announce of the node, or give all members the same \
         --tls-cluster; the last attempt failed: {}",
        reason.lines().next().unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_kept_while_the_node_stays_at_its_address() {
        let id = NodeId([1; 20]);
        let at = |address: &str| vec![(id, address.to_owned())];
        let mut ports = Ports::default();
        assert!(ports.set_nodes(at("h:1")));
        assert!(ports.note(id, "h:1", Port::Open) && !ports.note(id, "h:1", Port::Open));
        assert!(!ports.set_nodes(at("h:1")));
        assert_eq!(ports.get(id, "h:1"), &Port::Open);
        // The node has another address now, and a late result is about the former one.
        assert!(ports.set_nodes(at("h:2")));
        assert!(!ports.note(id, "h:1", Port::Open));
        assert_eq!(ports.get(id, "h:2"), &Port::Untried);
        assert!(ports.note(id, "h:2", Port::Open) && ports.is_known(id, "h:2"));
        // A node that joins and is lost must be tried again.
        assert!(ports.set_nodes(Vec::new()) && ports.set_nodes(at("h:2")));
        assert!(!ports.is_known(id, "h:2"));
    }
}
