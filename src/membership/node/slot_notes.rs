//! What a standby must know besides the keys, to tell which of them are valid: the primary's held epochs, and the tickets
//! of slots that were handed to it.

use crate::cluster::failover::pairs::HeldSlots;
use crate::cluster::{Epoch, SlotRuns};
use crate::journal::Damaged;
use crate::state::NodeHandle;
use crate::state::durability::replication::{Kind, Noted};
use parking_lot::Mutex;
use std::sync::Arc;

/// The held slots that were last sent or received.
#[derive(Clone, Default)]
struct Held(Arc<Mutex<HeldSlots>>);

/// The tickets that were last received.
#[derive(Clone, Default)]
struct Tickets(Arc<Mutex<Option<SlotRuns<Epoch>>>>);

#[derive(Default)]
pub(super) struct SlotNotes {
    held: Held,
    tickets: Tickets,
}

impl SlotNotes {
    pub(super) fn register(node: &NodeHandle) -> Self {
        let slot_notes = SlotNotes::default();
        node.notes.register(Kind::Held, slot_notes.held.clone());
        node.notes.register(Kind::Tickets, slot_notes.tickets.clone());
        slot_notes
    }

    /// Puts what has changed into the stream.
    pub(super) fn note(&self, node: &NodeHandle, held_slots: HeldSlots) {
        node.server.member().inspect(|cluster| node.note_tickets(&cluster.imports, false));
        let is_new = *self.held.0.lock() != held_slots;
        if is_new {
            *self.held.0.lock() = held_slots;
            self.held.note_all(node);
        }
    }

    /// Keeps the state of a node that has sealed, as if it had been received.
    pub(super) fn put(&self, held_slots: HeldSlots, tickets: SlotRuns<Epoch>) {
        *self.held.0.lock() = held_slots;
        *self.tickets.0.lock() = Some(tickets);
    }

    /// Removes what was received, and returns it.
    pub(super) fn take(&self) -> (HeldSlots, SlotRuns<Epoch>) {
        let tickets = self.tickets.0.lock().take().unwrap_or_else(|| SlotRuns::new(0));
        (std::mem::take(&mut *self.held.0.lock()), tickets)
    }
}

impl Noted<NodeHandle> for Held {
    fn note_all(&self, node: &NodeHandle) {
        let held_slots = self.0.lock();
        node.replication.note(Kind::Held, &serde_json::to_vec(&*held_slots).unwrap_or_default());
    }

    fn reset(&self, _: &NodeHandle) {
        *self.0.lock() = HeldSlots::default();
    }

    fn apply(&self, _: &NodeHandle, note: &[u8]) -> Result<(), Damaged> {
        *self.0.lock() = serde_json::from_slice(note).map_err(|_| Damaged)?;
        Ok(())
    }
}

impl Noted<NodeHandle> for Tickets {
    fn note_all(&self, node: &NodeHandle) {
        node.server.member().inspect(|cluster| node.note_tickets(&cluster.imports, true));
    }

    fn reset(&self, _: &NodeHandle) {
        *self.0.lock() = None;
    }

    fn apply(&self, _: &NodeHandle, note: &[u8]) -> Result<(), Damaged> {
        *self.0.lock() = Some(serde_json::from_slice(note).map_err(|_| Damaged)?);
        Ok(())
    }
}
