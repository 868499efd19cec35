//! Public names that have been replaced.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

#[deprecated(note = "it has no use outside of Larder")]
pub struct Changes(());
