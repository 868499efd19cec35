//! Parked slots, by which a cluster below feature level 2 stops: a handover from a node to itself, which may lead through a file.
//!
//! One table parks all slots. They have no primary in it, so no release serves them. The next table gives them back,
//! and the rule *ticket* lets each node keep its keys.
//!
//! Rule *parked*: a node loads a snapshot only if a lease brings it the very table under which it was saved. Then
//! nobody has served the slots since. That table is replaced before anybody does, so no copy of the file loads again.

use crate::cluster::failover::tenures::why_void;
use crate::cluster::table::{ClusterId, Epoch, NodeId, Slot, Table};
use crate::slot::SlotSet;
use serde::{Deserialize, Serialize};

/// Set in [`Slot::next`] beside the number of the node. Voters of 2e322a75 would drop a new field, but store this. To
/// their leader it is a member that is gone, so it assigns the slots anew, which voids the snapshots.
const PARKED: u16 = 1 << 15;

impl Slot {
    /// Returns the number of the member for which it is parked.
    pub(crate) fn parked_for(self) -> Option<u16> {
        self.next.filter(|_| self.primary.is_none())?.checked_sub(PARKED)
    }
}

impl Table {
    /// Returns whether the slots are parked: all are, or none.
    pub(crate) fn is_parked(&self) -> bool {
        self.slots.get(0).parked_for().is_some()
    }

    /// Returns the slots that are parked for a node.
    pub(crate) fn parked_slots(&self, id: NodeId) -> SlotSet {
        let mut slots = SlotSet::default();
        if let Some(number) = self.number(id) {
            let own = self.slots.iter().filter(|(_, slot)| slot.parked_for() == Some(number));
            own.for_each(|(run, _)| slots.insert(run));
        }
        slots
    }

    /// Returns the next table, which parks all slots for their primaries.
    pub(crate) fn parked(&self, epoch: Epoch) -> Table {
        let mut next = Table { epoch, ..self.clone() };
        for (run, slot) in self.slots.iter() {
            next.take(run, slot.primary.map(|number| number | PARKED));
        }
        // The primaries return as new processes, with their keys.
        self.pairs().for_each(|(number, ..)| next.set_stream(number, None));
        next
    }

    /// Returns the next table, which gives the parked slots back.
    pub(crate) fn resumed(&self, epoch: Epoch) -> Table {
        let mut next = Table { epoch, ..self.clone() };
        for (run, slot) in self.slots.iter() {
            next.set_primary(run, slot.parked_for());
        }
        next
    }
}

/// Says whose keys a final snapshot has, and under which table. It is stored in the file, as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Claim {
    cluster: Option<ClusterId>,
    pub(crate) epoch: Epoch,
    node: NodeId,
}

impl Claim {
    /// Returns the only claim that is valid for a node under a table.
    pub(crate) fn of(table: &Table, node: NodeId) -> Option<Claim> {
        let has_slots = table.is_parked() && !table.parked_slots(node).is_empty();
        has_slots.then_some(Claim { cluster: table.cluster, epoch: table.epoch, node })
    }

    /// Explains why it is not that one.
    pub(crate) fn why_void(&self, table: &Table, node: NodeId) -> &'static str {
        why_void((self.cluster, self.node), table, node)
    }
}
