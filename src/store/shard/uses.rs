//! Reports reads to the journal, so that a standby or a log has the eviction order of this shard.
//!
//! To report each read would cost more than the read. So time is divided into periods of about an eighth of the oldest
//! key's idle time, and a key is reported when its last use enters another period, or its use counter changes. The first
//! read of an old key is thus reported at once, a hot key once in each period, and no copy is wrong by more than a period.

use super::super::Budget;
use super::super::eviction::{Touch, stamp};
use super::super::journal::ChangedKey;
use super::Shard;

/// A period is this fraction of the oldest key's idle time, rounded down to a power of two, and at least a second.
const PERIODS: u64 = 8;
/// A shard may report so many uses in a second, and one more for each change of its keys. Beyond that, periods get longer:
/// if all keys are hot, the oldest one is young, and most reads would be reported.
const REPORTS_PER_SECOND: u64 = 256;
const DOUBLINGS_MAX: u32 = 10;
/// A stamp has 24 bits for its second.
const PERIOD_BITS_MAX: u32 = 22;

/// How often a shard reports uses.
#[derive(Default)]
pub(super) struct Pace {
    /// The logarithm of the period in seconds. `None` while no reader wants uses, or the policy ignores them.
    period_bits: Option<u32>,
    /// How often the period is doubled because of too many reports.
    doublings: u32,
    /// The second in which the period was chosen, the shard's changes until then, and the reports since.
    second: u64,
    changes: u64,
    reports: u64,
}

impl Shard {
    /// Records an access to a key.
    pub(in crate::store) fn touch(&mut self, handle: u32, touch: Touch, now: u64, budget: &Budget) {
        let before = self.entries.stamp(handle);
        self.eviction.used(&mut self.entries, handle, touch, now, budget);
        if let Some(period_bits) = self.pace.period_bits
            // The record of a new value has its uses.
            && touch != Touch::Overwrite
            // The handle shifts the periods, or all hot keys would be reported in the same second.
            && stamp::differs(before, self.entries.stamp(handle), period_bits, handle)
        {
            self.report_use(handle, now, budget);
        }
    }

    /// Repeats a use that another server or a log has recorded, with the counter that it has left.
    pub(in crate::store) fn repeat_use(
        &mut self,
        handle: u32,
        frequency: Option<u8>,
        now: u64,
        budget: &Budget,
    ) {
        self.eviction.used(&mut self.entries, handle, Touch::Read, now, budget);
        if let Some(frequency) = frequency {
            self.eviction.set_frequency(&mut self.entries, handle, frequency, now, budget);
        }
        if self.pace.period_bits.is_some() {
            self.report_use(handle, now, budget);
        }
    }

    #[inline(never)]
    fn report_use(&mut self, handle: u32, now: u64, budget: &Budget) {
        let Some(db) = self.tags.db(self.entries.meta(handle).tag()) else { return };
        let (key, hash) = (self.entries.key(handle), self.entries.hash(handle));
        let frequency = self.frequency(handle, now, budget);
        for tap in &self.followers.journal.taps {
            if tap.recorder.wants_uses() && tap.covers(&self.parts.hasher, hash, db, key) {
                tap.recorder.used(ChangedKey::new(db, key, hash), frequency);
            }
        }
        self.pace.reports += 1;
    }

    /// Chooses the period anew, once a second.
    pub(in crate::store) fn pace_uses(&mut self, now: u64) {
        let is_wanted = self.followers.journal.recorders().any(|it| it.wants_uses())
            && self.eviction.policy().observes_reads();
        if !is_wanted {
            self.pace.period_bits = None;
        } else if self.pace.period_bits.is_none() || self.pace.second != now / 1000 {
            let Pace { doublings, changes, reports, .. } = self.pace;
            let allowed = REPORTS_PER_SECOND + self.stats.changes.saturating_sub(changes);
            let doublings = match reports {
                _ if reports > allowed => DOUBLINGS_MAX.min(doublings + 1),
                _ if reports < allowed / 4 => doublings.saturating_sub(1),
                _ => doublings,
            };
            let period_s = (self.next_idle_s(now).unwrap_or(0) / PERIODS).max(1);
            let period_bits = Some((period_s.ilog2() + doublings).min(PERIOD_BITS_MAX));
            let (second, changes) = (now / 1000, self.stats.changes);
            self.pace = Pace { period_bits, doublings, second, changes, reports: 0 };
        }
    }
}
