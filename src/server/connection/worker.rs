//! The state of a worker that its connections share.

use super::Connection;
use super::batch::Request;
use super::holding::Waiting;
use super::moving::Serving;
use super::pause::Throttled;
use crate::server::coalesce::Coalescer;
use crate::server::dispatch::Service;
use crate::server::handle::{Arrival, Moving, WorkerHandle};
use crate::server::local::LocalNodes;
use crate::state::Server;
use crate::stats::WorkerStats;
use crate::task::spawn_local;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Shared state of the connections of one worker.
pub(in crate::server) struct Worker<S> {
    pub(in crate::server) server: Arc<Server>,
    /// Index of the worker, from 0.
    pub(super) index: usize,
    /// The handles of all workers.
    pub(super) handles: Arc<[WorkerHandle]>,
    pub(super) service: S,
    pub(super) nodes: Rc<LocalNodes>,
    pub(super) stats: Arc<WorkerStats>,
    /// The read buffer, used by one connection at a time; idle ones hold none.
    pub(super) read_buffer: RefCell<Vec<u8>>,
    /// Clients that wait for the rest of a batch.
    pub(in crate::server) coalescer: Rc<Coalescer>,
    /// The batch of the connection that is executing.
    pub(super) batch: RefCell<Vec<Request>>,
    /// Throttled connections without a login.
    pub(super) throttled: Throttled,
    /// Connections whose output waits for the standby.
    pub(super) waiting: Waiting,
}

impl<S: Service> Worker<S> {
    /// Creates a worker without connections. `index` is its position in `handles`.
    pub(in crate::server) fn new(
        server: Arc<Server>,
        index: usize,
        handles: Arc<[WorkerHandle]>,
        service: S,
        nodes: Rc<LocalNodes>,
    ) -> Rc<Self> {
        Rc::new(Worker {
            stats: server.stats.worker(index).clone(),
            service,
            nodes,
            index,
            handles,
            server,
            read_buffer: RefCell::default(),
            coalescer: Rc::default(),
            batch: RefCell::default(),
            throttled: Throttled::default(),
            waiting: Waiting::default(),
        })
    }

    /// Begins to serve a connection that is already counted in `load`.
    pub(in crate::server) fn receive(worker: &Rc<Self>, arrival: Arrival, load: Arc<AtomicUsize>) {
        let Moving { stream, session, rest, recent } = arrival.into_moving(&worker.server);
        match stream.register() {
            Ok(stream) => {
                let connection = Connection::new(worker.clone(), stream, session, rest, recent);
                spawn_local(Serving::new(connection, load));
            }
            Err(error) => {
                tracing::warn!(client = session.client.addr, %error, "cannot serve a connection");
                session.end(&worker.server);
                load.fetch_sub(1, Relaxed);
            }
        }
    }
}
