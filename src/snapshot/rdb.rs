//! Takes over the dump.rdb, or the append-only files, of the Redis that a node replaces.
//!
//! The keys become a final snapshot, then a mark records the dump, and only then the node serves. After a crash before
//! the snapshot, the dump is loaded again; after a later one, the snapshot has its keys.

use super::directory::{self, Draft, FINAL};
use super::save::{Content, save};
use crate::command::Replay;
use crate::command::scripting::library;
use crate::config::format_size;
use crate::dump::aof::RedisFiles;
use crate::dump::rdb::{Key, Reader, Record};
use crate::slot::SlotSet;
use crate::state::Server;
use crate::store::{DATABASES, Policy};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::fs::{self, File};
use std::io::{BufReader, ErrorKind, Write};
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Has the size and time of the dump. No dump is loaded while it exists.
const MARK: &str = "rdb.seen";
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Takes a record. The reader is this many percent through.
pub(crate) type Take<'a> = &'a mut dyn FnMut(Record, u64) -> Result<()>;

/// Loads a dump into a node that has loaded its own snapshot but not consumed it, if the node is empty and has never
/// seen one. `read_appended` gives the keys of append-only files. After an error, the process must end without saving.
pub(crate) fn load_redis_files_once(
    server: &Server,
    files: &RedisFiles,
    read_appended: fn(&Path, Take<'_>) -> Result<()>,
) -> Result<()> {
    let (directory, file) = (directory::of(server)?, files.path().display());
    let (read, kind): (fn(&Path, Take<'_>) -> Result<()>, _) = match files {
        RedisFiles::Dump(_) => (read_dump, "dump"),
        RedisFiles::Appended(_) => (read_appended, "append-only file"),
    };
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
    let store = server.store.as_ref().context("a coordinator has no keys")?;
    let keyspace = || store.lock_none(0, server.now_us() / 1000);
    let keys = || keyspace().db_stats().iter().map(|db| db.keys).sum::<u64>();
    if keys() > 0 || !server.scripts.libraries.all().is_empty() {
        tracing::warn!(%file, "the node has a snapshot, which wins over the {kind}: `larder import` loads that");
    } else {
        tracing::info!(%file, "loading the {kind}");
        store.budget.configure(store.budget.limit(), Policy::NoEviction);
        load(server, |take| read(files.path(), take), store.budget.limit()).map_err(|error| {
            anyhow!(
                "cannot load {file}: {error:#}. The file is kept: move it away to start without it; `larder import` \
                 can skip what is unsupported"
            )
        })?;
        save(server, FINAL, Content::Slots(&SlotSet::all(), &[]), &|| Ok(()))?;
        server.config.apply_to(store);
        server.saves.note_load(keys(), server.change_count(&keyspace()));
        tracing::info!(%file, keys = keys(), "{kind} loaded; it is neither read again nor updated");
    }
    let write = || {
        let mut draft = Draft::create(directory, MARK)?;
        draft.file.write_all(mark.as_bytes())?;
        draft.commit()
    };
    write().with_context(|| format!("cannot write {}", directory.join(MARK).display()))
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

fn load(server: &Server, read: impl FnOnce(Take<'_>) -> Result<()>, maxmemory: u64) -> Result<()> {
    let (mut replay, mut logged) = (Replay::new(server), Instant::now());
    read(&mut |record, percent| {
        crate::stats::progress::note("loading the keys of Redis");
        match record {
            Record::Key(key) => {
                let name = key.name[..key.name.len().min(200)].escape_ascii();
                let fits = restore(server, &mut replay, &key)
                    .with_context(|| format!("key \"{name}\""))?;
                ensure!(
                    fits,
                    "maxmemory {} is full at {percent} % of it: raise that",
                    format_size(maxmemory)
                );
            }
            Record::Library(code) => library(server, &code)
                .and_then(|library| server.scripts.libraries.add(vec![library], true, false))
                .map_err(|error| anyhow!("a library of functions: {}", error.text()))?,
            Record::Module(name) => bail!("it has data of the module {name}"),
            Record::Time(_) | Record::Selected(_) | Record::Preamble { .. } => {}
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
    if (1..=server.now_us() / 1000).contains(&key.expires_at) {
        return Ok(true);
    }
    ensure!(key.db < DATABASES as u64, "Larder has no database {}", key.db);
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
        Err(error) if error.text().starts_with("OOM") => Ok(false),
        Err(error) => bail!("{}", error.text()),
    }
}
