//! Formats addresses and errors of libp2p for users.

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use std::net::SocketAddr;

/// Returns the messages of an error and of all its causes, as the outer ones say little.
pub(crate) fn in_words(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut words: Vec<String> =
        causes.map(ToString::to_string).filter(|text| !text.is_empty()).collect();
    words.dedup();
    words.join(": ")
}

/// Converts an address to libp2p's type.
pub(crate) fn multiaddr(addr: SocketAddr) -> Multiaddr {
    Multiaddr::from(addr.ip()).with(Protocol::Tcp(addr.port()))
}

/// Formats an address as `host:port`.
pub(crate) fn host_and_port(address: &Multiaddr) -> String {
    socket_addr(address).map_or_else(|| address.to_string(), |addr| addr.to_string())
}

/// Converts an address from libp2p's type, if it is one of TCP.
pub(crate) fn socket_addr(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip = match parts.next()? {
        Protocol::Ip4(ip) => ip.into(),
        Protocol::Ip6(ip) => ip.into(),
        _ => return None,
    };
    match parts.next()? {
        Protocol::Tcp(port) => Some(SocketAddr::new(ip, port)),
        _ => None,
    }
}
