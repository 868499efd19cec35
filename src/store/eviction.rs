//! Which key to evict next: the eviction order under each policy.
//!
//! Under most policies one list holds all keys, the least recently used one at its end; under `volatile-lru` and
//! `volatile-lrm` only those that expire. When a policy needs other lists than its predecessor, the old list is moved
//! over from its *newest* end to the *oldest* end of the new one, a few entries at a time: the order stays exact
//! throughout, and what is used meanwhile goes to the newest end of the new one.
//!
//! **S3-FIFO** (Yang et al., SOSP 2023) keeps new keys in a small queue. Those that are not used again before they
//! reach its end are evicted, and only the hashes of their names are remembered. The others, and those that return
//! while they are remembered, go to the main queue, where a key that was used gets another round. An access writes to
//! the key's own header and nothing else.
//!
//! Why this one: simulated over ten workloads (Zipf with and without scans, two traces, several sizes; 16 shards,
//! ghosts charged), mean hit ratios were 0.661 for S3-FIFO, 0.657 for W-TinyLFU with its best window (20 %), 0.654 for
//! SIEVE, 0.634 for LRU; S3-FIFO alone was never below LRU. It writes a header on one hit in five, where LRU relinks on
//! four in five and W-TinyLFU writes a sketch on each. The best parameters in the simulation: new keys take a tenth of
//! the memory, one use saves them, as many hashes are remembered as there are keys (6 bytes each, charged), and
//! overwriting a key does not count as a use.

pub(super) mod ages;
mod cold;
pub(super) mod ghost;
pub(super) mod order;
pub(super) mod policy;
pub(super) mod recency;
pub(super) mod stamp;
pub(super) mod tails;

use super::arena::NONE;
use super::budget::Budget;
use super::entry::Entries;
use super::index::Index;
use super::wheel::Wheel;
use ghost::Ghosts;
use order::{Order, list};
use policy::Policy;
use recency::Anchors;

/// Fraction of the memory that new keys may take under S3-FIFO.
const SMALL_PART: usize = 10;
/// Highest use count of a key.
const USES_MAX: u8 = 3;
/// Keys that one eviction examines before it takes the next one unconditionally.
const PROBES_MAX: usize = 64;
/// If fewer than one in this many keys expire, a policy for those finds them by their expiry time.
const RARE: usize = 128;

/// Work left after a change of policy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Done,
    /// Keys of the former lists are moved to the new ones.
    Move,
    /// Keys that were in no list are added at the oldest end; holds the position of the scan.
    Gather(u32),
}

/// How a key is used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Touch {
    Read,
    /// A part of its value is changed.
    Change,
    /// It gets another value.
    Overwrite,
}

/// How many random keys are compared, and whether they are those of the cold order or the others.
#[derive(Clone, Copy)]
struct Sample {
    samples: usize,
    is_cold: bool,
}

impl Sample {
    fn resident(samples: usize) -> Self {
        Sample { samples, is_cold: false }
    }
}

/// The order of eviction of a shard.
pub(super) struct Eviction {
    policy: Policy,
    pub(super) order: Order,
    ghosts: Ghosts,
    /// Set once keys have arrived from another server.
    anchors: Option<Box<Anchors>>,
    /// The same for the cold order.
    cold_anchors: Option<Box<Anchors>>,
    /// Only keys that expire are in the lists. Beside exempt or cold keys, all volatile policies need that: the lists are the only
    /// place where they find a key to evict in bounded time.
    orders_volatile: bool,
    /// Which of [`list::MAIN`] is in use.
    main: usize,
    change: Change,
    /// Some keys may be in no list, although the policy wants them in one.
    unlisted: bool,
}

impl Eviction {
    pub(super) fn new(policy: Policy) -> Self {
        Eviction {
            policy: policy.order(),
            order: Order::default(),
            ghosts: Ghosts::default(),
            anchors: None,
            cold_anchors: None,
            orders_volatile: policy.orders_volatile(),
            main: 0,
            change: Change::Done,
            unlisted: false,
        }
    }

    /// Returns the current policy. During a change, it may lag behind the configured one.
    pub(super) fn policy(&self) -> Policy {
        self.policy
    }

    /// Returns the memory that it takes, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.ghosts.bytes()
    }

    /// Starts a change of policy, which [`Eviction::proceed`] completes. Returns false if it has to wait for an earlier
    /// change. `needs_lists` says that there are exempt keys, or a disk tier.
    pub(super) fn follow(&mut self, policy: Policy, needs_lists: bool) -> bool {
        let policy = policy.order();
        let orders_volatile = policy.orders_volatile() || policy.is_volatile() && needs_lists;
        if policy == self.policy && orders_volatile == self.orders_volatile {
            return true;
        }
        if self.change != Change::Done {
            return false;
        }
        self.unlisted |= self.orders_volatile;
        let newcomers = self.policy == Policy::AllkeysS3fifo;
        if newcomers || self.orders_volatile != orders_volatile {
            self.main = 1 - self.main;
            self.change = Change::Move;
        }
        self.orders_volatile = orders_volatile;
        if policy != Policy::AllkeysS3fifo {
            self.ghosts.resize(0);
        }
        self.policy = policy;
        true
    }

    /// Continues a change of policy for at most `steps` steps. Returns whether there is more to do.
    #[inline]
    pub(super) fn proceed(&mut self, entries: &mut Entries, index: &Index, steps: usize) -> bool {
        if self.change == Change::Done {
            return false;
        }
        self.advance(entries, index, steps)
    }

    fn advance(&mut self, entries: &mut Entries, index: &Index, steps: usize) -> bool {
        self.order.settle(entries);
        for _ in 0..steps {
            match self.change {
                Change::Done => return false,
                Change::Move => {
                    // Once the policy has no small queue any more, its keys are the most recent ones.
                    let newcomers = self.policy != Policy::AllkeysS3fifo;
                    let lists = [if newcomers { list::SMALL } else { list::NONE }, self.former()];
                    let next = lists.map(|list| self.order.ends(list).newest);
                    match next.into_iter().find(|&handle| handle != NONE) {
                        Some(handle) => {
                            self.order.unlink(entries, handle);
                            if self.wants(entries, handle) {
                                self.order.push_oldest(entries, self.current(), handle);
                            }
                        }
                        None if self.unlisted && !self.orders_volatile => {
                            self.change = Change::Gather(0);
                        }
                        None => self.change = Change::Done,
                    }
                }
                Change::Gather(position) => {
                    let mut found: smallvec::SmallVec<u32, 32> = smallvec::SmallVec::new();
                    let next = index.scan(position, entries, |handle| found.push(handle));
                    for handle in found {
                        if entries.list(handle) == list::NONE {
                            self.order.push_oldest(entries, self.current(), handle);
                        }
                    }
                    self.unlisted = next.is_some();
                    self.change = next.map_or(Change::Done, Change::Gather);
                }
            }
        }
        self.change != Change::Done
    }

    /// Marks an entry as exempt, or makes it the next one to evict: its place in the order is not known.
    pub(super) fn set_exempt(&mut self, entries: &mut Entries, handle: u32, is_exempt: bool) {
        if is_exempt {
            return self.order.mark(entries, handle);
        }
        self.order.remove(entries, handle);
        if self.wants(entries, handle) {
            self.order.push_oldest(entries, self.current(), handle);
        }
    }

    /// Returns the number of entries in the lists.
    pub(super) fn listed(&self) -> usize {
        [list::SMALL, self.current(), self.former(), list::COLD]
            .map(|it| self.order.ends(it).len)
            .iter()
            .sum()
    }

    /// Adds a new entry, which is not exempt, to its list.
    pub(super) fn inserted(&mut self, entries: &mut Entries, handle: u32, hash: u64) {
        if self.orders_volatile && !entries.meta(handle).expires() {
            return;
        }
        if self.policy != Policy::AllkeysS3fifo {
            return self.order.push_newest(entries, self.current(), handle);
        }
        let list = if self.ghosts.take(hash as u32) { self.current() } else { list::SMALL };
        self.order.push_newest(entries, list, handle);
    }

    /// Notes that a key was used.
    pub(super) fn used(
        &mut self,
        entries: &mut Entries,
        handle: u32,
        touch: Touch,
        now: u64,
        budget: &Budget,
    ) {
        if self.policy == Policy::AllkeysLru && entries.meta(handle).list() == self.current() {
            let before = entries.stamp(handle);
            entries.set_stamp(handle, stamp::used(before, now));
            return self.order.renew(entries, handle);
        }
        self.used_by_policy(entries, handle, touch, now, budget);
    }

    /// Does the same under any policy. Kept apart, so that the default one does not pay for the others.
    #[inline(never)]
    fn used_by_policy(
        &mut self,
        entries: &mut Entries,
        handle: u32,
        touch: Touch,
        now: u64,
        budget: &Budget,
    ) {
        let before = entries.stamp(handle);
        let mut after = if self.policy.is_lfu() {
            stamp::counted(before, now, budget.decay(), fastrand::f64())
        } else {
            stamp::used(before, now)
        };
        let is_counted = self.policy == Policy::AllkeysS3fifo;
        // Overwriting says little about reuse: often several clients miss a key at once, and each one sets it.
        if is_counted && touch != Touch::Overwrite {
            after = stamp::with_uses(after, USES_MAX.min(stamp::uses(after) + 1));
        }
        if after != before {
            entries.set_stamp(handle, after);
        }
        let renews = touch != Touch::Read || self.policy.renews_on_read();
        if entries.list(handle) == list::COLD {
            if renews || is_counted {
                self.renew_cold(entries, handle);
            }
        } else if renews && !is_counted {
            self.renew(entries, handle);
        }
    }

    /// Sets for how many seconds a new entry has not been used, and moves it to its place in the order.
    pub(super) fn set_idle(
        &mut self,
        (entries, index): (&mut Entries, &Index),
        (hash, handle): (u64, u32),
        idle_s: u64,
        now: u64,
    ) {
        self.order.settle(entries);
        entries.set_stamp(handle, stamp::idle(entries.stamp(handle), now, idle_s));
        // Under `volatile-lru` and `volatile-lrm`, keys that do not expire are in no list.
        if entries.meta(handle).list() != list::NONE && idle_s > 0 {
            let anchors = self.anchors.get_or_insert_default();
            anchors.reorder((&mut self.order, entries, index), (hash, handle), now);
        }
    }

    /// Sets the use counter of an entry, if the policy has one.
    pub(super) fn set_frequency(
        &self,
        entries: &mut Entries,
        handle: u32,
        frequency: u8,
        now: u64,
        budget: &Budget,
    ) {
        let before = entries.stamp(handle);
        if self.policy.is_lfu() {
            entries.set_stamp(handle, stamp::with_count(before, frequency, now, budget.decay()));
        } else if self.policy == Policy::AllkeysS3fifo {
            entries.set_stamp(handle, stamp::with_uses(before, frequency.min(USES_MAX)));
        }
    }

    /// Adds an entry to its list, or removes it, after it has gained or lost its expiry time.
    pub(super) fn expiry_changed(&mut self, entries: &mut Entries, handle: u32) {
        let wanted = self.wants(entries, handle);
        if !wanted {
            self.order.unlink(entries, handle);
        } else if entries.list(handle) == list::NONE {
            self.order.push_newest(entries, self.current(), handle);
        }
    }

    /// Returns the key to evict next, if the policy has any. It is never one that is marked as exempt, and one of the cold
    /// order only if the wheel has led there.
    pub(super) fn victim(
        &mut self,
        entries: &mut Entries,
        index: &Index,
        wheel: &Wheel,
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        self.order.settle(entries);
        if budget.policy().is_volatile() && !self.policy.is_volatile() {
            // The configured policy waits for the previous change, but the keys that it protects must stay already.
            return wheel.soonest(entries, PROBES_MAX).filter(|&it| !entries.is_exempt(it));
        }
        let victim = match self.policy {
            Policy::AllkeysLru
            | Policy::AllkeysLrm
            | Policy::VolatileLru
            | Policy::VolatileLrm
            | Policy::VolatileStringsLru
            | Policy::NoEviction => self.oldest(entries),
            Policy::AllkeysS3fifo => self.quickly_demoted(entries),
            Policy::VolatileTtl => {
                // The first keys of a slot of the wheel expire first only if they had the same TTL as the others.
                let sampled = self.sampled(
                    entries,
                    (index, wheel),
                    Sample::resident(budget.samples()),
                    Entries::expires_at,
                );
                let candidates =
                    wheel.soonest(entries, budget.samples()).into_iter().chain(sampled);
                let evictable = candidates.filter(|&handle| !entries.is_exempt(handle));
                evictable.min_by_key(|&handle| entries.expires_at(handle))
            }
            Policy::AllkeysRandom | Policy::VolatileRandom => {
                self.sampled(entries, (index, wheel), Sample::resident(1), |_, _| fastrand::u64(..))
            }
            Policy::AllkeysLfu | Policy::VolatileLfu => {
                let rank = |entries: &Entries, handle| self.rank(entries, handle, now, budget);
                self.sampled(entries, (index, wheel), Sample::resident(budget.samples()), rank)
            }
        };
        if victim.is_some() {
            return victim;
        }
        // A sample may have had only exempt keys.
        let has_only_evictable = self.orders_volatile || !self.policy.is_volatile();
        let oldest = has_only_evictable.then(|| self.oldest(entries)).flatten();
        // Soon after a change of the policy, most keys that expire may not be in its list yet.
        let expires_soonest =
            || wheel.soonest(entries, PROBES_MAX).filter(|&handle| !entries.is_exempt(handle));
        oldest.or_else(|| self.policy.is_volatile().then(expires_soonest).flatten())
    }

    /// Returns what the LFU policies and `volatile-ttl` compare keys by: the lowest is evicted first.
    pub(super) fn rank(&self, entries: &Entries, handle: u32, now: u64, budget: &Budget) -> u64 {
        if !self.policy.is_lfu() {
            return entries.expires_at(handle);
        }
        let stamp = entries.stamp(handle);
        // Among keys with equal counts, the one idle for longest.
        let idle = stamp::idle_s(stamp, now);
        u64::from(stamp::count(stamp, now, budget.decay())) << 32 | (u64::from(u32::MAX) - idle)
    }

    /// Notes that a key is about to be evicted.
    pub(super) fn evicted(&mut self, entries: &Entries, handle: u32, hash: u64) {
        if self.policy == Policy::AllkeysS3fifo && entries.meta(handle).list() == list::SMALL {
            self.ghosts
                .resize(self.order.ends(self.current()).len + self.order.ends(list::SMALL).len);
            self.ghosts.remember(hash as u32);
        }
    }

    /// Returns for how long the oldest key of the main list has not been used, in seconds. If the policy must not evict
    /// that one, a key that expires soon stands for those that it may.
    pub(super) fn next_idle_s(&self, entries: &Entries, wheel: &Wheel, now: u64) -> Option<u64> {
        let lists = [self.former(), self.current(), list::SMALL];
        let oldest = lists.into_iter().map(|list| self.order.ends(list).oldest);
        let mut handle = oldest.into_iter().find(|&handle| handle != NONE)?;
        if self.policy.is_volatile() && !entries.meta(handle).expires() {
            handle = wheel.soonest(entries, 1)?;
        }
        Some(stamp::idle_s(entries.stamp(handle), now))
    }

    fn oldest(&mut self, entries: &mut Entries) -> Option<u32> {
        // Keys that have not been moved yet are older than those that have.
        for _ in 0..PROBES_MAX {
            let former = [self.former(), list::SMALL].map(|list| self.order.ends(list).oldest);
            let Some(handle) = former.into_iter().find(|&handle| handle != NONE) else { break };
            if self.wants(entries, handle) {
                return Some(handle);
            }
            self.order.unlink(entries, handle);
        }
        let oldest = self.order.ends(self.current()).oldest;
        (oldest != NONE).then_some(oldest)
    }

    /// Returns the key that S3-FIFO evicts next.
    fn quickly_demoted(&mut self, entries: &mut Entries) -> Option<u32> {
        for probes in 0.. {
            let (small, main) = (self.order.ends(list::SMALL), self.order.ends(self.current()));
            let is_last_probe = probes >= PROBES_MAX;
            if small.len > 0
                && (main.len == 0 || small.bytes * SMALL_PART >= small.bytes + main.bytes)
            {
                let uses = entries.uses(small.oldest);
                if uses == 0 || is_last_probe {
                    return Some(small.oldest);
                }
                self.order.unlink(entries, small.oldest);
                self.order.push_newest(entries, self.current(), small.oldest);
                entries.set_uses(small.oldest, 0);
            } else if main.len > 0 {
                let uses = entries.uses(main.oldest);
                if uses == 0 || is_last_probe {
                    return Some(main.oldest);
                }
                self.order.make_newest(entries, main.oldest);
                entries.set_uses(main.oldest, uses - 1);
            } else {
                break;
            }
        }
        // A change of policy has not moved any key yet.
        let oldest = self.order.ends(self.former()).oldest;
        (oldest != NONE).then_some(oldest)
    }

    /// Returns the key with the lowest `score` among at least `samples` random ones, unless those are hard to find among
    /// exempt keys.
    fn sampled(
        &self,
        entries: &Entries,
        (index, wheel): (&Index, &Wheel),
        Sample { samples, is_cold }: Sample,
        mut score: impl FnMut(&Entries, u32) -> u64,
    ) -> Option<u32> {
        if self.listed() * RARE < self.order.ends(list::EXEMPT).len {
            return None;
        }
        if self.policy.is_volatile() && wheel.len() * RARE <= index.len() {
            let candidates = wheel.sample(entries, samples, |bound| fastrand::usize(..bound));
            let evictable = candidates.filter(|&handle| !entries.is_exempt(handle));
            return evictable.min_by_key(|&handle| score(entries, handle));
        }
        let (mut best, mut seen) = (None, 0);
        // Whole buckets: their keys have only hash bits in common, and are found together.
        for _ in 0..PROBES_MAX {
            index.visit_random(
                |bound| fastrand::u32(..bound),
                |handle| {
                    let stays = self.policy.is_volatile() && !entries.meta(handle).expires();
                    let list = entries.list(handle);
                    if stays || list == list::EXEMPT || (list == list::COLD) != is_cold {
                        return;
                    }
                    seen += 1;
                    let score = score(entries, handle);
                    if best.is_none_or(|(least, _)| score < least) {
                        best = Some((score, handle));
                    }
                },
            );
            if seen >= samples {
                break;
            }
        }
        // If only few keys expire, the sample may have none of them.
        let found = best.map(|(_, handle)| handle);
        let soonest = || wheel.soonest(entries, 1).filter(|&handle| !entries.is_exempt(handle));
        found.or_else(|| self.policy.is_volatile().then(soonest).flatten())
    }

    fn renew(&mut self, entries: &mut Entries, handle: u32) {
        let list = entries.meta(handle).list();
        if list == self.current() {
            self.order.renew(entries, handle);
        } else if list != list::NONE || (self.unlisted && self.wants(entries, handle)) {
            self.order.unlink(entries, handle);
            if self.wants(entries, handle) {
                self.order.push_newest(entries, self.current(), handle);
            }
        }
    }

    /// Returns whether the policy has this entry in its lists.
    fn wants(&self, entries: &Entries, handle: u32) -> bool {
        (!self.orders_volatile || entries.meta(handle).expires()) && !entries.is_exempt(handle)
    }

    pub(super) fn current(&self) -> u8 {
        list::MAIN[self.main]
    }

    fn former(&self) -> u8 {
        list::MAIN[1 - self.main]
    }
}
