//! The attempts of XREAD and XREADGROUP with BLOCK. Unlike a pop, each of them reads all streams at once, like the same
//! request without BLOCK.

use super::super::merge::Join;
use super::super::plan::{Part, Planned, Stop};
use super::super::reply::{encode_error, first_id, is_busy};
use super::super::watch::Watched;
use super::Waiting;
use crate::command::flag;
use crate::resp::{ArgsBuf, is_nothing};
use crate::server::sleep;
use bytes::Bytes;
use std::time::Duration;

/// Pause after a node has refused a request because a slot is moving. It would notify the client again at once.
const PAUSE: Duration = Duration::from_millis(10);

impl Waiting {
    /// Reads the streams whose slots have an owner. After a notification, leaves out those that have had none: their nodes
    /// may be busy. `watched` is empty at the first attempt. Returns the reply, if there is one.
    pub(super) async fn read(&mut self, watched: &[Option<Watched>]) -> Option<Bytes> {
        self.settle().await;
        if self.is_over() {
            return None;
        }
        let notices: Vec<_> = watched.iter().flatten().filter(|one| one.is_ready()).collect();
        let is_due = |&stream: &usize| {
            let is_quiet = matches!(watched.get(stream), Some(Some(one)) if !one.is_ready());
            let has_owner = !matches!(self.node(&self.requests[stream].0), Err(Stop::Wait));
            has_owner && (notices.is_empty() || !is_quiet)
        };
        let streams: Vec<usize> = (0..self.requests.len()).filter(is_due).collect();
        let request = joined(streams.iter().map(|&stream| &self.requests[stream]))?;
        let (parts, join) = match self.router.plan(self.class, self.found, self.db, request.args())
        {
            Ok(Planned::Parts(parts, join)) => (parts, join),
            Err(Stop::Fail(error)) => return Some(encode_error(&error)),
            _ => return None,
        };
        let reply = self.router.ask(&self.caller, self.class, parts, join).await;
        if has_moved(&reply) {
            sleep(PAUSE).await;
            return None;
        }
        if !reply.starts_with(b"-") {
            notices.iter().for_each(|notice| notice.note_used());
        }
        for stream in streams {
            if is_nothing(&reply) && start(&self.requests[stream].1) == b"+" {
                // It has no last entry, so all that it gets from now on are new.
                self.start_after(stream, b"0");
            }
        }
        // As in Redis, a value of another type does not end the wait of XREAD.
        let is_other =
            !self.is_by_group() && notices.is_empty() && reply.starts_with(b"-WRONGTYPE");
        let is_ignored = !watched.is_empty() && (is_other || is_busy(&reply));
        (!is_ignored && !is_nothing(&reply)).then_some(reply)
    }

    fn is_by_group(&self) -> bool {
        self.found.row.has(flag::WRITE)
    }

    /// Replaces each `$` of XREAD by the current last id of its stream, unless the slot has no owner. Entries that are
    /// added between two attempts must not be missed.
    async fn settle(&mut self) {
        if self.is_by_group() {
            // XREADGROUP refuses this id.
            return;
        }
        let mut asked = Vec::new();
        for (stream, (key, request)) in self.requests.iter().enumerate() {
            let Some(node) = self.node(key).ok().filter(|_| start(request) == b"$") else {
                continue;
            };
            let last = ArgsBuf::build(&[b"XREVRANGE", key, b"+", b"-", b"COUNT", b"1"]);
            let parts = vec![Part::whole(node, self.db, last.args())];
            asked.push((stream, self.router.ask(&self.caller, self.class, parts, Join::Whole)));
        }
        for (stream, reply) in asked {
            if let Some(id) = first_id(&reply.await) {
                self.start_after(stream, id);
            }
        }
    }

    /// Sets the id after which a stream is read.
    fn start_after(&mut self, stream: usize, id: &[u8]) {
        let args = self.requests[stream].1.args();
        let words: Vec<&[u8]> = args.from(0).take(args.len() - 1).chain([id]).collect();
        self.requests[stream].1 = ArgsBuf::build(&words);
    }

    /// Invalidates the streams of a client that tracks keys, after a reply for which it has waited. While a client is
    /// blocked, invalidations are sent at once, so one may have overtaken this reply.
    pub(super) fn invalidate_streams(&self) {
        if let Some(tracker) = self.router.tracker().filter(|tracker| !tracker.broadcasts) {
            let keys: Vec<&[u8]> = self.requests.iter().map(|(key, _)| &key[..]).collect();
            tracker.tell(&keys);
        }
    }
}

/// Joins the requests for single streams. Returns `None` if there are none.
fn joined<'a>(streams: impl Iterator<Item = &'a (Vec<u8>, ArgsBuf)> + Clone) -> Option<ArgsBuf> {
    // The options are the same for all streams. The key and the id follow them.
    let first = streams.clone().next()?.1.args();
    let mut words: Vec<&[u8]> = first.from(0).take(first.len() - 2).collect();
    words.extend(streams.clone().map(|(key, _)| &key[..]));
    words.extend(streams.map(|(_, request)| start(request)));
    Some(ArgsBuf::build(&words))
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
