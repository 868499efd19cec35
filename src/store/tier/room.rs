//! Lets writes wait until values have gone to disk, and evicts what the disk cannot take.

use crate::disk::Patience;
use crate::store::eviction::tails::FEW;
use crate::store::{Policy, SHARDS, Store, TierSettings, needed};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// A pause of the process counts as at most this time of waiting.
const TICK: Duration = Duration::from_millis(10);

/// How often a thread that waits looks again.
const POLL: Duration = Duration::from_micros(200);

/// A client waits a millisecond longer without a lock for each so many bytes of its write.
const BYTES_PER_MS: u64 = 50 << 10;

/// Maximum number of keys that are evicted for lack of disk space while a shard is locked once.
const EVICTED_PER_TURN: usize = 64;

/// Somebody who waits for room in memory.
struct Wait<'a> {
    store: &'a Store,
    need: usize,
    patience: Patience,
    /// The wait ends after this time even if the disk makes progress. Smaller writes may keep taking the room.
    left: Duration,
    /// The steps of the thread at the beginning, and its futile ones.
    first_step: u64,
    futile_steps: u64,
    /// The progress of the thread, and for how long that has not changed.
    progress: u64,
    silence: Duration,
    looked: Instant,
}

impl<'a> Wait<'a> {
    fn new(store: &'a Store, bytes: usize, patience: Patience, left: Duration) -> Self {
        let tier = &store.tier;
        Wait {
            store,
            need: needed(bytes),
            patience,
            left,
            first_step: tier.steps.load(Relaxed),
            futile_steps: tier.futile_steps.load(Relaxed),
            progress: tier.status.progress.load(Relaxed),
            silence: Duration::ZERO,
            looked: Instant::now(),
        }
    }

    /// Returns whether to wait further. If so, the thread knows of it.
    fn continues(&mut self) -> bool {
        let (tier, budget, now) = (&self.store.tier, &self.store.budget, Instant::now());
        let passed = (now - std::mem::replace(&mut self.looked, now)).min(TICK);
        let progress = tier.status.progress.load(Relaxed);
        let is_silent = std::mem::replace(&mut self.progress, progress) == progress;
        self.silence = if is_silent { self.silence + passed } else { Duration::ZERO };
        self.left = self.left.saturating_sub(passed);
        // Until the thread's next step, others then neither wait nor count on it.
        let stalled_ms = self.silence.as_millis() as u64;
        if tier.stalled_ms.fetch_max(stalled_ms, Relaxed) < Patience::CLIENT.0
            && stalled_ms >= Patience::CLIENT.0
        {
            tier.status.note("the disk does not take cold values in time; keys are evicted instead: check the disk".to_owned());
        }
        // The step that was under way at the beginning may have missed the last write.
        let is_unsettled = tier.is_eager()
            && tier.steps.load(Relaxed) < self.first_step + 2
            && tier.stalled_ms.load(Relaxed) < self.patience.0;
        // If all values are on disk, the write exceeds the limit until its own value is there too.
        let is_futile = tier.futile_steps.load(Relaxed) != self.futile_steps;
        // While the thread is silent, the wait goes on until the disk counts as hanging.
        let is_over = self.left.is_zero() && !is_silent;
        let continues = is_unsettled
            || tier.shortfall(budget, self.need) > 0
                && tier.makes_room(budget, self.patience)
                && !is_futile
                && !is_over;
        if continues {
            tier.ask_for(self.need);
        }
        continues
    }
}

/// What keys take and may take, in memory and on disk together, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Occupancy {
    pub(crate) used: u64,
    /// 0 if there is none.
    pub(crate) limit: u64,
}

impl Store {
    pub(crate) fn occupancy(&self) -> Occupancy {
        let limit = self.budget.limit();
        let used = self.budget.used() as u64 + self.tier.live_bytes();
        Occupancy { used, limit: if limit == 0 { 0 } else { limit + self.tier.capacity() } }
    }

    /// Returns the same for the summary of a file, by which a start tells whether the keys fit. That also holds for a start
    /// without a disk tier, or of a release that has none.
    pub(crate) fn occupancy_for_file(&self) -> Occupancy {
        let (limit, live) = (self.budget.limit_in_force(), self.tier.live_bytes());
        let on_disk = if limit == 0 || live == 0 { 0 } else { live.max(self.tier.capacity()) };
        Occupancy { limit: limit + on_disk, ..self.occupancy() }
    }

    /// Lets all values go to disk for the rest of a load, which has lifted the memory limit. When the settings apply again,
    /// the values that must not be evicted return to memory as far as they fit.
    pub(crate) fn let_all_values_leave(&self, now: u64) {
        let policy = Policy::AllkeysLru;
        self.budget.set_exemptions(None);
        self.budget.configure(0, policy);
        self.tier.configure(TierSettings { policy, ..self.tier.settings() }, &self.budget);
        // Ticks put the keys into the eviction order.
        while self.tick(now, false) {}
    }

    /// Returns whether a write of `bytes` bytes leaves so much memory free that no value need go to disk.
    #[inline]
    pub(crate) fn has_headroom(&self, bytes: usize) -> bool {
        self.tier.shortfall(&self.budget, needed(bytes).saturating_add(self.tier.headroom())) == 0
    }

    /// Returns whether a write of `bytes` bytes should wait for [`Store::room`]. If the write is a client's, the tier may
    /// evict again after a restart or a failover.
    pub(crate) fn should_await_room(&self, bytes: usize) -> bool {
        let (tier, budget) = (&self.tier, &self.budget);
        if !budget.could_hold(bytes) || budget.limit() == 0 || self.has_headroom(bytes) {
            return false;
        }
        if !budget.is_receiving() && tier.is_overfull() {
            budget.end_grace();
        }
        tier.wake();
        let waits = tier.shortfall(budget, needed(bytes)) > 0
            && tier.makes_room(budget, Patience::CLIENT)
            && budget.could_fit(bytes);
        tier.counters.delayed_writes.fetch_add(waits.into(), Relaxed);
        waits
    }

    /// Waits for a bounded time until a write of `bytes` bytes fits. Keys that arrive from elsewhere wait for as long as the
    /// disk makes progress. `sleep` makes the timers.
    pub(crate) async fn room<F: Future<Output = ()>>(
        &self,
        bytes: usize,
        sleep: impl Fn(Duration) -> F,
    ) {
        let left = match self.budget.is_receiving() {
            true => Duration::MAX,
            false => Duration::from_millis(Patience::CLIENT.0 + bytes as u64 / BYTES_PER_MS),
        };
        let mut wait = Wait::new(self, bytes, Patience::CLIENT, left);
        loop {
            let stepped = self.tier.stepped.notified();
            if !wait.continues() {
                return;
            }
            tokio::select! {
                biased;
                () = stepped => {}
                () = sleep(TICK) => {}
            }
        }
    }

    /// Blocks the thread until a write of `bytes` bytes fits, for as long as the disk makes progress. The caller must hold
    /// no shard lock, or lend its shards.
    pub(crate) fn await_room(&self, bytes: usize, patience: Patience) {
        let tier = &self.tier;
        if !tier.is_in_use() || tier.shortfall(&self.budget, bytes + tier.headroom()) == 0 {
            return;
        }
        tier.wake();
        let mut wait = Wait::new(self, bytes, patience, Duration::MAX);
        while wait.continues() {
            std::thread::sleep(POLL);
        }
    }

    /// Returns whether the values on disk exceed their share, and the store may evict now. A standby does not. Neither does
    /// a load, which lifts the memory limit, and compresses the values that the disk does not take.
    pub(super) fn must_trim_disk(&self, now: u64) -> bool {
        let budget = &self.budget;
        let is_loading = budget.limit() == 0 && self.tier.maxmemory.load(Relaxed) > 0;
        let evicts =
            budget.policy() != Policy::NoEviction && !budget.is_paused(now) && !budget.has_grace();
        self.tier.is_overfull() && evicts && !budget.keeps_all() && !is_loading
    }

    /// Evicts some of the oldest keys if the values on disk exceed their share. Returns whether there is more to do.
    pub(super) fn trim_disk(&self, now: u64) -> bool {
        // All shards give up the same share. Otherwise some would evict keys that are much newer than those of the others.
        let share = self.tier.excess_on_disk().div_ceil(SHARDS as u64);
        let mut has_evicted = false;
        for spares_young in [true, false] {
            for _ in (0..SHARDS).take_while(|_| self.tier.is_overfull()) {
                let index = self.tier.next_trimmed.fetch_add(1, Relaxed) % SHARDS;
                self.visit(index, |shard| {
                    self.note_tail(index, shard, now);
                    let oldest = self.tails.oldest();
                    // With few keys, as of large values, the oldest one of a shard may be the newest of all.
                    let is_young = self.tails.is_older(oldest, index, now)
                        || shard.evictable() < FEW && oldest != index;
                    let mut freed = 0;
                    for _ in (0..EVICTED_PER_TURN).filter(|_| !(spares_young && is_young)) {
                        let Some(bytes) = shard.evict_cold(now, &self.budget) else { break };
                        has_evicted = true;
                        freed += bytes;
                        if freed >= share {
                            break;
                        }
                    }
                    self.note_tail(index, shard, now);
                });
            }
            if has_evicted {
                break;
            }
        }
        has_evicted && self.tier.is_overfull()
    }

    /// Returns whether the keys that cannot be evicted take all memory by themselves.
    pub(crate) fn is_full_of_protected(&self) -> bool {
        (0..SHARDS).for_each(|index| self.lock(index).report_cold());
        // Under `noeviction`, the keys are in the eviction order all the same.
        !self.tier.may_evict(true) || self.tier.room_to_protect(&self.budget) == 0
    }

    /// Makes a standby evict keys down to a limit, because its disk takes no values. Otherwise it would lose its sync, and
    /// with it the protection of exempt keys.
    pub(crate) fn evict_for_bad_disk(&self, limit: u64, now: u64) {
        let mut has_evicted = true;
        while has_evicted && self.budget.used() as u64 > limit {
            has_evicted = false;
            for index in 0..SHARDS {
                let mut shard = self.lock_current(index);
                let before = shard.stats.evicted;
                has_evicted |= shard.evict(now, &self.budget);
                self.tier.missing_keys.fetch_add(shard.stats.evicted - before, Relaxed);
                self.unlock(shard);
            }
        }
    }
}
