//! The durable log of a voter, in one file. Each line is a record with its checksum, and is synced before it is
//! acknowledged. Records that may be lost wait for the next such write ([`Sink::add_later`]): openraft stands still while
//! the disk syncs, and slots between two primaries wait for it.
//!
//! An incomplete last line was never acknowledged, so it is removed at the next start. Any other unreadable line means
//! that the file is damaged. The file is synced before its content is used, because the last process may have ended
//! before doing so.

use super::machine::Snapshots;
use super::types::{BATCH_BYTES, Entry, Leadership, LogId, NO_LEADER, Tables, Vote, weight};
use crate::cluster::{GroupRule, holds, now_ms};
use crate::filesystem::reserve;
use crate::membership::{disk, tasks};
use anyhow::{Context, Result, bail};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const CHECKSUM: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC);
/// Length of the checksum in hexadecimal digits and a space.
const PREFIX: usize = 9;

/// The file is rewritten when it has this many bytes more than twice its length after the last time. That takes three
/// syncs, so it must be rare.
const SLACK: u64 = 1 << 20;
/// A write that takes this long is logged.
const SLOW: Duration = Duration::from_millis(200);
/// The syncs that follow each other between a vote and the first request of the elected leader.
const ELECTION_SYNCS: u64 = 4;
/// The longest sync that elections allow for.
const SYNC_MAX_MS: u64 = 3000;

/// A line of the file.
#[derive(Serialize, Deserialize)]
enum Record {
    Vote(Vote),
    Entry(Entry),
    /// Entries from this index on are removed.
    Truncate(u64),
    /// Entries up to this one are removed, because a snapshot contains them.
    Purge(LogId),
    /// Entries up to this one are committed.
    Commit(LogId),
}

/// The content of the file.
#[derive(Clone, Default)]
struct Content {
    vote: Option<Vote>,
    entries: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    committed: Option<LogId>,
}

impl Content {
    fn add(&mut self, record: Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Entry(entry) => drop(self.entries.insert(entry.log_id.index, entry)),
            Record::Truncate(index) => drop(self.entries.split_off(&index)),
            Record::Purge(last) => {
                self.entries = self.entries.split_off(&(last.index + 1));
                self.purged = Some(last);
            }
            Record::Commit(last) => self.committed = Some(last),
        }
    }

    /// Removes the entries that a snapshot contains, unless the log has all of them.
    fn go_on_from(&mut self, last: LogId) {
        let has_it = self.entries.get(&last.index).is_some_and(|entry| entry.log_id == last);
        // Entries are missing if the log went on after a snapshot from another voter.
        let first = self.purged.map_or(0, |purged| purged.index + 1);
        let count = self.entries.range(..=last.index).count() as u64;
        let has_all = has_it && first + count == last.index + 1;
        if !has_all && self.purged < Some(last) {
            self.add(Record::Purge(last));
        }
    }

    fn last(&self) -> Option<LogId> {
        let last = self.entries.last_key_value().map(|(_, entry)| entry.log_id);
        last.or(self.purged)
    }

    /// Returns the smallest list of records with the same content.
    fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let vote = self.vote.map(Record::Vote).into_iter();
        let purged = self.purged.map(Record::Purge).into_iter();
        let entries = self.entries.values().cloned().map(Record::Entry);
        vote.chain(purged).chain(entries).chain(self.committed.map(Record::Commit))
    }
}

fn line(record: &Record) -> io::Result<Vec<u8>> {
    let text = serde_json::to_vec(record)?;
    let mut line = format!("{:08x} ", CHECKSUM.checksum(&text)).into_bytes();
    line.extend(text);
    line.push(b'\n');
    Ok(line)
}

fn lines(records: impl IntoIterator<Item = Record>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for record in records {
        bytes.extend(line(&record)?);
    }
    Ok(bytes)
}

fn read_line(line: &[u8]) -> Option<Record> {
    let (checksum, text) = line.split_at_checked(PREFIX)?;
    let checksum = std::str::from_utf8(checksum).ok()?.strip_suffix(' ')?;
    let is_whole = u32::from_str_radix(checksum, 16).ok()? == CHECKSUM.checksum(text);
    is_whole.then(|| serde_json::from_slice(text).ok()).flatten()
}

/// The file, open for appending.
struct Sink {
    file: File,
    length: u64,
    /// Its length when it was last rewritten; 0 if that was before this process started.
    shortened: u64,
    /// Lines to add with the next write.
    later: Vec<u8>,
}

impl Sink {
    /// Opens the file and cuts it to this length.
    fn open(path: &Path, length: u64) -> io::Result<Self> {
        let file = OpenOptions::new().append(true).open(path)?;
        file.set_len(length)?;
        file.sync_all()?;
        Ok(Sink { file, length, shortened: 0, later: Vec::new() })
    }

    /// Adds a record to the next write. It is lost if the process ends before.
    fn add_later(&mut self, record: &Record) -> io::Result<()> {
        self.later.extend(line(record)?);
        Ok(())
    }

    /// Writes lines and syncs them.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (bytes, start) = ([&self.later, bytes].concat(), Instant::now());
        let done = self.file.write_all(&bytes).and_then(|()| self.file.sync_data());
        if start.elapsed() >= SLOW {
            tracing::warn!(
                ms = start.elapsed().as_millis(),
                "the disk of the data directory is slow: slots that move are unavailable for longer"
            );
        }
        match done {
            Ok(()) => {
                self.length += bytes.len() as u64;
                self.later.clear();
            }
            // A partial line must not precede the next one.
            Err(_) => self.file.set_len(self.length)?,
        }
        done
    }
}

/// What the speed of the disk means for elections.
#[derive(Default)]
struct Pace {
    /// When the current write began.
    writing_ms: Option<u64>,
    /// Until then, the election of the last vote may go on, if other disks are as slow.
    election_end_ms: u64,
}

/// A voter's log. Clones share it.
#[derive(Clone)]
pub(super) struct Log {
    path: PathBuf,
    content: Arc<Mutex<Content>>,
    sink: Arc<Mutex<Sink>>,
    pace: Arc<Mutex<Pace>>,
    snapshots: Snapshots,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Log {
    /// Creates a log with these entries.
    pub(super) fn create(path: &Path, entries: Vec<Entry>) -> Result<()> {
        let bytes = lines(entries.into_iter().map(Record::Entry))?;
        disk::replace(path, &bytes)
    }

    /// Reads the log that follows a snapshot.
    ///
    /// # Errors
    /// It cannot be read, or is damaged.
    pub(super) fn open(path: &Path, snapshots: Snapshots) -> Result<Self> {
        let what = || path.display().to_string();
        let bytes = std::fs::read(path).with_context(|| {
            format!(
                "cannot read {}: restore it, or remove its directory, and this coordinator becomes a new voter",
                path.display()
            )
        })?;
        let (mut content, mut length) = (Content::default(), 0);
        for line in bytes.split_inclusive(|&byte| byte == b'\n') {
            match line.strip_suffix(b"\n").and_then(read_line) {
                Some(record) => content.add(record),
                // This line was being written when the process ended.
                None if length + line.len() == bytes.len() => break,
                None => bail!(
                    "{} is damaged: remove its directory, and this coordinator becomes a new voter",
                    path.display()
                ),
            }
            length += line.len();
        }
        let sink = Sink::open(path, length as u64).with_context(what)?;
        if let Some(last) = snapshots.last() {
            content.go_on_from(last);
        }
        let (content, sink) = (Arc::new(Mutex::new(content)), Arc::new(Mutex::new(sink)));
        Ok(Log { path: path.to_owned(), content, sink, pace: Arc::default(), snapshots })
    }

    /// Returns the last vote and the id of the last entry.
    pub(super) fn end(&self) -> (Vote, Option<LogId>) {
        let content = lock(&self.content);
        (content.vote.unwrap_or(Vote { leader_id: NO_LEADER, committed: false }), content.last())
    }

    /// Returns for whom the last vote on disk is.
    pub(super) fn leader(&self) -> Leadership {
        lock(&self.content).vote.map_or(NO_LEADER, |vote| vote.leader_id)
    }

    /// Returns how long the current write has lasted; 0 if there is none.
    pub(super) fn writing_for_ms(&self, now_ms: u64) -> u64 {
        lock(&self.pace).writing_ms.map_or(0, |began_ms| now_ms.saturating_sub(began_ms))
    }

    /// Returns whether another election now would only interrupt one that waits for disks.
    pub(super) fn awaits_election(&self, now_ms: u64) -> bool {
        now_ms < lock(&self.pace).election_end_ms
    }

    /// Returns all entries.
    pub(super) fn entries(&self) -> Vec<Entry> {
        lock(&self.content).entries.values().cloned().collect()
    }

    /// Returns the entries that are known to be committed.
    pub(super) fn committed(&self) -> Vec<Entry> {
        let content = lock(&self.content);
        let Some(last) = content.committed else { return Vec::new() };
        content.entries.range(..=last.index).map(|(_, entry)| entry.clone()).collect()
    }

    /// Writes records and syncs them, then applies them to the content.
    async fn write(&self, records: Vec<Record>) -> io::Result<()> {
        let (sink, content) = (self.sink.clone(), self.content.clone());
        if !holds(GroupRule::Disk) {
            records.into_iter().for_each(|record| lock(&content).add(record));
            return Ok(());
        }
        let write = move || {
            let mut bytes = Vec::new();
            for record in &records {
                bytes.extend(line(record)?);
            }
            reserve::with_room(|| lock(&sink).write(&bytes))?;
            let mut content = lock(&content);
            records.into_iter().for_each(|record| content.add(record));
            Ok(())
        };
        self.timed(tasks::blocking(write)).await
    }

    /// Records how long openraft waits for the disk.
    async fn timed<T>(&self, write: impl Future<Output = T>) -> T {
        lock(&self.pace).writing_ms = Some(now_ms());
        let done = write.await;
        lock(&self.pace).writing_ms = None;
        done
    }

    /// Returns whether most records of the file may be outdated, and can be removed. Until the last snapshot is on disk,
    /// the file has entries that the content lacks.
    fn is_too_long(&self) -> bool {
        let sink = lock(&self.sink);
        let is_long = sink.length > 2 * sink.shortened + SLACK;
        is_long && self.snapshots.last() >= lock(&self.content).purged
    }

    /// Rewrites the file without records that are no longer needed.
    async fn shorten(&self) -> io::Result<()> {
        let log = self.clone();
        let write = move || {
            let bytes = lines(lock(&log.content).records())?;
            // openraft writes one thing at a time, so no record can be lost meanwhile.
            let mut sink = lock(&log.sink);
            if let Err(error) = disk::replace(&log.path, &bytes) {
                // A full disk, for example. The old file is complete, too; it may have been replaced nevertheless.
                tracing::warn!(error = format!("{error:#}"), "cannot shorten the Raft log");
            }
            let length = std::fs::metadata(&log.path)?.len();
            *sink = Sink { shortened: length, ..Sink::open(&log.path, length)? };
            Ok(())
        };
        self.timed(tasks::blocking(write)).await
    }
}

impl RaftLogReader<Tables> for Log {
    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(lock(&self.content).vote)
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let content = lock(&self.content);
        Ok(content.entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    /// Returns the entries for one request to another voter: at least one.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let (content, mut bytes) = (lock(&self.content), 0);
        let entries = content.entries.range(start..end).take_while(|&(&index, entry)| {
            bytes += weight(entry);
            index == start || bytes <= BATCH_BYTES
        });
        Ok(entries.map(|(_, entry)| entry.clone()).collect())
    }
}

impl RaftLogStorage<Tables> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Tables>> {
        let content = lock(&self.content);
        Ok(LogState { last_purged_log_id: content.purged, last_log_id: content.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let began_ms = now_ms();
        lock(&self.pace).election_end_ms = u64::MAX;
        let done = self.write(vec![Record::Vote(*vote)]).await;
        // A write that has hung says nothing about the next ones.
        let took_ms = now_ms().saturating_sub(began_ms).min(SYNC_MAX_MS);
        lock(&self.pace).election_end_ms = now_ms() + ELECTION_SYNCS * took_ms;
        // Without a majority, no entry is added and no snapshot made, but each election adds a vote.
        if done.is_ok() && self.is_too_long() { self.shorten().await } else { done }
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        // This record needs no sync: a voter that restarts learns what is committed from the next leader, or by being elected.
        lock(&self.content).add(Record::Commit(committed));
        lock(&self.sink).add_later(&Record::Commit(committed))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(lock(&self.content).committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Tables>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(Record::Entry).collect();
        // An error that is passed to `flushed` reaches openraft late. Meanwhile openraft could commit entries that the file lacks.
        self.write(records).await?;
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.write(vec![Record::Truncate(last.map_or(0, |last| last.index + 1))]).await
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        lock(&self.content).add(Record::Purge(last));
        // Until the snapshot is on disk, the next process would need these entries. The next purge removes them.
        if self.snapshots.last() < Some(last) {
            return Ok(());
        }
        if self.is_too_long() {
            self.shorten().await
        } else {
            lock(&self.sink).add_later(&Record::Purge(last))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::EntryPayload;

    fn id(index: u64) -> LogId {
        LogId::new(Leadership { term: 1, node_id: 1 }, index)
    }

    fn entry(index: u64) -> Entry {
        Entry { log_id: id(index), payload: EntryPayload::Blank }
    }

    fn indexes(log: &Log) -> Vec<u64> {
        log.entries().iter().map(|entry| entry.log_id.index).collect()
    }

    #[tokio::test(flavor = "current_thread")]
    async fn what_was_written_is_there_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        Log::create(&path, (0..4).map(entry).collect()).unwrap();
        let open = || Log::open(&path, Snapshots::up_to(id(3)));
        let mut log = open().unwrap();
        log.save_vote(&Vote::new_committed(3, 7)).await.unwrap();
        log.write((4..9).map(|index| Record::Entry(entry(index))).collect()).await.unwrap();
        log.save_committed(Some(id(5))).await.unwrap();
        log.truncate_after(Some(id(6))).await.unwrap();
        let check = async |log: &mut Log, first| {
            assert_eq!(indexes(log), Vec::from_iter(first..7));
            assert_eq!(log.end(), (Vote::new_committed(3, 7), Some(id(6))));
            assert_eq!(log.read_committed().await.unwrap(), Some(id(5)));
        };
        check(&mut log, 0).await;
        check(&mut open().unwrap(), 0).await;
        log.purge(id(3)).await.unwrap();
        check(&mut log, 4).await;
        log.save_vote(&Vote::new_committed(3, 7)).await.unwrap();
        let mut log = open().unwrap();
        check(&mut log, 4).await;
        assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(id(3)));
        log.write(vec![Record::Entry(entry(7))]).await.unwrap();
        assert_eq!(indexes(&open().unwrap()), [4, 5, 6, 7]);
    }

    #[tokio::test(flavor = "current_thread")]
    async fn an_append_that_fails_stops_openraft_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        Log::create(&path, vec![entry(0)]).unwrap();
        let mut log = Log::open(&path, Snapshots::default()).unwrap();
        lock(&log.sink).file = File::open(&path).unwrap();
        assert!(log.append([entry(1)], IOFlushed::noop()).await.is_err());
        assert_eq!(indexes(&log), [0]);
    }

    #[tokio::test(flavor = "current_thread")]
    async fn votes_do_not_pile_up() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        Log::create(&path, (0..3).map(entry).collect()).unwrap();
        let length = || std::fs::metadata(&path).unwrap().len();
        // This many votes were written before the last start.
        const VOTES: u64 = 30_000;
        let votes = (0..VOTES).map(|term| Record::Vote(Vote::new(term, 7)));
        let mut bytes = std::fs::read(&path).unwrap();
        bytes.extend(lines(votes).unwrap());
        std::fs::write(&path, bytes).unwrap();
        assert!(length() > SLACK);
        let mut log = Log::open(&path, Snapshots::default()).unwrap();
        log.purge(id(1)).await.unwrap();
        log.save_vote(&Vote::new(VOTES, 7)).await.unwrap();
        assert!(length() > SLACK, "the snapshot is not on disk yet");
        let mut log = Log::open(&path, Snapshots::up_to(id(1))).unwrap();
        log.save_vote(&Vote::new(VOTES + 1, 7)).await.unwrap();
        assert!(length() < 1000, "{} bytes", length());
        log.save_vote(&Vote::new(VOTES + 2, 7)).await.unwrap();
        let log = Log::open(&path, Snapshots::up_to(id(1))).unwrap();
        assert_eq!((indexes(&log), log.end().0), (vec![0, 1, 2], Vote::new(VOTES + 2, 7)));
    }

    #[tokio::test(flavor = "current_thread")]
    async fn entries_stay_until_the_snapshot_is_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        Log::create(&path, (0..3).map(entry).collect()).unwrap();
        let mut log = Log::open(&path, Snapshots::default()).unwrap();
        log.purge(id(9)).await.unwrap();
        assert_eq!(log.end().1, Some(id(9)));
        // The process ends here, or has stored the snapshot before.
        assert_eq!(indexes(&Log::open(&path, Snapshots::default()).unwrap()), [0, 1, 2]);
        log.write(vec![Record::Entry(entry(10))]).await.unwrap();
        let log = Log::open(&path, Snapshots::up_to(id(9))).unwrap();
        assert_eq!((indexes(&log), log.end().1), (vec![10], Some(id(10))));
        // The next snapshot is on disk, but the entries that it contains have not been removed.
        log.write(vec![Record::Entry(entry(11))]).await.unwrap();
        let log = Log::open(&path, Snapshots::up_to(id(10))).unwrap();
        assert_eq!(indexes(&log), [11], "entries 3 to 9 are missing");
        // The log of a new voter begins after a snapshot.
        Log::create(&path, Vec::new()).unwrap();
        let mut log = Log::open(&path, Snapshots::default()).unwrap();
        log.purge(id(9)).await.unwrap();
        log.write(vec![Record::Entry(entry(10)), Record::Entry(entry(11))]).await.unwrap();
        let mut log = Log::open(&path, Snapshots::up_to(id(10))).unwrap();
        assert_eq!(indexes(&log), [11]);
        assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(id(10)));
    }

    #[test]
    fn an_unfinished_line_is_cut_off_and_a_damaged_one_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        Log::create(&path, (0..3).map(entry).collect()).unwrap();
        let whole = std::fs::read(&path).unwrap();
        let last = whole.len() / 3 * 2;
        let open = || Log::open(&path, Snapshots::default());
        for length in last..whole.len() {
            std::fs::write(&path, &whole[..length]).unwrap();
            assert_eq!(indexes(&open().unwrap()), [0, 1], "{length}");
            assert_eq!(std::fs::read(&path).unwrap().len(), last);
        }
        let mut damaged = whole.clone();
        damaged[PREFIX + 3] ^= 1;
        std::fs::write(&path, damaged).unwrap();
        let error = open().err().unwrap().to_string();
        assert!(error.contains("is damaged: "), "{error}");
    }
}
