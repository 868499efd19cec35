//! The connection to a node for a worker's blocked clients. It is opened when the first one blocks on a key there, and
//! carries both notifications (`wakeups.rs`) and delegated requests (`delegation.rs`).

use super::waiters::{Delegations, Waiters};
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::handshake::{Opening, connect};
use crate::coordinator::backend::side::Side;
use crate::resp::{Proto, Socket};
use crate::server::descriptors::Purpose;
use crate::server::sleep;
use crate::state::transactions::ledger::verb::Verb;
use crate::task::spawn_local;
use anyhow::{Context, Result};
use bytes::Bytes;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Pause before reconnecting, or repeating a request that the node has refused.
pub(super) const PAUSE: Duration = Duration::from_millis(20);

/// What is sent to the node.
pub(super) enum Request {
    /// For the notification with this number.
    Await(u64),
    Forgo,
    /// For the delegated request with this id.
    Step(Verb<'static>, u64),
}

/// See the module.
pub(crate) struct BlockedLink {
    pub(super) side: Side<Request, Request>,
    pub(super) waiters: Waiters,
    pub(super) delegations: Delegations,
    name: String,
    is_running: Cell<bool>,
    /// Whether the node has left the table.
    is_retired: Cell<bool>,
}

impl BlockedLink {
    pub(crate) fn new(control: Arc<Control>) -> Rc<Self> {
        let (waiters, delegations, is_running, is_retired) = Default::default();
        let (side, name) = (Side::new(control), format!("blocked-{:x}", fastrand::u64(..)));
        Rc::new(BlockedLink { side, waiters, delegations, name, is_running, is_retired })
    }

    pub(crate) fn control(&self) -> &Arc<Control> {
        &self.side.control
    }

    /// Ends the connection when no client waits any more, because the node has left the table.
    pub(crate) fn retire(&self) {
        self.is_retired.set(true);
        self.side.wake();
    }

    /// Connects for a client, unless there is a connection.
    pub(super) fn start(self: &Rc<Self>) {
        if !self.is_running.replace(true) {
            spawn_local(self.clone().run());
        }
    }

    fn is_idle(&self) -> bool {
        self.waiters.is_empty() && self.delegations.is_empty()
    }

    /// Returns whether the connection has no purpose any more.
    pub(super) fn is_over(&self) -> bool {
        self.is_retired.get() && self.is_idle()
    }

    /// Returns whether the node must know the connection as a link, which it needs for delegations. There are none in a
    /// fixed list.
    fn needs_link(&self) -> bool {
        self.control().node().id.is_some()
    }

    /// Keeps the node connected while clients wait.
    async fn run(self: Rc<Self>) {
        while !self.is_idle() {
            let mut was_linked = false;
            let ended = match self.needs_link() {
                true => self.run_link(&mut was_linked).await,
                false => self.side.run(self.run_plain()).await,
            };
            tracing::debug!(
                node = self.control().addr,
                ?ended,
                "a link for blocked clients has ended"
            );
            self.recall(was_linked);
            self.waiters.release();
            sleep(PAUSE).await;
        }
        self.is_running.set(false);
    }

    /// Runs a link. The node has closed the previous one when it is open.
    async fn run_link(&self, was_linked: &mut bool) -> Result<()> {
        let control = self.control();
        let opening = Opening {
            node: control.node(),
            proto: Proto::Resp2,
            settings: &control.settings,
            databases: control.databases(),
            coordinator: control.name(),
            link: &self.name,
            purpose: Purpose::Shared,
            unconfirmed_max: control.unconfirmed_max(),
        };
        // It announces no table, since a node that gives up slots would wait for it to announce the next one.
        let connecting = connect(&opening, control.up(), || 0);
        let (stream, backend) = control.connect_in_time(connecting).await?;
        *was_linked = true;
        tokio::select! {
            biased;
            ended = self.converse(Socket::new(stream), || true) => ended,
            _ = control.given_up(backend.term) => Ok(()),
        }
    }

    /// Runs an ordinary connection, for as long as that suffices.
    async fn run_plain(&self) -> Result<()> {
        let socket = Socket::new(self.control().connect_apart().await?);
        self.converse(socket, || !self.waiters.must_poll() && !self.needs_link()).await?;
        // On another connection, since notifications that the server has accepted must not get between the replies.
        if self.waiters.must_poll() { self.poll().await } else { Ok(()) }
    }

    async fn converse(&self, mut socket: Socket, goes_on: impl Fn() -> bool) -> Result<()> {
        let repeat = |request| match request {
            Request::Await(number) => self.register(number),
            Request::Step(verb, id) => self.send(verb, id),
            Request::Forgo => {}
        };
        while !self.is_over() && goes_on() {
            self.side.turn(&mut socket, repeat).await?;
            while let Some(reply) = socket.take()? {
                if reply.len() > 1 << 20 {
                    socket.shrink();
                }
                self.take(&reply.freeze()).context("an unexpected reply")?;
            }
        }
        Ok(())
    }

    /// Handles a reply, or a message of the node.
    fn take(&self, reply: &Bytes) -> Option<()> {
        if let Some(number) = reply.strip_prefix(b"+READY ") {
            return self.waiters.take_notice(number);
        }
        if let Some(pushed) = reply.strip_prefix(b">2\r\n:") {
            return self.take_outcome(reply, pushed);
        }
        match self.side.answered()? {
            Request::Await(number) => self.take_await(number, reply),
            Request::Step(verb, id) => self.take_step((verb, id), reply)?,
            Request::Forgo => {}
        }
        Some(())
    }
}
