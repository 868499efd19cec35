//! The coordinators that use this node, their leases, and their links.
//!
//! A coordinator gives up a request when the node has been silent for its `backend-timeout-ms`. From then on, the
//! request must not be executed: its client has got an error, and may have written newer data. But the request may
//! still be in the socket buffer of a paused node, which would execute it when it resumes. Two rules prevent this:
//!
//! 1. A node executes requests from a coordinator's links only while that coordinator's *lease* lasts. The lease is the
//!    coordinator's promise not to give up requests until its timeout has passed since it last heard from the node. On
//!    its control link, the coordinator sends back the last clock reading that it got from the node (`LARDER ALIVE`).
//!    So the lease starts *before* the coordinator received the reading, and depends only on the node's clock. A node
//!    that was paused for longer finds the lease expired, whatever it does first. An expired lease is never renewed:
//!    its links are closed unread before there is a new one.
//! 2. Each connection of a link has a *generation* (`LARDER LINK`). The node closes the older connection before it
//!    replies on the newer one. So after reconnecting, a coordinator knows that no more requests of the old connection
//!    will be executed. If it cannot reconnect, it has the old connection closed through its control link
//!    (`LARDER UNLINK`).
//!
//! Both wait for running batches: each batch of a link enters its [`LeaseGate`], and closing the gate waits until the batch
//! has left it.
//!
//! The link of a tracking client may be idle while it waits for invalidations, so the coordinator would not notice if a
//! firewall dropped its packets. The node does, as its messages are not acknowledged. It then closes the connection, and
//! reports that on the control link (`LARDER CLOSED`). Unlike a ping on each link, this costs nothing while they are idle.

use super::{Client, TOO_MANY_CLIENTS};
use crate::cluster::now_ms;
use crate::resp::Error;
use std::collections::HashMap;
use std::sync::atomic::Ordering::{Acquire, SeqCst};
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// The names of links that serve a single client contain one of these, in every release.
pub(crate) const DEDICATED_LINK: &str = "lane-";
pub(crate) const TRACKING_LINK: &str = "client-";
/// The name of a node that passes its clients' requests on begins with this.
pub(crate) const RELAY: &str = "relay-";

/// Maximum number of coordinators, and maximum number of links of each. Clients that track, watch or wait for streams
/// have links of their own.
const COORDINATORS_MAX: usize = 4096;
const LINKS_MAX: usize = 65_536;
/// Maximum length of the name of a coordinator or link, in bytes.
const NAME_MAX: usize = 64;
/// How long closing a gate may wait for a running batch, since this blocks the worker. The coordinator retries.
const WAIT_MAX: Duration = Duration::from_millis(1);
/// Clocks may run at different rates, so a lease is shorter than the coordinator's promise by this fraction.
const MARGIN: u64 = 16;
/// Invalidations may stay unacknowledged for at least this long, which allows for two retransmissions.
const UNACKNOWLEDGED_MIN: Duration = Duration::from_millis(750);

const BUSY: Error =
    Error::new("TRYAGAIN an older connection of this coordinator is still executing a command");
const NO_LEASE: Error =
    Error::new("TRYAGAIN this coordinator has no lease: LARDER ALIVE comes first");
const OLDER: Error = Error::new("ERR a newer connection of this link is open");
const TOO_MANY: Error = Error::new("ERR too many coordinators or links");
const BAD_NAME: Error = Error::new("ERR the name of a coordinator or link has 1 to 64 bytes");

/// A batch is running.
const EXECUTING: u8 = 1;
/// No batch may start.
const CLOSED: u8 = 2;

/// The period during which requests of a coordinator may be executed.
#[derive(Default)]
struct LinkLease {
    /// Counts the coordinator's leases. A link belongs to one of them.
    term: AtomicU64,
    /// The end of the lease, by [`now_ms`].
    until_ms: AtomicU64,
}

impl LinkLease {
    fn holds(&self, now: u64) -> bool {
        now < self.until_ms.load(Acquire)
    }
}

/// Ends the name of a link on which replies may come late: see `server/connection/parking.rs`.
pub(crate) const TAKES_LATE_REPLIES: &str = "+";

/// Stands for the reply to a request that the node has parked.
pub(crate) const PARKED: &[u8] = b">1\r\n+parked\r\n";

/// Precedes the reply to such a request. Its position among those that are still parked follows.
pub(crate) const RESUMED: &[u8] = b">2\r\n+resumed\r\n:";

/// Guards the execution of batches of a link.
pub(crate) struct LeaseGate {
    state: AtomicU8,
    lease: Arc<LinkLease>,
    term: u64,
    /// The names of the coordinator and of the link.
    names: [String; 2],
}

impl LeaseGate {
    /// Returns whether the link comes from another node, and not from a coordinator.
    pub(crate) fn is_of_relay(&self) -> bool {
        self.names[0].starts_with(RELAY)
    }

    /// Returns whether the coordinator understands [`PARKED`] and [`RESUMED`] on this link.
    pub(crate) fn takes_late_replies(&self) -> bool {
        self.names[1].ends_with(TAKES_LATE_REPLIES) && !self.is_of_relay()
    }

    /// Returns a gate whose lease never ends.
    #[cfg(test)]
    pub(crate) fn for_tests() -> Arc<LeaseGate> {
        let lease =
            Arc::new(LinkLease { term: AtomicU64::new(0), until_ms: AtomicU64::new(u64::MAX) });
        Arc::new(LeaseGate { state: AtomicU8::new(0), lease, term: 0, names: Default::default() })
    }

    /// Starts a batch, whose requests must all have been read. Returns false if it must not be executed.
    pub(crate) fn enter(&self) -> bool {
        // Either the thread that ends the lease sees that a batch is running, or this one sees that the lease has
        // ended.
        if self.state.fetch_or(EXECUTING, SeqCst) & CLOSED != 0 || !self.is_valid() {
            self.leave();
            return false;
        }
        true
    }

    /// Returns whether requests may still be executed. To be called during a batch.
    pub(crate) fn is_valid(&self) -> bool {
        let is_open = self.state.load(SeqCst) & CLOSED == 0;
        is_open && self.lease.term.load(SeqCst) == self.term && self.lease.holds(now_ms())
    }

    /// Ends a batch.
    pub(crate) fn leave(&self) {
        self.state.fetch_and(!EXECUTING, SeqCst);
    }

    pub(super) fn close(&self) {
        self.state.fetch_or(CLOSED, SeqCst);
    }

    /// Waits until no batch is running, for at most [`WAIT_MAX`].
    pub(super) fn wait(&self) -> Result<(), Error> {
        let began = Instant::now();
        while self.state.load(SeqCst) & EXECUTING != 0 {
            if began.elapsed() >= WAIT_MAX {
                return Err(BUSY);
            }
            std::thread::yield_now();
        }
        Ok(())
    }
}

impl super::clients::client::ticket::Lease for LeaseGate {
    fn lasts(&self) -> bool {
        self.is_valid()
    }
}

/// A connection of a link.
struct Link {
    generation: u64,
    client: Arc<Client>,
    gate: Arc<LeaseGate>,
    /// Whether it has carried invalidations, so that its end must be reported.
    is_tracking: bool,
}

impl Link {
    /// Closes the connection without executing further requests. Returns when none is running.
    fn close(&self, by: &Client) -> Result<(), Error> {
        self.gate.close();
        if self.client.id == by.id {
            // It is the connection that executes this very command.
            return Ok(());
        }
        self.client.kill();
        self.gate.wait()
    }
}

#[derive(Default)]
struct Coordinator {
    lease: Arc<LinkLease>,
    links: HashMap<String, Link>,
    /// The connection that its heartbeats arrive on.
    control: Weak<Client>,
    /// Its `backend-timeout-ms`.
    patience_ms: u64,
    /// The generations of closed tracking connections that it may not know about.
    closed: Vec<u64>,
    /// The connection on which it has last asked for them, and how many it was sent.
    reported: (u64, usize),
}

impl Coordinator {
    fn note_closed(&mut self, link: &Link) {
        if link.is_tracking && self.closed.len() < LINKS_MAX {
            self.closed.push(link.generation);
        }
    }
}

/// The coordinators that use a node.
#[derive(Default)]
pub(crate) struct Coordinators(Mutex<HashMap<String, Coordinator>>);

impl Coordinators {
    /// Extends the lease of a coordinator. It has received the clock reading `heard` from this node (0: none yet), and
    /// will not give up requests before `patience_ms` have passed since then. Returns a new reading.
    ///
    /// # Errors
    /// If the last lease has expired, and a request that belongs to it is still running.
    pub(crate) fn alive(
        &self,
        name: &str,
        heard: u64,
        patience_ms: u64,
        by: &Arc<Client>,
    ) -> Result<u64, Error> {
        check_name(name)?;
        let now = now_ms();
        let mut all = self.lock();
        if !all.contains_key(name) {
            if all.len() >= COORDINATORS_MAX {
                all.retain(|_, one| one.lease.holds(now) || !one.links.is_empty());
            }
            if all.len() >= COORDINATORS_MAX {
                return Err(TOO_MANY);
            }
            all.insert(name.to_owned(), Coordinator::default());
        }
        if let Some(one) = all.get_mut(name) {
            (one.control, one.patience_ms) = (Arc::downgrade(by), patience_ms);
        }
        let until = heard.saturating_add(patience_ms - patience_ms / MARGIN);
        if heard == 0 || heard > now || until <= now {
            return Ok(now);
        }
        let lease = all[name].lease.clone();
        if !lease.holds(now) {
            // If this node was paused, the leases of others have expired as well. All their requests must have ended
            // before any coordinator gets a new lease.
            for one in all.values_mut().filter(|one| !one.lease.holds(now)) {
                one.lease.term.fetch_add(1, SeqCst);
                one.links.values().try_for_each(|link| link.close(by))?;
                std::mem::take(&mut one.links).values().for_each(|link| one.note_closed(link));
            }
        }
        lease.until_ms.fetch_max(until, SeqCst);
        Ok(now)
    }

    /// Opens a link of a coordinator on a new connection. First closes the link's older connection, unread.
    ///
    /// # Errors
    /// If the coordinator has no lease, or if the older connection is still executing a request. The
    /// coordinator may retry. Also if the node is full and the link is for a single client.
    pub(crate) fn open(
        &self,
        name: &str,
        link: &str,
        generation: u64,
        client: &Arc<Client>,
    ) -> Result<Arc<LeaseGate>, Error> {
        check_name(link)?;
        let is_dedicated = link.contains(DEDICATED_LINK) || link.contains(TRACKING_LINK);
        if is_dedicated && client.connection_state.is_surplus() {
            return Err(TOO_MANY_CLIENTS);
        }
        let mut all = self.lock();
        let Coordinator { lease, links, .. } = all.get_mut(name).ok_or(NO_LEASE)?;
        if !lease.holds(now_ms()) {
            return Err(NO_LEASE);
        }
        if let Some(older) = links.get(link) {
            if older.generation >= generation && older.client.id != client.id {
                return Err(OLDER);
            }
            older.close(client)?;
        } else if links.len() >= LINKS_MAX {
            return Err(TOO_MANY);
        }
        let gate = Arc::new(LeaseGate {
            state: AtomicU8::new(EXECUTING),
            term: lease.term.load(SeqCst),
            lease: lease.clone(),
            names: [name, link].map(str::to_owned),
        });
        let opened =
            Link { generation, client: client.clone(), gate: gate.clone(), is_tracking: false };
        links.insert(link.to_owned(), opened);
        Ok(gate)
    }

    /// Closes the connection of a link, unread, if it has one.
    ///
    /// # Errors
    /// If the connection is still executing a request. The coordinator may retry.
    pub(crate) fn close(&self, name: &str, link: &str, by: &Client) -> Result<(), Error> {
        let all = self.lock();
        all.get(name).and_then(|one| one.links.get(link)).map_or(Ok(()), |link| link.close(by))
    }

    /// Returns the connections that the heartbeats of coordinators arrive on.
    pub(crate) fn controls(&self) -> Vec<Arc<Client>> {
        self.lock().values().filter_map(|one| one.control.upgrade()).collect()
    }

    /// Removes the link of a closed connection.
    pub(crate) fn forget(&self, gate: &Arc<LeaseGate>) {
        let ([name, link], mut all) = (&gate.names, self.lock());
        if let Some(one) = all.get_mut(name)
            && one.links.get(link).is_some_and(|opened| Arc::ptr_eq(&opened.gate, gate))
            && let Some(link) = one.links.remove(link)
        {
            one.note_closed(&link);
        }
    }

    /// Records that a link carries invalidations. Returns for how long they may stay unacknowledged: the coordinator's
    /// timeout, less some time for the first retransmission, from which the kernel counts.
    pub(crate) fn note_tracking(&self, gate: &LeaseGate) -> Option<Duration> {
        let ([name, link], mut all) = (&gate.names, self.lock());
        let one = all.get_mut(name)?;
        one.links.get_mut(link)?.is_tracking = true;
        Some(Duration::from_millis(one.patience_ms / 4 * 3).max(UNACKNOWLEDGED_MIN))
    }

    /// Returns the generations of a coordinator's tracking connections that were closed since the last call. If that was
    /// on another connection, its reply may have been lost, and is included again.
    pub(crate) fn report_closed(&self, name: &str, to: &Client) -> Vec<u64> {
        let mut all = self.lock();
        let Some(Coordinator { closed, reported, .. }) = all.get_mut(name) else {
            return Vec::new();
        };
        let (connection, count) = *reported;
        if connection == to.id {
            *closed = closed.split_off(count);
        }
        *reported = (to.id, closed.len());
        closed.clone()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Coordinator>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    if (1..=NAME_MAX).contains(&name.len()) { Ok(()) } else { Err(BAD_NAME) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Clients;

    const LONG: u64 = 60_000;

    struct Bench {
        clients: Clients,
        coordinators: Coordinators,
        control: Arc<Client>,
    }

    impl Bench {
        fn new() -> Self {
            let clients = Clients::default();
            let control = clients.register(String::new(), String::new(), 0);
            Bench { clients, coordinators: Coordinators::default(), control }
        }

        /// Gives a coordinator a lease that starts now.
        fn lease(&self, name: &str, patience_ms: u64) -> Result<u64, Error> {
            let heard = self.coordinators.alive(name, 0, patience_ms, &self.control)?;
            self.coordinators.alive(name, heard, patience_ms, &self.control)
        }

        /// Makes the lease of a coordinator expire.
        fn end_lease(&self, name: &str) {
            self.coordinators.lock()[name].lease.until_ms.store(0, SeqCst);
        }

        fn open(
            &self,
            name: &str,
            link: &str,
            generation: u64,
        ) -> Result<(Arc<Client>, Arc<LeaseGate>), Error> {
            let client = self.clients.register(String::new(), String::new(), 0);
            let gate = self.coordinators.open(name, link, generation, &client)?;
            // Ends the batch that opened the link.
            gate.leave();
            Ok((client, gate))
        }
    }

    #[test]
    fn closed_links_are_reported_again_if_the_reply_may_be_lost() {
        let bench = Bench::new();
        bench.lease("one", LONG).unwrap();
        let close = |generation| {
            let (_, gate) = bench.open("one", "link", generation).unwrap();
            bench.coordinators.note_tracking(&gate);
            bench.coordinators.forget(&gate);
        };
        let report = |to: &Client| bench.coordinators.report_closed("one", to);
        close(1);
        assert_eq!(report(&bench.control), [1]);
        close(2);
        assert_eq!(report(&bench.control), [2]);
        close(3);
        let reconnected = bench.clients.register(String::new(), String::new(), 0);
        assert_eq!(report(&reconnected), [2, 3]);
        assert!(report(&reconnected).is_empty());
    }

    fn runs(gate: &LeaseGate) -> bool {
        let entered = gate.enter();
        if entered {
            gate.leave();
        }
        entered
    }

    #[test]
    fn a_newer_connection_closes_the_older_one_first() {
        let bench = Bench::new();
        assert_eq!(bench.open("a", "fast", 1).err(), Some(NO_LEASE));
        bench.lease("a", LONG).unwrap();
        let (client, first) = bench.open("a", "fast", 1).unwrap();
        let (_, other) = bench.open("a", "slow", 1).unwrap();
        assert!(runs(&first) && runs(&other));
        assert_eq!(bench.open("a", "fast", 1).err(), Some(OLDER));
        // Not while it is executing a batch.
        assert!(first.enter());
        assert_eq!(bench.open("a", "fast", 2).err(), Some(BUSY));
        first.leave();
        let (_, second) = bench.open("a", "fast", 2).unwrap();
        assert!(!runs(&first) && client.is_killed());
        assert!(runs(&second) && runs(&other));
        // The old connection ends later, which does not affect the new one.
        bench.coordinators.forget(&first);
        assert_eq!(bench.open("a", "fast", 2).err(), Some(OLDER));
        bench.coordinators.forget(&second);
        bench.open("a", "fast", 1).unwrap();
    }

    #[test]
    fn a_lease_that_ended_takes_its_links_along() {
        let bench = Bench::new();
        for name in ["a", "b", "c"] {
            bench.lease(name, LONG).unwrap();
        }
        let open = |name| bench.open(name, "fast", 1).unwrap().1;
        let [a, b, c] = [open("a"), open("b"), open("c")];
        assert!(runs(&a) && runs(&b) && runs(&c));
        bench.end_lease("a");
        bench.end_lease("b");
        assert!(!a.enter() && !b.is_valid());
        // No coordinator gets a new lease while a request of an expired one is running.
        b.state.store(EXECUTING, SeqCst);
        assert_eq!(bench.lease("a", LONG).err(), Some(BUSY));
        assert_eq!(bench.open("a", "fast", 2).err(), Some(NO_LEASE));
        b.leave();
        bench.lease("a", LONG).unwrap();
        let (_, again) = bench.open("a", "fast", 2).unwrap();
        assert!(runs(&again) && runs(&c), "other leases remain valid");
        bench.lease("b", LONG).unwrap();
        assert!(!runs(&a) && !runs(&b), "they belong to the expired lease");
    }

    #[test]
    fn a_lease_counts_from_what_the_coordinator_has_heard() {
        let bench = Bench::new();
        let ask = |heard, patience| bench.coordinators.alive("a", heard, patience, &bench.control);
        let now = ask(0, LONG).unwrap();
        assert_eq!(bench.open("a", "fast", 1).err(), Some(NO_LEASE), "no reading received yet");
        ask(now + LONG, LONG).unwrap();
        ask(1, 1).unwrap();
        assert_eq!(bench.open("a", "fast", 1).err(), Some(NO_LEASE), "in the future, or too old");
        ask(now, LONG).unwrap();
        assert!(bench.open("a", "fast", 1).is_ok());
        // With a shorter timeout, earlier promises remain valid.
        ask(now + 1, 2).unwrap();
        assert!(bench.open("a", "slow", 1).is_ok());
        assert_eq!(ask(0, u64::MAX).map(drop), Ok(()));
        assert_eq!(bench.coordinators.alive("", 0, 1, &bench.control), Err(BAD_NAME));
    }
}
