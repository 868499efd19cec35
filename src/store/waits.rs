//! Waiting for locked shards. A script may lock all shards for a long time. Its worker then also serves the clients of
//! workers that wait for it (`server/attendant.rs`), and after some time, requests no longer wait.

use parking_lot::MutexGuard;
use std::cell::Cell;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

/// Shards are normally not locked for longer than this.
const SHORT_WAIT: Duration = Duration::from_millis(1);
/// Interval at which a waiting request checks whether it may continue to wait.
const STEP: Duration = Duration::from_millis(5);

thread_local! {
    /// The bit of the worker that runs on this thread; 0 on other threads.
    static WORKER: Cell<u64> = const { Cell::new(0) };
}

/// Returns the bit of a worker. Workers from number 64 on have none, so it is not known whether they wait.
fn bit(worker: usize) -> u64 {
    1u64.checked_shl(worker as u32).unwrap_or(0)
}

/// Sets which worker runs on this thread.
pub(crate) fn name_worker(worker: usize) {
    WORKER.set(bit(worker));
}

/// The error of a request that would have to wait for a script that has run for too long.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Busy;

/// The workers that wait for a lock, as bit sets.
#[derive(Default)]
pub(crate) struct Waits {
    /// A script has run for too long, so requests no longer wait.
    is_busy: AtomicBool,
    /// Workers that wait in order to execute a request.
    requests: AtomicU64,
    /// Workers that wait as long as necessary.
    others: AtomicU64,
    /// The number of threads of any kind that have waited for longer than [`SHORT_WAIT`].
    overdue: AtomicU32,
    /// How long requests have waited in total, in nanoseconds.
    waited_ns: AtomicU64,
}

impl Waits {
    /// Releases a lock. While a thread is overdue, the lock goes straight to a thread that waits. Otherwise somebody who
    /// locks a shard for one step after another would take it back each time, before the other thread has woken.
    #[inline(always)]
    pub(super) fn release<T>(&self, guard: MutexGuard<'_, T>) {
        if self.overdue.load(Relaxed) == 0 { drop(guard) } else { MutexGuard::unlock_fair(guard) }
    }

    /// Waits for a lock. `lock` tries to acquire it for a given time.
    #[cold]
    pub(super) fn wait<G>(&self, lock: impl Fn(Duration) -> Option<G>) -> G {
        lock(SHORT_WAIT).unwrap_or_else(|| {
            let worker = WORKER.get();
            self.others.fetch_or(worker, SeqCst);
            self.overdue.fetch_add(1, Relaxed);
            let guard = loop {
                if let Some(guard) = lock(Duration::MAX) {
                    break guard;
                }
            };
            // This must happen while the lock is still held, before another script can lock all shards.
            self.others.fetch_and(!worker, SeqCst);
            self.overdue.fetch_sub(1, Relaxed);
            guard
        })
    }

    /// Does the same for a request, which fails if a script has run for too long.
    #[cold]
    pub(super) fn wait_as_request<G>(
        &self,
        lock: impl Fn(Duration) -> Option<G>,
    ) -> Result<G, Busy> {
        let began = Instant::now();
        let locked = self.wait_unless_busy(lock);
        self.waited_ns.fetch_add(began.elapsed().as_nanos() as u64, Relaxed);
        locked
    }

    /// Returns how long requests have waited for locks in total, in nanoseconds.
    pub(crate) fn waited_ns(&self) -> u64 {
        self.waited_ns.load(Relaxed)
    }

    fn wait_unless_busy<G>(&self, lock: impl Fn(Duration) -> Option<G>) -> Result<G, Busy> {
        if self.is_busy.load(SeqCst) {
            return Err(Busy);
        }
        if let Some(guard) = lock(SHORT_WAIT) {
            return Ok(guard);
        }
        let worker = WORKER.get();
        self.requests.fetch_or(worker, SeqCst);
        self.overdue.fetch_add(1, Relaxed);
        let guard = loop {
            if self.is_busy.load(SeqCst) {
                break Err(Busy);
            }
            if let Some(guard) = lock(STEP) {
                break Ok(guard);
            }
        };
        self.requests.fetch_and(!worker, SeqCst);
        self.overdue.fetch_sub(1, Relaxed);
        guard
    }

    /// Makes all requests stop waiting, and returns when they have. The caller must hold the locks of all shards.
    pub(crate) fn reject_requests(&self) {
        self.is_busy.store(true, SeqCst);
        while self.requests.load(SeqCst) != 0 {
            std::thread::sleep(SHORT_WAIT);
        }
    }

    /// Lets requests wait again.
    pub(crate) fn admit_requests(&self) {
        self.is_busy.store(false, SeqCst);
    }

    /// Returns whether a worker is blocked until the caller, which must hold the locks of all shards, releases them or
    /// turns requests away.
    pub(crate) fn blocks(&self, worker: usize) -> bool {
        let requests = if self.is_busy.load(SeqCst) { 0 } else { self.requests.load(SeqCst) };
        (self.others.load(SeqCst) | requests) & bit(worker) != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::thread;

    fn wait_until(what: impl Fn() -> bool) {
        let start = Instant::now();
        while !what() {
            assert!(start.elapsed() < Duration::from_secs(20), "it takes too long");
            thread::sleep(SHORT_WAIT);
        }
    }

    #[test]
    fn an_overdue_thread_gets_the_lock_before_its_holder_can_take_it_back() {
        let is_handed_over = || {
            let (mutex, waits) = (Mutex::new(false), Waits::default());
            let step = mutex.lock();
            thread::scope(|scope| {
                scope.spawn(|| *waits.wait(|time| mutex.try_lock_for(time)) = true);
                wait_until(|| waits.overdue.load(SeqCst) == 1);
                thread::sleep(STEP);
                waits.release(step);
                mutex.try_lock().is_none_or(|has_run| *has_run)
            })
        };
        // On a busy machine, the other thread may not have gone to sleep yet.
        wait_until(|| (0..5).all(|_| is_handed_over()));
    }

    #[test]
    fn requests_do_not_wait_for_a_script_that_takes_too_long() {
        let (mutex, waits) = (Mutex::new(()), Waits::default());
        let script = mutex.lock();
        let lock = |time| mutex.try_lock_for(time);
        let begin = |worker: usize| {
            name_worker(worker);
            waits.wait_as_request(lock).is_ok()
        };
        thread::scope(|scope| {
            let request = scope.spawn(|| begin(1));
            let other = scope.spawn(|| {
                name_worker(2);
                drop(waits.wait(lock));
            });
            wait_until(|| waits.blocks(1) && waits.blocks(2));
            waits.reject_requests();
            assert!(!request.join().unwrap());
            assert!(!waits.blocks(1) && waits.blocks(2) && !other.is_finished());
            assert!(!begin(1), "it does not even begin to wait");
            waits.admit_requests();
            let request = scope.spawn(|| begin(3));
            wait_until(|| waits.blocks(3));
            drop(script);
            other.join().unwrap();
            assert!(request.join().unwrap());
        });
        assert!(waits.waited_ns() >= 2 * SHORT_WAIT.as_nanos() as u64);
        assert!((0..64).all(|worker| !waits.blocks(worker)));
    }
}
