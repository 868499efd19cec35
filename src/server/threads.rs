//! The worker threads of a server, each with a current-thread runtime; they share nothing on the request path. The
//! first one also accepts connections and runs periodic tasks.

use super::acceptor::accept;
use super::admission::admit_own_members;
use super::attendant::Attendant;
use super::balance::Balancer;
use super::connection::Worker;
use super::handle::{LoopbackConnector, WorkerHandle};
use super::timers::{self, sleep, timeout};
use super::upkeep::{maintain_store, upkeep};
use super::{Listeners, Server, Service, heartbeats, moderation};
use crate::script::STACK_BYTES;
use anyhow::{Context, Result};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::sync_channel;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions};

/// How long sending pending replies may take when the server stops.
const DRAIN: Duration = Duration::from_secs(5);

/// A running server.
pub struct Running {
    /// Its shared state.
    pub server: Arc<Server>,
    /// Opens connections to itself.
    pub loopback: LoopbackConnector,
    threads: Vec<JoinHandle<()>>,
}

impl Running {
    /// Makes [`Running::join`] also wait for another thread, which must end when the server stops.
    pub fn adopt(&mut self, thread: JoinHandle<()>) {
        self.threads.push(thread);
    }

    /// Waits until all its threads have ended.
    pub fn join(self) {
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("a thread of the server has panicked");
            }
        }
    }
}

/// Starts the workers of a server; `make` creates the service of each, on its thread.
///
/// # Errors
/// Threads or their runtimes cannot be created.
pub fn start<S, F>(server: Arc<Server>, mut listeners: Listeners, make: F) -> Result<Running>
where
    S: Service,
    F: Fn(usize) -> S + Clone + Send + 'static,
{
    server.set_addr(listeners.addr);
    timers::start().context("cannot start the timers' thread")?;
    let handles: Arc<[WorkerHandle]> = (0..server.workers).map(|_| WorkerHandle::new()).collect();
    let loopback = LoopbackConnector::new(server.clone(), handles[0].clone());
    let tls_listeners = std::mem::take(&mut listeners.tls);
    let listeners = Arc::new(listeners);
    server.attendant.get_or_init(|| Box::new(Attendant::new(&server, &listeners, handles.clone())));
    heartbeats::start(&server);
    admit_own_members(&server, &handles);
    let mut listeners = Some(listeners);
    let mut threads = Vec::new();
    let (failed, failures) = sync_channel(server.workers);
    for index in 0..handles.len() {
        let (server, make, listeners) = (server.clone(), make.clone(), listeners.take());
        let handles = handles.clone();
        let failed = failed.clone();
        let thread = std::thread::Builder::new().name(format!("worker-{index}"));
        let thread = thread.stack_size(STACK_BYTES).spawn(move || {
            // A runtime for thread-local tasks must be created on its thread.
            let stats = server.stats.worker(index).clone();
            let runtime = Builder::new_current_thread()
                .enable_io()
                .on_thread_park(move || moderation::before_poll(&stats))
                .build_local(LocalOptions::default());
            let runtime = match runtime {
                Ok(runtime) => runtime,
                // If the receiver is gone, another worker has failed before.
                Err(error) => return drop(failed.send(error)),
            };
            drop(failed);
            handles[index].thread.store(rustix::thread::gettid().as_raw_pid(), Relaxed);
            crate::store::name_worker(index);
            moderation::start();
            runtime.block_on(async move {
                let handle = handles[index].clone();
                if server.cluster_handle().is_some() {
                    crate::state::colocation::enrol();
                }
                let worker = Worker::new(server, index, handles.clone(), make(index));
                tokio::task::spawn_local(worker.coalescer.clone().wake_overdue());
                if let Some(listeners) = listeners {
                    let balancer = Balancer::new(handles.clone());
                    tokio::task::spawn_local(accept(worker.server.clone(), listeners, handles));
                    tokio::task::spawn_local(upkeep(worker.server.clone(), balancer));
                    tokio::task::spawn_local(maintain_store(worker.server.clone()));
                }
                work(worker, handle).await;
            });
        });
        threads.push(thread.context("cannot start a worker's thread")?);
    }
    drop(failed);
    // Returns an error as soon as all workers have dropped their senders.
    if let Ok(error) = failures.recv() {
        return Err(error).context("cannot start a worker's runtime");
    }
    if server.config.uses_tls() {
        let thread = super::tls::start(server.clone(), tls_listeners, handles);
        threads.push(thread.context("cannot start the thread for TLS")?);
    }
    Ok(Running { server, loopback, threads })
}

/// Serves connections until the server stops and all of them are closed.
async fn work<S: Service>(worker: Rc<Worker<S>>, handle: WorkerHandle) {
    let load = &handle.load;
    loop {
        let arrival = tokio::select! {
            () = worker.server.stopped() => break,
            arrival = handle.next() => arrival,
        };
        let Some(arrival) = arrival else { break };
        Worker::receive(&worker, arrival, load.clone());
    }
    handle.close();
    while let Some(arrival) = handle.next_now() {
        Worker::receive(&worker, arrival, load.clone());
    }
    let drained = timeout(DRAIN, async {
        while load.load(Relaxed) > 0 {
            worker.server.clients.wake_all();
            sleep(Duration::from_millis(2)).await;
        }
    });
    if drained.await.is_err() {
        tracing::warn!(
            connections = load.load(Relaxed),
            "clients did not read their replies: closed"
        );
    }
}
