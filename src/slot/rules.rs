//! The rules of `colocate`: prefixes that count as hash tags. They hold for the whole process, whose servers belong to
//! one cluster.

use super::crc::crc16;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};

const RULES_MAX: usize = 64;
pub(crate) const PREFIX_BYTES_MAX: usize = 128;

/// Prefixes in order, with their checksums. None begins with another.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Prefixes(Vec<(String, u16)>);

impl Prefixes {
    /// Parses prefixes that are separated by spaces.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut words: Vec<&str> = text.split_whitespace().collect();
        words.sort_unstable();
        words.dedup();
        if words.len() > RULES_MAX || words.iter().any(|word| word.len() > PREFIX_BYTES_MAX) {
            return Err(format!(
                "there may be {RULES_MAX} prefixes of up to {PREFIX_BYTES_MAX} bytes each"
            ));
        }
        let mistake = if text.contains(['{', '}']) {
            "a prefix cannot have braces: keys with the same hash tag share a slot without a rule"
        } else if text.contains('*') {
            "a prefix is no pattern: leave out the *"
        } else if text.contains(',') {
            "separate prefixes by spaces, not by commas"
        } else if words.iter().any(|word| word.contains(char::is_control)) {
            "a prefix cannot have control characters"
        } else if words.windows(2).any(|pair| pair[1].starts_with(pair[0])) {
            "one prefix begins with another: keep only one of the two"
        } else {
            let rule = |word: &str| (word.to_owned(), crc16(word.as_bytes()));
            return Ok(Prefixes(words.into_iter().map(rule).collect()));
        };
        Err(mistake.to_owned())
    }

    /// Returns a value of `colocate` as CONFIG GET shows it.
    pub(crate) fn normalize(text: &str) -> Result<String, String> {
        let words: Vec<String> = Self::parse(text)?.0.into_iter().map(|rule| rule.0).collect();
        Ok(words.join(" "))
    }

    fn crc_of(&self, name: &[u8]) -> Option<u16> {
        let after = self.0.partition_point(|(prefix, _)| prefix.as_bytes() <= name);
        let (prefix, crc) = self.0[..after].last()?;
        name.starts_with(prefix.as_bytes()).then_some(*crc)
    }
}

/// The rules in force, and those that may replace them.
#[derive(Default)]
pub(crate) struct Rules {
    pub(crate) current: Prefixes,
    pub(crate) next: Option<Prefixes>,
    /// The slot of an [affected](Rules::affect) name was computed, as it is for every use of a key or channel.
    pub(crate) is_touched: AtomicBool,
}

/// Counts the installed rules; 0 before the first.
static GENERATION: AtomicU64 = AtomicU64::new(0);
static INSTALLED: Mutex<Option<Arc<Rules>>> = Mutex::new(None);

thread_local! {
    static CACHED: RefCell<(u64, Option<Arc<Rules>>)> = const { RefCell::new((0, None)) };
}

impl Rules {
    /// Puts rules in force. No store by slot may hold a key whose slot this changes.
    pub(crate) fn install(current: Prefixes, next: Option<Prefixes>) -> Arc<Self> {
        let rules = Arc::new(Rules { current, next, is_touched: AtomicBool::new(false) });
        *INSTALLED.lock() = Some(rules.clone());
        GENERATION.fetch_add(1, SeqCst);
        rules
    }

    /// Returns a number that changes with the rules.
    #[inline(always)]
    pub(crate) fn generation() -> u64 {
        GENERATION.load(Relaxed)
    }

    /// Returns whether the next rules may give a name another slot.
    pub(crate) fn affect(&self, name: &[u8]) -> bool {
        self.next.as_ref().is_some_and(|next| next.crc_of(name) != self.current.crc_of(name))
    }

    fn crc_of(&self, name: &[u8]) -> Option<u16> {
        if self.affect(name) {
            self.is_touched.store(true, SeqCst);
        }
        self.current.crc_of(name)
    }
}

/// Returns the checksum of the prefix that a name has.
#[cold]
#[inline(never)]
pub(super) fn crc_of(name: &[u8]) -> Option<u16> {
    let cached = CACHED.try_with(|cached| {
        let (mut cached, generation) = (cached.borrow_mut(), GENERATION.load(SeqCst));
        if cached.0 != generation {
            *cached = (generation, INSTALLED.lock().clone());
        }
        cached.1.as_ref()?.crc_of(name)
    });
    // A thread that ends may have dropped its cache.
    cached.unwrap_or_else(|_| INSTALLED.lock().as_ref()?.crc_of(name))
}
