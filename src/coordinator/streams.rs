//! XREAD and XREADGROUP with BLOCK, for streams on any nodes.
//!
//! The streams are first read without BLOCK, like those of any other request. If there are no entries, the request
//! waits at each node, on connections of its own, because only a node knows which entries are new. The first reply ends
//! the wait at the other nodes. If one of them has just delivered entries as well, they are added to the reply:
//! XREADGROUP does not deliver them again.

use super::Coordinator;
use super::blocking::nothing;
use super::gather::Caller;
use super::lane::{Lane, answer};
use super::link::Class;
use super::merge::{Join, merged};
use super::plan::{Part, Planned, Stop};
use super::reply::{NodeReply, elements, encode_error, is_busy, text};
use super::router::Router;
use crate::cluster::{SlotTable, slot_of};
use crate::command::{Found, Merge, Waits, flag};
use crate::resp::{Args, ArgsBuf, Error, is_nothing};
use crate::server::{Call, Client, Outcome, sleep};
use crate::state::{Ended, Ticket};
use crate::stats::Timestamp;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

/// Pause before a request is sent again, for example to the owner of a slot that is moving, and before CLIENT UNBLOCK is
/// repeated.
const PAUSE: Duration = Duration::from_millis(10);

impl Coordinator {
    /// Executes XREAD or XREADGROUP with BLOCK.
    pub(super) fn read_or_wait(
        &self,
        call: &mut Call<'_>,
        (found, class): (Found, Class),
        args: Args<'_>,
        Waits { timeout, requests }: Waits,
    ) -> Outcome {
        // Connections of its own must not overtake the client's requests on the links.
        if call.replies.borrow().waiting() > 0 {
            return Outcome::Wait;
        }
        let held = args.payload_len() + Waits::KEY_BYTES * requests.len();
        let mut reading = Reading {
            found,
            class,
            router: self.router.clone(),
            requests,
            db: call.session.db(),
            caller: Caller::reserve(call, found.id, held, false),
            client: call.session.client.clone(),
            ticket: Arc::default(),
            ends_at: timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
        };
        // A method that takes `self` by value would keep two copies of it.
        tokio::task::spawn_local(async move { reading.finish().await });
        Outcome::UnderWay
    }
}

/// A request with BLOCK.
struct Reading {
    router: Rc<Router>,
    found: Found,
    /// The class of the shared links that it uses.
    class: Class,
    /// For each stream, its key and an equivalent request for this stream alone, without BLOCK.
    requests: Vec<(Vec<u8>, ArgsBuf)>,
    db: u8,
    caller: Caller,
    client: Arc<Client>,
    ticket: Arc<Ticket>,
    ends_at: Option<Instant>,
}

/// The nodes of the streams, as indexes of the table. `None` while a slot has no owner.
struct Owners {
    table: Arc<SlotTable>,
    nodes: Vec<Option<usize>>,
}

impl Reading {
    async fn finish(&mut self) {
        self.settle().await;
        let first = self.attempt().await;
        // As in Redis, the time for which the client is blocked does not count as latency.
        let tried = Timestamp::now();
        let has_waited = first.is_none();
        let reply = match first {
            Some(reply) => reply,
            None => {
                self.router.server().block(&self.client, &self.ticket);
                // From now on, the client's connection continues to read, to notice when the client disconnects.
                self.client.wake();
                let reply = self.wait().await;
                self.client.wait_with(None);
                reply
            }
        };
        self.caller.answer(&reply, tried);
        // On connections of its own, the nodes do not know that a client which tracks keys has read these.
        if let Some(tracker) = self.router.tracker().filter(|one| has_waited && !one.broadcasts) {
            let keys: Vec<&[u8]> = self.requests.iter().map(|(key, _)| &key[..]).collect();
            tracker.tell(&keys);
        }
    }

    /// Replaces each `$` of XREAD by the current last id of its stream, unless the slot has no owner. Entries that are
    /// added between two attempts, or while a connection is opened, must not be missed.
    async fn settle(&mut self) {
        if self.found.row.has(flag::WRITE) {
            // XREADGROUP refuses this id.
            return;
        }
        let mut asked = Vec::new();
        for (stream, (key, request)) in self.requests.iter().enumerate() {
            let node = self.router.place(&self.router.routes(), slot_of(key)).ok();
            let Some(node) = node.filter(|_| start(request) == b"$") else { continue };
            let last = ArgsBuf::build(&[b"XREVRANGE", key, b"+", b"-", b"COUNT", b"1"]);
            let parts = vec![Part::whole(node, self.db, last.args())];
            asked.push((stream, self.router.ask(&self.caller, self.class, parts, Join::Whole)));
        }
        for (stream, reply) in asked {
            let Some(id) = first_id(&reply.await) else { continue };
            let args = self.requests[stream].1.args();
            let words: Vec<&[u8]> = args.from(0).take(args.len() - 1).chain([&id[..]]).collect();
            self.requests[stream].1 = ArgsBuf::build(&words);
        }
    }

    /// Returns the request for some of the streams, given by their indexes. If it `blocks`, then for the remaining time.
    fn request(&self, streams: &[usize], blocks: bool) -> ArgsBuf {
        // Rounded up, so as not to end too early. 0 means no timeout.
        let left = self.left().map_or(0, |left| left.as_micros().div_ceil(1000).max(1)).to_string();
        // The options are the same for all streams. STREAMS, the key and the id follow them.
        let first = self.requests[0].1.args();
        let mut words: Vec<&[u8]> = first.from(0).take(first.len() - 3).collect();
        if blocks {
            words.extend([b"BLOCK", left.as_bytes()]);
        }
        words.push(b"STREAMS");
        words.extend(streams.iter().map(|&stream| &self.requests[stream].0[..]));
        words.extend(streams.iter().map(|&stream| start(&self.requests[stream].1)));
        ArgsBuf::build(&words)
    }

    /// Sends the request without BLOCK, over the links that all clients share. Returns the reply, unless there is
    /// nothing to read.
    async fn attempt(&self) -> Option<Bytes> {
        let all: Vec<usize> = (0..self.requests.len()).collect();
        let request = self.request(&all, false);
        let planned = self.router.plan(self.class, self.found, self.db, request.args());
        let (parts, join) = match planned {
            Ok(Planned::Parts(parts, join)) => (parts, join),
            Err(Stop::Fail(error)) => return Some(encode_error(&error)),
            _ => return None,
        };
        let reply = self.router.ask(&self.caller, self.class, parts, join).await;
        (!is_nothing(&reply) && !has_moved(&reply)).then_some(reply)
    }

    fn has_timed_out(&self) -> bool {
        self.left().is_some_and(|left| left.is_zero())
    }

    fn left(&self) -> Option<Duration> {
        self.ends_at.map(|end| end.saturating_duration_since(Instant::now()))
    }

    fn owners(&self) -> Result<Owners, Error> {
        let routes = self.router.routes();
        let owner = |(key, _): &(Vec<u8>, ArgsBuf)| match self.router.place(&routes, slot_of(key)) {
            Ok(node) => Ok(Some(node)),
            Err(Stop::Wait) => Ok(None),
            Err(Stop::Fail(error)) => Err(error),
        };
        let nodes = self.requests.iter().map(owner).collect::<Result<_, _>>()?;
        Ok(Owners { table: routes.shared_table(), nodes })
    }

    /// Returns whether streams have other owners than before. If a slot has none yet, the last one's reply says whether
    /// it has served the client.
    fn have_moved(&self, before: &Owners) -> bool {
        let Ok(now) = self.owners() else { return true };
        let routes = self.router.routes();
        now.nodes.iter().zip(&before.nodes).any(|(now, last)| {
            let last = last.and_then(|node| routes.index_of(&before.table, node));
            now.is_some() && *now != last
        })
    }

    /// Sends the request to the owners of the streams, each on a connection of its own.
    fn send(&self, owners: &Owners) -> (JoinSet<(usize, NodeReply)>, watch::Sender<()>) {
        let mut by_node: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (stream, node) in owners.nodes.iter().enumerate() {
            if let Some(node) = node {
                by_node.entry(*node).or_default().push(stream);
            }
        }
        let (over, is_over) = watch::channel(());
        let (proto, mut waits) = (self.caller.proto(), JoinSet::new());
        for (node, streams) in by_node {
            let lane = Lane::new(node, &self.router, proto);
            let mut request = BytesMut::new();
            self.request(&streams, true).args().encode_into(&mut request);
            let wait = AtNode {
                reply: lane.ask(proto, self.db, &request, 1),
                lane,
                router: self.router.clone(),
                caller: self.caller.clone(),
                table: owners.table.clone(),
            };
            let (first, is_over) = (streams[0], is_over.clone());
            waits.spawn_local(async move { (first, wait.finish(is_over).await) });
        }
        (waits, over)
    }

    /// Waits at the nodes of the streams, and again if slots move. Returns the reply.
    async fn wait(&mut self) -> Bytes {
        loop {
            // A slot that had no owner before may have one now.
            self.settle().await;
            let owners = match self.owners() {
                Ok(owners) => owners,
                Err(error) => return encode_error(&error),
            };
            let (mut waits, over) = self.send(&owners);
            let mut replies = Vec::with_capacity(waits.len());
            let ended = loop {
                // While nodes have the request, only they know whether they have served the client, so they handle the
                // timeout.
                let left = if waits.is_empty() { self.left() } else { None };
                tokio::select! {
                    biased;
                    Some(reply) = waits.join_next() => {
                        replies.extend(reply);
                        break None;
                    }
                    ended = self.ticket.wait(left, async |time| sleep(time).await) => {
                        break Some(ended);
                    }
                    () = self.router.table_changed() => {
                        if self.have_moved(&owners) {
                            break Some(Ended::TryAgain);
                        }
                    }
                }
            };
            if matches!(ended, Some(Ended::Left)) {
                self.client.kill();
                return Bytes::new();
            }
            drop(over);
            while let Some(reply) = waits.join_next().await {
                replies.extend(reply);
            }
            let first = replies.first().map(|(_, reply)| reply.clone());
            if let Some(reply) = self.found_in(replies) {
                return reply;
            }
            match (ended, first) {
                // There may also be a null too early, because a connection broke before it was used.
                (None, Some(Ok(reply)))
                    if has_moved(&reply) || (is_nothing(&reply) && !self.has_timed_out()) =>
                {
                    sleep(PAUSE).await;
                }
                (None, Some(reply)) => return reply.unwrap_or_else(|error| encode_error(&error)),
                (None, None) | (Some(Ended::TryAgain), _) => {}
                (Some(ended), _) => return nothing(self.caller.proto(), &ended),
            }
        }
    }

    /// Returns the entries in the replies of the nodes, if there are any. Each reply has the index of its first stream.
    fn found_in(&self, mut replies: Vec<(usize, NodeReply)>) -> Option<Bytes> {
        replies.retain(|(_, reply)| {
            reply.as_ref().is_ok_and(|reply| !is_nothing(reply) && !reply.starts_with(b"-"))
        });
        replies.sort_by_key(|(stream, _)| *stream);
        let replies: Vec<NodeReply> = replies.into_iter().map(|(_, reply)| reply).collect();
        let join = match replies.len() {
            0 => return None,
            1 => Join::Whole,
            keys => Join::Merge { merge: Merge::Streams, keys },
        };
        Some(merged(&join, self.caller.proto(), &[], &replies))
    }
}

/// A request that waits at a node.
struct AtNode {
    reply: oneshot::Receiver<NodeReply>,
    lane: Lane,
    router: Rc<Router>,
    caller: Caller,
    /// The table that the lane belongs to.
    table: Arc<SlotTable>,
}

impl AtNode {
    /// Returns the node's reply. When `is_over` is closed, makes the node reply at once. Closing the connection instead
    /// could lose entries that the node has just delivered.
    async fn finish(self, mut is_over: watch::Receiver<()>) -> NodeReply {
        let mut reply = pin!(answer(self.reply));
        tokio::select! {
            biased;
            reply = &mut reply => return reply,
            _ = is_over.changed() => {}
        }
        loop {
            // If the request has not been sent yet, it never will be. If the node has left, the connection ends as well.
            let node = self.router.routes().index_of(&self.table, self.lane.node);
            let Some((node, id)) = node.zip(self.lane.id.get()) else {
                return Err(Error::CLUSTER_DOWN);
            };
            let unblock = ArgsBuf::build(&[b"CLIENT", b"UNBLOCK", id.to_string().as_bytes()]);
            let parts = vec![Part::whole(node, 0, unblock.args())];
            // Must be complete before another client gets the connection.
            let unblocked = self.router.ask(&self.caller, Class::Fast, parts, Join::Whole).await;
            tokio::select! {
                biased;
                reply = &mut reply => return reply,
                // The request may not have arrived yet.
                () = sleep(PAUSE) => {}
            }
            if unblocked.starts_with(b"-") && !is_busy(&unblocked) {
                return Ok(unblocked);
            }
        }
    }
}

/// Returns the id after which the request for one stream begins to read.
fn start(request: &ArgsBuf) -> &[u8] {
    let args = request.args();
    args.at(args.len() - 1)
}

/// Returns whether a node has refused a request because its slot is moving or has moved.
fn has_moved(reply: &[u8]) -> bool {
    reply.starts_with(b"-MOVED ") || reply.starts_with(b"-TRYAGAIN ")
}

/// Returns the id of the first entry, or `0` if there is none; `None` if the reply is an error.
fn first_id(reply: &[u8]) -> Option<Vec<u8>> {
    let Some(entry) = elements(reply)?.first().cloned() else { return Some(b"0".to_vec()) };
    let entry = &reply[entry];
    Some(text(&entry[elements(entry)?.first()?.clone()])?.to_vec())
}
