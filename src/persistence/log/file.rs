//! The file of a log, and the journal reader that feeds it.
//!
//! While a member has no valid keys, its rounds get no marks. So the file keeps the last valid state.

use crate::cluster::failover::tenures::Source;
use crate::config::Setting;
use crate::filesystem::{Draft, allocate, uncache};
use crate::journal;
use crate::persistence::directory::{self, LATEST, LOG};
use crate::persistence::format::{Mark, Rounds, Summary, Writer};
use crate::persistence::note::{self, Note};
use crate::persistence::save::{BUFFER_BYTES, Check, check_whole, drain};
use crate::persistence::{kept, watermark};
use crate::script::{LibraryList, Notice};
use crate::slot::SlotSet;
use crate::state::durability::replication::{Frames, Outflow};
use crate::state::{NodeHandle, Server};
use anyhow::{Result, ensure};
use rustix::fs::FallocateFlags;
use std::fs::File;
use std::io::{self, BufWriter};
use std::sync::Arc;
use std::time::Instant;

/// So much room on the disk is kept for the writes that are under way when it turns out to be full.
const RESERVE_BYTES: u64 = 8 << 20;
/// The room that a log takes ahead of its end.
pub(crate) const LOG_ROOM_BYTES: u64 = 2 * RESERVE_BYTES;
/// A rewrite syncs after this many bytes, as the syncs of the old file may have to wait for its pages.
const STEP_BYTES: u64 = 16 << 20;
/// The file is removed from the page cache whenever so many more bytes are synced.
const CACHED_BYTES: u64 = 1 << 20;

/// The store has begun anew, and needs another file.
#[derive(Debug)]
pub(super) struct Outdated;

impl std::fmt::Display for Outdated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the node has other keys now")
    }
}

/// Who appends a round.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Caller {
    /// A thread of the log.
    Log,
    /// A thread whose output waits. It must not wait for a standby's round or a busy script.
    Waiter,
}

/// A sync of all that a file had at some moment. Rounds may be appended while it runs.
pub(super) struct Syncing {
    file: Arc<File>,
    bytes: u64,
    unix_ms: u64,
    uncaches: bool,
}

impl Syncing {
    pub(super) fn run(&self) -> io::Result<()> {
        self.file.sync_data()?;
        if self.uncaches {
            uncache(&self.file);
        }
        Ok(())
    }
}

pub(super) struct LogFile {
    file: Arc<File>,
    writer: Writer<BufWriter<File>>,
    pub(super) journal: journal::Reader,
    block: Vec<u8>,
    /// The libraries as of the last round, and what that says about them.
    libraries: Option<(LibraryList, Vec<Notice>)>,
    /// The last mark, where it ends, and the note as of then.
    mark: Mark,
    marked_bytes: u64,
    pieces: Frames,
    /// That note says that all replies wait for the log.
    pub(super) is_strict: bool,
    /// The generation of the node's file notes. Once that has risen, the log must not be continued.
    generation: u64,
    /// The last round, and when it ended.
    pub(super) round: (u64, Instant),
    /// Where the first round ends, and the last one.
    pub(super) base_bytes: u64,
    rounds_bytes: u64,
    synced_bytes: u64,
    /// The time of the last synced mark.
    synced_unix_ms: u64,
    uncached_bytes: u64,
    reserved_bytes: u64,
}

/// Opens the log of an earlier process, without what follows its whole rounds.
fn reopen(node: &NodeHandle, rounds: &Rounds) -> Result<(File, Writer<BufWriter<File>>)> {
    let file = File::options().append(true).open(directory::of(node)?.join(LOG))?;
    file.set_len(rounds.bytes)?;
    // Clients will read what may only be in the page cache, and no old frame may stay behind the new ones.
    file.sync_all()?;
    let out = BufWriter::with_capacity(BUFFER_BYTES, file.try_clone()?);
    Ok((file, Writer::behind(out, rounds.bytes, node.server.config.is_yes(Setting::Compression))?))
}

/// Makes a log the latest snapshot.
pub(super) fn close(node: &NodeHandle, rounds: Rounds) -> Result<()> {
    let (directory, (file, writer)) = (directory::of(node)?, reopen(node, &rounds)?);
    let note = note::of_closed_log(rounds.pieces);
    let slots = Note::read(&note).map_or_else(SlotSet::all, |note| note.slots());
    let keys = node.store.lock_none(0, 0).keys_of(&slots);
    kept::make_way(directory, &note)?;
    let Mark { unix_ms, used_memory, maxmemory, .. } = rounds.last;
    writer.end(&Summary { unix_ms, keys, used_memory, maxmemory, note })?;
    file.sync_all()?;
    directory::rename(directory, LOG, LATEST).map(drop)
}

impl LogFile {
    fn new(node: &NodeHandle, file: File, writer: Writer<BufWriter<File>>, log: u64) -> Self {
        LogFile {
            journal: journal::Reader::for_file(node.store.clone(), SlotSet::all()),
            block: Vec::new(),
            libraries: None,
            mark: Mark { log, ..Mark::default() },
            marked_bytes: 0,
            pieces: Frames::new(),
            is_strict: false,
            generation: node.replication.file_notes.view().generation,
            round: (0, Instant::now()),
            base_bytes: 0,
            rounds_bytes: 0,
            synced_bytes: 0,
            synced_unix_ms: 0,
            uncached_bytes: 0,
            reserved_bytes: 0,
            file: Arc::new(file),
            writer,
        }
    }

    /// Continues the log that the node has loaded.
    pub(super) fn resume(node: &NodeHandle, outflow: &Outflow, rounds: Rounds) -> Result<Self> {
        let (file, writer) = reopen(node, &rounds)?;
        let mut log = LogFile::new(node, file, writer, rounds.last.log);
        watermark::lower(&directory::of(node)?.join(LOG), log.journal.now_ms());
        log.journal.refill(0);
        log.journal.mark_changes(outflow.rounds.clone());
        changes(&node.server, &mut log.libraries);
        (log.base_bytes, log.synced_bytes) = (rounds.base_bytes, rounds.bytes);
        (log.mark, log.marked_bytes, log.pieces) = (rounds.last, rounds.bytes, rounds.pieces);
        log.synced_unix_ms = log.mark.unix_ms;
        log.append(node, outflow, Caller::Log).map(|_| log)
    }

    /// Writes all keys to a new file, while they change. An error of `check` cancels that.
    pub(super) fn draft(node: &NodeHandle, check: Check<'_>) -> Result<(Self, Draft)> {
        let draft = directory::draft(directory::of(node)?, LOG)?;
        let out = BufWriter::with_capacity(BUFFER_BYTES, draft.file.try_clone()?);
        let writer = Writer::of_log(out, node.server.config.is_yes(Setting::Compression))?;
        let mut log = LogFile::new(node, draft.file.try_clone()?, writer, fastrand::u64(..));
        let generation = log.generation;
        let check = &|| {
            ensure!(node.replication.file_notes.view().generation == generation, Outdated);
            check()
        };
        let mut is_filling = true;
        while is_filling {
            is_filling = log.journal.fill(node.server.now_us() / 1000);
            drain(&mut log.journal, &mut log.block, &mut log.writer, check)?;
            if !is_filling || log.bytes() >= log.synced_bytes + STEP_BYTES {
                log.sync()?;
            }
        }
        // Little is left for the moment in which it takes the place of the old file.
        drain(&mut log.journal, &mut log.block, &mut log.writer, check)?;
        Ok((log, draft))
    }

    /// Ends the first round of a draft. From then on it is synced as far as the old file is, and further.
    pub(super) fn complete(&mut self, node: &NodeHandle, outflow: &Outflow) -> Result<()> {
        self.journal.mark_changes(outflow.rounds.clone());
        self.append(node, outflow, Caller::Log)?;
        Ok(self.sync()?)
    }

    /// Returns whether it has a state that could be loaded.
    pub(super) fn is_marked(&self) -> bool {
        self.marked_bytes > 0
    }

    /// Returns the time of its last state that could be loaded after a power cut.
    pub(super) fn unix_ms(&self) -> u64 {
        self.synced_unix_ms
    }

    pub(super) fn note(&self) -> Option<Note> {
        Note::read(&note::join(&self.pieces))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.writer.offset()
    }

    /// Returns whether it has more rounds than its first.
    pub(super) fn has_grown(&self) -> bool {
        self.rounds_bytes > self.base_bytes
    }

    /// Returns whether it lacks changes.
    pub(super) fn is_behind(&self, outflow: &Outflow) -> bool {
        outflow.rounds.changed() > self.round.0
    }

    pub(super) fn is_synced(&self) -> bool {
        self.synced_bytes >= self.rounds_bytes
    }

    /// Returns whether so many records without a mark are not synced that a later sync would take long.
    pub(super) fn has_piled_up(&self) -> bool {
        self.bytes() > self.marked_bytes && self.bytes() >= self.synced_bytes + STEP_BYTES
    }

    /// Writes the changes so far as a round, and returns its number, or `None` if the caller would have to wait. After an
    /// error, the file cannot be continued.
    pub(super) fn append(
        &mut self,
        node: &NodeHandle,
        outflow: &Outflow,
        caller: Caller,
    ) -> Result<Option<u64>> {
        let (journal, libraries) = (&mut self.journal, &mut self.libraries);
        // A standby's rounds end where those of its primary do.
        let copied = match caller {
            Caller::Log => Ok(node.replication.copied.blocking_lock()),
            Caller::Waiter => node.replication.copied.try_lock(),
        };
        let Ok(copied) = copied else { return Ok(None) };
        let is_strict = node.server.member().is_some()
            && node.log.promise(node.server.config.choice_of(Setting::Appendfsync));
        let close = || {
            check_whole(node)?;
            let round = (outflow.rounds.close(), Instant::now());
            anyhow::Ok((
                round,
                changes(&node.server, libraries),
                node.replication.file_notes.view(),
            ))
        };
        let closed = match caller {
            Caller::Log => Ok(journal.cut(close)),
            Caller::Waiter => journal.cut_unless_busy(close),
        };
        drop(copied);
        let Ok(closed) = closed else { return Ok(None) };
        let (round, notices, view) = closed?;
        ensure!(view.generation == self.generation, Outdated);
        drain(journal, &mut self.block, &mut self.writer, &|| Ok(()))?;
        // If the round gets no mark, `attest` must see by the size of the file that records follow the last one.
        self.writer.end_batch()?;
        notices.iter().try_for_each(|notice| self.writer.library(notice))?;
        let source = if is_strict { Source::SyncedLog } else { Source::Log };
        let Some(pieces) = note::pieces(&node.server, &view, source) else {
            self.round = round;
            return Ok(Some(round.0));
        };
        // Each message for a subscriber asks for a round, which mostly is empty. The keeper's next round stands for all these.
        if caller == Caller::Waiter
            && self.bytes() == self.marked_bytes
            && note::are_alike(&self.pieces, &pieces)
        {
            return Ok(Some(round.0));
        }
        for (subject, piece) in pieces.iter().filter(|&(at, it)| self.pieces.get(at) != Some(it)) {
            self.writer.piece(*subject, piece)?;
        }
        for subject in self.pieces.keys().filter(|subject| !pieces.contains_key(subject)) {
            self.writer.piece(*subject, &[])?;
        }
        let occupancy = node.store.occupancy_for_file();
        (self.mark.used_memory, self.mark.maxmemory) = (occupancy.used, occupancy.limit);
        (self.mark.unix_ms, self.mark.synced) = (self.journal.now_ms(), self.synced_bytes);
        self.writer.mark(self.mark)?;
        if !self.is_marked() {
            self.base_bytes = self.bytes();
        }
        (self.round, self.rounds_bytes, self.marked_bytes) = (round, self.bytes(), self.bytes());
        (self.pieces, self.is_strict) = (pieces, is_strict);
        Ok(Some(round.0))
    }

    fn sync(&mut self) -> io::Result<()> {
        let syncing = self.begin_sync()?;
        self.end_sync(&syncing, syncing.run())
    }

    pub(super) fn begin_sync(&mut self) -> io::Result<Syncing> {
        self.writer.flush()?;
        let (bytes, unix_ms) = (self.bytes(), self.mark.unix_ms);
        let uncaches = bytes / CACHED_BYTES != self.synced_bytes / CACHED_BYTES;
        Ok(Syncing { file: self.file.clone(), bytes, unix_ms, uncaches })
    }

    /// After an error, nobody knows what the disk has.
    pub(super) fn end_sync(&mut self, syncing: &Syncing, result: io::Result<()>) -> io::Result<()> {
        result.inspect_err(|_| {
            // The next process would take what is only in the page cache for durable.
            drop(self.file.set_len(self.synced_bytes));
        })?;
        (self.synced_bytes, self.synced_unix_ms) = (syncing.bytes, syncing.unix_ms);
        Ok(())
    }

    /// Returns the file whenever it is due to be removed from the page cache. Under `appendfsync no`, no sync does that.
    pub(super) fn take_cached(&mut self) -> Option<Arc<File>> {
        (self.bytes() >= self.synced_bytes.max(self.uncached_bytes) + STEP_BYTES).then(|| {
            self.uncached_bytes = self.bytes();
            self.file.clone()
        })
    }

    /// Records that the last round is synced, so that damage to it is not taken for the work of a power cut.
    pub(super) fn attest(&mut self) -> io::Result<()> {
        let is_last = self.marked_bytes == self.bytes();
        if is_last && self.is_synced() && self.mark.synced < self.rounds_bytes {
            self.mark.synced = self.synced_bytes;
            self.writer.mark(self.mark)?;
            self.marked_bytes = self.bytes();
        }
        Ok(())
    }

    pub(super) fn has_reserve(&self) -> bool {
        self.reserved_bytes >= self.bytes() + RESERVE_BYTES
    }

    /// Fails if the disk has no room for the reserve.
    pub(super) fn reserve(&mut self) -> io::Result<()> {
        if !self.has_reserve() {
            let room = self.bytes()..self.bytes() + LOG_ROOM_BYTES;
            allocate(&self.file, FallocateFlags::KEEP_SIZE, room)?;
            self.reserved_bytes = self.bytes() + LOG_ROOM_BYTES;
        }
        Ok(())
    }

    /// Ends it for the next process.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.attest()?;
        self.writer.flush()?;
        // This frees the reserve.
        self.file.set_len(self.marked_bytes)?;
        self.file.sync_data()
    }

    /// Makes it the latest snapshot.
    pub(super) fn close(self, node: &NodeHandle) -> Result<()> {
        let LogFile { writer, mark: last, pieces, base_bytes, marked_bytes: bytes, .. } = self;
        drop(writer);
        close(node, Rounds { last, pieces, base_bytes, bytes })
    }
}

/// Returns what has become of libraries since they were `known`.
fn changes(server: &Server, known: &mut Option<(LibraryList, Vec<Notice>)>) -> Vec<Notice> {
    let libraries = &server.scripts.libraries;
    let all = libraries.all();
    if known.as_ref().is_some_and(|(list, _)| Arc::ptr_eq(list, &all)) {
        return Vec::new();
    }
    let mut notices = libraries.notices();
    let (_, before) = known.replace((all, notices.clone())).unwrap_or_default();
    // A library may have given way to another one with a function of the same name.
    let gone = before
        .iter()
        .filter(|old| old.code.is_some() && notices.iter().all(|it| it.name != old.name));
    let gone: Vec<_> =
        gone.map(|old| Notice { name: old.name.clone(), code: None, ..*old }).collect();
    notices.retain(|it| !before.iter().any(|old| (&old.name, old.stamp) == (&it.name, it.stamp)));
    notices.extend(gone);
    notices
}
