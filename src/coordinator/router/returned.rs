//! The scripts that nodes have returned because they need other nodes, and what scripts have cost in a transaction.

use crate::script::{Digest, Script};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

/// Maximum number of scripts that a worker remembers.
const REMEMBERED_MAX: usize = 4096;
/// A script is tried at its node again after at most this many runs elsewhere.
const BYPASSES_MAX: u8 = 63;
/// For how long the last run of a script in a transaction counts.
const RUN_COUNTS_FOR: Duration = Duration::from_secs(600);
/// A script that has taken no longer is expected not to hold up a worker.
const SHORT_RUN: Duration = Duration::from_millis(1);

/// A hash of a script's name, and the slot of its first key: a script may need other nodes for only some queues.
pub(crate) type Usage = (u16, u16);

/// How often a script bypasses its node. That doubles whenever it is returned again.
#[derive(Default)]
struct Bypasses {
    left: u8,
    next: u8,
}

/// The last run of a script in a transaction.
struct LastRun {
    /// It has used only small keys that it declares, so it has cost no round trip.
    is_simple: bool,
    /// It may also do without a thread.
    is_short: bool,
    ended: Instant,
}

#[derive(Default)]
pub(crate) struct Returned {
    last_runs: RefCell<HashMap<Digest, LastRun>>,
    remembered: RefCell<BTreeMap<Usage, Bypasses>>,
}

impl Returned {
    pub(crate) fn note_run(&self, script: &Script, is_simple: bool, took: Duration) {
        // Workers all draw the same random numbers, as each redis-server does. Scripts on the same keys must not.
        let draws = || memchr::memmem::find(&script.text, b"random").is_some();
        let is_short =
            is_simple && took <= SHORT_RUN && (self.is_short(&script.digest) || !draws());
        let mut last_runs = self.last_runs.borrow_mut();
        if last_runs.len() >= REMEMBERED_MAX {
            last_runs.clear();
        }
        last_runs.insert(script.digest, LastRun { is_simple, is_short, ended: Instant::now() });
    }

    /// Returns whether the next run of a script in a transaction may begin without a thread.
    pub(crate) fn is_short(&self, script: &Digest) -> bool {
        self.last_runs.borrow().get(script).is_some_and(|it| it.is_short)
    }

    /// Returns whether the last run of a script in a transaction has cost no round trip, if there was one lately.
    pub(crate) fn is_simple(&self, script: &Digest) -> Option<bool> {
        let last_runs = self.last_runs.borrow();
        last_runs
            .get(script)
            .filter(|it| it.ended.elapsed() < RUN_COUNTS_FOR)
            .map(|it| it.is_simple)
    }

    /// Returns whether a script will probably be returned.
    pub(crate) fn is_expected(&self, usage: Usage) -> bool {
        self.remembered.borrow().get(&usage).is_some_and(|bypasses| bypasses.left > 0)
    }

    pub(crate) fn has(&self, usage: impl FnOnce() -> Usage) -> bool {
        let remembered = self.remembered.borrow();
        !remembered.is_empty() && remembered.contains_key(&usage())
    }

    pub(crate) fn expect_once(&self, usage: Usage) {
        self.remember(usage);
        self.remembered.borrow_mut().entry(usage).or_default().left += 1;
    }

    pub(crate) fn note_bypass(&self, usage: Usage) {
        if let Some(bypasses) = self.remembered.borrow_mut().get_mut(&usage) {
            bypasses.left = bypasses.left.saturating_sub(1);
        }
    }

    pub(crate) fn remember(&self, usage: Usage) {
        let mut remembered = self.remembered.borrow_mut();
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        let Bypasses { left, next } = remembered.entry(usage).or_default();
        (*left, *next) = (*next, BYPASSES_MAX.min(2 * *next + 1));
    }

    pub(crate) fn forget(&self, usage: Usage) {
        self.remembered.borrow_mut().remove(&usage);
    }
}
