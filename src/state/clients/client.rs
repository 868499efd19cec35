//! The shared part of a connection's state: its data for CLIENT LIST, and means for other threads to reach it.

mod connection_state;
mod line;
mod mailbox;
mod names;
pub(crate) mod recorder;
pub(crate) mod ticket;
mod unsent;

use super::assignment::Assignment;
use super::memory::Share;
use crate::net::Loan;
use crate::resp::Proto;
use crate::state::auth::user::{User, Users};
use crate::stats::now_us;
use crate::store::Watch;
use connection_state::ConnectionState;
use mailbox::Mailbox;
use names::Text;
use recorder::Recorder;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, AtomicU16, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::Waker;
use ticket::Ticket;

const NO_COMMAND: u16 = u16::MAX;

// Flags of a client with CLIENT TRACKING: it is on, it is in broadcasting mode, and the client that it redirects to has
// disconnected.
pub(crate) const TRACKS: u8 = 1;
pub(crate) const BROADCAST: u8 = 2;
pub(crate) const BROKEN: u8 = 4;

/// The shared state of a connection. Only its own worker writes the numbers.
pub(crate) struct Client {
    /// Counts connections, in a cluster from a random number; 0 is the server itself.
    pub(crate) id: u64,
    /// The peer's address.
    pub(crate) addr: String,
    /// The server's address.
    pub(crate) laddr: Box<str>,
    created_ms: u64,
    /// When WAIT last accounted for its writes, in Unix milliseconds.
    pub(crate) waited_ms: AtomicU64,
    /// If they may be lost: the place of the reply after that.
    pub(crate) repeated_wait: AtomicU64,
    /// On a link from the coordinator of this process: the id there of the client whose requests arrive; otherwise 0.
    pub(crate) acts_for: AtomicU64,
    /// Set on a link whose coordinator has asked for completion records.
    pub(crate) recorder: OnceLock<Arc<Recorder>>,
    waker: Mutex<Option<Waker>>,
    killed: AtomicBool,
    left: AtomicBool,
    /// It has sent nothing for the `timeout`.
    overdue: AtomicBool,
    /// The assignment to a worker.
    pub(crate) assignment: Assignment,
    monitor: AtomicBool,
    /// The number of its subscriptions to channels, patterns and shard channels.
    subscriptions: [AtomicU32; 3],
    /// Its tracking flags for CLIENT LIST, and the client that it redirects to.
    tracking: AtomicU8,
    redirect: AtomicU64,
    no_evict: AtomicBool,
    quiet: AtomicBool,
    active_ms: AtomicU64,
    db: AtomicU8,
    proto: AtomicU8,
    command: AtomicU16,
    queued: AtomicI32,
    /// The number of keys that it watches.
    watched: AtomicU32,
    /// Tells whether one of them has changed.
    watch: Mutex<Weak<Watch>>,
    query_buffer: AtomicU64,
    output_buffer: AtomicU64,
    /// The size of the commands queued by MULTI, in bytes.
    queue_bytes: AtomicU64,
    pub(crate) loan: Loan,
    /// Its permissions, for the attendant, which may reply instead of its connection.
    pub(crate) connection_state: ConnectionState,
    /// Since when its output exceeds the soft limit, in Unix milliseconds; 0 if it does not.
    owed_since_ms: AtomicU64,
    /// In a box, since many connections have no names.
    text: Mutex<Option<Box<Text>>>,
    /// The length of the names, in bytes, if they are long.
    text_bytes: AtomicU32,
    /// The current rules of its user, once it has a session.
    user: parking_lot::Mutex<Option<Arc<User>>>,
    /// Pushed data.
    mailbox: Mailbox,
    /// Whether the last push found earlier data there. [`Client::take_more_pushed`] resets it.
    has_several: AtomicBool,
    /// The size of the pushed data that the connection has taken since all of its output was sent, in bytes.
    taken: AtomicU64,
    /// The ticket of the request that it is blocked on.
    ticket: Mutex<Option<Arc<Ticket>>>,
    waits: AtomicBool,
    /// Of a coordinator: the highest number of the notices that it has requested.
    last_notice: AtomicU64,
    /// Whether its next request waits for the end of CLIENT PAUSE.
    postponed: AtomicBool,
    /// Its share of the memory of all clients.
    pub(crate) share: Share,
}

impl Client {
    pub(crate) fn new(id: u64, addr: String, laddr: String, now: u64, share: Share) -> Self {
        Client {
            id,
            addr,
            laddr: laddr.into(),
            created_ms: now,
            waited_ms: AtomicU64::new(now),
            repeated_wait: AtomicU64::new(u64::MAX),
            acts_for: AtomicU64::new(0),
            recorder: OnceLock::new(),
            waker: Mutex::default(),
            killed: AtomicBool::new(false),
            left: AtomicBool::new(false),
            overdue: AtomicBool::new(false),
            assignment: Assignment::default(),
            monitor: AtomicBool::new(false),
            subscriptions: Default::default(),
            tracking: AtomicU8::new(0),
            redirect: AtomicU64::new(0),
            no_evict: AtomicBool::new(false),
            quiet: AtomicBool::new(false),
            active_ms: AtomicU64::new(now),
            db: AtomicU8::new(0),
            proto: AtomicU8::new(2),
            command: AtomicU16::new(NO_COMMAND),
            queued: AtomicI32::new(-1),
            watched: AtomicU32::new(0),
            watch: Mutex::default(),
            query_buffer: AtomicU64::new(0),
            output_buffer: AtomicU64::new(0),
            queue_bytes: AtomicU64::new(0),
            loan: Loan::default(),
            connection_state: ConnectionState::default(),
            owed_since_ms: AtomicU64::new(0),
            text: Mutex::default(),
            text_bytes: AtomicU32::new(0),
            user: Default::default(),
            mailbox: Mailbox::default(),
            has_several: AtomicBool::new(false),
            taken: AtomicU64::new(0),
            ticket: Mutex::default(),
            waits: AtomicBool::new(false),
            last_notice: AtomicU64::new(0),
            postponed: AtomicBool::new(false),
            share,
        }
    }

    /// Creates the client of the server's connection to itself. It is logged in, and not in the registry.
    pub(crate) fn inner(now: u64) -> Arc<Self> {
        let share = Share::default();
        Arc::new(Client::new(0, "inner".to_owned(), "inner".to_owned(), now, share))
    }

    /// Creates a client without a connection, under whose id a task waits for locked slots.
    pub(crate) fn stand_in(waker: &Waker) -> Arc<Self> {
        static ID: AtomicU64 = AtomicU64::new(1 << 63);
        let client = Client::unconnected(ID.fetch_add(1, Relaxed));
        client.set_waker(waker);
        client
    }

    /// Creates a client that has no connection to this server, and is not in the registry.
    pub(crate) fn unconnected(id: u64) -> Arc<Self> {
        Arc::new(Client::new(id, String::new(), String::new(), 0, Share::default()))
    }

    /// Returns its user, once it has a session.
    pub(crate) fn user(&self) -> Option<Arc<User>> {
        self.user.lock().clone()
    }

    /// Returns the name of its user.
    pub(crate) fn user_name(&self) -> Vec<u8> {
        self.user.lock().as_ref().map_or(crate::acl::DEFAULT, |user| &user.name).to_vec()
    }

    /// Takes the current rules of a new user, or else of its own. Closes the connection if the user has been deleted.
    pub(crate) fn update_user(&self, users: &Users, new: Option<&Arc<User>>) -> Arc<User> {
        // Under the lock, a login cannot put back rules that a change has just replaced.
        let mut own = self.user.lock();
        let current = new.or(own.as_ref()).and_then(|user| users.current(user));
        if current.is_none() {
            self.kill();
        }
        own.insert(current.unwrap_or_else(|| users.anonymous.clone())).clone()
    }

    /// Returns whether it is the server itself.
    pub(crate) fn is_inner(&self) -> bool {
        self.id == 0
    }

    /// Returns whether the peer is on this machine: connected by a Unix socket or from a loopback address.
    pub(crate) fn is_local(&self) -> bool {
        // A Unix socket has a path instead of an address.
        let peer = self.addr.parse::<std::net::SocketAddr>();
        peer.map_or(true, |peer| peer.ip().to_canonical().is_loopback())
    }

    /// Sets the waker of the connection's task. Must be called before the task checks for anything.
    pub(crate) fn set_waker(&self, waker: &Waker) {
        // Either `wake` finds the waker, or the task sees the reason for the wake from here on.
        *self.waker() = Some(waker.clone());
    }

    /// Wakes the connection's task, from any worker. Within a worker, replies wake connections without this lock
    /// (`server/replies.rs`).
    pub(crate) fn wake(&self) {
        if let Some(waker) = &*self.waker() {
            waker.wake_by_ref();
        }
    }

    fn waker(&self) -> MutexGuard<'_, Option<Waker>> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the connection to move to another worker as soon as possible.
    pub(crate) fn ask_to_move(&self, worker: usize) {
        self.assignment.order(worker);
        self.wake();
    }

    /// Closes the connection.
    pub(crate) fn kill(&self) {
        self.killed.store(true, Relaxed);
        self.assignment.signal();
        self.wake();
    }

    /// Closes the connection because a blocked request gets no reply. If the client has left, its connection is closing
    /// already, but sends earlier replies first.
    pub(crate) fn close_unanswered(&self) {
        if !self.has_left() {
            self.kill();
        }
    }

    /// Counts answered requests, if this is a link with completion records.
    #[inline]
    pub(crate) fn count_answered(&self, requests: u64) {
        self.recorder.get().inspect(|recorder| recorder.count(requests));
    }

    /// Closes the connection unless its client waits for a reply.
    pub(crate) fn close_if_idle(&self) {
        self.overdue.store(true, Relaxed);
        self.assignment.signal();
        self.wake();
    }

    /// Takes the order of [`Client::close_if_idle`], if there is one.
    pub(crate) fn take_overdue(&self) -> bool {
        self.overdue.swap(false, Relaxed)
    }

    /// Returns whether it need not send anything: it is blocked, gets what others send, or is a coordinator, whose
    /// connections wait for the requests of its clients.
    pub(crate) fn may_be_silent(&self) -> bool {
        let listens = self.is_monitor() || self.is_subscriber();
        listens || self.is_blocked() || self.connection_state.is_coordinator()
    }

    /// Sets the ticket of the request that it is blocked on, if any.
    pub(crate) fn wait_with(&self, ticket: Option<Arc<Ticket>>) {
        if ticket.is_none() {
            self.note_active();
        }
        self.waits.store(ticket.is_some(), Relaxed);
        let mut current = self.ticket();
        if let Some(ticket) = ticket.as_ref().filter(|_| self.has_left()) {
            ticket.leave();
        }
        *current = ticket;
    }

    /// Notes that its blocked request has been served. Messages that are pushed from now on follow the reply: if the
    /// value that it has got changes again, it must not be told before it gets the value.
    pub(crate) fn note_served(&self) {
        self.waits.store(false, Relaxed);
    }

    /// Records that this coordinator has requested a notice. It numbers them from 1. Returns whether the number is new.
    pub(crate) fn note_notice(&self, number: u64) -> bool {
        self.last_notice.fetch_max(number, Relaxed) < number
    }

    /// Returns whether it is blocked on a key.
    pub(crate) fn is_waiting(&self) -> bool {
        self.waits.load(Relaxed)
    }

    /// Sets whether its next request waits for the end of CLIENT PAUSE.
    pub(crate) fn note_postponed(&self, postponed: bool) {
        if self.postponed.load(Relaxed) != postponed {
            self.note_active();
            self.postponed.store(postponed, Relaxed);
        }
    }

    /// Returns whether it is blocked on a key, or by CLIENT PAUSE.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_waiting() || self.postponed.load(Relaxed)
    }

    /// Unblocks it (CLIENT UNBLOCK). Returns whether it was blocked.
    pub(crate) fn unblock(&self, with_error: bool) -> bool {
        self.ticket().as_ref().is_some_and(|ticket| ticket.unblock(with_error))
    }

    /// Returns whether it has disconnected.
    pub(crate) fn has_left(&self) -> bool {
        self.left.load(Relaxed)
    }

    /// Marks it as disconnected: nothing is popped for it any more.
    pub(crate) fn leave(&self) {
        self.left.store(true, Relaxed);
        self.end_wait();
    }

    /// Ends its blocked request, if there is one, without a reply.
    pub(crate) fn end_wait(&self) {
        if let Some(ticket) = &*self.ticket() {
            ticket.leave();
        }
    }

    fn ticket(&self) -> MutexGuard<'_, Option<Arc<Ticket>>> {
        self.ticket.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether it was killed.
    pub(crate) fn is_killed(&self) -> bool {
        self.killed.load(Relaxed)
    }

    /// Its idle time begins now.
    pub(crate) fn note_active(&self) {
        self.active_ms.store(now_us() / 1000, Relaxed);
    }

    /// Closes the connection if a request that is still incomplete is longer than `limit`, in bytes.
    pub(crate) fn check_request(&self, bytes: u64, limit: u64) {
        if bytes > limit && !self.is_killed() {
            tracing::warn!(
                client = self.addr,
                bytes,
                limit,
                "request longer than client-query-buffer-limit: closed the connection"
            );
            self.share.note_closed(false);
            self.kill();
        }
    }

    /// Returns whether it watches keys.
    pub(crate) fn is_watching(&self) -> bool {
        self.watched.load(Relaxed) > 0
    }

    /// Updates its data after a batch of requests.
    pub(crate) fn note(&self, now: u64, command: u16, queued: i32, watched: usize) {
        self.watched.store(watched as u32, Relaxed);
        self.active_ms.store(now, Relaxed);
        self.command.store(command, Relaxed);
        self.queued.store(queued, Relaxed);
    }

    /// Updates the sizes of its buffers at the end of a turn: input, output, and commands queued by MULTI.
    pub(crate) fn note_buffers(&self, query: usize, output: usize, queue: usize) {
        self.query_buffer.store(query as u64, Relaxed);
        self.output_buffer.store(output as u64, Relaxed);
        self.queue_bytes.store(queue as u64, Relaxed);
    }

    /// Its connection is about to close or to move: nobody else may use the socket any more.
    pub(crate) fn forget_descriptor(&self) {
        let _socket = self.connection_state.lock_socket();
        self.loan.end();
    }

    /// Returns whether its connection has nothing to do but read, perhaps the rest of a request. Must not be called
    /// during its turn.
    pub(crate) fn is_idle(&self) -> bool {
        // The ticket stays until its connection has the reply.
        let is_bound = self.ticket().is_some() || self.is_monitor() || self.is_subscriber();
        let is_at_work = self.connection_state.is_at_work() || self.queued.load(Relaxed) >= 0;
        let (query, output) = self.buffers();
        let has_input = query > 0 && !self.connection_state.has_begun();
        !has_input && output == 0 && !is_bound && !is_at_work && !self.is_killed()
    }

    pub(crate) fn note_monitor(&self, on: bool) {
        self.monitor.store(on, Relaxed);
    }

    /// Returns whether it is a monitor.
    pub(crate) fn is_monitor(&self) -> bool {
        self.monitor.load(Relaxed)
    }

    /// Sets the number of its subscriptions to channels, patterns and shard channels.
    pub(crate) fn note_subscriptions(&self, counts: [usize; 3]) {
        for (noted, count) in self.subscriptions.iter().zip(counts) {
            noted.store(count as u32, Relaxed);
        }
    }

    /// Returns whether it has any subscriptions.
    pub(crate) fn is_subscriber(&self) -> bool {
        self.subscriptions.iter().any(|count| count.load(Relaxed) > 0)
    }

    /// Sets its tracking flags ([`TRACKS`], [`BROADCAST`] and [`BROKEN`]), and the client that it redirects to, or 0.
    pub(crate) fn note_tracking(&self, flags: u8, redirect: u64) {
        self.tracking.store(flags, Relaxed);
        self.redirect.store(redirect, Relaxed);
    }

    /// Returns whether CLIENT TRACKING is on.
    #[inline]
    pub(crate) fn is_tracking(&self) -> bool {
        self.tracking.load(Relaxed) != 0
    }

    pub(crate) fn note_db(&self, db: u8) {
        self.db.store(db, Relaxed);
    }

    /// Returns the database, and whether its commands do not count as accesses.
    pub(crate) fn mode(&self) -> (u8, bool) {
        (self.db.load(Relaxed), self.quiet.load(Relaxed))
    }

    pub(crate) fn note_proto(&self, proto: Proto) {
        self.proto.store(proto.version() as u8, Relaxed);
    }

    /// Returns the protocol version.
    pub(crate) fn proto(&self) -> Proto {
        if self.proto.load(Relaxed) == 3 { Proto::Resp3 } else { Proto::Resp2 }
    }

    /// The command being executed, for CLIENT LIST by the client itself.
    pub(crate) fn note_command(&self, id: u16) {
        self.command.store(id, Relaxed);
    }

    /// Sets whether it is exempt from eviction (`CLIENT NO-EVICT`).
    pub(crate) fn set_no_evict(&self, on: bool) {
        self.no_evict.store(on, Relaxed);
    }

    /// Marks it as a coordinator. It serves many clients, so it is exempt from eviction.
    pub(crate) fn note_coordinator(&self) {
        self.connection_state.note_coordinator(true);
        self.set_no_evict(true);
    }

    /// Sets whether its commands do not count as accesses (`CLIENT NO-TOUCH`).
    pub(crate) fn note_quiet(&self, on: bool) {
        self.quiet.store(on, Relaxed);
    }

    /// Returns whether it is exempt from eviction.
    pub(crate) fn is_no_evict(&self) -> bool {
        self.no_evict.load(Relaxed)
    }

    /// Updates the memory that its connection uses. Returns whether the total of all clients has grown.
    pub(crate) fn note_held(&self, bytes: u64) -> bool {
        self.share.note_held(bytes)
    }

    /// Returns the memory that the server uses for it, in bytes: input, replies, requests in flight to nodes, queued
    /// commands, pushed data.
    pub(crate) fn memory(&self) -> u64 {
        self.share.bytes()
    }

    /// Returns the time since it connected, in seconds.
    pub(crate) fn age_s(&self, now: u64) -> u64 {
        now.saturating_sub(self.created_ms) / 1000
    }

    /// Returns the time since it last sent something or was unblocked, in milliseconds.
    pub(crate) fn idle_ms(&self, now: u64) -> u64 {
        now.saturating_sub(self.active_ms.load(Relaxed))
    }

    /// Returns the number of bytes of unexecuted requests, and that of unsent replies and pushed data.
    pub(crate) fn buffers(&self) -> (u64, u64) {
        let output = self.output_buffer.load(Relaxed) + self.share.pushed();
        (self.query_buffer.load(Relaxed), output)
    }

    /// Sets what tells whether a key that it watches has changed.
    pub(crate) fn set_watch(&self, watch: &Arc<Watch>) {
        *self.watch.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(watch);
    }
}
