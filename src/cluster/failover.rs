//! Which process has the keys of a member after a failure: its standby, or a new process with its files.

pub(crate) mod pairs;
pub(crate) mod records;
pub(crate) mod tenures;
