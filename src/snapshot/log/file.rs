//! The file of a log, and the journal reader that feeds it.

use super::super::directory::{self, Draft, LATEST, LOG};
use super::super::format::{Mark, Rounds, Summary, Writer};
use super::super::save::{BUFFER_BYTES, check_whole, drain};
use crate::journal;
use crate::script::{LibraryList, Notice};
use crate::slot::SlotSet;
use crate::state::Server;
use crate::state::replication::Outflow;
use crate::store::Store;
use anyhow::{Context, Result};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, BufWriter};
use std::sync::Arc;
use std::time::Instant;

/// So much room on the disk is kept for the writes that are under way when it turns out to be full.
const RESERVE_BYTES: u64 = 8 << 20;
/// A rewrite syncs after this many bytes, as the syncs of the old file may have to wait for its pages.
const STEP_BYTES: u64 = 16 << 20;

pub(super) struct LogFile {
    file: File,
    writer: Writer<BufWriter<File>>,
    journal: journal::Reader,
    block: Vec<u8>,
    /// The libraries as of the last round, and what that says about them.
    libraries: Option<(LibraryList, Vec<Notice>)>,
    mark: Mark,
    /// The last round, and when it ended.
    pub(super) round: (u64, Instant),
    /// Where the first round ends, and the last one.
    pub(super) base_bytes: u64,
    rounds_bytes: u64,
    synced_bytes: u64,
    reserved_bytes: u64,
}

fn store(server: &Server) -> Result<&Arc<Store>> {
    server.store.as_ref().context("a coordinator has no keys")
}

/// Opens the log of an earlier process, without what follows its whole rounds.
fn reopen(server: &Server, rounds: Rounds) -> Result<(File, Writer<BufWriter<File>>)> {
    let file = File::options().append(true).open(directory::of(server)?.join(LOG))?;
    file.set_len(rounds.bytes)?;
    // Clients will read what may only be in the page cache, and no old frame may stay behind the new ones.
    file.sync_all()?;
    let out = BufWriter::with_capacity(BUFFER_BYTES, file.try_clone()?);
    Ok((file, Writer::behind(out, rounds.bytes)))
}

/// Makes a log the latest snapshot.
fn close(server: &Server, file: &File, writer: Writer<BufWriter<File>>, mark: Mark) -> Result<()> {
    let keys = store(server)?.lock_none(0, 0).keys_of(&SlotSet::all());
    let Mark { unix_ms, used_memory, maxmemory, .. } = mark;
    let bytes = writer.end(&Summary { unix_ms, keys, used_memory, maxmemory, note: Vec::new() })?;
    // This frees the reserve.
    file.set_len(bytes)?;
    file.sync_all()?;
    directory::rename(directory::of(server)?, LOG, LATEST).map(drop)
}

/// Does that for a log that the node has loaded, but does not continue.
pub(super) fn close_loaded(server: &Server, rounds: Rounds) -> Result<()> {
    let (file, writer) = reopen(server, rounds)?;
    close(server, &file, writer, rounds.last)
}

impl LogFile {
    fn new(server: &Server, file: File, writer: Writer<BufWriter<File>>, log: u64) -> Result<Self> {
        Ok(LogFile {
            journal: journal::Reader::new(store(server)?.clone(), SlotSet::all()),
            block: Vec::new(),
            libraries: None,
            mark: Mark { log, ..Mark::default() },
            round: (0, Instant::now()),
            base_bytes: 0,
            rounds_bytes: 0,
            synced_bytes: 0,
            reserved_bytes: 0,
            file,
            writer,
        })
    }

    /// Continues the log that the node has loaded.
    pub(super) fn resume(server: &Server, outflow: &Outflow, rounds: Rounds) -> Result<Self> {
        let (file, writer) = reopen(server, rounds)?;
        let mut log = LogFile::new(server, file, writer, rounds.last.log)?;
        log.journal.refill(0);
        log.journal.mark_changes(outflow.rounds.clone());
        changes(server, &mut log.libraries);
        (log.base_bytes, log.synced_bytes) = (rounds.base_bytes, rounds.bytes);
        log.append(server, outflow).map(|()| log)
    }

    /// Writes all keys to a new file, while they change. An error of `check` cancels that.
    pub(super) fn draft<'a>(
        server: &'a Server,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<(Self, Draft<'a>)> {
        let draft = Draft::create(directory::of(server)?, LOG)?;
        let writer =
            Writer::of_log(BufWriter::with_capacity(BUFFER_BYTES, draft.file.try_clone()?))?;
        let mut log = LogFile::new(server, draft.file.try_clone()?, writer, fastrand::u64(..))?;
        let mut is_filling = true;
        while is_filling {
            is_filling = log.journal.fill(server.now_us() / 1000);
            drain(&mut log.journal, &mut log.block, &mut log.writer, check)?;
            if !is_filling || log.bytes() >= log.synced_bytes + STEP_BYTES {
                log.sync()?;
            }
        }
        // Little is left for the moment in which it takes the place of the old file.
        drain(&mut log.journal, &mut log.block, &mut log.writer, check)?;
        log.synced_bytes = 0;
        Ok((log, draft))
    }

    /// Ends the first round of a draft. From then on it is synced as far as the old file is, and further.
    pub(super) fn complete(&mut self, server: &Server, outflow: &Outflow) -> Result<()> {
        self.journal.mark_changes(outflow.rounds.clone());
        self.append(server, outflow)?;
        self.base_bytes = self.bytes();
        Ok(self.sync()?)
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

    /// Writes the changes so far as a round. After an error, the file cannot be continued.
    pub(super) fn append(&mut self, server: &Server, outflow: &Outflow) -> Result<()> {
        let (journal, libraries) = (&mut self.journal, &mut self.libraries);
        let (round, notices) = journal.cut(|| {
            check_whole(server)?;
            anyhow::Ok(((outflow.rounds.close(), Instant::now()), changes(server, libraries)))
        })?;
        drain(journal, &mut self.block, &mut self.writer, &|| Ok(()))?;
        notices.iter().try_for_each(|notice| self.writer.library(notice))?;
        let budget = &store(server)?.budget;
        (self.mark.used_memory, self.mark.maxmemory) = (budget.used() as u64, budget.limit());
        (self.mark.unix_ms, self.mark.synced) = (server.now_us() / 1000, self.synced_bytes);
        self.writer.mark(self.mark)?;
        (self.round, self.rounds_bytes) = (round, self.bytes());
        Ok(())
    }

    /// After an error, nobody knows what the disk has.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        self.synced_bytes = self.bytes();
        Ok(())
    }

    /// Records that the last round is synced, so that damage to it is not taken for the work of a power cut.
    pub(super) fn attest(&mut self) -> io::Result<()> {
        if self.is_synced() && self.mark.synced < self.rounds_bytes {
            self.mark.synced = self.synced_bytes;
            self.writer.mark(self.mark)?;
        }
        Ok(())
    }

    /// Fails if the disk has no room for the reserve.
    pub(super) fn reserve(&mut self) -> io::Result<()> {
        if self.reserved_bytes < self.bytes() + RESERVE_BYTES {
            match fallocate(&self.file, FallocateFlags::KEEP_SIZE, self.bytes(), 2 * RESERVE_BYTES)
            {
                Ok(()) | Err(Errno::OPNOTSUPP) => {}
                Err(error) => return Err(error.into()),
            }
            self.reserved_bytes = self.bytes() + 2 * RESERVE_BYTES;
        }
        Ok(())
    }

    /// Ends it for the next process.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.attest()?;
        self.file.set_len(self.bytes())?;
        self.sync()
    }

    /// Makes it the latest snapshot.
    pub(super) fn close(self, server: &Server) -> Result<()> {
        close(server, &self.file, self.writer, self.mark)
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
    notices.retain(|it| !before.iter().any(|old| (&old.name, old.stamp) == (&it.name, it.stamp)));
    notices
}
