//! Parses paths: JSONPath as Redis 8.8 accepts it, and the legacy paths without `$`.
//!
//! The libraries for JSONPath implement RFC 9535, which refuses paths that clients of Redis send, and they need a tree
//! of the whole document.

use super::limits::Error;
use super::parse::parse;
use super::regex::Regex;
use super::text::push_string;
use smallvec::SmallVec;
use std::cmp::Ordering;

const PATH_BYTES_MAX: usize = 64 << 10;
/// Maximum nesting of filters and parentheses.
const NESTING_MAX: usize = 16;
/// Maximum number of regular expressions in a path.
const REGEXES_MAX: usize = 16;

pub(crate) struct Path {
    pub(super) steps: Vec<Step>,
    /// It does not begin with `$`, so commands reply with one value instead of an array of all matches.
    pub(crate) is_legacy: bool,
    /// The number of regular expressions that were compiled for it.
    pub(super) regexes: usize,
}

/// The name of a member, quoted as in documents.
pub(super) type Name = SmallVec<u8, 24>;

pub(super) enum Step {
    Names(SmallVec<Name, 1>),
    Indexes(SmallVec<i64, 2>),
    Slice {
        start: i64,
        end: i64,
        stride: usize,
    },
    Wildcard,
    Filter(Box<Filter>),
    /// `..`: the next step applies to the value and to everything within it.
    Descendants,
}

pub(super) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Exists(Operand),
    /// Holds if any value of the left operand and any of the right one are in the relation.
    Compare {
        left: Operand,
        relation: Relation,
        right: Operand,
    },
    Not(Box<Filter>),
}

pub(super) enum Relation {
    Equal,
    Order(fn(Ordering) -> bool),
    /// `=~`, with its expression unless the document supplies that.
    Matches(Option<Box<Regex>>),
}

pub(super) enum Operand {
    /// The text of a value.
    Literal(Vec<u8>),
    FromCurrent(Vec<Step>),
    FromRoot(Vec<Step>),
}

impl Path {
    /// The path of a command that names none.
    pub(crate) const DEFAULT: Path = Path { steps: Vec::new(), is_legacy: true, regexes: 0 };

    pub(crate) fn looks_legacy(text: &[u8]) -> bool {
        !matches!(text, b"$" | [b'$', b'.' | b'[', ..])
    }

    pub(crate) fn parse(text: &[u8]) -> Result<Self, Error> {
        if matches!(text, b"$" | b".") {
            return Ok(Path { is_legacy: text == b".", ..Path::DEFAULT });
        }
        let is_legacy = Path::looks_legacy(text);
        let mut parser = Parser { text, at: usize::from(!is_legacy), nesting: 0, regexes: 0 };
        if text.len() > PATH_BYTES_MAX {
            parser.at = PATH_BYTES_MAX;
            return Err(parser.expected(&format!("the end within {PATH_BYTES_MAX} bytes")));
        }
        if let Err(error) = str::from_utf8(text) {
            parser.at = error.valid_up_to();
            return Err(parser.expected("UTF-8"));
        }
        let steps = parser.steps()?;
        if steps.is_empty() || parser.peek().is_some() {
            return Err(
                parser.expected("'.' or '['; write a name with other characters as [\"name\"]")
            );
        }
        Ok(Path { steps, is_legacy, regexes: parser.regexes })
    }

    pub(crate) fn has_regexes(&self) -> bool {
        self.regexes > 0
    }

    pub(crate) fn is_root(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns whether the path consists of single names and indexes, and so has at most one match.
    pub(crate) fn is_singular(&self) -> bool {
        self.steps.iter().all(|step| match step {
            Step::Names(names) => names.len() == 1,
            Step::Indexes(indexes) => indexes.len() == 1,
            _ => false,
        })
    }
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    nesting: usize,
    regexes: usize,
}

impl<'a> Parser<'a> {
    fn expected(&self, what: &str) -> Error {
        Error::Syntax(format!("invalid path: at position {}, expected {what}", self.at + 1))
    }

    /// Skips spaces, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.take_while(|byte| byte == b' ');
        self.text.get(self.at).copied()
    }

    fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = &self.text[self.at..];
        let len = rest.iter().take_while(|&&byte| accepts(byte)).count();
        self.at += len;
        &rest[..len]
    }

    /// Consumes a token if it comes next.
    #[inline]
    fn eat(&mut self, token: &str) -> bool {
        let is_next = self.peek().is_some() && self.text[self.at..].starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn require(&mut self, token: &str) -> Result<(), Error> {
        if self.eat(token) { Ok(()) } else { Err(self.expected(&format!("'{token}'"))) }
    }

    /// Parses one or more items with a separator between them.
    fn list<T, L: Default + Extend<T>>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Result<T, Error>,
    ) -> Result<L, Error> {
        let mut items = L::default();
        loop {
            items.extend([item(self)?]);
            if !self.eat(separator) {
                return Ok(items);
            }
        }
    }

    /// Parses the steps after `$` or `@`. The first one needs no dot.
    fn steps(&mut self) -> Result<Vec<Step>, Error> {
        let mut steps = Vec::from_iter(self.bare_step());
        while matches!(self.peek(), Some(b'.' | b'[')) {
            if self.eat("..") {
                steps.push(Step::Descendants);
            } else {
                self.eat(".");
            }
            if self.eat("[") {
                steps.push(self.bracketed_step()?);
                self.require("]")?;
            } else {
                steps.push(self.bare_step().ok_or_else(|| self.expected("a name, '*' or '['"))?);
            }
        }
        Ok(steps)
    }

    fn bare_step(&mut self) -> Option<Step> {
        if self.eat("*") {
            return Some(Step::Wildcard);
        }
        let bare = self.take_while(|byte| {
            byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_-:/$#%+^`~".contains(&byte)
        });
        (!bare.is_empty()).then(|| {
            let mut name = Name::new();
            [b"\"", bare, b"\""].into_iter().for_each(|part| name.extend_from_slice_copy(part));
            Step::Names([name].into())
        })
    }

    fn bracketed_step(&mut self) -> Result<Step, Error> {
        if self.eat("*") {
            return Ok(Step::Wildcard);
        }
        if self.eat("?") {
            return Ok(Step::Filter(Box::new(self.filter()?)));
        }
        if matches!(self.peek(), Some(b'"' | b'\'')) {
            return self
                .list(",", |parser| Ok(Name::from(quoted(&parser.string()?))))
                .map(Step::Names);
        }
        let (before, start) = (self.at, self.integer());
        if !self.eat(":") {
            self.at = before;
            let what = "an index, a slice, a quoted name, '*' or '?'";
            let index = |parser: &mut Self| parser.integer().ok_or_else(|| parser.expected(what));
            return self.list(",", index).map(Step::Indexes);
        }
        let end = self.integer().unwrap_or(i64::MAX);
        match self.eat(":").then(|| self.integer()).flatten().unwrap_or(1) {
            ..=0 => Err(self.expected("a positive step before this")),
            stride => Ok(Step::Slice { start: start.unwrap_or(0), end, stride: stride as usize }),
        }
    }

    fn integer(&mut self) -> Option<i64> {
        let before = self.at;
        let sign = if self.eat("-") { -1 } else { 1 };
        let digits = self.take_while(|byte| byte.is_ascii_digit());
        if matches!(digits, [] | [b'0', _, ..]) {
            self.at = before;
            return None;
        }
        let append = |sum: i64, digit| sum.saturating_mul(10).saturating_add(i64::from(digit));
        Some(sign * digits.iter().map(|digit| digit - b'0').fold(0, append))
    }

    /// Parses a string in single or double quotes. A backslash escapes only that quote and itself.
    fn string(&mut self) -> Result<Vec<u8>, Error> {
        let Some(quote @ (b'"' | b'\'')) = self.peek() else {
            return Err(self.expected("a quote"));
        };
        let mut string = Vec::new();
        self.at += 1;
        loop {
            string.extend_from_slice(self.take_while(|byte| byte != quote && byte != b'\\'));
            match self.text[self.at..] {
                [] => return Err(self.expected("a closing quote")),
                [b'\\', escaped, ..] if escaped == quote || escaped == b'\\' => {
                    string.push(escaped)
                }
                [b'\\', ..] => return Err(self.expected("a doubled backslash or an escaped quote")),
                _ => break,
            }
            self.at += 2;
        }
        self.at += 1;
        Ok(string)
    }

    fn filter(&mut self) -> Result<Filter, Error> {
        if self.nesting == NESTING_MAX {
            let what = format!("at most {NESTING_MAX} levels of filters and parentheses");
            return Err(self.expected(&what));
        }
        let join = |mut all: Vec<Filter>, joined: fn(Vec<Filter>) -> Filter| {
            if all.len() == 1 { all.remove(0) } else { joined(all) }
        };
        self.nesting += 1;
        let any = self.list("||", |it| Ok(join(it.list("&&", Self::test)?, Filter::All)))?;
        self.nesting -= 1;
        Ok(join(any, Filter::Any))
    }

    fn test(&mut self) -> Result<Filter, Error> {
        if self.eat("(") {
            let filter = self.filter()?;
            return self.require(")").map(|()| filter);
        }
        let left = self.operand()?;
        let is_negated = self.eat("!=");
        let relation = match () {
            () if is_negated || self.eat("==") => Relation::Equal,
            () if self.eat("<=") => Relation::Order(Ordering::is_le),
            () if self.eat(">=") => Relation::Order(Ordering::is_ge),
            () if self.eat("<") => Relation::Order(Ordering::is_lt),
            () if self.eat(">") => Relation::Order(Ordering::is_gt),
            () if self.eat("=~") => Relation::Matches(self.peek_regex()?),
            () => return Ok(Filter::Exists(left)),
        };
        let comparison = Filter::Compare { left, relation, right: self.operand()? };
        Ok(if is_negated { Filter::Not(Box::new(comparison)) } else { comparison })
    }

    /// Compiles the next operand if it is a string, and does not consume it.
    fn peek_regex(&mut self) -> Result<Option<Box<Regex>>, Error> {
        if !matches!(self.peek(), Some(b'"' | b'\'')) {
            return Ok(None);
        }
        let (before, pattern) = (self.at, self.string()?);
        (self.at, self.regexes) = (before, self.regexes + 1);
        if self.regexes > REGEXES_MAX {
            return Err(self.expected(&format!("at most {REGEXES_MAX} regular expressions")));
        }
        Regex::new(&pattern).map(Some).map_err(|error| self.expected(&error.to_string()))
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        if self.eat("@") {
            return self.steps().map(Operand::FromCurrent);
        }
        if self.eat("$") {
            return self.steps().map(Operand::FromRoot);
        }
        if matches!(self.peek(), Some(b'"' | b'\'')) {
            return Ok(Operand::Literal(quoted(&self.string()?)));
        }
        let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        parse(word).map(Operand::Literal).map_err(|_| {
            self.at -= word.len();
            self.expected("'@', '$', a number, a quoted string, true, false or null")
        })
    }
}

fn quoted(string: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(string.len() + 2);
    push_string(&mut text, &String::from_utf8_lossy(string));
    text
}
