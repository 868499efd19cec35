//! Fill leases: which client may compute and store the value of a key (LEASEGET).
//!
//! They are no keys, and are never copied or saved. Losing one is safe: its fill is refused, and another client gets
//! the next. Whoever grants or uses the lease of a key must have locked that key; anybody may end one.

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const STRIPES: usize = 16;
/// The memory for the leases of a stripe, and about how much one takes besides its key.
const STRIPE_BYTES: usize = 1 << 20;
const LEASE_BYTES: usize = 192;
/// Maximum number of leases that one call expires in each stripe.
const EXPIRED_MAX: usize = 64;

/// A database and a key.
type Name = (u8, Box<[u8]>);

/// Counts of fill leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FillStats {
    pub(crate) held: u64,
    pub(crate) granted: u64,
    /// Those granted for a key that had a value.
    pub(crate) refreshes: u64,
    /// Misses that got no lease, because another client had it.
    pub(crate) contended: u64,
    /// Fills without a valid lease.
    pub(crate) refused: u64,
    pub(crate) filled: u64,
    pub(crate) dropped: u64,
    pub(crate) voided: u64,
    pub(crate) expired: u64,
    pub(crate) displaced: u64,
}

impl FillStats {
    pub(crate) fn add(&mut self, other: &FillStats) {
        self.held += other.held;
        self.granted += other.granted;
        self.refreshes += other.refreshes;
        self.contended += other.contended;
        self.refused += other.refused;
        self.filled += other.filled;
        self.dropped += other.dropped;
        self.voided += other.voided;
        self.expired += other.expired;
        self.displaced += other.displaced;
    }
}

/// The terms of a fill lease.
#[derive(Clone)]
pub(crate) struct FillLease {
    pub(crate) token: u128,
    pub(crate) ends_at: u64,
    pub(crate) is_refresh: bool,
    /// Clients may be blocked until it ends.
    pub(crate) is_awaited: bool,
}

#[derive(Default)]
struct Stripe {
    /// By the hash of the name. Two names with one hash would share a lease, so writes of either void it.
    leases: BTreeMap<u64, (Name, FillLease)>,
    /// The end and the hash of each.
    ends: BTreeSet<(u64, u64)>,
    bytes: usize,
    stats: FillStats,
}

/// The fill leases of a store. They have their own locks, so ending many needs no shard.
#[derive(Default)]
pub(crate) struct Fills {
    held: AtomicUsize,
    hasher: RandomState,
    stripes: Box<[Mutex<Stripe>; STRIPES]>,
    /// The keys of awaited leases that have ended.
    vacant: Mutex<Vec<Name>>,
}

impl Fills {
    /// Returns whether there are none. In that case, writes check nothing else.
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.held.load(Relaxed) == 0
    }

    /// Locks the lease of a key, which ends if it is due.
    pub(crate) fn of<'a>(&'a self, db: u8, key: &'a [u8], now: u64) -> FillEntry<'a> {
        let hash = self.hasher.hash_one((db, key));
        let mut stripe = self.stripes[hash as usize % STRIPES].lock();
        if stripe.leases.get(&hash).is_some_and(|(_, lease)| lease.ends_at <= now) {
            self.end(&mut stripe, hash, |stats| stats.expired += 1);
        }
        FillEntry { fills: self, stripe, hash, db, key }
    }

    fn end(&self, stripe: &mut Stripe, hash: u64, count: fn(&mut FillStats)) {
        let Some((name, lease)) = stripe.leases.remove(&hash) else { return };
        stripe.ends.remove(&(lease.ends_at, hash));
        stripe.bytes -= LEASE_BYTES + name.1.len();
        count(&mut stripe.stats);
        self.held.fetch_sub(1, Relaxed);
        if lease.is_awaited {
            self.vacant.lock().push(name);
        }
    }

    /// Voids the leases whose database and key are chosen.
    pub(crate) fn void_if(&self, mut is_chosen: impl FnMut(u8, &[u8]) -> bool) {
        for stripe in self.stripes.iter() {
            let mut stripe = stripe.lock();
            let chosen = stripe.leases.iter().filter(|(_, ((db, key), _))| is_chosen(*db, key));
            let hashes: Vec<u64> = chosen.map(|(hash, _)| *hash).collect();
            for hash in hashes {
                self.end(&mut stripe, hash, |stats| stats.voided += 1);
            }
        }
    }

    /// Ends some leases that are due. Returns whether there may be more.
    pub(super) fn expire(&self, now: u64) -> bool {
        let mut more = false;
        for stripe in self.stripes.iter().take_while(|_| !self.is_empty()) {
            let mut stripe = stripe.lock();
            let due = stripe.ends.range(..=(now, u64::MAX)).take(EXPIRED_MAX);
            let hashes: Vec<u64> = due.map(|(_, hash)| *hash).collect();
            more |= hashes.len() == EXPIRED_MAX;
            for hash in hashes {
                self.end(&mut stripe, hash, |stats| stats.expired += 1);
            }
        }
        more
    }

    /// Visits the keys of awaited leases that have ended. If `visit` returns true, the next call repeats that key.
    pub(crate) fn visit_vacant(&self, mut visit: impl FnMut(u8, &[u8]) -> bool) {
        let mut names = std::mem::take(&mut *self.vacant.lock());
        names.retain(|(db, key)| visit(*db, key));
        self.vacant.lock().append(&mut names);
    }

    pub(crate) fn stats(&self) -> FillStats {
        let mut sum = FillStats { held: self.held.load(Relaxed) as u64, ..FillStats::default() };
        self.stripes.iter().for_each(|stripe| sum.add(&stripe.lock().stats));
        sum
    }

    /// Returns the counts, and resets them.
    pub(crate) fn take_stats(&self) -> FillStats {
        let mut sum = FillStats::default();
        self.stripes.iter().for_each(|stripe| sum.add(&std::mem::take(&mut stripe.lock().stats)));
        sum
    }

    pub(crate) fn add_stats(&self, stats: &FillStats) {
        self.stripes[0].lock().stats.add(stats);
    }

    pub(super) fn reset_stats(&self) {
        self.stripes.iter().for_each(|stripe| stripe.lock().stats = FillStats::default());
    }
}

/// The place of one key's lease. Nothing else may be locked while it exists.
pub(crate) struct FillEntry<'a> {
    fills: &'a Fills,
    stripe: MutexGuard<'a, Stripe>,
    hash: u64,
    db: u8,
    key: &'a [u8],
}

impl FillEntry<'_> {
    /// Returns whether there is a lease. If so, [`Fills::visit_vacant`] will report its end.
    pub(crate) fn await_end(&mut self) -> bool {
        let Some((_, lease)) = self.stripe.leases.get_mut(&self.hash) else { return false };
        lease.is_awaited = true;
        true
    }

    pub(crate) fn has_token(&self, token: u128) -> bool {
        self.stripe.leases.get(&self.hash).is_some_and(|(_, lease)| lease.token == token)
    }

    pub(crate) fn lease(&self) -> Option<FillLease> {
        self.stripe.leases.get(&self.hash).map(|(_, lease)| lease.clone())
    }

    pub(crate) fn stats(&mut self) -> &mut FillStats {
        &mut self.stripe.stats
    }

    /// Ends the lease and counts that, if there is one.
    pub(crate) fn end(&mut self, count: fn(&mut FillStats)) {
        self.fills.end(&mut self.stripe, self.hash, count);
    }

    /// Adds a lease and counts that.
    pub(crate) fn grant(&mut self, lease: FillLease) {
        self.stripe.stats.granted += 1;
        self.stripe.stats.refreshes += u64::from(lease.is_refresh);
        self.put(lease);
    }

    /// Adds a lease. If the stripe is full, it displaces random ones: so abandoned leases cannot keep new ones out.
    pub(crate) fn put(&mut self, lease: FillLease) {
        self.end(|stats| stats.displaced += 1);
        let (stripe, bytes) = (&mut *self.stripe, LEASE_BYTES + self.key.len());
        while stripe.bytes + bytes > STRIPE_BYTES {
            let next = stripe.leases.range(fastrand::u64(..)..).next();
            let Some((&hash, _)) = next.or(stripe.leases.first_key_value()) else { break };
            self.fills.end(stripe, hash, |stats| stats.displaced += 1);
        }
        stripe.bytes += bytes;
        stripe.ends.insert((lease.ends_at, self.hash));
        stripe.leases.insert(self.hash, ((self.db, self.key.into()), lease));
        self.fills.held.fetch_add(1, Relaxed);
    }
}
