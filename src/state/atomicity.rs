//! What is atomic across nodes.

use super::Server;
use crate::config::Setting;

const ATOMICITY: Setting = Setting::named("atomicity");

/// The values of `atomicity`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Atomicity {
    /// Nothing.
    Node,
    /// Transactions, scripts, and commands with several keys except the batches of a cache.
    Transactions,
    /// Those, too, and a connection's writes keep their order.
    Strict,
}

impl Server {
    /// Returns the level in force. Outside a cluster, and until its feature level is raised, nodes have no locks.
    #[inline]
    pub(crate) fn atomicity(&self) -> Atomicity {
        match self.config.number_of(ATOMICITY) {
            _ if self.metadata.level() == 0 => Atomicity::Node,
            0 => Atomicity::Node,
            1 => Atomicity::Transactions,
            _ => Atomicity::Strict,
        }
    }
}
