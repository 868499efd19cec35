//! What commands see of an entry.

use super::Shard;
use crate::store::access::View;
use crate::store::{Budget, Policy, stamp};

impl Shard {
    /// Returns the value and metadata of an entry.
    pub(in crate::store) fn view(&self, handle: u32, now: u64, budget: &Budget) -> View<'_> {
        let (expires_at, idle_s, frequency) = self.expiry_and_uses(handle, now, budget);
        View {
            value: self.entries.value(handle),
            expires_at,
            idle_s,
            frequency,
            charged: self.entries.charge(handle),
            slack: self.entries.slack(handle),
            form: self.entries.form(handle),
        }
    }

    /// Returns `expires_at`, `idle_s` and `frequency` of an entry's [`View`].
    #[inline]
    pub(in crate::store) fn expiry_and_uses(
        &self,
        handle: u32,
        now: u64,
        budget: &Budget,
    ) -> (Option<u64>, u64, Option<u8>) {
        let (expires_at, stamp) = (self.entries.expires_at(handle), self.entries.stamp(handle));
        let frequency = match budget.policy() {
            Policy::AllkeysS3fifo => Some(self.entries.uses(handle)),
            policy if policy.is_lfu() => Some(stamp::count(stamp, now, budget.decay())),
            _ => None,
        };
        ((expires_at != 0).then_some(expires_at), stamp::idle_s(stamp, now), frequency)
    }
}
