//! Notifies a worker's blocked clients when a key may have an element for them. Uses one connection per node, which is
//! opened when the first client blocks on a key there.
//!
//! A Larder node sends the notifications. A redis-server cannot, so it is asked at intervals how many elements each key
//! has, once for all clients that wait for it.

use super::control::Control;
use super::handshake::connect_control;
use super::reply::Replies;
use crate::collections::Kind;
use crate::net::Stream;
use crate::resp::{ArgsBuf, parse_int};
use crate::server::{sleep, sleep_until};
use crate::state::Ticket;
use anyhow::{Result, anyhow};
use bytes::BytesMut;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::sync::Notify;

/// Pause before reconnecting to a node, or repeating a request that it has refused.
const PAUSE: Duration = Duration::from_millis(20);
/// Interval at which a redis-server is asked for the elements of keys.
pub(super) const POLL: Duration = Duration::from_millis(50);

/// Keys that clients wait for, each with the numbers of their requests.
type Keys = BTreeMap<(Kind, Vec<u8>), Vec<u64>>;

/// A blocked client.
struct Waiter {
    ticket: Arc<Ticket>,
    /// Whether it has been notified of an element.
    is_ready: bool,
    db: u8,
    kind: Kind,
    key: Vec<u8>,
}

/// The connection on which a node sends notifications about keys.
pub(super) struct Watch {
    pub(super) control: Arc<Control>,
    /// The blocked clients, by the number of their request.
    waiting: RefCell<BTreeMap<u64, Waiter>>,
    last: Cell<u64>,
    /// The requests without a reply, in order; of a notification, its number.
    sent: RefCell<VecDeque<Option<u64>>>,
    /// Requests for notifications that the node has refused, and when to repeat them.
    refused: RefCell<Vec<u64>>,
    repeats_at: Cell<Option<Instant>>,
    /// Unsent requests.
    out: RefCell<BytesMut>,
    changed: Notify,
    is_running: Cell<bool>,
    /// Whether the node supports notifications.
    is_able: Cell<bool>,
    /// Whether the node has left the table.
    is_retired: Cell<bool>,
}

/// Registers a client for a notification about a key, until dropped.
pub(super) struct Watched {
    watch: Rc<Watch>,
    number: u64,
    is_used: Cell<bool>,
}

impl Watched {
    /// Returns whether the client has been notified. If so, the node expects it to pop an element.
    pub(super) fn is_ready(&self) -> bool {
        self.watch.waiting.borrow().get(&self.number).is_some_and(|waiter| waiter.is_ready)
    }

    /// Returns whether a notification is to come from this node. If the client has had one, requests another one by the
    /// same number, so that the client keeps its turn.
    pub(super) fn renew(&self, watch: &Rc<Watch>) -> bool {
        if !Rc::ptr_eq(&self.watch, watch) {
            return false;
        }
        let mut waiting = watch.waiting.borrow_mut();
        let Some(waiter) = waiting.get_mut(&self.number) else { return false };
        if std::mem::take(&mut waiter.is_ready) {
            self.forgo_unless_used(&waiter.key);
            drop(waiting);
            watch.request(self.number);
        }
        true
    }

    /// Tells the node that the client will not pop after its notification, unless it has: then others are notified.
    fn forgo_unless_used(&self, key: &[u8]) {
        if !self.is_used.take() && self.watch.is_able.get() {
            let number = self.number.to_string();
            self.watch.send(None, &[b"LARDER", b"FORGO", number.as_bytes(), key]);
        }
    }

    /// Records that the client has popped an element after the notification, or has found none.
    pub(super) fn note_used(&self) {
        self.is_used.set(true);
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let watch = &self.watch;
        // If the entry is missing, the connection has broken.
        if let Some(Waiter { key, .. }) = watch.waiting.borrow_mut().remove(&self.number) {
            self.forgo_unless_used(&key);
        }
        // The connection may not be needed any more.
        watch.changed.notify_one();
    }
}

impl Watch {
    pub(super) fn new(control: Arc<Control>) -> Rc<Self> {
        Rc::new(Watch {
            control,
            waiting: RefCell::default(),
            last: Cell::new(0),
            sent: RefCell::default(),
            refused: RefCell::default(),
            repeats_at: Cell::new(None),
            out: RefCell::default(),
            changed: Notify::new(),
            is_running: Cell::new(false),
            is_able: Cell::new(true),
            is_retired: Cell::new(false),
        })
    }

    /// Ends the connection when no client waits any more, because the node has left the table.
    pub(super) fn retire(&self) {
        self.is_retired.set(true);
        self.changed.notify_one();
    }

    /// Calls the ticket of a client when there may be an element in a key, and when the connection breaks.
    pub(super) fn add(
        self: &Rc<Self>,
        (db, kind, key): (u8, Kind, &[u8]),
        ticket: &Arc<Ticket>,
    ) -> Watched {
        let number = self.last.get() + 1;
        self.last.set(number);
        let (ticket, key) = (ticket.clone(), key.to_vec());
        let waiter = Waiter { ticket, is_ready: false, db, kind, key };
        self.waiting.borrow_mut().insert(number, waiter);
        if !self.is_running.replace(true) {
            tokio::task::spawn_local(self.clone().run());
        }
        self.request(number);
        Watched { watch: self.clone(), number, is_used: Cell::new(false) }
    }

    /// Requests a notification, or has the key polled.
    fn request(&self, number: u64) {
        if self.is_able.get() {
            self.register(number);
        }
        self.changed.notify_one();
    }

    /// Requests a notification, if the client is still waiting.
    fn register(&self, number: u64) {
        let waiting = self.waiting.borrow();
        let Some(Waiter { db, kind, key, .. }) = waiting.get(&number) else { return };
        let (text, db) = (number.to_string(), db.to_string());
        let (text, db, kind) = (text.as_bytes(), db.as_bytes(), kind.name().as_bytes());
        self.send(Some(number), &[b"LARDER", b"AWAIT", text, db, kind, key]);
    }

    fn send(&self, number: Option<u64>, words: &[&[u8]]) {
        self.sent.borrow_mut().push_back(number);
        ArgsBuf::build(words).args().encode_into(&mut self.out.borrow_mut());
        self.changed.notify_one();
    }

    /// Returns whether the connection has no purpose any more.
    fn is_over(&self) -> bool {
        self.is_retired.get() && self.waiting.borrow().is_empty()
    }

    /// Keeps the node connected while clients are waiting.
    async fn run(self: Rc<Self>) {
        while !self.waiting.borrow().is_empty() {
            let ended = tokio::select! {
                ended = self.talk() => ended,
                // A node whose machine has died does not close the connection.
                reason = self.control.lost() => Err(anyhow!("{reason}")),
            };
            if let Err(error) = ended {
                let node = self.control.addr.as_str();
                tracing::debug!(node, "cannot be told of keys: {error:#}");
            }
            // The clients try their keys again, and register again if necessary. The next connection may reach another
            // server, which may support notifications.
            self.out.borrow_mut().clear();
            self.sent.borrow_mut().clear();
            self.refused.borrow_mut().clear();
            self.repeats_at.set(None);
            self.is_able.set(true);
            let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
            waiting.values().for_each(|waiter| waiter.ticket.call());
            sleep(PAUSE).await;
        }
        self.is_running.set(false);
    }

    async fn flush(&self, stream: &mut Stream) -> Result<()> {
        let out = self.out.borrow_mut().split();
        if !out.is_empty() {
            stream.write_all(&out).await?;
        }
        Ok(())
    }

    async fn talk(&self) -> Result<()> {
        let mut stream = connect_control(self.control.node(), &self.control.settings).await?;
        let mut replies = Replies::default();
        while !self.is_over() {
            self.flush(&mut stream).await?;
            tokio::select! {
                reply = replies.next(&mut stream, 1) => self.take(&reply?[0]),
                () = self.changed.notified() => {}
                () = sleep_until(self.repeats_at.get()) => {
                    self.repeats_at.set(None);
                    self.refused.take().into_iter().for_each(|number| self.register(number));
                }
            }
            if !self.is_able.get() {
                return self.poll(stream, replies).await;
            }
        }
        Ok(())
    }

    /// Handles a reply or a notification.
    fn take(&self, reply: &[u8]) {
        if let Some(number) = reply.strip_prefix(b"+READY ") {
            if let Some(number) = parse_int(number.trim_ascii_end()) {
                self.wake(number as u64);
            }
            return;
        }
        let number = self.sent.borrow_mut().pop_front().flatten();
        if reply.starts_with(b"-ERR unknown") {
            self.is_able.set(false);
        } else if reply.starts_with(b"-")
            && let Some(number) = number
        {
            // A node of an older version refuses it on a connection that it accepted during a script.
            self.refused.borrow_mut().push(number);
            let at = self.repeats_at.get().unwrap_or_else(|| Instant::now() + PAUSE);
            self.repeats_at.set(Some(at));
        }
    }

    fn wake(&self, number: u64) {
        if let Some(waiter) = self.waiting.borrow_mut().get_mut(&number) {
            waiter.is_ready = true;
            waiter.ticket.call();
        }
    }

    /// Asks a server that does not support notifications for the number of elements of each key, at intervals. Wakes as
    /// many clients as there are elements, those first that have waited longest.
    async fn poll(&self, mut stream: Stream, mut replies: Replies) -> Result<()> {
        self.flush(&mut stream).await?;
        let unknown = self.sent.take().len();
        replies.next(&mut stream, unknown).await?;
        while !self.is_over() {
            let databases = self.keys();
            if databases.is_empty() {
                self.changed.notified().await;
                continue;
            }
            let mut requests = BytesMut::new();
            for (db, keys) in &databases {
                let db = db.to_string();
                ArgsBuf::build(&[b"SELECT", db.as_bytes()]).args().encode_into(&mut requests);
                for (kind, key) in keys.keys() {
                    let count: &[u8] = if *kind == Kind::Zset { b"ZCARD" } else { b"LLEN" };
                    ArgsBuf::build(&[count, key]).args().encode_into(&mut requests);
                }
            }
            stream.write_all(&requests).await?;
            for keys in databases.values() {
                replies.next(&mut stream, 1).await?;
                for numbers in keys.values() {
                    let reply = replies.next(&mut stream, 1).await?.swap_remove(0);
                    // A value of another type, or a busy server, is an error.
                    let count = reply
                        .strip_prefix(b":")
                        .and_then(|count| parse_int(count.trim_ascii_end()));
                    let count = count.map_or(0, |count| count.max(0) as usize);
                    numbers.iter().take(count).for_each(|number| self.wake(*number));
                }
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Returns the keys that clients wait for, by database.
    fn keys(&self) -> BTreeMap<u8, Keys> {
        let mut databases: BTreeMap<u8, Keys> = BTreeMap::new();
        let waiting = self.waiting.borrow();
        for (number, waiter) in waiting.iter().filter(|(_, waiter)| !waiter.is_ready) {
            let keys = databases.entry(waiter.db).or_default();
            keys.entry((waiter.kind, waiter.key.clone())).or_default().push(*number);
        }
        databases
    }
}
