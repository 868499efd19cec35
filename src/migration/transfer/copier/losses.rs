//! Counts the keys that a node loses when its slots move.

use crate::cluster::{LostKeys, SlotSet};
use crate::store::Store;
use crate::task::spawn_blocking;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

/// The losses since the node was started.
#[derive(Clone, Copy, Default)]
pub(crate) struct Lost {
    /// Slots that have moved without their keys, or with only some of them.
    pub(crate) slots: u32,
    pub(crate) keys: LostKeys,
    /// The number of counts that have not ended. Until they have, no keys may be removed.
    pub(crate) pending: usize,
}

/// Slots without a complete copy.
#[derive(Default)]
pub(super) struct Uncopied {
    pub(super) slots: SlotSet,
    /// Those of them of which a percentage of the keys has arrived.
    pub(super) partial: Vec<(SlotSet, u8)>,
    /// Those that have no next primary, as all nodes stop. Nobody expects their keys to be kept.
    pub(super) unwanted: SlotSet,
}

impl Uncopied {
    /// Adds the keys to `lost`. Not on this thread, which must renew the lease: a script may have locked all shards.
    pub(super) fn count(self, store: &Arc<Store>, lost: &Arc<Mutex<Lost>>, news: &Arc<Notify>) {
        let (store, lost, news) = (store.clone(), lost.clone(), news.clone());
        lost.lock().pending += 1;
        drop(spawn_blocking(move || {
            let keys_of = |slots| store.lock_none(0, crate::stats::now_us() / 1000).keys_of(slots);
            let kept = self.partial.iter().map(|(slots, part)| keys_of(slots) * u64::from(*part));
            let keys = keys_of(&self.slots).saturating_sub(kept.sum::<u64>() / 100);
            let (slots, unwanted) = (self.slots.len(), keys_of(&self.unwanted));
            if keys > 0 {
                let ranges = self.slots.ranges();
                tracing::warn!(
                    slots,
                    keys,
                    ranges,
                    "slots have moved to other nodes without their keys"
                );
            }
            let mut lost = lost.lock();
            lost.slots += if keys > 0 { slots as u32 } else { 0 };
            lost.keys.uncopied += keys.saturating_sub(unwanted);
            lost.pending -= 1;
            news.notify_one();
        }));
    }
}
