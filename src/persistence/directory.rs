//! The files in a node's `--snapshot-dir`, and its lock.

use super::watermark;
use crate::filesystem::{Draft, create_directory, deferred, open_lock, sync_directory, try_lock};
use crate::state::NodeHandle;
use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Written at a stop. The node has not served since.
pub(super) const FINAL: &str = "final.snapshot";
/// The newest of the other snapshots.
pub(super) const LATEST: &str = "latest.snapshot";
/// The log.
pub(super) const LOG: &str = "append.log";
const LOCK: &str = "snapshot.lock";

/// How long another process may take to begin its final snapshot, or to exit after it.
const LOCK_PATIENCE: Duration = Duration::from_secs(2);
/// How long that snapshot may stay the same size, as it does while it is synced.
const SYNC_PATIENCE: Duration = Duration::from_secs(60);

/// Returns the directory of a node, and opens it if it was only planned.
pub(super) fn of(node: &NodeHandle) -> Result<&Path> {
    // The threads for the log and for snapshots would each take the other's lock for that of another process.
    static OPENING: Mutex<()> = Mutex::new(());
    if let Some(path) = node.saves.planned_directory.get() {
        let _opening = OPENING.lock();
        if node.saves.directory().is_none() {
            node.saves.set_directory(path.clone(), lock(path)?);
        }
    }
    node.saves.directory().context("there is no --snapshot-dir")
}

pub(super) fn has(directory: &Path, name: &str) -> Result<bool> {
    let path = directory.join(name);
    path.try_exists().with_context(|| format!("cannot read {}", path.display()))
}

/// Returns whether a node has used a directory, or the nodes of `up` have.
pub(crate) fn is_used(directory: &Path) -> bool {
    let inner = directory.read_dir().into_iter().flatten().flatten();
    let mut of_up = inner.filter(|entry| {
        entry
            .file_name()
            .to_str()
            .is_some_and(|name| name == "node-1" || name.starts_with("slots-0-"))
    });
    directory.join(LOCK).exists() || of_up.any(|entry| entry.path().join(LOCK).exists())
}

/// Creates and locks a directory, and removes the remains of interrupted saves.
pub(super) fn lock(directory: &Path) -> Result<File> {
    let unusable = || format!("cannot use {} for snapshots (--snapshot-dir)", directory.display());
    create_directory(directory, 0o700).with_context(unusable)?;
    let file = open_lock(&directory.join(LOCK)).with_context(unusable)?;
    // A script that has sent a signal may start the next process before the final snapshot is written.
    let (mut since, mut written) = (Instant::now(), None);
    while !try_lock(&file, directory).with_context(unusable)? {
        let size = fs::metadata(temporary(directory, FINAL)).ok().map(|file| file.len());
        if size != written {
            if written.is_none() {
                tracing::info!("waiting for the previous process to save its final snapshot");
            }
            (since, written) = (Instant::now(), size);
        }
        if since.elapsed() > if size.is_some() { SYNC_PATIENCE } else { LOCK_PATIENCE } {
            bail!("{}: another process uses it; each node needs its own", unusable());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    // This also finds a directory that cannot be written now, and not at the stop.
    for name in [FINAL, LATEST, LOG] {
        if let Err(error) = draft(directory, name)
            && !deferred::is_active()
        {
            return Err(error).with_context(unusable);
        }
    }
    Ok(file)
}

/// Renames a file durably. Returns whether it exists.
pub(super) fn rename(directory: &Path, from: &str, to: &str) -> Result<bool> {
    let from = directory.join(from);
    let target = directory.join(to);
    let unix_ms = watermark::get(&from).filter(|_| to == LATEST);
    watermark::clear(&from);
    watermark::clear(&target);
    match fs::rename(&from, &target).and_then(|()| sync_directory(directory)) {
        Ok(()) => {
            unix_ms.into_iter().for_each(|unix_ms| watermark::set(&target, unix_ms));
            Ok(true)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).context(format!("cannot rename {} to {to}", from.display())),
    }
}

/// Removes a file durably, if it exists.
pub(super) fn remove(directory: &Path, name: &str) -> Result<()> {
    remove_file(&directory.join(name))
}

/// Like [`remove`], for a whole path.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    watermark::clear(path);
    match fs::remove_file(path).and_then(|()| sync_directory(&path.with_file_name("."))) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        done => done.with_context(|| format!("cannot remove {}", path.display())),
    }
}

pub(super) fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

fn temporary(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.tmp"))
}

pub(super) fn draft(directory: &Path, name: &str) -> io::Result<Draft> {
    Draft::create(temporary(directory, name), directory.join(name))
}
