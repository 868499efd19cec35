//! The variables that the container image sets.
//!
//! In a container, a server must listen on all addresses and keep its files in the volume. Ordinary variables such as
//! `LARDER_BIND` cannot say so, because they would override the user's configuration file. These variables supply only
//! what no flag, no other variable and no file has set.

/// The default of `bind`, for `larder server`.
pub(crate) const BIND: &str = "LARDER_DEFAULT_BIND";
/// The default of `dir`, for `larder server`.
pub(crate) const DIR: &str = "LARDER_DEFAULT_DIR";
/// The default of `metrics`. If its port is taken, as by redis_exporter, the process starts without it.
pub(crate) const METRICS: &str = "LARDER_DEFAULT_METRICS";
/// Set if the container was started as `redis-server` or `valkey-server`, which evict no keys by default.
pub(crate) const AS_REDIS_SERVER: &str = "LARDER_AS_REDIS_SERVER";
/// A Unix socket that serves `/healthz`, so that the image's health check works with any ports, TLS and password.
pub(crate) const HEALTH_SOCKET: &str = "LARDER_HEALTH_SOCKET";

/// Returns the value of one of these variables, unless it is empty.
pub(crate) fn value(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|value| !value.is_empty())
}

/// Returns the default of `metrics`. An empty `LARDER_METRICS` turns the default off.
pub(crate) fn metrics() -> Option<String> {
    value(METRICS).filter(|_| std::env::var_os("LARDER_METRICS").is_none())
}
