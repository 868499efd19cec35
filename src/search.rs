//! Search: finds hashes and JSON documents by their tags, numbers, words, places and vectors.
//!
//! The definition of an index ([`Schema`]) is metadata of the cluster. Each node derives the index from its own keys, so
//! an index is never journaled, saved or moved. The store only reports which keys have changed, as it does to any reader
//! of its journal. A background thread then reads these keys into records (`search/index.rs`). A query first indexes
//! what is still left, so it sees every write from before its start.
//!
//! A query finds its candidates by postings (`search/postings.rs`), and matches their records (`search/table.rs`). Vectors
//! have no graph, which would need garbage collection in a cache whose keys come and go. One byte for each dimension
//! gives a lower bound of a distance (`search/vector.rs`), and only the best candidates are read from the store
//! (`search/scan.rs`), so results are exact.
//!
//! A coordinator sends a [`Question`] to all primaries, and merges their [`Answer`]s into [`Results`].

mod aggregate;
mod allowance;
mod answer;
mod backlog;
mod catalog;
mod column;
mod index;
mod info;
mod loading;
mod matching;
#[cfg(any(test, fuzzing))]
pub(crate) mod model;
mod positions;
mod postings;
mod query;
mod record;
mod reply;
mod request;
mod rows;
mod scan;
mod schema;
mod source;
mod table;
mod text;
mod value;
mod vector;
mod words;

pub(crate) use allowance::{ABANDONED, Allowance, Claim, Grant, Signals, TIMED_OUT, TOO_LARGE};
pub(crate) use answer::{Answer, Question, Wanted, decode, encode};
pub(crate) use catalog::{Catalog, Definition, Definitions, Known, add_definition, not_found};
pub(crate) use info::write_info;
pub(crate) use reply::Results;
pub(crate) use request::{Request, TIMEOUT_DEFAULT};
pub(crate) use scan::{Scope, answer};
pub(crate) use schema::Schema;

/// As in Redis, only the keys of this database are indexed.
const DB: u8 = 0;
/// The names under which RDB files of Redis have indexes and the dictionaries for spelling, and those of Valkey indexes.
pub(crate) const RDB_MODULES: [&str; 3] = ["ft_index0", "scdtype00", "Vk-Search"];
pub(crate) const NOT_IN_FILES: &str = "Search indexes are not read from a file: run FT.CREATE again, or import from the running server.";
