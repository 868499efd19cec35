//! The access rules of users, in the language of Redis's ACL. No state and no I/O.
//!
//! Users are stored and sent as text, a line `user NAME rules` for each, with hashes in place of passwords: the ids of
//! commands differ between releases. A [`Change`] edits these [`Lines`]. A server compiles each line into
//! [`Permissions`], whose check is derived from the command table.

mod categories;
mod change;
mod lines;
#[cfg(any(test, fuzzing))]
pub(crate) mod model;
mod permissions;
mod rules;
mod text;

pub(crate) use categories::{all_categories, categories, members};
pub(crate) use change::{Change, password_rule};
pub(crate) use lines::{Difference, Lines};
pub(crate) use permissions::{Denial, Permissions};
pub(crate) use rules::{Digest, Rules, Selector, hex};
pub(crate) use text::{Line, by_name, line_of, lines_of, parse_line, text_of};

/// The user of clients that name none.
pub(crate) const DEFAULT: &[u8] = b"default";
