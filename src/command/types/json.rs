//! The commands for JSON documents.
//!
//! With a path that begins with `$`, a command replies with an array that has an element for each match, and null for a
//! match of the wrong type. With a legacy path, it replies for one match, and fails if there is none. Which errors and
//! nulls a missing key or match gives differs from command to command, as it does in Redis.

pub(crate) mod change;
pub(crate) mod get;
pub(crate) mod inspect;
mod request;
pub(crate) mod set;
