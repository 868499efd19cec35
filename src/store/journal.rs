//! Reports keys and their changes to the readers of the journal, in order, while their shard is locked.
//!
//! A removal is reported at once. Any other change stays open until the command has ended or explained it. If a value
//! was changed in place, the explanation is reported; otherwise, and if there is none, the value. A large value that
//! comes from another key is reported as *carried* to the readers that have that key.

pub(super) mod feed;
pub(super) mod horizon;

use super::DbSet;
use super::access::Outline;
use super::hash::{KeyHasher, slot_in};
use super::index::position_in_slot;
use super::partition::shard_index;
use crate::slot::{SlotSet, slot_of};
use smallvec::SmallVec;
use std::sync::Arc;
use std::time::Duration;

/// What is reported of a key.
#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    /// The walk has reached it. It may have expired.
    Found(&'a Outline<'a>),
    /// It was written.
    Written(&'a Outline<'a>),
    /// This command, executed at `now`, has changed its value. Without words, only its deadline has changed.
    Edited { view: &'a Outline<'a>, now: u64, words: &'a [&'a [u8]], is_replayed: bool },
    /// It was deleted or evicted, or has expired.
    Removed,
}

/// The key of a change.
#[derive(Clone, Copy)]
pub(crate) struct ChangedKey<'a> {
    pub(crate) db: u8,
    pub(crate) name: &'a [u8],
    pub(crate) shard: usize,
    /// The half of its hash that does not depend on its slot. 0 for a key that a walk has found.
    pub(crate) hash: u32,
}

impl<'a> ChangedKey<'a> {
    pub(super) fn new(db: u8, name: &'a [u8], hash: u64) -> Self {
        ChangedKey { db, name, shard: shard_index(hash), hash: hash as u32 }
    }
}

/// A key that has got the value and the deadline of another.
#[derive(Clone, Copy)]
pub(crate) struct Carried<'a> {
    pub(crate) source: ChangedKey<'a>,
    pub(crate) target: ChangedKey<'a>,
    pub(crate) view: &'a Outline<'a>,
    /// Otherwise, the removal of the source is reported next.
    pub(crate) keeps_source: bool,
}

/// A reader of the journal, as the store sees it.
pub(crate) trait Recorder: Send + Sync {
    /// Records a key. Returns how long its writer should pause, so that the reader can catch up.
    ///
    /// All readers of a change get the same `encoded`, which is empty at first. The first one may leave its record
    /// there, so that the others only copy it.
    fn key(&self, key: ChangedKey<'_>, change: Change<'_>, encoded: &mut Vec<u8>) -> Duration;
    /// Keeps all records so far ahead of later ones. Otherwise, only those of one shard keep their order.
    fn barrier(&self) {}

    /// Returns whether it may know keys that the walk has not reached, and so must hear of their removal too.
    fn reads_ahead(&self) -> bool {
        false
    }

    /// Returns whether it records uses of keys.
    fn wants_uses(&self) -> bool {
        false
    }

    /// Records that a key was used, with its counter if the policy has one. Such a record may be dropped.
    fn used(&self, _key: ChangedKey<'_>, _frequency: Option<u8>) {}

    /// Returns whether it takes [`Recorder::carried`] in place of a value.
    fn takes_carried(&self) -> bool {
        false
    }

    fn carried(&self, _carried: Carried<'_>) {}

    /// Records that a database, or each one, is flushed.
    fn flush(&self, db: Option<u8>);

    /// Records that two databases are swapped.
    fn swap(&self, a: u8, b: u8);
}

/// How much of a key has changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extent {
    Deadline,
    InPlace,
    Whole,
}

/// A change that has not been reported yet.
pub(super) struct Open {
    pub(super) hash: u64,
    pub(super) db: u8,
    pub(super) key: SmallVec<u8, 48>,
    pub(super) extent: Extent,
}

/// A reader's position in a shard.
pub(super) struct Tap {
    pub(super) recorder: Arc<dyn Recorder>,
    pub(super) slots: Arc<SlotSet>,
    /// The databases that the walk visits, as a bit set. Their keys from the cursor on are not reported yet.
    pub(super) filling: DbSet,
    /// The position of the walk; `None` at its end.
    pub(super) cursor: Option<u32>,
    /// The hash of a key whose change the reader must not get now, since that change is part of a [`Carried`].
    pub(super) muted: Option<u64>,
}

/// Returns the slot of a key, and its position in a walk through its shard.
#[inline]
pub(super) fn place(hasher: &KeyHasher, hash: u64, key: &[u8]) -> (u16, u32) {
    let position = (hash as u32).reverse_bits();
    match hasher.is_by_slot() {
        true => (slot_in(hash), position_in_slot(slot_in(hash), position)),
        false => (slot_of(key), position),
    }
}

impl Tap {
    pub(super) fn covers(&self, hasher: &KeyHasher, hash: u64, db: u8, key: &[u8]) -> bool {
        let (slot, position) = place(hasher, hash, key);
        let is_behind = self.cursor.is_none_or(|cursor| position < cursor);
        self.slots.has(slot)
            && (is_behind || self.filling >> db & 1 == 0)
            && self.muted != Some(hash)
    }
}

/// The readers of a shard.
#[derive(Default)]
pub(super) struct Taps {
    pub(super) taps: Vec<Tap>,
    pub(super) open: Vec<Open>,
    /// The longest pause that they have asked of the current command.
    pub(super) pause: Duration,
    /// See [`Recorder::key`].
    pub(super) encoded: Vec<u8>,
}

impl Taps {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.taps.is_empty()
    }

    pub(super) fn recorders(&self) -> impl Iterator<Item = &dyn Recorder> {
        self.taps.iter().map(|tap| &*tap.recorder)
    }

    /// Notes a change of a key; `None` for its removal.
    #[cold]
    pub(super) fn note(
        &mut self,
        hasher: &KeyHasher,
        (hash, db, key): (u64, Option<u8>, &[u8]),
        extent: Option<Extent>,
    ) {
        let Some(db) = db else { return };
        self.encoded.clear();
        let is_told = |tap: &&Tap| {
            tap.covers(hasher, hash, db, key) || extent.is_none() && tap.recorder.reads_ahead()
        };
        for tap in self.taps.iter().filter(is_told) {
            match extent {
                Some(extent) => return self.open.push(Open { hash, db, key: key.into(), extent }),
                None => {
                    let key = ChangedKey::new(db, key, hash);
                    let pause = tap.recorder.key(key, Change::Removed, &mut self.encoded);
                    self.pause = self.pause.max(pause);
                }
            }
        }
    }

    /// Corrects the change that was just noted: the entry was written anew, but with most of its content.
    #[inline]
    pub(super) fn narrow(&mut self, hash: u64, db: impl FnOnce() -> Option<u8>, extent: Extent) {
        if let Some(last) = self.open.last_mut()
            && (last.hash, Some(last.db)) == (hash, db())
        {
            last.extent = extent;
        }
    }
}
