//! A position in a query or an expression, with the small steps of reading one.

use crate::resp::Error;
use crate::search::text::{is_word_byte, take_word};
use crate::search::words::{invalid, shown};
use std::fmt::Display;

const BYTES_MAX: usize = 256 << 10;
/// Parsing and matching recurse, so deeper nesting could overflow the stack.
const DEPTH_MAX: usize = 128;

#[derive(Clone, Copy)]
pub(crate) struct Cursor<'a> {
    pub(crate) rest: &'a [u8],
    len: usize,
    depth: usize,
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Result<Self, Error> {
        if text.len() > BYTES_MAX {
            return Err(invalid(format_args!(
                "a query or an expression may have {} KiB",
                BYTES_MAX >> 10
            )));
        }
        Ok(Cursor { rest: text, len: text.len(), depth: 0 })
    }

    pub(crate) fn offset(&self) -> usize {
        self.len - self.rest.len()
    }

    pub(crate) fn error(&self, why: impl Display) -> Error {
        let near = shown(&self.rest[..self.rest.len().min(20)]);
        invalid(format_args!("Syntax error at offset {} near `{near}`: {why}", self.offset()))
    }

    pub(crate) fn descend(&mut self) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(self.error(format_args!("clauses may be nested {DEPTH_MAX} deep")));
        }
        Ok(())
    }

    pub(crate) fn ascend(&mut self) {
        self.depth -= 1;
    }

    pub(crate) fn take_while(&mut self, is_taken: impl Fn(u8) -> bool) -> &'a [u8] {
        let (taken, rest) =
            self.rest.split_at(self.rest.iter().take_while(|it| is_taken(**it)).count());
        self.rest = rest;
        taken
    }

    /// Skips white space, and returns the next byte.
    pub(crate) fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    /// Takes a token if it follows at once.
    pub(crate) fn take_adjacent(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token.as_bytes()).map(|rest| self.rest = rest).is_some()
    }

    pub(crate) fn take(&mut self, token: &str) -> bool {
        self.peek();
        self.take_adjacent(token)
    }

    /// Takes two tokens, or none.
    pub(crate) fn take_both(&mut self, first: &str, second: &str) -> bool {
        let mut ahead = *self;
        (ahead.take(first) && ahead.take(second)).then(|| *self = ahead).is_some()
    }

    pub(crate) fn expect(&mut self, token: &str) -> Result<(), Error> {
        if self.take(token) { Ok(()) } else { Err(self.error(format_args!("expected `{token}`"))) }
    }

    /// Takes a word if it is this keyword, in any case.
    pub(crate) fn take_keyword(&mut self, keyword: &str) -> bool {
        self.peek();
        let mut ahead = *self;
        ahead
            .take_while(is_word_byte)
            .eq_ignore_ascii_case(keyword.as_bytes())
            .then(|| *self = ahead)
            .is_some()
    }

    pub(crate) fn word(&mut self, what: &str) -> Result<Vec<u8>, Error> {
        let word = take_word(&mut self.rest);
        if word.is_empty() { Err(self.error(format_args!("expected {what}"))) } else { Ok(word) }
    }

    /// Takes a number that is at least as long as the word at this position. As in Redis, such a number is one word
    /// with its sign, its point and its exponent. `signs` has the signs of the dialect.
    pub(crate) fn number_word(&mut self, signs: &[u8]) -> Option<&'a [u8]> {
        let text = self.rest;
        // Returns the end of the digits that follow an optional sign.
        let digits = |from: usize, signs: &[u8]| {
            let from = from + usize::from(text.get(from).is_some_and(|it| signs.contains(it)));
            let len = text[from..].iter().take_while(|it| it.is_ascii_digit()).count();
            (len > 0).then_some(from + len)
        };
        let mut end = digits(0, signs)?;
        for (marks, signs) in [(&b"."[..], &b""[..]), (b"eE", signs)] {
            if text.get(end).is_some_and(|it| marks.contains(it)) {
                end = digits(end + 1, signs).unwrap_or(end);
            }
        }
        let mut after_word = text;
        take_word(&mut after_word);
        (end >= text.len() - after_word.len()).then(|| self.rest.split_off(..end)).flatten()
    }

    /// Takes the text before the first of some bytes that no backslash escapes. The text keeps its backslashes.
    pub(crate) fn until(&mut self, ends: &[u8]) -> &'a [u8] {
        let mut len = 0;
        while let Some(byte) = self.rest.get(len).filter(|it| !ends.contains(it)) {
            len += 1 + usize::from(*byte == b'\\');
        }
        let (taken, rest) = self.rest.split_at(len.min(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// Takes a text in single or double quotes, if one follows. The text keeps its backslashes.
    pub(crate) fn quoted(&mut self) -> Option<&'a [u8]> {
        let quote = self.peek().filter(|it| b"'\"".contains(it))?;
        let mut ahead = Cursor { rest: &self.rest[1..], ..*self };
        let text = ahead.until(&[quote]);
        self.rest = ahead.rest.get(1..)?;
        Some(text)
    }

    /// Removes the backslashes before punctuation and white space.
    pub(crate) fn unescape(mut text: &[u8]) -> Vec<u8> {
        let mut plain = Vec::with_capacity(text.len());
        while let Some(byte) = text.split_off_first() {
            let escapes = *byte == b'\\'
                && text.first().is_some_and(|it| it.is_ascii() && !it.is_ascii_alphanumeric());
            plain.extend(if escapes { text.split_off_first() } else { Some(byte) });
        }
        plain
    }
}
