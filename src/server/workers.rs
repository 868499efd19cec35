//! The worker threads of a process. Each has a single-threaded runtime, on which the members run their connections.

use super::{Server, moderation, timers};
use crate::script::STACK_BYTES;
use anyhow::{Context, Result};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc;

/// How long a worker that ends waits for the threads that search or compute for its clients. Those clients are gone, and a
/// search could delay the exit until its timeout.
const COMPUTING_MAX: Duration = Duration::from_secs(1);

/// Runs on a worker, whose index it gets.
type Job = Box<dyn FnOnce(usize) + Send>;

/// The threads end when this is dropped, with all their tasks.
pub(crate) struct Workers {
    jobs: Vec<mpsc::UnboundedSender<Job>>,
    threads: Vec<JoinHandle<()>>,
    /// The member that balances the workers, and counts their delayed polls.
    pub(super) lead: Arc<OnceLock<Arc<Server>>>,
}

impl Workers {
    pub(crate) fn start(count: usize) -> Result<Arc<Self>> {
        timers::start().context("cannot start the timers' thread")?;
        let mut workers = Workers { jobs: Vec::new(), threads: Vec::new(), lead: Arc::default() };
        let (failed, failures) = sync_channel(count);
        for index in 0..count {
            #[expect(clippy::disallowed_methods, reason = "each member sends one job")]
            let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
            let (failed, lead) = (failed.clone(), workers.lead.clone());
            let thread = std::thread::Builder::new().name(format!("worker-{index}"));
            let thread = thread.stack_size(STACK_BYTES).spawn(move || {
                let before_poll = move || {
                    lead.get().iter().for_each(|it| moderation::before_poll(it.stats.worker(index)))
                };
                // A runtime for thread-local tasks must be created on its thread.
                let runtime = Builder::new_current_thread()
                    .enable_io()
                    .on_thread_park(before_poll)
                    .build_local(LocalOptions::default());
                let runtime = match runtime {
                    Ok(runtime) => runtime,
                    // If the receiver is gone, another worker has failed before.
                    Err(error) => return drop(failed.send(error)),
                };
                drop(failed);
                crate::store::name_worker(index);
                moderation::start();
                runtime.block_on(async move {
                    while let Some(job) = jobs.recv().await {
                        job(index);
                    }
                });
                runtime.shutdown_timeout(COMPUTING_MAX);
            });
            workers.threads.push(thread.context("cannot start a worker's thread")?);
            workers.jobs.push(sender);
        }
        drop(failed);
        // This fails as soon as all workers have dropped their senders.
        match failures.recv() {
            Ok(error) => Err(error).context("cannot start a worker's runtime"),
            Err(_) => Ok(Arc::new(workers)),
        }
    }

    /// Makes a member the one that balances the connections of all. Must precede its start.
    pub(crate) fn set_lead(&self, server: &Arc<Server>) {
        self.lead.get_or_init(|| server.clone());
    }

    /// Runs a job on each worker.
    pub(super) fn run(&self, job: impl FnOnce(usize) + Clone + Send + 'static) {
        // A worker only ends early by a panic, which has been logged.
        self.jobs.iter().for_each(|jobs| drop(jobs.send(Box::new(job.clone()))));
    }

    /// Ends the threads, and returns them.
    pub(super) fn end(self) -> Vec<JoinHandle<()>> {
        self.threads
    }
}
