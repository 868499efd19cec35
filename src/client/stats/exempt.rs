//! The keys that are never evicted.

use super::super::human::{bytes, count};
use super::super::paint::{self, Line, Style, Terminal, wrap};
use super::source::Answer;

/// Returns a part of the overview; empty if there is no rule, and none is needed.
pub(super) fn text(answer: &Answer, terminal: Terminal) -> String {
    let (all, used) = (&answer.report.exempt, answer.report.cache.used_bytes);
    let mut lines = Vec::new();
    if all.has_rules() || all.keys > 0 {
        let percent = 100.0 * all.bytes as f64 / used.max(1) as f64;
        let mut text = format!(
            "{} keys are exempt from eviction. They take {}, or {percent:.0} % of the used memory.",
            count(all.keys),
            bytes(all.bytes)
        );
        if all.ceiling_bytes > 0 {
            text += &format!(" Their ceiling is {}.", bytes(all.ceiling_bytes));
        }
        lines.extend(wrap(Style::Plain, &text, terminal.width));
    }
    for problem in all.problems() {
        lines.extend(wrap(Style::Bad, &format!("Warning: {problem}."), terminal.width));
    }
    if lines.is_empty() {
        return String::new();
    }
    lines.insert(0, Line::default());
    paint::text(lines, terminal)
}
