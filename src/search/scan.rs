//! Answers a question at a node, on a thread that is no worker.
//!
//! The index only proposes keys, the most promising first. Each is then read from the store and matched again, and its
//! row is made from that one copy. A key that changes during the scan is therefore returned as it is then, or not at all.

use super::allowance::Allowance;
use super::answer::{Answer, Failure, Row, Wanted};
use super::column::{Match, Origin};
use super::index::Index;
use super::matching::Corpus;
use super::query::{Filter, Query};
use super::record::Record;
use super::request::Request;
use super::schema::FieldKind;
use super::source::Source;
use super::table::{BLOCK_LEN, Block, Entry, ones};
use super::value::{Named, SortKey, Value};
use crate::resp::{Args, Error};
use crate::slot::{SLOTS, SlotSet, slot_of};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

/// The keys that a question is about.
pub(crate) struct Scope<'a> {
    /// A node may also have copies of the keys of other slots.
    pub(crate) slots: &'a SlotSet,
    /// The number of the rules of `colocate`.
    pub(crate) rules: u64,
    pub(crate) may_read: &'a dyn Fn(&[u8]) -> bool,
    /// Keys and fields that expire up to this time are left out.
    pub(crate) now: u64,
}

/// Answers a question about the client's request `args`.
pub(crate) fn answer(
    index: &Index,
    scope: &Scope<'_>,
    wanted: Wanted,
    args: Args<'_>,
    allowance: Allowance,
) -> Result<Answer, Error> {
    let snapshot = index.snapshot(scope.now, allowance.deadline)?;
    let mut answer = Answer {
        slots: scope.slots.runs(),
        rules: scope.rules,
        built: snapshot.status.built,
        lacks_memory: snapshot.status.lacks_memory,
        index_bytes: snapshot.status.bytes,
        ..Answer::default()
    };
    let view = View { blocks: &snapshot.blocks, scope, has_all_slots: scope.slots.len() == SLOTS };
    match wanted {
        Wanted::Info => view.count(&mut answer),
        Wanted::Corpus | Wanted::Rows(_) if answer.check_built().is_err() => {}
        Wanted::Corpus => {
            answer.corpus = view.corpus(&Request::parse(args, index.schema())?.query, allowance)?
        }
        Wanted::Rows(_) | Wanted::RowsSoFar => {
            let mut corpus = if let Wanted::Rows(corpus) = wanted { corpus } else { None };
            let request = &Request::parse(args, index.schema())?;
            if corpus.is_none() && request.needs_corpus() {
                corpus = Some(view.corpus(&request.query, allowance)?);
            }
            let wanted = request.query.nearest.unwrap_or(if request.page.is_empty() {
                0
            } else {
                request.page.end
            });
            let mut scan =
                Scan { index, view, request, corpus, allowance, wanted, best: BTreeMap::new() };
            answer.matches = scan.run()?;
            answer.rows = scan.best.into_values().collect();
        }
    }
    Ok(answer)
}

/// The entries of an index that are within a scope.
#[derive(Clone, Copy)]
struct View<'a> {
    blocks: &'a [Arc<Block>],
    scope: &'a Scope<'a>,
    has_all_slots: bool,
}

impl<'a> View<'a> {
    fn shows(self, entry: &Entry) -> bool {
        entry.expires_at > self.scope.now
            && (self.has_all_slots || self.scope.slots.has(slot_of(&entry.key)))
            && (self.scope.may_read)(&entry.key)
    }

    fn record(self, entry: &'a Entry) -> Option<&'a Record> {
        entry.record.as_ref().ok().filter(|_| self.shows(entry))
    }

    fn count(self, answer: &mut Answer) {
        for entry in self.blocks.iter().flat_map(|block| &block.entries).filter(|it| self.shows(it))
        {
            match &entry.record {
                Ok(_) => answer.matches += 1,
                Err(reason) => {
                    answer.failures += 1;
                    answer.failure =
                        Some(Failure { key: entry.key.to_vec(), reason: reason.clone() });
                }
            }
        }
    }

    fn corpus(self, query: &Query, allowance: Allowance) -> Result<Corpus, Error> {
        let mut corpus = Corpus { keys_with: vec![0; query.words.len()], ..Corpus::default() };
        for block in self.blocks {
            let records: Vec<_> = block.entries.iter().map(|entry| self.record(entry)).collect();
            for record in records.iter().flatten() {
                corpus.keys += 1;
                corpus.length += record.length;
            }
            for (word, keys) in (0..).map(Filter::Word).zip(&mut corpus.keys_with) {
                allowance.check_time()?;
                let candidates = ones(query.candidates(&word, block, block.all()))
                    .filter_map(|row| records[row]);
                *keys +=
                    candidates.filter_map(|record| query.score(&word, record, None)).count() as u64;
            }
        }
        Ok(corpus)
    }
}

/// The place of a key among the results. Keys of equal rank go by their names, so that pages fit together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Ranked<'a> {
    rank: SortKey,
    key: &'a [u8],
}

/// An entry with the lower bound of its distance.
#[derive(Clone, Copy)]
struct Bounded {
    bound: f64,
    position: usize,
}

struct Scan<'a> {
    index: &'a Index,
    view: View<'a>,
    request: &'a Request,
    corpus: Option<Corpus>,
    allowance: Allowance,
    /// The number of rows that `best` keeps.
    wanted: usize,
    best: BTreeMap<Ranked<'a>, Row>,
}

impl<'a> Scan<'a> {
    /// Finds the best rows. Returns the number of matches.
    fn run(&mut self) -> Result<u64, Error> {
        let query = &self.request.query;
        if query.nearest.is_some() {
            return self.find_nearest().map(|()| self.best.len() as u64);
        }
        let (mut matches, mut ranked) = (0, Vec::new());
        for block in self.view.blocks {
            self.allowance.check_time()?;
            for entry in ones(query.candidates(&query.filter, block, block.all()))
                .map(|row| &*block.entries[row])
            {
                let Some(record) = self.view.record(entry) else { continue };
                if !query.words.is_empty() {
                    // Each text may have many megabytes.
                    self.allowance.check_time()?;
                }
                if query.has_vector_range() {
                    matches += u64::from(self.consider(&entry.key)?);
                } else if let Some(score) = self.score(record) {
                    matches += 1;
                    match self.rank_of_record(record, score) {
                        _ if self.wanted == 0 => {}
                        Some(rank) => ranked.push(Reverse(Ranked { rank, key: &entry.key })),
                        None => matches -= u64::from(!self.consider(&entry.key)?),
                    }
                }
            }
        }
        let mut ranked = BinaryHeap::from(ranked);
        while let Some(Reverse(next)) = ranked.pop().filter(|it| self.is_among_best(&it.0)) {
            matches -= u64::from(!self.consider(next.key)?);
        }
        Ok(matches)
    }

    /// Reads keys in the order of their bounds, until no further one can be nearer than those that were found.
    fn find_nearest(&mut self) -> Result<(), Error> {
        let (query, blocks) = (&self.request.query, self.view.blocks);
        let Some(clause) = query.vectors.last() else { return Ok(()) };
        let mut left = Vec::with_capacity(blocks.len() * BLOCK_LEN);
        for (block, first) in blocks.iter().zip((0..).step_by(BLOCK_LEN)) {
            self.allowance.check_time()?;
            let mask = query.candidates(&query.filter, block, block.all());
            block.bound(clause.field, &clause.vector, mask, |row, bound| {
                left.push(Bounded { bound, position: first + row })
            });
        }
        // Mostly the first few suffice, so they are sorted in batches that grow.
        let (mut left, mut batch_len) = (&mut left[..], 2 * self.wanted + 256);
        let by_bound = |a: &Bounded, b: &Bounded| a.bound.total_cmp(&b.bound);
        while !left.is_empty() {
            if batch_len < left.len() {
                left.select_nth_unstable_by(batch_len, by_bound);
            }
            let (batch, rest) = left.split_at_mut(batch_len.min(left.len()));
            batch.sort_unstable_by(by_bound);
            for &Bounded { bound, position } in &*batch {
                if !self.is_among_best(&Ranked {
                    rank: SortKey::ascending(Value::Number(bound)),
                    key: &[],
                }) {
                    return Ok(());
                }
                self.allowance.check_time()?;
                let entry = &blocks[position / BLOCK_LEN].entries[position % BLOCK_LEN];
                if self
                    .view
                    .record(entry)
                    .is_some_and(|it| query.has_vector_range() || self.score(it).is_some())
                {
                    self.consider(&entry.key)?;
                }
            }
            (left, batch_len) = (rest, 8 * batch_len);
        }
        Ok(())
    }

    fn score(&self, record: &Record) -> Option<f64> {
        let query = &self.request.query;
        query
            .score(&query.filter, record, self.corpus.as_ref())
            .map(|it| it * self.index.schema().score)
    }

    /// Returns the rank of a match if its record tells it. The original text of words and tags is only in the store.
    fn rank_of_record(&self, record: &Record, score: f64) -> Option<SortKey> {
        let number = match self.request.order.by {
            Origin::Score => Some(score),
            Origin::Field(field)
                if self.index.schema().fields[field].kind == FieldKind::Numeric =>
            {
                record.fields[field].numbers().first().copied()
            }
            _ => return None,
        };
        Some(SortKey {
            value: number.map_or(Value::Null, Value::Number),
            is_descending: self.request.order.is_descending,
        })
    }

    fn is_among_best(&self, ranked: &Ranked<'_>) -> bool {
        self.best.len() < self.wanted
            || self.best.last_key_value().is_some_and(|(worst, _)| ranked < worst)
    }

    /// Reads a key from the store, and keeps its row if that is among the best. Returns whether the key matches.
    fn consider(&mut self, key: &'a [u8]) -> Result<bool, Error> {
        self.allowance.check_time()?;
        let (index, query, now) = (self.index, &self.request.query, self.view.scope.now);
        let kept = index.read(key, now, |source, expires_at| {
            let record = &Record::read(index.schema(), source, !query.words.is_empty()).ok()?;
            let score = self.score(record).filter(|_| expires_at > now)?;
            let distance = match query.nearest {
                Some(_) => Some(query.distance(query.vectors.len() - 1, record)?),
                None => None,
            };
            Some(self.keep(
                key,
                distance,
                &Match { schema: index.schema(), query, key, source, record, score },
            ))
        });
        Ok(kept.flatten().transpose()?.is_some())
    }

    fn keep(
        &mut self,
        key: &'a [u8],
        distance: Option<f64>,
        found: &Match<'_>,
    ) -> Result<(), Error> {
        let order = &self.request.order;
        let order = SortKey { value: found.sorted(&order.by)?, is_descending: order.is_descending };
        let rank =
            distance.map_or_else(|| order.clone(), |it| SortKey::ascending(Value::Number(it)));
        let ranked = Ranked { rank: rank.clone(), key };
        if !self.is_among_best(&ranked) {
            return Ok(());
        }
        if self.best.len() == self.wanted {
            self.allowance.bytes += self.best.pop_last().map_or(0, |(_, worst)| worst.bytes());
        }
        let mut row =
            Row { key: key.to_vec(), rank, order, score: found.score, fields: Vec::new() };
        self.allowance.spend(row.bytes())?;
        row.fields = self.fields(found)?;
        self.best.insert(ranked, row);
        Ok(())
    }

    fn fields(&mut self, found: &Match<'_>) -> Result<Vec<Named>, Error> {
        let (request, mut fields) = (self.request, Vec::new());
        let mut add =
            |field: Named| self.allowance.spend(field.bytes()).map(|()| fields.push(field));
        for column in &request.columns {
            let is_input =
                request.pipeline.as_ref().is_some_and(|it| it.inputs.contains(&column.name));
            let value = match is_input {
                true => found.typed(&column.origin),
                false => found.returned(&column.origin, request.has_all_matches),
            };
            value?.map_or(Ok(()), |value| add(Named::new(&column.name, value)))?;
        }
        if let (true, Source::Hash { hash, now }) = (request.has_whole_hashes, found.source) {
            for entry in hash
                .iter(now)
                .filter(|entry| request.columns.iter().all(|it| it.name.as_bytes() != entry.field))
            {
                add(Named::new(entry.field, Value::Text(entry.value.to_vec())))?;
            }
        }
        Ok(fields)
    }
}
