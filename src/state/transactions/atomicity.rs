//! What is atomic across nodes.

use crate::config::{Atomicity, Param, Setting};
use crate::state::Server;

impl Atomicity {
    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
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

    /// Returns the level in force. Outside a cluster, nodes have no locks.
    #[inline]
    pub(crate) fn atomicity(&self) -> Atomicity {
        match self.config.choice_of(Setting::Atomicity) {
            _ if self.cluster_handle().is_none() => Atomicity::Node,
            Atomicity::Strict if !self.metadata.may_be_strict() => Atomicity::Transactions,
            level => level,
        }
    }
}
