//! Words and tags: how values are split into terms, and how terms are found.
//!
//! The terms of a field are kept in one string, with a [`GAP`] around each. A whole term, a prefix, a suffix and a
//! phrase then differ only in where their pattern has gaps, and one search for a substring finds any of them.

use memchr::memmem::Finder;
use rust_stemmers::{Algorithm, Stemmer};
use std::collections::BTreeSet;

/// Stands before and after each term. UTF-8 never has this byte.
const GAP: u8 = 0xff;
/// Stands between the strings of an array, so that no phrase reaches from one into the next.
const BREAK: u8 = 0xfe;
/// Longer words are not stemmed: no language has them, and the stemmer would be slow.
pub(super) const STEMMED_BYTES_MAX: usize = 64;

pub(super) type StopWords = BTreeSet<String>;

/// Returns the words that an index leaves out unless its definition names others.
pub(super) fn default_stop_words() -> StopWords {
    "a an and are as at be but by for if in into is it no not of on or such that the their then there these they this \
     to was will with"
        .split(' ')
        .map(str::to_owned)
        .collect()
}

/// Returns the form in which terms are compared. Invalid bytes become private characters, so they stay distinct.
pub(super) fn normalize(term: &[u8], keeps_case: bool) -> String {
    let mut normal = String::with_capacity(term.len());
    for chunk in term.utf8_chunks() {
        if keeps_case || chunk.valid().is_ascii() {
            normal.push_str(chunk.valid());
        } else {
            normal.extend(chunk.valid().chars().flat_map(char::to_lowercase));
        }
        normal.extend(
            chunk.invalid().iter().filter_map(|&it| char::from_u32(0x10_fe00 + u32::from(it))),
        );
    }
    if !keeps_case {
        normal.make_ascii_lowercase();
    }
    normal
}

pub(super) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Takes the word at the start of `text`, which may be empty. A backslash makes the next byte a part of the word.
pub(super) fn take_word(text: &mut &[u8]) -> Vec<u8> {
    let mut word = Vec::new();
    loop {
        let (plain, rest) = text.split_at(text.iter().take_while(|it| is_word_byte(**it)).count());
        word.extend_from_slice(plain);
        *text = rest;
        let [b'\\', escaped, rest @ ..] = rest else { return word };
        word.push(*escaped);
        *text = rest;
    }
}

/// Returns the normalized words of a text, also its stop words.
pub(super) fn words(mut text: &[u8]) -> impl Iterator<Item = String> {
    let next = move || {
        let word = (!text.is_empty()).then(|| take_word(&mut text))?;
        text.split_off_first();
        Some(normalize(&word, false))
    };
    std::iter::from_fn(next).filter(|word| !word.is_empty())
}

/// The normalized words or tags of a field, in their order.
#[derive(Default)]
pub(super) struct Terms(Vec<u8>);

impl Terms {
    pub(super) fn push(&mut self, term: &str) {
        if self.0.last() != Some(&GAP) {
            self.0.push(GAP);
        }
        self.0.extend_from_slice(term.as_bytes());
        self.0.push(GAP);
    }

    pub(super) fn begin_string(&mut self) {
        if !self.0.is_empty() {
            self.0.push(BREAK);
        }
    }

    pub(super) fn finish(self) -> Box<[u8]> {
        self.0.as_slice().into()
    }
}

/// Returns the terms in what [`Terms::finish`] has returned.
pub(super) fn split(terms: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut parts = terms.split(|&it| it == GAP);
    // No term stands before the first gap or after the last.
    _ = (parts.next(), parts.next_back());
    parts.filter(|it| it.first() != Some(&BREAK))
}

/// The sides on which a term may be longer than its pattern.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Wildcards {
    pub(super) before: bool,
    pub(super) after: bool,
}

/// What a query looks for among the terms of a field.
pub(crate) struct Pattern {
    finder: Finder<'static>,
    /// If set, the finder has only the beginning of this stem, and each word that it finds is stemmed and compared.
    stem: Option<String>,
}

/// The text with which some term of every match begins.
pub(super) struct Beginning<'a> {
    pub(super) text: &'a [u8],
    /// The term has nothing more.
    pub(super) is_whole: bool,
}

pub(super) fn stem(word: &str) -> std::borrow::Cow<'_, str> {
    if word.len() > STEMMED_BYTES_MAX {
        return word.into();
    }
    Stemmer::create(Algorithm::English).stem(word)
}

impl Pattern {
    /// Returns the pattern of one or more normalized terms that follow each other.
    pub(super) fn new(terms: &[impl AsRef<str>], wildcards: Wildcards) -> Self {
        let mut all = Terms::default();
        terms.iter().for_each(|term| all.push(term.as_ref()));
        let needle =
            &all.0[usize::from(wildcards.before)..all.0.len() - usize::from(wildcards.after)];
        Pattern { finder: Finder::new(needle).into_owned(), stem: None }
    }

    /// Returns the pattern of all words that have the same English stem as a word.
    pub(super) fn stemmed(word: &str) -> Self {
        let stem = stem(word).into_owned();
        // Stemming changes the last letter at most, except in "ability" to "able" and in "dying" to "die".
        let changed = if stem.ends_with("le") || stem.ends_with("ie") { 2 } else { 1 };
        let root = &stem[..stem.ceil_char_boundary(stem.len().saturating_sub(changed).max(1))];
        if root.is_empty() || !word.starts_with(root) {
            return Pattern::new(&[word], Wildcards::default());
        }
        let finder = Pattern::new(&[root], Wildcards { before: false, after: true }).finder;
        Pattern { finder, stem: Some(stem) }
    }

    pub(super) fn len(&self) -> usize {
        self.finder.needle().len()
    }

    pub(super) fn stem(&self) -> Option<&str> {
        self.stem.as_deref()
    }

    /// Returns the beginnings of terms, all of which each match has. The beginning of a suffix is unknown.
    pub(super) fn beginnings(&self) -> impl Iterator<Item = Beginning<'_>> {
        let needle = self.finder.needle();
        let prefix =
            memchr::memrchr(GAP, needle).map(|at| &needle[at + 1..]).filter(|it| !it.is_empty());
        let whole = split(needle).map(|text| Beginning { text, is_whole: true });
        whole.chain(prefix.map(|text| Beginning { text, is_whole: false }))
    }

    /// Counts the terms at which a match begins, up to `most`.
    pub(super) fn count(&self, mut terms: &[u8], most: usize) -> usize {
        let mut count = 0;
        while count < most
            && let Some(at) = self.finder.find(terms)
        {
            let rest = &terms[at + 1..];
            let (word, after) = rest.split_at(memchr::memchr(GAP, rest).unwrap_or(rest.len()));
            let has_stem = |wanted: &str| {
                str::from_utf8(word).is_ok_and(|it| it == wanted || stem(it) == wanted)
            };
            count += usize::from(self.stem.as_deref().is_none_or(has_stem));
            terms = after;
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stemmed_pattern_finds_exactly_the_words_with_its_stem() {
        let roots = "a d l sk run hop happ relat poss possi a capa gener commun nation news é";
        let endings = "s e y ie ies ied ying ing ning ed ly ily iness ble bly bility bilities ive ivity ion ional \
                       ation ational ator al ality alize ization ous ousness ency ence ful";
        for root in roots.split(' ') {
            let all: Vec<_> = endings.split(' ').map(|ending| format!("{root}{ending}")).collect();
            let mut terms = Terms::default();
            all.iter().for_each(|word| terms.push(word));
            for word in &all {
                let expected =
                    all.iter().filter(|it| stem(it) == stem(word) || **it == stem(word)).count();
                assert_eq!(Pattern::stemmed(word).count(&terms.0, usize::MAX), expected, "{word}");
            }
        }
    }
}
