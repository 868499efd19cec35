//! Reads parsed arguments, and turns those of `server`, `up`, `node` and `coordinator` into the options of a process.

use crate::config::DEFAULT_PORT;
use crate::process::{Options, Preset, image};
use clap::ArgMatches;
use clap::parser::ValueSource;
use std::path::Path;

/// Returns an argument; empty if it was not given.
pub(super) fn text(matches: &ArgMatches, name: &str) -> String {
    matches.get_one::<String>(name).cloned().unwrap_or_default()
}

/// Returns whether an argument is on the command line, and not from a variable or a default.
pub(super) fn is_given(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Returns whether flags take the place of ADDR. All arguments of a coordinator are nodes then.
pub(super) fn has_address_flags(matches: &ArgMatches) -> bool {
    is_given(matches, "port") || is_given(matches, "bind")
}

/// Returns whether the program was called `redis-server` or `valkey-server`.
pub(super) fn has_name_of_redis_server() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    ["redis-server", "valkey-server"].iter().any(|name| Path::new(&program).ends_with(name))
}

/// Returns whether the process was started as `redis-server` or `valkey-server`, by a link or in the image.
pub(super) fn is_redis_server() -> bool {
    has_name_of_redis_server() || image::value(image::AS_REDIS_SERVER).is_some()
}

pub(super) fn of_process(command: &str, matches: &ArgMatches) -> Options {
    let preset = match command {
        "server" => Preset::Server,
        "up" => Preset::Up,
        "node" => Preset::Node,
        _ => Preset::Coordinator,
    };
    let number = |id| matches.try_get_one::<u16>(id).ok().flatten().copied();
    let is_on = |id| matches!(matches.try_get_one::<bool>(id), Ok(Some(true)));
    let words = |id: &str| {
        let words = matches.try_get_many::<String>(id).ok()??;
        Some(words.cloned().collect::<Vec<_>>().join(" "))
    };
    let flags = matches.ids().filter_map(|id| Some((id.to_string(), words(id.as_str())?)));
    Options {
        preset,
        addr: words("addr").filter(|_| !has_address_flags(matches)),
        first_node: words("addr").filter(|_| has_address_flags(matches)),
        port: number("port").unwrap_or(DEFAULT_PORT),
        nodes: number("nodes-count").unwrap_or((preset == Preset::Server).into()),
        replicas: number("replicas").unwrap_or(0),
        is_redis_server: is_redis_server(),
        is_fixed: is_on("fixed"),
        is_authority: is_on("authority"),
        is_unix_only: false,
        default_metrics: image::metrics(),
        flags: flags.collect(),
    }
}
