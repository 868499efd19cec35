//! The subscriptions of a coordinator at one node, and the delivery of that node's messages.
//!
//! A node that is busy with a script or a switchover refuses subscriptions: they are repeated until it or its standby
//! accepts them, and the clients wait for that.

use crate::command::SWITCH_MASTER;
use crate::config::Setting;
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::side::Side;
use crate::coordinator::router::routes::Routes;
use crate::resp::raw::{is_busy, text};
use crate::resp::{Proto, Socket};
use crate::server::Server;
use crate::state::{INVALIDATIONS, Shortcut, Subscription, Topic};
use anyhow::Result;
use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Pause before a request is repeated that a node has refused because it was busy.
pub(super) const BUSY_PAUSE: Duration = Duration::from_millis(50);
/// Number of deliveries after which other tasks run. If there were fewer, clients would write each message separately.
const DELIVERED_PER_TURN: u64 = 500_000;
/// The node is told whenever so many more bytes of messages have arrived, and drops them from its backlog.
const UNCONFIRMED_BYTES_MAX: u64 = 64 << 10;

/// Disconnects the subscribers of a name, which may have missed messages.
pub(super) fn close(server: &Server, (topic, name): &Subscription) {
    // Invalidations do not come from the node of this channel. If their subscriber reconnected, it would have another
    // id than the one they are redirected to, and get none.
    if *topic == Topic::Channel && name == INVALIDATIONS {
        return;
    }
    let closed = server.relayed.close(*topic, name);
    if closed > 0 {
        // The name of a channel may be a secret, as that of a session's notifications is.
        tracing::info!(closed, "messages may have been lost: closed subscribers");
    }
}

/// Delivers a message to the subscribers, and returns their number. `body` is what follows [`Topic::head`]. With `begun`,
/// only so many of the server's first subscriptions get the message.
fn forward(server: &Server, topic: Topic, body: &[u8], begun: Option<u64>) -> Option<u64> {
    let name = text(body)?;
    let channel = match topic {
        Topic::Pattern => text(&body[name.as_ptr_range().end.addr() - body.as_ptr().addr() + 2..])?,
        _ => name,
    };
    // Only this coordinator says who the master is.
    if channel == SWITCH_MASTER && topic != Topic::Shard && is_sentinel(server) {
        return Some(0);
    }
    Some(match begun {
        None => server.relayed.forward(topic, name, body),
        Some(begun) => server.relayed.forward_late(topic, name, body, begun),
    })
}

#[cold]
fn is_sentinel(server: &Server) -> bool {
    server.store.is_none() && !server.config.text_of(Setting::SentinelMasterName).trim().is_empty()
}

/// A client that waits for nodes to confirm its subscriptions. It is notified when the last reference is dropped.
pub(super) struct Confirmation(pub(super) Option<oneshot::Sender<()>>);

impl Drop for Confirmation {
    fn drop(&mut self) {
        if let Some(sender) = self.0.take() {
            // The client may have disconnected.
            sender.send(()).ok();
        }
    }
}

/// What a node has been told about a subscription.
#[derive(Default)]
struct Announced {
    /// The number of clients, or `None` after the end of the subscription.
    audience: Option<u64>,
    /// The number of requests so far, and of their replies.
    sent: u64,
    answered: u64,
    /// Whether the node was busy, so that it has to be told again.
    is_refused: bool,
    /// Clients that wait for replies, each with the number of the request.
    asked: VecDeque<(u64, Rc<Confirmation>)>,
}

/// A request without a reply.
struct Sent {
    subscription: Subscription,
    /// Whether it is `LARDER AUDIENCE`, which a redis-server does not know: there, PUBLISH counts connections.
    is_audience: bool,
}

/// What a line's node keeps for it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Backlog {
    /// The line has not been connected yet, so no client relies on it.
    Unknown,
    /// Nothing: the node is in no cluster.
    Missing,
    /// The backlog with this id.
    Kept(u64),
}

/// The subscriptions at a node, and then at the standbys that take its number over.
pub(super) struct Line {
    number: u16,
    /// The node that has this number now.
    node: RefCell<Arc<Control>>,
    /// Whether the slot table lets expect a takeover if that node fails.
    pub(super) has_standby: Cell<bool>,
    /// Whether there has been a takeover since the line was last connected, and the notice of one.
    pub(super) is_replaced: Cell<bool>,
    pub(super) replaced: Notify,
    /// The requests of the last connection. `None` stands for a confirmation of bytes.
    side: RefCell<Rc<Side<Option<Sent>, Subscription>>>,
    pub(super) server: Arc<Server>,
    announced: RefCell<HashMap<Subscription, Announced>>,
    pub(super) backlog: Cell<Backlog>,
    /// The bytes of all messages so far, and of those that the node has been told of.
    pub(super) received: Cell<u64>,
    confirmed: Cell<u64>,
    /// The bytes up to here were published while the line was not connected.
    missed_until: Cell<u64>,
    /// The number of the server's subscriptions when the line last delivered or confirmed something. Later ones have got
    /// nothing from the line, and must not get the missed messages, which may be older than they are.
    begun: Cell<u64>,
    /// Number of deliveries since other tasks ran.
    delivered: Cell<u64>,
    pub(super) is_over: Cell<bool>,
}

impl Line {
    pub(super) fn new(number: u16, node: Arc<Control>, server: Arc<Server>) -> Rc<Self> {
        Rc::new(Line {
            number,
            side: RefCell::new(Rc::new(Side::new(node.clone()))),
            node: RefCell::new(node),
            has_standby: Cell::new(false),
            is_replaced: Cell::new(false),
            replaced: Notify::new(),
            server,
            announced: RefCell::default(),
            backlog: Cell::new(Backlog::Unknown),
            received: Cell::new(0),
            confirmed: Cell::new(0),
            missed_until: Cell::new(0),
            begun: Cell::new(0),
            delivered: Cell::new(0),
            is_over: Cell::new(false),
        })
    }

    pub(super) fn node(&self) -> Arc<Control> {
        self.node.borrow().clone()
    }

    pub(super) fn leads_to(&self, node: &Arc<Control>) -> bool {
        Arc::ptr_eq(&self.node.borrow(), node)
    }

    /// Returns whether it can go on at a standby.
    pub(super) fn can_resume(&self) -> bool {
        self.backlog.get() != Backlog::Missing
    }

    /// Takes what a new table says of its node.
    pub(super) fn follow(&self, routes: &Routes) {
        let table = routes.table();
        let node = table.position(self.number).filter(|_| table.has_pairs() && self.can_resume());
        self.has_standby
            .set(node.is_some_and(|node| table.is_protected(node) || table.is_in_takeover(node)));
        if let Some(next) = node.map(|node| routes.control(node)).filter(|it| !self.leads_to(it)) {
            self.node.replace(next);
            self.is_replaced.set(true);
            self.replaced.notify_waiters();
        }
    }

    pub(super) fn has(&self, subscription: &Subscription) -> bool {
        self.announced
            .borrow()
            .get(subscription)
            .is_some_and(|announced| announced.audience.is_some())
    }

    fn send(&self, subscription: &Subscription, words: &[&[u8]]) {
        self.announced.borrow_mut().entry(subscription.clone()).or_default().sent += 1;
        let is_audience = words[0] == b"LARDER";
        self.side
            .borrow()
            .send(Some(Sent { subscription: subscription.clone(), is_audience }), words);
    }

    fn send_start(&self, subscription: &Subscription) {
        let words: [&[u8]; 3] = [b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE"];
        self.send(subscription, &[words[subscription.0 as usize], &subscription.1]);
    }

    fn send_end(&self, subscription: &Subscription) {
        let words: [&[u8]; 3] = [b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE"];
        self.send(subscription, &[words[subscription.0 as usize], &subscription.1]);
        if self.can_resume() {
            // Only this reply shows that the standby knows of the end.
            self.send_audience(subscription, 0);
        }
    }

    fn send_audience(&self, subscription: &Subscription, audience: u64) {
        let ((topic, name), audience) = (subscription, audience.to_string());
        let topic = topic.name().as_bytes();
        self.send(subscription, &[b"LARDER", b"AUDIENCE", topic, name, audience.as_bytes()]);
    }

    pub(super) fn subscribe(&self, subscription: &Subscription, audience: u64) {
        let mut all = self.announced.borrow_mut();
        let announced = all.entry(subscription.clone()).or_default();
        let is_new = announced.audience.replace(audience).is_none();
        drop(all);
        if is_new {
            self.send_start(subscription);
        }
        self.send_audience(subscription, audience);
    }

    pub(super) fn unsubscribe(&self, subscription: &Subscription) {
        let mut all = self.announced.borrow_mut();
        let was_there =
            all.get_mut(subscription).is_some_and(|announced| announced.audience.take().is_some());
        drop(all);
        if was_there {
            self.send_end(subscription);
        }
    }

    /// Notifies a waiting client when the node knows the current state of a subscription.
    pub(super) fn confirm(&self, subscription: &Subscription, asked: &Rc<Confirmation>) {
        if let Some(announced) = self.announced.borrow_mut().get_mut(subscription)
            && (announced.is_refused || announced.answered < announced.sent)
        {
            announced.asked.push_back((announced.sent, asked.clone()));
        }
    }

    /// Sends again what the node has refused, or not answered.
    fn repeat(&self, subscription: Subscription) {
        let audience =
            self.announced.borrow().get(&subscription).and_then(|announced| announced.audience);
        match audience {
            Some(audience) => {
                self.send_start(&subscription);
                self.send_audience(&subscription, audience);
            }
            None => self.send_end(&subscription),
        }
        if let Some(announced) = self.announced.borrow_mut().get_mut(&subscription) {
            announced.is_refused = false;
            announced.asked.iter_mut().for_each(|(number, _)| *number = announced.sent);
        }
    }

    /// Closes the subscribers. `is_full` says that the node has no room for the connection.
    pub(super) fn end(&self, is_full: bool) {
        self.is_over.set(true);
        let announced = self.announced.take();
        // Must come first, so that no waiting client gets a confirmation.
        for (subscription, _) in
            announced.iter().filter(|(_, announced)| announced.audience.is_some())
        {
            if is_full {
                self.server.relayed.note_surplus(subscription.0, &subscription.1);
            }
            close(&self.server, subscription);
        }
        drop(announced);
    }

    /// Uses a new connection to `node` until that fails. The missed messages come first, and end at `missed_until`.
    pub(super) async fn serve(
        &self,
        node: Arc<Control>,
        socket: &mut Socket,
        missed_until: u64,
    ) -> Result<Infallible> {
        let side = Rc::new(Side::new(node));
        self.side.replace(side.clone());
        self.missed_until.set(missed_until);
        let mut open = Vec::new();
        for (subscription, announced) in self.announced.borrow_mut().iter_mut() {
            if announced.is_refused || announced.answered < announced.sent {
                announced.answered = announced.sent;
                open.push(subscription.clone());
            }
        }
        open.into_iter().for_each(|subscription| self.repeat(subscription));
        loop {
            self.take_in(socket).await?;
            if let (Backlog::Kept(id), received) = (self.backlog.get(), self.received.get())
                && received - self.confirmed.get() >= UNCONFIRMED_BYTES_MAX
            {
                self.confirmed.set(received);
                let [id, received] = [id, received].map(|number| number.to_string());
                side.send(None, &[b"LARDER", b"BACKLOG", id.as_bytes(), received.as_bytes()]);
            }
            side.turn(socket, |subscription| self.repeat(subscription)).await?;
        }
    }

    /// Handles what has arrived. The worker must not be busy for long, since it also sends heartbeats to the nodes.
    async fn take_in<S>(&self, socket: &mut Socket<S>) -> Result<()> {
        let handle = |reply: &[u8]| match self.deliver(reply) {
            Some(count) => self.delivered.set(self.delivered.get() + count),
            None => self.note_reply(reply),
        };
        while socket.take_with(handle)? {
            if self.delivered.get() >= DELIVERED_PER_TURN {
                self.delivered.set(0);
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Delivers a message to the subscribers, and returns their number. Returns `None` if it is a reply.
    fn deliver(&self, message: &[u8]) -> Option<u64> {
        let split = |topic: Topic| Some((topic, message.strip_prefix(topic.head(Proto::Resp3))?));
        let (topic, body) = Topic::ALL.into_iter().find_map(split)?;
        let offset = self.received.replace(self.received.get() + message.len() as u64);
        if offset < self.missed_until.get() {
            return forward(&self.server, topic, body, Some(self.begun.get()));
        }
        let count = forward(&self.server, topic, body, None);
        self.begun.set(self.server.relayed.begun());
        count
    }

    /// Lets a local node deliver its messages itself, which saves the way through the connection with this id.
    pub(super) fn open_shortcut(&self, node: &Arc<Server>, client: u64) {
        let (server, source, is_closed) =
            (self.server.clone(), Arc::downgrade(node), AtomicBool::new(false));
        let deliver = move |topic, body: &[u8]| {
            // Only the connection can hold messages back for a standby or a log, and no later one may overtake those.
            if source.upgrade().is_none_or(|node| node.is_holding()) {
                is_closed.store(true, Relaxed);
            }
            if is_closed.load(Relaxed) { None } else { forward(&server, topic, body, None) }
        };
        node.channels.set_shortcut(Shortcut { client, deliver: Box::new(deliver) });
    }

    /// Handles the reply to the oldest request.
    fn note_reply(&self, reply: &[u8]) {
        let side = self.side.borrow().clone();
        let Some(Sent { subscription, is_audience }) = side.answered().flatten() else {
            return;
        };
        let (is_error, is_busy) = (reply.starts_with(b"-"), is_busy(reply));
        if is_audience && !is_error {
            self.begun.set(self.server.relayed.begun());
        }
        if is_error && !is_busy && !is_audience {
            let reason = String::from_utf8_lossy(reply);
            tracing::debug!(node = side.control.addr, "refuses a subscription: {reason}");
            close(&self.server, &subscription);
        }
        let mut all = self.announced.borrow_mut();
        let Some(announced) = all.get_mut(&subscription) else { return };
        announced.answered += 1;
        if is_error && !is_busy && !is_audience {
            // The next subscriber tries again.
            announced.audience = None;
        }
        if is_busy && !std::mem::replace(&mut announced.is_refused, true) {
            side.repeat_later(subscription.clone(), BUSY_PAUSE);
        }
        if announced.is_refused {
            return;
        }
        while announced.asked.pop_front_if(|(number, _)| *number <= announced.answered).is_some() {}
        if announced.audience.is_none() && announced.answered == announced.sent {
            all.remove(&subscription);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::SlotTable;
    use crate::config::Config;
    use crate::coordinator::backend::control::Controls;
    use crate::coordinator::backend::settings::Settings;
    use crate::server::Role;

    #[test]
    fn other_tasks_run_while_many_messages_are_delivered() {
        let entries = crate::command::entries();
        let server = Server::new(Role::Coordinator, Config::default(), None, 1, entries);
        for _ in 0..1000 {
            let client = server.clients.register("a:1".into(), String::new(), 0);
            server.channels.add(Topic::Channel, b"news", &client);
        }
        let turns = Rc::new(Cell::new(0));
        let count = turns.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        tokio::task::LocalSet::new().block_on(&runtime, async move {
            let table = Arc::new(SlotTable::nothing());
            let settings = Settings::List { password: None, table, name: "".into() };
            // Nobody listens there.
            let control = Controls::default().of(None, "127.0.0.1:1", &settings.into(), &server);
            crate::task::spawn_local(async move {
                loop {
                    count.set(count.get() + 1);
                    tokio::task::yield_now().await;
                }
            });
            let message = b">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n";
            let messages = message.repeat(5 * DELIVERED_PER_TURN as usize / 1000);
            Line::new(0, control, server)
                .take_in(&mut Socket::with_input(&messages))
                .await
                .unwrap();
        });
        assert!(turns.get() >= 4, "{} turns", turns.get());
    }
}
