//! Where a connection reads from, and when it reads ahead although it cannot execute requests.
//!
//! While too many replies are missing or unsent, no more requests are executed. If nodes owe the replies, TCP flow
//! control is enough: further requests stay in the socket until the nodes have replied. But a client that does not read
//! its replies may be blocked writing, and only read once it has written everything. So its requests are read ahead,
//! into a [`Backlog`](crate::server::backlog::Backlog), until that is full; then the connection is closed.
//!
//! A blocked client may wait for a very long time, and disconnect. To notice that, its input is read ahead as well.
//! When the input ends, its further requests are dropped.

use super::Connection;
use crate::server::dispatch::Service;
use crate::server::input::{Input, give_back, take};
use crate::server::timers::sleep;
use crate::stats::add;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;

/// How long a client may leave replies unread before its requests are read ahead. A client that reads slowly, but
/// continuously, is slowed down instead.
const READ_AHEAD_AFTER: Duration = Duration::from_millis(20);
/// Maximum number of bytes read ahead for a client, and for an unauthenticated one.
const AHEAD_BYTES_MAX: usize = 256 << 20;
const UNAUTHENTICATED_AHEAD_BYTES_MAX: usize = 1 << 20;
/// The same for a client that is blocked.
const WAITING_AHEAD_BYTES_MAX: usize = 1 << 20;
/// How long a client may leave replies unread once that limit is reached.
const CLOSE_AFTER: Duration = Duration::from_secs(1);
/// Longest beginning of a request that another thread may complete.
const PARTIAL_BYTES_MAX: usize = 8 * 1024;
/// How long a closing connection stays open for a client that is still sending, after all replies are sent.
const LINGER: Duration = Duration::from_secs(1);

/// The source of the next bytes, or their destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Source {
    /// The socket.
    Socket,
    /// The input that was read ahead.
    Backlog,
    /// The socket, to be executed later.
    Ahead,
    /// The socket, to be dropped: the connection closes when the client has read its replies.
    Discard,
}

/// The client is not reading its replies, and no more requests can be executed before it does.
pub(super) struct Stall {
    timer: Pin<Box<Sleep>>,
    /// The purpose of the timer.
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The client is given time.
    Waiting,
    /// Its requests are read ahead.
    Reading,
    /// The limit for reading ahead is reached; the connection will be closed.
    Full,
}

impl Stall {
    fn new() -> Self {
        Stall { timer: Box::pin(sleep(READ_AHEAD_AFTER)), stage: Stage::Waiting }
    }

    fn is_over(&mut self, cx: &mut Context<'_>) -> bool {
        self.timer.as_mut().poll(cx).is_ready()
    }
}

impl<S: Service> Connection<S> {
    /// Returns whether the client waits for a key, or for the end of CLIENT PAUSE.
    #[inline]
    pub(super) fn is_blocked(&self) -> bool {
        self.wait.is_for_replies() && self.session.client.is_blocked()
    }

    /// Tells a request under way that the input has ended, and ends the wait of a blocked client, so that nothing more is
    /// popped for it. The client may have closed only its side, so it still gets the replies that are in flight.
    #[cold]
    pub(super) fn abandon_wait(&mut self) {
        self.replies.borrow_mut().has_input_ended = true;
        if self.is_blocked() {
            self.session.closing = true;
            self.session.client.leave();
        }
    }

    /// Returns where to read from next. `flushed` says whether all that may be sent is written. Returns `None` if another
    /// event must happen first, which will wake the connection.
    #[inline]
    pub(super) fn source(&mut self, cx: &mut Context<'_>, flushed: bool) -> Option<Source> {
        if self.session.closing {
            // The client may only read after it has written everything.
            self.discards |= !flushed || self.input.ahead() > 0;
            self.input.drop_ahead();
            return (self.discards && !self.input_ended).then_some(Source::Discard);
        }
        if self.is_blocked() || self.wait.is_for_replies() && self.replies.borrow().watches_input {
            // This is the only way to notice that the client has disconnected.
            let has_room = self.input.ahead() < WAITING_AHEAD_BYTES_MAX;
            return (has_room && !self.input_ended).then_some(Source::Ahead);
        }
        // If the last requests had room, so will those of one more read.
        let flows = flushed && self.wait.is_nothing() && self.stall.is_none();
        if flows || (!self.wait.is_for_replies() && self.has_room()) {
            self.stall = None;
            if self.input.ahead() > 0 {
                return Some(Source::Backlog);
            }
            return (!self.input_ended).then_some(Source::Socket);
        }
        if flushed || self.input_ended {
            // Nodes owe the replies, which will arrive or time out.
            self.stall = None;
            return None;
        }
        self.ahead(cx)
    }

    /// Returns whether to keep the connection open for a while after everything is sent. If it was closed while the
    /// client is still sending, the system would reset it and drop data on its way to the client.
    pub(super) fn lingers(&mut self, cx: &mut Context<'_>) -> bool {
        if self.input_ended || !(self.discards || self.input.ahead() > 0) {
            return false;
        }
        let timer = self.ending.get_or_insert_default().linger.get_or_insert_with(|| {
            // If that fails the connection is gone, which reading will detect.
            self.stream.shutdown_write().ok();
            Box::pin(sleep(LINGER))
        });
        timer.as_mut().poll(cx).is_pending()
    }

    /// Returns whether to read ahead for a client that does not read its replies.
    fn ahead(&mut self, cx: &mut Context<'_>) -> Option<Source> {
        let most = if self.session.is_authenticated() {
            AHEAD_BYTES_MAX
        } else {
            UNAUTHENTICATED_AHEAD_BYTES_MAX
        };
        let ahead = self.input.ahead();
        let stall = self.stall.get_or_insert_with(|| Box::new(Stall::new()));
        if stall.stage == Stage::Waiting && stall.is_over(cx) {
            stall.stage = Stage::Reading;
        }
        if stall.stage == Stage::Reading {
            if ahead < most {
                return Some(Source::Ahead);
            }
            **stall = Stall { timer: Box::pin(sleep(CLOSE_AFTER)), stage: Stage::Full };
        }
        if stall.stage == Stage::Full && stall.is_over(cx) {
            tracing::warn!(
                client = self.session.client.addr,
                bytes = ahead,
                limit = most,
                "client sends requests but does not read the replies: connection closed"
            );
            self.session.client.kill();
        }
        None
    }

    /// Reads available data, at least one byte. Returns 0 at the end of the input. `has_read` says whether this turn has
    /// read before: then there is rarely more.
    #[inline]
    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        from: Source,
        has_read: bool,
    ) -> Poll<io::Result<usize>> {
        if from != Source::Socket {
            return self.read_unusual(cx, from);
        }
        if has_read {
            ready!(self.stream.poll_read_ready(cx))?;
        }
        let shared = &self.worker.read_buffer;
        loop {
            // Allocate a buffer only when there is data: the rest of a request may never arrive.
            let (input, decoder) = (&mut self.input, &self.decoder);
            let read = self
                .stream
                .try_read_into(|| input.make_room(decoder.expected(input), S::USAGE, shared));
            match read {
                Ok(read) => {
                    add(&self.stats.net_in, read as u64);
                    add(&self.stats.reads, 1);
                    return Poll::Ready(Ok(read));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.stream.poll_read_ready(cx))?;
                }
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    /// Does the same for the other sources.
    #[inline(never)]
    fn read_unusual(&mut self, cx: &mut Context<'_>, from: Source) -> Poll<io::Result<usize>> {
        let shared = &self.worker.read_buffer;
        if from == Source::Backlog {
            let expected = self.decoder.expected(&self.input);
            return Poll::Ready(Ok(self.input.refill(expected, S::USAGE, shared)));
        }
        loop {
            // First, since reading ahead allocates a buffer, and a blocked client rarely sends anything.
            ready!(self.stream.poll_read_ready(cx))?;
            let read = match from {
                Source::Ahead => self.input.read_ahead(|chunk| self.stream.try_read(chunk)),
                _ => {
                    let mut buf = take(shared);
                    let read = self.stream.try_read(&mut buf);
                    give_back(buf, shared);
                    read
                }
            };
            match read {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
                Ok(read) => {
                    add(&self.stats.net_in, read as u64);
                    add(&self.stats.reads, 1);
                    return Poll::Ready(Ok(read));
                }
            }
        }
    }

    /// Releases memory after a turn, and charges the rest to the client. An idle connection holds nothing, so nothing
    /// changes.
    #[inline]
    pub(super) fn settle(&mut self) {
        self.input.settle(&self.worker.read_buffer);
        let is_idle = self.session.queue.is_none()
            && (self.quiet || (self.input.is_used_up() && self.replies.borrow().hold_little()));
        if self.is_counted || !is_idle || self.session.keeps_names {
            self.is_counted = !is_idle;
            self.count_held();
            if !self.input.is_empty() {
                self.stash_partial();
            }
        }
    }

    /// On a node, leaves the beginning of a short request with the client until more of it arrives. If a script blocks
    /// this worker, another thread can then reply to the request (`server/attendant.rs`).
    fn stash_partial(&mut self) {
        let waits = !self.wait.is_nothing() || self.session.closing || self.paused.is_some();
        if waits || self.worker.server.store.is_none() || !self.replies.borrow().are_sent() {
            return;
        }
        if let Some(begun) = self.input.take_short(PARTIAL_BYTES_MAX) {
            self.session.client.connection_state.stash_partial(begun);
        }
    }

    /// Takes the input that [`Connection::stash_partial`] or the attendant has left, before a turn.
    #[inline]
    pub(super) fn take_partial(&mut self) {
        if let Some(begun) = self.session.client.connection_state.take_partial() {
            // The attendant may have answered requests, and read further ones.
            self.decoder.rewind();
            self.input = Input::with(begun);
            (self.quiet, self.is_counted, self.held) = (false, true, usize::MAX);
        }
    }

    /// Updates the memory that it holds between two turns.
    fn count_held(&mut self) {
        let queued =
            self.session.queue.as_ref().map_or(0, |queue| queue.bytes) + self.wait.memory();
        let replies = self.replies.borrow();
        // CLIENT LIST shows these values between two turns.
        self.session.client.note_buffers(
            self.input.len() + self.input.ahead(),
            replies.bytes(),
            queued,
        );
        self.session.client.connection_state.note_work(replies.waiting() > 0);
        let names = self.session.names_memory();
        self.session.keeps_names = names > 0;
        let held = self.input.held() + replies.held() + queued + names;
        drop(replies);
        if held != self.held {
            self.held = held;
            if self.session.client.note_held(held as u64) {
                self.worker.server.evict_clients();
            }
        }
    }
}
