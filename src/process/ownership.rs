//! Explains a start that fails because its directory belongs to another user, as a directory of Redis does.

use anyhow::{Error, anyhow};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Adds the owner and the remedies to an error about permissions. Returns other errors as they are.
pub(super) fn explain(error: Error, directory: &Path) -> Error {
    let text = format!("{error:#}");
    // Some errors have been turned into text on their way here.
    let is_denial = text.contains(&Errno::ACCESS.to_string());
    let Some(path) = first_forbidden(directory).filter(|_| is_denial) else { return error };
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    let Some(owner) = path.metadata().ok().filter(|it| it.uid() != user) else { return error };
    let (path, directory) = (path.display(), shell_word(&directory.to_string_lossy()));
    let (uid, gid) = (owner.uid(), owner.gid());
    anyhow!(
        "{text}. {path} belongs to user {uid}, but Larder runs as user {user}. Run Larder as the owner (in Docker: \
         `--user {uid}:{gid}`). Or, if the directory is only for the cache, give it to Larder, as root: \
         `mkdir -p {directory} && chown -R {user}:{group} {directory}`"
    )
}

/// Quotes a name if necessary. With a space in the name, the suggested `chown` would otherwise change other directories.
fn shell_word(name: &str) -> String {
    let is_plain = name.chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
    if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

/// Returns the directory or its nearest visible parent if this process may not write there, or else an entry of the
/// directory that this process may not read.
fn first_forbidden(directory: &Path) -> Option<PathBuf> {
    let forbids = |path: &Path, wanted| access(path, wanted) == Err(Errno::ACCESS);
    let visible = directory.ancestors().find(|path| path.exists())?;
    if forbids(visible, Access::WRITE_OK | Access::EXEC_OK) {
        return Some(visible.to_owned());
    }
    let mut entries = directory.read_dir().ok()?.flatten().map(|entry| entry.path());
    // Most file systems have a lost+found that only root may read.
    entries.find(|path| !path.ends_with("lost+found") && forbids(path, Access::READ_OK))
}
