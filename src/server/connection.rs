//! One client connection: reads the available data, executes all complete requests in it, and sends the replies in one
//! vectored write.

mod batch;
mod moving;
mod pause;
mod reading;
mod worker;
mod writing;

pub(super) use worker::Worker;

use super::dispatch::{Call, Outcome, Service, dispatch, log_in_if_open, refuse_unknown};
use super::input::{Input, READ_BYTES};
use super::{Replies, ReplyMode, Session};
use crate::command::Likely;
use crate::config::Id;
use crate::net::Stream;
use crate::resp::{Decoder, Error, Output, Reply};
use crate::stats::{Timestamp, WorkerStats};
use batch::{BatchEnd, Progress, Request};
use pause::{Pause, TURN_REQUESTS};
use reading::{Source, Stall};
use std::any::Any;
use std::cell::RefCell;
use std::io;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;

/// Maximum number of requests that are decoded and prefetched together. Each needs a bit of a `u64`.
const BATCH_MAX: usize = 16;
/// After a batch has taken this long, a coordinator may have given up the rest of it.
const LONG_BATCH_NS: u64 = 10_000_000;
/// Maximum number of reads, and of bytes, per turn of a connection.
const READS_PER_TURN: usize = 4;
const BYTES_PER_TURN: usize = READ_BYTES;
/// How long an idle connection waits during a shutdown for data that had already arrived: within this time the runtime
/// polls the socket. The drain then wakes the connection.
const FINAL_POLL: Duration = Duration::from_millis(1);

/// A connection. Its task just fits into 640 bytes (see `benchmarks/conversations.py --blocked`).
pub(super) struct Connection<S> {
    worker: Rc<Worker<S>>,
    /// The worker's counters. The server's own requests have separate ones, which are discarded.
    stats: Arc<WorkerStats>,
    stream: Stream,
    session: Session,
    replies: Rc<RefCell<Replies>>,
    input: Input,
    decoder: Decoder,
    /// The row of the last request that was decoded.
    likely: Likely,
    /// The buffer may contain complete requests that could not be executed for lack of room for their replies.
    starved: bool,
    /// The next request can only be executed once no reply is pending.
    wait: bool,
    /// The client has closed its side of the connection.
    input_ended: bool,
    /// The client does not read its replies, and no more of its requests can be executed until it does.
    stall: Option<Box<Stall>>,
    /// Data after the request that closed the connection is being read and dropped.
    discards: bool,
    /// Everything is sent; the connection is closed after this delay at the latest.
    linger: Option<Pin<Box<Sleep>>>,
    /// Some ready replies could not be written yet.
    owed: bool,
    /// No input and no output is pending: the connection only has to read.
    quiet: bool,
    /// Its turn was interrupted in favour of other connections.
    interrupted: bool,
    /// Since when it has deferred sending its pushed messages: the lowest bits of the time in microseconds.
    deferred_since: Option<NonZeroU16>,
    /// Bytes of memory it held after its last turn.
    held: usize,
    /// The memory it holds may have been counted.
    is_counted: bool,
    /// Since when it has been idle during a shutdown, or [`Timestamp::START`].
    stopping: Timestamp,
    /// It is throttled, after a failed login or too many requests without a login.
    paused: Option<Box<Pause>>,
    /// State of the service for a request that is to be retried.
    pending: Option<Box<dyn Any>>,
    /// The worker that it moves to.
    moves_to: Option<u16>,
    /// When the idle `timeout` was last skipped because a reply was pending, in Unix milliseconds.
    spared_ms: u64,
    /// When it last executed requests.
    executed_at: Timestamp,
}

impl<S: Service> Connection<S> {
    /// Creates a connection of a worker. `rest` is input that another worker has read but not executed, and `recent`
    /// the recent size of nodes' replies: see [`Replies::recent`].
    pub(super) fn new(
        worker: Rc<Worker<S>>,
        stream: Stream,
        session: Session,
        rest: Vec<u8>,
        recent: usize,
    ) -> Self {
        let client = &session.client;
        // Nobody else may reply before the requests in `rest` are executed.
        client.standing.note_work(!rest.is_empty());
        client.note_descriptor(stream.descriptor());
        client.standing.note_login(session.authenticated);
        client.assignment.settle(worker.index);
        let apart =
            client.is_inner().then(|| Arc::new(WorkerStats::new(worker.server.commands.len())));
        Connection {
            stats: apart.unwrap_or_else(|| worker.stats.clone()),
            // What was pushed meanwhile comes before the replies to the next requests.
            wait: client.has_pushed(),
            session,
            replies: Rc::new(RefCell::new(Replies::new(worker.coalescer.clone(), recent))),
            worker,
            stream,
            quiet: rest.is_empty(),
            input: Input::with(rest),
            decoder: Decoder::default(),
            likely: Likely::default(),
            starved: false,
            input_ended: false,
            stall: None,
            discards: false,
            linger: None,
            owed: false,
            interrupted: false,
            deferred_since: None,
            // Differs from any real value, so that the memory is counted again after the first turn.
            held: usize::MAX,
            is_counted: true,
            stopping: Timestamp::START,
            paused: None,
            pending: None,
            moves_to: None,
            spared_ms: 0,
            executed_at: Timestamp::START,
        }
    }

    /// Runs until there is nothing to do. Ready when the connection is closed or moves.
    #[inline(always)]
    pub(super) fn turn(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut taken = 0;
        for _ in 0..READS_PER_TURN {
            if self.session.client.assignment.is_signalled() && self.handle_signal() {
                return Poll::Ready(Ok(()));
            }
            if self.paused.is_some() {
                ready!(self.end_pause(cx))?;
            }
            let mut source = Source::Socket;
            if !self.quiet || self.session.client.has_pushed() {
                if self.quiet && self.defers_messages(cx) {
                    return Poll::Pending;
                }
                let executed = self.execute();
                if self.begins_pause() {
                    continue;
                }
                self.take_pushed();
                let flushed = self.write(cx)?;
                if self.input_ended && self.is_blocked() {
                    self.abandon_wait();
                }
                let answered = self.replies.borrow().waiting() == 0;
                let has_more = self.input.ahead() > 0 || self.wait;
                let ends = self.session.closing || (self.input_ended && !has_more);
                let is_monitor = self.session.is_monitoring();
                self.quiet = flushed && answered && self.input.is_used_up() && !ends && !is_monitor;
                if !self.quiet {
                    if taken > 0 && !executed {
                        // A client that sends a long request is not idle.
                        self.session.client.note_active();
                    }
                    let more = executed || (self.starved && self.has_room());
                    if flushed && more && !self.input.is_empty() {
                        // There may be more complete requests that were waiting for room.
                        continue;
                    }
                    let is_blocked = self.is_blocked();
                    // Neither a slow monitor nor a client that waits because of CLIENT PAUSE may delay the shutdown.
                    let may_go = is_monitor || (is_blocked && answered && flushed);
                    let left = may_go && self.worker.server.is_stopping();
                    let is_over = left || (answered && flushed && ends);
                    if is_over && (left || !self.lingers(cx)) {
                        return Poll::Ready(Ok(()));
                    }
                    let is_due = flushed && !answered && !is_blocked;
                    if is_due && self.session.client.assignment.is_signalled() {
                        // It moves once the nodes have replied or timed out.
                        return Poll::Pending;
                    }
                    let Some(next) = self.source(cx, flushed) else { return Poll::Pending };
                    source = next;
                }
            }
            if taken >= BYTES_PER_TURN {
                break;
            }
            match self.read(cx, source, taken > 0) {
                Poll::Ready(Ok(read)) => {
                    (self.input_ended, self.quiet) = (self.input_ended || read == 0, false);
                    taken += read;
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {
                    // All requests that arrived before the shutdown are answered.
                    if self.quiet && self.worker.server.is_stopping() {
                        if self.stopping == Timestamp::START {
                            self.stopping = Timestamp::now();
                        }
                        if self.stopping.elapsed() >= FINAL_POLL {
                            return Poll::Ready(Ok(()));
                        }
                    }
                    return Poll::Pending;
                }
            }
        }
        // Let other connections run first, including those whose new input the runtime has not seen yet: after a plain
        // wake, it would run this task again before polling the sockets.
        let yielded = std::pin::pin!(tokio::task::yield_now()).poll(cx);
        debug_assert!(yielded.is_pending());
        self.interrupted = true;
        self.session.client.standing.note_work(true);
        self.is_counted = true;
        Poll::Pending
    }

    /// Returns whether another request may be executed.
    #[inline(always)]
    pub(super) fn has_room(&self) -> bool {
        let most = || self.worker.server.config.number(Id::PipelineMax) as usize;
        self.replies.borrow().has_room(most)
    }

    /// Decodes complete requests from `start` on, as many as may be executed together.
    fn decode_batch(&mut self, batch: &mut Vec<Request>, start: usize) -> BatchEnd {
        batch.clear();
        let (bytes, limits) = (&*self.input, self.limits());
        // The limits of later requests may depend on a login.
        let most = if limits.authenticated { BATCH_MAX } else { 1 };
        let mut at = start;
        while batch.len() < most {
            if at == bytes.len() {
                return BatchEnd::Input;
            }
            let decoded = match self.decoder.decode(&bytes[at..], limits) {
                Ok(Some(decoded)) => decoded,
                Ok(None) => {
                    self.check_incomplete(bytes.len() - at);
                    return BatchEnd::Input;
                }
                Err(error) => return BatchEnd::Error(error),
            };
            let args = self.decoder.args(&bytes[at..], &decoded);
            // An invalid request gets its error when it is executed.
            let found = self.likely.lookup(args, decoded.is_alike);
            let route_key = found.map_or(0, |found| self.worker.service.route_key(found, args));
            batch.push(Request { at, decoded, found, route_key });
            at += decoded.length;
        }
        BatchEnd::Full
    }

    /// Executes a batch while there is room for replies. Returns whether all of it was executed.
    fn execute_batch(&mut self, batch: &[Request], progress: &mut Progress) -> bool {
        if batch.is_empty() {
            return true;
        }
        self.input.lend(batch[0].decoded.length, S::USAGE);
        let worker = self.worker.clone();
        let known = batch.iter().filter_map(|request| Some((request.found?, request.route_key)));
        let mut held = worker.service.begin_batch();
        worker.service.hold(&mut held, known);
        self.prefetch_elements(&held, batch);
        if progress.end == Timestamp::START {
            // The clock is read while memory is fetched.
            progress.end = Timestamp::now();
            progress.now = worker.server.wall.ms(progress.end);
        }
        if !self.session.enter() {
            self.session.close_unread();
            return false;
        }
        let executed = self.execute_each(&worker, &mut held, batch, progress);
        if progress.untimed > 0 {
            self.read_clock(&worker, batch, progress, false);
        }
        self.session.leave();
        if !worker.service.may_reply(&held) {
            let client = self.session.client.addr.as_str();
            tracing::debug!(client, "the lease ended before the reply: closed the connection");
            // Replies that wait for that of another node are dropped with the connection.
            self.replies.borrow_mut().ready = Output::default();
            self.session.client.kill();
            return false;
        }
        executed
    }

    fn execute_each<'a>(
        &mut self,
        worker: &'a Worker<S>,
        held: &mut S::Held<'a>,
        batch: &[Request],
        progress: &mut Progress,
    ) -> bool {
        let server = &*worker.server;
        let began = progress.end;
        let is_seen = !server.monitors.is_empty() || self.session.client.is_tracking();
        let mut is_held = server.pause.is_known();
        let mut is_exact = server.wants_exact_times();
        for (number, request) in batch.iter().enumerate() {
            if self.session.closing {
                return false;
            }
            if !self.has_room() {
                self.starved = true;
                return false;
            }
            if progress.end.ns_since(began) > LONG_BATCH_NS && !self.session.may_go_on() {
                self.session.close_unread();
                return false;
            }
            if is_held && self.is_postponed(request, progress.now) {
                self.session.client.note_postponed(true);
                self.wait = true;
                return false;
            }
            let args = self.decoder.args(&self.input[request.at..], &request.decoded);
            let end = request.at + request.decoded.length;
            if args.is_empty() {
                if self.session.reply_mode == ReplyMode::SkipNext {
                    // In Redis an empty request counts as the one whose reply is skipped.
                    self.session.reply_mode = ReplyMode::On;
                }
                progress.consumed = end;
                continue;
            }
            let args = args.within(self.input.lent());
            let mut call = Call {
                server,
                session: &mut self.session,
                replies: &self.replies,
                now: progress.now,
                started: progress.end,
                stats: &self.stats,
                pending: &mut self.pending,
            };
            let outcome = match request.found {
                Some(found) => {
                    dispatch(&worker.service, held, &mut call, args, found, request.route_key)
                }
                None => refuse_unknown(&mut call, args),
            };
            let mut is_paused = false;
            match (outcome, request.found) {
                (Outcome::Wait, _) => {
                    self.wait = true;
                    return false;
                }
                (Outcome::Done { failed }, Some(found)) => {
                    // After a failed login, execute nothing more until the reply may be sent.
                    is_paused = failed && self.session.is_paused();
                    (progress.untimed, progress.latest) = (progress.untimed + 1, number);
                    let looked_at = worker.stats.is_looked_at();
                    let alike = batch.get(number + 1).is_some_and(|next| request.is_like(next));
                    if !alike || failed || looked_at || is_exact {
                        let ns = self.read_clock(worker, batch, progress, failed);
                        is_exact = server.wants_exact_times();
                        is_held = server.pause.is_known();
                        if looked_at {
                            server.note_prefix(&worker.stats, ns, found.id, args);
                        }
                    }
                }
                _ if progress.untimed > 0 => {
                    self.read_clock(worker, batch, progress, false);
                }
                _ => {}
            }
            if let Some(caching) = &mut self.session.caching
                && self.session.queue.is_none()
            {
                caching.end_command(request.found.map_or("", |found| found.full_name));
            }
            let found = request.found.filter(|_| outcome != Outcome::Refused);
            if is_seen || self.session.is_monitoring() {
                if let Some(found) = found {
                    server.show(&self.session, &found.row.spec, args);
                }
                if outcome != Outcome::UnderWay {
                    // Right after the reply, a monitor sees its own command, and a client the invalidations by its own
                    // write.
                    self.take_pushed();
                }
            }
            progress.last = found.map(|found| found.id).or(progress.last);
            progress.consumed = end;
            if outcome == Outcome::UnderWay {
                self.wait = true;
                return false;
            }
            if is_paused {
                return false;
            }
        }
        true
    }

    /// Executes the complete requests in the buffer while there is room for their replies. Returns whether any was
    /// executed.
    fn execute(&mut self) -> bool {
        if self.wait && self.replies.borrow().waiting() > 0 {
            return false;
        }
        // This must happen even without input, because requests that were read ahead are only taken afterwards.
        if std::mem::take(&mut self.wait) {
            self.session.client.note_postponed(false);
            // Data that was pushed meanwhile is sent before the next replies.
            self.take_pushed();
        }
        if self.input.is_empty() || self.session.closing {
            return false;
        }
        self.starved = !self.has_room();
        self.replies.borrow_mut().starved = self.starved;
        if self.starved {
            return false;
        }
        let worker = self.worker.clone();
        let mut batch = std::mem::take(&mut *worker.batch.borrow_mut());
        let mut progress = Progress {
            consumed: 0,
            last: None,
            end: Timestamp::START,
            untimed: 0,
            latest: 0,
            now: 0,
        };
        let mut turn = TURN_REQUESTS;
        self.session.client.standing.reserve(true);
        loop {
            log_in_if_open(&worker.server, &mut self.session);
            let authenticated = self.session.authenticated;
            let end = self.decode_batch(&mut batch, progress.consumed);
            let executed = self.execute_batch(&batch, &mut progress);
            if !executed || self.session.closing {
                // Requests that were decoded but not executed will be decoded again later.
                self.decoder.rewind();
                break;
            }
            if authenticated != self.session.authenticated {
                // The limits have changed, so the rest must be decoded again.
                self.decoder.rewind();
                continue;
            }
            self.decoder.forget();
            match end {
                BatchEnd::Full if !authenticated => {
                    turn -= 1;
                    if turn == 0 {
                        self.session.pause(worker.crowd.pause());
                        break;
                    }
                }
                BatchEnd::Full => {}
                BatchEnd::Input => break,
                BatchEnd::Error(error) => {
                    let error = Error::from_parts(&[b"ERR Protocol error: ", &error.0]);
                    let mut replies = self.replies.borrow_mut();
                    Reply::new(replies.writer(), self.session.proto()).error(&error);
                    self.stats.error(error.code());
                    self.session.closing = true;
                    progress.consumed = self.input.len();
                    break;
                }
            }
        }
        self.session.client.standing.reserve(self.session.reply_mode != ReplyMode::On);
        batch.clear();
        *worker.batch.borrow_mut() = batch;
        self.input.consume(progress.consumed);
        if progress.consumed > 0 {
            self.note_executed(&progress);
        }
        progress.consumed > 0
    }
}
