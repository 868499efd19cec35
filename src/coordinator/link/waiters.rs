//! The clients that wait on a node's link for blocked clients.

use crate::cluster::NodeId;
use crate::command::entry_after;
use crate::resp::{Proto, parse_int};
use crate::server::Client;
use crate::server::failure::Failure;
use crate::state::{Awaited, BlockingRequest, Ticket};
use crate::stats::Timestamp;
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

/// A request that is blocked on keys.
#[derive(Clone)]
pub(crate) struct Blocked {
    pub(crate) request: BlockingRequest,
    pub(crate) db: u8,
    /// What it waits for, unless that depends on the key, as for XREAD.
    pub(crate) awaited: Option<Awaited>,
    pub(crate) ticket: Arc<Ticket>,
    /// Of a pool: since when its oldest client waits.
    pub(crate) since: Cell<Option<Instant>>,
}

impl Blocked {
    pub(crate) fn new(request: BlockingRequest, db: u8, awaited: Option<Awaited>) -> Self {
        Blocked { request, db, awaited, ticket: Arc::default(), since: Cell::new(None) }
    }

    /// Returns what it waits for at a key, or `None` if the last id of this stream is not known yet.
    pub(crate) fn awaited_at(&self, key: usize) -> Option<Awaited> {
        self.awaited.clone().or_else(|| entry_after(self.request.id(key)))
    }
}

/// A client for which a transaction may pop an element.
pub(crate) struct Taker {
    pub(crate) blocked: Rc<Blocked>,
    pub(crate) client: Arc<Client>,
    pub(crate) proto: Proto,
    pub(crate) is_quiet: bool,
    pub(crate) since: Instant,
    /// When its keys must be looked at, unless they have been since it came.
    pub(crate) due: Cell<Option<Instant>>,
    /// Its keys have been looked at, so it may time out, and a key of another type is no error any more.
    pub(crate) is_checked: Cell<bool>,
    /// An element is being popped for it, so it must wait for the result.
    pub(crate) is_assigned: Cell<bool>,
    /// It has its reply, or waits no longer.
    pub(crate) has_left: Cell<bool>,
    /// When the attempt began that has served it.
    pub(crate) tried: Cell<Timestamp>,
    pub(crate) reply: RefCell<Option<Bytes>>,
    pub(crate) changed: Notify,
}

impl Taker {
    pub(crate) fn is_waiting(&self) -> bool {
        let is_gone = self.has_left.get() || self.client.is_killed() || self.client.has_left();
        !is_gone && self.blocked.ticket.is_waiting()
    }

    pub(crate) fn answer(&self, reply: Bytes) {
        self.reply.replace(Some(reply));
        self.has_left.set(true);
        self.changed.notify_one();
    }

    pub(crate) fn note_checked(&self) {
        self.due.set(None);
        if !self.is_checked.replace(true) {
            self.changed.notify_one();
        }
    }
}

/// The clients of a worker with the same request for keys of several nodes (`coordinator/commands/blocking/pool.rs`).
pub(crate) struct Pool {
    /// Waits for notifications in their place.
    pub(crate) blocked: Rc<Blocked>,
    /// In order of arrival.
    pub(crate) takers: RefCell<Vec<Rc<Taker>>>,
    /// The keys had nothing for its clients, and the nodes will notify it when they have.
    pub(crate) is_armed: Cell<bool>,
    /// The node at which its last attempt had to wait for other transactions.
    pub(crate) contested: Cell<Option<NodeId>>,
    /// Notified when a client comes or goes.
    pub(crate) changed: Notify,
}

impl Pool {
    pub(crate) fn new(blocked: Blocked) -> Self {
        let (takers, is_armed, contested, changed) = Default::default();
        Pool { blocked: Rc::new(blocked), takers, is_armed, contested, changed }
    }

    /// Removes the clients that have left. Returns since when the first of the others waits.
    pub(crate) fn prune(&self) -> Option<Instant> {
        let mut takers = self.takers.borrow_mut();
        // A client whose connection has closed before its first check learns of that once it blocks.
        let is_over =
            |it: &mut Rc<Taker>| it.has_left.get() || it.due.get().is_some() && !it.is_waiting();
        takers.extract_if(.., is_over).for_each(|taker| taker.note_checked());
        takers.first().map(|taker| taker.since)
    }
}

/// A client that is blocked on a key.
pub(super) struct Waiter {
    pub(super) blocked: Rc<Blocked>,
    /// The number of the key in its request.
    pub(super) key: u32,
    /// Whether it has been notified of an element.
    pub(super) is_ready: bool,
    /// Whether it has popped an element since, or has found none.
    pub(super) is_used: bool,
}

impl Waiter {
    pub(super) fn key(&self) -> &[u8] {
        self.blocked.request.key(self.key as usize)
    }

    pub(super) fn awaited(&self) -> Option<Awaited> {
        self.blocked.awaited_at(self.key as usize)
    }
}

/// The clients that wait for notifications of a node.
#[derive(Default)]
pub(super) struct Waiters {
    /// By the number of their request.
    pub(super) waiting: RefCell<BTreeMap<u64, Waiter>>,
    pub(super) last: Cell<u64>,
    /// The node does not support notifications.
    pub(super) must_poll: Cell<bool>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.borrow().is_empty()
    }

    pub(super) fn must_poll(&self) -> bool {
        self.must_poll.get()
    }

    /// Has the clients of a connection that has ended try their keys again, and register again if necessary. The next
    /// connection may reach another server, which may support notifications.
    pub(super) fn release(&self) {
        self.must_poll.set(false);
        self.waiting.take().values().for_each(|waiter| waiter.blocked.ticket.call());
    }

    pub(super) fn take_notice(&self, number: &[u8]) -> Option<()> {
        parse_int(number.trim_ascii_end()).map(|number| self.wake(number as u64))
    }

    pub(super) fn wake(&self, number: u64) {
        if let Some(waiter) = self.waiting.borrow_mut().get_mut(&number) {
            waiter.is_ready = true;
            waiter.blocked.ticket.call();
        }
    }
}

/// The reply, `None` if the request was not served, or an error if that is unknown.
pub(super) type Outcome = Result<Option<Bytes>, Failure>;

/// A delegated request.
#[derive(Default)]
pub(crate) struct Delegation {
    pub(super) id: u64,
    pub(super) is_accepted: Cell<bool>,
    /// The node does not know its id.
    pub(super) is_unknown: Cell<bool>,
    /// Since when its connection is broken.
    pub(super) cut_off: Cell<Option<Instant>>,
    pub(super) outcome: OnceCell<Outcome>,
    pub(super) changed: Notify,
}

impl Delegation {
    /// Returns whether it has ended without the word of the process that got it.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_unknown.get() || matches!(self.outcome.get(), Some(Err(_)))
    }

    /// Waits until the node has the request, or it has ended.
    pub(crate) async fn accepted(&self) {
        while !self.is_accepted.get() && self.outcome.get().is_none() {
            self.changed.notified().await;
        }
    }

    pub(crate) async fn outcome(&self) -> Outcome {
        loop {
            match self.outcome.get() {
                Some(outcome) => return outcome.clone(),
                None => self.changed.notified().await,
            }
        }
    }
}

/// The requests that are delegated to a node.
pub(super) struct Delegations {
    pub(super) open: RefCell<BTreeMap<u64, Rc<Delegation>>>,
    /// Starts at random, since the ids of all coordinators meet at the node.
    pub(super) last_id: Cell<u64>,
}

impl Default for Delegations {
    fn default() -> Self {
        Delegations { open: RefCell::default(), last_id: Cell::new(fastrand::u64(..1 << 62)) }
    }
}

impl Delegations {
    pub(super) fn is_empty(&self) -> bool {
        self.open.borrow().is_empty()
    }
}
