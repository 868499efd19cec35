//! The files of a member in `--data-dir`: its identity, the number of its incarnation, its cluster, the members that it was
//! to join, known coordinators, the cluster's metadata and, on the leader, the slot table.

pub(super) mod format;
mod metadata;
mod repair;

pub(super) use crate::filesystem::deferred::replace;

use super::tasks::spawn_blocking;
use super::wire::node_id;
use crate::cluster::metadata::Metadata;
use crate::cluster::{ClusterId, NodeId, Table};
use crate::filesystem::{Draft, create_directory, open_lock, sync_directory};
use anyhow::{Context, Result, anyhow};
use libp2p::identity::Keypair;
use metadata::MetadataFile;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

const IDENTITY: &str = "identity";
const INCARNATION: &str = "boot.json";
const TABLE: &str = "table.json";
const COORDINATORS: &str = "coordinators.json";
const CLUSTER: &str = "cluster.json";
const JOIN: &str = "join.json";
const METADATA: &str = "metadata.json";
const GROUP: &str = "group";
/// Advice for a damaged slot table.
const TABLE_HELP: &str = "restore the file from a copy that is not older; if there is none, stop all nodes and \
                          coordinators, remove it, and start this coordinator first. A lone server keeps its keys";

/// The number of an incarnation, as stored.
#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "it has no start counter")]
enum Incarnation {
    /// An object, so that a truncated file is not read as a smaller number.
    Object { boot: u64 },
    /// Format 1.
    Bare(u64),
}

/// Replaces the slot table when a group of coordinators has taken over. Earlier releases then report the table as
/// damaged instead of using an outdated one.
#[derive(Serialize, Deserialize)]
struct Superseded {
    #[serde(default)]
    superseded: bool,
}

/// The cluster in which a member has served.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Belonging {
    pub(super) cluster: Option<ClusterId>,
    /// This coordinator has founded it, although the members that it was to join have another one.
    pub(super) is_second: bool,
}

/// The directory of a member. Only one process can use it at a time.
pub struct DataDir {
    path: PathBuf,
    _lock: File,
    /// Held while the addresses of coordinators are written.
    noting: Mutex<()>,
    metadata: MetadataFile,
}

impl DataDir {
    /// Returns when a member has last started with a directory.
    pub(crate) fn started_at(path: &str) -> Option<std::time::SystemTime> {
        Path::new(path).join(INCARNATION).metadata().and_then(|it| it.modified()).ok()
    }

    /// Opens a directory, and creates it if necessary.
    ///
    /// # Errors
    /// The directory cannot be used, another process uses it, or a newer release has written it.
    pub fn open(path: &str) -> Result<Self> {
        let data = Self::lock(path)?;
        // A newer format is refused before any file is changed or taken for damaged.
        data.last_incarnation()?;
        Ok(data)
    }

    fn lock(path: &str) -> Result<Self> {
        let what = || format!("the data directory {path}");
        create_directory(path.as_ref(), 0o777).with_context(what)?;
        let path = PathBuf::from(path);
        // The last incarnation may have ended between renaming a file and syncing the directory.
        sync_directory(&path).with_context(what)?;
        let lock = open_lock(&path.join("lock")).with_context(what)?;
        if !crate::filesystem::try_lock(&lock, &path).with_context(what)? {
            return Err(anyhow!(
                "another process uses it: stop that process, or give each server its own --dir, and each node or coordinator its own --data-dir"
            ))
            .with_context(what);
        }
        let metadata = MetadataFile::new(path.join(METADATA));
        Ok(DataDir { path, _lock: lock, noting: Mutex::default(), metadata })
    }

    /// Returns where it is.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the key pair that identifies this member permanently. The first start generates it.
    ///
    /// # Errors
    /// The file cannot be read or written, or is damaged.
    pub(crate) fn identity(&self) -> Result<Keypair> {
        let path = self.path.join(IDENTITY);
        let damaged =
            || format!("{} is damaged: remove it, and the member has a new name", path.display());
        if path.exists() {
            let bytes = std::fs::read(&path).with_context(|| path.display().to_string())?;
            return Keypair::from_protobuf_encoding(&bytes).with_context(damaged);
        }
        let pair = Keypair::generate_ed25519();
        replace(&path, &pair.to_protobuf_encoding()?)?;
        Ok(pair)
    }

    /// Returns the number of a new incarnation, greater than all before.
    ///
    /// # Errors
    /// The file cannot be read or written, or is damaged.
    pub fn next_incarnation(&self) -> Result<u64> {
        let boot = incarnation_now().max(self.last_incarnation()?.saturating_add(1));
        self.write(INCARNATION, &Incarnation::Object { boot })?;
        Ok(boot)
    }

    fn last_incarnation(&self) -> Result<u64> {
        let last = self.read(INCARNATION, "remove it, unless this machine's clock was set back")?;
        Ok(last.map_or(0, |(Incarnation::Object { boot } | Incarnation::Bare(boot))| boot))
    }

    /// Returns the slot table, if this member has ever decided on one.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub(crate) fn read_table(&self) -> Result<Option<Table>> {
        if self.is_superseded()? { Ok(None) } else { self.read(TABLE, TABLE_HELP) }
    }

    /// Returns whether a group of coordinators has taken over the slot table.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub(super) fn is_superseded(&self) -> Result<bool> {
        let file: Option<Superseded> = self.read(TABLE, TABLE_HELP)?;
        Ok(file.is_some_and(|file| file.superseded))
    }

    /// Marks the slot table as taken over by a group of coordinators, permanently.
    ///
    /// # Errors
    /// The old table may still be there.
    pub(super) fn supersede_table(&self) -> Result<()> {
        self.write(TABLE, &Superseded { superseded: true })
    }

    /// Returns the directory for the files of a voter.
    pub(super) fn group_dir(&self) -> PathBuf {
        self.path.join(GROUP)
    }

    /// Writes the slot table. After a power failure, either this table or the previous one is there.
    ///
    /// # Errors
    /// The file may contain either table.
    pub(crate) fn store_table(&self, table: &Table) -> Result<()> {
        self.write(TABLE, table)
    }

    /// Checks whether the slot table could be written: writes the temporary file, and removes it. Does not sync, since
    /// changes of the table would have to wait for that.
    ///
    /// # Errors
    /// It cannot be written.
    pub(super) fn check_table(&self, table: &Table) -> Result<()> {
        let (path, bytes) = (self.path.join(TABLE), format::encode(table)?);
        draft(&path, &bytes).map(drop).with_context(|| not_written(&path))
    }

    /// Returns the metadata: the original if this coordinator decides alone, otherwise a copy.
    pub(crate) fn metadata(&self) -> Result<Metadata> {
        let help = "replace it by the same file of another member. At a lone server, remove it: the keys stay, but \
                    users and settings return to those of its flags and files";
        Ok(metadata::read(&self.path.join(METADATA), help)?.unwrap_or_default())
    }

    /// Writes the metadata, unless a later call has been faster.
    pub(super) fn write_metadata(&self, metadata: &Metadata) -> Result<()> {
        self.metadata.write(metadata)
    }

    /// Changes the metadata, or a member's copy of it. No member of the cluster may be running.
    pub(crate) fn edit_metadata(
        &self,
        edit: impl Fn(&mut Metadata),
        is_original: bool,
    ) -> Result<()> {
        let stored = self.metadata()?;
        let mut metadata = stored.clone();
        edit(&mut metadata);
        if metadata == stored {
            return Ok(());
        }
        // It replaces a copy that a crash has left as it was.
        metadata.stamp.version += u64::from(is_original);
        self.metadata.replace(&metadata)
    }

    pub(crate) fn member_id(&self) -> Result<NodeId> {
        Ok(node_id(&self.identity()?.public().to_peer_id()))
    }

    /// Makes it the directory of a member that has never had a cluster. The slot table is deleted last: after a
    /// crash in between, the next start finds the table and repeats the cleanup.
    pub(crate) fn forget_cluster(&self) -> Result<()> {
        for name in [CLUSTER, COORDINATORS, METADATA, GROUP, TABLE] {
            let path = self.path.join(name);
            let removed = if name == GROUP {
                std::fs::remove_dir_all(&path)
            } else {
                std::fs::remove_file(&path)
            };
            match removed.and_then(|()| sync_directory(&self.path)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).with_context(|| path.display().to_string());
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) fn belonging(&self) -> Result<Belonging> {
        Ok(self
            .read(CLUSTER, "remove it, and this member joins the first cluster that it finds")?
            .unwrap_or_default())
    }

    pub(super) fn write_belonging(&self, belonging: &Belonging) -> Result<()> {
        self.write(CLUSTER, belonging)
    }

    /// Returns the last known addresses of coordinators.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub(crate) fn coordinators(&self) -> Result<Vec<String>> {
        let help = "remove it, and name a member to join by --join";
        Ok(self.read(COORDINATORS, help)?.unwrap_or_default())
    }

    /// Records the members that `--join` names. If it named none of them at the last start, this member changes to
    /// their cluster: it forgets the coordinators of the former one, and a node gets a new id, so that the former
    /// cluster does not take it for its own node. Does nothing without names.
    ///
    /// # Errors
    /// The files cannot be read or written, or are damaged.
    pub(crate) fn join(&self, names: &[String], is_node: bool) -> Result<()> {
        let before: Option<Vec<String>> = self.read(JOIN, "remove it")?;
        if names.is_empty() || before.as_deref() == Some(names) {
            return Ok(());
        }
        if before.is_some_and(|before| !names.iter().any(|name| before.contains(name))) {
            tracing::info!(
                "--join names other members than at the last start: forgetting the former cluster"
            );
            let files =
                [Some(CLUSTER), Some(COORDINATORS), Some(METADATA), is_node.then_some(IDENTITY)];
            for path in files.into_iter().flatten().map(|name| self.path.join(name)) {
                match std::fs::remove_file(&path) {
                    Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                        return Err(error).with_context(|| path.display().to_string());
                    }
                    _ => {}
                }
            }
        }
        self.write_list(JOIN, names)
    }

    /// Stores the addresses of coordinators in the background, if one is new: the caller has to renew leases, while a
    /// write lasts as long as the disk takes.
    pub(super) fn note_coordinators_later(self: &Arc<Self>, addresses: Vec<String>) {
        if !self.has_noted(&addresses) {
            let data = self.clone();
            drop(spawn_blocking(move || data.write_coordinators(&addresses)));
        }
    }

    /// Returns whether these addresses are stored. Former ones beside them do no harm.
    fn has_noted(&self, addresses: &[String]) -> bool {
        let is_noted = |noted: Vec<String>| addresses.iter().all(|address| noted.contains(address));
        self.coordinators().is_ok_and(is_noted)
    }

    pub(crate) fn write_coordinators(&self, addresses: &[String]) {
        let _turn = self.noting.lock();
        // A later call may have been faster, and knows more.
        if self.has_noted(addresses) {
            return;
        }
        if let Err(error) = self.write_list(COORDINATORS, addresses) {
            tracing::warn!(error = format!("{error:#}"), "cannot note the coordinators");
        }
    }

    /// Reads a file if it exists. `help` is the advice if it is damaged.
    fn read<T: DeserializeOwned>(&self, name: &str, help: &str) -> Result<Option<T>> {
        format::read(&self.path.join(name), help)
    }

    fn write<T: Serialize>(&self, name: &str, value: &T) -> Result<()> {
        replace(&self.path.join(name), &format::encode(value)?)
    }

    fn write_list(&self, name: &str, list: &[String]) -> Result<()> {
        replace(&self.path.join(name), &serde_json::to_vec(list)?)
    }
}

/// Reads the metadata in the directory of a member, which may be running.
pub(crate) fn stored_metadata(directory: &Path) -> Result<Option<Metadata>> {
    metadata::read(&directory.join(METADATA), "create its search indexes again with FT.CREATE")
}

/// Returns the cluster and the known coordinators of a member that has run below a feature level, and changes no file.
/// A damaged file is left to the start of the member, which reports it.
pub(super) fn cluster_below(
    directory: &Path,
    level: u16,
) -> Option<(Option<ClusterId>, Vec<String>)> {
    fn read<T: DeserializeOwned>(path: PathBuf) -> Option<T> {
        format::read(&path, "").ok()?
    }
    read::<Incarnation>(directory.join(INCARNATION))?;
    if stored_metadata(directory).ok()?.unwrap_or_default().stamp.level >= level {
        return None;
    }
    let joined = read::<Belonging>(directory.join(CLUSTER)).and_then(|it| it.cluster);
    let cluster = joined.or_else(|| read::<Table>(directory.join(TABLE))?.cluster);
    Some((cluster, read(directory.join(COORDINATORS)).unwrap_or_default()))
}

/// Returns the number of an incarnation that is not stored: the time in milliseconds since 1970.
pub(super) fn incarnation_now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |time| time.as_millis() as u64).max(1)
}

fn draft(path: &Path, bytes: &[u8]) -> std::io::Result<Draft> {
    let mut draft = Draft::create(path.with_extension("new"), path.to_owned())?;
    draft.file.write_all(bytes)?;
    Ok(draft)
}

fn not_written(path: &Path) -> String {
    format!("cannot write {}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_stays_itself() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let path = path.to_str().unwrap();
        let first = DataDir::open(path).unwrap();
        let taken = DataDir::open(path).err().unwrap();
        assert!(format!("{taken:#}").contains("another process"), "{taken:#}");
        let (id, incarnation) =
            (first.identity().unwrap().public(), first.next_incarnation().unwrap());
        assert!(first.read_table().unwrap().is_none() && first.coordinators().unwrap().is_empty());
        let table = Table { epoch: 7, ..Table::default() };
        first.store_table(&table).unwrap();
        first.write_coordinators(&["h:1".to_owned()]);
        drop(first);
        let second = DataDir::open(path).unwrap();
        assert_eq!(second.identity().unwrap().public(), id);
        assert!(second.next_incarnation().unwrap() > incarnation);
        assert_eq!(
            (second.read_table().unwrap(), second.coordinators().unwrap()),
            (Some(table), vec!["h:1".to_owned()])
        );
    }

    #[test]
    fn a_node_that_joins_others_forgets_its_former_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path().to_str().unwrap()).unwrap();
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let id = || data.identity().unwrap().public();
        let (first, known) = (id(), names(&["h:1"]));
        data.write_coordinators(&known);
        // An earlier release has not recorded the names.
        for join in [&["a:1"][..], &[], &["b:1", "a:1"], &["b:1"]] {
            data.join(&names(join), true).unwrap();
            assert_eq!((id(), data.coordinators().unwrap()), (first.clone(), known.clone()));
        }
        data.join(&names(&["c:1"]), false).unwrap();
        assert_eq!((id(), data.coordinators().unwrap()), (first.clone(), Vec::new()));
        data.join(&names(&["d:1"]), true).unwrap();
        assert_ne!(id(), first);
    }

    #[tokio::test]
    async fn nobody_waits_until_coordinators_are_noted() {
        let dir = tempfile::tempdir().unwrap();
        let data = Arc::new(DataDir::open(dir.path().to_str().unwrap()).unwrap());
        let both = ["h:1".to_owned(), "h:2".to_owned()];
        {
            // The disk takes as long as this.
            let _busy = data.noting.lock();
            data.note_coordinators_later(both[..1].to_vec());
            data.note_coordinators_later(both.to_vec());
            assert!(data.coordinators().unwrap().is_empty());
        }
        while data.coordinators().unwrap() != both {
            tokio::task::yield_now().await;
        }
    }

    #[test]
    fn a_file_without_its_end_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path().to_str().unwrap()).unwrap();
        let write_all = || {
            data.identity().unwrap();
            data.next_incarnation().unwrap();
            data.store_table(&Table { epoch: 7, ..Table::default() }).unwrap();
            data.write_coordinators(&["h:1".to_owned()]);
            data.join(&["h:1".to_owned()], true).unwrap();
        };
        write_all();
        let read = |name: &str| match name {
            IDENTITY => data.identity().map(drop),
            INCARNATION => data.next_incarnation().map(drop),
            TABLE => data.read_table().map(drop),
            JOIN => data.join(&[], true),
            _ => data.coordinators().map(drop),
        };
        for name in [IDENTITY, INCARNATION, TABLE, COORDINATORS, JOIN] {
            let path = dir.path().join(name);
            let whole = std::fs::read(&path).unwrap();
            for length in 0..whole.len() {
                std::fs::write(&path, &whole[..length]).unwrap();
                let error = read(name).expect_err("the end is missing");
                let error = format!("{error:#}");
                assert!(error.contains(name) && error.contains("is damaged: "), "{error}");
            }
            std::fs::write(&path, &whole).unwrap();
            read(name).unwrap();
        }
    }

    #[test]
    fn a_write_that_fails_leaves_the_file_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path().to_str().unwrap()).unwrap();
        let table = Table { epoch: 7, ..Table::default() };
        data.store_table(&table).unwrap();
        // A file cannot replace a directory.
        let blocked = dir.path().join(COORDINATORS);
        std::fs::create_dir(&blocked).unwrap();
        assert!(data.write_list(COORDINATORS, &["h:1".to_owned()]).is_err());
        assert!(!blocked.with_extension("new").exists());
        assert_eq!(data.read_table().unwrap(), Some(table));
    }

    #[test]
    fn a_check_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let data = DataDir::open(path.to_str().unwrap()).unwrap();
        let table = Table { epoch: 7, ..Table::default() };
        data.store_table(&table).unwrap();
        data.check_table(&Table::default()).unwrap();
        assert!(!path.join("table.new").exists());
        assert_eq!(data.read_table().unwrap(), Some(table.clone()));
        std::fs::rename(&path, dir.path().join("away")).unwrap();
        let error = format!("{:#}", data.check_table(&table).unwrap_err());
        assert!(error.contains("cannot write") && error.contains("table.json"), "{error}");
    }
}
