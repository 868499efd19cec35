//! Loads a snapshot or a log, whole or not at all.

use super::directory::{is_log, keep_unloaded};
use super::format::{Frame, Mark, Reader, Rounds, Summary, damaged};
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

/// What a file has said of itself.
pub(crate) struct Loaded {
    pub(crate) summary: Summary,
    /// Set if it is a log, and the node has all its keys.
    pub(super) rounds: Option<Rounds>,
}

fn open(path: &Path) -> Result<(Reader<BufReader<File>>, Loaded)> {
    let open = || {
        let input = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
        if !is_log(path) {
            let (reader, summary) = Reader::open(input)?;
            return anyhow::Ok((reader, Loaded { summary, rounds: None }));
        }
        let (reader, rounds) =
            Reader::open_log(input, || crate::stats::progress::note("checking the log"))?;
        let bytes = path.metadata()?.len().saturating_sub(rounds.bytes);
        if bytes > 0 {
            tracing::warn!(
                bytes,
                "the end of the log was not synced, and is incomplete: it is left out"
            );
        }
        let Mark { unix_ms, used_memory, maxmemory, .. } = rounds.last;
        let summary = Summary { unix_ms, used_memory, maxmemory, ..Summary::default() };
        Ok((reader, Loaded { summary, rounds: Some(rounds) }))
    };
    open().with_context(|| failed(path))
}

/// Returns what messages call a file.
fn kind_of(path: &Path) -> &'static str {
    if is_log(path) { "log" } else { "snapshot" }
}

pub(super) fn inspect(path: &Path) -> Result<Summary> {
    Ok(open(path)?.1.summary)
}

/// Loads a file, with progress in the log.
pub(super) fn logged(server: &Server, path: &Path) -> Result<Loaded> {
    let mut logged = Instant::now();
    load(server, path, &mut |done, total| {
        if logged.elapsed() >= PROGRESS_EVERY {
            logged = Instant::now();
            tracing::info!(percent = done * 100 / total, "loading the {}", kind_of(path));
        }
    })
}

/// Loads a file into an empty node that does not serve. `progress` gets the bytes so far, and in all.
pub(crate) fn load(
    server: &Server,
    path: &Path,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Loaded> {
    let store = server.store.as_ref().context("a coordinator has no keys")?;
    let (began, (reader, Loaded { summary, rounds })) = (Instant::now(), open(path)?);
    let (file, kind, now) = (path.display(), kind_of(path), || server.now_us() / 1000);
    let age_s = now().saturating_sub(summary.unix_ms) / 1000;
    tracing::info!(%file, keys = rounds.is_none().then_some(summary.keys), age_s, "loading the {kind}");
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
        tracing::warn!(%file, evicted, "keys of the {kind} were evicted: {no_room}");
        match keep_unloaded(path) {
            Ok(kept) => tracing::warn!(file = %kept.display(), "the whole {kind} is kept"),
            Err(error) => {
                tracing::warn!(%error, "cannot keep the whole {kind}: the next one replaces it")
            }
        }
    }
    tracing::info!(%file, keys, ms = began.elapsed().as_millis() as u64, "{kind} loaded");
    Ok(Loaded { summary, rounds: rounds.filter(|_| evicted == 0) })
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
            Some(Frame::Mark) => {}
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
