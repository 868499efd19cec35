//! Limits connections whose peers have not authenticated or requested anything yet: silent ones must not keep others
//! out.
//!
//! Each such connection holds a [`Registration`]. When one address, or all unknown addresses together, exceed their limit, a
//! connection is evicted: the oldest that has been silent for a while, or else the oldest of all. It is simply closed;
//! a well-behaved peer sends its first bytes at once, and is done before it becomes old.

use super::descriptors::Purpose;
use crate::stats::process::descriptor_limit;
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum number of known addresses.
const KNOWN_MAX: usize = 4096;
/// The limits are lowered to the process's file descriptors divided by this, so that most are left for clients.
const DESCRIPTORS_SHARE: u64 = 16;

/// Limits for pending connections.
#[derive(Clone, Copy)]
pub(crate) struct PendingLimits {
    /// Per address.
    pub(crate) of_address: usize,
    /// For all unknown addresses together.
    pub(crate) of_strangers: usize,
    /// How long a connection may be silent before it is evicted in preference to others.
    pub(crate) grace: Duration,
}

/// The pending connections of a listening socket.
#[derive(Clone)]
pub(crate) struct Pending {
    limits: PendingLimits,
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    last: u64,
    /// In order of arrival.
    registrations: BTreeMap<u64, Waiting>,
    known: BTreeSet<IpAddr>,
    evicted: u64,
}

struct Waiting {
    ip: IpAddr,
    since: Instant,
    has_sent: bool,
    evict: oneshot::Sender<()>,
}

impl Pending {
    /// Creates the state of a socket without connections.
    pub(crate) fn new(mut limits: PendingLimits) -> Self {
        let most = (descriptor_limit() / DESCRIPTORS_SHARE).max(1) as usize;
        limits.of_address = limits.of_address.min(most);
        limits.of_strangers = limits.of_strangers.min(most);
        Pending { limits, inner: Arc::default() }
    }

    /// Marks an address as known: the limit for unknown ones does not apply to it.
    pub(crate) fn know(&self, ip: IpAddr) {
        let mut inner = self.lock();
        if inner.known.len() < KNOWN_MAX {
            inner.known.insert(ip.to_canonical());
        }
    }

    /// Adds a connection, unless descriptors are short. It must then be closed at once; an older one is evicted too, so
    /// that there is room for its next attempt.
    pub(crate) fn admit(&self, ip: IpAddr, purpose: Purpose) -> Option<Registration> {
        if purpose.has_room() {
            return Some(self.enter(ip));
        }
        let mut inner = self.lock();
        let oldest = inner.registrations.values().find(|one| !one.has_sent).map(|one| one.ip);
        inner.evict(oldest?, self.limits.grace);
        None
    }

    /// Adds a connection, and evicts one if there are too many.
    fn enter(&self, ip: IpAddr) -> Registration {
        let ip = ip.to_canonical();
        let (evict, evicted) = oneshot::channel();
        let mut inner = self.lock();
        inner.last += 1;
        let id = inner.last;
        inner
            .registrations
            .insert(id, Waiting { ip, since: Instant::now(), has_sent: false, evict });
        inner.keep_to(self.limits, ip);
        drop(inner);
        Registration { pending: self.clone(), id, evicted }
    }

    /// Returns the number of connections evicted since the last call.
    pub(crate) fn take_evicted(&self) -> u64 {
        std::mem::take(&mut self.lock().evicted)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    /// Enforces the limits after `ip` has got another connection.
    fn keep_to(&mut self, limits: PendingLimits, ip: IpAddr) {
        if self.count(|registration| registration.ip == ip) > limits.of_address {
            self.evict(ip, limits.grace);
        } else if self.count(|registration| !self.known.contains(&registration.ip))
            > limits.of_strangers
        {
            // Evict from the address with the most connections.
            let mut counts = BTreeMap::<IpAddr, usize>::new();
            let strangers = self
                .registrations
                .values()
                .filter(|registration| !self.known.contains(&registration.ip));
            strangers.for_each(|registration| *counts.entry(registration.ip).or_default() += 1);
            if let Some((most, _)) = counts.into_iter().max_by_key(|(_, count)| *count) {
                self.evict(most, limits.grace);
            }
        }
    }

    fn count(&self, is_meant: impl Fn(&Waiting) -> bool) -> usize {
        self.registrations.values().filter(|registration| is_meant(registration)).count()
    }

    fn evict(&mut self, ip: IpAddr, grace: Duration) {
        let of_ip = self.registrations.iter().filter(|(_, registration)| registration.ip == ip);
        let is_idle = |registration: &Waiting| {
            !registration.has_sent && registration.since.elapsed() >= grace
        };
        let first = of_ip.min_by_key(|(id, registration)| (!is_idle(registration), **id));
        let Some(id) = first.map(|(&id, _)| id) else { return };
        if let Some(registration) = self.registrations.remove(&id) {
            self.evicted += 1;
            // Its connection may just have ended.
            registration.evict.send(()).ok();
        }
    }
}

/// The registration of a connection, which ends when this is dropped.
pub(crate) struct Registration {
    pending: Pending,
    id: u64,
    evicted: oneshot::Receiver<()>,
}

impl Registration {
    /// Returns a function to be called when the peer has sent something.
    pub(crate) fn marker(&self) -> impl Fn() + Send + use<> {
        let (pending, id) = (self.pending.clone(), self.id);
        move || {
            if let Some(registration) = pending.lock().registrations.get_mut(&id) {
                registration.has_sent = true;
            }
        }
    }

    /// Ready when the connection is evicted. Must not be polled again after that.
    pub(crate) fn poll_evicted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.evicted).poll(cx).map(drop)
    }

    /// Waits until the connection is evicted.
    pub(crate) async fn evicted(&mut self) {
        poll_fn(|cx| self.poll_evicted(cx)).await;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.pending.lock().registrations.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: PendingLimits =
        PendingLimits { of_address: 3, of_strangers: 5, grace: Duration::ZERO };

    fn ip(last: u8) -> IpAddr {
        [127, 0, 0, last].into()
    }

    fn is_evicted(registration: &mut Registration) -> bool {
        registration.evicted.try_recv().is_ok()
    }

    #[test]
    fn the_oldest_silent_connection_of_an_address_gives_way() {
        let pending = Pending::new(LIMITS);
        let mut registrations: Vec<Registration> = (0..3).map(|_| pending.enter(ip(1))).collect();
        registrations[0].marker()();
        let mut other = pending.enter(ip(2));
        registrations.push(pending.enter(ip(1)));
        let evicted: Vec<bool> = registrations.iter_mut().map(is_evicted).collect();
        assert_eq!(evicted, [false, true, false, false]);
        // If all have sent something, the oldest is evicted.
        registrations[2].marker()();
        registrations[3].marker()();
        let mut last = pending.enter(ip(1));
        assert!(is_evicted(&mut last), "it is the only silent one");
        last = pending.enter(ip(1));
        last.marker()();
        assert!(!is_evicted(&mut registrations[0]));
        assert!(is_evicted(&mut last));
        assert!(!is_evicted(&mut other));
        assert_eq!(pending.take_evicted(), 3);
        assert_eq!(pending.take_evicted(), 0);
    }

    #[test]
    fn a_new_connection_is_given_time_to_send() {
        let pending = Pending::new(PendingLimits { grace: Duration::from_secs(1000), ..LIMITS });
        let mut registrations: Vec<Registration> = (0..3).map(|_| pending.enter(ip(1))).collect();
        registrations.iter().for_each(|registration| registration.marker()());
        registrations.push(pending.enter(ip(1)));
        let evicted: Vec<bool> = registrations.iter_mut().map(is_evicted).collect();
        assert_eq!(
            evicted,
            [true, false, false, false],
            "the oldest, though it has sent something"
        );
    }

    #[test]
    fn who_has_most_gives_way_to_others_and_known_addresses_to_nobody() {
        let pending = Pending::new(LIMITS);
        pending.know(ip(9));
        let mut known: Vec<Registration> = (0..3).map(|_| pending.enter(ip(9))).collect();
        let mut many: Vec<Registration> = (0..3).map(|_| pending.enter(ip(1))).collect();
        let mut few: Vec<Registration> = (2..5).map(|last| pending.enter(ip(last))).collect();
        let evicted: Vec<bool> = many.iter_mut().map(is_evicted).collect();
        assert_eq!(evicted, [true, false, false]);
        assert!(!known.iter_mut().chain(&mut few).any(is_evicted));
        // An IPv4-mapped IPv6 address counts as the IPv4 address.
        let mapped: IpAddr = "::ffff:127.0.0.9".parse().unwrap();
        let _one_more = pending.enter(mapped);
        assert!(is_evicted(&mut known[0]));
        // A dropped place no longer counts.
        drop(many.pop());
        let _next = pending.enter(ip(7));
        assert_eq!(pending.take_evicted(), 2);
    }
}
