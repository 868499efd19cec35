//! The directory of a `larder server` that has only ever run alone. It holds a cluster of one, which its user does not think
//! of as one.

use super::layout::Layout;
use super::standbys::{NODE_DIR, STANDBY_DIR};
use crate::config::{Config, Setting, find};
use crate::config_file::FILE;
use crate::membership::DataDir;
use crate::snapshot;
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};

/// Prepares such a directory, before the members open it.
pub(super) fn prepare(config: &Config, layout: &Layout) -> Result<()> {
    let snapshots = config.text_of(Setting::SnapshotDir);
    let path = match config.text_of(Setting::DataDir) {
        path if !path.is_empty() => path,
        _ if snapshots.is_empty() => return Ok(()),
        _ => format!("{snapshots}/member"),
    };
    if !Path::new(&path).exists() {
        return Ok(());
    }
    let data = DataDir::open(&path)?;
    let Some(table) = data.read_table()? else { return Ok(()) };
    let nodes = [NODE_DIR, STANDBY_DIR].map(|name| format!("{name}1"));
    let open = |name| DataDir::open(&format!("{path}/{name}"));
    let own = nodes.iter().filter(|name| Path::new(&path).join(name).exists()).map(open);
    let own = own.collect::<Result<Vec<_>>>()?;
    let ids = own.iter().map(DataDir::member_id).collect::<Result<Vec<_>>>()?;
    let standbys = table.streams().map(|(_, stream)| &stream.standby);
    if data.is_in_group()? || !table.members.values().chain(standbys).all(|it| ids.contains(&it.id))
    {
        return Ok(());
    }
    let files = nodes.iter().filter(|_| !snapshots.is_empty()).flat_map(|name| {
        [false, true]
            .map(|is_set_aside| snapshot::files(&Path::new(&snapshots).join(name), is_set_aside))
    });
    let files: Vec<PathBuf> = files.flatten().collect();
    // As in Redis, what the user has written for this start holds.
    let content = FILE.get().map(|file| &file.at_start);
    let is_given = |name: &str| {
        content.is_some_and(|it| it.values.contains_key(name) || it.overridden.contains(name))
            && find(name.as_bytes()).is_some_and(|param| !param.is_uniform())
    };
    let has_users = !config.text_of(Setting::Aclfile).is_empty()
        || content.is_some_and(|it| !it.users.is_empty());
    for (member, is_original) in [(&data, true)].into_iter().chain(own.iter().map(|it| (it, false)))
    {
        member.forget_metadata(is_given, has_users, is_original)?;
    }
    // With nothing to lose, it joins like a new machine. Otherwise two such machines would stay two clusters.
    if !layout.join.is_empty()
        && !data.has_users()?
        && files.iter().all(|it| snapshot::is_blank(it))
    {
        files.iter().try_for_each(fs::remove_file).context("cannot remove an empty snapshot")?;
        own.iter().chain([&data]).try_for_each(DataDir::forget_cluster)?;
    }
    Ok(())
}
