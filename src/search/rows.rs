//! Keeps the first rows of a result while a scan finds them in any order.

use super::allowance::Allowance;
use super::answer::Row;
use super::value::SortKey;
use crate::resp::Error;
use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// The place of a row among the results. Rows of equal rank go by their keys, so that pages fit together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place<'a> {
    /// The values of a SORTBY of FT.AGGREGATE.
    pub(super) sorted: &'a [SortKey],
    pub(super) rank: &'a SortKey,
    pub(super) key: &'a [u8],
}

struct Kept {
    sorted: Vec<SortKey>,
    row: Row,
}

impl Kept {
    fn place(&self) -> Place<'_> {
        Place { sorted: &self.sorted, rank: &self.row.rank, key: &self.row.key }
    }

    fn bytes(&self) -> usize {
        self.row.bytes() + self.sorted.iter().map(|it| it.value.bytes()).sum::<usize>()
    }
}

impl Ord for Kept {
    fn cmp(&self, other: &Self) -> Ordering {
        self.place().cmp(&other.place())
    }
}

impl PartialOrd for Kept {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Kept {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Kept {}

pub(super) struct FirstRows {
    wanted: usize,
    kept: BinaryHeap<Kept>,
}

impl FirstRows {
    pub(super) fn new(wanted: usize) -> Self {
        FirstRows { wanted, kept: BinaryHeap::new() }
    }

    pub(super) fn wanted(&self) -> usize {
        self.wanted
    }

    pub(super) fn would_keep(&self, place: &Place<'_>) -> bool {
        self.kept.len() < self.wanted || self.kept.peek().is_some_and(|last| *place < last.place())
    }

    pub(super) fn offer(
        &mut self,
        sorted: Vec<SortKey>,
        row: Row,
        allowance: &mut Allowance,
    ) -> Result<(), Error> {
        let new = Kept { sorted, row };
        if self.would_keep(&new.place()) {
            if self.kept.len() == self.wanted {
                allowance.bytes += self.kept.pop().map_or(0, |last| last.bytes());
            }
            allowance.spend(new.bytes())?;
            self.kept.push(new);
        }
        Ok(())
    }

    pub(super) fn into_rows(self) -> Vec<Row> {
        self.kept.into_sorted_vec().into_iter().map(|it| it.row).collect()
    }
}
