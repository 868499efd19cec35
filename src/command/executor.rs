//! Executes commands on a locked keyspace. Single requests, EXEC, scripts, retries of blocked requests and imports all
//! reach their handlers through this module.
//!
//! The store itself reports changed keys, to WATCH, CLIENT TRACKING, keyspace notifications and the journal. The
//! executor adds what depends on the command: the keys that a tracking client has read, those that blocked clients wait
//! for, the fill leases that it voids, and the command itself for the journal.

use super::hotkeys::run_measured;
use super::index::Found;
use super::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::spec::{Lock, Spec, flag};
use crate::state::Session;
use crate::stats::WorkerStats;
use crate::store::{DATABASES_MAX, Fills};
use smallvec::SmallVec;
use std::collections::HashSet;

/// The client for which a command is executed.
#[derive(Clone, Copy)]
pub(crate) struct Actor {
    pub(crate) db: u8,
    /// Its reads do not count as accesses (CLIENT NO-TOUCH).
    pub(crate) is_quiet: bool,
    /// Its id if it may not want invalidations for its own writes (NOLOOP); otherwise 0.
    pub(crate) writer: u64,
    /// Its number, if it tracks the keys of this command.
    pub(crate) reader: Option<u32>,
}

impl Actor {
    /// Returns the client of a session.
    #[inline(always)]
    pub(crate) fn of(session: &Session, spec: &Spec) -> Self {
        let caching = session.caching.as_ref();

        Actor {
            db: session.db(),
            is_quiet: session.is_quiet,
            writer: match caching {
                Some(caching) => caching.follower.client.id,
                // A later command of a transaction may be CLIENT TRACKING.
                None if session.execution.in_exec => session.client.id,
                None => 0,
            },
            reader: caching.and_then(|caching| caching.reader(spec)),
        }
    }
}

impl Context<'_, '_> {
    /// Executes a command for the client of the session. Its keys must be locked.
    ///
    /// # Errors
    /// That of the handler, which has not written a reply then.
    #[inline(always)]
    pub(crate) fn execute(
        &mut self,
        found: Found,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let result = self.execute_as(Actor::of(self.session, found.row), found, args, reply);
        self.signal_keys(found.row, args);
        result
    }

    /// Executes a command for any client, and leaves [`Context::signal_keys`] to the caller.
    ///
    /// # Errors
    /// As [`Context::execute`].
    #[inline(always)]
    pub(crate) fn execute_as(
        &mut self,
        actor: Actor,
        found: Found,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        (self.keyspace.db, self.keyspace.is_quiet) = (actor.db, actor.is_quiet);
        self.keyspace.set_writer(actor.writer);
        let result = match self.server.hotkeys.is_active() {
            true => run_measured(self, found, args, reply),
            false => (found.row.run.handler)(self, args, reply),
        };
        if found.row.has(flag::WRITE)
            && let Some(store) = self.keyspace.store()
            && !store.fills.is_empty()
            && result.is_ok()
        {
            self.void_fills(&store.fills, found.row, args);
        }
        if self.keyspace.is_journaled() {
            self.journal(found, args, result.is_ok());
        }
        if let Some(reader) = actor.reader {
            self.track_keys(reader, found.row, args);
        }
        result
    }

    /// Voids the fill leases on the keys of a write, even if it has changed nothing: DEL or SET XX of a missing key also
    /// means that the value has changed at its source.
    #[inline(never)]
    fn void_fills(&self, fills: &Fills, spec: &Spec, args: Args<'_>) {
        if spec.has(flag::FILLS) {
            return;
        }
        let (db, now) = (self.keyspace.db, self.now());
        let dbs = if spec.has(flag::NAMES_DB) { 0..DATABASES_MAX as u8 } else { db..db + 1 };
        for key in spec.written_keys(args) {
            for db in dbs.clone() {
                fills.of(db, key, now).end(|stats| stats.voided += 1);
            }
        }
    }

    /// Reports the changes of a command to the journal. A write to one key explains itself. If it depends on more than
    /// the value and the time, or has several keys, its handler must have called `Keyspace::explain`.
    #[cold]
    fn journal(&mut self, found: Found, args: Args<'_>, has_succeeded: bool) {
        // A batch may have locked many shards, of which most commands use one.
        let single = found.is_single_key.then(|| args.at(1));
        if has_succeeded
            && found.row.has(flag::WRITE)
            && let Some(key) = single.or_else(|| only_key(found.row, args))
        {
            self.keyspace.explain(key, &args.from(0).collect::<SmallVec<_, 8>>());
        }
        let pause = match single {
            Some(key) => self.keyspace.close_changes_near(key),
            None => self.keyspace.close_changes(),
        };
        if !pause.is_zero() {
            self.session.pause(pause);
        }
    }

    fn track_keys(&mut self, reader: u32, spec: &Spec, args: Args<'_>) {
        spec.keys.positions(args).for_each(|at| self.keyspace.add_reader(args.at(at), reader));
    }

    /// Adds the keys of a write to the ready ones, if clients are blocked on them. They are locked, so no further client
    /// can block on them meanwhile.
    #[inline(always)]
    pub(crate) fn signal_keys(&mut self, spec: &Spec, args: Args<'_>) {
        // Imported keys are not served yet.
        if spec.has(flag::WRITE) && !self.server.waiters.is_empty() && !self.session.is_import() {
            self.signal_awaited(spec, args);
        }
    }

    fn signal_awaited(&mut self, spec: &Spec, args: Args<'_>) {
        let (waiters, ready) = (&self.server.waiters, &mut self.ready);
        let keys = spec.keys.positions(args).map(|at| args.at(at));
        keys.filter(|key| waiters.contains(key)).for_each(|key| add_ready(ready, key.to_vec()));
        // SWAPDB can make any key appear.
        if spec.keys.is_none() && spec.lock.is_whole() {
            waiters.keys().into_iter().for_each(|key| add_ready(ready, key));
        }
    }

    /// Counts a command of a transaction or script that took `ns` nanoseconds, and logs it if that is slow.
    #[inline]
    pub(crate) fn record(
        &self,
        stats: Option<&WorkerStats>,
        (found, args): (Found, Args<'_>),
        ns: u64,
        failed: bool,
    ) {
        if let Some(stats) = stats {
            stats.executed(found.id, 1, ns, failed.into());
        }
        if self.server.may_be_slow(ns) {
            self.server.note_slow(ns, found.id, args, &self.session.client);
        }
    }
}

/// Returns the key of a write that uses no other.
pub(super) fn only_key<'a>(spec: &Spec, args: Args<'a>) -> Option<&'a [u8]> {
    if !spec.has(flag::WRITE) || spec.lock != Lock::Keys {
        return None;
    }
    let mut keys = spec.keys.positions(args).map(|at| args.at(at));
    keys.next().filter(|&first| keys.all(|key| key == first))
}

/// Adds a key to the ready ones. A script may write the same keys any number of times, so duplicates are
/// removed whenever the list is full.
fn add_ready(ready: &mut Vec<Vec<u8>>, key: Vec<u8>) {
    if ready.len() == ready.capacity() {
        let mut seen = HashSet::new();
        ready.retain(|key| seen.insert(key.clone()));
        ready.reserve(ready.len().max(16));
    }
    ready.push(key);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_written_often_take_no_more_memory() {
        let (mut written, keys) = (Vec::new(), [b"a", b"b", b"c"].map(|key| key.to_vec()));
        for _ in 0..10_000 {
            keys.iter().for_each(|key| add_ready(&mut written, key.clone()));
        }
        assert!(written.len() < 100, "{} keys", written.len());
        assert_eq!(written[..3], keys);
    }
}
