//! Changes of files and directories that survive a power cut.
//!
//! Shared folders and network volumes lack some operations: hard links, locks, reserving room, syncing a directory, or
//! permissions. Redis needs none of these, so each has a substitute here, or is left out.

pub(crate) mod deferred;
pub(crate) mod reserve;

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use rustix::io::Errno;
use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Creates a directory and its missing parents, and syncs each into its own parent. Otherwise a power cut could take it
/// away with all files in it, although these are synced.
pub(crate) fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let new: Vec<&Path> = path.ancestors().take_while(|directory| !directory.exists()).collect();
    DirBuilder::new().recursive(true).mode(mode).create(&path)?;
    for parent in new.iter().filter_map(|directory| directory.parent()) {
        match sync_directory(parent) {
            // One may be allowed to create a directory in a parent, but not to read that.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Opens a file that exists only to be locked. On a disk that cannot be written, reading it suffices for that.
pub(crate) fn open_lock(path: &Path) -> io::Result<File> {
    let opened = File::options().append(true).create(true).mode(0o600).open(path);
    opened.or_else(|error| File::open(path).map_err(|_| error))
}

/// Returns whether an error says that the file system lacks an operation.
fn is_unsupported(error: &io::Error) -> bool {
    let errors = [Errno::OPNOTSUPP, Errno::NOSYS, Errno::INVAL, Errno::BADF, Errno::NOLCK];
    Errno::from_io_error(error).is_some_and(|it| errors.contains(&it))
}

/// Locks a file until it is closed. Returns false if another process has the lock.
pub(crate) fn try_lock(file: &File, directory: &Path) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) if is_unsupported(&error) => {
            let directory = directory.display();
            tracing::warn!(%directory, %error, "this file system has no locks: start no second process with this directory");
            Ok(true)
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}

pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    let synced = File::open(path)?.sync_all();
    synced.or_else(|error| if is_unsupported(&error) { Ok(()) } else { Err(error) })
}

/// Reserves room for a range of a file. Returns false if the file system cannot do that.
pub(crate) fn allocate(file: &File, flags: FallocateFlags, range: Range<u64>) -> io::Result<bool> {
    match fallocate(file, flags, range.start, range.end - range.start).map_err(io::Error::from) {
        Err(error) if is_unsupported(&error) => Ok(false),
        allocated => allocated.map(|()| true),
    }
}

/// Gives a file these permissions. Where all files have the same ones, even setting those would fail.
pub(crate) fn set_permissions(file: &File, permissions: Permissions) -> io::Result<()> {
    if file.metadata()?.permissions() == permissions {
        Ok(())
    } else {
        file.set_permissions(permissions)
    }
}

/// Removes a file from the page cache, which counts towards the memory of a container. Pages that are not written yet
/// stay until the next call.
pub(crate) fn uncache(file: &File) {
    fadvise(file, 0, None, Advice::DontNeed).ok();
}

/// Does the same for a file, or for the files of a directory, that were read.
pub(crate) fn uncache_path(path: &Path) {
    let inner = path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    // Opening a pipe would wait for its writer.
    let files = inner.chain([path.to_owned()]).filter(|path| path.is_file());
    files.filter_map(|path| File::open(path).ok()).for_each(|file| uncache(&file));
}

/// Replaces `to` by a hard link to a file. Where the file system allows no link, a copy takes its place, with the same
/// time of modification and, if possible, the same permissions.
pub(crate) fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    let temporary = to.with_added_extension("tmp");
    drop(fs::remove_file(&temporary));
    if fs::hard_link(from, &temporary).is_ok() {
        return Draft { file: File::open(&temporary)?, temporary, target: to.to_owned() }.commit();
    }
    let (draft, about) = (draft_copy(from, to)?, from.metadata()?);
    drop(draft.file.set_modified(about.modified()?));
    drop(set_permissions(&draft.file, about.permissions()));
    draft.commit()
}

/// Replaces a file by a copy of another, atomically and durably.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    draft_copy(from, to)?.commit()
}

fn draft_copy(from: &Path, to: &Path) -> io::Result<Draft> {
    let mut draft = Draft::create(to.with_added_extension("tmp"), to.to_owned())?;
    let mut source = File::open(from)?;
    io::copy(&mut source, &mut draft.file)?;
    uncache(&source);
    Ok(draft)
}

/// A file that replaces another one when it is complete, and is removed otherwise. Only its owner may read it.
pub(crate) struct Draft {
    pub(crate) file: File,
    temporary: PathBuf,
    target: PathBuf,
}

impl Draft {
    /// Both paths must be in one directory. What a crash has left at the first is replaced.
    pub(crate) fn create(temporary: PathBuf, target: PathBuf) -> io::Result<Self> {
        // If one stays, the next line fails.
        drop(fs::remove_file(&temporary));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        Ok(Draft { file, temporary, target })
    }

    /// Replaces the target. After a power cut, either the old or the new file is there.
    pub(crate) fn commit(self) -> io::Result<()> {
        self.file.sync_all()?;
        uncache(&self.file);
        fs::rename(&self.temporary, &self.target)?;
        let directory = self.target.parent().filter(|it| !it.as_os_str().is_empty());
        sync_directory(directory.unwrap_or(Path::new(".")))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // After a commit there is none.
        drop(fs::remove_file(&self.temporary));
    }
}
