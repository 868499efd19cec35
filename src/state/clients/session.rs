//! The state of a connection. What only some kinds of connections need has a type and a file of its own.

pub(crate) mod disk;
pub(crate) mod execution;
pub(crate) mod exposure;
mod listening;
pub(crate) mod login;
mod member;
pub(crate) mod queue;
pub(crate) mod routing;
pub(crate) mod watching;

use crate::resp::Proto;
use crate::state::{Caching, Client, NodeState, Publications, Queue, Server, User, Watching};
use disk::DiskReads;
use execution::Execution;
use exposure::Exposure;
use listening::Listening;
use login::Login;
use member::Member;
use routing::Routing;
use std::sync::Arc;
use std::time::Duration;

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

/// What the nodes that execute a connection's requests keep for it.
#[derive(Default)]
pub(crate) struct AtNode {
    /// Messages for other nodes, which the replies wait for.
    pub(crate) publications: Option<Box<Publications>>,
    pub(crate) disk: Option<Box<DiskReads>>,
    /// A standby has passed requests on, which later ones must not overtake if this node takes over.
    pub(crate) has_relayed: bool,
}

/// The state of a connection.
pub(crate) struct Session {
    /// The part of the state that other threads see.
    pub(crate) client: Arc<Client>,
    proto: Proto,
    db: u8,
    /// Decides which commands the client may send.
    pub(crate) user: Arc<User>,
    login: Login,
    member: Member,
    listening: Listening,
    pub(crate) execution: Execution,
    pub(crate) routing: Routing,
    pub(crate) at_node: AtNode,
    pub(crate) exposure: Exposure,
    /// The queued commands, between MULTI and EXEC.
    pub(crate) queue: Option<Box<Queue>>,
    pub(crate) watching: Option<Box<Watching>>,
    /// The state of CLIENT TRACKING, if that is on.
    pub(crate) caching: Option<Box<Caching>>,
    pub(crate) reply_mode: ReplyMode,
    /// Commands do not count as accesses (CLIENT NO-TOUCH).
    pub(crate) is_quiet: bool,
    /// The client has sent READONLY.
    pub(crate) reads_replicas: bool,
    /// What REPLCONF has set for SYNC, as bits.
    pub(crate) sync_options: u8,
    /// The session may keep names of keys or channels, whose memory must be counted.
    pub(crate) keeps_names: bool,
    /// The client is a monitor or has subscriptions. Each request tests this.
    pub(crate) listens: bool,
    /// See [`Session::is_local`].
    is_local: bool,
    /// How long to delay the next reply and further requests, in microseconds; 0 for not at all.
    pause_us: u32,
    /// Whether to close the connection after all replies have been sent.
    pub(crate) closing: bool,
    /// The client has sent SHUTDOWN, so its socket stays open until the process has saved its keys.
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
            client,
            proto: Proto::Resp2,
            db: 0,
            user,
            login: Login::default(),
            member: Member::default(),
            listening: Listening::default(),
            execution: Execution::default(),
            routing: Routing::default(),
            at_node: AtNode::default(),
            exposure: Exposure::default(),
            queue: None,
            watching: None,
            caching: None,
            reply_mode: ReplyMode::On,
            is_quiet: false,
            reads_replicas: false,
            sync_options: 0,
            keeps_names: false,
            listens: false,
            is_local: server.store.is_none(),
            pause_us: 0,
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
        let user = server.open_user().filter(|_| !self.is_restricted());
        self.set_user(server, user.as_ref().unwrap_or(&server.users.anonymous));
        self.member.log_out();
        self.client.connection_state.note_coordinator(false);
        server.clients.drop_claim(&self.client);
        self.forget_routes(server);
        (self.queue, self.watching) = (None, None);
        self.reply_mode = ReplyMode::On;
        (self.is_quiet, self.execution.expects_debugger) = (false, false);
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
            + self.listening.memory()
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

    /// Returns whether its commands are not limited by MULTI, MONITOR, SCRIPT DEBUG or subscriptions.
    #[inline]
    pub(crate) fn is_unbound(&self) -> bool {
        self.queue.is_none() && !self.listens && !self.execution.expects_debugger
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
        if let Some(gate) = &self.member.gate {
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

impl NodeState {
    /// Makes the replies of a session wait until the logs of this node and its standby are synced, whatever their policy.
    pub(crate) fn reply_durably(&self, session: &mut Session) {
        self.replication.demand_sync();
        if self.log.promised().is_some() {
            session.exposure.bits |= Exposure::DURABLE;
        }
    }
}
