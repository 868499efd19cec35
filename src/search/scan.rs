//! Answers a question at a node, on a thread that is no worker.
//!
//! The postings propose entries, whose records are matched and ranked. A key is read from the store only where its
//! record tells too little, and for the content of a row. It is then matched again, so a key that changes during the
//! query is returned as it is then, or not at all.

use super::aggregate::{Groups, Share};
use super::allowance::{Allowance, TOO_LARGE};
use super::answer::{Answer, Failure, Key, Wanted};
use super::column::Origin;
use super::index::{Index, Status};
use super::loading::Match;
use super::matching::Corpus;
use super::postings::Selector;
use super::query::{Filter, Query};
use super::record::Record;
use super::request::Request;
use super::rows::{FirstRows, Place, Row};
use super::schema::FieldKind;
use super::table::{Candidates, Entry, Table, ones};
use super::value::{SortKey, Value};
use crate::resp::{Args, Error};
use crate::slot::{SLOTS, SlotSet, slot_of};

/// A node that cannot tell which of its rows are returned sends the content of its first ones, up to this size. That
/// saves most queries a second round trip.
const EAGER_BYTES_MAX: usize = 128 << 10;
/// KNN sorts the bounds of so many entries at a time, beside twice its K.
const BOUNDS_AT_ONCE: usize = 4096;
/// So many matches of a node count as used if they only go into groups.
const USED_MAX: usize = 1000;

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
    let view = View { index, scope, has_all_slots: scope.slots.len() == SLOTS };
    if let Wanted::Info = wanted {
        return view.describe(&allowance);
    }
    let mut request = Request::parse(args, index.schema())?;
    let (mut corpus, is_staged) = match wanted {
        Wanted::Content { corpus, keys } => {
            return Reader { view, request: &request, corpus, allowance }.content_of(keys);
        }
        Wanted::Ranks(ref corpus) => (corpus.clone(), true),
        Wanted::Rows(ref corpus) => (corpus.clone(), false),
        _ => (None, false),
    };
    let needs_corpus = corpus.is_none() && request.needs_corpus();
    let Snapshot { status, candidates, counts } =
        index.with_table(scope.now, allowance.deadline, |table, status| {
            request.query.adapt(table);
            let mut selector = Selector::new(&table.postings, &request.query, table.len());
            let candidates = match wanted {
                Wanted::Corpus => Vec::new(),
                _ => table.candidates(selector.candidates().as_deref()),
            };
            let counts = needs_corpus.then(|| Counts::of(table, &request.query, &mut selector));
            Snapshot { status, candidates, counts }
        })?;
    let mut answer = view.empty_answer(status);
    if answer.check_built().is_err() && !matches!(wanted, Wanted::RowsSoFar) {
        return Ok(answer);
    }
    if let Some(counts) = counts {
        answer.corpus = counts.complete(&request.query, &allowance)?;
        corpus = Some(answer.corpus.clone());
    }
    if let Wanted::Corpus = wanted {
        return Ok(answer);
    }
    let mut scan = Scan::new(Reader { view, request: &request, corpus, allowance }, is_staged);
    match request.query.nearest {
        Some(_) => scan.find_nearest(&candidates)?,
        None => scan.find_all(&candidates)?,
    }
    drop(candidates);
    scan.finish(is_staged, &mut answer).map(|()| answer)
}

/// What a query takes from the table while that is locked.
struct Snapshot {
    status: Status,
    candidates: Vec<Candidates>,
    counts: Option<Counts>,
}

/// A corpus, as far as the table knows it without a scan. As in Redis, it also counts keys that the user may not read.
struct Counts {
    corpus: Corpus,
    /// The words that postings cannot find, and all entries if there are such words.
    unknown: Vec<usize>,
    all: Vec<Candidates>,
}

impl Counts {
    fn of(table: &Table, query: &Query, selector: &mut Selector<'_>) -> Self {
        let counts = Vec::from_iter((0..query.words.len()).map(|it| selector.entries_with(it)));
        let unknown = Vec::from_iter((0..counts.len()).filter(|it| counts[*it].is_none()));
        let keys = (table.len() - table.failures) as u64;
        let keys_with = counts.iter().map(|it| keys.min(it.unwrap_or(0) as u64)).collect();
        let all = if unknown.is_empty() { Vec::new() } else { table.candidates(None) };
        Counts { corpus: Corpus { keys, length: table.length, keys_with }, unknown, all }
    }

    fn complete(mut self, query: &Query, allowance: &Allowance) -> Result<Corpus, Error> {
        for Candidates { block, .. } in &self.all {
            for &word in &self.unknown {
                allowance.check_time()?;
                let records = block.entries.iter().flat_map(|it| &it.record);
                let found = records.filter_map(|it| query.score(&Filter::Word(word), it, None));
                self.corpus.keys_with[word] += found.count() as u64;
            }
        }
        Ok(self.corpus)
    }
}

/// The keys of an index that are within a scope.
#[derive(Clone, Copy)]
struct View<'a> {
    index: &'a Index,
    scope: &'a Scope<'a>,
    has_all_slots: bool,
}

impl View<'_> {
    fn owns(self, key: &[u8]) -> bool {
        self.has_all_slots || self.scope.slots.has(slot_of(key))
    }

    fn shows(self, entry: &Entry) -> bool {
        entry.expires_at > self.scope.now
            && self.owns(&entry.key)
            && (self.scope.may_read)(&entry.key)
    }

    fn record(self, entry: &Entry) -> Option<&Record> {
        entry.record.as_ref().ok().filter(|_| self.shows(entry))
    }

    fn empty_answer(self, status: Status) -> Answer {
        Answer {
            slots: self.scope.slots.runs(),
            rules: self.scope.rules,
            built: status.built,
            lacks_memory: status.lacks_memory,
            index_bytes: status.bytes,
            ..Answer::default()
        }
    }

    /// Returns the numbers of FT.INFO.
    fn describe(self, allowance: &Allowance) -> Result<Answer, Error> {
        let mut all = Vec::new();
        let mut answer =
            self.index.with_table(self.scope.now, allowance.deadline, |table, status| {
                all = table.candidates(None);
                self.empty_answer(status)
            })?;
        for entry in all.iter().flat_map(|it| &it.block.entries).filter(|it| self.shows(it)) {
            match &entry.record {
                Ok(_) => answer.matches += 1,
                Err(reason) => {
                    answer.failures += 1;
                    answer.failure =
                        Some(Failure { key: entry.key.to_vec(), reason: reason.clone() });
                }
            }
        }
        Ok(answer)
    }
}

/// Reads keys from the store, and makes their rows.
struct Reader<'a> {
    view: View<'a>,
    request: &'a Request,
    corpus: Option<Corpus>,
    allowance: Allowance,
}

impl Reader<'_> {
    fn score(&self, record: &Record) -> Option<f64> {
        let query = &self.request.query;
        let score = query.score(&query.filter, record, self.corpus.as_ref())?;
        Some(score * self.view.index.schema().score)
    }

    /// Returns the row of a key as it is now, if the key matches.
    fn row(&self, key: &[u8], with_content: bool) -> Result<Option<Row>, Error> {
        self.allowance.check_time()?;
        let (request, View { index, scope, .. }) = (self.request, self.view);
        let (query, schema) = (&request.query, index.schema());
        let row = index.read(key, scope.now, |source, expires_at| {
            let record = &Record::read(schema, source, !query.words.is_empty()).ok()?;
            let score = self.score(record).filter(|_| expires_at > scope.now)?;
            let distance = match query.nearest {
                Some(_) => Some(query.distance(query.vectors.len() - 1, record)?),
                None => None,
            };
            let found = Match { schema, query, key, source, record, score };
            Some(found.row(request, distance, with_content, self.allowance.bytes))
        });
        row.flatten().transpose()
    }

    /// Returns the row of a match if its record suffices. The original text of words and tags is only in the store.
    fn row_of_record(&self, record: &Record, score: f64) -> Option<Row> {
        let (request, schema) = (self.request, self.view.index.schema());
        let number = match request.order.by {
            _ if request.columns.iter().any(|it| it.is_input) => return None,
            Origin::Score => Some(score),
            Origin::Field(field) if schema.fields[field].kind == FieldKind::Numeric => {
                record.fields[field].numbers().first().copied()
            }
            _ => return None,
        };
        let value = number.map_or(Value::Null, Value::Number);
        let order = SortKey { value, is_descending: request.order.is_descending };
        let lacks_content = request.defers_content();
        Some(Row { rank: order.clone(), order, score, lacks_content, ..Row::default() })
    }

    /// Returns the row of a key with its content, and counts its memory, of which `counted` bytes are counted already.
    fn whole_row(&mut self, key: &[u8], counted: usize) -> Result<Option<Row>, Error> {
        let Some(row) = self.row(key, true)? else { return Ok(None) };
        self.allowance.spend(row.bytes().saturating_sub(counted)).map(|()| Some(row))
    }

    /// Returns the whole rows of those keys that belong to this node, as far as the allowance goes.
    fn content_of(mut self, keys: Vec<Key>) -> Result<Answer, Error> {
        let view = self.view;
        let mut answer = view.empty_answer(Status { built: 1.0, ..Status::default() });
        for key in keys.into_iter().filter(|key| view.owns(key)) {
            let row = if (view.scope.may_read)(&key) { self.whole_row(&key, 0) } else { Ok(None) };
            match row {
                Ok(Some(row)) => answer.rows.push(row),
                Ok(None) => answer.gone.push(key),
                Err(error) if error == TOO_LARGE => return Ok(Answer { is_cut: true, ..answer }),
                Err(error) => return Err(error),
            }
        }
        Ok(answer)
    }
}

/// An entry with the lower bound of its distance.
struct Bounded<'a> {
    bound: f64,
    entry: &'a Entry,
}

struct Scan<'a> {
    reader: Reader<'a>,
    /// The steps of FT.AGGREGATE that this node takes over.
    share: Option<Share<'a>>,
    groups: Option<Groups<'a>>,
    first: FirstRows,
    matches: u64,
    used: Vec<Key>,
}

impl<'a> Scan<'a> {
    fn new(reader: Reader<'a>, is_staged: bool) -> Self {
        let request = reader.request;
        let share = request.share().filter(|_| is_staged);
        let wanted = match (request.query.nearest, &share) {
            (Some(nearest), _) => nearest,
            (_, Some(share)) => share.rows_max(),
            _ if request.page.is_empty() => 0,
            _ => request.page.end,
        };
        let (groups, first) = (share.as_ref().and_then(Share::groups), FirstRows::new(wanted));
        Scan { reader, share, groups, first, matches: 0, used: Vec::new() }
    }

    fn find_all(&mut self, candidates: &[Candidates]) -> Result<(), Error> {
        let query = &self.reader.request.query;
        let only_counts = self.first.wanted() == 0 && self.share.is_none();
        for Candidates { block, mask } in candidates {
            self.reader.allowance.check_time()?;
            for entry in
                ones(query.within_reach(&query.filter, block, *mask)).map(|it| &block.entries[it])
            {
                let Some(record) = self.reader.view.record(entry) else { continue };
                if query.has_vector_range() {
                    self.read(&entry.key)?;
                    continue;
                }
                if !query.words.is_empty() {
                    // Each text may have many megabytes.
                    self.reader.allowance.check_time()?;
                }
                let Some(score) = self.reader.score(record) else { continue };
                match self.reader.row_of_record(record, score) {
                    _ if only_counts => self.matches += 1,
                    Some(row) => self.take(&entry.key, row)?,
                    None => self.read(&entry.key)?,
                }
            }
        }
        Ok(())
    }

    /// Reads only the keys whose bounds could beat the nearest ones so far.
    fn find_nearest(&mut self, candidates: &[Candidates]) -> Result<(), Error> {
        let query = &self.reader.request.query;
        let Some(clause) = query.vectors.last() else { return Ok(()) };
        let (mut batch, batch_len) = (Vec::new(), BOUNDS_AT_ONCE + 2 * self.first.wanted());
        // No bound above this can matter any more.
        let mut reach = f64::INFINITY;
        for Candidates { block, mask } in candidates {
            self.reader.allowance.check_time()?;
            let mask = query.within_reach(&query.filter, block, *mask);
            block.bound(clause.field, &clause.vector, mask, |row, bound| {
                batch.extend(
                    (bound <= reach).then(|| Bounded { bound, entry: &block.entries[row] }),
                );
            });
            if batch.len() >= batch_len {
                reach = reach.min(self.read_nearest(&mut batch)?);
            }
        }
        self.read_nearest(&mut batch).map(drop)
    }

    /// Empties a batch, in the order of its bounds. Returns the first bound that was too far.
    fn read_nearest(&mut self, batch: &mut Vec<Bounded<'_>>) -> Result<f64, Error> {
        batch.sort_unstable_by(|a, b| a.bound.total_cmp(&b.bound));
        for Bounded { bound, entry } in batch.drain(..) {
            let rank = &SortKey::ascending(Value::Number(bound));
            if !self.first.would_keep(&Place { sorted: &[], rank, key: &[] }) {
                return Ok(bound);
            }
            self.reader.allowance.check_time()?;
            let has_range = self.reader.request.query.has_vector_range();
            let record = self.reader.view.record(entry);
            if record.is_some_and(|it| has_range || self.reader.score(it).is_some()) {
                self.read(&entry.key)?;
            }
        }
        Ok(f64::INFINITY)
    }

    fn read(&mut self, key: &[u8]) -> Result<(), Error> {
        self.reader.row(key, false)?.map_or(Ok(()), |row| self.take(key, row))
    }

    /// Counts a match, and keeps its row if that is among the first. The row may lack its key.
    fn take(&mut self, key: &[u8], row: Row) -> Result<(), Error> {
        let mut sorted = Vec::new();
        if let Some(share) = &self.share {
            let Some(fields) = share.prepare(&row.fields, &self.reader.allowance)? else {
                return Ok(());
            };
            if let Some(groups) = &mut self.groups {
                groups.add_row(&fields, &mut self.reader.allowance)?;
                if self.reader.request.query.has_vector_range() && self.used.len() < USED_MAX {
                    self.reader.allowance.spend(key.len())?;
                    self.used.push(key.to_vec().into());
                }
            }
            sorted = share.sort_keys(&fields);
        }
        self.matches += 1;
        if !self.first.would_keep(&Place { sorted: &sorted, rank: &row.rank, key }) {
            return Ok(());
        }
        self.first.offer(sorted, Row { key: key.to_vec(), ..row }, &mut self.reader.allowance)
    }

    /// Adds content to the rows, and puts all into the answer. Unless it `is_staged`, each row must have its content.
    fn finish(self, is_staged: bool, answer: &mut Answer) -> Result<(), Error> {
        let Scan { mut reader, groups, first, matches, used, .. } = self;
        let (request, mut rows) = (reader.request, first.into_rows());
        answer.matches = if request.query.nearest.is_some() { rows.len() as u64 } else { matches };
        if let Some(groups) = groups {
            (answer.groups, answer.used) = (Some(groups.into_groups().collect()), used);
        }
        if is_staged && reader.view.has_all_slots && request.pipeline.is_none() {
            request.arrange(&mut rows);
            rows.truncate(request.page.end);
            answer.skipped = request.page.start.min(rows.len());
            reader.allowance.bytes +=
                rows.drain(..answer.skipped).map(|it| it.bytes()).sum::<usize>();
        } else if is_staged {
            reader.allowance.bytes = reader.allowance.bytes.min(EAGER_BYTES_MAX);
        }
        let mut is_cut = false;
        for row in rows {
            if !row.lacks_content || is_cut {
                answer.rows.push(row);
                continue;
            }
            match reader.whole_row(&row.key, row.bytes()) {
                // The coordinator could misplace a row whose rank has changed since the others were left out.
                Ok(Some(whole)) if !is_staged || whole.ranks_like(&row) => answer.rows.push(whole),
                Ok(None) if !is_staged => answer.matches -= 1,
                Ok(_) => answer.rows.push(row),
                Err(error) if error == TOO_LARGE && is_staged => {
                    is_cut = true;
                    answer.rows.push(row);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
