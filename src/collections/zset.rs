//! Sorted sets.
//!
//! A small one has its members with their scores in order, in one byte string (`zset/packed.rs`). A large one has them
//! in a tree, with an index (`zset/big.rs`).
//!
//! Ranges by score or by member are converted to ranges of ranks in O(log n). These can be counted, read from either
//! end with an offset, and removed.

mod big;
mod ends;
mod index;
mod packed;
mod record;
mod removed;
#[cfg(test)]
mod tests;

pub(crate) use big::BigZset;
pub(crate) use ends::{LexEnd, ScoreEnd};

use super::End;
use super::pack::{self, PACKED_MAX};
use smallvec::SmallVec;
use std::ops::Range;

/// Flag of a set that OBJECT ENCODING reports as a skiplist.
const SKIPLIST: u8 = 1;

/// Up to these sizes, OBJECT ENCODING reports a set as a listpack. They have no other effect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Members: `zset-max-listpack-entries`.
    pub(crate) entries: usize,
    /// Bytes of a member: `zset-max-listpack-value`.
    pub(crate) value: usize,
}

/// A sorted set.
#[derive(Clone)]
pub(crate) enum Zset {
    /// A small one: members in order.
    Packed {
        /// The members with their scores.
        bytes: Vec<u8>,
        /// Four bits for the encoding that OBJECT ENCODING reports.
        flags: u8,
    },
    /// A large one.
    Big {
        /// The members with their scores.
        set: Box<BigZset>,
        /// Four bits for the encoding that OBJECT ENCODING reports.
        flags: u8,
    },
}

/// A reference to a sorted set.
#[derive(Clone, Copy)]
pub(crate) enum ZsetRef<'a> {
    /// A small one.
    Packed {
        /// As in [`Zset::Packed`].
        bytes: &'a [u8],
        /// The same.
        flags: u8,
    },
    /// A large one.
    Big {
        /// As in [`Zset::Big`].
        set: &'a BigZset,
        /// The same.
        flags: u8,
    },
}

impl Default for Zset {
    fn default() -> Self {
        Self::new()
    }
}

impl Zset {
    /// Returns an empty set.
    pub(crate) fn new() -> Self {
        Zset::Packed { bytes: Vec::new(), flags: 0 }
    }

    /// Returns a reference to the set.
    pub(crate) fn as_ref(&self) -> ZsetRef<'_> {
        match self {
            Zset::Packed { bytes, flags } => ZsetRef::Packed { bytes, flags: *flags },
            Zset::Big { set, flags } => ZsetRef::Big { set, flags: *flags },
        }
    }

    /// Sets a member's score to the result of `decide`, which gets the current score if the member exists. `None` and
    /// NaN leave the set unchanged.
    pub(crate) fn update(
        &mut self,
        member: &[u8],
        limits: Limits,
        decide: impl FnOnce(Option<f64>) -> Option<f64>,
    ) {
        let decide = |old| decide(old).filter(|new: &f64| !new.is_nan() && old != Some(*new));
        match self {
            Zset::Packed { bytes, flags } => {
                let found = packed::find(bytes, member);
                let Some(score) = decide(found.as_ref().map(|found| found.1)) else { return };
                match found {
                    Some((range, _)) => pack::remove(bytes, range),
                    None => *flags = named(*flags, || packed::len(bytes), member, limits),
                }
                packed::insert(bytes, member, kept(*flags, score));
                if bytes.len() > PACKED_MAX {
                    let set = Box::new(BigZset::of(packed::iter(bytes)));
                    *self = Zset::Big { set, flags: *flags };
                }
            }
            Zset::Big { set, flags } => {
                let found = set.find(member);
                let Some(score) = decide(found.map(|found| found.score)) else { return };
                match found {
                    Some(found) => set.update(member, &found, kept(*flags, score)),
                    None => {
                        *flags = named(*flags, || set.len(), member, limits);
                        set.insert(member, kept(*flags, score));
                    }
                }
            }
        }
    }

    /// Adds a new member to a packed set of `len` members. Returns false if it may not fit. `last` is where the last member
    /// begins, if that is known.
    pub(super) fn add_new(
        &mut self,
        (member, score): (&[u8], f64),
        (len, last): (usize, &mut Option<usize>),
        limits: Limits,
    ) -> bool {
        match self {
            Zset::Packed { bytes, flags }
                if bytes.len() + packed::size_max(member) <= PACKED_MAX =>
            {
                *flags = named(*flags, || len, member, limits);
                packed::insert_after(bytes, last, member, kept(*flags, score));
                true
            }
            _ => false,
        }
    }

    /// Adds a member at an end of a large set, whose score is beyond all others. Returns false if the set is packed,
    /// or has the member.
    pub(super) fn push(&mut self, end: End, (member, score): (&[u8], f64), limits: Limits) -> bool {
        match self {
            Zset::Big { set, flags } if set.find(member).is_none() => {
                *flags = named(*flags, || set.len(), member, limits);
                set.push(end, member, kept(*flags, score));
                true
            }
            _ => false,
        }
    }

    /// Removes a member. Returns whether it existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        match self {
            Zset::Packed { bytes, .. } => {
                let Some((range, _)) = packed::find(bytes, member) else { return false };
                pack::remove(bytes, range);
            }
            Zset::Big { set, .. } => {
                let Some(found) = set.find(member) else { return false };
                set.remove(member, &found);
            }
        }
        true
    }

    /// Removes the members of a range of ranks. A long one leaves work for [`Zset::clean_up`].
    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        match self {
            Zset::Packed { bytes, .. } => pack::remove(bytes, packed::range(bytes, ranks)),
            Zset::Big { set, .. } => set.remove_range(ranks),
        }
    }

    /// Does a part of the work that was left, in about 0.1 ms.
    pub(crate) fn clean_up(&mut self) {
        if let Zset::Big { set, .. } = self {
            set.clean_up();
        }
    }
}

/// Returns the flags of a set after a member is added.
fn named(flags: u8, len: impl FnOnce() -> usize, member: &[u8], limits: Limits) -> u8 {
    let is_skiplist =
        flags & SKIPLIST != 0 || member.len() > limits.value || len() >= limits.entries;
    if is_skiplist { flags | SKIPLIST } else { flags }
}

/// Returns the score as Redis stores it: its listpacks have no negative zero.
fn kept(flags: u8, score: f64) -> f64 {
    if flags & SKIPLIST == 0 { score + 0.0 } else { score }
}

impl<'a> ZsetRef<'a> {
    /// Returns the number of members.
    pub(crate) fn len(self) -> usize {
        match self {
            ZsetRef::Packed { bytes, .. } => packed::len(bytes),
            ZsetRef::Big { set, .. } => set.len(),
        }
    }

    /// Returns whether there are none.
    pub(crate) fn is_empty(self) -> bool {
        match self {
            ZsetRef::Packed { bytes, .. } => bytes.is_empty(),
            ZsetRef::Big { set, .. } => set.len() == 0,
        }
    }

    /// Returns whether [`Zset::clean_up`] has something to do.
    pub(crate) fn needs_cleanup(self) -> bool {
        matches!(self, ZsetRef::Big { set, .. } if !set.removed.is_empty())
    }

    /// Returns the memory of removed members that [`Zset::clean_up`] still has to free.
    pub(crate) fn garbage_bytes(self) -> usize {
        match self {
            ZsetRef::Packed { .. } => 0,
            ZsetRef::Big { set, .. } => set.removed.heap_bytes(),
        }
    }

    /// Returns the encoding that OBJECT ENCODING reports.
    pub(crate) fn encoding(self) -> &'static str {
        let (ZsetRef::Packed { flags, .. } | ZsetRef::Big { flags, .. }) = self;
        if flags & SKIPLIST == 0 { "listpack" } else { "skiplist" }
    }

    /// Returns the score of a member.
    pub(crate) fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            ZsetRef::Packed { bytes, .. } => packed::find(bytes, member).map(|found| found.1),
            ZsetRef::Big { set, .. } => set.find(member).map(|found| found.score),
        }
    }

    /// Returns the rank of a member, counted from the least one, and its score.
    pub(crate) fn rank(self, member: &[u8]) -> Option<(usize, f64)> {
        match self {
            ZsetRef::Packed { bytes, .. } => packed::iter(bytes)
                .enumerate()
                .find_map(|(rank, (other, score))| (other == member).then_some((rank, score))),
            ZsetRef::Big { set, .. } => set.rank(member),
        }
    }

    /// Returns the ranks of the members with scores in a range.
    pub(crate) fn by_score(self, min: ScoreEnd, max: ScoreEnd) -> Range<usize> {
        let start = self.count_below(min.score, min.is_excluded);
        start..self.count_below(max.score, !max.is_excluded).max(start)
    }

    /// Returns the ranks of the members in a range, provided that all have the same score and so are in order. If not,
    /// the result is arbitrary, as in Redis.
    pub(crate) fn by_lex(self, min: LexEnd<'_>, max: LexEnd<'_>) -> Range<usize> {
        let count = |end, with_excluded: bool| match end {
            LexEnd::Least => 0,
            LexEnd::Included(member) => self.count_up_to(member, !with_excluded),
            LexEnd::Excluded(member) => self.count_up_to(member, with_excluded),
            LexEnd::Greatest => self.len(),
        };
        let start = count(min, true);
        start..count(max, false).max(start)
    }

    /// Returns the number of members with a lower score, or also of those with this one.
    fn count_below(self, score: f64, with_equal: bool) -> usize {
        let is_before = |_: &[u8], other: f64| other < score || with_equal && other == score;
        match self {
            ZsetRef::Packed { bytes, .. } => packed::count_before(bytes, is_before),
            ZsetRef::Big { set, .. } => {
                let key = (record::order(score), if with_equal { u64::MAX } else { 0 });
                set.count_before(key, is_before)
            }
        }
    }

    /// Returns the number of members before this one, or up to and including it.
    fn count_up_to(self, member: &[u8], with_equal: bool) -> usize {
        let Some((_, score)) = self.iter(0..1).next() else { return 0 };
        let len = self.len();
        if self.iter(len - 1..len).any(|(_, last)| last != score) {
            // As in Redis, which compares only the members.
            let (mut start, mut end) = (0, len);
            while start < end {
                let middle = start.midpoint(end);
                let is_before = self
                    .iter(middle..middle + 1)
                    .any(|(other, _)| other < member || with_equal && other == member);
                if is_before { start = middle + 1 } else { end = middle }
            }
            return start;
        }
        let is_before = |other: &[u8], its: f64| {
            let order = record::compare((other, its), (member, score));
            order.is_lt() || with_equal && order.is_eq()
        };
        match self {
            ZsetRef::Packed { bytes, .. } => packed::count_before(bytes, is_before),
            ZsetRef::Big { set, .. } => set.count_before(record::key(member, score), is_before),
        }
    }

    /// Returns the members of a range of ranks with their scores.
    pub(crate) fn iter(self, ranks: Range<usize>) -> impl Iterator<Item = (&'a [u8], f64)> {
        match self {
            ZsetRef::Packed { bytes, .. } => {
                Either::Packed(packed::iter(bytes).skip(ranks.start).take(ranks.len()))
            }
            ZsetRef::Big { set, .. } => Either::Big(set.iter(ranks)),
        }
    }

    /// Returns the members of a range of ranks with their scores, the last one first.
    pub(crate) fn iter_back(self, ranks: Range<usize>) -> impl Iterator<Item = (&'a [u8], f64)> {
        match self {
            ZsetRef::Packed { .. } => {
                let members: SmallVec<_, 16> = self.iter(ranks).collect();
                Either::Packed(members.into_iter().rev())
            }
            ZsetRef::Big { set, .. } => Either::Big(set.iter_back(ranks)),
        }
    }

    /// Visits the next members after a cursor, `count` or slightly more, and returns the next cursor: 0 at the end, as
    /// at the start. A complete scan visits every member that exists throughout, even if its score changes.
    pub(crate) fn scan(
        self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(&'a [u8], f64),
    ) -> u64 {
        match self {
            ZsetRef::Packed { bytes, .. } => {
                packed::iter(bytes).for_each(|(member, score)| visit(member, score));
                0
            }
            ZsetRef::Big { set, .. } => set.scan(cursor, count, visit),
        }
    }
}

/// An iterator over a small set or a large one.
enum Either<P, B> {
    Packed(P),
    Big(B),
}

impl<T, P: Iterator<Item = T>, B: Iterator<Item = T>> Iterator for Either<P, B> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match self {
            Either::Packed(members) => members.next(),
            Either::Big(members) => members.next(),
        }
    }
}
