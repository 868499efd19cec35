//! Public names that have been replaced.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

pub(super) mod parking;

#[deprecated(note = "`--drain-timeout` decides how long a node takes to leave")]
pub const LEAVE_MS: u64 = 15_000;
