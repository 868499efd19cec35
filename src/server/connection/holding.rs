//! Holds the output of a node until its standby and its log have all that the output may reveal. Requests are executed meanwhile.
//!
//! Output is tagged with a round of the journal before its first write. It stays among the ready replies, so it counts as
//! memory of its client, and the connection neither moves nor lets the attendant reply.

use super::Connection;
use super::batch::Request;
use crate::command::{Found, Lock, Route, flag};
use crate::server::dispatch::Service;
use crate::state::durability::replication::{Keeper, Outflow, Verdict};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Waker;

/// What untagged output may reveal, as bits. Without any, it only waits for earlier output.
pub(super) mod exposure {
    /// Changes that are in the journal.
    pub(crate) const READS: u8 = 1;
    /// Changes of a request that another worker is still executing.
    pub(crate) const PUSHED: u8 = 2;
    /// Writes that `min-replicas-to-write` has admitted.
    pub(crate) const WRITES: u8 = 4;
    /// Those writes belong to a blocked client, and may never happen.
    pub(crate) const BLOCKED: u8 = 8;
    /// What other nodes count on, even after a power cut.
    pub(crate) const DURABLE: u8 = 16;
}

/// Output that waits for a round.
struct Hold {
    round: u64,
    bytes: usize,
    needs_standby: bool,
}

/// The tagged output of a connection, by [`Keeper`].
#[derive(Default)]
pub(super) struct Held([Option<Holds>; 2]);

impl Held {
    pub(super) fn note_written(&mut self, bytes: usize) {
        self.0.iter_mut().flatten().for_each(|holds| holds.released -= bytes);
    }
}

struct Holds {
    outflow: Arc<Outflow>,
    /// The bytes before the first hold, which may be written.
    released: usize,
    queue: VecDeque<Hold>,
}

impl Holds {
    /// Releases the output whose rounds are decided. Fails if some must never be sent.
    fn release(&mut self) -> io::Result<()> {
        while let Some(hold) = self.queue.front() {
            match self.outflow.verdict(hold.round) {
                None => break,
                Some(Verdict::Lost) => return Err(unconfirmed()),
                Some(Verdict::Revoked) if hold.needs_standby => return Err(unconfirmed()),
                Some(_) => self.released += hold.bytes,
            }
            self.queue.pop_front();
        }
        Ok(())
    }

    fn held(&self) -> usize {
        self.queue.iter().map(|hold| hold.bytes).sum()
    }
}

fn unconfirmed() -> io::Error {
    io::Error::other("the standby or the disk has not confirmed what the replies reveal")
}

/// The connections of a worker that wait for a round.
struct Group {
    outflow: Arc<Outflow>,
    round: u64,
    wakers: RefCell<Vec<Waker>>,
}

/// The latest group of a worker. One task waits for it, since each wake by another thread is a system call. That task
/// also asks for the round, after the connections that are ready now have added to it.
#[derive(Default)]
pub(super) struct Waiting(RefCell<Weak<Group>>);

impl Waiting {
    fn add(&self, outflow: &Arc<Outflow>, round: u64, waker: &Waker) {
        let latest = self.0.borrow().upgrade();
        match latest.filter(|group| group.round == round && Arc::ptr_eq(&group.outflow, outflow)) {
            Some(group) => group.wakers.borrow_mut().push(waker.clone()),
            None => {
                let wakers = RefCell::new(vec![waker.clone()]);
                let group = Rc::new(Group { outflow: outflow.clone(), round, wakers });
                self.0.replace(Rc::downgrade(&group));
                tokio::task::spawn_local(async move {
                    group.outflow.wait(round).await;
                    group.wakers.take().into_iter().for_each(Waker::wake);
                });
            }
        }
    }
}

fn may_write(found: Found) -> bool {
    let row = found.row;
    row.flags & (flag::WRITE | flag::TXN_STEP) != 0
        || row.route == Route::Transaction
        || (row.run.runs.is_some() && !row.has(flag::READONLY))
}

/// Returns whether a reply may depend on keys or functions. Logins, heartbeats and diagnostics do not.
#[inline]
fn may_reveal(found: Found) -> bool {
    let row = found.row;
    row.flags & (flag::READONLY | flag::READS_ALL | flag::REPLICAS) != 0
        || may_write(found)
        || !row.keys.is_none()
        || (row.lock != Lock::None && row.flags & (flag::LOADING | flag::ALLOW_BUSY) == 0)
        || matches!(found.full_name, "function|list" | "function|dump")
}

impl<S: Service> Connection<S> {
    /// Records what the replies to a batch may reveal, of which not all requests were refused.
    #[inline(always)]
    pub(super) fn note_exposure(&mut self, batch: &[Request], was_protected: bool) {
        let server = &self.worker.server;
        if self.session.needs_sync {
            self.session.needs_sync = false;
            self.exposure |= exposure::READS | exposure::DURABLE;
        }
        if !was_protected && !server.replication.is_holding() {
            // Holding may begin before the replies are ready.
            self.exposure |= exposure::READS;
            return;
        }
        let commands = || batch.iter().filter_map(|request| request.found);
        if commands().any(may_reveal) || self.session.is_import() {
            self.exposure |= exposure::READS;
        }
        if server.config.min_replicas_to_write() > 0
            && (was_protected || server.replication.is_protected())
            && commands().any(may_write)
        {
            self.exposure |=
                exposure::WRITES | if self.is_blocked() { exposure::BLOCKED } else { 0 };
        }
    }

    /// Returns how many of the `ready` bytes, at their end, must not be written yet. The connection is woken for them.
    ///
    /// # Errors
    /// Some of these bytes must never be written, since the standby or the disk may lack what they reveal.
    #[inline(always)]
    pub(super) fn hold(&mut self, ready: usize, waker: &Waker) -> io::Result<usize> {
        let exposed = self.exposure;
        if self.replies.borrow().waiting() == 0 {
            self.exposure = 0;
        }
        let replication = &self.worker.server.replication;
        let is_free = match &mut self.holds {
            _ if exposed > exposure::READS => false,
            None => !replication.is_holding(),
            Some(held) => {
                let is_free = |keeper: Keeper| match &held.0[keeper as usize] {
                    None => !replication.is_holding_for(keeper),
                    Some(Holds { outflow, queue, .. }) => {
                        queue.is_empty() && !outflow.is_behind() && !outflow.is_over()
                    }
                };
                let is_free = Keeper::ALL.into_iter().all(is_free);
                held.0.iter_mut().flatten().filter(|_| is_free).for_each(|it| it.released = ready);
                is_free
            }
        };
        if is_free { Ok(0) } else { self.tag_all(ready, exposed, waker) }
    }

    #[inline(never)]
    fn tag_all(&mut self, ready: usize, exposed: u8, waker: &Waker) -> io::Result<usize> {
        let mut held = self.holds.take();
        let mut fresh = Held::default();
        let Held([standby, log]) = held.as_deref_mut().unwrap_or(&mut fresh);
        let of_log = exposed & !(exposure::WRITES | exposure::BLOCKED);
        let bytes = self.tag((Keeper::Standby, standby), ready, exposed, waker)?;
        let bytes = self.tag((Keeper::Log, log), ready, of_log, waker)?.max(bytes);
        let is_waiting = [&*standby, &*log].into_iter().flatten().any(|it| !it.queue.is_empty());
        self.session.client.connection_state.note_holding(is_waiting);
        if standby.is_some() || log.is_some() {
            self.holds = Some(held.unwrap_or_else(|| Box::new(fresh)));
        }
        Ok(bytes)
    }

    fn tag(
        &self,
        (keeper, place): (Keeper, &mut Option<Holds>),
        ready: usize,
        exposed: u8,
        waker: &Waker,
    ) -> io::Result<usize> {
        let (server, client, mut released) = (&self.worker.server, &self.session.client, 0);
        let is_durable = keeper == Keeper::Log && exposed & exposure::DURABLE != 0;
        let must_wait = is_durable || server.replication.is_holding_for(keeper);
        // A log goes on when output no longer has to wait for it.
        let is_done =
            |holds: &mut Holds| holds.outflow.is_over() || !must_wait && holds.queue.is_empty();
        if let Some(mut holds) = place.take_if(is_done) {
            holds.release()?;
            released = holds.released;
        }
        if place.is_none() {
            let outflow =
                if is_durable { server.log.promised() } else { server.replication.awaited(keeper) };
            *place = outflow.map(|outflow| Holds { outflow, released, queue: VecDeque::new() });
        }
        let Some(holds) = place else {
            let has_written = exposed & (exposure::WRITES | exposure::BLOCKED) == exposure::WRITES;
            return if has_written { Err(unconfirmed()) } else { Ok(0) };
        };
        // The replies of a client that was killed may have been dropped.
        let untagged = ready.checked_sub(holds.released + holds.held());
        let bytes = untagged.filter(|_| !client.is_killed()).ok_or_else(unconfirmed)?;
        if bytes > 0 {
            let round = match exposed {
                0 => 0,
                _ if !must_wait && keeper == Keeper::Log => 0,
                _ if exposed & exposure::PUSHED != 0 => holds.outflow.rounds.mark(),
                _ => holds.outflow.rounds.changed(),
            };
            let needs_standby = exposed & exposure::WRITES != 0;
            match holds.queue.back_mut().filter(|last| last.round >= round) {
                Some(last) => {
                    last.bytes += bytes;
                    last.needs_standby |= needs_standby;
                }
                None => {
                    holds.queue.push_back(Hold { round, bytes, needs_standby });
                    if holds.outflow.verdict(round).is_none() {
                        self.worker.waiting.add(&holds.outflow, round, waker);
                    }
                }
            }
        }
        holds.release()?;
        debug_assert_eq!(holds.released + holds.held(), ready, "output without a tag");
        debug_assert!(
            holds.queue.iter().is_sorted_by(|a, b| a.round < b.round),
            "holds out of order"
        );
        Ok(ready - holds.released)
    }
}
