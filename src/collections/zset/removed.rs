//! Ranges of members that were removed from a large sorted set, but not yet from its index.
//!
//! The tree removes a range at once, but the index takes 0.4 µs for each member. So a long range is removed from the
//! index in slices, and other clients are served in between. Until then the index has records of members that the tree
//! does not have. No member is both in the tree and among the removed ones, so its record can be identified even if
//! hashes are equal.

use super::super::buckets::Location;
use super::super::pack::allocated;
use super::super::shared;
use super::super::tree::Tree;
use super::big::{BigZset, Sorted, members, search};
use super::index::Index;
use std::ops::Range;

/// Members that are removed from the index at once, in about 0.1 ms.
const SLICE: usize = if cfg!(test) { 16 } else { 256 };

/// The ranges, each in order.
#[derive(Default)]
pub(super) struct Removed(Vec<Tree<Sorted>>);

impl Clone for Removed {
    fn clone(&self) -> Self {
        Removed(shared::copy(&self.0))
    }
}

impl Removed {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of bytes allocated on the heap.
    pub(super) fn heap_bytes(&self) -> usize {
        let own = allocated(self.0.capacity() * size_of::<Tree<Sorted>>());
        own + self.0.iter().map(Tree::heap_bytes).sum::<usize>()
    }

    /// Frees a part without looking at the index. Returns whether there is more.
    pub(super) fn free_slice(&mut self) -> bool {
        if self.0.last_mut().is_some_and(|last| !last.free_slice()) {
            self.0.pop();
        }
        !self.0.is_empty()
    }

    /// Returns the location in the index of a member with this score, which is in the set or among the removed ones.
    pub(super) fn location_of(&self, index: &Index, member: &[u8], score: f64) -> Option<Location> {
        // Otherwise, members with the same score all have records of the same kind.
        let named = if self.is_empty() { None } else { index.find_named(member) };
        named.map(|(location, _)| location).or_else(|| index.find_with_score(member, score))
    }

    /// Removes the members in a range of ranks of a tree from the index.
    fn remove_from_index(&self, index: &mut Index, tree: &Tree<Sorted>, ranks: Range<usize>) {
        for (member, score) in members(tree, ranks) {
            if let Some(location) = self.location_of(index, member, score) {
                index.remove(location);
            }
        }
    }
}

impl BigZset {
    /// Removes the members of a range of ranks. If they are many, [`BigZset::clean_up`] does the rest.
    pub(super) fn remove_range(&mut self, ranks: Range<usize>) {
        let ranks = ranks.start..ranks.end.min(self.len());
        if ranks.len() <= SLICE {
            self.removed.remove_from_index(&mut self.index, &self.tree, ranks.clone());
            return self.tree.remove_range(ranks);
        }
        self.removed.0.push(self.tree.cut(ranks));
    }

    /// Removes some of the removed members from the index, in about 0.1 ms. Returns whether there are more.
    pub(super) fn clean_up(&mut self) -> bool {
        let Some(last) = self.removed.0.last_mut() else { return false };
        let slice = last.cut(last.len().saturating_sub(SLICE)..last.len());
        self.removed.remove_from_index(&mut self.index, &slice, 0..slice.len());
        self.removed.0.pop_if(|last| last.is_empty());
        if self.removed.is_empty() {
            self.removed = Removed::default();
        }
        !self.removed.is_empty()
    }

    /// Removes the remains of a removed member that is about to be inserted again.
    pub(super) fn forget(&mut self, member: &[u8]) {
        let removed = &mut self.removed.0;
        let mut found = self.index.find_named(member);
        if found.is_none() {
            let is_removed =
                |score| removed.iter().any(|range| search(range, member, score).is_ok());
            found = self.index.find(member, is_removed);
        }
        let Some((location, score)) = found else { return };
        for range in removed {
            if let Ok(position) = search(range, member, score) {
                range.remove(&position);
                self.index.remove(location);
                return;
            }
        }
    }
}
