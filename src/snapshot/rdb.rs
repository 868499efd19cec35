//! Takes over the dump.rdb of the Redis that a node replaces.
//!
//! The keys become a final snapshot, then a mark records the dump, and only then the node serves. After a crash before
//! the snapshot, the dump is loaded again; after a later one, the snapshot has its keys.

use super::directory::{self, Draft, FINAL};
use super::save::save;
use crate::command::Replay;
use crate::command::scripting::library;
use crate::config::format_size;
use crate::dump::rdb::{Key, Reader, Record};
use crate::slot::SlotSet;
use crate::state::Server;
use crate::store::{DATABASES, Policy};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::fs::{self, File};
use std::io::{BufReader, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// Has the size and time of the dump. No dump is loaded while it exists.
const MARK: &str = "rdb.seen";
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Loads a dump into a node that has loaded its own snapshot but not consumed it, if the node is empty and has never
/// seen one. After an error, the process must end without saving.
pub(crate) fn load_dump_once(server: &Server, path: &Path) -> Result<()> {
    let (directory, file) = (directory::of(server)?, path.display());
    let about = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        about => about.with_context(|| format!("cannot read {file}"))?,
    };
    let mark = format!("{} bytes, modified at {}\n", about.len(), about.mtime());
    if directory::has(directory, MARK)? {
        if !fs::read_to_string(directory.join(MARK)).is_ok_and(|known| known == mark) {
            tracing::warn!(%file, "the dump has changed, but is loaded only once: `larder import` loads it");
        }
        return Ok(());
    }
    let store = server.store.as_ref().context("a coordinator has no keys")?;
    let keyspace = || store.lock_none(0, server.now_us() / 1000);
    let keys = || keyspace().db_stats().iter().map(|db| db.keys).sum::<u64>();
    if keys() > 0 || !server.scripts.libraries.all().is_empty() {
        tracing::warn!(%file, "the node has a snapshot, which wins over the dump: `larder import` loads that");
    } else {
        tracing::info!(%file, "loading the dump");
        store.budget.configure(store.budget.limit(), Policy::NoEviction);
        load(server, path, about.len(), store.budget.limit()).map_err(|error| {
            anyhow!(
                "cannot load {file}: {error:#}. The file is kept: move it away to start without it; `larder import` \
                 can skip what is unsupported"
            )
        })?;
        save(server, FINAL, SlotSet::all(), &[], &|| Ok(()))?;
        server.config.apply_to(store);
        server.saves.note_load(keys(), server.change_count(&keyspace()));
        tracing::info!(%file, keys = keys(), "dump loaded; it is neither read again nor updated");
    }
    let write = || {
        let mut draft = Draft::create(directory, MARK)?;
        draft.file.write_all(mark.as_bytes())?;
        draft.commit()
    };
    write().with_context(|| format!("cannot write {}", directory.join(MARK).display()))
}

fn load(server: &Server, path: &Path, bytes: u64, maxmemory: u64) -> Result<()> {
    let mut reader = Reader::new(BufReader::with_capacity(256 << 10, File::open(path)?))?;
    let (mut replay, mut logged) = (Replay::new(server), Instant::now());
    while let Some(record) = reader.next()? {
        crate::stats::progress::note("loading the dump");
        let percent = reader.position() * 100 / bytes.max(1);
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
            tracing::info!(percent, "loading the dump");
        }
    }
    Ok(())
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
