//! The note of a final snapshot that a member has written below feature level 2.

use super::note::Note;
use crate::cluster::failover::tenures::{Provenance, Source};
use crate::cluster::{ClusterId, Epoch, NodeId, SlotRuns, UNKNOWN_INCARNATION};
use crate::journal::frame;
use crate::state::durability::replication::Kind;
use serde::Deserialize;

/// Says whose keys the snapshot has, and which table has taken all slots from their primaries for the stop.
#[derive(Deserialize)]
struct Claim {
    cluster: Option<ClusterId>,
    epoch: Epoch,
    node: NodeId,
}

/// Returns the note that makes such a snapshot exact under the converted table (`cluster/table/conversion.rs`), and under
/// no other. Returns `None` for a note of another kind.
pub(super) fn convert(note: &[u8]) -> Option<Note> {
    let Claim { cluster, epoch, node } = serde_json::from_slice(note).ok()?;
    // The claim does not name the slots. A ticket has an effect only for a slot that the table gives back to the node.
    let (tickets, mut frames) = (serde_json::to_vec(&SlotRuns::new(epoch)).ok()?, Vec::new());
    frame::note(&mut frames, Kind::Tickets as u8, &tickets);
    let provenance = Provenance {
        cluster,
        node,
        basis: epoch,
        incarnations: vec![UNKNOWN_INCARNATION],
        is_copy: false,
        source: Source::Final,
        // No tenure has the origin 0, so the snapshot is never used as a copy that is behind.
        lineage: (0, 0),
        position: (epoch, 0),
        gap: None,
    };
    Some(Note { provenance, frames })
}
