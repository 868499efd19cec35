//! The values in the rows of a result, and their order.

use super::words::parse_number;
use crate::collections::double;
use crate::resp::Reply;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Ordering;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Value {
    Number(f64),
    Text(#[serde(with = "serde_bytes")] Vec<u8>),
    #[default]
    Null,
}

impl Value {
    pub(super) fn number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) => parse_number(text),
            Value::Null => None,
        }
    }

    /// Returns the text of replies. As in Redis, a number that is no integer has twelve digits.
    pub(super) fn text(&self) -> Option<Cow<'_, [u8]>> {
        match *self {
            Value::Number(it) if it.is_nan() => Some(b"nan".into()),
            Value::Number(it) if it as i64 as f64 == it => {
                Some((it as i64).to_string().into_bytes().into())
            }
            Value::Number(it) => Some(double::print_rounded(it, 12).to_vec().into()),
            Value::Text(ref text) => Some(text.into()),
            Value::Null => None,
        }
    }

    /// Returns a stored number in the spelling of Redis, unless that would lose digits.
    pub(super) fn respelled(stored: Vec<u8>) -> Value {
        let short = parse_number(&stored).map(Value::Number);
        let is_exact =
            |it: &Value| it.text().is_some_and(|text| parse_number(&text) == it.number());
        // A double cannot tell all integers of more than 15 digits apart.
        let is_long_integer = stored.len() > 15 && stored[1..].iter().all(u8::is_ascii_digit);
        short.filter(|it| !is_long_integer && is_exact(it)).unwrap_or(Value::Text(stored))
    }

    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        match self.text() {
            Some(text) => reply.bulk(&text),
            None => reply.null(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Value>() + if let Value::Text(text) = self { text.len() } else { 0 }
    }
}

/// A value by which rows are sorted. Null comes last in both directions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SortKey {
    pub(super) value: Value,
    pub(super) is_descending: bool,
}

impl SortKey {
    pub(super) fn ascending(value: Value) -> Self {
        SortKey { value, is_descending: false }
    }
}

impl Ord for SortKey {
    fn cmp(&self, other: &Self) -> Ordering {
        // A sum of no numbers is NaN, and must not lead a list of the largest sums.
        let is_nan = |it: &Value| matches!(it, Value::Number(number) if number.is_nan());
        let order = match (&self.value, &other.value) {
            (a, b) if is_nan(a) || is_nan(b) => {
                let lateness = |it: &Value| (matches!(it, Value::Null), is_nan(it));
                return lateness(a).cmp(&lateness(b));
            }
            // Adding zero makes -0 equal to 0.
            (Value::Number(a), Value::Number(b)) => (a + 0.0).total_cmp(&(b + 0.0)),
            (Value::Text(a), Value::Text(b)) => a.cmp(b),
            (Value::Number(_), Value::Text(_)) => Ordering::Less,
            (Value::Text(_), Value::Number(_)) => Ordering::Greater,
            (a, b) => return matches!(a, Value::Null).cmp(&matches!(b, Value::Null)),
        };
        if self.is_descending { order.reverse() } else { order }
    }
}

impl PartialOrd for SortKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for SortKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for SortKey {}

/// A field of a row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Named {
    #[serde(with = "serde_bytes")]
    pub(super) name: Vec<u8>,
    pub(super) value: Value,
}

impl Named {
    pub(super) fn new(name: impl AsRef<[u8]>, value: Value) -> Self {
        Named { name: name.as_ref().to_vec(), value }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Vec<u8>>() + self.name.len() + self.value.bytes()
    }
}

/// Returns the value of a field, which is null if the row lacks it.
pub(super) fn value_of<'a>(row: &'a [Named], name: &str) -> &'a Value {
    row.iter().find(|it| it.name == name.as_bytes()).map_or(&Value::Null, |it| &it.value)
}
