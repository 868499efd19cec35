//! Batches of requests that a connection decodes and executes together.

use super::Connection;
use super::worker::Worker;
use crate::command::{Burst, Found, flag};
use crate::config::{REQUEST_BYTES_MAX, Setting};
use crate::resp::{Decoded, Limits, ProtocolError, Reply};
use crate::server::dispatch::{BATCH_MAX, Service, limits};
use crate::server::moderation;
use crate::short;
use crate::state::ReplyMode;
use crate::stats::Timestamp;

/// Longest request of a constant-time command that shares a clock reading with others of its kind: a longer one may
/// take long to copy, or evict many keys.
const BRIEF_BYTES_MAX: usize = 1024;

/// A request that is decoded but not yet executed.
#[derive(Clone, Copy)]
pub(super) struct Request {
    /// Where it begins in the read buffer.
    pub(super) at: usize,
    pub(super) decoded: Decoded,
    /// Its command, if it is valid.
    pub(super) found: Option<Found>,
    /// Its routing key: see [`Service::route_key`].
    pub(super) route_key: u64,
    /// The id of its command, if executing it always takes very little time.
    brief: Option<u16>,
}

impl Request {
    #[inline(always)]
    pub(super) fn new(at: usize, decoded: Decoded, found: Option<Found>, route_key: u64) -> Self {
        let is_brief = |found: &Found| {
            found.row.flags & (flag::FAST | flag::BRIEF) != 0 && decoded.length <= BRIEF_BYTES_MAX
        };
        let brief = found.filter(is_brief).map(|found| found.id);
        Request { at, decoded, found, route_key, brief }
    }

    /// Returns whether one clock reading is enough for this request and the next one. A reading for each request would
    /// take a tenth of their user time.
    pub(super) fn shares_timing(&self, next: &Request) -> bool {
        self.brief.is_some() && self.brief == next.brief
    }
}

/// Progress in executing the buffered requests.
pub(super) struct Progress {
    /// Bytes executed.
    pub(super) consumed: usize,
    /// The command of the last one.
    pub(super) last: Option<u16>,
    /// The last clock reading, and how many requests of the current command have been executed since.
    pub(super) end: Timestamp,
    pub(super) untimed: u64,
    /// The index of the last one in the batch.
    pub(super) latest: usize,
    /// The time, in milliseconds since 1970.
    pub(super) now: u64,
    /// The request was parked, and cannot be parked again.
    pub(super) is_resumed: bool,
}

impl Progress {
    #[inline(always)]
    pub(super) fn new(is_resumed: bool) -> Self {
        Progress {
            consumed: 0,
            last: None,
            end: Timestamp::START,
            untimed: 0,
            latest: 0,
            now: 0,
            is_resumed,
        }
    }
}

/// Why decoding a batch has stopped.
pub(super) enum BatchEnd {
    /// The batch is full; there may be more requests.
    Full,
    /// There are no more complete requests.
    Input,
    /// The next request is malformed.
    Error(ProtocolError),
}

impl<S: Service> Connection<S> {
    /// Returns the limits for decoding its requests.
    #[inline]
    pub(super) fn limits(&self) -> Limits {
        let is_prechecked = self.session.is_prechecked();
        limits(&self.worker.server, self.session.is_authenticated(), is_prechecked)
    }

    /// Closes the connection if this many bytes of an incomplete request are too many.
    pub(super) fn check_incomplete(&self, bytes: usize) {
        // A collection that moves here is a single request, however it was built.
        if !self.session.is_import() {
            let configured = self.worker.server.config.number_of(Setting::ClientQueryBufferLimit);
            let limit = if self.session.is_link() { REQUEST_BYTES_MAX } else { configured };
            self.session.client.check_request(bytes as u64, limit);
        }
    }

    /// Lets the service prefetch for the first request of a batch and those like it, if the second has the same key.
    #[inline]
    pub(super) fn prefetch_elements(&self, held: &S::Held<'_>, batch: &[Request]) {
        if let [Request { found: Some(found), route_key, .. }, second, ..] = batch
            && second.route_key == *route_key
        {
            let is_same = |other: &&Request| {
                other.route_key == *route_key && other.found.is_some_and(|its| its.id == found.id)
            };
            let args =
                |request: &Request| self.decoder.args(&self.input[request.at..], &request.decoded);
            let requests = batch.iter().filter(is_same).map(args);
            self.worker.service.prefetch_elements(held, (found, *route_key), requests);
        }
    }

    /// Executes the requests that directly follow the latest one, a PUBLISH that has succeeded on this server, as far as
    /// they have the same command and channel. They would pass the same checks, and each subscriber is visited once for
    /// all of them. Returns their number.
    #[inline(never)]
    pub(super) fn execute_burst(
        &self,
        worker: &Worker<S>,
        burst: Burst,
        batch: &[Request],
        progress: &mut Progress,
    ) -> usize {
        let Some((first, rest)) = batch[progress.latest..].split_first() else { return 0 };
        let session = &self.session;
        if session.reply_mode != ReplyMode::On
            || session.listens
            || session.caching.is_some()
            || session.client.recorder.get().is_some()
        {
            return 0;
        }
        let args =
            |request: &Request| self.decoder.args(&self.input[request.at..], &request.decoded);
        let channel = args(first).at(1);
        let (mut bodies, mut count) = ([&[][..]; BATCH_MAX], 0);
        for next in rest.iter().take_while(|next| first.shares_timing(next)).map(args) {
            let is_same = short::equal(next.at(1), channel);
            let Some(body) = is_same.then(|| next.encoded_rest()).flatten() else { break };
            bodies[count] = body;
            count += 1;
        }
        let Some(last) = rest[..count].last() else { return 0 };
        let receivers = burst(&worker.server, channel, &bodies[..count]);
        let mut replies = self.replies.borrow_mut();
        let mut reply = Reply::new(replies.writer(), session.proto());
        (0..count).for_each(|_| reply.int(receivers as i64));
        progress.last = last.found.map(|found| found.id);
        progress.consumed = last.at + last.decoded.length;
        progress.untimed += count as u64;
        progress.latest += count;
        self.read_clock(worker, batch, progress, false);
        count
    }

    /// Records that the requests of a turn have been executed.
    #[inline]
    pub(super) fn note_executed(&mut self, &Progress { last, now, end, .. }: &Progress) {
        let (server, session) = (&self.worker.server, &self.session);
        let mut replies = self.replies.borrow_mut();
        replies.end_batch();
        replies.starved = self.wait.is_for_room();
        drop(replies);
        // Only empty or invalid requests leave the time unset.
        let now = if now == 0 { server.wall.ms(Timestamp::now()) } else { now };
        let queued = session.queue.as_ref().map_or(-1, |queue| queue.commands.len() as i32);
        let watched = session.watching.as_ref().map_or(0, |watching| watching.keys.len());
        session.client.note(now, last.unwrap_or(u16::MAX), queued, watched);
        let most_us = || server.config.number_of(Setting::PollIntervalUs);
        moderation::note_turn(std::mem::replace(&mut self.executed_at, end), end, most_us);
    }

    /// Records the requests of one command executed since the last clock reading, if any, and returns the average
    /// duration in nanoseconds. The end of one command is the start of the next. `failed` is the outcome of the last
    /// one. If they took long together, SLOWLOG gets the last one.
    pub(super) fn read_clock(
        &self,
        worker: &Worker<S>,
        batch: &[Request],
        progress: &mut Progress,
        failed: bool,
    ) -> u64 {
        let count = std::mem::take(&mut progress.untimed);
        let latest = batch.get(progress.latest).filter(|_| count > 0);
        let Some((latest, found)) = latest.and_then(|latest| Some((latest, latest.found?))) else {
            return 0;
        };
        let end = Timestamp::now();
        let ns = end.ns_since(progress.end);
        progress.end = end;
        // Later requests see the time after a possibly slow one.
        progress.now = worker.server.wall.ms(end);
        let node = Self::FORWARDS.then(|| worker.nodes.count(found.id, count, ns)).flatten();
        if node.is_none() {
            self.stats.executed(found.id, count, ns, failed.into());
        }
        let server = node.unwrap_or(&worker.server);
        if server.may_be_slow(ns) {
            let args = self.decoder.args(&self.input[latest.at..], &latest.decoded);
            server.note_slow(ns, found.id, args, &self.session.client);
        }
        // Avoid the division, which would be the slowest part of this.
        if count == 1 { ns } else { ns / count }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::lookup;
    use crate::resp::{ArgsBuf, Decoder, Limits};
    use bytes::BytesMut;

    fn request(args: &[&[u8]]) -> Request {
        let args = ArgsBuf::build(args);
        let mut bytes = BytesMut::new();
        args.args().encode_into(&mut bytes);
        let limits = Limits { bulk_max: 1 << 20, authenticated: true };
        let decoded = Decoder::default().decode(&bytes, limits).unwrap().unwrap();
        Request::new(0, decoded, lookup(args.args()).ok(), 0)
    }

    #[test]
    fn short_requests_of_one_command_of_constant_time_are_alike() {
        let (get, set) = (request(&[b"GET", b"a"]), request(&[b"set", b"a", b"b"]));
        assert!(get.shares_timing(&request(&[b"get", b"b"])) && set.shares_timing(&set));
        assert!(!get.shares_timing(&set), "another command");
        let long = request(&[b"SET", b"a", &[b'x'; BRIEF_BYTES_MAX]]);
        assert!(
            !set.shares_timing(&long) && !long.shares_timing(&set),
            "a long one may evict many keys"
        );
        let (unknown, keys) = (request(&[b"nothing"]), request(&[b"KEYS", b"*"]));
        assert!(
            !unknown.shares_timing(&unknown) && !keys.shares_timing(&keys),
            "none, or one that takes long"
        );
    }
}
