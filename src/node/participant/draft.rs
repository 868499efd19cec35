//! Executes commands of a transaction before its commit, without changing the store. A write works on clones of its
//! keys, which are moved into a scratch store for its duration.

use super::apply::{execute, request};
use super::{condense, listing};
use crate::cluster::slot_of;
use crate::command::cold::{ColdChanges, returning_bytes};
use crate::command::{Action, Context, Found, Route, flag, glob_matches, lookup};
use crate::config::Setting;
use crate::resp::raw::{elements, text};
use crate::resp::{Args, ArgsBuf, Error, Output, Reply, parse_int};
use crate::server::{Call, Server};
use crate::spec::Spec;
use crate::state::Topic;
use crate::state::transactions::ledger::{Layer, Step, Work};
use crate::store::{Access, DATABASES_MAX, FillLease, Keyspace, Store, Stored};
use std::collections::BTreeSet;

/// About how much memory a key takes in the tables of a branch, and the most that the clone of a value takes.
const KEY_BYTES: usize = 256;
const CLONE_BYTES_MAX: usize = 8 << 10;

/// The drafts of a branch may change so many bytes of cold values, or a single larger one.
const RETURNED_BYTES_MAX: usize = 32 << 20;
const TOO_MANY_COLD: Error = Error::new(
    "ERR a script across nodes may change 32 MB of values on disk at each node: split it, or colocate its keys; \
     nothing was executed",
);

pub(super) fn check_size(server: &Server, work: &mut Work) -> Result<(), Error> {
    let bytes_max = server.config.number_of(Setting::ClientQueryBufferLimit) as usize;
    if work.bytes <= bytes_max {
        return work.allowance.set(
            (&server.clients.in_transactions, &server.config),
            work.bytes,
            0,
        );
    }
    Err(Error::from(format!(
        "ERR a transaction across nodes may hold {bytes_max} bytes of commands and values at each node \
         (client-query-buffer-limit): split it, or colocate its keys; nothing was executed"
    )))
}

/// Returns whether the commit has to execute a command: a write, a message, or PFCOUNT, which stores its result.
fn has_effect(found: Found) -> bool {
    found.row.flags & (flag::WRITE | flag::MAY_REPLICATE) != 0
}

/// A key whose lease a command may change, with the token that it had before.
struct Loaded<'k> {
    db: u8,
    key: &'k [u8],
    token: Option<u128>,
}

/// Drafts the steps of a branch.
pub(super) struct Drafter<'a, 'c> {
    pub(super) call: &'a mut Call<'c>,
    pub(super) store: &'a Store,
    /// Empty between commands.
    pub(super) scratch: &'a Store,
    pub(super) work: &'a mut Work,
}

impl<'a> Drafter<'a, '_> {
    /// Returns the reply to the last step, for which it drafts those before it, too.
    pub(super) fn run(mut self) -> Result<Output, Error> {
        let mut last = None;
        for mut step in self.work.steps.split_off(self.work.drafted) {
            self.draft(&mut step)?;
            last = step.reply.take_if(|_| !step.is_queued);
            self.work.bytes += step.reply.as_ref().map_or(0, Output::len);
            if step.is_queued || step.request.is_some() {
                self.work.steps.push(step);
            }
            let now = self.now();
            condense::condense(self.work, self.store, (self.scratch, now));
            check_size(self.call.server, self.work)?;
        }
        self.work.drafted = self.work.steps.len();
        Ok(last.unwrap_or_default())
    }

    fn now(&self) -> u64 {
        self.work.now.unwrap_or(self.call.now)
    }

    /// Sets the reply of a step, and leaves of its request what the commit has to execute.
    fn draft(&mut self, step: &mut Step) -> Result<(), Error> {
        let Some(request @ (found, args)) = request(step) else { return Ok(()) };
        let (row, server) = (found.row, self.call.server);
        let mut output = if !row.keys.is_none() {
            self.with_keys(request, step)?
        } else if row.lock.is_whole() && row.has(flag::WRITE) {
            self.replace_databases(request, step)
        } else if row.lock.is_whole() && row.has(flag::READONLY) {
            let mut keyspace = self.lock(request)?;
            let mut cx = Context::new(server, self.call.session, &mut keyspace);
            listing::list(&mut cx, self.work.layer(step.db), request, step)
        } else if step.is_queued {
            return Ok(());
        } else if row.route == Route::Channel && row.has(flag::MAY_REPLICATE) {
            let topic = if row.routing_keys().is_none() { Topic::Channel } else { Topic::Shard };
            let (count, mut output) =
                (server.channels.receivers(topic, args.at(1), glob_matches), Output::default());
            Reply::new(&mut output, step.proto).int(count as i64);
            output
        } else {
            let mut keyspace = self.lock(request)?;
            self.execute(&mut keyspace, request, (step, step.db))
        };
        // The commit takes leases from the layers, so of their commands only the write of a fill is left.
        let is_fill = found.action == Action::Fill && output.as_bytes().starts_with(b":1");
        if !has_effect(found) || row.has(flag::FILLS) && !is_fill {
            self.work.bytes -= args.payload_len() + size_of::<Step>();
            if row.has(flag::WRITE) {
                *self.work.replaced.entry(found.id).or_default() += 1;
            }
            step.request = None;
        } else if found.action == Action::RandomPop {
            let key = args.at(1).to_vec();
            self.fix_choice(step, &key, output.as_bytes());
        } else if is_fill {
            let words: Vec<&[u8]> =
                [&b"SET"[..], args.at(1)].into_iter().chain(args.from(3)).collect();
            let set = ArgsBuf::build(&words);
            let id = lookup(set.args())?.id;
            step.request = Some((id, set));
        }
        step.reply = Some(output);
        Ok(())
    }

    /// Makes the commit remove the members that SPOP has drawn.
    fn fix_choice(&mut self, step: &mut Step, key: &[u8], reply: &[u8]) {
        let mut words = vec![&b"SREM"[..], key];
        match elements(reply) {
            Some(members) => words.extend(members.into_iter().filter_map(|at| text(&reply[at]))),
            None => words.extend(text(reply)),
        }
        let removal = ArgsBuf::build(&words);
        // Without members, SPOP changes nothing at the commit either.
        if let Ok(found) = lookup(removal.args()) {
            let is_left = matches!(self.work.layer(step.db).drafts.get(key), Some(Some(_)));
            step.events = if is_left { "s:spop" } else { "s:spop g:del" }.to_owned();
            self.work.bytes += removal.len();
            step.request = Some((found.id, removal));
        }
    }

    fn lock(&self, (found, args): (Found, Args<'_>)) -> Result<Keyspace<'a>, Error> {
        let keys = found.row.keys.positions(args).map(|at| args.at(at));
        let locked = match found.row.lock.is_whole() {
            true => self.store.request_all(0, self.now()),
            false => self.store.request_keys(0, self.now(), keys),
        };
        locked.map_err(|_| self.call.server.scripts.running.busy())
    }

    /// Executes a command. A write counts when it is committed.
    fn execute(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        request: (Found, Args<'_>),
        place: (&Step, u8),
    ) -> Output {
        let stats = (!has_effect(request.0)).then_some(&**self.call.stats);
        let mut cx = Context::new(self.call.server, self.call.session, keyspace);
        execute(&mut cx, request, place, stats)
    }

    fn with_keys(&mut self, request: (Found, Args<'_>), step: &Step) -> Result<Output, Error> {
        let (found, args) = request;
        let is_open = found.row.has(flag::NAMES_DB);
        let dbs = if is_open { 0..DATABASES_MAX as u8 } else { step.db..step.db + 1 };
        let of_db = |db| found.row.keys.positions(args).map(move |at| (db, args.at(at)));
        let keys: BTreeSet<(u8, &[u8])> = dbs.flat_map(of_db).collect();
        let (mut keyspace, mut is_stored) = (self.lock(request)?, !has_effect(found));
        for &(db, key) in &keys {
            is_stored &= self.keep_original(&mut keyspace, db, key);
        }
        if let Some(source) = self.work.layer(step.db).source.filter(|_| is_stored) {
            if !found.row.has(flag::FILLS) {
                return Ok(self.execute(&mut keyspace, request, (step, source)));
            }
            // LEASEGET needs the leases of the drafts, but its read counts here.
            (keyspace.db, keyspace.is_quiet) = (source, step.is_quiet);
            keyspace.outline(args.at(1), Access::Read);
        }
        drop(keyspace);
        let mut scratch = self.scratch.lock_all(0, self.now());
        let before: usize = keys.iter().map(|&(db, key)| self.load(&mut scratch, db, key)).sum();
        let leases = self.load_leases(found, &keys);
        let mut cold = ColdChanges::default();
        let output = (self.prepare_cold(&mut scratch, &mut cold, (step.db, found.row, args)))
            .map(|()| self.execute(&mut scratch, request, (step, step.db)));
        self.unload_leases(leases);
        let after: usize = keys.iter().map(|&(db, key)| self.unload(&mut scratch, db, key)).sum();
        // A draft shares the memory of its original, so shrinking frees only what drafts have added.
        let grown = (self.work.grown + after).saturating_sub(before);
        self.work.bytes = self.work.bytes + grown - std::mem::replace(&mut self.work.grown, grown);
        output
    }

    /// Reads the cold values that a draft changes. They stay in memory until the commit, so there is a limit.
    fn prepare_cold(
        &mut self,
        scratch: &mut Keyspace<'_>,
        cold: &mut ColdChanges,
        request: (u8, &Spec, Args<'_>),
    ) -> Result<(), Error> {
        if !self.store.tier.is_in_use() {
            return Ok(());
        }
        let (bytes, before) =
            (returning_bytes(scratch, [request].into_iter())?, self.work.returned_bytes);
        if bytes > 0 && before > 0 && before + bytes > RETURNED_BYTES_MAX {
            return Err(TOO_MANY_COLD);
        }
        self.work.returned_bytes += bytes;
        self.work.bytes += bytes;
        cold.prepare(scratch, request)
    }

    /// Puts the fill leases of keys into the scratch store. An attempt may be given up, so it changes none in the store.
    fn load_leases<'k>(
        &mut self,
        found: Found,
        keys: &BTreeSet<(u8, &'k [u8])>,
    ) -> Vec<Loaded<'k>> {
        let (mut loaded, now) = (Vec::new(), self.now());
        for &(db, key) in keys {
            let layer = self.work.layer(db);
            let stored = || self.store.fills.of(db, key, now).lease();
            let lease = match layer.leases.get(key) {
                Some(lease) => lease.clone(),
                None => (layer.has_leases && !self.store.fills.is_empty()).then(stored).flatten(),
            };
            if lease.is_some() || found.row.has(flag::FILLS) {
                loaded.push(Loaded { db, key, token: lease.as_ref().map(|lease| lease.token) });
            }
            if let Some(lease) = lease {
                self.scratch.fills.of(db, key, now).put(FillLease { is_awaited: false, ..lease });
            }
        }
        loaded
    }

    /// Takes them out again, and keeps those that have changed.
    fn unload_leases(&mut self, loaded: Vec<Loaded<'_>>) {
        for &Loaded { db, key, token } in &loaded {
            let mut entry = self.scratch.fills.of(db, key, self.now());
            let lease = entry.lease();
            entry.end(|_| {});
            if lease.as_ref().map(|lease| lease.token) != token {
                self.work.layer(db).leases.insert(key.to_vec(), lease);
            }
        }
        if !loaded.is_empty() {
            self.scratch.fills.visit_vacant(|_, _| false);
            self.work.fill_stats.add(&self.scratch.fills.take_stats());
        }
    }

    /// Remembers the value that a key has in the store. Returns whether that is what the transaction sees.
    fn keep_original(&mut self, keyspace: &mut Keyspace<'_>, db: u8, key: &[u8]) -> bool {
        let layer = self.work.layer(db);
        let Some(source) = layer.source.filter(|_| !layer.drafts.contains_key(key)) else {
            return false;
        };
        keyspace.db = source;
        let name = (source, key.to_vec());
        if self.work.originals.contains_key(&name) {
            return keyspace.contains(key);
        }
        if let Some(original) = keyspace.freeze(key) {
            self.work.bytes += KEY_BYTES + key.len() + original.bytes().min(CLONE_BYTES_MAX);
            self.work.originals.insert(name, original);
        }
        true
    }

    /// Puts the draft of a key into the scratch store. Returns its size.
    fn load(&mut self, scratch: &mut Keyspace<'_>, db: u8, key: &[u8]) -> usize {
        let layer = self.work.layer(db);
        let source = layer.source;
        let draft = layer.drafts.remove(key).unwrap_or_else(|| {
            self.work.bytes += KEY_BYTES + 2 * key.len();
            let original = self.work.originals.get(&(source?, key.to_vec()))?.clone();
            self.work.layer(db).hidden += 1;
            Some(original)
        });
        let Some(draft) = draft else { return 0 };
        let bytes = draft.bytes();
        scratch.db = db;
        scratch.put_back(key, draft);
        bytes
    }

    /// Takes it out again. Returns its size.
    fn unload(&mut self, scratch: &mut Keyspace<'_>, db: u8, key: &[u8]) -> usize {
        scratch.db = db;
        let (draft, layer) = (scratch.take_out(key), self.work.layer(db));
        let (name, bytes) = ((slot_of(key), key.to_vec()), draft.as_ref().map_or(0, Stored::bytes));
        match draft {
            Some(_) => layer.present.insert(name),
            None => layer.present.remove(&name),
        };
        layer.drafts.insert(key.to_vec(), draft);
        bytes
    }

    /// Drafts FLUSHDB, FLUSHALL or SWAPDB. Their handlers concern more than a store, so they only word the errors.
    fn replace_databases(&mut self, (found, args): (Found, Args<'_>), step: &Step) -> Output {
        let db = |at| {
            let db = u8::try_from(parse_int(args.get(at)?)?).ok();
            db.filter(|&db| usize::from(db) < DATABASES_MAX)
        };
        let is_plain = args.len() == 1 + usize::from(args.is(1, "ASYNC") || args.is(1, "SYNC"));
        match (found.action, db(1).zip(db(2))) {
            (Action::FlushDb, _) if is_plain => *self.work.layer(step.db) = Layer::default(),
            (Action::FlushAll, _) if is_plain => {
                self.work.layers =
                    (0..DATABASES_MAX as u8).map(|db| (db, Layer::default())).collect();
            }
            (Action::SwapDbs, Some((first, second))) if first == second => {}
            (Action::SwapDbs, Some((first, second))) => {
                let layer = std::mem::take(self.work.layer(first));
                *self.work.layer(first) = std::mem::replace(self.work.layer(second), layer);
                for db in [first, second] {
                    let layer = self.work.layer(db);
                    (layer.leases, layer.has_leases) = Default::default();
                }
            }
            _ => {
                let mut scratch = self.scratch.lock_all(0, self.now());
                return self.execute(&mut scratch, (found, args), (step, step.db));
            }
        }
        let mut output = Output::default();
        Reply::new(&mut output, step.proto).ok();
        output
    }
}
