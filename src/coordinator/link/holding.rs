//! While a node with a standby in sync is down, its links keep their unsent requests: for the standby, or for the node if
//! it comes back first.

use super::queue::Expected;
use super::{Link, State};
use crate::server::sleep;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How long requests wait for a takeover. An election may have to precede it.
pub(crate) const TAKEOVER_MAX: Duration = Duration::from_secs(6);

/// What a link knows of takeovers.
#[derive(Default)]
pub(super) struct Holding {
    is_protected: Cell<bool>,
    /// By the table, a takeover is under way: the process would refuse requests, even if it answers.
    is_under_way: Cell<bool>,
    /// Set from the loss of a connection until the next one.
    until: Cell<Option<Instant>>,
    /// A takeover has ended meanwhile. The node has no standby yet, but the link is about to connect.
    is_resuming: Cell<bool>,
}

impl Holding {
    /// Notes that the link has a connection.
    pub(super) fn end(&self) {
        self.until.set(None);
        self.is_resuming.set(false);
    }
}

impl Link {
    /// Takes what a table says of the node's standby.
    pub(crate) fn follow_pair(self: &Rc<Self>, is_protected: bool, is_under_way: bool) {
        self.holding.is_protected.set(is_protected || is_under_way);
        if self.holding.is_under_way.replace(is_under_way) && !is_under_way {
            self.holding
                .is_resuming
                .set(self.holding.until.get().is_some() && !self.is_known_down.get());
            self.news.notify_one();
        }
        if self.state.get() == State::Down && !self.hold() {
            self.fail(true, "is down");
        }
    }

    fn may_hold(&self) -> bool {
        let is_in_time = || self.holding.until.get().is_none_or(|until| Instant::now() < until);
        (self.holding.is_protected.get() || self.holding.is_resuming.get())
            && !self.is_retired()
            && is_in_time()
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
        tokio::task::spawn_local(async move {
            while let Some(left) = until.checked_duration_since(Instant::now()) {
                sleep(left).await;
            }
            if let Some(link) =
                link.upgrade().filter(|link| link.holding.until.get() == Some(until))
            {
                link.fail(true, "is down");
            }
        });
    }

    pub(in crate::coordinator) fn has_requests(&self) -> bool {
        let queue = self.wire.queue.borrow();
        queue.in_flight.iter().any(|one| matches!(one.expected, Expected::Reply(_)))
    }

    /// Returns whether a new connection would carry requests to a process that does not serve them.
    pub(super) fn is_too_early(&self) -> bool {
        self.holding.is_under_way.get() && self.has_requests()
    }

    /// Gives a new link the requests that wait for its node's predecessor.
    pub(crate) fn inherit(self: &Rc<Self>, former: &Link) {
        if former.may_hold() && !former.is_connected() && former.has_requests() {
            self.wire.queue.swap(&former.wire.queue);
            self.ensure_started();
            self.wire.queue.borrow_mut().announce(self.epoch.get());
            former.holding.until.get().into_iter().for_each(|until| self.hold_until(until));
        }
    }
}
