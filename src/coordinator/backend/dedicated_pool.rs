//! Connections to a node that clients had for themselves (`coordinator/router/dedicated.rs`), and that others may use next.

use crate::resp::Proto;
use crate::server::failure::NodeReply;
use bytes::BytesMut;
use std::cell::RefCell;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the channel to a connection. Its client sends one request at a time.
const ASKED_MAX: usize = 4;

/// A batch of requests.
pub(crate) struct Batch {
    pub(crate) requests: BytesMut,
    /// The number of replies.
    pub(crate) count: usize,
    /// The last request is the EXEC of a client.
    pub(crate) is_exec: bool,
    pub(crate) answer: oneshot::Sender<NodeReply>,
}

/// Creates the channel to a connection.
pub(crate) fn channel() -> (mpsc::Sender<Batch>, mpsc::Receiver<Batch>) {
    mpsc::channel(ASKED_MAX)
}

/// Unused connections to a node, for the next clients.
#[derive(Default)]
pub(crate) struct DedicatedPool(RefCell<Vec<(Proto, mpsc::Sender<Batch>)>>);

impl DedicatedPool {
    /// Takes the open connection that was used last.
    pub(crate) fn take(&self, proto: Proto) -> Option<mpsc::Sender<Batch>> {
        let mut all = self.0.borrow_mut();
        loop {
            let at = all.iter().rposition(|(of, _)| *of == proto)?;
            let (_, asked) = all.remove(at);
            if !asked.is_closed() {
                return Some(asked);
            }
        }
    }

    /// Keeps a connection. Returns the receiver of its next requests.
    pub(crate) fn add(&self, proto: Proto) -> mpsc::Receiver<Batch> {
        let mut all = self.0.borrow_mut();
        // Those that nobody has used for long are closed, the first ones first.
        if all.first().is_some_and(|(_, asked)| asked.is_closed()) {
            all.retain(|(_, asked)| !asked.is_closed());
        }
        let (asked, requests) = channel();
        all.push((proto, asked));
        requests
    }
}
