//! Environment variables: there is one for every flag. Unknown variables with the prefix `LARDER_` are an error, and
//! those that a command ignores get a warning.

use super::options::{has_address_flags, is_given};
use crate::process::image;
use clap::builder::{BoolishValueParser, Resettable};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, Id};
use std::collections::BTreeSet;
use std::ffi::OsString;

/// The ids of the client's `--host` and `--port`. They have no variables: those say where a server listens.
pub(super) const HOST: &str = "server-host";
pub(super) const PORT: &str = "server-port";
/// That of the hidden flag which carries a directive of the command line.
pub(super) const DIRECTIVE: &str = "directive";

const PREFIX: &str = "LARDER_";
/// Variables without a flag: those of the image, the client's history file, and those of the project's tests and benchmarks.
const OTHERS: [&str; 19] = [
    image::AS_REDIS_SERVER,
    image::BIND,
    image::DIR,
    image::METRICS,
    image::HEALTH_SOCKET,
    "LARDER_GROUP_COUNT",
    "LARDER_GROUP_SEED",
    "LARDER_HISTFILE",
    "LARDER_HISTORY_SECONDS",
    "LARDER_HISTORY_SEED",
    "LARDER_RECORD",
    "LARDER_SIMULATION_COUNT",
    "LARDER_SIMULATION_SEED",
    "LARDER_TEST_HOST",
    "LARDER_TEST_INSTALLED",
    "LARDER_TEST_ORACLE",
    "LARDER_TEST_PORT",
    "LARDER_TEST_SEED",
    "LARDER_WRITE_README",
];
/// The only variable that must not be empty.
const PASSWORD_FILE: &str = "LARDER_REQUIREPASS_FILE";
/// Variables that are easily mistaken for each other. A command that ignores one suggests the first that it reads.
const ALIKE: [&[&str]; 3] = [
    &["LARDER_PASSWORD", "LARDER_REQUIREPASS"],
    &["LARDER_PASSWORD_FILE", PASSWORD_FILE],
    &["LARDER_URL", "LARDER_BIND", "LARDER_HOST", "LARDER_PORT"],
];
/// Maximum edit distance at which a similar name is suggested.
const FAR: usize = 4;

/// Gives every flag of a command and of its subcommands an environment variable: `LARDER_DATA_DIR` for `--data-dir`.
pub(super) fn give(command: Command) -> Command {
    let is_ours = |name: &String| {
        let value = std::env::var_os(name).unwrap_or_default();
        !is_of_service(name, &value.to_string_lossy())
    };
    // Templates leave variables empty. But a server must not start without the password that a file should have.
    let is_unset = |name: &String| {
        std::env::var_os(name).is_some_and(|value| value.is_empty()) && name != PASSWORD_FILE
    };
    let is_ours = |name: &String| is_ours(name) && !is_unset(name);
    let command = command.mut_args(|arg| match variable_of(&arg).filter(is_ours) {
        Some(name) => {
            let is_switch = matches!(arg.get_action(), ArgAction::SetTrue);
            let arg = arg.env(name).hide_env(true);
            // The variable of a switch needs a value: 1, yes, on, true, or their opposites.
            if is_switch { arg.value_parser(BoolishValueParser::new()) } else { arg }
        }
        None => arg,
    });
    command.mut_subcommands(give)
}

/// Parses a command line. Flags win over variables: also over those of flags that exclude them.
pub(super) fn parse(command: Command, line: &[OsString]) -> clap::error::Result<ArgMatches> {
    // This first pass only finds out which flags are given. The second one reports errors, and shows help.
    let command = match command.clone().ignore_errors(true).try_get_matches_from(line) {
        Ok(matches) => without_excluded(command, &matches),
        Err(_) => command,
    };
    command.try_get_matches_from(line)
}

/// Removes the variables of flags that cannot be used together with those on the command line.
fn without_excluded(command: Command, matches: &ArgMatches) -> Command {
    let excludes = |one: &Arg, other: &Arg| {
        command.get_arg_conflicts_with(one).iter().any(|found| found.get_id() == other.get_id())
    };
    // The first argument of a coordinator is a node after `--port` or `--bind`. Otherwise it excludes their variables.
    let has_first = command.get_name() == "coordinator" && is_given(matches, "addr");
    let is_node = has_first && has_address_flags(matches);
    let is_on_line = |arg: &&Arg| {
        is_given(matches, arg.get_id().as_str()) || (is_node && arg.get_id() == "nodes")
    };
    let given: Vec<&Arg> = command.get_arguments().filter(is_on_line).collect();
    let is_excluded = |arg: &&Arg| {
        (has_first && !is_node && matches!(arg.get_long(), Some("port" | "bind")))
            || given.iter().any(|given| excludes(given, arg) || excludes(arg, given))
    };
    let excluded = command.get_arguments().filter(is_excluded);
    let excluded: Vec<Id> = excluded.map(|arg| arg.get_id().clone()).collect();
    let command = command.mut_args(|arg| {
        if excluded.contains(arg.get_id()) { arg.env(Resettable::Reset) } else { arg }
    });
    match matches.subcommand() {
        Some((name, matches)) => command.mut_subcommand(name, |sub| without_excluded(sub, matches)),
        None => command,
    }
}

fn variable_of(arg: &Arg) -> Option<String> {
    let has_none = [HOST, PORT, DIRECTIVE].contains(&arg.get_id().as_str());
    arg.get_long().filter(|_| !has_none).map(name_of)
}

pub(super) fn name_of(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

/// Returns an error message for the first unknown variable with our prefix, if there is one.
pub(super) fn mistake(
    command: &Command,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Option<String> {
    let mut known: BTreeSet<String> = OTHERS.map(str::to_owned).into();
    add_flags(command, &mut known);
    let unknown = variables
        .map(|(name, value)| {
            (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned())
        })
        .filter(|(name, value)| name.starts_with(PREFIX) && !is_of_service(name, value))
        .find(|(name, _)| !known.contains(name))?
        .0;
    let nearest = known.iter().map(|name| (distance(name, &unknown), name)).min();
    let advice = match nearest {
        Some((..=FAR, name)) => format!("; did you mean {name}?"),
        _ => "; `--help` of each command names the variables of its flags".to_owned(),
    };
    Some(format!("{unknown}: unknown variable{advice}"))
}

/// Returns warnings about the variables that are set, but have no effect on this command line. They show no values.
pub(super) fn ignored(mut command: &Command, mut matches: &ArgMatches) -> Vec<String> {
    let mut set = BTreeSet::new();
    add_flags(command, &mut set);
    set.retain(|name| {
        let value = std::env::var_os(name).unwrap_or_default();
        !value.is_empty() && !is_of_service(name, &value.to_string_lossy())
    });
    let mut path = command.get_name().to_owned();
    while let Some((name, inner)) = matches.subcommand()
        && let Some(sub) = command.find_subcommand(name)
    {
        (command, matches, path) = (sub, inner, format!("{path} {name}"));
    }
    let flag_of =
        |name: &str| command.get_arguments().find(|arg| variable_of(arg).as_deref() == Some(name));
    let (mut warnings, mut foreign) = (Vec::new(), Vec::new());
    for name in set.iter().map(String::as_str) {
        let alike = ALIKE.into_iter().find(|names| names.contains(&name)).unwrap_or_default();
        if let Some(flag) = flag_of(name) {
            let source = matches.value_source(flag.get_id().as_str());
            if matches!(source, None | Some(ValueSource::DefaultValue)) {
                warnings.push(format!(
                    "`{path}` ignores {name}, because a flag on its command line overrides it"
                ));
            }
        } else if name == "LARDER_PASSWORD"
            && path == "larder server"
            && matches.contains_id("requirepass-file")
        {
            // It is for the clients in the same shell.
        } else if let Some(meant) = alike.iter().find(|other| flag_of(other).is_some())
            && !set.contains(*meant)
        {
            warnings.push(format!("`{path}` ignores {name}; did you mean {meant}?"));
        } else {
            foreign.push(name);
        }
    }
    if !foreign.is_empty() {
        let names = foreign.join(", ");
        warnings.push(format!("`{path}` ignores {names}, which only other commands read"));
    }
    warnings
}

fn add_flags(command: &Command, known: &mut BTreeSet<String>) {
    known.extend(command.get_arguments().filter_map(variable_of));
    command.get_subcommands().for_each(|sub| add_flags(sub, known));
}

/// Returns whether Kubernetes or Docker has set the variable for a service whose name begins with larder:
/// `LARDER_SERVICE_HOST`, `LARDER_PORT=tcp://...`, `LARDER_PORT_6379_TCP_ADDR`.
fn is_of_service(name: &str, value: &str) -> bool {
    let is_link = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let of_port = name.split_once("_PORT_").is_some_and(|(_, rest)| {
        let (port, protocol) = rest.split_once('_').unwrap_or((rest, ""));
        let is_number = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
        is_number && ["TCP", "UDP", "SCTP"].iter().any(|known| protocol.starts_with(known))
    });
    of_port
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.ends_with("_PORT") && is_link)
}

/// Returns the edit distance of two names: the number of letters to insert, remove or replace.
pub(super) fn distance(one: &str, other: &str) -> usize {
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (at, letter) in one.bytes().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], at + 1);
        for (column, candidate) in other.bytes().enumerate() {
            let changed = diagonal + usize::from(letter != candidate);
            diagonal = row[column + 1];
            row[column + 1] = changed.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(name: &str, value: &str) -> Option<String> {
        mistake(&super::super::command(), [(name.into(), value.into())].into_iter())
    }

    #[test]
    fn every_flag_has_a_variable_of_its_name() {
        fn check(command: &Command) {
            for arg in command.get_arguments() {
                if let Some(long) =
                    arg.get_long().filter(|long| !["help", "version"].contains(long))
                    && ![HOST, PORT, DIRECTIVE].contains(&arg.get_id().as_str())
                {
                    let variable = arg.get_env().map(|name| name.to_string_lossy().into_owned());
                    assert_eq!(variable, Some(name_of(long)), "{} --{long}", command.get_name());
                }
            }
            command.get_subcommands().for_each(check);
        }
        check(&super::super::command());
    }

    #[test]
    fn what_no_flag_has_is_a_mistake() {
        for (name, nearest) in [
            ("LARDER_REQUIREPASS_FIEL", "LARDER_REQUIREPASS_FILE"),
            ("LARDER_MAX_MEMORY", "LARDER_MAXMEMORY"),
            ("LARDER_PASWORD", "LARDER_PASSWORD"),
        ] {
            let text = warning(name, "secret").unwrap();
            assert!(text.starts_with(name) && text.ends_with(&format!("{nearest}?")), "{text}");
        }
        let text = warning("LARDER_SOMETHING_ELSE", "secret").unwrap();
        assert!(text.contains("--help") && !text.contains("secret"), "{text}");
        for name in ["LARDER_MAXMEMORY", "LARDER_JSON", "LARDER_WRITE_README", "PATH", "larder_x"] {
            assert_eq!(warning(name, "x"), None, "{name}");
        }
    }

    /// An orchestrator sets these for a service named larder or larder-cache.
    #[test]
    fn variables_of_services_are_not_ours() {
        for (name, value) in [
            ("LARDER_SERVICE_HOST", "10.0.0.1"),
            ("LARDER_SERVICE_PORT", "6379"),
            ("LARDER_CACHE_SERVICE_PORT_RESP", "6379"),
            ("LARDER_PORT", "tcp://10.0.0.1:6379"),
            ("LARDER_PORT_6379_TCP", "tcp://10.0.0.1:6379"),
            ("LARDER_CACHE_PORT_6379_TCP_ADDR", "10.0.0.1"),
        ] {
            assert_eq!(warning(name, value), None, "{name}");
        }
        assert!(warning("LARDER_CACHE_PORT", "6379").is_some());
    }

    #[test]
    fn distances() {
        assert_eq!(distance("abc", "abc"), 0);
        assert_eq!(distance("abc", "xabd"), 2);
        assert_eq!(distance("", "abc"), 3);
    }
}
