//! Keeps room on a server's disk for its small files.
//!
//! Every way out of a full disk needs a small write: turning the log off changes the stored settings, and a switchover
//! or a stop changes the slot table. So the server allocates a file without content, and shortens that file when such
//! a write finds no room. It frees only a little at a time, since whatever has filled the disk would take the rest.

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

const BYTES: u64 = 2 << 20;
const STEP_BYTES: u64 = 32 << 10;

static RESERVE: Mutex<Option<File>> = Mutex::new(None);

/// Keeps the reserve in this directory. A server that cannot create the file runs without a reserve.
pub(crate) fn open(directory: &Path) {
    *RESERVE.lock() = super::open_lock(&directory.join("reserve")).ok();
    refill();
}

/// Gives the reserve its full size, unless that would fill the disk.
pub(crate) fn refill() {
    if let Some(file) = &*RESERVE.lock()
        && file.metadata().is_ok_and(|about| about.len() < BYTES)
        && fstatvfs(file).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= 2 * BYTES)
    {
        fallocate(file, FallocateFlags::empty(), 0, BYTES).ok();
    }
}

/// Repeats a write with room from the reserve for as long as the disk is full. A failed attempt must have no effect.
pub(crate) fn with_room(mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let is_full = |kind| matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    loop {
        match write() {
            Err(error) if is_full(error.kind()) && release().is_some() => {}
            result => return result,
        }
    }
}

fn release() -> Option<()> {
    let reserve = RESERVE.lock();
    let file = reserve.as_ref()?;
    file.set_len(file.metadata().ok()?.len().checked_sub(STEP_BYTES)?).ok()?;
    // A journaling file system reuses the blocks only after a commit.
    file.sync_all().ok()
}
