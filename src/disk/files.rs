//! The segments of a store, as the thread that writes them sees them.

use super::segment::{Buffer, Extent, Record, Scanned, Segment};
use super::status::Status;
use crate::filesystem::{create_directory, open_lock, try_lock};
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const EXTENSION: &str = "cold";
const LOCK: &str = "lock";

/// The files leave this fraction of their file system free for others, such as the log, but at most `SPARE_MAX` bytes.
const SPARE_PART: u64 = 20;
const SPARE_MAX: u64 = 1 << 30;
/// The fraction in a pod of Kubernetes. By default, the kubelet ends pods when less than 10 % of its disk is free, or 15 %
/// if the disk has the images too.
const SPARE_PART_IN_POD: u64 = 6;

/// The magic numbers of tmpfs and ramfs: see statfs(2).
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// The buffer for writes is kept up to this size.
const KEPT_BYTES: usize = 3 << 20;

/// The directory for the segments of one store.
pub(crate) struct Directory {
    path: PathBuf,
    lock: Option<File>,
}

impl Directory {
    /// Touches nothing yet.
    pub(crate) fn at(path: PathBuf) -> Self {
        Directory { path, lock: None }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether a directory, which need not exist yet, is on a file system that keeps its files in memory.
    pub(crate) fn is_in_memory(path: &Path) -> bool {
        about_disk(path, |path| rustix::fs::statfs(path).ok())
            .is_some_and(|disk| IN_MEMORY.contains(&(disk.f_type as u32)))
    }

    /// Creates and locks the directory, and deletes the segments of an earlier process.
    pub(crate) fn claim(&mut self) -> Result<()> {
        let path = &self.path;
        if self.lock.is_some() && path.exists() {
            return Ok(());
        }
        let claim = || {
            create_directory(path, 0o700)?;
            let lock = open_lock(&path.join(LOCK))?;
            ensure!(
                try_lock(&lock, path)?,
                "another process uses it: give each server its own --disk-dir"
            );
            for entry in path.read_dir()? {
                let file = entry?.path();
                if file.extension().is_some_and(|it| it == EXTENSION) {
                    std::fs::remove_file(file)?;
                }
            }
            Ok(lock)
        };
        self.lock = Some(
            claim().with_context(|| format!("cannot keep cold values in {}", path.display()))?,
        );
        Ok(())
    }
}

/// Asks about the file system of a directory, or of its nearest ancestor that exists.
fn about_disk<T>(path: &Path, ask: impl Fn(&Path) -> Option<T>) -> Option<T> {
    std::path::absolute(path).ok()?.ancestors().find_map(ask)
}

/// Returns how many bytes the files leave free on a file system of some size.
pub(super) fn spare_bytes(size: u64, is_in_pod: bool) -> u64 {
    if is_in_pod { size / SPARE_PART_IN_POD } else { (size / SPARE_PART).min(SPARE_MAX) }
}

pub(crate) struct Files {
    directory: Directory,
    status: Arc<Status>,
    segments: Vec<Arc<Segment>>,
    /// The last segment takes further records.
    is_open: bool,
    created: u64,
    buffer: Buffer,
}

impl Files {
    pub(crate) fn new(directory: Directory, status: Arc<Status>) -> Self {
        let (segments, buffer) = Default::default();
        Files { directory, status, segments, is_open: false, created: 0, buffer }
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Appends records to the open segment, or to a new one if the open one has `segment_bytes`. A single record of that
    /// size gets a segment to itself, which never needs compaction. Reports a failure.
    pub(crate) fn append(
        &mut self,
        records: &[&Record],
        segment_bytes: usize,
    ) -> Option<(Arc<Segment>, Vec<Extent>)> {
        let segment = match records {
            [one] if one.size() >= segment_bytes => self.create().inspect(|own| {
                self.segments.insert(self.segments.len() - usize::from(self.is_open), own.clone());
            }),
            _ => self.open_segment(segment_bytes),
        };
        let appended = segment.and_then(|segment| {
            let extents = segment.append(records, &mut self.buffer);
            Ok((
                extents.with_context(|| format!("cannot write {}", segment.path.display()))?,
                segment,
            ))
        });
        self.buffer.limit(KEPT_BYTES);
        match appended {
            Ok((extents, segment)) => Some((segment, extents)),
            Err(error) => {
                self.is_open = false;
                self.status.write_errors.fetch_add(1, Relaxed);
                self.status.note(format!("{error:#}; keys are evicted instead of going to disk"));
                None
            }
        }
    }

    fn open_segment(&mut self, segment_bytes: usize) -> Result<Arc<Segment>> {
        let takes_more =
            |last: &&Arc<Segment>| self.is_open && last.bytes() < segment_bytes && !last.is_lost();
        if let Some(open) = self.segments.last().filter(takes_more) {
            return Ok(open.clone());
        }
        let segment = self.create()?;
        self.segments.push(segment.clone());
        self.is_open = true;
        Ok(segment)
    }

    fn create(&mut self) -> Result<Arc<Segment>> {
        self.directory.claim()?;
        let mut numbers: Vec<u16> = self.segments.iter().map(|it| it.number).collect();
        numbers.sort_unstable();
        let number = (0..=u16::MAX).find(|free| numbers.binary_search(free).is_err());
        self.created += 1;
        let path = self.path().join(format!("{:08}.{EXTENSION}", self.created));
        let created = number
            .ok_or_else(|| io::Error::other("there are too many files"))
            .and_then(|number| Segment::create(path.clone(), number, self.status.clone()));
        Ok(Arc::new(created.with_context(|| format!("cannot create {}", path.display()))?))
    }

    /// Returns whether a segment has no live record.
    pub(crate) fn has_empty(&self) -> bool {
        self.segments.iter().any(|it| it.live_bytes() == 0)
    }

    /// Deletes the segments that nobody else refers to. So only this thread ever waits for a deletion.
    pub(crate) fn remove_unused(&mut self) {
        self.is_open &= self.segments.last().is_some_and(|last| Arc::strong_count(last) > 1);
        self.segments.retain(|it| Arc::strong_count(it) > 1);
    }

    /// Returns the closed segment with the least share of live records, unless hardly anything would be gained by it. The
    /// segments with the `skipped` numbers do not count.
    pub(crate) fn emptiest(&self, skipped: &[u16]) -> Option<Arc<Segment>> {
        let closed = &self.segments[..self.segments.len() - usize::from(self.is_open)];
        let share = |it: &Segment| it.live_bytes() * 1024 / it.bytes().max(1) as u64;
        let candidates = closed
            .iter()
            .filter(|it| it.live_bytes() > 0 && !it.is_lost() && !skipped.contains(&it.number));
        candidates.min_by_key(|it| share(it)).filter(|it| share(it) < 1024 * 7 / 8).cloned()
    }

    /// Reads the part of a segment that begins at an offset.
    pub(crate) fn scan(&mut self, segment: &Segment, from: usize) -> Scanned {
        segment.scan(from, &mut self.buffer)
    }

    /// Returns how many bytes the files can take on their file system, if that is known.
    pub(crate) fn room(&self) -> Option<u64> {
        let disk = about_disk(self.path(), |path| rustix::fs::statvfs(path).ok());
        // Some file systems report no size at all.
        let disk = disk.filter(|it| it.f_blocks > 0)?;
        // Kubernetes sets this variable in every container.
        let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
        let spare = spare_bytes(disk.f_blocks.saturating_mul(disk.f_frsize), is_in_pod);
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        Some(self.status.file_bytes.load(Relaxed).saturating_add(free).saturating_sub(spare))
    }

    /// Reports it if somebody has deleted segments. They stay readable, since they are open.
    pub(crate) fn notice_deletions(&self) {
        if [self.segments.first(), self.segments.last(), fastrand::choice(&self.segments)]
            .into_iter()
            .flatten()
            .any(|it| it.is_deleted())
        {
            self.status.note(format!(
                "files in {} were deleted; their values stay readable, and take room until they are replaced",
                self.path().display()
            ));
        }
    }
}
