//! The former path of `inspect::doctor`.

pub use crate::inspect::doctor::{latency, memory};
