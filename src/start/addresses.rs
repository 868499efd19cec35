//! The addresses on the command line of a server: its own, and those of a coordinator's nodes.

use crate::config::{DEFAULT_HOST, DEFAULT_PORT, Misuse, Setting, join_address, split_addresses};
use crate::server::Server;
use anyhow::{Context, Result, bail};
use clap::ArgMatches;
use clap::parser::ValueSource;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Returns whether an argument is on the command line, and not from a variable or a default.
pub(crate) fn is_given(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Returns whether flags take the place of ADDR. All arguments of a coordinator are nodes then.
pub(crate) fn has_address_flags(matches: &ArgMatches) -> bool {
    is_given(matches, "port") || is_given(matches, "bind")
}

/// Returns an argument that not all servers have.
fn optional<'a>(matches: &'a ArgMatches, id: &str) -> Option<&'a String> {
    matches.try_get_one(id).ok().flatten()
}

fn positional(matches: &ArgMatches) -> Option<&String> {
    optional(matches, "addr").filter(|_| !has_address_flags(matches))
}

/// Returns the address on which a server listens.
pub(super) fn own(matches: &ArgMatches) -> Result<String> {
    match positional(matches) {
        Some(addr) => Ok(addr.clone()),
        None => with_port(matches, matches.get_one("port").copied().unwrap_or(DEFAULT_PORT)),
    }
}

/// Returns the number of nodes, without standbys, if they share the process with a coordinator.
pub(super) fn own_nodes(matches: &ArgMatches) -> Option<u16> {
    let number = |id| matches.try_get_one::<u16>(id).ok().flatten().copied();
    number("nodes-count").or(number("replicas").map(|_| 1))
}

/// Returns whether the command is `larder server`.
pub(super) fn is_server(matches: &ArgMatches) -> bool {
    own_nodes(matches).is_some() && !matches.try_contains_id("nodes-count").unwrap_or(false)
}

/// Returns the address of a port on the host that the flags name.
pub(super) fn with_port(matches: &ArgMatches, port: u16) -> Result<String> {
    let (flag, host) = match optional(matches, "bind") {
        Some(host) => ("--bind", host.as_str()),
        None => ("--host", optional(matches, "host").map_or(DEFAULT_HOST, String::as_str)),
    };
    join_address(host, port).context(flag)
}

/// Returns how the address of a server is given on the command line.
pub(super) fn address_flag(matches: &ArgMatches) -> &'static str {
    if crate::config_file::with_path()
        .is_some_and(|(file, _)| !file.at_start.overridden.contains("port"))
    {
        return crate::config_file::ADDRESS;
    }
    if positional(matches).is_some() { "ADDR, the first argument" } else { "--port or --bind" }
}

/// Returns the fixed list of a coordinator; empty for a member of a cluster.
pub(super) fn nodes(matches: &ArgMatches) -> Result<Vec<String>> {
    let first = optional(matches, "addr").filter(|_| has_address_flags(matches));
    let lists = first.into_iter().chain(matches.get_many("nodes").unwrap_or_default());
    let nodes: Vec<String> = lists.flat_map(|list| split_addresses(list)).collect();
    // `--join` alone passes, although it needs a key: a later check reports that.
    let is_member = ["cluster-key-file", "join"].iter().any(|id| matches.contains_id(id));
    if nodes.is_empty() && !is_member {
        let text = "the coordinator has no nodes: give their addresses (larder coordinator ADDR NODE...), or \
                    --cluster-key-file FILE to make it a cluster member";
        bail!(Misuse(text.to_owned()));
    }
    if let Some(first) = first.filter(|_| is_member || matches.get_flag("authority")) {
        bail!(Misuse(format!(
            "with --port or --bind, {first} counts as a node, but a cluster member has no list of nodes: leave out one \
             or the other"
        )));
    }
    Ok(nodes)
}

/// Returns the command with which redis-cli connects to a server.
pub(super) fn client_command(server: &Server) -> String {
    if server.port() == 0 {
        return format!("redis-cli -s {}", server.config.text_of(Setting::Unixsocket));
    }
    // Without -h, redis-cli connects to 127.0.0.1.
    let ip = server.addr().map_or(Ipv4Addr::LOCALHOST.into(), |addr| addr.ip());
    // `::` stands for the addresses of IPv6 only.
    let ip = if ip == Ipv6Addr::UNSPECIFIED { Ipv6Addr::LOCALHOST.into() } else { ip };
    let is_default = ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST;
    let host = if is_default { String::new() } else { format!("-h {ip} ") };
    let has_tls = server.port() == server.config.tls_port();
    let tls = if has_tls { " --tls --cacert FILE [--cert FILE --key FILE]" } else { "" };
    format!("redis-cli {host}-p {}{tls}", server.port())
}
