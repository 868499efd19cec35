//! Informs nodes that copy keys to this one when databases are flushed or swapped.

use super::row::Context;
use crate::cluster::{ClusterHandle, Epoch, Imports};
use crate::resp::Error;
use crate::store::DbSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

/// Marks databases as flushed or swapped, so that their keys are copied again. Does so at the beginning and again when
/// dropped, as keys may be copied in between. Refused while the node is sealed: a snapshot would undo it.
pub(super) struct Flushing {
    cluster: Arc<ClusterHandle>,
    databases: DbSet,
    epoch: Epoch,
    note: fn(&Imports, DbSet, Epoch),
}

impl Flushing {
    /// Begins a flush of a bit set of databases. `None` if this server is not a node of a cluster.
    pub(super) fn note(cx: &Context<'_, '_>, databases: DbSet) -> Result<Option<Self>, Error> {
        Self::begin(cx, databases, Imports::note_flushed)
    }

    /// Begins to swap two databases.
    pub(super) fn note_swap(
        cx: &Context<'_, '_>,
        first: u8,
        second: u8,
    ) -> Result<Option<Self>, Error> {
        Self::begin(cx, 1 << first | 1 << second, Imports::note_swapped)
    }

    fn begin(
        cx: &Context<'_, '_>,
        databases: DbSet,
        note: fn(&Imports, DbSet, Epoch),
    ) -> Result<Option<Self>, Error> {
        let Some(cluster) = cx.server.member().cloned() else { return Ok(None) };
        let is_applying = || cx.server.node().is_some_and(|it| it.ledger.is_applying_to_all());
        if cluster.is_halted.load(SeqCst) && !is_applying() {
            return Err(Error::new("TRYAGAIN This node is handing its slots to its standby"));
        }
        cluster.stop.flushes.fetch_add(1, SeqCst);
        // The snapshot waits for a transaction that was prepared in time.
        if cluster.stop.is_sealed() && !is_applying() {
            cluster.stop.flushes.fetch_sub(1, SeqCst);
            return Err(Error::CLUSTER_DOWN);
        }
        let epoch = cluster.announced(cx.session.client.id).unwrap_or(0);
        note(&cluster.imports, databases, epoch);
        Ok(Some(Flushing { cluster, databases, epoch, note }))
    }
}

impl Drop for Flushing {
    fn drop(&mut self) {
        self.cluster.stop.flushes.fetch_sub(1, SeqCst);
        (self.note)(&self.cluster.imports, self.databases, self.epoch);
    }
}
