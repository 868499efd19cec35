//! Writes the replies of a connection.

use super::Connection;
use crate::config::Setting;
use crate::resp::Output;
use crate::server::dispatch::Service;
use crate::server::{metadata, moderation};
use crate::state::{Exposure, ReplyMode};
use crate::stats::{Timestamp, add};
use smallvec::SmallVec;
use std::io::{self, IoSlice};
use std::num::NonZeroU16;
use std::task::{Context, Poll};

/// Bytes written to one connection before others get their turn: with a fast client, a long reply would otherwise take
/// a tenth of a second.
const WRITTEN_PER_TURN: usize = 1 << 20;
/// Replies below this size together are sent without checking `client-output-buffer-limit`.
const CHECKED_BYTES_MIN: usize = 64 * 1024;
/// Messages of this many bytes together are not deferred, ...
const DEFERRED_BYTES_MAX: u64 = 32 * 1024;
/// ... nor those that have been deferred for this multiple of `poll-interval-us`.
const DEFERRED_INTERVALS_MAX: u64 = 2;

impl<S: Service> Connection<S> {
    /// Writes ready replies. Returns whether all of them are written.
    #[inline]
    pub(super) fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let is_done = !self.owed && self.replies.borrow().ready.is_empty();
        if is_done { Ok(true) } else { self.write_ready(cx) }
    }

    fn write_ready(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let bytes = self.replies.borrow().ready.len();
        if bytes >= CHECKED_BYTES_MIN && !self.owed {
            // As in Redis, nothing is sent of replies that exceed the hard limit together.
            self.note_owed(bytes);
            self.owed = true;
            if self.session.client.is_killed() {
                self.replies.borrow_mut().ready = Output::default();
                return Ok(false);
            }
        }
        let held = self.hold(bytes, cx.waker())?;
        let flushed = self.try_write(cx, held).or_else(|error| self.discard_replies(error))?;
        if self.owed || !flushed {
            let bytes = if flushed { 0 } else { self.replies.borrow().bytes() };
            self.note_owed(bytes);
            self.owed = !flushed;
        }
        Ok(flushed && (held == 0 || self.holds.is_none()))
    }

    /// Handles a failed write. A client may send requests and close the connection without reading: as in Redis, those in
    /// the read buffer are still executed.
    #[cold]
    fn discard_replies(&mut self, error: io::Error) -> io::Result<bool> {
        let is_gone =
            matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset);
        let has_requests = !self.input.is_empty() && !self.session.closing;
        // A coordinator has given its requests up.
        if !is_gone || !has_requests || self.session.is_coordinator() {
            return Err(error);
        }
        self.replies.borrow_mut().ready = Output::default();
        self.holds = None;
        self.input.drop_ahead();
        self.input_ended = true;
        Ok(true)
    }

    fn note_owed(&self, bytes: usize) {
        let server = &self.worker.server;
        // A coordinator's connection serves many clients, which have limits there.
        let limits = match self.session.is_coordinator() {
            true => Default::default(),
            false => server.config.output_limits(),
        };
        self.session.client.note_owed(bytes, limits, server.now_us() / 1000);
    }

    /// Returns whether a subscriber defers its messages until the worker has polled for input once more. Publishers
    /// that have just got their replies send more then, and a write costs as much as a hundred messages. So it does that
    /// as long as each poll brings more of them, for a limited time. The worker does not wait for input
    /// meanwhile, but keeps the interval of its polls.
    pub(super) fn defers_messages(&mut self, cx: &mut Context<'_>) -> bool {
        let (client, since) = (&self.session.client, self.deferred_since.take());
        if !client.take_more_pushed(DEFERRED_BYTES_MAX) || !client.is_subscriber() {
            return false;
        }
        let most_us =
            DEFERRED_INTERVALS_MAX * self.worker.server.config.number_of(Setting::PollIntervalUs);
        // The lowest bits of the time suffice: if they wrap around, it only defers them once more.
        let now = NonZeroU16::MIN | (Timestamp::now().ns_since(Timestamp::START) / 1000) as u16;
        let since = since.unwrap_or(now);
        if u64::from(now.get().wrapping_sub(since.get())) >= most_us {
            return false;
        }
        self.deferred_since = Some(since);
        moderation::before_yield(&self.worker.stats);
        std::pin::pin!(tokio::task::yield_now()).poll(cx).is_pending()
    }

    /// Takes pushed messages, to be sent after the replies to all requests so far. If the last of them is a blocking
    /// command, which may never end, they are sent before its reply.
    #[inline]
    pub(super) fn take_pushed(&mut self) {
        if self.session.client.has_pushed() && !self.session.closing {
            self.take_messages();
        }
    }

    #[inline(never)]
    fn take_messages(&mut self) {
        let listens = || self.session.client.is_subscriber() || self.session.is_monitoring();
        if metadata::is_in_doubt(&self.worker.server, &self.session) && listens() {
            // It may have lost the right to them, and must not miss any without notice.
            let client = &self.session.client;
            return match !client.is_killed() && metadata::expects_grant(&self.worker.server) {
                true => metadata::retry_soon(&self.session),
                false => client.kill(),
            };
        }
        let mut replies = self.replies.borrow_mut();
        let (client, missing) = (&self.session.client, replies.waiting());
        if self.wait.is_exec() && client.is_tracking() {
            // An invalidation must follow the values that EXEC has read.
            return;
        }
        // What a coordinator pushes has been held at its node, or only invalidates keys. A link for transactions
        // is only told that a wait for locks is over, or gets a reply that has been held already.
        if !Self::FORWARDS && !self.session.client.connection_state.carries_transactions() {
            self.session.exposure.bits |= Exposure::PUSHED;
        }
        // In Redis the output of MONITOR counts as replies, whereas messages do not.
        if self.session.reply_mode == ReplyMode::Off && self.session.is_monitoring() {
            client.take_pushed(&mut Output::default());
        } else if !self.wait.is_for_replies() || missing == 0 {
            client.take_pushed(replies.writer());
        } else if missing == 1 && client.is_waiting() {
            // All replies before that one are complete, and no later request has been executed.
            client.take_pushed(&mut replies.ready);
        }
        // Otherwise they stay with the client until more replies have arrived, which wakes the connection.
    }

    /// Writes the ready replies, except for the last `held` bytes.
    #[inline]
    fn try_write(&mut self, cx: &mut Context<'_>, held: usize) -> io::Result<bool> {
        let mut replies = self.replies.borrow_mut();
        let mut left = WRITTEN_PER_TURN.min(replies.ready.len() - held);
        while replies.ready.len() > held {
            let written = replies.ready.write_to(|slices| {
                if left == 0 {
                    return Err(io::ErrorKind::WouldBlock.into());
                }
                let written = match held {
                    0 => self.stream.try_write(slices)?,
                    _ => self.stream.try_write(&front(slices, left))?,
                };
                left = left.saturating_sub(written);
                Ok(written)
            })?;
            if let Some(holds) = &mut self.holds {
                holds.note_written(written);
            }
            if written > 0 {
                self.stall = None;
                if self.owed {
                    // A client that reads a long reply is not idle.
                    self.session.client.note_active();
                }
            }
            add(&self.stats.net_out, written as u64);
            add(&self.stats.writes, 1);
            if replies.ready.len() > held {
                if left == 0 {
                    let yielded = std::pin::pin!(tokio::task::yield_now()).poll(cx);
                    debug_assert!(yielded.is_pending());
                    return Ok(false);
                }
                match self.stream.poll_write_ready(cx) {
                    Poll::Ready(ready) => ready?,
                    Poll::Pending => return Ok(false),
                }
            }
        }
        self.stream.is_sent(cx)
    }
}

/// Returns the first bytes of some slices.
#[inline(never)]
fn front<'a>(slices: &'a [IoSlice<'_>], mut bytes: usize) -> SmallVec<IoSlice<'a>, 4> {
    let parts = slices.iter().map_while(|slice| {
        let len = slice.len().min(bytes);
        bytes -= len;
        (len > 0).then(|| IoSlice::new(&slice[..len]))
    });
    parts.collect()
}
