//! The completion records of a node's links (`cluster/failover/records.rs`), and their way to the standby.
//!
//! Each link has a lock of its own, so writers share none. A round has one note for each link with news: the id of the
//! link, the last confirmed number, a byte that is 1 if the note replaces all earlier ones, and the new records. A note
//! with only the id forgets the link. Files have no records, so a node that loads one knows no link.

use super::clients::client::Client;
use super::clients::client::recorder::{Recorded, Recorder};
use super::durability::replication::{Kind, Replication};
use super::fields::number;
use super::leases::LeaseGate;
use crate::cluster::failover::records::Records;
use crate::journal::frame;
use crate::resp::Error;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Records are kept at least this long after their connection has ended.
const KEPT_MS: u64 = 30_000;

/// A node's refusal to report during an election. The coordinator keeps the requests of its link, and asks again.
pub(crate) const AWAITS_LEASE: Error =
    Error::new("TRYAGAIN this node waits for the next leader to renew its lease");
const REGISTERED: Error = Error::new("ERR this link or id is registered already");

struct Connection {
    client: Arc<Client>,
    gate: Arc<LeaseGate>,
}

struct Link {
    recorder: Arc<Recorder>,
    /// `None` if it was inherited.
    connection: Option<Connection>,
    /// The last sweep found its connection closed.
    is_orphan: bool,
}

impl Link {
    /// Lets no further request run. Fails while one is running.
    fn close(&self) -> Result<(), Error> {
        let Some(Connection { client, gate }) = &self.connection else { return Ok(()) };
        gate.close();
        client.kill();
        gate.wait()
    }
}

#[derive(Default)]
pub(crate) struct Completions {
    links: Mutex<HashMap<u64, Link>>,
    /// The links with news for the standby.
    listed: Mutex<Vec<Arc<Recorder>>>,
    /// At a standby: the records of its primary.
    inherited: Mutex<HashMap<u64, Records>>,
    swept_ms: Mutex<u64>,
}

impl Completions {
    /// Begins to keep the records of a link.
    pub(crate) fn register(
        &self,
        id: u64,
        client: &Arc<Client>,
        gate: Arc<LeaseGate>,
    ) -> Result<(), Error> {
        let (recorder, mut links) =
            (Arc::new(Recorder::new(id, Records::default())), self.links.lock());
        if links.contains_key(&id) || client.recorder.set(recorder.clone()).is_err() {
            return Err(REGISTERED);
        }
        self.change(&recorder, |_| {});
        let connection = Some(Connection { client: client.clone(), gate });
        links.insert(id, Link { recorder, connection, is_orphan: false });
        Ok(())
    }

    #[inline]
    fn change(&self, recorder: &Arc<Recorder>, change: impl FnOnce(&mut Recorded)) {
        let mut recorded = recorder.recorded.lock();
        change(&mut recorded);
        if !std::mem::replace(&mut recorded.is_listed, true) {
            self.listed.lock().push(recorder.clone());
        }
    }

    /// Records the reply to the current request of a link. The shards that it has written must still be locked.
    #[inline]
    pub(crate) fn add(&self, recorder: &Arc<Recorder>, reply: &[u8]) {
        self.change(recorder, |it| it.records.add(recorder.number(), reply));
    }

    /// Drops the records whose replies the coordinator has.
    pub(crate) fn confirm(&self, recorder: &Arc<Recorder>, number: u64) {
        self.change(recorder, |it| {
            let dropped = it.records.confirm(number);
            (it.confirmed, it.sent) = (number, it.sent.map(|sent| sent.saturating_sub(dropped)));
        });
    }

    /// Closes a link for good, and returns its records, or `None` if it is unknown. Fails while a request is running.
    pub(crate) fn report(&self, id: u64) -> Result<Option<Records>, Error> {
        let links = self.links.lock();
        let Some(link) = links.get(&id) else { return Ok(None) };
        link.close()?;
        Ok(Some(link.recorder.recorded.lock().records.clone()))
    }

    /// Appends the notes of a round. All shards must be locked.
    pub(crate) fn end_round(&self, notes: &mut Vec<u8>) {
        // `change` takes these locks in the other order.
        let next = || self.listed.lock().pop();
        while let Some(recorder) = next() {
            let it = &mut *recorder.recorded.lock();
            frame::append(notes, frame::NOTE, |out| {
                out.push(Kind::Completions as u8);
                out.extend(recorder.id.to_le_bytes());
                out.extend(it.confirmed.to_le_bytes());
                out.push(it.sent.is_none().into());
                out.extend_from_slice(&it.records.encoded()[it.sent.unwrap_or(0)..]);
            });
            (it.sent, it.is_listed) = (Some(it.records.encoded().len()), false);
        }
    }

    /// Has the next round carry all records, for a new stream.
    pub(crate) fn note_all(&self) {
        for link in self.links.lock().values() {
            self.change(&link.recorder, |it| it.sent = None);
        }
    }

    /// Applies a note at a standby. Returns `None` if it is invalid.
    pub(crate) fn apply_note(&self, mut note: &[u8]) -> Option<()> {
        let (id, mut inherited) = (number(note.split_off(..8)?)?, self.inherited.lock());
        if note.is_empty() {
            inherited.remove(&id);
            return Some(());
        }
        let confirmed = number(note.split_off(..8)?)?;
        if *note.split_off_first()? == 1 {
            inherited.insert(id, Records::default());
        }
        if let Some(records) = inherited.get_mut(&id) {
            records.confirm(confirmed);
            records.extend(note);
        }
        Some(())
    }

    pub(crate) fn forget_notes(&self) {
        self.inherited.lock().clear();
    }

    /// Answers for the primary's links from now on.
    pub(crate) fn take_over(&self) {
        let mut links = self.links.lock();
        for (id, records) in self.inherited.lock().drain() {
            let recorder = Arc::new(Recorder::new(id, records));
            // A link may have outlasted a switchover and its reversal. It executes nothing, as nothing is served yet.
            if let Some(own) =
                links.insert(id, Link { recorder, connection: None, is_orphan: false })
            {
                drop(own.close());
                self.listed.lock().retain(|it| it.id != id);
            }
        }
    }

    /// Closes and forgets all links, since the writes in their records may be lost.
    pub(crate) fn abdicate(&self) {
        for (_, link) in self.links.lock().drain() {
            drop(link.close());
            // A request that is still running must not list it again.
            link.recorder.recorded.lock().is_listed = true;
            self.listed.lock().retain(|it| it.id != link.recorder.id);
        }
    }

    /// Drops the records for which no coordinator has come back.
    pub(crate) fn sweep(&self, replication: &Replication, now_ms: u64) {
        let mut swept_ms = self.swept_ms.lock();
        if now_ms.abs_diff(*swept_ms) < KEPT_MS {
            return;
        }
        *swept_ms = now_ms;
        let mut links = self.links.lock();
        links.retain(|id, link| {
            if link.is_orphan {
                replication.note(Kind::Completions, &id.to_le_bytes());
            }
            let is_closed = link
                .connection
                .as_ref()
                .is_none_or(|it| it.client.has_left() || it.client.is_killed());
            !std::mem::replace(&mut link.is_orphan, is_closed)
        });
        self.listed.lock().retain(|it| links.contains_key(&it.id));
    }
}
