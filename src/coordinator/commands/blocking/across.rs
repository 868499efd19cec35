//! Attempts on keys of several nodes. Each is one transaction, and nothing is locked in between.

use super::{Waiting, puts_back};
use crate::cluster::slot_of;
use crate::command::Found;
use crate::coordinator::link::waiters::{Pool, Taker};
use crate::coordinator::link::wakeups::{POLL, Wakeup};
use crate::coordinator::plan::Stop;
use crate::coordinator::plan::transaction::Committed;
use crate::coordinator::router::Router;
use crate::coordinator::router::scheduler::member::{Condition, MEMBERS_MAX, Work};
use crate::coordinator::transaction::attempt::{Attempt, Halt, Mode, When};
use crate::coordinator::transaction::command::submit;
use crate::coordinator::transaction::txn::Txn;
use crate::resp::raw::{encode_error, is_busy};
use crate::resp::{Args, Error, ErrorCode, is_nothing};
use crate::server::sleep;
use crate::state::transactions::ledger::Slots;
use crate::state::transactions::ledger::verb::Verb;
use crate::state::{BlockingRequest, Stock};
use crate::stats::Timestamp;
use bytes::Bytes;
use std::cell::RefCell;
use std::rc::Rc;

impl Waiting {
    /// Executes a request without blocking. Returns its reply, unless the client does not wait any more.
    pub(super) async fn transact(&self, args: Args<'_>) -> Option<Bytes> {
        let (work, condition) =
            (Work::Request(self.found, args.to_owned()), Condition::Blocked(self.blocked.clone()));
        match self.router.transact(self.origin(), work, condition).await {
            Ok(committed) => committed.map(Committed::reply),
            Err(failure) => Some(failure.encode()),
        }
    }

    /// Like [`Waiting::pop`], but sees all keys at one moment.
    pub(super) async fn pop_across(&self, watched: &[Option<Wakeup>]) -> Option<Bytes> {
        let taker = self.taker(!watched.is_empty());
        let (router, found, request) = (&self.router, self.found, &self.blocked.request);
        let takers = RefCell::new(vec![taker.clone()]);
        Round { router, found, request, takers, pool: None, watched, is_called: true }.run().await;
        taker.reply.take()
    }
}

/// Serves clients with the same request from its keys, in their order.
pub(super) struct Round<'a> {
    pub(super) router: &'a Rc<Router>,
    pub(super) found: Found,
    pub(super) request: &'a BlockingRequest,
    pub(super) takers: RefCell<Vec<Rc<Taker>>>,
    /// Its clients join those until the elements are counted.
    pub(super) pool: Option<&'a Pool>,
    pub(super) watched: &'a [Option<Wakeup>],
    /// Something may have changed for the clients that have waited. Otherwise it runs for the sake of new ones.
    pub(super) is_called: bool,
}

/// A client, and the position of the key from which it pops.
struct Pop {
    taker: Rc<Taker>,
    key: usize,
}

impl Round<'_> {
    /// Returns whether further clients may be served at once.
    pub(super) async fn run(&self) -> bool {
        let has_primary = |key: &usize| {
            let slot = slot_of(self.request.key(*key));
            !matches!(self.router.node_of(&self.router.routes(), slot), Err(Stop::Wait))
        };
        let mut keys: Vec<usize> = self.request.numbers().filter(has_primary).collect();
        while !keys.is_empty() && self.takers.borrow().iter().any(|it| it.is_waiting()) {
            let run = async |attempt: &mut Attempt| self.attempt(attempt, &keys).await;
            let contested = self.pool.and_then(|pool| pool.contested.get());
            let error = match Txn::new(self.router, contested).complete(run).await {
                Ok(has_more) => return has_more,
                Err(failure) => failure.encode(),
            };
            let is_passing =
                is_busy(&error) || ErrorCode::of_reply(&error) == Some(ErrorCode::TryAgain);
            let has_assigned = self.takers.borrow().iter().any(|it| it.is_assigned.get());
            for taker in self.takers.borrow().iter().filter(|it| it.is_waiting()) {
                let is_concerned = match has_assigned {
                    true => taker.is_assigned.get(),
                    false => self.is_called || !taker.is_checked.get(),
                };
                if is_concerned && !(is_passing && taker.is_checked.get()) {
                    taker.answer(error.clone());
                }
            }
            self.release();
            if !is_passing {
                return has_assigned;
            }
            // A busy node must not hide the elements of another.
            let count = keys.len();
            keys.retain(|&key| self.notice(key).is_some());
            if keys.len() == count {
                // The clients would be notified again at once.
                sleep(POLL).await;
                break;
            }
        }
        false
    }

    fn slots(&self, keys: &[usize]) -> Slots {
        keys.iter().map(|&key| slot_of(self.request.key(key))).collect()
    }

    /// Returns the notification about the key with this number, if it has arrived.
    fn notice(&self, key: usize) -> Option<&Wakeup> {
        self.watched.get(key)?.as_ref().filter(|one| one.is_ready())
    }

    /// Lets the clients stop waiting for whom nothing is being popped any more.
    fn release(&self) {
        self.takers
            .borrow()
            .iter()
            .filter(|it| it.is_assigned.take())
            .for_each(|it| it.changed.notify_one());
    }

    /// Pops from the keys with these numbers.
    async fn attempt(&self, attempt: &mut Attempt, keys: &[usize]) -> Result<bool, Halt> {
        attempt.need_room();
        attempt.begin(&self.slots(keys)).await?;
        self.release();
        let (request, kind, db) =
            (self.request, self.found.row.group.kind(), self.takers.borrow()[0].blocked.db);
        // One that arrives later may be about an element that this attempt does not see.
        let notices: Vec<_> = keys.iter().map(|&key| self.notice(key)).collect();
        let began = Timestamp::now();
        attempt.lock(self.slots(keys)).await?;
        for key in keys.iter().map(|&key| request.key(key)) {
            attempt.ask(slot_of(key), Verb::Count { db, kind, key })?;
        }
        let stocks = Vec::from_iter(attempt.replies().await?.iter().map(|it| Stock::parse(it)));
        if let Some(pool) = self.pool {
            pool.contested.set(attempt.contested());
            // The counts hold until the commit. An error would need no commit, and might be older than a new client.
            if !stocks.iter().any(|it| it.is_other) {
                self.takers.borrow_mut().clone_from(&pool.takers.borrow());
            }
        }
        // Clients that have waited get one of the elements that are promised. New ones would overtake others for good.
        let has_waited =
            self.is_called && self.takers.borrow().iter().any(|it| it.is_checked.get());
        let available = |(stock, notice): (&Stock, &Option<&Wakeup>)| {
            stock.elements - stock.promised
                + stock.promised.min((has_waited || notice.is_some()).into())
        };
        let mut left = Vec::from_iter(stocks.iter().zip(&notices).map(available));
        // BLMOVE reads its element before the commit, so a node would end a batch after each.
        let moves = self.found.row.keys.positions(request.args()).count() > request.numbers().len();
        let most = if moves { 1 } else { MEMBERS_MAX };
        let Some(pops) = self.assign(&stocks, &mut left, most) else {
            sleep(POLL).await;
            return Ok(false);
        };
        let mut origins = Vec::with_capacity(pops.len());
        for (position, Pop { taker, key }) in pops.iter().enumerate() {
            taker.is_assigned.set(true);
            taker.tried.set(began);
            attempt.begin_member(position as u16, taker.is_quiet, true);
            attempt.note_keys(self.found, request.args());
            attempt.note_all_nodes();
            let (pop, mode) = (request.for_key(keys[*key]), Mode::new(db, taker.proto));
            origins.push(submit(attempt, (self.found, pop.args()), mode, When::AtCommit).await?);
        }
        let mut is_used = Vec::from_iter(stocks.iter().map(|it| it.elements == 0));
        let may_be_left =
            stocks.iter().any(|it| it.is_other) || left.iter().any(|&count| count > 0);
        let is_unserved = |it: &Rc<Taker>| it.is_waiting() && !it.is_assigned.get();
        let mut has_more =
            may_be_left && !pops.is_empty() && self.takers.borrow().iter().any(is_unserved);
        if !pops.is_empty() {
            attempt.prepare().await?;
            if !pops.iter().all(|it| it.taker.is_waiting()) {
                self.release();
                return Ok(true);
            }
            let replies = attempt.commit().await?;
            for (position, (Pop { taker, key }, origin)) in
                pops.into_iter().zip(origins).enumerate()
            {
                let reply = match attempt.is_confirmed(position) && replies.has(&origin) {
                    true => origin.reply(taker.proto, &replies),
                    false => Txn::in_doubt().encode(),
                };
                is_used[key] |= !reply.starts_with(b"-") && !puts_back(self.found, request.args());
                // An earlier client may have popped several elements.
                match is_nothing(&reply) {
                    true => has_more = true,
                    false => taker.answer(reply),
                }
            }
            self.release();
        }
        notices
            .into_iter()
            .zip(is_used)
            .filter_map(|(it, is_used)| it.filter(|_| is_used))
            .for_each(Wakeup::note_used);
        Ok(has_more)
    }

    /// Gives each client the first key that has an element left, and answers those that get an error. Returns `None` if it is
    /// not known yet whether a client may still run its request.
    fn assign(&self, stocks: &[Stock], left: &mut [usize], most: usize) -> Option<Vec<Pop>> {
        let (mut pops, mut key) = (Vec::new(), 0);
        let other = stocks.iter().position(|it| it.is_other);
        for taker in self.takers.borrow().iter().filter(|it| it.is_waiting()) {
            key += left[key..].iter().take_while(|&&count| count == 0).count();
            if !taker.is_checked.get() && other.is_some_and(|other| other < key) {
                if !pops.is_empty() {
                    // If those pops are aborted, this client gets an element instead.
                    break;
                }
                taker.answer(encode_error(&Error::WRONG_TYPE));
            } else if key < left.len() && pops.len() < most {
                let (server, client) = (self.router.server(), &taker.client);
                let check = || server.reauthorize(client, self.found.id, self.request.args());
                match if client.is_waiting() { check()? } else { Ok(()) } {
                    Ok(()) => {
                        left[key] -= 1;
                        pops.push(Pop { taker: taker.clone(), key });
                    }
                    Err(error) => taker.answer(encode_error(&error)),
                }
            }
        }
        Some(pops)
    }
}
