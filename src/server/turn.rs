//! The place of a plain request among the numbered branches of a node (`state/transactions/ledger/order.rs`).

use crate::state::NodeState;
use std::sync::Arc;

/// Later requests for the same keys wait until this is dropped.
pub(crate) struct Turn {
    node: Arc<NodeState>,
    position: u64,
}

impl Turn {
    pub(crate) fn new(node: &Arc<NodeState>, position: u64) -> Self {
        Turn { node: node.clone(), position }
    }

    /// Returns its position, unless that is at another node.
    pub(crate) fn position_at(&self, node: &Arc<NodeState>) -> Option<u64> {
        Arc::ptr_eq(&self.node, node).then_some(self.position)
    }

    /// Returns whether it is too early to try the request again.
    pub(super) fn waits(&self) -> bool {
        self.node.ledger.waits_in_order(self.position)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.node.ledger.leave_order(self.position);
    }
}
