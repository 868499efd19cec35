//! Loads a snapshot or a log, whole or not at all.

use super::directory::{self, is_log};
use super::format::{Frame, Reader, Summary, damaged};
use super::inspect::{BUFFER_BYTES, Inspected, Prefix, failed, input};
use super::kept;
use crate::command::Replay;
use crate::command::scripting::library;
use crate::config::{Setting, format_size};
use crate::disk::Patience;
use crate::filesystem::uncache_path;
use crate::journal::{Record, Records, STALE_MS};
use crate::script::Notice;
use crate::state::NodeHandle;
use crate::stats::clock::notice_steps;
use crate::stats::process::usable_memory;
use crate::stats::unix_us;
use crate::store::SHARDS;
use anyhow::{Context, Result, anyhow, ensure};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::time::{Duration, Instant};

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Memory is checked after so many bytes of records.
const STEP_BYTES: usize = 64 << 10;

/// Returns what messages call a file.
fn kind_of(path: &Path) -> &'static str {
    if is_log(path) { "append-only file" } else { "snapshot" }
}

/// Loads a file, with progress in the log.
pub(crate) fn logged(node: &NodeHandle, file: Inspected) -> Result<Inspected> {
    let (mut logged, kind) = (Instant::now(), kind_of(&file.path));
    load(node, file, &mut |done, total| {
        if logged.elapsed() >= PROGRESS_EVERY {
            logged = Instant::now();
            tracing::info!(percent = done * 100 / total, "loading the {kind}");
        }
    })
}

/// Loads a file into an empty node that does not serve. After an error, that is still empty. `progress` gets the bytes so
/// far, and in all.
pub(crate) fn load(
    node: &NodeHandle,
    mut inspected: Inspected,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Inspected> {
    let store = &node.store;
    let (began, Inspected { path, summary, rounds, prefix }) = (Instant::now(), &inspected);
    let open = || match (prefix, rounds) {
        (Some(Prefix { file, bytes }), _) => {
            Reader::reopen(BufReader::with_capacity(BUFFER_BYTES, file.try_clone()?), *bytes)
        }
        (None, Some(rounds)) => {
            let bytes = path.metadata()?.len().saturating_sub(rounds.bytes);
            if bytes > 0 {
                ensure!(
                    node.server.config.is_yes(Setting::AofLoadTruncated),
                    "its last {bytes} bytes are incomplete, and aof-load-truncated is no: start once with \
                     --aof-load-truncated yes to leave them out"
                );
                tracing::warn!(
                    bytes,
                    "the end of the append-only file was not synced, and is incomplete: it is left out"
                );
            }
            Reader::reopen_log(input(path)?, rounds)
        }
        (None, None) => Ok(Reader::open(input(path)?)?.0),
    };
    let reader = open().with_context(|| failed(path))?;
    let (file, kind, now) = (path.display(), kind_of(path), || node.server.now_us() / 1000);
    let age_s = (unix_us() / 1000).saturating_sub(summary.unix_ms) / 1000;
    tracing::info!(%file, keys = rounds.is_none().then_some(summary.keys), age_s, "loading the {kind}");
    let held_limit = held_limit(node, summary);
    store.budget.hold_surplus(held_limit);
    let limit = store.budget.limit_in_force();
    // What a full node held must load under the same limit, even if it takes a few bytes more this time.
    if fits(summary, limit + store.tier.capacity_for_load()) {
        store.budget.begin_grace();
        store.budget.configure(0, store.budget.policy());
    }
    let needed = format_size(summary.used_memory.div_ceil(1 << 20).saturating_mul(1 << 20));
    let no_room = match store.tier.capacity_for_load() {
        0 => format!("it needs a --maxmemory of about {needed}, not {}", format_size(limit)),
        _ => format!(
            "its keys take about {needed} in memory and on disk: raise --maxdisk or --maxmemory"
        ),
    };
    let (mut insistence, mut spills_all) = (None, false);
    let replayed = replay(node, reader, summary.unix_ms, &no_room, &mut |done, total| {
        store.await_room(STEP_BYTES, Patience::WALK);
        // Without a limit, nothing else frees the keys that the file flushes, or compresses values.
        if limit > 0 && store.budget.used() as u64 > limit {
            let mut keyspace = store.lock_none(0, now());
            (0..SHARDS).for_each(|shard| while keyspace.sweep_dead(shard) {});
            let is_far_over = store.budget.used() as u64 / 17 * 16 > limit.max(summary.used_memory);
            if is_far_over && !store.compression.is_on() && !store.tier.is_on() {
                tracing::warn!("the {kind} fits only with compression, which is on while it loads");
                insistence = Some(store.compression.insist());
            }
            store.compress_to(limit, true, now(), crate::stats::progress::note_compressing);
            let used = store.budget.used() as u64;
            if store.tier.capacity_for_load() > 0 && used / 9 * 8 > limit + STEP_BYTES as u64 {
                if !spills_all && store.budget.limit() == 0 && store.is_full_of_protected() {
                    tracing::warn!(
                        "keys of the {kind} that must not be evicted exceed maxmemory: their values go to disk"
                    );
                    store.let_all_values_leave(now());
                    spills_all = true;
                } else if !spills_all || used > usable_memory() / 3 * 2 {
                    // The disk does not take what was expected of it, so the limit must apply again.
                    node.server.config.apply_to(store);
                }
            }
        }
        progress(done, total);
    });
    drop(insistence);
    uncache_path(path);
    node.server.config.apply_to(store);
    let mut keyspace = store.lock_none(0, now());
    if let Err(error) = replayed {
        keyspace.try_flush(None);
        return Err(error.context(failed(path)));
    }
    let keys: u64 = keyspace.databases().iter().map(|db| db.keys).sum();
    node.saves.note_load(keys, node.server.change_count(&keyspace));
    let evicted = keyspace.stats().evicted;
    // The other servers may have no room either.
    let has_surplus = held_limit > 0 && store.budget.used() as u64 > store.budget.limit();
    if evicted > 0 {
        tracing::warn!(%file, evicted, "keys of the {kind} were evicted: {no_room}");
    } else if has_surplus {
        tracing::warn!(%file, "the keys exceed maxmemory: they stay while other servers take their shares");
    }
    if evicted > 0 || has_surplus {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        match directory::of(node).and_then(|directory| kept::pin(directory, name)) {
            Ok(kept) => kept
                .iter()
                .for_each(|it| tracing::warn!(file = %it.display(), "the whole {kind} is kept")),
            Err(error) => {
                tracing::warn!(%error, "cannot keep the whole {kind}: the next one replaces it")
            }
        }
    }
    tracing::info!(%file, keys, ms = began.elapsed().as_millis() as u64, "{kind} loaded");
    // A log that was once loaded in part is kept as it is.
    let is_pinned = path.metadata().is_ok_and(|about| about.permissions().readonly());
    inspected.rounds.take_if(|_| evicted > 0 || has_surplus || is_pinned);
    Ok(inspected)
}

/// Returns whether the keys of a file have fitted into so many bytes.
fn fits(summary: &Summary, bytes: u64) -> bool {
    summary.used_memory <= bytes || (1..=bytes).contains(&summary.maxmemory)
}

/// Returns the earlier limit that a server in a cluster keeps for a file, or 0: see `membership/node/surplus.rs`.
fn held_limit(node: &NodeHandle, summary: &Summary) -> u64 {
    let (process, limit) = (&node.server.process, node.store.budget.limit());
    let on_disk = node.store.tier.capacity_for_load();
    let is_lowered = !fits(summary, limit + on_disk);
    let has_others = process.is_server() && !node.server.config.text_of(Setting::Join).is_empty();
    // The machine itself may have become smaller.
    let most = usable_memory() / 3 * 2;
    let earlier = summary.maxmemory.max(summary.used_memory).saturating_sub(on_disk).min(most);
    if limit > 0 && is_lowered && has_others && earlier > limit { earlier } else { 0 }
}

/// The first records of a frame. A whole frame would exceed the limit by too much before values are compressed.
struct Step<'a> {
    block: &'a [u8],
    /// About when the last one was written, in Unix milliseconds, or 0 if none of them tells.
    unix_ms: u64,
}

fn split_step<'a>(rest: &mut &'a [u8]) -> Step<'a> {
    let (all, mut records, mut unix_ms) = (*rest, Records(rest), 0);
    while all.len() - records.0.len() < STEP_BYTES
        && let Some(record) = records.next()
    {
        if let Ok(Record::Time(time)) = record {
            unix_ms = time + STALE_MS;
        }
    }
    *rest = records.0;
    Step { block: &all[..all.len() - rest.len()], unix_ms }
}

/// Applies a file whose last moment is `end_unix_ms`. The time since then does not count as idle time of its keys.
fn replay(
    node: &NodeHandle,
    mut reader: Reader<BufReader<File>>,
    end_unix_ms: u64,
    no_room: &str,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<()> {
    let (mut replay, mut libraries) = (Replay::new(node), BTreeMap::new());
    replay.set_shift(-notice_steps());
    let (began_ms, mut reached_unix_ms) = (node.server.now_us() / 1000, 0);
    loop {
        let (offset, end) = (reader.offset, reader.end);
        match reader.next()? {
            Some(Frame::Records(mut rest)) => {
                while !rest.is_empty() {
                    let Step { block, unix_ms } = split_step(&mut rest);
                    if unix_ms > reached_unix_ms {
                        reached_unix_ms = unix_ms;
                        let before_end_ms = end_unix_ms.saturating_sub(unix_ms);
                        replay.set_time_of_use(began_ms.saturating_sub(before_end_ms));
                    }
                    let refused =
                        replay.apply(&node.server, block).map_err(|_| anyhow!(damaged(offset)))?;
                    let has_rules = node.store.budget.exemptions().is_some();
                    let why = if has_rules { ", since exempt keys are never evicted" } else { "" };
                    ensure!(refused == 0 && !replay.may_lack_exempt(), "{no_room}{why}");
                    progress(offset, end);
                }
            }
            Some(Frame::Library(notice)) => _ = libraries.insert(notice.name.clone(), notice),
            Some(Frame::Other) => {}
            None => break,
        }
        crate::stats::progress::note("loading the snapshot");
        progress(reader.offset, reader.end);
    }
    let compile = |notice: &Notice| {
        let loaded = notice.code.as_ref().map(|code| library(&node.server, code)).transpose();
        loaded.map_err(|error| anyhow!("its library {}: {}", notice.name, error.text()))
    };
    let compiled = libraries.values().map(compile).collect::<Result<Vec<_>>>()?;
    for (notice, library) in libraries.values().zip(compiled) {
        node.server.scripts.libraries.follow(notice, library);
    }
    Ok(())
}
