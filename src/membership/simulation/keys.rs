//! A key in each checked slot, which moves with it. Its primary reads and overwrites it at every step, and must find the
//! last write or nothing.

use super::executor::Process;
use crate::cluster::Epoch;
use std::collections::BTreeMap;
use std::ops::Range;

/// One in this many copies is lost, so that its move is cold.
const LOST_ONE_IN: u64 = 5;

/// Slots, each with the epoch in which it was taken from its primary: the ticket of that move.
type Taken = Vec<(Range<u16>, Epoch)>;

/// A key that its primary has handed over. It is offered to all nodes forever, as if the primary never got a reply.
#[derive(Clone, Copy)]
struct Handover {
    ticket: Epoch,
    value: u64,
    /// The term in which the primary was told to copy it.
    term: u64,
}

/// The keys of a node's process.
#[derive(Clone, Default)]
pub(super) struct Node {
    values: BTreeMap<u16, u64>,
    copies: BTreeMap<u16, Handover>,
    /// The term in which it last began to copy.
    pub(super) copying_term: u64,
    /// The slots to hand over when the next table takes effect.
    pub(super) leaving: Taken,
    /// The epoch of that table, and the slots to empty for it.
    pub(super) settling: Option<(Epoch, Taken)>,
}

/// The keys of all nodes, by slot. A value is the number of its write.
#[derive(Default)]
pub(super) struct Keys {
    nodes: BTreeMap<Process, Node>,
    written: BTreeMap<u16, u64>,
    handed_over: BTreeMap<u16, Handover>,
    /// Removes the rule that a copy is kept only for the move that it was made for.
    pub(super) ignores_tickets: bool,
    /// The keys that have arrived, and those of them whose move saw an election.
    pub(super) moved: usize,
    pub(super) moved_through_election: usize,
}

fn ticket_of(taken: &Taken, slot: u16) -> Option<Epoch> {
    taken.iter().find(|(run, _)| run.contains(&slot)).map(|&(_, ticket)| ticket)
}

impl Keys {
    pub(super) fn of(&mut self, process: Process) -> &mut Node {
        self.nodes.entry(process).or_default()
    }

    /// Overwrites the key of a slot that a node serves. Returns whether its previous value there was stale.
    pub(super) fn overwrite(&mut self, process: Process, slot: u16) -> bool {
        let last = self.written.get(&slot).copied().unwrap_or(0);
        self.written.insert(slot, last + 1);
        self.of(process).values.insert(slot, last + 1).is_some_and(|value| value != last)
    }

    /// Copies the keys that were handed over to a node, except for the slots that it has `closed`.
    pub(super) fn offer(&mut self, process: Process, closed: &[Range<u16>]) {
        let open = self
            .handed_over
            .iter()
            .filter(|(slot, _)| !closed.iter().any(|run| run.contains(slot)));
        self.nodes.entry(process).or_default().copies.extend(open);
    }

    /// Hands over, drops and imports keys before the table of `epoch` takes effect on a node.
    pub(super) fn settle(&mut self, process: Process, epoch: Epoch, term: u64) {
        let node = self.nodes.entry(process).or_default();
        let Some((_, emptied)) = node.settling.take_if(|(next, _)| *next == epoch) else { return };
        let leaving = std::mem::take(&mut node.leaving);
        for &slot in self.written.keys() {
            if let Some((ticket, &value)) = ticket_of(&leaving, slot).zip(node.values.get(&slot))
                && !value.is_multiple_of(LOST_ONE_IN)
            {
                self.handed_over.insert(slot, Handover { ticket, value, term: node.copying_term });
            }
            let Some(ticket) = ticket_of(&emptied, slot) else { continue };
            node.values.remove(&slot);
            let is_valid = |copy: &Handover| copy.ticket == ticket || self.ignores_tickets;
            if let Some(copy) = node.copies.remove(&slot).filter(is_valid) {
                node.values.insert(slot, copy.value);
                self.moved += 1;
                // Before the first election, the only voter decides, with a file.
                self.moved_through_election += usize::from(copy.term != 0 && copy.term != term);
            }
        }
    }
}
