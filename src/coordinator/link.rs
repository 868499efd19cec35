//! A link to a node: a connection that pipelines the requests of all clients of a worker, and delivers each reply to
//! its client. It reconnects automatically.
//!
//! A link does not decide whether its node is up: it waits for a reply as long as the control link considers the node
//! up (`coordinator/backend/control.rs`). `link/resumption.rs` deals with the requests that are in flight when the node
//! goes down, or the connection breaks.
//!
//! A link to a cluster member announces the table by which requests are routed as soon as the worker adopts a new one.
//! It never carries a request that was routed by table N before it has announced N or a later one, even if it
//! reconnects meanwhile. Unsent requests that were routed by an older table precede the announcement; if their slot has
//! moved, the node refuses them.

pub(super) mod blocked;
mod carrier;
pub(super) mod class;
mod delegation;
pub(super) mod deliver;
pub(super) mod holding;
pub(super) mod participants;
mod polling;
mod queue;
mod resumption;
mod retained;
mod sent_scripts;
pub(super) mod tracker;
pub(super) mod unsent;
pub(super) mod waiters;
pub(super) mod wakeups;
pub(super) mod withholding;

use super::backend::control::Control;
use super::backend::dial::no_room;
use super::backend::handshake::{Backend, Databases, Opening, connect, start_tracking};
use super::plan::Envelope;
use crate::cluster::Epoch;
use crate::cluster::stop::Phase;
use crate::net::Stream;
use crate::resp::{Error, Output, Proto};
use crate::server::descriptors::Purpose;
use crate::server::failure::Failure;
use crate::server::sleep;
use crate::state::TAKES_LATE_REPLIES;
use crate::stats::{Timestamp, WorkerStats};
use crate::task::spawn_local;
use anyhow::{anyhow, ensure};
use carrier::{Ended, Wire, serve};
use class::Class;
use deliver::{Target, finish};
use holding::Holding;
use queue::{Expected, InFlight};
use resumption::Uncertain;
use sent_scripts::SentScripts;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tracker::Tracker;
use unsent::{Unsent, UnsentGuard};

/// Minimum and maximum pause between attempts to connect: exponential backoff with jitter.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(1000);
/// The longest pause while requests wait.
const RETRY_HOLDING: Duration = Duration::from_millis(100);
/// If a connection breaks that has lasted this long, the link reconnects immediately.
const STABLE: Duration = Duration::from_millis(100);
/// How long a node that has refused a request for lack of memory is assumed to be full.
const FULL_FOR: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// It connects at the next request.
    Idle,
    /// An attempt to connect is in progress, and requests wait for it.
    Connecting,
    Up,
    /// Requests fail immediately, unless they are held for a takeover, while attempts to connect continue.
    Down,
    /// No more requests are sent: the link ends after the last reply.
    Retired,
}

/// A link to a node.
pub(super) struct Link {
    control: Arc<Control>,
    pub(super) proto: Proto,
    /// The CLIENT ID of its connection, once a transaction has asked for it.
    pub(super) client_id: Cell<Option<i64>>,
    class: Class,
    /// Its node belongs to the same `larder server`, so requests carry the tags of their clients.
    pub(super) is_own: bool,
    /// The part that its connections use.
    wire: Wire,
    worker: usize,
    /// Counts its attempts to connect.
    attempts: Cell<u64>,
    /// Its client started tracking before the node joined.
    is_late: bool,
    uncertain: RefCell<Option<Uncertain>>,
    /// The cluster has or had standbys.
    pub(super) has_pairs: Cell<bool>,
    state: Cell<State>,
    unsent: Unsent,
    /// Held while requests wait for a connection.
    connecting: Cell<Option<UnsentGuard>>,
    /// Whether the node is down according to the table.
    is_known_down: Cell<bool>,
    holding: Holding,
    is_larder: Cell<bool>,
    /// The node's number of databases. Unlimited for Larder nodes, and until it is known.
    databases: Cell<u8>,
    /// The node's error for a SELECT of any other database.
    out_of_range: RefCell<Error>,
    /// The epoch of the table by which requests are routed.
    epoch: Cell<Epoch>,
    /// The scripts and libraries that the node knows.
    sent_scripts: RefCell<SentScripts>,
    /// Notified when the link is retired, or when the node is reported to be back.
    news: Notify,
}

impl Link {
    pub(super) fn new(
        control: Arc<Control>,
        (proto, class): (Proto, Class),
        stats: Arc<WorkerStats>,
        worker: usize,
        tracker: Option<Rc<Tracker>>,
        unsent: Unsent,
    ) -> Rc<Self> {
        let is_late = tracker.as_ref().is_some_and(|tracker| tracker.is_complete.get());
        let wire = Wire::new(control.server.clone(), stats, tracker);
        let is_own = control.is_own();
        wire.queue.borrow_mut().has_tags = is_own;
        Rc::new(Link {
            is_own,
            control,
            proto,
            client_id: Cell::new(None),
            class,
            wire,
            worker,
            attempts: Cell::new(0),
            is_late,
            uncertain: RefCell::default(),
            has_pairs: Cell::new(false),
            state: Cell::new(State::Idle),
            unsent,
            connecting: Cell::new(None),
            is_known_down: Cell::new(false),
            holding: Holding::default(),
            is_larder: Cell::new(true),
            databases: Cell::new(u8::MAX),
            out_of_range: RefCell::new(Error::DB_INDEX),
            epoch: Cell::new(0),
            sent_scripts: RefCell::default(),
            news: Notify::new(),
        })
    }

    /// Changes the state. Returns the one before.
    #[cold]
    fn enter(&self, state: State) -> State {
        self.connecting.set((state == State::Connecting).then(|| self.unsent.guard()));
        self.client_id.set(None);
        self.state.replace(state)
    }

    /// Returns whether requests can be sent now.
    pub(super) fn is_up(&self) -> bool {
        !matches!(self.state.get(), State::Down | State::Retired) && !self.is_known_down.get()
    }

    /// Returns whether it has a connection.
    pub(super) fn is_connected(&self) -> bool {
        self.state.get() == State::Up
    }

    /// Returns whether requests wait for its connection. They would fail if it were retired now.
    pub(super) fn has_unsent(&self) -> bool {
        matches!(self.state.get(), State::Connecting | State::Down) && self.has_requests()
    }

    /// Adopts another table, which says whether the node is down. Announces it immediately even if there is nothing
    /// else to send, since the node may be waiting for the announcement.
    pub(super) fn adopt(&self, epoch: Epoch, is_down: bool) {
        if self.is_known_down.replace(is_down) && !is_down {
            self.control.nudge();
            self.news.notify_one();
        }
        self.epoch.set(epoch);
        // Otherwise, a new connection starts with an announcement.
        if matches!(self.state.get(), State::Connecting | State::Up) {
            self.wire.queue.borrow_mut().announce(epoch);
        }
        self.register();
    }

    /// Ends the link, as the node has left the cluster. Requests that are sent or can be sent still get their replies.
    pub(super) fn retire(&self) {
        // A client of its own has one link for all classes.
        if self.is_retired() {
            return;
        }
        let before = self.enter(State::Retired);
        self.wire.is_retired.set(true);
        if before != State::Up {
            self.fail(true, "is no longer a member");
        }
        self.news.notify_one();
        self.wire.queue.borrow_mut().wake();
    }

    pub(super) fn is_retired(&self) -> bool {
        self.wire.is_retired.get()
    }

    async fn retired(&self) {
        while !self.is_retired() {
            self.news.notified().await;
        }
    }

    /// Returns whether the node runs Larder. Assumed until it is known.
    pub(super) fn is_larder(&self) -> bool {
        self.is_larder.get()
    }

    /// Returns the scripts and libraries that the node knows.
    pub(super) fn sent_scripts(&self) -> RefMut<'_, SentScripts> {
        if self.wire.refused_script.take() {
            self.sent_scripts.take();
        }
        self.sent_scripts.borrow_mut()
    }

    /// Returns whether the node has recently refused a request for lack of memory.
    pub(super) fn may_be_full(&self, now: Timestamp) -> bool {
        let since = self.wire.refused_oom.get();
        since.is_some_and(|since| u128::from(now.ns_since(since)) < FULL_FOR.as_nanos())
    }

    /// Starts to connect, unless it already has.
    pub(super) fn ensure_started(self: &Rc<Self>) {
        if self.state.get() == State::Idle {
            self.enter(State::Connecting);
            self.wire.queue.borrow_mut().begin(self.epoch.get());
            spawn_local(run(self.clone()));
        }
    }

    /// Returns the error for a database that the node does not have.
    pub(super) fn missing_database(&self, db: u8) -> Option<Error> {
        (db >= self.databases.get()).then(|| self.out_of_range.borrow().clone())
    }

    /// Queues a request. Its reply goes to `target`.
    pub(super) fn send(
        self: &Rc<Self>,
        envelope: Envelope,
        since: Timestamp,
        target: Target,
        encode: impl FnOnce(&mut Output),
    ) {
        self.ensure_started();
        if !self.is_up() {
            if !self.is_holding() {
                return finish(target, Err(Failure::CLUSTER_DOWN), since, &self.wire.stats);
            }
            self.wire.queue.borrow_mut().announce(self.epoch.get());
        }
        if let Some(error) = self.missing_database(envelope.highest_db) {
            return finish(target, Err(error.into()), since, &self.wire.stats);
        }
        self.register();
        let mut queue = self.wire.queue.borrow_mut();
        if self.wire.is_too_large(queue.out.len()) {
            drop(queue);
            return self.refuse(target, since);
        }
        queue.push(envelope, since, target, encode);
    }

    /// Refuses a request because the node does not read those before it.
    #[cold]
    fn refuse(&self, target: Target, since: Timestamp) {
        // This may have been a script that later requests rely on.
        self.wire.refused_script.set(true);
        let text = format!(
            "ERR node {} reads too slowly: the requests that wait for it exceed maxmemory-clients; nothing was \
             executed",
            self.addr()
        );
        finish(target, Err(Error::from(text).into()), since, &self.wire.stats);
    }

    /// Makes the next request select its database, because the last one may have selected another.
    pub(super) fn forget_db(&self) {
        self.wire.queue.borrow_mut().db = None;
    }

    fn addr(&self) -> &str {
        &self.control.addr
    }

    /// Returns whether changes may have been missed that occurred before this connection started to report them.
    fn was_missed(&self) -> bool {
        let broadcasts = self.wire.tracker.as_ref().is_some_and(|tracker| tracker.broadcasts);
        broadcasts && self.control.local().is_none() && (self.is_late || self.attempts.get() > 1)
    }

    /// Returns its name among the links of this coordinator to the node.
    fn name(&self) -> String {
        let class = match &self.wire.tracker {
            Some(tracker) => tracker.name(),
            None => format!("{:?}{TAKES_LATE_REPLIES}", self.class),
        };
        format!("{}-{:?}-{class}", self.worker, self.proto)
    }

    /// Connects, completes the handshake, and settles the requests of the previous connection.
    async fn connect(&self) -> anyhow::Result<(Stream, Backend)> {
        self.attempts.set(self.attempts.get() + 1);
        let opening = Opening {
            node: self.control.node(),
            proto: self.proto,
            settings: &self.control.settings,
            databases: self.control.databases(),
            coordinator: self.control.name(),
            link: &self.name(),
            purpose: if self.wire.tracker.is_some() { Purpose::Dedicated } else { Purpose::Shared },
            unconfirmed_max: self.control.unconfirmed_max(),
        };
        let epoch = || self.wire.queue.borrow_mut().begin(self.epoch.get());
        let connected =
            self.control.connect_in_time(connect(&opening, self.control.up(), epoch)).await;
        let (mut stream, backend) =
            connected.inspect_err(|_| self.holding.awaits_lease.set(false))?;
        ensure!(!self.is_too_early(), "is in a failover");
        let report = self.ask_for_report(&mut stream, backend.term).await?;
        if let Some(tracker) = &self.wire.tracker {
            let request = tracker.request(self.control.local().is_some());
            self.control.connect_in_time(start_tracking(&mut stream, &request)).await?;
        }
        self.resume(report);
        Ok((stream, backend))
    }

    /// Ends the connection when the node goes down.
    async fn watch(self: Rc<Self>, term: u64) {
        let reason = self.control.given_up(term).await;
        self.wire.given_up.replace(Some(reason));
        self.wire.queue.borrow_mut().wake();
    }

    /// Handles a new connection, which has announced the epoch that `Queue::begin` returned.
    fn come_up(&self, backend: Backend) {
        self.is_larder.set(backend.is_larder);
        self.sent_scripts.take();
        let Databases { count, refusal } = backend.databases;
        self.databases.set(count);
        self.out_of_range.replace(refusal.clone());
        let refused = self.wire.queue.borrow_mut().take_out_of_range(count);
        self.finish_with(refused, refusal.into());
        self.holding.end();
        // What the client reads now comes after the last invalidation of everything.
        self.wire.tracker.iter().filter(|_| self.has_requests()).for_each(|one| one.note_request());
        // While the link was down, it announced nothing by itself.
        self.wire.queue.borrow_mut().announce(self.epoch.get());
        self.enter(State::Up);
        self.register();
    }

    /// Fails the in-flight requests: all, or only those that were sent. Those that were not sent certainly did not run.
    fn fail(&self, all: bool, why: &str) {
        if all && self.uncertain.borrow().as_ref().is_some_and(|it| it.is_closed) {
            self.settle();
        }
        let (sent, unsent) = self.wire.queue.borrow_mut().fail(all);
        self.finish_sent(sent, why);
        self.finish_with(unsent, Failure::CLUSTER_DOWN);
    }

    fn finish_sent(&self, sent: VecDeque<InFlight<Target>>, why: &str) {
        if !sent.is_empty() {
            self.finish_with(sent, Failure::MayHaveRun(format!("node {} {why}", self.addr())));
        }
    }

    fn finish_with(&self, failed: VecDeque<InFlight<Target>>, failure: Failure) {
        for InFlight { expected, since, .. } in failed {
            if let Expected::Reply(target) | Expected::Unselected(target) = expected {
                finish(target, Err(failure.clone()), since, &self.wire.stats);
            }
        }
    }

    /// Returns whether this link logs that the node is up or down. Only one link to each node does.
    fn speaks(&self) -> bool {
        self.worker == 0 && self.proto == Proto::Resp2 && self.wire.tracker.is_none()
    }
}

/// Connects, serves, and connects again, until the server stops or the link is retired.
async fn run(link: Rc<Link>) {
    link.clone().keep_connected().await;
    link.settle();
}

impl Link {
    async fn keep_connected(self: Rc<Self>) {
        let (server, mut pause) = (self.control.server.clone(), RETRY_MIN);
        let mut complained = false;
        loop {
            if let Some(reason) = self.control.down() {
                self.holding.awaits_lease.set(false);
                self.settle_closed();
                self.go_down(&reason, &mut complained);
                tokio::select! {
                    () = server.stopped() => return,
                    () = self.retired() => return,
                    () = self.control.recovered() => {}
                }
            }
            let connected = tokio::select! {
                biased;
                () = self.retired() => return,
                connected = self.connect() => connected,
            };
            let error = match connected {
                Err(error) => {
                    if self.wire.tracker.is_some()
                        && let Some(error) = no_room(&error, self.addr())
                    {
                        self.settle_unconnected().await;
                        self.settle();
                        return self.go_idle(error);
                    }
                    self.go_down(&format!("{error:#}"), &mut complained);
                    tokio::select! {
                        () = server.stopped() => return,
                        () = self.retired() => return,
                        () = self.settle_unconnected() => error,
                    }
                }
                Ok((stream, backend)) => {
                    if complained && self.speaks() {
                        tracing::info!(node = self.addr(), "node is back");
                    }
                    (complained, pause) = (false, RETRY_MIN);
                    self.wire.given_up.take();
                    let watch = spawn_local(self.clone().watch(backend.term));
                    let tracking = backend.generation.filter(|_| self.wire.tracker.is_some());
                    self.come_up(backend);
                    let began = Timestamp::now();
                    if let Some(tracker) = self.wire.tracker.as_ref().filter(|_| self.was_missed())
                    {
                        tracker.invalidate_all();
                    }
                    let ended = match tracking {
                        Some(generation) => self.serve_tracking(stream, generation).await,
                        None => serve(&self.wire, stream).await,
                    };
                    watch.abort();
                    if let Some(tracker) = self.wire.tracker.as_ref().filter(|_| !self.is_retired())
                    {
                        tracker.invalidate_all();
                    }
                    if server.is_stopping() {
                        self.enter(State::Down);
                        return self
                            .fail(true, "was disconnected because the coordinator is stopping");
                    }
                    match ended {
                        Ended::Retired => return,
                        Ended::Lost(reason) if self.is_retired() => {
                            return self.fail(true, &reason);
                        }
                        Ended::GivenUp(reason) if self.is_retired() => {
                            return self.fail(true, &reason);
                        }
                        Ended::GivenUp(reason) => {
                            self.lose(!self.hold(), reason.to_string());
                            self.settle_closed();
                            anyhow!("{reason}")
                        }
                        // The node may be up: unsent requests wait for the next connection.
                        Ended::Lost(reason) if began.elapsed() >= STABLE => {
                            tracing::debug!(node = self.addr(), reason, "connecting again");
                            self.enter(State::Connecting);
                            self.hold();
                            self.lose(false, reason);
                            continue;
                        }
                        Ended::Lost(reason) => {
                            self.lose(!self.hold(), reason.clone());
                            anyhow!(reason)
                        }
                    }
                }
            };
            self.go_down(&format!("{error:#}"), &mut complained);
            let jittered = pause.mul_f64(0.5 + fastrand::f64());
            tokio::select! {
                () = server.stopped() => return,
                () = self.news.notified() => {}
                () = sleep(jittered) => {}
            }
            pause = (pause * 2).min(if self.has_requests() { RETRY_HOLDING } else { RETRY_MAX });
        }
    }

    /// Serves a connection of a tracking client, which also ends if only the node notices that it has broken.
    async fn serve_tracking(&self, stream: Stream, generation: u64) -> Ended {
        tokio::select! {
            biased;
            ended = serve(&self.wire, stream) => ended,
            () = self.control.closed(generation) => Ended::Lost("closed the connection".to_owned()),
        }
    }

    /// Fails the requests of a tracking client, for whose connection there is no room. The node is not down, so the next
    /// request tries again.
    fn go_idle(self: Rc<Self>, error: Error) {
        if self.is_retired() {
            return;
        }
        self.enter(State::Idle);
        let (_, unsent) = self.wire.queue.borrow_mut().fail(true);
        self.sent_scripts.take();
        self.finish_with(unsent, error.into());
        // With BCAST, the client needs the connection even without a request.
        if self.wire.tracker.as_ref().is_some_and(|tracker| tracker.broadcasts) {
            let attempts = self.attempts.get();
            spawn_local(async move {
                sleep(RETRY_MAX).await;
                if self.attempts.get() == attempts {
                    self.ensure_started();
                }
            });
        }
    }

    /// Fails all in-flight requests, and new ones until the link is up again, except those that it holds.
    fn go_down(self: &Rc<Self>, reason: &str, complained: &mut bool) {
        if !self.is_retired() {
            self.enter(State::Down);
        }
        let holds = self.hold();
        self.fail(!holds, reason);
        // While the whole cluster stops or starts, its status names the missing nodes.
        let server = &self.control.server;
        let is_expected = server.cluster_handle().is_some_and(|cluster| {
            cluster.stop.phase().is_some_and(|it| it >= Phase::Saving && it != Phase::Failed)
                || server.now_us() / 1_000_000 <= server.started_unix + 1
        });
        if !is_expected && !std::mem::replace(complained, true) && self.speaks() {
            let fate = if holds { "wait for a failover" } else { "fail" };
            tracing::warn!(
                node = self.addr(),
                reason,
                "node is down: requests for its keys {fate}"
            );
        }
    }
}
