//! Counters, latency histograms, slow commands and events, clocks, and the resource usage of the process.
//!
//! Each worker has its own counters, in atomics that only it writes, so that counting causes no contention. Readers add
//! them up.

mod cgroup;
pub(crate) mod clock;
mod counter;
mod events;
mod histogram;
pub mod process;
pub(crate) mod progress;
mod slowlog;
mod sparkline;
mod timestamp;
mod transactions;

pub(crate) use clock::{now_us, unix_us};
pub(crate) use counter::add;
pub(crate) use events::{Event, Events, Sample, Series};
pub(crate) use histogram::{Histogram, Snapshot};
pub(crate) use slowlog::SlowLog;
pub(crate) use slowlog::redacted;
pub(crate) use timestamp::{Timestamp, WallClock};
pub(crate) use transactions::{CommonPrefix, TransactionStats};

use crate::spec::{Entry, Group, Lock, Spec};
use crate::store::usage::{ByPrefix, OTHER};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// Maximum number of distinct error codes. Further ones count as `OTHER`.
const ERROR_CODES_MAX: usize = 128;
/// Longest error code, in bytes. As in Redis, an error whose first word is longer counts as `ERR`.
const CODE_BYTES_MAX: usize = 30;
/// Number of traffic samples, from which the rates in INFO are calculated.
const SAMPLES: usize = 16;
/// Milliseconds between samples of the traffic.
pub(crate) const SAMPLE_MS: u64 = 100;

/// The statistics of one command on one worker.
#[derive(Default)]
pub(crate) struct CommandStats {
    calls: AtomicU64,
    ns: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
    latency: OnceLock<Box<Histogram>>,
}

impl CommandStats {
    /// Returns the histogram, unless the command has not been executed since the last reset.
    fn used_latency(&self) -> Option<&Histogram> {
        self.latency.get().filter(|_| self.calls.load(Relaxed) > 0).map(Box::as_ref)
    }
}

/// The counters of one worker.
pub(crate) struct WorkerStats {
    /// Bytes read from clients.
    pub(crate) net_in: AtomicU64,
    /// Bytes written to clients.
    pub(crate) net_out: AtomicU64,
    /// The number of reads from clients, and of writes to them.
    pub(crate) reads: AtomicU64,
    pub(crate) writes: AtomicU64,
    /// Times that the worker has slept before it polled for input: see `poll-interval-us`.
    pub(crate) delayed_polls: AtomicU64,
    /// The reads of batches that have needed no other process, and all reads that a standby has answered.
    local_reads: AtomicU64,
    standby_reads: AtomicU64,
    commands: AtomicU64,
    /// Whether the latency of each command is recorded.
    tracking: AtomicBool,
    by_command: Box<[CommandStats]>,
    errors: Mutex<BTreeMap<String, u64>>,
    /// The number of commands until the next one whose latency is counted by key prefix.
    until: AtomicU32,
}

impl WorkerStats {
    /// Creates counters for this many commands.
    pub(crate) fn new(commands: usize) -> Self {
        WorkerStats {
            net_in: AtomicU64::new(0),
            net_out: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            delayed_polls: AtomicU64::new(0),
            local_reads: AtomicU64::new(0),
            standby_reads: AtomicU64::new(0),
            commands: AtomicU64::new(0),
            tracking: AtomicBool::new(true),
            by_command: (0..commands).map(|_| CommandStats::default()).collect(),
            errors: Mutex::default(),
            until: AtomicU32::new(1),
        }
    }

    /// Counts `count` executions of a command that took `ns` nanoseconds in total, and attributes the mean to each.
    /// `failed` of them returned an error.
    pub(crate) fn executed(&self, id: u16, count: u64, ns: u64, failed: u64) {
        let stats = &self.by_command[id as usize];
        add(&self.commands, count);
        add(&stats.calls, count);
        add(&stats.ns, ns);
        if failed > 0 {
            add(&stats.failed, failed);
        }
        if self.tracking.load(Relaxed) {
            stats.latency.get_or_init(|| Box::new(Histogram::new())).record_alike(count, ns);
        }
    }

    /// Counts down to the next command whose latency is counted by key prefix, and returns whether this is the one. If
    /// so, the worker must call [`WorkerStats::sample_after`].
    #[inline]
    pub(crate) fn is_sample_due(&self) -> bool {
        let until = self.until.load(Relaxed) - 1;
        self.until.store(until, Relaxed);
        until == 0
    }

    /// Sets the number of commands until the next one whose latency is counted by key prefix.
    pub(crate) fn sample_after(&self, after: u32) {
        self.until.store(after, Relaxed);
    }

    pub(crate) fn note_local_reads(&self, count: u64) {
        add(&self.local_reads, count);
    }

    #[inline]
    pub(crate) fn note_standby_reads(&self, count: u64) {
        add(&self.standby_reads, count);
    }

    /// Counts a command that was rejected before it was executed.
    pub(crate) fn rejected(&self, id: u16) {
        add(&self.by_command[id as usize].rejected, 1);
    }

    /// Counts an error reply by its code, the first word of the text.
    pub(crate) fn error(&self, code: &str) {
        // A script may reply with any text, but INFO has a line for each code.
        let code = match code.len() {
            ..=CODE_BYTES_MAX => code.replace(['#', ':', '\r', '\n'], "_"),
            _ => "ERR".to_owned(),
        };
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let known = errors.contains_key(&code) || errors.len() < ERROR_CODES_MAX;
        *errors.entry(if known { code } else { "OTHER".to_owned() }).or_default() += 1;
    }

    fn reset(&self) {
        for counter in [
            &self.net_in,
            &self.net_out,
            &self.reads,
            &self.writes,
            &self.delayed_polls,
            &self.local_reads,
            &self.standby_reads,
            &self.commands,
        ] {
            counter.store(0, Relaxed);
        }
        for stats in &self.by_command {
            if let Some(latency) = stats.used_latency() {
                latency.reset();
            }
            for counter in [&stats.calls, &stats.ns, &stats.rejected, &stats.failed] {
                counter.store(0, Relaxed);
            }
        }
        self.errors.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

/// The counters of one command, added over all workers.
pub(crate) struct CommandTotals {
    /// The full name, for example `get` or `config|get`.
    pub(crate) name: &'static str,
    /// Number of executions.
    pub(crate) calls: u64,
    /// Total execution time in nanoseconds.
    pub(crate) ns: u64,
    /// Number of times that it was rejected before it was executed.
    pub(crate) rejected: u64,
    /// Number of error replies.
    pub(crate) failed: u64,
    /// Its latencies while they were recorded.
    pub(crate) latency: Snapshot,
    /// Total execution time in nanoseconds while latencies were recorded.
    pub(crate) latency_ns: u64,
}

/// The counters of a server.
pub(crate) struct Stats {
    /// All commands, by id.
    commands: &'static [Entry],
    /// Two for each worker: the first half counts requests, and the second half the calls of scripts.
    workers: Vec<Arc<WorkerStats>>,
    /// The requests of a coordinator's clients that its local nodes execute. Each is counted once, for both members.
    shared: OnceLock<Vec<Arc<WorkerStats>>>,
    /// Nanoseconds spent in the periodic removal of expired keys.
    pub(crate) expire_cycle_ns: AtomicU64,
    /// Number of accepted connections.
    pub(crate) connections: AtomicU64,
    /// Number of connections refused because there were too many.
    pub(crate) rejected_connections: AtomicU64,
    /// Samples of [`Stats::traffic`], each followed by the number of calls of scripts.
    samples: Mutex<VecDeque<[u64; 4]>>,
    /// Latencies of sampled commands by the prefix of their first key, and those of all further prefixes.
    prefixes: Mutex<(ByPrefix<Snapshot>, Snapshot)>,
}

impl Stats {
    /// Creates the counters of these commands for this many workers.
    pub(crate) fn new(workers: usize, commands: &'static [Entry]) -> Self {
        let count = commands.len();
        Stats {
            commands,
            workers: (0..2 * workers).map(|_| Arc::new(WorkerStats::new(count))).collect(),
            shared: OnceLock::new(),
            expire_cycle_ns: AtomicU64::new(0),
            connections: AtomicU64::new(0),
            rejected_connections: AtomicU64::new(0),
            samples: Mutex::default(),
            prefixes: Mutex::default(),
        }
    }

    /// Returns the counters of one worker.
    pub(crate) fn worker(&self, index: usize) -> &Arc<WorkerStats> {
        &self.workers[index]
    }

    /// Returns the counters for the commands that scripts call on a worker.
    pub(crate) fn script_calls(&self, worker: usize) -> &WorkerStats {
        &self.of_scripts()[worker]
    }

    fn all(&self) -> impl Iterator<Item = &Arc<WorkerStats>> {
        self.workers.iter().chain(self.shared.get().into_iter().flatten())
    }

    /// Creates the counters that a coordinator shares with its local nodes.
    pub(crate) fn share_with<'a>(&self, nodes: impl Iterator<Item = &'a Stats>) {
        let new = || {
            self.of_scripts()
                .iter()
                .map(|_| Arc::new(WorkerStats::new(self.commands.len())))
                .collect()
        };
        self.shared
            .get_or_init(|| nodes.flat_map(|node| node.shared.get_or_init(new)).cloned().collect());
        self.set_tracking(self.workers[0].tracking.load(Relaxed));
    }

    /// Returns the counters of a node's worker for the clients of the local coordinator.
    pub(crate) fn shared(&self, worker: usize) -> &Arc<WorkerStats> {
        &self.shared.get().unwrap_or(&self.workers)[worker]
    }

    fn of_scripts(&self) -> &[Arc<WorkerStats>] {
        &self.workers[self.workers.len() / 2..]
    }

    /// Returns a view of the workers' counters and their rates that includes the calls of scripts at `nodes`. A
    /// coordinator counts each request that it forwards, but does not see these calls.
    pub(crate) fn with_script_calls<'a>(&self, nodes: impl Iterator<Item = &'a Stats>) -> Stats {
        let mut workers: Vec<_> = self.all().cloned().collect();
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for node in nodes {
            workers.extend_from_slice(node.of_scripts());
            let of_node = node.samples.lock().unwrap_or_else(PoisonError::into_inner);
            for ([commands, ..], [.., calls]) in samples.iter_mut().rev().zip(of_node.iter().rev())
            {
                *commands += calls;
            }
        }
        Stats { workers, samples: Mutex::new(samples), ..Stats::new(0, self.commands) }
    }

    /// Returns the sum of a counter over all workers.
    pub(crate) fn sum(&self, counter: fn(&WorkerStats) -> &AtomicU64) -> u64 {
        self.all().map(|worker| counter(worker).load(Relaxed)).sum()
    }

    /// Sets whether the latency of each command is recorded (`latency-tracking`).
    pub(crate) fn set_tracking(&self, on: bool) {
        self.all().for_each(|worker| worker.tracking.store(on, Relaxed));
    }

    /// Returns how often workers have slept before they polled for input.
    pub(crate) fn delayed_polls(&self) -> u64 {
        self.all().map(|worker| worker.delayed_polls.load(Relaxed)).sum()
    }

    /// Returns the number of executed commands, and the bytes read and written.
    pub(crate) fn traffic(&self) -> [u64; 3] {
        [self.sum(|w| &w.commands), self.sum(|w| &w.net_in), self.sum(|w| &w.net_out)]
    }

    /// Returns the total time of scripts in nanoseconds, including waiting for others.
    pub(crate) fn scripts_ns(&self) -> u64 {
        let is_script = |spec: &Spec| spec.group == Group::Scripting && spec.lock == Lock::All;
        let scripts = self.commands.iter().filter(|entry| is_script(entry.spec));
        let each = scripts
            .flat_map(|entry| self.all().map(|worker| &worker.by_command[usize::from(entry.id)]));
        each.map(|stats| stats.ns.load(Relaxed)).sum()
    }

    /// Takes a traffic sample. Called every [`SAMPLE_MS`].
    pub(crate) fn sample(&self) {
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() > SAMPLES {
            samples.pop_front();
        }
        let [commands, net_in, net_out] = self.traffic();
        let calls = self.of_scripts().iter().map(|worker| worker.commands.load(Relaxed)).sum();
        samples.push_back([commands, net_in, net_out, calls]);
    }

    /// Returns commands, bytes read and bytes written per second, over the last samples.
    pub(crate) fn rates(&self) -> [u64; 3] {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        let (Some(first), Some(last)) = (samples.front(), samples.back()) else { return [0; 3] };
        let ms = (samples.len() as u64 - 1) * SAMPLE_MS;
        std::array::from_fn(|i| {
            (last[i].saturating_sub(first[i]) * 1000).checked_div(ms).unwrap_or(0)
        })
    }

    /// Returns the commands per second in the last half second. On a busy machine, two samples may be taken at almost the
    /// same time, so more than the last interval counts.
    pub(crate) fn latest_rate(&self) -> u64 {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        let mut latest = samples.iter().rev().map(|[commands, ..]| *commands).take(6);
        let (Some(now), Some(before)) = (latest.next(), latest.next_back()) else { return 0 };
        now.saturating_sub(before) * 1000 / (5 * SAMPLE_MS)
    }

    /// Records the latency of a command by the prefix of its key.
    #[cold]
    pub(crate) fn note_prefix(&self, prefix: &[u8], ns: u64) {
        let mut prefixes = self.prefixes.lock().unwrap_or_else(PoisonError::into_inner);
        let (known, other) = &mut *prefixes;
        known.find(prefix, Snapshot::count, |took| other.add(&took)).record(ns);
    }

    /// Restarts the countdown to the next command whose latency is counted by key prefix.
    pub(crate) fn rearm(&self) {
        self.all().for_each(|worker| worker.sample_after(1));
    }

    /// Resets the latencies by key prefix.
    pub(crate) fn forget_prefixes(&self) {
        *self.prefixes.lock().unwrap_or_else(PoisonError::into_inner) = Default::default();
    }

    /// Returns latencies by key prefix.
    pub(crate) fn prefixes(&self) -> Vec<(Vec<u8>, Snapshot)> {
        let prefixes = self.prefixes.lock().unwrap_or_else(PoisonError::into_inner);
        let known = prefixes.0.iter().map(|(prefix, took)| (prefix.to_vec(), took.clone()));
        let other = (prefixes.1.count() > 0).then(|| (OTHER.to_vec(), prefixes.1.clone()));
        known.chain(other).collect()
    }

    /// Returns the latencies of all commands together.
    pub(crate) fn latency(&self) -> Snapshot {
        let all = self.all().flat_map(|worker| &worker.by_command);
        Snapshot::of(all.filter_map(CommandStats::used_latency))
    }

    /// Returns the commands that were called or rejected.
    pub(crate) fn commands(&self) -> Vec<CommandTotals> {
        self.commands_named(|_| true)
    }

    /// Does the same for those whose full names are wanted.
    pub(crate) fn commands_named(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<CommandTotals> {
        let all = self.commands.iter().filter(|it| is_wanted(it.full_name)).filter_map(|found| {
            let each = || self.all().map(|worker| &worker.by_command[found.id as usize]);
            let sum = |counter: fn(&CommandStats) -> &AtomicU64| {
                each().map(|stats| counter(stats).load(Relaxed)).sum()
            };
            let histograms = || each().filter_map(|s| s.latency.get()).map(Box::as_ref);
            let (calls, rejected): (u64, u64) = (sum(|s| &s.calls), sum(|s| &s.rejected));
            (calls + rejected > 0).then(|| CommandTotals {
                name: found.full_name,
                calls,
                ns: sum(|s| &s.ns),
                rejected,
                failed: sum(|s| &s.failed),
                latency: Snapshot::of(histograms()),
                latency_ns: histograms().map(Histogram::sum).sum(),
            })
        });
        all.collect()
    }

    /// Returns how many commands of a coordinator's clients have read keys, how many of these have needed no other process,
    /// and how many a standby has answered.
    pub(crate) fn read_places(&self) -> [u64; 3] {
        let reads = |worker: &Arc<WorkerStats>| {
            let reading = self.commands.iter().filter(|it| it.spec.reads_named_keys());
            reading.map(|it| worker.by_command[it.id as usize].calls.load(Relaxed)).sum::<u64>()
        };
        let without_link: u64 = self.shared.get().into_iter().flatten().map(reads).sum();
        let sum = |counter: fn(&WorkerStats) -> &AtomicU64| {
            self.all().map(|it| counter(it).load(Relaxed)).sum::<u64>()
        };
        [
            self.workers[..self.of_scripts().len()].iter().map(reads).sum::<u64>() + without_link,
            without_link + sum(|it| &it.local_reads),
            sum(|it| &it.standby_reads),
        ]
    }

    /// Returns the number of error replies by code.
    pub(crate) fn errors(&self) -> BTreeMap<String, u64> {
        let mut sum = BTreeMap::new();
        for worker in self.all() {
            let errors = worker.errors.lock().unwrap_or_else(PoisonError::into_inner);
            for (code, count) in errors.iter() {
                *sum.entry(code.clone()).or_default() += count;
            }
        }
        sum
    }

    /// Resets everything to zero (`CONFIG RESETSTAT`).
    pub(crate) fn reset(&self) {
        self.all().for_each(|worker| worker.reset());
        self.expire_cycle_ns.store(0, Relaxed);
        self.connections.store(0, Relaxed);
        self.rejected_connections.store(0, Relaxed);
        self.samples.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.forget_prefixes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_rate_forgets_what_was_before() {
        let stats = Stats::new(1, &[]);
        let rates = [500, 20, 0, 0, 0, 0, 0, 0].map(|commands| {
            stats.sample();
            add(&stats.workers[0].commands, commands);
            stats.latest_rate()
        });
        assert_eq!(rates, [0, 1000, 1040, 1040, 1040, 1040, 40, 0]);
    }

    #[test]
    fn an_error_code_cannot_forge_a_line_of_info() {
        let stats = Stats::new(1, &[]);
        let long = "x".repeat(CODE_BYTES_MAX + 1);
        for code in ["WRONGTYPE", "A\r\nused_memory:0", long.as_str()] {
            stats.workers[0].error(code);
        }
        let codes: Vec<String> = stats.errors().into_keys().collect();
        assert_eq!(codes, ["A__used_memory_0", "ERR", "WRONGTYPE"]);
    }
}
