//! Applies blocks of the journal: locks the key of each record, and executes the commands among them.

use super::executor::{Actor, only_key};
use super::index::Index;
use super::room::make_room;
use super::row::Context;
use crate::disk::Patience;
use crate::journal::{Applied, Damaged, Edit, Key, Receiver, Record, Records, Rounds};
use crate::resp::{ArgsBuf, Error, Output, Proto, Reply};
use crate::slot::Rules;
use crate::spec::flag;
use crate::state::{Client, Server, Session};
use crate::stats::now_us;
use crate::store::Read;
use crate::store::{Busy, Keyspace, LockSet, PrefetchStage, Store};
use std::collections::HashSet;
use std::sync::Arc;

/// Number of records whose keys are prefetched together.
const PREFETCHED: usize = 16;

/// Maximum size of the cold values that are read ahead for a block.
const AHEAD_BYTES_MAX: usize = 8 << 20;

/// Why a block was not applied to its end.
pub(super) enum Failure {
    Damaged,
    /// A long script has locked a shard.
    Busy,
}

impl From<Damaged> for Failure {
    fn from(Damaged: Damaged) -> Self {
        Failure::Damaged
    }
}

/// The part of a store that records may change.
pub(super) enum Scope<'a> {
    All,
    /// The keys for whose database and slot this returns true. Flushes and swaps are skipped.
    Slots(&'a mut dyn FnMut(u8, u16) -> bool),
}

/// Keys, each with its database, whose last change could not be applied.
pub(crate) type Missing = HashSet<(u8, Vec<u8>)>;

/// Applies a block, for a session that imports keys. Returns the keys that are missing afterwards, mostly for lack of memory.
pub(super) fn apply(
    (index, server, session): (&'static Index, &Server, &mut Session),
    receiver: &mut Receiver,
    (block, mut scope): (&[u8], Scope<'_>),
    mut missing: Missing,
) -> Result<Missing, Failure> {
    let _rules = Rules::pin();
    let (store, now) = (receiver.store().clone(), now_us() / 1000);
    let mut keyspace = store.lock_none(0, now);
    (keyspace.forbids_eviction, keyspace.is_copying) = (receiver.forbids_eviction, true);
    // Kept until the end of the block.
    let _reads = store.tier.is_in_use().then(|| read_ahead(&mut keyspace, block, &scope));
    let (mut records, mut batch) = (Records(block), Vec::with_capacity(PREFETCHED));
    loop {
        for record in records.by_ref().take(PREFETCHED) {
            let record = record?;
            let hash = record.replaces().map(|key| store.hash(key.name));
            hash.inspect(|&hash| _ = store.prefetch(hash, PrefetchStage::Bucket));
            batch.push((record, hash));
        }
        if batch.is_empty() {
            return Ok(missing);
        }
        for hash in batch.iter().filter_map(|&(_, hash)| hash).skip(1) {
            store.prefetch(hash, PrefetchStage::Entry);
        }
        for (record, hash) in batch.drain(..) {
            let arriving = receiver.arriving();
            let key = match (&record, &arriving) {
                (Record::Portion { bytes, .. }, Some((db, name))) => {
                    receiver.assemble(bytes)?;
                    Key { db: *db, name }
                }
                (_, Some(_)) => return Err(Failure::Damaged),
                (
                    Record::String(key, ..)
                    | Record::Value(key, ..)
                    | Record::Removal(key)
                    | Record::Edit(key, _)
                    | Record::Use { key, .. },
                    _,
                ) => *key,
                (Record::Carry(key, ..), _) if matches!(scope, Scope::All) => *key,
                (Record::Carry(..), _) => return Err(Failure::Damaged),
                _ => {
                    apply_keyless(receiver, &record, &scope, now);
                    if matches!(record, Record::Flush(None))
                        && let Some(node) = server.node().filter(|it| it.replication.is_standby())
                    {
                        node.saves.note_flush();
                    }
                    continue;
                }
            };
            let hash = hash.unwrap_or_else(|| store.hash(key.name));
            if let Scope::Slots(admits) = &mut scope
                && !admits(key.db, store.slot(hash, key.name))
            {
                receiver.skip();
                continue;
            }
            if let Some(rounds) = &receiver.rounds
                && !matches!(record, Record::Use { .. })
            {
                rounds.mark_key(hash as u32);
            }
            let locked = if let Record::Carry(.., source) = &record {
                let (source, mut both) = (store.hash(source.key.name), LockSet::of_key(hash));
                receiver.rounds.iter().for_each(|rounds| rounds.mark_key(source as u32));
                both.add_key(source);
                keyspace.lock(both)
            } else {
                keyspace.lock_key(hash)
            };
            locked.map_err(|Busy| Failure::Busy)?;
            keyspace.switch_to(key.db, now, key.name, hash);
            let applied = receiver.apply(&mut keyspace, (key, &record), |keyspace, edit| {
                execute(index, &mut Context::new(server, session, keyspace), key, edit)
            })?;
            keyspace.release();
            // A short block may change many cold values.
            keyspace.await_disk(0);
            if matches!(scope, Scope::Slots(_)) {
                receiver.evicted += std::mem::take(&mut keyspace.evicted);
            }
            let lacks = |key: Key<'_>| missing.contains(&(key.db, key.name.to_vec()));
            if applied == Applied::Refused
                || matches!(&record, Record::Carry(.., source) if lacks(source.key))
            {
                receiver.skip();
                missing.insert((key.db, key.name.to_vec()));
            } else if !missing.is_empty() && record.replaces().is_some() {
                missing.remove(&(key.db, key.name.to_vec()));
            }
        }
    }
}

/// Reads the cold values that the commands of a block change. Waits for them here, without a lock, unless this is a worker.
fn read_ahead(keyspace: &mut Keyspace<'_>, block: &[u8], scope: &Scope<'_>) -> Vec<Arc<Read>> {
    let mut bytes = 0;
    let edited = Records(block).flatten().filter_map(|record| match record {
        Record::Edit(key, edit) if !edit.words.is_empty() => keyspace.read_ahead(key.db, key.name),
        Record::Carry(.., source) => keyspace.read_ahead(source.key.db, source.key.name),
        _ => None,
    });
    let reads = Vec::from_iter(edited.take_while(|read| {
        bytes += read.bytes();
        bytes <= AHEAD_BYTES_MAX
    }));
    if matches!(scope, Scope::All) {
        reads.iter().for_each(|read| _ = read.wait(Patience::CLIENT));
    }
    reads
}

fn apply_keyless(receiver: &mut Receiver, record: &Record<'_>, scope: &Scope<'_>, now: u64) {
    if matches!(record, Record::Flush(_) | Record::Swap(..)) {
        receiver.rounds.iter().for_each(|rounds| rounds.mark_all_keys());
    }
    match (record, scope) {
        (&Record::Time(time), _) => receiver.advance(time),
        (&Record::Flush(db), Scope::All) => {
            while !receiver.store().lock_none(0, now).try_flush(db) {}
        }
        (&Record::Swap(a, b), Scope::All) => {
            let store = receiver.store().clone();
            let mut keyspace = store.lock_all(0, now);
            keyspace.swap(a, b);
            let rules = store.budget.exemptions();
            let exempts = rules.is_some_and(|it| it.has_database(a) != it.has_database(b));
            receiver.may_lack_exempt |= exempts && keyspace.stats().evicted > 0;
        }
        _ => {}
    }
}

/// Executes the command of a record. Returns whether it has succeeded.
fn execute(
    index: &'static Index,
    cx: &mut Context<'_, '_>,
    key: Key<'_>,
    edit: &Edit<'_>,
) -> Result<bool, Damaged> {
    let request = ArgsBuf::build(&edit.words);
    let args = request.args();
    let found = index.lookup(args).map_err(|_| Damaged)?;
    if only_key(found.row, args) != Some(key.name) {
        return Err(Damaged);
    }
    if found.row.has(flag::DENYOOM) && make_room(cx.server, cx.keyspace, found.row, args).is_err() {
        return Ok(false);
    }
    let actor = Actor { db: key.db, is_quiet: false, writer: 0, reader: None };
    let mut unread = Output::default();
    Ok(cx.execute_as(actor, found, args, &mut Reply::new(&mut unread, Proto::Resp2)).is_ok())
}

/// Applies a journal to a whole store that no client writes to.
pub(crate) struct Replay {
    index: &'static Index,
    receiver: Receiver,
    session: Session,
}

impl Replay {
    /// Prepares to fill any store.
    pub(super) fn of(index: &'static Index, server: &Server, store: Arc<Store>) -> Self {
        let mut session = Session::new(Client::inner(0), server);
        session.begin_import();
        Replay { index, receiver: Receiver::new(store, 0), session }
    }

    /// Sets the milliseconds that are added to the sender's times.
    pub(crate) fn set_shift(&mut self, shift_ms: i64) {
        self.receiver.set_shift(shift_ms);
    }

    /// Marks the keys of further records in the open one of these rounds.
    pub(crate) fn mark_changes(&mut self, rounds: Arc<Rounds>) {
        self.receiver.rounds = Some(rounds);
    }

    /// Sets the time at which the keys of the next records count as used, if they have not been idle.
    pub(crate) fn set_time_of_use(&mut self, time: u64) {
        self.receiver.used_at = Some(time);
    }

    /// Lets the store compress values that do not fit otherwise.
    pub(crate) fn expect_compressed(&mut self) {
        self.receiver.expect_compressed();
    }

    /// Returns whether keys may have been evicted that a later record has made exempt.
    pub(crate) fn may_lack_exempt(&self) -> bool {
        self.receiver.may_lack_exempt
    }

    /// Executes a command that adds to the key in its first argument.
    pub(crate) fn execute(
        &mut self,
        server: &Server,
        db: u8,
        words: &[&[u8]],
    ) -> Result<(), Error> {
        let (store, request) = (self.receiver.store(), ArgsBuf::build(words));
        let (args, now, _rules) = (request.args(), now_us() / 1000, Rules::pin());
        let (found, hash) = (self.index.lookup(args)?, store.hash(args.at(1)));
        let mut keyspace = store.lock_none(db, now);
        keyspace.is_copying = true;
        keyspace.lock_key(hash).map_err(|Busy| Error::new("BUSY a script is running"))?;
        keyspace.switch_to(db, now, args.at(1), hash);
        make_room(server, &mut keyspace, found.row, args)?;
        let (actor, mut unread) =
            (Actor { db, is_quiet: false, writer: 0, reader: None }, Output::default());
        let mut cx = Context::new(server, &mut self.session, &mut keyspace);
        cx.execute_as(actor, found, args, &mut Reply::new(&mut unread, Proto::Resp2))
    }

    /// Applies a block. Returns the number of keys for which there was no memory.
    pub(crate) fn apply(&mut self, server: &Server, block: &[u8]) -> Result<usize, Damaged> {
        self.apply_after(server, block, Missing::new()).map(|missing| missing.len())
    }

    /// Applies a block that may replace keys which earlier blocks have left missing. Returns those that are missing now.
    pub(crate) fn apply_after(
        &mut self,
        server: &Server,
        block: &[u8],
        missing: Missing,
    ) -> Result<Missing, Damaged> {
        let context = (self.index, server, &mut self.session);
        apply(context, &mut self.receiver, (block, Scope::All), missing).map_err(|_| Damaged)
    }
}

#[cfg(test)]
mod tests;
