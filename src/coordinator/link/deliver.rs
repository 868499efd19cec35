//! Delivers the reply of a node: to a client, or to the other parts of its request.

use super::queue::Receiver;
use crate::coordinator::plan::gather::{Gather, count};
use crate::server::Replies;
use crate::server::failure::NodeReply;
use crate::stats::{Timestamp, WorkerStats};
use std::cell::RefCell;
use std::rc::Rc;

/// Decides what becomes of a reply.
pub(crate) trait Recipient {
    fn receive(self: Box<Self>, reply: NodeReply, now: Timestamp);
}

/// The destination of a reply.
pub(crate) enum Target {
    /// A client whose request was forwarded unchanged.
    Client { replies: Rc<RefCell<Replies>>, place: u64, command: u16, started: Timestamp },
    /// A request with parts on several nodes.
    Part { gather: Rc<RefCell<Gather>>, index: usize },
    /// A part of a transaction before its EXEC. Only errors matter: they say why EXEC is refused.
    Queued { gather: Rc<RefCell<Gather>>, index: usize },
    /// A request that may not be over with this reply.
    Other(Box<dyn Recipient>),
    /// None: the reply is dropped.
    Discard,
}

impl Target {
    /// Counts the last `new` of the `bytes` bytes of a reply that have arrived. Returns the size of all replies to the
    /// request so far.
    pub(crate) fn note_arrived(&self, bytes: usize, new: usize) -> usize {
        match self {
            Target::Part { gather, .. } => gather.borrow_mut().note_arrived(new),
            _ => bytes,
        }
    }

    /// Lets the client's next requests use the links for large replies, although it gets an error instead of this one.
    pub(crate) fn expect_large(&self) {
        match self {
            Target::Client { replies, .. } => replies.borrow_mut().expect_large(),
            Target::Part { gather, .. } => gather.borrow().expect_large(),
            Target::Queued { .. } | Target::Other(_) | Target::Discard => {}
        }
    }
}

impl Receiver for Target {
    fn of_preamble(&self) -> Target {
        match self {
            Target::Part { gather, index } => {
                Target::Queued { gather: gather.clone(), index: *index }
            }
            _ => Target::Discard,
        }
    }
}

/// Delivers a reply to its target.
pub(crate) fn finish(target: Target, reply: NodeReply, now: Timestamp, stats: &WorkerStats) {
    match target {
        Target::Client { replies, place, command, started } => {
            let reply = reply.unwrap_or_else(|failure| failure.encode());
            count(stats, command, now.ns_since(started), &reply);
            replies.borrow_mut().fill_shared(place, &reply);
        }
        Target::Queued { gather, index } => match reply {
            Ok(reply) if reply.first() == Some(&b'-') => gather.borrow_mut().refuse(index, &reply),
            _ => {}
        },
        Target::Part { gather, index } => gather.borrow_mut().fill(index, reply, now),
        Target::Other(recipient) => recipient.receive(reply, now),
        Target::Discard => {}
    }
}

/// Delivers a short reply to a client, by copying it.
#[inline]
#[allow(clippy::too_many_arguments, reason = "the parts of one target, apart from its reply")]
pub(crate) fn hand_over(
    replies: &Rc<RefCell<Replies>>,
    place: u64,
    reply: &[u8],
    command: u16,
    started: Timestamp,
    now: Timestamp,
    stats: &WorkerStats,
) {
    count(stats, command, now.ns_since(started), reply);
    replies.borrow_mut().fill(place, reply);
}
