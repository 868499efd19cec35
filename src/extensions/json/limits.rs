//! The limits of documents and paths, and the reasons for which a request is refused.

use std::fmt;

/// Maximum length of a document without white space. Storing or receiving one is a single step of a worker.
pub(crate) const BYTES_MAX: usize = 64 << 20;
/// Maximum nesting of arrays and objects: that of serde_json, and so of Redis.
pub(super) const DEPTH_MAX: usize = 127;
/// Maximum number of values that a path selects.
pub(super) const MATCHES_MAX: usize = 1_000_000;

#[derive(Debug, PartialEq)]
pub(crate) enum Error {
    /// The text says what is wrong with a document or path, and where.
    Syntax(String),
    TooLarge,
    /// With the place in the JSON of the request, if that is too deep by itself.
    TooDeep(Option<String>),
    TooManyMatches,
    TooMuchWork,
    /// A path that has no match, or must have none, does not name one place for a new member.
    Ambiguous,
    OutOfRange,
    Overflow,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Syntax(text) => f.write_str(text),
            Error::TooLarge => {
                write!(f, "a document may have {} MiB; split it into several keys", BYTES_MAX >> 20)
            }
            Error::TooDeep(place) => {
 write!(f, "arrays and objects may be nested {DEPTH_MAX} deep")?;
 place.iter().try_for_each(|place| write!(f, ": {place}"))
}
            Error::TooManyMatches => {
                write!(f, "a path may match {MATCHES_MAX} values; select their parent, or a slice")
            }
            Error::TooMuchWork => f.write_str(
                "the request would read the document too many times; use fewer '..', filters and paths, or a simpler regular expression",
            ),
            Error::Ambiguous => f.write_str(
                "wrong static path: to add a member, use a path of single names and indexes",
            ),
            Error::OutOfRange => f.write_str("array index out of range"),
            Error::Overflow => f.write_str("numeric overflow: the result is not a 64-bit number"),
        }
    }
}

/// The work that a request may still do, counted in scanned bytes. A short path such as `$..*..*..*` could otherwise
/// hold a worker for hours. It is no time limit, so that a transaction's draft and its commit decide alike.
pub(crate) struct Work {
    left: usize,
    /// What further documents of the request may still add.
    reserve: usize,
}

impl Work {
    /// What visiting a value costs beyond its bytes.
    const STEP: usize = 16;
    /// A request may scan its documents and a further megabyte so many times, but no more than `MAX` bytes in all.
    const PASSES: usize = 64;
    const BYTES_MIN: usize = 1 << 20;
    const MAX: usize = 1 << 30;

    /// Returns the allowance of a request whose document and arguments have so many bytes together.
    pub(crate) fn for_bytes(bytes: usize) -> Self {
        let mut work = Work { left: 0, reserve: Self::MAX };
        work.allow_for(Self::BYTES_MIN + bytes);
        work
    }

    /// Adds the allowance for another document of the same request.
    pub(crate) fn allow_for(&mut self, bytes: usize) {
        let more = bytes.saturating_mul(Self::PASSES).min(self.reserve);
        (self.left, self.reserve) = (self.left + more, self.reserve - more);
    }

    /// Returns the allowance for repeating a write that has succeeded on another copy of the document.
    pub(crate) fn unlimited() -> Self {
        Work { left: usize::MAX, reserve: 0 }
    }

    #[inline]
    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), Error> {
        self.left = self.left.saturating_sub(bytes).saturating_sub(Self::STEP);
        if self.left == 0 { Err(Error::TooMuchWork) } else { Ok(()) }
    }
}
