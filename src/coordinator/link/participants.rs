//! The link on which a worker's transactions across nodes reach a node (`node/participant.rs`). The other links pause at a
//! locked key, so a commit must not be behind them.
//!
//! If its connection ends, the node aborts or seals the parts that came on it.

use crate::cluster::commit::Party;
use crate::cluster::{Epoch, NodeId};
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::dial::no_room;
use crate::coordinator::backend::handshake::{Opening, connect};
use crate::coordinator::backend::side::Side;
use crate::resp::Socket;
use crate::resp::raw::{first_line, int, is_busy, text};
use crate::resp::{Error, Proto, parse_int};
use crate::server::descriptors::Purpose;
use crate::server::sleep;
use crate::state::transactions::ledger::ABORTED;
use crate::state::transactions::ledger::verb::Verb;
use crate::task::spawn_local;
use anyhow::{Result, bail};
use bytes::{Bytes, BytesMut};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, OnceCell};

/// How long the END of a committed transaction waits for other requests, with which it shares packets and rounds.
const END_DELAY: Duration = Duration::from_millis(25);

/// Collects the replies to one attempt of a transaction.
pub(crate) struct Inbox {
    pub(crate) id: u64,
    missing: Cell<usize>,
    replies: RefCell<Vec<Bytes>>,
    /// The first one.
    refusal: RefCell<Option<Error>>,
    refuser: Cell<Option<NodeId>>,
    /// A node has replied that the attempt must wait for its locks.
    has_waited: Cell<bool>,
    changed: Notify,
}

impl Inbox {
    pub(crate) fn new() -> Rc<Self> {
        Inbox::with_id(fastrand::i64(0..).unsigned_abs())
    }

    pub(crate) fn with_id(id: u64) -> Rc<Self> {
        let (missing, replies, refusal, refuser, has_waited, changed) = Default::default();
        Rc::new(Inbox { id, missing, replies, refusal, refuser, has_waited, changed })
    }

    /// Waits for all replies, or the first refusal.
    pub(crate) async fn answered(&self) -> Result<(), Error> {
        while self.missing.get() > 0 && self.refusal.borrow().is_none() {
            self.changed.notified().await;
        }
        self.refusal.borrow().clone().map_or(Ok(()), Err)
    }

    /// Does the same, and returns the replies that were to be kept, in the order of the requests.
    pub(crate) async fn replies(&self) -> Result<Vec<Bytes>, Error> {
        self.answered().await.map(|()| self.replies.take())
    }

    /// Does the same without waiting.
    pub(crate) fn take(&self) -> Result<Vec<Bytes>, Error> {
        self.refusal.borrow().clone().map_or_else(|| Ok(self.replies.take()), Err)
    }

    /// Adds a reply that no node has to give.
    pub(crate) fn put(&self, reply: Bytes) {
        self.replies.borrow_mut().push(reply);
    }

    /// Waits for all replies, even after a refusal.
    pub(crate) async fn drained(&self) {
        while self.missing.get() > 0 {
            self.changed.notified().await;
        }
    }

    /// Returns the node of the first refusal.
    pub(crate) fn refuser(&self) -> Option<NodeId> {
        self.refuser.get()
    }

    /// Returns whether the attempt has had to wait for locks since the last call.
    pub(crate) fn take_wait(&self) -> bool {
        self.has_waited.take()
    }

    /// Returns one of the replies that were to be kept, if it has arrived.
    pub(crate) fn arrived(&self, place: usize) -> Option<Bytes> {
        self.replies.borrow().get(place).filter(|reply| !reply.is_empty()).cloned()
    }

    fn fill(&self, place: Option<usize>, reply: Result<Bytes, Error>) {
        self.missing.update(|missing| missing - 1);
        if self.missing.get() == 0 || reply.is_err() {
            self.changed.notify_one();
        }
        match (reply, place) {
            (Ok(reply), Some(place)) => self.replies.borrow_mut()[place] = reply,
            (Ok(_), None) => {}
            (Err(error), _) => _ = self.refusal.borrow_mut().get_or_insert(error),
        }
    }
}

fn refusal(reply: &[u8]) -> Option<Error> {
    Some(Error::from_parts(&[reply.strip_prefix(b"-")?.trim_ascii_end()]))
}

/// The recipient of a reply, and the place for the reply if that is kept.
type Awaited = (Rc<Inbox>, Option<usize>);

/// A connection of the link.
pub(crate) struct Line {
    pub(crate) party: Party,
    side: Side<Awaited, ()>,
    /// The transactions that wait for locks, or for their turn after the commit.
    waiting: RefCell<HashMap<u64, Awaited>>,
    /// The committed transactions whose END has yet to be sent. `None` while no timer would send those.
    ended: RefCell<Option<Vec<Rc<Inbox>>>>,
    is_closed: Cell<bool>,
}

impl Line {
    /// Sends a verb, followed by the arguments of an encoded command, if that is not empty.
    pub(crate) fn send(&self, inbox: &Rc<Inbox>, verb: Verb<'_>, command: &[u8], keeps: bool) {
        self.send_ends();
        self.send_one(inbox, verb, command, keeps);
    }

    /// Sends END with the next request, or after [`END_DELAY`]. The transaction must hold no locks at the node.
    pub(crate) fn end_later(self: &Rc<Self>, inbox: &Rc<Inbox>) {
        let mut ended = self.ended.borrow_mut();
        if ended.is_none() {
            let line = self.clone();
            spawn_local(async move {
                sleep(END_DELAY).await;
                line.send_ends();
                line.ended.take();
            });
        }
        ended.get_or_insert_default().push(inbox.clone());
    }

    fn send_ends(&self) {
        for inbox in self.ended.borrow_mut().iter_mut().flat_map(|it| it.drain(..)) {
            self.send_one(&inbox, Verb::End, b"", false);
        }
    }

    fn send_one(&self, inbox: &Rc<Inbox>, verb: Verb<'_>, command: &[u8], keeps: bool) {
        inbox.missing.update(|missing| missing + 1);
        // Even a reply that cannot come gets its place. Otherwise the next participant's reply would count as this one's.
        let mut replies = inbox.replies.borrow_mut();
        let place = keeps.then_some(replies.len());
        replies.extend(keeps.then(Bytes::new));
        drop(replies);
        if self.is_closed.get() {
            return inbox.fill(None, Err(ABORTED));
        }
        let head =
            first_line(command).and_then(|(line, end)| Some((parse_int(line.get(1..)?)?, end)));
        let (count, start) = head.unwrap_or_default();
        self.side.send_with((inbox.clone(), place), |out| {
            verb.encode(out, inbox.id, count as usize);
            out.extend_from_slice(&command[start..]);
        });
    }

    async fn serve(self: Rc<Self>, mut socket: Socket, term: u64) {
        let node = &self.side.control.addr;
        tokio::select! {
            ended = self.converse(&mut socket) => tracing::debug!(node, ?ended, "a link for transactions has ended"),
            _ = self.side.control.given_up(term) => {}
        }
        self.is_closed.set(true);
        let unanswered = std::iter::from_fn(|| self.side.answered());
        for (inbox, _) in unanswered.chain(self.waiting.take().into_values()) {
            inbox.fill(None, Err(ABORTED));
        }
        self.side.clear();
    }

    async fn converse(&self, socket: &mut Socket) -> Result<()> {
        while !self.is_closed.get() {
            self.side.turn(socket, drop).await?;
            while let Some(reply) = socket.take()? {
                if reply.len() > 1 << 20 {
                    socket.shrink();
                }
                self.take(reply.freeze())?;
            }
        }
        Ok(())
    }

    fn take(&self, reply: Bytes) -> Result<()> {
        if let Some(pushed) = reply.strip_prefix(b">1\r\n").or(reply.strip_prefix(b">2\r\n")) {
            // The id may be followed by the reply to a commit.
            let (id, rest) = pushed.split_at(first_line(pushed).map_or(0, |(_, end)| end));
            let awaited =
                int(id).and_then(|id| self.waiting.borrow_mut().remove(&id.unsigned_abs()));
            if let Some((inbox, place)) = awaited {
                inbox.fill(place, refusal(rest).map_or_else(|| Ok(reply.slice_ref(rest)), Err));
            }
            return Ok(());
        }
        let Some((inbox, place)) = self.side.answered() else { bail!("a reply without a request") };
        if reply == "+WAIT\r\n" {
            inbox.has_waited.set(true);
            self.waiting.borrow_mut().insert(inbox.id, (inbox, place));
            return Ok(());
        }
        let is_unread = is_busy(&reply) && reply.windows(8).any(|word| word == b"SHUTDOWN");
        if reply.starts_with(b"-") {
            inbox.refuser.update(|first| first.or(Some(self.party.node)));
        }
        inbox.fill(place, refusal(&reply).map_or(Ok(reply), Err));
        if is_unread {
            // It would refuse END, too.
            bail!("the node is busy with a script");
        }
        Ok(())
    }
}

type Attempt = OnceCell<Result<Rc<Line>, Error>>;

/// The link to a node. It connects on demand.
pub(crate) struct ParticipantLink {
    control: Arc<Control>,
    number: u64,
    current: RefCell<Rc<Attempt>>,
}

impl ParticipantLink {
    pub(crate) fn new(control: Arc<Control>) -> Rc<Self> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NUMBER.fetch_add(1, Relaxed);
        Rc::new(ParticipantLink { control, number, current: RefCell::default() })
    }

    /// Returns its connection. Those who ask at the same time share one attempt to connect.
    pub(crate) async fn line(&self, epoch: Epoch) -> Result<Rc<Line>, Error> {
        let mut attempt = self.current.borrow().clone();
        match attempt.get() {
            Some(Ok(line)) if !line.is_closed.get() => return Ok(line.clone()),
            Some(_) => {
                attempt = Rc::default();
                self.current.replace(attempt.clone());
            }
            None => {}
        }
        attempt.get_or_init(|| Box::pin(self.open(epoch))).await.clone()
    }

    async fn open(&self, epoch: Epoch) -> Result<Rc<Line>, Error> {
        let control = &self.control;
        let opening = Opening {
            node: control.node(),
            proto: Proto::Resp2,
            settings: &control.settings,
            databases: control.databases(),
            coordinator: control.name(),
            link: &format!("transactions-{}", self.number),
            purpose: Purpose::Shared,
            unconfirmed_max: control.unconfirmed_max(),
        };
        let connecting = async {
            let (stream, backend) = connect(&opening, control.up(), || epoch).await?;
            let (mut socket, mut request) = (Socket::new(stream), BytesMut::new());
            Verb::Open.encode(&mut request, 0, 0);
            socket.send(&request).await?;
            Ok((socket.replies(1).await?.swap_remove(0), socket, backend.term))
        };
        let (reply, socket, term) = control.connect_in_time(connecting).await.map_err(|error| {
            tracing::debug!(node = control.addr, "cannot connect for transactions: {error:#}");
            no_room(&error, &control.addr).unwrap_or(Error::CLUSTER_DOWN)
        })?;
        let party = text(&reply).and_then(Party::decode);
        let party = party.ok_or_else(|| refusal(&reply).unwrap_or(Error::CLUSTER_DOWN))?;
        let (side, (waiting, ended, is_closed)) = (Side::new(control.clone()), Default::default());
        let line = Rc::new(Line { party, side, waiting, ended, is_closed });
        spawn_local(line.clone().serve(socket, term));
        Ok(line)
    }
}

impl Drop for ParticipantLink {
    fn drop(&mut self) {
        if let Some(Ok(line)) = self.current.get_mut().get() {
            line.is_closed.set(true);
            line.side.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::SlotTable;
    use crate::config::Config;
    use crate::coordinator::{Controls, Settings};
    use crate::server::{Role, Server};

    #[tokio::test]
    async fn a_closed_line_does_not_get_the_reply_of_the_next_participant() {
        let server =
            Server::new(Role::Coordinator, Config::default(), None, 1, crate::command::entries());
        // These tasks never run, so nothing connects.
        let tasks = tokio::task::LocalSet::new();
        let _entered = tasks.enter();
        let table = Arc::new(SlotTable::nothing());
        let settings = Settings::List { password: Default::default(), table, name: String::new() };
        let control = Controls::default().of(None, "127.0.0.1:0", &Arc::new(settings), &server);
        let inbox = Inbox::new();
        let [_, open] = [true, false].map(|is_closed| {
            let line = Line {
                party: Party { node: Default::default(), run: 0, link: 0 },
                side: Side::new(control.clone()),
                waiting: RefCell::default(),
                ended: RefCell::default(),
                is_closed: Cell::new(is_closed),
            };
            line.send(&inbox, Verb::Commit { bytes_max: 100 }, b"", true);
            line
        });
        let reply = Bytes::from_static(b"*1\r\n:7\r\n");
        open.take(reply.clone()).unwrap();
        assert_eq!([inbox.arrived(0), inbox.arrived(1)], [None, Some(reply)]);
    }
}
