//! Decides which records match a query, and scores them by Okapi BM25.

use super::query::{Filter, Query, Term};
use super::record::{Indexed, Record};
use super::table::{Block, Table};
use crate::collections::geohash::Point;
use serde::{Deserialize, Serialize};
use std::ops::RangeBounds;

/// The usual parameters of BM25: how soon repeated words stop counting, and how much the length of a text counts.
const K1: f64 = 1.2;
const B: f64 = 0.75;
/// A word counts so many times at most. Counting all overlapping matches of a long phrase could take hours.
const FREQUENCY_MAX: usize = 1000;

/// What BM25 needs to know about all keys. Nodes add theirs up, so that a score does not depend on where a key lives.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Corpus {
    pub(super) keys: u64,
    /// The sum of [`Record::length`].
    pub(super) length: f64,
    /// For each word of the query, the number of keys that have it.
    pub(super) keys_with: Vec<u64>,
}

impl Corpus {
    pub(super) fn add(&mut self, other: &Corpus) {
        self.keys += other.keys;
        self.length += other.length;
        self.keys_with.resize(other.keys_with.len(), 0);
        self.keys_with.iter_mut().zip(&other.keys_with).for_each(|(sum, keys)| *sum += keys);
    }

    fn score(&self, word: usize, frequency: f64, record: &Record) -> f64 {
        let (all, with) = (self.keys as f64, self.keys_with.get(word).map_or(0.0, |it| *it as f64));
        let rarity = (1.0 + (all - with + 0.5) / (with + 0.5)).ln();
        let relative_length =
            if self.length > 0.0 { record.length * all / self.length } else { 1.0 };
        rarity * frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B + B * relative_length))
    }
}

impl Term {
    fn count(&self, record: &Record, most: usize) -> usize {
        self.pattern.count(record.fields[self.field].terms(), most)
    }
}

impl Query {
    /// Prepares its vectors for the codes of a table.
    pub(super) fn adapt(&mut self, table: &Table) {
        for clause in &mut self.vectors {
            table.centerings.get(&clause.field).inspect(|it| clause.vector.adapt(it));
        }
    }

    /// Returns whether the filter needs exact vectors, which the records of a table lack.
    pub(super) fn has_vector_range(&self) -> bool {
        self.vectors.len() > usize::from(self.nearest.is_some())
    }

    pub(super) fn distance(&self, clause: usize, record: &Record) -> Option<f64> {
        let clause = &self.vectors[clause];
        record.fields[clause.field].vector().map(|it| clause.vector.distance(it))
    }

    /// Returns those entries `among` a mask that the codes of their vectors do not rule out as matches of a filter.
    pub(super) fn within_reach(&self, filter: &Filter, block: &Block, among: u64) -> u64 {
        match filter {
            _ if among == 0 || !self.has_vector_range() => among,
            Filter::And(parts) => {
                parts.iter().fold(among, |left, part| self.within_reach(part, block, left))
            }
            Filter::Or(parts) => parts
                .iter()
                .fold(0, |found, it| found | self.within_reach(it, block, among & !found)),
            Filter::Weighted { filter, .. } => self.within_reach(filter, block, among),
            Filter::VectorRange { clause, radius } => {
                let (clause, mut found) = (&self.vectors[*clause], 0);
                block.bound(clause.field, &clause.vector, among, |row, it| {
                    found |= u64::from(it <= *radius) << row
                });
                found
            }
            _ => among,
        }
    }

    /// Returns the score of a record that matches a filter. Without a corpus, words score 0.
    pub(super) fn score(
        &self,
        filter: &Filter,
        record: &Record,
        corpus: Option<&Corpus>,
    ) -> Option<f64> {
        let score = |inner: &Filter| self.score(inner, record, corpus);
        let matches = match *filter {
            Filter::Nothing => false,
            Filter::Everything => return Some(1.0),
            Filter::And(ref parts) => return parts.iter().map(score).sum(),
            Filter::Or(ref parts) => return parts.iter().filter_map(score).reduce(|a, b| a + b),
            Filter::Not(ref inner) => self.score(inner, record, None).is_none(),
            Filter::Optional(ref inner) => return score(inner).or(Some(0.0)),
            Filter::Weighted { ref filter, weight } => return score(filter).map(|it| it * weight),
            Filter::Word(word) => {
                let terms = self.words[word].iter();
                let matches = terms.clone().any(|term| term.count(record, 1) > 0);
                if let Some(corpus) = corpus.filter(|_| matches) {
                    let frequency = terms
                        .map(|term| term.weight * term.count(record, FREQUENCY_MAX) as f64)
                        .sum();
                    return Some(corpus.score(word, frequency, record));
                }
                matches
            }
            Filter::Tag(ref term) => term.count(record, 1) > 0,
            Filter::Numbers { field, min, max } => {
                record.fields[field].numbers().iter().any(|it| (min, max).contains(it))
            }
            Filter::Circle { field, center, meters } => {
                let mut places = record.fields[field].numbers().iter();
                places.any(|&geohash| center.distance(Point::of_score(geohash)) <= meters)
            }
            Filter::Missing { field } => matches!(record.fields[field], Indexed::Missing),
            Filter::VectorRange { clause, radius } => {
                self.distance(clause, record).is_some_and(|it| it <= radius)
            }
        };
        matches.then_some(0.0)
    }
}
