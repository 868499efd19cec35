//! The inverted index of a table: which entries have a word, a tag, a number or a place.
//!
//! A posting is a byte string of a field, a value and the position of an entry. All postings of a table are in one
//! ordered set, and values are encoded so that their order is that of their bytes. A word, a prefix, a range of numbers
//! and a cell of the map are therefore each one range of that set. The set also lists each inflected word under its stem.
//!
//! Postings only propose candidates, whose records are matched afterwards. So a range may have too many, but never too few.

mod selection;
mod strings;

pub(super) use selection::Selector;

use super::record::{Indexed, Record};
use super::schema::{FieldKind, Flag, Schema};
use super::text::{self, Beginning, STEMMED_BYTES_MAX};
use crate::collections::Cursor;
use std::ops::{Range, RangeInclusive};
use strings::{LEAF_BYTES_MAX, Strings};
use twox_hash::XxHash3_64;

/// Of a longer term, a posting has so many first bytes and a hash. Words that are stemmed must stay whole.
const TERM_BYTES_MAX: usize = STEMMED_BYTES_MAX;
/// These end a term or a stem, and the first bytes of a longer term. UTF-8 has neither.
const END: u8 = 0xff;
const BEFORE_HASH: u8 = 0xfe;
/// No string has as many bytes 0xff in a row after a prefix: the longest run is a hash, [`END`] and a position.
const ABOVE_ALL: [u8; 14] = [0xff; 14];

/// The second byte of a string, after its field.
#[derive(Clone, Copy)]
enum Kind {
    Term,
    Number,
    Missing,
    /// No posting, but a stem and a word that has this stem.
    Inflection,
}

/// The beginning of some strings of the set.
#[derive(Default)]
struct Prefix(Vec<u8>);

impl Prefix {
    fn set(&mut self, field: usize, kind: Kind, parts: &[&[u8]]) {
        self.0.clear();
        self.0.extend([field as u8, kind as u8]);
        parts.iter().for_each(|part| self.0.extend_from_slice(part));
    }

    fn new(field: usize, kind: Kind, parts: &[&[u8]]) -> Self {
        let mut prefix = Prefix::default();
        prefix.set(field, kind, parts);
        prefix
    }

    fn set_term(&mut self, field: usize, Beginning { text, is_whole }: Beginning<'_>) {
        self.set(field, Kind::Term, &[&text[..text.len().min(TERM_BYTES_MAX)]]);
        if is_whole && text.len() > TERM_BYTES_MAX {
            self.0.push(BEFORE_HASH);
            self.0.extend(XxHash3_64::oneshot(text).to_le_bytes());
        }
        self.0.extend(is_whole.then_some(END));
    }

    fn range(&self) -> Range<Vec<u8>> {
        self.0.clone()..[&self.0[..], &ABOVE_ALL].concat()
    }
}

/// Returns bytes that sort like the number.
fn ordered(number: f64) -> [u8; 8] {
    // Adding zero makes -0 equal to 0.
    let bits = (number + 0.0).to_bits();
    (if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }).to_be_bytes()
}

fn range_of_term(field: usize, beginning: Beginning<'_>) -> Range<Vec<u8>> {
    let mut prefix = Prefix::default();
    prefix.set_term(field, beginning);
    prefix.range()
}

/// The first number must not be above the last.
fn range_of_numbers(field: usize, numbers: RangeInclusive<f64>) -> Range<Vec<u8>> {
    let prefix = |number: &f64| Prefix::new(field, Kind::Number, &[&ordered(*number)]);
    prefix(numbers.start()).0..prefix(numbers.end()).range().end
}

/// A value of a record that gets a posting.
struct Posted<'a> {
    field: usize,
    /// The posting, and its length without the position.
    posting: &'a [u8],
    value_len: usize,
    /// Set for a word of a field whose words match by their stems.
    word: Option<&'a [u8]>,
}

impl Posted<'_> {
    /// Returns the string that lists the word under its stem, unless the word is its own stem.
    fn inflection(&self) -> Option<Prefix> {
        let word = str::from_utf8(self.word?).ok()?;
        let stem = Some(text::stem(word)).filter(|stem| stem != word)?;
        Some(Prefix::new(self.field, Kind::Inflection, &[stem.as_bytes(), &[END], word.as_bytes()]))
    }
}

/// Passes each posting of the content of a field.
fn each_posting(
    schema: &Schema,
    field: usize,
    content: &Indexed,
    position: usize,
    mut take: impl FnMut(Posted<'_>),
) {
    let (defined, mut prefix) = (&schema.fields[field], Prefix::default());
    let mut post = |prefix: &mut Prefix, word: Option<&[u8]>| {
        let value_len = prefix.0.len();
        prefix.0.extend((position as u32).to_be_bytes());
        take(Posted { field, posting: &prefix.0, value_len, word });
    };
    match content {
        Indexed::Missing if defined.has(Flag::IndexMissing) => {
            prefix.set(field, Kind::Missing, &[]);
            post(&mut prefix, None);
        }
        _ if defined.has(Flag::NoIndex) => {}
        Indexed::Terms(all) => {
            let is_stemmed =
                matches!(defined.kind, FieldKind::Text { .. }) && !defined.has(Flag::NoStem);
            let mut terms = Vec::from_iter(text::split(all));
            terms.sort_unstable();
            terms.dedup();
            for text in terms {
                prefix.set_term(field, Beginning { text, is_whole: true });
                post(&mut prefix, is_stemmed.then_some(text));
            }
        }
        Indexed::Numbers(numbers) => {
            for number in numbers {
                prefix.set(field, Kind::Number, &[&ordered(*number)]);
                post(&mut prefix, None);
            }
        }
        Indexed::Missing | Indexed::Vector(_) => {}
    }
}

#[derive(Default)]
pub(super) struct Postings(Strings);

impl Postings {
    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// Changes the record at a position. Returns about how many bytes the postings of the new record take.
    pub(super) fn replace(
        &mut self,
        schema: &Schema,
        old: Option<&Record>,
        new: Option<&Record>,
        position: usize,
    ) -> usize {
        let mut bytes = 0;
        for field in 0..schema.fields.len() {
            let [old, new] = [old, new].map(|record| record.map(|it| &it.fields[field]));
            // A write often changes one number, and leaves a long text as it is.
            if let Some(same) = new.filter(|_| old == new) {
                bytes += same.terms().len() / 2 + size_of_val(same.numbers());
                continue;
            }
            old.inspect(|it| each_posting(schema, field, it, position, |it| self.remove(&it)));
            let before = self.0.coded_bytes();
            new.inspect(|it| each_posting(schema, field, it, position, |it| self.add(&it)));
            bytes += self.0.coded_bytes().saturating_sub(before);
        }
        bytes * self.0.bytes() / self.0.coded_bytes().max(LEAF_BYTES_MAX)
    }

    fn add(&mut self, posted: &Posted<'_>) {
        // Stemming is slow, and needless for a word that another entry has.
        let may_be_first = self.0.insert(posted.posting) < posted.value_len;
        if let Some(inflection) = may_be_first.then(|| posted.inflection()).flatten() {
            self.0.insert(&inflection.0);
        }
    }

    fn remove(&mut self, posted: &Posted<'_>) {
        let may_be_last = self.0.remove(posted.posting).is_some_and(|it| it < posted.value_len);
        if let Some(inflection) = may_be_last.then(|| posted.inflection()).flatten() {
            let others = Prefix(posted.posting[..posted.value_len].to_vec()).range();
            if self.0.count(&others, 0, &mut 0) == 0 {
                self.0.remove(&inflection.0);
            }
        }
    }

    /// Returns how many calls of [`Postings::relocate_next`] move all postings to new allocations.
    pub(super) fn allocations(&self) -> usize {
        self.0.leaves()
    }

    pub(super) fn relocate_next(&mut self, cursor: &mut Cursor) {
        self.0.relocate_next(cursor);
    }
}
