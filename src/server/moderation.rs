//! Poll moderation: a busy worker keeps a minimum interval between its polls for input, as a network card does between
//! its interrupts.
//!
//! A worker that is faster than its clients sleeps after every two or three requests. Falling asleep, being woken and
//! warming the caches again take a tenth of its CPU time then, and waking it costs the senders, too. If it sleeps for
//! the rest of the interval instead, it finds more requests together. A coordinator also forwards them together.
//!
//! The price is that a request may wait for up to one interval. So polls are moderated only while
//!
//! - the interval is a small part of the time between two requests of a connection, for nearly all requests: a client
//!   that sends one request after another as fast as it can is not slowed down;
//! - an interval collects several requests;
//! - the worker is close to saturation, where requests already wait for each other. At half of its highest rate, the
//!   delay would triple their latency.
//!
//! A saturated worker never sleeps, since its requests take longer than the interval.

use crate::stats::{Timestamp, WorkerStats, add};
use crate::task::spawn_local;
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

/// How long the load is observed before the interval is chosen again.
const WINDOW_NS: u64 = 10_000_000;
/// The interval is at most this fraction of the gap between two turns of a connection, for all but one in `SHORT_GAP_PART`
/// turns.
const GAP_PART: u64 = 4;
const SHORT_GAP_PART: u64 = 8;
/// A client that sends a request in every interval might send this many without the delay, so each counts as many.
const DELAYED_WEIGHT: u64 = 4;
/// Minimum number of turns in an interval. So it takes at least a dozen active connections.
const TURNS_MIN: u64 = 3;
/// Moderation begins when the worker uses this percentage of a core. That lowers its load, so it ends only below the
/// second one.
const BEGIN_PERCENT: u64 = 67;
const END_PERCENT: u64 = 50;
/// The weight of a window in the moving average of the load is this fraction.
const AVERAGE_PART: u64 = 4;
/// A shorter sleep would cost more than it saves.
const SLEEP_NS_MIN: u64 = 15_000;
/// The estimate of the gap rises in steps of this fraction of it.
const STEP_PART: u64 = 512;
/// Bounds of that estimate, within which it adapts quickly.
const GAP_NS_MIN: u64 = 10_000;
const GAP_NS_MAX: u64 = 10_000_000;

thread_local! {
    static MODERATOR: Moderator = const { Moderator::new() };
}

/// Prepares the thread of a worker. By default, Linux may add 50 µs to each sleep.
pub(super) fn start() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1000)) {
        tracing::debug!(%error, "cannot set the timer slack");
    }
}

/// Records a turn in which a connection of this worker has executed requests. `previous` is when its last one was, or
/// [`Timestamp::START`]. `most_us` returns the longest interval in microseconds.
#[inline]
pub(super) fn note_turn(previous: Timestamp, now: Timestamp, most_us: impl FnOnce() -> u64) {
    MODERATOR.with(|moderator| {
        // Clients that connect for each request may wait for every reply, too.
        if previous != Timestamp::START {
            moderator.count(now.ns_since(previous));
        }
        let window_ns = now.ns_since(moderator.window.get());
        if window_ns >= WINDOW_NS {
            moderator.window.set(now);
            moderator.choose(window_ns, most_us() * 1000, thread_cpu_ns);
        }
    });
}

/// Sleeps for the rest of the interval, if polls are moderated. To be called when the worker has nothing left to do.
pub(super) fn before_poll(stats: &WorkerStats) {
    if sleep_rest() {
        add(&stats.delayed_polls, 1);
    }
}

/// Does the same for the poll that a task asks for by yielding, for which the runtime calls no hook. The tasks that are
/// ready now run first.
pub(super) fn before_yield(stats: &Arc<WorkerStats>) {
    let is_first = |moderator: &Moderator| {
        moderator.interval_ns.get() > 0 && !moderator.will_sleep.replace(true)
    };
    if MODERATOR.with(is_first) {
        let stats = stats.clone();
        spawn_local(async move {
            MODERATOR.with(|moderator| moderator.will_sleep.set(false));
            before_poll(&stats);
        });
    }
}

/// Sleeps for the rest of the interval. Returns whether there was any.
fn sleep_rest() -> bool {
    MODERATOR.with(|moderator| {
        if moderator.interval_ns.get() == 0 {
            return false;
        }
        let now = Timestamp::now();
        if now.ns_since(moderator.window.get()) > 2 * WINDOW_NS {
            // No turn has ended the window, so the load is over.
            moderator.interval_ns.set(0);
        }
        let rest_ns = moderator.rest_ns(now.ns_since(moderator.polled.replace(now)));
        if rest_ns == 0 {
            return false;
        }
        std::thread::sleep(Duration::from_nanos(rest_ns));
        moderator.polled.set(Timestamp::now());
        true
    })
}

/// Returns the CPU time of this thread in nanoseconds.
fn thread_cpu_ns() -> u64 {
    let spent = clock_gettime(ClockId::ThreadCPUTime);
    spent.tv_sec as u64 * 1_000_000_000 + spent.tv_nsec as u64
}

/// The load of a worker, and the interval that follows from it.
struct Moderator {
    /// When the current window began, and the turns since.
    window: Cell<Timestamp>,
    turns: Cell<u64>,
    /// CPU time of the thread when it began, if that was read.
    cpu_ns: Cell<Option<u64>>,
    /// Moving average of its CPU time, in thousandths of a core.
    load: Cell<u64>,
    /// Estimate of a low quantile of the time between two turns of a connection.
    gap_ns: Cell<u64>,
    /// Minimum time between two polls; 0 while they are not moderated.
    interval_ns: Cell<u64>,
    /// When the last poll began.
    polled: Cell<Timestamp>,
    /// A task of [`before_yield`] is scheduled.
    will_sleep: Cell<bool>,
}

impl Moderator {
    const fn new() -> Self {
        Moderator {
            window: Cell::new(Timestamp::START),
            turns: Cell::new(0),
            cpu_ns: Cell::new(None),
            load: Cell::new(0),
            gap_ns: Cell::new(GAP_NS_MIN),
            interval_ns: Cell::new(0),
            polled: Cell::new(Timestamp::START),
            will_sleep: Cell::new(false),
        }
    }

    /// Counts a turn that came `gap_ns` after the last one of its connection. The estimate of the quantile moves by
    /// stochastic approximation (Robbins and Monro 1951): it rests where its steps up and down cancel out.
    #[inline]
    fn count(&self, gap_ns: u64) {
        self.turns.set(self.turns.get() + 1);
        let estimate = self.gap_ns.get();
        let step = estimate / STEP_PART;
        self.gap_ns.set(if gap_ns < estimate {
            let weight = if gap_ns < 2 * self.interval_ns.get() { DELAYED_WEIGHT } else { 1 };
            (estimate - weight * (SHORT_GAP_PART - 1) * step).max(GAP_NS_MIN)
        } else {
            (estimate + step).min(GAP_NS_MAX)
        });
    }

    /// Ends a window of `window_ns`, and chooses an interval of at most `most_ns` for the next one. `cpu_ns` returns the
    /// CPU time of the thread; that is a system call, so it is only made if the answer matters.
    #[cold]
    fn choose(&self, window_ns: u64, most_ns: u64, cpu_ns: impl FnOnce() -> u64) {
        let interval_ns = most_ns.min(self.gap_ns.get() / GAP_PART);
        let collects = self.turns.take() * interval_ns / window_ns >= TURNS_MIN;
        let before = self.cpu_ns.replace(collects.then(cpu_ns));
        let load = before.zip(self.cpu_ns.get()).map_or(0, |(before, now)| {
            let latest = (now - before) * 1000 / window_ns;
            (self.load.get() * (AVERAGE_PART - 1) + latest) / AVERAGE_PART
        });
        self.load.set(load);
        let percent = if self.interval_ns.get() == 0 { BEGIN_PERCENT } else { END_PERCENT };
        self.interval_ns.set(if load >= percent * 10 { interval_ns } else { 0 });
    }

    /// Returns how long to sleep if the last poll began `since_ns` ago.
    fn rest_ns(&self, since_ns: u64) -> u64 {
        let rest_ns = self.interval_ns.get().saturating_sub(since_ns);
        if rest_ns < SLEEP_NS_MIN { 0 } else { rest_ns }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST_NS: u64 = 150_000;

    /// A worker, and the CPU time that it has used.
    struct Worker(Moderator, u64);

    impl Worker {
        fn new() -> Self {
            Worker(Moderator::new(), 0)
        }

        /// Serves groups of connections for a second, each given as their number and the microseconds between two turns
        /// of one. Uses `percent` of a core. Returns the interval in microseconds.
        fn serve(&mut self, groups: &[(u64, u64)], percent: u64) -> u64 {
            let mut random = fastrand::Rng::with_seed(7);
            for _ in 0..100 {
                let turns = |&(count, gap_us): &(u64, u64)| {
                    // No connection has more than one turn in an interval.
                    let gap_ns = self.0.interval_ns.get().max(gap_us * 1000);
                    std::iter::repeat_n(gap_ns, (count * WINDOW_NS / gap_ns) as usize)
                };
                let mut gaps: Vec<u64> = groups.iter().flat_map(turns).collect();
                random.shuffle(&mut gaps);
                gaps.iter().for_each(|&gap_ns| self.0.count(gap_ns));
                self.1 += WINDOW_NS * percent / 100;
                self.0.choose(WINDOW_NS, MOST_NS, || self.1);
            }
            self.0.interval_ns.get() / 1000
        }
    }

    #[test]
    fn the_interval_is_a_small_part_of_the_gap_between_requests() {
        assert_eq!(Worker::new().serve(&[(1000, 10_000)], 75), 150);
        assert_eq!(Worker::new().serve(&[(50, 800)], 75), 150);
        let interval = Worker::new().serve(&[(50, 400)], 75);
        assert!((95..=100).contains(&interval), "{interval}");
    }

    #[test]
    fn polls_are_not_delayed_if_that_saves_little_or_slows_clients_down() {
        for (groups, percent, why) in [
            (&[(1, 20)][..], 75, "one client waits for each reply"),
            (&[(8, 100)], 75, "few do"),
            (&[(1000, 20_000), (1, 50)], 75, "one of many does"),
            (&[(1000, 100_000)], 75, "an interval would collect too few requests"),
            (&[(50, 800)], 45, "the worker has time to spare"),
        ] {
            let mut worker = Worker::new();
            assert_eq!(worker.serve(groups, percent), 0, "{why}");
            assert_eq!(worker.serve(&[(50, 800)], 75), 150);
            assert_eq!(worker.serve(groups, percent), 0, "{why}, after another load");
        }
    }

    #[test]
    fn moderation_does_not_end_because_it_has_lowered_the_load() {
        let mut worker = Worker::new();
        let intervals = [60, 70, 60, 45, 60].map(|percent| worker.serve(&[(50, 800)], percent));
        assert_eq!(intervals, [0, 150, 150, 0, 0]);
    }

    #[test]
    fn a_thread_sleeps_until_its_load_is_over() {
        let sleeps = |window: Timestamp| {
            MODERATOR.with(|moderator| {
                moderator.window.set(window);
                moderator.polled.set(Timestamp::now());
                moderator.interval_ns.set(WINDOW_NS);
            });
            let began = Timestamp::now();
            sleep_rest() && began.elapsed() >= Duration::from_nanos(WINDOW_NS / 2)
        };
        // The thread may be interrupted for longer than the interval.
        assert!((0..100).any(|_| sleeps(Timestamp::now())));
        assert!(!sleeps(Timestamp::START));
    }

    #[tokio::test]
    async fn many_tasks_that_yield_share_one_sleep() {
        let sleeps = async |interval_ns| {
            let (stats, tasks) = (Arc::new(WorkerStats::new(0)), tokio::task::LocalSet::new());
            MODERATOR.with(|moderator| {
                moderator.window.set(Timestamp::now());
                moderator.polled.set(Timestamp::now());
                moderator.interval_ns.set(interval_ns);
            });
            tasks.run_until(async { (0..100).for_each(|_| before_yield(&stats)) }).await;
            tasks.await;
            stats.delayed_polls.load(std::sync::atomic::Ordering::Relaxed)
        };
        assert_eq!(sleeps(0).await, 0);
        // The thread may be interrupted for longer than the interval.
        let mut most = 0;
        for _ in 0..20 {
            most = most.max(sleeps(WINDOW_NS / 4).await);
        }
        assert_eq!(most, 1);
    }

    #[test]
    fn a_worker_sleeps_only_for_what_its_requests_leave_of_the_interval() {
        let mut worker = Worker::new();
        worker.serve(&[(50, 800)], 75);
        let rests = [0, 100_000, 140_000, 900_000].map(|since_ns| worker.0.rest_ns(since_ns));
        assert_eq!(rests, [150_000, 50_000, 0, 0]);
    }
}
