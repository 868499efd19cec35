//! A client's own connections to nodes. A node ties watched keys (WATCH) to a connection, so the EXEC that depends on
//! them must use the same one.
//!
//! An EXEC is first sent to the nodes of the watched keys, one after another, and to the others only if no watched key
//! has changed (`coordinator/commands/unlocked/stages.rs`). If there are several such nodes, all are asked for changes before. If the slot
//! table has changed or a connection broke, the keys count as changed.
//!
//! Like other links, a dedicated link announces each new table. Otherwise a node that gives up slots would wait for it.
//!
//! A connection whose client is done with it is kept for a while for the next client: opening one for each WATCH would
//! take several round trips, and use up the local ports.

use super::Router;
use crate::cluster::Epoch;
use crate::cluster::failover::records::{Remedy, Unanswered, remedies};
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::dedicated_pool::{Batch, DedicatedPool, channel};
use crate::coordinator::backend::dial::no_room;
use crate::coordinator::backend::handshake::{Opening, connect};
use crate::coordinator::link::class::Class;
use crate::coordinator::link::withholding::{await_published, pass_on};
use crate::coordinator::plan::gather::{Gather, Sink};
use crate::resp::Socket;
use crate::resp::{ArgsBuf, Error, Proto};
use crate::server::descriptors::{Purpose, shortage};
use crate::server::failure::{Failure, NodeReply};
use crate::server::{Server, sleep};
use crate::state::reports::put_client_tag;
use crate::state::transactions::ledger::verb::Verb;
use crate::state::{DEDICATED_LINK, HANDED_BACK, Publications};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use anyhow::{Result, anyhow, bail};
use bytes::{Bytes, BytesMut};
use std::cell::Cell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How long an unused connection is kept.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// Replies up to this size, in bytes, are accepted whatever `maxmemory-clients` is.
const REPLY_MAX_MIN: u64 = 1 << 20;
/// The reply on a connection that has ended before: a nil, as if a watched key had changed.
const CHANGED: Bytes = Bytes::from_static(b"*-1\r\n");

/// The connections of a client, with the epoch of the slot table that they are based on.
pub(crate) struct DedicatedLinks {
    pub(crate) epoch: Epoch,
    pub(crate) dedicated_links: Vec<DedicatedLink>,
    /// The local node that has all keys, and watches them without a dedicated link.
    pub(crate) local: Option<usize>,
}

/// A client's connection to a node. When this is dropped, another client may get it.
pub(crate) struct DedicatedLink {
    /// The node's index in the table.
    pub(crate) node: usize,
    asked: mpsc::Sender<Batch>,
    /// The node belongs to the same `larder server`.
    is_own: bool,
    /// The protocol version of the last request.
    proto: Cell<Proto>,
}

impl DedicatedLink {
    /// Returns an unused connection to a node of the router's table, or connects.
    pub(crate) fn new(node: usize, router: &Rc<Router>, proto: Proto) -> Self {
        let routes = router.routes();
        let kept = routes.dedicated_pool(node);
        let asked = kept.take(proto).unwrap_or_else(|| {
            let (asked, requests) = channel();
            let (control, kept) = (routes.control(node), Rc::downgrade(kept));
            let line = Line {
                router: router.clone(),
                control,
                member: routes.table().node(node).number,
                kept,
                proto,
                requests,
            };
            spawn_local(line.run());
            asked
        });
        let is_own = routes.link(node, proto, Class::Fast).is_own;
        DedicatedLink { node, asked, is_own, proto: Cell::new(proto) }
    }

    /// Sends requests for a database, which get `count` replies. The result is the first error, or else the last reply.
    pub(crate) fn ask(
        &self,
        proto: Proto,
        db: u8,
        requests: &[u8],
        count: usize,
    ) -> oneshot::Receiver<NodeReply> {
        self.ask_for(0, proto, db, requests, count)
    }

    /// Does the same for the transaction of the client with this id.
    pub(crate) fn ask_for(
        &self,
        client: u64,
        proto: Proto,
        db: u8,
        requests: &[u8],
        count: usize,
    ) -> oneshot::Receiver<NodeReply> {
        let mut out = BytesMut::new();
        if self.is_own {
            put_client_tag(&mut out, client);
        }
        let turns = self.proto.replace(proto) != proto;
        if turns {
            hello(proto).args().encode_into(&mut out);
        }
        ArgsBuf::build(&[b"SELECT", db.to_string().as_bytes()]).args().encode_into(&mut out);
        out.extend_from_slice(requests);
        let (answer, receiver) = oneshot::channel();
        let count = count + 1 + usize::from(turns);
        // If this fails, the connection is closed, and the receiver gets an error.
        self.asked.try_send(Batch { requests: out, count, is_exec: client != 0, answer }).ok();
        receiver
    }
}

/// Waits for the result of [`DedicatedLink::ask`].
pub(crate) async fn answer(receiver: oneshot::Receiver<NodeReply>) -> NodeReply {
    let lost = || Failure::MayHaveRun("the connection to the node is lost".to_owned());
    receiver.await.unwrap_or_else(|_| Err(lost()))
}

/// Collects the results of [`DedicatedLink::ask`] for a sink, in this order.
pub(crate) fn gather(sink: Sink, asked: Vec<oneshot::Receiver<NodeReply>>) {
    let gather = Gather::new(sink, vec![Vec::new(); asked.len()], usize::MAX);
    for (index, asked) in asked.into_iter().enumerate() {
        let gather = gather.clone();
        spawn_local(async move {
            let reply = answer(asked).await;
            gather.borrow_mut().fill(index, reply, Timestamp::now());
        });
    }
}

/// The connection of a dedicated link.
struct Line {
    router: Rc<Router>,
    control: Arc<Control>,
    /// The number of its node in the table.
    member: u16,
    /// Where to keep it when its client is done. Gone once the node has left the table.
    kept: Weak<DedicatedPool>,
    proto: Proto,
    /// From the current client.
    requests: mpsc::Receiver<Batch>,
}

impl Line {
    /// Serves clients one after another. When the connection has ended, serves the last one until it drops the dedicated link.
    async fn run(mut self) {
        let has_client = self.converse().await;
        while has_client && let Some(Batch { answer, .. }) = self.requests.recv().await {
            drop(answer.send(Ok(CHANGED)));
        }
    }

    /// Waits until a standby has taken over from the node, which may be cut off from the voters but not from here.
    async fn deposed(&self) {
        loop {
            let table = self.router.routes().shared_table();
            if table
                .position(self.member)
                .is_some_and(|at| table.node(at).id != self.control.id && table.has_failed_over(at))
            {
                return;
            }
            self.router.table_changed().await;
        }
    }

    /// Returns the reply to the EXEC that a broken connection has left unanswered. If that has not run, it must not run
    /// any more, since no node watches its keys.
    async fn recover_exec(&self, connection: &Connection<'_>) -> Option<Bytes> {
        let report = self
            .router
            .shared()
            .inquire(self.member, connection.id?, Verb::Report, Timestamp::now())
            .await;
        let exec =
            Unanswered { number: Some(connection.sent), may_write: true, ..Unanswered::default() };
        match remedies(&[exec], report.as_deref())[0] {
            Remedy::Answer(reply) => Some(Bytes::copy_from_slice(reply)),
            Remedy::SendAgain => Some(CHANGED),
            Remedy::Fail => None,
        }
    }

    /// Returns whether the connection ended while a client had it.
    async fn converse(&mut self) -> bool {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let (router, control, proto) = (self.router.clone(), self.control.clone(), self.proto);
        let link = format!("{DEDICATED_LINK}{}", NUMBER.fetch_add(1, Relaxed));
        let opening = Opening {
            node: control.node(),
            proto,
            settings: &control.settings,
            databases: control.databases(),
            coordinator: control.name(),
            link: &link,
            purpose: Purpose::Dedicated,
            unconfirmed_max: control.unconfirmed_max(),
        };
        let mut epoch = router.routes().table().epoch();
        let connecting = connect(&opening, control.up(), || epoch);
        let (stream, backend) = match control.connect_in_time(connecting).await {
            Ok(connected) => connected,
            Err(error) => {
                tracing::debug!(node = control.addr, "cannot connect for a client: {error:#}");
                if let Some(Batch { answer, .. }) = self.requests.recv().await {
                    let error = no_room(&error, &control.addr).unwrap_or(Error::CLUSTER_DOWN);
                    answer.send(Err(error.into())).ok();
                }
                return true;
            }
        };
        let (socket, server) = (Socket::new(stream), &*control.server);
        let mut connection = Connection { socket, server, publications: None, id: None, sent: 0 };
        let (mut has_client, mut next) = (true, None);
        loop {
            let current = router.routes().table().epoch();
            if std::mem::replace(&mut epoch, current) != current {
                let request = announcement(epoch);
                let announced = tokio::select! {
                    announced = connection.exchange(&request, 1, u64::MAX) => announced.is_ok(),
                    _ = control.given_up(backend.term) => false,
                    () = self.deposed() => false,
                };
                if !announced {
                    return has_client;
                }
                continue;
            }
            let requests = &mut self.requests;
            let asked = async { if next.is_some() { next.take() } else { requests.recv().await } };
            let asked = tokio::select! {
                biased;
                asked = asked => asked,
                () = router.table_changed() => continue,
                // A node sends no reply without a request, so it has closed the connection.
                _ = connection.next_reply(u64::MAX) => return has_client,
                _ = control.given_up(backend.term) => return has_client,
                () = sleep(KEPT_FOR), if !has_client => return false,
                () = shortage(), if !has_client => return false,
            };
            let Some(Batch { requests, count, is_exec, mut answer }) = asked else {
                let is_clean = has_client
                    && tokio::select! {
                        is_clean = connection.clean(proto) => is_clean,
                        _ = control.given_up(backend.term) => false,
                    };
                let kept = self.kept.upgrade().filter(|_| is_clean);
                let Some(kept) = kept else { return false };
                (self.requests, has_client) = (kept.add(proto), false);
                continue;
            };
            has_client = true;
            if router.routes().table().epoch() != epoch {
                // It was routed by a table that the node does not know yet.
                next = Some(Batch { requests, count, is_exec, answer });
                continue;
            }
            if answer.is_closed() {
                // The client has disconnected, so the node must not pop or deliver anything for it.
                continue;
            }
            let reply_max = match control.server.config.clients_limit() {
                0 => u64::MAX,
                limit => limit.max(REPLY_MAX_MIN),
            };
            let exchange = async {
                if !is_exec {
                    connection.register().await?;
                }
                connection.exchange(&requests, count, reply_max).await
            };
            let exchanged = tokio::select! {
                exchanged = exchange => exchanged,
                reason = control.given_up(backend.term) => Err(anyhow!("{reason}")),
                () = self.deposed() => Err(anyhow!("was replaced by its standby")),
                // The client has disconnected, so the connection can be closed.
                () = answer.closed() => return true,
            };
            match exchanged {
                // The client may have disconnected.
                Ok(reply) => drop(answer.send(Ok(reply))),
                Err(error) => {
                    // The request may still be on its way. A new connection makes the node close this one unread.
                    let again = async {
                        let connecting = connect(&opening, control.up(), || epoch);
                        if control.connect_in_time(connecting).await.is_err() {
                            control.unlink(&link).await;
                        }
                    };
                    tokio::select! {
                        biased;
                        _ = control.given_up(backend.term) => {}
                        () = self.deposed() => {}
                        () = again => {}
                    }
                    let text = format!("the node {} {error}", control.addr);
                    let is_lost = is_exec && connection.socket.buffered() as u64 <= reply_max;
                    let reply = if is_lost { self.recover_exec(&connection).await } else { None };
                    answer.send(reply.ok_or(Failure::MayHaveRun(text))).ok();
                    return true;
                }
            }
        }
    }
}

/// The open connection of a dedicated link.
struct Connection<'a> {
    socket: Socket,
    server: &'a Server,
    /// Messages of scripts that the next result waits for.
    publications: Option<Publications>,
    /// Set if it is registered for completion records.
    id: Option<u64>,
    /// The number of its last request.
    sent: u64,
}

impl Connection<'_> {
    /// Registers it for completion records, if that is due.
    async fn register(&mut self) -> Result<()> {
        if self.id.is_none() && self.server.hides_failovers() {
            let (id, mut request) = (fastrand::i64(1..).unsigned_abs(), BytesMut::new());
            Verb::Register.encode(&mut request, id, 0);
            let reply = self.exchange(&request, 1, u64::MAX).await?;
            (self.id, self.sent) = (reply.starts_with(b"+").then_some(id), 0);
        }
        Ok(())
    }

    /// Prepares it for the next client. Returns whether the node has done so.
    ///
    /// It forgets the keys that the last client has watched, and uses the protocol version that this client may have
    /// changed.
    async fn clean(&mut self, proto: Proto) -> bool {
        let mut request = BytesMut::new();
        hello(proto).args().encode_into(&mut request);
        ArgsBuf::build(&[b"UNWATCH"]).args().encode_into(&mut request);
        self.id.inspect(|&id| Verb::Confirm { number: self.sent }.encode(&mut request, id, 0));
        self.exchange(&request, 2 + usize::from(self.id.is_some()), u64::MAX)
            .await
            .is_ok_and(|reply| reply == "+OK\r\n")
    }

    /// Sends requests. Returns the first error among `count` replies, or else the last reply.
    async fn exchange(&mut self, requests: &[u8], count: usize, reply_max: u64) -> Result<Bytes> {
        self.sent += count as u64;
        self.socket.send(requests).await?;
        let (mut error, mut last) = (None, Bytes::new());
        for _ in 0..count {
            last = self.next_reply(reply_max).await?;
            if last.starts_with(b"-") && error.is_none() {
                error = Some(last.clone());
            }
        }
        if let Some(publications) = self.publications.take() {
            await_published(self.server, publications).await;
        }
        Ok(error.unwrap_or(last))
    }

    /// Returns the next reply, and passes on messages of scripts meanwhile. Fails once more than `reply_max` bytes of an
    /// incomplete reply have arrived. Cancelling this call loses nothing.
    async fn next_reply(&mut self, reply_max: u64) -> Result<Bytes> {
        loop {
            match self.socket.take().map_err(|_| anyhow!("answered something that is not RESP"))? {
                Some(frame) => {
                    self.socket.shrink();
                    if !frame.starts_with(HANDED_BACK) {
                        return Ok(frame.freeze());
                    }
                    pass_on(self.server, &frame, self.publications.get_or_insert_default());
                }
                None if self.socket.buffered() as u64 > reply_max => {
                    bail!("sent a reply larger than maxmemory-clients")
                }
                None if !self.socket.receive().await? => {
                    bail!("closed the connection")
                }
                None => {}
            }
        }
    }
}

/// Returns the request that changes the protocol version.
fn hello(proto: Proto) -> ArgsBuf {
    ArgsBuf::build(&[b"HELLO", proto.version().to_string().as_bytes()])
}

/// Returns the request that announces a table.
fn announcement(epoch: Epoch) -> BytesMut {
    let mut request = BytesMut::new();
    let epoch = epoch.to_string();
    ArgsBuf::build(&[b"LARDER", b"EPOCH", epoch.as_bytes()]).args().encode_into(&mut request);
    request
}
