//! The leases of stampede control.

use super::super::human::count;
use super::super::paint::{self, Line, Style, Terminal, wrap};
use super::source::Answer;

/// Returns a part of the overview; empty if no lease was granted.
pub(super) fn text(answer: &Answer, terminal: Terminal) -> String {
    let all = &answer.report.leases;
    if all.granted == 0 {
        return String::new();
    }
    let [granted, filled, expired, contended, refused] =
        [all.granted, all.filled, all.expired, all.contended, all.refused].map(count);
    let text = format!(
        "Leases: {granted} granted, {filled} filled, {expired} expired. Misses held back: {contended}. Fills \
         refused: {refused}."
    );
    let mut lines = vec![Line::default()];
    lines.extend(wrap(Style::Plain, &text, terminal.width));
    paint::text(lines, terminal)
}
