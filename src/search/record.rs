//! What an index extracts from the value of a key.

use super::schema::{Field, FieldKind, Flag, Schema};
use super::source::Source;
use super::text::{Terms, normalize, words};
use super::words::{parse_number, shown};
use crate::collections::geohash::Point;
use crate::extensions::json::{Json, JsonType};
use crate::store::allocated;
use std::borrow::Cow;

/// The content of one field.
#[derive(Clone, PartialEq)]
pub(super) enum Indexed {
    Missing,
    /// Words or tags: see [`Terms`].
    Terms(Box<[u8]>),
    /// Numbers, or the geohashes of places.
    Numbers(Box<[f64]>),
    /// Empty for null, and in a table, which keeps a code instead.
    Vector(Box<[f64]>),
}

impl Indexed {
    pub(super) fn terms(&self) -> &[u8] {
        if let Indexed::Terms(terms) = self { terms } else { &[] }
    }

    pub(super) fn numbers(&self) -> &[f64] {
        if let Indexed::Numbers(numbers) = self { numbers } else { &[] }
    }

    pub(super) fn vector(&self) -> Option<&[f64]> {
        match self {
            Indexed::Vector(vector) if !vector.is_empty() => Some(vector),
            _ => None,
        }
    }
}

#[derive(Clone)]
pub(super) struct Record {
    /// In the order of the schema's fields.
    pub(super) fields: Box<[Indexed]>,
    /// The number of words, each times the weight of its field.
    pub(super) length: f64,
}

impl Record {
    /// Reads all fields. Splitting text is most of the work, and is skipped unless `needs_words` is set.
    ///
    /// # Errors
    /// Why a field is malformed. As in Redis, that keeps the whole key out of the index.
    pub(super) fn read(
        schema: &Schema,
        source: Source<'_>,
        needs_words: bool,
    ) -> Result<Self, String> {
        let mut reader = Reader { schema, needs_words, length: 0.0 };
        let mut fields = Vec::with_capacity(schema.fields.len());
        for field in &schema.fields {
            fields.push(
                reader
                    .field(field, source)
                    .map_err(|why| format!("{}: {why}", shown(&field.name)))?,
            );
        }
        Ok(Record { fields: fields.into(), length: reader.length })
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let sizes = self.fields.iter().map(|it| it.terms().len() + size_of_val(it.numbers()));
        sizes.chain([size_of_val(&*self.fields)]).filter(|&bytes| bytes > 0).map(allocated).sum()
    }
}

struct Reader<'a> {
    schema: &'a Schema,
    needs_words: bool,
    length: f64,
}

impl Reader<'_> {
    fn field(&mut self, field: &Field, source: Source<'_>) -> Result<Indexed, String> {
        let matches = match source {
            Source::Hash { hash, now } => {
                let entry = hash.get(field.identifier.text.as_bytes(), now);
                return entry
                    .map_or(Ok(Indexed::Missing), |it| self.strings(field, &[it.value.into()]));
            }
            Source::Json(root) => field.identifier.select(root)?,
        };
        let is_array = |value: Json<'_>| value.json_type() == JsonType::Array;
        let values = match (&matches[..], field.kind) {
            ([], _) => return Ok(Indexed::Missing),
            (&[array], FieldKind::Vector { space, .. }) if is_array(array) => {
                let numbers =
                    array.children().take(space.dimensions + 1).map(|it| it.value.number());
                let numbers = numbers.map(|it| it.map_or(f64::NAN, |number| number.to_f64()));
                return Ok(Indexed::Vector(space.round(numbers.collect())?.into()));
            }
            (&[array], _) if is_array(array) => array.children().map(|it| it.value).collect(),
            _ => matches,
        };
        let values = values.into_iter().filter(|it| it.json_type() != JsonType::Null);
        let strings: Result<Vec<_>, _> = values.map(|it| as_in_hash(it, field.kind)).collect();
        self.strings(field, &strings?)
    }

    fn strings(&mut self, field: &Field, strings: &[Cow<'_, [u8]>]) -> Result<Indexed, String> {
        let (mut terms, mut numbers) = (Terms::default(), Vec::new());
        let keeps_empty = field.has(Flag::IndexEmpty);
        for string in strings {
            let malformed = |kind| format!("Invalid {kind} value: '{}'", shown(string));
            match field.kind {
                FieldKind::Text { .. } if !self.needs_words || field.has(Flag::NoIndex) => {}
                FieldKind::Text { .. } if string.is_empty() && keeps_empty => terms.push(""),
                FieldKind::Text { weight } => {
                    terms.begin_string();
                    for word in words(string).filter(|it| !self.schema.stop_words.contains(it)) {
                        terms.push(&word);
                        self.length += weight;
                    }
                }
                FieldKind::Tag { separator } => {
                    let tags = string.split(|&it| Some(it) == separator);
                    let tags =
                        tags.map(|tag| if separator.is_some() { tag.trim_ascii() } else { tag });
                    for tag in tags.filter(|tag| keeps_empty || !tag.is_empty()) {
                        terms.push(&normalize(tag, field.has(Flag::CaseSensitive)));
                    }
                }
                FieldKind::Numeric => {
                    numbers.push(parse_number(string).ok_or_else(|| malformed("numeric"))?)
                }
                FieldKind::Geo => {
                    numbers.push(parse_place(string).ok_or_else(|| malformed("geo"))?)
                }
                FieldKind::Vector { space, .. } => numbers = space.decode(string)?,
            }
        }
        Ok(match field.kind {
            FieldKind::Text { .. } | FieldKind::Tag { .. } => Indexed::Terms(terms.finish()),
            FieldKind::Numeric | FieldKind::Geo => Indexed::Numbers(numbers.into()),
            FieldKind::Vector { .. } => Indexed::Vector(numbers.into()),
        })
    }
}

/// Returns the text that a hash would have for a JSON value.
fn as_in_hash(value: Json<'_>, kind: FieldKind) -> Result<Cow<'_, [u8]>, String> {
    let text = match kind {
        FieldKind::Numeric => value.number().map(|_| value.text()),
        FieldKind::Tag { .. } if value.json_type() == JsonType::Boolean => Some(value.text()),
        FieldKind::Text { .. } | FieldKind::Tag { .. } | FieldKind::Geo => value.string(),
        FieldKind::Vector { .. } => None,
    };
    text.ok_or_else(|| {
        format!(
            "Invalid JSON type: a {} field cannot be a JSON {}",
            kind.name(),
            value.json_type().name()
        )
    })
}

/// Returns the geohash of a place.
fn parse_place(text: &[u8]) -> Option<f64> {
    let mut parts =
        text.splitn(2, |it| b", ".contains(it)).map(|it| parse_number(it.trim_ascii_start()));
    Point::new(parts.next()??, parts.next()??).map(Point::score)
}

/// Returns the first time at which a hash may have another record without any write, because fields expire.
pub(super) fn outdated_at(schema: &Schema, source: Source<'_>) -> Option<u64> {
    let Source::Hash { hash, now } = source else { return None };
    hash.next_expiry()?;
    let indexed =
        schema.fields.iter().filter_map(|it| hash.get(it.identifier.text.as_bytes(), now));
    // The key exists for as long as any one field does.
    indexed.chain(hash.iter(now).take(1)).filter_map(|it| it.expires_at).min()
}
