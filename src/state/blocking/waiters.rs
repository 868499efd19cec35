//! Clients that are blocked on keys: those of this server, and those of coordinators.

mod queues;

pub(crate) use queues::Position;

use super::delegated::Delegated;
use crate::collections::Kind;
use crate::resp::Proto;
use crate::state::{Awaited, BlockingRequest, Client, Ticket};
use crate::store::Store;
use queues::{Offer, Queues, Turn};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// How long an element that was offered to a coordinator's client is not offered to others.
const PATIENCE: Duration = Duration::from_millis(100);
/// The number of clients that an element is offered to doubles each time nobody takes it, up to this many times.
const DOUBLINGS_MAX: u32 = 20;

/// A client that is blocked on a key.
#[derive(Clone)]
pub(crate) enum Waiter {
    /// A client of this server, and the number of the key in its request.
    Request(Arc<Request>, u32),
    /// A client of a coordinator. The coordinator is notified when the key exists, and then requests it.
    Notice(Notice),
    /// Stands for all clients of coordinators with the same database and need. [`Waiters::offer`] selects among them.
    Notices,
}

/// A coordinator's request to be notified of a key.
#[derive(Clone)]
pub(crate) struct Notice {
    /// The coordinator's connection.
    pub(crate) client: Arc<Client>,
    /// The coordinator's number for the request.
    pub(crate) number: u64,
}

impl Notice {
    /// Notifies the coordinator that the key exists.
    pub(crate) fn notify(&self) {
        let mut digits = itoa::Buffer::new();
        self.client.push(&[b"+READY ", digits.format(self.number).as_bytes()].concat(), b"\r\n");
    }
}

/// A request that is blocked on keys.
pub(crate) struct Request {
    /// Its client.
    pub(crate) client: Arc<Client>,
    /// Its ticket.
    pub(crate) ticket: Arc<Ticket>,
    /// The id of its command.
    pub(crate) command: u16,
    /// Its arguments.
    pub(crate) request: BlockingRequest,
    /// The protocol version of its reply.
    pub(crate) proto: Proto,
    /// The client's number in the store if the keys that the request reads are tracked.
    pub(crate) reader: Option<u32>,
}

/// What a client waits for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Need {
    /// Elements of a value of this type.
    Elements(Kind),
    /// A notice for a coordinator.
    Notice(Awaited),
    /// News of a stream for the consumer group of this name, even that the stream no longer exists.
    Group(Arc<[u8]>),
}

impl Offer {
    /// Adapts the offer to the number of `elements` of its key. Returns how many of the `waiting` clients to notify.
    /// `is_late` says that those notified before have had their time.
    fn renew(&mut self, elements: usize, waiting: usize, is_late: bool) -> usize {
        if elements < self.open || elements == 0 {
            // The client that popped an element was most likely notified of it.
            (self.open, self.misses) = (elements, 0);
        }
        let mut count = elements - self.open;
        if is_late && self.open > 0 {
            // A frozen coordinator may have many clients in front of the others.
            count = elements.saturating_mul(1 << self.misses);
            (self.open, self.misses) = (0, (self.misses + 1).min(DOUBLINGS_MAX));
        }
        let count = count.min(waiting);
        self.open = elements.min(self.open + count);
        count
    }
}

/// The waiters of each key. No operation takes longer because many wait for the same key, except those about all.
#[derive(Default)]
pub(crate) struct Waiters {
    /// The number of keys in `queues`.
    keys: AtomicUsize,
    queues: Mutex<Queues>,
    pub(crate) delegated: Delegated,
    /// At a coordinator: notified when blocked clients may have lost a permission.
    pub(crate) users_changed: Notify,
}

impl Waiters {
    /// Returns whether there are no waiters. In that case, writes check nothing else.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.keys_len() == 0
    }

    /// Adds a waiter for a key, after the others, unless it is a notice that is requested again. The caller must hold
    /// the lock of the key's shard, so that no write is missed.
    pub(crate) fn add(&self, key: &[u8], db: u8, need: Need, waiter: Waiter) -> Position {
        self.add_aged((key, db, need), waiter, None)
    }

    /// Does the same for a client that may have waited for `age_us` already. It goes before those that came later.
    pub(crate) fn add_aged(
        &self,
        interest: (&[u8], u8, Need),
        waiter: Waiter,
        age_us: Option<u64>,
    ) -> Position {
        let mut turn = Turn::After { age_us: age_us.unwrap_or(0) };
        if let Waiter::Notice(notice) = &waiter
            && !notice.client.note_notice(notice.number)
        {
            // A number stands for one notice.
            self.remove_notice(notice.client.id, notice.number);
            if age_us.is_none() {
                turn = Turn::Again { number: notice.number };
            }
        }
        self.change(|queues| queues.add(interest, waiter, turn))
    }

    /// Returns the first waiter of a key, or the first one behind a position. Those with the same database and need follow
    /// each other, in order of arrival.
    pub(crate) fn next(&self, key: &[u8], last: Option<&Position>) -> Option<(Position, Waiter)> {
        self.queues().next(key, last)
    }

    /// Returns whether a key has waiters.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.queues().by_key.contains_key(key)
    }

    /// Returns all keys with waiters.
    pub(crate) fn keys(&self) -> Vec<Vec<u8>> {
        self.queues().by_key.keys().cloned().collect()
    }

    /// Returns the number of keys with waiters.
    #[inline]
    pub(crate) fn keys_len(&self) -> usize {
        self.keys.load(Relaxed)
    }

    /// Makes all requests retry, and the consumers at coordinators, as any key may have been lost.
    pub(crate) fn call(&self) {
        let is_of_group =
            |position: &&Position| matches!(position.need(), Need::Notice(Awaited::Group(_)));
        let removed: Vec<_> = self.change(|queues| {
            for waiter in queues.waiters.values() {
                if let Waiter::Request(request, _) = waiter {
                    request.ticket.call();
                }
            }
            let groups: Vec<_> = queues.notices.values().filter(is_of_group).cloned().collect();
            groups.iter().filter_map(|position| queues.remove(position)).collect()
        });
        for waiter in removed {
            if let Waiter::Notice(notice) = waiter {
                notice.notify();
            }
        }
    }

    /// Offers the elements of a key to coordinators whose clients have the same database and need as this position: each
    /// element to one client, in order of arrival. An element that was offered before is not offered again, unless
    /// nobody has taken it (see [`Waiters::offer_again`]). With `usize::MAX` elements, all clients are notified. The caller
    /// must hold the lock of the key's shard.
    pub(crate) fn offer(&self, position: &Position, elements: usize) {
        self.notify(position, elements, false);
    }

    fn notify(&self, position: &Position, elements: usize, is_late: bool) {
        let is_popped =
            matches!(position.need(), Need::Notice(Awaited::Elements(_) | Awaited::Group(_)));
        let notices = self.change(|queues| {
            let (notices, exists) = queues.take_notices(position, |offer, waiting| {
                let count = offer.renew(elements, waiting, is_late);
                offer.has_all = is_popped && elements > 0 && offer.open == elements;
                count
            });
            // Without a queue, there is nobody to offer the elements to later.
            if elements > 0
                && exists
                && let Some(key) = queues.by_key.get_mut(position.key())
                && !std::mem::replace(&mut key.is_offered, true)
            {
                queues.offered.push_back((Instant::now() + PATIENCE, position.key().to_vec()));
            }
            notices
        });
        notices.iter().for_each(Notice::notify);
    }

    /// Returns whether clients of coordinators were notified of all `elements` of a key, and are about to pop them. The
    /// caller must hold the lock of the key's shard.
    pub(crate) fn is_promised(&self, key: &[u8], db: u8, kind: Kind, elements: usize) -> bool {
        self.open_offers(key, db, kind).is_some_and(|open| open >= elements)
    }

    /// Returns of how many elements of a key such clients were notified.
    pub(crate) fn promised(&self, key: &[u8], db: u8, kind: Kind) -> usize {
        self.open_offers(key, db, kind).unwrap_or(0)
    }

    fn open_offers(&self, key: &[u8], db: u8, kind: Kind) -> Option<usize> {
        let queues = self.queues();
        let key = queues.by_key.get(key)?;
        let at = key.find(db, &Need::Notice(Awaited::Elements(kind))).ok()?;
        Some(key.queues[at].offer.open)
    }

    /// Returns whether coordinators wait for notifications about a key.
    pub(crate) fn has_notices(&self, key: &[u8]) -> bool {
        let mut last = None;
        while let Some((position, _)) = self.next(key, last.as_ref()) {
            if matches!(position.need(), Need::Notice(_)) {
                return true;
            }
            last = Some(position.behind_same_interest());
        }
        false
    }

    /// Returns whether all `elements` of a key are for clients of coordinators that were notified, or have waited longer
    /// than the request at a position. The caller must hold the lock of the key's shard.
    pub(crate) fn is_behind_notices(&self, position: &Position, elements: usize) -> bool {
        let awaited = match position.need() {
            Need::Elements(kind) => Awaited::Elements(*kind),
            Need::Group(name) => Awaited::Group(name.clone()),
            Need::Notice(_) => return false,
        };
        self.queues().ahead(position, &Need::Notice(awaited), elements) >= elements
    }

    /// Offers elements to other clients that were offered a while before `time` and are still there: a coordinator may
    /// be frozen or gone.
    pub(crate) fn offer_again(&self, store: &Store, now: u64, time: Instant) {
        let mut due = Vec::new();
        let mut queues = self.queues();
        while let Some((_, key)) = queues.offered.pop_front_if(|(end, _)| *end <= time) {
            if let Some(of_key) = queues.by_key.get_mut(&key) {
                of_key.is_offered = false;
                due.push(key);
            }
        }
        drop(queues);
        for key in due {
            self.offer_all(store, now, &key, true);
        }
    }

    /// Offers a key whose fill lease has ended. Returns whether that has to be repeated: a request that is told to retry
    /// may end before it does.
    pub(crate) fn offer_fill(&self, store: &Store, now: u64, db: u8, key: &[u8]) -> bool {
        let mut keyspace = store.lock_keys(db, now, std::iter::once(key));
        let awaited = Awaited::Elements(Kind::String);
        let (clients, mut called, mut last) = (awaited.clients(&mut keyspace, key), 0, None);
        while let Some((position, waiter)) = self.next(key, last.as_ref()) {
            last = Some(position.behind_same_interest());
            match (position.need(), waiter) {
                _ if position.db() != db => {}
                (Need::Notice(its), _) if *its == awaited => self.offer(&position, clients),
                (Need::Elements(Kind::String), Waiter::Request(request, _)) if called < clients => {
                    request.ticket.call();
                    called += 1;
                    last = Some(position.clone());
                }
                _ => {}
            }
        }
        called > 0
    }

    /// Removes a coordinator's notice. If the client was already notified, offers the element to the next one.
    pub(crate) fn forgo(&self, store: &Store, now: u64, key: &[u8], (client, number): (u64, u64)) {
        if self.remove_notice(client, number) {
            return;
        }
        if let Some(key) = self.queues().by_key.get_mut(key) {
            for offer in key.queues.iter_mut().map(|queue| &mut queue.offer) {
                (offer.open, offer.misses) = (offer.open.saturating_sub(1), 0);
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
    pub(crate) fn remove(&self, position: &Position) {
        self.change(|queues| queues.remove(position));
    }

    /// Removes a coordinator's notice. Returns whether it was still there.
    fn remove_notice(&self, client: u64, number: u64) -> bool {
        self.change(|queues| {
            let position = queues.notices.get(&(client, number)).cloned();
            position.and_then(|position| queues.remove(&position)).is_some()
        })
    }

    /// Removes all notices of a closed connection.
    pub(crate) fn remove_client(&self, client: u64) {
        self.change(|queues| {
            let its = queues.notices.range((client, 0)..=(client, u64::MAX));
            let its: Vec<Position> = its.map(|(_, position)| position.clone()).collect();
            its.iter().for_each(|position| drop(queues.remove(position)));
        });
    }

    /// Makes a change that may add or remove keys.
    fn change<T>(&self, change: impl FnOnce(&mut Queues) -> T) -> T {
        let mut queues = self.queues();
        let result = change(&mut queues);
        self.keys.store(queues.by_key.len(), Relaxed);
        result
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
