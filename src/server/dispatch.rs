//! Dispatches requests to the service, after the checks that apply to every command, and queues those of a transaction.

mod purge;
pub(super) mod wait;

use super::colocation::Waits;
use super::export::{Job, Sources};
use super::input::Usage;
use super::standby::Inflow;
use super::{DENIED, Queue, Replies, ReplyMode, Server, Session, metadata, replicas, saving};
use crate::command::Action;
use crate::command::{self, Command, Copies, Found, Route, Runner, find, flag, renames, with_node};
use crate::config::{BULK_BYTES_MAX, DebugAccess, Setting};
use crate::resp::{Args, Error, Limits, Reply};
use crate::stats::{Timestamp, WorkerStats};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use wait::Wait;

pub(super) const NOAUTH: Error = Error::new("NOAUTH Authentication required.");
const NO_MULTI: Error = Error::new("ERR Command not allowed inside a transaction");
const NO_KEYS: Error = Error::new("ERR Replica can't interact with the keyspace");
pub(super) const EXECABORT: Error =
    Error::new("EXECABORT Transaction discarded because of previous errors.");

const NO_DEBUG: Error = Error::new(
    "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run it from a local \
     connection, otherwise you need to set this option in the configuration file, and then restart the server.",
);

/// Maximum number of requests that are decoded and prefetched together.
pub(crate) const BATCH_MAX: usize = 16;

/// The outcome of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// It was answered.
    Done {
        /// Whether the reply is an error.
        failed: bool,
    },
    /// It was answered without being executed: refused with an error, or queued.
    Refused,
    /// Its reply will arrive later; a place is reserved for it.
    Pending,
    /// The same, and later requests must wait for it.
    UnderWay,
    /// It must be retried when the connection has no pending replies. [`Call::wait`] may say what else it waits for.
    Wait,
}

/// How a role (node or coordinator) executes requests. Each worker has its own instance.
pub(crate) trait Service: 'static {
    /// What it does with large requests, which are read into their own buffers for it.
    const USAGE: Usage;
    /// Whether it executes pipelined PUBLISH requests together. The mere possibility costs a coordinator, which forwards
    /// them, 80 instructions a batch.
    const HAS_BURSTS: bool;

    /// State that is shared by the requests of a batch.
    type Held<'a>;

    /// Returns the routing key of a request, such as a hash, which is passed to the methods below.
    fn route_key(&self, found: Found, args: Args<'_>) -> u64;

    /// Creates the state of a batch. It may be large, so the other methods take it by reference.
    fn begin_batch(&self) -> Self::Held<'_>;

    /// Acquires what the requests of a batch need, such as locks, and prefetches the memory that they will read. There
    /// are at most [`BATCH_MAX`] requests.
    fn hold<'a>(&'a self, _held: &mut Self::Held<'a>, _batch: impl Iterator<Item = (Found, u64)>) {}

    /// Returns whether the requests of a batch need several nodes, and must keep their order. The first has waited for `wait`.
    fn is_spread<'r>(
        &self,
        _requests: impl ExactSizeIterator<Item = Option<(Found, Args<'r>)>>,
        _wait: &Wait,
    ) -> bool {
        false
    }

    /// Prefetches more for requests of a batch that have the same command and routing key.
    fn prefetch_elements<'r>(
        &self,
        _held: &Self::Held<'_>,
        _common: (Found, u64),
        _requests: impl Iterator<Item = Args<'r>>,
    ) {
    }

    /// Executes a request.
    fn execute<'a>(
        &'a self,
        held: &mut Self::Held<'a>,
        call: &mut Call<'_>,
        found: Found,
        args: &Args<'_>,
        route_key: u64,
    ) -> Outcome;

    /// Does the same, but not directly at a local node of a coordinator.
    fn execute_remotely<'a>(
        &'a self,
        held: &mut Self::Held<'a>,
        call: &mut Call<'_>,
        found: Found,
        args: &Args<'_>,
    ) -> Outcome {
        self.execute(held, call, found, args, self.route_key(found, *args))
    }

    /// Executes what MULTI queued. The queue must stay as it is if the EXEC waits.
    fn execute_queue<'a>(
        &'a self,
        held: &mut Self::Held<'a>,
        call: &mut Call<'_>,
        queue: &mut Queue,
    ) -> Outcome;

    /// Returns whether a command that is about to be queued could run now.
    ///
    /// # Errors
    /// The reason why it cannot.
    fn admit<'a>(
        &'a self,
        held: &mut Self::Held<'a>,
        call: &Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Result<(), Error>;

    /// Asks the other members whether their keys would fit under a CONFIG SET. Returns `None` once the request may run.
    fn check_settings(&self, _call: &mut Call<'_>, _args: Args<'_>) -> Option<Outcome> {
        None
    }

    /// Returns whether the replies of a batch that has been executed may be sent. If not, they must be discarded.
    fn may_reply(&self, held: &Self::Held<'_>) -> bool;
}

/// The context in which a request is executed.
pub(crate) struct Call<'a> {
    /// The server.
    pub(crate) server: &'a Server,
    /// The connection's state.
    pub(crate) session: &'a mut Session,
    /// The connection's replies.
    pub(crate) replies: &'a Rc<RefCell<Replies>>,
    /// The time, in milliseconds since 1970.
    pub(crate) now: u64,
    /// When execution of the request began.
    pub(crate) started: Timestamp,
    /// The worker's counters.
    pub(crate) stats: &'a Arc<WorkerStats>,
    /// What the request has waited for at its last try, and then what it waits for now.
    pub(crate) wait: &'a mut Wait,
}

impl Call<'_> {
    /// Replies at once with the output of `write`, or with its error.
    #[inline(always)]
    pub(crate) fn answer(
        &mut self,
        write: impl FnOnce(&mut Session, &mut Reply<'_>) -> Result<(), Error>,
    ) -> Outcome {
        let mut replies = self.replies.borrow_mut();
        let mut reply = Reply::new(replies.writer(), self.session.proto());
        let result = write(self.session, &mut reply);
        if let Err(error) = &result {
            reply.error(error);
            if !std::mem::take(&mut self.session.execution.error_counted) {
                self.stats.error(error.code());
            }
        }
        Outcome::Done { failed: result.is_err() }
    }

    /// Returns whether the client may use this command. Requests from a coordinator of the cluster were checked there,
    /// by its own `enable-debug-command`.
    fn is_allowed(&self, row: &Command) -> bool {
        !row.has(flag::PROTECTED)
            || self.session.is_internal()
            || match self.server.config.choice_of(Setting::EnableDebugCommand) {
                DebugAccess::Local => self.session.client.is_local(),
                allowed => allowed == DebugAccess::Everybody,
            }
    }

    /// Replies with the reason why the request cannot be executed now.
    pub(crate) fn reject_request(&mut self, error: Error) -> Outcome {
        self.refuse(with_node(error, self.session));
        Outcome::Refused
    }

    /// Accepts a request for an export, of a coordinator's `nodes` or else of the own keys. The connection executes no
    /// further requests, and starts the job when it has sent its replies.
    #[cold]
    pub(crate) fn export(&mut self, args: Args<'_>, nodes: Option<Box<dyn Sources>>) -> Outcome {
        let job = Job::new(self.server, self.session, args, nodes);
        self.leave_for(job.map(|job| Wait::Export(Box::new(job))))
    }

    /// Makes the connection leave its worker for a thread.
    fn leave_for(&mut self, thread: Result<Wait, Error>) -> Outcome {
        match thread {
            Ok(thread) => {
                *self.wait = thread;
                self.session.closing = true;
                Outcome::Done { failed: false }
            }
            Err(error) => self.refuse(error),
        }
    }

    /// Starts WAIT or WAITAOF: see [`replicas::wait`]. Returns `None` if the handler has the reply.
    #[cold]
    pub(crate) fn wait_for_replicas<F: Future<Output = Option<Copies>> + 'static>(
        &self,
        request: (Found, Args<'_>),
        count: impl Fn(bool) -> F + 'static,
    ) -> Option<Outcome> {
        if self.replies.borrow().waiting() > 0 {
            return Some(Outcome::Wait);
        }
        let client = (&self.session.client, self.replies);
        replicas::wait(self.server, client, self.stats, request, count).then_some(Outcome::UnderWay)
    }

    /// Returns the ids of the indexes that a command drops at a coordinator, if it is a flush.
    pub(crate) fn flushed_indexes(&self, found: Found) -> Vec<u64> {
        let has_their_keys = found.action == Action::FlushAll
            || found.action == Action::FlushDb && self.session.db() == 0;
        if has_their_keys && self.server.store.is_none() {
            self.server.search.ids()
        } else {
            Vec::new()
        }
    }

    /// Replies with an error.
    pub(crate) fn refuse(&mut self, error: Error) -> Outcome {
        self.answer(|_, _| Err(error))
    }
}

/// Executes one request for the command `found`. `args` is a reference, since copying what was just written field by
/// field stalls the CPU.
#[inline]
pub(super) fn dispatch<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    args: &Args<'_>,
    found: Found,
    route_key: u64,
) -> Outcome {
    let is_allowed = call.session.user.has_shortcut(found.id) && call.session.is_unbound();
    if !(found.is_plain && is_allowed && call.session.reply_mode == ReplyMode::On) {
        return check_and_dispatch(service, held, call, *args, found, route_key);
    }
    let outcome = service.execute(held, call, found, args, route_key);
    if outcome == Outcome::Refused {
        call.stats.rejected(found.id);
    }
    outcome
}

/// Does the same for a command or a client with restrictions, or in a transaction.
#[inline(never)]
fn check_and_dispatch<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    args: Args<'_>,
    found: Found,
    route_key: u64,
) -> Outcome {
    if found.row.has(flag::BARRIER) && call.replies.borrow().waiting() > 0 {
        return Outcome::Wait;
    }
    call.session.refresh_user(call.server);
    if call.session.reply_mode == ReplyMode::On {
        return check_and_execute(service, held, call, args, found, route_key);
    }
    // CLIENT REPLY ON turns replies on again, and so does RESET, unless its own reply is to be skipped.
    let mode = call.session.reply_mode;
    let unmutes = args.is(2, "ON") || (args.len() == 1 && mode == ReplyMode::Off);
    // The confirmation of a subscription is a message, not a reply.
    let is_message = found.row.has(flag::PUBSUB | flag::SUBSCRIBED);
    let is_heard = is_message || found.row.has(flag::UNMUTED) && unmutes;
    // But `+QUEUED` is a reply, and so is the error if the command is refused.
    let muted = !is_heard
        || is_to_queue(call, found)
        || refusal(call, found).is_some()
        || call.session.user.check(found.id, args).is_err();
    let done =
        mute(call, muted, |call| check_and_execute(service, held, call, args, found, route_key));
    if done == Outcome::Wait {
        call.session.reply_mode = mode;
    }
    done
}

/// Does the same for a request that has waited before, or while the cluster may have other users, or rules of `colocate`, than
/// this server knows.
#[inline(never)]
pub(super) fn dispatch_carefully<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    (found, args, route_key): (Found, Args<'_>, u64),
    waits: Option<&Waits>,
) -> Outcome {
    let outcome = check_doubts(call, found, args, waits)
        .unwrap_or_else(|| check_and_dispatch(service, held, call, args, found, route_key));
    if outcome != Outcome::Wait {
        call.wait.end();
    }
    outcome
}

/// Returns the outcome of a request that cannot run until this server knows the cluster's users and rules.
fn check_doubts(
    call: &mut Call<'_>,
    found: Found,
    args: Args<'_>,
    waits: Option<&Waits>,
) -> Option<Outcome> {
    let waits = waits.filter(|_| !call.wait.is_exec());
    match waits.map_or(Ok(false), |waits| waits.postpone(call.server, call.session, (found, args)))
    {
        Ok(false) => {}
        Ok(true) => return Some(Outcome::Wait),
        Err(error) => return Some(reject_in_doubt(call, found, args, error)),
    }
    if call.wait.has_begun() || !metadata::is_in_doubt(call.server, call.session) {
        return None;
    }
    if metadata::postpone(call.server, call.session, found, args) {
        return Some(Outcome::Wait);
    }
    let error = metadata::refusal(call.server, call.session, found)?;
    if call.server.is_stopping() && call.server.withholds_keys() {
        // As when Redis stops, the client learns it from the closed connection, and repeats the request.
        call.session.closing = true;
        return Some(Outcome::Done { failed: true });
    }
    Some(reject_in_doubt(call, found, args, error))
}

fn reject_in_doubt(call: &mut Call<'_>, found: Found, args: Args<'_>, error: Error) -> Outcome {
    call.stats.rejected(found.id);
    let muted = call.session.reply_mode != ReplyMode::On;
    mute(call, muted, |call| reject(call, args, error))
}

/// Logs in a client that no longer has to do so itself: since it connected, the password was removed or protected mode
/// turned off. It could not, as AUTH fails if there is no password.
#[inline]
pub(super) fn log_in_if_open(server: &Server, session: &mut Session) {
    let is_denied = || session.is_restricted() && server.config.is_yes(Setting::ProtectedMode);
    if !session.is_authenticated()
        && !is_denied()
        && let Some(user) = server.open_user()
    {
        session.log_in(server, &user);
    }
}

/// Returns the limits for decoding requests. They are prechecked if the sender has applied its own limit: a
/// coordinator on a link, or a node that copies keys here. Refusing one would close the connection, and fail all others.
#[inline]
pub(super) fn limits(server: &Server, authenticated: bool, is_prechecked: bool) -> Limits {
    let bulk_max = if is_prechecked {
        BULK_BYTES_MAX
    } else {
        server.config.number_of(Setting::ProtoMaxBulkLen)
    };
    Limits { bulk_max: bulk_max as i64, authenticated }
}

/// Refuses a request for an unknown command, or with a wrong number of arguments.
pub(super) fn refuse_unknown(call: &mut Call<'_>, args: Args<'_>) -> Outcome {
    let muted = call.session.reply_mode != ReplyMode::On;
    mute(call, muted, |call| {
        // An HTTP request, possibly a cross-protocol attack through a browser: close the connection.
        if args.is(0, "post") || args.is(0, "host:") {
            let client = &call.session.client.addr;
            tracing::warn!(client, "HTTP request: closed the connection");
            call.session.closing = true;
            return Outcome::Refused;
        }
        let translated = match renames::translate(renames::of(call.session), args) {
            Ok(translated) => translated,
            Err(error) => return reject(call, args, error),
        };
        let args = translated.as_ref().map_or(args, |translated| translated.args());
        if let Some(found) = command::with_wrong_arity(args) {
            call.stats.rejected(found.id);
        }
        // The lookup has failed before; if it succeeds now, reply with a syntax error.
        let error = match find(args.at(0)).filter(|_| args.len() > 1) {
            Some(found) if !call.is_allowed(found.row) => NO_DEBUG,
            // For Redis, the subcommands of DEBUG are arguments.
            Some(found)
                if found.row.has(flag::LOOSE)
                    && call.session.is_authenticated()
                    && let Err(error) = authorize(call, found, args) =>
            {
                error
            }
            _ => command::lookup(args).err().unwrap_or(Error::SYNTAX),
        };
        reject(call, args, error)
    })
}

/// Runs `answer`, and discards its reply if `muted` is set.
fn mute<T>(call: &mut Call<'_>, muted: bool, answer: impl FnOnce(&mut Call<'_>) -> T) -> T {
    if call.session.reply_mode == ReplyMode::SkipNext {
        call.session.reply_mode = ReplyMode::On;
    }
    call.replies.borrow_mut().muted = muted;
    let done = answer(call);
    call.replies.borrow_mut().muted = false;
    done
}

/// Executes a request if the client may use the command now; otherwise refuses it, or queues it for EXEC.
fn check_and_execute<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    args: Args<'_>,
    found: Found,
    route_key: u64,
) -> Outcome {
    let refused = refusal(call, found)
        .or_else(|| authorize(call, found, args).err())
        .or_else(|| command::check_debugging(call.session, found.row, args).err());
    if let Some(error) = refused {
        call.stats.rejected(found.id);
        return reject(call, args, error);
    }
    if is_to_queue(call, found) {
        let admitted = service.admit(held, call, found, args);
        return enqueue(call, found, args, admitted);
    }
    let outcome =
        match call.resume_task(args).or_else(|| start_runner(service, held, call, found, args)) {
            Some(outcome) => outcome,
            None => match call.session.queue.take_if(|_| found.row.route == Route::Transaction) {
                Some(queue) => execute_queue(service, held, call, queue),
                None => service.execute(held, call, found, &args, route_key),
            },
        };
    if outcome == Outcome::Refused {
        call.stats.rejected(found.id);
    }
    outcome
}

/// Starts the runner that a command's row names. Returns `None` if the service has to execute the request.
fn start_runner<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    found: Found,
    args: Args<'_>,
) -> Option<Outcome> {
    let server = call.server;
    let is_member = server.cluster_handle().is_some();
    match found.runner {
        // In a cluster, the service knows the standbys.
        Runner::Wait if !is_member => {
            let log = server.node().map(|node| node.log.clone());
            let is_wanted = server.wants_log.clone();
            let count = move |syncs| replicas::count_alone(log.clone(), is_wanted.clone(), syncs);
            call.wait_for_replicas((found, args), count)
        }
        Runner::EditSettings | Runner::EditUsers if is_member => {
            edit_metadata(service, call, found, args)
        }
        Runner::Flush if !call.flushed_indexes(found).is_empty() => {
            // A local node would reply before the coordinator has dropped the indexes.
            Some(service.execute_remotely(held, call, found, &args))
        }
        Runner::Save => {
            let node = server.node().filter(|node| command::can_save(node))?;
            saving::wait(node, (&call.session.client, call.replies), call.stats, found);
            Some(Outcome::UnderWay)
        }
        Runner::Export if server.store.is_some() => Some(call.export(args, None)),
        Runner::Replicate if call.session.is_internal() => {
            Some(call.leave_for(Inflow::accept(server, args).map(|it| Wait::Stream(Box::new(it)))))
        }
        Runner::Purge => Some(purge::execute(service, held, call, args)),
        _ => None,
    }
}

/// Submits a change of the cluster's users or settings. Returns `None` if the request changes only this server.
fn edit_metadata(
    service: &impl Service,
    call: &mut Call<'_>,
    found: Found,
    args: Args<'_>,
) -> Option<Outcome> {
    if call.server.store.is_none() && call.replies.borrow().waiting() > 0 {
        // The edit would overtake the client's requests on the links.
        return Some(Outcome::Wait);
    }
    if found.runner == Runner::EditSettings
        && !found.row.has(flag::OF_LARDER)
        && let Some(outcome) = service.check_settings(call, args)
    {
        return Some(outcome);
    }
    let mut undo = command::Undo::default();
    let edit = match metadata::edit_of(call.server, found, args, &mut undo) {
        Ok(edit) => edit?,
        Err(error) => return Some(call.refuse(error)),
    };
    metadata::submit(
        call.server,
        (&mut *call.session, call.replies),
        call.stats,
        (found, edit),
        undo,
    );
    Some(Outcome::UnderWay)
}

/// Executes what MULTI has queued, unless a command of the queue was refused.
fn execute_queue<'a, S: Service>(
    service: &'a S,
    held: &mut S::Held<'a>,
    call: &mut Call<'_>,
    mut queue: Box<Queue>,
) -> Outcome {
    if queue.aborted {
        call.session.watching = None;
        return call.refuse(EXECABORT);
    }
    call.session.execution.in_exec = true;
    let outcome = service.execute_queue(held, call, &mut queue);
    call.session.execution.in_exec = false;
    match outcome {
        Outcome::Wait => call.session.queue = Some(queue),
        _ => call.session.watching = None,
    }
    outcome
}

/// Returns why the client may not use a command now, if so.
fn refusal(call: &Call<'_>, found: Found) -> Option<Error> {
    let (row, session) = (found.row, &*call.session);
    if !session.is_authenticated() && !row.has(flag::NO_AUTH) {
        Some(if session.is_restricted() { DENIED } else { NOAUTH })
    } else if call.server.is_sentinel()
        && !row.has(flag::NO_AUTH)
        && !session.user.may_run(found.id)
    {
        let name = found.full_name;
        Some(Error::from(format!(
            "ERR unknown command '{name}': this is the port of a Sentinel, which serves no keys"
        )))
    } else if !call.is_allowed(row) {
        Some(NO_DEBUG)
    } else if session.queue.is_some() && row.has(flag::NO_MULTI) {
        Some(NO_MULTI)
    } else if session.queue.is_some()
        && found.runner == Runner::EditUsers
        && call.server.cluster_handle().is_some()
    {
        Some(Error::new("ERR the users of a cluster cannot be changed inside a transaction"))
    } else if session.is_only_subscriber() && !row.has(flag::SUBSCRIBED) {
        Some(only_subscriber(found))
    } else if session.is_monitoring()
        && row.flags & (flag::WRITE | flag::READONLY | flag::MAY_REPLICATE) != 0
    {
        // Redis counts a monitor as a replica.
        Some(NO_KEYS)
    } else {
        None
    }
}

/// Checks a request against the rules of its user. For EXEC, checks the queue again: they may have changed.
#[inline]
fn authorize(call: &Call<'_>, found: Found, args: Args<'_>) -> Result<(), Error> {
    let (session, queue) = (&*call.session, call.session.queue.as_deref());
    // It is too late for a transaction that nodes are executing.
    if session.user.limits.is_none() || call.wait.is_exec() {
        return Ok(());
    }
    let context = if queue.is_some() { "multi" } else { "toplevel" };
    let due = queue.filter(|_| found.row.route == Route::Transaction);
    let mut requests = [(found, args)].into_iter().chain(due.into_iter().flat_map(command::queued));
    requests.try_for_each(|(found, args)| {
        call.server.authorize((&session.user, &session.client), (found.id, args), context)
    })
}

/// Returns whether a command has to wait for EXEC.
fn is_to_queue(call: &Call<'_>, found: Found) -> bool {
    call.session.queue.is_some() && !found.row.has(flag::IMMEDIATE)
}

fn only_subscriber(found: Found) -> Error {
    Error::from(format!(
        "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
        found.full_name
    ))
}

/// Refuses a request. Between MULTI and EXEC this aborts the transaction; a refused EXEC ends it.
fn reject(call: &mut Call<'_>, args: Args<'_>, mut error: Error) -> Outcome {
    if find(args.at(0)).is_some_and(|found| found.row.route == Route::Transaction) {
        (call.session.queue, call.session.watching) = (None, None);
        error = error.aborting_exec();
    } else if let Some(queue) = &mut call.session.queue {
        queue.aborted = true;
    }
    call.reject_request(error)
}

fn enqueue(
    call: &mut Call<'_>,
    found: Found,
    args: Args<'_>,
    admitted: Result<(), Error>,
) -> Outcome {
    if let Err(error) = admitted {
        call.stats.rejected(found.id);
        return reject(call, args, error);
    }
    let limit = call.server.config.number_of(Setting::ClientQueryBufferLimit) as usize;
    if let Some(queue) = &mut call.session.queue {
        if queue.bytes > limit {
            let text = "ERR the queued commands are larger than client-query-buffer-limit";
            return reject(call, args, Error::new(text));
        }
        // An aborted transaction need not be stored.
        if !queue.aborted {
            queue.push(found.id, args);
        }
    }
    call.answer(|_, reply| {
        reply.simple("QUEUED");
        Ok(())
    });
    Outcome::Refused
}
