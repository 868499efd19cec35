//! Changes of directories that survive a power cut.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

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
