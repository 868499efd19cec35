//! The indexes of search.

use super::super::human::{bytes, count};
use super::super::paint::{self, Line, Style, Terminal, harmless, wrap};
use super::source::Answer;

/// Returns a part of the overview; empty if there is no index.
pub(super) fn text(answer: &Answer, terminal: Terminal) -> String {
    if answer.report.indexes.is_empty() {
        return String::new();
    }
    let mut lines = vec![Line::default()];
    for index in &answer.report.indexes {
        let mut text =
            format!("Index {}: {} keys in {}", index.name, count(index.keys), bytes(index.bytes));
        if index.built < 1.0 {
            text += &format!("; {:.0} % built", index.built * 100.0);
        }
        if index.lacks_memory {
            text += ", and waiting for memory";
        }
        if index.failures > 0 {
            text += &format!("; {} malformed, see FT.INFO", count(index.failures));
        }
        lines.extend(wrap(Style::Plain, &harmless(&(text + ".")), terminal.width));
    }
    paint::text(lines, terminal)
}
