//! The clients of a worker that pop from the same keys of several nodes wait together.
//!
//! A transaction for each client and attempt would cost much: workers of a job queue wait for the same keys by the
//! hundred, and repeat their request whenever it times out. So their *pool* registers once at the nodes, with the age of
//! its oldest client. At a notification, one transaction counts the elements and serves as many clients as it can.
//!
//! While the pool waits for notifications, a new client only joins it. Its keys are still looked at before it may time
//! out, or after `CHECK_DELAY`, since one may have another type. One transaction does that for all new clients.

use super::across::Round;
use super::{Waiting, nothing, watch};
use crate::command::Found;
use crate::coordinator::link::waiters::{Blocked, Pool, Taker};
use crate::coordinator::link::wakeups::{POLL, Wakeup};
use crate::coordinator::router::Router;
use crate::server::{sleep, sleep_until};
use crate::state::Ended;
use crate::stats::Timestamp;
use crate::task::spawn_local;
use bytes::{Bytes, BytesMut};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The keys are looked at so long after a client has joined a waiting pool, or after its oldest client has left.
const CHECK_DELAY: Duration = Duration::from_millis(100);
/// An empty pool is kept so long, since its workers come back after each job. A new pool would not know at which node to
/// wait for the pools of other servers, and would begin with a conflict.
const LINGER: Duration = Duration::from_secs(1);

impl Waiting {
    pub(super) fn taker(&self, has_waited: bool) -> Rc<Taker> {
        Rc::new(Taker {
            blocked: self.blocked.clone(),
            client: self.client.clone(),
            proto: self.caller.proto(),
            is_quiet: self.caller.is_quiet,
            since: Instant::now(),
            due: Cell::new(Some(Instant::now())),
            is_checked: Cell::new(has_waited),
            is_assigned: Cell::new(false),
            has_left: Cell::new(false),
            tried: Cell::new(self.caller.started),
            reply: RefCell::default(),
            changed: Notify::new(),
        })
    }

    /// Returns whether the request pops from keys that are not all on one node.
    pub(super) fn needs_pool(&self) -> bool {
        let pops = self.is_atomic && !self.is_of_streams() && !self.awaits_fill();
        pops && self.only_node(self.blocked.request.args()).is_none()
    }

    fn pool(&self) -> Rc<Pool> {
        let Blocked { request, db, awaited, .. } = &*self.blocked;
        let (router, mut name) = (self.router.shared(), BytesMut::from(&[*db][..]));
        // This leaves out the timeout.
        request.marked().args().encode_into(&mut name);
        let name = name.freeze();
        let new = || {
            let pool = Rc::new(Pool::new(Blocked::new(request.clone(), *db, awaited.clone())));
            spawn_local(serve(router.clone(), self.found, name.clone(), pool.clone()));
            pool
        };
        router.pools.borrow_mut().entry(name.clone()).or_insert_with(new).clone()
    }

    /// Waits in the pool for its request. Returns the reply, or `None` if its keys have come to one node.
    pub(super) async fn wait_in_pool(&mut self, has_waited: bool) -> Option<Bytes> {
        let (pool, taker) = (self.pool(), self.taker(has_waited));
        if pool.is_armed.get() {
            let latest = taker.since + CHECK_DELAY;
            taker.due.set(Some(self.ends_at.map_or(latest, |end| end.min(latest))));
            self.block();
        }
        pool.takers.borrow_mut().push(taker.clone());
        pool.changed.notify_one();
        let (mut ended, mut has_moved) = (None, false);
        let reply = loop {
            if let Some(reply) = taker.reply.take() {
                break Some(reply);
            }
            let is_late = self.ends_at.is_some_and(|end| end <= Instant::now());
            if taker.is_checked.get() {
                self.block();
            }
            if !taker.is_assigned.get() {
                taker.tried.set(Timestamp::now());
                match ended.take().and_then(|ended| self.end(&ended)) {
                    Some(reply) => break Some(reply),
                    None if !taker.is_checked.get() => {}
                    None if is_late => {
                        // From now on, CLIENT UNBLOCK finds nothing to end.
                        self.blocked.ticket.leave();
                        break Some(nothing(taker.proto, &Ended::TimedOut));
                    }
                    None if has_moved => break None,
                    None => {}
                }
            }
            tokio::select! {
                biased;
                () = taker.changed.notified() => {}
                end = self.blocked.ticket.wait(None, sleep), if ended.is_none() => {
                    ended = Some(end).filter(|it| !matches!(it, Ended::TryAgain));
                }
                () = sleep_until(self.ends_at.filter(|_| !is_late)) => {}
                () = self.router.table_changed() => has_moved = !self.needs_pool(),
            }
        };
        taker.has_left.set(true);
        pool.changed.notify_one();
        if self.client.is_waiting() {
            // The time for which the client was blocked does not count as latency.
            self.caller.started = taker.tried.get();
        }
        self.tried = Timestamp::now();
        reply
    }
}

/// Serves a pool until it has had no clients for a while.
async fn serve(router: Rc<Router>, found: Found, name: Bytes, pool: Rc<Pool>) {
    while pool.prune().is_some() {
        serve_clients(&router, found, &pool).await;
        pool.is_armed.set(false);
        pool.blocked.since.set(None);
        let end = Instant::now() + LINGER;
        while pool.prune().is_none() && Instant::now() < end {
            tokio::select! {
                () = pool.changed.notified() => {}
                () = sleep_until(Some(end)) => {}
            }
        }
    }
    router.pools.borrow_mut().remove(&name);
}

/// Serves the clients of a pool until none is left.
async fn serve_clients(router: &Rc<Router>, found: Found, pool: &Pool) {
    let (mut watched, mut is_called, mut refresh_at) = (Vec::new(), false, None);
    let request = &pool.blocked.request;
    while let Some(oldest) = pool.prune() {
        if pool.blocked.since.get().is_some_and(|since| since != oldest) {
            refresh_at.get_or_insert_with(|| Instant::now() + CHECK_DELAY);
        }
        let due = pool.takers.borrow().iter().filter_map(|it| it.due.get()).chain(refresh_at).min();
        if is_called || due.is_some_and(|due| due <= Instant::now()) {
            pool.is_armed.set(pool.is_armed.get() && !is_called);
            let takers = pool.takers.borrow().clone();
            let round = Round {
                router,
                found,
                request,
                takers: RefCell::new(takers.clone()),
                pool: Some(pool),
                watched: &watched,
                is_called,
            };
            is_called = Box::pin(round.run()).await;
            if !is_called {
                takers.iter().for_each(|taker| taker.note_checked());
                watched = register(router, pool, watched);
                refresh_at = None;
            }
            continue;
        }
        // The slot of a key has no primary at the moment.
        let polls = watched.iter().any(Option::is_none);
        tokio::select! {
            biased;
            _ = pool.blocked.ticket.wait(None, sleep) => is_called = true,
            () = router.table_changed() => is_called = true,
            () = pool.changed.notified() => {}
            () = sleep_until(due) => {}
            () = async { Box::pin(sleep(POLL)).await }, if polls => is_called = true,
        }
    }
}

/// Asks the nodes for a notification about each key, in the turn of the pool's oldest client.
fn register(router: &Router, pool: &Pool, before: Vec<Option<Wakeup>>) -> Vec<Option<Wakeup>> {
    let Some(oldest) = pool.prune() else { return before };
    if pool.blocked.since.replace(Some(oldest)) != Some(oldest) {
        before.iter().flatten().for_each(Wakeup::change_turn);
    }
    let watched = watch(router, &pool.blocked, before);
    pool.is_armed.set(watched.iter().all(Option::is_some));
    watched
}
