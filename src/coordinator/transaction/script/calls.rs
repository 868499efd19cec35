//! Executes the commands that a script calls, in its transaction.

use crate::command::scripting::rules::{self, ARITY, NOT_ALLOWED, UNKNOWN};
use crate::command::{Context, Found, Route, flag, lookup, with_wrong_arity};
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::Planned;
use crate::coordinator::plan::merge::merged;
use crate::coordinator::plan::transaction::Origin;
use crate::coordinator::router::Router;
use crate::coordinator::transaction::attempt::{Attempt, Halt, Mode, When};
use crate::coordinator::transaction::command;
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf, Error, Output, Proto, Reply};
use crate::script::Flags;
use crate::server::{Client, Server, Session};
use crate::state::User;
use crate::stats::Timestamp;
use crate::store::Keyspace;
use bytes::Bytes;
use std::sync::Arc;

/// Monitors get the calls of a script before its end if they take more bytes.
const UNSHOWN_MAX: usize = 1 << 20;

/// The state of a script between its calls.
pub(super) struct Calls<'a> {
    pub(super) server: Arc<Server>,
    worker: usize,
    /// Stands in for the client's own.
    session: Session,
    mode: Mode<'a>,
    flags: Flags,
    pub(super) read_only: bool,
    pub(super) has_written: bool,
    /// Full memory would have stopped it, at its start or at its first write.
    pub(super) needs_room: bool,
    /// For monitors, which should not see attempts that end halfway.
    unshown: Vec<(u8, Found, ArgsBuf)>,
    unshown_bytes: usize,
}

impl<'a> Calls<'a> {
    /// Fails if the command may not run a script with these flags now.
    pub(super) fn new(
        (router, is_full): (&Router, bool),
        client: &Arc<Client>,
        (found, flags): (Found, Flags),
        mode: Mode<'a>,
    ) -> Result<Self, Error> {
        let (read_only, needs_room) =
            (rules::check_start(found.row, flags)?, rules::needs_room(flags));
        if needs_room && is_full {
            return Err(Error::OOM);
        }
        let server = router.server().clone();
        let mut session = Session::new(client.clone(), &server);
        session.refresh_user(&server);
        (session.execution.in_exec, session.execution.in_script) = (true, true);
        Ok(Calls {
            server,
            worker: router.worker,
            session,
            mode: Mode { in_script: true, ..mode },
            flags,
            read_only,
            has_written: false,
            needs_room,
            unshown: Vec::new(),
            unshown_bytes: 0,
        })
    }

    pub(super) fn user(&self) -> Arc<User> {
        self.session.user.clone()
    }

    /// Returns the reply to a call, which may be an error. It may be empty if it is never needed.
    pub(super) async fn execute(
        &mut self,
        attempt: &mut Attempt,
        args: Args<'_>,
        (proto, when): (Proto, When),
    ) -> Result<Bytes, Halt> {
        let stays_inside = |found: Found| {
            matches!(
                found.row.route,
                Route::OneSlot | Route::Split(_) | Route::Combine | Route::Channel
            ) && self.session.user.check(found.id, args).is_ok()
        };
        // An abort undoes neither what runs here, nor an entry of ACL LOG.
        if !lookup(args).is_ok_and(stays_inside) {
            attempt.catch_up().await?;
        }
        let found = match self.admit(args, attempt.is_full()) {
            Ok(found) => found,
            Err(error) => return Ok(encode_error(&error)),
        };
        self.mode.proto = proto;
        // Long replies would pile up.
        let when = if found.row.is_reply_short(args) { when } else { When::Now };
        let start = Timestamp::now();
        let reply = match found.row.route {
            Route::LocalAndNodes(_) => self.execute_everywhere(attempt, found, args).await?,
            _ => match command::submit(attempt, (found, args), self.mode, when).await? {
                Origin::Known(reply) => reply,
                Origin::Nodes { .. } => Bytes::new(),
                _ => self.execute_here(found, args),
            },
        };
        self.record((found, args), start, &reply);
        if self.unshown_bytes > UNSHOWN_MAX {
            attempt.catch_up().await?;
            self.show();
        }
        Ok(reply)
    }

    /// Returns the reply to a call of a script that only reads, which `read` gets from the nodes. Returns `None` if the
    /// script has to start again in a transaction.
    pub(super) fn read(
        &mut self,
        (args, proto): (Args<'_>, Proto),
        read: impl FnOnce((Found, Args<'_>), Mode<'_>) -> Option<Bytes>,
    ) -> Option<Bytes> {
        // A second run would add a second entry to ACL LOG.
        lookup(args).ok().filter(|found| self.session.user.check(found.id, args).is_ok())?;
        let found = self.admit(args, false).ok()?;
        self.mode.proto = proto;
        let start = Timestamp::now();
        let reply = match found.row.route {
            Route::Local if found.row.has(flag::ANY_NODE) => self.execute_here(found, args),
            _ => read((found, args), self.mode)?,
        };
        self.record((found, args), start, &reply);
        (self.unshown_bytes <= UNSHOWN_MAX).then_some(reply)
    }

    /// Counts a call, and keeps it for monitors.
    fn record(&mut self, (found, args): (Found, Args<'_>), start: Timestamp, reply: &[u8]) {
        if self.server.process.is_server() {
            let (ns, failed) = (Timestamp::now().ns_since(start), reply.starts_with(b"-"));
            self.server.stats.script_calls(self.worker).executed(found.id, 1, ns, failed.into());
        }
        if !self.server.monitors.is_empty() {
            let call = args.to_owned();
            self.unshown_bytes += call.memory();
            self.unshown.push((self.mode.db, found, call));
        }
    }

    fn admit(&mut self, args: Args<'_>, is_full: bool) -> Result<Found, Error> {
        let found = lookup(args).map_err(|_| with_wrong_arity(args).map_or(UNKNOWN, |_| ARITY))?;
        let row = found.row;
        let call = (found.id, &row.spec, args);
        rules::check_call((&*self.server, &self.session), call, self.read_only)?;
        if row.run.runs.is_some() {
            return Err(NOT_ALLOWED);
        }
        if row.has(flag::DENYOOM) && !self.has_written && !self.flags.has(Flags::ALLOW_OOM) {
            if is_full {
                return Err(Error::OOM);
            }
            self.needs_room = true;
        }
        self.has_written |= row.has(flag::WRITE);
        Ok(found)
    }

    fn execute_here(&mut self, found: Found, args: Args<'_>) -> Bytes {
        let mut output = Output::with_capacity(64);
        let mut reply = Reply::new(&mut output, self.mode.proto);
        let keyspace = &mut Keyspace::nowhere(self.mode.db, self.server.now_us() / 1000);
        let (db_of_client, _) = self.session.client.mode();
        self.session.set_db(self.mode.db);
        let result = Context::new(&self.server, &mut self.session, keyspace)
            .execute(found, args, &mut reply);
        // SELECT applies only to the script.
        self.mode.db = self.session.db();
        self.session.set_db(db_of_client);
        result.map_or_else(|error| encode_error(&error), |()| output.take())
    }

    /// Executes a command like INFO, to whose reply this server and the nodes contribute.
    async fn execute_everywhere(
        &mut self,
        attempt: &mut Attempt,
        found: Found,
        args: Args<'_>,
    ) -> Result<Bytes, Halt> {
        let own = self.execute_here(found, args);
        let (parts, mut join) = match attempt.router.plan(Class::Fast, found, self.mode.db, args)? {
            Planned::Parts(parts, join) if !own.starts_with(b"-") => (parts, join),
            _ => return Ok(own),
        };
        join.set_own(own, None);
        let parts: Vec<_> =
            parts.into_iter().map(|part| (attempt.id_of(part.node), part)).collect();
        for (node, mut part) in parts {
            attempt.send_part((node, found), part.request.as_bytes(), self.mode, When::Now).await?;
        }
        let replies: Vec<_> = attempt.replies().await?.into_iter().map(Ok).collect();
        Ok(merged(&join, self.mode.proto, &[], &replies))
    }

    /// Shows the calls so far to monitors.
    pub(super) fn show(&mut self) {
        self.unshown_bytes = 0;
        for (db, found, call) in self.unshown.drain(..) {
            self.server.show_from("lua", db, found.row, call.args());
        }
    }
}
