//! Carries the inquiries about transactions in doubt (`cluster/commit.rs`). The authority relays them, as it is the one
//! member that every node with a lease reaches.

use super::Driver;
use crate::cluster::commit::Inquiry;
use crate::cluster::{Epoch, NodeAction, Table, now_ms};
use crate::membership::network::connections::Connections;
use crate::membership::transfer::Taken;
use crate::membership::wire::Request;

/// Interval at which open questions are repeated.
const ASK_MS: u64 = 100;
/// The most questions in a message.
const QUESTIONS_MAX: usize = 2000;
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
        let answers = all.into_iter().filter_map(|one| self.server.ledger.inquire(one)).collect();
        self.send_inquiries(answers);
        Vec::new()
    }

    fn send_inquiries(&mut self, inquiries: Vec<Inquiry>) {
        if let Some((authority, ..)) = self.authority.filter(|_| !inquiries.is_empty()) {
            self.network.ask(authority, Request::Inquiries(self.lease.table().epoch, inquiries));
        }
    }
}
