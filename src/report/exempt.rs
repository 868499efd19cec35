//! The keys that are never evicted, and the queues that should be among them.

use serde::{Deserialize, Serialize};

/// From this share of their ceiling on, exempt keys are reported as a problem. The alert rule has the same number.
const NEARLY_FULL: f64 = 0.75;

/// The section about exempt keys; for a coordinator, the sums over its nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Exempt {
    /// The values of `noevict-prefixes` and `noevict-databases`.
    pub(crate) prefixes: String,
    pub(crate) databases: String,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    /// How much memory they may take; 0 without a rule or a limit.
    pub(crate) ceiling_bytes: u64,
    /// The largest share of its ceiling that a node has used, from 0 to 1.
    pub(crate) fullest: f64,
    /// The number of evicted lists, sorted sets and streams on which clients had waited.
    pub(crate) evicted_queues: u64,
    /// What to do about that; empty if no queue was evicted lately, or all of those are exempt by now.
    pub(crate) advice: String,
}

impl Exempt {
    /// Adds those of a node.
    pub(super) fn add(&mut self, other: Exempt) {
        self.keys = self.keys.saturating_add(other.keys);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.ceiling_bytes = self.ceiling_bytes.saturating_add(other.ceiling_bytes);
        self.fullest = self.fullest.max(other.fullest);
        self.evicted_queues = self.evicted_queues.saturating_add(other.evicted_queues);
        let texts = [&mut self.prefixes, &mut self.databases, &mut self.advice];
        for (own, its) in texts.into_iter().zip([other.prefixes, other.databases, other.advice]) {
            if own.is_empty() {
                *own = its;
            }
        }
    }

    pub(crate) fn has_rules(&self) -> bool {
        !self.prefixes.is_empty() || !self.databases.is_empty()
    }

    pub(crate) fn is_nearly_full(&self) -> bool {
        self.fullest >= NEARLY_FULL
    }

    /// Returns the warning for a node whose exempt keys take this share of their ceiling, if one is due.
    pub(crate) fn near_ceiling(share: f64) -> Option<String> {
        (share >= NEARLY_FULL).then(|| {
            format!(
                "the exempt keys of a server are at {:.0} % of their ceiling, beyond which their writes get -OOM: raise \
                 `maxmemory`, add a server, or delete finished jobs",
                100.0 * share
            )
        })
    }

    /// Returns what is wrong and, after a colon, what to do.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        let nearly_full = Self::near_ceiling(self.fullest);
        nearly_full.into_iter().chain(Some(self.advice.clone()).filter(|it| !it.is_empty()))
    }
}
