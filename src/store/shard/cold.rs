//! Moves the values of a shard to disk, and fetches them from there. To clients, that is no change. See `store/tier.rs`.

use super::Shard;
use crate::collections::Kind;
use crate::disk::{Extent, Patience, Record, Segment, Source};
use crate::store::access::LazyValue;
use crate::store::classes::cell_size;
use crate::store::cold_value::{ColdRef, ColdValue};
use crate::store::content::{Input, TypeByte};
use crate::store::entry::ADDRESS_BYTES;
use crate::store::eviction::order::list;
use crate::store::eviction::stamp;
use crate::store::meta::Meta;
use crate::store::partition::shard_index;
use crate::store::value::ValueRef;
use crate::store::{Budget, Policy};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What the index takes for an entry, on average.
const INDEX_BYTES: usize = 8;

/// A step of a review ends after so many buckets, or when the values that return take so many bytes.
const BUCKETS_PER_STEP: usize = 24;
const RETURNING_BYTES_MAX: usize = 256 << 10;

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

/// How much may leave a shard while it is locked.
pub(in crate::store) struct Allowance {
    pub(in crate::store) bytes: usize,
    pub(in crate::store) entries: usize,
}

/// A value on its way to disk.
pub(in crate::store) struct Leaving {
    hash: u64,
    tag: u8,
    what: TypeByte,
    len: usize,
    pub(in crate::store) record: Record,
}

impl Leaving {
    pub(in crate::store) fn shard(&self) -> usize {
        shard_index(self.hash)
    }

    /// Returns about how many bytes it takes in a write, at most.
    pub(in crate::store) fn bytes(&self) -> usize {
        self.len + self.record.key.len() + 32
    }
}

/// A value that must not stay on disk.
pub(in crate::store) struct Returning {
    hash: u64,
    pub(in crate::store) value: ColdValue,
    /// The memory that it needs.
    pub(in crate::store) bytes: usize,
}

/// What the tier knows of a shard.
#[derive(Default, Clone, Copy, PartialEq)]
pub(super) struct Reported {
    order_bytes: isize,
    saved: isize,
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
        let (cold, counters) = (self.entries.cold(handle)?, &self.parts.tier.counters);
        let read = cold.source.read(cold.extent, true);
        counters.blocking_reads.fetch_add((!read.has_ended()).into(), Relaxed);
        if read.wait(Patience::LOCKED).is_none() {
            self.evict_unreadable(handle, now, budget);
            return None;
        }
        counters.hits.fetch_add(matches!(why, Fetch::Read { .. }).into(), Relaxed);
        self.entries.compressed.segments.fetched = Some(read);
        let returns = why == Fetch::Keep
            || why == Fetch::Read { is_use: true } && self.is_warm(handle, now, budget);
        if !returns || !self.entries.arena.has_free_runs() {
            return Some(handle);
        }
        let (hash, tag) = (self.entries.hash(handle), self.entries.meta(handle).tag());
        let (key, what) = (self.entries.key(handle).to_vec(), self.entries.decompress(handle)?);
        self.keep_buffer((hash, handle), what, now, budget);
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
            && (tier.has_spare_memory(budget, bytes) || budget.has_spare(bytes) && is_recent())
    }

    fn evict_unreadable(&mut self, handle: u32, now: u64, budget: &Budget) {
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
        let (entries, tag) = (&self.entries, self.tags.of(db));
        let found =
            self.index.find(hash, |handle| entries.is_cold(handle) && entries.is(handle, tag, key));
        found.filter(|&handle| self.is_live(handle, now))
    }

    /// Returns whether only the use of a key has kept its value from going to disk.
    pub(in crate::store) fn is_resident(&self, hash: u64, db: u8, key: &[u8]) -> bool {
        let found = self.index.find(hash, |handle| self.entries.is(handle, self.tags.of(db), key));
        found.is_some_and(|handle| {
            !self.entries.is_cold(handle)
                && self.may_be_cold(handle)
                && self.leaving_bytes(handle).is_some()
        })
    }

    fn may_be_evicted(&self, handle: u32) -> bool {
        let meta = self.entries.meta(handle);
        self.parts.tier.may_evict(meta.expires()) && !self.is_covered(handle)
    }

    /// Returns whether the value of an entry may be on disk, which can fail at any time.
    pub(in crate::store) fn may_be_cold(&self, handle: u32) -> bool {
        self.parts.tier.is_on() && self.may_be_evicted(handle)
    }

    /// Returns the type byte and the bytes of a value, if it can go to disk, and that frees half of its entry's memory.
    fn leaving_bytes(&self, handle: u32) -> Option<(TypeByte, Bytes)> {
        let (entries, tier, meta) = (&self.entries, &self.parts.tier, self.entries.meta(handle));
        let cold = Meta::for_lengths(meta.key_len(), ADDRESS_BYTES, 0, meta.expires(), true);
        if meta.has_long_key()
            || entries.charge(handle) < 2 * cell_size(cold.len()) && !tier.is_eager()
        {
            return None;
        }
        let (what, bytes) = match entries.lazy(handle) {
            LazyValue::Cold(_) => return None,
            LazyValue::Compressed(compressed) => {
                let mut bytes = Vec::new();
                compressed.decompress(&mut bytes);
                (compressed.what, bytes.into())
            }
            // A large string is shared, not copied.
            LazyValue::Plain(ValueRef::Str(string)) => {
                (TypeByte::of_string(entries.form(handle)), string.to_bytes())
            }
            LazyValue::Plain(_) => entries
                .plain_bytes(handle)
                .map(|(what, bytes)| (what, bytes.into_owned().into()))?,
        };
        (what.kind() != Kind::Stream && bytes.len() <= tier.value_bytes_max())
            .then_some((what, bytes))
    }

    /// Moves the next entries that the policy would evict to the cold order. Adds the values that go to disk to `leaving`.
    pub(in crate::store) fn demote(
        &mut self,
        allowance: &mut Allowance,
        leaving: &mut Vec<Leaving>,
        now: u64,
        budget: &Budget,
    ) {
        while allowance.bytes > 0
            && allowance.entries > 0
            && let Some(handle) = self.eviction.next_to_demote(&mut self.entries)
        {
            allowance.entries -= 1;
            let (hash, tag) = (self.entries.hash(handle), self.entries.meta(handle).tag());
            if self.tags.db(tag).is_none() {
                self.remove_dead(handle, hash, budget);
                continue;
            }
            if self.exemptions().is_some() && self.review(handle) {
                continue;
            }
            if let Some((what, value)) =
                self.may_be_cold(handle).then(|| self.leaving_bytes(handle)).flatten()
            {
                let (len, key) = (value.len(), Bytes::copy_from_slice(self.entries.key(handle)));
                let one = Leaving { hash, tag, what, len, record: Record { key, value } };
                allowance.bytes = allowance.bytes.saturating_sub(one.bytes());
                leaving.push(one);
            }
            self.eviction.demote(
                (&mut self.entries, &self.index),
                (hash, handle),
                budget.is_receiving(),
                now,
            );
        }
        self.charge(budget);
        self.report_cold();
    }

    /// Replaces a value by the address at which it was written, unless its key has been used meanwhile. Each change of a
    /// value takes its entry out of the cold order, and only the caller's thread puts entries there.
    pub(in crate::store) fn finish_leaving(
        &mut self,
        leaving: &Leaving,
        written: Option<(&Source, Extent)>,
        now: u64,
        budget: &Budget,
    ) {
        let &Leaving { hash, tag, what, len, ref record } = leaving;
        let found = self.index.find(hash, |handle| self.entries.is(handle, tag, &record.key));
        let Some(handle) =
            found.filter(|&it| self.entries.list(it) == list::COLD && !self.entries.is_cold(it))
        else {
            return;
        };
        let Some((source, extent)) = written.filter(|_| self.entries.arena.has_free_runs()) else {
            return self.eviction.undo_demotion(&mut self.entries, handle);
        };
        let cold = ColdRef { what, source, extent, len };
        if cfg!(debug_assertions)
            && let Some((now_what, bytes)) = self.leaving_bytes(handle)
        {
            let mut written = Vec::new();
            cold.decode(&record.value, &mut written);
            assert!(now_what == what && bytes == written, "a value has changed in the cold order");
        }
        if self.may_be_cold(handle) {
            self.parts.tier.counters.spilled_bytes.fetch_add(extent.len.into(), Relaxed);
            self.set_address(hash, handle, cold, now, budget);
        }
    }

    fn set_address(
        &mut self,
        hash: u64,
        handle: u32,
        cold: ColdRef<'_>,
        now: u64,
        budget: &Budget,
    ) {
        let bytes = &self.entries.encode_cold(cold);
        self.convert(
            hash,
            handle,
            Input::Packed { what: cold.what.compressed(true), bytes },
            now,
            budget,
        );
    }

    /// Returns the entry, of any database, that refers to a record.
    pub(in crate::store) fn referrer(
        &self,
        hash: u64,
        segment: &Arc<Segment>,
        extent: Extent,
    ) -> Option<u32> {
        let is_it =
            |it: ColdRef<'_>| it.extent == extent && Arc::ptr_eq(&it.source.segment, segment);
        self.index.find(hash, |handle| {
            self.entries.is_cold(handle) && self.entries.cold(handle).is_some_and(is_it)
        })
    }

    /// Makes an entry refer to a copy of its record.
    pub(in crate::store) fn readdress(
        &mut self,
        (hash, handle): (u64, u32),
        (source, extent): (&Source, Extent),
        now: u64,
        budget: &Budget,
    ) {
        let Some(ColdRef { what, len, source: old, extent: from }) = self.entries.cold(handle)
        else {
            return;
        };
        if old.segment.is_unreadable(from) {
            return self.evict_unreadable(handle, now, budget);
        }
        self.set_address(hash, handle, ColdRef { what, source, extent, len }, now, budget);
    }

    /// Evicts a key of the cold order. Returns the bytes that its value took on disk, or `None` if the policy has no key.
    pub(in crate::store) fn evict_cold(&mut self, now: u64, budget: &Budget) -> Option<u64> {
        let victim =
            self.eviction.cold_victim(&mut self.entries, (&self.index, &self.wheel), now, budget);
        let (handle, mut freed) = (victim?, 0);
        if self.exemptions().is_none() || !self.review(handle) {
            freed = self.entries.cold(handle).map_or(0, |cold| cold.extent.len.into());
            self.evict_entry(handle, now, budget);
        }
        self.charge(budget);
        Some(freed)
    }

    /// Returns the key to evict for lack of memory, while there is a cold order.
    pub(super) fn victim_beside_cold(&mut self, now: u64, budget: &Budget) -> Option<u32> {
        self.report_cold();
        let Shard { entries, index, eviction, wheel, parts, .. } = self;
        if parts.tier.evicts_cold(budget)
            && let Some(cold) = eviction.cold_victim(entries, (index, wheel), now, budget)
        {
            return Some(cold);
        }
        let victim = eviction.victim(entries, index, wheel, now, budget);
        let is_evictable = |entries: &super::Entries, it: u32| {
            !budget.policy().is_volatile() || entries.meta(it).expires()
        };
        victim
            .filter(|&it| entries.list(it) != list::COLD)
            .or_else(|| eviction.next_to_demote(entries).filter(|&it| is_evictable(entries, it)))
            .or_else(|| eviction.cold_victim(entries, (index, wheel), now, budget))
            .or(victim)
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
        let mut next = Some(position).filter(|_| has_any);
        for _ in 0..BUCKETS_PER_STEP {
            let Some(position) = next.filter(|_| bytes < RETURNING_BYTES_MAX) else { break };
            next = self.visit_bucket(position, |shard, handle| {
                shard.eviction.dismiss_cold(&mut shard.entries, handle);
                let Some(cold) = shard.entries.cold(handle) else { return };
                if cold.is_unreadable() {
                    shard.evict_unreadable(handle, now, budget);
                } else if !shard.may_be_cold(handle) {
                    let (hash, needed) =
                        (shard.entries.hash(handle), shard.entries.full_charge(handle));
                    returning.push(Returning { hash, value: cold.to_owned(), bytes: needed });
                    bytes += needed;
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
        // A standby leaves evictions to its primary.
        let evicts = is_evictable
            && !budget.keeps_all()
            && !budget.is_paused(now)
            && budget.policy() != Policy::NoEviction;
        if evicts {
            self.evict_entry(handle, now, budget);
        }
        evicts
    }

    /// Tells the tier how much memory the cold order takes and saves.
    pub(in crate::store) fn report_cold(&mut self) {
        let order = self.eviction.order.ends(list::COLD);
        let order_bytes = (order.bytes + order.len * INDEX_BYTES) as isize;
        self.report_cold_as(Reported {
            order_bytes,
            saved: self.entries.compressed.segments.saved,
        });
    }

    pub(super) fn report_cold_as(&mut self, new: Reported) {
        let old = std::mem::replace(&mut self.reported_cold, new);
        if new != old {
            self.parts.tier.add(new.order_bytes - old.order_bytes, new.saved - old.saved);
        }
    }
}
