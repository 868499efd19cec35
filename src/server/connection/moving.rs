//! Connections that move from one worker to another: see `server/balance.rs` for when they do.
//!
//! Any thread can ask a connection to move, through its [`Client`](crate::state::Client). It then stops reading, and
//! when all replies are sent, it removes its socket from the worker's runtime and hands it over, with its session and
//! the input that is not executed yet. Monitors, paused connections and closing ones stay where they are.

use super::Connection;
use super::worker::Worker;
use crate::config::Setting;
use crate::server::dispatch::Service;
use crate::server::handle::{Arrival, Moving};
use crate::server::{Wait, saving};
use crate::state::ReplyMode;
use crate::state::TOO_MANY_CLIENTS;
use std::io::IoSlice;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

impl<S: Service> Connection<S> {
    /// Handles a request to close or move. Returns whether the connection does so now.
    #[cold]
    pub(super) fn handle_signal(&mut self) -> bool {
        self.session.client.assignment.take_signal();
        if self.session.client.take_overdue() {
            self.close_if_idle();
        }
        let assignment = &self.session.client.assignment;
        if self.session.client.is_killed() {
            assignment.signal();
            self.explain_close();
            return true;
        }
        let Some(next) = assignment.take_next() else { return false };
        // The links of a tracking client belong to its worker.
        let has_links =
            self.session.caching.as_ref().is_some_and(|caching| caching.links.is_some());
        // While a script blocks a worker, the heartbeats of its control links get their replies, but not those of links
        // that are on their way to it.
        let is_control = self.session.is_control();
        if self.worker.server.is_stopping()
            || self.session.is_monitoring()
            || has_links
            || is_control
        {
            return false;
        }
        if !self.may_move() {
            // Try again at the next turn.
            assignment.postpone(next);
            return false;
        }
        self.moves_to = Some(next as u16);
        true
    }

    /// Tells a client that it is closed for lack of room, unless it could take that for the reply to a request that may
    /// have run. A SUBSCRIBE that waits for its confirmation has not.
    fn explain_close(&self) {
        let (state, replies) = (&self.session.client.connection_state, self.replies.borrow());
        let is_next =
            replies.ready.is_empty() && replies.waiting() <= usize::from(self.session.listens);
        if state.is_surplus() && !state.is_coordinator() && is_next {
            let text = format!("-{}\r\n", TOO_MANY_CLIENTS.text());
            self.stream.try_write(&[IoSlice::new(text.as_bytes())]).ok();
        }
    }

    /// Closes the connection if its client has sent nothing for the `timeout`, and does not wait for a reply. After a
    /// reply, the `timeout` starts again.
    fn close_if_idle(&mut self) {
        let (client, server) = (&self.session.client, &self.worker.server);
        let now = server.now_us() / 1000;
        let idle_ms = client.idle_ms(now);
        if idle_ms <= server.config.number_of(Setting::Timeout) * 1000 {
            return;
        }
        if self.replies.borrow().waiting() > 0
            || self.is_blocked()
            || client.connection_state.is_holding()
        {
            self.ending.get_or_insert_default().spared_ms = now;
        } else if self.ending.as_ref().is_some_and(|it| it.spared_ms > now.saturating_sub(idle_ms))
        {
            client.note_active();
        } else {
            client.kill();
        }
    }

    /// Returns whether it can move now: all replies are sent, no request is in progress, and no timer is running.
    fn may_move(&self) -> bool {
        self.replies.borrow().are_sent()
            && !(self.owed || self.is_blocked() || self.session.closing || self.input_ended)
            && !self.session.client.has_pushed()
            && self.paused.is_none()
            && self.parking.is_none()
            && self.stall.is_none()
            && !self.wait.has_begun()
            && self.input.ahead() == 0
    }
}

/// The task of a connection: serves it until it closes or moves. A hand-written future instead of an `async fn` saves a
/// function call, which would be measurable, as turns are so short.
pub(super) struct Serving<S: Service> {
    connection: Option<Connection<S>>,
    began: bool,
    /// Number of connections of the worker.
    load: Arc<AtomicUsize>,
}

impl<S: Service> Serving<S> {
    /// Creates the task of a connection that is already counted in `load`.
    pub(super) fn new(connection: Connection<S>, load: Arc<AtomicUsize>) -> Self {
        Serving { connection: Some(connection), began: false, load }
    }

    /// Hands the connection over to the thread of an export, or of a primary's stream.
    #[cold]
    fn leave_for_thread(&mut self) {
        let Some(Connection { worker, stream, session, wait, .. }) = self.connection.take() else {
            return;
        };
        session.client.forget_descriptor();
        if let Wait::Stream(inflow) = wait {
            inflow.start(worker.server.clone(), stream, session);
        } else if let Wait::Export(job) = wait {
            job.start(worker.server.clone(), stream, session);
        }
    }

    #[cold]
    fn await_exit(&mut self) {
        let Some(Connection { worker, stream, session, .. }) = self.connection.take() else {
            return;
        };
        session.client.forget_descriptor();
        session.end(&worker.server);
        if let Ok(stream) = stream.unregister() {
            saving::hold_until_exit(worker.server.clone(), stream);
        }
    }

    /// Hands the connection over to another worker; keeps it if that refuses.
    #[cold]
    fn depart(&mut self, next: usize) {
        let Some(connection) = self.connection.take() else { return };
        let Connection { worker, stream, session, input, replies, .. } = connection;
        session.client.forget_descriptor();
        // Its input moves with it, so if a script blocks the next worker, others can reply (`server/attendant.rs`).
        let queued = session.queue.as_ref().map_or(0, |queue| queue.bytes);
        session.client.note_buffers(0, 0, queued);
        session.client.connection_state.note_work(false);
        let stream = match stream.unregister() {
            Ok(stream) => stream,
            Err(error) => {
                let client = session.client.addr.as_str();
                tracing::warn!(client, %error, "cannot move a connection to another worker");
                replies.borrow_mut().close();
                return session.end(&worker.server);
            }
        };
        let (rest, recent) = (input.into_rest(), replies.borrow().recent());
        let arrival = Arrival::Moved(Box::new(Moving { stream, session, rest, recent }));
        let refused = match worker.handles.get(next) {
            Some(handle) => handle.take(arrival).err(),
            None => Some(arrival),
        };
        let Some(arrival) = refused else {
            worker.server.moved.fetch_add(1, Relaxed);
            return;
        };
        self.load.fetch_add(1, Relaxed);
        Worker::receive(&worker, arrival, self.load.clone());
    }
}

impl<S: Service> Future for Serving<S> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let Some(connection) = &mut this.connection else { return Poll::Ready(()) };
        if !std::mem::replace(&mut this.began, true) {
            connection.session.client.set_waker(cx.waker());
            connection.replies.borrow_mut().set_waker(cx.waker());
        }
        let control = connection.session.is_control().then(|| connection.session.client.clone());
        let socket = control.as_ref().map(|client| client.connection_state.lock_socket());
        connection.take_partial();
        let Poll::Ready(ended) = connection.turn(cx) else {
            if Connection::<S>::FORWARDS {
                // The attendant's replies must not overtake those that nodes owe.
                let Connection { session, replies, wait, .. } = &*connection;
                let is_waiting = replies.borrow().waiting() > 0 || !wait.is_nothing();
                session
                    .client
                    .connection_state
                    .reserve(is_waiting || session.reply_mode != ReplyMode::On);
            }
            // An interrupted turn continues soon, so it keeps its buffers.
            if !std::mem::take(&mut connection.interrupted) {
                connection.settle();
            }
            return Poll::Pending;
        };
        drop(socket);
        if let Err(error) = ended {
            let client = connection.session.client.addr.as_str();
            tracing::debug!(client, %error, "connection lost");
        } else if connection.session.awaits_exit {
            this.await_exit();
        } else if let Some(next) = connection.moves_to {
            this.depart(next.into());
        } else if matches!(connection.wait, Wait::Export(_) | Wait::Stream(_))
            && !connection.session.client.is_killed()
        {
            this.leave_for_thread();
        }
        Poll::Ready(())
    }
}

impl<S: Service> Drop for Serving<S> {
    fn drop(&mut self) {
        if let Some(Connection { worker, session, replies, .. }) = self.connection.take() {
            session.client.forget_descriptor();
            replies.borrow_mut().is_killed = session.client.is_killed();
            replies.borrow_mut().close();
            session.end(&worker.server);
        }
        self.load.fetch_sub(1, Relaxed);
    }
}
