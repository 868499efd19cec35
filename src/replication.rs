//! Sends a node's keys to other nodes: to their next owners when slots move or the rules of `colocate` change, and all of
//! them to its standby. Each reads the journal. `membership` decides when.

mod clocks;
pub(crate) mod colocation;
pub(crate) mod standby;
pub(crate) mod transfer;
