//! The blocked requests that coordinators have delegated to this node (`node/blocking/delegated.rs`). The outcome of each
//! is kept until its coordinator confirms it, so that a broken connection loses no element. Nor does a takeover: a
//! standby has the outcomes of those that write.
//!
//! The reply to the commit of a transaction across nodes is kept in the same way, from the moment that it is prepared.

use crate::state::durability::replication::{Kind, Replication};
use crate::state::fields::{join, number, split};
use crate::state::{Client, Ticket};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// The coordinator fetches a longer reply: a connection is closed if too many pushed bytes are unread.
const PUSHED_MAX: usize = 4096;
/// An outcome is kept at least this long after its connection has ended.
const KEPT_MS: u64 = 60_000;

struct Entry {
    link: Arc<Client>,
    ticket: Arc<Ticket>,
    /// The reply, which is empty if the request was not served.
    outcome: Option<Bytes>,
    /// The last sweep found its connection closed.
    is_orphan: bool,
    /// If the request writes: its outcome, were a standby to take over now.
    noted: Option<Bytes>,
}

/// Tells the standby the outcome of a request, or that it is forgotten.
fn note(replication: &Replication, id: u64, outcome: Option<&[u8]>) {
    if replication.is_sending() {
        let id = id.to_le_bytes();
        replication.note(Kind::Waits, &join([Some(&id[..]), outcome].into_iter().flatten()));
    }
}

/// The delegated requests, by their ids.
#[derive(Default)]
pub(crate) struct Delegated {
    entries: Mutex<HashMap<u64, Entry>>,
    swept_ms: Mutex<u64>,
    /// At a standby: the outcomes at its primary.
    inherited: Mutex<HashMap<u64, Bytes>>,
}

impl Delegated {
    pub(crate) fn add(&self, id: u64, link: Arc<Client>, ticket: Arc<Ticket>) {
        let entry = Entry { link, ticket, outcome: None, is_orphan: false, noted: None };
        self.entries.lock().insert(id, entry);
    }

    /// Sets the outcome that a standby reports. The keys that the request has written must still be locked.
    pub(crate) fn note(&self, replication: &Replication, id: u64, outcome: Bytes) {
        if let Some(entry) = self.entries.lock().get_mut(&id) {
            note(replication, id, Some(&outcome[..]));
            entry.noted = Some(outcome);
        }
    }

    /// Returns the outcome that was last set for the standby.
    pub(crate) fn noted(&self, id: u64) -> Option<Bytes> {
        self.entries.lock().get(&id)?.noted.clone()
    }

    /// Tells a new standby of all requests.
    pub(crate) fn note_all(&self, replication: &Replication) {
        for (&id, entry) in self.entries.lock().iter().filter(|(_, entry)| entry.noted.is_some()) {
            note(replication, id, entry.noted.as_deref());
        }
    }

    /// Applies a note at a standby. Returns `None` if it is invalid.
    pub(crate) fn apply_note(&self, note: &[u8]) -> Option<()> {
        match split(note)?[..] {
            [id, outcome] => {
                self.inherited.lock().insert(number(id)?, Bytes::copy_from_slice(outcome))
            }
            [id] => self.inherited.lock().remove(&number(id)?),
            _ => return None,
        };
        Some(())
    }

    pub(crate) fn forget_notes(&self) {
        self.inherited.lock().clear();
    }

    /// Keeps the primary's outcomes for their coordinators.
    pub(crate) fn take_over(&self) {
        let closed = Client::inner(0);
        closed.kill();
        for (id, outcome) in self.inherited.lock().drain() {
            let (link, ticket, outcome) = (closed.clone(), Arc::default(), Some(outcome));
            let entry = Entry { link, ticket, noted: outcome.clone(), outcome, is_orphan: false };
            self.entries.lock().insert(id, entry);
        }
    }

    /// Ends all requests without an outcome: only the standby that has taken over knows which of them count as served.
    pub(crate) fn abdicate(&self) {
        let entries = std::mem::take(&mut *self.entries.lock());
        for entry in entries.into_values() {
            entry.link.kill();
            entry.ticket.leave();
        }
    }

    /// Records an outcome, and tells the coordinator.
    pub(crate) fn finish(&self, id: u64, reply: Bytes) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(&id) else { return };
        let rest = match reply.len() {
            len @ ..=PUSHED_MAX => [format!("${len}\r\n").as_bytes(), &reply[..], b"\r\n"].concat(),
            len => format!(":{len}\r\n").into_bytes(),
        };
        entry.link.push(format!(">2\r\n:{id}\r\n").as_bytes(), &rest);
        entry.outcome = Some(reply);
    }

    /// Sends the outcome of a request to this connection from now on. Returns its ticket, and the outcome if it has one.
    pub(crate) fn claim(
        &self,
        id: u64,
        link: &Arc<Client>,
    ) -> Option<(Arc<Ticket>, Option<Bytes>)> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(&id)?;
        (entry.link, entry.is_orphan) = (link.clone(), false);
        Some((entry.ticket.clone(), entry.outcome.clone()))
    }

    pub(crate) fn forget(&self, replication: &Replication, id: u64) {
        let entry = self.entries.lock().remove(&id);
        if let Some(entry) = entry {
            entry.noted.inspect(|_| note(replication, id, None));
            entry.ticket.leave();
        }
    }

    /// Ends the requests of a closed connection.
    pub(crate) fn close(&self, link: u64) {
        let entries = self.entries.lock();
        let own = entries.values().filter(|entry| entry.link.id == link);
        let tickets: Vec<_> = own.map(|entry| entry.ticket.clone()).collect();
        // Whoever serves a request locks its ticket first.
        drop(entries);
        tickets.iter().for_each(|ticket| ticket.leave());
    }

    /// Drops the outcomes for which no coordinator has come back.
    pub(crate) fn sweep(&self, replication: &Replication, now_ms: u64) {
        let mut swept_ms = self.swept_ms.lock();
        if now_ms.abs_diff(*swept_ms) >= KEPT_MS {
            *swept_ms = now_ms;
            self.entries.lock().retain(|&id, entry| {
                if entry.is_orphan && entry.noted.is_some() {
                    note(replication, id, None);
                }
                let is_closed = entry.link.has_left() || entry.link.is_killed();
                !std::mem::replace(&mut entry.is_orphan, is_closed)
            });
        }
    }
}
