//! Lets a lone server start on a disk that it cannot write to.
//!
//! A start changes files: the slot table has to name the new process, and the log has to be continued. If the disk has
//! no room for that, these changes wait here, in their order, and the files stay as the last process left them. The
//! server answers reads meanwhile. It refuses writes, snapshots and other machines: after a crash, the unchanged files
//! would count as an exact copy of its keys. [`catch_up`] makes the changes once there is room.

use super::{Draft, allocate, reserve};
use anyhow::{Context, Result};
use parking_lot::Mutex;
use rustix::fs::FallocateFlags;
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};

type Step = Arc<dyn Fn() -> Result<()> + Send + Sync>;

#[derive(Clone, PartialEq)]
struct Replacement {
    path: PathBuf,
    bytes: Vec<u8>,
}

/// The changes that wait. Steps follow all files, since a log must not name a slot table that is not stored.
struct Queue {
    files: VecDeque<Replacement>,
    steps: VecDeque<Step>,
}

/// What was missing at the start.
struct Shortage {
    directory: PathBuf,
    bytes: u64,
    reason: String,
}

/// Only cleared while `QUEUE` is locked and empty.
static IS_ACTIVE: AtomicBool = AtomicBool::new(false);
static QUEUE: Mutex<Queue> = Mutex::new(Queue { files: VecDeque::new(), steps: VecDeque::new() });
static SHORTAGE: OnceLock<Shortage> = OnceLock::new();
/// Locked during [`catch_up`].
static IS_ABANDONED: Mutex<bool> = Mutex::new(false);

/// Defers all changes from now on, unless this many bytes can be written to a directory.
pub(crate) fn begin_unless_room(directory: &Path, bytes: u64) {
    if let Err(error) = try_room(directory, bytes) {
        let reason = format!("cannot write {} KB to {}: {error}", bytes >> 10, directory.display());
        tracing::error!("{reason}; serving reads only, until there is room");
        SHORTAGE.get_or_init(|| Shortage { directory: directory.to_owned(), bytes, reason });
        IS_ACTIVE.store(true, SeqCst);
    }
}

fn try_room(directory: &Path, bytes: u64) -> io::Result<()> {
    let mut draft = Draft::create(directory.join("room.new"), PathBuf::new())?;
    if !allocate(&draft.file, FallocateFlags::empty(), 0..bytes)? {
        io::copy(&mut io::repeat(1).take(bytes), &mut draft.file)?;
    }
    Ok(())
}

#[inline(always)]
pub(crate) fn is_active() -> bool {
    IS_ACTIVE.load(SeqCst)
}

/// Returns why changes are deferred, if they are.
#[inline(always)]
pub(crate) fn reason() -> Option<&'static str> {
    is_active().then(|| SHORTAGE.get()).flatten().map(|shortage| shortage.reason.as_str())
}

/// Replaces a small file atomically and durably: now, or when there is room.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<()> {
    let mut queue = QUEUE.lock();
    if !is_active() {
        drop(queue);
        return write(path, bytes);
    }
    match queue.files.iter_mut().find(|file| file.path == path) {
        Some(file) => file.bytes = bytes.to_vec(),
        None => queue.files.push_back(Replacement { path: path.to_owned(), bytes: bytes.to_vec() }),
    }
    Ok(())
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let written = reserve::with_room(|| {
        let mut draft = Draft::create(path.with_extension("new"), path.to_owned())?;
        draft.file.write_all(bytes)?;
        draft.commit()
    });
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Reads a file as [`replace`] has left it, or is going to.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let waiting = QUEUE.lock().files.iter().find(|file| file.path == path).cloned();
    waiting.map_or_else(|| std::fs::read(path), |file| Ok(file.bytes))
}

/// Runs a step that changes files: now, or when there is room. A deferred step is repeated until it succeeds.
pub(crate) fn run(step: impl Fn() -> Result<()> + Send + Sync + 'static) -> Result<()> {
    let mut queue = QUEUE.lock();
    if is_active() {
        queue.steps.push_back(Arc::new(step));
        return Ok(());
    }
    drop(queue);
    step()
}

/// Makes the deferred changes if there is room now.
pub(crate) fn catch_up() {
    let is_abandoned = IS_ABANDONED.lock();
    if *is_abandoned || SHORTAGE.get().is_none_or(|it| try_room(&it.directory, it.bytes).is_err()) {
        return;
    }
    while is_active() {
        if let Err(error) = make_next_change() {
            return tracing::warn!("{error:#}; still serving reads only");
        }
    }
    tracing::info!("the disk has room again: writes are accepted");
}

fn make_next_change() -> Result<()> {
    let queue = QUEUE.lock();
    if let Some(file) = queue.files.front().cloned() {
        drop(queue);
        write(&file.path, &file.bytes)?;
        // A newer content that has arrived meanwhile stays in the queue.
        QUEUE.lock().files.retain(|waiting| *waiting != file);
    } else if let Some(step) = queue.steps.front().cloned() {
        drop(queue);
        step()?;
        QUEUE.lock().steps.pop_front();
    } else {
        IS_ACTIVE.store(false, SeqCst);
    }
    Ok(())
}

/// Gives the deferred changes up, as the process stops. Returns whether there were any: then no key has been written
/// since the start, and the files of the last process have all.
pub(crate) fn abandon() -> bool {
    *IS_ABANDONED.lock() = true;
    is_active()
}
