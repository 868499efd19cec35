//! A node's part of a SCAN through a coordinator of a cluster.
//!
//! Such a scan visits the slots in the order of their numbers, each at the node that owns it then. So it returns every
//! key, even if slots move meanwhile. A node continues up to the first slot that it does not serve, and the coordinator
//! sends the next call to the owner of this slot (`coordinator/plan/walk.rs`).

use crate::cluster::{ClusterHandle, Fence};
use crate::store::{Keyspace, SlotCursor, Visitor};
use std::sync::Arc;

/// One call of such a scan.
pub(super) struct SlotScan {
    cluster: Arc<ClusterHandle>,
    /// The slots that the node served when the call began.
    fence: Arc<Fence>,
    start: SlotCursor,
    position: SlotCursor,
}

impl SlotScan {
    /// Begins a call. Returns `None` if this server is not a node of a cluster.
    pub(super) fn new(
        cluster: &Arc<ClusterHandle>,
        keyspace: &Keyspace<'_>,
        cursor: u64,
    ) -> Option<Self> {
        let fence = cluster.fences.as_ref()?.current();
        let start = SlotCursor::decode(cursor, keyspace.store()?);
        Some(SlotScan { cluster: cluster.clone(), fence, start, position: start })
    }

    /// Returns whether the next slot is one of another node, or there is none.
    pub(super) fn is_over(&self) -> bool {
        !self.position.slot().is_some_and(|slot| self.fence.slots().has(slot))
    }

    /// Visits the next few keys.
    pub(super) fn visit(&mut self, keyspace: &mut Keyspace<'_>, visitor: &mut impl Visitor) {
        if !self.is_over() {
            keyspace.visit_in_slot(&mut self.position, visitor);
        }
    }

    /// Returns the cursor for the next call. That repeats this one if the node has lost slots meanwhile: their keys may
    /// have been removed before they were visited.
    pub(super) fn cursor(&self, keyspace: &Keyspace<'_>) -> u64 {
        let current = self.cluster.fences.as_ref().map(|fences| fences.current());
        let is_complete = current.is_some_and(|current| !self.fence.has_more_than(&current));
        let next = if is_complete { self.position } else { self.start };
        keyspace.store().map_or(0, |store| next.encode(store))
    }
}
