//! The log of `appendonly yes`: a snapshot that stays open, and gets the changes in whole rounds. A rewrite is a second
//! journal reader with a file of its own, which takes the place of the first when it has caught up.
//!
//! One thread, the *keeper*, syncs the file and replaces it. It also writes the changes that nobody waits for; the others
//! are left to [`appender`]. Another thread makes output wait when the syncs fall behind, and one more rewrites.

mod appender;
mod file;

pub(crate) use file::LOG_ROOM_BYTES;

use super::directory::{self, LATEST, LOG};
use super::format::Rounds;
use super::{kept, watermark};
use crate::config::Setting;
use crate::config::file::named_snapshot;
use crate::feature::Feature;
use crate::filesystem::{Draft, deferred, uncache, uncache_path};
use crate::state::durability::replication::Outflow;
use crate::state::{LogFailure, NodeHandle, Server, SyncPolicy};
use crate::stats::clock::notice_steps;
use anyhow::{Context, Result, anyhow, ensure};
use appender::{Appender, Files};
use file::{Caller, LogFile, Outdated};
use parking_lot::MutexGuard;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{Builder, Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// Interval at which changes that nobody waits for are written; and the same after a second without any.
const TICK: Duration = Duration::from_millis(10);
const IDLE_TICK: Duration = Duration::from_millis(50);
const SECOND: Duration = Duration::from_secs(1);
/// Interval at which the lag of the disk is checked.
const WATCH: Duration = Duration::from_millis(100);
/// The pause after a rewrite has failed doubles up to this.
const RETRY_MAX: Duration = Duration::from_secs(16);

pub(super) fn is_wanted(server: &Server) -> bool {
    server.config.number_of(Setting::Appendonly) != 0
}

/// Starts the thread, for a node that does not serve yet. If it is to have a log, that has all keys when this returns.
/// `loaded` is that of an earlier process, if the node has exactly its keys.
/// A lone server on a full disk does this only when there is room.
pub(super) fn start(node: &NodeHandle, loaded: Option<Rounds>) -> Result<()> {
    // The start has read files that it has only checked.
    node.saves.directory().into_iter().chain(named_snapshot()).for_each(uncache_path);
    let evicted = |node: &NodeHandle| node.store.lock_none(0, 0).stats().evicted;
    let (node, evicted_before) = (node.clone(), evicted(node));
    deferred::run(move || {
        if node.log.thread.lock().is_some() {
            return Ok(());
        }
        // The old log would bring back a key that was evicted meanwhile, even after a client has deleted it.
        let is_current = !is_wanted(&node.server) || evicted(&node) == evicted_before;
        start_thread(&node, loaded.clone().filter(|_| is_current)).inspect_err(|_| {
            finish_log(&node);
            node.log.is_ending.store(false, SeqCst);
        })
    })
}

fn start_thread(node: &NodeHandle, mut loaded: Option<Rounds>) -> Result<()> {
    let is_wanted = is_wanted(&node.server);
    node.server.reconsider_log();
    if let Some(rounds) = loaded.take_if(|_| !is_wanted) {
        file::close(node, rounds).context("cannot make the append-only file a snapshot")?;
    }
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtimes = [runtime()?, runtime()?];
    let (own, (opened, wait)) = (node.clone(), sync_channel(1));
    let run = move || run(&own, &runtimes, is_wanted.then_some(Start { loaded, opened }));
    *node.log.thread.lock() = Some(Builder::new().name("log".to_owned()).spawn(run)?);
    if is_wanted { wait.recv()? } else { Ok(()) }
}

/// Ends the log of a node that has stopped serving. Returns whether it has all keys.
pub(crate) fn finish_log(node: &NodeHandle) -> bool {
    node.log.is_ending.store(true, SeqCst);
    node.log.changed.notify_one();
    let thread = node.log.thread.lock().take();
    thread.is_some_and(|thread| thread.join().unwrap_or(false))
}

/// The log with which a node starts.
struct Start {
    loaded: Option<Rounds>,
    opened: SyncSender<Result<()>>,
}

fn run(node: &NodeHandle, [runtime, appending]: &[Runtime; 2], mut start: Option<Start>) -> bool {
    let mut is_whole = false;
    while start.is_some() || !node.log.is_ending.load(SeqCst) {
        if start.is_none() && !is_wanted(&node.server) {
            runtime.block_on(node.log.changed.notified());
            continue;
        }
        let appender = Appender::begin(node);
        let outflow = &*appender.synced;
        is_whole = std::thread::scope(|scope| {
            let watch = || {
                while !outflow.is_over() {
                    node.regulate_log(&node.server.config);
                    std::thread::park_timeout(WATCH);
                }
            };
            let watcher = scope.spawn(watch);
            scope.spawn(|| appender.run(appending));
            let now = Instant::now();
            let mut keeper = Keeper {
                node,
                outflow,
                appender: &appender,
                unnamed: None,
                rewrite: None,
                synced_at: now,
                retry_at: now,
            };
            let is_open = start.take().is_none_or(|Start { loaded, opened }| {
                let result = keeper.open(loaded).with_context(|| failed(node));
                node.log.is_ending.fetch_or(result.is_err(), SeqCst);
                let is_open = result.is_ok();
                opened.send(result).is_ok() && is_open
            });
            let is_whole = is_open && keeper.run(runtime, scope);
            node.log.end(&node.replication);
            watcher.thread().unpark();
            appender.output.wanted.notify_one();
            is_whole
        });
    }
    is_whole
}

fn failed(node: &NodeHandle) -> String {
    let directory = node.saves.directory().unwrap_or(".".as_ref());
    format!("cannot write {}", directory.join(LOG).display())
}

/// Lets other threads append while the keeper waits for the disk.
fn await_disk<T>(files: &mut MutexGuard<'_, Files>, call: impl FnOnce() -> T) -> T {
    files.is_syncing = true;
    let result = MutexGuard::unlocked(files, call);
    files.is_syncing = false;
    result
}

/// Keeps a log from when it is turned on until it is turned off, or the node ends.
struct Keeper<'scope, 'env> {
    node: &'env NodeHandle,
    outflow: &'env Outflow,
    appender: &'env Appender,
    /// Set until the current file has a state which could be loaded.
    unnamed: Option<Draft>,
    rewrite: Option<ScopedJoinHandle<'scope, Result<(LogFile, Draft)>>>,
    /// When the last sync began, and when a rewrite may be tried again.
    synced_at: Instant,
    retry_at: Instant,
}

impl<'scope, 'env> Keeper<'scope, 'env> {
    fn open(&mut self, loaded: Option<Rounds>) -> Result<()> {
        let (node, outflow) = (self.node, self.outflow);
        if let Some(rounds) = loaded {
            self.set_file(LogFile::resume(node, outflow, rounds)?, None);
        } else {
            let check = || {
                crate::stats::progress::note("writing the append-only file");
                Ok(())
            };
            let (mut file, draft) = LogFile::draft(node, &check)?;
            file.complete(node, outflow)?;
            self.set_file(file, Some(draft));
        }
        self.write(true)?;
        self.note_newest();
        node.regulate_log(&node.server.config);
        Ok(())
    }

    fn set_file(&mut self, file: LogFile, unnamed: Option<Draft>) {
        let mut files = self.appender.files.lock();
        (files.current, files.is_named) = (Some(file), unnamed.is_none());
        self.unnamed = unnamed;
    }

    /// Removes the files, and returns the current one.
    fn take_file(&mut self) -> Option<LogFile> {
        self.unnamed = None;
        let files = std::mem::take(&mut *self.appender.files.lock());
        files.current
    }

    fn look<T>(&self, at: impl FnOnce(&LogFile) -> T) -> Option<T> {
        self.appender.files.lock().current.as_ref().map(at)
    }

    /// Returns whether the log has all keys at the end of the node.
    fn run(mut self, runtime: &Runtime, scope: &'scope Scope<'scope, 'env>) -> bool {
        let node = self.node;
        let mut last_saves = None;
        loop {
            let is_idle = self.look(|file| file.round.1.elapsed() >= SECOND) == Some(true);
            let is_awaited = runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = self.outflow.wanted.notified() => true,
                    () = node.log.changed.notified() => false,
                    () = tokio::time::sleep(if is_idle { IDLE_TICK } else { TICK }) => false,
                }
            });
            let is_ending = node.log.is_ending.load(SeqCst) && !self.awaits_new_clock();
            // A log that is turned off becomes the latest snapshot, so no other one may be under way.
            let alone =
                (!is_wanted(&node.server)).then(|| node.saves.writing.try_lock().ok()).flatten();
            let is_last = is_ending || alone.is_some();
            // Without a new watermark, a snapshot would win over a log that is cut back to before that snapshot.
            let saves = self.unnamed.is_none().then(|| node.saves.status().saves);
            let has_saved = std::mem::replace(&mut last_saves, saves) != saves;
            let sets_watermark = node.server.process.is_server() && (has_saved || is_last);
            if sets_watermark {
                self.outflow.rounds.mark_all_keys();
            }
            match self.write(is_awaited || is_last || sets_watermark) {
                Ok(()) if sets_watermark => self.set_watermark(),
                Ok(()) => {}
                Err(error) => self.give_up(&error),
            }
            if is_last {
                return self.end(is_ending);
            }
            self.check_rewrite(scope);
        }
    }

    /// Writes what has changed, and syncs if that is due, or somebody waits for it.
    fn write(&mut self, is_awaited: bool) -> Result<()> {
        let appender = self.appender;
        let mut files = appender.files.lock();
        let written = match files.error.take() {
            Some(error) => Err(error),
            None => self.append(&mut files, is_awaited),
        };
        let synced = written.and_then(|()| self.sync(&mut files, is_awaited));
        synced.inspect_err(|_| files.is_named = false)
    }

    fn append(&self, files: &mut Files, is_awaited: bool) -> Result<()> {
        let (node, Some(file)) = (self.node, &mut files.current) else { return Ok(()) };
        file.journal.record_uses(node.server.member().is_some());
        file.journal.record_carried(node.server.metadata.supports(Feature::CarriedValues));
        // Nobody waits for the records of reads, so these are written once a second.
        let has_uses =
            file.journal.has_records() && (is_awaited || file.round.1.elapsed() >= SECOND);
        if file.is_behind(self.outflow) || has_uses {
            self.appender.append(files, Caller::Log)?;
        } else if !is_awaited {
            file.attest()?;
        }
        Ok(())
    }

    fn sync(&mut self, files: &mut MutexGuard<'_, Files>, is_awaited: bool) -> Result<()> {
        let (node, Some(file)) = (self.node, &mut files.current) else { return Ok(()) };
        let is_due = match node.server.config.choice_of(Setting::Appendfsync) {
            _ if node.log.is_strict() || self.unnamed.is_some() => true,
            SyncPolicy::Always => true,
            SyncPolicy::EverySecond => self.synced_at.elapsed() >= SECOND,
            SyncPolicy::Never => false,
        };
        let needs_sync = !file.is_synced() && (is_due || is_awaited) || file.has_piled_up();
        let (round, was_strict, is_synced) =
            (file.round, file.is_strict, needs_sync || file.is_synced());
        let mut ended = None;
        if needs_sync {
            self.synced_at = Instant::now();
            let syncing = file.begin_sync()?;
            ended = Some((await_disk(files, || syncing.run()), syncing));
        } else if let Some(cached) = file.take_cached() {
            await_disk(files, || uncache(&cached));
        }
        let Files { current: Some(file), is_named, error, .. } = &mut **files else {
            return Ok(());
        };
        if let Some((result, syncing)) = ended {
            file.end_sync(&syncing, result)?;
        }
        if let Some(error) = error.take() {
            return Err(error);
        }
        if let Some(draft) = self.unnamed.take_if(|_| file.is_marked()) {
            if node.server.member().is_some() {
                // It is removed in a moment, if the new one supersedes it.
                kept::link(directory::of(node)?, LOG)?;
            }
            watermark::lower(&directory::of(node)?.join(LOG), file.unix_ms());
            draft.commit()?;
            *is_named = true;
            node.log.is_left_over.store(false, SeqCst);
            *node.saves.newest.lock() = file.note().map(|note| note.provenance);
        }
        if is_synced {
            // A round that was appended during the sync may have made the promise.
            node.log.note_synced(round, was_strict || file.is_strict);
        }
        self.appender.report(file);
        Ok(())
    }

    /// Records how far the file is synced.
    fn set_watermark(&self) {
        let unix_ms = self.look(LogFile::unix_ms).filter(|_| self.unnamed.is_none());
        if let Some((unix_ms, directory)) = unix_ms.zip(self.node.saves.directory()) {
            watermark::set(&directory.join(LOG), unix_ms);
        }
    }

    /// Has the files removed that the log supersedes.
    fn note_newest(&self) {
        let note = self.look(LogFile::note).flatten();
        *self.node.saves.newest.lock() = note.map(|note| note.provenance);
    }

    /// Handles an error of the file. If it is outdated, output waits for the next one as it would for this.
    fn give_up(&mut self, error: &anyhow::Error) {
        if !error.is::<Outdated>() {
            return self.fail(error);
        }
        // The new file needs the name of this one's draft.
        drop(self.rewrite.take().map(ScopedJoinHandle::join));
        self.outflow.rounds.mark_all_keys();
        drop(self.take_file().map(LogFile::finish));
        self.retry_at = Instant::now();
    }

    /// Gives the file up. It keeps its whole rounds until a rewrite replaces it.
    fn fail(&mut self, error: &anyhow::Error) {
        let why = format!("{error:#}");
        tracing::error!("{}: {why}; writes are refused until it is rewritten", failed(self.node));
        self.node.log.update(|status| status.failure = Some(LogFailure::Broken(why)));
        // Changes are no longer noticed, so all output that has to wait for the log must.
        self.outflow.rounds.close();
        self.outflow.rounds.mark_all_keys();
        self.node.regulate_log(&self.node.server.config);
        drop(self.take_file());
        self.retry_at = Instant::now() + SECOND;
    }

    /// Returns whether a rewrite is about to correct the file's deadlines after a step of the system's clock.
    fn awaits_new_clock(&self) -> bool {
        notice_steps();
        self.look(|file| file.journal.has_old_clock()) == Some(true)
            && (self.rewrite.is_some() || self.is_rewrite_due())
    }

    fn is_rewrite_due(&self) -> bool {
        let config = &self.node.server.config;
        let has_grown = |file: &LogFile| {
            let (percent, bytes) =
                (config.number_of(Setting::AutoAofRewritePercentage), file.bytes());
            let growth = u128::from(bytes - file.base_bytes) * 100;
            percent > 0
                && bytes >= config.number_of(Setting::AutoAofRewriteMinSize)
                && growth >= u128::from(file.base_bytes) * u128::from(percent)
                && file.has_grown()
        };
        // Without valid keys, a member has nothing that could replace its file.
        let has_keys = || {
            self.node.server.member().is_none()
                || self.node.replication.file_notes.view().provenance.is_some()
        };
        // After a step of the system's clock, the next process would misread the deadlines in the file.
        let is_stale = |file: &LogFile| has_grown(file) || file.journal.has_old_clock();
        let is_stale = self.look(is_stale);
        let is_due = self.node.log.update(|status| status.is_rewrite_requested)
            || Instant::now() >= self.retry_at && is_stale != Some(false);
        is_due && self.unnamed.is_none() && (is_stale.is_none() || has_keys())
    }

    /// Begins or ends a rewrite.
    fn check_rewrite(&mut self, scope: &'scope Scope<'scope, 'env>) {
        let (node, outflow) = (self.node, self.outflow);
        if self.rewrite.is_none() && self.is_rewrite_due() {
            node.log.update(|status| {
                (status.is_rewrite_requested, status.rewriting_since) =
                    (false, Some(Instant::now()));
            });
            let check = move || {
                ensure!(!outflow.is_over(), "the append-only file has ended");
                Ok(())
            };
            let thread = Builder::new().name("rewrite".to_owned());
            match thread.spawn_scoped(scope, move || LogFile::draft(node, &check)) {
                Ok(thread) => self.rewrite = Some(thread),
                Err(error) => self.end_rewrite(Err(error.into())),
            }
        }
        if let Some(thread) = self.rewrite.take_if(|thread| thread.is_finished()) {
            let drafted = thread.join().unwrap_or_else(|_| Err(anyhow!("its thread has failed")));
            let result = drafted.and_then(|(file, draft)| self.replace(file, draft));
            self.end_rewrite(result);
        }
    }

    fn replace(&mut self, mut file: LogFile, draft: Draft) -> Result<()> {
        file.complete(self.node, self.outflow)?;
        if file.is_marked() {
            watermark::lower(&directory::of(self.node)?.join(LOG), file.unix_ms());
        }
        if self.look(|_| ()).is_none() {
            self.set_file(file, Some(draft));
        } else if file.is_marked() {
            self.rename(file, draft)?;
        } else {
            return Err(anyhow!(Outdated));
        }
        let written = self.write(true);
        self.node.regulate_log(&self.node.server.config);
        // Until now, output may not have waited for the log.
        written.and_then(|()| self.write(false)).inspect_err(|error| self.give_up(error))
    }

    /// Gives a rewritten file the name of the current one. Both get the rounds meanwhile, so output need not wait.
    fn rename(&mut self, mut file: LogFile, draft: Draft) -> Result<()> {
        let appender = self.appender;
        let mut files = appender.files.lock();
        file.append(self.node, self.outflow, Caller::Log)?;
        let bytes = file.bytes();
        files.next = Some(file);
        let renamed = await_disk(&mut files, || draft.commit());
        let next = files.next.take();
        if let Err(error) = renamed {
            // Either file may have the name now.
            files.is_named = false;
            drop(files);
            let error = error.into();
            self.fail(&error);
            return Err(error);
        }
        let old = std::mem::replace(&mut files.current, next);
        // Closing the old file frees its blocks.
        await_disk(&mut files, || drop(old));
        tracing::info!(bytes, "append-only file rewritten");
        Ok(())
    }

    fn end_rewrite(&mut self, result: Result<()>) {
        if result.as_ref().is_err_and(|error| error.is::<Outdated>()) {
            return self.node.log.update(|status| status.rewriting_since = None);
        }
        let failures = self.node.log.update(|status| {
            status.rewrite_duration = status.rewriting_since.take().map(|since| since.elapsed());
            status.rewrites += u64::from(result.is_ok());
            status.failed_rewrites = if result.is_ok() { 0 } else { status.failed_rewrites + 1 };
            status.failed_rewrites
        });
        if let Err(error) = result {
            let pause = RETRY_MAX.min(SECOND * (1 << (failures - 1).min(8)));
            tracing::error!(
                again_in_s = pause.as_secs(),
                "cannot rewrite the append-only file: {error:#}"
            );
            self.retry_at = Instant::now() + pause;
        }
    }

    /// Leaves the log to the next process, or else makes it the latest snapshot. Returns whether that process finds all keys.
    fn end(mut self, is_ending: bool) -> bool {
        let node = self.node;
        node.log.update(|status| {
            (status.is_rewrite_requested, status.rewriting_since) = (false, None);
            status.failed_rewrites = 0;
        });
        let is_named = std::mem::take(&mut self.appender.files.lock().is_named);
        let file = self.take_file().filter(|_| is_named);
        let end = || match file {
            Some(file) if is_ending => anyhow::Ok(file.finish().map(|()| true)?),
            None if is_ending => Ok(false),
            file => {
                // Until the next snapshot, nothing is newer than what is left of it.
                node.log.is_left_over.store(true, SeqCst);
                file.context("the append-only file was turned off while it was incomplete")?
                    .close(node)?;
                node.log.is_left_over.store(false, SeqCst);
                tracing::info!("the append-only file is off: it has become {LATEST}");
                Ok(false)
            }
        };
        end().unwrap_or_else(|error| {
            if is_ending {
                tracing::error!("{}: {error:#}", failed(node));
            } else if directory::of(node).is_ok_and(|directory| directory.join(LOG).exists()) {
                tracing::warn!("{error:#}: it stays until a snapshot is saved");
                node.saves.request(None);
            }
            false
        })
    }
}
