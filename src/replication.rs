//! Sends a node's keys and their changes to its standby, by reading the journal. `membership` decides when.

pub(crate) mod clocks;
pub(crate) mod pace;
pub(crate) mod standby;
