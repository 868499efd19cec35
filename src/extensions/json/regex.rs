//! The regular expressions of filters, whose work is counted.
//!
//! A lazy DFA matches most expressions in a time that depends only on the string. For some, such as `a[ab]{4000}c`, it
//! needs ever more states. Those are matched by simulating the NFA, which takes the string's length times the
//! expression's size, so that product is charged first.

use super::limits::{Error, Work};
use parking_lot::Mutex;
use regex_automata::Input;
use regex_automata::hybrid::dfa::{self, DFA};
use regex_automata::nfa::thompson::pikevm::{self, PikeVM};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::syntax;
use regex_syntax::hir::{Hir, HirKind};
use std::fmt;

/// Maximum length of an expression, and its size when compiled.
const TEXT_BYTES_MAX: usize = 1024;
const COMPILED_BYTES_MAX: usize = 4 << 20;
/// The [`Work`] of compiling an expression, of matching a byte, and of building a byte of the DFA.
pub(super) const COMPILE_COST: usize = 256 << 10;
const MATCH_COST: usize = 16;
const STATE_COST: usize = 8;
/// The work that the NFA has with a byte, for each character or class of the expression.
const NFA_COST: usize = 4;

/// Why a text was not compiled.
pub(super) enum Invalid {
    Syntax(String),
    TooLarge,
}

impl fmt::Display for Invalid {
    /// Says what was expected.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The lines before the last repeat the expression.
            Invalid::Syntax(text) => {
                write!(
                    f,
                    "a valid regular expression ({})",
                    text.lines().last().unwrap_or_default()
                )
            }
            Invalid::TooLarge => write!(
                f,
                "a regular expression of at most {TEXT_BYTES_MAX} bytes, and {} MiB when compiled",
                COMPILED_BYTES_MAX >> 20
            ),
        }
    }
}

#[derive(Default)]
struct Caches {
    dfa: Option<dfa::Cache>,
    nfa: Option<pikevm::Cache>,
}

pub(super) struct Regex {
    pub(super) text: Box<[u8]>,
    /// `None` if the expression is too large for one.
    dfa: Option<DFA>,
    nfa: PikeVM,
    size: usize,
    caches: Mutex<Caches>,
}

/// Returns the number of characters, classes and assertions in an expression, with its repetitions written out.
fn size_of(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(group) => size_of(&group.sub),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(size_of).fold(0, usize::saturating_add)
        }
        HirKind::Repetition(it) => {
            size_of(&it.sub).saturating_mul(it.max.unwrap_or(it.min).max(1) as usize)
        }
    }
}

impl Regex {
    pub(super) fn new(text: &[u8]) -> Result<Box<Self>, Invalid> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Invalid::TooLarge);
        }
        let hir =
            syntax::parse_with(&String::from_utf8_lossy(text), &syntax::Config::new().utf8(false))
                .map_err(|error| Invalid::Syntax(error.to_string()))?;
        let config = thompson::Config::new()
            .utf8(false)
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(COMPILED_BYTES_MAX));
        let nfa = thompson::Compiler::new().configure(config).build_from_hir(&hir);
        let nfa = nfa.map_err(|_| Invalid::TooLarge)?;
        // The DFA gives up when its cache is full, and at a word boundary in text that is not ASCII.
        let config = DFA::config().minimum_cache_clear_count(Some(0)).unicode_word_boundary(true);
        Ok(Box::new(Regex {
            text: text.into(),
            dfa: DFA::builder().configure(config).build_from_nfa(nfa.clone()).ok(),
            nfa: PikeVM::new_from_nfa(nfa).map_err(|_| Invalid::TooLarge)?,
            size: size_of(&hir),
            caches: Mutex::default(),
        }))
    }

    pub(super) fn is_match(&self, string: &[u8], work: &mut Work) -> Result<bool, Error> {
        work.spend(string.len() * MATCH_COST)?;
        let (caches, input) = (&mut *self.caches.lock(), Input::new(string).earliest(true));
        if let Some(dfa) = &self.dfa {
            let cache = caches.dfa.get_or_insert_with(|| dfa.create_cache());
            let before = cache.memory_usage();
            let found = dfa.try_search_fwd(cache, &input);
            work.spend(cache.memory_usage().saturating_sub(before) * STATE_COST)?;
            if let Ok(found) = found {
                return Ok(found.is_some());
            }
        }
        work.spend((string.len() + 1).saturating_mul(self.size).saturating_mul(NFA_COST))?;
        Ok(self.nfa.is_match(caches.nfa.get_or_insert_with(|| self.nfa.create_cache()), input))
    }
}
