//! Keeps text from users and other servers from acting on a log or a terminal.

use super::sink::Sink;
use std::fmt;
use std::io;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// Returns whether a character acts or hides instead of being shown. Joiners do not count: Persian and emoji need them.
pub(crate) fn is_unprintable(c: char) -> bool {
    let ends_line = matches!(c, '\u{2028}' | '\u{2029}');
    let sets_direction = matches!(
        c,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    let is_invisible = matches!(c, '\u{200b}' | '\u{2060}'..='\u{2064}' | '\u{feff}');
    c.is_control() || ends_line || sets_direction || is_invisible
}

/// Escapes the unprintable characters that JSON permits in strings. The value stays the same.
pub(crate) fn escape_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        if is_unprintable(c) && c != '\n' {
            out += &format!("\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    out
}

/// Formats the message and the fields of a line of the text log, with escapes such as `\n` and `\u{202e}`.
pub(super) struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        text.chars().try_for_each(|c| match is_unprintable(c) {
            true => write!(out, "{}", c.escape_default()),
            false => out.write_char(c),
        })
    }
}

/// The sink of the JSON log, which writes a whole line at a time.
pub(super) struct EscapedJson;

impl io::Write for EscapedJson {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        Sink.write_all(escape_json(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Sink.flush()
    }
}
