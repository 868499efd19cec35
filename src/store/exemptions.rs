//! Keys that are never evicted.
//!
//! Three rules make keys *exempt*. `noevict-prefixes` and `noevict-databases` name them. The policy `volatile-strings-lru`
//! exempts the *lasting* keys: those without a TTL, except plain strings. They are queues, jobs, tag sets and counters, which
//! no application can compute again.
//!
//! An exempt key is in no eviction order, and has a mark in place of its links, by which the policies that sample keys skip
//! it. A key gets or loses its mark when it is written. After a change of the rules or a SWAPDB, each shard reviews its keys
//! in small steps (`shard/exempt.rs`). The rules themselves are checked before each eviction, so a key is safe before its
//! review.
//!
//! Exempt keys may take seven eighths of the memory limit, their *ceiling*. Beyond that, clients' writes that grow them are
//! refused, so the cache always has room. Keys that come from a file or another node may exceed the ceiling, since refusing
//! them would lose them. Small lasting keys have an *allowance* above the ceiling, since many of them get their TTL only from
//! the next command, as in `INCR; EXPIRE`.

use super::{DATABASES_MAX, DbSet, Policy};

const PREFIXES_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 128;
/// The allowance, as a fraction of the ceiling, and the size up to which a key may use it.
pub(super) const ALLOWANCE_PART: u64 = 16;
pub(super) const SMALL_BYTES_MAX: usize = 4 << 10;

/// The rules that name exempt keys.
#[derive(Debug, PartialEq)]
pub(crate) struct Exemptions {
    prefixes: Vec<Box<[u8]>>,
    /// Whether a prefix begins with a byte. Most other keys need no search.
    initials: [bool; 256],
    databases: DbSet,
    keeps_lasting: bool,
}

impl Exemptions {
    /// Reads the normalized values of the two parameters. Returns `None` if no key can be exempt.
    pub(crate) fn new(prefixes: &str, databases: &str, policy: Policy) -> Option<Self> {
        let prefixes: Vec<Box<[u8]>> =
            prefixes.split_whitespace().map(|prefix| prefix.as_bytes().into()).collect();
        let mut initials = [false; 256];
        prefixes.iter().for_each(|prefix| initials[usize::from(prefix[0])] = true);
        let databases =
            databases.split_whitespace().filter_map(database).fold(0, |set, db| set | 1 << db);
        let keeps_lasting = policy == Policy::VolatileStringsLru;
        let is_empty = prefixes.is_empty() && databases == 0 && !keeps_lasting;
        (!is_empty).then_some(Exemptions { prefixes, initials, databases, keeps_lasting })
    }

    /// Checks a value of `noevict-prefixes`, and returns it as CONFIG GET shows it. A mistake must not pass for a rule: that
    /// would protect nothing, and nobody would notice until jobs are lost.
    pub(crate) fn normalize_prefixes(text: &str) -> Result<String, String> {
        let mut words: Vec<&str> = text.split_whitespace().collect();
        words.sort_unstable();
        words.dedup();
        if words.len() > PREFIXES_MAX || words.iter().any(|word| word.len() > PREFIX_BYTES_MAX) {
            return Err(format!(
                "there may be {PREFIXES_MAX} prefixes of up to {PREFIX_BYTES_MAX} bytes each"
            ));
        }
        let mistake = if text.contains('*') {
            "a prefix is no pattern: leave out the *"
        } else if text.contains(',') {
            "separate prefixes by spaces, not by commas"
        } else if text.contains(['"', '\'', '“', '”', '‘', '’']) {
            "a prefix cannot have quotation marks"
        } else if words.iter().any(|word| word.contains(char::is_control)) {
            "a prefix cannot have control characters"
        } else {
            return Ok(words.join(" "));
        };
        Err(mistake.to_owned())
    }

    /// Does the same for `noevict-databases`.
    pub(crate) fn normalize_databases(text: &str) -> Result<String, String> {
        let numbers: Option<Vec<u8>> = text.split_whitespace().map(database).collect();
        let mut numbers = numbers.ok_or_else(|| {
            format!("expected numbers of databases below {DATABASES_MAX}, separated by spaces")
        })?;
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers.iter().map(u8::to_string).collect::<Vec<_>>().join(" "))
    }

    /// Returns whether all keys of a database are exempt.
    #[inline]
    pub(crate) fn has_database(&self, db: u8) -> bool {
        self.databases >> (usize::from(db) % DATABASES_MAX) & 1 == 1
    }

    /// Returns whether there are rules for prefixes or databases.
    #[inline]
    pub(crate) fn has_names(&self) -> bool {
        self.databases != 0 || !self.prefixes.is_empty()
    }

    /// Returns whether lasting keys are exempt.
    #[inline]
    pub(crate) fn keeps_lasting(&self) -> bool {
        self.keeps_lasting
    }

    /// Returns whether a key is exempt, by its name or because it `is_lasting`.
    #[inline]
    pub(crate) fn covers(&self, db: u8, key: &[u8], is_lasting: bool) -> bool {
        is_lasting && self.keeps_lasting || self.names(db, key)
    }

    /// Returns whether a key is exempt whatever its value and its TTL are.
    #[inline]
    pub(crate) fn names(&self, db: u8, key: &[u8]) -> bool {
        self.has_database(db)
            || key.first().is_some_and(|&initial| {
                self.initials[usize::from(initial)]
                    && self.prefixes.iter().any(|it| it[0] == initial && key.starts_with(it))
            })
    }
}

fn database(word: &str) -> Option<u8> {
    word.parse().ok().filter(|&db| usize::from(db) < DATABASES_MAX)
}

/// Returns the memory that exempt keys may take under a limit.
pub(crate) fn ceiling_of(limit: u64) -> u64 {
    limit - limit / 8
}

#[cfg(test)]
mod tests;
