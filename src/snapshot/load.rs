//! Loads a snapshot, whole or not at all.

use super::directory::keep_unloaded;
use super::format::{Frame, Reader, Summary, damaged};
use crate::command::Replay;
use crate::command::scripting::library;
use crate::config::format_size;
use crate::state::Server;
use anyhow::{Context, Result, anyhow, ensure};
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::time::{Duration, Instant};

const BUFFER_BYTES: usize = 256 << 10;
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

fn failed(path: &Path) -> String {
    format!("cannot load {}", path.display())
}

fn open(path: &Path) -> Result<(Reader<BufReader<File>>, Summary)> {
    let open = || Reader::open(BufReader::with_capacity(BUFFER_BYTES, File::open(path)?));
    open().with_context(|| failed(path))
}

pub(super) fn inspect(path: &Path) -> Result<Summary> {
    Ok(open(path)?.1)
}

/// Loads a file, with progress in the log.
pub(super) fn logged(server: &Server, path: &Path) -> Result<Summary> {
    let mut logged = Instant::now();
    load(server, path, &mut |done, total| {
        if logged.elapsed() >= PROGRESS_EVERY {
            logged = Instant::now();
            tracing::info!(percent = done * 100 / total, "loading the snapshot");
        }
    })
}

/// Loads a file into an empty node that does not serve. `progress` gets the bytes so far, and in all.
pub(crate) fn load(
    server: &Server,
    path: &Path,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Summary> {
    let store = server.store.as_ref().context("a coordinator has no keys")?;
    let ((reader, summary), began) = (open(path)?, Instant::now());
    let (file, now) = (path.display(), || server.now_us() / 1000);
    let age_s = now().saturating_sub(summary.unix_ms) / 1000;
    tracing::info!(%file, keys = summary.keys, age_s, "loading the snapshot");
    let limit = store.budget.limit();
    // What a full node held must load under the same limit, even if it takes a few bytes more this time.
    if summary.used_memory <= limit || (1..=limit).contains(&summary.maxmemory) {
        store.budget.configure(0, store.budget.policy());
    }
    let needed = format_size(summary.used_memory.div_ceil(1 << 20).saturating_mul(1 << 20));
    let no_room = format!("it needs a --maxmemory of about {needed}, not {}", format_size(limit));
    let replayed = replay(server, reader, &no_room, progress);
    server.config.apply_to(store);
    let mut keyspace = store.lock_none(0, now());
    if let Err(error) = replayed {
        keyspace.try_flush(None);
        return Err(error.context(failed(path)));
    }
    let keys: u64 = keyspace.db_stats().iter().map(|db| db.keys).sum();
    server.saves.note_load(keys, server.change_count(&keyspace));
    let evicted = keyspace.stats().evicted;
    if evicted > 0 {
        tracing::warn!(%file, evicted, "keys of the snapshot were evicted: {no_room}");
        match keep_unloaded(path) {
            Ok(kept) => tracing::warn!(file = %kept.display(), "the whole snapshot is kept"),
            Err(error) => {
                tracing::warn!(%error, "cannot keep the whole snapshot: the next one replaces it")
            }
        }
    }
    tracing::info!(%file, keys, ms = began.elapsed().as_millis() as u64, "snapshot loaded");
    Ok(summary)
}

fn replay(
    server: &Server,
    mut reader: Reader<BufReader<File>>,
    no_room: &str,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<()> {
    let (mut replay, mut libraries) = (Replay::new(server), Vec::new());
    loop {
        let offset = reader.offset;
        match reader.next()? {
            Some(Frame::Records(block)) => {
                let refused = replay.apply(server, block).map_err(|_| anyhow!(damaged(offset)))?;
                ensure!(refused == 0, "{no_room}");
            }
            Some(Frame::Library(notice)) => {
                let loaded = notice.code.as_ref().map(|code| library(server, code)).transpose();
                let loaded = loaded
                    .map_err(|error| anyhow!("its library {}: {}", notice.name, error.text()))?;
                libraries.push((notice, loaded));
            }
            None => break,
        }
        crate::stats::progress::note("loading the snapshot");
        progress(reader.offset, reader.end);
    }
    for (notice, library) in libraries {
        server.scripts.libraries.follow(&notice, library);
    }
    Ok(())
}
