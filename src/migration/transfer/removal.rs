//! Removes the keys of slots that the node has lost.

use crate::cluster::SlotSet;
use crate::replication::pace::Pace;
use crate::stats::Stats;
use crate::store::{Store, Sweep};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

/// Removes the keys of slots, and returns these slots. Unless `is_urgent` is set, this slows down while requests need
/// the CPU. `stats` are those of this node.
///
/// The thread must not yield its core after each step. On a busy machine, others then run for a whole time slice
/// before the next step, which takes less than 0.1 ms. So the removal would take a hundred times as long.
pub(crate) fn remove_keys(
    store: &Store,
    slots: SlotSet,
    stats: &Stats,
    is_urgent: &AtomicBool,
) -> SlotSet {
    let mut pace = Pace::new(Instant::now());
    let mut sweep = Sweep::new(slots.clone());
    let mut throttle = || {
        let now = Instant::now();
        if !is_urgent.load(Relaxed) && pace.is_pause_due(stats, now) {
            pace.pause_thread();
        }
        !is_urgent.load(Relaxed) && pace.is_slow(now)
    };
    while sweep.step(store) {
        // Compaction takes as long as the removal, so it must keep the same pace.
        while throttle() && sweep.compact(store) {}
    }
    slots
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use crate::store::{Expiry, Policy};
    use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
    use rustix::time::{ClockId, clock_gettime};
    use std::thread;
    use std::time::Duration;

    /// Long enough for many time slices.
    const SPENT: Duration = Duration::from_millis(50);

    /// Returns the CPU time that this thread has used.
    fn cpu_time() -> Duration {
        let time = clock_gettime(ClockId::ThreadCPUTime);
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    }

    /// Removes keys while another thread always needs the same core. Returns the CPU time of both threads.
    fn compete() -> (Duration, Duration) {
        let mut core = CpuSet::new();
        core.set(sched_getcpu());
        // The other thread inherits this.
        sched_setaffinity(None, &core).unwrap();
        let (store, stats) = (Store::new(0, Policy::AllkeysLru), Stats::new(1, &[]));
        for number in 0..100 {
            let name = format!("key:{number}");
            let mut keyspace = store.lock_keys(0, 0, std::iter::once(name.as_bytes()));
            keyspace.put(name.as_bytes(), b"value"[..].into(), Expiry::Never).unwrap();
        }
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let other = scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    std::hint::spin_loop();
                }
                cpu_time()
            });
            let begin = cpu_time();
            while cpu_time() - begin < SPENT {
                remove_keys(&store, SlotSet::default(), &stats, &AtomicBool::new(true));
            }
            is_over.store(true, Relaxed);
            (cpu_time() - begin, other.join().unwrap())
        })
    }

    #[test]
    fn removing_keys_gets_its_share_of_a_busy_core() {
        // On a thread of its own, since the test may run on that of the next tests.
        let (own, other) = thread::spawn(compete).join().unwrap();
        assert!(other < 4 * own, "{own:?} of CPU time, and {other:?} for the other thread");
    }
}
