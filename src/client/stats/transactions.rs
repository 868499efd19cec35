//! Transactions across nodes, and the rules that would avoid them.

use super::super::human::count;
use super::super::paint::{self, Line, Style, Terminal, harmless, wrap};
use super::source::Answer;

/// Returns the last part of the overview; empty if there is nothing to say.
pub(super) fn text(answer: &Answer, terminal: Terminal) -> String {
    let Some(all) = &answer.report.transactions else { return String::new() };
    if [all.committed, all.failed, all.conflicts, all.parts_locked] == [0; 4]
        && all.automatic.is_empty()
    {
        return String::new();
    }
    let mut lines = vec![Line::default()];
    let mut say = |style, text: String| lines.extend(wrap(style, &harmless(&text), terminal.width));
    let [committed, failed, conflicts, locked] =
        [all.committed, all.failed, all.conflicts, all.parts_locked].map(count);
    say(
        Style::Plain,
        format!(
            "Transactions across nodes: {committed} committed, {failed} failed, {conflicts} conflicts; {locked} parts \
             hold locks."
        ),
    );
    if all.largest_batch > 1 {
        let (batches, largest) = (count(all.batches), count(all.largest_batch));
        let mean = all.batched_requests as f64 / all.batches.max(1) as f64;
        say(
            Style::Plain,
            format!("{batches} batches had {mean:.1} requests on average, and {largest} at most."),
        );
    }
    if !all.awaited_keys.is_empty() {
        let keys = all.awaited_keys.iter().map(|it| format!("{} ({})", it.key, count(it.waits)));
        say(
            Style::Plain,
            format!("Keys that transactions waited for most: {}.", Vec::from_iter(keys).join(", ")),
        );
    }
    if all.parts_in_doubt > 0 {
        let nodes = all.parts.iter().filter(|parts| parts.in_doubt > 0);
        let nodes: String = nodes.flat_map(|parts| [", at ", parts.node.as_str()]).collect();
        say(Style::Bad, format!("Parts in doubt: {}{nodes}.", all.parts_in_doubt));
    }
    for rule in &all.automatic {
        let (prefix, rate) = (&rule.prefix, count(rule.crossed_per_s));
        say(
            Style::Plain,
            format!(
                "colocate-auto keeps {prefix} on one node, as {rate} of its transactions a second had crossed nodes."
            ),
        );
    }
    if all.worth_a_rule.is_empty() {
        return paint::text(lines, terminal);
    }
    let mut rules = all.colocate.clone();
    for candidate in &all.worth_a_rule {
        let (prefix, number) = (&candidate.prefix, count(candidate.transactions));
        say(Style::Strong, format!("{number} of them had only keys that begin with {prefix}"));
        rules.extend([" ", prefix.as_str()]);
    }
    let advice = "On one node, they would be faster. If they fit there, and no cluster-aware client uses them:";
    say(Style::Plain, advice.to_owned());
    // The command must not be wrapped or cut.
    let quoted = harmless(rules.trim_start()).replace('\'', r"'\''");
    let target = match answer.report.server.addr.rsplit_once(':') {
        Some((host, port)) => format!("-h {} -p {port}", host.trim_matches(['[', ']'])),
        None => format!("-s {}", answer.report.server.addr),
    };
    format!("{}  redis-cli {target} config set colocate '{quoted}'\n", paint::text(lines, terminal))
}
