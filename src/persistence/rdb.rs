//! Takes over the dump.rdb, or the append-only files, of the Redis that a node replaces.
//!
//! The keys become a final snapshot, then a mark records the dump, and only then the node serves. After a crash before
//! the snapshot, the dump is loaded again; after a later one, the snapshot has its keys.
//!
//! The node of `larder server` runs meanwhile, and its log or a stop may save a part. So a mark says first that it is loading.

use super::directory::{self, FINAL, LATEST};
use super::dump_mark::{LOADING, MARK, is_interrupted, write_mark};
use super::manual;
use super::save::{Content, save};
use crate::command::Replay;
use crate::command::scripting::library;
use crate::config::{Setting, format_size};
use crate::disk::Patience;
use crate::dump::aof::RedisFiles;
use crate::dump::rdb::{BLESSED, Key, Reader, Record};
use crate::filesystem::uncache_path;
use crate::resp::ErrorCode;
use crate::search;
use crate::slot::SlotSet;
use crate::state::{NodeHandle, Server};
use crate::stats::unix_us;
use crate::store::{DATABASES_MAX, Policy, Store};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::fs::{self, File};
use std::io::{BufReader, ErrorKind};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, UNIX_EPOCH};

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Takes a record. The reader is this many percent through.
pub(crate) type Take<'a> = &'a mut dyn FnMut(Record, u64) -> Result<()>;

/// Makes the keys of a node durable.
fn keep(node: &NodeHandle) -> Result<()> {
    if node.server.member().is_none() {
        return save(node, FINAL, Content::Slots(&SlotSet::all()), &|| Ok(())).map(drop);
    }
    let has_log = node.log.outflow().is_some();
    let is_synced = has_log && tokio::runtime::Handle::current().block_on(node.log.sync());
    if is_synced { Ok(()) } else { save(node, LATEST, Content::WithNotes, &|| Ok(())).map(drop) }
}

/// Loads a dump into a node that has loaded its own snapshot but not consumed it, if the node is empty and has never
/// seen one. `read_appended` gives the keys of append-only files. After an error, the process must end without saving.
pub(crate) fn load_redis_files_once(
    node: &NodeHandle,
    files: &RedisFiles,
    read_appended: fn(&Path, &Store, Take<'_>) -> Result<()>,
) -> Result<()> {
    let Some(directory) = node.saves.directory() else {
        // No later snapshot takes the place of the file, so every start loads it. A SAVE meanwhile would lose keys.
        node.saves.is_suspended.store(true, Relaxed);
        manual::load(node, files.path())?;
        node.saves.is_suspended.store(false, Relaxed);
        return Ok(());
    };
    let file = files.path().display();
    let kind = match files {
        RedisFiles::Dump(_) => "dump",
        RedisFiles::Appended(_) => "append-only file",
        RedisFiles::Manual(_) => "file of SAVE",
    };
    let store = &node.store;
    let keyspace = || store.lock_none(0, node.server.now_us() / 1000);
    if is_interrupted(directory) {
        while !keyspace().try_flush(None) {}
        node.server.scripts.libraries.flush();
        keep(node)?;
        directory::remove(directory, MARK)?;
    }
    let (bytes, modified) = match files.size_and_time() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        about => about.with_context(|| format!("cannot read {file}"))?,
    };
    let modified = modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mark = format!("{bytes} bytes, modified at {modified}\n");
    if directory::has(directory, MARK)? {
        if !fs::read_to_string(directory.join(MARK)).is_ok_and(|known| known == mark) {
            tracing::warn!(%file, "the {kind} has changed, but is loaded only once: `larder import` loads it");
        }
        return Ok(());
    }
    let keys = || keyspace().databases().iter().map(|db| db.keys).sum::<u64>();
    if keys() > 0 || !node.server.scripts.libraries.all().is_empty() {
        tracing::warn!(%file, "the node has a snapshot, which wins over the {kind}: `larder import` loads that");
    } else {
        tracing::info!(%file, "loading the {kind}");
        if node.server.member().is_some() {
            write_mark(directory, LOADING)?;
        }
        store.budget.configure(store.budget.limit(), Policy::NoEviction);
        let load_by = |read: &dyn Fn(&Path, Take<'_>) -> Result<()>| {
            load(node, |take| read(files.path(), take)).map_err(|error| {
                anyhow!(
                    "cannot load {file}: {error:#}. The file is kept: move it away to start without it; `larder import` \
                     can skip what is unsupported"
                )
            })
        };
        match files {
            RedisFiles::Dump(_) => load_by(&read_dump),
            RedisFiles::Appended(_) => load_by(&|path, take| read_appended(path, store, take)),
            RedisFiles::Manual(path) => manual::load(node, path),
        }?;
        uncache_path(files.path());
        keep(node)?;
        node.server.config.apply_to(store);
        node.saves.note_load(keys(), node.server.change_count(&keyspace()));
        tracing::info!(%file, keys = keys(), "{kind} loaded; it is not read again");
    }
    write_mark(directory, &mark)
}

fn read_dump(path: &Path, take: Take<'_>) -> Result<()> {
    let file = File::open(path)?;
    let bytes = file.metadata()?.len();
    let mut reader = Reader::new(BufReader::with_capacity(256 << 10, file))?;
    while let Some(record) = reader.next()? {
        take(record, reader.position() * 100 / bytes.max(1))?;
    }
    Ok(())
}

fn load(node: &NodeHandle, read: impl FnOnce(Take<'_>) -> Result<()>) -> Result<()> {
    let maxmemory = node.store.budget.limit();
    let (mut replay, mut logged) = (Replay::new(node), Instant::now());
    read(&mut |record, percent| {
        crate::stats::progress::note("loading the keys of Redis");
        ensure!(
            !node.saves.is_suspended.load(Relaxed) || node.server.member().is_none(),
            "the server is stopping"
        );
        match record {
            Record::Key(key) => {
                node.store
                    .await_room(key.payload.as_ref().map_or(0, |it| it.len()), Patience::WALK);
                // Unlike a write, this waits for a dictionary.
                if maxmemory > 0 {
                    let (bytes, now) = (maxmemory - maxmemory / 64, node.server.now_us() / 1000);
                    node.store.compress_to(
                        bytes,
                        true,
                        now,
                        crate::stats::progress::note_compressing,
                    );
                }
                let name = key.name[..key.name.len().min(200)].escape_ascii();
                let fits = restore(&node.server, &mut replay, &key)
                    .with_context(|| format!("key \"{name}\""))?;
                ensure!(
                    fits,
                    "maxmemory {} is full after {percent} % of the file: raise maxmemory{}",
                    format_size(maxmemory),
                    if node.store.tier.is_on() { " or maxdisk" } else { "" }
                );
            }
            Record::Library(code) => library(&node.server, &code)
                .and_then(|library| node.server.scripts.libraries.add(vec![library], true, false))
                .map_err(|error| anyhow!("a library of functions: {}", error.text()))?,
            Record::Module(name) if search::RDB_MODULES.contains(&name.as_str()) => {
                tracing::warn!("{}", search::NOT_IN_FILES)
            }
            Record::SearchIndex(command) => tracing::warn!(
                command = ?String::from_utf8_lossy(&command),
                "a start creates no search index of the file: run this command, or use `larder import`"
            ),
            Record::Blessed => tracing::warn!("{BLESSED}"),
            Record::Module(name) => bail!("it has data of the module {name}"),
            Record::Time(_) | Record::Selected(_) | Record::Origin(_) | Record::Preamble { .. } => {
            }
        }
        if logged.elapsed() >= PROGRESS_EVERY {
            logged = Instant::now();
            tracing::info!(percent, "loading the keys of Redis");
        }
        Ok(())
    })
}

/// Stores a key, unless it has expired. Returns false if there is no room.
fn restore(server: &Server, replay: &mut Replay, key: &Key) -> Result<bool> {
    if (1..=unix_us() / 1000).contains(&key.expires_at) {
        return Ok(true);
    }
    let count = server.config.number_of(Setting::Databases);
    ensure!(
        key.db < count,
        "there is no database {}: `databases` is {count}, and may be {DATABASES_MAX} at most",
        key.db
    );
    let payload = key.payload.as_ref().map_err(|what| anyhow!("Larder does not support {what}"))?;
    ensure!(key.name.len() + payload.len() < 4_000_000_000, "it has 4 GB or more");
    let [deadline, idle] =
        [key.expires_at, key.idle_s.unwrap_or(0)].map(|number| number.to_string());
    let words: [&[u8]; 7] = [
        b"RESTORE",
        &key.name,
        deadline.as_bytes(),
        payload,
        b"ABSTTL",
        b"IDLETIME",
        idle.as_bytes(),
    ];
    match replay.execute(server, key.db as u8, &words) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorCode::Oom => Ok(false),
        Err(error) => bail!("{}", error.text()),
    }
}
