//! Checking and normalizing addresses.

use super::Misuse;
use std::net::{IpAddr, SocketAddr};

/// The host and the port of a server, unless others are given.
pub(crate) const DEFAULT_HOST: &str = "127.0.0.1";
pub(crate) const DEFAULT_PORT: u16 = 6379;

/// Returns whether a text has characters of a list or a URL, which no name of a host has.
fn is_compound(text: &str) -> bool {
    text.contains(|c: char| matches!(c, ',' | ';' | '/' | '@') || c.is_whitespace())
}

/// Splits a list of addresses at commas and white space.
pub(crate) fn split_addresses(list: &str) -> Vec<String> {
    list.split(',').flat_map(str::split_whitespace).map(str::to_owned).collect()
}

/// Returns `HOST:PORT`, with brackets around an IPv6 address.
///
/// # Errors
/// `host` is not just a host. The message does not show it, since it may be a URL with a password.
pub(crate) fn join_address(host: &str, port: u16) -> Result<String, Misuse> {
    let needs_brackets = host.contains(':') && !host.starts_with('[');
    let addr = if needs_brackets { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    match port_of(&addr) {
        Some(_) => Ok(addr),
        None => Err(Misuse("expected one host name or IP address, without a port".to_owned())),
    }
}

/// Returns the port of `HOST:PORT`. A name as the host is not resolved, as it may become resolvable later.
pub(crate) fn port_of(addr: &str) -> Option<u16> {
    // The last part of an IPv6 address without brackets is no port.
    let (host, port) = addr.rsplit_once(':').filter(|_| addr.parse::<IpAddr>().is_err())?;
    let is_host = match host.starts_with('[') {
        true => addr.parse::<SocketAddr>().is_ok(),
        false => !host.is_empty() && !is_compound(host),
    };
    port.parse().ok().filter(|_| is_host)
}

/// Checks an address from the command line. Port 0 is only valid if `least` is 0: for a server that may pick a free one.
/// `example` is an address that would be valid there.
///
/// # Errors
/// The port is missing or invalid.
pub(crate) fn check_address(addr: &str, least: u16, example: &str) -> Result<(), Misuse> {
    if port_of(addr).is_some_and(|port| port >= least) {
        return Ok(());
    }
    let fault = match addr {
        // It may contain a password.
        _ if addr.contains("://") => "a URL is no address here".to_owned(),
        _ if is_compound(addr) => format!("{addr:?} is not a single address"),
        _ => format!("{addr:?} has no valid port"),
    };
    Err(Misuse(format!("{fault}: write HOST:PORT, for instance {example}")))
}

/// Returns the canonical text of a TCP address, independent of the socket's address family.
pub(crate) fn canonical(addr: SocketAddr) -> String {
    SocketAddr::new(addr.ip().to_canonical(), addr.port()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports() {
        for (addr, port) in [("localhost:1", 1), ("127.0.0.1:0", 0), ("[::1]:65535", 65535)] {
            assert_eq!(port_of(addr), Some(port), "{addr}");
        }
        for addr in [
            "",
            "localhost",
            "127.0.0.1",
            "::1",
            "[::1]",
            "h:",
            "h:x",
            "h:-1",
            "h:65536",
            ":1",
            "[::1:1",
        ] {
            assert_eq!(port_of(addr), None, "{addr}");
            let error = check_address(addr, 0, "127.0.0.1:16379").unwrap_err().to_string();
            assert!(error.ends_with("for instance 127.0.0.1:16379"), "{error}");
        }
        assert!(check_address("h:0", 0, "h:1").is_ok() && check_address("h:0", 1, "h:1").is_err());
    }
}
