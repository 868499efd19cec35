//! The query string of FT.SEARCH and FT.AGGREGATE, as a tree whose fields and parameters are resolved.

mod cursor;
mod parser;
mod tree;

pub(super) use cursor::Cursor;
pub(super) use parser::{Settings, parse};
pub(super) use tree::{Filter, Query, Term};
