//! The eviction policies.

/// The policies (`maxmemory-policy`): Redis's, with Redis's meaning, and two of our own.
///
/// "Exact" means within the shard of the key that needs memory: each shard keeps its own order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Policy {
    /// The least recently used key; exact.
    #[default]
    AllkeysLru,
    /// The key least frequently used, by Redis's logarithmic counter that decays with time; the lowest of
    /// `maxmemory-samples` keys.
    AllkeysLfu,
    /// The least recently modified key: reading does not count; exact.
    AllkeysLrm,
    /// Any key.
    AllkeysRandom,
    /// S3-FIFO (Yang et al., SOSP 2023), which a scan cannot flush; `store/eviction.rs` explains it, and why it was
    /// chosen.
    AllkeysS3fifo,
    /// As `AllkeysLru`, among the keys that expire.
    VolatileLru,
    /// As `AllkeysLfu`, among the keys that expire.
    VolatileLfu,
    /// As `AllkeysLrm`, among the keys that expire.
    VolatileLrm,
    /// As `AllkeysRandom`, among the keys that expire.
    VolatileRandom,
    /// The key that expires first, to within a slot of the timing wheel: 8 ms of those due in half a second, half a
    /// second of those due in half a minute, and so on.
    VolatileTtl,
    /// Commands that need memory answer `-OOM`.
    NoEviction,
    /// As `AllkeysLru`, but keys that do not expire are exempt unless they are plain strings: see `store/exemptions.rs`.
    VolatileStringsLru,
}

use Policy::{
    AllkeysLfu, AllkeysLrm, AllkeysLru, AllkeysRandom, AllkeysS3fifo, NoEviction, VolatileLfu,
    VolatileLrm, VolatileLru, VolatileRandom, VolatileStringsLru, VolatileTtl,
};

impl Policy {
    const ALL: [Policy; 12] = [
        AllkeysLru,
        AllkeysLfu,
        AllkeysLrm,
        AllkeysRandom,
        AllkeysS3fifo,
        VolatileLru,
        VolatileLfu,
        VolatileLrm,
        VolatileRandom,
        VolatileTtl,
        NoEviction,
        VolatileStringsLru,
    ];

    /// The names that `maxmemory-policy` takes, in the order of [`Policy::from_index`].
    pub const NAMES: &'static [&'static str] = &[
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-lrm",
        "allkeys-random",
        "allkeys-s3fifo",
        "volatile-lru",
        "volatile-lfu",
        "volatile-lrm",
        "volatile-random",
        "volatile-ttl",
        "noeviction",
        "volatile-strings-lru",
    ];

    /// Returns the policy by its index in [`Policy::NAMES`], or the default if the index is out of range.
    pub fn from_index(index: u64) -> Self {
        Self::ALL.get(index as usize).copied().unwrap_or(AllkeysLru)
    }

    /// Returns its name.
    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Returns the policy that orders the keys which are not exempt.
    pub(crate) fn order(self) -> Self {
        if self == VolatileStringsLru { AllkeysLru } else { self }
    }

    /// Returns whether it counts how often keys are used.
    pub(crate) fn is_lfu(self) -> bool {
        matches!(self, AllkeysLfu | VolatileLfu)
    }

    /// Returns whether it may evict a key that is not exempt.
    pub(crate) fn may_evict(self, expires: bool) -> bool {
        self != Policy::NoEviction && (expires || !self.is_volatile())
    }

    /// Returns whether it evicts only keys that expire.
    pub(crate) fn is_volatile(self) -> bool {
        matches!(self, VolatileLru | VolatileLfu | VolatileLrm | VolatileRandom | VolatileTtl)
    }

    /// Returns whether it depends on how keys are used.
    pub(crate) fn observes_keys(self) -> bool {
        use Policy::{AllkeysLfu, AllkeysLrm, AllkeysLru, AllkeysS3fifo};
        use Policy::{VolatileLfu, VolatileLrm, VolatileLru};
        let any = [AllkeysLru, AllkeysLrm, AllkeysLfu, AllkeysS3fifo];
        any.contains(&self.order()) || [VolatileLru, VolatileLrm, VolatileLfu].contains(&self)
    }

    /// Returns whether it depends on how keys are read.
    pub(in crate::store) fn observes_reads(self) -> bool {
        self.observes_keys() && !matches!(self, AllkeysLrm | VolatileLrm)
    }

    /// Returns whether its eviction order contains only keys that expire.
    pub(in crate::store) fn orders_volatile(self) -> bool {
        matches!(self, VolatileLru | VolatileLrm)
    }

    /// Returns whether reading a key moves it in the order of eviction.
    pub(in crate::store) fn renews_on_read(self) -> bool {
        !matches!(self, AllkeysLrm | VolatileLrm | AllkeysS3fifo)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_agree() {
        assert_eq!(Policy::ALL.len(), Policy::NAMES.len());
        for (index, policy) in Policy::ALL.into_iter().enumerate() {
            assert_eq!(policy as usize, index);
            assert_eq!(Policy::from_index(index as u64), policy);
            let words: String = policy.name().split('-').collect();
            assert_eq!(format!("{policy:?}").to_lowercase(), words);
            assert_eq!(policy.is_volatile(), policy.order().name().starts_with("volatile"));
        }
    }
}
