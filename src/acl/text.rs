//! Users as lines of text: in an ACL file, and as servers store and send them.
//!
//! As in Redis, quotes within a word are ordinary characters. But no rule begins with one, so a word that does has the
//! escapes of redis.conf. That way, any pattern can be written.

use super::rules::{BAD_NAME, BadRule, Dialect, Rules, has_space};
use crate::logging::is_unprintable;
use crate::resp::{Error, quote, split_words};
use crate::spec::Entry;
use std::collections::BTreeMap;

pub(super) const DAMAGED: Error =
    Error::new("ERR the rules of a user are damaged, or of a later release");

/// The definition of a user in a file.
#[derive(Clone, PartialEq)]
pub(crate) struct Line {
    /// `FILE:NUMBER`.
    pub(crate) place: String,
    /// The name and the rules.
    pub(crate) words: Vec<Vec<u8>>,
}

fn is_invisible(c: char) -> bool {
    c.is_whitespace() || c.is_control() || c == '\u{feff}' || is_unprintable(c)
}

/// Returns the first word, and what follows the space after it.
fn take_word(line: &str) -> Result<(Vec<u8>, &str), &'static str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let end = line.find(|c| {
        is_quoted ^= c == '"' && !is_escaped && line.starts_with('"');
        is_escaped = c == '\\' && !is_escaped;
        !is_quoted && matches!(c, ' ' | '\t')
    });
    let (word, rest) = line.split_at(end.unwrap_or(line.len()));
    let bytes = if word.starts_with('"') {
        split_words(word.as_bytes())
            .ok_or("a word that begins with a quote must end with one")?
            .concat()
    } else if word.contains(is_invisible) {
        return Err("it has an invisible character, such as a no-break space: type it again");
    } else {
        word.into()
    };
    Ok((bytes, rest.trim_start()))
}

/// Returns the name in a line, and its rules.
pub(super) fn take_name(line: &str) -> Result<(Vec<u8>, &str), &'static str> {
    let (keyword, rest) = take_word(line)?;
    if !keyword.eq_ignore_ascii_case(b"user") || rest.is_empty() {
        return Err("a line must begin with `user` and a name, or with `#`");
    }
    take_word(rest)
}

/// Returns the words after `user`, up to a comment.
fn words_of(line: &str) -> Result<Vec<Vec<u8>>, &'static str> {
    let (name, mut rest) = take_name(line)?;
    let mut words = vec![name];
    while !rest.is_empty() && !rest.starts_with("# ") {
        let (word, after) = take_word(rest)?;
        words.push(word);
        rest = after;
    }
    Ok(words)
}

/// Splits the content of an ACL file.
pub(crate) fn lines_of(path: &str, content: &str) -> Result<Vec<Line>, String> {
    let content = content.replace("\r\n", "\n");
    let lines = content.split(['\n', '\r']).map(|line| line.trim_matches(is_invisible)).zip(1..);
    let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    let parse = |(line, number): (&str, usize)| {
        let place = format!("{path}:{number}");
        let words = words_of(line).map_err(|reason| format!("{place}: {reason}"))?;
        Ok(Line { place, words })
    };
    lines.map(parse).collect()
}

/// Checks the definitions in a file, and returns them as they are stored.
pub(crate) fn text_of(
    lines: &[Line],
    commands: &[Entry],
    all_channels: bool,
) -> Result<String, String> {
    let dialect = Dialect { commands: Some(commands), all_channels };
    let mut users = BTreeMap::new();
    for Line { place, words } in lines {
        let (name, words) = words.split_first().ok_or(format!("{place}: `user` needs a name"))?;
        if has_space(name) {
            return Err(format!("{place}: {BAD_NAME}"));
        }
        let (mut rules, shown) = (Rules::new(dialect), written(name));
        rules.apply(words, dialect).map_err(|BadRule { number, rule, reason }| {
            // Any other word may be a mistyped password.
            let rule = match rule[..] {
                [b'+' | b'-', ..] => format!(" ({})", written(&rule)),
                _ => String::new(),
            };
            format!("{place}: rule {number}{rule} of user '{shown}': {reason}")
        })?;
        if users.insert(name, line_of(name, &rules) + "\n").is_some() {
            return Err(format!("{place}: Duplicate user '{shown}' found: join its lines"));
        }
    }
    Ok(users.into_values().collect())
}

/// Returns a name or rule as it stands in a line.
fn written(word: &[u8]) -> String {
    // A selector has spaces, and is read up to the first word that ends with a parenthesis.
    let is_special = |c| c != ' ' && is_invisible(c) || matches!(c, '"' | '\'');
    match str::from_utf8(word) {
        Ok(text) if !text.is_empty() && !text.contains(is_special) && !text.contains(") ") => {
            text.to_owned()
        }
        _ => {
            let mut quoted = Vec::new();
            quote(&mut quoted, word);
            String::from_utf8_lossy(&quoted).into_owned()
        }
    }
}

/// Returns the stored line of a user, without a line break.
pub(crate) fn line_of(name: &[u8], rules: &Rules) -> String {
    let rules: Vec<String> = rules.describe().iter().map(|rule| written(rule)).collect();
    format!("user {} {}", written(name), rules.join(" "))
}

/// Returns the name and the rules in a stored line.
pub(crate) fn parse_line(line: &str) -> Result<(Vec<u8>, Rules), Error> {
    let (mut words, mut rules) = (words_of(line).map_err(|_| DAMAGED)?, Rules::default());
    rules.apply(&words[1..], Dialect::default()).map_err(|_| DAMAGED)?;
    Ok((words.swap_remove(0), rules))
}

/// Returns stored lines by the names of their users.
pub(crate) fn by_name(text: &str) -> Result<BTreeMap<Vec<u8>, &str>, Error> {
    text.lines().map(|line| Ok((take_name(line).map_err(|_| DAMAGED)?.0, line))).collect()
}
