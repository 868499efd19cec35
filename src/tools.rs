//! The commands for operators. Each is a client of a running server.

pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod purge;
