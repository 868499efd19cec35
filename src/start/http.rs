//! Opens the HTTP port of a server: that of `--metrics`, or the one that `up` has by default.

use crate::config::{Config, Misuse, Setting};
use crate::logging::{detail, say};
use crate::metrics::Metrics;
use crate::net::reachable;
use crate::server::Running;
use anyhow::{Result, anyhow, bail};
use std::net::SocketAddr;

/// The default of `up`. Not 9121, which redis_exporter needs.
const PAGE: &str = "127.0.0.1:8379";
const ANY_PORT: &str = "127.0.0.1:0";
/// The value of `--metrics` for no port at all.
const OFF: &str = "no";

fn scheme(config: &Config) -> &'static str {
    if config.tls().metrics.is_some() { "https" } else { "http" }
}

/// Serves the metrics of a server, if they are enabled.
pub(super) fn serve_metrics(metrics: Option<Metrics>, running: &mut Running) -> Result<()> {
    let Some(metrics) = metrics else { return Ok(()) };
    let server = &running.server;
    let of = server.addr().map(|addr| addr.to_string()).unwrap_or_default();
    let scheme = scheme(&server.config);
    detail(&format!("metrics {scheme}://{}/metrics  of {} {of}", metrics.addr, server.role.name()));
    metrics.serve(running)
}

/// Binds the address of `--metrics`. Adds `offset` to the port, so that each node of `up` has its own.
pub(super) fn bind_metrics(config: &Config, offset: u16) -> Result<Option<Metrics>> {
    let mut addr = config.text_of(Setting::Metrics);
    if addr.is_empty() || addr == OFF {
        return Ok(None);
    }
    if let Some((host, port)) = addr.rsplit_once(':').filter(|_| offset > 0)
        && let Ok(port @ 1..) = port.parse::<u16>()
    {
        let Some(port) = port.checked_add(offset) else {
            bail!(Misuse(format!(
                "--metrics {addr}: the nodes need the ports that follow it, and there are not enough"
            )))
        };
        addr = format!("{host}:{port}");
    }
    let metrics = Metrics::bind(&addr)?;
    config
        .set(Setting::Metrics.param(), &metrics.addr.to_string())
        .map_err(|reason| anyhow!(reason))?;
    Ok(Some(metrics))
}

/// Prints the address of the page of `up`, and serves it if `--metrics` does not. Must be called after all servers have
/// their ports. No failure stops the start.
pub(super) fn offer_page(coordinator: &mut Running, is_any_port: bool) {
    let addr = match coordinator.server.config.text_of(Setting::Metrics).as_str() {
        OFF => return,
        "" => serve_page(coordinator, if is_any_port { ANY_PORT } else { PAGE }),
        given => given.parse::<SocketAddr>().map_err(anyhow::Error::from),
    };
    let scheme = scheme(&coordinator.server.config);
    match addr {
        Ok(addr) => say(&format!("Live page: {scheme}://{}/", reachable(&addr))),
        Err(error) => say(&format!("No live page: {error:#}")),
    }
}

fn serve_page(coordinator: &mut Running, addr: &str) -> Result<SocketAddr> {
    let server = &coordinator.server;
    let is_tls_only = server.config.tls_port() != 0 && server.config.number_of(Setting::Port) == 0;
    // Certificates may be all that keeps other users of this machine from the keys.
    if is_tls_only && !server.has_password() && server.config.tls().metrics.is_none() {
        bail!("clients need TLS, so give --tls-metrics, --metrics or a password");
    }
    let metrics = Metrics::bind(addr).or_else(|_| Metrics::bind(ANY_PORT))?.guarding_all();
    let addr = metrics.addr;
    metrics.serve(coordinator)?;
    Ok(addr)
}
