//! The tables of a report: nodes, commands, prefixes, keys.

use super::super::human::{age, bytes, count, latency, percent, ratio};
use super::super::paint::{Line, Style, wrap};
use super::super::table::Kind::{Name, Number};
use super::super::table::Table;
use crate::report::{Cache, Latency, Report};

/// Number of hot keys, and of big keys, shown.
const KEYS_SHOWN: usize = 5;

/// Returns the cell that names the node of a key. With a single node it is empty, which hides the column.
fn node_of(report: &Report, node: &str) -> String {
    if report.nodes.len() == 1 { String::new() } else { node.to_owned() }
}

/// Returns a row for each node, and one for the total. The row of a single node that is up would only repeat the gauges.
pub(super) fn nodes(report: &Report, width: usize) -> Vec<Line> {
    if report.nodes.len() <= 1 && report.nodes.iter().all(|node| node.up) {
        return Vec::new();
    }
    let mut table = Table::new(&[
        ("node", Name(21)),
        ("state", Name(9)),
        ("hit ratio", Number),
        ("memory", Number),
        ("keys", Number),
        ("ops/s", Number),
        ("p99", Number),
        ("evicted", Number),
        ("p50", Number),
    ]);
    let row = |name: &str, state: String, cache: &Cache, ops: u64, times: &Latency| {
        let reads = cache.hits.saturating_add(cache.misses);
        [
            name.to_owned(),
            state,
            ratio(cache.hits, reads),
            bytes(cache.used_bytes),
            count(cache.keys),
            count(ops),
            time(times.p99_us),
            count(cache.evicted),
            time(times.p50_us),
        ]
    };
    let (mut up, mut ops, mut latency) = (0, 0_u64, Latency::default());
    for node in &report.nodes {
        let without_figures = |state: String| {
            let mut cells: [String; 9] = std::array::from_fn(|_| "-".to_owned());
            (cells[0], cells[1]) = (node.addr.clone(), state);
            cells
        };
        if !node.answers() {
            let state = match node.down_s {
                0 => "DOWN".to_owned(),
                seconds => format!("DOWN {}", age(seconds)),
            };
            table.add(Style::Bad, without_figures(state));
            continue;
        }
        up += usize::from(node.up);
        if node.up && !node.has_figures() {
            // It has sent no report, for example because it is busy with a script.
            table.add(Style::Plain, without_figures("up".to_owned()));
            continue;
        }
        ops = ops.saturating_add(node.commands_per_s);
        latency.add(&node.latency);
        let (state, style) = match node.up {
            true => (format!("up {}", age(node.uptime_s)), Style::Plain),
            false => (node.state.clone(), Style::Bad),
        };
        let cells = row(&node.addr, state, &node.cache, node.commands_per_s, &node.latency);
        table.add(style, cells);
    }
    let state = format!("{up}/{} up", report.nodes.len());
    let cells = row("total", state, &report.cache, ops, &latency);
    table.add(Style::Strong, cells);
    table.lines(width)
}

/// The hit ratio of a prefix is shown from this many sampled reads on, as on the live page. With fewer, it is mostly
/// chance: a single sample gives 0 or 1.
const SAMPLES_MIN: u64 = 30;

/// Returns the table of key prefixes.
pub(super) fn prefixes(report: &Report, width: usize) -> Vec<Line> {
    let prefixes = &report.prefixes;
    let mut table = Table::new(&[
        ("prefix", Name(12)),
        ("keys", Number),
        ("memory", Number),
        ("saved", Number),
        ("share", Number),
        ("hit ratio", Number),
        ("misses", Number),
        ("writes", Number),
        ("evicted", Number),
        ("p99", Number),
    ]);
    let total: f64 = prefixes.list.iter().map(|prefix| prefix.bytes as f64).sum();
    for prefix in &prefixes.list {
        let reads = prefix.hits.saturating_add(prefix.misses);
        let is_known = prefixes.sampled <= 1 || reads / prefixes.sampled >= SAMPLES_MIN;
        let cells = [
            prefix.prefix.clone(),
            count(prefix.keys),
            bytes(prefix.bytes),
            report.compression.of(&prefix.prefix).map(bytes).unwrap_or_default(),
            share(prefix.bytes as f64, total),
            if is_known { ratio(prefix.hits, reads) } else { "-".to_owned() },
            count(prefix.misses),
            count(prefix.writes),
            count(prefix.evicted),
            time(prefix.latency.p99_us),
        ];
        table.add(Style::Plain, cells);
    }
    if prefixes.list.is_empty() {
        let text = "Nothing is known by key prefix: no key was used yet, or this server does not count by it.";
        return wrap(Style::Plain, text, width);
    }
    let mut lines = table.lines(width);
    let mut notes = Vec::new();
    if !prefixes.exact {
        notes.push("keys and memory are estimated from a sample".to_owned());
    }
    if prefixes.sampled > 1 {
        notes.push(format!("sampled: 1 access in {}", prefixes.sampled));
    }
    if !notes.is_empty() {
        lines.push(Line::default());
        lines.extend(wrap(Style::Faint, &notes.join("; "), width));
    }
    lines
}

/// Returns the table of commands, ordered by total time.
pub(super) fn commands(report: &Report, width: usize) -> Vec<Line> {
    let mut table = Table::new(&[
        ("command", Name(16)),
        ("calls", Number),
        ("time", Number),
        ("p50", Number),
        ("p99", Number),
        ("p99.9", Number),
        ("failed", Number),
        ("rejected", Number),
    ]);
    let mut commands: Vec<_> = report.commands.iter().collect();
    commands.sort_by(|a, b| b.latency.sum_us.total_cmp(&a.latency.sum_us));
    let total: f64 = commands.iter().map(|command| command.latency.sum_us).sum();
    for command in &commands {
        let cells = [
            command.name.replace('|', " "),
            count(command.calls),
            share(command.latency.sum_us, total),
            time(command.latency.p50_us),
            time(command.latency.p99_us),
            time(command.latency.p999_us),
            count(command.failed),
            count(command.rejected),
        ];
        table.add(Style::Plain, cells);
    }
    if commands.is_empty() {
        return wrap(Style::Plain, "No command was called.", width);
    }
    table.lines(width)
}

/// Returns the table of types. It is empty if all keys are strings.
pub(super) fn types(report: &Report, width: usize) -> Vec<Line> {
    let mut table =
        Table::new(&[("type", Name(6)), ("keys", Number), ("memory", Number), ("share", Number)]);
    let total: f64 = report.types.iter().map(|of| of.bytes as f64).sum();
    for of in &report.types {
        let share = share(of.bytes as f64, total);
        table.add(Style::Plain, [of.r#type.clone(), count(of.keys), bytes(of.bytes), share]);
    }
    let only_strings = report.types.iter().all(|of| of.r#type == "string");
    if only_strings { Vec::new() } else { table.lines(width) }
}

/// Returns the most used keys.
pub(super) fn hot_keys(report: &Report, width: usize) -> Vec<Line> {
    let mut table = Table::new(&[
        ("hot key", Name(16)),
        ("share", Number),
        ("uses", Number),
        ("node", Name(16)),
    ]);
    for key in report.hot_keys.iter().take(KEYS_SHOWN) {
        let cells =
            [key.key.clone(), percent(key.share), count(key.uses), node_of(report, &key.node)];
        table.add(Style::Plain, cells);
    }
    if report.hot_keys.is_empty() { Vec::new() } else { table.lines(width) }
}

/// Returns the largest keys.
pub(super) fn big_keys(report: &Report, width: usize) -> Vec<Line> {
    let mut table = Table::new(&[
        ("big key", Name(16)),
        ("type", Name(6)),
        ("memory", Number),
        ("elements", Number),
        ("db", Number),
        ("node", Name(16)),
    ]);
    let shown = || report.big_keys.iter().take(KEYS_SHOWN);
    let one_db = shown().all(|key| key.db == 0);
    for key in shown() {
        let db = if one_db { String::new() } else { key.db.to_string() };
        let elements = if key.elements == 0 { String::new() } else { count(key.elements) };
        let (name, kind) = (key.key.clone(), key.r#type.clone());
        table.add(
            Style::Plain,
            [name, kind, bytes(key.bytes), elements, db, node_of(report, &key.node)],
        );
    }
    if report.big_keys.is_empty() { Vec::new() } else { table.lines(width) }
}

/// Returns a duration; `-` if it is 0.
pub(super) fn time(micros: f64) -> String {
    if micros > 0.0 { latency(micros) } else { "-".to_owned() }
}

fn share(part: f64, whole: f64) -> String {
    if whole > 0.0 { percent(part / whole) } else { "-".to_owned() }
}
