//! Sends keys to their next primaries when slots move, or when the rules of `colocate` change. Both read the journal.
//! `membership` decides when.

pub(crate) mod colocation;
pub(crate) mod transfer;
