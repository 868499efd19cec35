//! What requests and the thread that writes the log (`persistence/log.rs`) share. Output waits for the disk as it does for a
//! standby: a round of the log's [`Outflow`] is acknowledged when it is synced.

use super::replication::{Keeper, Outflow, Replication, Verdict};
use crate::config::SyncPolicy;
use crate::filesystem::deferred;
use crate::resp::Error;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// With `everysec`, output waits once the disk is this far behind.
const LAG_MAX: Duration = Duration::from_millis(1700);

/// A disk hangs if output has waited for it during so many checks in a row, of which there are ten in a second. A limit
/// on the time would blame the disk for a pause of the process.
const HUNG_CHECKS: u32 = 100;

/// Why writes are refused.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LogFailure {
    /// The disk has no room for more than the writes so far.
    Full(String),
    /// The file may lack changes, and must be rewritten.
    Broken(String),
}

/// The state of the log, for INFO and the metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogStatus {
    /// It has had all keys since it was turned on, or the node has none to keep yet.
    pub(crate) is_open: bool,
    pub(crate) failure: Option<LogFailure>,
    /// Its size, and that after the last rewrite.
    pub(crate) bytes: u64,
    pub(crate) base_bytes: u64,
    /// The changes that are not written yet.
    pub(crate) backlog: crate::journal::Backlog,
    pub(crate) is_rewrite_requested: bool,
    pub(crate) rewriting_since: Option<Instant>,
    pub(crate) rewrite_duration: Option<Duration>,
    pub(crate) rewrites: u64,
    /// Since the last rewrite that has succeeded.
    pub(crate) failed_rewrites: u64,
    /// How often output had to wait with `everysec`.
    pub(crate) delays: u64,
}

#[derive(Default)]
struct State {
    status: LogStatus,
    outflow: Option<Arc<Outflow>>,
    /// All changes until then are synced.
    synced_until: Option<Instant>,
    is_holding: bool,
    /// For how many checks output has waited since the last sync.
    late_checks: u32,
    /// The file may say that all replies wait for it.
    is_strict: bool,
}

/// The log of a node.
#[derive(Default)]
pub(crate) struct Log {
    state: Mutex<State>,
    is_failing: AtomicBool,
    is_on: AtomicBool,
    /// Wakes the thread after a change of the settings, for a rewrite, and at the end.
    pub(crate) changed: Notify,
    pub(crate) is_ending: AtomicBool,
    /// It was turned off while it was broken. The next snapshot supersedes its file.
    pub(crate) is_left_over: AtomicBool,
    /// Its result tells whether the log has all keys at the end.
    pub(crate) thread: Mutex<Option<JoinHandle<bool>>>,
}

impl Log {
    pub(crate) fn status(&self) -> LogStatus {
        self.state.lock().status.clone()
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut LogStatus) -> T) -> T {
        let status = &mut self.state.lock().status;
        let result = change(status);
        self.is_failing.store(status.failure.is_some(), SeqCst);
        result
    }

    #[inline(always)]
    pub(crate) fn check_writable(&self) -> Result<(), Error> {
        if self.is_failing.load(SeqCst) || deferred::is_active() { self.refusal() } else { Ok(()) }
    }

    #[cold]
    fn refusal(&self) -> Result<(), Error> {
        if let Some(why) = deferred::reason() {
            return Err(Error::from(format!(
                "MISCONF This server {why}. Writes are refused until the disk has room"
            )));
        }
        let Some(LogFailure::Full(why) | LogFailure::Broken(why)) = self.status().failure else {
            return Ok(());
        };
        Err(Error::from(format!(
            "MISCONF Errors writing to the AOF file: {why}. Writes are refused until the disk works again, or \
             appendonly is turned off"
        )))
    }

    /// Returns the rounds of a log that is on.
    pub(crate) fn outflow(&self) -> Option<Arc<Outflow>> {
        self.is_on.load(SeqCst).then(|| self.state.lock().outflow.clone()).flatten()
    }

    /// Returns them if it is open.
    pub(crate) fn promised(&self) -> Option<Arc<Outflow>> {
        self.outflow().filter(|_| self.state.lock().status.is_open)
    }

    /// Waits until a log that is open has all changes so far: if output waits for it, or `in_any_case`. Returns false if it
    /// has failed.
    pub(crate) fn settled(&self, in_any_case: bool) -> impl Future<Output = bool> + Send + use<> {
        let outflow = self.promised().filter(|it| it.is_behind());
        let outflow = outflow.filter(|_| in_any_case || self.state.lock().is_holding);
        let awaited = outflow.map(|outflow| (outflow.rounds.changed(), outflow));
        async move {
            match awaited {
                Some((round, outflow)) => outflow.wait(round).await != Verdict::Lost,
                None => true,
            }
        }
    }

    /// Returns whether all replies wait for the log, from now until a round without that promise is synced.
    pub(crate) fn promise(&self, policy: SyncPolicy) -> bool {
        let mut state = self.state.lock();
        let is_strict = policy == SyncPolicy::Always && state.is_holding;
        state.is_strict |= is_strict;
        is_strict
    }

    /// Returns whether the file may have that promise.
    pub(crate) fn is_strict(&self) -> bool {
        self.state.lock().is_strict
    }

    /// Returns whether all changes so far are synced.
    pub(crate) fn is_synced(&self) -> bool {
        let state = self.state.lock();
        state.status.is_open && state.outflow.as_ref().is_some_and(|it| !it.is_behind())
    }

    /// Has all changes so far synced, whatever the policy. Returns whether they are.
    pub(crate) async fn sync(&self) -> bool {
        let Some(outflow) = self.outflow() else { return false };
        self.is_synced() || outflow.wait(outflow.rounds.mark()).await == Verdict::Acknowledged
    }

    /// Records a change of something else than keys.
    pub(crate) fn mark(&self) {
        self.outflow().inspect(|outflow| _ = outflow.rounds.mark());
    }

    /// Turns the log on.
    pub(crate) fn begin(&self) -> Arc<Outflow> {
        self.is_on.store(true, SeqCst);
        self.state.lock().outflow.insert(Arc::new(Outflow::new(0))).clone()
    }

    /// Records that a round, which ended at that time, is synced, and whether the file has the promise then.
    pub(crate) fn note_synced(&self, (round, until): (u64, Instant), is_strict: bool) {
        let mut state = self.state.lock();
        state.is_strict &= is_strict;
        state.late_checks = 0;
        (state.status.is_open, state.synced_until) = (true, state.synced_until.max(Some(until)));
        state.outflow.iter().for_each(|outflow| outflow.acknowledge(round));
    }

    /// Turns it off, and releases the output.
    pub(crate) fn end(&self, replication: &Replication) {
        self.update(|status| (status.is_open, status.failure) = (false, None));
        let mut state = self.state.lock();
        (state.is_holding, state.is_strict) = (false, false);
        self.is_on.store(false, SeqCst);
        if let Some(outflow) = state.outflow.take() {
            replication.end_sending(&outflow, Verdict::Revoked);
        }
    }

    /// Makes output wait for the disk, or not, as the policy and the state of the log call for.
    pub(crate) fn regulate(&self, policy: SyncPolicy, replication: &Replication) {
        let State { status, outflow, synced_until, is_holding, late_checks, is_strict } =
            &mut *self.state.lock();
        let Some(outflow) = outflow.as_ref().filter(|_| status.is_open) else { return };
        let now = Instant::now();
        if !outflow.is_behind() {
            *synced_until = Some(now);
        }
        *late_checks =
            if *is_holding && outflow.is_behind() { late_checks.saturating_add(1) } else { 0 };
        // Without a standby to take over, clients are better off if they go on waiting.
        if *late_checks >= HUNG_CHECKS && status.failure.is_none() && replication.is_protected() {
            tracing::error!("the disk does not respond: writes are refused until it does");
            status.failure = Some(LogFailure::Broken("the disk does not respond".to_owned()));
            self.is_failing.store(true, SeqCst);
        }
        let is_broken = matches!(status.failure, Some(LogFailure::Broken(_)));
        let is_late = !is_broken && synced_until.is_some_and(|until| now >= until + LAG_MAX);
        let holds = *is_strict
            || policy == SyncPolicy::Always
            || policy == SyncPolicy::EverySecond && is_late;
        status.delays += u64::from(holds && !*is_holding && policy != SyncPolicy::Always);
        match holds {
            true => replication.begin_holding(Keeper::Log, outflow),
            false => replication.end_holding(outflow),
        }
        if holds && !std::mem::replace(is_holding, true) {
            // The next round can make the promise.
            outflow.rounds.mark_all_keys();
        }
        *is_holding = holds;
        if is_broken {
            outflow.give_up();
        }
    }
}
