//! Ids of entries.

use std::fmt;

/// The id of an entry: a time in milliseconds since 1970, and a sequence number within that millisecond.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Id {
    /// The time.
    pub(crate) ms: u64,
    /// The sequence number.
    pub(crate) seq: u64,
}

impl Id {
    /// Before all entries: no entry has it.
    pub(crate) const ZERO: Id = Id::new(0, 0);
    /// The greatest possible id.
    pub(crate) const MAX: Id = Id::new(u64::MAX, u64::MAX);

    /// Returns an id from its two parts.
    pub(crate) const fn new(ms: u64, seq: u64) -> Self {
        Id { ms, seq }
    }

    /// Returns the id that follows; none after the last.
    pub(crate) fn next(self) -> Option<Self> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(Id { seq, ..self }),
            None => self.ms.checked_add(1).map(|ms| Id { ms, seq: 0 }),
        }
    }

    /// Returns the id before; none before 0-0.
    pub(crate) fn previous(self) -> Option<Self> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(Id { seq, ..self }),
            None => self.ms.checked_sub(1).map(|ms| Id { ms, seq: u64::MAX }),
        }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}
