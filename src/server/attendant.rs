//! Serves clients while a script blocks a worker for too long.
//!
//! A script cannot be suspended. So its worker checks, from within the script, which clients have sent something: its
//! own, those of workers that wait for a lock, and those that connect. They get the error that the server is busy, and
//! may kill the script.

use super::acceptor::accept_now;
use super::admission::give;
use super::dispatch::{EXECABORT, NOAUTH, limits, log_in_if_open};
use super::handle::{Arrival, Moving, WorkerHandle};
use super::replies::REPLY_BYTES_ASSUMED;
use super::{DENIED, Listeners, Server, metadata};
use crate::command::{Action, Context, Found, Group, Lock, lookup, renames, with_node};
use crate::net::{BorrowedSocket, StdStream};
use crate::resp::{Args, Decoder, Error, Output, Proto, Reply};
use crate::spec::{Route, flag};
use crate::state::{Attend, Client, Session};
use crate::store::Keyspace;
use crate::store::Waits;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

/// Shortest pause between two checks.
const PAUSE: Duration = Duration::from_millis(5);
/// After a check the script runs for this many times as long.
const SHARE: u32 = 10;
/// Number of new bytes of a client's requests that one check looks at, unless it is within a long one.
const POLL_BYTES: usize = 16 * 1024;
/// Longest request that gets a reply; a longer one waits for the end of the script. Those on the link that all clients
/// of a coordinator need, for fast commands, are shorter.
const LONG_BYTES_MAX: usize = 2 << 20;
/// After this many bytes of replies, the rest of a client's requests wait for the next check: each may be much shorter
/// than its reply.
const REPLY_BYTES: usize = 64 * 1024;
/// Maximum number of new clients served before the script has ended.
const VISITORS_MAX: usize = 1_000;

/// A client whose connection no worker has begun to serve.
struct Visitor {
    stream: StdStream,
    session: Session,
    input: Vec<u8>,
    output: Output,
    /// Only a worker can go on: it was served before, and has an open transaction, unsent replies or the like.
    is_bound: bool,
    /// After a failed login: until when its replies and further requests wait.
    paused_until: Option<Instant>,
}

#[derive(Default)]
struct State {
    visitors: Vec<Visitor>,
    /// When to check again.
    next: Option<Instant>,
}

/// Serves the clients of a server while a script runs.
pub(super) struct Attendant {
    server: Weak<Server>,
    listeners: Weak<Listeners>,
    handles: Arc<[WorkerHandle]>,
    state: Mutex<State>,
}

impl Attendant {
    /// Creates the attendant of a server; it accepts connections as long as `listeners` exist.
    pub(super) fn new(
        server: &Arc<Server>,
        listeners: &Arc<Listeners>,
        handles: Arc<[WorkerHandle]>,
    ) -> Self {
        let (server, listeners) = (Arc::downgrade(server), Arc::downgrade(listeners));
        Attendant { server, listeners, handles, state: Mutex::default() }
    }

    /// Returns a connection that no worker serves yet: one that a blocked worker has been given, or one that nobody has
    /// accepted.
    fn newcomer(
        &self,
        server: &Arc<Server>,
        is_blocked: impl Fn(usize) -> bool,
    ) -> Option<Arrival> {
        let given = self.handles.iter().enumerate().filter(|&(worker, _)| is_blocked(worker));
        let given = given.map(|(_, handle)| handle).find_map(|handle| {
            handle.next_now().inspect(|_| {
                handle.load.fetch_sub(1, Relaxed);
            })
        });
        given.or_else(|| accept_now(server, &self.handles, &*self.listeners.upgrade()?))
    }
}

impl Attend for Attendant {
    fn poll_clients(&self, waits: &Waits, running: &Client, is_busy: bool) {
        let Some(server) = &self.server.upgrade() else { return };
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let start = Instant::now();
        if state.next.is_some_and(|next| start < next) {
            return;
        }
        if is_busy {
            waits.reject_requests();
        }
        // Returns whether a worker is blocked until the script has ended.
        let is_blocked =
            |worker: usize| running.assignment.worker() == Some(worker) || waits.blocks(worker);
        while is_busy
            && state.visitors.len() < VISITORS_MAX
            && let Some(arrival) = self.newcomer(server, is_blocked)
        {
            let Moving { stream, session, rest, .. } = arrival.into_moving(server);
            let (output, is_bound) = (Output::default(), !session.client.is_idle());
            let visitor =
                Visitor { stream, session, input: rest, output, is_bound, paused_until: None };
            state.visitors.push(visitor);
        }
        let leaves = |visitor: &mut Visitor| {
            visitor.serve(server).is_err() || visitor.session.client.is_killed()
        };
        state.visitors.extract_if(.., leaves).for_each(|visitor| visitor.session.end(server));
        let has_script =
            server.store.as_ref().is_some_and(|store| std::ptr::eq(&store.waits, waits));
        for client in server.clients.all() {
            let is_left = client.assignment.worker().is_some_and(is_blocked);
            let is_asked = is_busy || client.connection_state.is_coordinator();
            let state = &client.connection_state;
            if is_busy
                && has_script
                && state.is_coordinator()
                && state.is_holding()
                && client.id != running.id
            {
                cut_off(&client, is_left);
            } else if is_left && is_asked && client.id != running.id {
                // If the connection is closed, it will notice by itself.
                reply_for(server, &client, is_busy).ok();
            }
        }
        state.next = Some(Instant::now() + PAUSE.max(start.elapsed() * SHARE));
    }

    fn end(&self) {
        let Some(server) = &self.server.upgrade() else { return };

        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        for visitor in std::mem::take(&mut *state).visitors {
            let Visitor { stream, mut session, input: rest, mut output, paused_until, .. } =
                visitor;
            if let Some(left) =
                paused_until.and_then(|end| end.checked_duration_since(Instant::now()))
            {
                session.pause(left);
            }
            leave_unsent(&session.client, &output.take());
            let recent = REPLY_BYTES_ASSUMED;
            let moving = Moving { stream, session, rest, recent };
            give(server, &self.handles, Arrival::Moved(Box::new(moving)));
        }
    }
}

/// Closes a link whose replies wait for the standby, and so for the end of the script. On a new one, its coordinator
/// learns that the node is busy, and can kill the script.
fn cut_off(client: &Client, is_worker_blocked: bool) {
    client.kill();
    if is_worker_blocked
        && let Some(_socket) = client.connection_state.try_lock_socket()
        && let Some(socket) = client.loan.lock().socket()
    {
        // It fails if the connection is closed already.
        socket.shut_down().ok();
    }
}

impl Visitor {
    /// Executes the client's requests. For a coordinator's link this is a batch like any other.
    fn serve(&mut self, server: &Server) -> io::Result<()> {
        if self.is_bound || self.paused_until.is_some_and(|end| Instant::now() < end) {
            return Ok(());
        }
        if !self.session.enter() {
            return Err(ErrorKind::ConnectionAborted.into());
        }
        let served = self.execute(server);
        self.session.leave();
        served
    }

    fn execute(&mut self, server: &Server) -> io::Result<()> {
        self.output.write_to(|slices| self.stream.write_vectored(slices))?;
        if !self.output.is_empty() {
            // The client must read its replies first.
            return Ok(());
        }
        let (held, room) =
            (self.input.len(), room(self.input.len(), self.session.is_authenticated()));
        if room > 0 {
            self.input.resize(held + room, 0);
            let read = self.stream.read(&mut self.input[held..]);
            self.input.truncate(held + *read.as_ref().unwrap_or(&0));
            match read {
                // Otherwise, requests are left that arrived before the end.
                Ok(0) if held == 0 => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
        let (mut at, mut decoder) = (0, Decoder::default());
        while !self.session.closing && !self.session.is_paused() && self.output.len() < REPLY_BYTES
        {
            log_in_if_open(server, &mut self.session);
            let is_prechecked = self.session.is_prechecked();
            let limits = limits(server, self.session.is_authenticated(), is_prechecked);
            let decoded = decoder.decode(&self.input[at..], limits);
            let Some(decoded) = decoded.map_err(|_| ErrorKind::InvalidData)? else { break };
            let args = decoder.args(&self.input[at..], &decoded);
            let (rest, is_link) = (&self.input[at..], self.session.is_link());
            let is_coordinator = self.session.is_coordinator();
            let must_wait = |found: Option<Found>| match found {
                Some(found) if is_transaction(found) => !is_link,
                Some(found) => is_coordinator && found.row.has(flag::LOCKING),
                None => false,
            };
            let request = Request { args, length: decoded.length, rest };
            let Some(length) =
                step(server, &mut self.session, request, must_wait, &mut self.output)
            else {
                break;
            };
            at += length;
        }
        self.input.drain(..at);
        hold(server, &self.session.client, &mut self.input, held);
        if let Some(pause) = self.session.take_pause() {
            self.paused_until = Some(Instant::now() + pause);
            return Ok(());
        }
        self.output.write_to(|slices| self.stream.write_vectored(slices))?;
        if self.session.closing { Err(ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

/// Returns how many more bytes to look at, after `held` that have been read but not answered.
fn room(held: usize, authenticated: bool) -> usize {
    let most = if authenticated { LONG_BYTES_MAX } else { POLL_BYTES };
    held.max(POLL_BYTES).min(most.saturating_sub(held))
}

/// Charges a client for the input that is kept until the next check, instead of the `held` bytes before.
fn hold(server: &Server, client: &Client, input: &mut Vec<u8>, held: usize) {
    input.shrink_to_fit();
    if held.max(input.len()) > POLL_BYTES && client.note_held(input.len() as u64) {
        server.evict_clients();
    }
}

/// A decoded request.
struct Request<'a> {
    args: Args<'a>,
    length: usize,
    /// The input from its beginning on.
    rest: &'a [u8],
}

/// Answers a request, or refuses the transaction that it begins. Returns the length of what was answered, or `None` if
/// it waits for the end of the script. `must_wait` gets `None` for an invalid request.
fn step(
    server: &Server,
    session: &mut Session,
    Request { args, length, rest }: Request<'_>,
    must_wait: impl FnOnce(Option<Found>) -> bool,
    output: &mut Output,
) -> Option<usize> {
    if args.is_empty() {
        session.take_client_tag(&rest[..length]);
        return Some(length);
    }
    let translated = renames::translate(renames::of(session), args);
    let args = if let Ok(Some(translated)) = &translated { translated.args() } else { args };
    let found = translated.as_ref().map_err(Error::clone).and_then(|_| lookup(args));
    if must_wait(found.as_ref().ok().copied()) {
        return None;
    }
    if found.as_ref().is_ok_and(|&found| is_transaction(found)) {
        return refuse_whole(server, session, rest, output);
    }
    if let Err(error) = found.and_then(|found| answer(server, session, (found, args), output)) {
        Reply::new(output, session.proto()).error(&error);
    }
    session.client.count_answered(1);
    Some(length)
}

/// Executes a request that needs no locks held by the script, or returns the error that the server is busy.
fn answer(
    server: &Server,
    session: &mut Session,
    (found, args): (Found, Args<'_>),
    output: &mut Output,
) -> Result<(), Error> {
    session.refresh_user(server);
    if !session.is_authenticated() && !found.row.has(flag::NO_AUTH) {
        return Err(if session.is_restricted() { DENIED } else { NOAUTH });
    }
    server.authorize((&session.user, &session.client), (found.id, args), "toplevel")?;
    if metadata::is_in_doubt(server, session)
        && let Some(error) = metadata::refusal(server, session, found)
    {
        return Err(error);
    }
    // A coordinator must be able to connect; otherwise its clients would not even see that the node is busy.
    let is_about_link = concerns_session(found);
    let is_open = found.row.flags & (flag::ALLOW_BUSY | flag::NO_AUTH) != 0;
    let is_allowed = is_open || (session.is_coordinator() && is_about_link);
    let busy = server.busy_local_node();
    let busy = busy.as_deref().unwrap_or(server);
    if !is_allowed {
        return Err(with_node(busy.scripts.running.busy(), session));
    }
    let server = if found.row.group == Group::Scripting { busy } else { server };
    let keyspace = &mut Keyspace::nowhere(session.db(), server.now_us() / 1000);
    let reply = &mut Reply::new(output, session.proto());
    Context::new(server, session, keyspace).execute(found, args, reply)
}

/// Returns whether a request is about a transaction, which waits for the end of the script as a whole. If its beginning
/// were refused, the rest of it could be executed later, without MULTI.
fn is_transaction(found: Found) -> bool {
    found.row.group == Group::Transactions
}

/// Refuses a transaction on a coordinator's link, as Redis does: other clients' requests come after it. Returns its
/// length, or `None` if it must wait because not all of it is there.
fn refuse_whole(
    server: &Server,
    session: &Session,
    requests: &[u8],
    output: &mut Output,
) -> Option<usize> {
    let (mut at, mut decoder, mut replies) = (0, Decoder::default(), Output::default());
    // These replies are the same in both versions of the protocol.
    let reply = &mut Reply::new(&mut replies, Proto::Resp2);
    let mut count = 0;
    loop {
        count += 1;
        let decoded = decoder.decode(&requests[at..], limits(server, true, true)).ok()??;
        let args = decoder.args(&requests[at..], &decoded);
        let found = if args.is_empty() { None } else { lookup(args).ok() };
        if at == 0 && found?.action != Action::Multi {
            return None;
        }
        let is_last = found.is_some_and(|found| found.row.route == Route::Transaction);
        match at {
            0 => reply.ok(),
            _ if is_last => reply.error(&EXECABORT),
            _ => reply.error(&with_node(server.scripts.running.busy(), session)),
        }
        at += decoded.length;
        if is_last {
            output.append(&mut replies);
            session.client.count_answered(count);
            return Some(at);
        }
    }
}

/// Returns whether a command may change the state of its connection.
fn concerns_session(found: Found) -> bool {
    let is_of_session =
        matches!(found.row.group, Group::Connection | Group::Transactions | Group::Cluster);
    is_of_session && found.row.lock == Lock::None
}

/// Returns whether a client has sent something that its worker has not read yet. If its connection does not lock the
/// socket in its turns, it may be reading that at this moment.
pub(super) fn has_input(client: &Client) -> bool {
    let Some(_socket) = client.connection_state.try_lock_socket() else { return false };
    client.loan.lock().socket().is_some_and(|neighbour| {
        let seen = neighbour.peek(&mut [0]);
        hand_back(&neighbour, client);
        seen.is_ok_and(|seen| seen > 0)
    })
}

/// Wakes a connection for what is left in its TLS session: even a look at the input takes that out of the socket.
fn hand_back(socket: &BorrowedSocket<'_>, client: &Client) {
    if socket.has_backlog() {
        client.wake();
    }
}

/// Replies to the requests of a client whose own worker is blocked, or whose connection locks the socket in its turns.
pub(super) fn reply_for(server: &Server, client: &Arc<Client>, is_busy: bool) -> io::Result<()> {
    let Some(_socket) = client.connection_state.try_lock_socket() else { return Ok(()) };
    if client.is_killed() {
        // It may have been evicted for this memory, which its blocked worker cannot free.
        drop(client.connection_state.take_partial());
    }
    let loan = client.loan.lock();
    let Some(neighbour) = loan.socket().filter(|_| client.is_idle()) else {
        return Ok(());
    };
    let begun = client.connection_state.take_partial();
    let (was_left, mut input) = (begun.is_some(), begun.unwrap_or_default());
    let (held, is_known) = (input.len(), client.connection_state.is_logged_in());
    input.resize(held + room(held, is_known), 0);
    // Requests that must wait stay in the socket. If that has failed, its connection will notice.
    let seen = held + neighbour.peek(&mut input[held..]).unwrap_or(0);
    let (answered, mut output) = answer_all(server, client, &input[..seen], is_busy);
    // The rest of a long request may not fit into the socket before its beginning is read.
    let is_long = is_busy && answered == 0 && seen >= POLL_BYTES;
    let end = if is_long { seen } else { answered.max(held) };
    let received = neighbour.receive(&mut input[held..end]);
    input.truncate(held + *received.as_ref().unwrap_or(&0));
    input.drain(..answered.min(input.len()));
    if was_left || !input.is_empty() {
        hold(server, client, &mut input, held);
        client.connection_state.stash_partial(input);
        client.wake();
    }
    received?;
    let replies = output.take();
    let sent = neighbour.send(&replies)?;
    leave_unsent(client, &replies[sent..]);
    hand_back(&neighbour, client);
    Ok(())
}

/// Answers the leading requests that need not wait. Returns their length, and the replies.
fn answer_all(
    server: &Server,
    client: &Arc<Client>,
    requests: &[u8],
    is_busy: bool,
) -> (usize, Output) {
    let (mut at, mut output, mut decoder) = (0, Output::default(), Decoder::default());
    let (is_known, is_coordinator) =
        (client.connection_state.is_logged_in(), client.connection_state.is_coordinator());
    // The connection's own session is not accessible here.
    let needs_session = |found: Found| {
        let is_of_link = is_coordinator && concerns_session(found);
        let is_possible = found.row.flags & (flag::ALLOW_BUSY | flag::SHARED) != 0;
        found.row.has(flag::NO_AUTH) || (is_of_link && !is_possible)
    };
    let must_wait = |found: Option<Found>| match found {
        Some(found) if is_transaction(found) => !(is_coordinator && is_busy),
        Some(found) if needs_session(found) => true,
        // A script can only be killed once it has run for too long.
        Some(found) if found.row.has(flag::ALLOW_BUSY) => {
            !is_busy && found.row.group == Group::Scripting
        }
        _ => !is_busy,
    };
    while output.len() < REPLY_BYTES
        && let Ok(Some(decoded)) =
            decoder.decode(&requests[at..], limits(server, is_known, is_coordinator))
    {
        let mut session = Session::new(client.clone(), server);
        if is_coordinator {
            session.stand_in(server.member().is_some());
        }
        session.set_proto(client.proto());
        let rest = &requests[at..];
        let request = Request { args: decoder.args(rest, &decoded), length: decoded.length, rest };
        let Some(length) = step(server, &mut session, request, must_wait, &mut output) else {
            break;
        };
        at += length;
    }
    (at, output)
}

/// Leaves the rest of the replies to the client's connection, which sends them before the replies to later requests.
/// Until then, the client gets no others.
fn leave_unsent(client: &Client, replies: &[u8]) {
    if !replies.is_empty() {
        client.push(replies, b"");
    }
}
