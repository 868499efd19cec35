//! What members send each other: heartbeats and grants, proofs of the cluster key, and versions.

pub(super) mod message;
pub(super) mod proof;
pub(super) mod versions;
