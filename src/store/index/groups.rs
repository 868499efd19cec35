//! The tables of an index by hash slot: one for each slot of the shard, with a number of buckets of its own. So a slot
//! with a million keys is as fast as a whole index, and one without keys takes 40 bytes.
//!
//! The buckets of all tables are in a common store. A table lists their names, which takes 4 bytes per bucket, a third
//! of a byte per key. Large tables get their buckets by the run, and list only the first one of each.
//!
//! Measured with two million keys: 0.4 bytes more per key than a single table if all slots have keys, 0.2 if a third of
//! them have. The alternative was a single table whose buckets are ordered by slot, as the lowest bits of a hash choose
//! the bucket. It takes no more memory if all slots have the same number of keys. But it has long chains if the node
//! owns a third of the slots (2 bytes more per key), and is unusable if most keys are in one slot.

use super::PER_RUN;
use super::buckets::Buckets;
use super::size::Size;
use crate::slot::SLOTS;
use crate::store::SHARDS;
use crate::store::pool::Pool;
use std::sync::Arc;

/// Number of groups: the slots of a shard.
pub(super) const GROUPS: usize = SLOTS / SHARDS;
/// Bits of a position that name the group.
pub(super) const GROUP_BITS: u32 = GROUPS.ilog2();
/// The other bits.
pub(in crate::store) const POSITION_IN_SLOT_BITS: u32 = u32::BITS - GROUP_BITS;
/// Number of buckets that a table lists one by one.
const LISTED: usize = if cfg!(any(test, fuzzing)) { 8 } else { 4096 };

/// The entries of one hash slot.
struct Group {
    /// The names of the buckets. After the first `LISTED` ones, each name stands for a run of buckets.
    names: Vec<u32>,
    size: Size,
    len: u32,
}

/// The tables of a shard.
pub(super) struct Groups {
    groups: [Group; GROUPS],
    /// The name of a bucket that stays empty: that of groups without buckets.
    empty: u32,
    /// Bit set of the groups that have entries.
    filled: [u64; GROUPS / 64],
    /// The memory of all lists of names, in bytes.
    listed: usize,
}

/// Returns the group of a hash. The lower bits of the slot choose the shard.
#[inline]
pub(super) fn group_of(hash: u64) -> usize {
    (hash >> (32 + SHARDS.ilog2())) as usize % GROUPS
}

/// Returns the first position of a slot.
pub(in crate::store) fn position_of(slot: u16) -> u32 {
    start_of(usize::from(slot) / SHARDS)
}

/// Returns the position of a key of a slot, given its position in a table of its own.
pub(in crate::store) fn position_in_slot(slot: u16, within: u32) -> u32 {
    position_of(slot) | within >> GROUP_BITS
}

/// Returns the slot at a position of a shard.
pub(in crate::store) fn slot_at(shard: usize, position: u32) -> u16 {
    (group_at(position) * SHARDS + shard) as u16
}

/// Returns the first position of a group.
pub(super) fn start_of(group: usize) -> u32 {
    (group as u32) << (32 - GROUP_BITS)
}

/// Returns the group of a position.
pub(super) fn group_at(position: u32) -> usize {
    (position >> (32 - GROUP_BITS)) as usize
}

impl Groups {
    pub(super) fn new(empty: u32) -> Box<Self> {
        let group = |_| Group { names: Vec::new(), size: Size::ONE, len: 0 };
        let groups = std::array::from_fn(group);
        Box::new(Groups { groups, empty, filled: [0; GROUPS / 64], listed: 0 })
    }

    /// Returns the memory of the tables that depends on their entries, without their buckets, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.listed
    }

    /// Returns the size of a table, and the number of its entries.
    pub(super) fn load(&self, group: usize) -> (Size, usize) {
        let Group { size, len, .. } = self.groups[group];
        (size, len as usize)
    }

    /// Returns the name of the bucket for a hash.
    #[inline]
    pub(super) fn home(&self, hash: u64) -> u32 {
        let group = &self.groups[group_of(hash)];
        self.name_in(group, group.size.number(hash as u32))
    }

    /// Returns the name of a bucket of a table.
    pub(super) fn name(&self, group: usize, number: u32) -> u32 {
        self.name_in(&self.groups[group], number)
    }

    #[inline]
    fn name_in(&self, group: &Group, number: u32) -> u32 {
        match (number as usize).checked_sub(LISTED) {
            None => group.names.get(number as usize).copied().unwrap_or(self.empty),
            Some(more) => group.names[LISTED + more / PER_RUN] + (more % PER_RUN) as u32,
        }
    }

    /// Counts a new entry. If it is the first one, the table gets a bucket.
    pub(super) fn enter(&mut self, group: usize, buckets: &mut Buckets, pool: &Arc<Pool>) {
        let Group { names, len, .. } = &mut self.groups[group];
        *len += 1;
        if names.is_empty() {
            self.filled[group / 64] |= 1 << (group % 64);
            self.push(group, buckets.take(pool));
        }
    }

    /// Notes that an entry was removed. With the last one, the table gives up its bucket.
    pub(super) fn leave(&mut self, group: usize, buckets: &mut Buckets) {
        let Group { names, len, .. } = &mut self.groups[group];
        *len -= 1;
        if *len == 0 {
            // Removals have merged all buckets but one.
            names.iter().for_each(|&name| buckets.free(name));
            self.listed -= names.capacity() * size_of::<u32>();
            *names = Vec::new();
            self.filled[group / 64] &= !(1 << (group % 64));
        }
    }

    /// Adds an empty bucket to a table.
    pub(super) fn grow(&mut self, group: usize, buckets: &mut Buckets, pool: &Arc<Pool>) {
        let number = self.groups[group].size.buckets;
        self.groups[group].size = Size::new(number + 1);
        match (number as usize).checked_sub(LISTED) {
            None => self.push(group, buckets.take(pool)),
            Some(more) if more.is_multiple_of(PER_RUN) => {
                self.push(group, buckets.take_run(pool));
            }
            Some(_) => {}
        }
    }

    /// Removes the last bucket of a table, which must be empty.
    pub(super) fn shrink(&mut self, group: usize, buckets: &mut Buckets) {
        let Group { names, size, .. } = &mut self.groups[group];
        let number = size.buckets - 1;
        *size = Size::new(number);
        let more = (number as usize).checked_sub(LISTED);
        if more.is_some_and(|more| !more.is_multiple_of(PER_RUN)) {
            return;
        }
        match (names.pop(), more) {
            (Some(name), None) => buckets.free(name),
            (Some(name), Some(_)) => buckets.free_run(name),
            (None, _) => {}
        }
        if names.capacity() > 2 * names.len() {
            let before = names.capacity();
            names.shrink_to(names.len() + names.len() / 8);
            self.listed -= (before - names.capacity()) * size_of::<u32>();
        }
    }

    /// Lists a bucket.
    fn push(&mut self, group: usize, name: u32) {
        let names = &mut self.groups[group].names;
        let before = names.capacity();
        if names.len() == before {
            // Doubling it would take as much memory again.
            names.reserve_exact(1 + before / 8);
        }
        names.push(name);
        self.listed += (names.capacity() - before) * size_of::<u32>();
    }

    /// Returns whether a table has its maximum number of buckets: positions within a group have fewer bits.
    pub(super) fn is_largest(size: Size) -> bool {
        size.buckets == 1 << (32 - GROUP_BITS)
    }

    /// Returns the first group from `group` on that has entries.
    pub(super) fn next_filled(&self, group: usize) -> Option<usize> {
        let mut words = self.filled.iter().enumerate().skip(group / 64);
        words.find_map(|(at, word)| {
            let word = if at == group / 64 { word & u64::MAX << (group % 64) } else { *word };
            (word != 0).then(|| at * 64 + word.trailing_zeros() as usize)
        })
    }
}
