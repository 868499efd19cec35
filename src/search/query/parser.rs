//! Parses a query by recursive descent.
//!
//! From dialect 2 on, `|` binds least, and `-`, `~` and `@field:` apply to the next clause, and to the numbers, prefixes, suffixes
//! and parameters right after it. In dialect 1, `|` binds more tightly than the space between clauses, words in a row are
//! one clause, and `-` negates the clauses after it. These are the rules of Redis's grammars.
//!
//! A clause of only stop words is `None`, and its parent leaves it out.

use super::cursor::Cursor;
use super::tree::{Filter, Query, Term, VectorClause};
use crate::resp::Error;
use crate::search::schema::{FieldKind, Flag, Schema};
use crate::search::text::{self, Pattern, Wildcards, is_word_byte, normalize};
use crate::search::vector::QueryVector;
use crate::search::words::{Words, invalid, parse_number, parse_weight, shown, unsupported};
use std::collections::HashMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

/// A word counts once for each field in which it is looked for.
const TERMS_MAX: usize = 16_384;
/// A short query could otherwise use a huge parameter many times.
const EXPANDED_BYTES_MAX: usize = 4 << 20;
const NO_EMPTY: &str = "Use `INDEXEMPTY` in field creation to find empty strings";
const VECTORS_MAX: usize = 16;

type Clause = Result<Option<Filter>, Error>;

/// The options of a request that decide what its query means.
pub(crate) struct Settings<'a> {
    pub(crate) dialect: usize,
    pub(crate) parameters: HashMap<&'a [u8], &'a [u8]>,
    /// Words are not stemmed.
    pub(crate) is_verbatim: bool,
    /// The fields in which words are looked for.
    pub(crate) fields: Vec<usize>,
}

pub(crate) fn parse(text: &[u8], schema: &Schema, settings: &Settings<'_>) -> Result<Query, Error> {
    let at = Cursor::new(text)?;
    let mut parser =
        Parser { at, schema, settings, query: Query::default(), terms: 0, expanded_bytes: 0 };
    let mut filter = None;
    if parser.peek().is_some() {
        filter = parser.expression(&settings.fields)?;
    }
    if parser.at.take_both("=>", "[") {
        parser.nearest()?;
        filter.get_or_insert(Filter::Everything);
    }
    parser.query.filter = filter.unwrap_or_default();
    match parser.peek() {
        Some(_) => {
            Err(parser.at.error("expected the end of the query; a backslash escapes punctuation"))
        }
        None => Ok(parser.query),
    }
}

fn join(mut parts: Vec<Filter>, as_one: fn(Vec<Filter>) -> Filter) -> Option<Filter> {
    if parts.len() > 1 { Some(as_one(parts)) } else { parts.pop() }
}

fn begins_word(byte: u8) -> bool {
    is_word_byte(byte) || byte == b'\\'
}

/// Returns the words of a phrase in dialect 1, where a number is one word also within quotes.
fn old_phrase(phrase: &[u8]) -> Result<Vec<String>, Error> {
    let (mut at, mut words) = (Cursor::new(phrase)?, Vec::new());
    while !at.rest.is_empty() {
        let word = at.number_word(b"-").map_or_else(|| text::take_word(&mut at.rest), Vec::from);
        if word.is_empty() {
            at.rest.split_off_first();
        } else {
            words.push(normalize(&word, false));
        }
    }
    Ok(words)
}

/// The parameter `fields` of its methods has the fields in which words are looked for.
struct Parser<'a> {
    at: Cursor<'a>,
    schema: &'a Schema,
    settings: &'a Settings<'a>,
    query: Query,
    terms: usize,
    expanded_bytes: usize,
}

impl<'a> Parser<'a> {
    /// Skips punctuation that has no meaning between clauses, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        while let Some(byte) = self.at.peek() {
            let is_skipped = byte.is_ascii_control()
                || b"!#&+,./<>?^`".contains(&byte) && !self.is_at_number()
                || byte == b'=' && !self.at.rest.starts_with(b"=>")
                || byte == b'\''
                    && (self.settings.dialect == 1 || self.at.clone().quoted().is_none());
            if !is_skipped {
                return Some(byte);
            }
            self.at.rest = &self.at.rest[1..];
        }
        None
    }

    fn signs(&self) -> &'static [u8] {
        if self.settings.dialect == 1 { b"-" } else { b"+-" }
    }

    fn is_at_number(&self) -> bool {
        self.at.clone().number_word(self.signs()).is_some()
    }

    fn expression(&mut self, fields: &[usize]) -> Clause {
        if self.settings.dialect == 1 { self.intersection(fields, b"") } else { self.union(fields) }
    }

    fn union(&mut self, fields: &[usize]) -> Clause {
        let mut parts = Vec::new();
        loop {
            let part = if self.settings.dialect == 1 {
                self.clause(fields)
            } else {
                self.intersection(fields, b"")
            };
            parts.extend(part?);
            if self.peek().is_none() || !self.at.take("|") {
                return Ok(join(parts, Filter::Or));
            }
        }
    }

    /// Reads clauses up to the end of their group, or up to one that begins with one of `ends`.
    fn intersection(&mut self, fields: &[usize], ends: &[u8]) -> Clause {
        let mut parts = Vec::new();
        loop {
            parts.extend(if self.settings.dialect == 1 {
                self.union(fields)
            } else {
                self.clause(fields)
            }?);
            if self
                .peek()
                .is_none_or(|it| b")|=".contains(&it) || ends.contains(&it) && !self.is_at_number())
            {
                return Ok(join(parts, Filter::And));
            }
        }
    }

    /// Reads what `-`, `~` or `@field:` apply to from dialect 2 on.
    fn operand(&mut self, fields: &[usize]) -> Clause {
        let mut parts = Vec::from_iter(self.clause(fields)?);
        while let Some(next) = self.peek() {
            let is_prefix = begins_word(next) && !self.is_at_plain_word();
            if !(is_prefix || b"$*".contains(&next) || self.is_at_number()) {
                break;
            }
            parts.extend(self.clause(fields)?);
        }
        Ok(join(parts, Filter::And))
    }

    fn clause(&mut self, fields: &[usize]) -> Clause {
        self.at.descend()?;
        let filter = self.bare_clause(fields)?;
        self.at.ascend();
        let vector =
            if let Some(Filter::VectorRange { clause, .. }) = filter { Some(clause) } else { None };
        Ok(match self.attributes(vector)? {
            Some(weight) => filter.map(|it| Filter::Weighted { filter: Box::new(it), weight }),
            None => filter,
        })
    }

    fn bare_clause(&mut self, fields: &[usize]) -> Clause {
        let (first, is_old) = (self.peek(), self.settings.dialect == 1);
        let is_plain = first.is_some_and(begins_word) || self.is_at_number();
        if !is_plain && self.at.take("-") {
            let inner =
                if is_old { self.intersection(fields, b"-~\"") } else { self.operand(fields) }?;
            Ok(inner.map(|it| Filter::Not(Box::new(it))))
        } else if self.at.take("~") {
            let inner =
                if is_old { self.intersection(fields, b"~") } else { self.operand(fields) }?;
            Ok(inner.map(|it| Filter::Optional(Box::new(it))))
        } else if self.at.take("(") {
            let inner = self.expression(fields)?;
            self.at.expect(")").map(|()| inner)
        } else if self.at.take("@") {
            self.of_field(fields)
        } else if self.at.take_both("ismissing", "(") {
            self.at.expect("@")?;
            let field = self.field()?;
            self.require(field, Flag::IndexMissing, "'ismissing' requires 'INDEXMISSING'")?;
            self.at.expect(")").map(|()| Some(Filter::Missing { field }))
        } else if let Some(phrase) = self.at.quoted() {
            self.phrase(phrase, fields)
        } else if first == Some(b'%') {
            Err(unsupported("fuzzy words such as %word%"))
        } else {
            let mut parts = Vec::from_iter(self.word(fields)?);
            // A stop word ends the row, and so does a number after the second word.
            while is_old && is_plain && !parts.is_empty() && self.is_at_plain_word() {
                let (before, may_join) = (self.at, parts.len() == 1 || !self.is_at_number());
                let Some(word) = (if may_join { self.word(fields)? } else { None }) else {
                    self.at = before;
                    break;
                };
                parts.push(word);
            }
            Ok(join(parts, Filter::And))
        }
    }

    fn is_at_plain_word(&mut self) -> bool {
        self.peek();
        let mut ahead = self.at;
        let is_word = ahead.number_word(self.signs()).is_some()
            || !text::take_word(&mut ahead.rest).is_empty();
        is_word && !ahead.rest.starts_with(b"*")
    }

    /// Reads the name of a field, after its `@`.
    fn field(&mut self) -> Result<usize, Error> {
        let (offset, name) =
            (self.at.offset().saturating_sub(1), self.at.word("the name of a field")?);
        let unknown =
            || invalid(format_args!("Unknown field at offset {offset} near {}", shown(&name)));
        self.schema.position(&name).ok_or_else(unknown)
    }

    fn require(&self, field: usize, flag: Flag, why: &str) -> Result<(), Error> {
        let field = &self.schema.fields[field];
        if field.has(flag) {
            Ok(())
        } else {
            Err(invalid(format_args!("{why}: the field `{}` lacks it", shown(&field.name))))
        }
    }

    fn of_field(&mut self, fields: &[usize]) -> Clause {
        let field = self.field()?;
        if let FieldKind::Text { .. } = self.schema.fields[field].kind {
            return self.of_text_fields(field, fields);
        }
        let filter = self.condition(field)?;
        // The record has such a field only for sorting.
        Ok(Some(if self.schema.fields[field].has(Flag::NoIndex) {
            Filter::Nothing
        } else {
            filter
        }))
    }

    fn condition(&mut self, field: usize) -> Result<Filter, Error> {
        let kind = self.schema.fields[field].kind;
        if kind == FieldKind::Numeric && self.at.peek() != Some(b':') {
            return self.comparison(field);
        }
        let [open, close] = if let FieldKind::Tag { .. } = kind { ["{", "}"] } else { ["[", "]"] };
        if !self.at.take_both(":", open) {
            return Err(self
                .at
                .error(format_args!("expected `:{open}` after a {} field", kind.name())));
        }
        let filter = match kind {
            FieldKind::Tag { .. } => self.tags(field),
            FieldKind::Geo => self.circle(field),
            FieldKind::Vector { .. } => self.vector_range(field),
            _ => self.range(field),
        }?;
        self.at.expect(close).map(|()| filter)
    }

    fn of_text_fields(&mut self, first: usize, outer: &[usize]) -> Clause {
        let mut named = vec![first];
        while self.at.take("|") {
            let field = self.field()?;
            if !matches!(self.schema.fields[field].kind, FieldKind::Text { .. }) {
                return Err(self.at.error("only TEXT fields can be joined by `|`"));
            }
            named.push(field);
        }
        self.at.expect(":")?;
        if matches!(self.at.peek(), Some(b'{' | b'[')) {
            return Err(self.at.error("expected words after a TEXT field"));
        }
        let fields: Vec<_> = outer.iter().copied().filter(|it| named.contains(it)).collect();
        if self.settings.dialect == 1 { self.union(&fields) } else { self.operand(&fields) }
    }

    /// Reads `$name`, if that follows, and returns the value of the parameter.
    fn parameter(&mut self) -> Result<Option<&'a [u8]>, Error> {
        if !self.at.take_adjacent("$") {
            return Ok(None);
        }
        let name = self.at.word("the name of a parameter")?;
        let missing = || invalid(format_args!("No such parameter `{}`", shown(&name)));
        let value = *self.settings.parameters.get(&name[..]).ok_or_else(missing)?;
        self.spend(0, value.len()).map(|()| Some(value))
    }

    /// Reads a number or a name, or a parameter in its place.
    fn argument(&mut self) -> Result<&'a [u8], Error> {
        self.at.peek();
        Ok(self.parameter()?.unwrap_or_else(|| self.at.until(b" \t\r\n,;|()[]{}=")))
    }

    fn spend(&mut self, terms: usize, bytes: usize) -> Result<(), Error> {
        (self.terms, self.expanded_bytes) = (self.terms + terms, self.expanded_bytes + bytes);
        if self.terms > TERMS_MAX || self.expanded_bytes > EXPANDED_BYTES_MAX {
            return Err(invalid(format_args!(
                "a query may have {TERMS_MAX} words and tags, and {} MiB with its parameters",
                EXPANDED_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    fn term(&mut self, field: usize, weight: f64, pattern: Pattern) -> Result<Term, Error> {
        self.spend(1, pattern.len())?;
        Ok(Term { field, weight, pattern })
    }

    /// Adds a word or a phrase. `pattern` is told whether the field is stemmed.
    fn add_word(&mut self, fields: &[usize], pattern: impl Fn(bool) -> Pattern) -> Clause {
        let mut terms = Vec::new();
        for &position in fields {
            let field = &self.schema.fields[position];
            if let FieldKind::Text { weight } = field.kind {
                let is_stemmed = !self.settings.is_verbatim && !field.has(Flag::NoStem);
                terms.push(self.term(position, weight, pattern(is_stemmed))?);
            }
        }
        self.query.words.push(terms);
        Ok(Some(Filter::Word(self.query.words.len() - 1)))
    }

    fn refuse_wildcards(&self) -> Result<(), Error> {
        if self.at.rest.starts_with(b"w'") {
            Err(unsupported("wildcard patterns such as w'a?c'"))
        } else {
            Ok(())
        }
    }

    fn word(&mut self, fields: &[usize]) -> Clause {
        self.refuse_wildcards()?;
        let before = self.at.take_adjacent("*");
        let number = self.at.number_word(self.signs());
        let word = match number.map_or_else(|| self.parameter(), |it| Ok(Some(it)))? {
            Some([]) => return self.phrase(b"", fields),
            Some(value) => normalize(&Cursor::unescape(value), false),
            None if before && !self.at.rest.first().is_some_and(|it| begins_word(*it)) => {
                return Ok(Some(Filter::Everything));
            }
            None => normalize(&self.at.word("a word, or a field with its `@`")?, false),
        };
        let wildcards = Wildcards { before, after: self.at.take_adjacent("*") };
        let is_whole = wildcards == Wildcards::default();
        if is_whole && number.is_none() && self.schema.stop_words.contains(&word) {
            return Ok(None);
        }
        self.add_word(fields, |is_stemmed| match is_stemmed && is_whole {
            true => Pattern::stemmed(&word),
            false => Pattern::new(&[&word], wildcards),
        })
    }

    fn phrase(&mut self, phrase: &[u8], fields: &[usize]) -> Clause {
        // As in Redis, a phrase keeps its stop words, although no index has them.
        let mut words = if self.settings.dialect == 1 {
            old_phrase(phrase)?
        } else {
            text::words(phrase).collect()
        };
        if phrase.is_empty() {
            if let [field] = fields {
                self.require(*field, Flag::IndexEmpty, NO_EMPTY)?;
            }
            words.push(String::new());
        }
        let wildcards = Wildcards { before: false, after: self.at.take_adjacent("*") };
        if words.is_empty() {
            Ok(None)
        } else {
            self.add_word(fields, |_| Pattern::new(&words, wildcards))
        }
    }

    fn tags(&mut self, field: usize) -> Result<Filter, Error> {
        let mut tags = vec![self.tag(field)?];
        while self.at.take("|") {
            tags.push(self.tag(field)?);
        }
        Ok(Filter::Or(tags))
    }

    fn tag(&mut self, field: usize) -> Result<Filter, Error> {
        let before = self.at.take("*");
        self.refuse_wildcards()?;
        let tag = if let Some(value) = self.parameter()? {
            Cursor::unescape(value)
        } else if let Some(quoted) = self.at.quoted() {
            Cursor::unescape(quoted)
        } else {
            let mut words = Vec::new();
            while self.at.peek().is_some_and(|it| !b"|{}*".contains(&it)) {
                words.push(Cursor::unescape(self.at.until(b" \t\r\n|{}*")));
            }
            if words.is_empty() {
                return Err(self.at.error("expected a tag"));
            }
            words.join(&b' ')
        };
        let wildcards = Wildcards { before, after: self.at.take_adjacent("*") };
        if wildcards != Wildcards::default() && tag.is_empty() {
            return Ok(Filter::Nothing);
        }
        if tag.is_empty() {
            self.require(field, Flag::IndexEmpty, NO_EMPTY)?;
        }
        let tag = normalize(&tag, self.schema.fields[field].has(Flag::CaseSensitive));
        Ok(Filter::Tag(Box::new(self.term(field, 0.0, Pattern::new(&[tag], wildcards))?)))
    }

    fn number(&mut self) -> Result<f64, Error> {
        self.at.take(",");
        let start = self.at;
        let is_negated = !self.at.take("+") && self.at.take("-");
        let number =
            parse_number(self.argument()?).ok_or_else(|| start.error("expected a number"))?;
        Ok(if is_negated { -number } else { number })
    }

    fn bound(&mut self) -> Result<Bound<f64>, Error> {
        self.at.take(",");
        let bound = if self.at.take("(") { Excluded } else { Included };
        self.number().map(bound)
    }

    fn range(&mut self, field: usize) -> Result<Filter, Error> {
        let min = self.bound()?;
        let max = if matches!(min, Included(_)) && self.at.peek() == Some(b']') {
            min
        } else {
            self.bound()?
        };
        Ok(Filter::Numbers { field, min, max })
    }

    fn comparison(&mut self, field: usize) -> Result<Filter, Error> {
        let operator = ["==", "!=", "<=", ">=", "<", ">"].into_iter().find(|it| self.at.take(it));
        let operator = operator
            .ok_or_else(|| self.at.error("expected `:[` or a comparison after a NUMERIC field"))?;
        let bound = self.number().map(if operator.ends_with('=') { Included } else { Excluded })?;
        let min = if operator.starts_with('<') { Unbounded } else { bound };
        let max = if operator.starts_with('>') { Unbounded } else { bound };
        let filter = Filter::Numbers { field, min, max };
        Ok(if operator == "!=" { Filter::Not(Box::new(filter)) } else { filter })
    }

    fn radius(&mut self) -> Result<f64, Error> {
        let start = self.at;
        Some(self.number()?)
            .filter(|it| *it >= 0.0)
            .ok_or_else(|| start.error("a radius cannot be negative"))
    }

    fn circle(&mut self, field: usize) -> Result<Filter, Error> {
        let mut arguments = [&b""[..]; 4];
        for argument in &mut arguments {
            self.at.take(",");
            *argument = self.argument()?;
        }
        Filter::circle(field, "a GEO field", &mut Words(&arguments))
    }

    /// Reads the parameter with a vector, and returns the position of its clause.
    fn vector(&mut self, field: usize) -> Result<usize, Error> {
        let FieldKind::Vector { space, .. } = self.schema.fields[field].kind else {
            return Err(self.at.error("the field before this is no VECTOR field"));
        };
        if self.query.vectors.len() == VECTORS_MAX {
            return Err(self.at.error(format_args!("a query may have {VECTORS_MAX} vectors")));
        }
        self.at.peek();
        let blob = self
            .parameter()?
            .ok_or_else(|| self.at.error("expected a $parameter with the vector"))?;
        let refuse =
            |why| invalid(format_args!("Error parsing vector similarity query: query {why}"));
        let vector = QueryVector::new(space, space.decode(blob).map_err(refuse)?);
        self.query.vectors.push(VectorClause { field, vector, alias: None });
        Ok(self.query.vectors.len() - 1)
    }

    fn vector_range(&mut self, field: usize) -> Result<Filter, Error> {
        if !self.at.take_keyword("VECTOR_RANGE") {
            return Err(self.at.error("expected VECTOR_RANGE"));
        }
        let (radius, clause) = (self.radius()?, self.vector(field)?);
        // A distance that a reply has reported must be within the same number as a radius.
        Ok(Filter::VectorRange {
            clause,
            radius: self.query.vectors[clause].vector.space.round_distance(radius),
        })
    }

    /// Reads KNN, after its `=>[`.
    fn nearest(&mut self) -> Result<(), Error> {
        if !self.at.take_keyword("KNN") {
            return Err(self.at.error("expected KNN"));
        }
        self.query.nearest = Some(Words(&[self.argument()?]).count("KNN")?);
        self.at.expect("@")?;
        let field = self.field()?;
        let clause = self.vector(field)?;
        self.query.vectors[clause].alias =
            Some(format!("__{}_score", self.schema.fields[field].name));
        while !self.at.take("]") {
            let (name, value) = (self.at.word("`]`")?, self.argument()?);
            self.vector_attribute(clause, &name, value)?;
        }
        match self.attributes(Some(clause))? {
            Some(_) => Err(unsupported("a $weight of KNN")),
            None => Ok(()),
        }
    }

    fn vector_attribute(&mut self, clause: usize, name: &[u8], value: &[u8]) -> Result<(), Error> {
        match &name.to_ascii_uppercase()[..] {
            b"AS" | b"YIELD_DISTANCE_AS" => {
                let alias = Words(&[&Cursor::unescape(value)]).text("AS")?.to_owned();
                self.query.vectors[clause].alias = None;
                let is_taken =
                    self.query.vectors.iter().any(|it| it.alias.as_ref() == Some(&alias));
                if is_taken || alias.is_empty() || self.schema.position(alias.as_bytes()).is_some()
                {
                    return Err(invalid(format_args!(
                        "Property `{}` already exists, or is empty",
                        shown(alias)
                    )));
                }
                self.query.vectors[clause].alias = Some(alias);
            }
            // These tune an approximation, and cannot improve an exact result.
            b"EF_RUNTIME" | b"EPSILON" | b"HYBRID_POLICY" | b"BATCH_SIZE" | b"SHARD_K_RATIO" => {}
            _ => {
                return Err(unsupported(format_args!(
                    "the attribute `{}` of a vector query",
                    shown(name)
                )));
            }
        }
        Ok(())
    }

    /// Reads `=>{$name: value; ...}`, if that follows a clause, which may be that of a `vector`. Returns its weight.
    fn attributes(&mut self, vector: Option<usize>) -> Result<Option<f64>, Error> {
        let mut weight = None;
        while self.at.take_both("=>", "{") {
            while self.at.take("$") {
                let name = self.at.word("the name of an attribute")?;
                self.at.expect(":")?;
                let (start, value) = (self.at, self.argument()?);
                match vector {
                    _ if name.eq_ignore_ascii_case(b"weight") => {
                        weight = Some(
                            parse_weight(value).ok_or_else(|| start.error("expected a weight"))?,
                        );
                    }
                    Some(clause) => self.vector_attribute(clause, &name, value)?,
                    None => {
                        return Err(unsupported(format_args!("the attribute `${}`", shown(name))));
                    }
                }
                self.at.take(";");
            }
            self.at.expect("}")?;
        }
        Ok(weight)
    }
}
