//! The values that a request returns of each match, or sorts by.

use super::query::Query;
use super::record::Record;
use super::schema::{FieldKind, Flag, Schema};
use super::source::{Identifier, KeyType, Source, json_in_reply};
use super::text::normalize;
use super::value::Value;
use super::words::invalid;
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
}

/// A key that matches a query, as it was read from the store.
pub(super) struct Match<'a> {
    pub(super) schema: &'a Schema,
    pub(super) query: &'a Query,
    pub(super) key: &'a [u8],
    pub(super) source: Source<'a>,
    pub(super) record: &'a Record,
    pub(super) score: f64,
}

impl Match<'_> {
    /// Returns a value as it is stored. `has_all_matches` asks for a JSON array of all matches of a path, not the first.
    pub(super) fn returned(
        &self,
        origin: &Origin,
        has_all_matches: bool,
    ) -> Result<Option<Value>, Error> {
        let identifier = match origin {
            Origin::Key => return Ok(Some(Value::Text(self.key.to_vec()))),
            Origin::Score => return Ok(Some(Value::Number(self.score))),
            Origin::Distance(clause) => {
                return Ok(self.query.distance(*clause, self.record).map(Value::Number));
            }
            Origin::Field(field) => &self.schema.fields[*field].identifier,
            Origin::Stored(identifier) => identifier,
        };
        let matches = match self.source {
            Source::Hash { hash, now } => {
                return Ok(hash
                    .get(identifier.text.as_bytes(), now)
                    .map(|it| Value::Text(it.value.to_vec())));
            }
            Source::Json(root) => identifier.select(root).map_err(invalid)?,
        };
        if has_all_matches && !matches.is_empty() {
            let texts: Vec<_> = matches.iter().map(|it| it.text()).collect();
            return Ok(Some(Value::Text([b"[", &texts.join(&b',')[..], b"]"].concat())));
        }
        Ok(matches.first().map(|it| json_in_reply(*it).map_or(Value::Null, Value::Text)))
    }

    /// Returns a value for calculations: that of a NUMERIC field is its first number.
    pub(super) fn typed(&self, origin: &Origin) -> Result<Option<Value>, Error> {
        match *origin {
            Origin::Field(field) if self.schema.fields[field].kind == FieldKind::Numeric => {
                Ok(self.record.fields[field].numbers().first().copied().map(Value::Number))
            }
            _ => self.returned(origin, false),
        }
    }

    /// Returns a value for sorting. As in Redis, only a SORTABLE field of a hash is sorted without regard to case.
    pub(super) fn sorted(&self, origin: &Origin) -> Result<Value, Error> {
        let value = self.typed(origin)?.unwrap_or(Value::Null);
        if let (Value::Text(text), Origin::Field(field), KeyType::Hash) =
            (&value, origin, self.schema.key_type)
        {
            let has = |flag| self.schema.fields[*field].has(flag);
            if has(Flag::Sortable) && !has(Flag::Unnormalized) && !has(Flag::CaseSensitive) {
                return Ok(Value::Text(normalize(text, false).into()));
            }
        }
        Ok(value)
    }
}
