//! The slot tables under which a store has issued cursors of SCAN.

use crate::slot::SlotSet;
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// A cursor from so many tables ago continues at the beginning of its slot.
const TABLES_MAX: u64 = 64;

/// The slots that a store has had under its last tables, by their epochs.
pub(crate) struct Scanned {
    tables: Mutex<BTreeMap<u64, SlotSet>>,
    /// Stands for the epoch in a store that has never had a table.
    random: u64,
}

impl Scanned {
    pub(super) fn new() -> Self {
        Scanned { tables: Mutex::default(), random: fastrand::u64(..) }
    }

    /// Notes that a scan visits these slots, which the table of an epoch gives to the store.
    pub(crate) fn note(&self, epoch: u64, slots: &SlotSet) {
        let mut tables = self.tables.lock();
        tables.retain(|&earlier, _| epoch.saturating_sub(earlier) < TABLES_MAX);
        tables.entry(epoch).or_default().add(slots);
    }

    /// Returns the epochs under which the store has had a slot.
    pub(super) fn epochs_of(&self, slot: u16) -> impl Iterator<Item = u64> {
        let tables = self.tables.lock();
        let own = tables.iter().filter(|(_, slots)| slots.has(slot)).map(|(&epoch, _)| epoch);
        let random = tables.is_empty().then_some(self.random);
        own.chain(random).collect::<SmallVec<_, 4>>().into_iter()
    }
}
