//! Moves the entries of a shard to the cold order and their values to disk, and evicts from that order. To clients, only
//! an eviction is a change. See `store/tier.rs`.

use super::Shard;
use super::cold::evicts_by_itself;
use crate::disk::{Extent, Record, Segment};
use crate::store::Budget;
use crate::store::access::LazyValue;
use crate::store::cold_value::Source;
use crate::store::cold_value::{ColdObject, ColdRef, Shape, encoded, shrunk};
use crate::store::content::{Input, TypeByte};
use crate::store::entry::ADDRESS_BYTES;
use crate::store::eviction::order::list;
use crate::store::eviction::stamp;
use crate::store::owned::OwnedValue;
use crate::store::partition::shard_index;
use crate::store::tags::Name;
use crate::store::value::ValueRef;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What the index takes for an entry, on average.
const INDEX_BYTES: usize = 8;

/// A value of this size that is in use goes to disk only if no other value can.
const LARGE_BYTES: usize = 1 << 20;

/// Which entries a shard gives up. The next round follows only if no shard has given up any.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Round {
    /// A large value that is in use stays. It may be the oldest of its shard only because that has no other.
    Idle,
    All,
    /// A value that is too large for the disk is evicted.
    Oversized,
}

/// How much may leave a shard while it is locked.
pub(in crate::store) struct Allowance {
    pub(in crate::store) bytes: usize,
    pub(in crate::store) entries: usize,
    pub(in crate::store) round: Round,
    /// Set if the shard has kept a value that is too large for the disk.
    pub(in crate::store) has_oversized: bool,
}

/// A value on its way to disk.
pub(in crate::store) struct Leaving {
    hash: u64,
    tag: u8,
    shape: Shape,
    /// The memory of its entry.
    charge: usize,
    /// Until it is encoded into the record.
    value: Option<OwnedValue>,
    pub(in crate::store) record: Record,
}

impl Leaving {
    pub(in crate::store) fn shard(&self) -> usize {
        shard_index(self.hash)
    }

    /// Returns about how many bytes it takes in a write.
    pub(in crate::store) fn bytes(&self) -> usize {
        self.record.size() + self.value.as_ref().map_or(0, OwnedValue::bytes)
    }

    /// Completes the record. That takes long for a large object, so no shard should be locked.
    pub(in crate::store) fn encode(&mut self, compresses: bool, progress: &dyn Fn()) {
        let Some(bytes) = self.value.take().map(|value| encoded(value, progress)) else { return };
        self.shape.len = bytes.len();
        self.record.value = if compresses { shrunk(bytes) } else { bytes };
    }
}

/// What the tier knows of a shard.
#[derive(Default, Clone, Copy, PartialEq)]
pub(super) struct Reported {
    order_bytes: isize,
    fixed_bytes: isize,
    saved: isize,
}

impl Shard {
    /// Returns whether only the use of a key has kept its value from going to disk.
    pub(in crate::store) fn is_resident(&self, hash: u64, db: u8, key: &[u8]) -> bool {
        let found = self.index.find(hash, |handle| self.entries.is(handle, self.tags.of(db), key));
        found.is_some_and(|handle| self.should_leave(handle) && !self.is_oversized(handle))
    }

    /// Returns whether a value in memory may go to disk, and that would free half of its entry's memory.
    fn should_leave(&self, handle: u32) -> bool {
        let entries = &self.entries;
        !entries.is_cold(handle)
            && self.may_be_cold(handle)
            && (entries.charge(handle) >= 2 * entries.charge_for_len(handle, ADDRESS_BYTES, true)
                || self.parts.tier.is_eager())
    }

    fn is_oversized(&self, handle: u32) -> bool {
        self.entries.full_charge(handle) as u64 > self.parts.tier.value_bytes_max()
    }

    /// Returns a clone of a value that is in memory. A large one shares its memory.
    fn leaving(&self, hash: u64, handle: u32) -> Option<Leaving> {
        let (entries, charge) = (&self.entries, self.entries.charge(handle));
        let (what, value) = match (entries.lazy(handle), entries.plain_bytes(handle)) {
            (LazyValue::Cold(_), _) => return None,
            (LazyValue::Compressed(compressed), _) => {
                let mut bytes = Vec::new();
                compressed.decompress(&mut bytes);
                (compressed.what, OwnedValue::Str(bytes.into()))
            }
            (LazyValue::Plain(ValueRef::Str(string)), _) => {
                (TypeByte::of_string(entries.form(handle)), OwnedValue::Str(string.to_bytes()))
            }
            (_, Some((what, bytes))) => (what, OwnedValue::Str(bytes.into_owned().into())),
            (LazyValue::Plain(ValueRef::Collection(it)), None) => {
                (TypeByte::of_collection(it.kind(), 0), OwnedValue::Object(it.to_object().into()))
            }
            (LazyValue::Plain(ValueRef::Extension(it)), None) => {
                (TypeByte::of_extension(it), OwnedValue::Object(it.into()))
            }
        };
        let object = matches!(value, OwnedValue::Object(_)).then(|| {
            let next_expiry = self.next_upkeep(handle).filter(|due| due.is_expiry);
            ColdObject { charge: charge as u32, next_expiry: next_expiry.map_or(0, |due| due.at) }
        });
        Some(Leaving {
            hash,
            tag: entries.meta(handle).tag(),
            shape: Shape { what, len: 0, object },
            charge,
            value: Some(value),
            record: Record {
                key: Bytes::copy_from_slice(entries.key(handle)),
                value: Bytes::new(),
            },
        })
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
            let (hash, tag) = (self.entries.hash(handle), self.entries.meta(handle).tag());
            if self.tags.db(tag).is_none() {
                self.remove_dead(handle, hash, budget);
            } else if self.exemptions().is_some() && self.review(handle) {
                // The key has turned out to be exempt.
            } else if self.should_leave(handle) && self.is_oversized(handle) {
                // In the cold order, the value would make countless older keys go in its place.
                if allowance.round != Round::Oversized || !evicts_by_itself(budget, now) {
                    self.eviction.pass_over(&mut self.entries, handle);
                    allowance.has_oversized = true;
                    break;
                }
                self.evict_entry(handle, now, budget);
                allowance.bytes = 0;
            } else if allowance.round == Round::Idle
                && self.entries.charge(handle) >= LARGE_BYTES
                && stamp::idle_s(self.entries.stamp(handle), now) == 0
            {
                break;
            } else {
                if let Some(one) =
                    self.should_leave(handle).then(|| self.leaving(hash, handle)).flatten()
                {
                    allowance.bytes = allowance.bytes.saturating_sub(one.bytes());
                    self.leaving_bytes += one.charge;
                    leaving.push(one);
                }
                let parts = (&mut self.entries, &self.index);
                self.eviction.demote(parts, (hash, handle), budget.is_receiving(), now);
            }
            allowance.entries -= 1;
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
        let &Leaving { hash, tag, shape, charge, ref record, .. } = leaving;
        // A flush may have replaced the shard.
        self.leaving_bytes = self.leaving_bytes.saturating_sub(charge);
        let found = self.index.find(hash, |handle| self.entries.is(handle, tag, &record.key));
        let Some(handle) =
            found.filter(|&it| self.entries.list(it) == list::COLD && !self.entries.is_cold(it))
        else {
            return;
        };
        let may_go = self.entries.arena.has_free_runs() && self.may_be_cold(handle);
        let Some((source, extent)) = written.filter(|_| may_go) else {
            return self.eviction.undo_demotion(&mut self.entries, handle);
        };
        self.parts.tier.counters.spilled_bytes.fetch_add(extent.len.into(), Relaxed);
        self.set_address(hash, handle, ColdRef { shape, source, extent }, now, budget);
    }

    fn set_address(
        &mut self,
        hash: u64,
        handle: u32,
        cold: ColdRef<'_>,
        now: u64,
        budget: &Budget,
    ) {
        let (bytes, tag) = (&self.entries.encode_cold(cold), self.entries.meta(handle).tag());
        let key = cold.next_upkeep().map(|_| self.entries.key(handle).to_vec());
        let what = cold.shape.what.compressed(true);
        self.convert(hash, handle, Input::Packed { what, bytes }, now, budget);
        if let Some(key) = &key {
            self.note_upkeep(Name { hash, tag, key }, cold.next_upkeep(), budget);
        }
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

    /// Makes the entry that refers to a record use a copy of that record.
    pub(in crate::store) fn readdress(
        &mut self,
        (hash, old, from): (u64, &Arc<Segment>, Extent),
        (source, extent): (&Source, Extent),
        now: u64,
        budget: &Budget,
    ) {
        let Some(handle) = self.referrer(hash, old, from) else { return };
        if old.is_unreadable(from) {
            self.evict_unreadable(handle, now, budget);
        } else if let Some(ColdRef { shape, .. }) = self.entries.cold(handle) {
            self.set_address(hash, handle, ColdRef { shape, source, extent }, now, budget);
        }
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

    /// Tells the tier how much memory the cold order takes and saves, and how much no demotion can free.
    pub(in crate::store) fn report_cold(&mut self) {
        let (order, leaving) = (self.eviction.order.ends(list::COLD), self.leaving_bytes);
        let movable = self.eviction.bytes_to_demote() + leaving;
        self.report_cold_as(Reported {
            order_bytes: (order.bytes.saturating_sub(leaving) + order.len * INDEX_BYTES) as isize,
            fixed_bytes: self.charged.saturating_sub(movable) as isize,
            saved: self.entries.compressed.segments.saved,
        });
    }

    pub(super) fn report_cold_as(&mut self, new: Reported) {
        let old = std::mem::replace(&mut self.reported_cold, new);
        if new != old {
            self.parts.tier.add(
                new.order_bytes - old.order_bytes,
                new.fixed_bytes - old.fixed_bytes,
                new.saved - old.saved,
            );
        }
    }
}
