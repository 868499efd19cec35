//! Keeps the keys of a shard for each [`Moment`](crate::store::Moment) that has not walked through it yet.
//!
//! A key ahead of the walk is handed over just before its first change, and the walk then skips it.

use super::super::Budget;
use super::super::access::Outline;
use super::super::journal::place;
use super::super::tags::Tags;
use super::super::value::Str;
use super::Shard;
use crate::slot::SlotSet;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A key as it was at a moment.
pub(crate) struct Former<'a> {
    pub(crate) db: u8,
    pub(crate) name: Str<'a>,
    pub(crate) view: Outline<'a>,
    /// The time of the moment.
    pub(crate) now: u64,
}

/// Takes the keys that change before the walk of their moment has reached them. Their shard is locked meanwhile.
pub(crate) trait Preserver: Send + Sync {
    /// Returns how long the key's writer should pause, so that the reader can catch up.
    fn preserve(&self, key: Former<'_>) -> Duration;

    /// Notes that a flush has taken keys away without handing them over.
    fn lose_keys(&self);
}

/// What happens to an entry.
#[derive(Clone, Copy)]
pub(in crate::store) enum Event {
    WasCreated,
    WillChange,
    WillBeRemoved,
}

/// The tag of a key, followed by its name.
type Tagged = SmallVec<u8, 32>;

/// The part of a shard that the walk of a moment has not reached.
pub(in crate::store) struct Unwalked {
    pub(in crate::store) preserver: Arc<dyn Preserver>,
    pub(in crate::store) cursor: u32,
    slots: Arc<SlotSet>,
    /// The databases at the moment. Later swaps and flushes give their tags to others.
    tags: Tags,
    now: u64,
    /// The keys that were created or changed since the moment, while they exist. Unlike a hash table, a tree grows
    /// without a pause.
    changed: BTreeSet<Tagged>,
}

impl Unwalked {
    pub(in crate::store) fn new(
        shard: &Shard,
        (slots, now): (Arc<SlotSet>, u64),
        preserver: Arc<dyn Preserver>,
    ) -> Self {
        let tags = shard.tags.clone();
        Unwalked { preserver, cursor: 0, slots, tags, now, changed: BTreeSet::new() }
    }

    /// Returns whether a database has been neither flushed nor swapped since the moment.
    pub(in crate::store) fn has_same_keys(&self, shard: &Shard, db: u8) -> bool {
        self.tags.of(db) == shard.tags.of(db)
    }

    /// Passes an entry in the walk. Returns its key, if that is still as it was at the moment.
    pub(in crate::store) fn pass<'s>(
        &mut self,
        shard: &'s Shard,
        handle: u32,
        budget: &Budget,
    ) -> Option<Former<'s>> {
        let has_changed = !self.changed.is_empty() && self.changed.remove(&shard.tagged(handle));
        if has_changed { None } else { self.former(shard, handle, budget) }
    }

    /// Returns the key of an entry that has not changed, unless it had expired or was flushed at the moment.
    fn former<'s>(&self, shard: &'s Shard, handle: u32, budget: &Budget) -> Option<Former<'s>> {
        let db = self.tags.db(shard.entries.meta(handle).tag())?;
        shard.is_live(handle, self.now).then(|| Former {
            db,
            name: match shard.entries.long_key(handle) {
                Some(key) => Str::Shared(key),
                None => Str::Slice(shard.entries.key(handle)),
            },
            view: shard.outline(handle, self.now, budget),
            now: self.now,
        })
    }
}

impl Shard {
    /// Tells the moments what happens to an entry. Its value must be intact.
    #[inline(always)]
    pub(in crate::store) fn tell_moments(
        &mut self,
        event: Event,
        (hash, handle): (u64, u32),
        budget: &Budget,
    ) {
        if !self.followers.moments.is_empty() {
            self.tell_each_moment(event, hash, handle, budget);
        }
    }

    #[cold]
    fn tell_each_moment(&mut self, event: Event, hash: u64, handle: u32, budget: &Budget) {
        let mut all = std::mem::take(&mut self.followers.moments);
        let (slot, position) = place(&self.parts.hasher, hash, self.entries.key(handle));
        for moment in all.iter_mut().filter(|it| position >= it.cursor && it.slots.has(slot)) {
            let key = self.tagged(handle);
            let is_first_change = match event {
                Event::WasCreated => {
                    moment.changed.insert(key);
                    false
                }
                Event::WillChange => moment.changed.insert(key),
                Event::WillBeRemoved => !moment.changed.remove(&key),
            };
            if is_first_change && let Some(former) = moment.former(self, handle, budget) {
                let pause = moment.preserver.preserve(former);
                self.followers.journal.pause = self.followers.journal.pause.max(pause);
            }
        }
        self.followers.moments = all;
    }

    /// Tells the moments that all entries are about to be dropped at once.
    pub(super) fn end_moments(&mut self) {
        if self.index.len() > 0 {
            self.followers.moments.drain(..).for_each(|moment| moment.preserver.lose_keys());
        }
    }

    fn tagged(&self, handle: u32) -> Tagged {
        let mut tagged = Tagged::from(&[self.entries.meta(handle).tag()]);
        tagged.extend_from_slice_copy(self.entries.key(handle));
        tagged
    }
}
