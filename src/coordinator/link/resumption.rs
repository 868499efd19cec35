//! What becomes of the requests that a broken connection leaves unanswered.
//!
//! If the connection was registered for completion records (`cluster/failover/records.rs`), the next connection begins by
//! asking for them, at the same node or at its standby. Otherwise, or if there is no next connection in time, the requests
//! fail. They fail only once the node cannot execute them any more.

use super::deliver::{Target, finish};
use super::holding::TAKEOVER_MAX;
use super::queue::{Expected, Group, InFlight};
use super::retained::Retained;
use super::{Link, State};
use crate::cluster::failover::records::{Remedy, Unanswered, remedies};
use crate::command::{Group as Family, flag, lookup};
use crate::coordinator::backend::handshake::{converse, text_of, within};
use crate::net::Stream;
use crate::resp::raw::{encode_error, text};
use crate::resp::{Decoder, ErrorCode, Limits};
use crate::server::failure::Failure;
use crate::slot::slot_of;
use crate::state::transactions::ledger::verb::Verb;
use crate::state::{AWAITS_LEASE, Atomicity};
use crate::stats::Timestamp;
use anyhow::{Context, Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;

/// The requests that were sent on a broken connection.
pub(super) struct Uncertain {
    sent: VecDeque<InFlight<Target>>,
    retained: Option<Retained>,
    /// Why the connection broke.
    why: String,
    /// The node will not execute them any more.
    pub(super) is_closed: bool,
}

/// Reads from the bytes of a group what it does, and counts its answered requests. `None` if it must not be sent again.
fn examine(group: &mut Group<Target>) -> Option<Unanswered> {
    let mut request = Unanswered { slots: Some(Vec::new()), ..Unanswered::default() };
    let (mut rest, mut decoder, mut count) = (&group.encoded[..], Decoder::default(), 0_usize);
    while !rest.is_empty() {
        let decoded = decoder
            .decode(rest, Limits { bulk_max: rest.len() as i64, authenticated: true })
            .ok()??;
        let args = decoder.args(rest, &decoded);
        if !args.is_empty() {
            // DEBUG may be what has stopped the node.
            let row = lookup(args).ok().filter(|it| !it.row.has(flag::PROTECTED))?.row;
            count += 1;
            request.may_write |= row.has_effects();
            let has_other_keys = row.lock.is_whole() || row.has(flag::READS_ALL);
            request.slots.take_if(|_| has_other_keys && row.group != Family::Transactions);
            if let Some(slots) = &mut request.slots {
                slots.extend(row.keys.positions(args).map(|at| slot_of(args.at(at))));
            }
        }
        rest = &rest[decoded.length..];
    }
    group.answered = count.checked_sub(group.unanswered.len())?;
    Some(request)
}

/// Returns whether somebody waits for the reply to a request.
fn is_awaited(request: &InFlight<Target>) -> bool {
    matches!(request.expected, Expected::Reply(_) | Expected::Unselected(_))
}

impl Link {
    /// Registers the connection for completion records, if that is due.
    #[inline]
    pub(super) fn register(&self) {
        if self.has_pairs.get() && self.state.get() == State::Up {
            self.wire.queue.borrow_mut().register();
        }
    }

    /// Handles a broken connection. With `all`, its unsent requests fail.
    pub(super) fn lose(&self, all: bool, why: String) {
        let retained = self.wire.queue.borrow_mut().retained.take();
        let (sent, unsent) = self.wire.queue.borrow_mut().fail(all);
        self.finish_with(unsent, Failure::CLUSTER_DOWN);
        self.settle();
        if sent.iter().any(is_awaited) {
            self.uncertain.replace(Some(Uncertain { sent, retained, why, is_closed: false }));
        }
    }

    /// Fails the requests that were sent on the broken connection.
    pub(super) fn settle(&self) {
        if let Some(Uncertain { sent, why, .. }) = self.uncertain.take() {
            self.finish_sent(sent, &why);
        }
    }

    /// Records that the node will not execute them any more. They fail, unless they can wait for a report.
    pub(super) fn settle_closed(&self) {
        self.uncertain.borrow_mut().iter_mut().for_each(|it| it.is_closed = true);
        if self.uncertain_id().is_none() || !self.may_hold() {
            self.settle();
        }
    }

    /// Has the node close the broken connection, as there is no new one that would.
    pub(super) async fn settle_unconnected(&self) {
        if self.uncertain.borrow().as_ref().is_some_and(|it| !it.is_closed) {
            self.control.unlink(&self.name()).await;
        }
        self.settle_closed();
    }

    /// Returns the id of the broken connection, if it was registered.
    fn uncertain_id(&self) -> Option<u64> {
        Some(self.uncertain.borrow().as_ref()?.retained.as_ref()?.id)
    }

    /// Asks on a new connection for the records of the broken one. Fails if the process does not serve: it may have
    /// restarted, and would then refuse the requests that can wait for its standby.
    pub(super) async fn ask_for_report(
        &self,
        stream: &mut Stream,
        term: u64,
    ) -> Result<Option<Bytes>> {
        let is_suspect = self.has_pairs.get() && self.attempts.get() > 1 && self.may_hold();
        let Some(id) = self.uncertain_id().or(is_suspect.then_some(0)) else { return Ok(None) };
        let mut request = BytesMut::new();
        Verb::Report.encode(&mut request, id, 0);
        let replies = tokio::select! {
            replies = within(TAKEOVER_MAX, converse(stream, &request, 1)) => replies,
            reason = self.control.given_up(term) => bail!("{reason}"),
        };
        let reply =
            replies.context("does not report which requests have run")??.swap_remove(0).freeze();
        self.holding.awaits_lease.set(reply == encode_error(&AWAITS_LEASE));
        ensure!(
            ErrorCode::of_reply(&reply) != Some(ErrorCode::TryAgain),
            "it answers: {}",
            text_of(&reply)
        );
        Ok(text(&reply).filter(|_| reply.starts_with(b"$")).map(|records| reply.slice_ref(records)))
    }

    /// Answers the uncertain requests from a report, or queues them again.
    pub(super) fn resume(&self, report: Option<Bytes>) {
        let Some(Uncertain { mut sent, retained, why, .. }) = self.uncertain.take() else { return };
        let Some(mut retained) = retained else { return self.finish_sent(sent, &why) };
        let is_strict = self.control.server.atomicity() == Atomicity::Strict;
        let mut last = retained.is_registered.then_some(retained.answered);
        let (mut groups, mut requests) = (Vec::new(), Vec::new());
        while let Some(&InFlight { begin, end, client, ref expected, .. }) = sent.front() {
            let is_registration = matches!(expected, Expected::Registered);
            let unanswered: Vec<_> =
                std::iter::from_fn(|| sent.pop_front_if(|it| it.begin == begin)).collect();
            let before = last;
            last =
                if is_registration { Some(0) } else { last.map(|it| it + unanswered.len() as u64) };
            // Only the last awaited request of a group executes anything.
            let Some(main) = unanswered.iter().rposition(is_awaited) else { continue };
            let is_selected = matches!(unanswered[main].expected, Expected::Reply(_));
            let encoded = retained.take(begin, end).map(|mut it| it.take()).unwrap_or_default();
            let mut group = Group { encoded, answered: 0, unanswered };
            requests.push(match examine(&mut group).filter(|_| is_selected) {
                Some(it) => Unanswered {
                    number: before.map(|number| number + 1 + main as u64),
                    client,
                    slots: it.slots.filter(|_| !is_strict),
                    may_write: it.may_write,
                },
                None => Unanswered { client, may_write: true, ..Unanswered::default() },
            });
            groups.push(group);
        }
        let mut again = Vec::new();
        for (group, remedy) in groups.into_iter().zip(remedies(&requests, report.as_deref())) {
            match remedy {
                Remedy::Answer(reply) => self.answer(group, Bytes::copy_from_slice(reply)),
                Remedy::SendAgain => again.push(group),
                Remedy::Fail => self.finish_sent(group.unanswered.into(), &why),
            }
        }
        tracing::debug!(
            node = self.addr(),
            unanswered = requests.len(),
            sent_again = again.len(),
            "a link resumes"
        );
        self.wire.queue.borrow_mut().put_back(again);
    }

    fn answer(&self, group: Group<Target>, reply: Bytes) {
        if let Some(Expected::Reply(target)) =
            group.unanswered.into_iter().rfind(is_awaited).map(|it| it.expected)
        {
            finish(target, Ok(reply), Timestamp::now(), &self.wire.stats);
        }
        // No node tracks what a script or transaction has read on the broken connection.
        if let Some(tracker) = &self.wire.tracker {
            tracker.note_request();
            tracker.invalidate_all();
        }
    }
}
