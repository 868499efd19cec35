//! The interface to serve clients while a script blocks a worker.

use super::client::Client;
use crate::store::Waits;

/// Serves clients from within a script.
pub(crate) trait Attend: Send + Sync {
    /// Checks for new requests of clients; `running` is the one that runs the script. Before the server counts as busy,
    /// only answers the heartbeats of coordinators.
    /// `waits` are those for the store of the script, which may belong to another local member.
    fn poll_clients(&self, waits: &Waits, running: &Client, is_busy: bool);

    /// Called when the script has ended.
    fn end(&self);
}
