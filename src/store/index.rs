//! The index of a shard: it maps the hash of a key to the handle of its entry, by linear hashing (Litwin 1980) over
//! buckets of one cache line. One insert splits at most two buckets, so no operation ever waits for a rehash.
//!
//! ```text
//! 0                                    48                   60     64
//! | 12 handles of 4 bytes              | 12 tags of 1 byte  | next |
//! ```
//!
//! A tag is 8 bits of the hash that the bucket's number does not use: only one lookup in twenty visits a wrong entry. A
//! full bucket continues in an overflow bucket; in such a chain all but the last are full. With twelve entries per
//! bucket on average the index takes 8 bytes per entry.
//!
//! Scanning is by position in the *bit-reversed* hash space. A bucket holds the entries whose low hash bits equal its
//! number, which is one interval of that space however many buckets there are; an entry's position never changes. So a
//! scan in order of position visits every key that stays, even while the index grows and shrinks.
//!
//! # By hash slot
//!
//! On a member of a cluster, the index has one such table for each hash slot of the shard (`index/groups.rs`), and the
//! highest bits of a position name the slot. So a scan visits the keys of one slot after another, and can be limited to
//! some of them.

mod bucket;
mod buckets;
mod groups;
mod size;

pub(super) use groups::{POSITION_IN_SLOT_BITS, position_in_slot, position_of, slot_at};

use super::arena::NONE;
use super::pool::{Pool, RUN_BYTES, Run};
use crate::collections::prefetch::prefetch;
use bucket::{
    BUCKET_BYTES, Bucket, SLOTS, handle_at, handles, likely, matches, next, set, set_next, tag,
    tag_at,
};
use buckets::{Buckets, STORED};
use groups::{GROUP_BITS, Groups, group_at, group_of, start_of};
use size::Size;
use smallvec::SmallVec;
use std::sync::Arc;

const PER_RUN: usize = RUN_BYTES / BUCKET_BYTES;
/// Average number of entries per bucket. Measured: 12 instead of 9 saves 10 % of the memory and makes chains 20 %
/// longer; 12 instead of 10 makes a lookup 5 ns slower.
const LOAD: u64 = 12;
/// Below this average the last split is undone. It is far enough from `LOAD` that a table of stable size does not split
/// and merge in turns.
const LOAD_MIN: u64 = 5;
/// Maximum number of primary buckets.
const BUCKETS_MAX: u32 = STORED;

type Gathered = SmallVec<(u32, u8), 32>;

/// What the index needs to know about its entries.
pub(super) trait Hashes {
    /// Returns the lower half of the hash that the entry was inserted with.
    fn hash(&self, handle: u32) -> u32;
    /// Fetches what `hash` will need.
    fn prefetch(&self, handle: u32);
}

/// Handles by hash. The lower half of a hash chooses the bucket in a table; the upper half has the slot, if there is a
/// table for each.
pub(super) struct Index {
    pool: Arc<Pool>,
    /// The primary buckets of the only table, named by their numbers.
    primary: Vec<Run>,
    size: Size,
    /// The overflow buckets, and the primary ones of tables by slot.
    others: Buckets,
    /// The tables by slot, if the index has them.
    groups: Option<Box<Groups>>,
    len: usize,
}

impl Index {
    /// Creates an empty index. `by_slot` means that it has a table for each hash slot.
    pub(super) fn new(pool: Arc<Pool>, by_slot: bool) -> Self {
        let (mut primary, mut others) = (Vec::new(), Buckets::default());
        let groups = by_slot.then(|| Groups::new(others.take(&pool)));
        if !by_slot {
            let mut first = pool.take();
            first[..BUCKET_BYTES].fill(0);
            primary.push(first);
        }
        Index { pool, primary, size: Size::ONE, others, groups, len: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of entries of a slot of this shard, if there is a table for each slot.
    pub(super) fn len_of(&self, slot: u16) -> Option<usize> {
        let groups = self.groups.as_ref()?;
        Some(groups.load(group_of(u64::from(slot) << 32)).1)
    }

    /// Returns the size of all buckets, and of what is needed to find them, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let primary = match &self.groups {
            None => self.size.buckets as usize * BUCKET_BYTES,
            Some(groups) => groups.bytes(),
        };
        primary + self.others.bytes()
    }

    /// Returns the entry with this hash for which `is_it` returns true.
    #[inline(always)]
    pub(super) fn find(&self, hash: u64, mut is_it: impl FnMut(u32) -> bool) -> Option<u32> {
        let tag = tag(hash);
        let mut name = self.home(hash);
        loop {
            let bucket = self.bucket(name);
            for handle in matches(bucket, tag) {
                if handle != NONE && is_it(handle) {
                    return Some(handle);
                }
            }
            name = next(bucket)?;
        }
    }

    /// Adds an entry, which must not be in the index yet.
    pub(super) fn insert(&mut self, hash: u64, handle: u32, hashes: &impl Hashes) {
        let group = group_of(hash);
        for _ in 0..2 {
            let (size, len) = self.load(group);
            if len as u64 >= u64::from(size.buckets) * LOAD && !self.is_largest(size) {
                self.split(group, hashes);
            }
        }
        self.len += 1;
        if let Some(groups) = &mut self.groups {
            groups.enter(group, &mut self.others, &self.pool);
        }
        self.add(self.home(hash), handle, tag(hash));
    }

    /// Removes an entry.
    ///
    /// # Panics
    /// If it is not in the index, which is then corrupt.
    pub(super) fn remove(&mut self, hash: u64, handle: u32) {
        let home = self.home(hash);
        let (name, slot) = self.locate(home, handle);
        // The last entry of the chain fills the gap.
        let (mut last, mut before) = (name, None);
        while let Some(next) = next(self.bucket(last)) {
            before = Some(last);
            last = next;
        }
        // If the gap is in the last bucket itself, its predecessor in the chain is not known yet.
        if last == name && name != home {
            before = Some(self.before(home, name));
        }
        let from = (0..SLOTS).rev().find(|&slot| handle_at(self.bucket(last), slot) != NONE);
        if let Some(from) = from {
            let moved = handle_at(self.bucket(last), from);
            let moved_tag = tag_at(self.bucket(last), from);
            set(self.bucket_mut(name), slot, moved, moved_tag);
            set(self.bucket_mut(last), from, NONE, 0);
            if from == 0
                && let Some(before) = before
            {
                set_next(self.bucket_mut(before), 0);
                self.others.free(last);
            }
        }
        self.len -= 1;
        let group = group_of(hash);
        if let Some(groups) = &mut self.groups {
            groups.leave(group, &mut self.others);
        }
        for _ in 0..2 {
            let (size, len) = self.load(group);
            if (len as u64) < u64::from(size.buckets) * LOAD_MIN && size.buckets > 1 {
                self.merge(group);
            }
        }
    }

    /// Replaces the handle of an entry that has moved.
    ///
    /// # Panics
    /// As `remove`.
    pub(super) fn replace(&mut self, hash: u64, old: u32, new: u32) {
        let (name, slot) = self.locate(self.home(hash), old);
        set(self.bucket_mut(name), slot, new, tag(hash));
    }

    /// Prefetches the bucket of a hash.
    #[inline(always)]
    pub(super) fn prefetch(&self, hash: u64) {
        prefetch(self.bucket(self.home(hash)));
    }

    /// Prefetches the first overflow bucket of a hash. Returns whether there is one.
    pub(super) fn prefetch_overflow(&self, hash: u64) -> bool {
        let next = next(self.bucket(self.home(hash)));
        next.inspect(|&next| prefetch(self.bucket(next))).is_some()
    }

    /// Returns an entry of the first bucket that probably has this hash, by its tag.
    #[inline(always)]
    pub(super) fn likely(&self, hash: u64) -> Option<u32> {
        likely(self.bucket(self.home(hash)), tag(hash))
    }

    /// Returns such an entry of the second bucket.
    pub(super) fn likely_in_overflow(&self, hash: u64) -> Option<u32> {
        next(self.bucket(self.home(hash))).and_then(|next| likely(self.bucket(next), tag(hash)))
    }

    /// Visits the entries of the bucket at `position`, except those before it. Returns the position where the scan
    /// continues, or `None` at the end.
    pub(super) fn scan(
        &self,
        position: u32,
        hashes: &impl Hashes,
        mut visit: impl FnMut(u32),
    ) -> Option<u32> {
        let (group, within) = self.split_position(position);
        let (number, bucket) = self.load(group).0.at(within);
        self.visit(self.name(group, number), |handle| {
            // A scan is in the middle of a bucket only if it got there before two were merged.
            let all = bucket.start == u64::from(within);
            if all || hashes.hash(handle).reverse_bits() >= within {
                visit(handle);
            }
        });
        let next = u32::try_from(bucket.end).ok();
        let Some(groups) = &self.groups else { return next };
        match next {
            Some(next) => Some(start_of(group) | next >> GROUP_BITS),
            None => groups.next_filled(group + 1).map(start_of),
        }
    }

    /// Returns the position of the entry with this hash.
    pub(super) fn position(&self, hash: u64) -> u32 {
        let within = (hash as u32).reverse_bits();
        match self.groups {
            None => within,
            Some(_) => start_of(group_of(hash)) | within >> GROUP_BITS,
        }
    }

    /// Prefetches the bucket at a position.
    pub(super) fn prefetch_at(&self, position: u32) {
        let (group, within) = self.split_position(position);
        let number = self.load(group).0.number(within.reverse_bits());
        prefetch(self.bucket(self.name(group, number)));
    }

    /// Visits the entries of one bucket, which `number` chooses below a bound. All entries are equally likely.
    pub(super) fn visit_random(
        &self,
        mut number: impl FnMut(u32) -> u32,
        mut visit: impl FnMut(u32),
    ) {
        match &self.groups {
            None => self.visit(number(self.size.buckets), visit),
            Some(_) => {
                self.others.random(number).into_iter().flat_map(handles).for_each(&mut visit)
            }
        }
    }

    /// Visits all entries, in no order.
    #[cfg(any(test, fuzzing))]
    pub(super) fn visit_all(&self, mut visit: impl FnMut(u32)) {
        let groups = if self.groups.is_some() { groups::GROUPS } else { 1 };
        for group in 0..groups {
            let numbers = 0..self.load(group).0.buckets;
            numbers.for_each(|number| self.visit(self.name(group, number), &mut visit));
        }
    }

    fn visit(&self, name: u32, mut visit: impl FnMut(u32)) {
        let mut at = Some(name);
        while let Some(name) = at {
            let bucket = self.bucket(name);
            handles(bucket).for_each(&mut visit);
            at = next(bucket);
        }
    }

    /// Returns the group of a position, and the position in its table.
    fn split_position(&self, position: u32) -> (usize, u32) {
        match self.groups {
            None => (0, position),
            Some(_) => (group_at(position), position << GROUP_BITS),
        }
    }

    /// Returns the size of a table, and the number of its entries.
    #[inline]
    fn load(&self, group: usize) -> (Size, usize) {
        match &self.groups {
            None => (self.size, self.len),
            Some(groups) => groups.load(group),
        }
    }

    fn is_largest(&self, size: Size) -> bool {
        match self.groups {
            None => size.buckets == BUCKETS_MAX,
            Some(_) => Groups::is_largest(size),
        }
    }

    /// Returns the name of the first bucket for a hash.
    #[inline]
    fn home(&self, hash: u64) -> u32 {
        match &self.groups {
            None => self.size.number(hash as u32),
            Some(groups) => groups.home(hash),
        }
    }

    /// Returns the name of a primary bucket.
    fn name(&self, group: usize, number: u32) -> u32 {
        match &self.groups {
            None => number,
            Some(groups) => groups.name(group, number),
        }
    }

    #[inline]
    fn bucket(&self, name: u32) -> &Bucket {
        if name & STORED != 0 {
            return self.others.bucket(name);
        }
        let at = name as usize;
        &self.primary[at / PER_RUN].as_chunks().0[at % PER_RUN]
    }

    fn bucket_mut(&mut self, name: u32) -> &mut Bucket {
        if name & STORED != 0 {
            return self.others.bucket_mut(name);
        }
        let at = name as usize;
        &mut self.primary[at / PER_RUN].as_chunks_mut().0[at % PER_RUN]
    }

    /// Returns the bucket and the slot of an entry, given the first bucket of its chain.
    fn locate(&self, mut name: u32, handle: u32) -> (u32, usize) {
        loop {
            let bucket = self.bucket(name);
            if let Some(slot) = (0..SLOTS).find(|&slot| handle_at(bucket, slot) == handle) {
                return (name, slot);
            }
            #[allow(clippy::expect_used, reason = "an entry that is not in the index is a bug")]
            let next = next(bucket).expect("every entry is in the index");
            name = next;
        }
    }

    fn before(&self, mut name: u32, wanted: u32) -> u32 {
        while let Some(next) = next(self.bucket(name)).filter(|&next| next != wanted) {
            name = next;
        }
        name
    }

    /// Appends an entry to a chain.
    fn add(&mut self, mut name: u32, handle: u32, tag: u8) {
        while let Some(next) = next(self.bucket(name)) {
            name = next;
        }
        let free = (0..SLOTS).find(|&slot| handle_at(self.bucket(name), slot) == NONE);
        let slot = free.unwrap_or_else(|| {
            let new = self.others.take(&self.pool);
            set_next(self.bucket_mut(name), new);
            name = new;
            0
        });
        set(self.bucket_mut(name), slot, handle, tag);
    }

    /// Empties a chain, and frees its overflow buckets.
    fn gather(&mut self, first: u32) -> Gathered {
        let mut gathered = Gathered::new();
        let mut at = Some(first);
        while let Some(name) = at {
            let bucket = self.bucket(name);
            for slot in 0..SLOTS {
                let handle = handle_at(bucket, slot);
                if handle != NONE {
                    gathered.push((handle, tag_at(bucket, slot)));
                }
            }
            at = next(bucket);
            if name == first {
                self.bucket_mut(name).fill(0);
            } else {
                self.others.free(name);
            }
        }
        gathered
    }

    /// Splits the next bucket of a table in two.
    fn split(&mut self, group: usize, hashes: &impl Hashes) {
        let (before, _) = self.load(group);
        match &mut self.groups {
            None => {
                let new = before.buckets;
                if new as usize == self.primary.len() * PER_RUN {
                    self.primary.push(self.pool.take());
                }
                self.bucket_mut(new).fill(0);
                self.size = Size::new(new + 1);
            }
            Some(groups) => groups.grow(group, &mut self.others, &self.pool),
        }
        let gathered = self.gather(self.name(group, before.buckets - before.round));
        // Prefetch all entries first, so that their cache misses overlap.
        gathered.iter().for_each(|&(handle, _)| hashes.prefetch(handle));
        let (size, _) = self.load(group);
        for (handle, tag) in gathered {
            let number = size.number(hashes.hash(handle));
            self.add(self.name(group, number), handle, tag);
        }
    }

    /// Undoes the last split of a table.
    fn merge(&mut self, group: usize) {
        let (before, _) = self.load(group);
        let gathered = self.gather(self.name(group, before.buckets - 1));
        match &mut self.groups {
            None => {
                self.size = Size::new(before.buckets - 1);
                // One run is kept for a while: the table may grow again.
                if self.primary.len() > (self.size.buckets as usize).div_ceil(PER_RUN) + 1 {
                    self.primary.pop();
                }
            }
            Some(groups) => groups.shrink(group, &mut self.others),
        }
        let (size, _) = self.load(group);
        let into = self.name(group, size.buckets - size.round);
        for (handle, tag) in gathered {
            self.add(into, handle, tag);
        }
    }
}

#[cfg(test)]
mod tests;
