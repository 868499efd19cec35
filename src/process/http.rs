//! Opens the HTTP port of a member: that of `--metrics`, or the one that `server` and `up` have by default.

use super::image;
use super::plan::{ANY_PORT, Member, NO_METRICS, Plan};
use crate::config::{Config, Setting};
use crate::logging::{detail, say};
use crate::metrics::{Metrics, health_socket};
use crate::net::reachable;
use crate::server::Running;
use anyhow::{Result, anyhow, bail};
use std::net::SocketAddr;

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

/// Binds the address that a member has for `--metrics`. An optional port that is taken is left out.
pub(super) fn bind_metrics(
    config: &Config,
    plan: &Plan,
    member: &Member,
) -> Result<Option<Metrics>> {
    let is_default = config.text_of(Setting::Metrics).is_empty();
    let metrics = match member.metrics.as_deref().map(Metrics::bind) {
        None => return Ok(None),
        Some(Err(_)) if member.number > 0 && (is_default || plan.has_optional_ports) => {
            return Ok(None);
        }
        Some(Err(error)) if is_default => {
            tracing::warn!("Prometheus cannot scrape this server: {error:#}");
            return Ok(None);
        }
        Some(bound) => bound?,
    };
    config
        .set(Setting::Metrics.param(), &metrics.addr.to_string())
        .map_err(|reason| anyhow!(reason))?;
    Ok(Some(metrics))
}

/// Prints the address of the live page, and serves it if `--metrics` does not. Must be called after all members have
/// their ports. No failure stops the start.
pub(super) fn offer_page(coordinator: &mut Running, default: Option<&str>) {
    let addr = match coordinator.server.config.text_of(Setting::Metrics).as_str() {
        NO_METRICS => return,
        "" => match default {
            Some(addr) => serve_page(coordinator, addr),
            None => return,
        },
        given => given.parse::<SocketAddr>().map_err(anyhow::Error::from),
    };
    let scheme = scheme(&coordinator.server.config);
    match addr {
        Ok(addr) => say(&format!("Live page: {scheme}://{}/", reachable(&addr))),
        Err(error) => say(&format!("No live page: {error:#}")),
    }
}

/// Serves the health check of the container image. No failure stops the start.
pub(super) fn offer_health_socket(running: &mut Running) {
    if let Some(path) = image::value(image::HEALTH_SOCKET)
        && let Err(error) = health_socket::serve(&path, running)
    {
        tracing::warn!("{}: {error:#}", image::HEALTH_SOCKET);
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
