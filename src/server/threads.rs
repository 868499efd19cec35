//! Runs a member on the workers of its process, which share nothing on the request path. The first one also accepts
//! connections and runs periodic tasks.

use super::acceptor::accept;
use super::admission::admit_own_members;
use super::attendant::Attendant;
use super::balance::Balancer;
use super::connection::Worker;
use super::handle::{LoopbackConnector, WorkerHandle};
use super::local::LocalNodes;
use super::timers::{sleep, timeout};
use super::upkeep::{maintain_store, upkeep};
use super::workers::Workers;
use super::{Listeners, Server, Service, heartbeats};
use crate::task::spawn_local;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long sending pending replies may take when the server stops.
const DRAIN: Duration = Duration::from_secs(5);

/// A running server.
pub(crate) struct Running {
    /// Its shared state.
    pub(crate) server: Arc<Server>,
    /// Opens connections to itself.
    pub(crate) loopback: LoopbackConnector,
    workers: Arc<Workers>,
    /// Closed when all workers have closed its connections.
    drained: Mutex<Receiver<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl Running {
    /// Makes [`Running::join`] also wait for another thread, which must end when the server stops.
    pub(crate) fn adopt(&mut self, thread: JoinHandle<()>) {
        self.threads.push(thread);
    }

    /// Waits until all its threads have ended.
    pub(crate) fn join(self) {
        self.drained.into_inner().recv().ok();
        let workers = Arc::into_inner(self.workers).into_iter().flat_map(Workers::end);
        for thread in workers.chain(self.threads) {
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
pub(crate) fn start<S, F>(server: Arc<Server>, listeners: Listeners, make: F) -> Result<Running>
where
    S: Service,
    F: Fn(usize) -> S + Clone + Send + 'static,
{
    let workers = Workers::start(server.workers)?;
    workers.set_lead(&server);
    start_on(workers, server, listeners, move |index, _| make(index))
}

/// Starts a member on workers that others may share.
pub(crate) fn start_on<S: Service>(
    workers: Arc<Workers>,
    server: Arc<Server>,
    mut listeners: Listeners,
    make: impl Fn(usize, &Rc<LocalNodes>) -> S + Clone + Send + 'static,
) -> Result<Running> {
    server.set_addr(listeners.addr);
    let handles: Arc<[WorkerHandle]> = (0..server.workers).map(|_| WorkerHandle::new()).collect();
    let loopback = LoopbackConnector::new(server.clone(), handles.to_vec());
    let tls_listeners = std::mem::take(&mut listeners.tls);
    let listeners = Arc::new(listeners);
    server.attendant.get_or_init(|| Box::new(Attendant::new(&server, &listeners, handles.clone())));
    heartbeats::start(&server);
    admit_own_members(&server, &handles);
    let is_lead = workers.lead.get().is_some_and(|lead| Arc::ptr_eq(lead, &server));
    let (serving, drained) = sync_channel(0);
    workers.run({
        let (server, handles, workers) = (server.clone(), handles.clone(), workers.clone());
        move |index| {
            let handle = handles[index].clone();
            handle.thread.store(rustix::thread::gettid().as_raw_pid(), Relaxed);
            if server.cluster_handle().is_some() {
                crate::state::colocation::enrol();
            }
            let nodes = Rc::new(LocalNodes::new(server.clone(), index));
            let worker =
                Worker::new(server.clone(), index, handles.clone(), make(index, &nodes), nodes);
            let mut tasks = JoinSet::new();
            tasks.spawn_local(worker.coalescer.clone().wake_overdue());
            if index == 0 {
                let balancer = is_lead.then(|| Balancer::new(handles.clone()));
                tasks.spawn_local(accept(server.clone(), listeners, handles));
                tasks.spawn_local(upkeep(server.clone(), balancer));
                tasks.spawn_local(maintain_store(server));
            }
            spawn_local(async move {
                work(worker, handle).await;
                // In this order, `Running::join` finds the workers unused.
                drop((tasks, workers, serving));
            });
        }
    });
    let mut threads = Vec::new();
    if server.config.uses_tls() {
        let thread = super::tls::start(server.clone(), tls_listeners, handles);
        threads.push(thread.context("cannot start the thread for TLS")?);
    }
    Ok(Running { server, loopback, workers, drained: Mutex::new(drained), threads })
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
        worker.server.clients.all().iter().for_each(|client| client.kill());
    }
}
