//! What a ledger holds at the moment.

use super::{Branch, Ledger, Slots};
use crate::slot::SlotSet;

impl Ledger {
    /// Returns the slots of prepared branches, or only of those that have lost their coordinator. They must stay here.
    pub(crate) fn pinned(&self, is_in_doubt: bool) -> SlotSet {
        let (state, mut pinned) = (self.state.lock(), SlotSet::default());
        let pins = |branch: &&Branch| {
            branch.commit.is_some() && (branch.sealed_ms.is_some() || !is_in_doubt)
        };
        for branch in state.branches.values().filter(pins) {
            match &branch.slots {
                Slots::All => return SlotSet::all(),
                Slots::These(slots) => slots.iter().for_each(|&slot| pinned.insert(slot..slot + 1)),
            }
        }
        pinned
    }

    /// Returns how many branches hold locks, and how many of those have lost their coordinator.
    pub(crate) fn census(&self) -> (u64, u64) {
        let state = self.state.lock();
        let holds = |branch: &&Branch| branch.locked_ms.is_some() && !branch.is_applied;
        let locked = state.branches.values().filter(holds);
        let in_doubt = locked.clone().filter(|branch| branch.sealed_ms.is_some()).count();
        (locked.count() as u64, in_doubt as u64)
    }
}
