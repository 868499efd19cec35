//! The directory in which a node keeps its cold values.

use crate::config::{Config, Misuse, Setting};
use crate::disk::Directory;
use crate::store::Store;
use anyhow::Result;
use std::path::Path;
use std::sync::Arc;

/// The subdirectory of `--dir` or `--disk-dir`.
const NAME: &str = "cold";

/// Returns `--disk-dir`, or else `--dir`, if there is one.
fn root(config: &Config) -> Option<String> {
    let roots = [Setting::DiskDir, Setting::SnapshotDir].map(|it| config.text_of(it));
    roots.into_iter().find(|it| !it.is_empty())
}

/// Returns why a directory cannot take cold values, if it is in memory. They would free none there, and the system would
/// end the process when `maxdisk` fills.
fn why_unusable(root: &str) -> Option<String> {
    Directory::is_in_memory(Path::new(root)).then(|| {
        format!("maxdisk needs a disk, but {root} is in memory (tmpfs): give a --disk-dir on a disk, or raise maxmemory instead")
    })
}

/// Refuses a `maxdisk` among the flags that their directory cannot take. One that a cluster has stored only gets a warning.
pub(super) fn check(config: &Config) -> Result<(), Misuse> {
    let root = root(config).filter(|_| config.text_of(Setting::Maxdisk) != "0");
    root.as_deref().and_then(why_unusable).map(Misuse).map_or(Ok(()), Err)
}

/// Gives a store its directory, if there is one, and deletes the files of the last run. That comes before any key is loaded.
pub(super) fn open(store: &Arc<Store>, config: &Config, subdirectory: Option<&str>) -> Result<()> {
    let Some(root) = root(config) else { return Ok(()) };
    let mut path = Path::new(&root).join(NAME);
    path.extend(subdirectory);
    let mut directory = Directory::at(path);
    if !config.text_of(Setting::DiskDir).is_empty() && store.tier.maxdisk() > 0 {
        directory.claim()?;
    } else if directory.path().exists()
        && let Err(error) = directory.claim()
    {
        // A server must start on a full or read-only disk. The first write of a value tries again.
        tracing::warn!("{error:#}");
    }
    match why_unusable(&root) {
        Some(reason) => _ = store.tier.unusable.get_or_init(|| reason),
        None => store.allow_disk(directory, crate::dump::ON_DISK, || crate::stats::now_us() / 1000),
    }
    Ok(())
}
