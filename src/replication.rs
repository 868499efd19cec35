//! Sends a node's keys to other nodes: those of slots that move to their next owners, and all of them to its standby. Both
//! read the journal. `membership` decides when.

mod clocks;
pub(crate) mod standby;
pub(crate) mod transfer;
