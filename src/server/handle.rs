//! Handles through which other threads pass connections to a worker, and connections from within the process.

use super::descriptors::Purpose;
use super::replies::REPLY_BYTES_ASSUMED;
use crate::net::StdStream;
use crate::state::{Client, Server, Session};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering::Relaxed};
use tokio::sync::mpsc;

/// Maximum number of connections waiting for a worker to accept them. The balancer moves thousands at once, and does not
/// see the load of those that stay behind.
const HANDOVER_MAX: usize = 65_536;

/// A connection that is passed to a worker.
pub(super) enum Arrival {
    /// It has just been accepted.
    New {
        stream: StdStream,
        client: Arc<Client>,
        /// Only a coordinator of the cluster may use it.
        restricted: bool,
    },
    /// Another worker has served it so far.
    Moved(Box<Moving>),
}

impl Arrival {
    /// Creates the session of a new connection. One that was served before has its own.
    pub(super) fn into_moving(self, server: &Server) -> Moving {
        match self {
            Arrival::New { stream, client, restricted } => {
                let mut session = Session::new(client, server);
                if restricted {
                    session.restrict(server);
                }
                Moving { stream, session, rest: Vec::new(), recent: REPLY_BYTES_ASSUMED }
            }
            Arrival::Moved(moving) => *moving,
        }
    }
}

/// A connection on its way from one worker to another.
pub(super) struct Moving {
    pub(super) stream: StdStream,
    pub(super) session: Session,
    /// Input that was read but not executed.
    pub(super) rest: Vec<u8>,
    /// The recent size of nodes' replies.
    pub(super) recent: usize,
}

/// The channel through which a worker gets connections, and how many it has.
#[derive(Clone)]
pub(super) struct WorkerHandle {
    sender: mpsc::Sender<Arrival>,
    receiver: Arc<Mutex<mpsc::Receiver<Arrival>>>,
    pub(super) load: Arc<AtomicUsize>,
    /// The thread of the worker, by the system's number; 0 until it runs.
    pub(super) thread: Arc<AtomicI32>,
}

impl WorkerHandle {
    /// Creates the handle of a worker without connections.
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(HANDOVER_MAX);
        let receiver = Arc::new(Mutex::new(receiver));
        WorkerHandle { sender, receiver, load: Arc::default(), thread: Arc::default() }
    }

    /// Waits for the next connection of the worker, which is counted in `load`.
    pub(super) async fn next(&self) -> Option<Arrival> {
        poll_fn(|cx| self.receiver.lock().poll_recv(cx)).await
    }

    /// Returns the next connection of the worker if there is one, which is counted in `load`.
    pub(super) fn next_now(&self) -> Option<Arrival> {
        self.receiver.lock().try_recv().ok()
    }

    /// Refuses further connections.
    pub(super) fn close(&self) {
        self.receiver.lock().close();
    }

    /// Passes a connection to the worker. Returns it if the worker's queue is full or the worker has stopped.
    pub(super) fn take(&self, arrival: Arrival) -> Result<(), Arrival> {
        self.load.fetch_add(1, Relaxed);
        self.sender.try_send(arrival).map_err(|refused| {
            self.load.fetch_sub(1, Relaxed);
            refused.into_inner()
        })
    }
}

/// Opens connections to a server from within its process. These are logged in, and do not appear in client lists and
/// statistics.
#[derive(Clone)]
pub(crate) struct LoopbackConnector {
    server: Arc<Server>,
    handles: Vec<WorkerHandle>,
}

impl LoopbackConnector {
    pub(super) fn new(server: Arc<Server>, handles: Vec<WorkerHandle>) -> Self {
        LoopbackConnector { server, handles }
    }

    /// Opens a new connection, served by the first worker.
    ///
    /// # Errors
    /// There are no file descriptors left, or the server is stopping.
    pub(crate) fn connect(&self) -> std::io::Result<UnixStream> {
        self.connect_to(&self.handles[0])
    }

    /// Does the same for each worker.
    pub(crate) fn connect_to_each(&self) -> impl Iterator<Item = std::io::Result<UnixStream>> {
        self.handles.iter().map(|handle| self.connect_to(handle))
    }

    fn connect_to(&self, handle: &WorkerHandle) -> std::io::Result<UnixStream> {
        if !Purpose::Shared.has_room() {
            return Err(rustix::io::Errno::MFILE.into());
        }
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        let client = Client::inner(self.server.now_us() / 1000);
        let stream = StdStream::Unix(theirs);
        let taken = handle.take(Arrival::New { stream, client, restricted: false });
        taken.map_err(|_| std::io::Error::other("the worker has no room or has stopped"))?;
        Ok(ours)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    #[test]
    fn thousands_of_connections_move_at_once() {
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
        let handle = WorkerHandle::new();
        let client = Client::inner(0);
        for _ in 0..2000 {
            let (stream, _) = UnixStream::pair().unwrap();
            let (stream, client) = (StdStream::Unix(stream), client.clone());
            assert!(handle.take(Arrival::New { stream, client, restricted: false }).is_ok());
        }
    }
}
