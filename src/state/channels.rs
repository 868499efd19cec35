//! Subscriptions (SUBSCRIBE and related commands), and the delivery of messages to subscribers.

mod backlog;
pub(crate) mod home;
mod inheritance;
pub(super) mod outbox;
pub(super) mod topic;

use super::Client;
use crate::journal::Rounds;
use crate::resp::{Proto, put_bulk};
use crate::short;
use backlog::{Backlog, Inherited};
use bytes::BytesMut;
use outbox::Outbox;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use topic::{Publication, Subscription, Topic};

/// A table with room for no more names than this is searched without hashing.
const FEW_NAMES: usize = 7;
/// The buffer of a subscriber is prefetched this many subscribers earlier, and its client twice as many.
const AHEAD: usize = 4;
/// The buffer for messages is freed after one that is longer, in bytes.
const BUFFER_KEPT: usize = 64 * 1024;
/// Memory of a subscription in addition to its name: its entries at the client and in the table of the server.
const NAME_MEMORY: usize = 200;

/// A subscriber. A coordinator subscribes once for many clients.
struct Subscriber {
    client: Arc<Client>,
    audience: u64,
    /// Its place in the order in which the server's subscriptions have begun.
    number: u64,
    shortcut: Option<Arc<Shortcut>>,
    backlog: Option<Arc<Backlog>>,
}

impl Subscriber {
    #[inline(always)]
    fn push(&self, head: &[u8], rest: &[u8]) {
        if let Some(backlog) = &self.backlog {
            backlog.append(head, rest);
        }
        self.client.push(head, rest);
    }

    /// Has the standby follow a change of this subscription.
    fn note_change(&self, topic: Topic, name: &[u8]) {
        self.backlog.iter().for_each(|backlog| backlog.note_change(topic, name));
    }
}

/// Takes the messages for the connection of a local coordinator straight to that coordinator's subscribers.
pub(crate) struct Shortcut {
    /// The id of the connection.
    pub(crate) client: u64,
    pub(crate) deliver: Box<Deliver>,
}

/// Gets what follows [`Topic::head`]. Returns the number of receivers, or `None` if the message must take the connection.
type Deliver = dyn Fn(Topic, &[u8]) -> Option<u64> + Send + Sync;

/// The subscribers of a name. The first one is kept apart, as many channels have only one, for which a map would take
/// four times the memory.
#[derive(Default)]
struct Subscribers {
    first: Option<Subscriber>,
    /// The others, by client.
    others: BTreeMap<u64, Subscriber>,
}

impl Subscribers {
    fn iter(&self) -> impl Iterator<Item = &Subscriber> {
        self.first.iter().chain(self.others.values())
    }

    fn add(&mut self, subscriber: Subscriber) {
        if let Some(known) = self.find(subscriber.client.id) {
            *known = subscriber;
        } else if self.first.is_none() {
            self.first = Some(subscriber);
        } else {
            self.others.insert(subscriber.client.id, subscriber);
        }
    }

    fn find(&mut self, client: u64) -> Option<&mut Subscriber> {
        let first = self.first.as_mut().filter(|first| first.client.id == client);
        first.or_else(|| self.others.get_mut(&client))
    }

    fn get(&self, client: u64) -> Option<&Subscriber> {
        let first = self.first.as_ref().filter(|first| first.client.id == client);
        first.or_else(|| self.others.get(&client))
    }

    fn take(&mut self, client: u64) -> Option<Subscriber> {
        self.first
            .take_if(|first| first.client.id == client)
            .or_else(|| self.others.remove(&client))
    }

    /// Removes a subscriber. Returns whether there are others.
    fn remove(&mut self, client: u64) -> bool {
        self.take(client);
        self.first.is_some() || !self.others.is_empty()
    }

    /// Sends a message to all. `body` is what follows [`Topic::head`]. Returns the number of receivers.
    #[inline(always)]
    fn send(&self, topic: Topic, body: &[u8]) -> u64 {
        // A coordinator tells of clients that have left a moment later.
        let mut left = 0;
        let count =
            self.push_each(|subscriber @ Subscriber { client, shortcut, audience, .. }| {
                match shortcut.as_ref().and_then(|it| (it.deliver)(topic, body)) {
                    Some(receivers) => left += audience.saturating_sub(receivers),
                    None => subscriber.push(topic.head(client.proto()), body),
                }
            });
        count - left
    }

    /// Calls `push` for each client. Returns the number of receivers.
    #[inline(always)]
    fn push_each(&self, mut push: impl FnMut(&Subscriber)) -> u64 {
        let mut send = |subscriber: &Subscriber| {
            push(subscriber);
            subscriber.audience
        };
        let first = self.first.as_ref().map_or(0, &mut send);
        if self.others.is_empty() {
            return first;
        }
        // Each push takes a lock, which waits for the cache misses before it. So they are started early.
        let ahead = |count| self.others.values().skip(count).map(|other| &other.client);
        let (mut near, mut far) = (ahead(AHEAD), ahead(2 * AHEAD));
        self.others.values().fold(first, |count, subscriber| {
            far.next().inspect(|client| client.prefetch());
            near.next().inspect(|client| client.prefetch_pushed());
            count + send(subscriber)
        })
    }
}

type ByName = HashMap<Vec<u8>, Subscribers>;

/// Returns the subscribers of a name. Many applications have only a few channels, and hashing the name would take a
/// tenth of the instructions of a PUBLISH.
#[inline(always)]
fn find<'a>(all: &'a ByName, name: &[u8]) -> Option<&'a Subscribers> {
    if all.capacity() > FEW_NAMES {
        return all.get(name);
    }
    all.iter().find_map(|(other, subscribers)| short::equal(other, name).then_some(subscribers))
}

/// The subscriptions of all clients of a server.
pub(crate) struct Channels {
    table: Mutex<Table>,
    /// Whether nodes publish the messages.
    has_nodes: bool,
    /// What these nodes have to be told.
    pub(crate) outbox: Outbox,
    /// The number of subscriptions that have begun.
    begun: AtomicU64,
    /// At a standby: the backlogs of its primary, by id.
    inherited: Mutex<HashMap<u64, Inherited>>,
    /// Until when coordinators may come back for their backlogs after a takeover, or 0.
    awaited_until_ms: AtomicU64,
}

/// What the lock of [`Channels`] protects.
#[derive(Default)]
struct Table {
    /// By topic.
    subscribers: [ByName; 3],
    encoder: Encoder,
    shortcut: Option<Arc<Shortcut>>,
    backlogs: Vec<Arc<Backlog>>,
    /// The rounds of the last stream to a standby, and the ids of the backlogs that streams have carried.
    rounds: Option<Arc<Rounds>>,
    noted: BTreeSet<u64>,
}

impl Table {
    fn backlog_of(&self, client: &Client) -> Option<&Arc<Backlog>> {
        self.backlogs.iter().find(|backlog| backlog.state.lock().client.id == client.id)
    }

    /// Sends a message to the subscribers of exactly this channel. Returns their number.
    #[inline(always)]
    fn publish(&mut self, topic: Topic, message: &Publication<'_>) -> u64 {
        let Some(to) = find(&self.subscribers[topic as usize], message.channel) else { return 0 };
        match message.encoded {
            Some(body) => to.send(topic, body),
            None => self.encoder.send(to, topic, [message.channel, message.text]),
        }
    }
}

/// Encodes messages once for all their subscribers, in buffers that are reused: for RESP2 or both, and for RESP3.
#[derive(Default)]
struct Encoder([BytesMut; 2]);

impl Encoder {
    /// Sends a message with these elements after its head. Returns the number of receivers.
    #[inline]
    fn send<const N: usize>(&mut self, to: &Subscribers, topic: Topic, parts: [&[u8]; N]) -> u64 {
        let [body, _] = &mut self.0;
        parts.into_iter().for_each(|part| put_bulk(body, part));
        let count = to.send(topic, body);
        self.clear();
        count
    }

    /// Sends several messages with one push for each subscriber. Returns the number of receivers.
    fn send_all(
        &mut self,
        &Receivers { topic, name, to }: &Receivers<'_>,
        bodies: &[&[u8]],
    ) -> u64 {
        if to.iter().any(|it| it.shortcut.is_some()) {
            let mut pattern = BytesMut::new();
            if topic == Topic::Pattern {
                put_bulk(&mut pattern, name);
            }
            return bodies.iter().fold(0, |_, body| to.send(topic, &[&pattern[..], body].concat()));
        }
        let count = to.push_each(|subscriber| {
            let proto = subscriber.client.proto();
            let messages = &mut self.0[usize::from(proto == Proto::Resp3)];
            if messages.is_empty() {
                for body in bodies {
                    messages.extend_from_slice(topic.head(proto));
                    if topic == Topic::Pattern {
                        put_bulk(messages, name);
                    }
                    messages.extend_from_slice(body);
                }
            }
            subscriber.push(&[], messages);
        });
        self.clear();
        count
    }

    fn clear(&mut self) {
        for buffer in &mut self.0 {
            buffer.clear();
            if buffer.capacity() > BUFFER_KEPT {
                *buffer = BytesMut::new();
            }
        }
    }
}

/// The subscribers of a channel, or of a pattern that matches it.
struct Receivers<'a> {
    topic: Topic,
    name: &'a [u8],
    to: &'a Subscribers,
}

impl Channels {
    /// Creates the subscriptions of a server. `has_nodes` says whether nodes publish the messages.
    pub(crate) fn new(has_nodes: bool) -> Self {
        Channels {
            table: Mutex::default(),
            has_nodes,
            outbox: Outbox::default(),
            begun: AtomicU64::new(0),
            inherited: Mutex::default(),
            awaited_until_ms: AtomicU64::new(0),
        }
    }

    /// Records that the nodes may have to know of another number of subscribers.
    fn note_change(&self, topic: Topic, name: &[u8]) {
        if self.has_nodes {
            self.outbox.note_change((topic, name.to_vec()));
        }
    }

    fn of(&self, topic: Topic) -> MappedMutexGuard<'_, ByName> {
        MutexGuard::map(self.table.lock(), |table| &mut table.subscribers[topic as usize])
    }

    /// Sets the shortcut for the further subscriptions of its connection.
    pub(crate) fn set_shortcut(&self, shortcut: Shortcut) {
        self.table.lock().shortcut = Some(Arc::new(shortcut));
    }

    /// Adds a subscription, which the client must not have yet, unless it is about to end.
    pub(crate) fn add(&self, topic: Topic, name: &[u8], client: &Arc<Client>) {
        let mut table = self.table.lock();
        let subscriber = Subscriber {
            client: client.clone(),
            audience: 1,
            number: self.begun.fetch_add(1, Relaxed) + 1,
            shortcut: table.shortcut.clone().filter(|it| it.client == client.id),
            backlog: table.backlog_of(client).cloned(),
        };
        subscriber.note_change(topic, name);
        table.subscribers[topic as usize].entry(name.to_vec()).or_default().add(subscriber);
        drop(table);
        self.note_change(topic, name);
    }

    /// Ends a subscription at the client's request. On a coordinator, the client does not count any more, but gets
    /// messages until the nodes have confirmed the end: then [`Channels::dismiss`] must be called.
    pub(crate) fn end(&self, topic: Topic, name: &[u8], client: u64) {
        if !self.has_nodes {
            return self.remove(topic, name, client);
        }
        self.set_audience(topic, name, client, 0);
        self.note_change(topic, name);
    }

    /// Removes a client from those of these subscriptions that it has ended.
    pub(crate) fn dismiss(&self, subscriptions: &[Subscription], client: u64) {
        for (topic, name) in subscriptions {
            let mut all = self.of(*topic);
            if let Some(subscribers) = all.get_mut(name)
                && subscribers.find(client).is_some_and(|subscriber| subscriber.audience == 0)
                && !subscribers.remove(client)
            {
                all.remove(name);
            }
        }
    }

    /// Removes a subscription at once.
    pub(crate) fn remove(&self, topic: Topic, name: &[u8], client: u64) {
        let mut all = self.of(topic);
        let Some(subscribers) = all.get_mut(name) else { return };
        subscribers.get(client).inspect(|subscriber| subscriber.note_change(topic, name));
        if !subscribers.remove(client) {
            all.remove(name);
        }
        drop(all);
        self.note_change(topic, name);
    }

    /// Sets the number of clients for which a coordinator has subscribed.
    pub(crate) fn set_audience(&self, topic: Topic, name: &[u8], client: u64, audience: u64) {
        let mut all = self.of(topic);
        if let Some(subscriber) = all.get_mut(name).and_then(|all| all.find(client)) {
            subscriber.audience = audience;
            subscriber.note_change(topic, name);
        }
    }

    /// Publishes a message to the subscribers of a channel and of matching patterns. Returns their number.
    pub(crate) fn publish(
        &self,
        message: &Publication<'_>,
        matches: impl Fn(&[u8], &[u8]) -> bool,
    ) -> u64 {
        let table = &mut *self.table.lock();
        let mut count = table.publish(Topic::Channel, message);
        let &Publication { channel, text, .. } = message;
        for (pattern, subscribers) in &table.subscribers[Topic::Pattern as usize] {
            if matches(pattern, channel) {
                count += table.encoder.send(subscribers, Topic::Pattern, [pattern, channel, text]);
            }
        }
        count
    }

    /// Sends each subscriber of a channel, or of a matching pattern, its own message from this server.
    pub(crate) fn announce(&self, channel: &[u8], text: &dyn Fn(&Client) -> String) {
        let table = self.table.lock();
        let exact = find(&table.subscribers[Topic::Channel as usize], channel).map(|to| (None, to));
        let patterns = table.subscribers[Topic::Pattern as usize].iter();
        let matching = patterns.filter(|(pattern, _)| crate::glob::matches(pattern, channel));
        for (pattern, to) in exact.into_iter().chain(matching.map(|(it, to)| (Some(&it[..]), to))) {
            to.push_each(|Subscriber { client, .. }| {
                let (mut body, text) = (BytesMut::new(), text(client));
                pattern
                    .into_iter()
                    .chain([channel, text.as_bytes()])
                    .for_each(|it| put_bulk(&mut body, it));
                let topic = pattern.map_or(Topic::Channel, |_| Topic::Pattern);
                client.push(topic.head(client.proto()), &body);
            });
        }
    }

    /// Publishes a message to the subscribers of a shard channel. Returns their number.
    pub(crate) fn publish_to_shard(&self, message: &Publication<'_>) -> u64 {
        self.table.lock().publish(Topic::Shard, message)
    }

    /// Publishes several messages to one channel, of [`Topic::Channel`] or [`Topic::Shard`]. Each body is the channel and
    /// the text, as bulk strings. Returns the number of receivers of each message.
    pub(crate) fn publish_all(
        &self,
        (topic, channel): (Topic, &[u8]),
        bodies: &[&[u8]],
        matches: impl Fn(&[u8], &[u8]) -> bool,
    ) -> u64 {
        let Table { subscribers, encoder, .. } = &mut *self.table.lock();
        let exact = find(&subscribers[topic as usize], channel).map(|to| Receivers {
            topic,
            name: channel,
            to,
        });
        let by_pattern: Vec<_> = subscribers[Topic::Pattern as usize]
            .iter()
            .take_while(|_| topic != Topic::Shard)
            .filter(|(pattern, _)| matches(pattern, channel))
            .map(|(name, to)| Receivers { topic: Topic::Pattern, name, to })
            .collect();
        let all = || exact.iter().chain(&by_pattern);
        // A client may have several of these subscriptions, and must get each message for all of them before the next.
        let together = if all().count() > 1 { 1 } else { usize::MAX };
        let mut count = 0;
        for bodies in bodies.chunks(together) {
            count = all().map(|receivers| encoder.send_all(receivers, bodies)).sum();
        }
        count
    }

    /// Passes on a node's message to the subscribers of exactly this name. `body` is what follows [`Topic::head`].
    /// Returns their number.
    pub(crate) fn forward(&self, topic: Topic, name: &[u8], body: &[u8]) -> u64 {
        find(&self.of(topic), name).map_or(0, |subscribers| subscribers.send(topic, body))
    }

    /// Returns the number of subscriptions that have begun so far.
    #[inline]
    pub(crate) fn begun(&self) -> u64 {
        self.begun.load(Relaxed)
    }

    /// Passes on a message like [`Channels::forward`], but only to the first `begun` subscriptions: the message may be
    /// older than the others.
    pub(crate) fn forward_late(&self, topic: Topic, name: &[u8], body: &[u8], begun: u64) -> u64 {
        let all = self.of(topic);
        let subscribers = find(&all, name).into_iter().flat_map(Subscribers::iter);
        let earlier = subscribers.filter(|subscriber| subscriber.number <= begun);
        earlier.map(|it| it.push(topic.head(it.client.proto()), body)).count() as u64
    }

    /// Returns what publishing to a channel or shard channel would return.
    pub(crate) fn receivers(
        &self,
        topic: Topic,
        channel: &[u8],
        matches: impl Fn(&[u8], &[u8]) -> bool,
    ) -> u64 {
        let exact = self.count(topic, channel);
        let patterns = self.of(Topic::Pattern);
        let matching = patterns
            .iter()
            .filter(|(pattern, _)| topic != Topic::Shard && matches(pattern, channel));
        exact
            + matching
                .flat_map(|(_, subscribers)| subscribers.iter())
                .map(|one| one.audience)
                .sum::<u64>()
    }

    /// Returns the number of subscribers.
    pub(crate) fn count(&self, topic: Topic, name: &[u8]) -> u64 {
        let all = self.of(topic);
        all.get(name).map_or(0, |subscribers| subscribers.iter().map(|one| one.audience).sum())
    }

    /// Returns the number of channels or patterns with subscribers.
    pub(crate) fn len(&self, topic: Topic) -> usize {
        self.of(topic).len()
    }

    /// Returns the names with subscribers.
    pub(crate) fn names(&self, topic: Topic) -> Vec<Vec<u8>> {
        let all = self.of(topic);
        let heard = all.iter().filter(|(_, clients)| clients.iter().any(|one| one.audience > 0));
        heard.map(|(name, _)| name.clone()).collect()
    }

    /// Disconnects the subscribers of a name, because messages may have been lost. Returns their number.
    pub(crate) fn close(&self, topic: Topic, name: &[u8]) -> usize {
        let all = self.of(topic);
        let subscribers = all.get(name).into_iter().flat_map(Subscribers::iter);
        subscribers.map(|subscriber| subscriber.client.kill()).count()
    }

    /// Disconnects the clients that have a subscription for which a condition holds.
    pub(super) fn close_if(&self, holds: impl Fn(&Client, Topic, &[u8]) -> bool) {
        for topic in Topic::ALL {
            for (name, subscribers) in self.of(topic).iter() {
                let clients = subscribers.iter().map(|subscriber| &subscriber.client);
                clients
                    .filter(|client| holds(client, topic, name))
                    .for_each(|client| client.kill());
            }
        }
    }

    /// Marks the subscribers of a channel or pattern whose node has no room for a connection.
    pub(crate) fn note_surplus(&self, topic: Topic, name: &[u8]) {
        let all = self.of(topic);
        let subscribers = all.get(name).into_iter().flat_map(Subscribers::iter);
        subscribers.for_each(|subscriber| subscriber.client.connection_state.note_surplus());
    }

    /// Disconnects all subscribers, because messages may have been lost. Returns their number.
    pub(crate) fn close_all(&self) -> usize {
        let mut closed = 0;
        for topic in Topic::ALL {
            let all = self.of(topic);
            let clients = all.values().flat_map(Subscribers::iter).map(|one| &one.client);
            closed +=
                clients.filter(|client| !client.is_killed()).map(|client| client.kill()).count();
        }
        closed
    }

    /// Disconnects the clients of a node that have subscribed to shard channels which it does not serve any more:
    /// messages are published elsewhere now. Coordinators are spared, because they follow the slot table by themselves.
    /// Returns the number of clients.
    pub(crate) fn close_unserved(&self, is_served: impl Fn(&[u8]) -> bool) -> usize {
        let mut closed = 0;
        for (name, subscribers) in self.of(Topic::Shard).iter() {
            let clients = subscribers.iter().map(|one| &one.client);
            let mut clients = clients
                .filter(|client| !client.connection_state.is_coordinator() && !client.is_killed())
                .peekable();
            // Most channels have only coordinators, so this is checked before the slot is calculated.
            if clients.peek().is_some() && !is_served(name) {
                closed += clients.map(|client| client.kill()).count();
            }
        }
        closed
    }
}

/// The subscriptions of a connection.
#[derive(Default)]
pub(crate) struct Subscriptions {
    names: [BTreeSet<Vec<u8>>; 3],
    /// Memory of the names, in bytes.
    bytes: usize,
}

impl Subscriptions {
    /// Returns the names of one kind.
    pub(crate) fn names(&self, topic: Topic) -> &BTreeSet<Vec<u8>> {
        &self.names[topic as usize]
    }

    /// Returns its memory, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.bytes
    }

    /// Adds a subscription. Returns false if it already exists.
    pub(crate) fn add(&mut self, topic: Topic, name: &[u8]) -> bool {
        let is_new = self.names[topic as usize].insert(name.to_vec());
        self.bytes += if is_new { name.len() + NAME_MEMORY } else { 0 };
        is_new
    }

    /// Removes a subscription. Returns whether it existed.
    pub(crate) fn remove(&mut self, topic: Topic, name: &[u8]) -> bool {
        let was_there = self.names[topic as usize].remove(name);
        self.bytes -= if was_there { name.len() + NAME_MEMORY } else { 0 };
        was_there
    }

    /// Returns the count in replies: of channels and patterns together, or of shard channels.
    pub(crate) fn count(&self, topic: Topic) -> usize {
        let len = |topic: Topic| self.names(topic).len();
        if topic == Topic::Shard { len(topic) } else { len(Topic::Channel) + len(Topic::Pattern) }
    }

    /// Returns whether there are no subscriptions.
    pub(crate) fn is_empty(&self) -> bool {
        self.names.iter().all(BTreeSet::is_empty)
    }
}

#[cfg(test)]
mod tests;
