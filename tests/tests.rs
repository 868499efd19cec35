//! The only integration-test binary, since linking is slow: real processes, accessed through real sockets.

// All of this is test code, including the helpers.
#![allow(clippy::unwrap_used, unreachable_pub)]

mod util;

mod client;
mod cluster;
mod commands;
mod compression;
mod config_file;
mod docs;
mod export;
mod failure;
mod import;
mod installing;
mod journal;
mod limits;
mod metrics;
mod newer;
mod protocol;
mod redis_rs;
mod releases;
mod server;
mod snapshots;
mod startup;
mod statistics;
mod tidy;
mod tls;
mod tools;
mod users;
mod workers;
