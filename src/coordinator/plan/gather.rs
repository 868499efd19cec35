//! Collects the replies of several nodes to one request, and merges them when the last one has arrived.

use super::merge::{Join, joined, merged};
use super::transaction::{self, Execute, NodeReplies, Transaction};
use crate::command::Found;
use crate::resp::raw::encode_error;
use crate::resp::{Error, ErrorCode, Output, Proto};
use crate::server::failure::{NodeReply, is_refused};
use crate::server::{Call, Client, Replies};
use crate::state::Receipt;
use crate::stats::{Timestamp, WorkerStats};
use crate::task::{spawn_blocking, spawn_local};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Larger sets of values, in bytes, are combined by a separate thread, so as not to block the worker.
pub(crate) const MERGED_HERE_MAX: usize = 256 * 1024;
/// A client that has closed only its side of the connection, as `nc -N` does, looks like one that has gone. Its request
/// may still take this long.
const HALF_CLOSED_MAX: Duration = Duration::from_millis(250);

/// The recipient of the reply to a request, with data for statistics.
#[derive(Clone)]
pub(crate) struct Caller {
    replies: Rc<RefCell<Replies>>,
    place: u64,
    proto: Proto,
    command: u16,
    /// When the execution of the request started.
    pub(crate) started: Timestamp,
    /// CLIENT NO-TOUCH is on.
    pub(crate) is_quiet: bool,
    /// The id of the client.
    pub(crate) client: u64,
    stats: Arc<WorkerStats>,
}

impl Caller {
    /// Reserves a place for the reply to a request of `bytes` bytes. `short` says that the reply is known to be short.
    pub(crate) fn reserve(call: &Call<'_>, command: u16, bytes: usize, short: bool) -> Self {
        Caller {
            replies: call.replies.clone(),
            place: call.replies.borrow_mut().reserve(bytes, short),
            proto: call.session.proto(),
            command,
            started: call.started,
            is_quiet: call.session.is_quiet,
            client: call.session.client.id,
            stats: call.stats.clone(),
        }
    }

    /// Takes over a place that is reserved already.
    pub(crate) fn at(
        replies: Rc<RefCell<Replies>>,
        place: u64,
        client: &Client,
        command: u16,
        stats: Arc<WorkerStats>,
    ) -> Self {
        let (proto, is_quiet, started) = (client.proto(), client.mode().1, Timestamp::now());
        Caller { replies, place, proto, command, started, is_quiet, client: client.id, stats }
    }

    /// Returns the protocol version of the reply.
    pub(crate) fn proto(&self) -> Proto {
        self.proto
    }

    /// Returns whether the server has closed the client's connection.
    pub(crate) fn is_killed(&self) -> bool {
        self.replies.borrow().is_killed
    }

    /// Lets [`Caller::is_gone`] notice a client that disconnects while its request is under way.
    pub(crate) fn watched(self) -> Self {
        self.replies.borrow_mut().watches_input = true;
        self
    }

    /// Returns whether the client's connection is closed, by either end.
    pub(crate) fn is_gone(&self) -> bool {
        let replies = self.replies.borrow();
        !replies.awaits(self.place)
            || replies.has_input_ended && self.started.elapsed() > HALF_CLOSED_MAX
    }

    /// Delivers the reply.
    pub(crate) fn answer(&self, reply: &Bytes, now: Timestamp) {
        self.count(self.command, now.ns_since(self.started), reply);
        self.replies.borrow_mut().fill_shared(self.place, reply);
    }

    /// Delivers a reply without copying its large parts.
    pub(crate) fn answer_from(&self, reply: &mut Output, now: Timestamp) {
        self.count(self.command, now.ns_since(self.started), reply.front());
        reply.share();
        self.replies.borrow_mut().fill_from(self.place, reply);
    }

    /// Delivers the reply to an EXEC that nodes have committed.
    pub(crate) fn answer_exec(
        &self,
        mut transaction: Transaction,
        replies: &NodeReplies,
        now: Timestamp,
    ) {
        let here = &mut Remote { caller: self, each_ns: transaction.each_ns(self.started, now) };
        self.answer_from(&mut transaction.merge_parsed(replies, here), now);
    }

    /// Returns whether so many replies wait for the client that no further request should be executed.
    pub(crate) fn has_unread_replies(&self) -> bool {
        self.replies.borrow().are_piling_up()
    }

    /// Stores the reply to one of `count` parts, which counts towards the client's memory.
    fn keep_part(&self, index: usize, count: usize, reply: NodeReply) {
        self.replies.borrow_mut().keep_reply(self.place, index, count, reply);
    }

    /// Takes the replies to all parts. `None` if the client is gone.
    fn take_parts(&self) -> Option<Vec<NodeReply>> {
        self.replies.borrow_mut().take_replies(self.place)
    }

    /// Counts a request whose client has disconnected.
    fn abandoned(&self, now: Timestamp) {
        self.count(self.command, now.ns_since(self.started), b"+");
    }

    /// Counts a command: the request itself, or one that EXEC executed.
    pub(crate) fn count(&self, command: u16, ns: u64, reply: &[u8]) {
        count(&self.stats, command, ns, reply);
    }
}

/// The recipient of the nodes' replies.
pub(crate) enum Sink {
    /// A client gets the merged reply.
    Client(Caller, Join),
    /// A client gets the merged reply to EXEC.
    Transaction(Caller, Transaction),
    /// A connection continues with them, unless it is closed.
    Held(Weak<Held>),
    /// A task continues with the reply to the only part.
    Task(Option<oneshot::Sender<NodeReply>>),
    /// The receipt of a message is confirmed, unless the reply is an error.
    Receipt(Option<Receipt>),
    /// A task of a client's request continues with the merged reply.
    Merged(Caller, Join, Option<oneshot::Sender<Answer>>),
}

/// A merged reply, and what has become of its parts.
pub(crate) struct Answer {
    pub(crate) reply: Bytes,
    /// A node has not replied.
    pub(crate) has_failed: bool,
    /// Not all nodes have refused their parts.
    pub(crate) may_have_run: bool,
}

/// Growth of the replies, in bytes, after which the connection updates its client's memory usage.
const HELD_STEP: usize = 64 * 1024;

/// Replies of nodes that a connection waits for to continue with its request. The connection owns them, so that they
/// are freed with it.
pub(crate) struct Held {
    client: Arc<Client>,
    replies: RefCell<Vec<NodeReply>>,
    memory: Cell<usize>,
    /// The value of `memory` when the connection was last woken.
    noted: Cell<usize>,
    is_complete: Cell<bool>,
}

impl Held {
    /// Creates it without replies, for the connection of this client.
    pub(crate) fn new(client: Arc<Client>) -> Rc<Self> {
        Rc::new(Held {
            client,
            replies: RefCell::default(),
            memory: Cell::new(0),
            noted: Cell::new(0),
            is_complete: Cell::new(false),
        })
    }

    /// Takes the replies once all have arrived.
    pub(crate) fn take(&self) -> Option<Vec<NodeReply>> {
        self.is_complete.take().then(|| {
            self.memory.set(0);
            self.noted.set(0);
            self.replies.take()
        })
    }

    /// Returns the memory of the replies, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.memory.get()
    }

    fn keep_part(&self, index: usize, count: usize, reply: NodeReply) {
        let mut replies = self.replies.borrow_mut();
        replies.resize(count, Ok(Bytes::new()));
        self.memory.set(self.memory.get() + reply.as_ref().map_or(0, Bytes::len));
        replies[index] = reply;
        if self.memory.get() >= self.noted.get() + HELD_STEP {
            self.noted.set(self.memory.get());
            self.client.wake();
        }
    }

    fn complete(&self, refused: Vec<(usize, Bytes)>) {
        refuse_parts(&mut self.replies.borrow_mut(), refused);
        self.is_complete.set(true);
        self.client.wake();
    }
}

/// A request whose parts were sent to nodes.
pub(crate) struct Gather {
    sink: Sink,
    keys: Vec<Vec<u32>>,
    missing: usize,
    /// Parts whose node refused a command before EXEC, each with the first error.
    refused: Vec<(usize, Bytes)>,
    /// The size of the values to combine so far, in bytes, and its maximum.
    values: (usize, usize),
    /// The size of all replies so far, in bytes, including incomplete ones.
    arrived: usize,
}

impl Gather {
    /// Starts to gather. `bytes_max` limits the total size of values to combine.
    pub(crate) fn new(sink: Sink, keys: Vec<Vec<u32>>, bytes_max: usize) -> Rc<RefCell<Self>> {
        let (missing, values) = (keys.len(), (0, bytes_max));
        let mut gather = Gather { missing, sink, keys, refused: Vec::new(), values, arrived: 0 };
        if gather.missing == 0 {
            gather.finish(Some(Vec::new()), Timestamp::now());
        }
        Rc::new(RefCell::new(gather))
    }

    /// Records a node's error reply to a command of a transaction before EXEC.
    pub(crate) fn refuse(&mut self, part: usize, error: &[u8]) {
        if self.refused.iter().all(|(known, _)| *known != part) {
            self.refused.push((part, Bytes::copy_from_slice(error)));
        }
    }

    /// Counts bytes that have arrived. Returns the size of all replies so far.
    pub(crate) fn note_arrived(&mut self, bytes: usize) -> usize {
        self.arrived += bytes;
        self.arrived
    }

    /// Expects large replies to the client's next requests.
    pub(crate) fn expect_large(&self) {
        if let Sink::Client(caller, _) | Sink::Transaction(caller, _) | Sink::Merged(caller, ..) =
            &self.sink
        {
            caller.replies.borrow_mut().expect_large();
        }
    }

    /// Replaces a reply by an error if the values get too large, or if a node says so of one.
    fn bound(&mut self, reply: NodeReply) -> NodeReply {
        let (bytes, bytes_max) = &mut self.values;
        if let Sink::Client(_, Join::Combine { .. }) = &self.sink {
            if reply
                .as_ref()
                .is_ok_and(|reply| ErrorCode::of_reply(reply) == Some(ErrorCode::TooLarge))
            {
                return Err(too_large(*bytes_max).into());
            }
            *bytes += reply.as_ref().map_or(0, Bytes::len);
            if *bytes > *bytes_max {
                return Err(too_large(*bytes_max).into());
            }
        }
        reply
    }

    /// Takes the reply to a part.
    pub(crate) fn fill(&mut self, part: usize, reply: NodeReply, now: Timestamp) {
        let reply = self.bound(reply);
        let count = self.keys.len();
        self.missing -= 1;
        let replies = match &self.sink {
            Sink::Task(_) | Sink::Receipt(_) => Some(vec![reply]),
            Sink::Client(..) | Sink::Transaction(..) | Sink::Merged(..) if count == 1 => {
                Some(vec![reply])
            }
            Sink::Client(caller, _) | Sink::Transaction(caller, _) | Sink::Merged(caller, ..) => {
                caller.keep_part(part, count, reply);
                if self.missing > 0 {
                    return;
                }
                caller.take_parts()
            }
            Sink::Held(held) => {
                if let Some(held) = held.upgrade() {
                    held.keep_part(part, count, reply);
                }
                None
            }
        };
        if self.missing == 0 {
            self.finish(replies, now);
        }
    }

    /// Handles the complete replies. `None` means that the connection has them, or that the client has disconnected.
    fn finish(&mut self, replies: Option<Vec<NodeReply>>, now: Timestamp) {
        let refused = std::mem::take(&mut self.refused);
        if let Sink::Held(held) = &self.sink {
            if let Some(held) = held.upgrade() {
                held.complete(refused);
            }
            return;
        }
        let replies = replies.map(|mut replies| {
            refuse_parts(&mut replies, refused);
            replies
        });
        match (&mut self.sink, replies) {
            (Sink::Client(caller, _) | Sink::Transaction(caller, _), None) => caller.abandoned(now),
            (Sink::Transaction(caller, transaction), Some(replies)) => {
                let each_ns = transaction.each_ns(caller.started, now);
                let mut reply = transaction.merge(&replies, &mut Remote { caller, each_ns });
                caller.answer_from(&mut reply, now);
            }
            (Sink::Client(caller, Join::Combine { combine, args }), Some(replies))
                if self.values.0 > MERGED_HERE_MAX =>
            {
                let (combine, args, caller) = (*combine, args.args().to_owned(), caller.clone());
                let (proto, join) = (caller.proto, Join::Combine { combine, args });
                let keys = std::mem::take(&mut self.keys);
                let merging = spawn_blocking(move || merged(&join, proto, &keys, &replies));
                spawn_local(async move {
                    let unmerged = |_| encode_error(&Error::new("ERR the reply can't be computed"));
                    let reply = merging.await.unwrap_or_else(unmerged);
                    caller.answer(&reply, Timestamp::now());
                });
            }
            (Sink::Client(caller, join), Some(replies)) => {
                match joined(join, &self.keys, &replies) {
                    Some(mut reply) => caller.answer_from(&mut reply, now),
                    None => {
                        let reply = merged(join, caller.proto, &self.keys, &replies);
                        if let Join::Own { change: Some(change), .. } = join
                            && reply.starts_with(b"-")
                        {
                            change.take_back();
                        }
                        caller.answer(&reply, now);
                    }
                }
            }
            (Sink::Task(sender), Some(replies)) => {
                if let Some((sender, reply)) = sender.take().zip(replies.into_iter().next()) {
                    // The task may have ended.
                    sender.send(reply).ok();
                }
            }
            (Sink::Merged(caller, join, sender), Some(replies)) => {
                if let Some(sender) = sender.take() {
                    let answer = Answer {
                        reply: merged(join, caller.proto, &self.keys, &replies),
                        has_failed: replies.iter().any(Result::is_err),
                        may_have_run: !replies.iter().all(is_refused),
                    };
                    // The task may have ended.
                    sender.send(answer).ok();
                }
            }
            (Sink::Receipt(receipt), replies) => {
                if let (Some(receipt), Some([Ok(reply)])) = (receipt.take(), replies.as_deref())
                    && reply.starts_with(b":")
                {
                    receipt.confirm();
                }
            }
            (Sink::Held(_) | Sink::Task(_) | Sink::Merged(..), _) => {}
        }
    }
}

pub(crate) fn too_large(bytes_max: usize) -> Error {
    Error::from(format!(
        "ERR the values of these keys are on several nodes and take more than gather-max ({bytes_max} bytes). Keys \
         with a common {{tag}} are on one node"
    ))
}

/// Adds the reasons for which nodes refused their parts of a transaction to their replies.
fn refuse_parts(replies: &mut [NodeReply], refused: Vec<(usize, Bytes)>) {
    for (part, reason) in refused {
        if let Some(reply) = replies.get_mut(part) {
            *reply = transaction::refusal(reply, &reason);
        }
    }
}

/// A transaction that is executed entirely by nodes.
struct Remote<'a> {
    caller: &'a Caller,
    each_ns: u64,
}

impl Execute for Remote<'_> {
    fn execute(&mut self, _: usize, found: Found) -> Result<Bytes, Error> {
        Err(Error::from(format!("ERR {} was not sent to a node", found.full_name)))
    }

    fn executed(&mut self, _: usize, found: Found, reply: &[u8]) {
        self.caller.count(found.id, self.each_ns, reply);
    }
}

/// Counts a command by its reply: as rejected if the error means that it was not executed.
#[inline]
pub(crate) fn count(stats: &WorkerStats, command: u16, ns: u64, reply: &[u8]) {
    if reply.first() == Some(&b'-') {
        count_error(stats, command, ns, reply);
    } else {
        stats.executed(command, 1, ns, 0);
    }
}

#[cold]
fn count_error(stats: &WorkerStats, command: u16, ns: u64, reply: &[u8]) {
    let end = reply.iter().position(|b| b" \r".contains(b)).unwrap_or(reply.len());
    let code = reply.get(1..end).unwrap_or_default();
    stats.error(&String::from_utf8_lossy(code));
    match ErrorCode::of(code) {
        ErrorCode::Oom | ErrorCode::ClusterDown | ErrorCode::TryAgain | ErrorCode::ExecAbort => {
            stats.rejected(command)
        }
        _ => stats.executed(command, 1, ns, 1),
    }
}
