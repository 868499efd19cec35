//! Loads the values of a match's columns from its key, and makes its row.

use super::allowance::TOO_LARGE;
use super::column::{Column, Origin};
use super::query::Query;
use super::record::Record;
use super::request::Request;
use super::rows::Row;
use super::schema::{FieldKind, Flag, Schema};
use super::source::{KeyType, Source};
use super::text::normalize;
use super::value::{Named, SortKey, Value};
use super::words::{invalid, parse_number};
use crate::extensions::json::{Json, JsonType};
use crate::resp::Error;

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
    /// Returns its row, whose fields may take `bytes_max`. `distance` is that of KNN.
    pub(super) fn row(
        &self,
        request: &Request,
        distance: Option<f64>,
        with_content: bool,
        bytes_max: usize,
    ) -> Result<Row, Error> {
        let is_descending = request.order.is_descending;
        let order =
            SortKey { value: self.sorted(&request.order.by)?.unwrap_or_default(), is_descending };
        let rank =
            distance.map_or_else(|| order.clone(), |it| SortKey::ascending(Value::Number(it)));
        let (mut fields, mut bytes_left) = (Vec::new(), bytes_max);
        let mut add = |field: Named| {
            bytes_left = bytes_left.checked_sub(field.bytes()).ok_or(TOO_LARGE)?;
            fields.push(field);
            Ok::<_, Error>(())
        };
        for column in request.columns.iter().filter(|it| with_content || it.is_input) {
            let value = match column {
                Column { is_input: false, .. } => {
                    self.returned(&column.origin, request.has_all_matches)
                }
                Column { is_listed: true, .. } => self.typed(&column.origin),
                _ => self.sorted(&column.origin),
            };
            value?.map_or(Ok(()), |value| add(Named::new(&column.name, value)))?;
        }
        if let (true, Source::Hash { hash, now }) =
            (with_content && request.has_whole_hashes, self.source)
        {
            let is_new = |name: &[u8]| request.columns.iter().all(|it| it.name.as_bytes() != name);
            for entry in hash.iter(now).filter(|it| is_new(it.field)) {
                add(Named::new(entry.field, Value::Text(entry.value.to_vec())))?;
            }
        }
        let lacks_content = !with_content && request.defers_content();
        Ok(Row { key: self.key.to_vec(), rank, order, score: self.score, fields, lacks_content })
    }

    fn is_numeric(&self, origin: &Origin) -> bool {
        matches!(origin, Origin::Field(field) if self.schema.fields[*field].kind == FieldKind::Numeric)
    }

    /// Returns a value for a reply. `has_all_matches` asks for a JSON array of all matches of a path, not the first.
    fn returned(&self, origin: &Origin, has_all_matches: bool) -> Result<Option<Value>, Error> {
        Ok(self.stored(origin, has_all_matches)?.map(|stored| match stored {
            Stored::Digits(text) => Value::respelled(text),
            Stored::Other(value) => value,
        }))
    }

    fn stored(&self, origin: &Origin, has_all_matches: bool) -> Result<Option<Stored>, Error> {
        let number = |number| Stored::Other(Value::Number(number));
        let identifier = match origin {
            Origin::Key => return Ok(Some(Stored::text(self.key.to_vec()))),
            Origin::Score => return Ok(Some(number(self.score))),
            Origin::Distance(clause) => {
                return Ok(self.query.distance(*clause, self.record).map(number));
            }
            Origin::Field(field) => &self.schema.fields[*field].identifier,
            Origin::Stored(identifier) => identifier,
        };
        let matches = match self.source {
            Source::Hash { hash, now } => {
                let stored = if self.is_numeric(origin) { Stored::Digits } else { Stored::text };
                return Ok(hash
                    .get(identifier.text.as_bytes(), now)
                    .map(|it| stored(it.value.to_vec())));
            }
            Source::Json(root) => identifier.select(root).map_err(invalid)?,
        };
        if has_all_matches && !matches.is_empty() {
            let texts: Vec<_> = matches.iter().map(|it| it.text()).collect();
            return Ok(Some(Stored::text([b"[", &texts.join(&b',')[..], b"]"].concat())));
        }
        Ok(matches.first().map(|it| Stored::of_json(*it)))
    }

    /// Returns a value for calculations: that of a NUMERIC field is its first number.
    fn typed(&self, origin: &Origin) -> Result<Option<Value>, Error> {
        if let (Origin::Field(field), true) = (origin, self.is_numeric(origin)) {
            return Ok(self.record.fields[*field].numbers().first().copied().map(Value::Number));
        }
        Ok(self.stored(origin, false)?.map(|stored| match stored {
            Stored::Digits(text) => parse_number(&text).map_or(Value::Text(text), Value::Number),
            Stored::Other(value) => value,
        }))
    }

    /// Returns a value for sorting. As in Redis, only a SORTABLE field of a hash is sorted without regard to case.
    fn sorted(&self, origin: &Origin) -> Result<Option<Value>, Error> {
        let value = self.typed(origin)?;
        if let (Some(Value::Text(text)), Origin::Field(field), KeyType::Hash) =
            (&value, origin, self.schema.key_type)
        {
            let has = |flag| self.schema.fields[*field].has(flag);
            if has(Flag::Sortable) && !has(Flag::Unnormalized) && !has(Flag::CaseSensitive) {
                return Ok(Some(Value::Text(normalize(text, false).into())));
            }
        }
        Ok(value)
    }
}

/// A value as a key has it.
enum Stored {
    /// The text of a NUMERIC field, or of a JSON number.
    Digits(Vec<u8>),
    Other(Value),
}

impl Stored {
    fn text(text: Vec<u8>) -> Self {
        Stored::Other(Value::Text(text))
    }

    fn of_json(value: Json<'_>) -> Self {
        match value.json_type() {
            JsonType::Null => Stored::Other(Value::Null),
            JsonType::Boolean => Stored::Other(Value::Number(value.is_true().into())),
            _ if value.number().is_some() => Stored::Digits(value.text().into_owned()),
            _ => Stored::text(value.string().unwrap_or_else(|| value.text()).into_owned()),
        }
    }
}
