//! Notifies a worker's blocked clients when a key may have something for them. Uses one connection per node, which is
//! opened when the first client blocks on a key there.
//!
//! A Larder node sends the notifications. A redis-server cannot, so it is asked at intervals (`coordinator/link/polling.rs`),
//! once for all clients that wait for the same.

use super::polling;
use crate::command::entry_after;
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::reply::Replies;
use crate::net::Stream;
use crate::resp::{ArgsBuf, encode, parse_int};
use crate::server::{sleep, sleep_until};
use crate::state::{Awaited, BlockingRequest, Ticket};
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
/// Interval at which a redis-server is asked about keys.
pub(crate) const POLL: Duration = Duration::from_millis(50);

/// Initial size of the buffer for unsent requests.
const OUT_BYTES: usize = 1024;
/// Room for this many requests without a reply is kept after a burst.
const SENT_KEPT: usize = 1024;

/// Keys that clients wait for, each with the numbers of their requests.
type Keys = BTreeMap<(Awaited, Vec<u8>), Vec<u64>>;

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
struct Waiter {
    blocked: Rc<Blocked>,
    /// The number of the key in its request.
    key: u32,
    /// Whether it has been notified of an element.
    is_ready: bool,
    /// Whether it has popped an element since, or has found none.
    is_used: bool,
}

impl Waiter {
    fn key(&self) -> &[u8] {
        self.blocked.request.key(self.key as usize)
    }

    fn awaited(&self) -> Option<Awaited> {
        self.blocked.awaited_at(self.key as usize)
    }
}

/// The connection on which a node sends notifications about keys.
pub(crate) struct Watch {
    pub(crate) control: Arc<Control>,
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
pub(crate) struct Watched {
    watch: Rc<Watch>,
    number: u64,
}

impl Watched {
    /// Returns whether the client has been notified. If so, the node expects it to pop an element.
    pub(crate) fn is_ready(&self) -> bool {
        self.watch.waiting.borrow().get(&self.number).is_some_and(|waiter| waiter.is_ready)
    }

    /// Returns whether a notification is to come from this node. If the client has had one, requests another one by the
    /// same number, so that the client keeps its turn.
    pub(crate) fn renew(&self, watch: &Rc<Watch>) -> bool {
        if !Rc::ptr_eq(&self.watch, watch) {
            return false;
        }
        let mut waiting = watch.waiting.borrow_mut();
        let Some(waiter) = waiting.get_mut(&self.number) else { return false };
        if std::mem::take(&mut waiter.is_ready) {
            self.forgo_unless_used(waiter);
            drop(waiting);
            watch.request(self.number);
        }
        true
    }

    /// Tells the node that the client will not pop after its notification, unless it has: then others are notified.
    fn forgo_unless_used(&self, waiter: &mut Waiter) {
        if !std::mem::take(&mut waiter.is_used) && self.watch.is_able.get() {
            let mut digits = itoa::Buffer::new();
            let number = digits.format(self.number).as_bytes();
            self.watch.send(None, &[b"LARDER", b"FORGO", number, waiter.key()]);
        }
    }

    /// Records that the client has popped an element after the notification, or has found none.
    pub(crate) fn note_used(&self) {
        if let Some(waiter) = self.watch.waiting.borrow_mut().get_mut(&self.number) {
            waiter.is_used = true;
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let watch = &self.watch;
        // If the entry is missing, the connection has broken.
        if let Some(mut waiter) = watch.waiting.borrow_mut().remove(&self.number) {
            self.forgo_unless_used(&mut waiter);
        }
        if watch.is_over() {
            watch.changed.notify_one();
        }
    }
}

impl Watch {
    pub(crate) fn new(control: Arc<Control>) -> Rc<Self> {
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
    pub(crate) fn retire(&self) {
        self.is_retired.set(true);
        self.changed.notify_one();
    }

    /// Calls the ticket of a request when there may be an element in its key with this number, and when the connection
    /// breaks.
    pub(crate) fn add(self: &Rc<Self>, blocked: &Rc<Blocked>, key: usize) -> Watched {
        let number = self.last.get() + 1;
        self.last.set(number);
        let waiter =
            Waiter { blocked: blocked.clone(), key: key as u32, is_ready: false, is_used: false };
        self.waiting.borrow_mut().insert(number, waiter);
        if !self.is_running.replace(true) {
            tokio::task::spawn_local(self.clone().run());
        }
        self.request(number);
        Watched { watch: self.clone(), number }
    }

    /// Requests a notification, or has the key polled.
    fn request(&self, number: u64) {
        if self.is_able.get() {
            self.register(number);
        } else {
            self.changed.notify_one();
        }
    }

    /// Requests a notification, if the client is still waiting.
    fn register(&self, number: u64) {
        let waiting = self.waiting.borrow();
        let Some(waiter) = waiting.get(&number) else { return };
        let Some(awaited) = &waiter.awaited() else { return };
        let (mut digits, mut db) = (itoa::Buffer::new(), itoa::Buffer::new());
        let (digits, db) = (digits.format(number), db.format(waiter.blocked.db));
        let send = |what: &[u8], detail: Option<&[u8]>| {
            let (digits, db, last) = (digits.as_bytes(), db.as_bytes(), detail.unwrap_or_default());
            let words = [b"LARDER", &b"AWAIT"[..], digits, db, what, waiter.key(), last];
            self.send(Some(number), &words[..words.len() - usize::from(detail.is_none())]);
        };
        match awaited {
            Awaited::Elements(kind) => send(kind.name().as_bytes(), None),
            Awaited::Entry(id) => send(b"entry", Some(id.to_string().as_bytes())),
            Awaited::Group(name) => send(b"group", Some(name)),
        }
    }

    fn send(&self, number: Option<u64>, words: &[&[u8]]) {
        self.sent.borrow_mut().push_back(number);
        let mut out = self.out.borrow_mut();
        if out.is_empty() {
            out.reserve(OUT_BYTES);
            self.changed.notify_one();
        }
        encode(&mut out, words.iter().copied());
    }

    /// Returns whether the connection has no purpose any more.
    fn is_over(&self) -> bool {
        self.is_retired.get() && self.waiting.borrow().is_empty()
    }

    /// Keeps the node connected while clients are waiting.
    async fn run(self: Rc<Self>) {
        while !self.waiting.borrow().is_empty() {
            let ended = tokio::select! {
                ended = self.run_connection() => ended,
                // A node whose machine has died does not close the connection.
                reason = self.control.lost() => Err(anyhow!("{reason}")),
            };
            if let Err(error) = ended {
                let node = self.control.addr.as_str();
                tracing::debug!(node, "cannot receive notifications about keys: {error:#}");
            }
            // The clients try their keys again, and register again if necessary. The next connection may reach another
            // server, which may support notifications.
            self.forget_requests();
            self.is_able.set(true);
            let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
            waiting.values().for_each(|waiter| waiter.blocked.ticket.call());
            sleep(PAUSE).await;
        }
        self.is_running.set(false);
    }

    /// Forgets the requests of a connection that has ended.
    fn forget_requests(&self) {
        self.out.borrow_mut().clear();
        self.sent.borrow_mut().clear();
        self.refused.borrow_mut().clear();
        self.repeats_at.set(None);
    }

    async fn flush(&self, stream: &mut Stream) -> Result<()> {
        // The buffer is not kept: it is large after thousands of clients have blocked at once.
        let out = self.out.take();
        if !out.is_empty() {
            stream.write_all(&out).await?;
        }
        Ok(())
    }

    async fn run_connection(&self) -> Result<()> {
        let mut stream = self.control.connect_apart().await?;
        let mut replies = Replies::default();
        while !self.is_over() {
            self.flush(&mut stream).await?;
            tokio::select! {
                read = replies.each(&mut stream, |reply| self.take(reply)) => read?,
                () = self.changed.notified() => {}
                () = sleep_until(self.repeats_at.get()) => {
                    self.repeats_at.set(None);
                    self.refused.take().into_iter().for_each(|number| self.register(number));
                }
            }
            if !self.is_able.get() {
                // Notifications that the server has accepted must not get between the replies.
                drop(stream);
                return self.poll().await;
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
        let mut sent = self.sent.borrow_mut();
        let number = sent.pop_front().flatten();
        if sent.is_empty() {
            sent.shrink_to(SENT_KEPT);
        }
        // A node of an earlier build has no notifications for streams.
        if reply.starts_with(b"-ERR unknown") || reply.starts_with(b"-ERR wrong number") {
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
            waiter.blocked.ticket.call();
        }
    }

    /// Asks a server that does not support notifications about each key, at intervals. Wakes as many clients as it has
    /// something for, those first that have waited longest.
    async fn poll(&self) -> Result<()> {
        self.forget_requests();
        let mut stream = self.control.connect_apart().await?;
        let mut replies = Replies::default();
        while !self.is_over() {
            let databases = self.keys();
            if databases.is_empty() {
                self.changed.notified().await;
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
            stream.write_all(&requests).await?;
            for keys in databases.values() {
                replies.next(&mut stream, 1).await?;
                for (((awaited, _), numbers), count) in keys.iter().zip(counts.drain(..keys.len()))
                {
                    let clients =
                        polling::clients(awaited, &replies.next(&mut stream, count).await?);
                    numbers.iter().take(clients).for_each(|number| self.wake(*number));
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
            let Some(awaited) = waiter.awaited() else { continue };
            let keys = databases.entry(waiter.blocked.db).or_default();
            keys.entry((awaited, waiter.key().to_vec())).or_default().push(*number);
        }
        databases
    }
}
