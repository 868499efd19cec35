//! A voter's files, in the directory `group` of its `--data-dir`.

use super::log::Log;
use super::machine::Machine;
use super::types::{Entry, LogId, NO_LEADER, Proposal, VoterAddress, VoterSets, mark, voters};
use crate::cluster::metadata::Metadata;
use crate::cluster::{ClusterId, GroupRule, Mark, NodeId, Table, VoterId, holds};
use crate::filesystem::sync_directory;
use crate::membership::disk::{self, DataDir};
use anyhow::{Context, Result, bail};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const VOTER: &str = "voter.json";
const LOG: &str = "log";
const SNAPSHOT: &str = "snapshot.json";
/// How the extension of a directory begins that was moved aside. The id of its voter follows.
const ASIDE: &str = "old-";

/// The identity of a voter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct VoterIdentity {
    id: VoterId,
    /// The group; 0 for none.
    group: u64,
    /// The coordinator.
    member: NodeId,
}

/// A voter's directory.
#[derive(Clone)]
pub(super) struct VoterDir {
    path: PathBuf,
    identity: VoterIdentity,
}

/// The content of the directory.
pub(super) struct Opened {
    pub(super) log: Log,
    pub(super) machine: Machine,
    /// The progress of the log.
    pub(super) mark: Mark,
    /// Whether the log has every entry after the snapshot. Release 0.4.0 accepts entries before the snapshot that
    /// precedes them is on disk. If its process has ended in between, this voter cannot keep what it has promised.
    pub(super) is_whole: bool,
    /// The cluster of the last table that is known to be committed.
    pub(super) cluster: Option<ClusterId>,
    /// The voters, by the last membership in the log.
    pub(super) voters: VoterSets,
}

/// Returns a unique id.
fn random() -> u64 {
    fastrand::u64(1..)
}

impl VoterDir {
    /// Opens the voter of a data directory, or creates it.
    ///
    /// # Errors
    /// Its files cannot be read or written, or are those of another coordinator.
    pub(super) fn open(data: &DataDir, member: NodeId) -> Result<Self> {
        let path = data.group_dir();
        let file = path.join(VOTER);
        let help = format!("remove {}, and this coordinator becomes a new voter", path.display());
        let Some(identity) = disk::format::read::<VoterIdentity>(&file, &help)? else {
            if path.join(LOG).exists() {
                bail!(
                    "{} is missing beside the Raft log of a voter: restore it, or remove {}, and this coordinator becomes a new voter",
                    file.display(),
                    path.display()
                );
            }
            return Self::create(path, member);
        };
        if identity.member != member {
            bail!(
                "{} is the Raft log of the coordinator {}, and this one is {member}: restore the file `identity`, or remove \
                 that directory, and this coordinator becomes a new voter",
                path.display(),
                identity.member
            );
        }
        Ok(VoterDir { path, identity })
    }

    fn create(path: PathBuf, member: NodeId) -> Result<Self> {
        let sync = || sync_directory(path.parent().unwrap_or(&path));
        std::fs::create_dir_all(&path)
            .and_then(|()| sync())
            .with_context(|| path.display().to_string())?;
        let id = if holds(GroupRule::NewLog) { random() } else { u64::from(member.0[0]) + 1 };
        let directory = VoterDir { path, identity: VoterIdentity { id, group: 0, member } };
        directory.write()?;
        Ok(directory)
    }

    fn write(&self) -> Result<()> {
        disk::replace(&self.path.join(VOTER), &disk::format::encode(&self.identity)?)
    }

    /// Enters a group whose log has been created. The log is ignored until the membership is on disk.
    fn enter(&mut self, group: u64) -> Result<()> {
        let identity = VoterIdentity { group, ..self.identity.clone() };
        let directory = VoterDir { path: self.path.clone(), identity };
        directory.write()?;
        *self = directory;
        Ok(())
    }

    pub(super) fn id(&self) -> VoterId {
        self.identity.id
    }

    pub(super) fn group(&self) -> u64 {
        self.identity.group
    }

    /// Joins a group, with an empty log.
    pub(super) fn join(&mut self, group: u64) -> Result<()> {
        Log::create(&self.path.join(LOG), Vec::new())?;
        self.enter(group)
    }

    /// Founds a group with this voter and the table from the file. The file remains valid until it is marked as
    /// superseded.
    pub(super) fn found(
        &mut self,
        endpoint: VoterAddress,
        table: &Table,
        metadata: &Metadata,
    ) -> Result<()> {
        let voters = BTreeMap::from([(self.id(), endpoint)]);
        let membership = openraft::Membership::from(voters);
        let patch = Some(Box::new(metadata.patch_since(&Metadata::default())));
        let proposal =
            Proposal { leader: NO_LEADER, expected: 0, update: table.update_since(0), patch };
        let payloads = [EntryPayload::Membership(membership), EntryPayload::Normal(proposal)];
        let entry = |(index, payload)| Entry { log_id: LogId::new(NO_LEADER, index), payload };
        Log::create(&self.path.join(LOG), (0..).zip(payloads).map(entry).collect())?;
        self.enter(random())
    }

    /// Reads the log and the snapshot.
    pub(super) fn read(&self) -> Result<Opened> {
        sync_directory(&self.path).with_context(|| self.path.display().to_string())?;
        let machine = Machine::open(&self.path.join(SNAPSHOT))?;
        let log = Log::open(&self.path.join(LOG), machine.snapshots())?;
        let (vote, last) = log.end();
        let entries = log.entries();
        let is_whole = has_no_gap(machine.snapshots().last(), &entries);
        if !is_whole {
            tracing::error!(
                "{} lacks entries, since the last process ended before it had written a snapshot: starting a new Raft log, \
                 as a new voter",
                self.path.join(LOG).display()
            );
        }
        let last_in_log = entries.iter().rev().find_map(|entry| entry.get_membership());
        let membership = last_in_log.unwrap_or_else(|| machine.membership().membership().clone());
        let voters = voters(&membership);
        let cluster = machine.cluster_after(log.committed());
        Ok(Opened { mark: mark(&vote, last.as_ref()), is_whole, cluster, voters, log, machine })
    }

    /// Moves the directory aside and creates a new voter. Can be repeated after a failure.
    pub(super) fn renew(&self) -> Result<Self> {
        if self.path.join(LOG).exists() {
            let aside = self.path.with_extension(format!("{ASIDE}{:x}", self.id()));
            remove(&aside)?;
            std::fs::rename(&self.path, &aside).with_context(|| aside.display().to_string())?;
            self.remove_older(&aside);
        }
        Self::create(self.path.clone(), self.identity.member)
    }

    /// Removes the directories that were moved aside before `last`. No voter uses them again, and the disk may be full.
    fn remove_older(&self, last: &Path) {
        let prefix = self.path.with_extension(ASIDE).into_os_string();
        let is_older = |path: &PathBuf| {
            path != last
                && path.as_os_str().as_encoded_bytes().starts_with(prefix.as_encoded_bytes())
        };
        let entries = self.path.parent().and_then(|data| std::fs::read_dir(data).ok());
        let paths = entries.into_iter().flatten().flatten().map(|entry| entry.path());
        for path in paths.filter(is_older) {
            if let Err(error) = remove(&path) {
                tracing::warn!(error = format!("{error:#}"), "cannot remove an outdated Raft log");
            }
        }
    }
}

/// Returns whether no entry is missing after the last one that a snapshot contains.
fn has_no_gap(last: Option<LogId>, entries: &[Entry]) -> bool {
    let index = |entry: &Entry| entry.log_id.index;
    let next = last.map_or(0, |last| last.index + 1);
    entries.first().is_none_or(|first| index(first) <= next)
        && entries.windows(2).all(|pair| index(&pair[0]) + 1 == index(&pair[1]))
}

fn remove(path: &Path) -> Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| path.display().to_string())
        }
        _ => Ok(()),
    }
}

impl DataDir {
    /// Returns whether this coordinator belongs to a group. If so, it must not decide alone.
    ///
    /// # Errors
    /// The slot table cannot be read, or is damaged.
    pub(crate) fn is_in_group(&self) -> Result<bool> {
        if self.is_superseded()? {
            return Ok(true);
        }
        // A table in the file means that founding the group was not completed.
        Ok(self.has_entered_group() && self.read_table()?.is_none())
    }

    pub(in crate::membership) fn has_entered_group(&self) -> bool {
        let bytes = std::fs::read(self.group_dir().join(VOTER)).unwrap_or_default();
        let identity = serde_json::from_slice::<VoterIdentity>(&bytes);
        identity.is_ok_and(|identity| identity.group != 0)
    }

    /// Reads all files of the voter.
    pub(in crate::membership) fn check_voter(&self) -> Result<()> {
        let directory = VoterDir::open(self, self.member_id()?)?;
        if directory.group() == 0 { Ok(()) } else { directory.read().map(drop) }
    }
}

/// What a voter has on disk, for tests.
#[cfg(test)]
pub(in crate::membership) struct Stored {
    pub(in crate::membership) id: VoterId,
    pub(in crate::membership) mark: Mark,
    /// The voters: two sets while they are being changed.
    pub(in crate::membership) voters: Vec<std::collections::BTreeSet<VoterId>>,
    /// The tables in its log, and the one in its snapshot.
    epochs: Vec<crate::cluster::Epoch>,
    snapshot: crate::cluster::Epoch,
}

#[cfg(test)]
impl Stored {
    /// Returns whether there is no majority without this voter, now or after the current change of the voters.
    pub(in crate::membership) fn is_indispensable(&self) -> bool {
        self.voters.iter().any(|voters| voters.len() <= 2 && voters.contains(&self.id))
    }

    pub(in crate::membership) fn has(&self, epoch: crate::cluster::Epoch) -> bool {
        self.epochs.contains(&epoch) || self.snapshot >= epoch
    }
}

/// Reads what the voter of a data directory has on disk.
#[cfg(test)]
pub(in crate::membership) fn stored(data: &Path) -> Option<Stored> {
    let path = data.join("group");
    let identity: VoterIdentity =
        serde_json::from_slice(&std::fs::read(path.join(VOTER)).ok()?).ok()?;
    let id = identity.id;
    let directory = VoterDir { path, identity };
    if directory.group() == 0 {
        return None;
    }
    let Opened { log, machine, mark, .. } = directory.read().ok()?;
    let entries = log.entries();
    let last = entries.iter().rev().find_map(|entry| entry.get_membership());
    let membership = last.unwrap_or_else(|| machine.membership().membership().clone());
    let epoch = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(proposal) => Some(proposal.update.epoch()),
        _ => None,
    };
    let snapshot = machine.tables().borrow().epoch;
    let epochs = entries.iter().filter_map(epoch).collect();
    Some(Stored { id, mark, voters: membership.get_joint_config().clone(), epochs, snapshot })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::simulate_ms;
    use crate::membership::raft::{Group, Leadership};

    #[test]
    fn a_log_without_the_snapshot_before_its_entries_is_replaced() {
        let member = NodeId([1; 20]);
        let entry = |index| Entry {
            log_id: LogId::new(Leadership { term: 1, node_id: 1 }, index),
            payload: EntryPayload::Blank,
        };
        for (indexes, is_whole) in [(vec![0, 1], true), (vec![10], false), (vec![0, 1, 10], false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let data = DataDir::open(dir.path().to_str().unwrap()).unwrap();
            let mut directory = VoterDir::open(&data, member).unwrap();
            directory.join(7).unwrap();
            Log::create(&directory.path.join(LOG), indexes.into_iter().map(entry).collect())
                .unwrap();
            let endpoint = VoterAddress { member, ..VoterAddress::default() };
            let voter = Group::new(&data, endpoint, false).unwrap().voter();
            assert_eq!((voter.id == directory.id(), voter.group == 7), (is_whole, is_whole));
        }
    }

    #[test]
    fn an_outdated_log_is_moved_aside_even_if_an_attempt_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("group");
        let directory = VoterDir::create(path.clone(), NodeId([1; 20])).unwrap();
        std::fs::write(path.join(LOG), "").unwrap();
        // The directory was moved, but there was no space for the new one.
        std::fs::rename(&path, dir.path().join("aside")).unwrap();
        let next = directory.renew().unwrap();
        assert!(next.id() != directory.id() && !path.join(LOG).exists());
        std::fs::write(path.join(LOG), "").unwrap();
        let last = next.renew().unwrap();
        assert!(last.id() != next.id() && !path.join(LOG).exists());
    }

    #[test]
    fn a_log_that_fails_again_later_is_reported_again() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path().to_str().unwrap()).unwrap();
        let mut group = Group::new(&data, VoterAddress::default(), false).unwrap();
        let path = dir.path().join("lines");
        let file = std::sync::Arc::new(std::fs::File::create(&path).unwrap());
        let subscriber = tracing_subscriber::fmt().with_writer(file).finish();
        tracing::subscriber::with_default(subscriber, || {
            for now_ms in [1000, 2000, 3000, 500_000, 501_000] {
                simulate_ms(Some(now_ms));
                group.failed("No space left on device".to_owned());
            }
            simulate_ms(None);
        });
        let lines = std::fs::read_to_string(path).unwrap();
        assert_eq!(lines.matches("No space left").count(), 2, "{lines}");
    }

    #[test]
    fn only_the_last_outdated_log_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("group");
        let mut directory = VoterDir::create(path.clone(), NodeId([1; 20])).unwrap();
        for _ in 0..3 {
            let id = directory.id();
            std::fs::write(path.join(LOG), id.to_string()).unwrap();
            directory = directory.renew().unwrap();
            let entries = std::fs::read_dir(dir.path()).unwrap();
            let name = |entry: std::fs::DirEntry| entry.file_name().into_string().unwrap();
            let mut names: Vec<String> = entries.map(|entry| name(entry.unwrap())).collect();
            names.sort();
            assert_eq!(names, ["group".to_owned(), format!("group.old-{id:x}")]);
        }
    }
}
