//! How the nodes of a prepared transaction agree on its outcome without its coordinator. No I/O and no clock.
//!
//! A coordinator commits only when all parties have prepared. A party that loses it asks the others, through the
//! leader. The outcome is commit if any of them has committed, and otherwise abort. The rules:
//!
//! 1. *seal*: a party that asks, or was asked, takes no commit from the coordinator any more. One that has not
//!    prepared yet never will.
//! 2. *all*: a party aborts only when each other one has answered or is lost: the table has removed it, or it has
//!    restarted.
//! 3. *ignore*: a question names the lost parties, and whoever gets it ignores their answers from then on.
//! 4. *round*: an answer counts towards an abort only if its question named all parties that are now known as lost.
//! 5. *remember*: a party remembers its commit until no other one is prepared.
//! 6. *stay*: until then it hands none of the transaction's slots over, so the branch of a lost party is really gone.
//! 7. *current*: a party hears only those whose table is not newer than its own. So one that was removed learns that
//!    before an outcome that counts on its loss, and hands nothing over.
//!
//! So the first survivor to commit after a complete round would have had to hear of it from another survivor. That is why
//! no verdict needs to be stored.
//!
//! A standby that takes over is the same party, without a coordinator:
//!
//! 8. *confirm* and *answer*: a party does either only when its standby has the state that it reports.
//! 9. *inherit*: that state includes the parties which it ignores.
//! 10. *succeed*: a party with a successor is not lost. Questions go to the successor.
//! 11. *deny*: a process reports a party as lost only if no other one has taken over from it, or still may.
//!
//! So is a process that loads a final snapshot:
//!
//! 12. *freeze*: a party takes no commit and answers nobody once it has begun to write that.
//!
//! And one that loads a log. For *confirm* and *answer*, the logs of a party and of its standby are synced first.
//!
//! The outcome of a numbered batch (`state/transactions/ledger/order.rs`) includes its number.

use super::table::{Epoch, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The rules as switches, so that `state/transactions/ledger/simulation.rs` can show what each prevents. The ledger and the driver apply some of them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Rule {
    Seal,
    All,
    Ignore,
    Round,
    Remember,
    Inherit,
    Succeed,
    Deny,
    #[cfg(test)]
    Confirm,
    #[cfg(test)]
    Answer,
    #[cfg(test)]
    Stay,
    #[cfg(test)]
    Current,
    #[cfg(test)]
    Freeze,
}

#[cfg(not(test))]
fn holds(_: Rule) -> bool {
    true
}

#[cfg(test)]
thread_local! {
    pub(crate) static TAKEN_OUT: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn holds(rule: Rule) -> bool {
    TAKEN_OUT.get() != Some(rule)
}

/// A node in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Party {
    pub(crate) node: NodeId,
    /// Random for each start of the node.
    pub(crate) run: u64,
    /// The node's number for the coordinator's connection.
    pub(crate) link: u64,
}

impl Party {
    /// The length of an encoded party.
    pub(crate) const BYTES: usize = 36;

    pub(crate) fn encode(&self) -> Vec<u8> {
        [&self.node.0[..], &self.run.to_le_bytes(), &self.link.to_le_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (node, rest) = bytes.split_first_chunk()?;
        let (run, link) = rest.split_first_chunk()?;
        let [run, link] = [*run, link.try_into().ok()?].map(u64::from_le_bytes);
        Some(Party { node: NodeId(*node), run, link })
    }
}

/// What a party says of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// It has ended there, or will never be prepared.
    Absent,
    Prepared,
    Committed,
    /// The node has restarted.
    Lost,
}

/// A question to another party, or its answer. It may be lost, duplicated or delayed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Inquiry {
    pub(crate) transaction: u64,
    pub(crate) asker: NodeId,
    pub(crate) asked: Party,
    /// A table that has the party, and the node that has its state by the asker's table.
    pub(crate) epoch: Epoch,
    pub(crate) holder: NodeId,
    pub(crate) lost: BTreeSet<NodeId>,
    pub(crate) answer: Option<Stage>,
    /// In an answer: see [`Commit::number`].
    #[serde(default)]
    pub(crate) number: u64,
}

impl Inquiry {
    pub(crate) fn recipient(&self) -> NodeId {
        if self.answer.is_some() { self.asker } else { self.holder }
    }

    /// Returns whether its recipient, if it lacks the party's state, may say that this is lost. `holder` has the state by
    /// the recipient's table.
    pub(crate) fn may_deny(&self, holder: Option<NodeId>, awaits_takeover: bool) -> bool {
        holder.is_none_or(|holder| holder == self.holder && !awaits_takeover) || !holds(Rule::Deny)
    }
}

/// A transaction at one of its parties, from its preparation until it may be forgotten.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    /// A table that no party has joined after.
    epoch: Epoch,
    others: Vec<Party>,
    /// The nodes that have their state now.
    holders: BTreeMap<NodeId, NodeId>,
    lost: BTreeSet<NodeId>,
    /// The others that need not be asked again.
    cleared: BTreeSet<NodeId>,
    is_sealed: bool,
    is_committed: bool,
    /// For a numbered batch, the proposal of this party, and after the commit the number of the batch. Otherwise 0.
    pub(crate) number: u64,
}

impl Commit {
    pub(crate) fn prepare(epoch: Epoch, others: Vec<Party>) -> Self {
        let (holders, lost, cleared) = Default::default();
        let (is_sealed, is_committed, number) = (false, false, 0);
        Commit { epoch, others, holders, lost, cleared, is_sealed, is_committed, number }
    }

    /// Encodes what a standby must know.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.epoch.to_le_bytes().to_vec();
        bytes.push(u8::from(self.is_committed) | u8::from(self.number > 0) << 1);
        if self.number > 0 {
            bytes.extend(self.number.to_le_bytes());
        }
        bytes.extend((self.others.len() as u32).to_le_bytes());
        bytes.extend(self.others.iter().flat_map(Party::encode));
        bytes.extend(self.lost.iter().filter(|_| holds(Rule::Inherit)).flat_map(|node| node.0));
        bytes
    }

    /// Returns the state with which the standby would go on.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (epoch, rest) = bytes.split_first_chunk()?;
        let (&flags, rest) = rest.split_first()?;
        let (number, rest) =
            if flags & 2 != 0 { rest.split_first_chunk()? } else { (&[0; 8], rest) };
        let (count, rest) = rest.split_first_chunk()?;
        let (others, lost) =
            rest.split_at_checked(u32::from_le_bytes(*count) as usize * Party::BYTES)?;
        let others = others.chunks(Party::BYTES).map(Party::decode).collect::<Option<_>>()?;
        Some(Commit {
            lost: lost.as_chunks().0.iter().copied().map(NodeId).collect(),
            is_sealed: true,
            is_committed: flags & 1 != 0,
            number: u64::from_le_bytes(*number),
            ..Commit::prepare(Epoch::from_le_bytes(*epoch), others)
        })
    }

    pub(crate) fn has_others(&self) -> bool {
        !self.others.is_empty()
    }

    pub(crate) fn is_committed(&self) -> bool {
        self.is_committed
    }

    /// Takes the coordinator's commit. Returns false if it comes too late.
    pub(crate) fn commit(&mut self) -> bool {
        let is_in_time = !self.is_sealed || !holds(Rule::Seal);
        self.is_committed |= is_in_time;
        is_in_time
    }

    /// Goes on without the coordinator.
    pub(crate) fn seal(&mut self) {
        self.is_sealed = true;
    }

    /// Takes a table. `successor` returns the member that has the state which a node had under an earlier one.
    pub(crate) fn follow(
        &mut self,
        epoch: Epoch,
        successor: impl Fn(NodeId, Epoch) -> Option<NodeId>,
    ) {
        if epoch < self.epoch {
            return;
        }
        for node in self.others.iter().map(|party| party.node).collect::<Vec<_>>() {
            match successor(node, self.epoch).filter(|&next| next == node || holds(Rule::Succeed)) {
                Some(holder) => _ = self.holders.insert(node, holder),
                None => self.lose([node]),
            }
        }
    }

    fn lose(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes {
            if self.lost.insert(node) && holds(Rule::Round) {
                self.cleared.clear();
            }
        }
    }

    fn awaited(&self) -> impl Iterator<Item = &Party> {
        let is_done = |node| self.lost.contains(node) || self.cleared.contains(node);
        self.others.iter().filter(move |party| !is_done(&party.node))
    }

    /// Returns the questions that have no sufficient answer yet.
    pub(crate) fn questions(&self, transaction: u64, asker: NodeId) -> Vec<Inquiry> {
        let ask = |&asked: &Party| Inquiry {
            transaction,
            asker,
            asked,
            epoch: self.epoch,
            holder: self.holders.get(&asked.node).copied().unwrap_or(asked.node),
            lost: self.lost.clone(),
            answer: None,
            number: 0,
        };
        self.awaited().filter(|_| self.is_sealed).map(ask).collect()
    }

    pub(crate) fn asked(&mut self, question: &Inquiry) -> Stage {
        self.seal();
        if holds(Rule::Ignore) {
            self.lose(question.lost.iter().copied());
        }
        if self.is_committed { Stage::Committed } else { Stage::Prepared }
    }

    pub(crate) fn answered(&mut self, Inquiry { asked, lost, answer, number, .. }: &Inquiry) {
        match answer {
            _ if self.lost.contains(&asked.node) => {}
            Some(Stage::Lost) => self.lose([asked.node]),
            Some(Stage::Committed) if !self.is_committed => {
                (self.is_committed, self.cleared) = (true, [asked.node].into());
                self.number = *number;
            }
            Some(Stage::Prepared) if self.is_committed && holds(Rule::Remember) => {}
            Some(_) if *lost == self.lost || !holds(Rule::Round) => {
                _ = self.cleared.insert(asked.node)
            }
            _ => {}
        }
    }

    /// Returns whether it may be forgotten. Unless it is committed, that aborts it.
    pub(crate) fn is_settled(&self) -> bool {
        let is_hasty = !holds(Rule::All) && !self.is_committed && !self.cleared.is_empty();
        self.is_sealed && (self.awaited().next().is_none() || is_hasty)
    }
}
