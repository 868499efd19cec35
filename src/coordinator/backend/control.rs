//! The control link to a node, which alone decides whether the node is up.
//!
//! A request may take long, so a missing reply does not mean that the node is down. So a coordinator has one control
//! connection per node, shared by its workers, for several heartbeats within `backend-timeout-ms`. A node that does not
//! answer for that long is considered down, and all its in-flight requests fail, on every link.
//!
//! To a Larder node, the heartbeat is `LARDER ALIVE`. It contains the last clock reading that the coordinator has
//! received from the node, and promises not to give up requests for a certain time from then on. This is the *lease*
//! under which the node executes requests from the other links; without it, the node must not (`state/leases.rs`).
//!
//! Control links do not run on a worker: planning or merging one huge request may take longer than a lease lasts.

use super::closing::{TrackingLinks, Unlinks};
use super::dial::Full;
use super::handshake::{Term, connect_control, converse, exchange, text_of, within};
use super::lag::Lag;
use super::libraries::{Comparison, Peer};
use super::login::{Node, is_unknown};
use super::settings::Settings;
use crate::cluster::{NodeId, now_ms};
use crate::config::Setting;
use crate::net::Stream;
use crate::resp::{ErrorCode, Proto};
use crate::server::descriptors::Purpose;
use crate::server::failure::{Failure, NodeReply};
use crate::server::{Server, sleep, sleep_to_multiple, spawn_punctual};
use crate::state::RELAY;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

/// Minimum and maximum pause between attempts to connect: exponential backoff with jitter.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(1000);
/// Heartbeats within the time that a node may be silent.
const HEARTBEATS: u32 = 8;
/// With more nodes than this, half as many are sent if a lease that ends by a hiccup fails no request.
const FEW_NODES: usize = 8;
/// Heartbeats within the timeout of a handshake that is not answered, which tell whether the node is busy.
const PROBES: u32 = 4;
/// The shortest time that a node may be silent. Less would be too short for a heartbeat.
const PATIENCE_MIN: Duration = Duration::from_millis(50);
/// How long a node of the same server may be silent: in effect, forever. It cannot die or be cut off by itself, so
/// giving up would only fail requests that a moment's wait answers.
const OWN_PATIENCE: Duration = Duration::from_secs(20 * 86_400);
/// The kernel of a running node acknowledges data however busy the node is. If it does not do so for this many times
/// `backend-timeout-ms`, the link's network path is broken, even if that of the control link is not.
const UNCONFIRMED_MAX: u32 = 10;
/// That time also limits keep-alive probes, of which a few may get lost.
const UNCONFIRMED_MIN: Duration = Duration::from_secs(10);
/// Pause before the next heartbeat to a node that has no lease yet, and before the next connection to a node that is
/// not considered down.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Not known yet.
    Unknown,
    Up {
        has_leases: bool,
    },
    Down,
}

struct Status {
    state: State,
    /// Counts how often the node went down.
    term: u64,
    /// Why it last went down.
    reason: Arc<str>,
}

/// The control link to a node.
pub(crate) struct Control {
    /// The node's id, if it is a cluster member.
    pub(crate) id: Option<NodeId>,
    pub(crate) addr: String,
    pub(crate) settings: Arc<Settings>,
    pub(crate) server: Arc<Server>,
    name: String,
    status: watch::Sender<Status>,
    /// Notified when the next heartbeat should not wait.
    nudge: Notify,
    unlinks: Mutex<Unlinks>,
    tracking: Mutex<TrackingLinks>,
    lag: Mutex<Lag>,
    /// The worker that first needed it.
    worker: Handle,
    /// Whether it has ended, because no link needed it any more.
    is_over: Mutex<bool>,
}

/// A node: its id, if it is a cluster member, and its address.
type Key = (Option<NodeId>, String);

/// The control links of a coordinator, shared by its workers.
#[derive(Default)]
pub(crate) struct Controls(Mutex<HashMap<Key, Weak<Control>>>);

impl Controls {
    /// Returns the control link to a node. Must be called on a worker.
    pub(crate) fn of(
        &self,
        id: Option<NodeId>,
        addr: &str,
        settings: &Arc<Settings>,
        server: &Arc<Server>,
    ) -> Arc<Control> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, control| control.strong_count() > 0);
        let key = (id, addr.to_owned());
        if let Some(control) = all.get(&key).and_then(Weak::upgrade).filter(|one| !*one.is_over()) {
            return control;
        }
        let control = Arc::new(Control {
            id,
            addr: addr.to_owned(),
            settings: settings.clone(),
            server: server.clone(),
            name: [if server.store.is_some() { RELAY } else { "" }, &server.run_id].concat(),
            status: watch::Sender::new(Status {
                state: State::Unknown,
                term: 0,
                reason: Arc::from("does not answer"),
            }),
            nudge: Notify::new(),
            unlinks: Mutex::default(),
            tracking: Mutex::default(),
            lag: Mutex::default(),
            worker: Handle::current(),
            is_over: Mutex::new(false),
        });
        all.insert(key, Arc::downgrade(&control));
        spawn_punctual(control.clone().run());
        control
    }
}

impl Control {
    pub(crate) fn databases(&self) -> u8 {
        self.server.config.number_of(Setting::Databases) as u8
    }

    /// Returns the name by which nodes know this coordinator.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the node belongs to the same `larder server`.
    pub(crate) fn is_own(&self) -> bool {
        let process = &self.server.process;
        process.is_server() && self.id.is_some_and(|id| process.has_member(id))
    }

    /// Returns the index of its node among the local ones, if it is one.
    pub(crate) fn local(&self) -> Option<usize> {
        self.server.local_nodes().iter().position(|node| node.member().map(|it| it.id) == self.id)
    }

    /// Returns the node at the other end.
    pub(crate) fn node(&self) -> Node<'_> {
        Node { addr: &self.addr, id: self.id }
    }

    /// Sends the next heartbeat, or tries to reach a node that is down, immediately.
    pub(crate) fn nudge(&self) {
        self.nudge.notify_one();
    }

    /// Returns why the node is down, if it is.
    pub(crate) fn down(&self) -> Option<Arc<str>> {
        let status = self.status.borrow();
        (status.state == State::Down).then(|| status.reason.clone())
    }

    /// Waits until the node is not down any more.
    pub(crate) async fn recovered(&self) {
        // The sender lives as long as `self`, so this cannot fail.
        drop(self.status.subscribe().wait_for(|status| status.state != State::Down).await);
    }

    /// Waits until the node answers.
    ///
    /// # Errors
    ///
    /// The node went down meanwhile.
    pub(crate) async fn up(&self) -> Result<Term> {
        let first = self.status.borrow().term;
        let mut status = self.status.subscribe();
        let is_decided = |status: &Status| match status.state {
            State::Up { .. } => true,
            State::Down => status.term != first,
            State::Unknown => false,
        };
        let status = status.wait_for(is_decided).await.map_err(|_| anyhow!("was disconnected"))?;
        match status.state {
            State::Up { has_leases } => Ok(Term { number: status.term, has_leases }),
            _ => bail!("{}", status.reason),
        }
    }

    /// Returns whether the node is up and known to run Larder.
    pub(crate) fn is_larder(&self) -> bool {
        matches!(self.status.borrow().state, State::Up { has_leases: true })
    }

    /// Returns whether the node is up and known to run something else.
    pub(crate) fn is_foreign(&self) -> bool {
        matches!(self.status.borrow().state, State::Up { has_leases: false })
    }

    /// Waits until the node, which was up in term `number`, goes down. Returns the reason.
    pub(crate) async fn given_up(&self, number: u64) -> Arc<str> {
        let mut status = self.status.subscribe();
        let ended = status.wait_for(|status| status.term != number).await;
        ended.map_or_else(|_| Arc::from("was disconnected"), |status| status.reason.clone())
    }

    /// Waits until the node goes down. Returns the reason.
    pub(crate) async fn lost(&self) -> Arc<str> {
        let term = self.status.borrow().term;
        self.given_up(term).await
    }

    /// Waits until the node will not execute requests of a link's broken connection any more, which it may still
    /// consider open: it has closed the connection, or its lease is over. For links that cannot reconnect. Returns at
    /// once if the node does not run Larder.
    pub(crate) async fn unlink(&self, link: &str) {
        let confirmed = self.unlinks().add(link);
        self.nudge();
        let mut status = self.status.subscribe();
        let is_beyond_reach =
            |status: &Status| matches!(status.state, State::Down | State::Up { has_leases: false });
        tokio::select! {
            _ = confirmed => {}
            _ = status.wait_for(is_beyond_reach) => {}
        }
    }

    fn unlinks(&self) -> MutexGuard<'_, Unlinks> {
        self.unlinks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the node reports that it has closed the connection of a tracking client.
    pub(crate) async fn closed(&self, generation: u64) {
        let reported = self.tracking().add(generation);
        // The sender is kept as long as somebody waits.
        reported.await.ok();
    }

    fn tracking(&self) -> MutexGuard<'_, TrackingLinks> {
        self.tracking.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a further connection that needs no lease. A handshake that takes long is begun again, with twice the time:
    /// this one connection may be stuck, or the node may be running a script.
    ///
    /// # Errors
    ///
    /// The node refuses the connection or the login.
    pub(crate) async fn connect_apart(&self) -> Result<Stream> {
        let mut allowed = self.connect_max();
        loop {
            if let Some(stream) =
                within(allowed, connect_control(self.node(), &self.settings)).await
            {
                let stream = stream?;
                // Keep-alive probes are not sent while data is unacknowledged.
                stream.set_unconfirmed_max(self.unconfirmed_max())?;
                return Ok(stream);
            }
            allowed *= 2;
        }
    }

    /// Sends a request on a separate connection, so that it does not wait behind requests that are blocked by a script.
    pub(crate) async fn ask(&self, proto: Proto, request: &[u8]) -> NodeReply {
        let asking = async {
            ensure!(Purpose::Operator.has_room(), Full::Here);
            let mut stream = self.connect_apart().await?;
            if proto == Proto::Resp3 {
                exchange(&mut stream, &[vec![b"HELLO", b"3"]]).await?;
            }
            converse(&mut stream, request, 1).await
        };
        let asked = tokio::select! {
            asked = asking => asked,
            reason = self.lost() => Err(anyhow!("{reason}")),
        };
        let failed = |error| Failure::MayHaveRun(format!("node {}: {error:#}", self.addr));
        asked.map(|mut replies| replies.swap_remove(0).freeze()).map_err(failed)
    }

    /// Waits for a new connection of a link. The timeout is extended while the node is busy with a long command, as a
    /// request on an open link would wait for that too.
    pub(crate) async fn connect_in_time<T>(
        &self,
        connecting: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let (mut connecting, allowed) = (pin!(connecting), self.connect_max());
        loop {
            for _ in 0..PROBES {
                if let Some(connected) = within(allowed / PROBES, connecting.as_mut()).await {
                    return connected;
                }
                self.nudge();
            }
            let is_busy = self.is_up() && self.lag().was_busy(allowed);
            ensure!(is_busy, "no answer within {} ms", allowed.as_millis());
        }
    }

    fn lag(&self) -> MutexGuard<'_, Lag> {
        self.lag.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the timeout for connecting to the node.
    fn connect_max(&self) -> Duration {
        Duration::from_millis(self.server.config.number_of(Setting::ConnectTimeoutMs))
    }

    /// Returns how long the node's kernel may leave data of a link unacknowledged.
    pub(crate) fn unconfirmed_max(&self) -> Duration {
        (self.patience() * UNCONFIRMED_MAX).max(UNCONFIRMED_MIN)
    }

    /// Returns how long the node may be silent.
    fn patience(&self) -> Duration {
        let patience =
            Duration::from_millis(self.server.config.number_of(Setting::BackendTimeoutMs));
        patience.max(PATIENCE_MIN)
    }

    /// Returns how many heartbeats are sent in that time.
    fn heartbeats(&self) -> u32 {
        let are_many = self
            .server
            .cluster_handle()
            .is_some_and(|it| it.routes.borrow().nodes().len() > FEW_NODES);
        if are_many && self.server.hides_failovers() { HEARTBEATS / 2 } else { HEARTBEATS }
    }

    /// Returns whether no link needs it any more.
    fn is_abandoned(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) == 1
    }

    fn is_over(&self) -> MutexGuard<'_, bool> {
        self.is_over.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the control link, unless a link needs it again. Returns whether it has ended.
    fn end(self: &Arc<Self>) -> bool {
        let mut is_over = self.is_over();
        *is_over = self.is_abandoned();
        if *is_over {
            // Before the lock is released, since a new control link to this node may start then.
            self.report_down(None);
        }
        *is_over
    }

    async fn run(self: Arc<Self>) {
        // `promise` is the time until which the node must not be considered down.
        let (mut promise, mut pause) = (None, RETRY_MIN);
        while !self.end() {
            let Err(error) = self.run_connection(&mut promise).await else { continue };
            if self.is_up()
                && self.server.store.is_none()
                && let (Some(id), Some(cluster)) = (self.id, self.server.cluster_handle())
            {
                cluster.outages.note(&cluster.view().table, id);
            }
            let is_over = promise.is_none_or(|until| until <= Instant::now());
            if is_over || is_refused(&error) {
                if promise.take().is_some() {
                    pause = RETRY_MIN;
                }
                self.give_up(&error);
            } else {
                // Only the connection is lost; the node may be up.
                self.status.send_modify(|status| status.state = State::Unknown);
                pause = BUSY_PAUSE;
            }
            tokio::select! {
                () = self.nudge.notified() => {}
                () = sleep(pause.mul_f64(0.5 + fastrand::f64())) => {}
            }
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    fn give_up(&self, error: &anyhow::Error) {
        let reason: Arc<str> = Arc::from(format!("{error:#}"));
        self.report_down(Some(reason.clone()));
        self.status.send_modify(|status| {
            *status = Status { state: State::Down, term: status.term + 1, reason };
        });
    }

    fn come_up(&self, has_leases: bool) {
        let is_new = self.status.send_if_modified(|status| {
            let state = State::Up { has_leases };
            std::mem::replace(&mut status.state, state) != state
        });
        if is_new {
            self.report_down(None);
        }
    }

    /// Tells the membership why a cluster's node is down, or that it is not.
    fn report_down(&self, reason: Option<Arc<str>>) {
        if let (Some(id), Some(cluster)) = (self.id, self.server.cluster_handle()) {
            cluster.note_failure(id, &self.addr, reason);
        }
    }

    fn is_up(&self) -> bool {
        matches!(self.status.borrow().state, State::Up { .. })
    }

    /// Connects and sends heartbeats. Returns an error if the node does not answer, and `Ok` when no link needs it.
    async fn run_connection(self: &Arc<Self>, promise: &mut Option<Instant>) -> Result<()> {
        let allowed = self.connect_max().min(self.left(*promise));
        let connecting = within(allowed, connect_control(self.node(), &self.settings)).await;
        let none = || anyhow!("no answer within {} ms", allowed.as_millis());
        let mut stream = connecting.unwrap_or_else(|| Err(none()))?;
        let (mut heard, mut has_leases) = (0u64, true);
        let mut comparison = Comparison::new(Peer {
            id: self.id,
            addr: self.addr.clone(),
            settings: self.settings.clone(),
            server: self.server.clone(),
            worker: self.worker.clone(),
        });
        *self.lag() = Lag::default();
        let is_own = self.is_own();
        while !self.is_abandoned() {
            let patience = if is_own { OWN_PATIENCE } else { self.patience() };
            let words = [heard.to_string(), patience.as_millis().to_string()];
            let request: Vec<&[u8]> = if has_leases {
                let [heard, patience] = [words[0].as_bytes(), words[1].as_bytes()];
                vec![b"LARDER", b"ALIVE", self.name().as_bytes(), heard, patience]
            } else {
                vec![b"PING"]
            };
            let latest = comparison.request().filter(|_| has_leases);
            let mut requests = vec![request];
            if let Some(latest) = &latest {
                requests.push(vec![b"LARDER", b"DIGEST", latest.as_bytes()]);
            }
            let (links, first_unlink) = (self.unlinks().next(), requests.len());
            for link in links.iter().filter(|_| has_leases) {
                requests.push(vec![b"LARDER", b"UNLINK", self.name().as_bytes(), link.as_bytes()]);
            }
            let asks_closed = self.tracking().prune() && heard > 0;
            if asks_closed {
                requests.push(vec![b"LARDER", b"CLOSED", self.name().as_bytes()]);
            }
            let (asking, asked) = (exchange(&mut stream, &requests), Instant::now());
            let answered = within(self.left(*promise), asking).await;
            let silent = || anyhow!("did not answer within {} ms", patience.as_millis());
            let mut answers = answered.unwrap_or_else(|| Err(silent()))?;
            self.lag().note(asked.elapsed());
            if let (Some(id), Some(cluster)) = (self.id, self.server.cluster_handle()) {
                cluster.round_trips.note(id, asked.elapsed().as_millis(), now_ms());
            }
            if let Some(closed) = answers.pop_if(|_| asks_closed) {
                self.tracking().note(&closed);
            }
            self.unlinks().note(&answers.split_off(first_unlink));
            if let Some(libraries) = answers.get(1) {
                comparison.note(libraries);
            }
            let answer = answers.swap_remove(0);
            // A lower timeout does not revoke what was promised before.
            *promise = (*promise).max(Some(Instant::now() + patience));
            let text = text_of(&answer);
            match answer[0] {
                b':' if has_leases => {
                    let now: u64 = text.parse().context("its reply is not a clock reading")?;
                    // The first reading, or one of the processes has paused: there is no lease, or it ends soon.
                    let ago = now.saturating_sub(heard);
                    let is_late = heard == 0 || ago > patience.as_millis() as u64 / 2;
                    heard = now;
                    if is_late {
                        continue;
                    }
                    // The node has the lease once it has answered a message with its last reading.
                    self.come_up(true);
                }
                b'-' if has_leases && is_unknown(&text) => {
                    has_leases = false;
                    self.come_up(false);
                }
                b'-' if has_leases && ErrorCode::of(&text) == ErrorCode::TryAgain => {}
                b'-' if !self.is_up() => bail!("it answers: {text}"),
                // Any answer shows that the node is up.
                _ => {}
            }
            if self.is_up() {
                tokio::select! {
                    // So an idle coordinator wakes up once for the heartbeats to all nodes.
                    () = sleep_to_multiple(self.patience() / self.heartbeats()) => {}
                    () = self.nudge.notified() => {}
                }
            } else {
                sleep(BUSY_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Returns how long the node may still be silent. Starts anew if this process has not checked in time.
    fn left(&self, promise: Option<Instant>) -> Duration {
        let left = promise.map(|until| until.saturating_duration_since(Instant::now()));
        left.filter(|left| !left.is_zero()).unwrap_or_else(|| self.patience())
    }
}

/// Returns whether the connection was refused, which means that the node's process has ended.
fn is_refused(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<std::io::Error>();
    error.is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}
