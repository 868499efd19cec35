//! The lines of a configuration file. They are bytes, since comments may have any encoding.

use crate::config::find;
use crate::logging::is_unprintable;
use crate::resp::{quote, split_words};

/// Names of flags and of Valkey, and the directives that they stand for.
const ALIASES: [(&str, &str); 6] = [
    ("commandlog-execution-slower-than", "slowlog-log-slower-than"),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
    ("host", "bind"),
    ("log-level", "loglevel"),
    ("primaryauth", "masterauth"),
    ("primaryuser", "masteruser"),
];

/// The name of a directive, and its arguments.
type Words = (String, Vec<Vec<u8>>);

/// Returns the one name that all spellings of a directive have.
pub(crate) fn canonical(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    let alias = ALIASES.iter().find(|(alias, _)| *alias == name).map(|(_, name)| *name);
    alias.or(find(name.as_bytes()).map(|param| param.name)).map_or(name, str::to_owned)
}

/// Returns the lines of a text, each with its LF, CRLF or CR.
pub(super) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.chunk_by(|&last, &next| last != b'\n' && (last != b'\r' || next == b'\n'))
}

/// Parses a line, unless it is blank or a comment. Errors quote nothing: any word may be a password.
pub(super) fn parse(line: &[u8]) -> Result<Option<Words>, &'static str> {
    let is_invisible = |c: char| c.is_whitespace() || is_unprintable(c);
    let text = String::from_utf8_lossy(line);
    let visible = text.trim_start_matches(|c| c != '\0' && is_invisible(c));
    if visible.is_empty() || visible.starts_with('#') {
        return Ok(None);
    }
    if visible.contains('\0') {
        return Err("this is not text: save the file as UTF-8");
    }
    if visible.contains(|c: char| is_invisible(c) && !c.is_ascii_whitespace()) {
        return Err("the line has an invisible character, such as a no-break space: type it again");
    }
    let mut words = split_words(&line[text.len() - visible.len()..])
        .ok_or("unbalanced quotes: close each one in its line, and leave a space after it")?
        .into_iter();
    Ok(words.next().map(|name| (canonical(&String::from_utf8_lossy(&name)), words.collect())))
}

/// Returns the line that sets a value, without a line break.
pub(crate) fn line_of(name: &str, value: &str) -> String {
    let is_list = matches!(name, "save" | "client-output-buffer-limit");
    let is_plain = |c: char| c.is_ascii_graphic() && !"\"'#".contains(c) || is_list && c == ' ';
    if !value.is_empty() && value.chars().all(is_plain) {
        return format!("{name} {value}");
    }
    let mut quoted = Vec::new();
    quote(&mut quoted, value.as_bytes());
    format!("{name} {}", String::from_utf8_lossy(&quoted))
}
