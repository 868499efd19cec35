//! What a coordinator asks the nodes, and what they answer. Both travel as CBOR in `LARDER SEARCH`.

use super::aggregate::Group;
use super::matching::Corpus;
use super::rows::Row;
use super::words::invalid;
use crate::resp::Error;
use crate::slot::SLOTS;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;

pub(super) type Key = serde_bytes::ByteBuf;

/// The client's request follows this in the arguments.
#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    /// The id of the index.
    pub(crate) index: u64,
    pub(crate) wanted: Wanted,
    /// The rules of the client's user, unless that user may do everything, and the command that they are applied to.
    pub(crate) user: Option<String>,
    pub(crate) command: String,
    pub(crate) timeout_ms: u32,
    pub(crate) bytes_max: usize,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Wanted {
    /// The numbers of FT.INFO.
    Info,
    Corpus,
    /// The best matches. A node that is given no corpus uses its own.
    Rows(Option<Corpus>),
    /// The same, even while the index is being built. Deleting these keys frees the memory that building may wait for.
    RowsSoFar,
    /// Like `Rows`, but rows may lack their content, and the node takes over the first steps of FT.AGGREGATE.
    Ranks(Option<Corpus>),
    /// The whole rows of those of these keys that the node has.
    Content {
        corpus: Option<Corpus>,
        keys: Vec<Key>,
    },
}

/// A key that cannot be indexed.
#[derive(Serialize, Deserialize)]
pub(super) struct Failure {
    #[serde(with = "serde_bytes")]
    pub(super) key: Vec<u8>,
    pub(super) reason: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Answer {
    /// The slots whose keys it is about, and the number of the rules of `colocate` that have put them there.
    pub(super) slots: Vec<Range<u16>>,
    pub(super) rules: u64,
    /// Below 1 while the index is being built. There are no rows then, except for [`Wanted::RowsSoFar`].
    pub(super) built: f64,
    pub(super) lacks_memory: bool,
    pub(super) index_bytes: u64,
    pub(crate) corpus: Corpus,
    pub(super) failures: u64,
    pub(super) failure: Option<Failure>,
    pub(super) matches: u64,
    pub(super) rows: Vec<Row>,
    /// The first rows, which a node that has all keys has left out.
    pub(super) skipped: usize,
    /// Set instead of rows if the node has taken over a GROUPBY, with some matches that count as used.
    pub(super) groups: Option<Vec<Group>>,
    pub(super) used: Vec<Key>,
    /// Of [`Wanted::Content`]: the keys that match no longer, and whether others were left out for their size.
    pub(super) gone: Vec<Key>,
    pub(crate) is_cut: bool,
}

impl Answer {
    /// Adds up the answers of nodes. Returns `None` unless they are about each key exactly once.
    pub(crate) fn merge(answers: Vec<Answer>) -> Option<Answer> {
        let mut answers = answers.into_iter().filter(|it| !it.slots.is_empty());
        let mut sum = answers.next()?;
        for answer in answers {
            if answer.rules != sum.rules {
                return None;
            }
            sum.slots.extend(answer.slots);
            sum.built = sum.built.min(answer.built);
            sum.lacks_memory |= answer.lacks_memory;
            sum.index_bytes += answer.index_bytes;
            sum.corpus.add(&answer.corpus);
            sum.failures += answer.failures;
            sum.failure = sum.failure.or(answer.failure);
            sum.matches += answer.matches;
            sum.rows.extend(answer.rows);
            sum.groups.iter_mut().zip(answer.groups).for_each(|(all, more)| all.extend(more));
            sum.used.extend(answer.used);
            sum.gone.extend(answer.gone);
            sum.is_cut |= answer.is_cut;
        }
        sum.slots.sort_by_key(|range| range.start);
        let end =
            sum.slots.iter().try_fold(0, |end, range| (range.start == end).then_some(range.end))?;
        (usize::from(end) == SLOTS).then_some(sum)
    }

    /// Fails while some node is building the index.
    pub(crate) fn check_built(&self) -> Result<(), Error> {
        let percent = (self.built * 100.0) as u8;
        match self.lacks_memory {
            _ if self.built >= 1.0 => Ok(()),
            false => {
                Err(Error::from(format!("TRYAGAIN the index is being built: {percent} % so far")))
            }
            true => Err(Error::from(format!(
                "OOM the index is {percent} % built, and waits for memory: raise maxmemory, or delete keys"
            ))),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.iter().map(Row::bytes).chain(self.groups.iter().flatten().map(Group::bytes)).sum()
    }

    pub(crate) fn into_keys(self) -> Vec<Vec<u8>> {
        self.rows.into_iter().map(|row| row.key).collect()
    }
}

pub(crate) fn encode(message: &impl Serialize) -> Result<Vec<u8>, Error> {
    cbor4ii::serde::to_vec(Vec::new(), message).map_err(invalid)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    cbor4ii::serde::from_slice(bytes)
        .map_err(|_| invalid("this message about a search is not that of a member"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_must_cover_each_slot_once_under_the_same_rules() {
        let merges = |parts: &[(Range<u16>, u64)]| {
            let answer =
                |(slots, rules)| Answer { slots: Vec::from([slots]), rules, ..Answer::default() };
            Answer::merge(parts.iter().cloned().map(answer).collect()).is_some()
        };
        assert!(merges(&[(100..16384, 1), (0..100, 1)]));
        assert!(!merges(&[(100..16384, 1), (0..100, 2)]));
        assert!(!merges(&[(100..16384, 1), (0..99, 1)]));
        assert!(!merges(&[(100..16384, 1), (0..101, 1)]));
        assert!(!merges(&[(100..16383, 1), (0..100, 1)]));
        assert!(!merges(&[(0..16384, 1), (0..16384, 1)]));
        assert!(!merges(&[]));
    }
}
