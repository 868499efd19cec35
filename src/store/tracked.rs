//! Which clients have read which keys, and are notified when these change (CLIENT TRACKING): an open-addressing table
//! with 14 bytes for each key and reader. It stores only hashes of keys, as the code that changes a key knows its name.
//!
//! The slots of a key are neighbours, which every search in that place must pass. So the readers of a key with many are
//! in a set of their own, and the key has a single slot.
//!
//! Every write asks whether its key is tracked, and most keys are not. A blocked Bloom filter (Putze, Sanders and Singler
//! 2007) of two bytes a slot says so for about 99 of 100 such keys, without a search.

use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// The two halves of a key's hash, the one that the shard uses first, and the reader; reader 0 marks a free slot.
type Slot = [u32; 3];

/// Minimum number of slots of a non-empty table.
const SLOTS_MIN: usize = 16;
/// Maximum number of slots of a key.
const FEW: usize = 8;
/// Stands for all readers of a key with more than that. Not the number of any reader.
const MANY: u32 = u32::MAX;
/// Approximate memory of such a key, and of each of its readers, in bytes.
const CROWD_BYTES: usize = 70;
const CROWD_READER_BYTES: usize = 13;
/// Approximate memory of the name of a key that did not exist, in addition to its length.
const ABSENT_BYTES: usize = 56;

/// The keys of a shard that are tracked.
#[derive(Default)]
pub(super) struct Tracked {
    slots: Vec<Slot>,
    /// For each slot, the bits that are in no [`mark`] of a key whose home it is. This way a test takes one instruction.
    filter: Vec<u16>,
    used: usize,
    /// The readers of keys with many, by the hash of the key, and their number.
    crowds: BTreeMap<u64, BTreeSet<u32>>,
    crowded: usize,
    keys: usize,
    /// The names of keys that did not exist when they were read, since no entry has them, and their length in total.
    absent: BTreeMap<u64, Box<[u8]>>,
    absent_bytes: usize,
    /// Where to look next for readers that have gone: a slot and, if the key has many readers, the first of them.
    next: (usize, u32),
}

fn halves(hash: u64) -> [u32; 2] {
    [hash as u32, (hash >> 32) as u32]
}

fn whole([low, high, _]: Slot) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

/// Returns the three bits of a key in the filter. The home slot depends on other bits of the hash.
#[inline]
fn mark(half: u32) -> u16 {
    /// Every other one of the first 512 numbers with three bits.
    static MARKS: [u16; 256] = {
        let (mut marks, mut found, mut bits) = ([0; 256], 0, 0u16);
        while found < 2 * marks.len() {
            if bits.count_ones() == 3 {
                marks[found / 2] = bits;
                found += 1;
            }
            bits += 1;
        }
        marks
    };
    MARKS[usize::from(half as u8)]
}

impl Tracked {
    /// Returns the number of tracked keys.
    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    /// Returns the total number of readers of all tracked keys.
    pub(super) fn readers(&self) -> usize {
        self.used - self.crowds.len() + self.crowded
    }

    /// Returns the memory that it takes at its usual load, in bytes. The table itself shrinks only now and then, so
    /// eviction would go on although it has freed enough.
    pub(super) fn bytes(&self) -> usize {
        self.used * (size_of::<Slot>() + size_of::<u16>()) * 5 / 3
            + self.crowds.len() * CROWD_BYTES
            + self.crowded * CROWD_READER_BYTES
            + self.absent_memory()
    }

    /// Returns the memory of the names of keys that did not exist, in bytes.
    pub(super) fn absent_memory(&self) -> usize {
        self.absent.len() * ABSENT_BYTES + self.absent_bytes
    }

    /// Records that a client has read a key; `absent` is its name if it does not exist.
    pub(super) fn add(&mut self, hash: u64, reader: u32, absent: Option<&[u8]>) {
        let listed = self.listed(hash);
        if listed.contains(&reader) {
            return;
        }
        if listed.is_empty() {
            self.keys += 1;
            if let Some(name) = absent {
                self.absent_bytes += name.len();
                self.absent.insert(hash, name.into());
            }
        }
        if listed.len() == FEW {
            listed.iter().for_each(|&other| self.unlist(hash, other));
            self.list(hash, MANY);
            self.crowded += listed.len();
            self.crowds.insert(hash, listed.into_iter().collect());
        }
        match self.crowds.get_mut(&hash) {
            Some(crowd) => self.crowded += usize::from(crowd.insert(reader)),
            None => self.list(hash, reader),
        }
    }

    /// Returns whether a key with this half of a hash may have readers, by the filter.
    #[inline]
    pub(super) fn may_have(&self, half: u32) -> bool {
        self.filter.get(self.home(half)).is_some_and(|unmarked| unmarked & mark(half) == 0)
    }

    /// Returns whether a key with this half of a hash has readers.
    #[inline]
    pub(super) fn has(&self, half: u32) -> bool {
        self.may_have(half) && self.positions(half).any(|at| self.slots[at][0] == half)
    }

    /// Calls `notify` for each reader of a key, and removes the readers for which it returns false.
    pub(super) fn notify(&mut self, hash: u64, mut notify: impl FnMut(u32) -> bool) {
        let listed = self.listed(hash);
        if listed.is_empty() {
            return;
        }
        let mut kept = 0;
        if let Some(crowd) = self.crowds.get_mut(&hash) {
            self.crowded -= crowd.len();
            crowd.retain(|&reader| notify(reader));
            kept = crowd.len();
            self.crowded += kept;
            self.disperse(hash);
        } else {
            for reader in listed {
                if notify(reader) {
                    kept += 1;
                } else {
                    self.unlist(hash, reader);
                }
            }
        }
        self.forget_name(hash);
        self.keys -= usize::from(kept == 0);
    }

    /// Looks at the next `most` readers, and removes those that have gone. Returns whether it has reached the end, after
    /// which it starts again.
    pub(super) fn remove_gone(&mut self, most: usize, is_gone: impl Fn(u32) -> bool) -> bool {
        for _ in 0..most {
            let (at, from) = self.next;
            let Some(&slot) = self.slots.get(at) else {
                self.next = (0, 0);
                return true;
            };
            let (hash, mut reader) = (whole(slot), slot[2]);
            if reader == MANY {
                let crowd = self.crowds.get(&hash);
                reader = crowd.and_then(|crowd| crowd.range(from..).next().copied()).unwrap_or(0);
            }
            let should_remove = reader != 0 && is_gone(reader);
            self.next = match slot[2] {
                MANY if reader != 0 => (at, reader + 1),
                // Another one may move to this slot.
                _ if should_remove => (at, 0),
                _ => (at + 1, 0),
            };
            if should_remove {
                self.remove(hash, reader);
            }
        }
        false
    }

    /// Releases memory if many slots are free.
    pub(super) fn shrink(&mut self) {
        let len = if self.used == 0 { 0 } else { SLOTS_MIN.max(self.used * 5 / 3) };
        if 2 * self.slots.len() > 3 * len {
            self.resize(len);
        }
    }

    /// Returns whether [`Tracked::remove_gone`] starts at the beginning.
    pub(super) fn is_at_start(&self) -> bool {
        self.next == (0, 0)
    }

    /// Returns the hash of a random key, and its name if it did not exist when it was read.
    pub(super) fn any(&self) -> Option<(u64, Option<Box<[u8]>>)> {
        let from = fastrand::usize(..self.slots.len().max(1));
        let mut used = self.slots[from.min(self.slots.len())..].iter().chain(&self.slots);
        let hash = whole(*used.find(|slot| slot[2] != 0)?);
        Some((hash, self.absent.get(&hash).cloned()))
    }

    /// Does the same for a random key that did not exist.
    pub(super) fn any_absent(&self) -> Option<(u64, Option<Box<[u8]>>)> {
        let (hash, name) = self.absent.range(fastrand::u64(..)..).chain(&self.absent).next()?;
        Some((*hash, Some(name.clone())))
    }

    /// Removes a reader that has gone.
    fn remove(&mut self, hash: u64, reader: u32) {
        if let Some(crowd) = self.crowds.get_mut(&hash) {
            self.crowded -= usize::from(crowd.remove(&reader));
            // If a few are left, they stay there: `remove_gone` might miss new slots.
            if crowd.is_empty() {
                self.crowds.remove(&hash);
                self.unlist(hash, MANY);
                // Another key may have moved to this slot.
                self.next.1 = 0;
            }
        } else {
            self.unlist(hash, reader);
        }
        if self.listed(hash).is_empty() {
            self.forget_name(hash);
            self.keys -= 1;
        }
    }

    /// Gives the readers of a key slots of their own if few are left.
    fn disperse(&mut self, hash: u64) {
        if self.crowds.get(&hash).is_some_and(|crowd| crowd.len() <= FEW / 2)
            && let Some(crowd) = self.crowds.remove(&hash)
        {
            self.crowded -= crowd.len();
            self.unlist(hash, MANY);
            crowd.into_iter().for_each(|reader| self.list(hash, reader));
        }
    }

    fn forget_name(&mut self, hash: u64) {
        if let Some(name) = self.absent.remove(&hash) {
            self.absent_bytes -= name.len();
        }
    }

    /// Returns the readers in the slots of a key; [`MANY`] stands for those in a set.
    fn listed(&self, hash: u64) -> SmallVec<u32, FEW> {
        let slots = self.positions(hash as u32).map(|at| self.slots[at]);
        slots.filter(|slot| slot[..2] == halves(hash)).map(|slot| slot[2]).collect()
    }

    /// Returns the home slot of a hash; entries go to the first free slot from there on.
    #[inline]
    fn home(&self, half: u32) -> usize {
        ((u64::from(half) * self.filter.len() as u64) >> 32) as usize
    }

    /// Returns the slots in use from the home of a hash up to the next free one.
    #[inline]
    fn positions(&self, half: u32) -> impl Iterator<Item = usize> {
        let home = self.home(half);
        let all = (home..self.slots.len()).chain(0..home);
        all.take_while(|&at| self.slots[at][2] != 0)
    }

    /// Adds a slot.
    fn list(&mut self, hash: u64, reader: u32) {
        // The load factor is at most 0.8, and 0.6 after growing.
        if 5 * (self.used + 1) > 4 * self.slots.len() {
            self.resize((self.slots.len() * 4 / 3).max(SLOTS_MIN));
        }
        let [low, high] = halves(hash);
        self.put([low, high, reader]);
        self.used += 1;
    }

    fn put(&mut self, slot: Slot) {
        let home = self.home(slot[0]);
        let mut all = (home..self.slots.len()).chain(0..home);
        if let Some(at) = all.find(|&at| self.slots[at][2] == 0) {
            self.slots[at] = slot;
            self.filter[home] &= !mark(slot[0]);
        }
    }

    fn resize(&mut self, len: usize) {
        self.next = (0, 0);
        self.filter = vec![u16::MAX; len];
        let old = std::mem::replace(&mut self.slots, vec![Slot::default(); len]);
        old.into_iter().filter(|slot| slot[2] != 0).for_each(|slot| self.put(slot));
    }

    /// Removes a slot.
    fn unlist(&mut self, hash: u64, reader: u32) {
        let [low, high] = halves(hash);
        let found = self.positions(low).find(|&at| self.slots[at] == [low, high, reader]);
        let Some(mut free) = found else { return };
        self.used -= 1;
        // Entries that were displaced by it move up.
        let len = self.slots.len();
        let mut at = free;
        loop {
            at = (at + 1) % len;
            if self.slots[at][2] == 0 {
                break;
            }
            let home = self.home(self.slots[at][0]);
            if (at + len - home) % len >= (at + len - free) % len {
                self.slots[free] = self.slots[at];
                if free == self.next.0 || free < self.next.0 && self.next.0 <= at {
                    // `remove_gone` must not miss it.
                    self.next = (free, 0);
                }
                free = at;
            }
        }
        self.slots[free] = Slot::default();
        // The marks of other keys may have the same bits.
        let home = self.home(low);
        let halves = self.positions(low).map(|at| self.slots[at][0]);
        let marks = halves.filter(|&half| self.home(half) == home).map(mark);
        self.filter[home] = !marks.fold(0, |marks, mark| marks | mark);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Random readers and changes, compared with a plain set. Some keys have many readers, at times.
    #[test]
    fn who_has_read_a_key_is_told_of_the_next_change() {
        let (mut tracked, mut model) = (Tracked::default(), BTreeSet::new());
        let mut random = fastrand::Rng::with_seed(7);
        let mut most = 0;
        for step in 0..50_000u32 {
            // Few low halves, so that many keys have the same.
            let hash = u64::from(random.u32(..20) << 27 | random.u32(..2))
                | u64::from(random.u32(..20)) << 32;
            let its = (hash, 0)..=(hash, 99);
            if step % 5000 == 4999 {
                // Every other time, all have gone.
                let is_gone = |reader| reader % 3 == 0 || step % 10_000 == 9999;
                while !tracked.remove_gone(7, is_gone) {}
                model.retain(|(_, reader)| !is_gone(*reader));
            } else if random.u32(..20) > 0 {
                // The first keys have more readers than the others.
                let reader = random.u32(1..if hash >> 32 < 5 { 40 } else { 7 });
                tracked.add(hash, reader, (step % 2 == 0).then_some(b"key"));
                model.insert((hash, reader));
            } else {
                let is_kept = |reader| reader % 8 == 4 || (reader > 10 && hash >> 32 == 0);
                let mut notified = Vec::new();
                let has_half = model.iter().any(|(other, _)| *other as u32 == hash as u32);
                assert_eq!(tracked.has(hash as u32), has_half);
                tracked.notify(hash, |reader| {
                    notified.push(reader);
                    is_kept(reader)
                });
                notified.sort_unstable();
                let want: Vec<u32> = model.range(its).map(|(_, reader)| *reader).collect();
                assert_eq!(notified, want);
                model.retain(|(other, reader)| *other != hash || is_kept(*reader));
                tracked.shrink();
            }
            assert_eq!(tracked.readers(), model.len());
            most = most.max(tracked.crowds.len());
            let crowded: usize = tracked.crowds.values().map(BTreeSet::len).sum();
            assert_eq!(tracked.crowded, crowded);
        }
        assert!(most > 10, "{most}");
        assert_eq!(
            tracked.keys(),
            model.iter().map(|(hash, _)| hash).collect::<BTreeSet<_>>().len()
        );
        while let Some((hash, _)) = tracked.any() {
            tracked.notify(hash, |_| false);
        }
        assert!((tracked.keys(), tracked.readers()) == (0, 0) && tracked.absent.is_empty());
        tracked.shrink();
        assert_eq!(tracked.bytes(), 0);
    }

    /// With slots only, this took seconds, and every search in that place looked at all of them.
    #[test]
    fn a_key_may_have_many_readers() {
        let mut tracked = Tracked::default();
        for reader in 1..=100_000 {
            tracked.add(7, reader, None);
        }
        assert!(tracked.slots.len() <= 2 * SLOTS_MIN && tracked.readers() == 100_000);
        assert!(tracked.bytes() <= 24 * 100_000);
        let mut notified = 0;
        tracked.notify(7, |_| {
            notified += 1;
            false
        });
        assert_eq!((notified, tracked.readers(), tracked.keys()), (100_000, 0, 0));
    }

    #[test]
    fn the_filter_rejects_most_keys_without_readers() {
        let (mut tracked, mut random) = (Tracked::default(), fastrand::Rng::with_seed(7));
        let hashes: Vec<u64> = (0..40_000).map(|_| random.u64(..)).collect();
        hashes.iter().for_each(|&hash| tracked.add(hash, 1, None));
        let passed = |tracked: &Tracked, hashes: &[u64]| {
            hashes.iter().filter(|&&hash| tracked.may_have(hash as u32)).count()
        };
        let others: Vec<u64> = (0..20_000).map(|_| random.u64(..)).collect();
        assert!(passed(&tracked, &others) < others.len() / 70);
        let (gone, kept) = hashes.split_at(20_000);
        gone.iter().for_each(|&hash| tracked.notify(hash, |_| false));
        assert!(passed(&tracked, gone) < gone.len() / 70);
        assert_eq!(passed(&tracked, kept), kept.len());
    }

    #[test]
    fn a_key_and_its_reader_take_24_bytes_at_most() {
        let mut tracked = Tracked::default();
        for number in 1..100_000u64 {
            let hash = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
            tracked.add(hash, 1, None);
            let bytes = tracked.bytes();
            assert!(number < 100 || bytes <= 24 * number as usize, "{number}: {bytes}");
        }
    }
}
