//! The signals that stop or reload a process.

use crate::config::Setting;
use anyhow::{Context, Result};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals within this time count once: a wrapper such as `timeout` signals both its child and its process group.
const REPEAT: Duration = Duration::from_secs(1);

/// What has ended a wait.
pub(super) enum Woken<T> {
    /// The awaited event, and no signal.
    By(T),
    Reload,
    /// `options` is the parameter that says whether this signal saves.
    Stop {
        cause: &'static str,
        options: Setting,
    },
}

/// Catches signals from before the members start, so that none ends the process without a save.
pub(super) struct Signals {
    runtime: Runtime,
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
    /// When the last stop signal that counted has arrived.
    last_stop: Option<Instant>,
}

impl Signals {
    pub(super) fn catch() -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.context("cannot start a runtime")?;
        let handle = runtime.handle().clone();
        let _entered = handle.enter();
        // A snapshot beyond `ulimit -f` then fails like one on a full disk.
        drop(signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?);
        Ok(Signals {
            runtime,
            hangup: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            last_stop: None,
        })
    }

    /// Waits for an event or a signal.
    pub(super) fn wait<T>(&mut self, event: impl Future<Output = T>) -> Woken<T> {
        let mut event = std::pin::pin!(event);
        self.runtime.block_on(async {
            loop {
                let stop = tokio::select! {
                    event = &mut event => return Woken::By(event),
                    _ = self.hangup.recv() => return Woken::Reload,
                    _ = self.terminate.recv() => Woken::Stop { cause: "SIGTERM", options: Setting::ShutdownOnSigterm },
                    _ = self.interrupt.recv() => Woken::Stop { cause: "interrupted", options: Setting::ShutdownOnSigint },
                };
                if !is_recent(self.last_stop) {
                    self.last_stop = Some(Instant::now());
                    return stop;
                }
            }
        })
    }

    /// Ends the process at the next SIGINT, as Redis does: a stop may wait for slow clients, or forever for a script.
    pub(super) fn exit_if_interrupted(mut self) {
        while self.runtime.block_on(self.interrupt.recv()).is_some() && is_recent(self.last_stop) {}
        tracing::warn!("interrupted while stopping: exiting at once");
        std::process::exit(1);
    }
}

fn is_recent(signal: Option<Instant>) -> bool {
    signal.is_some_and(|at| at.elapsed() < REPEAT)
}
