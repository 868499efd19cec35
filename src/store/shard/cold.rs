//! Fetches the values of a shard that are on disk, and brings them back. To clients, that is no change. See `store/tier.rs`.

use super::Shard;
use crate::collections::{Due, Kind};
use crate::disk::Patience;
use crate::store::cold_value::{Read, Returning};
use crate::store::content::Input;
use crate::store::eviction::stamp;
use crate::store::owned::OwnedValue;
use crate::store::partition::shard_index;
use crate::store::reaper::Free;
use crate::store::tags::Name;
use crate::store::{Budget, Exemptions, Policy};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A step of a review ends after so many buckets, or when the values that return take so many bytes.
const BUCKETS_PER_STEP: usize = 24;
const RETURNING_BYTES_MAX: usize = 256 << 10;

/// A shard lets go of a fetched value of this size as soon as it is unlocked, and of a smaller one at its next tick.
const LARGE_BYTES: usize = 512 << 10;

/// An estimate counts all keys of a shard that has at most so many, and otherwise those of so many buckets.
const COUNTED_MAX: usize = 8192;
const SAMPLED_BUCKETS: usize = 512;

/// A shard asks again after so many milliseconds for a cold hash whose fields have expired.
const ASK_AGAIN_MS: u64 = 1000;

/// Why a value is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Fetch {
    /// It is looked at, or about to be changed.
    Look,
    /// A client reads it. If that counts as a use, the value may return to memory.
    Read { is_use: bool },
    /// It must return to memory.
    Keep,
}

impl Returning {
    pub(in crate::store) fn shard(&self) -> usize {
        shard_index(self.hash)
    }
}

impl Free for Option<Arc<Read>> {
    fn free_slice(&mut self) -> bool {
        *self = None;
        false
    }

    fn bytes(&self) -> usize {
        self.as_deref().map_or(0, Read::bytes)
    }
}

impl Shard {
    /// Makes sure that the value of an entry can be opened, until the next value is fetched. Returns the entry, which may
    /// have moved, or `None` if its key had to be evicted.
    #[inline(always)]
    pub(in crate::store) fn fetch(
        &mut self,
        handle: u32,
        why: Fetch,
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        if self.entries.is_cold(handle) {
            self.fetch_cold(handle, why, now, budget)
        } else {
            Some(handle)
        }
    }

    #[inline(never)]
    fn fetch_cold(&mut self, handle: u32, why: Fetch, now: u64, budget: &Budget) -> Option<u32> {
        let (cold, tier) = (self.entries.cold(handle)?, &self.parts.tier);
        let read = cold.known_read().unwrap_or_else(|| tier.in_steps.read(cold));
        tier.counters.blocking_reads.fetch_add((!read.has_ended()).into(), Relaxed);
        if read.wait(Patience::LOCKED).is_none() {
            self.evict_unreadable(handle, now, budget);
            return None;
        }
        tier.counters.hits.fetch_add(matches!(why, Fetch::Read { .. }).into(), Relaxed);
        if Read::bytes(&read) >= LARGE_BYTES {
            self.garbage.push(Box::new(Some(read.clone())));
        }
        self.entries.compressed.segments.fetched = Some(read);
        let returns = why == Fetch::Keep
            || why == Fetch::Read { is_use: true } && self.is_warm(handle, now, budget);
        if !returns || !self.entries.arena.has_free_runs() {
            return Some(handle);
        }
        self.keep_fetched(handle, now, budget)
    }

    /// Stores a cold value that has just been fetched. Returns its entry afterwards.
    pub(super) fn keep_fetched(&mut self, handle: u32, now: u64, budget: &Budget) -> Option<u32> {
        let (hash, tag) = (self.entries.hash(handle), self.entries.meta(handle).tag());
        let (key, cold) = (self.entries.key(handle).to_vec(), self.entries.cold(handle)?);
        let (what, upkeep) = (cold.shape.what, cold.next_upkeep());
        match self.entries.fetched_bytes(cold) {
            OwnedValue::Str(bytes) => {
                let bytes = bytes.clone();
                let value = match what.kind() == Kind::String {
                    true => Input::Str { value: (&bytes).into(), slack: 0, form: what.form() },
                    false => Input::Packed { what, bytes: &bytes },
                };
                self.convert(hash, handle, value, now, budget);
            }
            OwnedValue::Object(object) => {
                let mut object = Some(object.clone());
                let value = self.entries.prepare_object(&key, &mut object);
                self.convert(hash, handle, value, now, budget);
            }
        }
        if upkeep.is_some() {
            self.note_upkeep(Name { hash, tag, key: &key }, upkeep, budget);
        }
        self.report_cold();
        self.parts.tier.tick(budget);
        self.index.find(hash, |handle| self.entries.is(handle, tag, &key))
    }

    /// Returns whether a cold value that is read returns to memory: if that has room to spare, or if the value was used
    /// more recently than the oldest one there. A single read of an old value would displace another one for nothing, and
    /// cost the drive a write.
    fn is_warm(&self, handle: u32, now: u64, budget: &Budget) -> bool {
        let (tier, bytes) = (&self.parts.tier, self.entries.full_charge(handle));
        let is_recent = || {
            stamp::idle_s(self.entries.stamp(handle), now)
                < self.next_idle_s(now).unwrap_or(0).max(1)
        };
        !tier.is_eager()
            && (tier.has_spare_memory(budget, bytes)
                || tier.finds_room_for(budget, bytes) && is_recent())
    }

    pub(super) fn evict_unreadable(&mut self, handle: u32, now: u64, budget: &Budget) {
        let (Some(cold), tier) = (self.entries.cold(handle), &self.parts.tier) else { return };
        cold.source.segment.forget(cold.extent);
        tier.counters.unreadable.fetch_add(1, Relaxed);
        tier.missing_keys.fetch_add(budget.keeps_all().into(), Relaxed);
        if !self.may_be_evicted(handle) {
            tier.note_protection();
        }
        self.evict_entry(handle, now, budget);
    }

    /// Returns the entry of a key that has not expired, if its value is on disk.
    #[inline]
    pub(in crate::store) fn cold_entry(
        &self,
        hash: u64,
        db: u8,
        key: &[u8],
        now: u64,
    ) -> Option<u32> {
        self.live_entry(hash, db, key, now).filter(|&handle| self.entries.is_cold(handle))
    }

    pub(super) fn may_be_evicted(&self, handle: u32) -> bool {
        let meta = self.entries.meta(handle);
        self.parts.tier.may_evict(meta.expires()) && !self.is_covered(handle)
    }

    /// Returns whether the value of an entry may be on disk, which can fail at any time.
    pub(super) fn may_be_cold(&self, handle: u32) -> bool {
        self.parts.tier.is_on() && self.may_be_evicted(handle)
    }

    /// Estimates the memory of the keys that a policy and rules would never evict, with all their values in memory. Also
    /// returns whether some of those values are on disk and may be evicted now.
    pub(in crate::store) fn bytes_to_protect(
        &self,
        policy: Policy,
        rules: Option<&Exemptions>,
    ) -> (u64, bool) {
        let (entries, mut bytes, mut seen, mut has_cold) = (&self.entries, 0, 0, false);
        let mut count = |handle| {
            seen += 1;
            let meta = entries.meta(handle);
            let Some(db) = self.tags.db(meta.tag()) else { return };
            if !policy.may_evict(meta.expires())
                || rules.is_some_and(|it| {
                    it.covers(db, entries.key(handle), entries.is_lasting(handle))
                })
            {
                let is_cold = entries.is_cold(handle);
                bytes += if is_cold { entries.full_charge(handle) } else { entries.charge(handle) }
                    as u128;
                has_cold |= is_cold && self.may_be_evicted(handle);
            }
        };
        if self.index.len() <= COUNTED_MAX {
            let mut position = Some(0);
            while let Some(at) = position {
                position = self.index.scan(at, entries, &mut count);
            }
        } else {
            for _ in 0..SAMPLED_BUCKETS {
                self.index.visit_random(|bound| fastrand::u32(..bound), &mut count);
            }
        }
        ((bytes * self.index.len() as u128 / seen.max(1)) as u64, has_cold)
    }

    fn returning(&self, handle: u32) -> Option<Returning> {
        let (hash, bytes) = (self.entries.hash(handle), self.entries.full_charge(handle));
        Some(Returning { hash, value: self.entries.cold(handle)?.to_owned(), bytes })
    }

    /// Has the thread of the tier remove the expired fields of a cold hash. A tick must not wait for the disk.
    pub(super) fn ask_for_expiry(&mut self, name: Name<'_>, handle: u32, now: u64) {
        self.returning(handle).into_iter().for_each(|it| self.parts.tier.ask_for_expiry(it));
        self.upkeep.set(name, Some(Due { at: now + ASK_AGAIN_MS, garbage: 0, is_expiry: true }));
    }

    /// Removes the expired fields of a cold hash that has been read.
    pub(in crate::store) fn expire_cold(&mut self, one: &Returning, now: u64, budget: &Budget) {
        let cold = one.value.as_ref();
        let found = self.referrer(one.hash, &cold.source.segment, cold.extent);
        let Some(handle) = found.filter(|_| !budget.is_paused(now)) else { return };
        let (tag, key) = (self.entries.meta(handle).tag(), self.entries.key(handle).to_vec());
        if self.tags.db(tag).is_some() {
            let name = Name { hash: one.hash, tag, key: &key };
            self.expire_before_change(name, handle, budget.horizon.limit(now), budget);
        }
    }

    /// Looks at the entries of a few buckets. Evicts those whose values are unreadable. Returns the values that must not
    /// stay on disk, and the next position.
    pub(in crate::store) fn review_cold(
        &mut self,
        position: u32,
        now: u64,
        budget: &Budget,
    ) -> (Vec<Returning>, Option<u32>) {
        let (mut returning, mut bytes) = (Vec::new(), 0);
        let has_any = self.eviction.has_cold() || !self.entries.compressed.segments.is_empty();
        let mut next = has_any.then_some(position);
        for _ in 0..BUCKETS_PER_STEP {
            let Some(position) = next.filter(|_| bytes < RETURNING_BYTES_MAX) else { break };
            next = self.visit_bucket(position, |shard, handle| {
                shard.eviction.dismiss_cold(&mut shard.entries, handle);
                let Some(cold) = shard.entries.cold(handle) else { return };
                if cold.is_unreadable() {
                    shard.evict_unreadable(handle, now, budget);
                } else if !shard.may_be_cold(handle) {
                    returning.extend(shard.returning(handle).inspect(|it| bytes += it.bytes));
                }
            });
        }
        self.report_cold();
        (returning, next)
    }

    /// Brings a value back into memory if it `fits` and was read ahead. Otherwise evicts its key, if that is allowed.
    /// Returns false if the value stays on disk.
    pub(in crate::store) fn bring_back(
        &mut self,
        one: &Returning,
        fits: bool,
        now: u64,
        budget: &Budget,
    ) -> bool {
        let cold = one.value.as_ref();
        let Some(handle) = self.referrer(one.hash, &cold.source.segment, cold.extent) else {
            return true;
        };
        let is_evictable = self.may_be_evicted(handle);
        if self.may_be_cold(handle) {
            return true;
        }
        if fits
            && (is_evictable
                || !budget.exceeds_ceiling(one.bytes)
                || !self.entries.is_exempt(handle))
        {
            self.fetch(handle, Fetch::Keep, now, budget);
            return true;
        }
        let evicts = is_evictable && evicts_by_itself(budget, now);
        if evicts {
            self.evict_entry(handle, now, budget);
        }
        evicts
    }
}

/// Returns whether the thread of the tier may evict a key now. A standby leaves that to its primary.
pub(super) fn evicts_by_itself(budget: &Budget, now: u64) -> bool {
    !budget.keeps_all() && !budget.is_paused(now) && budget.policy() != Policy::NoEviction
}
