//! What a ledger holds at the moment.

use super::{Ledger, Part, Slots};
use crate::slot::SlotSet;

impl Ledger {
    /// Returns the slots of prepared parts, or only of those that have lost their coordinator. They must stay here.
    pub(crate) fn pinned(&self, is_in_doubt: bool) -> SlotSet {
        let (state, mut pinned) = (self.state.lock(), SlotSet::default());
        let pins =
            |part: &&Part| part.commit.is_some() && (part.sealed_ms.is_some() || !is_in_doubt);
        for part in state.parts.values().filter(pins) {
            match &part.slots {
                Slots::All => return SlotSet::all(),
                Slots::These(slots) => slots.iter().for_each(|&slot| pinned.insert(slot..slot + 1)),
            }
        }
        pinned
    }

    /// Returns how many parts hold locks, and how many of those have lost their coordinator.
    pub(crate) fn census(&self) -> (u64, u64) {
        let state = self.state.lock();
        let holds = |part: &&Part| part.locked_ms.is_some() && !part.is_applied;
        let locked = state.parts.values().filter(holds);
        let in_doubt = locked.clone().filter(|part| part.sealed_ms.is_some()).count();
        (locked.count() as u64, in_doubt as u64)
    }
}
