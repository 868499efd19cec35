//! Lets `larder server` start although a small file of a member is damaged, if the server can do without that file.
//!
//! Most of these files are copies of what the leader knows. Such a file is renamed to `NAME.damaged`, and the member
//! goes on as if it had never had one. Originals stay, so that the start fails with their advice: the slot table and the
//! metadata of a coordinator that decides alone, and the identities of that coordinator's nodes.

use super::{CLUSTER, COORDINATORS, DataDir, GROUP, IDENTITY, INCARNATION, METADATA, TABLE};
use crate::filesystem::sync_directory;
use anyhow::{Context, Result, ensure};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

impl DataDir {
    /// Repairs the directories of a server's coordinator and nodes. `joins` says whether the server has `--join`.
    pub(crate) fn repair_server(path: &str, nodes: &[PathBuf], joins: bool) -> Result<()> {
        if !Path::new(path).exists() {
            return Ok(());
        }
        let data = Self::open_repaired(path)?;
        if data.has_entered_group() {
            data.set_aside_if_damaged(TABLE, data.read_table())?;
        }
        let table = data.read_table()?;
        if table.is_none() && (joins || data.is_in_group()?) {
            data.set_aside_if_damaged(METADATA, data.metadata())?;
        }
        // Any other coordinator would found a second cluster without the files of its voter.
        if (joins || table.is_some() || data.is_superseded()?) && data.group_dir().exists() {
            data.set_aside_if_damaged(IDENTITY, data.identity())?;
            data.set_aside_if_damaged(GROUP, data.check_voter())?;
        }
        let has_one_primary = table.is_some_and(|table| table.members.len() == 1);
        for node in nodes {
            let node = Self::open_repaired(&node.to_string_lossy())?;
            node.set_aside_if_damaged(METADATA, node.metadata())?;
            let identity = node.path.join(IDENTITY);
            let has_run = node.path.join(INCARNATION).exists();
            ensure!(
                !(has_one_primary && has_run) || identity.exists() && node.identity().is_ok(),
                "{} is missing or damaged: restore it. If this server is alone, you can remove {} instead, and it \
                 keeps its keys",
                identity.display(),
                data.path.join(TABLE).display()
            );
            node.set_aside_if_damaged(IDENTITY, node.identity())?;
        }
        Ok(())
    }

    /// Opens a directory, and repairs the files that no member needs.
    fn open_repaired(path: &str) -> Result<Self> {
        let data = Self::lock(path)?;
        match data.last_incarnation() {
            // The files of a newer release are not damaged.
            Err(error) if !error.is::<serde_json::Error>() => return Err(error),
            read => data.set_aside_if_damaged(INCARNATION, read)?,
        }
        data.set_aside_if_damaged(COORDINATORS, data.coordinators())?;
        data.set_aside_if_damaged(CLUSTER, data.belonging())?;
        Ok(data)
    }

    /// Takes the result of reading a file. An error of the disk or of permissions says nothing about its content.
    fn set_aside_if_damaged<T>(&self, name: &str, read: Result<T>) -> Result<()> {
        let Err(error) = read else { return Ok(()) };
        if error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() != ErrorKind::NotFound) {
            return Err(error);
        }
        let path = self.path.join(name);
        let aside = path.with_added_extension("damaged");
        // A directory does not replace an earlier one.
        drop(std::fs::remove_dir_all(&aside));
        let renamed = std::fs::rename(&path, &aside).and_then(|()| sync_directory(&self.path));
        renamed.with_context(|| format!("{error:#}; cannot rename it"))?;
        tracing::warn!(
            cause = %error.root_cause(),
            "{} is damaged, and is set aside as {name}.damaged: the server goes on without it",
            path.display()
        );
        Ok(())
    }
}
