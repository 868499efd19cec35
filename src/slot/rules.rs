//! The rules of `colocate`: prefixes that count as hash tags. They hold for the whole process, whose servers belong to
//! one cluster.

use super::crc::crc16;
use super::plain::{SLOTS, plain_slot, tag};
use super::set::SlotSet;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::cell::RefCell;
use std::fmt;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, LazyLock};

/// The most rules that users may set, and the most automatic ones.
pub(crate) const RULES_MAX: usize = 64;
pub(crate) const PREFIX_BYTES_MAX: usize = 128;

/// Counts the rules that were installed.
static GENERATION: AtomicU64 = AtomicU64::new(0);
static INSTALLED: LazyLock<Mutex<Arc<Rules>>> = LazyLock::new(Mutex::default);
/// The first bytes of the installed prefixes. Most other names need no search.
static INITIALS: [AtomicBool; 256] = [const { AtomicBool::new(false) }; _];
static PINS: RwLock<()> = RwLock::new(());

thread_local! {
    static CACHED: RefCell<(u64, Arc<Rules>)> = RefCell::default();
}

#[derive(Debug)]
struct Rule {
    prefix: String,
    slot: u16,
    /// It leaves names with a hash tag alone.
    is_automatic: bool,
    /// It has given a name its slot since [`Rules::take_used`].
    is_used: AtomicBool,
}

impl Rule {
    fn new(prefix: &str, is_automatic: bool) -> Self {
        let (prefix, slot) = (prefix.to_owned(), Rules::slot_of_prefix(prefix));
        Rule { prefix, slot, is_automatic, is_used: AtomicBool::new(false) }
    }
}

impl PartialEq for Rule {
    fn eq(&self, other: &Rule) -> bool {
        (&self.prefix, self.is_automatic) == (&other.prefix, other.is_automatic)
    }
}

/// A set of rules. As text, it is the value of `colocate`, and a line with its number and the automatic prefixes.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Rules {
    /// In the order of their prefixes. None begins with another.
    all: Vec<Rule>,
    /// How often the cluster had changed its rules before.
    pub(crate) number: u64,
}

/// Returns whether two prefixes have names in common.
pub(crate) fn overlap(one: &str, other: &str) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// Returns the prefixes of a text, in order.
fn prefixes(text: &str) -> Result<Vec<&str>, String> {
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
    } else if words.windows(2).any(|pair| overlap(pair[0], pair[1])) {
        "one prefix begins with another: keep only one of the two"
    } else {
        return Ok(words);
    };
    Err(mistake.to_owned())
}

impl Rules {
    /// Parses the prefixes of users and the automatic ones, each separated by spaces. The former displace the latter.
    pub(crate) fn new(manual: &str, automatic: &str, number: u64) -> Result<Self, String> {
        let (manual, mut automatic) = (prefixes(manual)?, prefixes(automatic)?);
        automatic.retain(|one| !manual.iter().any(|other| overlap(one, other)));
        let mut all: Vec<_> = manual.iter().map(|prefix| Rule::new(prefix, false)).collect();
        all.extend(automatic.iter().map(|prefix| Rule::new(prefix, true)));
        all.sort_unstable_by(|one, other| one.prefix.cmp(&other.prefix));
        Ok(Rules { all, number })
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (manual, rest) = text.split_once('\n').unwrap_or((text, "0"));
        let (number, automatic) = rest.split_once(' ').unwrap_or((rest, ""));
        Self::new(manual, automatic, number.parse().map_err(|_| "their number is invalid")?)
    }

    /// Returns a value of `colocate` as CONFIG GET shows it.
    pub(crate) fn normalize(text: &str) -> Result<String, String> {
        Ok(prefixes(text)?.join(" "))
    }

    /// Returns the slot of the names under a rule.
    pub(crate) fn slot_of_prefix(prefix: &str) -> u16 {
        crc16(prefix.as_bytes()) % SLOTS as u16
    }

    fn rule_for(&self, name: &[u8]) -> Option<&Rule> {
        let after = self.all.partition_point(|rule| rule.prefix.as_bytes() <= name);
        let rule = self.all[..after].last().filter(|it| name.starts_with(it.prefix.as_bytes()))?;
        (!rule.is_automatic || tag(name).is_none()).then_some(rule)
    }

    /// Returns the slot of a name under these rules, which need not be in force.
    pub(crate) fn slot_of(&self, name: &[u8]) -> u16 {
        self.rule_for(name).map_or_else(|| plain_slot(name), |rule| rule.slot)
    }

    /// Returns the automatic prefix that gives a name its slot.
    pub(crate) fn automatic_for(&self, name: &[u8]) -> Option<&str> {
        self.rule_for(name).filter(|rule| rule.is_automatic).map(|rule| rule.prefix.as_str())
    }

    pub(crate) fn automatic(&self) -> impl Iterator<Item = &str> {
        self.all.iter().filter(|rule| rule.is_automatic).map(|rule| rule.prefix.as_str())
    }

    /// Returns the automatic prefixes that have given a name its slot since the last call.
    pub(crate) fn take_used(&self) -> impl Iterator<Item = &str> {
        let used = self.all.iter().filter(|it| it.is_automatic && it.is_used.swap(false, Relaxed));
        used.map(|rule| rule.prefix.as_str())
    }

    pub(crate) fn in_force() -> Arc<Self> {
        INSTALLED.lock().clone()
    }

    /// Puts rules in force. A store by slot must [rehash](crate::store::Store::rehash) the keys whose slot this changes.
    pub(crate) fn install(rules: Arc<Self>) {
        let mut installed = INSTALLED.lock();
        for (byte, is_initial) in (0..=u8::MAX).zip(&INITIALS) {
            let begins = |rule: &Rule| rule.prefix.as_bytes().first() == Some(&byte);
            is_initial.store(rules.all.iter().any(begins), SeqCst);
        }
        *installed = rules;
        GENERATION.fetch_add(1, SeqCst);
    }

    /// Returns a number that changes with the rules in force; 0 before the first.
    #[inline(always)]
    pub(crate) fn generation() -> u64 {
        GENERATION.load(Relaxed)
    }

    /// Keeps the rules in force, for a thread that hashes keys before it locks their shards. It must not be nested.
    pub(crate) fn pin() -> RwLockReadGuard<'static, ()> {
        PINS.read()
    }

    /// Waits until the rules are not pinned, and keeps them so.
    pub(crate) fn unpinned() -> RwLockWriteGuard<'static, ()> {
        PINS.write()
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let manual = self.all.iter().filter(|rule| !rule.is_automatic);
        f.write_str(&manual.map(|rule| rule.prefix.as_str()).collect::<Vec<_>>().join(" "))?;
        if self.number > 0 {
            write!(f, "\n{}", self.number)?;
        }
        self.automatic().try_for_each(|prefix| write!(f, " {prefix}"))
    }
}

/// A step from some rules to others.
#[derive(Clone, PartialEq)]
pub(crate) struct RuleChange {
    pub(crate) old: Arc<Rules>,
    pub(crate) new: Arc<Rules>,
}

impl RuleChange {
    /// Returns whether it may give a name another slot.
    pub(crate) fn affects(&self, name: &[u8]) -> bool {
        let slot = |rules: &Rules| rules.rule_for(name).map(|rule| rule.slot);
        slot(&self.old) != slot(&self.new)
    }

    /// Returns the slots that such names have under the old rules.
    pub(crate) fn slots(&self) -> SlotSet {
        if self.new.all.iter().any(|rule| !self.old.all.contains(rule)) {
            return SlotSet::all();
        }
        let mut slots = SlotSet::default();
        let removed = self.old.all.iter().filter(|rule| !self.new.all.contains(rule));
        removed.for_each(|rule| slots.insert(rule.slot..rule.slot + 1));
        slots
    }
}

/// Returns the slot that a rule in force gives a name.
#[inline(always)]
pub(super) fn ruled_slot(name: &[u8]) -> Option<u16> {
    INITIALS[usize::from(*name.first()?)].load(Relaxed).then(|| search(name))?
}

#[cold]
#[inline(never)]
fn search(name: &[u8]) -> Option<u16> {
    let slot = |rules: &Rules| {
        let rule = rules.rule_for(name)?;
        // A store would make the workers compete for the cache line.
        if !rule.is_used.load(Relaxed) {
            rule.is_used.store(true, Relaxed);
        }
        Some(rule.slot)
    };
    let cached = CACHED.try_with(|cached| {
        let (mut cached, generation) = (cached.borrow_mut(), GENERATION.load(SeqCst));
        if cached.0 != generation {
            *cached = (generation, Rules::in_force());
        }
        slot(&cached.1)
    });
    // A thread that ends may have dropped its cache.
    cached.unwrap_or_else(|_| slot(&Rules::in_force()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn automatic_rules_give_way_to_tags_and_to_those_of_users() {
        let rules = Rules::new("a:b: c:", "a: d:", 3).unwrap();
        assert_eq!(rules.to_string(), "a:b: c:\n3 d:");
        for (name, like) in [("c:{t}", "{c:}"), ("d:1", "{d:}"), ("d:{t}", "t"), ("a:1", "a:1")] {
            assert_eq!(rules.slot_of(name.as_bytes()), plain_slot(like.as_bytes()), "{name}");
        }
    }

    fn rules() -> impl Strategy<Value = Rules> {
        ("[ab]{0,3}( [cd]{1,2})?", "[ab]{0,3}( [cd]{1,2})?", 1..9u64).prop_map(
            |(manual, automatic, number)| Rules::new(&manual, &automatic, number).unwrap(),
        )
    }

    proptest! {
        #[test]
        fn a_change_knows_the_names_that_move(old in rules(), new in rules(), name in "[a-d]{0,4}(\\{t\\})?") {
            prop_assert_eq!(&Rules::parse(&old.to_string()).unwrap(), &old);
            let (change, name) = (RuleChange { old: old.into(), new: new.into() }, name.as_bytes());
            let slot = change.old.slot_of(name);
            prop_assert!(change.affects(name) || slot == change.new.slot_of(name));
            prop_assert!(!change.affects(name) || change.slots().has(slot));
        }
    }
}
