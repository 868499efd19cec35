//! Writes a snapshot.

use super::directory::{self, LATEST};
use super::format::{Summary, Writer};
use super::note::{self, Note};
use super::{kept, named, watermark};
use crate::cluster::failover::tenures::Source;
use crate::config::Setting;
use crate::journal;
use crate::slot::SlotSet;
use crate::state::{NodeHandle, Saved};
use crate::store::Occupancy;
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::sync::PoisonError;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

pub(super) const BUFFER_BYTES: usize = 256 << 10;
pub(super) const NO_KEYS: &str =
    "the node is neither a primary nor a standby that has completed its full sync";

/// Called repeatedly while a file is written. Its error cancels the file.
pub(super) type Check<'a> = &'a dyn Fn() -> Result<()>;

/// What a snapshot has.
#[derive(Clone, Copy)]
pub(super) enum Content<'a> {
    /// The keys of some slots, without a note.
    Slots(&'a SlotSet),
    /// All keys of a member, with its file notes.
    WithNotes,
}

/// Saves it under a name in the node's directory. An error of `check` cancels that.
pub(super) fn save(
    node: &NodeHandle,
    name: &str,
    content: Content<'_>,
    check: Check<'_>,
) -> Result<(Summary, Saved)> {
    let (directory, began) = (directory::of(node)?, Instant::now());
    let _writing = node.saves.writing.lock().unwrap_or_else(PoisonError::into_inner);
    let path = directory.join(name);
    let save = || {
        let draft = directory::draft(directory, name)?;
        let written = write_file(node, &draft.file, content, check)?;
        if name == LATEST {
            kept::make_way(directory, &written.0.note)?;
        }
        watermark::clear(&path);
        draft.commit()?;
        if node.server.process.is_server() {
            watermark::set(&path, written.0.unix_ms);
            named::publish(node, &path, &written.0);
        }
        *node.saves.newest.lock() = Note::read(&written.0.note).map(|note| note.provenance);
        anyhow::Ok(written)
    };
    let (summary, saved) = save().with_context(|| format!("cannot save {}", path.display()))?;
    let ms = began.elapsed().as_millis() as u64;
    tracing::info!(file = %path.display(), keys = summary.keys, bytes = saved.bytes, ms, "snapshot saved");
    Ok((summary, saved))
}

/// Writes a round of a reader.
pub(super) fn drain(
    reader: &mut journal::Reader,
    block: &mut Vec<u8>,
    writer: &mut Writer<impl Write>,
    check: Check<'_>,
) -> Result<()> {
    loop {
        check()?;
        block.clear();
        if !reader.read(block)? {
            return Ok(());
        }
        writer.records(block)?;
    }
}

/// Fails if the store has a part of a script's writes.
pub(super) fn check_whole(node: &NodeHandle) -> Result<()> {
    let is_torn = node.saves.is_torn.load(Relaxed);
    ensure!(!is_torn, "the stop has interrupted a script that had written");
    Ok(())
}

pub(super) fn write_file(
    node: &NodeHandle,
    file: &File,
    content: Content<'_>,
    check: Check<'_>,
) -> Result<(Summary, Saved)> {
    let out = BufWriter::with_capacity(BUFFER_BYTES, file);
    let mut writer = Writer::new(out, node.server.config.is_yes(Setting::Compression))?;
    let slots = if let Content::Slots(slots) = content { slots.clone() } else { SlotSet::all() };
    let store = &node.store;
    let now = || node.server.now_us() / 1000;
    let check = || {
        crate::stats::progress::note("saving a snapshot");
        check()
    };
    let mut block = Vec::new();
    let mut drain = |reader: &mut journal::Reader| drain(reader, &mut block, &mut writer, &check);
    let mut reader = journal::Reader::for_file(store.clone(), slots.clone());
    while reader.fill(now()) {
        node.saves.set_visited(reader.visited());
        drain(&mut reader)?;
    }
    drain(&mut reader)?;
    // Counted before the end, so that no change passes as saved that is not.
    let changes = node.server.change_count(&store.lock_none(0, now()));
    let copied = node.replication.copied.blocking_lock();
    let view = reader.end_with(|| node.replication.file_notes.view());
    drop(copied);
    let note = match content {
        Content::Slots(_) => Vec::new(),
        Content::WithNotes => {
            note::join(&note::pieces(&node.server, &view, Source::Snapshot).context(NO_KEYS)?)
        }
    };
    let slots = Note::read(&note).map_or(slots, |note| note.slots());
    check_whole(node)?;
    let (unix_ms, libraries) = (reader.now_ms(), node.server.scripts.libraries.notices());
    let Occupancy { used: used_memory, limit: maxmemory } = store.occupancy_for_file();
    let keys = store.lock_none(0, now()).keys_of(&slots);
    drain(&mut reader)?;
    libraries.iter().try_for_each(|notice| writer.library(notice))?;
    let summary = Summary { unix_ms, keys, used_memory, maxmemory, note };
    let bytes = writer.end(&summary)?;
    Ok((summary, Saved { unix_s: unix_ms / 1000, bytes, changes }))
}
