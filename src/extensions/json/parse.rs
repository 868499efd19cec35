//! Validates JSON, and rewrites it as documents are kept: without white space or needless escapes, with the shortest
//! spelling of each number, and with each name at most once in an object.

use super::limits::{BYTES_MAX, Error};
use super::number::{Number, Precision};
use super::text::{Children, close, push_string};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use smallvec::SmallVec;
use std::collections::HashMap;
use std::fmt;
use twox_hash::XxHash3_64;

/// Returns the text that a document keeps for a JSON value.
pub(crate) fn parse(json: &[u8]) -> Result<Vec<u8>, Error> {
    parse_rounding(json, None)
}

/// Does the same, and rounds the elements of arrays that have only numbers.
pub(crate) fn parse_rounding(json: &[u8], precision: Option<Precision>) -> Result<Vec<u8>, Error> {
    let json = str::from_utf8(json).map_err(|error| {
        let position = error.valid_up_to() + 1;
        Error::Syntax(format!(
            "invalid JSON: byte {position} is not UTF-8; convert the text to that"
        ))
    })?;
    // Editors on Windows begin a file with a byte order mark.
    let json = json.strip_prefix('\u{feff}').unwrap_or(json);
    let out = Vec::with_capacity(json.len().min(BYTES_MAX));
    let mut writer = Writer { out, names: SmallVec::new(), precision };
    let mut reader = serde_json::Deserializer::from_str(json);
    match writer.deserialize(&mut reader).and_then(|()| reader.end()) {
        _ if writer.out.len() > BYTES_MAX => Err(Error::TooLarge),
        Ok(()) => Ok(writer.out),
        Err(error) => Err(match error.to_string() {
            text if text.starts_with("recursion limit") => Error::TooDeep(Some(text)),
            text => Error::Syntax(format!("invalid JSON: {text}")),
        }),
    }
}

/// Writes each value as serde_json reads it, so that no tree is built.
struct Writer {
    out: Vec<u8>,
    /// The hashes of the names so far in all open objects.
    names: SmallVec<u64, 32>,
    precision: Option<Precision>,
}

impl Writer {
    fn push<E>(&mut self, text: &str) -> Result<(), E> {
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    /// Rewrites the object from `start` on. A repeated name keeps its first place, and gets its last value.
    #[cold]
    fn remove_repeated_names(&mut self, start: usize) {
        let object = self.out.split_off(start);
        let members = Children::of(&object);
        let mut last: HashMap<_, _> = members.clone().map(|it| (it.label, it.value)).collect();
        self.out.push(b'{');
        for (label, value) in members.filter_map(|it| last.remove_entry(it.label)) {
            self.out.extend_from_slice(label);
            self.out.extend_from_slice(value);
            self.out.push(b',');
        }
        close(&mut self.out, b'}');
    }

    /// Rounds the array from `start` on, if it has only numbers. Returns `None` if one is out of range.
    fn round(&mut self, start: usize, precision: Precision) -> Option<()> {
        if self.out[start + 1..].iter().all(|byte| b"0123456789-.e,]".contains(byte)) {
            let array = self.out.split_off(start);
            self.out.push(b'[');
            for number in Children::of(&array).filter_map(|it| Number::of(it.value)) {
                Number::Double(precision.round(number.to_f64())?).write(&mut self.out);
                self.out.push(b',');
            }
            close(&mut self.out, b']');
        }
        Some(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer {
    type Value = ();

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        if self.out.len() > BYTES_MAX {
            return Err(de::Error::custom(Error::TooLarge));
        }
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Writer {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.push("null")
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.push(if value { "true" } else { "false" })
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.push(itoa::Buffer::new().format(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.push(itoa::Buffer::new().format(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        Number::Double(value).write(&mut self.out);
        Ok(())
    }

    /// serde_json borrows a string only if it has no escape, so it needs none here either.
    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<(), E> {
        self.out.push(b'"');
        self.out.extend_from_slice(value.as_bytes());
        self.push("\"")
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        push_string(&mut self.out, value);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let start = self.out.len();
        self.out.push(b'[');
        while elements.next_element_seed(&mut *self)?.is_some() {
            self.out.push(b',');
        }
        close(&mut self.out, b']');
        let rounded = self.precision.map_or(Some(()), |precision| self.round(start, precision));
        rounded
            .ok_or_else(|| de::Error::custom("value out of range for the FPHA type in the array"))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let (start, outer_names) = (self.out.len(), self.names.len());
        self.out.push(b'{');
        let mut name_at = self.out.len();
        while members.next_key_seed(&mut *self)?.is_some() {
            self.names.push(XxHash3_64::oneshot(&self.out[name_at..]));
            self.out.push(b':');
            members.next_value_seed(&mut *self)?;
            self.out.push(b',');
            name_at = self.out.len();
        }
        close(&mut self.out, b'}');
        let names = &mut self.names[outer_names..];
        names.sort_unstable();
        if names.windows(2).any(|pair| pair[0] == pair[1]) {
            self.remove_repeated_names(start);
        }
        self.names.truncate(outer_names);
        Ok(())
    }
}
