//! Ends of ranges of scores and of members.

use super::super::double;

/// An end of a range of scores.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ScoreEnd {
    /// The score.
    pub(crate) score: f64,
    /// Whether the range excludes members with exactly this score.
    pub(crate) is_excluded: bool,
}

impl ScoreEnd {
    /// Parses an end in the syntax of commands: `1.5`, `(1.5`, `-inf`.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let number = text.strip_prefix(b"(");
        let score = double::parse_end(number.unwrap_or(text))?;
        Some(ScoreEnd { score, is_excluded: number.is_some() })
    }
}

/// An end of a range of members with equal scores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LexEnd<'a> {
    /// Before all members.
    Least,
    /// A member that is in the range.
    Included(&'a [u8]),
    /// A member that is not in the range.
    Excluded(&'a [u8]),
    /// After all members.
    Greatest,
}

impl<'a> LexEnd<'a> {
    /// Parses an end in the syntax of commands: `-`, `[member`, `(member`, `+`.
    pub(crate) fn parse(text: &'a [u8]) -> Option<Self> {
        match text {
            b"-" => Some(LexEnd::Least),
            b"+" => Some(LexEnd::Greatest),
            [b'[', member @ ..] => Some(LexEnd::Included(member)),
            [b'(', member @ ..] => Some(LexEnd::Excluded(member)),
            _ => None,
        }
    }
}
