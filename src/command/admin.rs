//! Commands for operators, and those that members send to each other.

pub(super) mod config;
pub(super) mod debug;
pub(super) mod failover;
pub(super) mod import;
pub(super) mod intake;
pub(super) mod larder;
pub(super) mod latency;
pub(super) mod leaving;
pub(super) mod metadata;
pub(super) mod mirror;
pub(super) mod saving;
pub(super) mod server;
pub(super) mod slowlog;
pub(super) mod stop;
pub(super) mod voters;

use crate::resp::Error;

const NO_MEMBER: Error = Error::new("ERR this server is not a cluster member");
