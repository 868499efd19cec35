//! Makes room for a write by compressing values, if the thread has not done that in time.

use super::Keyspace;
use crate::store::compression::Urgency;
use crate::store::shard::Effort;
use crate::store::{ALL, Error, SHARDS, Shard, Store, VALUE_BYTES, indexes};

/// A write compresses this many times its own size, within the following bounds.
const EFFORT_FACTOR: usize = 8;
const BYTES_MIN: usize = 32 << 10;
const BYTES_MAX: usize = 1 << 20;
const LAST_RESORT_BYTES_MAX: usize = 16 << 20;
/// It searches so many buckets, of which a thousand take about 0.2 ms.
const BUCKETS_MAX: usize = 256;
const LAST_RESORT_BUCKETS_MAX: usize = 8192;

impl Keyspace<'_> {
    /// Compresses values until `need` bytes fit, or the effort that suits so many is spent. It takes no value that is much
    /// larger, except as a last resort. Returns the number of bytes that it has freed.
    pub(super) fn compress(&mut self, need: usize, urgency: Urgency) -> usize {
        let Some(store) = self.store.filter(|store| store.compression.is_on()) else { return 0 };
        let bytes = need.saturating_mul(EFFORT_FACTOR);
        let (mut shards, mut effort) = match urgency {
            Urgency::Ahead => {
                let bytes = bytes.clamp(BYTES_MIN, BYTES_MAX);
                let value_bytes = need.saturating_mul(2).max(BYTES_MIN);
                let shards = self.home() | store.compression.unsettled();
                (shards, Effort { buckets: BUCKETS_MAX, bytes, value_bytes })
            }
            Urgency::LastResort => {
                let bytes = bytes.clamp(BYTES_MAX, LAST_RESORT_BYTES_MAX);
                let value_bytes = *VALUE_BYTES.end();
                (ALL, Effort { buckets: LAST_RESORT_BUCKETS_MAX, bytes, value_bytes })
            }
        };
        let mut freed = 0;
        while shards != 0 && effort.buckets > 0 && effort.bytes > 0 {
            let excess = store.budget.excess(need) as usize;
            if excess == 0 {
                break;
            }
            let (home, first) = (self.home() & shards, fastrand::usize(..SHARDS));
            let others = indexes(shards >> first << first).chain(indexes(shards));
            let Some(index) = indexes(home).chain(others).next() else { break };
            match self.compress_in(store, index, urgency, (&mut effort, excess)) {
                Some(bytes) => freed += bytes,
                None => shards &= !(1 << index),
            }
        }
        freed
    }

    /// Compresses values of about `excess` bytes in a shard. Returns how many it has freed, or `None` if there is nothing
    /// to do.
    fn compress_in(
        &mut self,
        store: &Store,
        index: usize,
        urgency: Urgency,
        (effort, excess): (&mut Effort, usize),
    ) -> Option<usize> {
        let (compression, budget, now) = (&store.compression, &store.budget, self.now);
        let surveys = compression.surveys();
        if self.try_with_shard(index, |shard| shard.wants_survey(urgency))? {
            if surveys == 0 || urgency == Urgency::LastResort {
                self.survey(surveys);
            } else {
                compression.wake();
            }
        }
        self.try_with_shard(index, |shard| {
            let has_work = shard.plan_pass(Some(urgency), now);
            compression.note_settled(index, !has_work);
            let families = has_work.then(|| compression.families())?;
            let (bytes, before, mut jobs) = (excess.min(effort.bytes), shard.charged, Vec::new());
            let mut step = Effort { bytes, ..*effort };
            if !shard.pick((&families, Some(urgency)), &mut step, now, &mut jobs) {
                compression.wake();
                return None;
            }
            effort.buckets = step.buckets;
            for mut job in jobs {
                effort.bytes = effort.bytes.saturating_sub(job.len());
                job.run();
                shard.finish(job, now, budget);
            }
            shard.report_saved(budget);
            Some(before.saturating_sub(shard.charged))
        })?
    }

    /// Makes room for the value of a key at its full size, before a change after which it cannot be compressed.
    pub(crate) fn make_room_to_expand(&mut self, key: &[u8]) -> Result<(), Error> {
        let saved = self.entry(key).map_or(0, |(shard, handle)| {
            shard.entries.full_charge(handle).saturating_sub(shard.entries.charge(handle))
        });
        if saved == 0 { Ok(()) } else { self.make_room(saved) }
    }

    /// Runs a closure with a shard, unless somebody else has locked it.
    pub(in crate::store) fn try_with_shard<T>(
        &mut self,
        index: usize,
        run: impl FnOnce(&mut Shard) -> T,
    ) -> Option<T> {
        if let Some(shard) = &mut self.guards[index] {
            return Some(run(shard));
        }
        let shard = self.store?.shards[index].try_lock();
        self.has_skipped |= shard.is_none();
        let mut shard = shard?;
        let done = run(&mut shard);
        self.garbage.append(&mut shard.garbage);
        Some(done)
    }

    /// Returns the number of compressed values, and the memory that this saves.
    pub(crate) fn compressed(&self) -> (u64, u64) {
        let (mut values, mut saved) = (0, 0);
        self.each(|_, shard| {
            values += shard.entries.compressed.len() as u64;
            saved += shard.entries.compressed.saved;
        });
        (values, saved.max(0) as u64)
    }
}
