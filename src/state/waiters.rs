//! Clients that are blocked on keys: those of this server, and those of coordinators.

use super::{Awaited, BlockingRequest, Client, Ticket};
use crate::collections::Kind;
use crate::resp::Proto;
use crate::store::Store;
use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long an element that was offered to a coordinator's client is not offered to others.
const PATIENCE: Duration = Duration::from_millis(100);
/// The number of clients that an element is offered to doubles each time nobody takes it, up to this many times.
const DOUBLINGS_MAX: u32 = 20;

/// The lowest [`Position::order`] of a client that has not had a turn.
const NEWCOMER: u64 = 1 << 63;
/// The [`Position::order`] of [`Waiter::Notified`].
const LAST: u64 = u64::MAX - 1;

/// A client that is blocked on a key.
#[derive(Clone)]
pub enum Waiter {
    /// A client of this server, and the number of the key in its request.
    Request(Arc<Request>, u32),
    /// A client of a coordinator. The coordinator is notified when the key exists, and then requests it.
    Notice(Notice),
    /// Stands for clients of coordinators that were notified of all elements of the key, until these are popped. It keeps
    /// their offer in place, so that clients that come later leave the elements to them ([`Waiters::is_promised`]).
    Notified,
}

/// A coordinator's request to be notified of a key.
#[derive(Clone)]
pub struct Notice {
    /// The coordinator's connection.
    pub client: Arc<Client>,
    /// The coordinator's number for the request.
    pub number: u64,
}

impl Notice {
    /// Notifies the coordinator that the key exists.
    pub fn notify(&self) {
        self.client.push(b"+READY ", format!("{}\r\n", self.number).as_bytes());
    }
}

/// A request that is blocked on keys.
pub struct Request {
    /// Its client.
    pub client: Arc<Client>,
    /// Its ticket.
    pub ticket: Arc<Ticket>,
    /// The id of its command.
    pub command: u16,
    /// Its arguments.
    pub request: BlockingRequest,
    /// The protocol version of its reply.
    pub proto: Proto,
    /// The client's number in the store if the keys that the request reads are tracked.
    pub reader: Option<u32>,
}

/// What a client waits for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Need {
    /// Elements of a value of this type.
    Elements(Kind),
    /// A notice for a coordinator.
    Notice(Awaited),
    /// News of a stream for the consumer group of this name, even that the stream no longer exists.
    Group(Arc<[u8]>),
}

/// What clients wait for, and where. All who wait for the same share one.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Interest {
    db: u8,
    need: Need,
    key: Box<[u8]>,
}

/// The position of a waiter in the queue of its key. If a write leaves nothing for one waiter, it leaves nothing for the
/// others with the same database and need. So these are next to each other, in order of arrival.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    interest: Arc<Interest>,
    /// [`NEWCOMER`] plus the number of its arrival. It is lower for a notice that is requested again: its client has had
    /// its turn, but somebody else has taken the element, so it goes before those that have not.
    order: u64,
}

impl Ord for Position {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_order = self.order.cmp(&other.order);
        // This saves comparing the keys of nearly all neighbours.
        match Arc::ptr_eq(&self.interest, &other.interest) {
            true => by_order,
            false => self.interest.cmp(&other.interest).then(by_order),
        }
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Position {
    /// Returns the database of the key.
    pub fn db(&self) -> u8 {
        self.interest.db
    }

    /// Returns what the client waits for.
    pub fn need(&self) -> &Need {
        &self.interest.need
    }

    fn key(&self) -> &[u8] {
        &self.interest.key
    }

    /// Returns another position with the same database and need.
    fn at(&self, order: u64) -> Self {
        Position { interest: self.interest.clone(), order }
    }

    /// Returns the position behind all waiters with the same database and need.
    pub fn behind_same_interest(&self) -> Self {
        self.at(u64::MAX)
    }

    /// Returns the positions in a queue of all waiters with the same database and need.
    fn same_interest(&self, queue: u64) -> Range<QueuePosition> {
        (queue, Some(self.at(0)))..(queue, Some(self.behind_same_interest()))
    }
}

/// Elements that coordinators were notified of.
#[derive(Default)]
struct Offer {
    /// The number of elements that are still there: for each, a client was notified that has not popped it yet.
    open: usize,
    /// How often in a row nobody has popped them.
    misses: u32,
}

/// The queue of a key. Its waiters are in [`Queues::waiters`].
struct Queue {
    number: u64,
    /// Offers by database and need. An offer exists only while there are waiters with the same ones.
    offers: BTreeMap<Arc<Interest>, Offer>,
    /// Whether the key is in [`Queues::offered`].
    is_offered: bool,
}

/// A position in the queue with this number. `None` is before all others.
type QueuePosition = (u64, Option<Position>);

#[derive(Default)]
struct Queues {
    arrivals: u64,
    by_key: HashMap<Vec<u8>, Queue>,
    /// The waiters of all keys. A map for each key would take 0.6 KB for its first waiter.
    waiters: BTreeMap<QueuePosition, Waiter>,
    /// The position of each notice, by the coordinator's connection and number.
    notices: BTreeMap<(u64, u64), Position>,
    /// Keys with open offers, and when to offer their elements to others.
    offered: VecDeque<(Instant, Vec<u8>)>,
}

impl Queues {
    /// Returns the first waiter of a queue behind a position. A range with an end would take a second search.
    fn behind(&self, start: &QueuePosition) -> Option<(&Position, &Waiter)> {
        let ((queue, position), waiter) =
            self.waiters.range((Excluded(start), Unbounded)).next()?;
        Some((position.as_ref().filter(|_| *queue == start.0)?, waiter))
    }

    fn remove(&mut self, position: &Position) -> Option<Waiter> {
        let queue = self.by_key.get_mut(position.key())?;
        let number = queue.number;
        let removed = self.waiters.remove(&(number, Some(position.clone())))?;
        if !queue.offers.is_empty()
            && self.waiters.range(position.same_interest(number)).next().is_none()
        {
            queue.offers.remove(&position.interest);
        }
        if self.behind(&(number, None)).is_none() {
            self.by_key.remove(position.key());
        }
        if let Waiter::Notice(notice) = &removed {
            self.notices.remove(&(notice.client.id, notice.number));
        }
        Some(removed)
    }
}

/// The waiters of each key. No operation takes longer because many wait for the same key, except those about all.
#[derive(Default)]
pub struct Waiters {
    count: AtomicUsize,
    queues: Mutex<Queues>,
}

impl Waiters {
    /// Returns whether there are no waiters. In that case, writes check nothing else.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count.load(Relaxed) == 0
    }

    /// Adds a waiter for a key, after the others, unless it is a notice that is requested again. The caller must hold
    /// the lock of the key's shard, so that no write is missed.
    pub fn add(&self, key: &[u8], db: u8, need: Need, waiter: Waiter) -> Position {
        let mut again = None;
        if let Waiter::Notice(notice) = &waiter {
            // A number stands for one notice.
            self.remove_notice(notice.client.id, notice.number);
            if !notice.client.note_notice(notice.number) {
                again = Some(notice.number);
            }
        }
        let mut queues = self.queues();
        queues.arrivals += 1;
        let interest = Arc::new(Interest { db, need, key: key.into() });
        // Several coordinators may use the same number, so the arrival is part of this order, too.
        let by_number = |number: u64| (number << 32 | u64::from(queues.arrivals as u32)) % NEWCOMER;
        let mut position =
            Position { interest, order: again.map_or(NEWCOMER + queues.arrivals, by_number) };
        let new = Queue { number: queues.arrivals, offers: BTreeMap::new(), is_offered: false };
        let queue = queues.by_key.entry(key.to_vec()).or_insert(new).number;
        if let Some((other, _)) = queues.behind(&(queue, Some(position.at(0))))
            && other.interest == position.interest
        {
            position.interest = other.interest.clone();
        }
        if let Waiter::Notice(notice) = &waiter {
            queues.notices.insert((notice.client.id, notice.number), position.clone());
        }
        queues.waiters.insert((queue, Some(position.clone())), waiter);
        self.count.fetch_add(1, Relaxed);
        position
    }

    /// Returns the first waiter of a key, or the first one behind a position.
    pub fn next(&self, key: &[u8], last: Option<&Position>) -> Option<(Position, Waiter)> {
        let queues = self.queues();
        let (position, waiter) = queues.behind(&(queues.by_key.get(key)?.number, last.cloned()))?;
        Some((position.clone(), waiter.clone()))
    }

    /// Returns whether a key has waiters.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.queues().by_key.contains_key(key)
    }

    /// Returns all keys with waiters.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.queues().by_key.keys().cloned().collect()
    }

    /// Returns the number of keys with waiters.
    pub fn keys_len(&self) -> usize {
        self.queues().by_key.len()
    }

    /// Makes all requests retry, and the consumers at coordinators, as any key may have been lost.
    pub fn call(&self) {
        let mut queues = self.queues();
        for waiter in queues.waiters.values() {
            if let Waiter::Request(request, _) = waiter {
                request.ticket.call();
            }
        }
        let is_of_group =
            |position: &&Position| matches!(position.need(), Need::Notice(Awaited::Group(_)));
        let groups: Vec<_> = queues.notices.values().filter(is_of_group).cloned().collect();
        let notified = groups.iter().map(|position| queues.remove(position)).collect();
        drop(queues);
        self.send_notices(notified);
    }

    /// Offers the elements of a key to coordinators whose clients have the same database and need as this position: each
    /// element to one client, in order of arrival. An element that was offered before is not offered again, unless
    /// nobody has taken it (see [`Waiters::offer_again`]). With `usize::MAX` elements, all clients are notified. The caller
    /// must hold the lock of the key's shard.
    pub fn offer(&self, position: &Position, elements: usize) {
        self.notify(position, elements, false);
    }

    fn notify(&self, position: &Position, elements: usize, is_late: bool) {
        let (key, mut locked) = (position.key(), self.queues());
        let queues = &mut *locked;
        let Some(queue) = queues.by_key.get_mut(key) else { return };
        let (number, last) = (queue.number, position.at(LAST));
        if elements == 0 {
            queue.offers.remove(&position.interest);
            return self.note_removed(queues.remove(&last).is_some());
        }
        let offer = queue.offers.entry(position.interest.clone()).or_default();
        if elements < offer.open {
            // The client that popped an element was most likely notified of it.
            *offer = Offer { open: elements, misses: 0 };
        }
        let mut count = elements - offer.open;
        if is_late && offer.open > 0 {
            // A frozen coordinator may have many clients in front of the others.
            count = elements.saturating_mul(1 << offer.misses);
            *offer = Offer { open: 0, misses: (offer.misses + 1).min(DOUBLINGS_MAX) };
        }
        let all = queues
            .waiters
            .range(position.same_interest(number))
            .filter_map(|((_, at), _)| at.clone());
        let mut positions: Vec<Position> = all.filter(|at| at.order != LAST).take(count).collect();
        offer.open = elements.min(offer.open + positions.len());
        let is_popped = matches!(position.need(), Need::Notice(Awaited::Elements(_)));
        if !is_popped || offer.open < elements {
            positions.push(last);
        } else if queues.waiters.insert((number, Some(last)), Waiter::Notified).is_none() {
            self.count.fetch_add(1, Relaxed);
        }
        let notified: Vec<_> = positions.iter().map(|position| queues.remove(position)).collect();
        // Without further waiters, there is nobody to offer the elements to later.
        if let Some(queue) = queues.by_key.get_mut(key)
            && queue.offers.contains_key(&position.interest)
            && !std::mem::replace(&mut queue.is_offered, true)
        {
            queues.offered.push_back((Instant::now() + PATIENCE, key.to_vec()));
        }
        drop(locked);
        self.send_notices(notified);
    }

    /// Returns whether clients of coordinators were notified of all `elements` of a key, and are about to pop them. The
    /// caller must hold the lock of the key's shard.
    pub fn is_promised(&self, key: &[u8], db: u8, kind: Kind, elements: usize) -> bool {
        let need = Need::Notice(Awaited::Elements(kind));
        let queues = self.queues();
        let mut offers = queues.by_key.get(key).into_iter().flat_map(|queue| &queue.offers);
        offers.any(|(of, offer)| of.db == db && of.need == need && offer.open >= elements)
    }

    /// Sends notices that were removed from their queues.
    fn send_notices(&self, removed: Vec<Option<Waiter>>) {
        for waiter in removed {
            self.note_removed(waiter.is_some());
            if let Some(Waiter::Notice(notice)) = waiter {
                notice.notify();
            }
        }
    }

    /// Offers elements to other clients that were offered a while before `time` and are still there: a coordinator may
    /// be frozen or gone.
    pub fn offer_again(&self, store: &Store, now: u64, time: Instant) {
        let mut due = Vec::new();
        let mut queues = self.queues();
        while let Some((_, key)) = queues.offered.pop_front_if(|(end, _)| *end <= time) {
            if let Some(queue) = queues.by_key.get_mut(&key) {
                queue.is_offered = false;
                due.push(key);
            }
        }
        drop(queues);
        for key in due {
            self.offer_all(store, now, &key, true);
        }
    }

    /// Removes a coordinator's notice. If the client was already notified, offers the element to the next one.
    pub fn forgo(&self, store: &Store, now: u64, key: &[u8], (client, number): (u64, u64)) {
        if self.remove_notice(client, number) {
            return;
        }
        if let Some(queue) = self.queues().by_key.get_mut(key) {
            for offer in queue.offers.values_mut() {
                *offer = Offer { open: offer.open.saturating_sub(1), misses: 0 };
            }
        }
        self.offer_all(store, now, key, false);
    }

    fn offer_all(&self, store: &Store, now: u64, key: &[u8], is_late: bool) {
        let mut last = None;
        while let Some((position, _)) = self.next(key, last.as_ref()) {
            if let Need::Notice(awaited) = position.need() {
                let mut keyspace = store.lock_keys(position.db(), now, std::iter::once(key));
                self.notify(&position, awaited.clients(&mut keyspace, key), is_late);
            }
            last = Some(position.behind_same_interest());
        }
    }

    /// Removes a waiter, if it is still there.
    pub fn remove(&self, position: &Position) {
        let removed = self.queues().remove(position);
        self.note_removed(removed.is_some());
    }

    /// Removes a coordinator's notice. Returns whether it was still there.
    fn remove_notice(&self, client: u64, number: u64) -> bool {
        let mut queues = self.queues();
        let Some(position) = queues.notices.get(&(client, number)).cloned() else {
            return false;
        };
        let is_removed = queues.remove(&position).is_some();
        self.note_removed(is_removed);
        is_removed
    }

    /// Removes all notices of a closed connection.
    pub fn remove_client(&self, client: u64) {
        let mut queues = self.queues();
        let its = queues.notices.range((client, 0)..=(client, u64::MAX));
        let its: Vec<Position> = its.map(|(_, position)| position.clone()).collect();
        for position in its {
            self.note_removed(queues.remove(&position).is_some());
        }
    }

    fn note_removed(&self, is_removed: bool) {
        self.count.fetch_sub(is_removed.into(), Relaxed);
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
