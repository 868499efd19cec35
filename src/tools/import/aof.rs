//! Append-only files as the source. Their keys are known only at the end, so their commands run on a store of the
//! importer first. A damaged file therefore changes nothing, and its FLUSHALL cannot remove keys of the target.

use super::documents;
use super::indexes::Change;
use super::input::{Input, open};
use super::propagated::{self, number};
use super::scratch::Scratch;
use super::sink::{Node, Sink};
use super::skipped::name_key;
use crate::command::{Across, Found, Group, renames};
use crate::config::{format_size, read_text};
use crate::disk::{Directory, Patience};
use crate::dump::aof::{Truncated, is_manifest, listed, read_commands};
use crate::dump::rdb::{Key, Origin, Reader, Record};
use crate::persistence::Take;
use crate::resp::renames::RENAMES;
use crate::resp::{Args, ArgsBuf};
use crate::stats::progress::note_compressing;
use crate::store::{DATABASES_MAX, Policy, SHARDS, Store, TierSettings};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

/// The time of most commands. Nothing may expire while the files are read: a later command may extend its TTL.
const DAWN: u64 = 1;
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// Returns the manifests in a directory.
pub(super) fn manifests(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    // Redis writes the next one under a temporary name, and macOS puts hidden twins into archives.
    let is_stray = |name: &str| name.starts_with("temp-") || name.starts_with("._");
    let entries = entries.filter(|entry| !is_stray(&entry.file_name().to_string_lossy()));
    entries.map(|entry| entry.path()).filter(|path| is_manifest(path)).collect()
}

/// Returns the paths of the files that a manifest lists.
fn files(manifest: &Path) -> Result<Vec<PathBuf>> {
    let read = || {
        ensure!(manifest.metadata()?.len() <= MANIFEST_BYTES_MAX, "it is larger than 1 MB");
        listed(&read_text(&manifest.to_string_lossy())?)
    };
    let names = read().with_context(|| format!("cannot read {}", manifest.display()))?;
    Ok(names.iter().map(|name| manifest.with_file_name(name)).collect())
}

/// Returns whether a file is one of several, by a manifest beside it or by its name: `appendonly.aof.1.base.rdb`.
pub(super) fn is_part(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    let is_named = matches!(
        name.to_string_lossy().split('.').collect::<Vec<_>>()[..],
        [_, .., sequence, "base" | "incr", "rdb" | "aof"] if sequence.parse::<u64>().is_ok()
    );
    let beside = manifests(&path.with_file_name("."));
    let mut listed = beside.iter().flat_map(|manifest| files(manifest).unwrap_or_default());
    is_named || listed.any(|file| file.file_name() == Some(name))
}

pub(super) fn refuse_part(name: &str) -> Result<()> {
    bail!(
        "{name} is one of several append-only files, and has only some of the writes: give their directory \
         (appendonlydir), with its manifest"
    )
}

/// Gives a node that is starting the keys of a manifest's files, or of a single one.
pub(crate) fn read_appended(path: &Path, store: &Store, take: Take<'_>) -> Result<()> {
    let node = &mut Node { store, take, percent: 0 };
    if is_manifest(path) { load_listed(path, node) } else { load_single(open(path)?, node) }
}

/// Loads the files of a manifest.
pub(super) fn load_listed(manifest: &Path, sink: &mut dyn Sink) -> Result<()> {
    // All are opened first, since a rewrite removes them.
    let inputs = files(manifest)?.iter().map(|path| open(path)).collect::<Result<Vec<_>>>()?;
    let mut state = State::new(inputs.iter().map(|input| input.bytes).sum());
    let count = inputs.len();
    for (input, number) in inputs.into_iter().zip(1..) {
        state.read(input, number == count, sink)?;
    }
    state.send(sink)
}

/// Loads a file that has all writes.
pub(super) fn load_single(input: Input, sink: &mut dyn Sink) -> Result<()> {
    let (mut state, name) = (State::new(input.bytes), input.name.clone());
    state.read(input, true, sink)?;
    if state.is_bare_base {
        return refuse_part(&name);
    }
    state.send(sink)
}

/// The result of the commands so far.
struct State {
    scratch: Scratch,
    /// The keys that Larder cannot hold, by database, each with the reason. They are not in the store.
    missing: BTreeMap<u64, BTreeMap<Vec<u8>, String>>,
    /// The bytes of the earlier files, and of all.
    done: u64,
    total: Option<u64>,
    /// No command has followed a base.
    is_bare_base: bool,
    has_indexes: bool,
    origin: Origin,
}

impl State {
    fn new(total: Option<u64>) -> Self {
        let (scratch, missing, origin) = Default::default();
        State { scratch, missing, done: 0, total, is_bare_base: false, has_indexes: false, origin }
    }

    fn read(&mut self, mut input: Input, is_last: bool, sink: &mut dyn Sink) -> Result<()> {
        let mut read = || {
            let (mut start, mut db) = (0, 0);
            if input.has_rdb() {
                let mut reader = Reader::new(&mut input.reader)?;
                while let Some(record) = reader.next()? {
                    sink.show_read(self.done + reader.position(), self.total)?;
                    self.add(record, sink)?;
                    self.make_room(sink)?;
                }
                start = reader.position();
            }
            read_commands(&mut input.reader, start, |args, position| {
                sink.show_read(self.done + position, self.total)?;
                self.is_bare_base = false;
                // Redis records a renamed command under its new name.
                let translated = renames::translate(RENAMES.get(), args).ok().flatten();
                let args = translated.as_ref().map_or(args, ArgsBuf::args);
                if propagated::is_write(&mut db, args)? {
                    self.apply(db, args)?;
                }
                self.make_room(sink)
            })
        };
        if let Err(error) = read() {
            // A crash cuts off only the last file. In an earlier one, writes would be missing in the middle.
            match error.downcast_ref::<Truncated>().filter(|_| is_last && sink.accepts_truncated())
            {
                Some(Truncated { position }) => tracing::warn!(
                    file = input.name,
                    position,
                    "the last command or transaction is incomplete, and is left out (aof-load-truncated)"
                ),
                None => return Err(error.context(format!("cannot read {}", input.name))),
            }
            self.is_bare_base = false;
        }
        self.done += input.bytes.unwrap_or(0);
        Ok(())
    }

    /// Keeps the scratch store near the `maxmemory` of a starting node, or fails. The node's own limit applies only after all
    /// commands have run, when the system may long have killed the process.
    fn make_room(&self, sink: &dyn Sink) -> Result<()> {
        let Some(node) = sink.store() else { return Ok(()) };
        let (store, limit) = (&self.scratch.store, node.budget.limit());
        if let Some(directory) = node.tier.directory().filter(|_| node.tier.is_on()) {
            if store.tier.directory().is_none() {
                // Nothing is evicted from this store, so none of its values need stay in memory.
                let settings = TierSettings { policy: Policy::AllkeysLru, ..node.tier.settings() };
                store.tier.configure(settings, &store.budget);
                store.budget.begin_receiving();
                store.allow_disk(
                    Directory::at(directory.join("import")),
                    crate::dump::ON_DISK,
                    || DAWN,
                );
            }
            store.await_room(0, Patience::WALK);
        }
        let excess = || (store.budget.used() as u64).saturating_sub(limit);
        if limit > 0 && excess() > limit / 8 {
            store.compression.configure(node.compression.is_on());
            // With another time than its thread's, each would retrain the dictionaries of the other for ever.
            store.compress_to(limit, true, crate::stats::now_us() / 1000, note_compressing);
            ensure!(
                excess() <= limit / 16,
                "maxmemory {} is full: raise maxmemory",
                format_size(limit)
            );
        }
        Ok(())
    }

    /// Takes a record of the RDB file at the beginning.
    fn add(&mut self, record: Record, sink: &mut dyn Sink) -> Result<()> {
        self.scratch.now = DAWN;
        match record {
            Record::Key(Key { db, name, .. }) if db >= DATABASES_MAX as u64 => {
                self.leave_out(db, &name, "a database above 63");
            }
            Record::Key(Key { db, name, payload: Err(what), .. }) => {
                self.leave_out(db, &name, what)
            }
            Record::Key(Key { db, name, expires_at, payload: Ok(payload), .. }) => {
                ensure!(
                    name.len() + payload.len() < 4_000_000_000,
                    "{} has 4 GB or more",
                    name_key(db, &name)
                );
                let deadline = expires_at.to_string();
                self.scratch
                    .call(db, &[b"RESTORE", &name, deadline.as_bytes(), &payload, b"ABSTTL"])
                    .with_context(|| name_key(db, &name))?;
            }
            Record::Library(code) => _ = self.scratch.call(0, &[b"FUNCTION", b"LOAD", &code])?,
            Record::Preamble { is_base } => self.is_bare_base = is_base,
            Record::Origin(origin) => self.origin = origin,
            other => sink.add(other)?,
        }
        Ok(())
    }

    fn apply(&mut self, db: u64, args: Args<'_>) -> Result<()> {
        let ordinary = propagated::ordinary(args);
        let args = ordinary.as_ref().map_or(args, ArgsBuf::args);
        let name = || propagated::name(args);
        ensure!(
            !args.is(0, "EVAL") && !args.is(0, "EVALSHA"),
            "it has a script instead of its writes: run BGREWRITEAOF"
        );
        if let Some(change) = Change::of(args) {
            ensure!(
                change != Change::DropWithKeys,
                "it has FT.DROPINDEX instead of the deleted keys: run BGREWRITEAOF"
            );
            self.has_indexes = true;
            return Ok(());
        }
        let Some(found) = propagated::find(args) else {
            let key = args.get(1).with_context(|| format!("Larder does not support {}", name()))?;
            self.leave_out(db, key, &format!("a write by {}", name()));
            return Ok(());
        };
        let Some(key) = found.row.keys.first(args) else { return self.apply_to_all(db, args) };
        let written = || found.row.written_keys(args);
        let to = propagated::destination(found, args).unwrap_or(db);
        if let Some(missing) = self.missing.get_mut(&db).filter(|_| replaces_keys(found, args)) {
            written().for_each(|key| _ = missing.remove(key));
        }
        let mut keys = found.row.keys.positions(args).map(|at| args.at(at));
        let why = match keys.find_map(|key| self.missing.get(&db)?.get(key)) {
            _ if matches!(found.across, Across::Delete) && db >= DATABASES_MAX as u64 => {
                return Ok(());
            }
            _ if db.max(to) >= DATABASES_MAX as u64 => "a database above 63".to_owned(),
            Some(why) => why.clone(),
            None => {
                self.scratch.now = self.time_of(db, found, args, key);
                match documents::repeat(&mut self.scratch, self.origin, db, found, args) {
                    Ok(()) => return Ok(()),
                    Err(error) if propagated::is_harmless(&error.to_string()) => return Ok(()),
                    // A source records only what has succeeded, so Larder lacks an option, or has other rules.
                    Err(error) => format!("a write by {} that it cannot repeat ({error})", name()),
                }
            }
        };
        written().for_each(|key| self.leave_out(to, key, &why));
        if matches!(found.full_name, "move" | "rename" | "renamenx") {
            self.remove(db, key);
        }
        Ok(())
    }

    fn apply_to_all(&mut self, db: u64, args: Args<'_>) -> Result<()> {
        let mut selected = 0;
        if args.is(0, "FLUSHALL") {
            self.missing.clear();
        } else if args.is(0, "FLUSHDB") {
            self.missing.remove(&db);
            selected = db;
        } else if let (true, Some(a), Some(b)) =
            (args.is(0, "SWAPDB"), number(args, 1), number(args, 2))
        {
            let swapped = [(b, self.missing.remove(&a)), (a, self.missing.remove(&b))];
            self.missing.extend(swapped.into_iter().filter_map(|(db, keys)| Some((db, keys?))));
        }
        if selected < DATABASES_MAX as u64 {
            self.scratch.now = DAWN;
            let applied = self.scratch.call(selected, &args.from(0).collect::<Vec<_>>());
            applied.with_context(|| format!("cannot apply {}", propagated::name(args)))?;
            // Nothing else frees the flushed keys of a scratch store.
            let mut keyspace = self.scratch.store.lock_none(0, DAWN);
            (0..SHARDS).for_each(|shard| while keyspace.sweep_dead(shard) {});
        }
        Ok(())
    }

    /// Returns the time at which a command runs.
    fn time_of(&self, db: u64, found: Found, args: Args<'_>, key: &[u8]) -> u64 {
        let now = || self.scratch.server.now_us() / 1000;
        if has_relative_ttl(found, args) {
            return now();
        }
        if found.row.group != Group::Stream {
            return DAWN;
        }
        // XCLAIM takes no time of delivery that is in the future.
        now().min(self.scratch.store.last_live_ms(db as u8, key))
    }

    fn remove(&mut self, db: u64, key: &[u8]) {
        self.missing.get_mut(&db).and_then(|missing| missing.remove(key));
        if db < DATABASES_MAX as u64 {
            self.scratch.store.lock_keys(db as u8, DAWN, std::iter::once(key)).remove(key);
        }
    }

    fn leave_out(&mut self, db: u64, key: &[u8], why: &str) {
        let earlier = self.missing.get_mut(&db).and_then(|missing| missing.remove(key));
        self.remove(db, key);
        self.missing
            .entry(db)
            .or_default()
            .insert(key.to_vec(), earlier.unwrap_or_else(|| why.to_owned()));
    }

    fn send(self, sink: &mut dyn Sink) -> Result<()> {
        if self.has_indexes {
            sink.add(Record::Module(crate::search::RDB_MODULES[0].to_owned()))?;
        }
        for (&db, keys) in &self.missing {
            keys.iter().try_for_each(|(key, why)| sink.skip(db, key, why))?;
        }
        // An unreadable value would be a key that is silently missing.
        let has_lost = |it: &Scratch| it.store.tier.counters.unreadable.load(Relaxed) > 0;
        self.scratch.send(sink, false)?;
        ensure!(!has_lost(&self.scratch), "cannot read a value from the files of maxdisk");
        Ok(())
    }
}

/// Returns whether the result of a write does not depend on what its keys had.
fn replaces_keys(found: Found, args: Args<'_>) -> bool {
    match found.full_name {
        "del" | "unlink" | "mset" | "restore" => true,
        "json.del" | "json.forget" => matches!(args.get(2), None | Some(b"$" | b".")),
        "set" => args.len() == 3 || args.len() == 5 && args.is(3, "PXAT"),
        _ => false,
    }
}

/// Returns whether a TTL counts from now. Servers before 6.2 record some that way, as do people who write such files.
fn has_relative_ttl(found: Found, args: Args<'_>) -> bool {
    // Options may stand before or after the fields of a hash, which may be named like options.
    let fields = (2..args.len()).find(|&at| args.is(at, "FIELDS")).map_or(0..0, |at| {
        let step = if found.full_name == "hsetex" { 2 } else { 1 };
        let len = number(args, at + 1).unwrap_or(0).min(args.len() as u64) as usize;
        at..at + 2 + len * step
    });
    let is_field = |at: &usize| found.row.group == Group::Hash && fields.contains(at);
    let options = |from: u64| (from as usize..args.len()).filter(|at| !is_field(at));
    let has_duration = |from| options(from).any(|at| args.is(at, "EX") || args.is(at, "PX"));
    match found.full_name {
        "setex" | "psetex" | "expire" | "pexpire" | "hexpire" | "hpexpire" => true,
        "set" => has_duration(3),
        "getex" | "hgetex" | "hsetex" | "increx" => has_duration(2),
        "msetex" => number(args, 1)
            .is_some_and(|keys| has_duration(keys.saturating_add(1).saturating_mul(2))),
        "restore" => args.at(2) != b"0" && !options(4).any(|at| args.is(at, "ABSTTL")),
        _ => false,
    }
}
