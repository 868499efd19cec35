//! The addresses of this machine.

use std::net::{SocketAddr, UdpSocket};

/// Returns whether an address belongs to this machine. With `ip_nonlocal_bind`, a socket can be bound to any address.
pub(crate) fn is_own(addr: &SocketAddr) -> bool {
    addr.ip().is_loopback()
        || source(addr).is_some_and(|it| it.ip() == addr.ip())
        || if_addrs::get_if_addrs().is_ok_and(|all| all.iter().any(|it| it.ip() == addr.ip()))
}

/// Returns the address from which this machine would connect to another. No packet is sent.
pub(crate) fn source(addr: &SocketAddr) -> Option<SocketAddr> {
    let socket = UdpSocket::bind(if addr.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(addr).and_then(|()| socket.local_addr()).ok()
}
