//! The session state of a connection.

pub(crate) mod disk;
pub(crate) mod exposure;
pub(crate) mod order;
pub(crate) mod queue;
pub(crate) mod watching;

use crate::cluster::Challenge;
use crate::journal::Receiver;
use crate::resp::{Args, Error, Proto};
use crate::spec::{Class, Spec, flag};
use crate::state::auth::access::may_listen;
use crate::state::auth::logins::FAILURES_MAX;
use crate::state::{
    Caching, Client, LeaseGate, NodeState, Queue, Server, Subscriptions, Topic, User, Watching,
};
use crate::stats::unix_us;
use disk::DiskWait;
use exposure::Exposure;
use order::{InFlight, Trial};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The error for clients of other machines in protected mode.
pub(crate) const DENIED: Error = Error::new(
    "DENIED this server has no password, so it serves only clients on loopback (protected mode). Give it one with \
     --requirepass, LARDER_REQUIREPASS or CONFIG SET requirepass, or, if everybody who can reach it may use it, start it \
     with --protected-mode no.",
);

/// Whether replies are sent (`CLIENT REPLY`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplyMode {
    /// Every one.
    On,
    /// None.
    Off,
    /// All except the reply to the next command.
    SkipNext,
}

/// Who is at the other end of a connection.
enum Peer {
    /// An application or a tool.
    Client,
    /// A member of this server's cluster, which has proved that it knows the key.
    Member,
    /// A member that copies keys of slots that are moving to this node ([`crate::cluster::Imports`]).
    Copier(Option<Box<Receiver>>),
    /// A coordinator with a fixed list of nodes, and the slots that it assigns to this node.
    Listed { name: Box<str>, slots: Option<RangeInclusive<u16>> },
}

/// The state of a connection.
pub(crate) struct Session {
    /// The shared part of the state.
    pub(crate) client: Arc<Client>,
    proto: Proto,
    db: u8,
    /// Decides which commands it may send.
    pub(crate) user: Arc<User>,
    peer: Peer,
    /// The pending challenge of a coordinator, which has not sent its proof yet.
    challenge: Option<Box<Challenge>>,
    /// On a node: messages for other nodes, which its replies wait for.
    pub(crate) publications: Option<Box<crate::state::Publications>>,
    /// What its requests need from the disk tier.
    pub(crate) disk: Option<Box<DiskWait>>,
    /// The number of failed logins.
    failed_logins: u32,
    /// How long to delay the next reply and further requests, in microseconds; 0 for not at all.
    pause_us: u32,
    /// Only coordinators may use it (protected mode): the server has no password, and the client is on another machine.
    restricted: bool,
    /// The keys that it watches.
    pub(crate) watching: Option<Box<Watching>>,
    /// The state of CLIENT TRACKING, if it is on.
    pub(crate) caching: Option<Box<Caching>>,
    /// It may keep names of keys or channels, whose memory must be counted.
    pub(crate) keeps_names: bool,
    /// The queued commands, between MULTI and EXEC.
    pub(crate) queue: Option<Box<Queue>>,
    /// Whether replies are sent.
    pub(crate) reply_mode: ReplyMode,
    /// Commands do not count as accesses (CLIENT NO-TOUCH).
    pub(crate) is_quiet: bool,
    /// EXEC is running: commands must not block the client, or send it more than a reply.
    pub(crate) in_exec: bool,
    /// The current error reply comes from a script and is already counted.
    pub(crate) error_counted: bool,
    /// A script is running.
    pub(crate) in_script: bool,
    /// It may use keys of any slots together.
    pub(crate) mixes_slots: bool,
    /// It was undone, and waits for locked slots.
    pub(crate) repeats_script: bool,
    pub(crate) trial: Trial,
    /// On a node: it is a coordinator's link for transactions.
    pub(crate) carries_transactions: bool,
    pub(crate) in_flight: InFlight,
    /// SCRIPT DEBUG was refused, so the next script is, too.
    pub(crate) expects_debugger: bool,
    /// It has sent READONLY.
    pub(crate) reads_replicas: bool,
    /// A standby has passed requests on, which later ones must not overtake if this node takes over.
    pub(crate) has_relayed: bool,
    /// What REPLCONF has set for SYNC, as bits.
    pub(crate) sync_options: u8,
    pub(crate) exposure: Exposure,
    /// See [`Session::is_local`].
    is_local: bool,
    monitoring: bool,
    /// On a coordinator: shows it the commands of other coordinators' clients, until this is dropped.
    relays: Option<Box<oneshot::Sender<()>>>,
    subscriptions: Option<Box<Subscriptions>>,
    /// It is a monitor or has subscriptions.
    pub(crate) listens: bool,
    /// For a coordinator's link: the gate for each batch. It outlasts `peer`, so that RESET does not lift the lease.
    gate: Option<Arc<LeaseGate>>,
    /// On a coordinator: pending replies come from links of this class.
    pub(crate) link_class: Class,
    /// On a coordinator: pending replies come from the client's own links (CLIENT TRACKING).
    pub(crate) uses_own_links: bool,
    /// Whether to close the connection after all replies have been sent.
    pub(crate) closing: bool,
    /// It has sent SHUTDOWN, so its socket stays open until the process has saved its keys.
    pub(crate) awaits_exit: bool,
}

impl Session {
    /// Creates the session of a new connection.
    pub(crate) fn new(client: Arc<Client>, server: &Server) -> Self {
        // A session that stands in for that of a connection has its user.
        let user = client.user().unwrap_or_else(|| {
            let users = &server.users;
            let first =
                if client.is_inner() { Some(users.system.clone()) } else { server.open_user() };
            client.update_user(users, first.as_ref().or(Some(&users.anonymous)))
        });
        Session {
            proto: Proto::Resp2,
            db: 0,
            user,
            peer: Peer::Client,
            challenge: None,
            publications: None,
            disk: None,
            failed_logins: 0,
            pause_us: 0,
            restricted: false,
            client,
            watching: None,
            caching: None,
            keeps_names: false,
            queue: None,
            reply_mode: ReplyMode::On,
            is_quiet: false,
            in_exec: false,
            error_counted: false,
            in_script: false,
            mixes_slots: false,
            repeats_script: false,
            carries_transactions: false,
            trial: Trial::default(),
            in_flight: InFlight::default(),
            expects_debugger: false,
            sync_options: 0,
            exposure: Exposure::default(),
            is_local: server.store.is_none(),
            reads_replicas: false,
            has_relayed: false,
            monitoring: false,
            relays: None,
            subscriptions: None,
            listens: false,
            gate: None,
            link_class: Class::Fast,
            uses_own_links: false,
            closing: false,
            awaits_exit: false,
        }
    }

    /// Resets the session to its initial state (`RESET`). Subscriptions end first: they depend on the rest.
    pub(crate) fn reset(&mut self, server: &Server) {
        self.unsubscribe_all(server);
        self.client.set_name(String::new());
        self.set_db(0);
        self.set_proto(Proto::Resp2);
        let user = server.open_user().filter(|_| !self.restricted);
        self.set_user(server, user.as_ref().unwrap_or(&server.users.anonymous));
        (self.peer, self.challenge) = (Peer::Client, None);
        self.client.connection_state.note_coordinator(false);
        server.clients.drop_claim(&self.client);
        self.forget_routes(server);
        (self.queue, self.watching) = (None, None);
        self.reply_mode = ReplyMode::On;
        (self.is_quiet, self.expects_debugger) = (false, false);
        (self.sync_options, self.reads_replicas) = (0, false);
        self.client.note_quiet(false);
        self.client.set_no_evict(false);
        self.stop_monitoring(server);
        self.stop_tracking(server);
    }

    /// Turns CLIENT TRACKING on, or changes its options.
    pub(crate) fn start_tracking(&mut self, server: &Server, mut caching: Caching) {
        caching.links = self.caching.take().and_then(|before| before.links);
        caching.follower.note();
        server.tracking.set(caching.follower.clone());
        self.caching = Some(Box::new(caching));
        self.keeps_names = true;
    }

    /// Returns the list of the keys that it watches, in order to add some.
    pub(crate) fn watch(&mut self) -> &mut Watching {
        self.keeps_names = true;
        self.watching.get_or_insert_default()
    }

    /// Returns the memory of its own names, and of those that it watches, tracks and has subscribed to, in bytes.
    pub(crate) fn names_memory(&self) -> usize {
        self.watching.as_deref().map_or(0, Watching::memory)
            + self.subscriptions.as_ref().map_or(0, |own| own.memory())
            + self.caching.as_ref().map_or(0, |caching| caching.memory())
            + self.client.names_memory()
    }

    /// Turns CLIENT TRACKING off.
    pub(crate) fn stop_tracking(&mut self, server: &Server) {
        if self.caching.take().is_some() {
            self.client.note_tracking(0, 0);
            server.for_each_local(|member| member.tracking.remove(self.client.id));
        }
    }

    /// Returns whether the client is a coordinator.
    pub(crate) fn is_coordinator(&self) -> bool {
        !matches!(self.peer, Peer::Client) || self.is_link()
    }

    /// Returns whether it may be a coordinator's control link, on which heartbeats arrive.
    #[inline]
    pub(crate) fn is_control(&self) -> bool {
        self.is_coordinator() && !self.is_link()
    }

    /// Returns whether this is a coordinator's link.
    pub(crate) fn is_link(&self) -> bool {
        self.gate.is_some()
    }

    /// Returns whether the client has proved to be a coordinator of this node's cluster.
    pub(crate) fn is_internal(&self) -> bool {
        matches!(self.peer, Peer::Member | Peer::Copier(_))
    }

    /// Returns whether a node that executes its request does so for a client of the local coordinator.
    #[inline(always)]
    pub(crate) fn is_local(&self) -> bool {
        self.is_local
    }

    /// Returns whether a coordinator has chosen the node for its request, so that the limits of Redis Cluster do not apply.
    #[inline(always)]
    pub(crate) fn is_routed(&self) -> bool {
        self.is_local || self.is_internal()
    }

    /// Returns whether it copies keys of slots that are moving to this node.
    pub(crate) fn is_import(&self) -> bool {
        matches!(self.peer, Peer::Copier(_))
    }

    /// Records that a member copies keys on this connection.
    pub(crate) fn begin_import(&mut self) {
        self.peer = Peer::Copier(None);
    }

    /// Returns the place for the receiver of its journal, if a member copies keys on this connection.
    pub(crate) fn receiver(&mut self) -> Option<&mut Option<Box<Receiver>>> {
        if let Peer::Copier(receiver) = &mut self.peer { Some(receiver) } else { None }
    }

    /// Returns whether the sender has applied its own limits to its requests.
    pub(crate) fn is_prechecked(&self) -> bool {
        self.is_link() || self.is_import()
    }

    /// Returns the slots that a coordinator with a fixed list assigns to this node. Scripts may only use their keys.
    pub(crate) fn slots(&self) -> Option<&RangeInclusive<u16>> {
        let Peer::Listed { slots, .. } = &self.peer else { return None };
        slots.as_ref()
    }

    /// Sets these slots, if the client is such a coordinator.
    pub(crate) fn assign_slots(&mut self, assigned: RangeInclusive<u16>) {
        if let Peer::Listed { slots, .. } = &mut self.peer {
            *slots = Some(assigned);
        }
    }

    /// Logs in a coordinator of the cluster, after its proof.
    pub(crate) fn log_in_internal(&mut self, server: &Server) {
        self.peer = Peer::Member;
        self.set_user(server, &server.users.system);
        self.client.note_coordinator();
    }

    /// Stores a coordinator's challenge until its proof arrives.
    pub(crate) fn challenge(&mut self, challenge: Challenge) {
        self.challenge = Some(Box::new(challenge));
    }

    /// Takes the challenge for a proof. Each can be used only once.
    pub(crate) fn take_challenge(&mut self) -> Option<Challenge> {
        self.challenge.take().map(|challenge| *challenge)
    }

    /// Marks the client as a coordinator with a fixed list of nodes.
    pub(crate) fn introduce(&mut self, coordinator: &str) {
        self.peer = Peer::Listed { name: coordinator.into(), slots: None };
        self.client.note_coordinator();
    }

    /// Makes this a substitute for the session of a coordinator whose connection is blocked.
    pub(crate) fn stand_in(&mut self, is_internal: bool) {
        self.peer =
            if is_internal { Peer::Member } else { Peer::Listed { name: "".into(), slots: None } };
    }

    /// Returns the name of the coordinator, if the client has identified itself as one with a fixed list of nodes.
    pub(crate) fn coordinator(&self) -> Option<&str> {
        let Peer::Listed { name, .. } = &self.peer else { return None };
        Some(name)
    }

    /// Returns whether the client has logged in, or does not need to.
    #[inline]
    pub(crate) fn is_authenticated(&self) -> bool {
        self.user.is_authenticated
    }

    fn set_user(&mut self, server: &Server, user: &Arc<User>) {
        self.user = self.client.update_user(&server.users, Some(user));
        self.client.connection_state.note_login(self.user.is_authenticated);
    }

    /// Takes the new rules of its user, if they have changed.
    #[inline]
    pub(crate) fn refresh_user(&mut self, server: &Server) {
        if self.user.is_outdated() {
            self.user = self.client.update_user(&server.users, None);
            self.closing |= !self.user.is_authenticated;
        }
    }

    /// Gives up its user, and closes after the replies that it owes. Deleting the user would close it at once.
    pub(crate) fn resign(&mut self, server: &Server) {
        self.user = self.client.update_user(&server.users, Some(&server.users.anonymous));
        self.closing = true;
    }

    /// Logs in a user.
    pub(crate) fn log_in(&mut self, server: &Server, user: &Arc<User>) {
        self.set_user(server, user);
        if self.is_internal() {
            self.peer = Peer::Client;
            self.set_db(0);
            self.forget_routes(server);
        }
    }

    /// Handles a failed login.
    pub(crate) fn note_failed_login(&mut self, server: &Server) {
        self.failed_logins = self.failed_logins.saturating_add(1);
        let delay = server.logins.failed(&self.client.addr, self.failed_logins).delay;
        if !delay.is_zero() {
            self.pause(delay);
        }
        if !self.may_log_in() {
            self.closing = true;
        }
    }

    /// Returns whether further logins are allowed: there were not too many failures.
    pub(crate) fn may_log_in(&self) -> bool {
        self.failed_logins < FAILURES_MAX
    }

    /// Delays the connection.
    pub(crate) fn pause(&mut self, pause: Duration) {
        self.pause_us = u32::try_from(pause.as_micros()).unwrap_or(u32::MAX);
    }

    /// Returns whether a delay is pending.
    pub(crate) fn is_paused(&self) -> bool {
        self.pause_us > 0
    }

    /// Takes the pending delay.
    pub(crate) fn take_pause(&mut self) -> Option<Duration> {
        self.is_paused().then(|| Duration::from_micros(std::mem::take(&mut self.pause_us).into()))
    }

    /// Returns whether only coordinators may use it (protected mode).
    pub(crate) fn is_restricted(&self) -> bool {
        self.restricted
    }

    /// Restricts it to coordinators (protected mode).
    pub(crate) fn restrict(&mut self, server: &Server) {
        self.restricted = true;
        self.set_user(server, &server.users.anonymous);
    }

    /// Called when a coordinator sends no more requests: this node need not wait for its announcements any more.
    pub(crate) fn forget_routes(&self, server: &Server) {
        if let Some(cluster) = server.cluster_handle() {
            cluster.forget(self.client.id);
        }
    }

    /// Returns whether it is a monitor (`MONITOR`).
    pub(crate) fn is_monitoring(&self) -> bool {
        self.monitoring
    }

    /// Returns whether its commands are not limited by MULTI, MONITOR, SCRIPT DEBUG or subscriptions.
    #[inline]
    pub(crate) fn is_unbound(&self) -> bool {
        self.queue.is_none() && !self.listens && !self.expects_debugger
    }

    /// Makes it a monitor.
    pub(crate) fn start_monitoring(&mut self, server: &Server) {
        (self.monitoring, self.listens) = (true, true);
        self.client.note_monitor(true);
        server.monitors.add(&self.client);
        if self.user.is_outdated() {
            // The change came after the check of the request, and may have missed this monitor.
            server.review_clients();
        }
    }

    /// Records that a monitor also sees the commands of other coordinators' clients, until `relays` is dropped.
    pub(crate) fn monitor_others(&mut self, relays: oneshot::Sender<()>) {
        self.relays = Some(Box::new(relays));
    }

    /// Ends monitoring.
    pub(crate) fn stop_monitoring(&mut self, server: &Server) {
        self.relays = None;
        if std::mem::take(&mut self.monitoring) {
            self.client.note_monitor(false);
            server.monitors.remove(&self.client);
            self.note_listening();
        }
    }

    /// Returns whether it is a RESP2 client with subscriptions, which could not distinguish messages from most replies.
    pub(crate) fn is_only_subscriber(&self) -> bool {
        self.proto == Proto::Resp2 && self.subscriptions.is_some()
    }

    fn note_listening(&mut self) {
        self.listens = self.monitoring || self.subscriptions.is_some();
    }

    /// Adds a subscription, unless it exists.
    pub(crate) fn subscribe(&mut self, server: &Server, topic: Topic, name: &[u8]) {
        if self.subscriptions.get_or_insert_default().add(topic, name) {
            self.keeps_names = true;
            server.channels_of(&self.client, topic, name).add(topic, name, &self.client);
            // A change of its user after the check of the request may have missed this subscription.
            if self.user.is_outdated() && !may_listen(&self.client, topic, name) {
                self.client.kill();
            }
            self.note_subscriptions();
        }
    }

    /// Takes on subscriptions that the server's channels already list for this connection.
    pub(crate) fn inherit_subscriptions(&mut self, subscriptions: &[(Topic, Vec<u8>)]) {
        for (topic, name) in subscriptions {
            self.subscriptions.get_or_insert_default().add(*topic, name);
        }
        self.keeps_names = true;
        self.note_subscriptions();
    }

    /// Ends a subscription, if it exists. See [`crate::state::Channels::end`].
    pub(crate) fn unsubscribe(&mut self, server: &Server, topic: Topic, name: &[u8]) {
        if self.subscriptions.as_mut().is_some_and(|own| own.remove(topic, name)) {
            server.channels_of(&self.client, topic, name).end(topic, name, self.client.id);
            self.note_subscriptions();
        }
    }

    /// Ends all subscriptions.
    pub(crate) fn unsubscribe_all(&mut self, server: &Server) {
        if self.client.connection_state.is_coordinator() {
            server.channels.end_backlog(&self.client);
        }
        for topic in Topic::ALL {
            for name in self.subscribed(topic) {
                server.channels_of(&self.client, topic, &name).remove(topic, &name, self.client.id);
            }
        }
        if self.subscriptions.take().is_some() {
            self.note_subscriptions();
        }
    }

    /// Returns the names of its subscriptions.
    pub(crate) fn subscribed(&self, topic: Topic) -> Vec<Vec<u8>> {
        let names = self.subscriptions.as_ref().map(|own| own.names(topic).iter().cloned());
        names.into_iter().flatten().collect()
    }

    /// Returns the number of subscriptions for replies.
    pub(crate) fn subscriptions(&self, topic: Topic) -> usize {
        self.subscriptions.as_ref().map_or(0, |own| own.count(topic))
    }

    fn note_subscriptions(&mut self) {
        let counts =
            self.subscriptions.as_ref().map(|own| Topic::ALL.map(|topic| own.names(topic).len()));
        self.client.note_subscriptions(counts.unwrap_or_default());
        self.subscriptions.take_if(|own| own.is_empty());
        self.note_listening();
    }

    /// Makes this a coordinator's link.
    pub(crate) fn open_link(&mut self, gate: Arc<LeaseGate>) {
        self.gate = Some(gate);
    }

    /// Starts a batch. Returns false if the coordinator may have given up its requests.
    #[inline]
    pub(crate) fn enter(&mut self) -> bool {
        let Some(gate) = &self.gate else { return true };
        // While a script blocked this link, another thread may have executed SELECT in its place.
        (self.db, self.is_quiet) = self.client.mode();
        gate.enter()
    }

    /// Returns whether the rest of a long batch may still be executed.
    pub(crate) fn may_continue(&self) -> bool {
        self.gate.as_ref().is_none_or(|gate| gate.is_valid())
    }

    /// Returns the gate for commands that continue after their batch.
    pub(crate) fn gate(&self) -> Option<Arc<LeaseGate>> {
        self.gate.clone()
    }

    /// Closes the connection without executing the remaining requests, as the coordinator may have given them up.
    #[cold]
    pub(crate) fn close_unread(&self) {
        let client = self.client.addr.as_str();
        tracing::debug!(
            client,
            "the coordinator's lease has expired: closed its link without reading further requests"
        );
        self.client.kill();
    }

    /// Ends a batch.
    #[inline]
    pub(crate) fn leave(&self) {
        if let Some(gate) = &self.gate {
            gate.leave();
        }
    }

    /// Removes a closed connection from all lists of the server.
    pub(crate) fn end(mut self, server: &Server) {
        self.stop_monitoring(server);
        self.stop_tracking(server);
        self.unsubscribe_all(server);
        server.clients.remove(&self.client);
        if !server.waiters.is_empty() {
            server.waiters.remove_client(self.client.id);
        }
        if let Some(gate) = &self.gate {
            server.coordinators.forget(gate);
            server.waiters.delegated.close(self.client.id);
        }
        self.forget_routes(server);
    }

    /// Returns the protocol version.
    pub(crate) fn proto(&self) -> Proto {
        self.proto
    }

    /// Changes the protocol version.
    pub(crate) fn set_proto(&mut self, proto: Proto) {
        self.proto = proto;
        self.client.note_proto(proto);
    }

    /// Returns the database.
    pub(crate) fn db(&self) -> u8 {
        self.db
    }

    /// Changes the database.
    pub(crate) fn set_db(&mut self, db: u8) {
        self.db = db;
        self.client.note_db(db);
    }
}

impl Server {
    /// Shows an executed command to monitors.
    pub(crate) fn show(&self, session: &Session, spec: &Spec, args: Args<'_>) {
        let monitors = &self.home_of(session).monitors;
        if monitors.is_empty() {
            return;
        }
        if spec.has(flag::SKIP_MONITOR) && self.store.is_none() {
            // The script has taken a link, and its handler shows the request only to the monitors of its node.
            return self.show_from(&session.client.addr, session.db(), spec, args);
        }
        monitors.show((&session.client, session.db()), spec, args, unix_us);
    }

    /// Shows a command to monitors. `from` is the address of a client that runs a script, or "lua" for the script.
    pub(crate) fn show_from(&self, from: &str, db: u8, spec: &Spec, args: Args<'_>) {
        if !self.monitors.is_empty() {
            self.monitors.show_from((from, db), spec, args, unix_us);
        }
    }
}

impl NodeState {
    /// Makes the replies of a session wait until the logs of this node and its standby are synced, whatever their policy.
    pub(crate) fn reply_durably(&self, session: &mut Session) {
        self.replication.demand_sync();
        if self.log.promised().is_some() {
            session.exposure.bits |= Exposure::DURABLE;
        }
    }
}
