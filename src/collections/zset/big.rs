//! A large sorted set: a tree of the members in order, and an index from members to scores.
//!
//! The index stores hashes instead of members, and the tree tells whether a record matches a member. So each member is
//! in memory once. A scan needs the reverse, from a record to its member, and checks all members with its score. If
//! more than [`TIES_MAX`] have the same score, the index therefore stores these members themselves.
//!
//! A range of members is removed from the tree at once, however long it is. Removing them from the index as well would
//! take too long, so their records stay there for a while: see `zset/removed.rs`.

use super::super::buckets::Location;
use super::super::pack::allocated;
use super::super::tree::{Layout, Position, Tree};
use super::index::{Index, Name};
use super::record::{self, Encoded};
use super::removed::Removed;
use crate::collections::End;
use crate::collections::relocate::{Cursor, Relocate};
use std::cmp::Ordering;
use std::ops::Range;

/// Maximum number of members with the same score that the index stores as hashes.
const TIES_MAX: usize = 32;
/// The layout of members in the pages of the tree.
pub(super) struct Sorted;

impl Layout for Sorted {
    type Key = (u64, u64);
    type Record<'a> = (&'a [u8], f64);
    /// With its reference count, a full node just fits a size class of the allocator.
    const FAN: usize = 31;

    #[inline]
    fn len(bytes: &[u8]) -> usize {
        record::first(bytes).map_or(bytes.len(), |(.., rest)| bytes.len() - rest.len())
    }

    #[inline]
    fn key(bytes: &[u8]) -> Self::Key {
        record::first(bytes).map_or((0, 0), |(member, score, _)| record::key(member, score))
    }

    fn skip(bytes: &[u8], most: usize) -> (usize, usize) {
        record::skip(bytes, most, |_| true)
    }

    /// Skips lower scores only: [`BigZset::insert_in_tree`] has to see the members with an equal one.
    #[inline]
    fn skip_lower(bytes: &[u8], (order, _): Self::Key) -> (usize, usize) {
        record::skip(bytes, usize::MAX, |score| record::order(score) < order)
    }

    fn size((member, score): Self::Record<'_>) -> usize {
        record::size(member, &Encoded::new(score))
    }

    fn insert(page: &mut Vec<u8>, at: usize, (member, score): Self::Record<'_>) {
        record::insert(page, at, member, &Encoded::new(score));
    }
}

/// A member that was found, with its location in the index and, if known, its position in the tree.
#[derive(Clone, Copy)]
pub(super) struct Found {
    location: Location,
    pub(super) score: f64,
    position: Option<Position>,
}

/// How the index stores the members with one score: all in the same way.
#[derive(PartialEq)]
enum Ties {
    /// As hashes.
    Few,
    /// As members.
    Many,
    /// As hashes, but there are now too many of them; holds their ranks.
    TooMany(Range<usize>),
}

/// A large sorted set.
#[derive(Clone)]
pub(crate) struct BigZset {
    pub(super) tree: Tree<Sorted>,
    pub(super) index: Index,
    /// Members that were removed from the tree, but not yet from the index.
    pub(super) removed: Removed,
    /// Whether more than [`TIES_MAX`] members ever had the same score. If not, the index has only hashes.
    had_many_ties: bool,
}

impl BigZset {
    pub(super) fn new() -> Self {
        BigZset {
            tree: Tree::default(),
            index: Index::new(),
            removed: Removed::default(),
            had_many_ties: false,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.tree.len()
    }

    /// Returns the number of bytes allocated on the heap, itself and removed members included.
    pub(crate) fn heap_bytes(&self) -> usize {
        let live = self.tree.heap_bytes() + self.index.heap_bytes();
        allocated(size_of::<Self>()) + live + self.removed.heap_bytes()
    }

    /// Frees a part, in 0.1 ms at most. Returns whether there is more. The set is unusable afterwards.
    pub(crate) fn free_slice(&mut self) -> bool {
        self.index.free_slice() || self.tree.free_slice() || self.removed.free_slice()
    }

    /// Returns the position of a member with this score in the tree, or where to insert it.
    pub(super) fn search(&self, member: &[u8], score: f64) -> Result<Position, Position> {
        search(&self.tree, member, score)
    }

    /// Prefetches what lookups of these members will read first.
    pub(in crate::collections) fn prefetch<'a>(&self, members: impl Iterator<Item = &'a [u8]>) {
        self.index.prefetch(members);
    }

    /// Finds a member.
    pub(super) fn find(&self, member: &[u8]) -> Option<Found> {
        if !self.removed.is_empty()
            && let Some((location, score)) = self.index.find_named(member)
        {
            let position = self.search(member, score).ok()?;
            return Some(Found { location, score, position: Some(position) });
        }
        let mut position = None;
        let (location, score) = self.index.find(member, |score| {
            position = self.search(member, score).ok();
            position.is_some()
        })?;
        Some(Found { location, score, position })
    }

    fn position(&self, member: &[u8], found: &Found) -> Option<Position> {
        found.position.or_else(|| self.search(member, found.score).ok())
    }

    /// Returns the rank of a member, and its score.
    pub(super) fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        let found = self.find(member)?;
        Some((self.tree.rank(&self.position(member, &found)?), found.score))
    }

    /// Inserts a new member.
    pub(super) fn insert(&mut self, member: &[u8], score: f64) {
        if !self.removed.is_empty() {
            self.forget(member);
        }
        let ties = self.insert_in_tree(member, score);
        self.index.insert(member, score, ties == Ties::Many);
        self.settle(ties);
    }

    /// Inserts a new member whose score is lower or higher than all others, without a search. No range may have been removed.
    pub(super) fn push(&mut self, end: End, member: &[u8], score: f64) {
        match end {
            End::Left => self.tree.push_front((member, score)),
            End::Right => self.tree.push_back((member, score)),
        }
        self.index.insert(member, score, false);
    }

    /// Returns a set with these members, which are in order.
    pub(super) fn of<'a>(members: impl Iterator<Item = (&'a [u8], f64)>) -> Self {
        let (mut set, mut highest) = (BigZset::new(), f64::NEG_INFINITY);
        for (member, score) in members {
            match score > std::mem::replace(&mut highest, score) {
                true => set.push(End::Right, member, score),
                false => set.insert(member, score),
            }
        }
        set
    }

    /// Changes the score of a member.
    pub(super) fn update(&mut self, member: &[u8], found: &Found, score: f64) {
        if let Some(position) = self.position(member, found) {
            self.tree.remove(&position);
        }
        let ties = self.insert_in_tree(member, score);
        self.index.replace(found.location, member, score, ties == Ties::Many);
        self.settle(ties);
    }

    /// Removes a member.
    pub(super) fn remove(&mut self, member: &[u8], found: &Found) {
        if let Some(position) = self.position(member, found) {
            self.tree.remove(&position);
        }
        self.index.remove(found.location);
    }

    /// Inserts a member into the tree.
    fn insert_in_tree(&mut self, member: &[u8], score: f64) -> Ties {
        let (mut is_tied, mut is_last) = (false, true);
        let (Ok(position) | Err(position)) = self.tree.find(record::key(member, score), |record| {
            let Some((other, its, _)) = record::first(record) else { return Ordering::Greater };
            let order = record::compare((other, its), (member, score));
            is_tied |= its == score;
            is_last = order.is_lt();
            order
        });
        // The record before the position has been compared, but the one after it only if it is in the same page.
        let is_tied = is_tied
            || is_last && {
                let rank = self.tree.rank(&position);
                self.iter(rank..rank + 1).any(|(_, its)| its == score)
            };
        let ties = if is_tied { self.ties(score) } else { Ties::Few };
        self.tree.insert(&position, (member, score));
        ties
    }

    /// Returns how the index stores members with this score once another one is inserted.
    fn ties(&self, score: f64) -> Ties {
        let start = self.count_below(score);
        let mut tied = self.iter(start..self.len()).take_while(|&(_, other)| other == score);
        let Some((first, its)) = tied.next() else { return Ties::Few };
        let location = || self.removed.location_of(&self.index, first, its);
        if self.had_many_ties && location().is_some_and(|location| self.index.has_member(location))
        {
            return Ties::Many;
        }
        let count = 1 + tied.count();
        if count < TIES_MAX { Ties::Few } else { Ties::TooMany(start..start + count + 1) }
    }

    /// Converts the index records of members with the same score if there are too many.
    fn settle(&mut self, ties: Ties) {
        let Ties::TooMany(ranks) = ties else { return };
        self.had_many_ties = true;
        for (member, score) in members(&self.tree, ranks) {
            if let Some(location) = self.removed.location_of(&self.index, member, score) {
                self.index.replace(location, member, score, true);
            }
        }
    }

    /// Returns the number of members for which `is_before` returns true; these must come first. See [`Tree::find`] for
    /// `key`.
    pub(super) fn count_before(
        &self,
        key: (u64, u64),
        mut is_before: impl FnMut(&[u8], f64) -> bool,
    ) -> usize {
        let (Ok(position) | Err(position)) =
            self.tree.find(key, |record| match record::first(record) {
                Some((member, score, _)) if is_before(member, score) => Ordering::Less,
                _ => Ordering::Greater,
            });
        self.tree.rank(&position)
    }

    /// Returns the number of members with a lower score.
    fn count_below(&self, score: f64) -> usize {
        self.count_before((record::order(score), 0), |_, other| other < score)
    }

    /// Visits the next members after a cursor, and returns the next cursor.
    pub(super) fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(&'a [u8], f64),
    ) -> u64 {
        self.index.scan(cursor, count, |name, score| match name {
            Name::Member(member) => {
                if self.removed.is_empty() || self.search(member, score).is_ok() {
                    visit(member, score);
                }
            }
            Name::Hash(hash) => {
                self.iter(self.count_below(score)..self.len())
                    .take_while(|&(_, other)| other == score)
                    .filter(|(member, _)| self.index.hash(member) == hash)
                    .for_each(|(member, score)| visit(member, score));
            }
        })
    }

    /// Returns the members and scores of a range of ranks.
    pub(super) fn iter(&self, ranks: Range<usize>) -> impl Iterator<Item = (&[u8], f64)> {
        members(&self.tree, ranks)
    }

    /// Returns the members and scores of a range of ranks, the last one first.
    pub(super) fn iter_back(&self, ranks: Range<usize>) -> impl Iterator<Item = (&[u8], f64)> {
        let records = self.tree.iter_back(ranks);
        records.filter_map(|record| record::first(record).map(|(member, score, _)| (member, score)))
    }
}

/// Returns the position of a member with this score in a tree, or where to insert it.
pub(super) fn search(tree: &Tree<Sorted>, member: &[u8], score: f64) -> Result<Position, Position> {
    tree.find(record::key(member, score), |record| match record::first(record) {
        Some((other, its, _)) => record::compare((other, its), (member, score)),
        None => Ordering::Greater,
    })
}

/// Returns the members and scores of a range of ranks.
pub(super) fn members(
    tree: &Tree<Sorted>,
    ranks: Range<usize>,
) -> impl Iterator<Item = (&[u8], f64)> {
    // `Tree::iter` would find the end of each record before it is decoded, which takes as long.
    let mut left = ranks.end.min(tree.len()).saturating_sub(ranks.start);
    let (mut pages, mut rest) = (tree.pages(ranks.start), &[][..]);
    std::iter::from_fn(move || {
        left = left.checked_sub(1)?;
        if rest.is_empty() {
            rest = pages.next()?;
        }
        let (member, score, after) = record::first(rest)?;
        rest = after;
        Some((member, score))
    })
}

impl Relocate for BigZset {
    fn relocate(&mut self, cursor: &mut Cursor) {
        cursor.all([&mut self.tree, &mut self.index]);
    }
}
