//! A recording of the keys whose commands take the most time or the most bytes on the network, for HOTKEYS.
//!
//! An operator starts the recording, and it costs nothing before and after. Unlike the hot keys of the statistics, which
//! count a sample of accesses all the time, it weighs each command.

use crate::stats::process::cpu_seconds;
use crate::stats::unix_us;
use crate::store::usage::{HotKeys, Key};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Counters for each metric: four for each key that a client may ask for.
const COUNTERS: usize = 256;

/// What HOTKEYS START has asked for.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) by_time: bool,
    pub(crate) by_bytes: bool,
    /// The number of keys to report for each metric.
    pub(crate) count: usize,
    pub(crate) duration: Option<Duration>,
    /// One in this many commands is attributed to its keys.
    pub(crate) sample: u64,
}

/// How much time has passed, and how much CPU time the process has used.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub(crate) elapsed: Duration,
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
}

/// What one command has taken.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cost {
    pub(crate) ns: u64,
    pub(crate) bytes: u64,
}

pub(crate) struct Recording {
    pub(crate) plan: Plan,
    pub(crate) started_unix_ms: u64,
    started: Instant,
    /// The CPU time of the process at the start.
    before: Span,
    /// The whole span, once the recording has ended.
    ended: Option<Span>,
    /// The cost of all commands with keys, also of those outside the sample.
    pub(crate) total: Cost,
    pub(crate) by_ns: HotKeys,
    pub(crate) by_bytes: HotKeys,
}

impl Recording {
    fn new(plan: Plan) -> Self {
        let (user_s, system_s) = cpu_seconds();
        Recording {
            plan,
            started_unix_ms: unix_us() / 1000,
            started: Instant::now(),
            before: Span { elapsed: Duration::ZERO, user_s, system_s },
            ended: None,
            total: Cost::default(),
            by_ns: HotKeys::with_counters(COUNTERS),
            by_bytes: HotKeys::with_counters(COUNTERS),
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.ended.is_none()
    }

    /// Returns the span of the recording so far.
    pub(crate) fn span(&self) -> Span {
        self.ended.unwrap_or_else(|| {
            let (user_s, system_s) = cpu_seconds();
            Span {
                elapsed: self.started.elapsed().min(self.plan.duration.unwrap_or(Duration::MAX)),
                user_s: user_s - self.before.user_s,
                system_s: system_s - self.before.system_s,
            }
        })
    }
}

/// The current or last recording of a node.
#[derive(Default)]
pub(crate) struct Recorder {
    is_active: AtomicBool,
    recording: Mutex<Option<Recording>>,
}

impl Recorder {
    /// Returns whether commands have to be measured.
    #[inline(always)]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// Returns the recording, which ends here if its duration is over.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<Recording>> {
        let mut guard = self.recording.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(it) = &mut *guard
            && it.plan.duration.is_some_and(|duration| it.started.elapsed() >= duration)
        {
            self.end(it);
        }
        guard
    }

    /// Returns whether the recording was active.
    fn end(&self, recording: &mut Recording) -> bool {
        self.is_active.store(false, Relaxed);
        recording.ended.replace(recording.span()).is_none()
    }

    /// Replaces the last recording by a new one, or by none. Returns false if a recording is active.
    pub(crate) fn replace(&self, plan: Option<Plan>) -> bool {
        let mut recording = self.lock();
        let is_idle = !recording.as_ref().is_some_and(Recording::is_active);
        if is_idle {
            *recording = plan.map(Recording::new);
            self.is_active.store(plan.is_some(), Relaxed);
        }
        is_idle
    }

    /// Ends the recording. Returns whether one was active.
    pub(crate) fn stop(&self) -> bool {
        self.lock().as_mut().is_some_and(|recording| self.end(recording))
    }

    /// Records a command. Its keys share its cost equally.
    pub(crate) fn record<'k>(&self, cost: Cost, keys: impl Iterator<Item = Key<'k>> + Clone) {
        let mut guard = self.lock();
        let Some(it) = guard.as_mut().filter(|it| it.is_active()) else { return };
        it.total = Cost { ns: it.total.ns + cost.ns, bytes: it.total.bytes + cost.bytes };
        if fastrand::u64(..it.plan.sample) > 0 {
            return;
        }
        let shares = keys.clone().count() as u64;
        for key in keys {
            if it.plan.by_time {
                it.by_ns.add(key, cost.ns / shares);
            }
            if it.plan.by_bytes {
                it.by_bytes.add(key, cost.bytes / shares);
            }
        }
    }
}
