//! A row of the command table: the specification of a command, and the functions that execute it.

use super::columns::{Across, Action, Check, Outage, Runner};
use crate::resp::{Args, Error, Proto, Reply};
use crate::spec::{Group, Keys, Lock, Route, Spec, flag};
use crate::state::{BlockingRequest, Server, Session};
use crate::stats::clock::unix_at;
use crate::store::{self, Keyspace, ValueRef};
use std::ops::Deref;
use std::time::Duration;

const SHARD_FULL: Error = Error::new(
    "OOM command not allowed when a shard of the store is full (16 GiB of small values).",
);

/// A command, or a subcommand of a container such as CONFIG. Dereferences to its [`Spec`].
pub struct Command {
    /// The specification.
    pub(crate) spec: Spec,
    /// The functions that execute it.
    pub(crate) run: Run,
    /// The subcommands, if it is a container.
    pub subcommands: &'static [Command],
    pub(crate) across: Across,
    pub(crate) runner: Runner,
    pub(crate) action: Action,
    pub(crate) outage: Outage,
}

impl Deref for Command {
    type Target = Spec;

    fn deref(&self) -> &Spec {
        &self.spec
    }
}

/// The descriptive part of a row: name, arity, flags, since, syntax, summary.
pub(super) type About = (&'static str, i16, u64, &'static str, &'static str, &'static str);

/// Returns a row with the defaults in all other columns.
pub(super) const fn row(
    about: About,
    group: Group,
    keys: Keys,
    route: Route,
    lock: Lock,
    handler: Handler,
) -> Command {
    let (name, arity, flags, since, syntax, summary) = about;
    let spec = Spec {
        name,
        arity,
        keys,
        flags,
        group,
        since,
        route,
        lock,
        syntax,
        summary,
        touches: &[],
        apart: None,
    };
    let run = Run {
        handler,
        check_slots: None,
        is_plain: None,
        combine: None,
        wait: None,
        walk: None,
        burst: None,
        follow: None,
        growth: None,
        runs: None,
    };
    Command {
        spec,
        run,
        subcommands: &[],
        across: Across::Read,
        runner: Runner::Handler,
        action: Action::Plain,
        outage: Outage::Default,
    }
}

impl Command {
    pub(super) const fn across(mut self, across: Across) -> Command {
        self.spec.apart = across.apart();
        Command { across, ..self }
    }

    /// Also sets the flags that the runner needs.
    pub(super) const fn run_by(mut self, runner: Runner) -> Command {
        self.spec.flags |= match runner {
            Runner::Wait => flag::REPLICAS,
            Runner::Flush => flag::FLUSH,
            Runner::EditUsers | Runner::Save | Runner::Purge => flag::BARRIER,
            Runner::Export | Runner::Replicate => flag::BARRIER,
            Runner::Search(_) | Runner::SearchAtNode => flag::SEARCH | flag::BARRIER,
            Runner::Handler | Runner::EditSettings | Runner::TxnStep | Runner::Apply => 0,
        };
        Command { runner, ..self }
    }

    pub(super) const fn does(self, action: Action) -> Command {
        Command { action, ..self }
    }

    pub(super) const fn in_outage(self, outage: Outage) -> Command {
        Command { outage, ..self }
    }
}

/// Gives some subcommands a flag of their container.
pub(super) const fn all_with<const N: usize>(flag: u64, mut rows: [Command; N]) -> [Command; N] {
    let mut at = 0;
    while at < N {
        rows[at].spec.flags |= flag;
        at += 1;
    }
    rows
}

/// The function that executes a command. An `Err` becomes the error reply, so the function must not have written
/// anything before.
pub(crate) type Handler = fn(&mut Context<'_, '_>, Args<'_>, &mut Reply<'_>) -> Result<(), Error>;

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Self {
        match error {
            store::Error::OutOfMemory => Error::OOM,
            store::Error::WrongType => Error::WRONG_TYPE,
            store::Error::ShardFull => SHARD_FULL,
        }
    }
}

/// The functions that execute a command.
pub(crate) struct Run {
    /// Executes the command.
    pub(crate) handler: Handler,
    /// Tells how it changes the session for later commands of a transaction, if it does.
    pub(crate) follow: Option<Follow>,
    /// The number of bytes that it may write beyond the size of its arguments, if any.
    pub(crate) growth: Option<Growth>,
    /// Builds the reply from the values of the keys, if a coordinator can do so for keys on several nodes.
    pub(crate) combine: Option<Combine>,
    /// Returns an error if it may need keys of other slots than that of its arguments.
    pub(crate) check_slots: Option<Check>,
    /// Returns whether a request uses only the keys that it names, if the flags and the lock of the row do not say so.
    pub(crate) is_plain: Option<fn(Args<'_>) -> bool>,
    /// Returns what the client blocks on if the handler has replied with nothing, outside of a transaction.
    pub(crate) wait: Option<Wait>,
    /// How it identifies the script, if it runs one.
    pub(crate) runs: Option<Runs>,
    /// Starts it, if it may take long: it then runs in short steps. Within EXEC, the handler executes it as a whole.
    pub(crate) walk: Option<Start>,
    /// Executes the next requests of a pipeline together, if they have the same command and channel as one that the
    /// handler has just executed.
    pub(crate) burst: Option<Burst>,
}

/// Publishes several messages to a channel: see [`crate::state::Channels::publish_all`]. Returns the reply to each.
pub(crate) type Burst = fn(&Server, &[u8], &[&[u8]]) -> u64;

/// How the first argument of a request identifies its script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Runs {
    /// By its text.
    Text,
    /// By its digest; the command of this name takes the text instead.
    Digest(&'static str),
    /// By the name of a function of a library.
    Function,
}

/// The part of a session that decides how the next command is executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PredictedSession {
    /// The database.
    pub(crate) db: u8,
    /// The protocol version of the reply.
    pub(crate) proto: Proto,
}

/// Changes the predicted session as the command would, without executing it. Transactions are planned this way
/// before any of their commands runs.
pub(crate) type Follow = fn(&Server, Args<'_>, &mut PredictedSession);

/// Builds the reply to a request from the values of its keys, in the order of the row's key ranges.
pub(crate) type Combine =
    fn(&[Option<ValueRef<'_>>], Args<'_>, &mut Reply<'_>) -> Result<(), Error>;

/// What a request blocks on.
pub(crate) struct Waits {
    /// The timeout, if any.
    pub(crate) timeout: Option<Duration>,
    /// The request and the keys that it waits for.
    pub(crate) request: BlockingRequest,
}

impl Waits {
    /// About how much memory a blocked request takes for each of its keys, in bytes.
    pub(crate) const KEY_BYTES: usize = 400;
}

/// Returns what a request blocks on, if it blocks, or the error if its timeout or number of keys is invalid.
pub(crate) type Wait = fn(Args<'_>) -> Result<Option<Waits>, Error>;

/// Returns how many bytes a command may write beyond the size of its arguments, without executing it.
pub(crate) type Growth = fn(&Server, &mut Keyspace<'_>, Args<'_>) -> usize;

/// The environment of handlers during one request, including its transaction or script: see `command/executor.rs`.
pub(crate) struct Context<'a, 's> {
    /// The server it runs on.
    pub(crate) server: &'a Server,
    /// The client's session.
    pub(crate) session: &'a mut Session,
    /// The locked part of the store.
    pub(crate) keyspace: &'a mut Keyspace<'s>,
    /// The written keys on which clients are blocked. These are served at the end of the request.
    pub(crate) ready: Vec<Vec<u8>>,
}

impl<'a, 's> Context<'a, 's> {
    /// Creates the environment of a request.
    pub(crate) fn new(
        server: &'a Server,
        session: &'a mut Session,
        keyspace: &'a mut Keyspace<'s>,
    ) -> Self {
        Context { server, session, keyspace, ready: Vec::new() }
    }

    /// Returns the current time, in Unix milliseconds without the steps of the system's clock since the start.
    pub(crate) fn now(&self) -> u64 {
        self.keyspace.now
    }

    /// Returns the current time as clients see it. The journal repeats a change of a stream at that very time.
    pub(crate) fn unix_ms(&self) -> u64 {
        if self.keyspace.is_replaying { self.now() } else { unix_at(self.now()) }
    }
}

/// A command that runs in steps.
pub(crate) trait Walk {
    /// Continues for about 0.1 ms. Returns whether it is done. `keyspace` has all shards locked (within EXEC) or none;
    /// in that case, the step locks the shards that it needs.
    fn step(&mut self, keyspace: &mut Keyspace<'_>) -> bool;

    /// Writes the reply, when it is done.
    fn reply(&mut self, reply: &mut Reply<'_>);
}

/// Starts a command that runs in steps.
pub(crate) type Start = fn(&mut Context<'_, '_>, Args<'_>) -> Result<Box<dyn Walk>, Error>;

impl Command {
    /// Returns whether a request that does not block reads only the keys that it names, and changes nothing.
    #[inline]
    pub(crate) fn reads_plainly(&self, args: Args<'_>) -> bool {
        self.is_plain_read()
            || !self.has(flag::WRITE) && self.run.is_plain.is_some_and(|is_plain| is_plain(args))
    }

    /// Returns whether a standby may answer a request that does not block.
    #[inline]
    pub(crate) fn suits_standbys(&self, args: Args<'_>) -> bool {
        self.reads_plainly(args)
            && self.flags & (flag::MAY_REPLICATE | flag::ADMIN) == 0
            && self.action != Action::ShowsLayout
    }

    /// Returns the key in which a request stores its result. Of several options that name one, the last counts.
    pub(crate) fn destination<'a>(&self, args: Args<'a>) -> Option<&'a [u8]> {
        let ranges = self.keys.ranges.iter().zip(self.touches);
        let written = ranges.filter(|(_, touch)| !touch.flags.contains(&"RO"));
        let last = written.flat_map(|(&range, _)| self.keys.positions_in(range, args)).max();
        last.filter(|_| self.has(flag::WRITE)).map(|at| args.at(at))
    }

    /// Returns whether running a request twice could differ from running it once: it may write, publish or take a lease.
    #[inline]
    pub(crate) fn has_effects(&self) -> bool {
        self.flags & (flag::WRITE | flag::MAY_REPLICATE | flag::FILLS) != 0
            || self.run.runs.is_some() && !self.has(flag::READONLY)
    }
}
