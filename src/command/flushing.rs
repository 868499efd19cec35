//! Informs nodes that copy keys to this one when databases are flushed or swapped.

use super::row::Context;
use crate::cluster::{ClusterHandle, Epoch, Imports};
use std::sync::Arc;

/// Marks databases as flushed or swapped, so that their keys are copied again. Does so at the beginning and again when
/// dropped, as keys may be copied in between.
pub(super) struct Flushing {
    cluster: Arc<ClusterHandle>,
    databases: u16,
    epoch: Epoch,
    note: fn(&Imports, u16, Epoch),
}

impl Flushing {
    /// Begins a flush of a bit set of databases. `None` if this server is not a node of a cluster.
    pub(super) fn note(cx: &Context<'_, '_>, databases: u16) -> Option<Self> {
        Self::begin(cx, databases, Imports::note_flush)
    }

    /// Begins to swap two databases.
    pub(super) fn note_swap(cx: &Context<'_, '_>, first: u8, second: u8) -> Option<Self> {
        Self::begin(cx, 1 << first | 1 << second, Imports::note_swap)
    }

    fn begin(cx: &Context<'_, '_>, databases: u16, note: fn(&Imports, u16, Epoch)) -> Option<Self> {
        let cluster = cx.server.member()?.clone();
        let epoch = cluster.announced(cx.session.client.id).unwrap_or(0);
        note(&cluster.imports, databases, epoch);
        Some(Flushing { cluster, databases, epoch, note })
    }
}

impl Drop for Flushing {
    fn drop(&mut self) {
        (self.note)(&self.cluster.imports, self.databases, self.epoch);
    }
}
