//! Appends the rounds that output waits for. Usually the waiting worker does that itself, once for all its connections,
//! since waking another thread would cost more than the write. A thread of the log does it if the worker might have to
//! wait long, and could serve other requests meanwhile.

use super::failed;
use super::file::{Caller, LogFile};
use crate::state::durability::replication::Outflow;
use crate::state::{LogFailure, NodeHandle};
use anyhow::Result;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Runtime;

/// A worker waits this long for another one that is appending.
const PATIENCE: Duration = Duration::from_micros(200);
/// The most bytes of changes that a worker compresses and writes.
const SHORT_BYTES: usize = 256 << 10;

/// The files that get each round. Only the keeper of the log adds and removes them.
#[derive(Default)]
pub(super) struct Files {
    /// `None` before the first rewrite, and after a failure.
    pub(super) current: Option<LogFile>,
    /// A rewritten file while it is renamed. After a kill, either file may have the name.
    pub(super) next: Option<LogFile>,
    /// The next process would find what is appended now. Otherwise only the keeper may append.
    pub(super) is_named: bool,
    /// The keeper waits for the disk, so a write may have to wait as well.
    pub(super) is_syncing: bool,
    /// What another thread has failed with, until the keeper takes it.
    pub(super) error: Option<anyhow::Error>,
}

pub(super) struct Appender {
    node: NodeHandle,
    /// See [`crate::state::Log`].
    pub(super) synced: Arc<Outflow>,
    pub(super) output: Arc<Outflow>,
    pub(super) files: Mutex<Files>,
}

impl Appender {
    /// Turns the log on.
    pub(super) fn begin(node: &NodeHandle) -> Arc<Self> {
        Arc::new_cyclic(|own: &Weak<Self>| {
            let own = own.clone();
            let serve = move || own.upgrade().is_some_and(|own| own.serve_waiter());
            let (synced, output) = node.log.begin(Box::new(serve));
            Appender { node: node.clone(), synced, output, files: Mutex::default() }
        })
    }

    /// Appends the rounds that their waiters have left to it, until the log has ended and `output` is woken.
    pub(super) fn run(&self, runtime: &Runtime) {
        while !self.output.is_over() {
            self.serve(&mut self.files.lock(), Caller::Log);
            runtime.block_on(self.output.wanted.notified());
        }
    }

    /// Runs on the thread of a waiter, which holds no shard. Returns false if it leaves the round to [`Appender::run`].
    fn serve_waiter(&self) -> bool {
        if self.node.log.awaits_sync() {
            self.synced.wanted.notify_one();
            return true;
        }
        let Some(mut files) = self.files.try_lock_for(PATIENCE) else { return false };
        let is_short =
            |file: &LogFile| file.has_reserve() && file.journal.backlog().bytes() <= SHORT_BYTES;
        // A changed key may have its value in the disk tier.
        let is_quick = !files.is_syncing
            && !self.node.store.tier.is_in_use()
            && files.current.as_ref().is_some_and(is_short);
        is_quick && self.serve(&mut files, Caller::Waiter)
    }

    /// Appends what output waits for, or leaves that to the keeper. Returns false if the caller would have to wait.
    fn serve(&self, files: &mut Files, caller: Caller) -> bool {
        if !self.output.is_behind() {
            return true;
        }
        if !files.is_named {
            self.synced.wanted.notify_one();
            return true;
        }
        self.append(files, caller).unwrap_or_else(|error| {
            (files.is_named, files.error) = (false, Some(error));
            self.node.log.changed.notify_one();
            true
        })
    }

    /// Writes the changes so far as a round. Returns false if the caller would have to wait.
    pub(super) fn append(&self, files: &mut Files, caller: Caller) -> Result<bool> {
        let Some(file) = &mut files.current else { return Ok(false) };
        let Some(round) = file.append(&self.node, &self.synced, caller)? else { return Ok(false) };
        if let Some(next) = &mut files.next {
            next.append(&self.node, &self.synced, Caller::Log)?;
        }
        if files.is_named {
            if caller == Caller::Log && !file.has_reserve() {
                self.report(file);
            }
            self.node.log.note_written(round);
        }
        Ok(true)
    }

    /// Renews the reserve of a file that works, and updates the status. Without a reserve, writes are refused.
    pub(super) fn report(&self, file: &mut LogFile) {
        let node = &self.node;
        let failure = file.reserve().err().map(|error| LogFailure::Full(error.to_string()));
        let before = node.log.update(|status| {
            (status.bytes, status.base_bytes) = (file.bytes(), file.base_bytes);
            status.backlog = file.journal.backlog();
            std::mem::replace(&mut status.failure, failure.clone())
        });
        if before != failure {
            node.regulate_log(&node.server.config);
        }
        match failure {
            Some(LogFailure::Full(why)) if before.is_none() => {
                tracing::error!("{}: {why}; writes are refused until there is room", failed(node));
            }
            None if before.is_some() => {
                tracing::info!("the append-only file works again: writes are accepted")
            }
            _ => {}
        }
    }
}
