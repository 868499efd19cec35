//! The thread that trains dictionaries and compresses values ahead of the writes, and the same work for a thread that
//! loads keys.

mod training;

use crate::store::compression::codec::Encoder;
use crate::store::compression::{Family, Trained, Urgency};
use crate::store::shard::{Effort, Job};
use crate::store::sweep::BUCKETS_PER_STEP;
use crate::store::{Keyspace, SHARDS, Shard, Store};
use parking_lot::MutexGuard;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::thread::Builder;
use std::time::Duration;

/// The thread takes values of so many bytes from a shard at a time.
const STEP_BYTES: usize = 32 << 10;
/// How long the sender of keys pauses at a time.
const SENDER_PAUSE: Duration = Duration::from_millis(10);
/// How often the thread looks for old dictionaries, and whether its store still exists.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How often a thread that waits for a shard checks whether a flush is waiting for that thread.
const FLUSH_CHECK_EVERY: Duration = Duration::from_millis(2);

/// The thread.
fn work(store: &Weak<Store>, clock: fn() -> u64) {
    while let Some(strong) = store.upgrade() {
        let (compression, urgency) =
            (&strong.compression, strong.compression.urgency(&strong.budget));
        if strong.train(clock()) | strong.compress_some(urgency, clock()) {
            continue;
        }
        if urgency == Some(Urgency::LastResort) {
            compression.is_exhausted.store(true, Relaxed);
        }
        drop(strong);
        std::thread::park_timeout(LOOK_EVERY);
    }
}

impl Store {
    /// Lets it compress its values, with a thread. The clock has milliseconds since 1970.
    pub(crate) fn allow_compression(self: &Arc<Self>, clock: fn() -> u64) {
        let store = Arc::downgrade(self);
        let start = move || {
            let (store, thread) = (store.clone(), Builder::new().name("compressor".to_owned()));
            let started = thread.spawn(move || work(&store, clock));
            started
                .inspect_err(|error| tracing::warn!(%error, "cannot start the compressor"))
                .ok()
                .map(|it| it.thread().clone())
        };
        self.compression.starter.get_or_init(|| Box::new(start));
    }

    /// Locks a shard for a caller that has pinned the dictionaries. Returns `None` if a flush waits for the pin.
    fn lock_unless_flushing(&self, index: usize) -> Option<MutexGuard<'_, Shard>> {
        let shard = &self.shards[index];
        let attempt = |time: Duration| match self.compression.is_flushing.load(Relaxed) {
            true => Some(None),
            false => shard.try_lock_for(time.min(FLUSH_CHECK_EVERY)).map(Some),
        };
        shard.try_lock().or_else(|| self.waits.wait(attempt))
    }

    /// Compresses some values of each shard, which is unlocked meanwhile. Returns whether there may be more to do.
    fn compress_some(&self, urgency: Option<Urgency>, now: u64) -> bool {
        let (compression, mut has_worked) = (&self.compression, false);
        for index in 0..SHARDS {
            let surveys = compression.surveys();
            if urgency.is_some_and(|urgency| self.lock(index).wants_survey(urgency)) {
                has_worked |= self.lock_none(0, now).survey(surveys);
            }
            let mut shard = self.lock_current(index);
            let pin = compression.pin();
            let mut jobs = Vec::new();
            let has_work = shard.plan_pass(urgency, now);
            compression.note_settled(index, urgency.is_some() && !has_work);
            if has_work {
                let (buckets, families) = (4 * BUCKETS_PER_STEP, compression.families());
                let mut effort = Effort { buckets, bytes: STEP_BYTES, value_bytes: usize::MAX };
                has_worked |= shard.pick((&families, urgency), &mut effort, now, &mut jobs);
            }
            drop(shard);
            if !jobs.is_empty() {
                jobs.iter_mut().for_each(Job::run);
                let Some(shard) = self.lock_unless_flushing(index) else { return true };
                let mut shard = self.follow(shard);
                jobs.into_iter().for_each(|job| shard.finish(job, now, &self.budget));
                drop(pin);
                shard.report_saved(&self.budget);
                self.unlock(shard);
            }
        }
        has_worked
    }

    /// Compresses until the store takes at most so many bytes, or nothing more shrinks. That may take long, and with
    /// `trains` includes training. The caller must hold no shard lock.
    pub(crate) fn compress_to(&self, bytes: u64, trains: bool, now: u64, note_step: fn()) {
        while self.budget.used() as u64 > bytes
            && self.compression.is_on()
            && (trains && self.train(now)) | self.compress_some(Some(Urgency::LastResort), now)
        {
            note_step();
        }
    }

    /// Returns how long the sender of keys should pause, if memory is full and a better dictionary is on its way.
    pub(crate) fn pause_for_dictionary(&self) -> Option<Duration> {
        let margin = self.budget.limit() as usize / 16;
        let awaits = self.budget.excess(margin) > 0
            && self.compression.has_untrained()
            && self.compression.wake();
        awaits.then_some(SENDER_PAUSE)
    }
}

impl Keyspace<'_> {
    /// Compresses every value that can be, with a new dictionary, even if it grows. For tests; needs all shards.
    pub(crate) fn compress_all(&mut self) {
        let (Some(store), now) = (self.store(), self.now) else { return };
        let (compression, mut samples) = (&store.compression, Vec::new());
        for index in 0..SHARDS {
            self.with_shard(index, |_, shard| {
                shard.entries.compressed.clean_up();
                samples.extend(training::sample_values(shard, 4, |_| true).map(|it| it.1));
            });
        }
        let samples: Vec<_> = samples.into_iter().map(training::Sample::open).collect();
        let (samples, footprint) = (samples.iter().map(Vec::as_slice), compression.admit());
        let Some(encoder) = footprint.and_then(|it| Encoder::untrained(samples, 4 << 10, it))
        else {
            return;
        };
        let family = Family {
            prefix: None,
            encoder: Some(encoder.clone()),
            trained: Some(Trained::new(now, 1.0)),
        };
        compression.change(&store.budget, |it| *it = vec![family]);
        for index in 0..SHARDS {
            self.with_shard(index, |_, shard| {
                for mut job in shard.all_jobs(&encoder) {
                    job.force();
                    shard.finish(job, now, &store.budget);
                }
                shard.report_saved(&store.budget);
            });
        }
    }
}

#[cfg(test)]
mod tests;
