//! While a node with a standby in sync is down, its links keep their requests: for the standby, or for the node if
//! it comes back first. So do the links of any node that has closed them because its lease ended during an election.

use super::queue::Expected;
use super::{Link, State};
use crate::cluster::TAKEOVER_MAX_MS;
use crate::server::sleep;
use crate::task::spawn_local;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

pub(crate) const TAKEOVER_MAX: Duration = Duration::from_millis(TAKEOVER_MAX_MS);
/// Interval at which held requests check that a takeover is still possible.
const CHECK: Duration = Duration::from_millis(100);

/// What a link knows of takeovers.
#[derive(Default)]
pub(super) struct Holding {
    is_protected: Cell<bool>,
    /// By the table, a takeover is under way: the process would refuse requests, even if it answers.
    is_under_way: Cell<bool>,
    /// Set from the loss of a connection until the next one.
    until: Cell<Option<Instant>>,
    /// A takeover has ended meanwhile, or the node has dropped its standby. Either way, the link is about to connect.
    is_resuming: Cell<bool>,
    /// The node has refused the last report only because it waits for a lease, and has been reachable since.
    pub(super) awaits_lease: Cell<bool>,
}

impl Holding {
    /// Notes that the link has a connection.
    pub(super) fn end(&self) {
        self.until.set(None);
        self.is_resuming.set(false);
        self.awaits_lease.set(false);
    }
}

impl Link {
    /// Takes what a table says of the node's standby.
    pub(crate) fn follow_pair(self: &Rc<Self>, is_protected: bool, is_under_way: bool) {
        let was_protected = self.holding.is_protected.replace(is_protected || is_under_way);
        let was_under_way = self.holding.is_under_way.replace(is_under_way);
        if !is_under_way && (was_under_way || was_protected && !is_protected) {
            self.holding
                .is_resuming
                .set(self.holding.until.get().is_some() && !self.is_known_down.get());
            self.news.notify_one();
        }
        if self.state.get() == State::Down && !self.hold() {
            self.fail(true, "is down");
        }
    }

    pub(super) fn may_hold(&self) -> bool {
        let is_in_time = || self.holding.until.get().is_none_or(|until| Instant::now() < until);
        let Holding { is_protected, is_resuming, awaits_lease, .. } = &self.holding;
        (is_protected.get() || is_resuming.get() || awaits_lease.get())
            && !self.is_retired()
            && is_in_time()
            && self.control.server.lets_requests_wait()
    }

    /// Returns whether it is down, but keeps requests.
    pub(crate) fn is_holding(&self) -> bool {
        self.state.get() == State::Down && self.may_hold()
    }

    /// Returns whether a request would be sent, now or later.
    pub(crate) fn accepts(&self) -> bool {
        self.is_up() || self.is_holding()
    }

    /// Returns whether to keep the unsent requests, now that there is no connection.
    pub(super) fn hold(self: &Rc<Self>) -> bool {
        let holds = self.may_hold();
        if holds && self.holding.until.get().is_none() {
            self.hold_until(Instant::now() + TAKEOVER_MAX);
        }
        holds
    }

    fn hold_until(self: &Rc<Self>, until: Instant) {
        self.holding.until.set(Some(until));
        let link = Rc::downgrade(self);
        spawn_local(async move {
            let is_current = |link: &Rc<Link>| link.holding.until.get() == Some(until);
            while let Some(link) = link.upgrade().filter(is_current) {
                let is_over = Instant::now() >= until;
                if is_over || !link.control.server.lets_requests_wait() {
                    link.fail(true, "is down");
                }
                if is_over {
                    return;
                }
                drop(link);
                sleep(CHECK).await;
            }
        });
    }

    pub(in crate::coordinator) fn has_requests(&self) -> bool {
        let queue = self.wire.queue.borrow();
        self.uncertain.borrow().is_some()
            || queue.in_flight.iter().any(|one| matches!(one.expected, Expected::Reply(_)))
    }

    /// Returns whether a new connection would carry requests to a process that does not serve them.
    pub(super) fn is_too_early(&self) -> bool {
        self.holding.is_under_way.get() && self.has_requests()
    }

    /// Gives a new link the requests that wait for its node's predecessor. After a switchover, the predecessor still
    /// answers those that it has got. If it `has_failed`, it never will, even if this coordinator can reach it.
    pub(crate) fn inherit(self: &Rc<Self>, former: &Link, has_failed: bool) {
        if !former.may_hold() || !former.has_requests() {
            return;
        }
        if former.is_connected() {
            if !has_failed || former.wire.queue.borrow().retained.is_none() {
                return;
            }
            former.lose(false, "was replaced by its standby".to_owned());
            former.wire.queue.borrow_mut().wake();
        }
        self.wire.queue.swap(&former.wire.queue);
        self.uncertain.swap(&former.uncertain);
        self.wire.queue.borrow_mut().has_tags |= self.is_own;
        self.ensure_started();
        self.wire.queue.borrow_mut().announce(self.epoch.get());
        self.holding.is_resuming.set(true);
        self.hold_until(
            former.holding.until.get().unwrap_or_else(|| Instant::now() + TAKEOVER_MAX),
        );
        self.settle_closed();
    }
}
