//! Reads values, of the type `V`, on a pool of threads. All who want the same record share one read.
//!
//! Whoever waits for a read gives up when that read has made no progress for too long, or when no read at all has made
//! any for as long. Time in the queue of a busy disk does not count. Waiting is counted in ticks, so a pause of the process
//! counts as one.

use super::segment::{Buffer, Extent, Segment};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// So many reads run at a time. An SSD needs that many to reach its rate.
const THREADS_MAX: usize = 32;

/// A thread ends when it has had nothing to do for so long.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// A thread keeps a buffer of up to this size between reads.
const KEPT_BYTES: usize = 64 << 10;

/// The values that are being read for requests which are due take at most so many bytes, or are a single larger one.
pub(crate) const DUE_BYTES_MAX: usize = 16 << 20;

/// A value is read before its request is due, or kept while that waits for something else, only as long as all reads
/// together hold at most so many bytes.
const AHEAD_BYTES_MAX: usize = 16 << 20;

const TICK_MS: u64 = 10;
const TICK: Duration = Duration::from_millis(TICK_MS);

/// For how many milliseconds somebody waits for a disk that does not answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Patience(pub(crate) u64);

impl Patience {
    /// With a shard locked. That must stay well below a lease.
    pub(crate) const LOCKED: Patience = Patience(300);
    /// For a client, without a lock.
    pub(crate) const CLIENT: Patience = Patience(1000);
    /// For a snapshot, a standby or a migration. Once such a walk has given up, all its further reads fail at once, so a
    /// short stall would cost all values on disk.
    pub(crate) const WALK: Patience = Patience(10_000);
}

/// A segment, and the threads that read it.
#[derive(Clone)]
pub(crate) struct Source<V> {
    pub(crate) segment: Arc<Segment>,
    pub(crate) readers: Arc<Readers<V>>,
}

/// How the bytes in a record become a value.
pub(crate) struct Decoding<V> {
    /// The length of the bytes without compression.
    pub(crate) len: usize,
    /// The memory that the value takes.
    pub(crate) bytes: usize,
    pub(crate) decode: Decode<V>,
}

/// Gets the bytes and their length without compression. If that takes long, it calls its last argument now and then.
type Decode<V> = fn(Vec<u8>, usize, &dyn Fn()) -> Option<V>;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Address {
    segment: u16,
    offset: u32,
}

impl Address {
    fn of(segment: &Segment, extent: Extent) -> Self {
        Address { segment: segment.number, offset: extent.offset }
    }
}

struct Pool<V> {
    /// The reads that somebody holds, whether or not they have ended.
    known: HashMap<Address, Weak<Read<V>>>,
    queue: VecDeque<Weak<Read<V>>>,
    threads: usize,
    idle: usize,
    /// A thread has been woken or started, and has not looked at the queue yet.
    is_waking: bool,
}

pub(crate) struct Readers<V> {
    pool: Mutex<Pool<V>>,
    wanted: Condvar,
    /// Counts the reads that have ended, and the pieces of long ones.
    progress: AtomicU64,
    /// Has a permit for each byte of [`DUE_BYTES_MAX`].
    turns: Semaphore,
    /// The size of the values of all reads that somebody holds.
    held_bytes: AtomicUsize,
    /// The longest that somebody has waited since the last progress.
    stalled_ms: AtomicU64,
    /// Gets the time from asking for each value until it is there. It is called by one thread at a time.
    pub(crate) observer: OnceLock<Box<dyn Fn(Duration) + Send + Sync>>,
}

impl<V> Default for Readers<V> {
    fn default() -> Self {
        let (known, queue) = Default::default();
        let pool = Mutex::new(Pool { known, queue, threads: 0, idle: 0, is_waking: false });
        let (wanted, progress, held_bytes, stalled_ms, observer) = Default::default();
        let turns = Semaphore::new(DUE_BYTES_MAX);
        Readers { pool, wanted, progress, turns, held_bytes, stalled_ms, observer }
    }
}

/// The read of one value. It keeps the value in memory until it is dropped.
pub(crate) struct Read<V> {
    source: Source<V>,
    extent: Extent,
    decoding: Decoding<V>,
    asked: Instant,
    /// 0 while the read is in the queue. Then it counts the pieces.
    progress: AtomicU64,
    /// `None` if the value is unreadable.
    value: OnceLock<Option<V>>,
    lock: Mutex<()>,
    for_threads: Condvar,
    for_tasks: Notify,
}

/// How long somebody has waited for a read.
struct Waited {
    patience: Patience,
    /// The progress of all reads, and for how long that has not changed.
    of_all: u64,
    silent_ms: u64,
    /// The same for this read, once it runs.
    own: u64,
    running_ms: u64,
}

impl<V: Send + Sync + 'static> Source<V> {
    /// Returns the read of a record, if somebody holds one.
    pub(crate) fn known_read(&self, extent: Extent) -> Option<Arc<Read<V>>> {
        self.readers.pool.lock().known.get(&Address::of(&self.segment, extent))?.upgrade()
    }

    /// Returns the read of a record, which begins unless somebody else holds it. An `urgent` one passes the queue.
    pub(crate) fn read(
        &self,
        extent: Extent,
        decoding: Decoding<V>,
        is_urgent: bool,
    ) -> Arc<Read<V>> {
        let (readers, address) = (&self.readers, Address::of(&self.segment, extent));
        let mut pool = readers.pool.lock();
        if let Some(known) = pool.known.get(&address).and_then(Weak::upgrade) {
            return known;
        }
        let (progress, value, lock, for_threads, for_tasks) = Default::default();
        let (source, asked) =
            (Source { segment: self.segment.clone(), readers: readers.clone() }, Instant::now());
        let read = Arc::new(Read {
            source,
            extent,
            decoding,
            asked,
            progress,
            value,
            lock,
            for_threads,
            for_tasks,
        });
        pool.known.insert(address, Arc::downgrade(&read));
        readers.held_bytes.fetch_add(read.bytes(), Relaxed);
        if self.segment.is_unreadable(extent) {
            read.value.get_or_init(|| None);
            return read;
        }
        if is_urgent {
            pool.queue.push_front(Arc::downgrade(&read));
        } else {
            pool.queue.push_back(Arc::downgrade(&read));
        }
        readers.wake_next(pool, &self.segment);
        read
    }
}

impl<V: Send + Sync + 'static> Readers<V> {
    /// Returns whether reads have been waited for in vain for so long.
    pub(crate) fn is_stalled(&self, patience: Patience) -> bool {
        self.stalled_ms.load(Relaxed) >= patience.0
    }

    /// Returns whether further values of so many bytes may be held for a request that is not due. Without this bound,
    /// each client that waits would hold megabytes.
    pub(crate) fn has_room_ahead(&self, bytes: usize) -> bool {
        self.held_bytes.load(Relaxed) + bytes <= AHEAD_BYTES_MAX
    }

    /// Waits until a request that is due may read values of so many bytes. Requests get their turns in order. The turn
    /// must end when the reads have ended: if it waited for anything but the disk, requests could wait for each other.
    pub(crate) async fn turn(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.turns.acquire_many(bytes.min(DUE_BYTES_MAX) as u32).await.ok()
    }

    /// Gets a thread for the queue, unless one is on its way. That thread gets the next one, if the queue is still not empty.
    /// So a worker wakes one thread for many reads, and a thread that has just finished a read saves a wake.
    fn wake_next(self: &Arc<Self>, mut pool: MutexGuard<'_, Pool<V>>, segment: &Segment) {
        if pool.is_waking || pool.queue.is_empty() {
            return;
        }
        pool.is_waking = self.wanted.notify_one();
        if pool.is_waking || pool.threads == THREADS_MAX {
            return;
        }
        (pool.is_waking, pool.threads) = (true, pool.threads + 1);
        drop(pool);
        let (own, thread) =
            (self.clone(), std::thread::Builder::new().name("disk reader".to_owned()));
        if let Err(error) = thread.spawn(move || own.work()) {
            let mut pool = self.pool.lock();
            (pool.is_waking, pool.threads) = (false, pool.threads - 1);
            segment.status.note(format!("cannot start a thread that reads cold values: {error}"));
        }
    }

    fn work(self: &Arc<Self>) {
        super::scheduling::never_preempt();
        let (mut buffer, mut pool) = (Buffer::default(), self.pool.lock());
        pool.is_waking = false;
        loop {
            let Some(next) = pool.queue.pop_front() else {
                pool.idle += 1;
                let is_over = self.wanted.wait_for(&mut pool, IDLE_MAX).timed_out();
                pool.idle -= 1;
                pool.is_waking &= is_over;
                if is_over && pool.queue.is_empty() {
                    pool.threads -= 1;
                    return;
                }
                continue;
            };
            let Some(read) = next.upgrade() else { continue };
            // This also unlocks the pool, which dropping a read locks.
            self.wake_next(pool, &read.source.segment);
            let took = (!read.has_ended()).then(|| self.run(&read, &mut buffer));
            drop(read);
            pool = self.pool.lock();
            if let Some((took, observer)) = took.zip(self.observer.get()) {
                observer(took);
            }
        }
    }

    /// Returns the time since the value was asked for.
    fn run(&self, read: &Read<V>, buffer: &mut Buffer) -> Duration {
        let (segment, &Decoding { len, decode, .. }) = (&read.source.segment, &read.decoding);
        let progress = || {
            read.progress.fetch_add(1, Relaxed);
            self.progress.fetch_add(1, Relaxed);
            self.stalled_ms.store(0, Relaxed);
        };
        read.progress.store(1, Relaxed);
        let stored = segment.read(read.extent, buffer, &progress);
        buffer.limit(KEPT_BYTES);
        progress();
        let invalid = || std::io::Error::other("the value is invalid");
        match stored.and_then(|stored| decode(stored, len, &progress).ok_or_else(invalid)) {
            Ok(value) => read.end(Some(value)),
            Err(error) => read.fail(&format!("cannot read {}: {error}", segment.path.display())),
        }
        read.asked.elapsed()
    }
}

impl<V: Send + Sync + 'static> Read<V> {
    pub(crate) fn has_ended(&self) -> bool {
        self.value.get().is_some()
    }

    /// Returns the value, if the read has succeeded.
    pub(crate) fn value(&self) -> Option<&V> {
        self.value.get()?.as_ref()
    }

    /// Returns the memory that the value takes.
    pub(crate) fn bytes(&self) -> usize {
        self.decoding.bytes
    }

    /// Returns whether the value may be kept for a request that is not due.
    pub(crate) fn has_room(&self) -> bool {
        self.source.readers.has_room_ahead(0)
    }

    pub(crate) fn is_of(&self, segment: &Arc<Segment>, extent: Extent) -> bool {
        Arc::ptr_eq(&self.source.segment, segment) && self.extent == extent
    }

    fn end(&self, value: Option<V>) {
        self.value.get_or_init(|| {
            if value.is_none() {
                self.source.segment.note_unreadable(self.extent);
            }
            value
        });
        drop(self.lock.lock());
        self.for_threads.notify_all();
        self.for_tasks.notify_waiters();
    }

    fn fail(&self, why: &str) {
        if !self.has_ended() {
            let status = &self.source.segment.status;
            status.read_errors.fetch_add(1, Relaxed);
            status.note(format!(
                "{why}; keys whose values cannot be read are evicted: check the disk"
            ));
            self.end(None);
        }
    }

    fn give_up(&self) {
        self.fail(&format!(
            "a read of {} got no answer in time",
            self.source.segment.path.display()
        ));
    }

    /// Begins to wait. If the disk hangs and has all threads, the read fails at once. Otherwise it gets a tick, since its
    /// success would show that the disk is back.
    fn begin_wait(&self, patience: Patience) -> Waited {
        let readers = &self.source.readers;
        let has_no_thread = || {
            let pool = readers.pool.lock();
            pool.idle == 0 && pool.threads == THREADS_MAX && self.progress.load(Relaxed) == 0
        };
        if readers.is_stalled(patience) && has_no_thread() {
            self.give_up();
        }
        let (of_all, own) = (readers.progress.load(Relaxed), self.progress.load(Relaxed));
        Waited { patience, of_all, silent_ms: 0, own, running_ms: 0 }
    }

    fn count_tick(&self, waited: &mut Waited) {
        let readers = &self.source.readers;
        let (of_all, own) = (readers.progress.load(Relaxed), self.progress.load(Relaxed));
        let is_silent = std::mem::replace(&mut waited.of_all, of_all) == of_all;
        waited.silent_ms = if is_silent { waited.silent_ms + TICK_MS } else { 0 };
        let is_stuck = std::mem::replace(&mut waited.own, own) == own && own > 0;
        waited.running_ms = if is_stuck { waited.running_ms + TICK_MS } else { 0 };
        readers.stalled_ms.fetch_max(waited.silent_ms, Relaxed);
        if waited.running_ms >= waited.patience.0 || readers.is_stalled(waited.patience) {
            self.give_up();
        }
    }

    /// Blocks the thread until the read has ended. Returns the value, unless it is unreadable.
    pub(crate) fn wait(&self, patience: Patience) -> Option<&V> {
        self.wait_with(patience, || {})
    }

    /// Does the same, and calls `tick` at each tick.
    pub(crate) fn wait_with(&self, patience: Patience, tick: impl Fn()) -> Option<&V> {
        if !self.has_ended() {
            let mut waited = self.begin_wait(patience);
            loop {
                let mut lock = self.lock.lock();
                if self.has_ended() {
                    break;
                }
                let is_tick = self.for_threads.wait_for(&mut lock, TICK).timed_out();
                drop(lock);
                if is_tick {
                    self.count_tick(&mut waited);
                    tick();
                }
            }
        }
        self.value()
    }

    /// Waits until the read has ended. `sleep` makes the timers.
    pub(crate) async fn ended<F: Future<Output = ()>>(&self, sleep: impl Fn(Duration) -> F) {
        let mut waited = None;
        loop {
            let notified = self.for_tasks.notified();
            if self.has_ended() {
                return;
            }
            let Some(waited) = &mut waited else {
                waited = Some(self.begin_wait(Patience::CLIENT));
                continue;
            };
            tokio::select! {
                biased;
                () = notified => {}
                () = sleep(TICK) => self.count_tick(waited),
            }
        }
    }
}

impl<V> Drop for Read<V> {
    fn drop(&mut self) {
        self.source.readers.held_bytes.fetch_sub(self.decoding.bytes, Relaxed);
        let (mut pool, address) =
            (self.source.readers.pool.lock(), Address::of(&self.source.segment, self.extent));
        // A newer read of the record may have taken the place of this one.
        if pool.known.get(&address).is_some_and(|known| known.strong_count() == 0) {
            pool.known.remove(&address);
        }
    }
}
