//! Carries the inquiries about transactions in doubt (`cluster/commit.rs`). The authority relays them, as it is the one
//! member that every node with a lease reaches.

use super::Driver;
use crate::cluster::commit::{Inquiry, Stage};
use crate::cluster::pairs::Duty;
use crate::cluster::{Epoch, NodeAction, Table, now_ms};
use crate::membership::network::connections::Connections;
use crate::membership::transfer::Taken;
use crate::membership::wire::Request;
use tokio::task::JoinSet;

/// Interval at which open questions are repeated.
const ASK_MS: u64 = 100;
/// The most questions in a message.
const QUESTIONS_MAX: usize = 2000;
/// The most messages that wait for the standby. Further questions will be repeated.
const HELD_MAX: usize = 64;
/// Interval at which a fence that waits for transactions is tried again.
const RETRY_MS: u64 = 5;

/// What a driver knows of the node's transactions.
#[derive(Default)]
pub(super) struct Recovery {
    asks_from_ms: u64,
    /// The newest table of a party that was heard.
    heard: Epoch,
    /// The next fence waits for prepared transactions.
    pub(super) delays_fence: bool,
    /// Answers that wait for the standby.
    pub(super) held: JoinSet<Vec<Inquiry>>,
}

impl Recovery {
    pub(super) fn next_ms(&self, now_ms: u64) -> u64 {
        let asks_ms = if self.may_ask(now_ms) { u64::MAX } else { self.asks_from_ms };
        if self.delays_fence { now_ms + RETRY_MS } else { asks_ms }
    }

    /// The ledger calls far more often, which must not keep a slow driver from its heartbeats.
    pub(super) fn may_ask(&self, now_ms: u64) -> bool {
        now_ms >= self.asks_from_ms
    }

    /// Returns whether slots have got their next owner without this node, and other parties may have counted on the
    /// loss of their keys.
    pub(super) fn forfeits(&self, taken: &Taken, table: &Table) -> bool {
        taken
            .iter()
            .any(|(run, epoch)| self.heard > *epoch && table.slots.get(run.start).since != *epoch)
    }
}

impl Driver {
    /// Sends the open questions, after a heartbeat that is due.
    pub(super) fn ask_parties(&mut self) {
        let now = now_ms();
        let actions = self.lease.tick(now);
        self.act(actions);
        self.recovery.asks_from_ms = now + ASK_MS;
        let mut questions = self.server.ledger.questions(self.cluster.id, self.lease.table());
        // Those to a silent node must not crowd out the others.
        fastrand::shuffle(&mut questions);
        questions.truncate(QUESTIONS_MAX);
        self.send_inquiries(questions);
    }

    /// Takes inquiries from a node that has the table of `epoch`.
    pub(super) fn take_inquiries(&mut self, epoch: Epoch, all: Vec<Inquiry>) -> Vec<NodeAction> {
        // That table may have removed this node. And a second process with its id, which gets none, must not answer.
        if epoch > self.lease.table().epoch {
            return self.lease.linked(now_ms(), epoch);
        }
        self.recovery.heard = self.recovery.heard.max(epoch);
        let answers = all.into_iter().filter_map(|one| self.server.ledger.inquire(one));
        let answers: Vec<_> =
            answers.filter(|one| one.answer != Some(Stage::Lost) || self.may_deny(one)).collect();
        if !matches!(self.lease.duty(), Duty::Send { .. }) {
            self.send_inquiries(answers);
        } else if !answers.is_empty() && self.recovery.held.len() < HELD_MAX {
            let settled = self.server.replication.settled();
            self.recovery.held.spawn(async { if settled.await { answers } else { Vec::new() } });
        }
        Vec::new()
    }

    /// Returns whether no other process can have the state of a party that this one does not know.
    fn may_deny(&self, inquiry: &Inquiry) -> bool {
        let table = self.lease.table();
        let awaits_takeover = match self.lease.duty() {
            Duty::Promote { .. } => true,
            Duty::Send { .. } => false,
            // The standby of its last run.
            _ => table.is_protected(self.cluster.id),
        };
        let holder = table.successor(inquiry.asked.node, inquiry.epoch);
        inquiry.may_deny(holder.map(|member| member.id), awaits_takeover)
    }

    pub(super) fn send_inquiries(&mut self, inquiries: Vec<Inquiry>) {
        if let Some((authority, ..)) = self.authority.filter(|_| !inquiries.is_empty()) {
            self.network.ask(authority, Request::Inquiries(self.lease.table().epoch, inquiries));
        }
    }
}
