//! The layout of `-h` and `--help`: the group of each parameter, and which ones the short screen shows.

use super::variables;
use crate::config::{Param, ROWS, Row, Scope, Trait};
use clap::{Arg, ArgAction};

pub(super) const CLUSTER: &str = "Cluster";
pub(super) const NODES: &str = "Nodes behind a coordinator";
pub(super) const SECURITY: &str = "Security";
pub(super) const LOGGING: &str = "Logging";
pub(super) const CONNECTION: &str = "Connection";
pub(super) const OUTPUT: &str = "Output";

/// The headings of the parameters, in the order in which they are shown.
const HEADINGS: [&str; 9] = [
    "Memory",
    CLUSTER,
    NODES,
    SECURITY,
    "Network",
    "Limits of a request",
    "Scripts",
    "Monitoring",
    "TLS",
];

/// The last line of every help screen of a server.
pub(super) const VARIABLES: &str =
    "Each flag can also be set in the environment: --log-level is LARDER_LOG_LEVEL.";

/// Returns the flags of the parameters that belong to these servers.
pub(super) fn params(scopes: &[Scope]) -> Vec<Arg> {
    let mut args = Vec::new();
    let is_shown = |row: &&Row| row.param.is_flag() && scopes.contains(&row.param.scope);
    let mut rows: Vec<&Row> = ROWS.iter().filter(is_shown).collect();
    rows.sort_by_key(|row| (HEADINGS.iter().position(|it| *it == row.heading), !row.is_common));
    for row in rows {
        let mut arg = flag(row.param.name, default_of(&row.param), row.param.help);
        if row.param.name == "standby" {
            arg = arg.num_args(0..=1).require_equals(true).default_missing_value("yes");
        }
        args.push(
            arg.value_name(row.value_name)
                .action(if row.traits.contains(&Trait::AddsUp) {
                    ArgAction::Append
                } else {
                    ArgAction::Set
                })
                .help_heading(row.heading)
                .hide_short_help(!row.is_common),
        );
    }
    args
}

/// Returns a flag. The short screen shows the first line of the text, and the long one all of it. Both show the
/// default, which need not be known to clap.
pub(super) fn flag(name: &'static str, default: Option<&str>, text: &str) -> Arg {
    let brief = text.lines().next().unwrap_or_default();
    let has_default = default.is_some();
    let default = default.map(|default| format!("[default: {default}]"));
    let variable = format!("[env: {}]", variables::name_of(name));
    let with_default = match &default {
        Some(default) => format!("{brief} {default}"),
        None => brief.to_owned(),
    };
    let values: Vec<String> = default.into_iter().chain([variable]).collect();
    Arg::new(name)
        .long(name)
        .help(with_default)
        .long_help(format!("{}\n{}", text.replacen('\n', ".\n", 1), values.join(" ")))
        .hide_default_value(has_default)
}

/// Returns the default of a parameter as text, or `None` if the text of the parameter describes it.
fn default_of(param: &Param) -> Option<&'static str> {
    let is_described = param.help.contains("Default:");
    (!is_described && !param.default.is_empty()).then_some(param.default)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::PARAMS;

    #[test]
    fn every_flag_has_a_known_heading() {
        for row in ROWS {
            assert_eq!(HEADINGS.contains(&row.heading), row.param.is_flag(), "{}", row.param.name);
        }
    }

    /// At 100 columns, the short screen has one line for each flag and fits a screen of 60 lines.
    #[test]
    fn the_short_screens_are_short() {
        fn check(command: &mut clap::Command, name: &str) {
            let text = command.clone().term_width(100).render_help().to_string();
            let lines = text.lines().count();
            assert!(lines <= 50, "{name} -h has {lines} lines:\n{text}");
            for line in text.lines() {
                assert!(line.chars().count() <= 100, "{name} -h: {line}");
                let is_flag = line.trim_start().starts_with('-');
                assert!(!is_flag || line.contains("  "), "{name} -h wraps: {line}");
                // A description that continues on a line of its own is indented far to the right.
                assert!(!line.starts_with("            "), "{name} -h wraps: {line}\n{text}");
            }
            for sub in command.get_subcommands_mut() {
                let name = format!("{name} {}", sub.get_name());
                check(sub, &name);
            }
        }
        let mut command = super::super::command();
        command.build();
        check(&mut command, "larder");
    }

    #[test]
    fn the_long_screens_name_every_variable_and_default() {
        let mut command = super::super::command();
        command.build();
        let node = command.find_subcommand_mut("node").unwrap().render_long_help().to_string();
        // A line may be wrapped anywhere.
        let node = node.split_whitespace().collect::<Vec<_>>().join(" ");
        for param in
            PARAMS.iter().filter(|param| param.is_flag() && param.scope != Scope::Coordinator)
        {
            assert!(node.contains(&format!("--{}", param.name)), "{}", param.name);
            let variable = format!("[env: {}]", variables::name_of(param.name));
            assert!(node.contains(&variable), "{variable}");
        }
        let has_two = |text: &&str| text.contains("Default:") && text.contains("[default:");
        assert_eq!(node.split("[env: ").find(has_two), None, "a flag with two defaults");
        for heading in ["Memory:", "Cluster:", "Security:", "Network:", "Monitoring:", "Logging:"] {
            assert!(node.contains(heading), "{heading}");
        }
    }
}
