//! One client connection: reads the available data, executes all complete requests in it, and sends the replies in one
//! vectored write.

mod batch;
mod cold;
mod executing;
mod holding;
mod moving;
mod parking;
mod pause;
mod reading;
mod worker;
mod writing;

pub(super) use worker::Worker;

use super::dispatch::Service;
use super::input::{Input, READ_BYTES};
use super::{Replies, Session, Usage, Wait};
use crate::command::{LastCommand, watch_link};
use crate::config::Setting;
use crate::net::Stream;
use crate::resp::Decoder;
use crate::stats::{Timestamp, WorkerStats};
use holding::Holds;
use parking::Parking;
use pause::Pause;
use reading::{Source, Stall};
use std::cell::RefCell;
use std::io;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;

/// Maximum number of reads, and of bytes, per turn of a connection.
const READS_PER_TURN: usize = 4;
const BYTES_PER_TURN: usize = READ_BYTES;
/// How long an idle connection waits during a shutdown for data that had already arrived: within this time the runtime
/// polls the socket. The drain then wakes the connection.
const FINAL_POLL: Duration = Duration::from_millis(1);

/// When a connection is closed. Few need this.
#[derive(Default)]
struct Ending {
    /// Everything is sent; the connection is closed after this delay at the latest.
    linger: Option<Pin<Box<Sleep>>>,
    /// When the idle `timeout` was last skipped because a reply was pending, in Unix milliseconds.
    spared_ms: u64,
}

/// A connection. Its task just fits into 640 bytes (see `benchmarks/run --only conversations blocked`).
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
    last_command: LastCommand,
    /// What the next request waits for.
    wait: Wait,
    /// The client has closed its side of the connection.
    input_ended: bool,
    /// The client does not read its replies, and no more of its requests can be executed until it does.
    stall: Option<Box<Stall>>,
    /// Data after the request that closed the connection is being read and dropped.
    discards: bool,
    ending: Option<Box<Ending>>,
    /// Its output that waits for a standby or a log.
    holds: Option<Box<Holds>>,
    /// The socket has not accepted all replies that may be sent.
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
    /// The requests of a link that wait for the disk, while there are any.
    parking: Option<Box<Parking>>,
    /// The worker that it moves to.
    moves_to: Option<u16>,
    /// When it last executed requests.
    executed_at: Timestamp,
}

impl<S: Service> Connection<S> {
    /// Whether it belongs to a coordinator.
    const FORWARDS: bool = matches!(S::USAGE, Usage::Forward);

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
        client.connection_state.note_work(!rest.is_empty());
        #[allow(unsafe_code, reason = "other threads reply for a worker that is busy")]
        // SAFETY: `Serving` owns the connection, and calls `forget_descriptor` before it closes the socket or passes it on.
        unsafe {
            client.loan.begin(stream.descriptor());
        }
        // Tracking may have begun during a long script, when the socket was not known yet.
        watch_link(&worker.server, &session);
        client.connection_state.note_login(session.is_authenticated());
        client.assignment.settle(worker.index);
        let apart =
            client.is_inner().then(|| Arc::new(WorkerStats::new(worker.server.commands.len())));
        Connection {
            stats: apart.unwrap_or_else(|| worker.stats.clone()),
            // What was pushed meanwhile comes before the replies to the next requests.
            wait: if client.has_pushed() { Wait::Turn } else { Wait::Nothing },
            session,
            replies: Rc::new(RefCell::new(Replies::new(worker.coalescer.clone(), recent))),
            worker,
            stream,
            quiet: rest.is_empty(),
            input: Input::with(rest),
            decoder: Decoder::default(),
            last_command: LastCommand::default(),
            input_ended: false,
            stall: None,
            discards: false,
            ending: None,
            holds: None,
            owed: false,
            interrupted: false,
            deferred_since: None,
            // Differs from any real value, so that the memory is counted again after the first turn.
            held: usize::MAX,
            is_counted: true,
            stopping: Timestamp::START,
            paused: None,
            parking: None,
            moves_to: None,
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
                let forwards = Self::FORWARDS && self.replies.borrow().are_sent();
                let executed = self.execute();
                if Self::FORWARDS {
                    self.hold_early(cx.waker())?;
                }
                if self.begins_pause() {
                    continue;
                }
                self.take_pushed();
                let waits = forwards
                    && self.wait.is_nothing()
                    && self.replies.borrow_mut().keeps_together();
                let flushed = !waits && self.write(cx)?;
                if self.input_ended {
                    self.abandon_wait();
                }
                let answered = self.replies.borrow().waiting() == 0 && self.parking.is_none();
                let has_more = self.input.ahead() > 0 || self.wait.is_for_replies();
                let ends = self.session.closing || (self.input_ended && !has_more);
                let is_monitor = self.session.is_monitoring();
                self.quiet = flushed && answered && self.input.is_used_up() && !ends && !is_monitor;
                if !self.quiet {
                    if taken > 0 && !executed {
                        // A client that sends a long request is not idle.
                        self.session.client.note_active();
                    }
                    let more = executed || (self.wait.is_for_room() && self.has_room());
                    if !self.owed && more && (!self.input.is_empty() || self.parking.is_some()) {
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
                    let is_due = !(self.owed || is_blocked || (answered && flushed));
                    if is_due && self.session.client.assignment.is_signalled() {
                        // It moves once the nodes, or the standby, have replied or timed out.
                        return Poll::Pending;
                    }
                    let Some(next) = self.source(cx, !self.owed) else { return Poll::Pending };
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
        self.session.client.connection_state.note_work(true);
        self.is_counted = true;
        Poll::Pending
    }

    /// Returns whether another request may be executed.
    #[inline(always)]
    pub(super) fn has_room(&self) -> bool {
        let most = || self.worker.server.config.number_of(Setting::PipelineMax) as usize;
        self.replies.borrow().has_room(most)
    }
}
