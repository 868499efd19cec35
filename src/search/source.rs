//! Reads the fields of a hash or a JSON document.

use super::words::{invalid, shown};
use crate::collections::{Collection, Kind, hash::HashRef};
use crate::extensions::json::{self, Json, Path, Work};
use crate::resp::Error;
use crate::store::{ValueRef, ValueType};

const REPEATED_BYTES_MAX: usize = 1 << 20;

/// The type of the keys of an index.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum KeyType {
    Hash,
    Json,
}

pub(super) const KEY_TYPES: [(&str, KeyType); 2] =
    [("HASH", KeyType::Hash), ("JSON", KeyType::Json)];

impl KeyType {
    pub(super) fn is(self, kind: ValueType) -> bool {
        match self {
            KeyType::Hash => kind == Kind::Hash,
            KeyType::Json => kind.name() == json::TYPE.name,
        }
    }
}

/// The name of a hash's field, or a path in a document.
pub(super) struct Identifier {
    pub(super) text: String,
    pub(super) path: Option<Path>,
}

impl Identifier {
    pub(super) fn new(text: &str, key_type: KeyType) -> Result<Self, Error> {
        let refuse = |why: &dyn std::fmt::Display| {
            invalid(format_args!("Invalid JSONPath `{}`: {why}", shown(text)))
        };
        let path = (key_type == KeyType::Json).then(|| Path::parse(text.as_bytes())).transpose();
        let path = path.map_err(|error| refuse(&error))?;
        // A request may have thousands of paths, and a worker parses them.
        if path.as_ref().is_some_and(Path::has_regexes) {
            return Err(refuse(&"the paths of an index cannot have regular expressions"));
        }
        Ok(Identifier { text: text.to_owned(), path })
    }

    pub(super) fn select<'a>(&self, root: Json<'a>) -> Result<Vec<Json<'a>>, String> {
        let Some(path) = &self.path else { return Ok(Vec::new()) };
        let matches = path.select(root, &mut Work::for_bytes(root.text_len()));
        let values =
            Vec::from_iter(matches.map_err(|error| error.to_string())?.iter().map(|it| it.value));
        // Callers copy the values, and a short path can repeat a large one thousands of times.
        if values.iter().map(|it| it.text_len()).sum::<usize>()
            > root.text_len() + REPEATED_BYTES_MAX
        {
            return Err(format!(
                "the matches of `{}` are much larger than their document",
                shown(&self.text)
            ));
        }
        Ok(values)
    }
}

/// The value of a key.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    /// `now` decides which fields have expired.
    Hash {
        hash: HashRef<'a>,
        now: u64,
    },
    Json(Json<'a>),
}

impl<'a> Source<'a> {
    /// Returns `None` for another type, and for a hash whose fields have all expired.
    pub(super) fn of(value: ValueRef<'a>, now: u64) -> Option<Self> {
        match value {
            ValueRef::Collection(Collection::Hash(hash)) => {
                hash.iter(now).next().map(|_| Source::Hash { hash, now })
            }
            ValueRef::Extension(value) => Json::of(value).map(Source::Json),
            _ => None,
        }
    }
}
