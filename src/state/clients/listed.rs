//! Tells the connections that the CLIENT commands see from those between coordinators.

use crate::state::{Client, Server};
use std::sync::Arc;

impl Server {
    /// Returns whether a connection is one that another member has opened to this coordinator.
    pub(crate) fn is_from_peer(&self, client: &Client) -> bool {
        self.store.is_none() && client.connection_state.is_coordinator()
    }

    /// Returns whether the CLIENT commands see a connection. They do not see one that was killed, but which its worker has
    /// not closed yet.
    pub(crate) fn is_listed(&self, client: &Client) -> bool {
        !client.is_killed() && !self.is_from_peer(client)
    }

    /// Returns the connections that the CLIENT commands see, oldest first.
    pub(crate) fn listed_clients(&self) -> Vec<Arc<Client>> {
        self.clients.map().values().filter(|client| self.is_listed(client)).cloned().collect()
    }
}
