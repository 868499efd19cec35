//! JSON documents, and the paths that select values in them.
//!
//! A document is kept as validated text without white space, in which each value has only one spelling ([`parse()`]). So
//! it costs what a string does, compresses like one, and is returned without being encoded. A [`Path`] finds values by
//! scanning that text. Scanning and rewriting a large document would be slow, so an array or object of more than a few
//! kilobytes is cut into short runs of its children (`json/tree.rs`). [`Json`] reads either form.
//!
//! A write has two phases. It first makes a [`Plan`] from the unchanged document: a list of edits, which has passed all
//! checks and knows how much memory it needs. Applying the plan cannot fail, so an error never leaves half a change.

mod cbor;
mod edit;
mod encoding;
mod format;
mod limits;
mod number;
mod parse;
mod path;
mod plan;
mod regex;
mod reordering;
mod select;
#[cfg(test)]
mod tests;
mod text;
mod tree;
mod value;

pub(crate) use encoding::TYPE;
pub(crate) use format::Layout;
pub(crate) use limits::{BYTES_MAX, Error, Work};
pub(crate) use number::{Number, Operation, Precision};
pub(crate) use parse::{parse, parse_rounding};
pub(crate) use path::Path;
pub(crate) use plan::{Condition, Plan};
pub(crate) use reordering::{deleted_as_in_redis, merged_as_in_redis};
pub(crate) use select::{Match, Matches, outermost};
pub(crate) use text::{push_string, unescape};
pub(crate) use tree::Document;
pub(crate) use value::{Json, JsonType};
