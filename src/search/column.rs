//! The values that a request returns of each match, or sorts by.

use super::query::Query;
use super::schema::Schema;
use super::source::{Identifier, KeyType};
use crate::resp::Error;

/// Where a value comes from.
pub(super) enum Origin {
    Key,
    Score,
    /// A position among the vectors of the query.
    Distance(usize),
    /// A position in the schema.
    Field(usize),
    /// A field or a path that is not indexed.
    Stored(Identifier),
}

impl Origin {
    /// Finds a name among the distances and the indexed fields.
    pub(super) fn named(name: &str, schema: &Schema, query: &Query) -> Option<Self> {
        let distance = query.vectors.iter().position(|it| it.alias.as_deref() == Some(name));
        distance
            .map(Origin::Distance)
            .or_else(|| schema.position(name.as_bytes()).map(Origin::Field))
    }

    /// Finds what RETURN or LOAD names. As in Redis, a document has nothing under a name that is no path.
    pub(super) fn loaded(name: &str, schema: &Schema, query: &Query) -> Result<Self, Error> {
        let key_type = if name.starts_with('$') { schema.key_type } else { KeyType::Hash };
        match Origin::named(name, schema, query) {
            Some(origin) => Ok(origin),
            None if name == "__key" => Ok(Origin::Key),
            None => Identifier::new(name, key_type).map(Origin::Stored),
        }
    }
}

/// A field of the rows of a reply.
pub(super) struct Column {
    pub(super) name: String,
    pub(super) origin: Origin,
    /// A step of FT.AGGREGATE uses it.
    pub(super) is_input: bool,
    /// RETURN or LOAD names it. As in Redis, a step otherwise gets the value that would be sorted by.
    pub(super) is_listed: bool,
}
