//! Executes EXEC in several steps. It may have to wait for a slot, and for the nodes before this server executes its
//! own part of the queue. The connection retries it until there is a reply, and executes nothing else meanwhile.

use super::unlocked::stages::Stages;
use super::{Retry, subscribing, watching};
use crate::command::{Found, Runs, queued};
use crate::coordinator::Coordinator;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::gather::{Caller, Sink, count};
use crate::coordinator::plan::transaction::{self, Execute, Transaction};
use crate::coordinator::plan::users::{NOT_ENFORCED, carried};
use crate::coordinator::plan::{Part, Planned, Stop};
use crate::coordinator::router::LinkChoice;
use crate::coordinator::router::scheduler::{Role, Work};
use crate::coordinator::transaction::queue::begin;
use crate::resp::{Args, Error};
use crate::server::failure::NodeReply;
use crate::server::{Call, Outcome, Queue};
use crate::state::Subscription;
use crate::stats::Timestamp;
use bytes::Bytes;
use std::task::Poll;

impl Coordinator {
    /// Adds an EXEC to the worker's queue of transactions, or makes it wait for that. Returns one that has another way.
    pub(super) fn queue_exec(&self, call: &mut Call<'_>, queue: Queue) -> Result<Outcome, Queue> {
        // An EXEC that is under way goes on as it has begun.
        let has_begun = !matches!(Retry::of(call), None | Some(Retry::Scripts(_)));
        let (has_queued, may_queue) = (Self::has_queued(call), self.may_queue_all(call, &queue));
        if has_begun || !has_queued && !may_queue {
            return Err(queue);
        }
        let needs_batch = self.router.spans_nodes(&queue, None) || Self::prefers_batch(call);
        let role = match has_queued {
            true => self.role_behind(call, needs_batch, queue.bytes).filter(|_| may_queue),
            // It would overtake the client's requests on the links.
            false if needs_batch => {
                (call.replies.borrow().waiting() == 0).then_some(Role::Transaction)
            }
            false if self.contend(call, queued(&queue)) => Some(Role::Contender),
            false => return Err(queue),
        };
        let Some(role) = role.filter(|_| !self.learn(call, digests(&queue))) else {
            call.session.queue = Some(Box::new(queue));
            return Ok(Outcome::Wait);
        };
        queued(&queue).for_each(|(found, args)| call.server.show(call.session, found.row, args));
        Ok(self.enqueue(call, exec_id(), Work::Exec(queue), role))
    }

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
        if let Some(Retry::Stages { .. }) = Retry::of(call)
            && let Some(Retry::Stages { since, stages, counted }) = Retry::take(call)
        {
            return self.go_on(
                call,
                Queue { bytes: queue.bytes - counted, ..queue },
                since,
                stages,
            );
        }
        if self.moves_watch_to_link(call) {
            call.session.queue = Some(Box::new(queue));
            return Outcome::Wait;
        }
        if call.session.watching.as_ref().is_some_and(|it| it.watch.is_touched()) {
            *call.pending = None;
            return Self::cancel(call);
        }
        let spans_nodes = self.router.spans_nodes(&queue, watching::dedicated_links(call.session));
        // A client that has just received a large reply is expected to get another one.
        let bytes = queue.bytes.max(call.replies.borrow().recent());
        let class = Class::of_all(bytes, queued(&queue).map(|(found, _)| found));
        // Neither the connections that watch keys nor those that carry messages may overtake the client's requests on
        // the links.
        let overtakes = call.replies.borrow().waiting() > 0
            && (spans_nodes
                || watching::dedicated_links(call.session).is_some()
                || queued(&queue).any(|(found, _)| subscribing::concerns(found)));
        if overtakes || !Self::is_in_turn(call, class) {
            call.session.queue = Some(Box::new(queue));
            return Outcome::Wait;
        }
        let class = call.session.link_class;
        if class == Class::Slow && self.learn(call, digests(&queue)) {
            call.session.queue = Some(Box::new(queue));
            return Outcome::Wait;
        }
        if spans_nodes {
            let (since, result) = (call.started, begin(&self.router, call, &queue));
            return hold(call, Queue { is_sent: true, ..queue }, Retry::Commit { since, result });
        }
        let since = match Retry::take(call) {
            Some(Retry::Slots { since }) => since,
            _ => call.started,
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
                self.router.await_table(call.session.client.clone(), since);
                return hold(call, queue, Retry::Slots { since });
            }
            Err(Stop::Wait) => return call.reject_request(Error::CLUSTER_DOWN),
            Err(Stop::Fail(error)) => return call.reject_request(error),
        };
        let (is_quiet, client) = (call.session.is_quiet, call.session.client.id);
        let choice =
            LinkChoice { proto: call.session.proto(), class, started: since, is_quiet, client };
        let dedicated_links = watching::dedicated_links(call.session);
        if dedicated_links.is_some_and(|dedicated_links| {
            dedicated_links.epoch != self.router.routes().table().epoch()
        }) {
            // The watched keys may have changed under another table.
            return Self::cancel(call);
        }
        if let Some(dedicated_links) = dedicated_links {
            Self::add_checks(dedicated_links, &mut transaction, &mut parts);
        }
        // A client that watches keys has its own connections to their nodes, where this may come too late.
        self.router.send_libraries(&parts, choice, &queue);
        let one_by_one =
            dedicated_links.is_some() || (parts.len() > 1 && self.may_refuse(&parts, call.started));
        if !one_by_one && !transaction.has_local() {
            for (found, args) in queued(&queue) {
                call.server.show(call.session, found.row, args);
            }
            let is_short = queued(&queue).all(|(found, args)| found.row.is_reply_short(args));
            let caller = Caller::reserve(call, exec_id(), queue.bytes, is_short);
            let sink = Sink::Transaction(caller, transaction);
            self.router.scatter(sink, choice, parts);
            return Outcome::Pending;
        }
        let dedicated_links = watching::take_dedicated_links(call.session);
        let (client, planned) = (&call.session.client, (transaction, parts));
        let stages =
            Stages::new((&self.router, client), (choice, dedicated_links), planned, one_by_one);
        self.go_on(call, queue, since, stages)
    }

    fn may_refuse(&self, parts: &[Part], now: Timestamp) -> bool {
        let routes = self.router.routes();
        parts.iter().any(|part| routes.may_be_full(part.node, now))
    }

    fn go_on(
        &self,
        call: &mut Call<'_>,
        queue: Queue,
        since: Timestamp,
        mut stages: Stages,
    ) -> Outcome {
        match stages.poll() {
            Poll::Ready(Ok(Some(executed))) => self.reply(call, &queue, executed, since),
            Poll::Ready(Ok(None)) => Self::cancel(call),
            Poll::Ready(Err(error)) => {
                call.session.watching = None;
                call.refuse(error)
            }
            Poll::Pending => {
                // It counts for the client, like the queue itself.
                let counted = stages.memory();
                let queue = Queue { bytes: queue.bytes + counted, is_sent: true, ..queue };
                hold(call, queue, Retry::Stages { since, stages, counted })
            }
        }
    }

    /// Replies to an EXEC that has executed nothing because a watched key has changed.
    fn cancel(call: &mut Call<'_>) -> Outcome {
        call.session.watching = None;
        call.answer(|_, reply| {
            reply.null_array();
            Ok(())
        })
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
        let start = Timestamp::now();
        let reply = self.coordinator.run_here(self.call, found, args.args());
        let (server, ns) = (self.call.server, Timestamp::now().ns_since(start));
        if server.may_be_slow(ns) {
            server.note_slow(ns, found.id, args.args(), &self.call.session.client);
        }
        reply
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
fn hold(call: &mut Call<'_>, queue: Queue, retry: Retry) -> Outcome {
    retry.keep(call);
    call.session.queue = Some(Box::new(queue));
    Outcome::Wait
}

fn exec_id() -> u16 {
    crate::command::find(b"EXEC").map_or(0, |found| found.id)
}
