//! Totals of the shards' counters. Shards that are not locked yet are locked one after another.

use super::Keyspace;
use crate::slot::SlotSet;
use crate::store::{Ages, Cells, DATABASES_MAX, DbStats, SHARDS, Shard, ShardStats};

impl Keyspace<'_> {
    /// Visits every shard; none if this server has no store.
    pub(super) fn each(&self, mut visit: impl FnMut(usize, &Shard)) {
        let Some(store) = self.store else { return };
        for index in 0..SHARDS {
            match &self.guards[index] {
                Some(shard) => visit(index, shard),
                None => visit(index, &store.lock(index)),
            }
        }
    }

    /// The same, with mutable access.
    fn each_mut(&mut self, mut visit: impl FnMut(&mut Shard)) {
        for index in 0..SHARDS {
            self.with_shard(index, |_, shard| visit(shard));
        }
    }

    /// Returns the memory of entries and index, without large values.
    pub(crate) fn cells(&self) -> Cells {
        let mut used = 0;
        self.each(|_, shard| used += shard.cell_bytes());
        Cells { used, committed: self.store.map_or(0, |store| store.pool.committed()) }
    }

    /// Returns the number of bytes that are neither keys nor values.
    pub(crate) fn overhead(&self) -> usize {
        let mut sum = 0;
        self.each(|_, shard| sum += shard.overhead());
        sum
    }

    /// Returns the counters of each database, with hidden keys.
    pub(crate) fn databases(&self) -> [DbStats; DATABASES_MAX] {
        self.db_stats_of(None)
    }

    /// Returns the counters of each database, without hidden keys. While a single database has keys, their number is
    /// exact. Otherwise, the same part of each database is assumed to be hidden; the rest is rounded up, so that a small
    /// database does not seem empty.
    pub(crate) fn shown_databases(&self) -> [DbStats; DATABASES_MAX] {
        let shown = self.store.and_then(|store| store.events.hidden.shown());
        self.db_stats_of(shown.as_deref())
    }

    fn db_stats_of(&self, slots: Option<&SlotSet>) -> [DbStats; DATABASES_MAX] {
        let mut sum = [DbStats::default(); DATABASES_MAX];
        self.each(|index, shard| {
            let all = shard.index.len() as u128;
            let counted = slots.map_or(all, |slots| shard.keys_of(index, slots) as u128);
            let part =
                |count: u128| if counted == all { count } else { (count * counted).div_ceil(all) };
            for (total, db) in sum.iter_mut().zip(0..) {
                let db = shard.db(db);
                if db.keys == 0 {
                    continue;
                }
                let expires = part(db.expires.into());
                total.keys += part(db.keys.into()) as u64;
                total.expires += expires as u64;
                // Scaled by the rounded number: otherwise, the mean time would be wrong by days.
                let times = (db.expires_at_sum * expires).checked_div(db.expires.into());
                total.expires_at_sum += times.unwrap_or(0);
            }
        });
        sum
    }

    /// Returns the number of hashes in a database that have fields which expire. Hidden ones count until they are
    /// removed.
    pub(crate) fn expiring_hashes(&self, db: u8) -> u64 {
        let mut sum = 0;
        self.each(|_, shard| sum += shard.upkeep.expiring(shard.tags.of(db)));
        sum
    }

    /// Returns the number of keys in some hash slots, of all databases. On a store that is not by slot, returns the
    /// number of all keys.
    pub(crate) fn keys_of(&self, slots: &SlotSet) -> u64 {
        let mut sum = 0;
        self.each(|index, shard| sum += shard.keys_of(index, slots) as u64);
        sum
    }

    /// Returns the counters of the store.
    pub(crate) fn stats(&self) -> ShardStats {
        let mut sum = ShardStats::default();
        self.each(|_, shard| {
            sum.hits += shard.stats.hits;
            sum.misses += shard.stats.misses;
            sum.expired += shard.stats.expired;
            sum.expired_fields += shard.stats.expired_fields;
            sum.evicted += shard.stats.evicted;
            sum.changes += shard.stats.changes;
            sum.moved += shard.stats.moved;
        });
        sum
    }

    /// Returns the idle times of evicted keys.
    pub(crate) fn ages(&self) -> Ages {
        let mut sum = Ages::default();
        self.each(|_, shard| sum.add(&shard.ages));
        sum
    }

    #[cfg(test)]
    pub(in crate::store) fn stats_of(&mut self, hash: u64) -> ShardStats {
        self.shard(hash).stats
    }

    /// Reports the reads so far to the miss-ratio curve.
    pub(crate) fn report_reads(&mut self) {
        self.each_mut(Shard::report_reads);
    }

    /// Sets the counters to zero.
    pub(crate) fn reset_stats(&mut self) {
        self.each_mut(|shard| {
            shard.stats = ShardStats { changes: shard.stats.changes, ..ShardStats::default() };
            (shard.ages, shard.reported_reads) = (Ages::default(), (0, 0));
        });
        if let Some(store) = self.store {
            store.usage.reset();
            store.reaper.reset();
            store.fills.reset_stats();
            store.tier.reset_stats();
        }
    }
}
