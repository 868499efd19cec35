//! Tells a file that an operator has put back or shortened from one that the server has left.
//!
//! Snapshots and logs contain the time of their last state. When such a state is durable, the server records its time
//! as the file's *watermark*: an empty file such as `append.log.seen-1700000000000`. No crash makes a file older than
//! its watermark. The time is in the name, so that an archive which is unpacked over the directory adds its own
//! watermark and leaves the higher one. Times of modification would not do, as copying a directory changes them.
//!
//! A watermark that is missing or too low only means that the newest file wins, so errors are ignored here.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

fn path_of(file: &Path, unix_ms: u64) -> PathBuf {
    file.with_added_extension(format!("seen-{unix_ms}"))
}

fn all(file: &Path) -> Vec<u64> {
    let entries = file.with_file_name(".").read_dir().into_iter().flatten().flatten();
    let time = |name: &str| {
        name.strip_prefix(file.file_name()?.to_str()?)?.strip_prefix(".seen-")?.parse().ok()
    };
    entries.filter_map(|entry| time(entry.file_name().to_str()?)).collect()
}

pub(super) fn get(file: &Path) -> Option<u64> {
    all(file).into_iter().max()
}

pub(super) fn set(file: &Path, unix_ms: u64) {
    clear(file);
    drop(File::create(path_of(file, unix_ms)));
}

/// Must precede the replacement of a file: after the clock was set back, the new file would pass for an old one.
pub(super) fn clear(file: &Path) {
    all(file).into_iter().for_each(|unix_ms| drop(fs::remove_file(path_of(file, unix_ms))));
}

/// Must precede a change after which a file has this time, for the same reason.
pub(super) fn lower(file: &Path, unix_ms: u64) {
    if get(file) > Some(unix_ms) {
        set(file, unix_ms);
    }
}
