//! What compression saves.

use super::super::human::{bytes, count};
use super::super::paint::{self, Line, Style, Terminal, wrap};
use super::source::Answer;

/// Returns a part of the overview; empty if no value is compressed.
pub(super) fn text(answer: &Answer, terminal: Terminal) -> String {
    let (all, used) = (&answer.report.compression, answer.report.cache.used_bytes);
    if all.values == 0 {
        return String::new();
    }
    let factor = 1.0 + all.saved_bytes as f64 / used.max(1) as f64;
    let text = format!(
        "Compression saves {} on {} values: memory holds {factor:.1} times as much.",
        bytes(all.saved_bytes),
        count(all.values)
    );
    let mut lines = vec![Line::default()];
    lines.extend(wrap(Style::Plain, &text, terminal.width));
    paint::text(lines, terminal)
}
