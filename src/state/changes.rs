//! Keys that change while their slots are copied to another node.

use crate::cluster::{SlotSet, slot_of};
use crate::store::{Events, Interest};
use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of changed keys that are recorded for a follower. With short names, they take about 250 MB.
pub(crate) const KEYS_MAX: usize = if cfg!(test) { 20_000 } else { 3_600_000 };

/// The changes since the last call of [`Following::take`].
#[derive(Default)]
pub(crate) struct Changed {
    /// The database and the name of each changed key.
    pub(crate) keys: HashSet<(u8, Vec<u8>)>,
    /// Databases that were flushed or swapped, as a bit set. Copies of their keys are outdated.
    pub(crate) databases: u16,
    /// Further keys have changed, more than [`KEYS_MAX`]. The follower must read all keys again.
    pub(crate) is_incomplete: bool,
}

/// Records changes of keys in some slots, for those that follow them.
pub struct Changes {
    /// `None` on a coordinator, which has no store.
    events: Option<Arc<Events>>,
    is_followed: AtomicBool,
    followers: Mutex<BTreeMap<u64, (SlotSet, Changed)>>,
}

/// Follows the changes of some slots until it is dropped.
pub(crate) struct Following {
    changes: Arc<Changes>,
    number: u64,
}

impl Changes {
    pub(super) fn new(events: Option<Arc<Events>>) -> Self {
        Changes { events, is_followed: AtomicBool::new(false), followers: Mutex::default() }
    }

    fn followers(&self) -> MutexGuard<'_, BTreeMap<u64, (SlotSet, Changed)>> {
        self.followers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the store report changes while there are followers.
    fn switch(&self, followers: &BTreeMap<u64, (SlotSet, Changed)>) {
        self.is_followed.store(!followers.is_empty(), Relaxed);
        if let Some(events) = &self.events {
            events.want(Interest::Copies, !followers.is_empty());
        }
    }

    /// Records the changes of these slots from now on. After reading a key, the follower misses no later change of it,
    /// since both need the lock of the key's shard.
    pub(crate) fn follow(self: &Arc<Self>, slots: SlotSet) -> Following {
        let mut followers = self.followers();
        let number = followers.last_key_value().map_or(0, |(last, _)| last + 1);
        followers.insert(number, (slots, Changed::default()));
        self.switch(&followers);
        Following { changes: self.clone(), number }
    }

    /// Records a changed key. Its shard is locked, so whoever reads the key after [`Following::take`] sees the change.
    pub(crate) fn note(&self, db: u8, key: &[u8]) {
        if self.is_followed.load(Relaxed) {
            let slot = slot_of(key);
            let mut followers = self.followers();
            for (_, changed) in followers.values_mut().filter(|(slots, _)| slots.has(slot)) {
                if changed.keys.len() < KEYS_MAX {
                    changed.keys.insert((db, key.to_vec()));
                } else {
                    changed.is_incomplete = true;
                }
            }
        }
    }

    /// Records that databases, given as a bit set, are being flushed or swapped.
    pub(crate) fn note_databases(&self, databases: u16) {
        if self.is_followed.load(Relaxed) {
            self.followers().values_mut().for_each(|(_, changed)| changed.databases |= databases);
        }
    }
}

impl Following {
    /// Calls a function with the recorded changes.
    fn with<T>(&self, run: impl FnOnce(&mut SlotSet, &mut Changed) -> T) -> Option<T> {
        let mut followers = self.changes.followers();
        followers.get_mut(&self.number).map(|(slots, changed)| run(slots, changed))
    }

    /// Returns the changes since the last call.
    pub(crate) fn take(&self) -> Changed {
        self.with(|_, changed| std::mem::take(changed)).unwrap_or_default()
    }

    /// Returns the changed keys of some slots, and all flushed or swapped databases. Another call returns the other
    /// keys.
    pub(crate) fn take_of(&self, some: &SlotSet) -> Changed {
        let taken = self.with(|_, changed| {
            let databases = std::mem::take(&mut changed.databases);
            let keys = changed.keys.extract_if(|(_, key)| some.has(slot_of(key))).collect();
            Changed { keys, databases, is_incomplete: changed.is_incomplete }
        });
        taken.unwrap_or_default()
    }

    /// Returns the number of recorded keys.
    pub(crate) fn len(&self) -> usize {
        self.with(|_, changed| changed.keys.len()).unwrap_or(0)
    }

    /// Stops following some of the slots.
    pub(crate) fn forget(&self, gone: &SlotSet) {
        self.with(|slots, changed| {
            *slots = slots.without(gone);
            changed.keys.retain(|(_, key)| slots.has(slot_of(key)));
        });
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        let mut followers = self.changes.followers();
        let gone = followers.remove(&self.number);
        self.changes.switch(&followers);
        // Writers wait for this lock, and freeing many names takes long.
        drop(followers);
        drop(gone);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_follower_has_its_own_changes() {
        let changes = Arc::new(Changes::new(None));
        let mut one = SlotSet::default();
        one.insert(slot_of(b"a")..slot_of(b"a") + 1);
        changes.note(0, b"a");
        let all = changes.follow(SlotSet::all());
        let one = changes.follow(one);
        changes.note(0, b"a");
        changes.note(1, b"a");
        changes.note(0, b"b");
        changes.note(0, b"b");
        assert_eq!((all.len(), one.len()), (3, 2));
        let taken = all.take();
        assert!(taken.keys.contains(&(1, b"a".to_vec())) && taken.databases == 0);
        assert_eq!((all.len(), one.len()), (0, 2), "the other one is still to take them");
        drop(one);
        changes.note(0, b"a");
        changes.note(0, b"b");
        let mut gone = SlotSet::default();
        gone.insert(slot_of(b"b")..slot_of(b"b") + 1);
        all.forget(&gone);
        changes.note(0, b"b");
        changes.note_databases(0b101);
        changes.note(0, b"c");
        let mut some = SlotSet::default();
        some.insert(slot_of(b"a")..slot_of(b"a") + 1);
        let taken = all.take_of(&some);
        assert_eq!((taken.keys, taken.databases), (HashSet::from([(0, b"a".to_vec())]), 0b101));
        let taken = all.take();
        assert_eq!((taken.keys, taken.databases), (HashSet::from([(0, b"c".to_vec())]), 0));
        drop(all);
        assert!(!changes.is_followed.load(Relaxed));
    }

    #[test]
    fn a_slow_follower_takes_a_bounded_amount_of_memory() {
        let changes = Arc::new(Changes::new(None));
        let slow = changes.follow(SlotSet::all());
        let change = |keys| (0..keys).for_each(|key: usize| changes.note(0, &key.to_be_bytes()));
        for (keys, is_incomplete) in [(KEYS_MAX, false), (KEYS_MAX + 1, true), (1, false)] {
            change(keys);
            let changed = slow.take();
            let expected = (keys.min(KEYS_MAX), is_incomplete);
            assert_eq!((changed.keys.len(), changed.is_incomplete), expected);
        }
    }
}
