//! The rows of a result, and how a scan keeps the first ones while it finds them in any order.

use super::allowance::Allowance;
use super::value::{Named, SortKey};
use crate::resp::Error;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// A match, or a group of FT.AGGREGATE.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Row {
    #[serde(with = "serde_bytes")]
    pub(super) key: Vec<u8>,
    /// Decides which rows a node sends: the distance for KNN, and otherwise the same as `order`.
    pub(super) rank: SortKey,
    pub(super) order: SortKey,
    pub(super) score: f64,
    pub(super) fields: Vec<Named>,
    /// It has only the fields that the steps of FT.AGGREGATE use.
    #[serde(default)]
    pub(super) lacks_content: bool,
}

impl Row {
    /// Returns whether it has the place of an earlier row of its key, which lacks its content.
    pub(super) fn ranks_like(&self, earlier: &Row) -> bool {
        let has = |field: &Named| self.fields.iter().any(|it| it == field);
        self.rank == earlier.rank && self.order == earlier.order && earlier.fields.iter().all(has)
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Row>()
            + self.key.len()
            + self.order.value.bytes()
            + self.fields.iter().map(Named::bytes).sum::<usize>()
    }
}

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
