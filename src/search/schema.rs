//! The definition of an index, parsed from the arguments of FT.CREATE.

use super::source::{Identifier, KEY_TYPES, KeyType};
use super::text::{StopWords, default_stop_words, normalize};
use super::vector::{ELEMENTS, METRICS, Space};
use super::words::{Words, invalid, shown, unsupported};
use crate::resp::Error;

const FIELDS_MAX: usize = 256;
/// Each write of any key is compared with all prefixes.
const PREFIXES_MAX: usize = 64;
const DIMENSIONS_MAX: usize = 32_768;

pub(crate) struct Schema {
    pub(super) key_type: KeyType,
    /// Never empty: an index of all keys has the empty prefix.
    pub(crate) prefixes: Vec<Vec<u8>>,
    /// A factor of all scores.
    pub(super) score: f64,
    pub(super) stop_words: StopWords,
    pub(super) fields: Vec<Field>,
}

/// Where the options of a field may stand, and so whether a word is an option or the name of the next field.
#[derive(Clone, Copy, PartialEq)]
enum OptionOrder {
    /// Each option may stand anywhere, after any type. Stored definitions rely on that.
    Any,
    /// First the options of the field's type, and then SORTABLE, UNF and NOINDEX.
    Redis,
}

pub(super) struct Field {
    pub(super) identifier: Identifier,
    /// The name that queries use.
    pub(super) name: String,
    pub(super) kind: FieldKind,
    flags: Vec<Flag>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum FieldKind {
    Text { weight: f64 },
    Tag { separator: Option<u8> },
    Numeric,
    Geo,
    Vector { space: Space, graph: Option<Graph> },
}

/// The parameters of a field that is declared as HNSW. They are only reported: libraries compare them with their own.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Graph {
    pub(super) m: usize,
    pub(super) ef_construction: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Flag {
    CaseSensitive,
    Sortable,
    Unnormalized,
    NoStem,
    NoIndex,
    WithSuffixTrie,
    IndexEmpty,
    IndexMissing,
}

/// In the order of FT.INFO.
pub(super) const FLAGS: [(&str, Flag); 8] = [
    ("CASESENSITIVE", Flag::CaseSensitive),
    ("SORTABLE", Flag::Sortable),
    ("UNF", Flag::Unnormalized),
    ("NOSTEM", Flag::NoStem),
    ("NOINDEX", Flag::NoIndex),
    ("WITHSUFFIXTRIE", Flag::WithSuffixTrie),
    ("INDEXEMPTY", Flag::IndexEmpty),
    ("INDEXMISSING", Flag::IndexMissing),
];

impl Schema {
    /// Parses the arguments after the name of the index.
    pub(crate) fn parse(arguments: &[String]) -> Result<Self, Error> {
        Self::parse_in(arguments, OptionOrder::Any)
            .or_else(|error| Self::parse_in(arguments, OptionOrder::Redis).or(Err(error)))
    }

    fn parse_in(arguments: &[String], order: OptionOrder) -> Result<Self, Error> {
        let arguments: Vec<_> = arguments.iter().map(String::as_bytes).collect();
        let words = &mut Words(&arguments);
        let mut schema = Schema {
            key_type: KeyType::Hash,
            prefixes: Vec::new(),
            score: 1.0,
            stop_words: default_stop_words(),
            fields: Vec::new(),
        };
        while let Some(option) = words.keyword().filter(|it| it != "SCHEMA") {
            match option.as_str() {
                "ON" => schema.key_type = words.choice("ON", &KEY_TYPES)?,
                "PREFIX" => {
                    schema.prefixes =
                        words.counted("PREFIX")?.0.iter().map(|it| it.to_vec()).collect()
                }
                "SCORE" => schema.score = words.weight("SCORE")?,
                "STOPWORDS" => {
                    schema.stop_words = words
                        .counted("STOPWORDS")?
                        .0
                        .iter()
                        .map(|it| normalize(it, false))
                        .collect();
                }
                "LANGUAGE" => words.choice("LANGUAGE", &[("english", ())])?,
                // These change no result.
                "MAXTEXTFIELDS" | "NOHL" => {}
                _ => return Err(unsupported(format_args!("the option `{option}` of FT.CREATE"))),
            }
        }
        if schema.prefixes.is_empty() {
            schema.prefixes.push(Vec::new());
        }
        while !words.is_empty() && schema.fields.len() < FIELDS_MAX {
            let field = Field::parse(words, schema.key_type, order)?;
            if schema.position(field.name.as_bytes()).is_some() {
                return Err(invalid(format_args!(
                    "Duplicate field in schema - {}",
                    shown(field.name)
                )));
            }
            schema.fields.push(field);
        }
        if schema.fields.is_empty() {
            return Err(invalid(
                "Fields arguments are missing: add SCHEMA, and a name and a type for each field",
            ));
        }
        if !words.is_empty() || schema.prefixes.len() > PREFIXES_MAX {
            return Err(invalid(format_args!(
                "an index may have {FIELDS_MAX} fields and {PREFIXES_MAX} prefixes"
            )));
        }
        Ok(schema)
    }

    pub(super) fn position(&self, name: &[u8]) -> Option<usize> {
        self.fields.iter().position(|field| field.name.as_bytes() == name)
    }

    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }
}

impl Field {
    pub(super) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    fn parse(words: &mut Words<'_>, key_type: KeyType, order: OptionOrder) -> Result<Self, Error> {
        let identifier = Identifier::new(words.text("SCHEMA")?, key_type)?;
        let name = if words.take("AS") { words.text("AS")? } else { &identifier.text }.to_owned();
        let mut kind = match words.keyword().as_deref() {
            Some("TEXT") => FieldKind::Text { weight: 1.0 },
            Some("TAG") => {
                FieldKind::Tag { separator: (key_type == KeyType::Hash).then_some(b',') }
            }
            Some("NUMERIC") => FieldKind::Numeric,
            Some("GEO") => FieldKind::Geo,
            Some("VECTOR") if identifier.path.as_ref().is_some_and(|it| !it.is_singular()) => {
                return Err(unsupported(format_args!(
                    "a path to several vectors in the field `{}`",
                    shown(name)
                )));
            }
            Some("VECTOR") => parse_vector(words)?,
            Some(other) => {
                return Err(unsupported(format_args!(
                    "the type `{other}` of the field `{}`",
                    shown(name)
                )));
            }
            None => {
                return Err(invalid(format_args!("Field `{}` does not have a type", shown(name))));
            }
        };
        let mut flags = Vec::new();
        loop {
            let is_late = flags.iter().any(|it| matches!(it, Flag::Sortable | Flag::NoIndex));
            let takes_own = order == OptionOrder::Any || !is_late;
            let is_allowed = |flag: Flag, kind: FieldKind| match flag {
                _ if order == OptionOrder::Any => true,
                Flag::Sortable | Flag::NoIndex => true,
                Flag::Unnormalized => flags.last() == Some(&Flag::Sortable),
                _ => takes_own && kind.has_option(flag),
            };
            match &mut kind {
                FieldKind::Text { weight } if takes_own && words.take("WEIGHT") => {
                    *weight = words.weight("WEIGHT")?
                }
                FieldKind::Text { .. } if takes_own && words.take("PHONETIC") => {
                    return Err(unsupported("PHONETIC"));
                }
                FieldKind::Tag { separator } if takes_own && words.take("SEPARATOR") => {
                    match words.bytes("SEPARATOR")? {
                        [byte] => *separator = Some(*byte),
                        _ => return Err(invalid("Tag separator must be a single character")),
                    }
                }
                _ => match FLAGS
                    .iter()
                    .find(|(name, flag)| is_allowed(*flag, kind) && words.take(name))
                {
                    Some((_, flag)) => flags.push(*flag),
                    None => return Ok(Field { identifier, name, kind, flags }),
                },
            }
        }
    }
}

impl FieldKind {
    fn has_option(self, flag: Flag) -> bool {
        match flag {
            Flag::NoStem => matches!(self, FieldKind::Text { .. }),
            Flag::CaseSensitive => matches!(self, FieldKind::Tag { .. }),
            Flag::IndexMissing => true,
            _ => matches!(self, FieldKind::Text { .. } | FieldKind::Tag { .. }),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            FieldKind::Text { .. } => "TEXT",
            FieldKind::Tag { .. } => "TAG",
            FieldKind::Numeric => "NUMERIC",
            FieldKind::Geo => "GEO",
            FieldKind::Vector { .. } => "VECTOR",
        }
    }
}

fn parse_vector(words: &mut Words<'_>) -> Result<FieldKind, Error> {
    let is_graph = words.choice("the vector algorithm", &[("FLAT", false), ("HNSW", true)])?;
    let mut words = words.counted("VECTOR")?;
    let (mut element, mut dimensions, mut metric) = (None, 0, None);
    let mut graph = Graph { m: 16, ef_construction: 200 };
    while let Some(option) = words.keyword() {
        match option.as_str() {
            "TYPE" => element = Some(words.choice(&option, &ELEMENTS)?),
            "DIM" => dimensions = words.count(&option)?,
            "DISTANCE_METRIC" => metric = Some(words.choice(&option, &METRICS)?),
            "M" => graph.m = words.count(&option)?,
            "EF_CONSTRUCTION" => graph.ef_construction = words.count(&option)?,
            // These tune memory or an approximation, and cannot improve an exact result.
            "INITIAL_CAP" | "BLOCK_SIZE" | "EF_RUNTIME" | "EPSILON" => _ = words.weight(&option)?,
            _ => return Err(unsupported(format_args!("the parameter `{option}` of a vector"))),
        }
    }
    let (Some(element), 1..=DIMENSIONS_MAX, Some(metric)) = (element, dimensions, metric) else {
        return Err(invalid(format_args!(
            "a vector needs TYPE, DISTANCE_METRIC and a DIM from 1 to {DIMENSIONS_MAX}, after the count of these words"
        )));
    };
    Ok(FieldKind::Vector {
        space: Space { element, dimensions, metric },
        graph: is_graph.then_some(graph),
    })
}
