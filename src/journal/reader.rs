//! Reads the journal of a store.

use super::buffer::Item;
use super::frame;
use super::queue::{BLOCK_BYTES, BYTES_MAX, Queue, Round};
use super::record::{self, Record, Records};
use super::rounds::Rounds;
use crate::dump::{Frozen, Portions};
use crate::slot::SlotSet;
use crate::stats::clock::{SHIFT_MIN_MS, notice_steps, shifted, stepped_ms};
use crate::stats::now_us;
use crate::store::DbSet;
use crate::store::{Busy, Feed, Store};
use bytes::Bytes;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// Interval between records of the time.
const TIME_EVERY_MS: u64 = 100;
/// A worker executes a request at most this long after it has read the clock.
pub(crate) const STALE_MS: u64 = 1000;
/// Maximum memory of the keys that the walk visits between two rounds, if it takes more than one step.
const FILL_BYTES_MAX: usize = 4 << 20;

/// A reader has fallen too far behind, although writers were slowed down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overflow;

impl fmt::Display for Overflow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "keys change faster than they can be copied: over {} MB of changes wait",
            BYTES_MAX >> 20
        )
    }
}

impl std::error::Error for Overflow {}

/// Tells other threads how far a reader is behind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog(std::sync::Weak<Queue>);

impl Backlog {
    /// Returns the size of the changes that wait for the reader.
    pub(crate) fn bytes(&self) -> usize {
        self.0.upgrade().map_or(0, |queue| queue.changed_bytes())
    }
}

/// Reads the keys of some slots and their changes, in rounds. Whoever uses or drops it must hold no shard lock.
pub(crate) struct Reader {
    feed: Feed,
    queue: Arc<Queue>,
    /// The rest of the current round, and of its current value.
    round: Option<VecDeque<Item>>,
    portions: Option<Portions>,
    /// The size of the changes in the last round, until the walk has had its turn.
    changed_bytes: usize,
    replaced: DbSet,
    visited: u64,
    /// When the time was last recorded.
    time: u64,
    /// What is added to the times of the store.
    shift_ms: i64,
}

impl Reader {
    pub(crate) fn new(store: Arc<Store>, slots: SlotSet) -> Self {
        Reader::with_shift(store, slots, 0)
    }

    /// Returns a reader whose records have Unix times, as the system's clock is set now. Later steps of that clock do
    /// not count: a command that is repeated at one time must find the deadlines of fields by the same clock.
    pub(crate) fn for_file(store: Arc<Store>, slots: SlotSet) -> Self {
        Reader::with_shift(store, slots, notice_steps())
    }

    /// Returns the present by the clock of the records.
    pub(crate) fn now_ms(&self) -> u64 {
        shifted(now_us() / 1000, self.shift_ms)
    }

    /// Returns whether the system's clock was stepped since [`Reader::for_file`].
    pub(crate) fn has_old_clock(&self) -> bool {
        (stepped_ms() - self.shift_ms).abs() >= SHIFT_MIN_MS
    }

    fn with_shift(store: Arc<Store>, slots: SlotSet, shift_ms: i64) -> Self {
        let (queue, time) = (Arc::new(Queue::new(shift_ms)), now_us() / 1000);
        let first = shifted(time.saturating_sub(STALE_MS), shift_ms);
        queue.add_for_all(Some(Record::Time(first)), 0, |_| {});
        let feed = Feed::new(store, slots, queue.clone());
        Reader {
            feed,
            queue,
            round: None,
            portions: None,
            changed_bytes: 0,
            replaced: 0,
            visited: 0,
            time,
            shift_ms,
        }
    }

    /// Records each key as removed, for a caller that needs only the names.
    pub(crate) fn omit_values(&self) {
        self.queue.has_names_only.store(true, SeqCst);
    }

    /// Sets whether reads of keys are recorded, so that the receiver gets the eviction order.
    pub(crate) fn record_uses(&self, is_on: bool) {
        self.queue.has_uses.store(is_on, SeqCst);
    }

    /// Sets whether the value of a key that is renamed or copied is left out. The receiver must have all slots.
    pub(crate) fn record_carried(&self, is_on: bool) {
        self.queue.takes_carried.store(is_on, SeqCst);
    }

    /// Returns whether records are waiting. The read of a key adds a record without beginning a round, so a caller that looks
    /// only at rounds would miss that record.
    pub(crate) fn has_records(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Continues the walk for a step, or for as many bytes as have changed in the last round, so that writers cannot
    /// starve it. Returns whether there is more.
    pub(crate) fn fill(&mut self, now_ms: u64) -> bool {
        let mut due = std::mem::take(&mut self.changed_bytes).clamp(1, FILL_BYTES_MAX);
        while due > 0 && self.feed.is_filling() {
            let (keys, bytes) = self.feed.step(now_ms);
            self.visited += keys;
            due = due.saturating_sub(bytes.max(1));
        }
        self.feed.is_filling()
    }

    /// Records a key of any slot, if it exists, but none of its changes.
    pub(crate) fn add_key(&self, db: u8, name: &[u8], now_ms: u64) {
        self.feed.report(db, name, now_ms);
    }

    /// Records a key of the reader's slots as it is now, also if it does not exist.
    pub(crate) fn renew_key(&mut self, db: u8, name: &[u8], now_ms: u64) {
        self.feed.renew(db, name, now_ms);
    }

    pub(crate) fn backlog(&self) -> Backlog {
        Backlog(Arc::downgrade(&self.queue))
    }

    /// Returns the number of keys that the walk has found.
    pub(crate) fn visited(&self) -> u64 {
        self.visited
    }

    /// Appends the next block of a round, or returns false at its end. A round has the records up to its first call.
    pub(crate) fn read(&mut self, out: &mut Vec<u8>) -> Result<bool, Overflow> {
        self.read_sharing(out, None)
    }

    /// Does the same. If the block ends with a piece of a long string, that goes to `tail`, without a copy.
    pub(crate) fn read_sharing(
        &mut self,
        out: &mut Vec<u8>,
        mut tail: Option<&mut Bytes>,
    ) -> Result<bool, Overflow> {
        if self.round.is_none() {
            self.take();
        }
        if self.has_overflowed() {
            return Err(Overflow);
        }
        let start = out.len();
        while out.len() - start < BLOCK_BYTES / 2 {
            if let Some(portions) = &mut self.portions {
                if let Some(tail) = tail.as_deref_mut().filter(|_| portions.is_long_string()) {
                    let at = out.len();
                    if !record::portion(out, |out| portions.next_sharing(out, tail)) {
                        self.portions = None;
                    }
                    frame::lengthen(&mut out[at..], tail.len());
                    break;
                }
                if !record::portion(out, |out| portions.next(out)) {
                    self.portions = None;
                }
                continue;
            }
            match self.round.as_mut().and_then(VecDeque::pop_front) {
                Some(Item::Block(block)) => out.extend_from_slice(&block),
                Some(Item::Clone(head, mut value)) => {
                    if value.is_unread() {
                        let later = self.round.iter_mut().flatten().filter_map(Item::value_mut);
                        Frozen::read_ahead(std::iter::once(&mut value).chain(later));
                    }
                    self.portions = value.open().map(|it| Portions::new(it).shifted(self.shift_ms));
                    match self.portions {
                        Some(_) => out.extend_from_slice(&head),
                        None => {
                            let key = Records(&head).flatten().find_map(|record| record.replaces());
                            if let Some(key) = key {
                                Record::Removal(key).append(out);
                                // The value may have returned to memory or moved meanwhile. Then its key is not evicted.
                                self.feed.report(key.db, key.name, now_us() / 1000);
                            }
                        }
                    }
                }
                None => break,
            }
        }
        self.round.take_if(|_| out.len() == start);
        Ok(self.round.is_some())
    }

    /// Adds the waiting records to the round.
    fn take(&mut self) {
        let now = now_us() / 1000;
        let is_time = now.abs_diff(self.time) >= TIME_EVERY_MS;
        if is_time || !self.feed.is_filling() {
            self.feed.settle(now);
        }
        let round = self.queue.take();
        self.add(round, now);
    }

    /// Marks the open one of these rounds with each record.
    pub(crate) fn mark_changes(&self, rounds: Arc<Rounds>) {
        self.queue.mark_changes(&rounds);
    }

    /// Begins to read a round that ends between two requests. `run` is called at that moment.
    pub(crate) fn cut<T>(&mut self, run: impl FnOnce() -> T) -> T {
        let now = now_us() / 1000;
        let take = || (run(), self.queue.take());
        let (result, round) = self.feed.between_requests(now, take);
        self.add(round, now);
        result
    }

    /// Does the same on a worker, unless a script has run for too long.
    pub(crate) fn cut_unless_busy<T>(&mut self, run: impl FnOnce() -> T) -> Result<T, Busy> {
        let now = now_us() / 1000;
        let take = || (run(), self.queue.take());
        let (result, round) = self.feed.between_requests_unless_busy(now, take)?;
        self.add(round, now);
        Ok(result)
    }

    fn add(&mut self, mut round: Round, now: u64) {
        if now.abs_diff(self.time) >= TIME_EVERY_MS {
            self.time = now;
            let time = self.feed.expired_until(now).saturating_sub(STALE_MS);
            round.items.push_back(Item::of(&Record::Time(shifted(time, self.shift_ms))));
        }
        self.changed_bytes = round.changed_bytes;
        self.replaced |= round.replaced;
        match &mut self.round {
            Some(items) => items.append(&mut round.items),
            None => self.round = Some(round.items),
        }
    }

    /// Ends the journal between two requests. The current round then has all remaining records.
    pub(crate) fn end(&mut self) {
        self.end_with(|| ());
    }

    /// Does the same, and calls `run` at that moment.
    pub(crate) fn end_with<T>(&mut self, run: impl FnOnce() -> T) -> T {
        let result = self.feed.between_requests(now_us() / 1000, || {
            self.queue.has_ended.store(true, SeqCst);
            run()
        });
        self.take();
        result
    }

    /// Returns the databases that were flushed or swapped in the rounds since the last call, as a bit set.
    pub(crate) fn take_replaced(&mut self) -> DbSet {
        std::mem::take(&mut self.replaced)
    }

    /// Begins another walk, over a bit set of databases.
    pub(crate) fn refill(&mut self, databases: DbSet) {
        self.feed.refill(databases);
    }

    /// Limits further records to fewer slots.
    pub(crate) fn keep(&self, slots: &SlotSet) {
        self.feed.keep(slots);
    }

    /// Lets this many bytes of changes wait without slowing writers, or ends that.
    pub(crate) fn set_backlog(&self, bytes: Option<usize>) {
        self.queue.backlog.store(bytes.map_or(0, |bytes| bytes.max(1)), SeqCst);
    }

    pub(crate) fn has_overflowed(&self) -> bool {
        self.queue.has_overflowed.load(SeqCst)
    }

    /// Makes connections pause at least this long after they have written to the reader's keys.
    pub(crate) fn brake(&self, pause: Duration) {
        self.queue.brake_us.store(pause.as_micros() as u64, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Directory;
    use crate::store::{Expiry, Policy, TierSettings};

    #[test]
    fn a_value_that_has_left_its_unreadable_record_is_recorded_again() {
        let (directory, policy, now) =
            (tempfile::tempdir().unwrap(), Policy::AllkeysLru, now_us() / 1000);
        let store = Arc::new(Store::new(0, policy));
        let settings =
            TierSettings { maxdisk: 1 << 30, policy, is_eager: true, ..TierSettings::default() };
        store.tier.configure(settings, &store.budget);
        store.allow_disk(Directory::at(directory.path().to_owned()), crate::dump::ON_DISK, || {
            now_us() / 1000
        });
        for key in ["lost", "returned"] {
            store.lock_all(0, now).put(key.as_bytes(), b"value"[..].into(), Expiry::Never).unwrap();
        }
        while store.lock_none(0, now).cold_values() < 2 {
            store.tick(now, true);
        }
        let mut reader = Reader::new(store.clone(), SlotSet::all());
        while reader.fill(now) {}
        store.tier.configure(TierSettings { is_eager: false, ..settings }, &store.budget);
        let read = store.lock_none(0, now).read_ahead(0, b"returned").unwrap();
        read.wait(crate::disk::Patience::WALK).unwrap();
        assert!(store.lock_all(0, now).get(b"returned").unwrap().is_some());
        let read = Arc::downgrade(&{ read });
        while read.strong_count() > 0 {
            store.tick(now, true);
        }
        for file in directory.path().read_dir().unwrap() {
            std::fs::write(file.unwrap().path(), "").unwrap();
        }
        let mut out = Vec::new();
        (0..3).for_each(|_| while reader.read(&mut out).unwrap() {});
        let is_kept = |name: &[u8]| {
            let of_key = Records(&out)
                .flatten()
                .filter(|it| it.replaces().is_some_and(|key| key.name == name));
            !matches!(of_key.last().unwrap(), Record::Removal(_))
        };
        assert!(is_kept(b"returned") && !is_kept(b"lost"));
    }
}
