//! Pauses of a connection: after a failed login, between the turns of an unauthenticated one that sends much, while
//! messages of its scripts are on their way to other nodes, and for all clients (CLIENT PAUSE).

use super::Connection;
use super::batch::Request;
use crate::command::{Found, Route, may_write, queued};
use crate::config::Setting;
use crate::server::dispatch::Service;
use crate::server::timers::{sleep, timeout};
use crate::state::{Publications, Server, Session};
use std::cell::Cell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;

/// Requests that an unauthenticated connection may execute in one turn.
pub(super) const TURN_REQUESTS: usize = 16;
/// It then waits this long times the number of such connections, up to the maximum: so together they get only a small
/// part of the worker's time.
const PAUSE: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Number of throttled connections of a worker.
#[derive(Clone, Default)]
pub(super) struct Throttled(Rc<Cell<u32>>);

impl Throttled {
    /// Returns how long to pause another connection.
    pub(super) fn pause(&self) -> Duration {
        (PAUSE * (self.0.get() + 1)).min(PAUSE_MAX)
    }
}

/// A pause that has begun.
pub(super) struct Pause {
    timer: Option<Pin<Box<Sleep>>>,
    /// Ready when other nodes have published the messages of its requests, or have taken too long.
    published: Option<Pin<Box<dyn Future<Output = ()>>>>,
    throttled: Option<Throttled>,
}

impl Pause {
    /// Begins a pause.
    fn begin(
        pause: Duration,
        session: &mut Session,
        server: &Server,
        throttled: &Throttled,
    ) -> Self {
        let counts = !session.is_authenticated() && !session.closing;
        let throttled = counts.then(|| throttled.clone());
        if let Some(Throttled(count)) = &throttled {
            count.set(count.get() + 1);
        }
        let published = session.at_node.publications.take().map(|publications| {
            // A coordinator's link has requests of other clients, which must not wait as long as another node is busy.
            let most = Duration::from_millis(server.config.number_of(Setting::BackendTimeoutMs));
            let settled = timeout(most, publications.settled());
            Box::pin(async { settled.await.unwrap_or_default() })
                as Pin<Box<dyn Future<Output = ()>>>
        });
        // Any timer would take a millisecond.
        let timer = (pause > Publications::PAUSE).then(|| Box::pin(sleep(pause)));
        Pause { timer, published, throttled }
    }

    /// Ready when the pause is over. A server that stops still waits for the messages, or it would lose them.
    fn poll(&mut self, cx: &mut Context<'_>, server: &Server) -> Poll<()> {
        if let Some(published) = &mut self.published {
            ready!(published.as_mut().poll(cx));
            self.published = None;
        }
        match &mut self.timer {
            Some(timer) if !server.is_stopping() => timer.as_mut().poll(cx),
            _ => Poll::Ready(()),
        }
    }
}

impl<S: Service> Connection<S> {
    /// Returns whether a request waits for the end of CLIENT PAUSE. Requests of coordinators and of the server itself
    /// do not: only clients are paused.
    #[cold]
    pub(super) fn is_postponed(&self, request: &Request, now: u64) -> bool {
        let Some(found) = request.found.filter(|_| self.session.is_authenticated()) else {
            return false;
        };
        let args = self.decoder.args(&self.input[request.at..], &request.decoded);
        let writes = |(found, args): (Found, _)| may_write(&self.worker.server, found.row, args);
        let queue = self.session.queue.as_ref().filter(|_| found.row.route == Route::Transaction);
        let writes = writes((found, args)) || queue.is_some_and(|queue| queued(queue).any(writes));
        let is_client = !self.session.is_coordinator() && !self.session.client.is_inner();
        // Without a password, other servers count as clients until they have logged in.
        is_client && !found.row.is_member_login() && self.worker.server.pause.holds(writes, now)
    }

    /// Begins the pause that the last requests have caused, if any.
    pub(super) fn begins_pause(&mut self) -> bool {
        let Some(pause) = self.session.take_pause() else { return false };
        self.begin_pause(pause);
        true
    }

    #[cold]
    fn begin_pause(&mut self, pause: Duration) {
        let (server, throttled) = (&self.worker.server, &self.worker.throttled);
        self.paused = Some(Box::new(Pause::begin(pause, &mut self.session, server, throttled)));
        self.quiet = false;
    }

    /// Continues after a pause, and first writes the replies that it held back.
    #[cold]
    pub(super) fn end_pause(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.paused {
            ready!(pause.poll(cx, &self.worker.server));
        }
        self.paused = None;
        Poll::Ready(self.write(cx).map(|_| ()))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        if let Some(Throttled(count)) = &self.throttled {
            count.set(count.get().saturating_sub(1));
        }
    }
}
