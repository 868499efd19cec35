//! Streams: entries ordered by id, and groups of consumers that share them.
//!
//! Entries are stored consecutively in blocks of bytes (`stream/block.rs`), and the blocks in a sorted map
//! (`stream/runs.rs`). An entry consists of the difference to the previous id and its values; the names of fields are
//! stored once per block. Deleted entries are marked, and a half-deleted block is rewritten.
//!
//! A group has its pending entries in a map of the same kind, and each consumer the ids of its own.

mod block;
mod deliveries;
mod delivery;
mod group;
mod id;
mod log;
mod names;
mod runs;
#[cfg(test)]
mod tests;
mod value;
mod varint;

use super::pack::allocated;
use crate::collections::relocate::{Cursor, Relocate};
pub(crate) use block::Entry;
pub(crate) use delivery::{Claim, GroupMut};
use group::Group;
pub(crate) use group::Reclaimed;
pub(crate) use group::{ConsumerInfo, GroupRef, Pending};
pub(crate) use id::Id;
pub(crate) use log::{BlockLimits, Keep, Log, NewId, NotAdded, NotSet};
use names::Names;

/// Maximum number of allocations that are freed at once.
const SLICE: usize = 1000;

/// How the deletion of an entry treats the groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum References {
    /// KEEPREF: it stays pending.
    #[default]
    Keep,
    /// DELREF: it ceases to be pending.
    Delete,
    /// ACKED: it is deleted only if all groups have read and acknowledged it.
    Respect,
}

/// A stream: its entries, and its groups.
#[derive(Clone, Default)]
pub(crate) struct Stream {
    /// The entries.
    pub(crate) log: Log,
    groups: Names<Group>,
    /// Memory of the groups.
    heap: usize,
    /// Whether a group may have entries of removed consumers to free.
    needs_cleanup: bool,
}

impl Stream {
    /// Returns a stream without entries.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Returns the number of bytes allocated on the heap, itself included.
    pub(crate) fn heap_bytes(&self) -> usize {
        allocated(size_of::<Self>()) + self.log.heap_bytes() + self.heap
    }

    /// Returns the groups in the order of their names.
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupRef<'_>> + Clone {
        self.groups.iter().map(|(name, group)| GroupRef { name, group, log: &self.log })
    }

    /// Returns the number of groups.
    pub(crate) fn groups_len(&self) -> usize {
        self.groups.len()
    }

    /// Returns whether a group has pending entries that are released. Earlier formats cannot express those.
    pub(crate) fn has_released(&self) -> bool {
        self.groups().any(|group| group.released_len() > 0)
    }

    /// Returns a reference to a group.
    pub(crate) fn group(&self, name: &[u8]) -> Option<GroupRef<'_>> {
        let (name, group) = self.groups.get(self.groups.find(name)?)?;
        Some(GroupRef { name, group, log: &self.log })
    }

    /// Returns a mutable reference to a group.
    pub(crate) fn group_mut(&mut self, name: &[u8]) -> Option<GroupMut<'_>> {
        self.numbered_group_mut(self.groups.find(name)?)
    }

    /// Returns the group at an index, in the order of their names.
    pub(crate) fn group_at(&self, index: usize) -> Option<GroupRef<'_>> {
        let (name, group) = self.groups.iter_from(index).next()?;
        Some(GroupRef { name, group, log: &self.log })
    }

    /// Returns the group with the last name.
    pub(crate) fn last_group(&self) -> Option<GroupRef<'_>> {
        self.group_at(self.groups.len().checked_sub(1)?)
    }

    /// Returns the group with the last name, mutable.
    pub(crate) fn last_group_mut(&mut self) -> Option<GroupMut<'_>> {
        self.numbered_group_mut(self.groups.last()?)
    }

    fn numbered_group_mut(&mut self, number: u64) -> Option<GroupMut<'_>> {
        let group = self.groups.get_mut(number)?;
        let (heap, needs_cleanup) = (&mut self.heap, &mut self.needs_cleanup);
        Some(GroupMut { group, log: &self.log, heap, needs_cleanup })
    }

    /// Returns whether [`Stream::clean_up`] has something to do.
    pub(crate) fn needs_cleanup(&self) -> bool {
        self.needs_cleanup
    }

    /// Returns the memory that [`Stream::clean_up`] still has to free, at least.
    pub(crate) fn garbage_bytes(&self) -> usize {
        self.groups.iter().map(|(_, group)| group.pending.garbage_bytes()).sum()
    }

    /// Frees some entries that were pending for removed consumers, in about 0.1 ms.
    pub(crate) fn clean_up(&mut self) {
        match self.groups.find_mut(|group| group.pending.needs_cleanup()) {
            Some(group) => group.pending.clean_up(&mut self.heap),
            None => self.needs_cleanup = false,
        }
    }

    /// Adds a group that has read all entries up to `last`; `read` is their number, if known. Returns whether the name
    /// was free.
    pub(crate) fn add_group(&mut self, name: &[u8], last: Id, read: Option<i64>) -> bool {
        self.groups.add(name, Group::new(last, read), &mut self.heap).is_some()
    }

    /// Deletes entries from the front, as [`Log::trim`] does. Returns how many, and what may take long to free.
    pub(crate) fn trim(&mut self, keep: Keep, about: Option<u64>) -> (usize, Option<Self>) {
        let log = self.log.trim(keep, about);
        // Trimming at each XADD removes a block at a time.
        let (len, is_long) = (log.len(), log.blocks() > 1);
        (len, is_long.then(|| Stream { log, ..Self::default() }))
    }

    /// Like [`Stream::trim`], with regard to the groups. Only with [`References::Keep`] does `about` mean whole blocks.
    pub(crate) fn trim_with(
        &mut self,
        keep: Keep,
        about: Option<u64>,
        references: References,
    ) -> (usize, Option<Self>) {
        let Stream { log, groups, heap, .. } = self;
        let deleted = match references {
            References::Keep => return self.trim(keep, about),
            References::Delete => log.trim_if(keep, about, Id::MAX, |id| {
                groups.for_each_mut(|group| _ = group.acknowledge(id, heap));
                true
            }),
            References::Respect => log.trim_if(keep, about, read_by_all(groups), |id| {
                !groups.all().any(|group| group.needs(id))
            }),
        };
        (deleted, None)
    }

    /// Returns the memory of the blocks that [`Stream::trim_with`] would remove for certain.
    pub(crate) fn trimmed_bytes(
        &self,
        keep: Keep,
        about: Option<u64>,
        references: References,
    ) -> usize {
        let respects = references == References::Respect;
        let end = if respects { read_by_all(&self.groups) } else { Id::MAX };
        let blocks = self.log.excess_blocks(keep, about).take_while(|(first, _)| *first <= end);
        let blocks = blocks.filter(|(first, block)| {
            !respects || !block.entries(*first, Id::ZERO).any(|entry| self.is_needed(entry.id))
        });
        blocks.map(|(_, block)| block.heap_bytes()).sum()
    }

    /// Returns whether a group has yet to read or to acknowledge an entry.
    pub(crate) fn is_needed(&self, id: Id) -> bool {
        self.groups.all().any(|group| group.needs(id))
    }

    /// Acknowledges an entry in all groups. Returns whether it was pending in any.
    pub(crate) fn acknowledge_everywhere(&mut self, id: Id) -> bool {
        let mut was_pending = false;
        self.groups.for_each_mut(|group| was_pending |= group.acknowledge(id, &mut self.heap));
        was_pending
    }

    /// Removes a group. Returns it in a stream of its own, since it may take long to free.
    pub(crate) fn remove_group(&mut self, name: &[u8]) -> Option<Self> {
        let group = self.groups.remove(name, &mut self.heap)?;
        let (mut removed, heap) = (Self::default(), group.heap_bytes());
        self.heap -= heap;
        removed.heap += heap;
        removed.groups.add(name, group, &mut removed.heap);
        Some(removed)
    }

    /// Frees a part of it. Returns whether there is more. The stream is unusable afterwards.
    pub(crate) fn free_slice(&mut self) -> bool {
        let mut budget = SLICE;
        self.log.free_slice(&mut budget)
            || self.groups.free_slice(
                &mut budget,
                &mut self.heap,
                Group::free_slice,
                Group::heap_bytes,
            )
    }
}

/// Returns the last id that every group has read.
fn read_by_all(groups: &Names<Group>) -> Id {
    groups.all().map(|group| group.last).min().unwrap_or(Id::MAX)
}

impl Relocate for Stream {
    fn relocate(&mut self, cursor: &mut Cursor) {
        cursor.all([&mut self.log, &mut self.groups]);
    }
}
