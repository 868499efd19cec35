//! Subscriptions of a coordinator's clients.
//!
//! Every message is published at the node that owns the slot of its channel. The coordinator subscribes there once for
//! all its clients, and to patterns at every node. It also sends the number of its subscribers, so that PUBLISH counts
//! them. One task does this for all workers, and delivers the messages to the clients.
//!
//! Keyspace notifications (`notify-keyspace-events`) come from the nodes that own the keys, all on the same channels.
//! The coordinator subscribes to such a channel at all nodes, but only the owner of its slot counts the clients.
//!
//! A node of a cluster does the same for clients that are connected to it directly (`node/relay.rs`). It also sends
//! messages that its scripts have published to channels of other nodes. With a fixed list, the coordinator of the script
//! does that (`coordinator/router/publishing.rs`).
//!
//! Messages may be lost when a node goes down, when a connection breaks and when a slot moves. Then the affected
//! subscribers are disconnected, so that they notice and subscribe again. A node that is busy with a script refuses
//! subscriptions: they are repeated until it accepts them, and the clients wait for that.

use super::Router;
use super::publishing::publish;
use super::routes::Routes;
use crate::cluster::{SlotTable, slot_of};
use crate::command::SWITCH_MASTER;
use crate::config::Setting;
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::dial::Full;
use crate::coordinator::backend::handshake::exchange;
use crate::coordinator::backend::side::Side;
use crate::resp::Proto;
use crate::resp::Socket;
use crate::resp::raw::int;
use crate::resp::raw::{is_busy, text};
use crate::server::Server;
use crate::state::Shortcut;
use crate::state::{
    INVALIDATIONS, Subscription, Topic, Unconfirmed, colocation, is_like_events, is_of_each_node,
    is_of_events,
};
use crate::task::spawn_local;
use anyhow::{Result, bail};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::oneshot;

/// Pause before a request is repeated that a node has refused because it was busy.
const BUSY_PAUSE: Duration = Duration::from_millis(50);
/// Number of deliveries after which other tasks run. If there were fewer, clients would write each message separately.
const DELIVERED_PER_TURN: u64 = 500_000;
/// Number of messages sent to their nodes after which other tasks run.
const PUBLISHED_PER_TURN: usize = 1000;

/// Keeps the subscriptions at the nodes in line with those of all workers' clients.
pub(crate) async fn follow(router: Rc<Router>, server: Arc<Server>) {
    let mut lines: Vec<Rc<Line>> = Vec::new();
    let mut table = router.routes().shared_table();
    loop {
        // It may have changed while messages were sent.
        if Arc::ptr_eq(&table, &router.routes().shared_table()) {
            tokio::select! {
                () = server.relayed.outbox.filled() => {}
                () = router.table_changed() => {}
            }
        }
        // Both may have happened.
        let current = router.routes().shared_table();
        if current.is_awaited() {
            // Another worker, whose clients subscribe, already knows the nodes.
            table = current;
            continue;
        }
        if !Arc::ptr_eq(&table, &current) {
            close_moved(&router, &server, &lines, &table);
            table = current;
            // Another node may have to count their clients now.
            let names = server.relayed.names(Topic::Channel).into_iter();
            for name in names.filter(|name| is_of_each_node(name)) {
                follow_one(&router, &server, &mut lines, Topic::Channel, name);
            }
        }
        lines.retain(|line| !line.is_over.get());
        let news = server.relayed.outbox.take();
        for (topic, name) in news.changed {
            follow_one(&router, &server, &mut lines, topic, name);
        }
        for Unconfirmed { subscriptions, sender } in news.waiting {
            let asked = Rc::new(Confirmation(Some(sender)));
            for subscription in &subscriptions {
                lines.iter().for_each(|line| line.confirm(subscription, &asked));
            }
        }
        // A takeover must not undo the script that has published them.
        if let Some(node) = server.node().filter(|_| !news.messages.is_empty())
            && !node.replication.settled().await
        {
            continue;
        }
        for (number, message) in news.messages.into_iter().enumerate() {
            publish(&router, message);
            if (number + 1) % PUBLISHED_PER_TURN == 0 {
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Disconnects the subscribers of channels that have moved to a node without a subscription, or may have been at one
/// since the `last` table: a process that was frozen or cut off skips tables.
fn close_moved(router: &Router, server: &Server, lines: &[Rc<Line>], last: &SlotTable) {
    let routes = router.routes();
    let hides_moves = routes.table().hides_moves(last);
    // No node reports keys that expire during a handover.
    let hides_events = routes.table().has_new_owners(last);
    for topic in Topic::ALL {
        for name in server.relayed.names(topic) {
            let subscription = (topic, name);
            let has = |line: &Rc<Line>| line.has(&subscription);
            // Clients that have just subscribed have missed nothing.
            if !lines.iter().any(has) {
                continue;
            }
            let mut nodes = sources(&routes, &subscription);
            let is_asked = |node| {
                let control = routes.control(node);
                lines.iter().any(|line| Arc::ptr_eq(&line.side.control, &control) && has(line))
            };
            let has_moved = is_from_all(&subscription)
                || routes.table().has_moved(slot_of(&subscription.1), last);
            let is_hidden = hides_moves || hides_events && is_like_events(&subscription.1);
            if is_hidden && has_moved || nodes.is_empty() || !nodes.all(is_asked) {
                close(server, &subscription);
            }
        }
    }
}

fn close(server: &Server, (topic, name): &Subscription) {
    // Invalidations do not come from the node of this channel. If their subscriber reconnected, it would have another
    // id than the one they are redirected to, and get none.
    if *topic == Topic::Channel && name == INVALIDATIONS {
        return;
    }
    let closed = server.relayed.close(*topic, name);
    if closed > 0 {
        let name = name.escape_ascii();
        tracing::info!(%name, closed, "messages may have been lost: closed subscribers");
    }
}

fn follow_one(
    router: &Router,
    server: &Arc<Server>,
    lines: &mut Vec<Rc<Line>>,
    topic: Topic,
    name: Vec<u8>,
) {
    let audience = server.relayed.count(topic, &name);
    let subscription = (topic, name);
    if audience == 0 {
        lines.iter().for_each(|line| line.unsubscribe(&subscription));
        return;
    }
    let routes = router.routes();
    let nodes = sources(&routes, &subscription);
    // Under other rules, messages may come from there before this coordinator knows.
    let hold = colocation::hold().filter(|hold| hold.change.affects(&subscription.1));
    let slots = hold.iter().flat_map(|hold| [&hold.change.old, &hold.change.new]);
    let others = slots.filter_map(|rules| routes.owner(rules.slot_of(&subscription.1)));
    let nodes: BTreeSet<usize> = nodes.chain(others).collect();
    let nodes: Vec<(usize, Arc<Control>)> =
        nodes.into_iter().map(|node| (node, routes.control(node))).collect();
    if nodes.is_empty() {
        close(server, &subscription);
    }
    // The slot of the channel may have moved.
    let is_asked =
        |line: &Rc<Line>| nodes.iter().any(|(_, control)| Arc::ptr_eq(&line.side.control, control));
    lines.iter().filter(|line| !is_asked(line)).for_each(|line| line.unsubscribe(&subscription));
    for (node, control) in nodes {
        let line = match lines.iter().find(|line| Arc::ptr_eq(&line.side.control, &control)) {
            Some(line) => line.clone(),
            None => {
                let line = Line::new(control, server.clone());
                spawn_local(line.clone().run());
                lines.push(line.clone());
                line
            }
        };
        let counts =
            !is_of_events(&subscription.1) || routes.owner(slot_of(&subscription.1)) == Some(node);
        line.subscribe(&subscription, if counts { audience } else { 0 });
    }
}

/// Returns whether all nodes may send messages for a subscription.
fn is_from_all((topic, name): &Subscription) -> bool {
    *topic == Topic::Pattern || (*topic == Topic::Channel && is_of_events(name))
}

/// Returns the nodes that may send messages for a subscription.
fn sources(routes: &Routes, subscription @ (_, name): &Subscription) -> Range<usize> {
    if is_from_all(subscription) {
        return 0..routes.table().nodes().len();
    }
    routes.owner(slot_of(name)).map_or(0..0, |node| node..node + 1)
}

/// Delivers a message to the subscribers, and returns their number. `body` is what follows [`Topic::head`].
fn forward(server: &Server, topic: Topic, body: &[u8]) -> Option<u64> {
    let name = text(body)?;
    let channel = match topic {
        Topic::Pattern => text(&body[name.as_ptr_range().end.addr() - body.as_ptr().addr() + 2..])?,
        _ => name,
    };
    // Only this coordinator says who the master is.
    if channel == SWITCH_MASTER && topic != Topic::Shard && is_sentinel(server) {
        return Some(0);
    }
    Some(server.relayed.forward(topic, name, body))
}

#[cold]
fn is_sentinel(server: &Server) -> bool {
    server.store.is_none() && !server.config.text_of(Setting::SentinelMasterName).trim().is_empty()
}

/// A client that waits for nodes to confirm its subscriptions. It is notified when the last reference is dropped.
struct Confirmation(Option<oneshot::Sender<()>>);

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

/// A connection on which a node sends messages.
struct Line {
    side: Side<Sent, Subscription>,
    server: Arc<Server>,
    announced: RefCell<HashMap<Subscription, Announced>>,
    /// Number of deliveries since other tasks ran.
    delivered: Cell<u64>,
    is_over: Cell<bool>,
}

impl Line {
    fn new(control: Arc<Control>, server: Arc<Server>) -> Rc<Self> {
        Rc::new(Line {
            side: Side::new(control),
            server,
            announced: RefCell::default(),
            delivered: Cell::new(0),
            is_over: Cell::new(false),
        })
    }

    fn has(&self, subscription: &Subscription) -> bool {
        self.announced
            .borrow()
            .get(subscription)
            .is_some_and(|announced| announced.audience.is_some())
    }

    fn send(&self, subscription: &Subscription, words: &[&[u8]]) {
        self.announced.borrow_mut().entry(subscription.clone()).or_default().sent += 1;
        let is_audience = words[0] == b"LARDER";
        self.side.send(Sent { subscription: subscription.clone(), is_audience }, words);
    }

    fn send_start(&self, subscription: &Subscription) {
        let words: [&[u8]; 3] = [b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE"];
        self.send(subscription, &[words[subscription.0 as usize], &subscription.1]);
    }

    fn send_end(&self, subscription: &Subscription) {
        let words: [&[u8]; 3] = [b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE"];
        self.send(subscription, &[words[subscription.0 as usize], &subscription.1]);
    }

    fn send_audience(&self, subscription: &Subscription, audience: u64) {
        let ((topic, name), audience) = (subscription, audience.to_string());
        let topic = topic.name().as_bytes();
        self.send(subscription, &[b"LARDER", b"AUDIENCE", topic, name, audience.as_bytes()]);
    }

    fn subscribe(&self, subscription: &Subscription, audience: u64) {
        let mut all = self.announced.borrow_mut();
        let announced = all.entry(subscription.clone()).or_default();
        let is_new = announced.audience.replace(audience).is_none();
        drop(all);
        if is_new {
            self.send_start(subscription);
        }
        self.send_audience(subscription, audience);
    }

    fn unsubscribe(&self, subscription: &Subscription) {
        let mut all = self.announced.borrow_mut();
        let was_there =
            all.get_mut(subscription).is_some_and(|announced| announced.audience.take().is_some());
        drop(all);
        if was_there {
            self.send_end(subscription);
        }
    }

    /// Notifies a waiting client when the node knows the current state of a subscription.
    fn confirm(&self, subscription: &Subscription, asked: &Rc<Confirmation>) {
        if let Some(announced) = self.announced.borrow_mut().get_mut(subscription)
            && (announced.is_refused || announced.answered < announced.sent)
        {
            announced.asked.push_back((announced.sent, asked.clone()));
        }
    }

    /// Sends again what the node has refused.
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

    async fn run(self: Rc<Self>) {
        let ended = self.side.run(self.run_connection()).await;
        self.is_over.set(true);
        let is_full = ended.as_ref().is_err_and(|error| error.is::<Full>());
        if let Err(error) = ended {
            let node = self.side.control.addr.as_str();
            tracing::debug!(node, "cannot receive the messages of its channels: {error:#}");
        }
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

    async fn run_connection(&self) -> Result<()> {
        let mut stream = self.side.control.connect_apart().await?;
        let hello = exchange(&mut stream, &[vec![b"HELLO", b"3"]]).await?.swap_remove(0);
        if hello.starts_with(b"-") {
            // Messages could not be distinguished from replies.
            bail!("it refuses RESP3: {}", String::from_utf8_lossy(&hello).trim_end());
        }
        if let Some(index) = self.side.control.local()
            && let Some(id) = int(&exchange(&mut stream, &[vec![b"CLIENT", b"ID"]]).await?[0])
        {
            self.open_shortcut(&self.server.local_nodes()[index], id as u64);
        }
        let mut socket = Socket::new(stream);
        loop {
            self.side.turn(&mut socket, |subscription| self.repeat(subscription)).await?;
            self.take_in(&mut socket).await?;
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
        forward(&self.server, topic, body)
    }

    /// Lets a local node deliver its messages itself, which saves the way through the connection with this id.
    fn open_shortcut(&self, node: &Arc<Server>, client: u64) {
        let (server, source, is_closed) =
            (self.server.clone(), Arc::downgrade(node), AtomicBool::new(false));
        let deliver = move |topic, body: &[u8]| {
            // Only the connection can hold messages back for a standby or a log, and no later one may overtake those.
            if source.upgrade().is_none_or(|node| node.is_holding()) {
                is_closed.store(true, Relaxed);
            }
            if is_closed.load(Relaxed) { None } else { forward(&server, topic, body) }
        };
        node.channels.set_shortcut(Shortcut { client, deliver: Box::new(deliver) });
    }

    /// Handles the reply to the oldest request.
    fn note_reply(&self, reply: &[u8]) {
        let Some(Sent { subscription, is_audience }) = self.side.answered() else {
            return;
        };
        let (is_error, is_busy) = (reply.starts_with(b"-"), is_busy(reply));
        if is_error && !is_busy && !is_audience {
            let reason = String::from_utf8_lossy(reply);
            tracing::debug!(node = self.side.control.addr, "refuses a subscription: {reason}");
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
            self.side.repeat_later(subscription.clone(), BUSY_PAUSE);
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
            Line::new(control, server).take_in(&mut Socket::with_input(&messages)).await.unwrap();
        });
        assert!(turns.get() >= 4, "{} turns", turns.get());
    }
}
