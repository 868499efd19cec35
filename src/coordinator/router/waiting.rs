//! Requests that wait because one of their slots is moving, or the slot table is still unknown, in order of arrival.
//!
//! They are routed again when the worker adopts another table, before any newer request is executed. They hold all of
//! their slots: later requests for these wait as well, even if the slot's primary is known, as for the second key of an
//! MGET. So no request of a client overtakes an earlier one for the same slot. Requests without keys, such as SWAPDB,
//! wait at their connection instead, which executes nothing else meanwhile.

use crate::cluster::slot_of;
use crate::command::Found;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::gather::Caller;
use crate::resp::ArgsBuf;
use crate::server::{Client, sleep};
use crate::stats::Timestamp;
use std::cell::RefCell;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A request that outlives the client's buffer, with all data to route it later.
pub(crate) struct Request {
    pub(crate) found: Found,
    pub(crate) args: ArgsBuf,
    pub(crate) db: u8,
    /// The class of links that it uses.
    pub(crate) class: Class,
}

impl Request {
    fn slots(&self) -> impl Iterator<Item = u16> + '_ {
        let args = self.args.args();
        self.found.row.keys.positions(args).map(move |at| slot_of(args.at(at)))
    }
}

#[derive(Default)]
struct Queue {
    requests: VecDeque<(Caller, Request)>,
    /// The slots that they hold.
    held: HashSet<u16>,
    bytes: usize,
}

/// The waiting requests of a worker.
#[derive(Default)]
pub(crate) struct Waiting {
    queue: RefCell<Queue>,
    /// Connections that retry by themselves, and since when they have been waiting. They hold no slots, as a connection
    /// executes nothing else meanwhile.
    clients: RefCell<Vec<(Arc<Client>, Timestamp)>>,
    some: Notify,
}

impl Waiting {
    /// Returns whether a waiting request holds this slot.
    pub(crate) fn holds(&self, slot: u16) -> bool {
        let queue = self.queue.borrow();
        !queue.requests.is_empty() && queue.held.contains(&slot)
    }

    /// Returns whether any request is waiting.
    pub(crate) fn has_any(&self) -> bool {
        !self.queue.borrow().requests.is_empty()
    }

    /// Returns the memory of the requests.
    pub(crate) fn bytes(&self) -> usize {
        self.queue.borrow().bytes
    }

    /// Appends a request.
    pub(crate) fn push(&self, caller: Caller, request: Request) {
        let queue = &mut *self.queue.borrow_mut();
        if queue.requests.is_empty() {
            self.some.notify_one();
        }
        queue.bytes += request.args.memory() + size_of::<(Caller, Request)>();
        queue.held.extend(request.slots());
        queue.requests.push_back((caller, request));
    }

    /// Registers a connection to be woken.
    pub(crate) fn add_client(&self, client: Arc<Client>, since: Timestamp) {
        self.clients.borrow_mut().push((client, since));
        self.some.notify_one();
    }

    /// Wakes the waiting connections.
    pub(crate) fn wake_clients(&self) {
        self.clients.take().iter().for_each(|(client, _)| client.wake());
    }

    /// Takes all requests, in order, and releases their slots.
    pub(crate) fn take(&self) -> impl Iterator<Item = (Caller, Request)> + use<> {
        std::mem::take(&mut *self.queue.borrow_mut()).requests.into_iter()
    }

    /// Waits until the oldest request or connection has been waiting for `allowed`.
    pub(crate) async fn overdue(&self, allowed: impl Fn() -> Duration) {
        loop {
            let oldest = self.queue.borrow().requests.front().map(|(caller, _)| caller.started);
            let clients = self.clients.borrow().iter().map(|(_, since)| *since).min();
            match oldest
                .into_iter()
                .chain(clients)
                .min()
                .map(|since| allowed().saturating_sub(since.elapsed()))
            {
                None => self.some.notified().await,
                Some(Duration::ZERO) => return,
                Some(left) => sleep(left).await,
            }
        }
    }
}
