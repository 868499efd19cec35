//! Spreads the metadata of a cluster by the rules in `cluster/metadata.rs`. The leader's driver is
//! `coordinator/editing.rs`.

pub(super) mod ballot;
pub(super) mod edits;
pub(super) mod replica;
pub(super) mod roll;
