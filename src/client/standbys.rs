//! The standbys in `larder cluster status` and `larder stats`.

use super::human::thousands;
use super::paint::{Line, Style, harmless, wrap};
use super::table::{Kind, Table};
use crate::report::Standbys;

/// Maximum number of runs of slots that are listed.
const RUNS_MAX: usize = 12;

/// Says how many are in sync, and which slots have none.
fn summary(all: &Standbys, width: usize) -> Vec<Line> {
    let count = format!("Standbys: {}/{} in sync", all.in_sync(), all.pairs.len());
    if all.unprotected_slots == 0 {
        return wrap(Style::Plain, &count, width);
    }
    let mut runs: Vec<&str> = all.unprotected_ranges.split(' ').take(RUNS_MAX + 1).collect();
    if let Some(last) = runs.get_mut(RUNS_MAX) {
        *last = "and more (see --json)";
    }
    let (slots, runs) = (thousands(all.unprotected_slots), harmless(&runs.join(", ")));
    wrap(Style::Bad, &format!("{count}; {slots} slots have none in sync: {runs}"), width)
}

/// Returns the last part of a page, with a row for each primary and each spare standby.
pub(crate) fn lines(all: &Standbys, width: usize) -> Vec<Line> {
    let mut table = Table::new(&[
        ("primary", Kind::Name(14)),
        ("standby", Kind::Name(14)),
        ("state", Kind::Name(11)),
        ("slots", Kind::Number),
    ]);
    for pair in &all.pairs {
        let style = if pair.is_in_sync() { Style::Plain } else { Style::Bad };
        let (state, slots) = (pair.state.replace('-', " "), thousands(pair.slots.into()));
        table.add(
            style,
            [harmless(&pair.primary), harmless(&pair.standby), harmless(&state), slots],
        );
    }
    for spare in &all.spare {
        table
            .add(Style::Plain, [String::new(), harmless(spare), "spare".to_owned(), String::new()]);
    }
    [Line::default()].into_iter().chain(summary(all, width)).chain(table.lines(width)).collect()
}
