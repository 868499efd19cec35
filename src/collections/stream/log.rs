//! The entries of a stream.

use super::Id;
use super::block::{Block, Entry, Fields};
use super::runs::Runs;
use crate::collections::relocate::{Cursor, Relocate};

/// Maximum bytes of names and values in an entry, as in Redis.
const ENTRY_MAX: usize = 1 << 30;
/// The id that an entry is to get.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NewId {
    /// `*`: the current time.
    Now,
    /// `ms-*`: the next one of this time.
    At(u64),
    /// This one.
    Exactly(Id),
}

/// Why an entry was not added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotAdded {
    /// The greatest possible id has been used.
    Exhausted,
    /// The id is not greater than the last one.
    NotGreater,
    /// Names and values are longer than 1 GB together.
    TooLarge,
}

/// Why the last id was not set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotSet {
    /// The last id is less than that of a deleted entry.
    BelowDeleted,
    /// The last id is less than that of an existing entry.
    BelowEntry,
    /// The given number of entries ever added is less than the number of entries.
    FewerThanEntries,
}

/// When to begin a new block of entries. Trimming with `~` removes whole blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BlockLimits {
    /// Maximum number of entries; 0 for no limit.
    pub(crate) entries: usize,
    /// Maximum number of bytes; 0 for no limit.
    pub(crate) bytes: usize,
}

/// What trimming leaves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Keep {
    /// The last entries, up to this number.
    Last(u64),
    /// The entries from this id on.
    From(Id),
}

/// The entries of a stream, with counters that include deleted ones.
#[derive(Clone, Default)]
pub(crate) struct Log {
    /// The blocks by the id of their first entry. No block is empty.
    blocks: Runs<Id, Block>,
    len: usize,
    first: Id,
    last: Id,
    max_deleted: Id,
    added: i64,
    /// Memory of the blocks and of their map.
    heap: usize,
}

impl Log {
    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no entries.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the id of the first entry; 0-0 if there is none.
    pub(crate) fn first_id(&self) -> Id {
        self.first
    }

    /// Returns the last id that was used, even if its entry is deleted.
    pub(crate) fn last_id(&self) -> Id {
        self.last
    }

    /// Returns the greatest id that was deleted individually, not by trimming; 0-0 if there is none.
    pub(crate) fn max_deleted_id(&self) -> Id {
        self.max_deleted
    }

    /// Returns how many entries were ever added.
    pub(crate) fn added(&self) -> i64 {
        self.added
    }

    /// Returns the number of blocks: the keys of the radix tree, in Redis.
    pub(crate) fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// Returns the memory that the entries take.
    pub(super) fn heap_bytes(&self) -> usize {
        self.heap
    }

    /// Adds an entry and returns its id. `fields` are alternating names and values.
    pub(crate) fn add<'a>(
        &mut self,
        id: NewId,
        fields: impl Fields<'a>,
        now: u64,
        limits: BlockLimits,
    ) -> Result<Id, NotAdded> {
        let id = self.next_id(id, now)?;
        let size = fields.clone().map(<[u8]>::len).sum::<usize>();
        if size > ENTRY_MAX {
            return Err(NotAdded::TooLarge);
        }
        if !self.blocks.last().is_some_and(|(_, block)| block.has_room(id, size, limits)) {
            let block = Block::new(id, fields.clone());
            self.heap += block.heap_bytes();
            self.blocks.insert(id, block, &mut self.heap);
        }
        if let Some(block) = self.blocks.last_mut() {
            let before = block.heap_bytes();
            block.push(id, fields);
            self.heap = self.heap + block.heap_bytes() - before;
        }
        if self.len == 0 {
            self.first = id;
        }
        self.last = id;
        self.len += 1;
        self.added = self.added.saturating_add(1);
        Ok(id)
    }

    fn next_id(&self, id: NewId, now: u64) -> Result<Id, NotAdded> {
        let following = self.last.next().ok_or(NotAdded::Exhausted)?;
        let id = match id {
            NewId::Now if now <= self.last.ms => following,
            NewId::Now => Id::new(now, 0),
            // If this millisecond has no sequence number left, the id is refused below.
            NewId::At(ms) if ms == self.last.ms && following.ms == ms => following,
            NewId::At(ms) => Id::new(ms, 0),
            NewId::Exactly(id) => id,
        };
        if id > self.last { Ok(id) } else { Err(NotAdded::NotGreater) }
    }

    /// Returns the entries from `start` to `end`, both included.
    pub(crate) fn range(&self, start: Id, end: Id) -> impl Iterator<Item = Entry<'_>> + Clone {
        let blocks = self.blocks.since(start);
        let entries = blocks.flat_map(move |(first, block)| block.entries(*first, start));
        entries.take_while(move |entry| entry.id <= end)
    }

    /// Returns the entries from `end` down to `start`, both included.
    pub(crate) fn range_back(&self, start: Id, end: Id) -> impl Iterator<Item = Entry<'_>> + Clone {
        self.blocks.back_from(end).take_while(move |(_, block)| block.last() >= start).flat_map(
            move |(first, block)| {
                // Entries can only be decoded forwards.
                let entries = block.entries(*first, start).take_while(|entry| entry.id <= end);
                entries.collect::<Vec<_>>().into_iter().rev()
            },
        )
    }

    /// Returns the entry with this id.
    pub(crate) fn get(&self, id: Id) -> Option<Entry<'_>> {
        self.range(id, id).next()
    }

    /// Deletes an entry. Returns whether it existed.
    pub(crate) fn delete(&mut self, id: Id) -> bool {
        let Some((first, block)) = self.blocks.floor_mut(id) else { return false };
        let before = block.heap_bytes();
        if !block.delete(first, id) {
            return false;
        }
        self.heap = self.heap + block.heap_bytes() - before;
        if block.live() == 0 {
            self.remove_block(first);
        }
        self.len -= 1;
        self.max_deleted = self.max_deleted.max(id);
        if id == self.first {
            self.find_first();
        }
        true
    }

    /// Deletes entries from the front. With `about`, deletes only whole blocks, of at most this many entries in total;
    /// 0 for no limit. Returns the deleted entries: their number, and what is to be freed.
    pub(crate) fn trim(&mut self, keep: Keep, about: Option<u64>) -> Self {
        let mut trimmed = self.cut_blocks(keep, about);
        while about.is_none()
            && let Some((first, block)) = self.blocks.first_mut()
        {
            let mut excess = match keep {
                Keep::Last(len) => {
                    self.len.saturating_sub(usize::try_from(len).unwrap_or(usize::MAX))
                }
                Keep::From(_) => block.live(),
            };
            let heap = block.heap_bytes();
            let deleted = block.trim(first, |id| {
                let should_remove = excess > 0 && !matches!(keep, Keep::From(from) if id >= from);
                excess -= usize::from(should_remove);
                should_remove
            });
            self.heap = self.heap + block.heap_bytes() - heap;
            self.len -= deleted;
            trimmed.len += deleted;
            if block.live() > 0 {
                break;
            }
            // Only deleted entries are left in it.
            self.remove_block(first);
        }
        if trimmed.len > 0 {
            self.find_first();
        }
        trimmed
    }

    /// Trims entry by entry, in the blocks that begin at `end` or before, and skips those for which `goes` returns
    /// false. Stops before a block that might bring their number above the limit in `about`. Returns that number.
    pub(super) fn trim_if(
        &mut self,
        keep: Keep,
        about: Option<u64>,
        end: Id,
        mut goes: impl FnMut(Id) -> bool,
    ) -> usize {
        let is_excess = |id: Id, len: usize| match keep {
            Keep::Last(kept) => len as u64 > kept,
            Keep::From(from) => id < from,
        };
        let (before, mut next) = (self.len, self.blocks.iter().next().map(|(first, _)| *first));
        while let Some(first) = next.filter(|&first| first <= end && is_excess(first, self.len)) {
            next = self.blocks.since(first).map(|(id, _)| *id).find(|id| *id > first);
            let Some(block) = self.blocks.get_mut(first) else { break };
            if (before - self.len + block.live()) as u64 > most(about) {
                break;
            }
            let (heap, mut len) = (block.heap_bytes(), self.len);
            self.len -= block.delete_if(first, |id| {
                let is_deleted = is_excess(id, len) && goes(id);
                len -= usize::from(is_deleted);
                is_deleted
            });
            self.heap = self.heap + block.heap_bytes() - heap;
            if block.live() == 0 {
                self.remove_block(first);
            }
        }
        if self.len < before {
            self.find_first();
        }
        before - self.len
    }

    /// Returns the first blocks as long as trimming deletes all of their entries.
    pub(super) fn excess_blocks(
        &self,
        keep: Keep,
        about: Option<u64>,
    ) -> impl Iterator<Item = &(Id, Block)> {
        let mut entries = 0;
        self.blocks.iter().take_while(move |(_, block)| {
            entries += block.live();
            let is_excess = match keep {
                Keep::Last(len) => (self.len - entries) as u64 >= len,
                Keep::From(id) => block.last() < id,
            };
            is_excess && entries as u64 <= most(about)
        })
    }

    /// Removes these blocks.
    fn cut_blocks(&mut self, keep: Keep, about: Option<u64>) -> Self {
        let (mut count, mut entries) = (0, 0);
        for (_, block) in self.excess_blocks(keep, about) {
            (count, entries) = (count + 1, entries + block.live());
        }
        if count == 0 {
            return Log::default();
        }
        let mut cut =
            Log { blocks: self.blocks.cut_front(count, &mut self.heap), ..Log::default() };
        cut.len = entries;
        cut.heap = cut.count_heap();
        self.len -= entries;
        self.heap -= cut.heap - cut.blocks.heap_bytes();
        cut
    }

    fn remove_block(&mut self, first: Id) {
        if let Some(block) = self.blocks.remove(first, &mut self.heap) {
            self.heap -= block.heap_bytes();
        }
    }

    fn find_first(&mut self) {
        let first = self.range(Id::ZERO, Id::MAX).next().map(|entry| entry.id);
        self.first = first.unwrap_or_default();
    }

    /// Implements XSETID: sets the last id, and the other values if given.
    pub(crate) fn set_last(
        &mut self,
        id: Id,
        added: Option<i64>,
        max_deleted: Option<Id>,
    ) -> Result<(), NotSet> {
        if id < self.max_deleted {
            return Err(NotSet::BelowDeleted);
        }
        if self.range_back(Id::ZERO, Id::MAX).next().is_some_and(|entry| entry.id > id) {
            return Err(NotSet::BelowEntry);
        }
        if self.len > 0 && added.is_some_and(|added| (self.len as i64) > added) {
            return Err(NotSet::FewerThanEntries);
        }
        self.last = id;
        self.added = added.unwrap_or(self.added);
        self.max_deleted = max_deleted.unwrap_or(self.max_deleted);
        Ok(())
    }

    /// Returns how many entries had been added up to the one with this id, if that is known.
    pub(crate) fn added_until(&self, id: Id) -> Option<i64> {
        if self.added == 0 {
            return Some(0);
        }
        if id == self.last || (self.len == 0 && id < self.last) {
            return Some(self.added);
        }
        // Whether there are no gaps between the entries: only the first ones were deleted, or none.
        let complete = self.max_deleted < self.first || self.max_deleted == Id::ZERO;
        let before = self.added.wrapping_sub(self.len as i64);
        match id.cmp(&self.first) {
            _ if id > self.last || !complete => None,
            std::cmp::Ordering::Less => Some(before),
            std::cmp::Ordering::Equal => Some(before.wrapping_add(1)),
            std::cmp::Ordering::Greater => None,
        }
    }

    /// Returns whether an entry from `id` on was deleted individually, so that entries from there on cannot be counted.
    pub(super) fn has_gap_since(&self, id: Id) -> bool {
        let deleted = self.max_deleted;
        self.len > 0 && deleted != Id::ZERO && deleted >= self.first && deleted >= id
    }

    /// Frees entries from the end, in `budget` blocks or slightly more. Returns whether there are others.
    pub(super) fn free_slice(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 {
            let Some(run) = self.blocks.pop_run(&mut self.heap) else { break };
            *budget = budget.saturating_sub(run.len());
            for (_, block) in run.iter() {
                self.heap -= block.heap_bytes();
                self.len -= block.live();
            }
        }
        !self.blocks.is_empty()
    }

    /// Returns the memory that the entries take, counted block by block.
    pub(super) fn count_heap(&self) -> usize {
        let blocks = self.blocks.iter().map(|(_, block)| block.heap_bytes());
        self.blocks.heap_bytes() + blocks.sum::<usize>()
    }
}

/// Returns how many entries trimming may delete: see [`Log::trim`].
fn most(about: Option<u64>) -> u64 {
    about.filter(|&most| most > 0).unwrap_or(u64::MAX)
}

impl Relocate for Log {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.blocks.relocate(cursor);
    }
}
