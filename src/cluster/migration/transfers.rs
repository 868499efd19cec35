//! What a node tells coordinators about its transfers, beside [`crate::cluster::Copied`]. Release 2e322a75 tells none of it.

use crate::cluster::protocol::message::Move;
use crate::cluster::table::NodeId;
use crate::slot::{SLOTS, SlotSet};
use serde::{Deserialize, Serialize};

/// The transfers of a node. The leader plans by them, but no safety rule depends on them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Transfers {
    /// Slots that a leaving node has begun to copy.
    pub(crate) under_way: Vec<Move>,
    /// Slots, and the nodes that have no room for them.
    pub(crate) refused: Vec<Move>,
    /// Nodes to which a leaving node keeps failing to copy.
    pub(crate) failing: Vec<NodeId>,
    pub(crate) lost: LostKeys,
}

impl Transfers {
    /// Returns the slots for which a node has no room.
    pub(crate) fn refused_by(&self, to: NodeId) -> SlotSet {
        slots_of(self.refused.iter().filter(|refused| refused.to == to))
    }
}

/// Returns the slots of moves, as far as they exist.
pub(crate) fn slots_of<'a>(moves: impl IntoIterator<Item = &'a Move>) -> SlotSet {
    let mut all = SlotSet::default();
    for Move { slots, .. } in moves {
        all.insert(slots.start..slots.end.min(SLOTS as u16));
    }
    all
}

/// The keys that a node has lost in moves since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LostKeys {
    /// Those that it has not copied in time. The leader counts them for the metrics: the node may be gone before the
    /// next scrape.
    pub(crate) uncopied: u64,
    /// Those that did not fit. Their next primaries count them.
    pub(crate) refused: u64,
}

impl LostKeys {
    pub(crate) fn total(self) -> u64 {
        self.uncopied.saturating_add(self.refused)
    }
}
