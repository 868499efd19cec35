//! Chooses the postings that a query reads, so that its cost follows its rarest clause.
//!
//! A range of postings is counted far more quickly than it is read. Counting stops at a limit, which starts small and
//! grows until some clause stays below it. Only that clause, and others of a similar size, are read.

use super::{END, Kind, Postings, Prefix, range_of_numbers, range_of_term};
use crate::collections::geohash::Shape;
use crate::search::query::{Filter, Query, Term};
use crate::search::text::Beginning;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::Range;

/// The first limit of counting, and its factor from one attempt to the next.
const FIRST_LIMIT: usize = 256;
const LIMIT_FACTOR: usize = 32;
/// Matching a record costs as much as reading so many postings.
const POSTINGS_PER_RECORD: usize = 16;
/// The keys with a word are counted exactly up to so many postings. Above it, a key counts for each form and field.
const EXACT_COUNT_MAX: usize = 4096;
/// The table is locked meanwhile, so one query may visit only so many leaves and read only so many postings for each
/// entry. Its further clauses then rule nothing out.
const STEPS_MAX: usize = 200_000;
const READS_PER_ENTRY: usize = 2;

/// Some postings, whose entries include all matches of a filter.
struct Selection {
    /// No more entries than this have the postings.
    count: usize,
    parts: Parts,
}

enum Parts {
    Range(Range<Vec<u8>>),
    Any(Vec<Selection>),
    All(Vec<Selection>),
}

pub(crate) struct Selector<'a> {
    postings: &'a Postings,
    query: &'a Query,
    entries: usize,
    steps: usize,
    reads_left: usize,
}

impl<'a> Selector<'a> {
    pub(in crate::search) fn new(postings: &'a Postings, query: &'a Query, entries: usize) -> Self {
        let reads_left = READS_PER_ENTRY * entries + POSTINGS_PER_RECORD * EXACT_COUNT_MAX;
        Selector { postings, query, entries, steps: 0, reads_left }
    }

    /// Returns the ascending positions of the entries that may match the query, or `None` if any may.
    pub(in crate::search) fn candidates(&mut self) -> Option<Vec<u32>> {
        let (query, mut limit) = (self.query, FIRST_LIMIT);
        loop {
            if let Some(selection) = self.of_filter(&query.filter, limit) {
                return self.read(&selection);
            }
            if limit >= self.entries {
                return None;
            }
            limit = self.entries.min(limit * LIMIT_FACTOR);
        }
    }

    /// Returns how many entries have a word of the query, or `None` if the postings cannot tell. A phrase counts as the
    /// entries that have all of its words.
    pub(in crate::search) fn entries_with(&mut self, word: usize) -> Option<usize> {
        let selection = self.of_filter(&Filter::Word(word), usize::MAX / POSTINGS_PER_RECORD)?;
        let exact = (selection.count <= EXACT_COUNT_MAX).then(|| self.read(&selection)).flatten();
        Some(exact.map_or(selection.count.min(self.entries), |it| it.len()))
    }

    fn read(&mut self, selection: &Selection) -> Option<Vec<u32>> {
        let mut positions = Vec::new();
        match &selection.parts {
            Parts::Range(range) => {
                self.reads_left = self.reads_left.checked_sub(selection.count)?;
                positions.reserve_exact(selection.count);
                self.postings.0.each(range, |posting| {
                    positions.extend(posting.last_chunk().map(|it| u32::from_be_bytes(*it)));
                });
            }
            Parts::Any(parts) => {
                for part in parts {
                    positions.append(&mut self.read(part)?);
                }
            }
            Parts::All(parts) => {
                let mut lists = parts.iter().map_while(|part| self.read(part));
                positions = lists.next()?;
                lists.for_each(|list| positions.retain(|it| list.binary_search(it).is_ok()));
            }
        }
        positions.sort_unstable();
        positions.dedup();
        Some(positions)
    }

    /// Like the methods below, returns `None` if no postings cover the matches, or only more than `limit`.
    fn of_filter(&mut self, filter: &Filter, limit: usize) -> Option<Selection> {
        let query = self.query;
        match *filter {
            Filter::Nothing => Some(Selection { count: 0, parts: Parts::Any(Vec::new()) }),
            Filter::And(ref parts) => self.all(parts, limit, Self::of_filter),
            Filter::Or(ref parts) => self.any(parts, limit, Self::of_filter),
            Filter::Weighted { ref filter, .. } => self.of_filter(filter, limit),
            Filter::Word(word) => self.any(&query.words[word], limit, Self::of_term),
            Filter::Tag(ref term) => self.of_term(term, limit),
            Filter::Numbers { field, min, max } => {
                let first = included(min, f64::next_up).unwrap_or(f64::NEG_INFINITY);
                let last = included(max, f64::next_down).unwrap_or(f64::INFINITY);
                let range = (first <= last).then(|| range_of_numbers(field, first..=last));
                self.any(range, limit, Self::of_range)
            }
            Filter::Circle { field, center, meters } => {
                let cells = center.ranges(Shape::Circle { radius: meters }).into_iter();
                let ranges = cells.map(|(start, end)| range_of_numbers(field, start..=end));
                self.any(ranges, limit, Self::of_range)
            }
            Filter::Missing { field } => {
                self.of_range(Prefix::new(field, Kind::Missing, &[]).range(), limit)
            }
            Filter::Everything | Filter::Not(_) | Filter::Optional(_) => None,
            Filter::VectorRange { .. } => None,
        }
    }

    fn of_term(&mut self, term: &Term, limit: usize) -> Option<Selection> {
        let range = |beginning: Beginning<'_>| range_of_term(term.field, beginning);
        let Some(stem) = term.pattern.stem().map(str::as_bytes) else {
            return self.all(term.pattern.beginnings().map(range), limit, Self::of_range);
        };
        let mut ranges = vec![range(Beginning { text: stem, is_whole: true })];
        let inflections = Prefix::new(term.field, Kind::Inflection, &[stem, &[END]]);
        self.postings.0.each(&inflections.range(), |string| {
            ranges.push(range(Beginning { text: &string[inflections.0.len()..], is_whole: true }));
        });
        self.any(ranges, limit, Self::of_range)
    }

    fn of_range(&mut self, range: Range<Vec<u8>>, limit: usize) -> Option<Selection> {
        if self.steps > STEPS_MAX {
            return None;
        }
        let count = self.postings.0.count(&range, limit, &mut self.steps);
        (count <= limit).then_some(Selection { count, parts: Parts::Range(range) })
    }

    fn any<T>(
        &mut self,
        all: impl IntoIterator<Item = T>,
        limit: usize,
        select: fn(&mut Self, T, usize) -> Option<Selection>,
    ) -> Option<Selection> {
        let (mut parts, mut count) = (Vec::new(), 0);
        for item in all {
            let part = select(self, item, limit - count)?;
            count += part.count;
            parts.push(part);
        }
        Some(Selection { count, parts: Parts::Any(parts) })
    }

    fn all<T>(
        &mut self,
        all: impl IntoIterator<Item = T>,
        mut limit: usize,
        select: fn(&mut Self, T, usize) -> Option<Selection>,
    ) -> Option<Selection> {
        let mut parts = Vec::new();
        for item in all {
            if let Some(part) = select(self, item, limit) {
                limit = limit.min(part.count * POSTINGS_PER_RECORD);
                parts.push(part);
            }
        }
        parts.retain(|part| part.count <= limit);
        parts.sort_by_key(|part| part.count);
        Some(Selection { count: parts.first()?.count, parts: Parts::All(parts) })
    }
}

/// Returns the outermost number within a bound. `inwards` gives the next number.
fn included(bound: Bound<f64>, inwards: fn(f64) -> f64) -> Option<f64> {
    match bound {
        Included(number) => Some(number),
        Excluded(number) => Some(inwards(number)),
        Unbounded => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::extensions::json::Document;
    use crate::resp::ArgsBuf;
    use crate::search::index::Index;
    use crate::search::{Request, Schema};
    use crate::store::{AnyObject, Policy, Store};
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    const SCHEMA: &str = "ON JSON SCHEMA $.g AS g TAG $.t AS t TEXT $.n AS n NUMERIC $.p AS p GEO \
                          $.v AS v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2";

    /// Returns an index in which ten keys share each value.
    fn index_of(keys: u32) -> Index {
        let store = Arc::new(Store::new(0, Policy::NoEviction));
        for key in 0..keys {
            let n = key % (keys / 10);
            let place = format!("{},{}", n % 100, n / 100);
            let text = format!(r#"{{"g":"g{n}","t":"tea w{n}x","n":{n},"p":"{place}","v":[1]}}"#);
            let document = AnyObject::Extension(Box::new(Document::new(text.as_bytes())));
            store.lock_all(0, 1).put_any(&key.to_be_bytes(), document, 0).unwrap();
        }
        let schema = Schema::parse(&Vec::from_iter(SCHEMA.split(' ').map(str::to_owned))).unwrap();
        let index = Index::new(store, Arc::new(schema), std::thread::current());
        while index.work(1) {}
        index
    }

    #[test]
    fn ten_matches_cost_the_same_among_ten_times_the_keys() {
        let indexes = [2000, 20_000].map(index_of);
        for query in [
            "@g:{g7}",
            "w7x",
            "tea w7x -coffee",
            "\"tea w7x\"",
            "w7x*",
            "@n:[6.5 (8] @g:{g*}",
            "@p:[7 0 5 km]",
            "(@g:{g7} | w7x)=>[KNN 3 @v $b]",
        ] {
            let words = ["FT.SEARCH", "i", query, "PARAMS", "2", "b", "1", "DIALECT", "2"];
            let args = ArgsBuf::build(&words.map(str::as_bytes));
            let [few, many] = indexes.each_ref().map(|index| {
                let request = Request::parse(args.args(), index.schema()).unwrap();
                let deadline = Instant::now() + Duration::from_secs(60);
                let work = index.with_table(1, deadline, |table, _| {
                    let mut selector = Selector::new(&table.postings, &request.query, table.len());
                    let reads_before = selector.reads_left;
                    assert_eq!(selector.candidates().unwrap().len(), 10, "{query}");
                    selector.steps + reads_before - selector.reads_left
                });
                work.unwrap()
            });
            assert!(many <= 2 * few, "{query}: {few}, then {many}");
        }
    }
}
