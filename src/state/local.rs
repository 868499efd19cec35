//! The members of `server` and `up` share their workers, and are *local* to each other (`node/local.rs`).

use super::{Server, Session};
use std::sync::Arc;

impl Server {
    /// Returns the coordinator that this node is local to, if any.
    #[inline]
    pub(crate) fn local_coordinator(&self) -> Option<&Arc<Server>> {
        self.node()?.local_coordinator.get()
    }

    /// Makes the nodes of this coordinator's process local to it.
    pub(crate) fn adopt_nodes(self: &Arc<Self>) {
        let nodes = self.process.nodes();
        self.stats.share_with(nodes.iter().map(|node| &node.stats));
        for node in nodes.iter().filter_map(|it| it.node()) {
            node.local_coordinator.get_or_init(|| self.clone());
        }
    }

    /// Returns the local nodes of this coordinator, always in the same order.
    pub(crate) fn local_nodes(&self) -> Vec<Arc<Server>> {
        let mut nodes = self.process.nodes();
        nodes.retain(|node| node.local_coordinator().is_some_and(|it| std::ptr::eq(&**it, self)));
        nodes
    }

    /// Visits this member, and those that share its workers.
    pub(crate) fn for_each_local(&self, mut visit: impl FnMut(&Server)) {
        let first = self.local_coordinator().map_or(self, Arc::as_ref);
        visit(first);
        first.local_nodes().iter().for_each(|node| visit(node));
    }

    /// Returns the member that the client of a session is connected to.
    #[inline]
    pub(crate) fn home_of(&self, session: &Session) -> &Server {
        session.is_local().then(|| self.local_coordinator()).flatten().map_or(self, Arc::as_ref)
    }

    /// Returns the local node whose script takes too long, if there is one.
    pub(crate) fn busy_local_node(&self) -> Option<Arc<Server>> {
        let first = self.local_coordinator().map_or(self, Arc::as_ref);
        first.local_nodes().into_iter().find(|node| node.scripts.running.is_slow())
    }
}
