//! The state machine: the last committed table and metadata, and their snapshots.

use super::types::{Entry, LogId, Membership, Meta, Snapshot, Tables};
use crate::cluster::metadata::Metadata;
use crate::cluster::{ClusterId, GroupRule, Table, holds};
use crate::membership::{disk, tasks};
use anyhow::Result;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

pub(super) type Raft = openraft::Raft<Tables, Machine>;

/// The state after the entry `last`.
#[derive(Clone, Default)]
struct State {
    last: Option<LogId>,
    membership: Membership,
    metadata: Arc<Metadata>,
    table: Table,
}

impl State {
    /// Applies an entry. Returns false if it is a table that does not follow the last one.
    fn apply(&mut self, entry: Entry) -> bool {
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => true,
            EntryPayload::Membership(membership) => {
                self.membership = Membership::new(Some(entry.log_id), membership);
                true
            }
            EntryPayload::Normal(proposal) => {
                let is_leaders =
                    proposal.leader == entry.log_id.leader_id || !holds(GroupRule::Term);
                let patched = proposal
                    .patch
                    .filter(|_| is_leaders)
                    .and_then(|patch| self.metadata.patched(*patch));
                let is_patched = patched.is_some();
                if let Some(metadata) = patched {
                    self.metadata = Arc::new(metadata);
                }
                let fits = is_leaders && proposal.expected == self.table.epoch;
                match self.table.updated(&proposal.update) {
                    Ok(table) if fits && table.epoch > self.table.epoch => {
                        self.table = table;
                        true
                    }
                    _ => is_patched,
                }
            }
        }
    }
}

/// A snapshot, as stored on disk.
#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    meta: Meta,
    table: Table,
    #[serde(default)]
    metadata: Metadata,
}

/// The snapshot file and its content. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Snapshots {
    path: PathBuf,
    stored: Arc<Mutex<Option<Stored>>>,
    /// Held while the file is written.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl Snapshots {
    /// Returns snapshots up to this entry, for tests of the log.
    #[cfg(test)]
    pub(super) fn up_to(last: LogId) -> Self {
        let meta = Meta { last_log_id: Some(last), ..Meta::default() };
        let stored = Some(Stored { meta, table: Table::default(), metadata: Metadata::default() });
        Snapshots { stored: Arc::new(Mutex::new(stored)), ..Snapshots::default() }
    }

    fn stored(&self) -> MutexGuard<'_, Option<Stored>> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the last entry that the snapshot on disk includes.
    pub(super) fn last(&self) -> Option<LogId> {
        self.stored().as_ref()?.meta.last_log_id
    }

    /// Stores a snapshot, unless there is a later one.
    async fn keep(&self, new: Stored) -> io::Result<()> {
        let _turn = self.writing.lock().await;
        if self.last() > new.meta.last_log_id {
            return Ok(());
        }
        let (path, bytes) = (self.path.clone(), disk::format::encode(&new)?);
        let write = move || disk::replace(&path, &bytes).map_err(io::Error::other);
        tasks::blocking(write).await?;
        *self.stored() = Some(new);
        Ok(())
    }
}

/// A voter's state machine.
pub(in crate::membership) struct Machine {
    state: State,
    snapshots: Snapshots,
    /// Publishes the last committed table.
    table: watch::Sender<Arc<Table>>,
    metadata: watch::Sender<Arc<Metadata>>,
}

impl Machine {
    /// Loads the last snapshot, if there is one.
    ///
    /// # Errors
    /// It cannot be read.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let help = "remove its directory, and this coordinator becomes a new voter";
        let stored: Option<Stored> = disk::format::read(path, help)?;
        let state = stored.as_ref().map_or_else(State::default, |stored| State {
            last: stored.meta.last_log_id,
            membership: stored.meta.last_membership.clone(),
            table: stored.table.clone(),
            metadata: Arc::new(stored.metadata.clone()),
        });
        let table = watch::Sender::new(Arc::new(state.table.clone()));
        let stored = Arc::new(Mutex::new(stored));
        let snapshots = Snapshots { path: path.to_owned(), stored, ..Snapshots::default() };
        let metadata = watch::Sender::new(state.metadata.clone());
        Ok(Machine { state, snapshots, table, metadata })
    }

    /// Returns its snapshots.
    pub(super) fn snapshots(&self) -> Snapshots {
        self.snapshots.clone()
    }

    /// Subscribes to the last committed table.
    pub(super) fn tables(&self) -> watch::Receiver<Arc<Table>> {
        self.table.subscribe()
    }

    /// Subscribes to the last committed metadata.
    pub(super) fn metadata(&self) -> watch::Receiver<Arc<Metadata>> {
        self.metadata.subscribe()
    }

    /// Returns the membership in the last snapshot.
    pub(super) fn membership(&self) -> &Membership {
        &self.state.membership
    }

    /// Returns the cluster of the table that results from these entries.
    pub(super) fn cluster_after(&self, entries: Vec<Entry>) -> Option<ClusterId> {
        let mut state = self.state.clone();
        for entry in entries {
            state.apply(entry);
        }
        state.table.cluster
    }

    fn publish(&self) {
        self.metadata.send_replace(self.state.metadata.clone());
        self.table.send_replace(Arc::new(self.state.table.clone()));
    }
}

impl RaftStateMachine<Tables> for Machine {
    type SnapshotData = (Table, Metadata);
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        Ok((self.state.last, self.state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Tables>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let is_applied = self.state.apply(entry);
            // Whoever gets the answer reads the table at once.
            self.publish();
            if let Some(responder) = responder {
                responder.send(is_applied);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { state: self.state.clone(), snapshots: self.snapshots() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &Meta,
        (table, metadata): (Table, Metadata),
    ) -> io::Result<()> {
        let stored =
            Stored { meta: meta.clone(), table: table.clone(), metadata: metadata.clone() };
        self.snapshots.keep(stored).await?;
        let (last, membership) = (meta.last_log_id, meta.last_membership.clone());
        self.state = State { last, membership, table, metadata: Arc::new(metadata) };
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.stored().as_ref().map(|stored| Snapshot {
            meta: stored.meta.clone(),
            snapshot: (stored.table.clone(), stored.metadata.clone()),
        }))
    }
}

/// Builds a snapshot of the state at the time of the request.
pub(in crate::membership) struct Builder {
    state: State,
    snapshots: Snapshots,
}

impl RaftSnapshotBuilder<Tables> for Builder {
    type SnapshotData = (Table, Metadata);

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let State { last, membership, table, metadata } = self.state.clone();
        let metadata = Arc::unwrap_or_clone(metadata);
        let meta = Meta { last_log_id: last, last_membership: membership };
        self.snapshots
            .keep(Stored { meta: meta.clone(), table: table.clone(), metadata: metadata.clone() })
            .await?;
        Ok(Snapshot { meta, snapshot: (table, metadata) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::raft::types::{Leadership, Proposal};

    fn proposal(index: u64, proposer: u64, last: &Table, epoch: u64) -> Entry {
        let next = Table { epoch, ..last.clone() };
        let (leader, of) =
            (Leadership { term: proposer, node_id: 1 }, Leadership { term: 2, node_id: 1 });
        let update = next.update_since(last.epoch);
        let proposal = Proposal { leader, expected: last.epoch, update, patch: None };
        Entry { log_id: LogId::new(of, index), payload: EntryPayload::Normal(proposal) }
    }

    #[tokio::test(flavor = "current_thread")]
    async fn a_table_follows_the_last_one_of_the_same_leader() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot");
        let mut machine = Machine::open(&path).unwrap();
        let none = Table::default();
        let first = Table { epoch: 5, ..none.clone() };
        let entries = [
            proposal(0, 1, &none, 4),
            proposal(1, 2, &none, 5),
            proposal(2, 2, &none, 6),
            proposal(3, 2, &first, 9),
        ];
        let mut state = State::default();
        assert_eq!(entries.clone().map(|it| state.apply(it)), [false, true, false, true]);
        machine.apply(futures_util::stream::iter(entries.map(|it| Ok((it, None))))).await.unwrap();
        assert_eq!(machine.tables().borrow().epoch, 9);
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        let mut again = Machine::open(&path).unwrap();
        assert_eq!(again.tables().borrow().epoch, 9);
        let last = again.applied_state().await.unwrap().0.unwrap();
        assert_eq!(last.index, 3);
        let (table, _) = again.get_current_snapshot().await.unwrap().unwrap().snapshot;
        assert_eq!(table.epoch, 9);
    }
}
