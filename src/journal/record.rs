//! The format of records. A block is a sequence of whole records, each of which begins with its number:
//!
//! ```text
//! 1 time     time                           no later record is older
//! 2 string   key deadline uses text
//! 3 value    key deadline uses size         portions follow; `size` estimates the memory
//! 4 portion     length bytes                   see `dump/portions.rs`; `length` is 8 bytes, little-endian
//! 5 last     length bytes                   the last portion
//! 6 removal  key
//! 7 edit     key deadline time count text*  a command for a key that exists, and the deadline afterwards
//! 8 flush    database                       255 for all
//! 9 swap     database database
//! 10 use     key counter                    the key was read
//! 11 carry   key deadline uses kept key     the first key gets the value of the second, which stays if `kept` is 1
//! ```
//!
//! A database is a byte, and a key is a database and a text. Numbers are LEB128, and a text follows its length. Times are
//! the sender's milliseconds since 1970, in files in Unix time (`stats/clock.rs`); a deadline of 0 is none. `uses` are the idle seconds and a
//! `counter`, which is the LFU counter plus 1, or 0. If a string is a counter (`store::Form`), its idle seconds have a
//! further digit 0. That changes no number, so a release without such marks reads the record too.

use crate::stats::clock::shifted;
use crate::store::{DATABASES_MAX, Outline};
use smallvec::SmallVec;
use std::fmt;

const TIME: u8 = 1;
const STRING: u8 = 2;
const VALUE: u8 = 3;
const PORTION: u8 = 4;
const LAST: u8 = 5;
const REMOVAL: u8 = 6;
const EDIT: u8 = 7;
const FLUSH: u8 = 8;
const SWAP: u8 = 9;
const USE: u8 = 10;
const CARRY: u8 = 11;
const ALL_DATABASES: u8 = 255;
/// No clock shows a later time, so commands can calculate with it.
const CLOCK_MAX: u64 = 1 << 46;

/// Records are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damaged;

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record of the journal is invalid")
    }
}

impl std::error::Error for Damaged {}

/// A key and its database.
#[derive(Clone, Copy)]
pub(crate) struct Key<'a> {
    pub(crate) db: u8,
    pub(crate) name: &'a [u8],
}

/// What a key has beside its value.
#[derive(Clone, Copy)]
pub(crate) struct Metadata {
    pub(crate) deadline: Option<u64>,
    pub(crate) idle_s: u64,
    pub(super) frequency: Option<u8>,
    pub(crate) is_counter: bool,
}

impl Metadata {
    pub(super) fn of(view: &Outline<'_>, shift_ms: i64) -> Self {
        Metadata {
            deadline: view.expires_at.map(|at| shifted(at, shift_ms)),
            idle_s: view.idle_s,
            frequency: view.frequency,
            is_counter: view.form.is_counter(),
        }
    }
}

/// A change in place.
pub(crate) struct Edit<'a> {
    pub(crate) deadline: Option<u64>,
    pub(crate) now: u64,
    /// The command; none if only the deadline has changed.
    pub(crate) words: SmallVec<&'a [u8], 6>,
}

/// Where the value of a key comes from.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) key: Key<'a>,
    pub(crate) is_kept: bool,
}

/// A record.
pub(crate) enum Record<'a> {
    Time(u64),
    String(Key<'a>, Metadata, &'a [u8]),
    Value(Key<'a>, Metadata, u64),
    Portion {
        bytes: &'a [u8],
        is_last: bool,
    },
    Removal(Key<'a>),
    Edit(Key<'a>, Edit<'a>),
    Flush(Option<u8>),
    Swap(u8, u8),
    Use {
        key: Key<'a>,
        frequency: Option<u8>,
    },
    /// Only standbys and logs get these, so their receivers have all slots.
    Carry(Key<'a>, Metadata, Source<'a>),
}

impl<'a> Record<'a> {
    /// Returns the key whose earlier records this one makes obsolete.
    pub(crate) fn replaces(&self) -> Option<Key<'a>> {
        match *self {
            Record::String(key, ..)
            | Record::Value(key, ..)
            | Record::Carry(key, ..)
            | Record::Removal(key) => Some(key),
            _ => None,
        }
    }

    /// Appends the record.
    pub(crate) fn append(&self, out: &mut Vec<u8>) {
        match *self {
            Record::Time(time) => {
                out.push(TIME);
                number(out, time);
            }
            Record::String(key, metadata, value) => {
                head(out, STRING, key, metadata);
                text(out, value);
            }
            Record::Value(key, metadata, size) => {
                head(out, VALUE, key, metadata);
                number(out, size);
            }
            Record::Portion { bytes, is_last } => {
                portion(out, |out| {
                    out.extend_from_slice(bytes);
                    !is_last
                });
            }
            Record::Removal(key) => begin(out, REMOVAL, key),
            Record::Edit(key, Edit { deadline, now, ref words }) => {
                begin(out, EDIT, key);
                for value in [deadline.unwrap_or(0), now, words.len() as u64] {
                    number(out, value);
                }
                words.iter().for_each(|word| text(out, word));
            }
            Record::Flush(db) => out.extend([FLUSH, db.unwrap_or(ALL_DATABASES)]),
            Record::Swap(a, b) => out.extend([SWAP, a, b]),
            Record::Use { key, frequency } => {
                begin(out, USE, key);
                counter(out, frequency);
            }
            Record::Carry(key, metadata, source) => {
                head(out, CARRY, key, metadata);
                begin(out, source.is_kept.into(), source.key);
            }
        }
    }
}

/// Appends the portion that `write` appends. Both return whether more portions follow.
pub(super) fn portion(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> bool) -> bool {
    let start = out.len();
    out.extend([0; 9]);
    let has_more = write(out);
    let len = (out.len() - start - 9) as u64;
    out[start] = if has_more { PORTION } else { LAST };
    out[start + 1..start + 9].copy_from_slice(&len.to_le_bytes());
    has_more
}

fn number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn text(out: &mut Vec<u8>, text: &[u8]) {
    number(out, text.len() as u64);
    out.extend_from_slice(text);
}

fn begin(out: &mut Vec<u8>, kind: u8, key: Key<'_>) {
    out.extend([kind, key.db]);
    text(out, key.name);
}

fn head(out: &mut Vec<u8>, kind: u8, key: Key<'_>, metadata: Metadata) {
    begin(out, kind, key);
    number(out, metadata.deadline.unwrap_or(0));
    number(out, metadata.idle_s);
    if let Some(last) = out.last_mut().filter(|_| metadata.is_counter) {
        *last |= 0x80;
        out.push(0);
    }
    counter(out, metadata.frequency);
}

fn counter(out: &mut Vec<u8>, frequency: Option<u8>) {
    number(out, frequency.map_or(0, |frequency| u64::from(frequency) + 1));
}

/// The records of a block. They end after an error.
pub(crate) struct Records<'a>(pub(crate) &'a [u8]);

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, Damaged>;

    fn next(&mut self) -> Option<Self::Item> {
        let kind = self.byte()?;
        Some(self.record(kind).ok_or(Damaged).inspect_err(|_| self.0 = &[]))
    }
}

impl<'a> Records<'a> {
    fn record(&mut self, kind: u8) -> Option<Record<'a>> {
        Some(match kind {
            TIME => Record::Time(self.clock()?),
            STRING => Record::String(self.key()?, self.metadata()?, self.text()?),
            VALUE => Record::Value(self.key()?, self.metadata()?, self.number()?),
            PORTION | LAST => {
                let len = u64::from_le_bytes(self.bytes(8)?.try_into().ok()?);
                Record::Portion { bytes: self.bytes(len)?, is_last: kind == LAST }
            }
            REMOVAL => Record::Removal(self.key()?),
            EDIT => {
                let (key, deadline, now) = (self.key()?, self.deadline()?, self.clock()?);
                let mut words = SmallVec::new();
                for _ in 0..self.number()? {
                    words.push(self.text()?);
                }
                Record::Edit(key, Edit { deadline, now, words })
            }
            FLUSH if self.0.first() == Some(&ALL_DATABASES) => {
                self.byte().and(Some(Record::Flush(None)))?
            }
            FLUSH => Record::Flush(Some(self.db()?)),
            SWAP => Record::Swap(self.db()?, self.db()?),
            USE => Record::Use { key: self.key()?, frequency: self.counter()? },
            CARRY => {
                let (key, metadata) = (self.key()?, self.metadata()?);
                let is_kept = self.byte()?.try_into().ok()?;
                Record::Carry(key, metadata, Source { key: self.key()?, is_kept })
            }
            _ => return None,
        })
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn bytes(&mut self, len: u64) -> Option<&'a [u8]> {
        self.0.split_off(..usize::try_from(len).ok()?)
    }

    /// Reads a number of at most 63 bits.
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for digit in 0..9 {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << (7 * digit);
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let len = self.number()?;
        self.bytes(len)
    }

    fn db(&mut self) -> Option<u8> {
        self.byte().filter(|&db| usize::from(db) < DATABASES_MAX)
    }

    fn key(&mut self) -> Option<Key<'a>> {
        Some(Key { db: self.db()?, name: self.text()? })
    }

    fn clock(&mut self) -> Option<u64> {
        self.number().filter(|&time| time < CLOCK_MAX)
    }

    fn deadline(&mut self) -> Option<Option<u64>> {
        self.number().map(|time| (time != 0).then_some(time))
    }

    fn metadata(&mut self) -> Option<Metadata> {
        let (deadline, digits) = (self.deadline()?, self.0);
        let idle_s = self.number()?;
        let is_counter = matches!(digits[..digits.len() - self.0.len()], [.., _, 0]);
        Some(Metadata { deadline, idle_s, frequency: self.counter()?, is_counter })
    }

    fn counter(&mut self) -> Option<Option<u8>> {
        self.number()?.checked_sub(1).map(u8::try_from).transpose().ok()
    }
}
