//! Public names that have been replaced.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

#[deprecated(note = "use `command::LastCommand`")]
pub type Likely = super::LastCommand;
