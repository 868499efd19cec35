//! What the members know of keys that move between nodes, with their slots or by the rules of `colocate`.

pub(crate) mod colocation;
pub(super) mod copies;
pub(super) mod imports;
pub(super) mod transfers;
