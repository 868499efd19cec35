//! Holds output back until the standby and the log of a node have all that the output may reveal, and after FLUSHALL
//! until a snapshot is saved. Requests are executed meanwhile. This serves the connections of a node, and those of a
//! coordinator whose local nodes execute their requests.
//!
//! Requests note in their session what they expose. Before new output is written, it gets a *hold* for each round of the
//! journal that it needs: no byte from there on leaves until that round is confirmed. The output stays among the ready
//! replies, so it counts as memory of its client, and the connection neither moves nor lets the attendant reply.

use super::Connection;
use super::batch::Request;
use crate::server::Wait;
use crate::server::dispatch::Service;
use crate::server::local::LocalNode;
use crate::state::Exposure;
use crate::state::durability::replication::{Keeper, Outflow, Verdict};
use crate::task::spawn_local;
use smallvec::SmallVec;
use std::cell::RefCell;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Waker;

struct Hold {
    /// The number of ready bytes before it.
    start: usize,
    outflow: Arc<Outflow>,
    round: u64,
    needs_standby: bool,
}

#[derive(Default)]
pub(super) struct Holds {
    /// In the order of their starts.
    all: SmallVec<Hold, 2>,
    /// So many ready bytes have all holds that they need.
    covered: usize,
}

impl Holds {
    pub(super) fn note_written(&mut self, bytes: usize) {
        self.covered -= bytes;
        self.all.iter_mut().for_each(|hold| hold.start -= bytes);
    }

    /// Removes the holds whose rounds are decided. Fails if some output must never be sent.
    fn release(&mut self) -> io::Result<()> {
        let mut is_lost = false;
        self.all.retain(|hold| {
            let verdict = hold.outflow.verdict(hold.round);
            is_lost |= verdict.is_some_and(|it| !it.allows_reply(hold.needs_standby));
            verdict.is_none()
        });
        if is_lost { Err(unconfirmed()) } else { Ok(()) }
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

/// The groups of a worker. One task waits for each, since each wake by another thread is a system call. That task also
/// asks for the round, or writes it to the log, after the connections that are ready now have added to it.
#[derive(Default)]
pub(super) struct Waiting(RefCell<Vec<Weak<Group>>>);

impl Waiting {
    fn add(&self, outflow: &Arc<Outflow>, round: u64, waker: &Waker) {
        let mut groups = self.0.borrow_mut();
        let is_same =
            |group: &Rc<Group>| group.round == round && Arc::ptr_eq(&group.outflow, outflow);
        if let Some(group) = groups.iter().rev().filter_map(Weak::upgrade).find(is_same) {
            return group.wakers.borrow_mut().push(waker.clone());
        }
        let wakers = RefCell::new(vec![waker.clone()]);
        let group = Rc::new(Group { outflow: outflow.clone(), round, wakers });
        groups.retain(|group| group.strong_count() > 0);
        groups.push(Rc::downgrade(&group));
        spawn_local(async move {
            group.outflow.wait(round).await;
            group.wakers.take().into_iter().for_each(Waker::wake);
        });
    }
}

impl<S: Service> Connection<S> {
    /// At a node, records what the replies to a batch may reveal, of which not all requests were refused.
    #[inline(always)]
    pub(super) fn note_exposure(&mut self, batch: &[Request], was_protected: bool) {
        // Holding may begin before the replies are ready.
        let is_free = !was_protected && !self.worker.server.is_holding();
        self.session.exposure.bits |=
            if is_free { Exposure::READS } else { self.exposure_of(batch, was_protected) };
    }

    #[inline(never)]
    fn exposure_of(&self, batch: &[Request], was_protected: bool) -> u8 {
        let mut bits = if self.session.is_import() { Exposure::READS } else { 0 };
        let node = &self.worker.nodes.all()[0];
        for request in batch {
            let args = || self.decoder.args(&self.input[request.at..], &request.decoded);
            bits |= request
                .found
                .map_or(0, |found| node.exposure(found, args, request.route_key, was_protected));
        }
        bits | if bits & Exposure::WRITES != 0 && self.is_blocked() { Exposure::BLOCKED } else { 0 }
    }

    /// At a coordinator, asks for the rounds at once: the replies may be behind those that other nodes still owe.
    #[inline(always)]
    pub(super) fn hold_early(&mut self, waker: &Waker) -> io::Result<()> {
        if matches!(self.wait, Wait::Confirmation) {
            return self.await_confirmation(waker).inspect_err(|_| self.kill_client());
        }
        let exposure = self.session.exposure;
        let is_behind =
            || self.replies.borrow().waiting() > 0 && !exposure.has(Exposure::UNDER_WAY);
        if exposure.bits != 0 && (is_behind() || self.session.is_paused()) {
            self.add_holds(waker).inspect_err(|_| self.kill_client())
        } else {
            Ok(())
        }
    }

    /// Has the next request tried again when no hold is left. A client with CLIENT REPLY OFF has holds without output.
    #[cold]
    fn await_confirmation(&mut self, waker: &Waker) -> io::Result<()> {
        if self.session.exposure.bits != 0 {
            self.add_holds(waker)?;
        }
        self.holds.iter_mut().try_for_each(|holds| holds.release())?;
        if self.holds.as_ref().is_none_or(|holds| holds.all.is_empty()) {
            (self.wait, self.session.routing.has_holds) = (Wait::Turn, false);
            waker.wake_by_ref();
        }
        Ok(())
    }

    /// Returns how many of the `ready` bytes, at their end, must not be written yet. The connection is woken for them.
    ///
    /// # Errors
    /// Some of these bytes must never be written, since the standby or the disk may lack what they reveal.
    #[inline(always)]
    pub(super) fn hold(&mut self, ready: usize, waker: &Waker) -> io::Result<usize> {
        let bits = self.session.exposure.bits;
        let is_free =
            || !Self::FORWARDS && bits == Exposure::READS && !self.worker.server.is_holding();
        if self.holds.is_none() && (is_free() || bits == 0) {
            Ok(0)
        } else {
            self.update_holds(ready, waker).inspect_err(|_| self.kill_client())
        }
    }

    /// Notes that the server ends this connection. Otherwise the client's waiting requests would still run, possibly
    /// after those that it sends on its next connection.
    #[cold]
    fn kill_client(&self) {
        if Self::FORWARDS {
            self.session.client.kill();
        }
    }

    #[inline(never)]
    fn update_holds(&mut self, ready: usize, waker: &Waker) -> io::Result<usize> {
        if self.session.exposure.bits != 0
            && self.holds.as_ref().is_none_or(|it| ready > it.covered)
        {
            self.add_holds(waker)?;
        }
        let (Some(holds), client) = (&mut self.holds, &self.session.client) else { return Ok(0) };
        // The replies of a client that was killed may have been dropped.
        if client.is_killed() || ready < holds.covered {
            return Err(unconfirmed());
        }
        holds.covered = ready;
        holds.release()?;
        self.session.routing.has_holds = !holds.all.is_empty();
        client.connection_state.note_holding(!holds.all.is_empty());
        Ok(holds.all.first().map_or(0, |hold| ready - hold.start))
    }

    /// Holds the output that is not covered yet, and all that follows it.
    fn add_holds(&mut self, waker: &Waker) -> io::Result<()> {
        let (exposure, worker) = (self.session.exposure, self.worker.clone());
        let is_under_way = !Self::FORWARDS || exposure.has(Exposure::UNDER_WAY);
        if !is_under_way || self.replies.borrow().waiting() == 0 {
            self.session.exposure = Exposure::default();
        }
        if exposure.has(Exposure::SAVED) {
            for outflow in worker.nodes.all().iter().filter_map(|it| it.handle.saves.outflow()) {
                self.add_hold(&outflow, Exposure::default(), false, waker);
            }
        }
        let mut nodes =
            worker.nodes.all().iter().filter(|it| !Self::FORWARDS || exposure.nodes & it.bit != 0);
        nodes.try_for_each(|node| self.hold_for(node, exposure, waker))
    }

    fn hold_for(&mut self, node: &LocalNode, exposure: Exposure, waker: &Waker) -> io::Result<()> {
        let needs_standby = exposure.has(Exposure::WRITES);
        match node.awaited(Keeper::Standby) {
            Some(outflow) => self.add_hold(&outflow, exposure, needs_standby, waker),
            None if needs_standby && !exposure.has(Exposure::BLOCKED) => return Err(unconfirmed()),
            None => {}
        }
        let promised =
            exposure.has(Exposure::DURABLE).then(|| node.handle.log.promised()).flatten();
        if let Some(outflow) = promised.as_ref().or(node.awaited(Keeper::Log).as_deref()) {
            self.add_hold(outflow, exposure, false, waker);
        }
        Ok(())
    }

    fn add_hold(
        &mut self,
        outflow: &Arc<Outflow>,
        exposure: Exposure,
        needs_standby: bool,
        waker: &Waker,
    ) {
        let round = if exposure.has(Exposure::PUSHED) {
            outflow.rounds.mark()
        } else {
            outflow.rounds.changed()
        };
        if outflow.verdict(round) == Some(Verdict::Acknowledged) {
            return;
        }
        self.session.routing.has_holds = true;
        let holds = self.holds.get_or_insert_default();
        match holds.all.iter_mut().find(|it| it.round == round && Arc::ptr_eq(&it.outflow, outflow))
        {
            Some(same) => same.needs_standby |= needs_standby,
            None => {
                holds.all.push(Hold {
                    start: holds.covered,
                    outflow: outflow.clone(),
                    round,
                    needs_standby,
                });
                self.worker.waiting.add(outflow, round, waker);
            }
        }
    }
}
