//! Chooses the TLS ports of `up`, and checks that members can reach each other.

use crate::config::{Config, Misuse, Setting};
use crate::logging::detail;
use crate::server::Server;
use anyhow::{Result, bail};
use clap::ArgMatches;
use std::net::SocketAddr;

/// Prepares a server whose plain port is that of `addr`. `number` is that of a node of `up`, and otherwise 0.
pub(super) fn prepare(
    config: &Config,
    matches: &ArgMatches,
    addr: &str,
    number: u16,
) -> Result<()> {
    let (port, has_cluster) = (config.tls_port(), config.has_tls_cluster());
    let is_only_port = port != 0 && crate::config::port_of(addr) == Some(0);
    let nodes = super::addresses::own_nodes(matches);
    let is_member = nodes.is_some() || !config.text_of(Setting::ClusterKeyFile).is_empty();
    if is_member && has_cluster && port == 0 {
        bail!(Misuse("--tls-cluster needs --tls-port, at which other members connect".to_owned()));
    }
    let Some(nodes) = nodes.filter(|_| port != 0) else {
        if is_member && is_only_port && !has_cluster {
            let text = "without a plain port, other members can only connect by TLS: give all of them --tls-cluster yes";
            bail!(Misuse(text.to_owned()));
        }
        return Ok(());
    };
    // Plain ports of the nodes would be a way around the coordinator's.
    let has_cluster = has_cluster || is_only_port;
    if super::addresses::is_server(matches) {
        config.set_tls(port, has_cluster);
        return Ok(());
    }
    let Some(last) = port.checked_add(if has_cluster { nodes } else { 0 }) else {
        bail!(Misuse(format!(
            "--tls-port {port}: the {nodes} nodes need the ports that follow it, and there are not enough"
        )))
    };
    let plain = matches.get_one::<u16>("port").copied().unwrap_or(0);
    let last_plain = plain.saturating_add(nodes);
    if !is_only_port && plain <= last && port <= last_plain {
        bail!(Misuse(format!(
            "--tls-port {port}: the coordinator and its nodes have the plain ports {plain} to {last_plain}; choose a \
             port further away, or turn those off with --port 0"
        )));
    }
    config.set_tls(if has_cluster || number == 0 { port + number } else { 0 }, has_cluster);
    Ok(())
}

/// Prepares a node of `larder server`, whose only port is that of `addr`. Returns the address of its plain port.
pub(super) fn prepare_inner(config: &Config, matches: &ArgMatches, addr: &str) -> Result<String> {
    let is_only_port = config.tls_port() != 0 && matches.get_one::<u16>("port") == Some(&0);
    let mut addr: SocketAddr = addr.parse()?;
    if !(is_only_port || config.has_tls_cluster()) {
        config.set_tls(0, false);
        return Ok(addr.to_string());
    }
    // For TLS, 0 is no port.
    let port = match addr.port() {
        0 => std::net::TcpListener::bind(addr)?.local_addr()?.port(),
        port => port,
    };
    config.set_tls(port, true);
    addr.set_port(0);
    Ok(addr.to_string())
}

/// Prints the ports of a server that has one for TLS.
pub(super) fn announce(server: &Server, mut addr: SocketAddr) {
    addr.set_port(server.config.tls_port());
    let plain = match server.config.number_of(Setting::Port) {
        0 => "no plain port".to_owned(),
        port => format!("the plain port {port}, too"),
    };
    if addr.port() != 0 {
        detail(&format!("tls rediss://{addr}  this {} has {plain}", server.role.name()));
    }
}
