//! What is atomic across nodes.

use super::Server;
use crate::config::{Param, Setting};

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

impl Atomicity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Atomicity::Node => "node",
            Atomicity::Transactions => "transactions",
            Atomicity::Strict => "strict",
        }
    }
}

impl Server {
    /// Returns the value of a parameter for CONFIG GET.
    pub(crate) fn value_in_force(&self, param: &Param) -> String {
        if Setting::Atomicity.is(param) {
            self.atomicity().name().to_owned()
        } else if Setting::ColocateAuto.is(param) && self.cluster_handle().is_none() {
            "no".to_owned()
        } else {
            self.config.get(param)
        }
    }

    /// Returns the level in force. Outside a cluster, and until its feature level is raised, nodes have no locks.
    #[inline]
    pub(crate) fn atomicity(&self) -> Atomicity {
        match self.config.number_of(Setting::Atomicity) {
            _ if self.metadata.level() == 0 => Atomicity::Node,
            0 => Atomicity::Node,
            1 => Atomicity::Transactions,
            _ => Atomicity::Strict,
        }
    }
}
