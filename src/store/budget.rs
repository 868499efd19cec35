//! The memory limit that all shards of a store share.

use super::eviction::policy::Policy;
use super::eviction::stamp::Decay;
use super::exemptions::ALLOWANCE_PART;
use super::journal::horizon::Horizon;
use super::{Exemptions, ceiling_of};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};

/// Tolerated fragmentation of the allocator (mostly by large values): this fraction of the limit, but at least
/// `HOLES_MIN`. Resident memory is promised not to exceed the limit by more than 5 % and 16 MB, apart from what is still
/// to be freed: large values (`store/reaper.rs`) and removed elements of collections (`GARBAGE_PART`). The rest of that
/// covers free cells of the arenas, memory not yet given back, and growth between two checks.
const HOLES_PART: u64 = 32;
/// On Arm, the allocator has pages of 64 KB, so that it works with any kernel. The unused ends of those pages look like holes,
/// about 20 MB in an idle process. Counting them would evict an eighth of a small cache for nothing.
const HOLES_MIN: u64 = if cfg!(target_arch = "aarch64") { 64 << 20 } else { 8 << 20 };
/// Largest fraction of the limit that is held back.
const HELD_BACK_PART: u64 = 8;
/// Fraction of the limit by which removed elements of collections may exceed it: they are freed soon, so that nothing
/// need be evicted or refused for them.
const GARBAGE_PART: u64 = 16;
/// Clients leave a reserve: this fraction of the limit, but at most that of the saved bytes. Keys that are loaded or
/// moved may use it, as another dictionary compresses the same values 1 or 2 % worse.
const RESERVE_PART: u64 = 32;
const RESERVE_SAVED_PART: u64 = 8;
/// They may exceed the limit by this fraction of it, but at most by that of the saved bytes.
const TOLERANCE_PART: u64 = 8;

/// Bytes used and allowed.
pub struct Budget {
    used: AtomicUsize,
    /// The part of `used` that belongs to removed elements of collections.
    garbage: AtomicUsize,
    /// The part of `used` that belongs to exempt keys, with their entries in the indexes of search.
    exempt: AtomicUsize,
    /// The part of `used` that is outside of the shards.
    outside: AtomicUsize,
    held_back: AtomicU64,
    reserve: AtomicU64,
    /// The number of those who bring keys from elsewhere.
    receivers: AtomicUsize,
    peak: AtomicUsize,
    limit: AtomicU64,
    /// See [`Budget::hold_surplus`] and [`Budget::allow_holds`].
    held_limit: AtomicU64,
    allows_holds: AtomicBool,
    policy: AtomicU8,
    exemptions: Mutex<Option<Arc<Exemptions>>>,
    /// [`Budget::ceiling`], or `u64::MAX` if there is none. Every write compares with it.
    ceiling: AtomicU64,
    /// Counts the changes of the policy and the exemptions, so that a shard notices both by one comparison.
    version: AtomicU32,
    samples: AtomicU32,
    log_factor: AtomicU32,
    decay_minutes: AtomicU32,
    /// In milliseconds since 1970.
    paused_until: AtomicU64,
    keeps_all: AtomicBool,
    /// The limit at [`Budget::begin_grace`]; 0 outside a grace period.
    grace_limit: AtomicU64,
    /// A key was evicted since the last [`Budget::take_has_evicted`].
    has_evicted: AtomicBool,
    /// How far keys expire in the background.
    pub(crate) horizon: Horizon,
}

impl Budget {
    /// Creates a budget of `limit` bytes; 0 means no limit.
    pub(crate) fn new(limit: u64, policy: Policy) -> Self {
        let budget = Budget {
            used: AtomicUsize::new(0),
            garbage: AtomicUsize::new(0),
            exempt: AtomicUsize::new(0),
            outside: AtomicUsize::new(0),
            held_back: AtomicU64::new(0),
            reserve: AtomicU64::new(0),
            receivers: AtomicUsize::new(0),
            peak: AtomicUsize::new(0),
            limit: AtomicU64::new(0),
            held_limit: AtomicU64::new(0),
            allows_holds: AtomicBool::new(false),
            policy: AtomicU8::new(0),
            exemptions: Mutex::default(),
            ceiling: AtomicU64::new(u64::MAX),
            version: AtomicU32::new(0),
            samples: AtomicU32::new(10),
            log_factor: AtomicU32::new(10),
            decay_minutes: AtomicU32::new(1),
            paused_until: AtomicU64::new(0),
            keeps_all: AtomicBool::new(false),
            grace_limit: AtomicU64::new(0),
            has_evicted: AtomicBool::new(false),
            horizon: Horizon::new(),
        };
        budget.configure(limit, policy);
        budget
    }

    /// Changes limit and policy at run time; the next ticks evict down to a lower limit.
    pub fn configure(&self, limit: u64, policy: Policy) {
        let earlier = Some(self.limit()).filter(|&it| it != 0).unwrap_or(self.used() as u64);
        if limit != 0 && limit < earlier && self.allows_holds.load(Relaxed) {
            self.held_limit.fetch_max(earlier, Relaxed);
        }
        let before = self.limit.swap(limit, Relaxed);
        self.update_ceiling();
        let old = self.policy.swap(policy as u8, Relaxed);
        if old != policy as u8 {
            self.version.fetch_add(1, Release);
        }
        if (before, old) != (limit, policy as u8) {
            if before != 0 && limit != 0 {
                self.end_grace();
            }
            self.held_back.store(0, Relaxed);
            self.reserve.fetch_min(limit / RESERVE_PART, Relaxed);
        }
    }

    /// Makes the shards look at the policy again.
    pub(super) fn note_change(&self) {
        self.version.fetch_add(1, Release);
    }

    /// Sets which keys are never evicted. The rules hold for the next eviction.
    pub(crate) fn set_exemptions(&self, rules: Option<Exemptions>) {
        let mut current = self.exemptions.lock().unwrap_or_else(PoisonError::into_inner);
        if current.as_deref() != rules.as_ref() {
            *current = rules.map(Arc::new);
            self.version.fetch_add(1, Release);
        }
        drop(current);
        self.update_ceiling();
    }

    /// Must follow each change of the limit in force or of the rules. The lock keeps an outdated result from being the last.
    fn update_ceiling(&self) {
        let rules = self.exemptions.lock().unwrap_or_else(PoisonError::into_inner);
        let limit = Some(self.limit_in_force()).filter(|&limit| limit != 0 && rules.is_some());
        self.ceiling.store(limit.map_or(u64::MAX, ceiling_of), Relaxed);
    }

    pub(crate) fn exemptions(&self) -> Option<Arc<Exemptions>> {
        self.exemptions.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns whether lasting keys are exempt.
    pub(crate) fn keeps_lasting(&self) -> bool {
        self.exemptions().is_some_and(|rules| rules.keeps_lasting())
    }

    /// Returns the memory of exempt keys, in bytes.
    pub(crate) fn exempt(&self) -> u64 {
        self.exempt.load(Relaxed) as u64
    }

    /// Notes a change of the memory that exempt keys take in a shard or an index.
    pub(crate) fn note_exempt(&self, before: usize, after: usize) {
        // A decrease wraps around, which is a subtraction.
        self.exempt.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    /// Returns how much memory exempt keys may take; 0 if there is no limit or no rule.
    pub(crate) fn ceiling(&self) -> u64 {
        Some(self.ceiling.load(Relaxed)).filter(|&it| it != u64::MAX).unwrap_or(0)
    }

    /// Returns whether `need` more bytes of exempt keys would exceed their ceiling.
    #[inline]
    pub(crate) fn exceeds_ceiling(&self, need: usize) -> bool {
        self.exempt() + need as u64 > self.ceiling.load(Relaxed)
    }

    /// Does the same for their ceiling with the allowance of small keys.
    pub(super) fn exceeds_allowance(&self, need: usize) -> bool {
        let ceiling = self.ceiling.load(Relaxed);
        self.exempt() + need as u64 > ceiling.saturating_add(ceiling / ALLOWANCE_PART)
    }

    /// Returns the part of the limit that exempt keys leave.
    pub(super) fn limit_of_cache(&self) -> u64 {
        self.limit().saturating_sub(self.exempt())
    }

    /// Lets memory stay at an earlier, higher limit while keys migrate to other nodes. 0 ends that.
    pub(crate) fn hold_surplus(&self, limit: u64) {
        if self.held_limit.swap(limit, Relaxed) != 0 && limit == 0 {
            // Otherwise the surplus would stay until a write needs room.
            self.end_grace();
        }
        self.update_ceiling();
    }

    pub(crate) fn held_limit(&self) -> u64 {
        self.held_limit.load(Relaxed)
    }

    /// Returns the limit, or the higher one of a hold. 0 means no limit.
    #[inline]
    pub(crate) fn limit_in_force(&self) -> u64 {
        match self.limit() {
            0 => 0,
            limit => limit.max(self.held_limit()),
        }
    }

    /// Sets whether a lower limit begins such a hold. Whoever allows that must also end the hold.
    pub(crate) fn allow_holds(&self, allows: bool) {
        self.allows_holds.store(allows, Relaxed);
    }

    /// Returns whether usage is high enough for [`Budget::hold_back`] to cause evictions.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let limit = self.limit();
        limit != 0 && self.used() as u64 >= limit - limit / HELD_BACK_PART
    }

    /// Returns how many bytes of fragmentation cost no keys.
    pub(crate) fn tolerated_holes(&self) -> u64 {
        (self.limit() / HOLES_PART).max(HOLES_MIN)
    }

    /// Lowers the effective limit by twice the fragmentation (`holes`, in bytes) beyond what is tolerated; twice, since
    /// evictions leave holes themselves at first. Quickly changing sizes cause some for a while, and the limit is for
    /// resident memory. A policy that may find nothing to evict keeps the whole limit. Several nodes in one process
    /// count each other's holes.
    pub(crate) fn hold_back(&self, holes: u64) {
        let (limit, policy) = (self.limit(), self.policy());
        let evicts = !policy.is_volatile() && policy != Policy::NoEviction;
        // The cache must keep working beside exempt keys at their ceiling.
        let most = if evicts { (limit / HELD_BACK_PART).min(self.limit_of_cache() / 2) } else { 0 };
        let beyond = holes.saturating_sub(self.tolerated_holes());
        self.held_back.store(beyond.saturating_mul(2).min(most), Relaxed);
    }

    /// Sets the reserve, given the bytes that compression saves.
    pub(super) fn set_reserve(&self, saved: u64) {
        let reserve = (self.limit() / RESERVE_PART).min(saved / RESERVE_SAVED_PART);
        self.reserve.store(if self.is_receiving() { 0 } else { reserve }, Relaxed);
    }

    /// Notes that keys begin to arrive which have fitted elsewhere. They get the reserve, and all that compression can
    /// save, before any key is evicted. [`Budget::end_receiving`] must follow.
    pub(crate) fn begin_receiving(&self) {
        self.receivers.fetch_add(1, Relaxed);
        self.reserve.store(0, Relaxed);
    }

    pub(crate) fn end_receiving(&self) {
        self.receivers.fetch_sub(1, Relaxed);
    }

    pub(super) fn is_receiving(&self) -> bool {
        self.receivers.load(Relaxed) > 0
    }

    /// Returns by how many bytes keys that arrive may exceed the limit rather than be refused, given the bytes that
    /// compression saves. Their sender may have had better dictionaries: those of the prefixes before a RENAME, say.
    pub(crate) fn tolerance(&self, saved: u64) -> u64 {
        if self.is_receiving() { self.limit().min(saved) / TOLERANCE_PART } else { 0 }
    }

    /// Returns by how many bytes memory exceeds the limit itself, with the reserve.
    pub(crate) fn overrun(&self) -> u64 {
        self.excess(0).saturating_sub(self.reserve.load(Relaxed))
    }

    /// Returns whether a value may be decompressed, for which nothing is evicted. It may use half of the reserve.
    pub(super) fn has_spare(&self, bytes: usize) -> bool {
        self.excess(bytes) <= self.reserve.load(Relaxed) / 2
    }

    /// Configures the LFU policies: keys compared for each eviction, and how fast the counters rise and decay
    /// (`maxmemory-samples`, `lfu-log-factor`, `lfu-decay-time`).
    pub(crate) fn configure_lfu(&self, samples: u32, log_factor: u32, decay_minutes: u32) {
        self.samples.store(samples, Relaxed);
        self.log_factor.store(log_factor, Relaxed);
        self.decay_minutes.store(decay_minutes, Relaxed);
    }

    /// Sets until when writes are paused (CLIENT PAUSE), in milliseconds since 1970. Reads and ticks then neither remove
    /// expired keys nor evict. Writes that are executed nevertheless do both.
    pub(crate) fn pause_until(&self, until: u64) {
        self.paused_until.store(until, Relaxed);
    }

    /// Returns whether writes are paused.
    #[inline]
    pub(crate) fn is_paused(&self, now: u64) -> bool {
        now < self.paused_until.load(Relaxed)
    }

    /// Sets whether no key is evicted, refused or expired in the background. A standby leaves that to its primary.
    pub(crate) fn keep_all(&self, keeps_all: bool) {
        self.keeps_all.store(keeps_all, Relaxed);
    }

    pub(crate) fn keeps_all(&self) -> bool {
        self.keeps_all.load(Relaxed)
    }

    /// Suspends eviction in the background until a write needs room, or the limit changes. The keys of a full node may
    /// take a little more memory in another process, and a restart or a failover alone must cost none of them.
    pub(crate) fn begin_grace(&self) {
        self.grace_limit.store(self.limit(), Relaxed);
    }

    pub(super) fn end_grace(&self) {
        if self.grace_limit.load(Relaxed) != 0 {
            self.grace_limit.store(0, Relaxed);
        }
    }

    pub(super) fn note_eviction(&self) {
        if !self.has_evicted.load(Relaxed) {
            self.has_evicted.store(true, Relaxed);
        }
    }

    pub(crate) fn take_has_evicted(&self) -> bool {
        self.has_evicted.swap(false, Relaxed)
    }

    pub(super) fn has_grace(&self) -> bool {
        self.grace_limit.load(Relaxed) == self.limit()
    }

    pub(super) fn samples(&self) -> usize {
        self.samples.load(Relaxed) as usize
    }

    pub(super) fn decay(&self) -> Decay {
        Decay {
            log_factor: self.log_factor.load(Relaxed),
            minutes: self.decay_minutes.load(Relaxed),
        }
    }

    /// Returns the number of bytes that keys, values and their bookkeeping take.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Returns how many of these bytes belong to elements that were removed from collections, and are freed in steps.
    pub(crate) fn garbage(&self) -> usize {
        self.garbage.load(Relaxed)
    }

    /// Returns whether writes gain room when removed elements are freed: there are more than may exceed the limit.
    pub(crate) fn has_much_garbage(&self) -> bool {
        self.garbage() as u64 > self.limit() / GARBAGE_PART
    }

    /// Returns the highest usage so far.
    pub(crate) fn peak(&self) -> usize {
        self.peak.load(Relaxed).max(self.used())
    }

    /// Returns the limit in bytes; 0 means no limit.
    pub(crate) fn limit(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    /// Returns the current policy.
    pub(crate) fn policy(&self) -> Policy {
        Policy::from_index(u64::from(self.policy.load(Relaxed)))
    }

    #[inline]
    pub(super) fn version(&self) -> u32 {
        self.version.load(Acquire)
    }

    /// Returns whether a single allocation of `bytes` could ever fit.
    pub(crate) fn could_hold(&self, bytes: usize) -> bool {
        let limit = self.limit();
        limit == 0 || bytes as u64 <= limit
    }

    /// Returns whether a write of `bytes` would fit after the eviction of all keys that are not exempt.
    pub(crate) fn could_fit(&self, bytes: usize) -> bool {
        let (exempt, limit) = (self.exempt(), self.limit_in_force());
        self.could_hold(bytes)
            && (limit == 0 || exempt.saturating_add(bytes as u64) <= limit || self.keeps_all())
    }

    /// Returns the number of bytes that must be freed before `need` more fit.
    pub(crate) fn excess(&self, need: usize) -> u64 {
        let excess = self.excess_over(self.limit_in_force(), need);
        if excess > 0 && self.keeps_all() { 0 } else { excess }
    }

    /// Does the same for any limit, also at a standby.
    #[inline(always)]
    pub(super) fn excess_over(&self, limit: u64, need: usize) -> u64 {
        if limit == 0 {
            return 0;
        }
        ((self.used() + need) as u64).saturating_sub(self.allowed_by(limit))
    }

    /// Returns how many bytes may be in use under a limit.
    #[inline(always)]
    pub(super) fn allowed_by(&self, limit: u64) -> u64 {
        let allowed = limit - self.held_back.load(Relaxed).min(limit / HELD_BACK_PART);
        let freed_soon = (self.garbage() as u64).min(limit / GARBAGE_PART);
        allowed.saturating_add(freed_soon).saturating_sub(self.reserve.load(Relaxed))
    }

    /// Returns the memory of indexes and dictionaries, which are outside of the shards.
    pub(super) fn outside(&self) -> u64 {
        self.outside.load(Relaxed) as u64
    }

    pub(super) fn charge(&self, bytes: usize) {
        let used = self.used.fetch_add(bytes, Relaxed) + bytes;
        // Read first: the peak moves rarely, and a plain read is not shared between writers' caches.
        if used > self.peak.load(Relaxed) {
            self.peak.fetch_max(used, Relaxed);
        }
    }

    pub(super) fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Relaxed);
    }

    /// Changes the charge for memory outside of the shards. Eviction makes room for it later.
    pub(crate) fn recharge(&self, before: usize, after: usize) {
        // A decrease wraps around, which is a subtraction.
        self.outside.fetch_add(after.wrapping_sub(before), Relaxed);
        if after > before { self.charge(after - before) } else { self.release(before - after) }
    }

    /// Notes a change of the memory that removed elements take in a shard.
    pub(super) fn note_garbage(&self, before: usize, after: usize) {
        // A decrease wraps around, which is a subtraction.
        self.garbage.fetch_add(after.wrapping_sub(before), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_are_taken_off_the_limit() {
        const MB: u64 = 1 << 20;
        let budget = Budget::new(200 * MB, Policy::AllkeysLru);
        budget.charge((200 * MB) as usize);
        for (holes, excess) in
            [(0, 0), (HOLES_MIN, 0), (HOLES_MIN + 3 * MB, 6 * MB), (900 * MB, 25 * MB)]
        {
            budget.hold_back(holes);
            assert_eq!(budget.excess(0), excess, "{holes}");
        }
        for policy in [Policy::NoEviction, Policy::VolatileLru] {
            budget.configure(200 * MB, policy);
            budget.hold_back(100 * MB);
            assert_eq!(budget.excess(0), 0, "{}", policy.name());
        }
    }

    #[test]
    fn what_is_freed_soon_may_exceed_the_limit_a_little() {
        const MB: usize = 1 << 20;
        let budget = Budget::new(160 * MB as u64, Policy::AllkeysLru);
        budget.charge(160 * MB);
        let mut before = 0;
        for (garbage, excess) in [(0, 30), (4, 26), (100, 20), (10, 20), (1, 29), (0, 30)] {
            budget.note_garbage(before * MB, garbage * MB);
            before = garbage;
            assert_eq!(budget.garbage(), garbage * MB);
            assert_eq!(budget.excess(30 * MB), excess * MB as u64, "{garbage}");
        }
        assert_eq!(budget.used(), 160 * MB);
        budget.configure(u64::MAX, Policy::AllkeysLru);
        budget.note_garbage(0, MB);
        assert_eq!(budget.excess(MB), 0, "the highest limit");
    }
}
