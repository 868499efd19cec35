//! The queues of blocked clients. A key has one for each database and need: if a write leaves nothing for the first
//! waiter of a queue, it leaves nothing for the others.

use super::{Need, Notice, Waiter};
use crate::stats::now_us;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

/// The lowest [`Position::order`] of a client that has not had a turn.
const NEWCOMER: u64 = 1 << 63;

/// Where a waiter goes in its queue.
#[derive(Clone, Copy)]
pub(super) enum Turn {
    /// Behind all that have waited for longer than this.
    After { age_us: u64 },
    /// Before those that have had no turn: the notice with this number is requested again.
    Again { number: u64 },
}

/// What the waiters of a queue wait for, and where.
#[derive(PartialEq, Eq, Debug)]
struct Interest {
    /// The number of the queue, which is never used again.
    queue: u64,
    db: u8,
    need: Need,
    key: Box<[u8]>,
}

/// The position of a waiter among those of its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    interest: Arc<Interest>,
    /// [`NEWCOMER`] plus the time of its arrival. It is lower for a notice that is requested again: its client has had
    /// its turn, but somebody else has taken the element, so it goes before those that have not.
    order: u64,
}

impl Position {
    /// Returns the database of the key.
    pub(crate) fn db(&self) -> u8 {
        self.interest.db
    }

    /// Returns what the client waits for.
    pub(crate) fn need(&self) -> &Need {
        &self.interest.need
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.interest.key
    }

    /// Returns the position behind all waiters with the same database and need.
    pub(crate) fn behind_same_interest(&self) -> Self {
        Position { interest: self.interest.clone(), order: u64::MAX }
    }
}

/// Elements that coordinators were notified of.
#[derive(Default)]
pub(super) struct Offer {
    /// The number of elements that are still there: for each, a client was notified that has not popped it yet.
    pub(super) open: usize,
    /// How often in a row nobody has popped them.
    pub(super) misses: u32,
    /// Whether these are all elements of the key. The queue then stays even without waiters, so that clients that come
    /// later leave the elements to those that were notified.
    pub(super) has_all: bool,
}

/// A queue. Its waiters are in [`Queues::waiters`].
pub(super) struct Queue {
    interest: Arc<Interest>,
    pub(super) len: usize,
    pub(super) offer: Offer,
}

/// The queues of a key.
pub(super) struct Key {
    /// In order of database and need.
    pub(super) queues: VecDeque<Queue>,
    /// Whether the key is in [`Queues::offered`].
    pub(super) is_offered: bool,
}

impl Key {
    /// Returns the index of a queue, or where to insert it.
    pub(super) fn find(&self, db: u8, need: &Need) -> Result<usize, usize> {
        let wanted = (db, need);
        self.queues.binary_search_by(|queue| (queue.interest.db, &queue.interest.need).cmp(&wanted))
    }
}

/// The queues of all keys.
#[derive(Default)]
pub(super) struct Queues {
    /// The time of the last arrival, in microseconds. No two arrivals have the same time.
    arrivals: u64,
    pub(super) by_key: HashMap<Vec<u8>, Key>,
    /// All waiters, by the number of their queue and their order. A map for each queue would take 0.5 KB for its first
    /// waiter.
    pub(super) waiters: BTreeMap<(u64, u64), Waiter>,
    /// The position of each notice, by the coordinator's connection and number.
    pub(super) notices: BTreeMap<(u64, u64), Position>,
    /// Keys with open offers, and when to offer their elements to others.
    pub(super) offered: VecDeque<(Instant, Vec<u8>)>,
}

impl Queues {
    pub(super) fn add(
        &mut self,
        (key, db, need): (&[u8], u8, Need),
        waiter: Waiter,
        turn: Turn,
    ) -> Position {
        self.arrivals = (self.arrivals + 1).max(now_us());
        let arrival = self.arrivals;
        // Several coordinators may use the same number, so the arrival is part of this order, too.
        let by_number = |number: u64| (number << 32 | u64::from(arrival as u32)) % NEWCOMER;
        let mut order = match turn {
            Turn::After { age_us } => NEWCOMER + arrival.saturating_sub(age_us),
            Turn::Again { number } => by_number(number),
        };
        let new = || Key { queues: VecDeque::with_capacity(1), is_offered: false };
        let of_key = self.by_key.entry(key.to_vec()).or_insert_with(new);
        let at = of_key.find(db, &need).unwrap_or_else(|at| {
            let interest = Arc::new(Interest { queue: arrival, db, need, key: key.into() });
            of_key.queues.insert(at, Queue { interest, len: 0, offer: Offer::default() });
            at
        });
        let queue = &mut of_key.queues[at];
        queue.len += 1;
        while self.waiters.contains_key(&(queue.interest.queue, order)) {
            order += 1;
        }
        let position = Position { interest: queue.interest.clone(), order };
        if let Waiter::Notice(notice) = &waiter {
            self.notices.insert((notice.client.id, notice.number), position.clone());
        }
        self.waiters.insert((position.interest.queue, order), waiter);
        position
    }

    /// Returns the first waiter of a key, or the first one behind a position. A queue of notices is returned as a whole.
    pub(super) fn next(&self, key: &[u8], last: Option<&Position>) -> Option<(Position, Waiter)> {
        let of_key = self.by_key.get(key)?;
        let (first, mut from) = match last.map(|last| (of_key.find(last.db(), last.need()), last)) {
            None => (0, 0),
            Some((Ok(at), last)) => {
                last.order.checked_add(1).map_or((at + 1, 0), |from| (at, from))
            }
            Some((Err(at), _)) => (at, 0),
        };
        of_key.queues.range(first..).find_map(|Queue { interest, .. }| {
            let position = |order| Position { interest: interest.clone(), order };
            let start = (interest.queue, std::mem::take(&mut from));
            if matches!(interest.need, Need::Notice(_)) {
                return Some((position(u64::MAX), Waiter::Notices));
            }
            // A range with an end would take a second search.
            let (&(queue, order), waiter) = self.waiters.range(start..).next()?;
            (queue == interest.queue).then(|| (position(order), waiter.clone()))
        })
    }

    /// Counts the open offers for another need, and up to `most` of its waiters that go before a position.
    pub(super) fn ahead(&self, position: &Position, need: &Need, most: usize) -> usize {
        let Some(of_key) = self.by_key.get(position.key()) else { return 0 };
        let Ok(at) = of_key.find(position.db(), need) else { return 0 };
        let Queue { interest, offer, .. } = &of_key.queues[at];
        let earlier = self.waiters.range((interest.queue, 0)..(interest.queue, position.order));
        offer.open + earlier.take(most).count()
    }

    /// Removes a waiter, if it is still there.
    pub(super) fn remove(&mut self, position: &Position) -> Option<Waiter> {
        let removed = self.waiters.remove(&(position.interest.queue, position.order))?;
        if let Waiter::Notice(notice) = &removed {
            self.notices.remove(&(notice.client.id, notice.number));
        }
        self.change(position, |queue| queue.len -= 1);
        Some(removed)
    }

    /// Changes the queue with the database and need of a position, and removes it if it is no longer needed. Returns
    /// whether it exists afterwards.
    fn change(&mut self, position: &Position, change: impl FnOnce(&mut Queue)) -> bool {
        let Some(of_key) = self.by_key.get_mut(position.key()) else { return false };
        let Ok(at) = of_key.find(position.db(), position.need()) else { return false };
        let queue = &mut of_key.queues[at];
        change(queue);
        if queue.len > 0 || queue.offer.has_all {
            return true;
        }
        of_key.queues.remove(at);
        if of_key.queues.is_empty() {
            self.by_key.remove(position.key());
        }
        false
    }

    /// Removes notices from the front of the queue with the database and need of a position: as many as `count` returns,
    /// which may change the offer. Returns them, and whether the queue still exists.
    pub(super) fn take_notices(
        &mut self,
        position: &Position,
        count: impl FnOnce(&mut Offer, usize) -> usize,
    ) -> (Vec<Notice>, bool) {
        let (mut number, mut taken) = (0, 0);
        let exists = self.change(position, |queue| {
            (number, taken) = (queue.interest.queue, count(&mut queue.offer, queue.len));
            queue.len -= taken;
        });
        if taken == 0 {
            return (Vec::new(), exists);
        }
        let first = self.waiters.extract_if((number, 0).., |_, _| true).take(taken);
        let mut notices = Vec::with_capacity(taken);
        for (_, waiter) in first {
            if let Waiter::Notice(notice) = waiter {
                self.notices.remove(&(notice.client.id, notice.number));
                notices.push(notice);
            }
        }
        (notices, exists)
    }
}
