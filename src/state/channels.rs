//! Subscriptions (SUBSCRIBE and related commands), and the delivery of messages to subscribers.

use super::Client;
use super::outbox::Outbox;
use super::topic::{Publication, Subscription, Topic};
use crate::resp::put_bulk;
use crate::short;
use bytes::BytesMut;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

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
}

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

    /// Removes a subscriber. Returns whether there are others.
    fn remove(&mut self, client: u64) -> bool {
        if self.first.take_if(|first| first.client.id == client).is_none() {
            self.others.remove(&client);
        }
        self.first.is_some() || !self.others.is_empty()
    }

    /// Sends a message to all. `body` is what follows [`Topic::head`]. Returns the number of receivers.
    #[inline(always)]
    fn send(&self, topic: Topic, body: &[u8]) -> u64 {
        let send = |Subscriber { client, audience }: &Subscriber| {
            client.push(topic.head(client.proto()), body);
            *audience
        };
        let first = self.first.as_ref().map_or(0, send);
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
pub struct Channels {
    table: Mutex<Table>,
    /// Whether nodes publish the messages.
    has_nodes: bool,
    /// What these nodes have to be told.
    pub(crate) outbox: Outbox,
}

/// What the lock of [`Channels`] protects.
#[derive(Default)]
struct Table {
    /// By topic.
    subscribers: [ByName; 3],
    encoder: Encoder,
}

impl Table {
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

/// Encodes a message once for all its subscribers, in a buffer that is reused.
#[derive(Default)]
struct Encoder(BytesMut);

impl Encoder {
    /// Sends a message with these elements after its head. Returns the number of receivers.
    #[inline]
    fn send<const N: usize>(&mut self, to: &Subscribers, topic: Topic, parts: [&[u8]; N]) -> u64 {
        self.0.clear();
        parts.into_iter().for_each(|part| put_bulk(&mut self.0, part));
        let count = to.send(topic, &self.0);
        if self.0.capacity() > BUFFER_KEPT {
            self.0 = BytesMut::new();
        }
        count
    }
}

impl Channels {
    /// Creates the subscriptions of a server. `has_nodes` says whether nodes publish the messages.
    pub fn new(has_nodes: bool) -> Self {
        Channels { table: Mutex::default(), has_nodes, outbox: Outbox::default() }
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

    /// Adds a subscription, which the client must not have yet, unless it is about to end.
    pub fn add(&self, topic: Topic, name: &[u8], client: &Arc<Client>) {
        let subscriber = Subscriber { client: client.clone(), audience: 1 };
        self.of(topic).entry(name.to_vec()).or_default().add(subscriber);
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
    pub fn remove(&self, topic: Topic, name: &[u8], client: u64) {
        let mut all = self.of(topic);
        let Some(subscribers) = all.get_mut(name) else { return };
        if !subscribers.remove(client) {
            all.remove(name);
        }
        drop(all);
        self.note_change(topic, name);
    }

    /// Sets the number of clients for which a coordinator has subscribed.
    pub fn set_audience(&self, topic: Topic, name: &[u8], client: u64, audience: u64) {
        let mut all = self.of(topic);
        if let Some(subscriber) = all.get_mut(name).and_then(|all| all.find(client)) {
            subscriber.audience = audience;
        }
    }

    /// Publishes a message to the subscribers of a channel and of matching patterns. Returns their number.
    pub fn publish(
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

    /// Publishes a message to the subscribers of a shard channel. Returns their number.
    pub fn publish_to_shard(&self, message: &Publication<'_>) -> u64 {
        self.table.lock().publish(Topic::Shard, message)
    }

    /// Passes on a node's message to the subscribers of exactly this name. `body` is what follows [`Topic::head`].
    /// Returns their number.
    pub fn forward(&self, topic: Topic, name: &[u8], body: &[u8]) -> u64 {
        find(&self.of(topic), name).map_or(0, |subscribers| subscribers.send(topic, body))
    }

    /// Returns the number of subscribers.
    pub fn count(&self, topic: Topic, name: &[u8]) -> u64 {
        let all = self.of(topic);
        all.get(name).map_or(0, |subscribers| subscribers.iter().map(|one| one.audience).sum())
    }

    /// Returns the number of channels or patterns with subscribers.
    pub fn len(&self, topic: Topic) -> usize {
        self.of(topic).len()
    }

    /// Returns the names with subscribers.
    pub fn names(&self, topic: Topic) -> Vec<Vec<u8>> {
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
pub struct Subscriptions {
    names: [BTreeSet<Vec<u8>>; 3],
    /// Memory of the names, in bytes.
    bytes: usize,
}

impl Subscriptions {
    /// Returns the names of one kind.
    pub fn names(&self, topic: Topic) -> &BTreeSet<Vec<u8>> {
        &self.names[topic as usize]
    }

    /// Returns its memory, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.bytes
    }

    /// Adds a subscription. Returns false if it already exists.
    pub fn add(&mut self, topic: Topic, name: &[u8]) -> bool {
        let is_new = self.names[topic as usize].insert(name.to_vec());
        self.bytes += if is_new { name.len() + NAME_MEMORY } else { 0 };
        is_new
    }

    /// Removes a subscription. Returns whether it existed.
    pub fn remove(&mut self, topic: Topic, name: &[u8]) -> bool {
        let was_there = self.names[topic as usize].remove(name);
        self.bytes -= if was_there { name.len() + NAME_MEMORY } else { 0 };
        was_there
    }

    /// Returns the count in replies: of channels and patterns together, or of shard channels.
    pub fn count(&self, topic: Topic) -> usize {
        let len = |topic: Topic| self.names(topic).len();
        if topic == Topic::Shard { len(topic) } else { len(Topic::Channel) + len(Topic::Pattern) }
    }

    /// Returns whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.names.iter().all(BTreeSet::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{Output, Proto};
    use crate::state::Clients;

    #[test]
    fn messages_reach_who_has_subscribed() {
        let (channels, clients) = (Channels::new(false), Clients::default());
        let register = || clients.register("a:1".into(), String::new(), 0);
        let (one, other) = (register(), register());
        other.note_proto(Proto::Resp3);
        channels.add(Topic::Channel, b"news", &one);
        channels.add(Topic::Pattern, b"n*", &other);
        channels.add(Topic::Shard, b"news", &other);
        channels.set_audience(Topic::Pattern, b"n*", other.id, 5);
        let starts = |pattern: &[u8], name: &[u8]| name[0] == pattern[0];
        assert_eq!(channels.publish(&Publication::new(b"news", b"hi"), starts), 6);
        assert_eq!(channels.publish(&Publication::new(b"other", b"hi"), starts), 0);
        let taken = |client: &Client| {
            let mut output = Output::default();
            client.take_pushed(&mut output);
            output.take()
        };
        assert_eq!(taken(&one), "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n");
        let message = ">4\r\n$8\r\npmessage\r\n$2\r\nn*\r\n$4\r\nnews\r\n$2\r\nhi\r\n";
        assert_eq!(taken(&other), message);
        assert_eq!(channels.publish_to_shard(&Publication::new(b"news", &[b'x'; BUFFER_KEPT])), 1);
        assert!(taken(&other).starts_with(b">3\r\n$8\r\nsmessage\r\n$4\r\nnews\r\n$65536\r\nxxx"));
        assert_eq!(channels.table.lock().encoder.0.capacity(), 0);
        channels.remove(Topic::Channel, b"news", one.id);
        assert_eq!(
            (channels.count(Topic::Channel, b"news"), channels.names(Topic::Channel)),
            (0, vec![])
        );
    }

    #[test]
    fn channels_are_found_among_few_and_among_many() {
        let channels = Channels::new(false);
        let client = Clients::default().register(String::new(), String::new(), 0);
        for last in 0..4 * FEW_NAMES as u8 {
            channels.add(Topic::Channel, &[last], &client);
            for name in 0..=last + 1 {
                assert_eq!(
                    channels.publish(&Publication::new(&[name], b"hi"), |_, _| false),
                    u64::from(name <= last)
                );
            }
        }
    }

    #[test]
    fn any_subscriber_may_leave() {
        let (channels, clients) = (Channels::new(false), Clients::default());
        let all: Vec<_> =
            (0..4).map(|_| clients.register(String::new(), String::new(), 0)).collect();
        let count = || channels.publish(&Publication::new(b"news", b"hi"), |_, _| false);
        let add = |number: usize| channels.add(Topic::Channel, b"news", &all[number]);
        let remove = |number: usize| channels.remove(Topic::Channel, b"news", all[number].id);
        (0..3).for_each(add);
        assert_eq!(count(), 3);
        [0, 2, 2, 3].into_iter().for_each(remove);
        assert_eq!(count(), 1);
        channels.set_audience(Topic::Channel, b"news", all[1].id, 7);
        add(3);
        assert_eq!((count(), channels.close(Topic::Channel, b"news")), (8, 2));
        [1, 3].into_iter().for_each(remove);
        assert_eq!((count(), channels.len(Topic::Channel)), (0, 0));
    }

    #[test]
    fn a_node_closes_the_subscribers_of_lost_channels() {
        let (channels, clients) = (Channels::new(false), Clients::default());
        let subscribe = |topic, name: &str| {
            let client = clients.register(String::new(), String::new(), 0);
            channels.add(topic, name.as_bytes(), &client);
            client
        };
        let lost = [subscribe(Topic::Shard, "lost"), subscribe(Topic::Shard, "lost too")];
        channels.add(Topic::Shard, b"lost as well", &lost[0]);
        let coordinator = subscribe(Topic::Shard, "lost");
        coordinator.connection_state.note_coordinator(true);
        let others = [
            coordinator,
            subscribe(Topic::Shard, "kept"),
            subscribe(Topic::Channel, "__keyevent@0__:expired"),
            subscribe(Topic::Pattern, "__key*"),
        ];
        assert_eq!(channels.close_unserved(|name| name == b"kept"), 2);
        assert!(lost.iter().all(|client| client.is_killed()));
        assert!(!others.iter().any(|client| client.is_killed()));
    }

    #[test]
    fn clients_of_a_coordinator_get_messages_until_the_end_is_confirmed() {
        let (channels, clients) = (Channels::new(true), Clients::default());
        let all = [(); 2].map(|()| clients.register(String::new(), String::new(), 0));
        let subscriptions = [(Topic::Channel, b"news".to_vec())];
        let publish = || channels.publish(&Publication::new(b"news", b"hi"), |_, _| false);
        let has_any = |client: &Client| {
            client.take_pushed(&mut Output::default());
            publish();
            client.has_pushed()
        };
        all.iter().for_each(|client| channels.add(Topic::Channel, b"news", client));
        for client in &all {
            channels.end(Topic::Channel, b"news", client.id);
            assert!(has_any(client));
        }
        assert_eq!((publish(), channels.names(Topic::Channel)), (0, vec![]));
        // It subscribes again before the end is confirmed.
        channels.add(Topic::Channel, b"news", &all[1]);
        all.iter().for_each(|client| channels.dismiss(&subscriptions, client.id));
        assert!(!has_any(&all[0]) && has_any(&all[1]));
        assert_eq!(publish(), 1);
        channels.remove(Topic::Channel, b"news", all[1].id);
        assert_eq!(channels.len(Topic::Channel), 0);
    }

    #[test]
    fn each_name_counts_once() {
        let mut own = Subscriptions::default();
        assert!(own.add(Topic::Channel, b"b") && own.add(Topic::Pattern, b"b"));
        assert!(!own.add(Topic::Channel, b"b") && own.add(Topic::Shard, b"a"));
        assert_eq!((own.count(Topic::Pattern), own.count(Topic::Shard)), (2, 1));
        assert!(own.remove(Topic::Channel, b"b") && !own.remove(Topic::Channel, b"b"));
        assert!(!own.is_empty());
        assert_eq!(own.memory(), 2 * (NAME_MEMORY + 1));
    }
}
