//! Converts a table that a cluster has stored below feature level 2. Its members have no tenures, and if the cluster was
//! stopped with its keys, its slots have no primaries.
//!
//! The leader decides on the converted table like on any other, and grants nothing before. So a crash leaves either
//! table, and members see only the converted one. `persistence/claim.rs` reads the final snapshots of such a cluster.

use super::failover_state::Tenure;
use super::{Epoch, Table};

/// In [`Slot::next`](super::Slot::next), the stop of the cluster has added this to the number of the last primary.
const PARKED: u16 = 1 << 15;

/// Stands for the process of a converted tenure. No running process has this incarnation.
pub(crate) const UNKNOWN_INCARNATION: u64 = 0;

impl Table {
    pub(crate) fn needs_conversion(&self) -> bool {
        self.members.keys().any(|&number| self.tenure_at(number).is_none())
    }

    /// Returns the next table, in which the primaries have their slots back, and each member has a tenure.
    pub(crate) fn converted(&self, epoch: Epoch) -> Table {
        let mut next = Table { epoch, ..self.clone() };
        for (run, slot) in self.slots.iter() {
            if let Some(number) = slot.next.and_then(|next| next.checked_sub(PARKED)) {
                next.set_primary(run, Some(number));
            }
        }
        for &number in self.members.keys() {
            let tenure = Tenure {
                incarnation: UNKNOWN_INCARNATION,
                // A final snapshot names the table under which it was saved, so only those of this table are exact.
                since: self.epoch,
                heir_of: 0,
                saves: self.slots.iter().any(|(_, slot)| slot.next == Some(number | PARKED)),
                logs: false,
                origin: self.epoch,
                gap: None,
            };
            next.failover_state_mut().tenures.entry(number).or_insert(tenure);
        }
        next
    }
}
