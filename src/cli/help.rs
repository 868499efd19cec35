//! The layout of `-h` and `--help`: the group of each parameter, and which ones the short screen shows.

use super::values::Unit;
use super::variables;
use crate::cluster::colocation;
use crate::config::{Id, Kind, PARAMS, Param, ROWS, Scope};
use clap::{Arg, ArgAction};

/// Parameters under one heading, in the order in which they are shown.
struct Group {
    heading: &'static str,
    /// The parameters on the short screen.
    common: &'static [Id],
    /// The parameters on the long screen only.
    more: &'static [Id],
}

pub(super) const CLUSTER: &str = "Cluster";
pub(super) const NODES: &str = "Nodes behind a coordinator";
pub(super) const SECURITY: &str = "Security";
pub(super) const LOGGING: &str = "Logging";
pub(super) const CONNECTION: &str = "Connection";
pub(super) const OUTPUT: &str = "Output";

#[rustfmt::skip]
const GROUPS: [Group; 8] = [
    Group {
        heading: "Memory",
        common: &[Id::Maxmemory, Id::MaxmemoryPolicy],
        more: &[Id::MaxmemoryClients, Id::MaxmemorySamples, Id::LfuLogFactor, Id::LfuDecayTime],
    },
    Group {
        heading: CLUSTER,
        common: &[Id::ClusterKeyFile, Id::Join, Id::DataDir, Id::ClusterAddr, Id::ClusterAnnounce],
        more: &[Id::ForgetNodeAfter, Id::DrainTimeout, Id::ClusterMode],
    },
    Group {
        heading: NODES,
        common: &[Id::BackendTimeoutMs],
        more: &[Id::NodeAuth, Id::ConnectTimeoutMs, Id::PipelineMax, Id::GatherMax],
    },
    Group {
        heading: SECURITY,
        common: &[Id::ProtectedMode],
        more: &[Id::Requirepass, Id::EnableDebugCommand],
    },
    Group {
        heading: "Network",
        common: &[Id::Workers, Id::Maxclients, Id::Unixsocket],
        more: &[Id::WorkersMin, Id::PollIntervalUs, Id::Unixsocketperm, Id::Timeout, Id::TcpKeepalive, Id::TcpBacklog],
    },
    Group {
        heading: "Limits of a request",
        common: &[],
        more: &[Id::ProtoMaxBulkLen, Id::ClientQueryBufferLimit, Id::ClientOutputBufferLimit],
    },
    Group {
        heading: "Scripts",
        common: &[],
        more: &[Id::BusyReplyThreshold, Id::ScriptMemoryMax],
    },
    Group {
        heading: "Monitoring",
        common: &[Id::Metrics],
        more: &[
            Id::SlowlogLogSlowerThan, Id::SlowlogMaxLen, Id::LatencyMonitorThreshold, Id::LatencyTracking,
            Id::StatsSampleEvery, Id::StatsCurve, Id::StatsSeparator, Id::NotifyKeyspaceEvents,
        ],
    },
];

/// The last line of every help screen of a server.
pub(super) const VARIABLES: &str =
    "Each flag can also be set in the environment: --data-dir is LARDER_DATA_DIR.";

/// Returns the flags of the parameters that belong to these servers.
pub(super) fn params(scopes: &[Scope]) -> Vec<Arg> {
    let mut args = Vec::new();
    for group in &GROUPS {
        let common = group.common.iter().map(|id| (id, false));
        for (id, is_hidden) in common.chain(group.more.iter().map(|id| (id, true))) {
            let param = &PARAMS[*id as usize];
            if scopes.contains(&param.scope) {
                let arg = flag(param.name, default_of(param), param.help);
                args.push(
                    arg.value_name(value_name(param))
                        .help_heading(group.heading)
                        .hide_short_help(is_hidden),
                );
            }
        }
    }
    for row in ROWS.iter().filter(|row| row.param.is_flag() && scopes.contains(&row.param.scope)) {
        let mut arg = flag(row.param.name, default_of(&row.param), row.param.help);
        if row.param.name == "standby" {
            arg = arg.num_args(0..=1).require_equals(true).default_missing_value("yes");
        }
        args.push(
            arg.value_name(row.value_name)
                .action(if row.param.name == colocation::NAME {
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

fn value_name(param: &Param) -> &'static str {
    match &param.kind {
        Kind::Number { .. } if param.name.ends_with("-ms") => "MS",
        Kind::Number { .. } if Unit::of(param).is_some_and(Unit::is_seconds) => "SECONDS",
        Kind::Number { .. } => "NUMBER",
        Kind::Size { .. } | Kind::SizeOrPercent => "SIZE",
        Kind::Bool => "yes|no",
        Kind::Choice(_) => "NAME",
        Kind::Form(_) => "MODE",
        Kind::Events => "CLASSES",
        Kind::OutputLimits => "LIMITS",
        Kind::Secret => "PASSWORD",
        Kind::Separator => "TEXT",
        Kind::Text => match param.name {
            "data-dir" => "DIR",
            "cluster-key-file" => "FILE",
            "unixsocket" => "PATH",
            _ => "HOST:PORT",
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_is_in_one_group() {
        for param in PARAMS.iter().filter(|param| param.is_flag()) {
            let ids = GROUPS.iter().flat_map(|group| group.common.iter().chain(group.more));
            let count = ids.filter(|id| **id as usize == param.index).count();
            let rows = ROWS.iter().filter(|row| row.param.name == param.name).count();
            assert_eq!(count + rows, 1, "{}", param.name);
        }
        let ids = GROUPS.iter().flat_map(|group| group.common.iter().chain(group.more));
        for id in ids {
            assert!(PARAMS[*id as usize].is_flag(), "{}", PARAMS[*id as usize].name);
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
