//! Changes of files and directories that survive a power cut.

pub(crate) mod deferred;
pub(crate) mod reserve;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Creates a directory and its missing parents, and syncs each into its own parent. Otherwise a power cut could take it
/// away with all files in it, although these are synced.
pub(crate) fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let new: Vec<&Path> = path.ancestors().take_while(|directory| !directory.exists()).collect();
    DirBuilder::new().recursive(true).mode(mode).create(&path)?;
    for parent in new.iter().filter_map(|directory| directory.parent()) {
        match File::open(parent) {
            // One may be allowed to create a directory in a parent, but not to read that.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            parent => parent?.sync_all()?,
        }
    }
    Ok(())
}

/// Opens a file that exists only to be locked. On a disk that cannot be written, reading it suffices for that.
pub(crate) fn open_lock(path: &Path) -> io::Result<File> {
    let opened = File::options().append(true).create(true).mode(0o600).open(path);
    opened.or_else(|error| File::open(path).map_err(|_| error))
}

pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Replaces `to` by a hard link to a file, or by a copy where the file system allows no link.
pub(crate) fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    let temporary = to.with_added_extension("tmp");
    drop(fs::remove_file(&temporary));
    if fs::hard_link(from, &temporary).is_ok() {
        return Draft { file: File::open(&temporary)?, temporary, target: to.to_owned() }.commit();
    }
    copy(from, to)
}

/// Replaces a file by a copy of another, atomically and durably.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut draft = Draft::create(to.with_added_extension("tmp"), to.to_owned())?;
    io::copy(&mut File::open(from)?, &mut draft.file)?;
    draft.commit()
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
