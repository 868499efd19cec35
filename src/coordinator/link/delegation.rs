//! The link on which a worker delegates blocked requests to a node (`node/blocking/delegated.rs`), so that the write
//! itself serves them. Only the node can tell whether one was served: after a broken connection, the next one asks.

use crate::cluster::Epoch;
use crate::config::Setting;
use crate::coordinator::backend::control::Control;
use crate::coordinator::backend::handshake::{Opening, connect};
use crate::coordinator::backend::side::Side;
use crate::resp::Socket;
use crate::resp::raw::{first_line, text};
use crate::resp::{Args, Proto, parse_int, put_bulk};
use crate::server::descriptors::Purpose;
use crate::server::failure::Failure;
use crate::server::sleep;
use crate::state::ledger::verb::{ClientMode, Verb};
use anyhow::{Context, Result};
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Pause before reconnecting, or repeating a request that the node has refused.
const PAUSE: Duration = Duration::from_millis(20);

/// A verb, and the id of its request.
type Step = (Verb<'static>, u64);

/// The reply, `None` if the request was not served, or an error if that is unknown.
type Outcome = Result<Option<Bytes>, Failure>;

/// A delegated request.
#[derive(Default)]
pub(crate) struct Delegation {
    id: u64,
    is_accepted: Cell<bool>,
    /// The node does not know its id.
    is_unknown: Cell<bool>,
    /// Since when its connection is broken.
    cut_off: Cell<Option<Instant>>,
    outcome: OnceCell<Outcome>,
    changed: Notify,
}

impl Delegation {
    /// Returns whether it has ended without the word of the process that got it.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_unknown.get() || matches!(self.outcome.get(), Some(Err(_)))
    }

    /// Waits until the node has the request, or it has ended.
    pub(crate) async fn accepted(&self) {
        while !self.is_accepted.get() && self.outcome.get().is_none() {
            self.changed.notified().await;
        }
    }

    pub(crate) async fn outcome(&self) -> Outcome {
        loop {
            match self.outcome.get() {
                Some(outcome) => return outcome.clone(),
                None => self.changed.notified().await,
            }
        }
    }
}

/// The link to a node. It connects on demand.
pub(crate) struct DelegationLink {
    side: Side<Step, Step>,
    name: String,
    open: RefCell<BTreeMap<u64, Rc<Delegation>>>,
    /// Starts at random, since the ids of all coordinators meet at the node.
    last_id: Cell<u64>,
    epoch: Cell<Epoch>,
    is_running: Cell<bool>,
    is_retired: Cell<bool>,
}

impl DelegationLink {
    pub(super) fn new(control: Arc<Control>) -> Rc<Self> {
        let (open, epoch, is_running, is_retired) = Default::default();
        let (side, last_id) = (Side::new(control), Cell::new(fastrand::u64(..1 << 62)));
        let name = format!("blocked-{:x}", last_id.get());
        Rc::new(DelegationLink { side, name, open, last_id, epoch, is_running, is_retired })
    }

    /// Ends the connection after the last outcome, because the node has left the table.
    pub(super) fn retire(&self) {
        self.is_retired.set(true);
        self.side.wake();
    }

    /// Delegates a request.
    pub(crate) fn add(
        self: &Rc<Self>,
        epoch: Epoch,
        mode: ClientMode,
        args: Args<'_>,
    ) -> Rc<Delegation> {
        let id = self.last_id.get() + 1;
        self.last_id.set(id);
        self.side.send_with((Verb::Block(mode), id), |out| {
            Verb::Block(mode).encode(out, id, args.len());
            args.from(0).for_each(|arg| put_bulk(out, arg));
        });
        self.follow(epoch, Delegation { id, ..Delegation::default() })
    }

    /// Asks for the outcome of a request that was delegated to the node, or to the one that it has taken over from.
    pub(crate) fn inquire(self: &Rc<Self>, epoch: Epoch, earlier: &Delegation) -> Rc<Delegation> {
        let (id, is_accepted) = (earlier.id, earlier.is_accepted.clone());
        self.send((Verb::Cancel, id));
        let cut_off = Cell::new(Some(Instant::now()));
        self.follow(epoch, Delegation { id, is_accepted, cut_off, ..Delegation::default() })
    }

    fn follow(self: &Rc<Self>, epoch: Epoch, delegation: Delegation) -> Rc<Delegation> {
        let delegation = Rc::new(delegation);
        self.epoch.set(epoch);
        self.open.borrow_mut().insert(delegation.id, delegation.clone());
        if !self.is_running.replace(true) {
            tokio::task::spawn_local(self.clone().run());
        }
        delegation
    }

    /// Asks the node to end a request. It may be served all the same.
    pub(crate) fn cancel(&self, delegation: &Delegation) {
        if delegation.outcome.get().is_none() {
            self.send((Verb::Cancel, delegation.id));
        }
    }

    fn send(&self, (verb, id): Step) {
        self.side.send_with((verb, id), |out| verb.encode(out, id, 0));
    }

    fn finish(&self, id: u64, outcome: Outcome) {
        if let Some(delegation) = self.open.borrow_mut().remove(&id) {
            delegation.outcome.get_or_init(|| outcome);
            delegation.changed.notify_one();
            self.send((Verb::Forget, id));
        }
    }

    fn unknown(&self) -> Failure {
        Failure::MayHaveRun(format!(
            "node {} was lost while the client was blocked",
            self.side.control.addr
        ))
    }

    /// Keeps the node connected while requests are open.
    async fn run(self: Rc<Self>) {
        let control = &self.side.control;
        while !self.open.borrow().is_empty() {
            let connected = self.connect().await;
            let was_connected = connected.is_ok();
            let ended = match connected {
                Ok((socket, term)) => tokio::select! {
                    biased;
                    ended = self.converse(socket) => ended,
                    _ = control.given_up(term) => Ok(()),
                },
                Err(error) => Err(error),
            };
            tracing::debug!(node = control.addr, ?ended, "a link for blocked clients has ended");
            self.recall(was_connected);
            sleep(PAUSE).await;
        }
        self.is_running.set(false);
    }

    /// Has the next connection ask for the outcomes of all requests that may have reached the node.
    fn recall(&self, was_connected: bool) {
        let allowed_ms = self.side.control.server.config.number_of(Setting::BackendTimeoutMs);
        let open = self.open.borrow().clone();
        for (id, delegation) in open {
            match delegation.cut_off.get() {
                None if was_connected => delegation.cut_off.set(Some(Instant::now())),
                None => self.finish(id, Ok(None)),
                Some(since) if since.elapsed() < Duration::from_millis(allowed_ms) => {}
                Some(_) => self.finish(id, Err(self.unknown())),
            }
        }
        self.side.clear();
        self.open.borrow().values().for_each(|delegation| self.cancel(delegation));
    }

    /// Returns a connection, and the term of its lease. The node has closed the previous one by then.
    async fn connect(&self) -> Result<(Socket, u64)> {
        let control = &self.side.control;
        let opening = Opening {
            node: control.node(),
            proto: Proto::Resp2,
            settings: &control.settings,
            databases: control.databases(),
            coordinator: control.name(),
            link: &self.name,
            purpose: Purpose::Shared,
            unconfirmed_max: control.unconfirmed_max(),
            tracking: None,
        };
        let connecting = connect(&opening, control.up(), || self.epoch.get());
        let (stream, backend) = control.connect_in_time(connecting).await?;
        Ok((Socket::new(stream), backend.term))
    }

    async fn converse(&self, mut socket: Socket) -> Result<()> {
        while !self.is_retired.get() || !self.open.borrow().is_empty() {
            self.side.turn(&mut socket, |step| self.send(step)).await?;
            while let Some(reply) = socket.take()? {
                if reply.len() > 1 << 20 {
                    socket.shrink();
                }
                self.take(&reply.freeze()).context("an unexpected reply")?;
            }
        }
        Ok(())
    }

    fn take(&self, reply: &Bytes) -> Option<()> {
        let outcome = |string: &[u8]| {
            text(string).map(|text| (!text.is_empty()).then(|| reply.slice_ref(text)))
        };
        if let Some(pushed) = reply.strip_prefix(b">2\r\n:") {
            let (id, end) = first_line(pushed)?;
            let (id, rest) = (parse_int(id)?.unsigned_abs(), pushed.get(end..)?);
            match rest.starts_with(b"$") {
                true => self.finish(id, Ok(outcome(rest)?)),
                false => self.send((Verb::Cancel, id)),
            }
            return Some(());
        }
        let (verb, id) = self.side.answered()?;
        let delegation = self.open.borrow().get(&id).cloned();
        match (verb, *reply.first()?, delegation) {
            (Verb::Cancel, b':', Some(one)) => {
                one.is_unknown.set(true);
                self.finish(id, if one.is_accepted.get() { Err(self.unknown()) } else { Ok(None) });
            }
            (Verb::Block(_), b'-', _) => self.finish(id, Ok(None)),
            (_, b'-', _) => self.side.repeat_later((verb, id), PAUSE),
            (Verb::Block(_), _, Some(one)) => {
                one.is_accepted.set(true);
                one.changed.notify_one();
            }
            (Verb::Cancel, b'$', _) => self.finish(id, Ok(outcome(&reply[..])?)),
            _ => {}
        }
        Some(())
    }
}
