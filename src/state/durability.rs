//! The copies of a node's keys that replies may wait for: its standby, its log and its snapshots.

pub(super) mod log;
mod refusals;
pub(crate) mod replication;
pub(super) mod saves;
