//! Public names that have been replaced.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

#[deprecated(note = "use `store::PrefetchStage`")]
pub type Ahead = super::PrefetchStage;
#[deprecated(note = "use `store::KeySample`")]
pub type Census = super::KeySample;
