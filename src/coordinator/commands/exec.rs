//! Executes EXEC in several steps. It may have to wait for a slot, and for the nodes before this server executes its
//! own part of the queue. The connection retries it until there is a reply, and executes nothing else meanwhile.

use super::{Retry, subscribing, watching};
use crate::command::{Found, Runs, queued};
use crate::coordinator::Coordinator;
use crate::coordinator::link::class::Class;
use crate::coordinator::link::unsent::UnsentGuard;
use crate::coordinator::plan::failure::NOT_SENT;
use crate::coordinator::plan::gather::{Caller, Held, Sink, count};
use crate::coordinator::plan::transaction::{self, Execute, Transaction};
use crate::coordinator::plan::users::{NOT_ENFORCED, carried};
use crate::coordinator::plan::{Part, Planned, Stop};
use crate::coordinator::router::LinkChoice;
use crate::coordinator::router::lane::{Lane, Lanes, gather};
use crate::coordinator::transaction::queue::begin;
use crate::resp::{Args, Error};
use crate::server::failure::NodeReply;
use crate::server::{Call, Outcome, Queue};
use crate::state::Subscription;
use crate::stats::Timestamp;
use bytes::Bytes;
use std::rc::Rc;

/// A transaction that has been sent at least partly.
pub(super) struct SentTransaction {
    choice: LinkChoice,
    transaction: Transaction,
    replies: Vec<NodeReply>,
    /// The parts that were sent last, and their pending replies.
    awaited: Vec<usize>,
    held: Rc<Held>,
    /// Memory of all parts, in bytes.
    parts_memory: usize,
    /// The part of this memory that the queue's size already includes.
    counted: usize,
    /// The stages to send when these parts have been executed, in reverse order.
    later: Vec<Vec<(usize, Part)>>,
    /// Held if parts wait for others, or for the connection that watches keys.
    _unsent: Option<UnsentGuard>,
}

impl SentTransaction {
    /// Returns the memory of the parts and their replies, in bytes.
    fn memory(&self) -> usize {
        let replies = self.replies.iter().flatten().map(Bytes::len).sum::<usize>();
        self.parts_memory + replies + self.held.memory()
    }
}

impl Coordinator {
    /// Executes a queue, or continues to do so.
    pub(super) fn exec(&self, call: &mut Call<'_>, queue: Queue) -> Outcome {
        if let Some(&Retry::Commit { since, ref result }) = Retry::of(call) {
            let Some(result) = result.take() else {
                call.session.queue = Some(Box::new(queue));
                return Outcome::Wait;
            };
            *call.pending = None;
            return match result {
                Ok(Some(executed)) => self.reply(call, &queue, executed, since),
                Ok(None) => Self::cancel(call),
                Err(error) => call.reject_request(error),
            };
        }
        let spans_nodes =
            !queue.is_sent && self.router.spans_nodes(&queue, watching::lanes(call.session));
        // A client that has just received a large reply is expected to get another one.
        let bytes = queue.bytes.max(call.replies.borrow().recent());
        let class = Class::of_all(bytes, queued(&queue).map(|(found, _)| found));
        // Neither the connections that watch keys nor those that carry messages may overtake the client's requests on
        // the links.
        let overtakes = call.replies.borrow().waiting() > 0
            && (spans_nodes
                || watching::lanes(call.session).is_some()
                || queued(&queue).any(|(found, _)| subscribing::concerns(found)));
        if overtakes || !Self::is_in_turn(call, class) {
            call.session.queue = Some(Box::new(queue));
            return Outcome::Wait;
        }
        if class == Class::Slow && self.learn(call, digests(&queue)) {
            call.session.queue = Some(Box::new(queue));
            return Outcome::Wait;
        }
        if spans_nodes {
            let (since, result) = (call.started, begin(&self.router, call, &queue));
            return hold(call, Queue { is_sent: true, ..queue }, Retry::Commit { since, result });
        }
        let since = match Retry::take(call) {
            Some(Retry::Nodes(underway)) => return self.go_on(call, queue, underway),
            Some(Retry::Slots { since }) => since,
            Some(Retry::Watches { since, held }) => match held.take() {
                None => return hold(call, queue, Retry::Watches { since, held }),
                Some(replies) if replies.iter().any(watching::has_changed) => {
                    return Self::cancel(call);
                }
                Some(_) => since,
            },
            _ => match watching::lanes(call.session).filter(|lanes| lanes.lanes.len() > 1) {
                // Otherwise, the first nodes would execute their parts before another refuses its own.
                Some(lanes) => {
                    let held = lanes.ask_for_changes(call.session);
                    return hold(call, queue, Retry::Watches { since: call.started, held });
                }
                None => call.started,
            },
        };
        let table = self.router.routes().shared_table();
        let is_foreign = |part: &Part| !self.router.routes().is_larder(part.node);
        let plan = |found, db, args: Args<'_>| match self.router.plan(class, found, db, args)? {
            Planned::Parts(parts, _)
                if carried(call.session, found).is_some() && parts.iter().any(is_foreign) =>
            {
                Err(Stop::Fail(NOT_ENFORCED))
            }
            planned => Ok(planned),
        };
        let planned = transaction::plan(call.server, table, call.session, &queue, plan);
        let (mut transaction, mut parts) = match planned {
            Ok(planned) => planned,
            Err(Stop::Wait) if !self.router.is_overdue(since, Timestamp::now()) => {
                self.router.park(call.session.client.clone(), since);
                return hold(call, queue, Retry::Slots { since });
            }
            Err(Stop::Wait) => return call.reject_request(Error::CLUSTER_DOWN),
            Err(Stop::Fail(error)) => return call.reject_request(error),
        };
        let is_quiet = call.session.is_quiet;
        let choice = LinkChoice { proto: call.session.proto(), class, started: since, is_quiet };
        let lanes = watching::lanes(call.session);
        if lanes.is_some_and(|lanes| lanes.epoch != self.router.routes().table().epoch()) {
            // The watched keys may have changed under another table.
            return Self::cancel(call);
        }
        if let Some(lanes) = lanes {
            Self::add_checks(lanes, &mut transaction, &mut parts);
        }
        // A client that watches keys has its own connections to their nodes, where this may come too late.
        self.router.send_libraries(&parts, choice, &queue);
        let one_by_one =
            lanes.is_some() || (parts.len() > 1 && self.may_refuse(&parts, call.started));
        if !one_by_one && !transaction.has_local() {
            for (found, args) in queued(&queue) {
                call.server.show(call.session, found.row, args);
            }
            let caller = Caller::reserve(call, exec_id(), queue.bytes, false);
            let sink = Sink::Transaction(caller, transaction);
            self.router.scatter(sink, choice, parts);
            return Outcome::Pending;
        }
        let count = parts.len();
        let mut underway = SentTransaction {
            choice,
            transaction,
            replies: vec![Err(NOT_SENT); count],
            awaited: Vec::new(),
            held: Held::new(call.session.client.clone()),
            parts_memory: parts.iter().map(Part::memory).sum(),
            counted: 0,
            later: self.stages(parts, lanes, call.started),
            _unsent: one_by_one.then(|| self.router.unsent.guard()),
        };
        if !self.send_next(&mut underway, lanes) {
            return self.finish(call, &queue, underway);
        }
        hold(call, queue, Retry::Nodes(underway))
    }

    fn may_refuse(&self, parts: &[Part], now: Timestamp) -> bool {
        let routes = self.router.routes();
        parts.iter().any(|part| routes.may_be_full(part.node, now))
    }

    /// Arranges the parts in stages, in reverse order. Nodes that may refuse their part come first, one at a time, so
    /// that the others do not execute theirs in vain.
    fn stages(
        &self,
        parts: Vec<Part>,
        lanes: Option<&Lanes>,
        now: Timestamp,
    ) -> Vec<Vec<(usize, Part)>> {
        let routes = self.router.routes();
        let watches = |part: &Part| lane_to(lanes, part.node).is_some();
        let (mut doubtful, rest): (Vec<_>, Vec<_>) = parts
            .into_iter()
            .enumerate()
            .partition(|(_, part)| watches(part) || routes.may_be_full(part.node, now));
        let mut stages = Vec::new();
        if !rest.is_empty() {
            stages.push(rest);
        }
        // The last one is sent first: nodes that only check whether a watched key has changed.
        doubtful.sort_by_key(|(_, part)| (watches(part), part.preamble == 1));
        stages.extend(doubtful.into_iter().map(|part| vec![part]));
        stages
    }

    /// Sends the next stage. Returns false if there is none, or if one of its nodes has left the cluster.
    fn send_next(&self, underway: &mut SentTransaction, lanes: Option<&Lanes>) -> bool {
        let Some(stage) = underway.later.pop() else { return false };
        let (awaited, mut parts): (Vec<usize>, Vec<Part>) = stage.into_iter().unzip();
        let sink = Sink::Held(Rc::downgrade(&underway.held));
        if let [part] = parts.as_mut_slice()
            && let Some(lane) = lane_to(lanes, part.node)
        {
            underway.awaited = awaited;
            let asked = lane.ask(
                underway.choice.proto,
                part.db,
                part.request.as_bytes(),
                part.preamble + 1,
            );
            gather(sink, vec![asked]);
            return true;
        }
        // The table may have changed since the first stage.
        for part in &mut parts {
            let node = self.router.routes().index_of(underway.transaction.table(), part.node);
            let Some(node) = node else { return false };
            part.node = node;
        }
        underway.awaited = awaited;
        self.router.scatter(sink, underway.choice, parts);
        true
    }

    fn go_on(&self, call: &mut Call<'_>, queue: Queue, mut underway: SentTransaction) -> Outcome {
        let Some(replies) = underway.held.take() else {
            return hold(call, queue, Retry::Nodes(underway));
        };
        let good =
            replies.iter().all(|reply| matches!(reply, Ok(reply) if reply.starts_with(b"*")));
        for (&part, reply) in underway.awaited.iter().zip(replies) {
            underway.replies[part] = reply;
        }
        let is_changed = |reply: &NodeReply| reply.as_deref().is_ok_and(watching::is_changed);
        if underway.replies.iter().any(is_changed) {
            return Self::leave_out(call, &underway);
        }
        let lanes = watching::lanes(call.session);
        let is_unchecked = |(_, part): &(usize, Part)| lane_to(lanes, part.node).is_some();
        // Once a part was executed, the others follow: their nodes know whether a watched key has changed.
        let is_unbegun = underway.replies.iter().flatten().all(|reply| reply == "*0\r\n");
        if good
            && is_unbegun
            && lanes.is_some_and(|lanes| lanes.epoch != self.router.routes().table().epoch())
            && underway.later.iter().flatten().any(is_unchecked)
        {
            // Watched keys may have moved and changed.
            return Self::leave_out(call, &underway);
        }
        if good && self.send_next(&mut underway, lanes) {
            return hold(call, queue, Retry::Nodes(underway));
        }
        self.finish(call, &queue, underway)
    }

    /// Ends an EXEC because a watched key has changed.
    fn leave_out(call: &mut Call<'_>, underway: &SentTransaction) -> Outcome {
        let was_executed = |reply: &NodeReply| {
            reply.as_deref().is_ok_and(|reply| !watching::is_changed(reply) && reply != b"*0\r\n")
        };
        if underway.replies.iter().any(was_executed) {
            call.session.watching = None;
            return call.refuse(Error::new(
                "ERR a watched key has changed while EXEC was executed: some nodes have executed their part, others nothing",
            ));
        }
        Self::cancel(call)
    }

    /// Replies to an EXEC that has executed nothing because a watched key has changed.
    fn cancel(call: &mut Call<'_>) -> Outcome {
        call.session.watching = None;
        call.answer(|_, reply| {
            reply.null_array();
            Ok(())
        })
    }

    fn finish(&self, call: &mut Call<'_>, queue: &Queue, underway: SentTransaction) -> Outcome {
        self.reply(call, queue, (underway.transaction, underway.replies), underway.choice.started)
    }

    /// Executes this server's own part if the nodes have executed theirs, and replies.
    fn reply(
        &self,
        call: &mut Call<'_>,
        queue: &Queue,
        (mut transaction, replies): (Transaction, Vec<NodeReply>),
        since: Timestamp,
    ) -> Outcome {
        call.session.watching = None;
        let now = Timestamp::now();
        let of_command = |(found, args)| subscribing::named(call.session, found, args);
        let subscriptions: Vec<Subscription> = queued(queue).flat_map(of_command).collect();
        let each_ns = transaction.each_ns(since, now);
        let here = &mut Here { coordinator: self, call, queue, each_ns };
        let mut reply = transaction.merge(&replies, here);
        if !subscriptions.is_empty() {
            let mut caller = Caller::reserve(call, exec_id(), reply.len(), false);
            caller.started = since;
            return self.answer_confirmed(call, caller, subscriptions, reply.take(), false);
        }
        count(call.stats, exec_id(), now.ns_since(since), reply.front());
        reply.share();
        call.replies.borrow_mut().writer().append(&mut reply);
        // Already counted here, with its total time.
        Outcome::Pending
    }
}

/// Executes a part of a queue on this server.
struct Here<'a, 'c> {
    coordinator: &'a Coordinator,
    call: &'a mut Call<'c>,
    queue: &'a Queue,
    each_ns: u64,
}

impl Execute for Here<'_, '_> {
    fn execute(&mut self, number: usize, found: Found) -> Result<Bytes, Error> {
        let (_, args) = &self.queue.commands[number];
        self.coordinator.run_here(self.call, found, args.args())
    }

    fn executed(&mut self, number: usize, found: Found, reply: &[u8]) {
        let (_, args) = &self.queue.commands[number];
        count(self.call.stats, found.id, self.each_ns, reply);
        self.call.server.show(self.call.session, found.row, args.args());
    }
}

/// Returns the digests by which a queue names scripts.
fn digests(queue: &Queue) -> impl Iterator<Item = &[u8]> {
    let scripts =
        queued(queue).filter(|(found, _)| matches!(found.row.run.runs, Some(Runs::Digest(_))));
    scripts.map(|(_, args)| args.at(1))
}

/// Makes the connection retry EXEC.
fn hold(call: &mut Call<'_>, mut queue: Queue, mut retry: Retry) -> Outcome {
    if let Retry::Nodes(underway) = &mut retry {
        // Counts for the client, like the queue itself.
        let memory = underway.memory();
        queue.bytes = queue.bytes - underway.counted + memory;
        underway.counted = memory;
        queue.is_sent = true;
    }
    retry.keep(call);
    call.session.queue = Some(Box::new(queue));
    Outcome::Wait
}

/// Returns the client's own connection to a node, if it watches keys there.
fn lane_to(lanes: Option<&Lanes>, node: usize) -> Option<&Lane> {
    lanes?.lanes.iter().find(|lane| lane.node == node)
}

fn exec_id() -> u16 {
    crate::command::find(b"EXEC").map_or(0, |found| found.id)
}
