//! Public names that have been replaced.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

#[deprecated(note = "use `<Node as Service>::Held`")]
pub type Held<'a> = <super::Node as crate::server::Service>::Held<'a>;
