//! Notifies a worker's blocked clients when a key may have something for them.
//!
//! A Larder node sends the notifications. A redis-server cannot, so it is asked at intervals (`coordinator/link/polling.rs`),
//! once for all clients that wait for the same.

use super::blocked::{BlockedLink, PAUSE, Request};
use super::polling;
use super::waiters::{Blocked, Waiter};
use crate::resp::Socket;
use crate::resp::{ArgsBuf, ErrorCode};
use crate::server::sleep;
use crate::state::Awaited;
use anyhow::Result;
use bytes::BytesMut;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// Interval at which a redis-server is asked about keys.
pub(crate) const POLL: Duration = Duration::from_millis(50);

/// Keys that clients wait for, each with the numbers of their requests.
type Keys = BTreeMap<(Awaited, Vec<u8>), Vec<u64>>;

/// Registers a client for a notification about a key, until dropped.
pub(crate) struct Wakeup {
    link: Rc<BlockedLink>,
    number: u64,
}

impl Wakeup {
    /// Returns whether the client has been notified. If so, the node expects it to pop an element.
    pub(crate) fn is_ready(&self) -> bool {
        self.link.waiters.waiting.borrow().get(&self.number).is_some_and(|waiter| waiter.is_ready)
    }

    /// Returns whether a notification is to come from this node. If the client has had one, requests another one by the
    /// same number, so that the client keeps its turn.
    pub(crate) fn renew(&self, link: &Rc<BlockedLink>) -> bool {
        if !Rc::ptr_eq(&self.link, link) {
            return false;
        }
        let mut waiting = link.waiters.waiting.borrow_mut();
        let Some(waiter) = waiting.get_mut(&self.number) else { return false };
        if std::mem::take(&mut waiter.is_ready) {
            self.forgo_unless_used(waiter);
            drop(waiting);
            link.request(self.number);
        }
        true
    }

    /// Tells the node of a notification that is still to come since when its pool's oldest client waits now.
    pub(crate) fn change_turn(&self) {
        if !self.is_ready() {
            self.link.request(self.number);
        }
    }

    /// Tells the node that the client will not pop after its notification, unless it has: then others are notified.
    fn forgo_unless_used(&self, waiter: &mut Waiter) {
        if !std::mem::take(&mut waiter.is_used) && !self.link.waiters.must_poll() {
            let mut digits = itoa::Buffer::new();
            let number = digits.format(self.number).as_bytes();
            self.link.side.send(Request::Forgo, &[b"LARDER", b"FORGO", number, waiter.key()]);
        }
    }

    /// Records that the client has popped an element after the notification, or has found none.
    pub(crate) fn note_used(&self) {
        if let Some(waiter) = self.link.waiters.waiting.borrow_mut().get_mut(&self.number) {
            waiter.is_used = true;
        }
    }
}

impl Drop for Wakeup {
    fn drop(&mut self) {
        let link = &self.link;
        // If the entry is missing, the connection has broken.
        if let Some(mut waiter) = link.waiters.waiting.borrow_mut().remove(&self.number) {
            self.forgo_unless_used(&mut waiter);
        }
        if link.is_over() {
            link.side.wake();
        }
    }
}

impl BlockedLink {
    /// Calls the ticket of a request when there may be an element in its key with this number, and when the connection
    /// breaks.
    pub(crate) fn watch(self: &Rc<Self>, blocked: &Rc<Blocked>, key: usize) -> Wakeup {
        let number = self.waiters.last.get() + 1;
        self.waiters.last.set(number);
        let waiter =
            Waiter { blocked: blocked.clone(), key: key as u32, is_ready: false, is_used: false };
        self.waiters.waiting.borrow_mut().insert(number, waiter);
        self.start();
        self.request(number);
        Wakeup { link: self.clone(), number }
    }

    /// Requests a notification, or has the key polled.
    fn request(&self, number: u64) {
        if self.waiters.must_poll() {
            self.side.wake();
        } else {
            self.register(number);
        }
    }

    /// Requests a notification, if the client is still waiting.
    pub(super) fn register(&self, number: u64) {
        let waiting = self.waiters.waiting.borrow();
        let Some(waiter) = waiting.get(&number) else { return };
        let Some(awaited) = &waiter.awaited() else { return };
        let (mut digits, mut db) = (itoa::Buffer::new(), itoa::Buffer::new());
        let (digits, db) = (digits.format(number), db.format(waiter.blocked.db));
        let send = |what: &[u8], detail: Option<&[u8]>| {
            let (digits, db, last) = (digits.as_bytes(), db.as_bytes(), detail.unwrap_or_default());
            let words = [b"LARDER", &b"AWAIT"[..], digits, db, what, waiter.key(), last];
            self.side.send(
                Request::Await(number),
                &words[..words.len() - usize::from(detail.is_none())],
            );
        };
        match awaited {
            Awaited::Elements(kind) => {
                let age = waiter.blocked.since.get().map(|it| it.elapsed().as_micros().to_string());
                send(kind.name().as_bytes(), age.as_ref().map(String::as_bytes));
            }
            Awaited::Entry(id) => send(b"entry", Some(id.to_string().as_bytes())),
            Awaited::Group(name) => send(b"group", Some(name)),
        }
    }

    /// Handles the reply to a request for a notification.
    pub(super) fn take_await(&self, number: u64, reply: &[u8]) {
        if ErrorCode::of_reply(reply).is_some_and(ErrorCode::is_unknown) {
            self.waiters.must_poll.set(true);
        } else if reply.starts_with(b"-") {
            self.side.repeat_later(Request::Await(number), PAUSE);
        }
    }

    /// Asks a server that does not support notifications about each key, at intervals. Wakes as many clients as it has
    /// something for, those first that have waited longest.
    pub(super) async fn poll(&self) -> Result<()> {
        self.side.clear();
        let mut socket = Socket::new(self.side.control.connect_apart().await?);
        while !self.is_over() && self.delegations.is_empty() {
            let databases = self.keys();
            if databases.is_empty() {
                self.side.woken().await;
                continue;
            }
            let (mut requests, mut counts) = (BytesMut::new(), VecDeque::new());
            for (db, keys) in &databases {
                let db = db.to_string();
                ArgsBuf::build(&[b"SELECT", db.as_bytes()]).args().encode_into(&mut requests);
                for (awaited, key) in keys.keys() {
                    counts.push_back(polling::ask(awaited, key, &mut requests));
                }
            }
            socket.send(&requests).await?;
            for keys in databases.values() {
                socket.replies(1).await?;
                for (((awaited, _), numbers), count) in keys.iter().zip(counts.drain(..keys.len()))
                {
                    let clients = polling::clients(awaited, &socket.replies(count).await?);
                    numbers.iter().take(clients).for_each(|number| self.waiters.wake(*number));
                }
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Returns the keys that clients wait for, by database.
    fn keys(&self) -> BTreeMap<u8, Keys> {
        let mut databases: BTreeMap<u8, Keys> = BTreeMap::new();
        let waiting = self.waiters.waiting.borrow();
        for (number, waiter) in waiting.iter().filter(|(_, waiter)| !waiter.is_ready) {
            let Some(awaited) = waiter.awaited() else { continue };
            let keys = databases.entry(waiter.blocked.db).or_default();
            keys.entry((awaited, waiter.key().to_vec())).or_default().push(*number);
        }
        databases
    }
}
