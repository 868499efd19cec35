//! The blocked requests that coordinators have delegated to this node (`node/blocking/delegated.rs`). The outcome of each
//! is kept until its coordinator confirms it, so that a broken connection loses no element.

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
}

/// The delegated requests, by their ids.
#[derive(Default)]
pub(crate) struct Delegated {
    entries: Mutex<HashMap<u64, Entry>>,
    swept_ms: Mutex<u64>,
}

impl Delegated {
    pub(crate) fn add(&self, id: u64, link: Arc<Client>, ticket: Arc<Ticket>) {
        let entry = Entry { link, ticket, outcome: None, is_orphan: false };
        self.entries.lock().insert(id, entry);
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

    pub(crate) fn forget(&self, id: u64) {
        let entry = self.entries.lock().remove(&id);
        if let Some(entry) = entry {
            entry.ticket.leave();
        }
    }

    /// Ends the requests of a closed connection.
    pub(crate) fn close(&self, link: u64) {
        let entries = self.entries.lock();
        entries
            .values()
            .filter(|entry| entry.link.id == link)
            .for_each(|entry| entry.ticket.leave());
    }

    /// Drops the outcomes for which no coordinator has come back.
    pub(crate) fn sweep(&self, now_ms: u64) {
        let mut swept_ms = self.swept_ms.lock();
        if now_ms.abs_diff(*swept_ms) >= KEPT_MS {
            *swept_ms = now_ms;
            self.entries.lock().retain(|_, entry| {
                let is_closed = entry.link.has_left() || entry.link.is_killed();
                !std::mem::replace(&mut entry.is_orphan, is_closed)
            });
        }
    }
}
