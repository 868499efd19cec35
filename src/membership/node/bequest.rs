//! What a standby must know besides the keys, to tell which of them are valid: the owner's held epochs, and the tickets
//! of slots that were handed to it.

use crate::cluster::failover::pairs::Heritage;
use crate::cluster::{Epoch, SlotRuns};
use crate::journal::Damaged;
use crate::state::NodeHandle;
use crate::state::durability::replication::{Kind, Noted};
use parking_lot::Mutex;
use std::sync::Arc;

/// The heritage that was last sent or received.
#[derive(Clone, Default)]
struct Held(Arc<Mutex<Heritage>>);

/// The tickets that were last received.
#[derive(Clone, Default)]
struct Tickets(Arc<Mutex<Option<SlotRuns<Epoch>>>>);

#[derive(Default)]
pub(super) struct Bequest {
    held: Held,
    tickets: Tickets,
}

impl Bequest {
    pub(super) fn register(node: &NodeHandle) -> Self {
        let bequest = Bequest::default();
        node.notes.register(Kind::Held, bequest.held.clone());
        node.notes.register(Kind::Tickets, bequest.tickets.clone());
        bequest
    }

    /// Puts what has changed into the stream.
    pub(super) fn note(&self, node: &NodeHandle, heritage: Heritage) {
        node.server.member().inspect(|cluster| node.note_tickets(&cluster.imports, false));
        let is_new = *self.held.0.lock() != heritage;
        if is_new {
            *self.held.0.lock() = heritage;
            self.held.note_all(node);
        }
    }

    /// Keeps the state of a node that has sealed, as if it had been received.
    pub(super) fn put(&self, heritage: Heritage, tickets: SlotRuns<Epoch>) {
        *self.held.0.lock() = heritage;
        *self.tickets.0.lock() = Some(tickets);
    }

    /// Removes what was received, and returns it.
    pub(super) fn take(&self) -> (Heritage, SlotRuns<Epoch>) {
        let tickets = self.tickets.0.lock().take().unwrap_or_else(|| SlotRuns::new(0));
        (std::mem::take(&mut *self.held.0.lock()), tickets)
    }
}

impl Noted<NodeHandle> for Held {
    fn note_all(&self, node: &NodeHandle) {
        let heritage = self.0.lock();
        node.replication.note(Kind::Held, &serde_json::to_vec(&*heritage).unwrap_or_default());
    }

    fn reset(&self, _: &NodeHandle) {
        *self.0.lock() = Heritage::default();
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
