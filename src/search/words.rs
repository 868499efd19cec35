//! Reads the arguments of the commands of search one by one, and words their errors.

use crate::resp::Error;
use std::fmt::Display;
use std::ops::Bound;

/// Returns the beginning of a user's text, fit for an error.
pub(super) fn shown(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    String::from_utf8_lossy(&text[..text.len().min(80)]).replace(char::is_control, "?")
}

pub(super) fn invalid(why: impl Display) -> Error {
    Error::from(format!("ERR {why}"))
}

pub(super) fn unsupported(what: impl Display) -> Error {
    invalid(format_args!("Larder does not support {what}: see docs/search.md"))
}

/// Parses a number. It may be infinite, but not by having too large an exponent.
pub(super) fn parse_number(text: &[u8]) -> Option<f64> {
    let is_valid =
        |it: &f64| it.is_finite() || it.is_infinite() && !text.iter().any(u8::is_ascii_digit);
    str::from_utf8(text).ok()?.parse().ok().filter(is_valid)
}

/// The arguments that have not been read yet. Methods take the name of what they read, for their errors.
#[derive(Clone, Copy)]
pub(super) struct Words<'a>(pub(super) &'a [&'a [u8]]);

impl<'a> Words<'a> {
    pub(super) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Returns the next argument in upper case.
    pub(super) fn keyword(&mut self) -> Option<String> {
        self.0.split_off_first().map(|word| shown(word).to_ascii_uppercase())
    }

    /// Skips the next argument if it is this keyword.
    pub(super) fn take(&mut self, keyword: &str) -> bool {
        let is_next = self.0.first().is_some_and(|it| it.eq_ignore_ascii_case(keyword.as_bytes()));
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    pub(super) fn bytes(&mut self, of: &str) -> Result<&'a [u8], Error> {
        let next = self.0.split_off_first().copied();
        next.ok_or_else(|| invalid(format_args!("Bad arguments for {of}: an argument is missing")))
    }

    fn parse<T>(
        &mut self,
        of: &str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<T, Error> {
        let word = self.bytes(of)?;
        str::from_utf8(word).ok().and_then(parse).ok_or_else(|| {
            invalid(format_args!("Bad arguments for {of}: `{}` is not {expected}", shown(word)))
        })
    }

    pub(super) fn text(&mut self, of: &str) -> Result<&'a str, Error> {
        self.parse(of, "UTF-8 text of at most 4,096 bytes", |it| (it.len() <= 4096).then_some(it))
    }

    /// Reads the name of a field, without its optional `@`.
    pub(super) fn field(&mut self, of: &str) -> Result<&'a str, Error> {
        self.text(of).map(|it| it.strip_prefix('@').unwrap_or(it))
    }

    pub(super) fn count(&mut self, of: &str) -> Result<usize, Error> {
        self.parse(of, "an integer of 0 or more", |it| it.parse().ok())
    }

    pub(super) fn weight(&mut self, of: &str) -> Result<f64, Error> {
        self.parse(of, "a number from 0 to a billion", |it| parse_weight(it.as_bytes()))
    }

    pub(super) fn number(&mut self, of: &str) -> Result<f64, Error> {
        self.parse(of, "a number", |it| parse_number(it.as_bytes()))
    }

    /// Reads an end of a range, which `(` leaves out of the range.
    pub(super) fn bound(&mut self, of: &str) -> Result<Bound<f64>, Error> {
        self.parse(of, "a number", |it| match it.strip_prefix('(') {
            Some(number) => parse_number(number.as_bytes()).map(Bound::Excluded),
            None => parse_number(it.as_bytes()).map(Bound::Included),
        })
    }

    /// Reads a count, and returns so many arguments.
    pub(super) fn counted(&mut self, of: &str) -> Result<Words<'a>, Error> {
        let count = self.count(of)?;
        self.0.split_off(..count).map(Words).ok_or_else(|| {
            invalid(format_args!("Bad arguments for {of}: fewer than {count} arguments follow"))
        })
    }

    /// Reads a keyword, and returns the choice that has this name.
    pub(super) fn choice<T: Copy>(&mut self, of: &str, all: &[(&str, T)]) -> Result<T, Error> {
        let word = self.bytes(of)?;
        let found = all.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
        found.map(|(_, choice)| *choice).ok_or_else(|| {
            let names: Vec<_> = all.iter().map(|(name, _)| *name).collect();
            unsupported(format_args!("{of} `{}`, only {}", shown(word), names.join(", ")))
        })
    }
}

pub(super) fn parse_weight(text: &[u8]) -> Option<f64> {
    parse_number(text).filter(|it| (0.0..=1e9).contains(it))
}

/// Returns the name of one of the choices of [`Words::choice`].
pub(super) fn name_of<T: PartialEq>(choice: T, all: &[(&'static str, T)]) -> &'static str {
    all.iter().find(|(_, it)| *it == choice).map_or("", |(name, _)| name)
}
