//! The clients that wait on a node's link for blocked clients.

use crate::command::entry_after;
use crate::resp::parse_int;
use crate::server::failure::Failure;
use crate::state::{Awaited, BlockingRequest, Ticket};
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
}

impl Blocked {
    /// Returns what it waits for at a key, or `None` if the last id of this stream is not known yet.
    pub(crate) fn awaited_at(&self, key: usize) -> Option<Awaited> {
        self.awaited.clone().or_else(|| entry_after(self.request.id(key)))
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
